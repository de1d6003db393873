import Core
import HTTP
import HTTPServer
import Identity
import Observability
import Runtime
import SyncGateway
import SyncProtocol
import WebSocket

/// The measured server: one event loop with subscribers of one space and bare WebSockets.
struct SubscribedServer {
  let loop: EventLoop
  private let group: EventLoopGroup
  private let server: HTTPServer
  private let hub: ConnectionHub
  private let bare = LockedValue<[WebSocket]>([])

  init() throws {
    group = try EventLoopGroup(EventLoopGroup.Configuration(loops: 1))
    loop = group.loops[0]
    let metrics = MetricRegistry()
    var limits = ConnectionHub.Configuration()
    // The clients do not respond to pings.
    limits.connection.keepaliveInterval = .seconds(3600)
    hub = ConnectionHub(limits, on: group, metrics: metrics, logger: .disabled)
    var configuration = HTTPServer.Configuration(name: "sync", address: .ip(.loopbackV4, port: 0))
    configuration.connections.connectionsPerAddressMaximum = configuration.connections.connectionsMaximum
    server = try HTTPServer(
      configuration, on: group, time: SystemTime(), metrics: metrics, logger: .disabled,
      handler: RequestHandler(hub: hub, bare: bare))
  }

  var port: UInt16 { server.address.port ?? 0 }

  func stop() async {
    await server.drain(within: .seconds(1))
    await group.shutdown()
  }

  /// Waits until the loop is idle. Each round processes the events that the previous one caused.
  func settle() async { for _ in 0..<5 { await loop.run {} } }

  /// Notifies subscribers of a record with the given size.
  func broadcast(_ bytes: Int) { hub.broadcast(Self.notice(bytes), in: BenchSync.space) }

  /// Sends the same frame to the bare WebSockets, on their loop.
  func offer(_ bytes: Int) {
    let frame = ByteBuffer.notification(Self.notice(bytes))
    loop.post { _ in
      let message = PreparedMessage(.binary(frame))
      for socket in bare.withLock({ $0 }) { socket.offer(message) }
    }
  }

  private static func notice(_ bytes: Int) -> RecordsNotification {
    RecordsNotification {
      $0.space = BenchSync.space.description
      $0.records = [.init { $0.blob = ByteBuffer(repeatElement(1, count: bytes)) }]
    }
  }

  private struct RequestHandler: HTTPHandler {
    let hub: ConnectionHub
    let bare: LockedValue<[WebSocket]>

    func respond(to exchange: inout Exchange) async throws(HTTPError) {
      if exchange.request.path == "/sync" { return try await hub.serveClient(&exchange, Host()) }
      var configuration = WebSocketConfiguration()
      configuration.timeouts.pingAfter = nil
      try await exchange.upgradeToWebSocket(configuration: configuration) {
        connection throws(WebSocketError) in
        let socket = connection.socket
        bare.withLock { $0.append(socket) }
        while try await connection.next() != nil {}
      }
    }
  }

  /// Accepts every token, because authentication is not measured.
  private struct Host: ClientCalls {
    func identity(of token: String) async throws(AccessTokenError) -> Identity {
      Identity(
        issuer: "https://accounts.example.com", user: token, client: "bench", personalSpace: nil, did: "",
        mailbox: nil, scopes: .sync, expires: 4_102_444_800)
    }

    func respond(
      to call: ClientCall, from connection: SyncConnection, _ chunks: inout ChunkWriter
    ) async throws(RPCError) -> any SyncMessage {
      try connection.subscribe(to: [BenchSync.space])
      return SubscribeResult { $0.spaces = [.init()] }
    }
  }
}
