import Core
import Glibc
import Synchronization
import TestKit

@testable import Runtime

/// Sends back what it receives until the peer has finished, then finishes too.
@Sendable func echo(_ connection: consuming Connection) async {
  var connection = connection
  do throws(NetworkError) {
    while try await connection.receive() > 0 {
      connection.write(connection.input.split(connection.input.count))
      try await connection.flush()
    }
    try await connection.finishWriting()
  } catch {
    // The connection closes here; the test checks the client's side.
    return
  }
}

extension Connection {
  /// Receives until the peer has finished, or `count` bytes are there.
  mutating func receiveAll(_ count: Int = .max) async throws(NetworkError) -> [UInt8] {
    reader.inputBytesMaximum = .max
    while input.count < count, try await receive() > 0 {}
    let bytes = [UInt8](input)
    input.clear()
    return bytes
  }
}

/// A unique path.
func temporaryPath(_ name: String) -> String {
  "/tmp/varve-\(getpid())-\(SystemRandom().next())-\(name)"
}

/// `count` pseudorandom bytes from `seed`.
func pattern(_ count: Int, seed: UInt64 = 1) -> [UInt8] {
  let random = SeededRandom(seed: seed)
  return [UInt8](unsafeUninitializedCapacity: count) { bytes, initialized in
    // A random page is repeated with a number in each copy: this is fast, and no two pages are equal.
    let page = [UInt8](unsafeUninitializedCapacity: 4096) { page, initialized in
      random.fill(UnsafeMutableRawBufferPointer(page))
      initialized = 4096
    }
    for start in stride(from: 0, to: count, by: 4096) {
      let part = UnsafeMutableRawBufferPointer(
        rebasing: UnsafeMutableRawBufferPointer(bytes)[start..<min(start + 4096, count)])
      part.copyMemory(from: UnsafeRawBufferPointer(rebasing: page.withUnsafeBytes { $0 }[..<part.count]))
      if part.count >= 8 { part.storeBytes(of: seed &+ UInt64(start), as: UInt64.self) }
    }
    initialized = count
  }
}

/// The caller's event loop.
func onThisLoop() -> EventLoop {
  guard let loop = EventLoop.current else { preconditionFailure("not on a loop") }
  return loop
}

/// Runs `body` on a new event loop.
func onLoop<Result: Sendable>(
  time: any TimeSource = SystemTime(), _ body: @escaping @Sendable (EventLoop) async throws -> Result
) async throws -> Result {
  try await withLoops(time: time) { group in
    let loop = group.next()
    return try await loop.run { () async throws in try await body(loop) }
  }
}

/// Both ends of a connection, each to be taken once, since a tuple cannot hold noncopyable values.
///
/// `@unchecked Sendable`: used by one task at a time.
final class ConnectionPair: @unchecked Sendable {
  private var left: Connection?
  private var right: Connection?

  init(_ left: consuming Connection, _ right: consuming Connection) {
    self.left = consume left
    self.right = consume right
  }

  /// A TCP connection over loopback.
  static func connected(on loop: EventLoop) async throws(NetworkError) -> ConnectionPair {
    let listener = try Listener(ListeningSocket(.ip(.loopbackV4, port: 0)), on: loop)
    let left = try await loop.connect(to: listener.address)
    return ConnectionPair(left, try await listener.accept())
  }

  func drop() {
    left = nil
    right = nil
  }

  func takeLeft() -> Connection { left.take()! }
  func takeRight() -> Connection { right.take()! }
}

/// Runs `body` on a loop with both ends of a TCP connection.
func withPair(
  time: any TimeSource = SystemTime(),
  _ body: @escaping @Sendable (inout Connection, inout Connection) async throws -> Void
) async throws {
  try await onLoop(time: time) { loop in
    let pair = try await ConnectionPair.connected(on: loop)
    var left = pair.takeLeft()
    var right = pair.takeRight()
    try await body(&left, &right)
  }
}

extension ConnectionPair {
  /// A pair of Unix sockets, which is faster than TCP.
  static func unixPair(on loop: EventLoop) async throws(NetworkError) -> ConnectionPair {
    var pair: [Int32] = [0, 0]
    let type = Int32(SOCK_STREAM.rawValue) | Int32(SOCK_NONBLOCK.rawValue) | Int32(SOCK_CLOEXEC.rawValue)
    guard socketpair(AF_UNIX, type, 0, &pair) == 0 else { throw .system(.last("socketpair")) }
    let left = try Connection(adopting: pair[0], on: loop)
    return ConnectionPair(left, try Connection(adopting: pair[1], on: loop))
  }
}

/// A counter shared by tasks and threads.
final class TestCounter: Sendable {
  private let count = Atomic(0)

  var value: Int { count.load(ordering: .acquiring) }
  func add(_ amount: Int = 1) { count.add(amount, ordering: .acquiringAndReleasing) }
}
