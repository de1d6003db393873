import Core
import HTTP
import HTTPServer
import Observability

extension VolumeHTTPHandler {
  /// Responds with a body, or with the requested ranges of it.
  ///
  /// - Parameter mime: the Content-Type of each part of a multipart response.
  func send(
    _ body: ResponseBody, _ mime: ByteBuffer, _ exchange: inout Exchange, _ request: ReadRequest
  ) async throws(HTTPError) {
    if exchange.request.method == .head {
      try await exchange.start(HTTPResponseHead(200), length: .exactly(body.count))
      return try await exchange.finish()
    }
    if request.conditionalHeaders.contains(.range) { return try await sendParts(of: body, mime, &exchange) }
    try await send(0..<body.count, of: body, 200, &exchange)
  }

  @inline(never)
  private func sendParts(
    of body: ResponseBody, _ mime: ByteBuffer, _ exchange: inout Exchange
  ) async throws(HTTPError) {
    let length = body.count
    let range =
      exchange.request.fields.withValue(of: "range") { RangeRequest($0, length: length) } ?? .malformed
    switch range {
    case .part(let part):
      exchange.fields.append("Content-Range", Self.contentRange(part, length))
      try await send(part, of: body, 206, &exchange)
    case .parts(let parts) where parts.count > body.partsMaximum:
      try await send(0..<length, of: body, 200, &exchange)
    case .parts(let parts): try await send(parts, of: body, mime, &exchange)
    case .nothing: try await exchange.respond(HTTPResponse())
    case .outside:
      exchange.fields.append("Content-Range", "bytes */\(length)")
      try await respondWithText(&exchange, 416, "invalid range: failed to overlap")
    case .malformed: try await respondWithText(&exchange, 416, "invalid range")
    }
  }

  /// As in SeaweedFS, the range of an empty part ends before it begins.
  private static func contentRange(_ part: Range<Int>, _ length: Int) -> String {
    "bytes \(part.lowerBound)-\(part.upperBound - 1)/\(length)"
  }

  private func send(
    _ parts: [Range<Int>], of body: ResponseBody, _ mime: ByteBuffer, _ exchange: inout Exchange
  ) async throws(HTTPError) {
    // 60 random digits do not occur in the file.
    let boundary = (0..<4).map { _ in
      String(String(UInt64.random(in: 1 << 60 ... .max), radix: 16).suffix(15))
    }.joined()
    let heads = parts.enumerated().map { index, part in
      var head = ByteBuffer(index == 0 ? "--" : "\r\n--")
      head.append("\(boundary)\r\nContent-Range: \(Self.contentRange(part, body.count))\r\nContent-Type: ")
      mime.withReadableBytes { bytes in
        for byte in bytes { head.append(HTTPByte.isFieldValue(byte) ? byte : 0x20) }
      }
      head.append("\r\n\r\n")
      return head
    }
    let tail = ByteBuffer("\r\n--\(boundary)--\r\n")
    let count = zip(heads, parts).reduce(tail.count) { $0 + $1.0.count + $1.1.count }
    exchange.fields.set("Content-Type", "multipart/byteranges; boundary=\(boundary)")
    try await exchange.start(HTTPResponseHead(206), length: .exactly(count))
    for (head, part) in zip(heads, parts) {
      try await exchange.write(head)
      try await write(part, of: body, &exchange)
    }
    try await exchange.write(tail)
    try await exchange.finish()
  }

  /// Responds with a line of text instead of the file.
  func respondWithText(
    _ exchange: inout Exchange, _ status: HTTPStatus, _ line: String
  ) async throws(HTTPError) {
    exchange.fields.remove("Content-Encoding")
    exchange.fields.set("Content-Type", "text/plain; charset=utf-8")
    exchange.fields.set("X-Content-Type-Options", "nosniff")
    try await exchange.respond(status, body: ByteBuffer(line + "\n"))
  }

  /// Responds to a read of a chunked file when a chunk is unavailable.
  func respondWithChunkError(_ exchange: inout Exchange, _ error: RequestError) async throws(HTTPError) {
    context.metrics.count(.readFailed)
    server.logger.error(
      "reading chunked file failed",
      ["path": .string(exchange.request.path), "cause": .string(error.explanation)])
    try await respondWithText(&exchange, 500, error.explanation)
  }
}
