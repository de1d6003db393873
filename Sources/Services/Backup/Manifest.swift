import CXXHash
package import Core
package import EventLog
package import Runtime

/// The name of a backup, such as `2026-03-01T12-00-00.000Z`. It is later than all before it, even if `Manifest.time` is not.
package struct BackupID: Hashable, Comparable, Sendable, CustomStringConvertible {
  /// The year 2255, which a `Timestamp` can still hold.
  static let millisecondsMaximum: Int64 = 9_000_000_000_000

  package let milliseconds: Int64

  package init(milliseconds: Int64) {
    self.milliseconds = min(max(0, milliseconds), Self.millisecondsMaximum)
  }

  package init?(_ text: some StringProtocol) {
    guard
      let time = Timestamp(rfc3339: text.prefix(11) + String(text.dropFirst(11).map { $0 == "-" ? ":" : $0 }))
    else { return nil }
    self.init(milliseconds: time.milliseconds)
    if description != text { return nil }
  }

  package var time: Timestamp { Timestamp(nanoseconds: milliseconds * 1_000_000) }

  package var description: String {
    let seconds = String(time.description.prefix(19).map { $0 == ":" ? "-" : $0 })
    return "\(seconds).\(String(1000 + milliseconds % 1000).dropFirst())Z"
  }

  package static func < (left: Self, right: Self) -> Bool { left.milliseconds < right.milliseconds }
}

/// The name of a file with pieces of many entries, which is a pack or an increment. It never changes once it is written.
package struct PackID: Hashable, Comparable, Sendable, CustomStringConvertible {
  /// The backup that wrote it. Later ones may refer to it too.
  let backup: BackupID
  let number: Int
  private(set) var isIncrement = false

  package init(backup: BackupID, number: Int) {
    self.backup = backup
    self.number = number
  }

  init(increment number: Int, id: BackupID) {
    self.init(backup: id, number: number)
    isIncrement = true
  }

  init?(_ name: String) {
    let parts = name.split(separator: "_")
    guard parts.count == 2, let backup = BackupID(parts[0]), let number = Int(parts[1]) else { return nil }
    self.init(backup: backup, number: number)
    if description != name { return nil }
  }

  package var description: String { "\(backup)_\(number)" }

  package static func < (left: Self, right: Self) -> Bool {
    (left.backup, left.number) < (right.backup, right.number)
  }
}

/// A range of an entry's bytes in a pack.
package struct Piece: Hashable, Sendable {
  package static let bytesMaximum = 1 << 20

  var pack: PackID
  let offset: Int
  /// The length in the pack, after compression and encryption.
  let storedBytes: Int
  package let bytes: Int
  let digest: UInt64

  var end: Int { offset + storedBytes }

  /// The label of a piece in an increment has no name, because a `BackupChain` joins the entries of many increments.
  static func label(of key: BackupEntry.Key, in pack: PackID, digest: UInt64) -> ByteBuffer {
    var label = ByteBuffer(pack.isIncrement ? "" : key.name)
    label.append(key.kind.rawValue)
    label.append(bigEndian: digest)
    return label
  }

  /// It guards against damage, not against forgery. Digests are only compared for the same range of the same entry, so a client
  /// cannot displace the data of another one by a collision.
  static func digest(of content: ByteBuffer) -> UInt64 {
    content.withReadableBytes { XXH3_64bits($0.baseAddress, $0.count) }
  }
}

/// A segment, a stripe, a blob or a file in a backup.
package struct BackupEntry: Hashable, Sendable {
  package enum Kind: UInt8, Sendable {
    case segment = 1
    case stripe, blob, tables, secret, volume
  }

  package struct Key: Hashable, Sendable, CustomStringConvertible {
    package let kind: Kind
    /// A relative path without `..`.
    package let name: String

    package init(_ kind: Kind, _ name: String) {
      self.kind = kind
      self.name = name
    }

    package var description: String { "\(kind) \(name)" }
  }

  package let key: Key
  /// Changes whenever the content may have, so that the next backup need not read it otherwise.
  package let version: String
  /// Of a file, in milliseconds since 1970; otherwise 0.
  package var modified: Int64
  package var pieces: [Piece] = []

  package var bytes: Int { pieces.reduce(0) { $0 + $1.bytes } }
}

/// The list of all that a point contains, or of all that an increment adds. docs/reference/formats/backup.md describes its bytes.
package struct Manifest: Hashable, Sendable {
  package enum Source: UInt8, Sendable {
    case node = 1
    case cluster, volumes
  }

  /// More than ten million entries, whose list takes several times as much memory.
  package static let bytesMaximum = 2 << 30
  /// The epochs that follow must not overflow.
  private static let epochMaximum = Int64(Int32.max / 2)
  private static let omissionsMaximum = 100
  private static let incrementsMaximum: Int64 = 999_999_999_999
  private static let spanMinimum = 1000
  /// A request for an increment takes a restore about as long as this many bytes of a point.
  private static let requestBytes = 256 << 10
  /// Each point may store its tables again, so their bytes weigh more than others.
  private static let tableWeight = 16

  package internal(set) var id: BackupID
  package var source: Source
  /// The clock at its beginning, in milliseconds since 1970.
  package var time: Int64
  /// The epoch of the last restore that the log has been through, or 0.
  package var timeline: Int32 = 0
  /// See `BackupWriter.Options.erasureStamp`.
  var erasureStamp: Int64 = 0
  /// With these, the topics can be restored even if their list is damaged.
  package var topicNames: [UUID: TopicName] = [:]
  /// The IDs of the timelines of the topics.
  package var timelines: [UUID: Int64] = [:]
  package var epoch: Int32 = 0
  /// The bytes that this backup has added to its repository.
  package var copiedBytes = 0
  /// True if the sync server's blobs are entries, rather than files of a cluster.
  package var hasBlobs = false
  /// The IDs of the topics, or of a volume server's directories, by which the next backup recognizes its predecessor.
  package var origins: [String] = []
  /// The IDs of the cluster and of the node in the markers of the disks, by which a recovery recognizes those disks.
  package var diskOwner: [String] = []
  /// The addresses of a cluster's nodes, at which a recovery looks for survivors.
  package var nodes: [String] = []
  /// A sentence for each thing that could not be read. A backup without any is complete.
  package var omissions: [String] = []
  package var partitions: [PartitionCut.Extent] = []
  package var entries: [BackupEntry] = []
  /// The first point of the unbroken history to which this state belongs. A restore or a repair begins another lineage.
  package var lineage: BackupID
  /// The point itself; for an increment, the newest point that its writer knew.
  package var point: BackupID
  /// The number of the first increment that may continue this state.
  package var nextIncrement = 0
  /// False for an increment whose partitions have not yet reached the ends that they had at one instant.
  package var isCut = true
  /// The digest of the last record of each partition, where it is known. A log that was set back and has grown again has other records there.
  package var lastDigests: [LogMoment.Key: UInt64] = [:]
  /// The numbers of the increments that follow `point` before the next point is due.
  var span = 0..<Self.spanMinimum
  /// The number after the last increment that has left content to the next point, or 0.
  var skippedBefore = 0
  /// For the partitions whose events name content that has not been shipped, the offset before which all content has been.
  package var contentEnds: [LogMoment.Key: Int64] = [:]

  package init(id: BackupID, source: Source) {
    self.id = id
    self.source = source
    time = id.milliseconds
    lineage = id
    point = id
  }

  package var ends: [LogMoment.Key: Int64] {
    Dictionary(partitions.map { ($0.key, $0.end) }) { first, _ in first }
  }

  package func end(of partition: LogMoment.Key) -> Int64? { partitions.first { $0.key == partition }?.end }

  /// The entries with records, by the `folder` of their partition and in the order of their offsets.
  var segments: [String: [(base: Int64, entry: BackupEntry)]] {
    var segments: [String: [(base: Int64, entry: BackupEntry)]] = [:]
    for entry in entries where entry.key.kind == .segment {
      let name = entry.key.name.utf8
      guard let slash = name.lastIndex(of: UInt8(ascii: "/")),
        let base = Int64(Substring(name[name.index(after: slash)...])), base >= 0
      else { continue }
      segments[String(Substring(name[..<slash])), default: []].append((base, entry))
    }
    return segments
  }

  /// Sets the `span` of a point. The next point is due when the increments would take a restore longer than this point does.
  mutating func planSpan() {
    let weight = entries.reduce(0) { $0 + $1.bytes * ($1.key.kind == .tables ? Self.tableWeight : 1) }
    span = nextIncrement..<nextIncrement + max(Self.spanMinimum, weight / Self.requestBytes)
  }

  /// Tells an increment of a newer point.
  mutating func follow(_ point: Manifest) {
    self.point = point.id
    span = point.span
  }

  /// Records that something could not be read. One damaged file must not keep all others from being backed up.
  package mutating func omit(_ sentence: String) {
    if omissions.count < Self.omissionsMaximum && omissions.last != sentence { omissions.append(sentence) }
  }

  /// Sets the fields that identify the topics of a cut and their history.
  package mutating func describe(_ log: EventLog, _ cuts: [PartitionCut]) throws(LogError) {
    guard let leaderEpoch = log.topicList.leaderEpoch else { throw .notLeader }
    epoch = leaderEpoch
    timeline = log.restoreEpoch
    topicNames = [:]
    timelines = [:]
    for cut in cuts where cut.key.index == 0 && cut.key.topicID != RestoredLog.topicListID {
      topicNames[cut.key.topicID] = cut.partition.id.topic
      timelines[cut.key.topicID] = log.topic(id: cut.key.topicID).map { Int64($0.timeline.id.value) }
    }
    origins = topicNames.keys.map { "\($0)" }.sorted()
  }

  package func entries(of kind: BackupEntry.Kind) -> [BackupEntry] { entries.filter { $0.key.kind == kind } }

  var packs: Set<PackID> { Set(entries.lazy.flatMap(\.pieces).map(\.pack)) }

  package func encoded() -> ByteBuffer {
    var bytes = ByteBuffer()
    func numbers(_ values: Int64...) { for value in values { bytes.append(varint: UInt64(clamping: value)) } }
    func string(_ text: String) {
      numbers(Int64(text.utf8.count))
      bytes.append(text)
    }
    func list<Item>(_ items: [Item], _ write: (Item) -> Void) {
      numbers(Int64(items.count))
      for item in items { write(item) }
    }
    numbers(id.milliseconds, Int64(source.rawValue), time, Int64(timeline))
    list(topicNames.sorted { $0.value < $1.value }) {
      string($0.key.description)
      string($0.value.text)
    }
    numbers(Int64(epoch), Int64(copiedBytes), hasBlobs ? 1 : 0)
    for texts in [origins, diskOwner, nodes, omissions] { list(texts, string) }
    list(partitions) { partition in
      string(partition.topicID.description)
      numbers(Int64(partition.index), partition.first, partition.end)
      list(partition.gaps.ranges) { numbers($0.lowerBound.value, $0.upperBound.value) }
    }
    list(entries) { entry in
      numbers(Int64(entry.key.kind.rawValue))
      string(entry.key.name)
      string(entry.version)
      numbers(min(entry.modified, BackupID.millisecondsMaximum))
      list(entry.pieces) { piece in
        numbers(
          piece.pack.backup.milliseconds, Int64(piece.pack.number), Int64(piece.offset),
          Int64(piece.storedBytes), Int64(piece.bytes))
        bytes.append(varint: piece.digest)
      }
    }
    list(timelines.sorted { "\($0.key)" < "\($1.key)" }) {
      string($0.key.description)
      numbers($0.value)
    }
    numbers(erasureStamp, lineage.milliseconds, point.milliseconds, Int64(nextIncrement), isCut ? 1 : 0)
    numbers(Int64(span.lowerBound), Int64(span.upperBound), Int64(skippedBefore))
    for partition in partitions { bytes.append(varint: lastDigests[partition.key] ?? 0) }
    list(contentEnds.sorted { ("\($0.key.topicID)", $0.key.index) < ("\($1.key.topicID)", $1.key.index) }) {
      string($0.key.topicID.description)
      numbers(Int64($0.key.index), $0.value)
    }
    return bytes
  }

  package init(parsing bytes: ByteBuffer) throws {
    var fields = Fields(rest: bytes)
    id = try fields.backup()
    lineage = id
    point = id
    source = try fields.code()
    time = try fields.number(upTo: BackupID.millisecondsMaximum)
    timeline = Int32(try fields.number(upTo: Self.epochMaximum))
    for (id, name) in try fields.list({ (try $0.topicID(), try $0.string()) }) {
      topicNames[id] = try TopicName(allowingInternal: name)
    }
    epoch = Int32(try fields.number(upTo: Self.epochMaximum))
    copiedBytes = Int(try fields.number())
    hasBlobs = try fields.number(upTo: 1) == 1
    origins = try fields.list { try $0.string() }
    diskOwner = try fields.list { try $0.string() }
    nodes = try fields.list { try $0.string() }
    omissions = try fields.list { try $0.string() }
    partitions = try fields.list { try $0.partition() }
    entries = try fields.list { try $0.entry() }
    for (id, timeline) in try fields.list({ (try $0.topicID(), try $0.number()) }) {
      timelines[id] = timeline
    }
    erasureStamp = try fields.number()
    // The manifests of release 0.1.0 end here.
    if fields.rest.isEmpty { return }
    lineage = try fields.backup()
    point = try fields.backup()
    nextIncrement = Int(try fields.number(upTo: Self.incrementsMaximum))
    isCut = try fields.number(upTo: 1) == 1
    let spanStart = try fields.number(upTo: Self.incrementsMaximum)
    span = try Int(spanStart)..<Int(fields.number(from: spanStart))
    skippedBefore = Int(try fields.number())
    for partition in partitions {
      if case let digest = try fields.varint(), digest != 0 { lastDigests[partition.key] = digest }
    }
    for (id, index, end) in try fields.list({ (try $0.topicID(), try $0.number(), try $0.number()) }) {
      contentEnds[LogMoment.Key(id, Int(index))] = end
    }
    guard fields.rest.isEmpty else { throw FormatError("it has bytes after its end") }
  }
}

extension PartitionCut.Extent {
  var folder: String { "\(topicID)/\(index)" }

  func segment(at base: Int64) -> BackupEntry.Key { BackupEntry.Key(.segment, "\(folder)/\(base)") }
}

struct FormatError: Error, CustomStringConvertible {
  let description: String

  init(_ description: String) { self.description = description }
}

/// Reads the fields of a manifest, and checks their ranges.
private struct Fields {
  var rest: ByteBuffer

  mutating func varint() throws -> UInt64 {
    let bytes = rest
    var reader = ByteReader(bytes.readable)
    let value = try reader.readVarint()
    rest.consume(bytes.count - reader.withRemainingBytes { $0.count })
    return value
  }

  mutating func number(from minimum: Int64 = 0, upTo maximum: Int64 = .max / 2) throws -> Int64 {
    let value = try varint()
    guard value >= minimum, value <= maximum else { throw FormatError("the number \(value) is out of range") }
    return Int64(value)
  }

  mutating func code<Code: RawRepresentable<UInt8>>() throws -> Code {
    guard let code = Code(rawValue: UInt8(try number(upTo: 255))) else {
      throw FormatError("it has content of an unknown kind, and may be from a newer release")
    }
    return code
  }

  mutating func backup() throws -> BackupID {
    BackupID(milliseconds: try number(upTo: BackupID.millisecondsMaximum))
  }

  mutating func string() throws -> String {
    let count = Int(try number())
    guard count <= rest.count, let text = String(validating: rest.split(count)) else {
      throw FormatError("a string is not valid")
    }
    return text
  }

  mutating func list<Item>(_ read: (inout Fields) throws -> Item) throws -> [Item] {
    var items: [Item] = []
    for _ in try 0..<number() { items.append(try read(&self)) }
    return items
  }

  mutating func range() throws -> Range<LogOffset> {
    let first = try number()
    return try LogOffset(first)..<LogOffset(number(from: first))
  }

  mutating func topicID() throws -> UUID {
    guard let id = UUID(try string()) else { throw FormatError("a topic ID is not valid") }
    return id
  }

  mutating func partition() throws -> PartitionCut.Extent {
    let topic = try topicID()
    let index = Int(try number())
    let offsets = try range()
    return PartitionCut.Extent(
      topicID: topic, index: index, first: offsets.lowerBound.value, end: offsets.upperBound.value,
      gaps: KnownGaps(try list { try $0.range() }))
  }

  mutating func entry() throws -> BackupEntry {
    let key = BackupEntry.Key(try code(), try string())
    // A restore must not write outside its directory.
    let names = key.name.utf8.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false)
    guard !names.contains(where: { $0.isEmpty || $0.contains(0) || $0.elementsEqual("..".utf8) }) else {
      throw FormatError("the name of an entry is not a relative path")
    }
    return BackupEntry(
      key: key, version: try string(), modified: try number(upTo: BackupID.millisecondsMaximum),
      pieces: try list { try $0.piece() })
  }

  private mutating func piece() throws -> Piece {
    Piece(
      pack: PackID(backup: try backup(), number: Int(try number())), offset: Int(try number()),
      storedBytes: Int(try number(from: 1, upTo: 2 * Int64(Piece.bytesMaximum))),
      bytes: Int(try number(from: 1, upTo: Int64(Piece.bytesMaximum))), digest: try varint())
  }
}

extension [ByteBuffer] {
  var checksum: UInt32 {
    var crc = CRC32C()
    for part in self { crc.update(part.readable) }
    return crc.value
  }
}

extension ByteBuffer {
  /// The big-endian number at an offset.
  func word(at offset: Int) -> UInt32 { (offset..<offset + 4).reduce(0) { $0 << 8 | UInt32(self[$1]) } }

  var endsWithChecksum: Bool {
    count >= 4 && [slice(from: 0, count: count - 4)].checksum == word(at: count - 4)
  }
}
