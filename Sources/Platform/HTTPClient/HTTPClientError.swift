public import HTTP
public import Runtime

/// An error of an HTTP request that was sent by this client.
public enum HTTPClientError: Error, Sendable {
  /// The phase of a request whose timeout expired.
  public enum Phase: String, Hashable, Sendable, CaseIterable {
    /// Waiting for a free connection.
    case connection
    /// Resolving the host and connecting.
    case connect
    case handshake
    /// Waiting for the response head.
    case head
    /// Waiting for more of the response body.
    case body
    /// Sending the request body.
    case sending
    /// The total time of the request.
    case request
  }

  /// The limit that was exceeded.
  public enum Limit: String, Hashable, Sendable, CaseIterable {
    /// 1xx responses.
    case informationalResponses
    case responseFields
    case responseTrailers
    case responseBody
    /// The request's own header fields, which exceed what servers accept.
    case requestFields
    /// Requests waiting for a connection.
    case waitingRequests
  }

  /// The reason for the end of a connection.
  public enum DisconnectReason: Hashable, Sendable {
    case network(NetworkError)
    /// This side closed an HTTP/2 connection after a protocol error or flood.
    case violation(HTTP2ConnectionError)
    /// GOAWAY with an error code.
    case goAway(HTTP2ErrorCode)
    /// No acknowledgement of a keepalive PING.
    case keepaliveTimeout
    /// Closed by this side.
    case aborted
  }

  case cannotConnect(to: String, NetworkError)
  /// - mayHaveBeenProcessed: the server may have acted on the request.
  case timedOut(Phase, mayHaveBeenProcessed: Bool)
  /// The connection ended during the request.
  case connectionLost(DisconnectReason, mayHaveBeenProcessed: Bool)
  /// The connection accepts no more requests.
  case connectionClosing
  /// The peer's limit on concurrent streams is reached.
  case tooManyStreams(limit: Int)
  /// RST_STREAM from the server.
  case reset(HTTP2ErrorCode)
  /// The server sent a complete response before the request body was sent.
  case respondedEarly
  case malformedResponse(String)
  case limitExceeded(Limit, limit: Int)
  /// The body producer failed, or wrote a different length than announced.
  case bodyFailed(any Error)
  case malformedURL(String)
  case shutDown
  /// The task was cancelled, or its event loop is stopping.
  case cancelled

  /// True when the server cannot have acted on the request, so that any method can be retried.
  public var isSafeToRetry: Bool {
    switch self {
    case .cannotConnect(_, .forbidden): false
    case .cannotConnect, .connectionClosing, .tooManyStreams: true
    case .timedOut(_, let mayHaveBeenProcessed): !mayHaveBeenProcessed
    case .connectionLost(_, let mayHaveBeenProcessed): !mayHaveBeenProcessed
    // Includes the streams above the last one in GOAWAY (RFC 9113 section 8.7).
    case .reset(let code): code == .refusedStream
    case .limitExceeded(let limit, _): limit == .waitingRequests || limit == .requestFields
    case .respondedEarly, .malformedResponse, .bodyFailed, .malformedURL, .shutDown,
      .cancelled:
      false
    }
  }
}

extension HTTPClientError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .cannotConnect(let origin, let cause): "cannot connect to \(origin): \(cause)"
    case .timedOut(let phase, _): "timed out (\(phase.rawValue))"
    case .connectionLost(let reason, _): "the connection was lost: \(reason)"
    case .connectionClosing: "the connection accepts no more requests"
    case .tooManyStreams(let limit): "the connection has reached its limit of \(limit) streams"
    case .reset(let code): "the server reset the stream: \(code)"
    case .respondedEarly: "the server responded before the request body was sent"
    case .malformedResponse(let reason): "malformed response: \(reason)"
    case .limitExceeded(let limit, let value): "over the limit of \(value): \(limit)"
    case .bodyFailed(let cause): "sending the request body failed: \(cause)"
    case .malformedURL(let text): "malformed URL: \(text)"
    case .shutDown: "the client was shut down"
    case .cancelled: "cancelled"
    }
  }
}

extension HTTPClientError.Limit: CustomStringConvertible {
  public var description: String {
    switch self {
    case .informationalResponses: "informational responses"
    case .responseFields: "header fields of the response"
    case .responseTrailers: "trailers of the response"
    case .responseBody: "body of the response"
    case .requestFields: "header fields of the request"
    case .waitingRequests: "requests that wait for a connection"
    }
  }
}

extension HTTPClientError.DisconnectReason: CustomStringConvertible {
  public var description: String {
    switch self {
    case .network(let error): "network error (\(error))"
    case .violation(let error): "the server violated HTTP/2 (\(error))"
    case .goAway(let code): "the server sent GOAWAY with \(code)"
    case .keepaliveTimeout: "the server did not acknowledge a ping"
    case .aborted: "this side closed it"
    }
  }
}
