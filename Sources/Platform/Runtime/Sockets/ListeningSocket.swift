import CLinux
import Glibc

/// A bound, listening socket. Dropping it closes it and removes a Unix socket's file.
public final class ListeningSocket: Sendable {
  /// Options of a listening socket.
  public struct Options: Sendable {
    /// The length of the kernel's accept queue.
    public var backlog: Int32 = 1024
    /// SO_REUSEPORT: several sockets share the address, and the kernel spreads connections over them (TCP
    /// only).
    public var sharesPort = false
    /// IPV6_V6ONLY: an IPv6 address accepts no IPv4 connections.
    public var isVersion6Only = false
    /// File mode of a Unix socket.
    public var mode: UInt32 = 0o660

    public init() {}
  }

  let descriptor: Int32
  /// The bound address, with the port that the kernel chose.
  public let address: SocketAddress
  /// The socket's file, which is removed only while it still has this identity.
  private let file: FileIdentity?

  private struct FileIdentity: Sendable {
    let path: String
    let device: UInt
    let inode: UInt

    /// The identity of the file at `path`; nil when it cannot be read.
    init?(_ path: String) {
      var status = stat()
      guard lstat(path, &status) == 0 else { return nil }
      self.path = path
      device = UInt(status.st_dev)
      inode = UInt(status.st_ino)
    }
  }

  public init(_ address: SocketAddress, _ options: Options = Options()) throws(NetworkError) {
    do throws(SystemError) {
      let socket = try Self.bound(to: address, options)
      guard listen(socket.descriptor, options.backlog) == 0 else { throw .last("listen") }
      let actual = SocketAddress.of(socket.descriptor, getsockname) ?? address
      var file: FileIdentity?
      if case .unix(let path) = address, !path.hasPrefix("@") { file = FileIdentity(path) }
      self.address = actual
      self.file = file
      descriptor = socket.release()
    } catch {
      throw error.code == EADDRINUSE ? .addressInUse(address) : .cannotListen(address, error)
    }
  }

  init(_ inherited: InheritedSocket) throws(NetworkError) {
    let duplicate = fcntl(inherited.descriptor, F_DUPFD_CLOEXEC, 0)
    guard duplicate >= 0 else { throw .cannotListen(inherited.address, .last("fcntl")) }
    descriptor = duplicate
    address = inherited.address
    file = nil
  }

  deinit {
    // While the socket is open its inode is not reused, so equal numbers identify our file.
    if let file, let current = FileIdentity(file.path), current.inode == file.inode,
      current.device == file.device
    {
      unlink(file.path)
    }
    close(descriptor)
  }

  private static func bound(
    to address: SocketAddress, _ options: Options
  ) throws(SystemError) -> Socket {
    let socket = try Socket(family: address.family)
    switch address {
    case .ip(let ip, _):
      try socket.set(SOL_SOCKET, SO_REUSEADDR, 1)
      if options.sharesPort { try socket.set(SOL_SOCKET, SO_REUSEPORT, 1) }
      if case .v6 = ip {
        try socket.set(Int32(IPPROTO_IPV6), Int32(IPV6_V6ONLY), options.isVersion6Only ? 1 : 0)
      }
      try bind(socket, address)
    case .unix(let path) where !path.hasPrefix("@"):
      try bindFile(socket, address, path)
      // Clients cannot connect before `listen`, so the mode is set in time.
      guard chmod(path, options.mode) == 0 else {
        let error = SystemError.last("chmod")
        unlink(path)
        throw error
      }
    case .unix, .unnamed:
      try bind(socket, address)
    }
    return socket
  }

  private static func bind(_ socket: borrowing Socket, _ address: SocketAddress) throws(SystemError) {
    let descriptor = socket.descriptor
    let result = address.withSockaddr { Glibc.bind(descriptor, $0, $1) }
    guard result == 0 else { throw .last("bind") }
  }

  /// Binds a Unix socket to a path and replaces the file left by a killed process.
  private static func bindFile(
    _ socket: borrowing Socket, _ address: SocketAddress, _ path: String
  ) throws(SystemError) {
    do throws(SystemError) {
      return try bind(socket, address)
    } catch {
      guard error.code == EADDRINUSE, try isDeadSocket(path, address) else { throw error }
    }
    guard unlink(path) == 0 || errno == ENOENT else { throw .last("unlink") }
    try bind(socket, address)
  }

  /// True when the file is a socket on which no process listens. Any other file must not be removed.
  private static func isDeadSocket(_ path: String, _ address: SocketAddress) throws(SystemError) -> Bool {
    var status = stat()
    guard lstat(path, &status) == 0 else { return errno == ENOENT }
    guard status.st_mode & S_IFMT == S_IFSOCK else { return false }
    let probe = try Socket(family: AF_UNIX)
    let descriptor = probe.descriptor
    let result = address.withSockaddr { connect(descriptor, $0, $1) }
    // A full backlog (EAGAIN) means that a process listens.
    return result != 0 && errno == ECONNREFUSED
  }
}

/// A listening socket on an event loop, used by one task. Connections that are not accepted wait in the
/// kernel's backlog.
public struct Listener: ~Copyable {
  /// The pause of accepting after running out of descriptors or memory.
  public static let pauseWhenExhausted = Duration.milliseconds(50)

  public let loop: EventLoop
  private let socket: ListeningSocket
  private let generation: UInt32

  /// Registers `socket` with the loop. On the loop only.
  public init(_ socket: ListeningSocket, on loop: EventLoop) throws(NetworkError) {
    generation = try loop.registerDescriptor(socket.descriptor, ready: .read, for: .input)
    self.loop = loop
    self.socket = socket
  }

  deinit {
    let socket = socket
    let generation = generation
    if loop.isCurrent {
      loop.unregisterDescriptor(socket.descriptor, generation: generation)
    } else {
      // The socket must stay open until the loop has unregistered it. A loop that has ended watches no
      // descriptors.
      loop.post { $0.unregisterDescriptor(socket.descriptor, generation: generation) }
    }
  }

  private var descriptor: Int32 { socket.descriptor }

  public var address: SocketAddress { socket.address }

  public func accept(until deadline: MonotonicInstant? = nil) async throws(NetworkError) -> Connection {
    while true {
      try await ready(until: deadline)
      if let (descriptor, _) = try await take() { return try Connection(adopting: descriptor, on: loop) }
    }
  }

  /// Waits until a connection seems to be pending, without accepting it.
  func ready(until deadline: MonotonicInstant? = nil) async throws(NetworkError) {
    if loop.takeReady(descriptor, .read) { return }
    switch await loop.wait(descriptor, .read, until: deadline, yieldsToDraining: false) {
    case .ready: return
    case .timedOut: throw .timedOut
    case .cancelled: throw .cancelled
    case .draining: throw .draining
    }
  }

  /// Accepts a connection; nil when none is pending after all.
  func take() async throws(NetworkError) -> (descriptor: Int32, peer: SocketAddress)? {
    var storage = sockaddr_storage()
    var length = socklen_t(MemoryLayout<sockaddr_storage>.size)
    let accepted = clinux_accept(descriptor, &storage, &length)
    if accepted >= 0 {
      let peer = Socket(owning: accepted)
      let address = SocketAddress(storage, length: length) ?? .unnamed
      do throws(SystemError) {
        try peer.setNoDelay(address)
      } catch {
        // The peer has disconnected already.
        return nil
      }
      return (peer.release(), address)
    }
    switch errno {
    case EAGAIN:
      loop.core.pointee.descriptors[descriptor].pointee.ready.remove(.read)
    case EMFILE, ENFILE, ENOBUFS, ENOMEM:
      // The connection stays in the backlog. Another attempt without a pause would fail too.
      do {
        try await loop.sleep(for: Self.pauseWhenExhausted)
      } catch {
        throw .cancelled
      }
    case EINTR, ECONNABORTED, EPROTO, EPERM, ENETDOWN, ENOPROTOOPT, EHOSTDOWN, ENONET, EHOSTUNREACH,
      EOPNOTSUPP, ENETUNREACH:
      // The error concerns this connection or a transient network failure: the next accept may succeed.
      break
    default:
      throw .system(.last("accept4"))
    }
    return nil
  }
}
