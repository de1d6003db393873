import Core
import Runtime
import TLS

/// A thread-safe send queue with a single consumer, the writer of the connection.
final class SendQueue: Sendable {
  /// The next action of the writer.
  enum WriterAction {
    case write
    case finish
    case abort
  }

  private struct Shared {
    var state: SendQueueState
    var writer: Waiter<Void>?
    var senders: ContiguousArray<Waiter<Void>> = []
  }

  private let shared: LockedValue<Shared>

  init(_ state: SendQueueState) { shared = LockedValue(Shared(state: state)) }

  func read<Result>(_ body: (borrowing SendQueueState) -> Result) -> Result {
    shared.withLock { body($0.state) }
  }

  /// Modifies the state and resumes the tasks that wait for the change.
  func change<Result>(_ body: (inout SendQueueState) -> Result) -> Result {
    let (result, writer, senders) = shared.withLock { shared in
      let result = body(&shared.state)
      let writer = shared.state.needsWriter ? shared.writer.take() : nil
      let resumesSenders = !shared.senders.isEmpty && !(shared.state.isFull && shared.state.isOpen)
      var senders: ContiguousArray<Waiter<Void>> = []
      if resumesSenders { swap(&senders, &shared.senders) }
      return (result, writer, senders)
    }
    writer?.resume()
    for sender in senders { sender.resume() }
    return result
  }

  /// Returns when there may be capacity, or when the queue is closed.
  func waitForCapacity() async {
    await suspend { (waiter: Waiter<Void>) in
      let waits = shared.withLock { shared in
        guard shared.state.isFull && shared.state.isOpen else { return false }
        shared.senders.append(waiter)
        return true
      }
      if !waits { waiter.resume() }
    }
  }

  /// Waits for the next action. For `.write` the queued output is moved to `batch`.
  func nextAction(_ batch: inout SendQueueState.Batch) async -> WriterAction {
    while true {
      if let action = nextActionIfReady(&batch) { return action }
      await suspend { (waiter: Waiter<Void>) in
        let waits = shared.withLock { shared in
          if shared.state.needsWriter { return false }
          precondition(shared.writer == nil, "a send queue has one writer")
          shared.writer = waiter
          return true
        }
        if !waits { waiter.resume() }
      }
    }
  }

  private func nextActionIfReady(_ batch: inout SendQueueState.Batch) -> WriterAction? {
    shared.withLock { shared in
      if shared.state.isAborted { return .abort }
      if shared.state.hasWork {
        shared.state.take(&batch)
        return .write
      }
      return shared.state.isFinishing ? .finish : nil
    }
  }
}

/// The unsent frames of a connection and the state of its close handshake, without I/O. The writer takes
/// frames in batches.
///
/// Short frames are collected in one buffer. Long payloads are separate pieces, which are not copied.
struct SendQueueState {
  /// Limit on queued pongs. Beyond it only the latest is sent (RFC 6455 section 5.5.3).
  static let controlBytesMaximum = 16 << 10
  /// Larger buffers are released when they are empty.
  static let keptBytesMaximum = 1 << 10

  /// The output that the writer takes at once.
  struct Batch {
    var pieces: ContiguousArray<ByteBuffer> = []
    /// Frames after the pieces.
    var staged = ByteBuffer()
  }

  enum EnqueueResult: Equatable {
    case accepted
    case full
    case closed
  }

  /// Unsent messages, including those taken by the writer.
  struct QueueSize {
    var messages = 0
    var bytes = 0

    func isFull(_ limits: SendQueueLimits) -> Bool {
      messages >= limits.messagesMaximum || bytes >= limits.bytesMaximum
    }

    mutating func add(_ payload: Int) {
      messages += 1
      bytes += payload
    }

    mutating func subtract(_ other: QueueSize) {
      messages -= other.messages
      bytes -= other.bytes
    }
  }

  let limits: SendQueueLimits
  /// Separate limits for offered messages.
  let offerLimits: SendQueueLimits?
  private var encoder: FrameEncoder
  private var pending = Batch()
  private var latestPong: ByteBuffer?
  private var controlBytes = 0

  private var waiting = QueueSize()
  private var offered = QueueSize()
  private var taken = (waiting: QueueSize(), offered: QueueSize())
  private(set) var dropped: UInt64 = 0
  /// The part of a shared budget that the unsent messages use.
  var memory: MemoryBudget.Reservation?

  /// Close frames of both endpoints.
  private(set) var sentClose: CloseFrame?
  private(set) var receivedClose: CloseFrame?
  /// No more output follows: the writer finishes or aborts.
  private(set) var isFinishing = false
  private(set) var isAborted = false

  init(
    _ negotiated: NegotiatedOptions, _ limits: SendQueueLimits, offers: SendQueueLimits? = nil,
    random: any RandomSource
  ) {
    for limits in [limits, offers ?? limits] {
      precondition(limits.messagesMaximum > 0 && limits.bytesMaximum > 0, "the limits must be positive")
    }
    self.limits = limits
    offerLimits = offers
    encoder = FrameEncoder(role: negotiated.role, random: random)
  }

  var role: WebSocketRole { encoder.role }

  var isOpen: Bool { sentClose == nil && !isFinishing && !isAborted }

  /// All unsent messages and their size, offered ones included.
  var messages: Int { waiting.messages + offered.messages }
  var bytes: Int { waiting.bytes + offered.bytes }

  /// True when senders must wait.
  var isFull: Bool { waiting.isFull(limits) }

  private func admits(_ payload: Int, isOffer: Bool) -> Bool {
    guard isOffer else { return !isFull }
    if offerLimits.map({ offered.isFull($0) }) ?? isFull { return false }
    // Most queues are short, and do not need the lock of the budget.
    if bytes + payload <= MemoryBudget.smallMessageBytes { return true }
    return memory?.tryResize(to: bytes + payload) ?? true
  }

  var hasWork: Bool { !pending.pieces.isEmpty || !pending.staged.isEmpty || latestPong != nil }

  var needsWriter: Bool { hasWork || isFinishing || isAborted }

  // MARK: Messages

  /// Queues a message if there is capacity.
  mutating func add(_ message: WebSocketMessage, isOffer: Bool = false) -> EnqueueResult {
    guard isOpen else { return .closed }
    let payload = message.payload
    guard admits(payload.count, isOffer: isOffer) else { return .full }
    if role == .server && payload.count >= ConnectionWriter.spliceBytesMinimum {
      FrameHeader(opcode: message.kind.opcode, payloadCount: payload.count).write(to: &pending.staged)
      push(payload)
    } else {
      encoder.append(message.kind.opcode, payload, to: &pending.staged)
    }
    count(payload.count, isOffer: isOffer)
    return .accepted
  }

  /// Queues a prepared message if there is capacity. It always counts as offered.
  mutating func add(_ prepared: PreparedMessage) -> EnqueueResult {
    // Clients mask each frame with a new key.
    if role == .client { return add(prepared.message, isOffer: true) }
    guard isOpen else { return .closed }
    guard admits(prepared.message.payload.count, isOffer: true) else { return .full }
    if prepared.frame.count >= ConnectionWriter.spliceBytesMinimum {
      push(prepared.frame)
    } else {
      pending.staged.append(prepared.frame)
    }
    count(prepared.message.payload.count, isOffer: true)
    return .accepted
  }

  mutating func recordDropped() { dropped += 1 }

  private mutating func count(_ payload: Int, isOffer: Bool) {
    if isOffer && offerLimits != nil { offered.add(payload) } else { waiting.add(payload) }
    memory?.resize(to: bytes)
  }

  private mutating func push(_ piece: ByteBuffer) {
    if !pending.staged.isEmpty {
      pending.pieces.append(pending.staged)
      pending.staged = ByteBuffer()
    }
    pending.pieces.append(piece)
  }

  // MARK: Control frames

  mutating func pong(_ payload: ByteBuffer) {
    guard isOpen else { return }
    if controlBytes >= Self.controlBytesMaximum || latestPong != nil {
      latestPong = payload
    } else {
      control(.pong, payload)
    }
  }

  /// Queues a ping; false without capacity or after closing.
  mutating func ping(_ payload: ByteBuffer) -> Bool {
    guard isOpen && controlBytes < Self.controlBytesMaximum else { return false }
    control(.ping, payload)
    return true
  }

  private mutating func control(_ opcode: Opcode, _ payload: ByteBuffer) {
    encoder.append(opcode, payload, to: &pending.staged)
    controlBytes += FrameHeader.bytesMaximum + payload.count
  }

  // MARK: Closing

  /// Queues a close frame; false if one was sent.
  ///
  /// - Parameter discardingQueue: drops the messages that the writer has not taken.
  mutating func close(_ frame: CloseFrame, discardingQueue: Bool = false) -> Bool {
    guard isOpen else { return false }
    if discardingQueue {
      pending.pieces.removeAll()
      pending.staged.clear()
      (waiting, offered) = taken
    }
    latestPong = nil
    control(.close, frame.payload)
    sentClose = frame
    return true
  }

  /// Records the peer's close frame, and responds unless ours was sent first.
  mutating func received(_ frame: CloseFrame) {
    receivedClose = frame
    // The response repeats the code (section 5.5.1) but not the reason.
    _ = close(frame.code.map { CloseFrame($0) } ?? .empty)
  }

  /// Ends the output after the queued frames.
  mutating func finish() { isFinishing = true }

  /// Discards all output.
  mutating func abort() {
    isAborted = true
    pending = Batch()
    latestPong = nil
    memory = nil
  }

  // MARK: Writer

  /// Moves the queued output to `batch`, which must be empty.
  mutating func take(_ batch: inout Batch) {
    precondition(batch.pieces.isEmpty && batch.staged.isEmpty, "the previous batch must be sent first")
    swap(&batch, &pending)
    if let latestPong {
      encoder.append(.pong, latestPong, to: &batch.staged)
      self.latestPong = nil
    }
    controlBytes = 0
    taken = (waiting, offered)
  }

  /// Removes the last batch from the counts.
  mutating func sent() {
    waiting.subtract(taken.waiting)
    offered.subtract(taken.offered)
    taken = (QueueSize(), QueueSize())
    memory?.resize(to: bytes)
  }
}

/// The task that sends the queue of a connection.
struct SendQueueWriter: ~Copyable {
  private var transport: TransportWriter
  private let socket: WebSocket
  private var batch = SendQueueState.Batch()

  init(_ transport: consuming TransportWriter, _ socket: WebSocket) {
    self.transport = transport
    self.socket = socket
  }

  /// Sends until the queue is finished or aborted. Returns the error that ended it early.
  consuming func run() async -> WebSocketError? {
    do throws(WebSocketError) {
      // The response to the opening handshake may still be in the output.
      try await flush()
      while true {
        switch await socket.sendQueue.nextAction(&batch) {
        case .write:
          writeBatch()
          try await flush()
          socket.sendQueue.change { $0.sent() }
        case .finish:
          try await finish()
          return nil
        case .abort:
          transport.abort()
          return nil
        }
      }
    } catch {
      socket.sendQueue.change { $0.abort() }
      transport.abort()
      return error
    }
  }

  private var deadline: MonotonicInstant { transport.loop.deadline(in: socket.configuration.timeouts.write) }

  private mutating func flush() async throws(WebSocketError) {
    do throws(NetworkError) { try await transport.flush(until: deadline) } catch { throw .network(error) }
  }

  private mutating func finish() async throws(WebSocketError) {
    do throws(NetworkError) { try await transport.finish(until: deadline) } catch { throw .network(error) }
  }

  /// Moves the batch to the output.
  private mutating func writeBatch() {
    for piece in batch.pieces { transport.write(piece) }
    batch.pieces.removeAll(keepingCapacity: batch.pieces.count <= 16)
    transport.write(batch.staged)
    batch.staged.clear()
    if batch.staged.capacity > SendQueueState.keptBytesMaximum { batch.staged = ByteBuffer() }
  }
}
