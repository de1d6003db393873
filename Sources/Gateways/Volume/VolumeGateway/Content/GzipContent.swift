import Core
import HTTP
import Synchronization

/// The decompression of data that is stored with gzip. It may grow a thousandfold, so every caller says how
/// much of it may be in memory.
enum GzipContent {
  enum Failure: Error {
    case corrupt, tooLong
  }

  /// The maximum length of decompressed data.
  static let expandedBytesMaximum = 1 << 30

  static func isGzip(_ data: ByteBuffer) -> Bool { data.count >= 2 && data[0] == 0x1f && data[1] == 0x8b }

  /// Decompresses `data`; nil when it is corrupt or too long.
  static func expand(_ data: ByteBuffer, bytesMaximum: Int) -> ByteBuffer? {
    var output = ByteBuffer(capacity: min(data.count * 4, bytesMaximum))
    guard case .success = scan(data, bytesMaximum: bytesMaximum, { output.append($0) }) else { return nil }
    return output
  }

  /// Passes the decompressed data to `consume` piece by piece, and returns its length.
  static func scan(
    _ data: ByteBuffer, bytesMaximum: Int, _ consume: (ByteBuffer) -> Void
  ) -> Result<Int, Failure> {
    do {
      var stream = try GzipStream(data)
      var piece = ByteBuffer()
      while try stream.next(into: &piece) {
        guard stream.position <= bytesMaximum else { return .failure(.tooLong) }
        consume(piece)
      }
      return .success(stream.position)
    } catch {
      return .failure(.corrupt)
    }
  }
}

/// The state of a decompression.
private struct GzipStream {
  private let decoder: ContentDecoder
  private var input: ByteBuffer
  /// The number of decompressed bytes so far.
  private(set) var position = 0

  init(_ data: ByteBuffer) throws(HTTPError) {
    decoder = try ContentDecoder(.gzip, bytesMaximum: .max)
    input = data
  }

  /// Replaces the contents of `piece` with at most `count` further bytes.
  ///
  /// - Returns: false at the end of the data.
  mutating func next(
    into piece: inout ByteBuffer, upTo count: Int = ContentDecoder.stepBytes
  ) throws(HTTPError) -> Bool {
    piece.clear()
    while true {
      let remaining = input.count
      let hasMore = try decoder.decode(&input, into: &piece, upTo: count)
      position += piece.count
      if !piece.isEmpty { return true }
      if !hasMore && input.count == remaining { break }
    }
    try decoder.finish()
    return false
  }
}

/// A reader of a range of decompressed data, which holds only one piece of it at a time.
final class GzipReader: Sendable {
  private let stream: Mutex<GzipStream>
  private let part: Range<Int>

  init(_ data: ByteBuffer, part: Range<Int>) throws(HTTPError) {
    stream = Mutex(try GzipStream(data))
    self.part = part
  }

  /// The next piece of the range; nil at its end. The first call runs long: it skips all that comes before.
  func next() throws(HTTPError) -> ByteBuffer? {
    try stream.withLock { stream throws(HTTPError) -> ByteBuffer? in
      var piece = ByteBuffer()
      while stream.position < part.upperBound {
        let isSkipped = stream.position < part.lowerBound
        let wanted = (isSkipped ? part.lowerBound : part.upperBound) - stream.position
        guard try stream.next(into: &piece, upTo: min(wanted, ContentDecoder.stepBytes)) else { break }
        if !isSkipped { return piece }
      }
      return nil
    }
  }
}

/// The rule that decides which uploads are compressed although their client did not ask for it.
///
/// It covers only types that certainly shrink, because compression costs time on every write.
enum CompressionRule {
  /// SeaweedFS compares these extensions with the whole file name, so they only match names like `.svg`.
  private static let names: Set<String> = [
    ".svg", ".bmp", ".wav", ".pdf", ".txt", ".html", ".htm", ".css", ".js", ".json", ".php", ".java", ".go",
    ".rb",
    ".c", ".cpp", ".h", ".hpp",
  ]

  /// - Parameter type: the declared media type; empty to detect it from the data.
  static func applies(type: String, name: String, data: ByteBuffer) -> Bool {
    if name.utf8.first == UInt8(ascii: "."), names.contains(name.lowercased()) { return true }
    var type = type
    if type.isEmpty {
      type = "\(data.withReadableBytes(ContentSniffer.type(of:)))"
      if type == MediaTypes.unknown { return false }
    }
    if type.hasPrefix("text/") { return true }
    if type.hasPrefix("application/") { return type.hasSuffix("xml") || type.hasSuffix("script") }
    return ["audio/wave", "audio/wav", "audio/x-wav", "audio/x-pn-wav"].contains(type)
  }

  /// Compresses `data`; nil when the rule does not apply, or when that saves less than a tenth.
  static func compress(_ data: ByteBuffer, type: String, name: String) -> ByteBuffer? {
    guard applies(type: type, name: name, data: data) else { return nil }
    do {
      let compressed = try ContentEncoder.encode(data, as: .gzip, level: 1)
      return compressed.count * 10 < data.count * 9 ? compressed : nil
    } catch {
      // Without enough memory the data is stored uncompressed.
      return nil
    }
  }
}
