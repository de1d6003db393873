public import Core

/// The global id of a transaction.
public enum GTID: Hashable, Sendable, CustomStringConvertible {
  /// Since MySQL 8.3, a server counts the transactions of each tag separately.
  case mysql(UUID, tag: String = "", Int64)
  case mariaDB(domain: UInt32, server: UInt32, number: UInt64)

  /// True for a tag in the form in which servers write it.
  static func isTag(_ text: some StringProtocol) -> Bool {
    (1...32).contains(text.utf8.count) && text.first?.isNumber == false
      && text.allSatisfy { $0.isASCII && ($0.isLowercase || $0.isNumber || $0 == "_") }
  }

  public var description: String {
    switch self {
    case .mysql(let server, let tag, let number):
      tag.isEmpty ? "\(server):\(number)" : "\(server):\(tag):\(number)"
    case .mariaDB(let domain, let server, let number): "\(domain)-\(server)-\(number)"
    }
  }
}

/// The transactions that were read: for MySQL the ids of all of them, for MariaDB the last id of each domain.
public struct GTIDSet: Hashable, Sendable {
  private struct Last: Hashable {
    var server: UInt32
    var number: UInt64
  }

  private struct Source: Hashable, Comparable {
    let server: UUID
    var tag = ""

    static func < (left: Self, right: Self) -> Bool { (left.server, left.tag) < (right.server, right.tag) }
  }

  /// The transactions of each MySQL server and tag, as sorted ranges that do not touch.
  private var transactions: [Source: [ClosedRange<Int64>]] = [:]
  /// The last transaction of each of MariaDB's domains.
  private var domains: [UInt32: Last] = [:]

  public init() {}

  public var isEmpty: Bool { transactions.isEmpty && domains.isEmpty }

  public mutating func insert(_ gtid: GTID) {
    switch gtid {
    case .mysql(let server, let tag, let number):
      insert(number...number, of: Source(server: server, tag: tag))
    case .mariaDB(let domain, let server, let number): domains[domain] = Last(server: server, number: number)
    }
  }

  /// Adds the MySQL transactions of another set.
  public mutating func formUnion(_ other: GTIDSet) {
    for (source, ranges) in other.transactions {
      for range in ranges { insert(range, of: source) }
    }
  }

  private mutating func insert(_ range: ClosedRange<Int64>, of source: Source) {
    var ranges = transactions[source] ?? []
    // Almost always the next transaction of the last range.
    if let last = ranges.last, last.upperBound + 1 == range.lowerBound {
      ranges[ranges.count - 1] = last.lowerBound...range.upperBound
    } else {
      let joined = ranges.filter {
        $0.upperBound + 1 >= range.lowerBound && $0.lowerBound <= range.upperBound + 1
      }
      ranges.removeAll { joined.contains($0) }
      let lower = joined.reduce(range.lowerBound) { min($0, $1.lowerBound) }
      let upper = joined.reduce(range.upperBound) { max($0, $1.upperBound) }
      ranges.append(lower...upper)
      ranges.sort { $0.lowerBound < $1.lowerBound }
    }
    transactions[source] = ranges
  }
}

extension GTIDSet: CustomStringConvertible {
  /// Reads the form in which servers write it: `uuid:1-5:7:tag:1,uuid:1` or `0-1-100,1-1-7`. Nil for anything else.
  public init?(_ text: String) {
    self.init()
    for part in text.split(whereSeparator: { $0 == "," || $0.isWhitespace }) {
      if part.contains(":") {
        let fields = part.split(separator: ":")
        guard let first = fields.first, let server = UUID(String(first)), fields.count > 1 else { return nil }
        var source = Source(server: server)
        for field in fields.dropFirst() {
          if GTID.isTag(field) && field.endIndex != part.endIndex {
            source.tag = String(field)
            continue
          }
          let ends = field.split(separator: "-").map { Int64($0) }
          guard (1...2).contains(ends.count), let lower = ends[0], let upper = ends[ends.count - 1],
            lower > 0,
            upper >= lower, upper < .max
          else { return nil }
          insert(lower...upper, of: source)
        }
      } else {
        let fields = part.split(separator: "-")
        guard fields.count == 3, let domain = UInt32(fields[0]), let server = UInt32(fields[1]),
          let number = UInt64(fields[2])
        else { return nil }
        domains[domain] = Last(server: server, number: number)
      }
    }
  }

  public var description: String {
    let servers = transactions.sorted { $0.key < $1.key }.map { source, ranges in
      ranges.reduce(source.tag.isEmpty ? "\(source.server)" : "\(source.server):\(source.tag)") {
        text, range in
        text + (range.count == 1 ? ":\(range.lowerBound)" : ":\(range.lowerBound)-\(range.upperBound)")
      }
    }
    let domains = domains.sorted { $0.key < $1.key }.map { "\($0)-\($1.server)-\($1.number)" }
    return (servers + domains).joined(separator: ",")
  }

  /// The form in the command that requests the binlog from MySQL.
  var encoded: ByteBuffer {
    var bytes = ByteBuffer()
    // Older servers do not know the format with tags, whose number is in the first and the last byte of the count.
    let hasTags = transactions.keys.contains { !$0.tag.isEmpty }
    let count = UInt64(transactions.count)
    bytes.append(littleEndian: hasTags ? count << 8 | 0x0100_0000_0000_0001 : count)
    for (source, ranges) in transactions.sorted(by: { $0.key < $1.key }) {
      bytes.append(bigEndian: source.server.high)
      bytes.append(bigEndian: source.server.low)
      if hasTags {
        bytes.append(UInt8(source.tag.utf8.count << 1))
        bytes.append(source.tag)
      }
      bytes.append(littleEndian: UInt64(ranges.count))
      for range in ranges {
        bytes.append(littleEndian: range.lowerBound)
        bytes.append(littleEndian: range.upperBound + 1)
      }
    }
    return bytes
  }
}
