import Core
import Runtime
import SyncProtocol
import WebSocket

/// A client of the server. A task reads the frames, and tests wait for them.
final class Client: Sendable {
  struct Ended: Error {}

  private struct State {
    /// Received frames; nil when a test has taken them.
    var frames: ContiguousArray<Frame?> = []
    var first = 0
    var status: Result<WebSocketCloseStatus, WebSocketError>?
    var waiter: Waiter<Void>?
    var calls = 0
  }

  let socket: WebSocket
  private let state = LockedValue(State())

  private init(_ socket: WebSocket) { self.socket = socket }

  static func connect(
    to address: SocketAddress, _ path: String, on loop: EventLoop, reading gate: Latch?
  ) async throws -> Client {
    let result: Result<Client, WebSocketError> = await suspend {
      (waiter: Waiter<Result<Client, WebSocketError>>) in
      loop.spawn {
        let client = LockedValue<Client?>(nil)
        let status: Result<WebSocketCloseStatus, WebSocketError>
        do throws(WebSocketError) {
          var request = ClientHandshake.Request(authority: "test", target: path)
          request.subprotocols = ["betterbase-rpc-v1"]
          status = .success(
            try await WebSocketClient.connect(
              toHost: "127.0.0.1", port: address.port ?? 0, request, on: loop
            ) { connection throws(WebSocketError) in
              let made = Client(connection.socket)
              client.withLock { $0 = made }
              waiter.resume(returning: .success(made))
              while let message = try await connection.next() {
                made.take(message)
                await gate?.wait()
              }
            })
        } catch {
          status = .failure(error)
          if client.withLock({ $0 == nil }) { waiter.resume(returning: .failure(error)) }
        }
        client.withLock { $0 }?.change { $0.status = status }
      }
    }
    return try result.get()
  }

  private func take(_ message: WebSocketMessage) {
    guard let frame = try? Frame(decoding: message.payload) else {
      preconditionFailure("servers send frames")
    }
    change { $0.frames.append(frame) }
  }

  private func change(_ body: (inout State) -> Void) {
    let waiter = state.withLock { state in
      body(&state)
      return state.waiter.take()
    }
    waiter?.resume()
  }

  /// Waits until `body` returns a value.
  private func wait<Found: Sendable>(for body: (inout State) -> Found?) async -> Found {
    while true {
      var found: Found?
      await suspend { (waiter: Waiter<Void>) in
        let isThere = state.withLock { state in
          found = body(&state)
          if found == nil { state.waiter = waiter }
          return found != nil
        }
        if isThere { waiter.resume() }
      }
      if let found { return found }
    }
  }

  // MARK: Interface for tests

  var hasEnded: Bool { state.withLock { $0.status != nil } }

  /// True when there is a frame that no test has taken.
  var hasFrames: Bool { state.withLock { $0.frames[$0.first...].contains { $0 != nil } } }

  /// The status with which the connection was closed.
  func ended() async throws -> WebSocketCloseStatus { try await wait { $0.status }.get() }

  func send(_ frame: ByteBuffer) async throws { try await socket.send(binary: frame) }

  /// The next frame.
  func next() async throws -> Frame {
    let frame: Result<Frame, Ended> = await wait { state in
      while state.first < state.frames.count {
        state.first += 1
        if let frame = state.frames[state.first - 1] { return .success(frame) }
      }
      return state.status == nil ? nil : .failure(Ended())
    }
    return try frame.get()
  }

  /// The next frame, which must be this notification.
  func next<Notification: SyncNotification>(_ type: Notification.Type) async throws -> Notification? {
    guard case .notification(let method, let parameters?) = try await next(),
      method == "\(Notification.method)"
    else {
      return nil
    }
    return try Notification(decoding: parameters)
  }

  /// Sends a request, and returns the result. Other frames are kept.
  func call<Call: SyncCall>(_ call: Call) async throws -> Call.Result {
    let id = state.withLock { state in
      state.calls += 1
      return "rpc-\(state.calls)"
    }
    try await send(.request(id: id, call))
    return try await response(to: id).result(of: Call.self)
  }

  /// The response to a request. Other frames are kept.
  func response(to id: String) async throws -> Frame.Response {
    // Earlier frames were checked already.
    var start = 0
    let response: Result<Frame.Response, Ended> = await wait { state in
      for index in max(start, state.first)..<state.frames.count {
        guard case .response(let response) = state.frames[index], response.id == id else { continue }
        state.frames[index] = nil
        return .success(response)
      }
      start = state.frames.count
      return state.status == nil ? nil : .failure(Ended())
    }
    return try response.get()
  }
}
