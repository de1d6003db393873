import Core
import HTTP
import HTTPServer
import Observability
import Runtime

/// One request of any version of HTTP, repeated as HTTP/1.1 on a relayed connection of its own.
struct RelayedRequest: Sendable {
  /// The fields that each server and client writes for its own connection.
  private static let ownFields: [StaticString] = [
    "host", "connection", "content-length", "transfer-encoding", "expect", "upgrade", "date", "x-request-id",
  ]

  private let pipe: RelayPipe
  private let method: HTTPMethod
  private let body: Relay.Body?
  private var limits = HTTP1Limits()
  private var input = ByteBuffer()

  init(_ pipe: RelayPipe, method: HTTPMethod, body: Relay.Body?) {
    self.pipe = pipe
    self.method = method
    self.body = body
    limits.bodyBytesMaximum = 1 << 60
  }

  mutating func run(_ exchange: inout Exchange) async throws {
    var head = exchange.request
    var output = ByteBuffer()
    for name in Self.ownFields { head.fields.remove(name) }
    // The leader can refuse an upload before the client sends it.
    head.fields.append(["Connection": "close", "Expect": "100-continue", "X-Request-Id": "\(exchange.id)"])
    if let trace = exchange.span.context { head.fields.set("traceparent", trace.description) }
    if let body { head.fields.append(body.fields) }
    HTTP1Writer.append(head, body: body == nil ? exchange.bodyLength : .unknown, to: &output)
    // If a pipe takes nothing more, the response or its absence tells the reason.
    _ = await pipe.send(output)
    var response = try await receiveHead()
    if response.head.status.isInformational {
      let hasResponded = LockedValue(false)
      async let last = { [self] in
        defer {
          hasResponded.withLock { $0 = true }
          body?.stop()
        }
        var reader = self
        let response = try await reader.receiveHead()
        return (response, reader.input)
      }()
      try await sendBody(of: &exchange, until: hasResponded)
      (response, input) = try await last
    }
    try await pass(response, to: &exchange)
  }

  private func sendBody(of exchange: inout Exchange, until hasResponded: LockedValue<Bool>) async throws {
    let isChunked = body != nil || exchange.bodyLength == .unknown
    while !hasResponded.withLock({ $0 }) {
      var output = ByteBuffer()
      let next = if let body { try await body.next(&exchange) } else { try await exchange.nextChunk() }
      guard let piece = next else {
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

  private mutating func pass(_ response: HTTP1ResponseMessage, to exchange: inout Exchange) async throws {
    let status = response.head.status
    let length = response.head.fields["content-length"].flatMap { Int($0) }
    var fields = response.head.fields
    for name in Self.ownFields { fields.remove(name) }
    exchange.fields.append(fields)
    // Only a complete response can announce that the connection closes because of an unread upload.
    if length == input.count { return try await exchange.respond(status, body: input) }
    try await exchange.start(HTTPResponseHead(status), length: length.map { .exactly($0) } ?? .unknown)
    if case .exactly(var missing) = response.body {
      while missing > 0 {
        if input.isEmpty { try await receive() }
        missing -= input.count
        try await exchange.write(input.split(input.count))
      }
    }
    var decoder = HTTP1ChunkedDecoder(limits: limits)
    while response.body == .chunked {
      switch try decoder.next(from: &input) {
      case .data(let piece): try await exchange.write(piece)
      case .needsMore: try await receive()
      case .end: return
      }
    }
  }

  private mutating func receive() async throws(HTTPError) {
    guard let piece = await pipe.receive() else {
      if Task.isCancelled { throw .connectionLost(.cancelled) }
      throw .unavailable("no leader of the cluster has responded; the request may have been executed")
    }
    if input.isEmpty { input = piece } else { input.append(piece) }
  }
}
