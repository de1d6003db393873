import Core
import HTTP
import HTTPServer
import Needles
import Runtime

/// The contents of a response.
enum ResponseBody {
  case bytes(ByteBuffer)
  /// A range of a volume's data file.
  case file(NeedleBody)
  /// Data that is decompressed while it is sent, to `count` bytes.
  case gzip(ByteBuffer, count: Int)
  /// Needles on any server.
  case chunks(ChunkedFile)

  var count: Int {
    switch self {
    case .bytes(let buffer): buffer.count
    case .file(let body): body.count
    case .gzip(_, let count): count
    case .chunks(let file): file.count
    }
  }

  /// The number of ranges beyond which the whole body is sent instead. Each range decompresses its data, or
  /// that of a chunk, from the beginning.
  var partsMaximum: Int {
    switch self {
    case .bytes, .file: .max
    case .gzip: 1
    case .chunks: 8
    }
  }
}

extension VolumeHTTPHandler {
  /// Responds with a range of a body.
  func send(
    _ part: Range<Int>, of body: ResponseBody, _ status: HTTPStatus, _ exchange: inout Exchange
  ) async throws(HTTPError) {
    switch body {
    case .bytes(let buffer):
      let bytes = part.count == buffer.count ? buffer : buffer.slice(from: part.lowerBound, count: part.count)
      addGuessedType(of: bytes, to: &exchange.fields)
      guard needsCopy(buffer, exchange.request) else {
        return try await exchange.respond(status, body: bytes)
      }
      try await exchange.start(HTTPResponseHead(status), length: .exactly(part.count))
      try await write(part, of: body, &exchange)
      try await exchange.finish()
    case .file(let file):
      if part.count <= Self.bytesSentAtOnce, let bytes = try readCached(part, of: file) {
        addGuessedType(of: bytes, to: &exchange.fields)
        return try await exchange.respond(status, body: bytes)
      }
      if !exchange.fields.contains("content-type") {
        let end = min(part.upperBound, part.lowerBound + ContentSniffer.bytesMaximum)
        addGuessedType(of: try await read(part.lowerBound..<end, of: file), to: &exchange.fields)
      }
      try await exchange.start(HTTPResponseHead(status), length: .exactly(part.count))
      try await write(part, of: body, &exchange)
      try await exchange.finish()
    case .gzip(let data, _):
      let reader = try GzipReader(data, part: part)
      let first = try await nextPiece(of: reader) ?? ByteBuffer()
      addGuessedType(of: first, to: &exchange.fields)
      try await exchange.start(HTTPResponseHead(status), length: .exactly(part.count))
      try await exchange.write(first)
      try await write(reader, &exchange)
      try await exchange.finish()
    case .chunks(let file):
      var reader = file.read(part)
      var first = ByteBuffer()
      do {
        // The first chunks are fetched before the response begins, so that an unavailable one can still be
        // reported.
        while first.count < min(part.count, Self.bytesFetchedFirst), let piece = try await reader.next() {
          if first.isEmpty { first = piece } else { first.append(piece) }
        }
      } catch {
        return try await respondWithChunkError(&exchange, error)
      }
      addGuessedType(of: first, to: &exchange.fields)
      try await exchange.start(HTTPResponseHead(status), length: .exactly(part.count))
      try await exchange.write(first)
      try await write(&reader, &exchange)
      try await exchange.finish()
    }
  }

  /// Ranges up to this length are copied, which costs less than letting the kernel send them.
  private static let bytesSentAtOnce = 64 << 10

  /// The number of bytes that are read from remote storage at a time.
  static let remotePieceBytes = 1 << 20

  /// The number of bytes that are fetched from chunks before a response begins.
  private static let bytesFetchedFirst = 64 << 10

  /// Writes a range of a body into a response that has begun.
  func write(
    _ part: Range<Int>, of body: ResponseBody, _ exchange: inout Exchange
  ) async throws(HTTPError) {
    switch body {
    case .bytes(let buffer) where needsCopy(buffer, exchange.request):
      for start in stride(from: part.lowerBound, to: part.upperBound, by: Self.bytesSentAtOnce) {
        let piece = buffer.slice(from: start, count: min(Self.bytesSentAtOnce, part.upperBound - start))
        try await exchange.write(ByteBuffer(copying: piece.readable))
      }
    case .bytes(let buffer):
      try await exchange.write(buffer.slice(from: part.lowerBound, count: part.count))
    case .file(let file):
      if let range = file.range(part) {
        try await exchange.send(range)
        return withExtendedLifetime(file) {}
      }
      // Data that the kernel cannot send, as that on remote storage, is read piece by piece.
      for start in stride(from: part.lowerBound, to: part.upperBound, by: Self.remotePieceBytes) {
        let end = min(part.upperBound, start + Self.remotePieceBytes)
        try await exchange.write(try await read(start..<end, of: file))
      }
    case .gzip(let data, _): try await write(try GzipReader(data, part: part), &exchange)
    case .chunks(let file):
      var reader = file.read(part)
      try await write(&reader, &exchange)
    }
  }

  /// An HTTP/2 stream keeps its last bytes after the handler has returned. As a slice they would keep all of a
  /// large buffer in memory, which no budget counts any more.
  private func needsCopy(_ buffer: ByteBuffer, _ request: HTTPRequestHead) -> Bool {
    request.version == .http2 && buffer.capacity > MemoryBudget.smallMessageBytes
  }

  private func write(_ reader: GzipReader, _ exchange: inout Exchange) async throws(HTTPError) {
    while let piece = try await nextPiece(of: reader) { try await exchange.write(piece) }
  }

  private func nextPiece(of reader: GzipReader) async throws(HTTPError) -> ByteBuffer? {
    let result = await context.onPool { () -> Result<ByteBuffer?, HTTPError>? in
      Result { () throws(HTTPError) in try reader.next() }
    }
    guard let result else { throw .unavailable("the server stops") }
    return try result.get()
  }

  private func write(_ reader: inout ChunkedFile.PartReader, _ exchange: inout Exchange)
    async throws(HTTPError)
  {
    while true {
      let piece: ByteBuffer?
      do {
        piece = try await reader.next()
      } catch {
        // The client must not take a partial body for the whole file: the connection is closed.
        throw .internalFailure(error)
      }
      guard let piece else { return }
      try await exchange.write(piece)
    }
  }

  private func readCached(_ part: Range<Int>, of file: NeedleBody) throws(HTTPError) -> ByteBuffer? {
    do { return try file.readCached(part) } catch { throw .internalFailure(error) }
  }

  private func read(_ part: Range<Int>, of file: NeedleBody) async throws(HTTPError) -> ByteBuffer {
    do { return try await file.load(part) } catch { throw .internalFailure(error) }
  }

  /// Adds the detected media type when the response has none. The type of compressed data cannot be detected.
  private func addGuessedType(of bytes: ByteBuffer, to fields: inout HTTPFields) {
    guard !bytes.isEmpty, !fields.contains("content-type"), !fields.contains("content-encoding") else {
      return
    }
    let type = bytes.withReadableBytes(ContentSniffer.type)
    fields.append("Content-Type") { $0.append(type) }
  }
}
