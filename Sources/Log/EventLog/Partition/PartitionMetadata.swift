public import Core

/// The id of a partition's topic: `partition.metadata` in Kafka's text format.
public struct PartitionMetadata: Equatable, Sendable {
  public var topicID: UUID

  public init(topicID: UUID) { self.topicID = topicID }

  public static let fileName = "partition.metadata"

  /// Parses the file. The zero id, which means none, is refused.
  public static func parse(_ bytes: RawSpan) throws(RecordError) -> PartitionMetadata {
    var lines = try TextLines(bytes, of: fileName)
    let version = try lines.next()
    if version != "version: 0" {
      throw lines.malformed("its first line is \"\(version.prefix(40))\", not \"version: 0\"")
    }
    let line = try lines.next()
    let label = "topic_id: "
    guard line.hasPrefix(label), let id = topicID(line.dropFirst(label.count)) else {
      throw lines.malformed("its second line is not \"topic_id: \" and 22 characters of base64url")
    }
    if id == .zero { throw lines.malformed("its topic id is zero") }
    try lines.end()
    return PartitionMetadata(topicID: id)
  }

  /// The content of the file, which has no newline at the end.
  public var text: String {
    var id = ByteBuffer(capacity: 16)
    topicID.append(to: &id)
    return "version: 0\ntopic_id: \(Base64.url.encode(id.readable) as String)"
  }

  /// True if the text differs from the text for `id` in exactly one character. That indicates damage, because
  /// the file has no checksum, and random IDs are never so close.
  func isDamagedCopy(of id: UUID) -> Bool {
    zip(text.utf8, PartitionMetadata(topicID: id).text.utf8).count { $0 != $1 } == 1
  }

  private static func topicID(_ text: Substring) -> UUID? {
    do throws(TextError) {
      let bytes = try Base64.url.decode(String(text))
      return UUID(bytes: bytes.readable)
    } catch {
      return nil  // the caller reports the expected format
    }
  }
}

/// The epochs of a partition's leaders, oldest first: `leader-epoch-checkpoint` in Kafka's text format,
/// version 0.
public struct LeaderEpochCheckpoint: Hashable, Sendable {
  /// The epoch of one leader.
  public struct Entry: Hashable, Sendable {
    public var epoch: Int32
    /// The offset of the first record appended in the epoch.
    public var startOffset: Int64

    public init(epoch: Int32, startOffset: Int64) {
      self.epoch = epoch
      self.startOffset = startOffset
    }
  }

  /// The entries, whose epochs and start offsets increase from entry to entry.
  public var entries: [Entry]

  public init(entries: [Entry] = []) { self.entries = entries }

  public static let fileName = "leader-epoch-checkpoint"

  public static func parse(_ bytes: RawSpan) throws(RecordError) -> LeaderEpochCheckpoint {
    var lines = try TextLines(bytes, of: fileName)
    let version = try lines.next()
    if version != "0" { throw lines.malformed("its version is \"\(version.prefix(20))\", not 0") }
    let countText = try lines.next()
    guard let count: Int = TextLines.number(countText), count <= RecordLimits.leaderEpochsMaximum else {
      throw lines.malformed("it declares \"\(countText.prefix(20))\" entries")
    }
    var entries: [Entry] = []
    for _ in 0..<count {
      let line = try lines.next()
      let fields = line.split(separator: " ", maxSplits: 2, omittingEmptySubsequences: false)
      guard fields.count == 2, let epoch: Int32 = TextLines.number(fields[0]),
        let offset: Int64 = TextLines.number(fields[1])
      else { throw lines.malformed("line \(lines.lineNumber) is not an epoch and an offset") }
      if let last = entries.last, epoch <= last.epoch || offset <= last.startOffset {
        throw lines.malformed("line \(lines.lineNumber) does not increase")
      }
      entries.append(Entry(epoch: epoch, startOffset: offset))
    }
    try lines.end()
    return LeaderEpochCheckpoint(entries: entries)
  }

  public var text: String {
    var text = "0\n\(entries.count)\n"
    for entry in entries { text += "\(entry.epoch) \(entry.startOffset)\n" }
    return text
  }
}

/// A reader for the lines of a small text file. Each line ends in a newline, which the last line may lack.
struct TextLines {
  private let file: String
  private var remaining: Substring
  private(set) var lineNumber = 0

  /// `file` names the file in errors.
  init(_ bytes: RawSpan, of file: String) throws(RecordError) {
    self.file = file
    let text = bytes.withUnsafeBytes { String(validating: $0, as: UTF8.self) }
    guard let text else { throw .malformedSideFile(file: file, reason: "it is not text") }
    remaining = Substring(text)
  }

  /// The last line of a text file, with the checksum of the other lines.
  static func checksumLine(of body: String) -> String {
    "crc32c \(ByteBuffer(body).withReadableBytes { CRC32C.checksum(of: $0) })\n"
  }

  mutating func next() throws(RecordError) -> Substring {
    lineNumber += 1
    if remaining.isEmpty { throw malformed("line \(lineNumber) is missing") }
    let line = remaining.prefix { $0 != "\n" }
    remaining = remaining.dropFirst(line.count + 1)
    return line
  }

  /// Throws if another line follows.
  func end() throws(RecordError) {
    if !remaining.isEmpty { throw malformed("unexpected content after line \(lineNumber)") }
  }

  func malformed(_ reason: String) -> RecordError { .malformedSideFile(file: file, reason: reason) }

  /// Parses a number without a sign or leading zeros, as Kafka and this module write numbers; nil for
  /// anything else.
  static func number<Integer: FixedWidthInteger>(_ text: Substring) -> Integer? {
    guard let value = Integer(text), String(value) == text, value >= 0 else { return nil }
    return value
  }
}
