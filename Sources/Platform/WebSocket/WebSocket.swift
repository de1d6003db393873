public import Core
public import Runtime

/// The sending side of a connection, which any task on any thread may use. `WebSocketConnection` receives.
public final class WebSocket: Sendable {
  /// The result of the opening handshake.
  public let negotiated: NegotiatedOptions

  let configuration: WebSocketConfiguration
  let sendQueue: SendQueue
  private let loop: EventLoop
  /// Aborts a close handshake after its timeout.
  private let watchdog = LockedValue<Task<Void, Never>?>(nil)

  init(_ negotiated: NegotiatedOptions, _ configuration: WebSocketConfiguration, on loop: EventLoop) {
    self.negotiated = negotiated
    self.configuration = configuration
    self.loop = loop
    sendQueue = SendQueue(
      SendQueueState(
        negotiated, configuration.sendQueue, offers: configuration.offerQueue, random: configuration.random))
  }

  // MARK: Sending

  /// Queues a message, and suspends while the queue is full.
  ///
  /// - Throws: `.closed` when no more messages can be sent.
  public func send(_ message: WebSocketMessage) async throws(WebSocketError) {
    while true {
      switch sendQueue.change({ $0.add(message) }) {
      case .accepted: return
      case .closed: throw .closed
      case .full: await sendQueue.waitForCapacity()
      }
    }
  }

  public func send(text: String) async throws(WebSocketError) { try await send(.text(text)) }

  public func send(binary: ByteBuffer) async throws(WebSocketError) { try await send(.binary(binary)) }

  /// Queues a message without suspending. When the queue is full, `WebSocketConfiguration.slowConsumer`
  /// decides.
  ///
  /// - Returns: true if the message will be sent.
  @discardableResult
  public func offer(_ message: WebSocketMessage) -> Bool {
    didOffer(sendQueue.change { $0.add(message, isOffer: true) }, bytes: message.payload.count)
  }

  /// Queues a prepared message like `offer(_:)` for messages.
  @discardableResult
  public func offer(_ message: PreparedMessage) -> Bool {
    didOffer(sendQueue.change { $0.add(message) }, bytes: message.message.payload.count)
  }

  private func didOffer(_ result: SendQueueState.EnqueueResult, bytes: Int) -> Bool {
    guard result == .full else { return result == .accepted }
    let consumer = sendQueue.read { state in
      SlowConsumer(
        queuedMessages: state.messages, queuedBytes: state.bytes, offeredBytes: bytes, dropped: state.dropped)
    }
    switch configuration.slowConsumer(consumer) {
    case .drop: sendQueue.change { $0.recordDropped() }
    case .close(let frame): close(frame, discardingQueue: true)
    }
    return false
  }

  /// Sends a ping of at most 125 bytes. Returns false if it cannot be sent.
  @discardableResult
  public func ping(_ payload: ByteBuffer = ByteBuffer()) -> Bool {
    precondition(payload.count <= FrameHeader.controlBytesMaximum, "a ping has at most 125 bytes")
    return sendQueue.change { $0.ping(payload) }
  }

  /// Counts the queued messages in a budget. For an offered message that exceeds it, the queue is full. Callers of `send` have
  /// to check the budget themselves.
  public func countQueue(in budget: MemoryBudget, user: String?) {
    sendQueue.change { $0.memory = MemoryBudget.Reservation(budget, user: user) }
  }

  /// Queued messages and their size in bytes.
  public var queued: (messages: Int, bytes: Int) { sendQueue.read { ($0.messages, $0.bytes) } }

  public var isOpen: Bool { sendQueue.read { $0.isOpen } }

  /// The close frame that was sent, if any.
  public var sentClose: CloseFrame? { sendQueue.read { $0.sentClose } }

  // MARK: Closing

  /// Sends the queued messages and a close frame. The peer must respond within `timeouts.close`. Further
  /// calls have no effect.
  public func close(_ code: CloseCode = .normal, _ reason: String = "") {
    close(CloseFrame(code, reason), discardingQueue: false)
  }

  func close(_ frame: CloseFrame, discardingQueue: Bool) {
    guard sendQueue.change({ $0.close(frame, discardingQueue: discardingQueue) }) else { return }
    startCloseTimeout()
  }

  /// Aborts the connection if the close handshake exceeds its timeout.
  private func startCloseTimeout() {
    let timeout = configuration.timeouts.close
    // If the loop has stopped, the connection is closed already.
    loop.post { loop in
      let task = loop.spawn {
        do { try await loop.sleep(for: timeout) } catch { return }
        self.sendQueue.change { $0.abort() }
      }
      self.watchdog.withLock { $0 = task }
      if self.sendQueue.read({ $0.isFinishing || $0.isAborted }) { task.cancel() }
    }
  }

  /// Rejects further messages and stops the timeout of the close handshake.
  func end() {
    sendQueue.change { $0.finish() }
    watchdog.withLock { $0.take() }?.cancel()
  }
}

public struct WebSocketMessage: Hashable, Sendable {
  public enum Kind: Hashable, Sendable {
    case text
    case binary

    var opcode: Opcode { self == .text ? .text : .binary }
  }

  public var kind: Kind
  /// Valid UTF-8 for received text messages.
  public var payload: ByteBuffer

  /// The payload of a text message must be UTF-8; otherwise the peer closes the connection.
  public init(_ kind: Kind, _ payload: ByteBuffer) {
    self.kind = kind
    self.payload = payload
  }

  public static func text(_ text: String) -> WebSocketMessage {
    WebSocketMessage(.text, ByteBuffer(text))
  }

  public static func binary(_ payload: ByteBuffer) -> WebSocketMessage {
    WebSocketMessage(.binary, payload)
  }

  /// nil for a binary message.
  public var text: String? { kind == .text ? String(validating: payload) : nil }
}

/// A message that is framed once for many connections.
public struct PreparedMessage: Sendable {
  public let message: WebSocketMessage
  /// An unmasked frame, as servers send it.
  let frame: ByteBuffer

  public init(_ message: WebSocketMessage) {
    self.message = message
    var encoder = FrameEncoder(role: .server)
    var frame = ByteBuffer(capacity: FrameHeader.bytesMaximum + message.payload.count)
    encoder.append(message.kind.opcode, message.payload, to: &frame)
    self.frame = frame
  }
}

public struct WebSocketConfiguration: Sendable {
  public var limits = WebSocketLimits()
  /// Limits on queued messages.
  public var sendQueue = SendQueueLimits()
  /// Separate limits for messages sent with `offer`, so that senders that wait for capacity do not block
  /// those that do not. nil shares the limits of `sendQueue`.
  public var offerQueue: SendQueueLimits?
  /// Decides on offered messages when the queue is full.
  public var slowConsumer: @Sendable (SlowConsumer) -> SlowConsumer.Decision = { _ in
    .close(CloseFrame(.tryAgainLater, "too slow"))
  }
  public var timeouts = WebSocketTimeouts()
  /// The source of a client's mask keys.
  public var random: any RandomSource = SystemRandom()

  public init() {}
}

/// Limits on the unsent messages of a connection.
public struct SendQueueLimits: Hashable, Sendable {
  public var messagesMaximum = 1024
  /// Limit on their total size. It can be exceeded by one message.
  public var bytesMaximum = 1 << 20

  public init() {}
}

public struct WebSocketTimeouts: Hashable, Sendable {
  /// Time without input after which a ping is sent; nil disables it.
  public var pingAfter: Duration? = .seconds(30)
  /// Time for a response to the ping.
  public var pong = Duration.seconds(20)
  /// Time for the peer to receive a batch: at most the send queue and one more message.
  public var write = Duration.seconds(30)
  /// Time for the peer to respond to a close frame.
  public var close = Duration.seconds(5)
  /// Time for the peer to close the connection after the close handshake.
  public var linger = Duration.seconds(2)
  /// Time for a client to connect and complete the opening handshake.
  public var connect = Duration.seconds(10)

  public init() {}
}

/// Limits on received messages.
public struct WebSocketLimits: Hashable, Sendable {
  public var frameBytesMaximum = 1 << 20
  public var messageBytesMaximum = 1 << 20
  public var fragmentsMaximum = 1024

  public init() {}
}

/// The state of a connection whose send queue is full.
public struct SlowConsumer: Hashable, Sendable {
  public enum Decision: Hashable, Sendable {
    /// Drops the message.
    case drop
    /// Discards the queue and closes the connection with this frame.
    case close(CloseFrame)
  }

  /// Messages in the queue.
  public let queuedMessages: Int
  /// Their total size.
  public let queuedBytes: Int
  /// The payload size of the rejected message.
  public let offeredBytes: Int
  /// The number of messages dropped so far.
  public let dropped: UInt64
}
