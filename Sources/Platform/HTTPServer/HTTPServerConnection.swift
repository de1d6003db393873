public import Runtime
public import TLS

/// A client's HTTP/2 connection, for state that belongs to a connection and not to a request. Thread-safe.
public final class HTTPServerConnection: Sendable {
  private struct State {
    /// nil when the connection has ended, because it keeps the socket open.
    var abortHandle: ConnectionAbortHandle?
    var closeHandlers: [@Sendable () -> Void] = []
  }

  public let peer: SocketAddress?
  /// The result of the TLS handshake; nil without TLS.
  public let security: TLSInfo?
  public let accepted: AcceptedConnection?
  private let state: LockedValue<State>

  init(_ transport: borrowing Transport) {
    peer = transport.peerAddress
    security = transport.security
    accepted = transport.activity.accepted
    if let user = security?.preSharedKeyIdentity { accepted?.identify(user: user) }
    state = LockedValue(State(abortHandle: transport.breaker))
  }

  /// Ends the connection and all of its requests at once.
  public func abort() { state.withLock { $0.abortHandle }?.abort() }

  /// Calls `body` when the connection has ended, or at once if it has.
  public func onClose(_ body: @escaping @Sendable () -> Void) {
    let isOpen = state.withLock { state in
      if state.abortHandle != nil { state.closeHandlers.append(body) }
      return state.abortHandle != nil
    }
    if !isOpen { body() }
  }

  func close() {
    let handlers = state.withLock { state in
      defer { state = State() }
      return state.closeHandlers
    }
    for handler in handlers { handler() }
  }
}
