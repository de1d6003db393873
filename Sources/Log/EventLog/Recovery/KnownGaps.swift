import Core
public import Disk

/// Offset ranges that are known to be missing, so that recovery and verification do not report them as
/// corruption. A repair that keeps records after a corrupt batch leaves such a gap.
///
/// The file `accepted-gaps` is text: a title, a line `gap <first> <end>` for each gap in order, and the
/// checksum of these lines.
public struct KnownGaps: Hashable, Sendable {
  /// The gaps, which are sorted and not adjacent.
  public let ranges: [Range<LogOffset>]

  public static let none = KnownGaps([])

  public static let rangesMaximum = 65_536

  private static let title = "varve accepted gaps 1"
  private static let bytesMaximum = 64 + rangesMaximum * 48

  /// Sorts the ranges and merges adjacent ones.
  public init(_ ranges: [Range<LogOffset>]) {
    var merged: [Range<LogOffset>] = []
    for range in ranges.filter({ !$0.isEmpty }).sorted(by: { $0.lowerBound < $1.lowerBound }) {
      if let last = merged.last, range.lowerBound <= last.upperBound {
        merged[merged.count - 1] = last.lowerBound..<max(last.upperBound, range.upperBound)
      } else {
        merged.append(range)
      }
    }
    self.ranges = merged
  }

  /// True if a batch at `offset` may follow a batch that ended before `expected`.
  public func allow(_ offset: LogOffset, after expected: LogOffset) -> Bool {
    if ranges.isEmpty || offset <= expected { return false }
    let index = ranges.partitionPoint { $0.lowerBound <= expected }
    return index > 0 && offset <= ranges[index - 1].upperBound
  }

  /// The parts of the gaps from `start` up to, not including, `end`.
  func parts(from start: Int64, to end: Int64) -> [Range<Int64>] {
    if ranges.isEmpty || end <= start { return [] }
    return ranges[ranges.partitionPoint { $0.upperBound.value <= start }...]
      .prefix { $0.lowerBound.value < end }
      .map { max($0.lowerBound.value, start)..<min($0.upperBound.value, end) }
  }

  /// The gaps that begin before `offset`.
  public func before(_ offset: LogOffset) -> KnownGaps {
    KnownGaps(ranges.filter { $0.lowerBound < offset }.map { $0.clamped(to: .zero..<offset) })
  }

  public func union(_ others: [Range<LogOffset>]) -> KnownGaps { KnownGaps(ranges + others) }

  public enum ReadResult: Hashable, Sendable {
    case missing
    case malformed
    case gaps(KnownGaps)

    /// The gaps that were read; empty if the file is missing or invalid.
    public var gaps: KnownGaps { if case .gaps(let gaps) = self { gaps } else { .none } }
  }

  public static func load(_ directory: SegmentDirectory) throws(FileError) -> ReadResult {
    do {
      let bytes = try directory.files.contents(of: directory.acceptedGaps, bytesMaximum: bytesMaximum)
      return KnownGaps(parsing: bytes).map { .gaps($0) } ?? .malformed
    } catch .fileTooLarge {
      return .malformed
    } catch {
      if error.isNotFound { return .missing }
      throw error
    }
  }

  /// Replaces the file durably; without gaps it is removed.
  public func store(in directory: SegmentDirectory) throws(FileError) {
    precondition(ranges.count <= Self.rangesMaximum, "too many gaps in a partition")
    if !ranges.isEmpty {
      try directory.files.replace(atomically: directory.acceptedGaps, with: ByteBuffer(text))
    } else if try directory.files.exists(directory.acceptedGaps) {
      try directory.files.removeDurably(directory.acceptedGaps)
    }
  }

  var text: String {
    var body = Self.title + "\n"
    for range in ranges { body += "gap \(range.lowerBound) \(range.upperBound)\n" }
    return body + TextLines.checksumLine(of: body)
  }

  /// Parses the format of `text`; nil for anything else.
  init?(parsing bytes: ByteBuffer) {
    guard let text = String(validating: bytes) else { return nil }
    var ranges: [Range<LogOffset>] = []
    for line in text.split(separator: "\n").dropFirst() {
      let words = line.split(separator: " ")
      if words.count != 3 { continue }
      guard let first = Int64(words[1]), let end = Int64(words[2]), first >= 0, first < end else {
        return nil
      }
      ranges.append(LogOffset(first)..<LogOffset(end))
    }
    self.init(ranges)
    // The gaps have only one encoding, so this comparison also verifies the checksum.
    if self.text != text || ranges.count > Self.rangesMaximum { return nil }
  }
}
