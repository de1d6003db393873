import Glibc

/// A listening socket that the service manager has passed to this process, as in sd_listen_fds(3).
///
/// It stays open for the life of the process. A server for its address accepts from a duplicate, so connections wait in the backlog
/// while there is none.
public struct InheritedSocket: Sendable {
  private static let firstDescriptor: Int32 = 3
  private static let countMaximum: Int32 = 256
  private static let adopted = LockedValue<[InheritedSocket]>([])

  /// The name from `FileDescriptorName=`.
  public let name: String
  public let address: SocketAddress
  let descriptor: Int32

  /// Takes over the sockets that the environment describes. Call it before the process starts another program.
  public static func adoptAll() throws(SystemError) -> [InheritedSocket] {
    func variable(_ name: String) -> String { getenv(name).map { String(cString: $0) } ?? "" }
    guard variable("LISTEN_PID") == String(getpid()) else { return [] }
    guard let count = Int32(variable("LISTEN_FDS")), (0...countMaximum).contains(count) else {
      throw SystemError(code: EINVAL, operation: "reading LISTEN_FDS")
    }
    var names = variable("LISTEN_FDNAMES").split(separator: ":", omittingEmptySubsequences: false)[...]
    var sockets: [InheritedSocket] = []
    for descriptor in firstDescriptor..<firstDescriptor + count {
      var isListening = Int32(0)
      var length = socklen_t(MemoryLayout<Int32>.size)
      guard getsockopt(descriptor, SOL_SOCKET, SO_ACCEPTCONN, &isListening, &length) == 0, isListening != 0,
        let address = SocketAddress.of(descriptor, getsockname)
      else { throw SystemError(code: EINVAL, operation: "listening on descriptor \(descriptor)") }
      guard fcntl(descriptor, F_SETFD, FD_CLOEXEC) == 0, fcntl(descriptor, F_SETFL, O_NONBLOCK) == 0 else {
        throw .last("fcntl")
      }
      sockets.append(
        InheritedSocket(name: String(names.popFirst() ?? ""), address: address, descriptor: descriptor))
    }
    adopted.withLock { $0 = sockets }
    return sockets
  }

  /// Lets the next image of this process adopt the sockets again.
  public static func keepAcrossExec() {
    for socket in adopted.withLock({ $0 }) { _ = fcntl(socket.descriptor, F_SETFD, 0) }
  }

  static func at(_ address: SocketAddress) -> InheritedSocket? {
    adopted.withLock { $0.first { $0.address == address } }
  }
}

/// A sender of datagrams to one Unix socket, such as that of the service manager.
public final class DatagramSocket: Sendable {
  private let socket: Socket
  private let address: SocketAddress

  public init(toPath path: String) throws(SystemError) {
    guard path.utf8.count <= SocketAddress.pathBytesMaximum else {
      throw SystemError(code: ENAMETOOLONG, operation: "sending to \(path)")
    }
    let descriptor = Glibc.socket(AF_UNIX, Int32(SOCK_DGRAM.rawValue | SOCK_CLOEXEC.rawValue), 0)
    guard descriptor >= 0 else { throw .last("socket") }
    let socket = Socket(owning: descriptor)
    var timeout = timeval(tv_sec: 1, tv_usec: 0)
    guard
      setsockopt(descriptor, SOL_SOCKET, SO_SNDTIMEO, &timeout, socklen_t(MemoryLayout<timeval>.size)) == 0
    else {
      throw .last("setsockopt")
    }
    self.socket = socket
    address = .unix(path: path)
  }

  /// Blocks for up to a second while the receiver's queue is full.
  public func send(_ text: String) throws(SystemError) {
    let descriptor = socket.descriptor
    let sent = address.withSockaddr { sendto(descriptor, text, text.utf8.count, 0, $0, $1) }
    guard sent >= 0 else { throw .last("sendto") }
  }
}
