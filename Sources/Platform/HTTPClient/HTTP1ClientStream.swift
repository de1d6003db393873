import Core
import HTTP
import Runtime

/// A request and its response on an HTTP/1.1 connection.
///
/// `@unchecked Sendable`: confined to the event loop of the connection, except for the release of the last
/// reference.
final class HTTP1ClientStream: ClientStream, @unchecked Sendable {
  /// The number of unsent bytes above which `write` waits.
  private static let highWaterBytes = 64 << 10

  private let exchange: HTTP1Exchange
  private let connection: HTTP1ClientConnection
  /// The body has an unknown length and is chunked.
  private let isChunked: Bool
  private var hasReadEnd = false

  init(_ exchange: HTTP1Exchange, _ connection: HTTP1ClientConnection, isChunked: Bool) {
    self.exchange = exchange
    self.connection = connection
    self.isChunked = isChunked
  }

  deinit {
    if hasReadEnd { return }
    let exchange = exchange
    let connection = connection
    // If the event loop has stopped, the connection is closed anyway.
    _ = connection.loop.post { _ in connection.cancel(exchange) }
  }

  var version: HTTPVersion { .http11 }
  var trailers: HTTPFields { exchange.trailers }
  var contentLength: Int? { exchange.contentLength }
  var unsentCount: Int { exchange.hasEnded ? 0 : connection.unsentCount }

  // MARK: The response

  func response(until deadline: MonotonicInstant) async throws(HTTPClientError) -> HTTPResponseHead {
    while true {
      if case .cancelled? = exchange.failure { throw .cancelled }
      // The head is valid even if the body failed.
      if let head = exchange.response { return head }
      if let failure = exchange.failure { throw failure }
      try await wait(exchange.readable, until: deadline, .head)
    }
  }

  func nextChunk(until deadline: MonotonicInstant) async throws(HTTPClientError) -> ByteBuffer? {
    while true {
      if let failure = exchange.failure { throw failure }
      if !exchange.inbound.isEmpty {
        let piece = exchange.inbound.removeFirst()
        exchange.inboundCount -= piece.count
        if !exchange.isFull { connection.inboundDrained.wake() }
        return piece
      }
      if exchange.hasEnded {
        hasReadEnd = true
        return nil
      }
      try await wait(exchange.readable, until: deadline, .body)
    }
  }

  // MARK: The request body

  func write(_ buffer: ByteBuffer, until deadline: MonotonicInstant) async throws(HTTPClientError) {
    try enqueue(buffer)
    guard connection.unsentCount > Self.highWaterBytes else { return }
    while connection.unsentCount > Self.highWaterBytes / 2 {
      try await wait(exchange.writable, until: deadline, .sending)
      try checkWritable()
    }
  }

  func writeAll(_ buffer: ByteBuffer) throws(HTTPClientError) {
    try enqueue(buffer)
    try finish(trailers: nil)
  }

  private func enqueue(_ buffer: ByteBuffer) throws(HTTPClientError) {
    try checkWritable()
    if buffer.isEmpty { return }
    guard isChunked else { return connection.send(buffer) }
    var line = ByteBuffer(capacity: 20)
    HTTP1Writer.append(chunkOf: buffer.count, to: &line)
    connection.send(line)
    connection.send(buffer)
    var end = ByteBuffer(capacity: 2)
    HTTP1Writer.appendChunkEnd(to: &end)
    connection.send(end)
  }

  func finish(trailers: HTTPFields?) throws(HTTPClientError) {
    if exchange.hasFinished { return }
    try checkWritable()
    exchange.hasFinished = true
    guard isChunked else { return }
    var end = ByteBuffer(capacity: 8)
    HTTP1Writer.appendLastChunk(trailers: trailers ?? HTTPFields(), to: &end)
    connection.send(end)
  }

  private func checkWritable() throws(HTTPClientError) {
    precondition(connection.loop.isCurrent, "the stream must be used on its event loop")
    if let failure = exchange.failure { throw failure }
    // No more is sent once the response is complete or the server has closed its receiving side.
    if exchange.hasEnded || exchange.isWriteClosed { throw .respondedEarly }
  }

  // MARK: Closing

  func cancel() { connection.cancel(exchange) }

  private func wait(
    _ signal: AsyncCondition, until deadline: MonotonicInstant, _ phase: HTTPClientError.Phase
  ) async throws(HTTPClientError) {
    switch await signal.wait(until: deadline) {
    case .woken: return
    case .timedOut: throw .timedOut(phase, mayHaveBeenProcessed: exchange.hasSent)
    case .cancelled:
      cancel()
      throw .cancelled
    }
  }
}
