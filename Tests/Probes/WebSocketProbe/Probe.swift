import Core
import Glibc
import HTTP
import HTTPServer
import Observability
import Runtime
import TLS
import WebSocket

// A WebSocket server and client for conformance suites: `serve PORT` echoes messages, `client PORT AGENT`
// runs every case of Autobahn's fuzzing server.

@main
enum Probe {
  static func main() async throws {
    let arguments = CommandLine.arguments
    guard arguments.count >= 3, let port = UInt16(arguments[2]) else {
      print("Usage: websocket-probe serve PORT | client PORT AGENT")
      exit(64)
    }
    let group = try EventLoopGroup(EventLoopGroup.Configuration(loops: 1))
    switch arguments[1] {
    case "serve": try await serve(port, on: group)
    case "client" where arguments.count == 4: try await runCases(port, agent: arguments[3], on: group)
    default: exit(64)
    }
    await group.shutdown()
  }

  /// The suite sends messages of 16 MiB in fragments of 64 bytes.
  static var configuration: WebSocketConfiguration {
    var configuration = WebSocketConfiguration()
    configuration.limits.frameBytesMaximum = 64 << 20
    configuration.limits.messageBytesMaximum = 64 << 20
    configuration.limits.fragmentsMaximum = 1 << 20
    return configuration
  }

  private static func serve(_ port: UInt16, on group: EventLoopGroup) async throws {
    let server = UpgradeServer(configuration: configuration, handler: UpgradeServer.echo)
    let listening = try server.listen(at: .ip(.loopbackV4, port: port), on: group)
    print("listening on \(listening.address)")
    fflush(nil)
    // Until it is killed.
    while true { pause() }
  }

  /// Queries the number of cases, runs each, and requests the report.
  private static func runCases(_ port: UInt16, agent: String, on group: EventLoopGroup) async throws {
    let loop = group.loops[0]
    let configuration = configuration
    let count = LockedValue(0)
    @Sendable func open(
      _ target: String, _ handler: @escaping WebSocketConnection.Handler
    ) async throws(WebSocketError) {
      let request = ClientHandshake.Request(authority: "127.0.0.1:\(port)", target: target)
      _ = try await WebSocketClient.connect(
        toHost: "127.0.0.1", port: port, request, on: loop, configuration: configuration, handler: handler)
    }
    try await loop.run { () async throws(WebSocketError) in
      try await open("/getCaseCount") { connection throws(WebSocketError) in
        let received = try await connection.next()?.text.flatMap { Int($0) } ?? 0
        count.withLock { $0 = received }
      }
      let cases = count.withLock { $0 }
      print("\(cases) cases")
      for number in 1...max(1, cases) {
        do throws(WebSocketError) {
          try await open("/runCase?case=\(number)&agent=\(agent)", UpgradeServer.echo)
        } catch {
          print("case \(number): \(error)")
        }
      }
      try await open("/updateReports?agent=\(agent)") { connection throws(WebSocketError) in
        _ = try await connection.next()
      }
    }
  }
}

/// An HTTP server that upgrades every request to a WebSocket.
struct UpgradeServer: HTTPHandler {
  var handshake = ServerHandshake()
  var configuration = WebSocketConfiguration()
  var tls: TLSServerContext?
  /// Receives the close status of each connection.
  var onEnd: @Sendable (WebSocketCloseStatus) -> Void = { _ in }
  var handler: WebSocketConnection.Handler

  /// Starts listening.
  func listen(
    at address: SocketAddress, on group: EventLoopGroup, time: some TimeSource = SystemTime()
  ) throws(NetworkError) -> HTTPServer {
    var configuration = HTTPServer.Configuration(name: "websocket", address: address)
    configuration.tls = tls
    return try HTTPServer(
      configuration, on: group, time: time, metrics: MetricRegistry(), logger: .disabled, handler: self)
  }

  func respond(to exchange: inout Exchange) async throws(HTTPError) {
    try await exchange.upgradeToWebSocket(
      handshake, configuration: configuration, ended: onEnd, handler: handler)
  }

  /// Sends every message back.
  @Sendable static func echo(_ connection: inout WebSocketConnection) async throws(WebSocketError) {
    while let message = try await connection.next() { try await connection.send(message) }
  }
}
