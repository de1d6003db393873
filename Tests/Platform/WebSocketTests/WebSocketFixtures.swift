import Core
import Glibc
import HTTPServer
import Runtime
import TLS
import TestKit

@testable import WebSocket
@testable import websocket_probe

/// Values that the tasks of a test report, and for which the test waits.
final class ValueCollector<Value: Sendable>: Sendable {
  private let content = LockedValue<[Value]>([])

  func put(_ value: Value) { content.withLock { $0.append(value) } }
  var all: [Value] { content.withLock { $0 } }
  var count: Int { content.withLock { $0.count } }

  /// Returns once `count` values are there.
  func wait(for count: Int) async throws -> [Value] {
    try await waitUntil { self.count >= count }
    return all
  }
}

/// A client that can send invalid frames.
struct RawPeer: ~Copyable {
  var connection: Connection
  private var decoder: MessageDecoder
  private var encoder = FrameEncoder(role: .client)

  /// Connects and upgrades.
  init(to address: SocketAddress, on loop: EventLoop) async throws {
    var connection = try await loop.connect(to: address)
    let handshake = ClientHandshake(ClientHandshake.Request(authority: "test"))
    handshake.write(to: &connection.output)
    try await connection.flush()
    var searched = 0
    var response: UpgradeResponse?
    while response == nil {
      response = try UpgradeResponse.take(from: &connection.input, searched: &searched)
      if response == nil, try await connection.receive() == 0 { throw NetworkError.closed }
    }
    let found = response!
    _ = try handshake.conclude(status: found.status, values: found.values)
    decoder = MessageDecoder(from: .server, limits: WebSocketLimits())
    self.connection = connection
  }

  mutating func send(_ opcode: Opcode, _ payload: [UInt8], isFinal: Bool = true) async throws {
    encoder.append(opcode, ByteBuffer(payload), isFinal: isFinal, to: &connection.output)
    try await connection.flush()
  }

  mutating func send(bytes: [UInt8]) async throws {
    connection.output.append(contentsOf: bytes)
    try await connection.flush()
  }

  /// The server's next event; nil at the connection's end.
  mutating func next() async throws -> WebSocketEvent? {
    while true {
      if let event = try decoder.next(from: &connection.input) { return event }
      if try await connection.receive() == 0 { return nil }
    }
  }

  /// Receives all events up to the end.
  mutating func rest() async throws -> [WebSocketEvent] {
    var events: [WebSocketEvent] = []
    while let event = try await next() { events.append(event) }
    return events
  }
}

/// Serves `handler` on `group`, and runs `body` on another of its loops with the address.
func withServer(
  loops: Int = 1, time: any TimeSource = SystemTime(),
  _ change: (inout UpgradeServer) -> Void = { _ in },
  handler: @escaping WebSocketConnection.Handler = UpgradeServer.echo,
  _ body:
    @escaping @Sendable (EventLoop, SocketAddress, HTTPServer, ValueCollector<WebSocketCloseStatus>)
    async throws ->
    Void
) async throws {
  try await withLoops(loops, time: time) { group in
    let closeStatuses = ValueCollector<WebSocketCloseStatus>()
    var server = UpgradeServer(handler: handler)
    server.onEnd = { closeStatuses.put($0) }
    change(&server)
    let listening = try server.listen(at: .ip(.loopbackV4, port: 0), on: group, time: time)
    let loop = group.next()
    try await loop.run { () async throws in
      try await body(loop, listening.address, listening, closeStatuses)
    }
    await listening.drain(within: .seconds(0))
  }
}

/// Connects our client.
func connect(
  to address: SocketAddress, on loop: EventLoop, tls: TLSClientContext? = nil,
  configuration: WebSocketConfiguration = WebSocketConfiguration(),
  _ change: (inout ClientHandshake.Request) -> Void = { _ in },
  _ handler: @escaping WebSocketConnection.Handler
) async throws(WebSocketError) -> WebSocketCloseStatus {
  var request = ClientHandshake.Request(authority: "test", target: "/")
  change(&request)
  return try await WebSocketClient.connect(
    toHost: "127.0.0.1", port: address.port ?? 0, request, on: loop, tls: tls,
    configuration: configuration, handler: handler)
}

/// A random source that repeats the same bytes, for the examples of the RFCs.
struct FixedKey: RandomSource {
  private let bytes: [UInt8]

  init(_ bytes: [UInt8]) { self.bytes = bytes }

  func next() -> UInt64 { 4 }

  func fill(_ target: UnsafeMutableRawBufferPointer) {
    for index in target.indices { target[index] = bytes[index % bytes.count] }
  }
}

extension ByteBuffer {
  /// Encodes `frames` as one end would send them.
  static func frames(
    from role: WebSocketRole, _ frames: [(opcode: Opcode, payload: [UInt8], isFinal: Bool)]
  ) -> ByteBuffer {
    var encoder = FrameEncoder(role: role)
    var buffer = ByteBuffer()
    for frame in frames {
      encoder.append(frame.opcode, ByteBuffer(frame.payload), isFinal: frame.isFinal, to: &buffer)
    }
    return buffer
  }
}

/// A self-signed certificate for localhost with TLS contexts of both ends, made by the openssl program. The
/// files are removed on deinit.
final class TestCertificate {
  private let folder: TemporaryFolder
  /// The files of the certificate and its key.
  let (path, keyPath): (String, String)
  let server: TLSServerContext
  /// Trusts only this certificate.
  let client: TLSClientContext

  init() throws {
    folder = try TemporaryFolder()
    path = folder.path("certificate")
    keyPath = folder.path("key")
    _ = try InteropProgram.run(
      "openssl",
      [
        "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2",
        "-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1", "-keyout", keyPath,
        "-out", path,
      ])
    server = try TLSServerContext(
      TLSServerConfiguration(identities: [TLSIdentity(certificateFile: path, keyFile: keyPath)]))
    client = try TLSClientContext(TLSClientConfiguration(trust: .authorities(file: path)))
  }
}
