import Core
import Crypto
import HTTP
import HTTPServer
import Identity
import Observability
import Runtime
import Sync
import SyncGateway
import SyncProtocol
import TestKit
import Testing
import WebSocket

/// A sync server with a manual clock. Clients use the system clock.
struct RealtimeFixture: Sendable {
  static let peer = PeerDomain(canonicalizing: "peer.example.com")

  let issuer: UserTokenIssuer
  let time: ManualTime
  let hub: ConnectionHub
  let calls: FakeSpaces
  let server: HTTPServer
  let metrics: MetricRegistry
  /// The loops of the server.
  let loops: [EventLoop]
  /// The loop of the clients.
  let loop: EventLoop

  /// Runs `body` with a server, and shuts it down.
  static func withServer(
    loops: Int = 2, _ change: (inout ConnectionHub.Configuration) -> Void = { _ in },
    _ body: (RealtimeFixture) async throws -> Void
  ) async throws {
    let time = ManualTime()
    var server = EventLoopGroup.Configuration(loops: loops)
    server.poolThreads = 1
    server.name = "server"
    server.time = time
    var clients = EventLoopGroup.Configuration(loops: 1)
    clients.poolThreads = 1
    clients.name = "client"
    let groups = (server: try EventLoopGroup(server), clients: try EventLoopGroup(clients))
    var configuration = ConnectionHub.Configuration()
    change(&configuration)
    let metrics = MetricRegistry()
    let issuer = try UserTokenIssuer()
    let hub = ConnectionHub(configuration, on: groups.server, metrics: metrics, logger: .disabled)
    let calls = FakeSpaces(issuer, hub, time: time)
    let listening = try HTTPServer(
      HTTPServer.Configuration(name: "sync", address: .ip(.loopbackV4, port: 0)), on: groups.server,
      time: time,
      metrics: metrics, logger: .disabled, handler: Router(hub: hub, calls: calls))
    let fixture = RealtimeFixture(
      issuer: issuer, time: time, hub: hub, calls: calls, server: listening, metrics: metrics,
      loops: groups.server.loops, loop: groups.clients.loops[0])
    let outcome: Result<Void, any Error>
    do { outcome = .success(try await body(fixture)) } catch { outcome = .failure(error) }
    for gate in [calls.callLatch, calls.authenticationLatch] { gate.open() }
    await groups.clients.shutdown()
    await groups.server.shutdown()
    try outcome.get()
  }

  /// Connects without a token.
  ///
  /// - Parameter gate: after the first frame the client stops reading until this is opened.
  func connect(_ path: String = "/api/v1/ws", reading gate: Latch? = nil) async throws -> Client {
    try await Client.connect(to: server.address, path, on: loop, reading: gate)
  }

  /// Connects a user with a token and subscriptions.
  func connect(user: String, _ spaces: [SpaceID] = [], reading gate: Latch? = nil) async throws -> Client {
    let client = try await connect(reading: gate)
    let token = try issuer.token(for: user)
    try await client.send(.notification(AuthenticationNotification { $0.token = token }))
    _ = try await client.call(.subscribing(to: spaces))
    return client
  }

  /// Advances the server's clock, and returns when the server and the clients have reacted.
  func advance(by duration: Duration) async throws {
    try await time.advance(by: duration, settling: loops + [loop])
  }

  /// The status of a silent client's connection, which must be closed after exactly this time.
  func closeStatus(of client: Client, after duration: Duration) async throws -> WebSocketCloseStatus {
    try await advance(by: duration - .milliseconds(1))
    #expect(client.socket.isOpen, "closed before \(duration)")
    try await advance(by: .milliseconds(1))
    try await waitUntil { client.hasEnded }
    return try await client.ended()
  }

  /// Advances the clock by seconds, with a call in each, until the server has closed the connection.
  func closeStatus(ofActive client: Client) async throws -> (status: WebSocketCloseStatus, seconds: Int) {
    var seconds = 0
    while client.socket.isOpen && !client.hasEnded {
      try Task.checkCancellation()
      time.advance(by: .seconds(1))
      seconds += 1
      try await settle(loops)
      // The call ends with its response or with the close frame, so the clock cannot run ahead of the client.
      _ = try? await client.call(PullCall())
    }
    return (try await client.ended(), seconds)
  }

  /// The value of the metric whose line begins with `line`.
  func metric(_ line: String) -> Int {
    var text = ByteBuffer()
    metrics.render(into: &text)
    let lines = String(decoding: Array(text), as: UTF8.self).split(separator: "\n")
    return lines.first { $0.hasPrefix(line + " ") }.flatMap { Int($0.dropFirst(line.count + 1)) } ?? 0
  }
}

/// Routes requests to client and peer connections.
private struct Router: HTTPHandler {
  let hub: ConnectionHub
  let calls: FakeSpaces

  func respond(to exchange: inout Exchange) async throws(HTTPError) {
    guard exchange.request.path == "/api/v1/federation/ws", let peer = RealtimeFixture.peer else {
      return try await hub.serveClient(&exchange, calls)
    }
    try await hub.servePeer(&exchange, peer, calls)
  }
}

extension SyncCall where Self == SubscribeCall {
  /// A subscription to spaces.
  static func subscribing(to spaces: [SpaceID], presence: Bool? = nil) -> SubscribeCall {
    SubscribeCall { call in
      call.spaces = spaces.map { space in
        SubscribeCall.Space {
          $0.id = space.description
          $0.presence = presence
        }
      }
    }
  }
}

/// An identity provider with one key, and a policy that trusts it.
struct UserTokenIssuer {
  private static let url = "https://accounts.example.com"
  private let key: P256.PrivateKey
  private let policy = AccessPolicy(issuers: [TrustedIssuer(url: url)], personalSpaces: .claim)

  init() throws { key = try P256.PrivateKey() }

  /// A token of a user; the mailbox has the user's name by default.
  func token(
    for user: String, mailbox: String? = nil, scope: String = "sync", expires: Int64 = 4_102_444_800
  ) throws -> String {
    let payload =
      #"{"iss":"\#(Self.url)","sub":"\#(user)","client_id":"app","exp":\#(expires),"scope":"\#(scope)","#
      + #""mailbox_id":"\#(mailbox ?? user)"}"#
    let parts = [#"{"alg":"ES256","typ":"JWT","kid":"key-1"}"#, payload].map {
      Base64.url.encode(ByteBuffer($0).readable)
    }
    let text = parts.joined(separator: ".")
    let signature = try key.sign(ByteBuffer(text).readable)
    return text + "." + signature.raw.withBytes { Base64.url.encode($0) }
  }

  /// The identity in a token.
  func identity(of token: String, now: Int64) throws(AccessTokenError) -> Identity {
    try policy.identity(in: AccessToken(parsing: token), key: .p256(key.publicKey), now: now)
  }
}

extension ByteBuffer {
  /// A buffer of `count` bytes.
  static func filled(_ count: Int) -> ByteBuffer {
    var buffer = ByteBuffer()
    buffer.append(repeating: 7, count: count)
    return buffer
  }
}
