import Core
public import Runtime
public import TLS

/// The receiving side of a connection, owned by the task that handles it.
///
/// `next` also responds to pings, sends keepalives and takes part in the close handshake. A handler that does
/// not call it applies backpressure to the peer.
public struct WebSocketConnection: ~Copyable {
  /// Handles a connection, which is closed when the handler returns.
  public typealias Handler =
    @Sendable (inout WebSocketConnection) async throws(WebSocketError) -> Void

  /// The result of waiting for a message with a deadline.
  public enum ReceiveResult: Sendable {
    case message(WebSocketMessage)
    case deadline
    /// The server shuts down. Reported once; the handler should finish and close the connection.
    case draining
    /// The close handshake has begun.
    case closed
  }

  /// The sending side, which other tasks may share.
  public let socket: WebSocket
  /// Returns the close frame to send after an error; nil aborts the connection. The default is the error's
  /// `closeFrame`.
  public var makeCloseFrame: @Sendable (WebSocketError) -> CloseFrame? = { $0.closeFrame }
  /// Counts the last message, or the one being received, in a budget. Reading pauses while the message does not fit.
  public var memory: MemoryBudget.Reservation?

  private var transport: TransportReader
  private var decoder: MessageDecoder
  /// A ping was sent and nothing received since.
  private var awaitsPong = false
  /// The keepalive deadline of an interrupted wait.
  private var keepaliveDeadline: MonotonicInstant?
  /// The shutdown of the server was reported.
  private var hasDrained = false
  /// Set when no more messages will be received.
  private(set) var end: End?

  enum End {
    /// The peer sent a close frame.
    case closed
    /// An error, or the end of the connection.
    case failed(WebSocketError)
  }

  init(_ transport: consuming TransportReader, _ socket: WebSocket) {
    self.transport = transport
    self.socket = socket
    decoder = MessageDecoder(from: socket.negotiated.role.peer, limits: socket.configuration.limits)
  }

  /// The limits on received messages. A change applies to the frames that begin afterwards.
  public var limits: WebSocketLimits {
    get { decoder.limits }
    set { decoder.limits = newValue }
  }

  /// The result of the opening handshake.
  public var negotiated: NegotiatedOptions { socket.negotiated }

  public func send(_ message: WebSocketMessage) async throws(WebSocketError) {
    try await socket.send(message)
  }

  /// Receives the next message; nil once the close handshake has begun.
  ///
  /// Closes the connection with `.goingAway` when the server shuts down. Messages that arrive after our close
  /// frame was sent are dropped, because they could not be responded to.
  ///
  /// - Throws: the error of the peer, `.unresponsive`, or `.network` when the connection was lost.
  public mutating func next() async throws(WebSocketError) -> WebSocketMessage? {
    if end != nil { return nil }
    do throws(WebSocketError) {
      releaseMemory()
      while end == nil {
        if let message = try decode() {
          if socket.isOpen { return message }
        } else if end == nil, try await receive(until: nil) == .draining {
          socket.close(.goingAway)
        }
      }
      return nil
    } catch {
      end = .failed(error)
      fail(error)
      throw error
    }
  }

  /// Receives the next message before `deadline`. Messages that have already arrived are returned even after
  /// it. The memory of the last message counts as free, so the caller should have handled it if it is large.
  ///
  /// Returns `.draining` when the server shuts down: the caller must then close the connection.
  public mutating func next(until deadline: MonotonicInstant) async throws(WebSocketError) -> ReceiveResult {
    do throws(WebSocketError) {
      releaseMemory()
      while end == nil {
        if let message = try decode() {
          if socket.isOpen { return .message(message) }
        } else if end == nil {
          switch try await receive(until: deadline) {
          case .again: continue
          case .deadline: return .deadline
          case .draining: return .draining
          }
        }
      }
      return .closed
    } catch {
      end = .failed(error)
      fail(error)
      throw error
    }
  }

  /// Processes the input up to the next message.
  private mutating func decode() throws(WebSocketError) -> WebSocketMessage? {
    while let event = try decoder.next(from: &transport.input) {
      switch event {
      case .message(let message): return message
      case .ping(let payload): socket.sendQueue.change { $0.pong(payload) }
      case .pong: break
      case .close(let frame):
        socket.sendQueue.change { $0.received(frame) }
        end = .closed
        return nil
      }
    }
    return nil
  }

  // MARK: Memory

  /// The interval at which a message that does not fit into the budget tries again.
  private static let memoryRetry = Duration.milliseconds(50)

  private func releaseMemory() {
    if decoder.neededBytes == 0 { memory?.resize(to: 0) }
  }

  /// Returns false if the message being received does not fit into the budget.
  private func reserveMemory() -> Bool {
    guard let memory, decoder.neededBytes > max(memory.bytes, MemoryBudget.smallMessageBytes) else {
      return true
    }
    // A user's share is at most half of the budget, and a longer message would wait forever.
    return memory.tryResize(to: min(decoder.neededBytes, memory.budget.bytesMaximum / 2))
  }

  @inline(never) private mutating func waitForMemory(
    until limit: MonotonicInstant?
  ) async throws(WebSocketError) -> WaitResult {
    if socket.sendQueue.read({ $0.isAborted }) { throw .unresponsive }
    let loop = transport.loop
    if let limit, limit <= loop.now { return .deadline }
    do throws(CancellationError) { try await loop.sleep(for: Self.memoryRetry) } catch {
      throw .network(.cancelled)
    }
    return .again
  }

  private enum WaitResult {
    case again
    case deadline
    case draining
  }

  /// Waits for input until the keepalive deadline or `limit`.
  private mutating func receive(until limit: MonotonicInstant?) async throws(WebSocketError) -> WaitResult {
    guard reserveMemory() else { return try await waitForMemory(until: limit) }
    let timeouts = socket.configuration.timeouts
    let timeout = awaitsPong ? timeouts.pong : timeouts.pingAfter
    let keepaliveDeadline = keepaliveDeadline ?? timeout.map { transport.loop.deadline(in: $0) }
    do throws(NetworkError) {
      let deadline = limit.map { min($0, keepaliveDeadline ?? .never) } ?? keepaliveDeadline
      if try await transport.receive(until: deadline, yieldsToDraining: !hasDrained) == 0 {
        // The peer sent no close frame. If the queue is aborted, the peer did not respond to ours in time.
        throw socket.sendQueue.read({ $0.isAborted }) ? .timedOut : .closed
      }
      awaitsPong = false
      self.keepaliveDeadline = nil
      return .again
    } catch .timedOut {
      let isAborted = socket.sendQueue.read { $0.isAborted }
      if !isAborted, let limit, limit < keepaliveDeadline ?? .never {
        self.keepaliveDeadline = keepaliveDeadline
        return .deadline
      }
      if awaitsPong || isAborted { throw .unresponsive }
      awaitsPong = true
      self.keepaliveDeadline = nil
      socket.ping()
      return .again
    } catch .draining {
      hasDrained = true
      return .draining
    } catch {
      throw .network(error)
    }
  }

  /// Sends a close frame for the error, or aborts the connection.
  private func fail(_ error: WebSocketError) {
    if let frame = makeCloseFrame(error) {
      // Messages queued before the error are still sent.
      socket.close(frame, discardingQueue: false)
    } else {
      socket.sendQueue.change { $0.abort() }
      transport.abort()
    }
  }

  // MARK: Closing

  /// Completes the close handshake and waits for the end of the connection. Separate from `run`, whose frame
  /// stays allocated as long as the connection.
  @inline(never) mutating func conclude() async -> WebSocketCloseStatus {
    if end == nil {
      socket.close()
      // Drop unread messages; the close timeout limits the wait.
      do throws(WebSocketError) { while try await next() != nil {} } catch { end = .failed(error) }
    }
    memory = nil
    await linger()
    return status
  }

  /// Reads until the peer has closed the connection. Closing with unread input would cause a reset that can
  /// overtake our close frame. The server closes first (RFC 6455 section 7.1.1).
  private mutating func linger() async {
    let isAborted = socket.sendQueue.read { $0.isAborted }
    if isAborted { return }
    if socket.negotiated.role == .server { socket.sendQueue.change { $0.finish() } }
    let deadline = transport.loop.deadline(in: socket.configuration.timeouts.linger)
    do throws(NetworkError) {
      repeat { transport.input.clear() } while try await transport.receive(until: deadline) > 0
    } catch {
      // After a timeout or an error the writer need not continue.
      socket.sendQueue.change { $0.abort() }
      transport.abort()
    }
  }

  private var status: WebSocketCloseStatus {
    socket.sendQueue.read { state in
      var error: WebSocketError?
      if case .failed(let cause) = end { error = cause }
      let received = state.receivedClose
      return WebSocketCloseStatus(
        code: received.map { $0.code ?? .noStatus } ?? .abnormal, reason: received?.reason ?? "",
        isClean: received != nil && state.sentClose != nil && error == nil, error: error)
    }
  }
}

extension WebSocketConnection {
  /// Runs a connection until it ends. Must be called on its event loop.
  ///
  /// - Parameters:
  ///   - transport: a connection after the opening handshake. Its output is sent first; its input contains
  ///     the first frames.
  ///   - handler: should not throw a `WebSocketError` of its own, but close with a suitable code.
  public static func run(
    _ transport: consuming Transport, _ negotiated: NegotiatedOptions,
    configuration: WebSocketConfiguration = WebSocketConfiguration(), handler: @escaping Handler
  ) async -> WebSocketCloseStatus {
    let socket = WebSocket(negotiated, configuration, on: transport.loop)
    let (status, failure) = await transport.split { reader in
      var connection = WebSocketConnection(reader, socket)
      do throws(WebSocketError) {
        try await handler(&connection)
      } catch {
        // `next` has already reported errors of the peer. Anything else is an internal error.
        if connection.end == nil { socket.close(.internalError) }
      }
      let status = await connection.conclude()
      socket.end()
      return status
    } writing: { writer in
      await SendQueueWriter(writer, socket).run()
    }
    // A failed writer aborts the connection, so the reader does not know the cause.
    guard let failure, !status.isClean else { return status }
    return WebSocketCloseStatus(code: status.code, reason: status.reason, isClean: false, error: failure)
  }
}
