import Core
import Crypto
import Foundation
import HTTP
import HTTPServer
import Observability
import Runtime
import Sync
import SyncProtocol
import TestKit
import TokenTestKit
import WebSocket

/// A running `varve serve`, with an identity provider that it trusts, and the event loop of its clients.
final class ServedNode {
  private struct Publisher: HTTPHandler {
    let document: LockedValue<String>
    func respond(to exchange: inout Exchange) async throws(HTTPError) {
      let text = document.withLock { $0 }
      try await exchange.respond(HTTPResponse(contentType: "application/json", body: ByteBuffer(text)))
    }
  }

  let folder: TemporaryFolder
  let endpoint: NodeEndpoint
  private let group: EventLoopGroup
  private let provider: HTTPServer
  private let process: Subprocess

  var pid: Int32 { process.pid }
  /// The path of the sync projection's database.
  var tables: String {
    get throws {
      let directory = folder.url("data/projections/sync")
      let files = try FileManager.default.contentsOfDirectory(atPath: directory.path)
      guard let file = files.first(where: { $0.hasSuffix(".sqlite") && $0.contains("-v") }) else {
        throw BenchmarkFailure("no database in \(directory.path)")
      }
      return directory.appendingPathComponent(file).path
    }
  }

  init(_ program: String) throws {
    folder = try TemporaryFolder()
    group = try EventLoopGroup(EventLoopGroup.Configuration(loops: 1))
    let document = LockedValue("")
    provider = try HTTPServer(
      HTTPServer.Configuration(name: "issuer", address: .ip(.loopbackV4, port: 0)), on: group,
      time: SystemTime(),
      metrics: MetricRegistry(), logger: .disabled, handler: Publisher(document: document))
    let issuer = try Issuer("http://127.0.0.1:\(provider.address.port ?? 0)")
    let text = issuer.document()
    document.withLock { $0 = text }
    process = try Subprocess(
      program,
      [
        "serve", "--data", folder.path("data"), "--quiet", "--set", "admin.listen=127.0.0.1:0", "--set",
        "sync.http.listen=127.0.0.1:0", "--set", "sync.issuers=\(issuer.url)",
      ], input: .null, output: .descriptor(1), errors: .pipe)
    var output = ""
    while !output.contains("node ready") {
      guard let line = try process.nextLine() else {
        throw BenchmarkFailure("the node did not start: \(output)")
      }
      output += line + "\n"
    }
    guard
      let port = output.firstMatch(of: /module=sync msg=listening address=127\.0\.0\.1:(\d+)/).flatMap({
        UInt16($0.1)
      })
    else { throw BenchmarkFailure("the node logged no listening address: \(output)") }
    endpoint = NodeEndpoint(issuer: issuer, port: port, loop: group.loops[0])
  }

  func end() async {
    process.kill(SIGTERM)
    await provider.drain(within: .zero)
    await group.shutdown()
  }
}

/// Client access to the node.
struct NodeEndpoint: Sendable {
  let issuer: Issuer
  let port: UInt16
  let loop: EventLoop

  /// The personal space of a user.
  func space(of user: String) -> SpaceID {
    SpaceNamespace.betterbase.personalSpace(issuer: issuer.url, user: user, client: "client-abc")
  }

  /// Runs `body` with a connection of the user.
  func connect(
    as user: String, _ body: @escaping WebSocketConnection.Handler
  ) async throws {
    let space = space(of: user).description
    let token = try issuer.token(subject: .string(user), expires: 4_102_444_800, space: .string(space))
    var request = ClientHandshake.Request(authority: "127.0.0.1:\(port)", target: "/api/v1/ws")
    request.subprotocols = Frame.subprotocols
    var configuration = WebSocketConfiguration()
    configuration.limits.frameBytesMaximum = SyncLimits.frameBytesMaximum
    configuration.limits.messageBytesMaximum = SyncLimits.frameBytesMaximum
    try await loop.run { [request, configuration] in
      _ = try await WebSocketClient.connect(
        toHost: "127.0.0.1", port: port, request, on: loop, configuration: configuration
      ) { connection throws(WebSocketError) in
        try await connection.send(.binary(.notification(AuthenticationNotification { $0.token = token })))
        try await body(&connection)
      }
    }
  }
}

extension WebSocketConnection {
  /// Sends a call and waits for the response.
  ///
  /// - Returns: the number of bytes received.
  nonisolated(nonsending) mutating func call(_ call: some SyncCall) async throws(WebSocketError) -> Int {
    try await send(.binary(.request(id: "1", call)))
    var bytes = 0
    while let message = try await next() {
      bytes += message.payload.count
      // Chunks are not decoded, because only the server is measured.
      if Self.isResponse(message.payload) { break }
    }
    return bytes
  }

  /// The first member of a frame's map is its type.
  private static func isResponse(_ frame: ByteBuffer) -> Bool {
    frame.count > 6 && frame[0] & 0xe0 == 0xa0 && frame[6] == 1
  }
}

struct BenchmarkFailure: Error, CustomStringConvertible {
  let description: String
  init(_ description: String) { self.description = description }
}
