public import Core

/// The places in which damage has been found and not yet repaired. It does no I/O.
///
/// An entry makes a node report a place and examine it again. Nothing is deleted or overwritten only because
/// of an entry, so a list that is outdated or incomplete costs no data.
public struct DamageList: Equatable, Sendable {
  /// The file that has the list of a volume server, in its first directory.
  public static let volumeServerFileName = "varve.damage"

  public enum Place: Hashable, Sendable {
    /// A segment of this node's log.
    case segment(partition: String, base: Int64)
    /// One version of a stripe, whichever files and snapshots share it.
    case stripe(origin: UUID, index: UInt64, version: UInt64)
    /// Stands for the damaged stripes that did not fit into the list.
    case unlistedStripes
    /// A disk of the file system that does not work.
    case disk(UInt32)
    case volume(UInt32)

    public var kind: Kind {
      switch self {
      case .segment: .segment
      case .stripe: .stripe
      case .unlistedStripes: .unlisted
      case .disk: .disk
      case .volume: .volume
      }
    }
  }

  public enum Kind: String, Sendable {
    case segment, stripe, unlisted, disk, volume
  }

  /// The damaged parts of a place, such as the chunks of a stripe, each with the depth that a check needs to see its damage.
  public typealias Faults = [Int: Int]

  public struct Entry: Equatable, Sendable {
    /// The time of the first finding, in seconds since 1970.
    public let since: Int64
    public let faults: Faults

    public init(since: Int64, faults: Faults = [:]) {
      self.since = since
      self.faults = faults
    }
  }

  /// The maximum number of entries of each kind. Places whose content is lost are accepted up to twice this
  /// number.
  public static let entriesMaximum = 10_000

  private var entries: [Kind: [Place: Entry]] = [:]

  public init() {}

  public var isEmpty: Bool { entries.isEmpty }

  public subscript(place: Place) -> Entry? { entries[place.kind]?[place] }

  public func all(_ kind: Kind) -> [Place: Entry] { entries[kind] ?? [:] }

  /// Adds or replaces an entry. Returns false if the list is full.
  @discardableResult
  public mutating func set(_ entry: Entry, at place: Place, isLost: Bool = false) -> Bool {
    guard self[place] != nil || all(place.kind).count < Self.entriesMaximum * (isLost ? 2 : 1) else {
      return false
    }
    entries[place.kind, default: [:]][place] = entry
    return true
  }

  public mutating func remove(_ place: Place) {
    if self[place] == nil { return }
    entries[place.kind]?[place] = nil
    if all(place.kind).isEmpty { entries[place.kind] = nil }
  }

  /// Records the result of a check. Returns false if the list is full.
  ///
  /// - Parameter covers: returns true for a known fault that the check would have seen. The other faults stay.
  @discardableResult
  public mutating func record(
    _ found: Faults, at place: Place, now: Int64, isLost: Bool = false,
    covers: (_ part: Int, _ depth: Int) -> Bool
  ) -> Bool {
    let known = self[place]
    let faults = found.merging(
      known?.faults.filter { !covers($0.key, $0.value) } ?? [:], uniquingKeysWith: max)
    if !faults.isEmpty {
      return set(Entry(since: known?.since ?? now, faults: faults), at: place, isLost: isLost)
    }
    remove(place)
    return true
  }

  /// Replaces all entries of one kind with `places`. A known place keeps its time, unless that time is in the
  /// future.
  public mutating func replace(_ kind: Kind, with places: [Place], now: Int64) {
    let known = entries.removeValue(forKey: kind)
    for place in places { set(Entry(since: min(known?[place]?.since ?? now, now)), at: place) }
  }

  /// The entries of the file system, which concern all nodes of a cluster.
  public var ofFiles: DamageList {
    get {
      var part = DamageList()
      part.ofFiles = self
      return part
    }
    set { for kind in [Kind.stripe, .unlisted, .disk] { entries[kind] = newValue.entries[kind] } }
  }
}

/// The format is described in docs/reference/formats/damage.md.
extension DamageList {
  public func encoded() -> ByteBuffer {
    let lines = entries.values.joined().map { place, entry in
      let faults = entry.faults.sorted { $0.key < $1.key }.map { " \($0.key):\($0.value)" }.joined()
      let text = "\(place.text) \(entry.since)\(faults)"
      return "\(Self.checksum(of: text)) \(text)\n"
    }
    return ByteBuffer(lines.sorted().joined())
  }

  /// Returns the entries of the intact lines, and the number of damaged lines.
  public static func parse(_ bytes: ByteBuffer) -> (list: DamageList, damagedLines: Int) {
    var list = DamageList()
    var damaged = 0
    for line in [UInt8](bytes).split(separator: UInt8(ascii: "\n")) {
      if let (place, entry) = parse(line: String(decoding: line, as: UTF8.self)) {
        list.set(entry, at: place, isLost: true)
      } else {
        damaged += 1
      }
    }
    return (list, damaged)
  }

  private static func parse(line: String) -> (Place, Entry)? {
    let words = line.split(separator: " ")
    guard words.count >= 3, words[0] == checksum(of: words.dropFirst().joined(separator: " ")),
      let place = Place(words[1]), let since = Int64(words[2]), since >= 0
    else { return nil }
    var faults = Faults()
    for word in words.dropFirst(3) {
      let numbers = word.split(separator: ":")
      guard numbers.count == 2, let part = UInt8(numbers[0]), let depth = UInt8(numbers[1]) else {
        return nil
      }
      faults[Int(part)] = Int(depth)
    }
    return (place, Entry(since: since, faults: faults))
  }

  private static func checksum(of text: String) -> String {
    let bytes = ByteBuffer(text)
    return String(CRC32.checksum(of: bytes.readable), radix: 16)
  }
}

extension DamageList.Place {
  fileprivate var text: String {
    switch self {
    case .segment(let partition, let base): "segment/\(partition)/\(base)"
    case .stripe(let origin, let index, let version): "stripe/\(origin)/\(index)/\(version)"
    case .unlistedStripes: "unlisted"
    case .disk(let number): "disk/\(number)"
    case .volume(let id): "volume/\(id)"
    }
  }

  fileprivate init?(_ text: Substring) {
    let fields = text.split(separator: "/").map { String($0) }
    guard let kind = fields.first.flatMap(DamageList.Kind.init) else { return nil }
    switch (kind, fields.count) {
    case (.segment, 3):
      guard let base = Int64(fields[2]) else { return nil }
      self = .segment(partition: fields[1], base: base)
    case (.stripe, 4):
      guard let origin = UUID(fields[1]), let index = UInt64(fields[2]), let version = UInt64(fields[3])
      else { return nil }
      self = .stripe(origin: origin, index: index, version: version)
    case (.unlisted, 1): self = .unlistedStripes
    case (.disk, 2), (.volume, 2):
      guard let number = UInt32(fields[1]) else { return nil }
      self = kind == .disk ? .disk(number) : .volume(number)
    default: return nil
    }
  }
}
