import Core
import Foundation
import Glibc
import Runtime
import TLS
import TestKit

// Idle clients in a process of their own, so that the server's memory can be measured apart: each connects,
// sends one request, and stays connected. Parents control them by IdleClientsProcess.

/// An error of idle clients or of their process.
public struct IdleClientsError: Error, CustomStringConvertible {
  public let description: String
  public init(_ description: String) { self.description = description }
}

/// The protocol of idle clients.
public enum IdleClientProtocol: String, Sendable, CaseIterable {
  /// HTTP/1.1.
  case plain
  /// HTTP/1.1 over TLS.
  case tls
  /// HTTP/2 without TLS.
  case http2
}

/// Runs idle clients in this process.
public enum IdleClients {
  /// Descriptors reserved for other uses.
  private static let sparedDescriptors = 64
  /// Clients per source address, well under a server's limit.
  private static let clientsPerAddress = 2_500
  /// Concurrent TLS handshakes.
  private static let handshakesAtOnce = 16

  /// Raises the limit of open descriptors to its maximum.
  ///
  /// - Returns: the number of clients that fit.
  @discardableResult public static func raiseDescriptorLimit() throws -> Int {
    var limit = rlimit()
    let kind = __rlimit_resource_t(RLIMIT_NOFILE.rawValue)
    guard getrlimit(kind, &limit) == 0 else { throw IdleClientsError("getrlimit: errno \(errno)") }
    limit.rlim_cur = limit.rlim_max
    guard setrlimit(kind, &limit) == 0 else { throw IdleClientsError("setrlimit: errno \(errno)") }
    return Int(clamping: limit.rlim_cur) - sparedDescriptors
  }

  /// Connects `count` clients to a local port, or as many as possible, prints `held N`, and keeps them until
  /// standard input ends.
  ///
  /// - Parameters:
  ///   - path: the path of each client's request; the response has to end with `hello`.
  ///   - authority: the certificate to trust, for TLS.
  public static func hold(
    _ count: Int, port: UInt16, manner: IdleClientProtocol, path: String = "/hello", authority: String? = nil
  ) async throws {
    let possible = min(count, try raiseDescriptorLimit())
    switch manner {
    case .plain, .http2:
      let request = manner == .plain ? plainRequest(path) : http2Request(path)
      var held: [Int32] = []
      for number in 0..<possible {
        let descriptor = try connect(port, from: UInt8(1 + number / clientsPerAddress))
        held.append(descriptor)
        try sendRequest(request, on: descriptor)
      }
      stay(possible)
      for descriptor in held { close(descriptor) }
    case .tls:
      guard let authority else { throw IdleClientsError("TLS needs a certificate authority") }
      try await holdSecurely(possible, port: port, path, authority)
    }
  }

  private static func stay(_ count: Int) {
    print("held \(count)")
    fflush(nil)
    while readLine() != nil {}
  }

  // MARK: Without TLS

  private static func plainRequest(_ path: String) -> [UInt8] {
    Array("GET \(path) HTTP/1.1\r\nHost: local\r\n\r\n".utf8)
  }

  /// A preface, SETTINGS, and HEADERS of one stream that ends with them.
  private static func http2Request(_ path: String) -> [UInt8] {
    // GET and http by the static table; the path and the authority as literals that are not indexed.
    let fields: [UInt8] =
      [0x82, 0x86, 0x04, UInt8(path.utf8.count)] + Array(path.utf8) + [0x01, 5] + Array("local".utf8)
    return Array("PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".utf8) + [0, 0, 0, 4, 0, 0, 0, 0, 0]
      + [0, 0, UInt8(fields.count), 1, 5, 0, 0, 0, 1] + fields
  }

  /// A blocking connection from 127.0.0.`host`.
  public static func connect(_ port: UInt16, from host: UInt8) throws -> Int32 {
    let descriptor = socket(AF_INET, Int32(SOCK_STREAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
    guard descriptor >= 0 else { throw IdleClientsError("socket: errno \(errno)") }
    func fail(_ operation: String) -> IdleClientsError {
      defer { close(descriptor) }
      return IdleClientsError("\(operation): errno \(errno)")
    }
    // IP_BIND_ADDRESS_NO_PORT: the port is chosen when connecting, so that each address can use all ports.
    var isLate: Int32 = 1
    guard setsockopt(descriptor, Int32(IPPROTO_IP), 24, &isLate, 4) == 0 else { throw fail("setsockopt") }
    func with(_ host: UInt8, _ port: UInt16, _ call: (UnsafePointer<sockaddr>, socklen_t) -> Int32) -> Int32 {
      var address = sockaddr_in()
      address.sin_family = sa_family_t(AF_INET)
      address.sin_port = port.bigEndian
      address.sin_addr.s_addr = (0x7f00_0000 | UInt32(host)).bigEndian
      return withUnsafePointer(to: &address) {
        $0.withMemoryRebound(to: sockaddr.self, capacity: 1) {
          call($0, socklen_t(MemoryLayout<sockaddr_in>.size))
        }
      }
    }
    guard with(host, 0, { bind(descriptor, $0, $1) }) == 0 else { throw fail("bind") }
    guard with(1, port, { Glibc.connect(descriptor, $0, $1) }) == 0 else { throw fail("connect") }
    return descriptor
  }

  /// Sends a request and waits for the response.
  private static func sendRequest(_ request: [UInt8], on descriptor: Int32) throws {
    guard send(descriptor, request, request.count, Int32(MSG_NOSIGNAL)) == request.count else {
      throw IdleClientsError("send: errno \(errno)")
    }
    var response: [UInt8] = []
    while !response.suffix(64).containsHello {
      let piece = [UInt8](unsafeUninitializedCapacity: 4096) { buffer, count in
        count = max(0, recv(descriptor, buffer.baseAddress, buffer.count, 0))
      }
      if piece.isEmpty { throw IdleClientsError("a client was sent away: errno \(errno)") }
      response += piece
    }
  }

  // MARK: With TLS

  private static func holdSecurely(
    _ count: Int, port: UInt16, _ path: String, _ authority: String
  ) async throws {
    let context = try TLSClientContext(TLSClientConfiguration(trust: .authorities(file: authority)))
    let clients = TLSIdleClients(count, port, path, context)
    let group = try EventLoopGroup(EventLoopGroup.Configuration(loops: 1))
    let loop = group.loops[0]
    for _ in 0..<handshakesAtOnce { clients.admitNext(on: loop) }
    while clients.arrived < count {
      if let error = clients.failure { throw error }
      usleep(1000)  // lint:allow-sleep: this process only waits for its clients to connect
    }
    stay(count)
    // The clients run until the process exits.
    exit(0)
  }
}

/// TLS clients on one loop. Each starts the next one when it is connected.
private final class TLSIdleClients: Sendable {
  private struct State {
    var left: Int
    var arrived = 0
    var failure: NetworkError?
  }

  private let state: LockedValue<State>
  private let port: UInt16
  private let request: String
  private let context: TLSClientContext

  init(_ count: Int, _ port: UInt16, _ path: String, _ context: TLSClientContext) {
    state = LockedValue(State(left: count))
    self.port = port
    self.context = context
    request = "GET \(path) HTTP/1.1\r\nHost: local\r\n\r\n"
  }

  var arrived: Int { state.withLock { $0.arrived } }
  var failure: NetworkError? { state.withLock { $0.failure } }

  func admitNext(on loop: EventLoop) {
    let isAny = state.withLock { state in
      state.left -= 1
      return state.left >= 0
    }
    guard isAny else { return }
    _ = loop.spawn {
      do throws(NetworkError) {
        try await self.stay(on: loop)
        throw .closed
      } catch {
        self.state.withLock { $0.failure = error }
      }
    }
  }

  /// Returns when the server has closed.
  private func stay(on loop: EventLoop) async throws(NetworkError) {
    let connection = try await loop.connect(to: .ip(.loopbackV4, port: port))
    var transport = try await Transport.connect(connection, context, host: "localhost")
    transport.output.append(request)
    try await transport.flush()
    while !transport.input.withReadableBytes({ Array($0.suffix(64))[...].containsHello }) {
      if try await transport.receive() == 0 { throw .closed }
    }
    transport.input.clear()
    state.withLock { $0.arrived += 1 }
    admitNext(on: loop)
    while try await transport.receive() > 0 { transport.input.clear() }
  }
}

extension ArraySlice<UInt8> {
  /// True if the bytes contain `hello`, with which responses end.
  fileprivate var containsHello: Bool {
    guard count >= 5 else { return false }
    return (startIndex...(endIndex - 5)).contains { self[$0..<$0 + 5].elementsEqual("hello".utf8) }
  }
}

/// A program that tests and benchmarks start and whose memory they measure: a server, or idle clients.
///
/// `@unchecked Sendable`: only the process changes, and one thread at a time uses it.
public final class IdleClientsProcess: @unchecked Sendable {
  private let process: Subprocess
  /// The first line of output.
  public let greeting: String

  /// Starts a program, and waits for its first line.
  public init(_ program: String, _ arguments: [String]) throws {
    process = try Subprocess(program, arguments)
    greeting = try process.next()
  }

  /// The last number in the first line of output: the port, or the number of clients.
  public func number() throws -> Int {
    guard let last = greeting.split(separator: " ").last, let number = Int(last) else {
      throw IdleClientsError("no number in \"\(greeting)\"")
    }
    return number
  }

  /// The resident memory of the process in bytes.
  public func residentBytes() throws -> Int { try Self.residentBytes(of: process.pid) }

  /// The resident memory of a process in bytes.
  public static func residentBytes(of process: Int32) throws -> Int {
    let status = try String(contentsOfFile: "/proc/\(process)/status", encoding: .utf8)
    guard let line = status.split(separator: "\n").first(where: { $0.hasPrefix("VmRSS:") }),
      let kibibytes = line.split(separator: " ").dropLast().last.flatMap({ Int($0) })
    else { throw IdleClientsError("process \(process) has no memory") }
    return kibibytes << 10
  }

  /// Kills the process and waits for its exit.
  public func end() { process.kill() }
}
