import CLinux
import Core
import Glibc

/// A connected socket, watched by one loop and shared by its `ConnectionReader` and `ConnectionWriter`. It
/// closes when both are dropped.
///
/// `@unchecked Sendable`: it holds only constants. Mutable state is in the loop's slot for the descriptor,
/// which only the loop's thread accesses.
final class SocketStream: @unchecked Sendable {
  let loop: EventLoop
  let descriptor: Int32
  let generation: UInt32
  /// The client for which another process relays the connection.
  let origin: SocketAddress?

  /// Adopts a connected, non-blocking descriptor; closes it on failure.
  init(
    adopting descriptor: Int32, on loop: EventLoop, ready: DescriptorSlot.Readiness,
    origin: SocketAddress? = nil
  ) throws(NetworkError) {
    self.loop = loop
    self.origin = origin
    self.descriptor = descriptor
    do throws(NetworkError) {
      generation = try loop.registerDescriptor(descriptor, ready: ready)
    } catch {
      Glibc.close(descriptor)
      throw error
    }
  }

  deinit { loop.release(descriptor, generation: generation) }

  /// Waits until the socket is ready in `direction`; returns at once when it is known to be.
  @inline(__always)
  func ready(
    _ direction: Direction, until deadline: MonotonicInstant?, yieldsToDraining: Bool = false
  ) async throws(NetworkError) {
    if loop.takeReady(descriptor, direction) { return }
    switch await loop.wait(descriptor, direction, until: deadline, yieldsToDraining: yieldsToDraining) {
    case .ready: return
    case .timedOut: throw .timedOut
    case .cancelled: throw .cancelled
    case .draining: throw .draining
    }
  }

  /// Clears the readiness after EAGAIN or a short transfer: the next call waits for an event.
  @inline(__always)
  func clearReady(_ direction: Direction) {
    loop.core.pointee.descriptors[descriptor].pointee.ready.remove(.of(direction))
  }

  /// True once the peer has shut down its writing direction, though bytes may be unread.
  @inline(__always)
  var peerHasFinished: Bool {
    loop.core.pointee.descriptors[descriptor].pointee.ready.contains(.peerFinished)
  }

  var isDraining: Bool { loop.core.pointee.descriptors[descriptor].pointee.isDraining }

  /// Converts errno of a failed send or recv; nil means to wait and try again.
  func failure(_ operation: StaticString) -> NetworkError? {
    switch errno {
    case EAGAIN, EINTR: nil
    case ECONNRESET, EPIPE, ENOTCONN, ESHUTDOWN: .closed
    case ETIMEDOUT, EHOSTUNREACH, ENETUNREACH, ENETDOWN: .closed
    default: .system(.last(operation))
    }
  }

  /// Shuts down both directions; the kernel's event wakes waiting tasks.
  func abort() {
    // It fails only when the connection is already gone.
    _ = shutdown(descriptor, Int32(SHUT_RDWR))
  }

  func set(_ level: Int32, _ option: Int32, _ value: Int32) throws(NetworkError) {
    var value = value
    guard setsockopt(descriptor, level, option, &value, socklen_t(MemoryLayout<Int32>.size)) == 0 else {
      throw .system(.last("setsockopt"))
    }
  }
}

/// An owned socket descriptor that no loop watches yet. It is closed unless `release` hands it over.
struct Socket: ~Copyable {
  let descriptor: Int32

  init(owning descriptor: Int32) { self.descriptor = descriptor }

  /// Creates a non-blocking stream socket with close-on-exec.
  init(family: Int32) throws(SystemError) {
    let type = Int32(SOCK_STREAM.rawValue) | Int32(SOCK_NONBLOCK.rawValue) | Int32(SOCK_CLOEXEC.rawValue)
    descriptor = socket(family, type, 0)
    guard descriptor >= 0 else { throw .last("socket") }
  }

  deinit { close(descriptor) }

  /// Returns the descriptor without closing it.
  consuming func release() -> Int32 {
    let descriptor = descriptor
    discard self
    return descriptor
  }

  func set(_ level: Int32, _ option: Int32, _ value: Int32) throws(SystemError) {
    var value = value
    guard setsockopt(descriptor, level, option, &value, socklen_t(MemoryLayout<Int32>.size)) == 0 else {
      throw .last("setsockopt")
    }
  }

  /// Sets TCP_NODELAY on IP sockets.
  func setNoDelay(_ address: SocketAddress) throws(SystemError) {
    if case .ip = address { try set(Int32(IPPROTO_TCP), Int32(TCP_NODELAY), 1) }
  }
}
