import Foundation
import IdleClients
import TestKit
import Testing

/// A server process under attack. Attacks block their thread, which tasks must not do.
final class DoSTargetServer: Sendable {
  private let process: IdleClientsProcess
  let port: UInt16

  private init(_ settings: [String]) throws {
    process = try IdleClientsProcess(BuiltProgram.url("dos-probe").path, ["serve"] + settings)
    port = UInt16(try process.number())
  }

  /// Runs `body` on a new thread with a server of these settings, and ends the server afterwards.
  static func with<Result: Sendable>(
    _ settings: [String] = [], _ body: @escaping @Sendable (DoSTargetServer) throws -> Result
  ) async throws -> Result {
    try await blocking {
      let server = try DoSTargetServer(settings)
      defer { server.process.end() }
      return try body(server)
    }
  }

  /// Idle clients in a process of their own.
  func idleClients(_ count: Int, _ manner: IdleClientProtocol, authority: String? = nil) throws
    -> IdleClientsProcess
  {
    try IdleClientsProcess(
      BuiltProgram.url("dos-probe").path,
      ["idle", "\(count)", "\(port)", manner.rawValue] + (authority.map { [$0] } ?? []))
  }

  /// The server's resident memory.
  func residentBytes() throws -> Int { try process.residentBytes() }

  /// False under sanitizers, whose own memory distorts the measurement.
  static let isMemoryMeasurable = dlsym(nil, "__asan_init") == nil && dlsym(nil, "__tsan_init") == nil

  /// Fails when the server's memory has grown by more than `bytes` since it was `before`.
  func expectGrowth(
    since before: Int, atMost bytes: Int, sourceLocation: SourceLocation = #_sourceLocation
  ) throws {
    guard Self.isMemoryMeasurable else { return }
    let growth = try residentBytes() - before
    #expect(growth <= bytes, sourceLocation: sourceLocation)
  }

  // MARK: Legitimate clients

  /// Sends a normal request and expects a response.
  func expectService(sourceLocation: SourceLocation = #_sourceLocation) throws {
    let client = try BlockingClient(port)
    let response = try client.sendRequest("GET /hello HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
    #expect(response.hasPrefix("HTTP/1.1 200 "), sourceLocation: sourceLocation)
    #expect(response.hasSuffix("\r\n\r\nhello"), sourceLocation: sourceLocation)
  }

  /// The numbers of open connections, this one included, and of refused ones.
  func statistics() throws -> (open: Int, refused: Int) {
    let response = try BlockingClient(port).sendRequest(
      "GET /statistics HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
    let numbers = response.split(separator: "\r\n").last?.split { $0 == " " || $0 == "\n" }.compactMap {
      Int($0)
    }
    let found = try #require(numbers)
    try #require(found.count == 2)
    return (found[0], found[1])
  }

  /// Advances the clock of a server with the setting `timeout` by a quarter of a second. It stands still otherwise.
  func advanceClock() throws {
    let response = try BlockingClient(port).sendRequest(
      "GET /advance HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
    try #require(response.hasSuffix("advanced"))
  }

  /// The server's metrics.
  func metrics() throws -> String {
    try BlockingClient(port).sendRequest("GET /metrics HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n")
  }

  /// Waits until no other connection is open.
  func waitUntilOthersClosed() throws {
    try blockUntil { try statistics().open <= 1 }
  }

  /// Advances the clock until the server has closed all other connections.
  func waitUntilOthersTimedOut() throws {
    try blockUntil {
      try advanceClock()
      return try statistics().open <= 1
    }
  }
}

/// A blocking client that may send any bytes, half-close its connection, or not read. It closes on deinit.
final class BlockingClient {
  /// Longer than any operation takes.
  private static let timeoutSeconds = Patience.seconds

  let descriptor: Int32

  /// Connects from 127.0.0.`host`.
  init(_ port: UInt16, from host: UInt8 = 1) throws {
    descriptor = try IdleClients.connect(port, from: host)
    var timeout = timeval(tv_sec: Self.timeoutSeconds, tv_usec: 0)
    for option in [SO_RCVTIMEO, SO_SNDTIMEO] {
      setsockopt(descriptor, SOL_SOCKET, option, &timeout, socklen_t(MemoryLayout<timeval>.size))
    }
  }

  deinit { close(descriptor) }

  /// Sends `bytes` until the server stops reading.
  ///
  /// - Returns: true if all of it was sent.
  @discardableResult func send(_ bytes: [UInt8]) -> Bool {
    var sent = 0
    while sent < bytes.count {
      let count = bytes.withUnsafeBytes { all in
        let rest = UnsafeRawBufferPointer(rebasing: all[sent...])
        return Glibc.send(descriptor, rest.baseAddress, rest.count, Int32(MSG_NOSIGNAL))
      }
      if count < 0 { return false }
      sent += count
    }
    return true
  }

  @discardableResult func send(_ text: String) -> Bool { send(Array(text.utf8)) }

  /// Closes the sending direction.
  func finishWriting() { shutdown(descriptor, Int32(SHUT_WR)) }

  /// Receives the next bytes; empty at the end, or after a reset.
  func receive() throws -> [UInt8] {
    var result = 0
    var code = Int32(0)
    let piece = [UInt8](unsafeUninitializedCapacity: 64 << 10) { buffer, count in
      result = recv(descriptor, buffer.baseAddress, buffer.count, 0)
      code = errno
      count = max(0, result)
    }
    if result < 0 && code == EAGAIN { throw IdleClientsError("the server neither responds nor closes") }
    return piece
  }

  /// Receives until the end.
  func receiveToEnd() throws -> [UInt8] {
    var all: [UInt8] = []
    while case let piece = try receive(), !piece.isEmpty { all += piece }
    return all
  }

  /// Receives available bytes without waiting; nil when the server has closed.
  func receiveAvailable() -> [UInt8]? {
    var result = 0
    var code = Int32(0)
    let piece = [UInt8](unsafeUninitializedCapacity: 64 << 10) { buffer, count in
      result = recv(descriptor, buffer.baseAddress, buffer.count, Int32(MSG_DONTWAIT))
      code = errno
      count = max(0, result)
    }
    if result > 0 { return piece }
    return result < 0 && code == EAGAIN ? [] : nil
  }

  /// Sends `text` and receives until the end.
  func sendRequest(_ text: String) throws -> String {
    send(text)
    return String(decoding: try receiveToEnd(), as: UTF8.self)
  }
}

/// Builds HTTP/2 frames byte by byte, since a real client would refuse to send these.
enum Frames {
  static let preface = Array("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".utf8)

  enum Kind: UInt8 {
    case data, headers, priority, reset, settings, pushPromise, ping, goAway, windowUpdate, continuation
  }

  static let endStream: UInt8 = 0x1
  static let endHeaders: UInt8 = 0x4

  static func frame(_ kind: Kind, _ flags: UInt8 = 0, on stream: UInt32, _ payload: [UInt8] = []) -> [UInt8] {
    let length = payload.count
    return [UInt8(length >> 16 & 255), UInt8(length >> 8 & 255), UInt8(length & 255), kind.rawValue, flags]
      + number(stream) + payload
  }

  static func number(_ value: UInt32) -> [UInt8] {
    [UInt8(value >> 24), UInt8(value >> 16 & 255), UInt8(value >> 8 & 255), UInt8(value & 255)]
  }

  /// Fields as literals that are neither indexed nor compressed; none of them is longer than 126 bytes.
  static func literals(_ fields: [(String, String)]) -> [UInt8] {
    var bytes: [UInt8] = []
    for (name, value) in fields {
      bytes.append(0)
      for text in [name, value] {
        bytes.append(UInt8(text.utf8.count))
        bytes += Array(text.utf8)
      }
    }
    return bytes
  }

  static func get(_ path: String) -> [(String, String)] {
    [(":method", "GET"), (":scheme", "http"), (":authority", "a"), (":path", path)]
  }

  static func call(_ method: String) -> [(String, String)] {
    [
      (":method", "POST"), (":scheme", "http"), (":authority", "a"),
      (":path", "/varve.testing.v1.Echo/\(method)"), ("content-type", "application/grpc+proto"),
      ("te", "trailers"),
    ]
  }

  /// HEADERS with a whole section.
  static func headers(
    _ stream: UInt32, _ fields: [(String, String)], flags: UInt8 = endHeaders | endStream
  ) -> [UInt8] {
    frame(.headers, flags, on: stream, literals(fields))
  }

  /// The kinds, streams and error codes of the frames in `bytes`, which begin with a frame.
  static func read(_ bytes: [UInt8]) -> [(kind: Kind?, stream: UInt32, payload: [UInt8])] {
    var frames: [(kind: Kind?, stream: UInt32, payload: [UInt8])] = []
    var index: Int = 0
    while index + 9 <= bytes.count {
      let length = Int(bytes[index]) << 16 | Int(bytes[index + 1]) << 8 | Int(bytes[index + 2])
      guard index + 9 + length <= bytes.count else { break }
      let stream = bytes[index + 5..<index + 9].reduce(0) { $0 << 8 | UInt32($1) } & 0x7fff_ffff
      frames.append((Kind(rawValue: bytes[index + 3]), stream, Array(bytes[index + 9..<index + 9 + length])))
      index += 9 + length
    }
    return frames
  }

  /// The error code of the GOAWAY in `bytes`, if there is one.
  static func goAway(in bytes: [UInt8]) -> UInt32? {
    read(bytes).last { $0.kind == .goAway }?.payload[4..<8].reduce(0) { $0 << 8 | UInt32($1) }
  }
}

/// A self-signed certificate for localhost and its key, made by the openssl program. The files are removed on
/// deinit.
final class TestCertificate: Sendable {
  /// The certificate's file.
  let path: String
  /// The server settings that enable TLS.
  let settings: [String]
  nonisolated(unsafe) private let folder: TemporaryFolder

  init() throws {
    folder = try TemporaryFolder()
    let keyPath = folder.path("key")
    path = folder.path("certificate")
    _ = try InteropProgram.run(
      "openssl",
      [
        "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "2",
        "-subj", "/CN=localhost", "-addext", "subjectAltName=DNS:localhost,IP:127.0.0.1", "-keyout", keyPath,
        "-out", path,
      ])
    settings = ["certificate=\(path)", "key=\(keyPath)"]
  }
}
