import Core
public import GRPC
public import Runtime

/// A gRPC transport that calls services in the same process, on an event loop and without deadlines.
public struct LoopbackCaller: GRPCTransport {
  private let handlers: [GRPCPath: GRPCHandler]
  private let loop: EventLoop

  public init(_ services: [GRPCService], on loop: EventLoop) {
    let handlers = services.flatMap(\.handlers)
    self.handlers = Dictionary(uniqueKeysWithValues: handlers.map { ($0.path, $0) })
    self.loop = loop
  }

  /// Runs `body` with a caller of these services.
  public static func with<Result>(
    _ services: [GRPCService], _ body: (LoopbackCaller) async throws -> Result
  ) async throws -> Result {
    var configuration = EventLoopGroup.Configuration(loops: 1)
    configuration.poolThreads = 1
    let group = try EventLoopGroup(configuration)
    let result: Swift.Result<Result, any Error>
    do {
      result = .success(try await body(LoopbackCaller(services, on: group.next())))
    } catch {
      result = .failure(error)
    }
    await group.shutdown()
    return try result.get()
  }

  public func open(
    _ path: GRPCPath, _ options: GRPCCallOptions
  ) async throws(GRPCStatus) -> any GRPCClientStream {
    guard let handler = handlers[path] else {
      throw GRPCStatus(.unimplemented, "unknown method \(path.path)")
    }
    return LoopbackClientStream(call: LoopbackCall(handler, options.metadata, on: loop))
  }
}

/// A call with its two directions.
private final class LoopbackCall: Sendable {
  /// The response's metadata and the state of the call.
  private struct ResponseState {
    var head: GRPCMetadata?
    var trailers = GRPCMetadata()
    var waiters: [Waiter<Void>] = []
    var call: GRPCCall?
    var task: Task<Void, Never>?
  }

  let requests = MessagePipe()
  let responses = MessagePipe()
  private let response = LockedValue(ResponseState())

  init(_ handler: GRPCHandler, _ metadata: GRPCMetadata, on loop: EventLoop) {
    let call = GRPCCall(
      path: handler.path, metadata: metadata, peer: nil, deadline: nil, loop: loop,
      stream: LoopbackServerStream(call: self))
    response.withLock { response in
      response.call = call
      response.task = loop.spawn {
        do throws(GRPCStatus) {
          try await handler.respond(call)
          self.end(call, nil)
        } catch {
          self.end(call, error)
        }
      }
    }
  }

  private func end(_ call: GRPCCall, _ status: GRPCStatus?) {
    sendHead()
    response.withLock {
      $0.trailers = call.trailingMetadata
      $0.call = nil
      $0.task = nil
    }
    requests.end(with: status ?? GRPCStatus(.unavailable, "the call has ended"))
    responses.end(with: status)
  }

  /// Sends the response metadata, at the latest with the first message.
  func sendHead() {
    let waiters = response.withLock { response in
      if response.head == nil { response.head = response.call?.beginResponse() }
      defer { response.waiters = [] }
      return response.waiters
    }
    for waiter in waiters { waiter.resume() }
  }

  func head() async -> GRPCMetadata {
    await suspend { waiter in
      let isHere = response.withLock { response in
        if response.head == nil { response.waiters.append(waiter) }
        return response.head != nil
      }
      if isHere { waiter.resume() }
    }
    return response.withLock { $0.head } ?? GRPCMetadata()
  }

  var trailers: GRPCMetadata { response.withLock { $0.trailers } }

  func cancel() {
    let status = GRPCStatus(.cancelled, "the call was given up")
    requests.end(with: status)
    responses.end(with: status)
    response.withLock { $0.task }?.cancel()
  }
}

/// The server's side of a call.
private final class LoopbackServerStream: GRPCServerStream {
  private let call: LoopbackCall
  init(call: LoopbackCall) { self.call = call }

  var isDraining: Bool { false }

  func receive() async throws(GRPCStatus) -> ByteBuffer? { try await call.requests.receive() }

  func send(_ frame: ByteBuffer) async throws(GRPCStatus) {
    call.sendHead()
    try await call.responses.send(frame)
  }
}

/// The client's side of a call.
private final class LoopbackClientStream: GRPCClientStream {
  private let call: LoopbackCall
  init(call: LoopbackCall) { self.call = call }

  func send(_ frame: ByteBuffer) async throws(GRPCStatus) { try await call.requests.send(frame) }
  func finish() async throws(GRPCStatus) { call.requests.end(with: nil) }
  func receive() async throws(GRPCStatus) -> ByteBuffer? { try await call.responses.receive() }
  func responseMetadata() async throws(GRPCStatus) -> GRPCMetadata { await call.head() }
  var trailingMetadata: GRPCMetadata { call.trailers }
  func cancel() { call.cancel() }
}

/// One direction of a loopback call: a bounded queue of messages that may end with a status.
final class MessagePipe: Sendable {
  /// Further sends suspend.
  static let messagesMaximum = 4

  private struct State {
    var messages: [ByteBuffer] = []
    var hasEnded = false
    var status: GRPCStatus?
    var receiver: Waiter<Void>?
    var sender: Waiter<Void>?

    /// Takes the suspended sender and receiver.
    mutating func takeWaiters() -> [Waiter<Void>] {
      defer {
        receiver = nil
        sender = nil
      }
      return [receiver, sender].compactMap { $0 }
    }
  }

  private let state = LockedValue(State())

  /// Adds a message with its length prefix.
  func send(_ frame: ByteBuffer) async throws(GRPCStatus) {
    var decoder = GRPCFrameDecoder(bytesMaximum: GRPCLimits().sentMessageBytesMaximum)
    decoder.receive(frame)
    guard let message = try decoder.next() else { throw GRPCStatus(.internal, "half a message was sent") }
    try decoder.finish()
    while true {
      let (isDone, waiters) = try state.withLock { (state) throws(GRPCStatus) -> (Bool, [Waiter<Void>]) in
        if state.hasEnded { throw state.status ?? GRPCStatus(.internal, "a message after the last") }
        if state.messages.count == Self.messagesMaximum { return (false, []) }
        state.messages.append(message.bytes)
        return (true, state.takeWaiters())
      }
      for waiter in waiters { waiter.resume() }
      if isDone { return }
      await wait { state in
        if state.hasEnded || state.messages.count < Self.messagesMaximum { return nil }
        return \.sender
      }
    }
  }

  /// The next message; nil after the last.
  func receive() async throws(GRPCStatus) -> ByteBuffer? {
    while true {
      let (message, hasEnded, waiters) = try state.withLock {
        (state) throws(GRPCStatus) -> (ByteBuffer?, Bool, [Waiter<Void>]) in
        if !state.messages.isEmpty { return (state.messages.removeFirst(), false, state.takeWaiters()) }
        if state.hasEnded, let status = state.status { throw status }
        return (nil, state.hasEnded, [])
      }
      for waiter in waiters { waiter.resume() }
      if message != nil || hasEnded { return message }
      await wait { state in
        if state.hasEnded || !state.messages.isEmpty { return nil }
        return \.receiver
      }
    }
  }

  /// Ends the queue; later calls are ignored.
  func end(with status: GRPCStatus?) {
    let waiters = state.withLock { state in
      if !state.hasEnded {
        state.hasEnded = true
        state.status = status
      }
      return state.takeWaiters()
    }
    for waiter in waiters { waiter.resume() }
  }

  /// Suspends until something has changed, unless it already has.
  private func wait(_ place: (State) -> WritableKeyPath<State, Waiter<Void>?>?) async {
    await suspend { waiter in
      let waits = state.withLock { state in
        guard let place = place(state) else { return false }
        precondition(state[keyPath: place] == nil, "one task at a time sends, and one receives")
        state[keyPath: place] = waiter
        return true
      }
      if !waits { waiter.resume() }
    }
  }
}
