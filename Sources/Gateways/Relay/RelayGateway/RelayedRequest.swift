import Core
import HTTP
import HTTPServer
import Observability
import Runtime

/// One request of any version of HTTP, repeated as HTTP/1.1 on a relayed connection of its own.
struct RelayedRequest: Sendable {
  /// The client on whose behalf requests are sent.
  struct Origin: Sendable {
    let loop: EventLoop
    let peer: SocketAddress?
    fileprivate var fields: HTTPFields

    init(_ exchange: borrowing Exchange) {
      loop = exchange.loop
      peer = exchange.peer
      fields = ["Connection": "close", "X-Request-Id": "\(exchange.id)"]
      if let trace = exchange.span.context { fields.append("traceparent", trace.description) }
    }
  }

  /// The bytes of a download that its client has not got.
  struct Rest {
    let entityTag: String
    var range: Range<Int>
  }

  /// The fields that each server and client writes for its own connection.
  private static let ownFields: [StaticString] = [
    "host", "connection", "content-length", "transfer-encoding", "expect", "upgrade", "date", "x-request-id",
  ]
  private static let shortResponseBytesMaximum = 1 << 20

  private let pipe: RelayPipe
  private let origin: Origin
  private var method = HTTPMethod.get
  private var limits = HTTP1Limits()
  private var input = ByteBuffer()

  init(_ pipe: RelayPipe, from origin: Origin) {
    self.pipe = pipe
    self.origin = origin
    limits.bodyBytesMaximum = 1 << 60
  }

  /// Streams a request and its response. Returns the rest of a download that has broken off.
  mutating func run(_ exchange: inout Exchange) async throws -> Rest? {
    // The leader can refuse a body before the client sends it.
    await send(exchange.request, body: exchange.bodyLength, adding: ["Expect": "100-continue"])
    var response = try await receiveHead()
    if response.head.status.isInformational {
      let hasResponded = LockedValue(false)
      async let last = { [self] in
        defer { hasResponded.withLock { $0 = true } }
        var reader = self
        let response = try await reader.receiveHead()
        return (response, reader.input)
      }()
      try await sendBody(of: &exchange, until: hasResponded)
      (response, input) = try await last
    }
    return try await pass(response, to: &exchange)
  }

  /// Continues a download, unless its file has changed.
  mutating func resume(_ rest: Rest, _ exchange: inout Exchange) async throws -> Rest? {
    var head = exchange.request
    head.fields.remove("if-range")
    head.fields.set("if-match", rest.entityTag)
    head.fields.set("range", "bytes=\(rest.range.lowerBound)-\(rest.range.upperBound - 1)")
    await send(head, body: .none)
    let response = try await receiveHead()
    guard response.head.status == 206, response.body == .exactly(rest.range.count) else {
      throw HTTPError.unavailable("the next leader has not continued the download")
    }
    return try await pass(bodyOf: rest.range.count, as: rest, to: &exchange)
  }

  /// Sends a whole request, and returns its response, which must be short.
  mutating func send(_ head: HTTPRequestHead, _ body: ByteBuffer) async throws -> HTTPResponse {
    await send(head, body: .exactly(body.count))
    if !body.isEmpty { _ = await pipe.send(body) }
    let response = try await receiveHead()
    let fields = Self.withoutOwnFields(response.head.fields)
    if response.body == .none { return HTTPResponse(response.head.status, fields: fields) }
    guard case .exactly(let count) = response.body, count <= Self.shortResponseBytesMaximum else {
      throw HTTPError.unavailable("the response of the leader is too long")
    }
    while input.count < count { try await receive() }
    return HTTPResponse(response.head.status, fields: fields, body: .bytes(input.split(count)))
  }

  private static func withoutOwnFields(_ fields: HTTPFields) -> HTTPFields {
    var fields = fields
    for name in ownFields { fields.remove(name) }
    return fields
  }

  private mutating func send(
    _ head: HTTPRequestHead, body: HTTPBodyLength, adding more: HTTPFields = HTTPFields()
  ) async {
    var head = head
    var output = ByteBuffer()
    method = head.method
    head.fields = Self.withoutOwnFields(head.fields)
    if origin.fields.contains("traceparent") { head.fields.remove("traceparent") }
    head.fields.append(origin.fields)
    head.fields.append(more)
    HTTP1Writer.append(head, body: body, to: &output)
    // If a pipe takes nothing more, the response or its absence tells the reason.
    _ = await pipe.send(output)
  }

  private func sendBody(of exchange: inout Exchange, until hasResponded: LockedValue<Bool>) async throws {
    let isChunked = exchange.bodyLength == .unknown
    while !hasResponded.withLock({ $0 }) {
      var output = ByteBuffer()
      guard let piece = try await exchange.nextChunk() else {
        HTTP1Writer.appendLastChunk(to: &output)
        if isChunked { _ = await pipe.send(output) }
        return
      }
      if isChunked && !piece.isEmpty {
        HTTP1Writer.append(chunkOf: piece.count, to: &output)
        output.append(piece)
        HTTP1Writer.appendChunkEnd(to: &output)
      }
      guard await pipe.send(isChunked ? output : piece) else { return }
    }
  }

  private mutating func receiveHead() async throws -> HTTP1ResponseMessage {
    var parser = HTTP1ResponseParser(limits: limits)
    while true {
      if let response = try parser.next(from: &input, requestMethod: method) { return response }
      try await receive()
    }
  }

  private mutating func pass(_ response: HTTP1ResponseMessage, to exchange: inout Exchange) async throws
    -> Rest?
  {
    let status = response.head.status
    let length = response.head.fields["content-length"].flatMap { Int($0) }
    exchange.fields.append(Self.withoutOwnFields(response.head.fields))
    // Only a complete response can announce that the connection closes because of an unread upload.
    if length == input.count {
      try await exchange.respond(status, body: input)
      return nil
    }
    try await exchange.start(HTTPResponseHead(status), length: length.map { .exactly($0) } ?? .unknown)
    if case .exactly(let count) = response.body {
      return try await pass(bodyOf: count, as: download(of: count, in: response.head), to: &exchange)
    }
    var decoder = HTTP1ChunkedDecoder(limits: limits)
    while response.body == .chunked {
      switch try decoder.next(from: &input) {
      case .data(let piece): try await exchange.write(piece)
      case .needsMore: try await receive()
      case .end: return nil
      }
    }
    return nil
  }

  /// Returns the range of a file that a response has, or nil if no request could continue the response.
  private func download(of count: Int, in head: HTTPResponseHead) -> Rest? {
    let first = head.fields["content-range"].flatMap {
      Int($0.dropFirst("bytes ".count).prefix { $0 != "-" })
    }
    guard method == .get, let tag = head.fields["etag"], let start = head.status == 200 ? 0 : first else {
      return nil
    }
    return Rest(entityTag: tag, range: start..<start + count)
  }

  private mutating func pass(bodyOf count: Int, as download: Rest?, to exchange: inout Exchange) async throws
    -> Rest?
  {
    var missing = count
    while missing > 0 {
      do throws(HTTPError) { if input.isEmpty { try await receive() } } catch {
        // A leader that sends nothing is not asked again.
        guard var rest = download, missing < count, !Task.isCancelled else { throw error }
        rest.range = rest.range.suffix(missing)
        return rest
      }
      missing -= input.count
      try await exchange.write(input.split(input.count))
    }
    return nil
  }

  private mutating func receive() async throws(HTTPError) {
    guard let piece = await pipe.receive() else {
      if Task.isCancelled { throw .connectionLost(.cancelled) }
      throw .unavailable("no leader of the cluster has responded; the request may have been executed")
    }
    if input.isEmpty { input = piece } else { input.append(piece) }
  }
}
