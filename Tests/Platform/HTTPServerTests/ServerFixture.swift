import Core
import Foundation
import Glibc
import HTTP
import HTTPServer
import Observability
import Runtime
import TestKit
import Testing

/// A server with its loop group, metrics and log.
struct ServerFixture: Sendable {
  let server: HTTPServer
  let group: EventLoopGroup
  let metrics: MetricRegistry
  let sink: MemorySink
  let logs: LoggingPipeline

  /// Runs `body` with a server that responds by `handler`, and shuts it down afterwards.
  static func with<Result: Sendable>(
    _ handler: some HTTPHandler = TestHandler(), time: any TimeSource = SystemTime(),
    configure: (inout HTTPServer.Configuration) -> Void = { _ in },
    _ body: (ServerFixture) async throws -> Result
  ) async throws -> Result {
    var loops = EventLoopGroup.Configuration(loops: 1)
    loops.poolThreads = 2
    loops.name = "http-test"
    loops.time = time
    let group = try EventLoopGroup(loops)
    let sink = MemorySink()
    let logs = try LoggingPipeline(sink: sink, levels: try LogLevels(parsing: "debug"))
    let metrics = MetricRegistry()
    var configuration = HTTPServer.Configuration(name: "test", address: .ip(.loopbackV4, port: 0))
    configure(&configuration)
    do {
      let server = try HTTPServer(
        configuration, on: group, time: time, metrics: metrics, logger: logs.logger("http"), handler: handler)
      let fixture = ServerFixture(server: server, group: group, metrics: metrics, sink: sink, logs: logs)
      let result = try await body(fixture)
      await server.drain(within: Duration.zero)
      await group.shutdown()
      return result
    } catch {
      await group.shutdown()
      throw error
    }
  }

  /// Runs `body` with a newly connected client, on a loop.
  func connect<Result: Sendable>(
    _ body: @escaping @Sendable (inout TestClient) async throws -> Result
  ) async throws -> Result {
    let address = server.address
    let loop = group.next()
    return try await loop.run { () async throws in
      var client = TestClient(try await loop.connect(to: address))
      return try await body(&client)
    }
  }

  /// Sends `text` on a new connection and returns all that is received until the server closes.
  func send(_ text: String) async throws -> String {
    try await connect { client in
      try await client.send(text)
      return try await client.receiveToEnd()
    }
  }

  /// The lines of the log, including those that the server writes after a response.
  func logLines() async throws -> [String] {
    try await settle(group.loops)
    let isFlushed = try await blocking { [logs] in logs.flush(within: Duration.seconds(Patience.seconds)) }
    #expect(isFlushed)
    return sink.lines
  }

  /// The metrics in Prometheus's format.
  var scrape: String {
    var buffer = ByteBuffer()
    metrics.render(into: &buffer)
    return String(validating: buffer) ?? ""
  }
}

/// A client that sends and receives text.
struct TestClient: ~Copyable {
  var connection: Connection

  init(_ connection: consuming Connection) {
    self.connection = connection
    self.connection.reader.inputBytesMaximum = .max
  }

  mutating func send(_ text: String) async throws {
    connection.output.append(text)
    try await connection.flush()
  }

  /// Receives until `text` has come; returns everything up to its end.
  mutating func receive(through text: String) async throws -> String {
    while true {
      let all = connection.input.withReadableBytes { String(decoding: $0, as: UTF8.self) }
      if let range = all.range(of: text) {
        let taken = String(all[..<range.upperBound])
        connection.input.consume(taken.utf8.count)
        return taken
      }
      try #require(try await connection.receive() > 0, "closed before \(text) came, after \(all)")
    }
  }

  /// Receives until the server closes.
  mutating func receiveToEnd() async throws -> String {
    String(decoding: try await receiveAllBytes(), as: UTF8.self)
  }

  /// Receives until the server closes, for responses that are no text.
  mutating func receiveAllBytes() async throws -> [UInt8] {
    do throws(NetworkError) {
      while try await connection.receive() > 0 {}
    } catch {
      // A reset ends the input as well.
      guard error == .closed else { throw error }
    }
    defer { connection.input.clear() }
    return connection.input.withReadableBytes { Array($0) }
  }
}

extension String {
  /// The first occurrence of `other`.
  func range(of other: String) -> Range<Index>? {
    let mine = Array(utf8)
    let theirs = Array(other.utf8)
    guard mine.count >= theirs.count else { return nil }
    for start in 0...(mine.count - theirs.count)
    where mine[start..<start + theirs.count].elementsEqual(theirs) {
      return utf8.index(startIndex, offsetBy: start)..<utf8.index(startIndex, offsetBy: start + theirs.count)
    }
    return nil
  }

  /// The responses without the fields that differ from run to run: Date and X-Request-Id.
  var stable: String {
    split(separator: "\r\n", omittingEmptySubsequences: false)
      .filter { !$0.hasPrefix("Date: ") && !$0.hasPrefix("X-Request-Id: ") }
      .joined(separator: "\r\n")
  }

  /// The status of each response.
  var statuses: [Int] {
    split(separator: "HTTP/1.1 ").compactMap { Int($0.prefix(3)) }
  }
}

/// An open, unnamed file of `bytes`, extended to `length`.
final class UnnamedFile: Sendable {
  let descriptor: Int32

  init(_ bytes: [UInt8], length: Int? = nil) throws {
    var name = Array("/tmp/varve-http-XXXXXX\0".utf8CString)
    descriptor = mkstemp(&name)
    try #require(descriptor >= 0)
    unlink(name)
    let written = bytes.withUnsafeBytes { write(descriptor, $0.baseAddress, $0.count) }
    try #require(written == bytes.count)
    if let length { try #require(ftruncate(descriptor, length) == 0) }
  }

  deinit { close(descriptor) }
}
