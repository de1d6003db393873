import Core
import EventLog
import Runtime

/// The records of a Fetch response that go from their segment files to the socket by `sendfile`.
///
/// In the message, each range has a placeholder of its length. The coder makes such a long field a part of its own without reading
/// it, and the connection sends the range in that part's place.
struct FileParts {
  /// Opening the file costs more than copying a shorter range.
  static let bytesMinimum = 128 << 10
  static let bytesMaximum = 2 << 20

  private static let zeros: ByteBuffer = {
    var zeros = ByteBuffer(capacity: bytesMaximum)
    zeros.append(repeating: 0, count: bytesMaximum)
    return zeros
  }()

  /// In the order of the response.
  private var ranges: [SegmentRange] = []

  /// Returns the placeholder.
  mutating func add(_ range: SegmentRange) -> ByteBuffer {
    ranges.append(range)
    return Self.zeros.slice(from: 0, count: range.bytes.count)
  }

  /// Returns the next range if the next part of the encoded response is a placeholder.
  mutating func take(for part: ByteBuffer) -> SegmentRange? {
    guard !ranges.isEmpty, Self.zeros.slice(from: 0, count: 0).joined(with: part) != nil else { return nil }
    precondition(ranges[0].bytes.count == part.count, "placeholders are in the order of their ranges")
    return ranges.removeFirst()
  }
}
