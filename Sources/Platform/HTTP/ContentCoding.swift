import CZlib
import CZstd
public import Core

/// A content coding (RFC 9110 section 8.4).
public enum ContentCoding: String, Hashable, Sendable, CaseIterable {
  case identity
  /// RFC 1952.
  case gzip
  /// RFC 1950, the zlib format, as RFC 9110 defines it.
  case deflate
  /// RFC 8878, with windows of at most 8 MiB (RFC 9659).
  case zstd

  public init?(token: String) {
    switch token.lowercasedASCII {
    case "x-gzip": self = .gzip
    case let name:
      guard let coding = ContentCoding(rawValue: name) else { return nil }
      self = coding
    }
  }

  /// The content coding of a request body.
  ///
  /// - Throws: 415 for an unknown coding or more than one.
  public static func ofBody(_ fields: HTTPFields) throws(HTTPError) -> ContentCoding {
    guard let field = fields.list(of: "content-encoding") else { return .identity }
    var coding = ContentCoding.identity
    for name in field.split(separator: ",") {
      var scanner = FieldScanner(name)
      scanner.skipBlanks()
      guard let token = scanner.token() else { throw unsupported }
      scanner.skipBlanks()
      guard scanner.isAtEnd, let named = ContentCoding(token: token) else { throw unsupported }
      if named == .identity { continue }
      guard coding == .identity else { throw unsupported }
      coding = named
    }
    return coding
  }

  private static var unsupported: HTTPError {
    let known = "gzip, deflate, zstd"
    return HTTPError(
      415, code: "unsupported_content_coding", "the body may be coded once, by one of \(known)",
      fields: ["Accept-Encoding": known])
  }
}

/// An incremental decoder for the content coding of one body, with a limit on the decoded size. Not
/// thread-safe.
public final class ContentDecoder {
  /// The default limit on the output of one call.
  public static let stepBytes = 64 << 10
  /// A window of 8 MiB, the maximum that RFC 9659 allows senders.
  static let windowLogMaximum = 23

  private enum Engine {
    case identity
    case zlib(UnsafeMutablePointer<z_stream>, hasMembers: Bool)
    case zstd(OpaquePointer)
  }

  private let engine: Engine
  private let bytesMaximum: Int
  private var produced = 0
  /// True at the beginning and after a complete gzip member or zstd frame.
  private var isComplete = true

  /// - Parameter bytesMaximum: the limit on the decoded body.
  /// - Throws: 503 when out of memory.
  public init(_ coding: ContentCoding, bytesMaximum: Int) throws(HTTPError) {
    self.bytesMaximum = bytesMaximum
    switch coding {
    case .identity: engine = .identity
    case .gzip: engine = .zlib(try Self.inflater(windowBits: 15 + 16), hasMembers: true)
    case .deflate: engine = .zlib(try Self.inflater(windowBits: 15), hasMembers: false)
    case .zstd:
      guard let context = ZSTD_createDCtx() else { throw Self.outOfMemory }
      let result = ZSTD_DCtx_setParameter(context, ZSTD_d_windowLogMax, Int32(Self.windowLogMaximum))
      precondition(ZSTD_isError(result) == 0, "a window of 8 MiB is within zstd's bounds")
      engine = .zstd(context)
    }
  }

  deinit {
    switch engine {
    case .identity: break
    case .zlib(let stream, _):
      inflateEnd(stream)
      stream.deallocate()
    case .zstd(let context): ZSTD_freeDCtx(context)
    }
  }

  private static func inflater(windowBits: Int32) throws(HTTPError) -> UnsafeMutablePointer<z_stream> {
    let stream = UnsafeMutablePointer<z_stream>.allocate(capacity: 1)
    stream.initialize(to: z_stream())
    guard czlib_inflate_init(stream, windowBits) == Z_OK else {
      stream.deallocate()
      throw outOfMemory
    }
    return stream
  }

  private static var outOfMemory: HTTPError { .unavailable("out of memory for decoding the body") }

  private static var malformed: HTTPError {
    .badRequest(code: "malformed_coding", "the body does not match its Content-Encoding")
  }

  /// Consumes bytes from `input` and appends at most `count` decoded ones to `output`.
  ///
  /// - Returns: true when more output may be available without further input.
  /// - Throws: 400 for malformed data, 413 when the decoded body exceeds its limit.
  public func decode(
    _ input: inout ByteBuffer, into output: inout ByteBuffer, upTo count: Int = stepBytes
  ) throws(HTTPError) -> Bool {
    precondition(count > 0, "count must be positive")
    switch engine {
    case .identity:
      let piece = input.split(min(input.count, count))
      try account(piece.count)
      output.append(piece)
      return !input.isEmpty
    case .zlib(let stream, let hasMembers):
      return try inflate(stream, hasMembers, &input, &output, count)
    case .zstd(let context):
      return try decompress(context, &input, &output, count)
    }
  }

  /// Checks that the input was complete.
  ///
  /// - Throws: 400 for a truncated body.
  public func finish() throws(HTTPError) {
    guard isComplete else { throw Self.malformed }
  }

  private func account(_ count: Int) throws(HTTPError) {
    produced += count
    if produced > bytesMaximum { throw .bodyTooLarge(limit: bytesMaximum) }
  }

  /// The output capacity to offer: up to one byte more than the limit, to detect that it is exceeded.
  private func outputCapacity(_ count: Int) -> Int { min(count, min(bytesMaximum - produced, 1 << 30) + 1) }

  private func inflate(
    _ stream: UnsafeMutablePointer<z_stream>, _ hasMembers: Bool, _ input: inout ByteBuffer,
    _ output: inout ByteBuffer, _ count: Int
  ) throws(HTTPError) -> Bool {
    var left = count
    while left > 0 {
      let offered = min(input.count, 1 << 30)
      if isComplete {
        // More input must be another gzip member.
        if offered == 0 { return false }
        if produced > 0 || stream.pointee.total_in > 0 {
          guard hasMembers, inflateReset(stream) == Z_OK else { throw Self.malformed }
        }
        isComplete = false
      }
      var result = Z_OK
      var used = 0
      let capacity = outputCapacity(left)
      let written = output.withWritableBytes(minimum: min(capacity, 4 << 10)) { target in
        let size = min(target.count, capacity)
        input.withReadableBytes { source in
          stream.pointee.next_in = UnsafeMutablePointer(
            mutating: source.baseAddress?.assumingMemoryBound(to: UInt8.self))
          stream.pointee.avail_in = UInt32(offered)
          stream.pointee.next_out = target.baseAddress?.assumingMemoryBound(to: UInt8.self)
          stream.pointee.avail_out = UInt32(size)
          result = CZlib.inflate(stream, Z_NO_FLUSH)
          used = offered - Int(stream.pointee.avail_in)
        }
        return size - Int(stream.pointee.avail_out)
      }
      input.consume(used)
      left -= written
      try account(written)
      switch result {
      case Z_OK, Z_BUF_ERROR:
        // Without progress, or with output capacity left, the decoder needs more input.
        if written == 0 && used == 0 { return false }
        if stream.pointee.avail_out > 0 && input.isEmpty { return false }
      case Z_STREAM_END:
        isComplete = true
      case Z_MEM_ERROR: throw Self.outOfMemory
      default: throw Self.malformed
      }
    }
    return true
  }

  /// Tests for the first byte of a magic number of RFC 8878, of a frame or a skippable frame. The library
  /// would also accept legacy formats.
  private static func startsFrame(_ byte: UInt8) -> Bool { byte == 0x28 || (0x50...0x5f).contains(byte) }

  private func decompress(
    _ context: OpaquePointer, _ input: inout ByteBuffer, _ output: inout ByteBuffer, _ count: Int
  ) throws(HTTPError) -> Bool {
    var left = count
    while left > 0 {
      if isComplete {
        if input.isEmpty { return false }
        if !Self.startsFrame(input[0]) { throw Self.malformed }
      }
      var result = 0
      var used = 0
      var size = 0
      let capacity = outputCapacity(left)
      let written = output.withWritableBytes(minimum: min(capacity, 4 << 10)) { target in
        size = min(target.count, capacity)
        return input.withReadableBytes { source in
          var from = ZSTD_inBuffer(src: source.baseAddress, size: source.count, pos: 0)
          var to = ZSTD_outBuffer(dst: target.baseAddress, size: size, pos: 0)
          result = ZSTD_decompressStream(context, &to, &from)
          used = from.pos
          return to.pos
        }
      }
      guard ZSTD_isError(result) == 0 else { throw Self.malformed }
      input.consume(used)
      left -= written
      try account(written)
      isComplete = result == 0
      if !isComplete && input.isEmpty && written < size { return false }
    }
    return true
  }
}

/// An incremental encoder for the content coding of one body. Not thread-safe.
public final class ContentEncoder {
  private enum Engine {
    case identity
    case zlib(UnsafeMutablePointer<z_stream>)
    case zstd(OpaquePointer)
  }

  private enum FlushMode {
    case more, end
  }

  public let coding: ContentCoding
  private let engine: Engine
  private var hasFinished = false

  /// - Parameter level: the compression level, from 1 (fastest) to 9 (smallest).
  /// - Throws: 503 when out of memory.
  public init(_ coding: ContentCoding, level: Int = 4) throws(HTTPError) {
    precondition((1...9).contains(level), "levels go from 1 to 9")
    self.coding = coding
    switch coding {
    case .identity: engine = .identity
    case .gzip: engine = .zlib(try Self.deflater(level, windowBits: 15 + 16))
    case .deflate: engine = .zlib(try Self.deflater(level, windowBits: 15))
    case .zstd:
      guard let context = ZSTD_createCCtx() else { throw Self.outOfMemory }
      let result = ZSTD_CCtx_setParameter(context, ZSTD_c_compressionLevel, Int32(level))
      precondition(ZSTD_isError(result) == 0, "zstd has the levels 1 to 9")
      engine = .zstd(context)
    }
  }

  deinit {
    switch engine {
    case .identity: break
    case .zlib(let stream):
      deflateEnd(stream)
      stream.deallocate()
    case .zstd(let context): ZSTD_freeCCtx(context)
    }
  }

  private static func deflater(
    _ level: Int, windowBits: Int32
  ) throws(HTTPError) -> UnsafeMutablePointer<z_stream> {
    let stream = UnsafeMutablePointer<z_stream>.allocate(capacity: 1)
    stream.initialize(to: z_stream())
    guard czlib_deflate_init(stream, Int32(level), windowBits, 8) == Z_OK else {
      stream.deallocate()
      throw outOfMemory
    }
    return stream
  }

  private static var outOfMemory: HTTPError { .unavailable("out of memory for encoding the body") }

  /// Encodes `piece`. The output may be delayed.
  public func encode(_ piece: ByteBuffer, into output: inout ByteBuffer) throws(HTTPError) {
    try run(piece, .more, &output)
  }

  public func finish(into output: inout ByteBuffer) throws(HTTPError) {
    try run(ByteBuffer(), .end, &output)
    hasFinished = true
  }

  public static func encode(
    _ body: ByteBuffer, as coding: ContentCoding, level: Int = 4
  ) throws(HTTPError) -> ByteBuffer {
    let encoder = try ContentEncoder(coding, level: level)
    var output = ByteBuffer(capacity: body.count / 2 + 64)
    try encoder.encode(body, into: &output)
    try encoder.finish(into: &output)
    return output
  }

  private func run(_ piece: ByteBuffer, _ mode: FlushMode, _ output: inout ByteBuffer) throws(HTTPError) {
    precondition(!hasFinished, "the body has ended")
    switch engine {
    case .identity: output.append(piece)
    case .zlib(let stream): deflate(stream, piece, mode, &output)
    case .zstd(let context): try compress(context, piece, mode, &output)
    }
  }

  private func deflate(
    _ stream: UnsafeMutablePointer<z_stream>, _ piece: ByteBuffer, _ mode: FlushMode,
    _ output: inout ByteBuffer
  ) {
    let flush =
      switch mode {
      case .more: Z_NO_FLUSH
      case .end: Z_FINISH
      }
    piece.withReadableBytes { source in
      var offset = 0
      repeat {
        let offered = min(source.count - offset, 1 << 30)
        stream.pointee.next_in = source.baseAddress.map {
          UnsafeMutablePointer(mutating: ($0 + offset).assumingMemoryBound(to: UInt8.self))
        }
        stream.pointee.avail_in = UInt32(offered)
        var result = Z_OK
        repeat {
          output.withWritableBytes(minimum: 4 << 10) { target in
            let size = min(target.count, 1 << 30)
            stream.pointee.next_out = target.baseAddress?.assumingMemoryBound(to: UInt8.self)
            stream.pointee.avail_out = UInt32(size)
            result = CZlib.deflate(stream, flush)
            return size - Int(stream.pointee.avail_out)
          }
          precondition(result != Z_STREAM_ERROR, "deflate is fed in order")
        } while stream.pointee.avail_out == 0 && result != Z_STREAM_END
        offset += offered
      } while offset < source.count
    }
  }

  private func compress(
    _ context: OpaquePointer, _ piece: ByteBuffer, _ mode: FlushMode, _ output: inout ByteBuffer
  ) throws(HTTPError) {
    let directive =
      switch mode {
      case .more: ZSTD_e_continue
      case .end: ZSTD_e_end
      }
    var position = 0
    var left = 1
    while true {
      output.withWritableBytes(minimum: 4 << 10) { target in
        piece.withReadableBytes { source in
          var from = ZSTD_inBuffer(src: source.baseAddress, size: source.count, pos: position)
          var to = ZSTD_outBuffer(dst: target.baseAddress, size: target.count, pos: 0)
          left = ZSTD_compressStream2(context, &to, &from, directive)
          position = from.pos
          return to.pos
        }
      }
      // Compression can fail only for lack of memory.
      guard ZSTD_isError(left) == 0 else { throw Self.outOfMemory }
      if position == piece.count && (mode == .more || left == 0) { return }
    }
  }
}
