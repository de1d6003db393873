import Core
import HTTP
import HTTPServer
import Runtime
import Testing

/// A received response.
struct ReceivedResponse: Sendable {
  var status: Int?
  var fields = HTTPFields()
  var body = ByteBuffer()
  var trailers = HTTPFields()
  var informational: [Int] = []
  /// The stream's error code, if it was reset.
  var reset: HTTP2ErrorCode?

  var text: String { body.withReadableBytes { String(decoding: $0, as: UTF8.self) } }
}

/// A client connection to the server, based on our session. Used on its loop only.
final class HTTP2Client: @unchecked Sendable {
  let session: HTTP2Session
  private var transport: Connection
  /// The last GOAWAY.
  var goAway: (lastStream: Int32, code: HTTP2ErrorCode)?
  var hasEnded = false
  /// Input that the session no longer parses.
  private var unparsed: [UInt8] = []

  init(_ connection: consuming Connection, limits: HTTP2Limits = HTTP2Limits()) throws {
    transport = connection
    session = try HTTP2Session(.client, limits: limits)
  }

  var loop: EventLoop { transport.loop }

  /// Opens a stream with a request.
  func sendRequest(
    _ method: String, _ path: String, _ more: [(StaticString, String)] = [], hasBody: Bool = false
  ) throws -> HTTP2Stream {
    var fields = HTTP2FieldBlock()
    fields.append(":method", method)
    fields.append(":scheme", "http")
    fields.append(":authority", "test")
    fields.append(":path", path)
    for (name, value) in more { fields.append(name, value) }
    return try session.request(fields, hasBody: hasBody)
  }

  /// Sends pending output.
  func flush() async throws {
    while session.wantsToSend {
      try session.send(into: &transport.output, maximum: 64 << 10)
      if transport.output.isEmpty { break }
      try await transport.flush()
    }
  }

  /// Sends raw bytes.
  func send(_ bytes: [UInt8]) async throws {
    transport.output.append(contentsOf: bytes)
    try await transport.flush()
  }

  /// Receives more input. Returns false at the end.
  func receive(until deadline: MonotonicInstant? = nil) async throws -> Bool {
    do throws(NetworkError) {
      if try await transport.receive(until: deadline) == 0 { hasEnded = true }
    } catch {
      guard error == .closed else { throw error }
      hasEnded = true
    }
    transport.input.withReadableBytes { bytes in
      // After GOAWAY and without streams the session parses nothing more.
      if session.wantsToReceive { session.receive(bytes, now: 0) } else { unparsed += bytes }
    }
    transport.input.clear()
    for case .goingAway(let last, let code) in session.takeEvents() { goAway = (last, code) }
    parseGoAways()
    return !hasEnded
  }

  /// Finds GOAWAY frames in the input that the session does not parse.
  private func parseGoAways() {
    func number(at index: Int) -> UInt32 { unparsed[index..<index + 4].reduce(0) { $0 << 8 | UInt32($1) } }
    while unparsed.count >= 9, case let end = 9 + Int(number(at: 0) >> 8), unparsed.count >= end {
      if unparsed[3] == 7, end >= 17 {
        goAway = (Int32(bitPattern: number(at: 9)), HTTP2ErrorCode(rawValue: number(at: 13)))
      }
      unparsed.removeFirst(end)
    }
  }

  /// Sends and receives until `isDone`.
  func run(until isDone: () throws -> Bool) async throws {
    try await flush()
    while try !isDone() {
      // Reading may have produced window updates that the server waits for.
      try await flush()
      guard try await receive() else { return }
    }
    try await flush()
  }

  /// Waits for the whole response on `stream`.
  func response(to stream: HTTP2Stream) async throws -> ReceivedResponse {
    var response = ReceivedResponse()
    try await run {
      response.body.append(session.take(from: stream))
      return stream.isClosed || stream.hasEnded
    }
    response.body.append(session.take(from: stream))
    response.status = stream.response?.status.code
    response.fields = stream.response?.fields ?? HTTPFields()
    response.trailers = stream.trailers
    response.informational = stream.informational.map(\.status.code)
    if stream.wasReset && !stream.hasEnded { response.reset = stream.closeCode }
    return response
  }

  /// Sends a request and waits for the response.
  func get(_ path: String, method: String = "GET", _ more: [(StaticString, String)] = []) async throws
    -> ReceivedResponse
  {
    try await response(to: try sendRequest(method, path, more))
  }

  /// Sends a request with a body and waits for the response.
  func post(
    _ path: String, _ body: ByteBuffer, _ more: [(StaticString, String)] = [],
    trailers: HTTP2FieldBlock? = nil
  ) async throws -> ReceivedResponse {
    let stream = try sendRequest("POST", path, more, hasBody: true)
    try session.write(body, on: stream)
    try session.finish(stream, trailers: trailers)
    return try await response(to: stream)
  }
}

extension ServerFixture {
  /// Runs `body` with an HTTP/2 client, on a loop.
  func connectHTTP2<Result: Sendable>(
    limits: HTTP2Limits = HTTP2Limits(), _ body: @escaping @Sendable (HTTP2Client) async throws -> Result
  ) async throws -> Result {
    let address = server.address
    let loop = group.next()
    return try await loop.run { () async throws in
      try await body(try HTTP2Client(try await loop.connect(to: address), limits: limits))
    }
  }
}
