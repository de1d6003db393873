import Core
import Testing

@testable import MySQL

@Suite("Hostile binlogs") struct HostileBinlogTests {
  private static func bytes(_ value: some FixedWidthInteger) -> [UInt8] {
    withUnsafeBytes(of: value.littleEndian) { Array($0) }
  }

  /// - Parameter size: the size that the header claims.
  private static func event(_ type: BinlogEventType, _ parts: [UInt8]..., size: Int? = nil) -> [UInt8] {
    let body = parts.reduce([], +)
    let header: [[UInt8]] = [
      [0, 0, 0, 0, type.rawValue, 1, 0, 0, 0], bytes(UInt32(size ?? body.count + 19)), [0, 0, 0, 0, 0, 0],
    ]
    return header.reduce([], +) + body
  }

  /// The id of the table, and flags.
  private static let id: [UInt8] = [1, 0, 0, 0, 0, 0, 0, 0]
  private static let names: [UInt8] = [1, 0x64, 0, 1, 0x74, 0]
  private static let largest = [UInt8](repeating: 0xff, count: 8)

  /// A table with one column.
  private static func table(_ type: UInt8, _ metadata: [UInt8], optional: [UInt8] = [4, 2, 1, 0x63])
    -> [UInt8]
  {
    event(.tableMap, id, names, [1, type, UInt8(metadata.count)], metadata, [1], optional)
  }

  private static func row(_ value: [UInt8]) -> [UInt8] { event(.writeRowsV1, id, [1, 1, 0], value) }

  private static func json(_ document: [UInt8]) -> [UInt8] { bytes(UInt32(document.count)) + document }

  /// Arrays of two items that both refer to the next array: 2^60 values in 600 bytes.
  private static var repeatedArrays: [UInt8] {
    var array: [UInt8] = [0, 0, 4, 0]
    for _ in 0..<60 { array = [2, 0] + bytes(UInt16(array.count + 10)) + [2, 10, 0, 2, 10, 0] + array }
    return [2] + array
  }

  /// An update of a JSON document at a path with 200,000 steps.
  private static var longPath: [UInt8] {
    let path = Array(("$" + String(repeating: "[0]", count: 200_000)).utf8)
    let difference: [[UInt8]] = [[0, 254], bytes(UInt64(path.count)), path, [2, 4, 0]]
    return event(
      .partialUpdateRows, id, [2, 0, 1, 1, 1, 0], json([4, 0]), [1, 1, 0], json(difference.reduce([], +)))
  }

  private static func transaction(_ number: Int64, time: [UInt8] = []) -> [UInt8] {
    event(.gtid, [UInt8](repeating: 0, count: 17), bytes(number), time)
  }

  /// Events without compression in the frame of a compressed transaction.
  private static func payload(_ events: [UInt8]) -> [UInt8] { event(.transactionPayload, [0], events) }

  static let cases: [(name: String, events: [[UInt8]], outcome: String)] = [
    ("a valid row", [table(1, []), row([7])], "1 rows"),
    (
      "no columns", [event(.tableMap, id, names, [0, 0]), event(.writeRowsV1, id, [0, 0])],
      "table: malformed response of the server: a table with 0 columns"
    ),
    (
      "2^62 columns", [event(.tableMap, id, names, [254], bytes(UInt64(1) << 62)), row([])],
      "table: malformed response of the server: a table with 4611686018427387904 columns"
    ),
    ("a blob with a length of eight bytes", [table(252, [8]), row(largest)], "table: malformed"),
    ("a document with a length of eight bytes", [table(245, [8]), row(largest)], "table: malformed"),
    ("an enumeration of eight bytes", [table(254, [247, 8]), row(largest)], "table: malformed"),
    ("a string that is a blob", [table(254, [252, 8]), row(largest)], "table: column type 252"),
    ("a decimal without digits", [table(246, [0, 0]), row([])], "table: malformed"),
    (
      "a repeated field", [table(1, [], optional: [4, 2, 1, 0x63, 3, 0, 3, 0]), row([7])], "table: malformed"
    ),
    (
      "no names of columns", [table(1, [], optional: []), row([7])],
      "table: rows were written while binlog_row_metadata"
    ),
    (
      "a missing column", [table(1, []), event(.writeRowsV1, id, [1, 0, 0])],
      "table: rows were written while binlog_row_image"
    ),
    ("a document that repeats its parts", [table(245, [4]), row(json(repeatedArrays))], "row: malformed"),
    ("a path deeper than any document", [table(245, [4]), longPath], "row: malformed"),
    (
      "rows that expand to 100 MB",
      [
        table(1, []),
        event(.writeRowsCompressedV1, id, [1, 1, 0x84, 6, 0, 0, 0], [UInt8](repeating: 0, count: 100_000)),
      ],
      "table: the server sent a packet of more than"
    ),
    (
      "the beginning of large rows", [table(1, []), event(.writeRowsV1, id, size: 1 << 30)],
      "table: the server sent a packet of more than"
    ),
    (
      "the beginning of a large statement", [event(.query, id, size: 1 << 30)],
      "binlog: the server sent a packet of more than"
    ),
    ("the last transaction number", [transaction(.max)], "binlog: malformed"),
    ("the first transaction number", [transaction(.min)], "binlog: malformed"),
    (
      "a commit in the year 3000", [transaction(1, time: [2] + [UInt8](repeating: 0xff, count: 23))],
      "no commit time"
    ),
    (
      "a long name of a file", [event(.rotate, id, [UInt8](repeating: 0x61, count: 5000))],
      "binlog: malformed"
    ),
    ("a transaction within a transaction", [payload(payload(transaction(1)))], "binlog: malformed"),
  ]

  /// Decodes the events. An error is named by what it concerns: the binlog, a table or a row.
  private static func outcome(of events: [[UInt8]]) -> String {
    let decoder = BinlogDecoder(from: BinlogPosition(file: "binlog.1", offset: 4), characterSets: [:]) {
      _, _ in true
    }
    var images = ByteSink(capacity: 64)
    var count = 0
    do throws(MySQLError) {
      for event in events {
        try decoder.add(ByteBuffer(event))
        while let decoded = try decoder.next() {
          switch decoded {
          case .unreadableRows(_, let error): return "table: \(error)"
          case .transaction(let transaction) where transaction.commitTime == nil: return "no commit time"
          case .rows(var rows):
            do throws(MySQLError) {
              // One row at a time, as when each fills a batch.
              while !rows.isEmpty {
                try rows.consume(into: &images, orThrow: { $0 }) { _, _ throws(MySQLError) in false }
                count += 1
              }
            } catch {
              return "row: \(error)"
            }
          default: break
          }
        }
      }
    } catch {
      return "binlog: \(error)"
    }
    return "\(count) rows"
  }

  @Test(arguments: cases.indices) func failsWithErrors(_ index: Int) {
    let item = Self.cases[index]
    let outcome = Self.outcome(of: item.events)
    #expect(outcome.hasPrefix(item.outcome), "\(item.name): \(outcome)")
  }

  @Test func rowsAreConsumedInSteps() {
    #expect(Self.outcome(of: [Self.table(1, []), Self.row([7, 0, 8, 1])]) == "3 rows")
  }

  @Test func descriptionsOfTablesAreForgottenBetweenTransactions() {
    // Each table has another id and a large field of an unknown type.
    let padding: [UInt8] = [99, 253, 0, 0, 8] + [UInt8](repeating: 0, count: 8 << 16)
    let tables = (0..<40).map {
      Self.event(.tableMap, Self.bytes(UInt64($0)), Self.names, [1, 1, 0, 1], padding)
    }
    let began = Self.transaction(1, time: [2] + [UInt8](repeating: 0, count: 23))
    #expect(Self.outcome(of: tables.flatMap { [began, $0] }) == "0 rows")
    #expect(Self.outcome(of: tables).hasPrefix("binlog: a transaction with"))
  }
}
