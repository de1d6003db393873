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
/// Unlike an `Exchange` it has no deadlines, except for prompt requests, and two tasks may use its two
/// directions. `@unchecked Sendable`: confined to the event loop of the connection.
package final class DuplexExchange: @unchecked Sendable {
  /// The number of unsent bytes above which writers wait.
  private static let highWaterBytes = 64 << 10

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

  // MARK: The request

  /// The next piece of the request body; nil at its end. Only one task may call it at a time.
  ///
  /// - Parameter isPrompt: applies the timeout for request bodies.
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
      } else {
        _ = await httpStream.stream.waitToRead(until: .never)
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
  /// - Throws: when the client disconnected, and after `interrupt`.
  package func write(_ buffer: ByteBuffer) async throws(HTTPError) {
    try httpStream.write(buffer)
    httpStream.connection.wakeWriter()
    while httpStream.stream.outboundCount > Self.highWaterBytes {
      if isInterrupted { throw httpStream.lost() }
      _ = await httpStream.stream.waitToWrite(below: Self.highWaterBytes / 2, until: .never)
      try httpStream.flush()
    }
  }

  /// Ends the response. Unsent bytes follow as the client's flow-control window opens.
  package func finish(trailers: HTTPFields?) async throws(HTTPError) {
    try await httpStream.finish(trailers: trailers)
  }
}
