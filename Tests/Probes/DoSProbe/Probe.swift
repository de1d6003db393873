import Core
import EchoService
import GRPC
import Glibc
import HTTP
import HTTPServer
import IdleClients
import Observability
import Runtime
import TLS
import TestKit
import WebSocket

// A server for DoSTests in a process of its own, and idle clients: `serve [KEY=VALUE…]` prints its port,
// `idle COUNT PORT PROTOCOL [AUTHORITY]` prints the number of connected clients.

@main
enum Probe {
  static func main() async throws {
    let arguments = CommandLine.arguments
    switch arguments.dropFirst().first {
    case "serve":
      try await serve(Settings(arguments.dropFirst(2)))
    case "idle" where arguments.count >= 5:
      guard let count = Int(arguments[2]), let port = UInt16(arguments[3]),
        let manner = IdleClientProtocol(rawValue: arguments[4])
      else { exit(64) }
      try await IdleClients.hold(
        count, port: port, manner: manner, authority: arguments.count > 5 ? arguments[5] : nil)
    default:
      print("Usage: dos-probe serve [KEY=VALUE...] | idle COUNT PORT PROTOCOL [AUTHORITY]")
      exit(64)
    }
  }

  private static func serve(_ settings: Settings) async throws {
    try IdleClients.raiseDescriptorLimit()
    // With short timeouts only `/advance` moves the clock, so that a client that lacks a core misses none.
    let manual = ManualTime()
    let time: any TimeSource = settings.hasShortTimeouts ? manual : SystemTime()
    var loops = EventLoopGroup.Configuration(loops: 1)
    loops.time = time
    let group = try EventLoopGroup(loops)
    let metrics = MetricRegistry()
    let statistics = StatisticsPage()
    let router = GRPCRouter(
      [Varve_Testing_V1_EchoService.service(EchoRPCService())], .init(name: "probe"), metrics: metrics,
      logger: .disabled, otherwise: DoSTargetPages(statistics: statistics, metrics: metrics, time: manual))
    let server = try HTTPServer(
      try settings.configuration(), on: group, time: time, metrics: metrics, logger: .disabled,
      handler: router)
    statistics.server.withLock { $0 = server }
    print("listening on \(server.address.port ?? 0)")
    fflush(nil)
    // Runs until it is killed or its parent ends.
    while readLine() != nil {}
    exit(0)
  }
}

/// Settings that differ from the defaults.
private struct Settings {
  private var values: [String: String] = [:]

  init(_ arguments: ArraySlice<String>) {
    for argument in arguments {
      let parts = argument.split(separator: "=", maxSplits: 1)
      values[String(parts[0])] = parts.count > 1 ? String(parts[1]) : ""
    }
  }

  var hasShortTimeouts: Bool { values["timeout"] != nil }

  func configuration() throws -> HTTPServer.Configuration {
    var configuration = HTTPServer.Configuration(name: "probe", address: .ip(.loopbackV4, port: 0))
    if let count = values["connections"].flatMap({ Int($0) }) {
      configuration.connections.connectionsMaximum = count
    }
    if let count = values["per-address"].flatMap({ Int($0) }) {
      configuration.connections.connectionsPerAddressMaximum = count
    }
    if let timeout = values["timeout"].flatMap({ Int($0) }) {
      // Legitimate clients transfer at least a megabyte per second.
      configuration.timeouts.bytesPerSecondMinimum = 1 << 20
      configuration.timeouts.head = .milliseconds(timeout)
      configuration.timeouts.body = .milliseconds(timeout)
      configuration.timeouts.response = .milliseconds(timeout)
      configuration.timeouts.linger = .milliseconds(timeout)
      configuration.timeouts.idle = .milliseconds(3 * timeout)
    } else {
      // Connections stay open while they are counted, and only limits end attacks.
      configuration.timeouts.head = .seconds(3600)
      configuration.timeouts.body = .seconds(3600)
      configuration.timeouts.response = .seconds(3600)
      configuration.timeouts.linger = .seconds(3600)
      configuration.timeouts.idle = .seconds(3600)
    }
    if let certificate = values["certificate"], let key = values["key"] {
      let identity = TLSIdentity(certificateFile: certificate, keyFile: key)
      configuration.tls = try TLSServerContext(TLSServerConfiguration(identities: [identity]))
    }
    return configuration
  }
}

/// Reports the connection statistics of the server.
final class StatisticsPage: Sendable {
  let server = LockedValue<HTTPServer?>(nil)

  /// The numbers of open and of refused connections.
  var text: String {
    let statistics = server.withLock { $0 }?.statistics
    return "\(statistics?.open ?? 0) \(statistics?.refused ?? 0)\n"
  }
}

/// A path for each attack.
struct DoSTargetPages: HTTPHandler {
  static let bodyBytesMaximum = 1 << 20
  let statistics: StatisticsPage
  let metrics: MetricRegistry
  let time: ManualTime

  func respond(to exchange: inout Exchange) async throws(HTTPError) {
    switch exchange.request.path {
    case "/hello":
      try await exchange.respond(HTTPResponse(text: "hello"))
    case "/statistics":
      try await exchange.respond(HTTPResponse(text: statistics.text))
    case "/advance":
      time.advance(by: .milliseconds(250))
      try await exchange.respond(HTTPResponse(text: "advanced"))
    case "/metrics":
      var page = ByteBuffer()
      metrics.render(into: &page)
      try await exchange.respond(HTTPResponse(body: .bytes(page)))
    case "/inflate":
      let body = try await exchange.decodedBody(limit: Self.bodyBytesMaximum)
      try await exchange.respond(HTTPResponse(text: "\(body.count)"))
    case "/endless":
      try await exchange.start(HTTPResponseHead())
      let piece = ByteBuffer(repeatElement(0x61, count: 16 << 10))
      while true { try await exchange.write(piece) }
    case "/socket":
      let handshake = ServerHandshake()
      try await exchange.upgradeToWebSocket(handshake) { connection throws(WebSocketError) in
        while let message = try await connection.next() { try await connection.send(message) }
      }
    default:
      throw .notFound()
    }
  }
}
