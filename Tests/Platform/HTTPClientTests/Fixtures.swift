import Core
import HTTP
import HTTPServer
import Observability
import Runtime
import TLS
import TestKit
import Testing

@testable import HTTPClient

/// Runs `body` with our server.
func withServer<Result: Sendable>(
  _ handler: some HTTPHandler, on group: EventLoopGroup, time: any TimeSource = SystemTime(),
  configure: (inout HTTPServer.Configuration) -> Void = { _ in },
  _ body: (HTTPServer) async throws -> Result
) async throws -> Result {
  var configuration = HTTPServer.Configuration(name: "test", address: .ip(.loopbackV4, port: 0))
  configuration.limits.bodyBytesMaximum = 64 << 20
  // Long timeouts, since other tests may keep the machine busy.
  configuration.timeouts.body = .seconds(120)
  configuration.timeouts.response = .seconds(120)
  configure(&configuration)
  let logs = try LoggingPipeline(sink: MemorySink(), levels: try LogLevels(parsing: "warning"))
  let server = try HTTPServer(
    configuration, on: group, time: time, metrics: MetricRegistry(), logger: logs.logger("http"),
    handler: handler)
  do {
    let result = try await body(server)
    await server.drain(within: .zero)
    return result
  } catch {
    await server.drain(within: .zero)
    throw error
  }
}

/// Runs `body` with our server on a loop of its own.
func withServerOnOwnLoop<Result: Sendable>(
  _ handler: some HTTPHandler,
  configure: @Sendable @escaping (inout HTTPServer.Configuration) -> Void = { _ in },
  _ body: @escaping @Sendable (HTTPServer) async throws -> Result
) async throws -> Result {
  try await withLoops { group in try await withServer(handler, on: group, configure: configure, body) }
}

/// Responds by a closure.
struct ClosureHandler: HTTPHandler {
  let body: @Sendable (inout Exchange) async throws(HTTPError) -> Void

  init(_ body: @escaping @Sendable (inout Exchange) async throws(HTTPError) -> Void) { self.body = body }

  func respond(to exchange: inout Exchange) async throws(HTTPError) { try await body(&exchange) }
}

/// Builds HTTP/2 frames.
enum Frame {
  static let ack: UInt8 = 1
  static let endStream: UInt8 = 1
  static let endHeaders: UInt8 = 4

  static func make(_ kind: UInt8, _ flags: UInt8 = 0, _ stream: UInt32 = 0, _ payload: [UInt8] = [])
    -> [UInt8]
  {
    let count = payload.count
    return [UInt8(count >> 16), UInt8(count >> 8 & 255), UInt8(count & 255), kind, flags]
      + bytes(stream) + payload
  }

  static func bytes(_ value: UInt32) -> [UInt8] {
    [UInt8(value >> 24), UInt8(value >> 16 & 255), UInt8(value >> 8 & 255), UInt8(value & 255)]
  }

  static func data(_ stream: UInt32, _ text: String, ends: Bool = false) -> [UInt8] {
    make(0, ends ? endStream : 0, stream, Array(text.utf8))
  }

  /// HEADERS with entries of HPACK's static table: `:status: 200` is 0x88, 404 is 0x8d.
  static func head(_ stream: UInt32, _ block: [UInt8] = [0x88], ends: Bool = false) -> [UInt8] {
    make(1, endHeaders | (ends ? endStream : 0), stream, block)
  }

  /// A literal field.
  static func field(_ name: String, _ value: String) -> [UInt8] {
    [0, UInt8(name.utf8.count)] + Array(name.utf8) + [UInt8(value.utf8.count)] + Array(value.utf8)
  }

  static func reset(_ stream: UInt32, _ code: UInt32) -> [UInt8] { make(3, 0, stream, bytes(code)) }

  static func settings(_ pairs: [(UInt16, UInt32)] = []) -> [UInt8] {
    make(4, 0, 0, pairs.flatMap { [UInt8($0.0 >> 8), UInt8($0.0 & 255)] + bytes($0.1) })
  }

  static func goAway(_ last: UInt32, _ code: UInt32 = 0) -> [UInt8] {
    make(7, 0, 0, bytes(last) + bytes(code))
  }
}

/// A scripted server's end of an HTTP/2 connection. Used by one task, on its loop.
struct RawPeer: ~Copyable {
  var connection: Connection
  /// The received frames: kind, flags, stream, payload.
  private(set) var frames: [(kind: UInt8, flags: UInt8, stream: UInt32, payload: [UInt8])] = []
  private var hasReceivedPreface = false

  init(_ connection: consuming Connection) { self.connection = connection }

  mutating func send(_ bytes: [UInt8]) async throws(NetworkError) {
    connection.output.append(contentsOf: bytes)
    try await connection.flush()
  }

  /// Waits for a frame of `kind` that `isWanted`. Returns false when the connection ended first.
  mutating func receive(
    _ kind: UInt8, where isWanted: (UInt8, UInt32, [UInt8]) -> Bool = { _, _, _ in true }
  ) async throws(NetworkError) -> Bool {
    while true {
      parse()
      if frames.contains(where: { $0.kind == kind && isWanted($0.flags, $0.stream, $0.payload) }) {
        return true
      }
      if try await connection.receive() == 0 { return false }
    }
  }

  /// Clears the received frames.
  mutating func clearFrames() { frames = [] }

  private mutating func parse() {
    if !hasReceivedPreface {
      guard connection.input.count >= 24 else { return }
      connection.input.consume(24)
      hasReceivedPreface = true
    }
    while connection.input.count >= 9 {
      let head = Array(connection.input.slice(from: 0, count: 9))
      let count = Int(head[0]) << 16 | Int(head[1]) << 8 | Int(head[2])
      guard connection.input.count >= 9 + count else { return }
      let payload = Array(connection.input.slice(from: 9, count: count))
      connection.input.consume(9 + count)
      let stream = head[5...].reduce(0) { $0 << 8 | UInt32($1) }
      frames.append((head[3], head[4], stream, payload))
    }
  }
}

/// Runs `client` against one connection that `peer` serves, both on one loop.
func withRawPeer<Result: Sendable>(
  time: any TimeSource = SystemTime(),
  _ peer: @escaping @Sendable (inout RawPeer) async throws(NetworkError) -> Void,
  client: @escaping @Sendable (EventLoop, SocketAddress) async throws -> Result
) async throws -> Result {
  try await withLoops(time: time) { group in
    let loop = group.next()
    return try await loop.run { () async throws in
      let socket = try ListeningSocket(.ip(.loopbackV4, port: 0))
      let address = socket.address
      loop.spawn {
        do throws(NetworkError) {
          let listener = try Listener(socket, on: loop)
          var raw = RawPeer(try await listener.accept())
          try await peer(&raw)
        } catch {
          // The client's side of the test reports the error.
          return
        }
      }
      return try await client(loop, address)
    }
  }
}

/// Runs `body` with an HTTP/2 client connection to `address`; on a loop.
func withHTTP2Connection<Result>(
  to address: SocketAddress, on loop: EventLoop, limits: HTTP2Limits = HTTP2Limits(),
  options: HTTP2ClientOptions = HTTP2ClientOptions(),
  _ body: (HTTP2ClientConnection) async throws -> Result
) async throws -> Result {
  let connection = try HTTP2ClientConnection(loop: loop, limits: limits, options: options)
  let transport = Transport(try await loop.connect(to: address))
  let box = TransportBox(transport)
  let running = loop.spawn { await connection.run(box.take()) }
  do {
    let result = try await body(connection)
    connection.abort()
    await running.value
    return result
  } catch {
    connection.abort()
    await running.value
    throw error
  }
}

/// Moves a noncopyable transport into a task.
///
/// `@unchecked Sendable`: made and taken on one loop.
final class TransportBox: @unchecked Sendable {
  private var transport: Transport?

  init(_ transport: consuming Transport) { self.transport = consume transport }

  func take() -> Transport {
    guard let taken = transport.take() else { preconditionFailure("a transport is taken once") }
    return taken
  }
}

extension EventLoop {
  /// A deadline that no test reaches.
  var later: MonotonicInstant { deadline(in: .seconds(30)) }
}

/// The error that `body` throws.
func thrown(_ body: () async throws(HTTPClientError) -> Void) async -> HTTPClientError? {
  do throws(HTTPClientError) {
    try await body()
    return nil
  } catch {
    return error
  }
}

/// Expects an error of a kind.
func expectCase(
  _ isExpected: (HTTPClientError?) -> Bool, _ error: HTTPClientError?,
  sourceLocation: SourceLocation = #_sourceLocation
) {
  #expect(isExpected(error), "\(String(describing: error))", sourceLocation: sourceLocation)
}
