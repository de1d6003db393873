package import Core
package import HTTP
package import Runtime

/// A request and its response on an HTTP/2 connection. One task may write while another reads.
///
/// `@unchecked Sendable`: confined to the event loop of the connection, except for the release of the last
/// reference.
package final class HTTP2ClientStream: @unchecked Sendable {
  /// The number of unsent bytes above which `write` waits.
  static let highWaterBytes = 64 << 10

  private let stream: HTTP2Stream
  private let connection: HTTP2ClientConnection
  private let readable: AsyncCondition
  private let writable: AsyncCondition
  private var isCancelled = false
  private var hasFinished: Bool
  private var hasReadEnd = false

  init(_ stream: HTTP2Stream, _ connection: HTTP2ClientConnection, hasBody: Bool) {
    hasFinished = !hasBody
    self.stream = stream
    self.connection = connection
    readable = AsyncCondition(connection.loop)
    writable = AsyncCondition(connection.loop)
    stream.readSignal = readable
    stream.writeSignal = writable
    stream.writeMark = Self.highWaterBytes / 2
  }

  deinit {
    if isCancelled || (hasFinished && hasReadEnd) { return }
    // No task waits for the response. If the event loop has stopped, the connection is closed anyway.
    let stream = stream
    let connection = connection
    _ = connection.loop.post { _ in
      connection.session.reset(stream, .cancel)
      connection.wakeWriter()
    }
  }

  package var id: Int32 { stream.id }

  /// The trailer fields, available at the end of the body.
  package var trailers: HTTPFields { stream.trailers }

  /// 1xx responses.
  package var informational: [HTTPResponseHead] { stream.informational }

  /// The body length stated by the server.
  package var contentLength: Int? { stream.contentLength }

  // MARK: The response

  /// Waits for the final response head.
  ///
  /// - Parameter deadline: after it, throws `.timedOut(.head)` and leaves the stream open.
  package func response(until deadline: MonotonicInstant) async throws(HTTPClientError) -> HTTPResponseHead {
    while true {
      if isCancelled { throw .cancelled }
      // The head is valid even if the body failed.
      if let head = stream.response {
        try checkSize(.responseFields, connection.limits.headerListBytesMaximum)
        return head
      }
      if let failure { throw failure }
      try await wait(readable, until: deadline, .head)
    }
  }

  /// The next piece of the response body; nil at its end.
  ///
  /// - Parameter deadline: after it, throws `.timedOut(.body)` and leaves the stream open.
  package func nextChunk(until deadline: MonotonicInstant) async throws(HTTPClientError) -> ByteBuffer? {
    while true {
      if let failure { throw failure }
      let piece = connection.session.take(from: stream)
      if !piece.isEmpty {
        connection.wakeWriter()
        return piece
      }
      if stream.hasEnded {
        hasReadEnd = true
        try checkSize(.responseTrailers, connection.limits.trailerBytesMaximum)
        return nil
      }
      try await wait(readable, until: deadline, .body)
    }
  }

  private func checkSize(_ limit: HTTPClientError.Limit, _ value: Int) throws(HTTPClientError) {
    if stream.messageError == nil { return }
    cancel(.cancel)
    throw .limitExceeded(limit, limit: value)
  }

  // MARK: The request body

  /// Sends a piece of the body, and waits while more than 64 KiB are unsent.
  ///
  /// - Parameter deadline: after it, throws `.timedOut(.sending)`; the piece may still be sent.
  /// - Throws: `.respondedEarly` when the server has sent its complete response.
  package func write(
    _ buffer: ByteBuffer, until deadline: MonotonicInstant
  ) async throws(HTTPClientError) {
    try enqueue(buffer)
    guard stream.outboundCount > Self.highWaterBytes else { return }
    while stream.outboundCount > stream.writeMark {
      try await wait(writable, until: deadline, .sending)
      try checkWritable()
    }
  }

  /// Queues a piece of the body without waiting.
  func enqueue(_ buffer: ByteBuffer) throws(HTTPClientError) {
    try checkWritable()
    do throws(HTTP2ConnectionError) {
      try connection.session.write(buffer, on: stream)
    } catch {
      connection.fail(error)
    }
    connection.wakeWriter()
  }

  package var unsentCount: Int { stream.outboundCount }

  package func finish(trailers: HTTPFields? = nil) throws(HTTPClientError) {
    if hasFinished { return }
    try checkWritable()
    hasFinished = true
    var block: HTTP2FieldBlock?
    if let trailers, !trailers.isEmpty {
      block = HTTP2FieldBlock()
      block?.append(trailers, isResponse: false)
    }
    do throws(HTTP2ConnectionError) {
      try connection.session.finish(stream, trailers: block)
    } catch {
      connection.fail(error)
    }
    connection.wakeWriter()
  }

  private func checkWritable() throws(HTTPClientError) {
    precondition(connection.loop.isCurrent, "the stream must be used on its event loop")
    if let failure { throw failure }
    if stream.isClosed { throw .respondedEarly }
  }

  // MARK: Closing

  /// Resets the stream, unless it is closed. Waiting tasks throw `.cancelled`.
  package func cancel(_ code: HTTP2ErrorCode) {
    precondition(connection.loop.isCurrent, "the stream must be used on its event loop")
    if isCancelled || stream.isClosed { return }
    isCancelled = true
    connection.session.reset(stream, code)
    connection.wakeWriter()
    readable.wake()
    writable.wake()
  }

  /// The reason for which no more of the response will arrive.
  private var failure: HTTPClientError? {
    if isCancelled { return .cancelled }
    guard stream.wasReset, let code = stream.closeCode else { return nil }
    if stream.wasAbandoned { return connection.disconnectError(mayHaveBeenProcessed: stream.hasSentHead) }
    guard stream.wasResetHere else { return .reset(code) }
    if code == .enhanceYourCalm {
      return .limitExceeded(.informationalResponses, limit: connection.limits.informationalMaximum)
    }
    return .malformedResponse("HTTP/2 protocol error (\(code))")
  }

  /// - Throws: `.timedOut`, or `.cancelled` after cancelling the stream.
  private func wait(
    _ signal: AsyncCondition, until deadline: MonotonicInstant, _ phase: HTTPClientError.Phase
  ) async throws(HTTPClientError) {
    switch await signal.wait(until: deadline) {
    case .woken: return
    case .timedOut: throw .timedOut(phase, mayHaveBeenProcessed: stream.hasSentHead)
    case .cancelled:
      cancel(.cancel)
      throw .cancelled
    }
  }
}
