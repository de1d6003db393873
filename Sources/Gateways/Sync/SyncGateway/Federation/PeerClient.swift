import Core
import Runtime
import Sync
public import SyncProtocol
import TLS
public import WebSocket

/// A part of the response to a call.
enum CallEvent: Sendable {
  /// The data is still encoded.
  case chunk(name: String, data: ByteBuffer?)
  case response(Frame.Response)
}

struct PeerClientConfiguration: Sendable {
  let tls: TLSClientContext
  /// Signs the handshake, which authenticates this server.
  let sign: HomeServers.Signing
}

/// A WebSocket connection to another server. It is opened by the first call, and again after it was lost.
///
/// `@unchecked Sendable`: mutable state is used on `loop` only.
final class PeerClient: @unchecked Sendable {
  /// Callbacks, called on the loop.
  struct Events: Sendable {
    var onNotification: @Sendable (PeerNotification) -> Void = { _ in }
    var onDisconnect: @Sendable () -> Void = {}
  }

  private struct Call {
    let events: AsyncChannel<CallEvent>
    /// The time of the last event.
    var lastEvent: MonotonicInstant
  }

  /// Time after which a call without events fails.
  private static let timeout = Duration.seconds(15)
  /// Interval for checking the timeouts.
  private static let timeoutCheckInterval = Duration.seconds(5)

  private let address: PeerAddress
  private let configuration: PeerClientConfiguration
  private let loop: EventLoop
  /// Set before the first call.
  var events = Events()
  private let dialMutex = AsyncMutex()
  private var socket: WebSocket?
  /// Runs the latest connection.
  private var task: Task<Void, Never>?
  /// Waits for the connection that is being opened.
  private var connectWaiter: Waiter<Result<WebSocket, PeerError>>?
  private var calls: [String: Call] = [:]

  init(to address: PeerAddress, _ configuration: PeerClientConfiguration, on loop: EventLoop) {
    self.address = address
    self.configuration = configuration
    self.loop = loop
  }

  // MARK: Calls

  /// Sends a call. The channel ends after the response, or without one when the connection is lost.
  func send(_ frame: ByteBuffer, as id: String) async throws(PeerError) -> AsyncChannel<CallEvent> {
    let socket = try await connection()
    let events = AsyncChannel<CallEvent>()
    calls[id] = Call(events: events, lastEvent: loop.now)
    do {
      try await socket.send(binary: frame)
    } catch {
      calls[id] = nil
      throw .unreachable(error)
    }
    return events
  }

  /// Sends a frame if there is a connection, without waiting.
  func offer(_ frame: ByteBuffer) { socket?.offer(.binary(frame)) }

  /// Closes the connection unless a call is in progress.
  func closeIfIdle() { if calls.isEmpty { socket?.close(.normal) } }

  func close() { socket?.close(.goingAway) }

  // MARK: Connecting

  private func connection() async throws(PeerError) -> WebSocket {
    if let socket, socket.isOpen { return socket }
    await dialMutex.lock()
    defer { dialMutex.unlock() }
    if let socket, socket.isOpen { return socket }
    // The end of a connection that is still closing would otherwise be taken for that of the new one.
    await task?.value
    let signature = try await configuration.sign(
      SignedRequest(method: "GET", url: address.url, host: address.authority))
    var request = ClientHandshake.Request(authority: address.authority, target: address.path)
    request.subprotocols = Frame.subprotocols
    request.fields = [("Signature-Input", signature.input), ("Signature", signature.signature)]
    let signed = request
    let connected: Result<WebSocket, PeerError> = await suspend { waiter in
      connectWaiter = waiter
      task = loop.spawn { [self] in await run(signed) }
    }
    return try connected.get()
  }

  private func run(_ request: ClientHandshake.Request) async {
    var failure = PeerError.foreignProtocol
    do {
      _ = try await WebSocketClient.connect(
        toHost: address.host, port: address.port, request, on: loop,
        tls: address.isSecure ? configuration.tls : nil,
        configuration: Self.webSocketConfiguration
      ) { connection throws(WebSocketError) in
        // A server that selects none of the subprotocols supports none.
        guard connection.negotiated.subprotocol != nil else { return }
        self.begin(connection.socket)
        try await self.receive(from: &connection)
      }
    } catch {
      failure = .unreachable(error)
    }
    connectWaiter.take()?.resume(returning: .failure(failure))
    end()
  }

  private static let webSocketConfiguration = {
    var configuration = WebSocketConfiguration()
    configuration.limits.frameBytesMaximum = SyncLimits.frameBytesMaximum
    configuration.limits.messageBytesMaximum = SyncLimits.frameBytesMaximum
    return configuration
  }()

  private func begin(_ socket: WebSocket) {
    self.socket = socket
    connectWaiter.take()?.resume(returning: .success(socket))
  }

  private func end() {
    socket = nil
    for call in calls.values { call.events.end() }
    calls = [:]
    events.onDisconnect()
  }

  // MARK: Receiving

  private func receive(from connection: inout WebSocketConnection) async throws(WebSocketError) {
    while true {
      switch try await connection.next(until: loop.deadline(in: Self.timeoutCheckInterval)) {
      case .message(let message):
        guard let frame = Self.frame(in: message) else { return connection.socket.close(.protocolError) }
        await handle(frame)
      case .deadline: failTimedOutCalls()
      case .draining, .closed: return
      }
    }
  }

  private static func frame(in message: WebSocketMessage) -> Frame? {
    guard message.kind == .binary else { return nil }
    do {
      return try Frame(decoding: message.payload)
    } catch {
      return nil  // the caller closes the connection
    }
  }

  private func handle(_ frame: Frame) async {
    switch frame {
    case .response(let response):
      // Responses to calls that timed out are ignored.
      if let call = calls.removeValue(forKey: response.id) { _ = await call.events.send(.response(response)) }
    case .chunk(let id, let name, let data):
      guard let call = calls[id] else { return }
      if await call.events.send(.chunk(name: name, data: data)) {
        calls[id]?.lastEvent = loop.now
      } else {
        calls[id] = nil
      }
    case .notification(let method, let parameters):
      if let notification = PeerNotification(method: method, parameters: parameters) {
        events.onNotification(notification)
      }
    case .keepalive, .request, .unknown: return
    }
  }

  private func failTimedOutCalls() {
    for (id, call) in calls where loop.now.since(call.lastEvent) > Self.timeout {
      calls[id] = nil
      call.events.end()
    }
  }
}

/// The reason for which a call to another server failed.
public enum PeerError: Error, Equatable, Sendable {
  /// The request could not be signed.
  case unsigned(String)
  case unreachable(WebSocketError)
  /// The server selected no known subprotocol.
  case foreignProtocol
  /// The connection was lost, or the call timed out.
  case unanswered
  /// The caller needs no response any more.
  case unwanted
  /// The server responded with an error.
  case refused(RPCError)
  /// The server sent a chunk that must not be relayed, for the given reason.
  case invalidChunk(String)
}

extension PeerError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .unsigned(let reason): "cannot sign requests: \(reason)"
    case .unreachable(let error): "connection failed: \(error)"
    case .foreignProtocol: "unsupported protocol"
    case .unanswered: "no response"
    case .unwanted: "cancelled by the caller"
    case .refused(let error): "error response: \(error)"
    case .invalidChunk(let reason): "invalid chunk: \(reason)"
    }
  }

  /// The `outcome` label of the metrics.
  var outcome: String {
    switch self {
    case .unsigned: "unsigned"
    case .unreachable, .foreignProtocol: "unreachable"
    case .unanswered: "unanswered"
    case .unwanted: "unwanted"
    case .refused(let error): error.code.rawValue
    case .invalidChunk: "invalid"
    }
  }
}
