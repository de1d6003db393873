package import Core
package import HTTP
import Observability
package import Runtime

extension Exchange {
  /// Starts a bidirectional stream with a response of `status`, whose head is sent by `start`. The caller
  /// must finish it before the handler returns.
  ///
  /// - Returns: nil on HTTP/1.1, which has no concurrent requests and responses.
  package mutating func duplex(status: HTTPStatus) -> DuplexExchange? {
    precondition(self.status == nil, "the response has begun")
    guard case .http2(let httpStream) = httpStream else { return nil }
    self.status = status
    return DuplexExchange(httpStream, status, id)
  }
}

/// A request and response that are transferred concurrently on an HTTP/2 stream, for gRPC.
///
/// Unlike an `Exchange` it may last for as long as its client is not idle, and two tasks may use its two
/// directions. `@unchecked Sendable`: confined to the event loop of the connection.
package final class DuplexExchange: @unchecked Sendable {
  /// The number of unsent bytes above which writers wait.
  private static let highWaterBytes = 64 << 10
  /// The bytes that a client has to receive within the timeout for streams.
  private static let progressBytes = 1 << 20

  private let httpStream: HTTP2ServerStream
  private let status: HTTPStatus
  private let id: RequestID
  private var isInterrupted = false

  init(_ httpStream: HTTP2ServerStream, _ status: HTTPStatus, _ id: RequestID) {
    self.httpStream = httpStream
    self.status = status
    self.id = id
  }

  deinit { httpStream.stream.onDisconnect = nil }

  package var loop: EventLoop { httpStream.connection.loop }

  package var connection: HTTPServerConnection { httpStream.connection.client }

  /// True while the server shuts down.
  package var isDraining: Bool { httpStream.connection.isDraining }

  /// A connection with only dispensable streams may be closed at the limit of connections. This must be false again before the handler returns.
  package var isDispensable = false {
    didSet {
      if isDispensable != oldValue { httpStream.connection.dispensableStreams += isDispensable ? 1 : -1 }
    }
  }

  /// Registers a callback for when the client disconnects or resets the stream. It is called at most once.
  package func onDisconnect(_ body: @escaping () -> Void) {
    if httpStream.stream.wasReset { return body() }
    httpStream.stream.onDisconnect = body
  }

  /// Makes current and future waits of both directions fail.
  package func interrupt() {
    isInterrupted = true
    httpStream.stream.wake()
  }

  private var idleDeadline: MonotonicInstant {
    loop.now.advanced(by: httpStream.connection.context.configuration.timeouts.stream)
  }

  // MARK: The request

  /// The next piece of the request body; nil at its end. Only one task may call it at a time.
  ///
  /// - Parameter isPrompt: applies the timeout for request bodies instead of that for streams.
  /// - Throws: when the client disconnected, after `interrupt`, and 408 after the timeout.
  package func nextChunk(isPrompt: Bool) async throws(HTTPError) -> ByteBuffer? {
    while true {
      if isInterrupted || httpStream.stream.wasReset { throw httpStream.lost() }
      let piece = httpStream.connection.session.take(from: httpStream.stream)
      if !piece.isEmpty {
        httpStream.bodyBytesIn += piece.count
        httpStream.connection.wakeWriter()
        return piece
      }
      if httpStream.stream.hasEnded { return nil }
      if isPrompt {
        try await httpStream.waitForBody()
      } else if await !httpStream.stream.waitToRead(until: idleDeadline), !isInterrupted {
        throw HTTPError(408, code: "body_timeout", "the stream has been idle for too long")
      }
    }
  }

  // MARK: The response

  /// Sends the response head.
  ///
  /// - Parameter isHeadOnly: neither body nor trailers follow.
  package func start(_ fields: HTTPFields, isHeadOnly: Bool) throws(HTTPError) {
    // A response without a body and trailers is framed like one to HEAD.
    try httpStream.start(
      status, fields, adding: HTTPFields(), .unknown, id: id, isHead: isHeadOnly)
  }

  /// Appends to the response body, and suspends while too many bytes are unsent. Only one task may call it at
  /// a time.
  ///
  /// - Throws: when the client disconnected, after `interrupt`, and after the timeout for streams.
  package func write(_ buffer: ByteBuffer) async throws(HTTPError) {
    try httpStream.write(buffer)
    httpStream.connection.wakeWriter()
    while httpStream.stream.outboundCount > Self.highWaterBytes {
      if isInterrupted { throw httpStream.lost() }
      // The timeout applies to each part of a large message, so that a slow client is not taken for an idle one.
      let mark = max(Self.highWaterBytes / 2, httpStream.stream.outboundCount - Self.progressBytes)
      guard await httpStream.stream.waitToWrite(below: mark, until: idleDeadline) else {
        throw httpStream.lost()
      }
      try httpStream.flush()
    }
  }

  /// Ends the response. Unsent bytes follow as the client's flow-control window opens.
  package func finish(trailers: HTTPFields?) async throws(HTTPError) {
    try await httpStream.finish(trailers: trailers)
  }
}
