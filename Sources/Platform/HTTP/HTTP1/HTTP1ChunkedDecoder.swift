public import Core

/// An incremental decoder for a chunked body (RFC 9112 section 7.1). Data is returned as slices of the input,
/// without copying and without waiting for complete chunks.
public struct HTTP1ChunkedDecoder: Sendable {
  public enum Step: Equatable, Sendable {
    /// Part of the body, at least one byte.
    case data(ByteBuffer)
    case needsMore
    /// The body is complete. The remaining input belongs to the next message.
    case end(trailers: HTTPFields)
  }

  private enum State: Sendable {
    case line(LineScanner)
    case data(left: Int)
    case dataEnd
    case trailers(TrailerSection)
    case ended
  }

  private let limits: HTTP1Limits
  private var state = State.line(LineScanner())
  private var extensionBytes = 0
  /// The total size of all chunks whose header was parsed.
  public private(set) var bodyBytes = 0

  public init(limits: HTTP1Limits = HTTP1Limits()) { self.limits = limits }

  /// Consumes the next piece of `input`.
  public mutating func next(from input: inout ByteBuffer) throws(HTTP1Error) -> Step {
    while true {
      switch state {
      case .line(var scanner):
        let maximum = limits.chunkLineBytesMaximum
        let parsed = try input.withReadableBytes { bytes throws(HTTP1Error) -> (size: Int, line: Int)? in
          guard
            let line = try scanner.next(
              in: bytes, maximum: maximum, tooLong: .malformed("the line of a chunk is over \(maximum) bytes")
            )
          else { return nil }
          let content = UnsafeRawBufferPointer(rebasing: bytes[line])
          return (try chunkSize(content), line.count)
        }
        guard let parsed else {
          state = .line(scanner)
          return .needsMore
        }
        input.consume(parsed.line + 2)
        state = parsed.size == 0 ? .trailers(TrailerSection()) : .data(left: parsed.size)
      case .data(let left):
        if input.isEmpty { return .needsMore }
        let piece = input.split(min(left, input.count))
        state = piece.count == left ? .dataEnd : .data(left: left - piece.count)
        return .data(piece)
      case .dataEnd:
        guard input.count >= 2 else { return .needsMore }
        guard input[0] == HTTPByte.carriageReturn, input[1] == HTTPByte.lineFeed else {
          throw .malformed("a chunk is longer than its declared size")
        }
        input.consume(2)
        state = .line(LineScanner())
      case .trailers(var section):
        guard let fields = try section.next(from: &input, limits) else {
          state = .trailers(section)
          return .needsMore
        }
        state = .ended
        return .end(trailers: fields)
      case .ended:
        return .end(trailers: HTTPFields())
      }
    }
  }

  /// Parses a chunk header and returns the chunk size.
  private mutating func chunkSize(_ line: UnsafeRawBufferPointer) throws(HTTP1Error) -> Int {
    var size = 0
    var index = 0
    while index < line.count, let digit = HTTPByte.hexValue(line[index]) {
      // Checked before the shift, so that the sum of chunk sizes cannot overflow.
      guard size >> 50 == 0 else { throw .malformed("the size of a chunk is too large") }
      size = size << 4 | Int(digit)
      index += 1
    }
    if index == 0 { throw .malformed("a chunk does not begin with a size") }
    if index < line.count {
      extensionBytes += line.count - index
      guard extensionBytes <= limits.chunkExtensionBytesMaximum else {
        throw .malformed("chunk extensions are over \(limits.chunkExtensionBytesMaximum) bytes")
      }
      guard ChunkExtensions.areValid(UnsafeRawBufferPointer(rebasing: line[index...])) else {
        throw .malformed("the size of a chunk is followed by neither its end nor an extension")
      }
    }
    guard size <= limits.bodyBytesMaximum - bodyBytes else {
      throw .bodyTooLarge(limit: limits.bodyBytesMaximum)
    }
    bodyBytes += size
    return size
  }
}

/// A validator for chunk extensions, which are then ignored (RFC 9112 section 7.1.1). Skipping them unread
/// could hide a line break from one parser and not from another.
private enum ChunkExtensions {
  /// Matches `*( BWS ";" BWS name [ BWS "=" BWS ( token / quoted-string ) ] )`.
  static func areValid(_ bytes: UnsafeRawBufferPointer) -> Bool {
    var index = 0
    func skipBlanks() { while index < bytes.count, HTTPByte.isBlank(bytes[index]) { index += 1 } }
    func skipToken() -> Bool {
      let start = index
      while index < bytes.count, HTTPByte.isToken(bytes[index]) { index += 1 }
      return index > start
    }
    func skipQuoted() -> Bool {
      index += 1
      while index < bytes.count {
        let byte = bytes[index]
        guard HTTPByte.isFieldValue(byte) else { return false }
        index += 1
        if byte == UInt8(ascii: "\"") { return true }
        if byte == UInt8(ascii: "\\") {
          guard index < bytes.count, HTTPByte.isFieldValue(bytes[index]) else { return false }
          index += 1
        }
      }
      return false
    }
    while index < bytes.count {
      skipBlanks()
      guard index < bytes.count, bytes[index] == UInt8(ascii: ";") else { return false }
      index += 1
      skipBlanks()
      guard skipToken() else { return false }
      let nameEnd = index
      skipBlanks()
      guard index < bytes.count, bytes[index] == UInt8(ascii: "=") else {
        index = nameEnd
        continue
      }
      index += 1
      skipBlanks()
      let isQuoted = index < bytes.count && bytes[index] == UInt8(ascii: "\"")
      guard isQuoted ? skipQuoted() : skipToken() else { return false }
    }
    return true
  }
}

/// An incremental parser for the trailer fields of a chunked body, which are kept separate from header
/// fields.
struct TrailerSection: Sendable {
  private var scanner = LineScanner()
  private var fields = HTTPFields()

  /// Consumes the complete section from `input`; nil when more bytes are needed.
  mutating func next(
    from input: inout ByteBuffer, _ limits: HTTP1Limits
  ) throws(HTTP1Error) -> HTTPFields? {
    let length = try input.withReadableBytes { bytes throws(HTTP1Error) in try parse(bytes, limits) }
    guard let length else { return nil }
    if fields.isEmpty {
      input.consume(length)
    } else {
      fields.adopt(input.split(length))
    }
    return fields
  }

  private mutating func parse(
    _ bytes: UnsafeRawBufferPointer, _ limits: HTTP1Limits
  ) throws(HTTP1Error) -> Int? {
    while true {
      let left = limits.trailerBytesMaximum - scanner.lineStart
      guard
        let line = try scanner.next(
          in: bytes, maximum: max(left - 2, 0), tooLong: .fieldsTooLong(limit: limits.trailerBytesMaximum))
      else { return nil }
      if line.isEmpty { return scanner.lineStart }
      if fields.entries.count == limits.trailersMaximum {
        throw .tooManyFields(limit: limits.trailersMaximum)
      }
      let entry = try FieldLine.parse(bytes, line)
      guard !Self.isForbidden(entry.name.of(bytes)) else {
        throw .malformed("a trailer field frames the message")
      }
      fields.entries.append(entry)
    }
  }

  /// Fields that frame or route a message must not be sent as trailers (RFC 9110 section 6.5.1): a recipient
  /// that merges them into the header would read a different message.
  private static func isForbidden(_ name: UnsafeRawBufferPointer) -> Bool {
    let forbidden: [StaticString] = ["host", "trailer", "connection", "content-length", "transfer-encoding"]
    return forbidden.contains { HTTPByte.equalIgnoringCase(name, $0) }
  }
}
