import Glibc

/// A server that accepts connections on every loop of a group and runs a handler task for each, within
/// connection limits.
public final class SocketServer: Sendable {
  /// The body of a connection's task. The connection closes when the handler drops it.
  public typealias Handler = @Sendable (consuming Connection) async -> Void

  public struct Limits: Sendable {
    /// Open connections. The group's `DescriptorBudget` may allow fewer. `ConnectionLimit` says what happens
    /// at the limit.
    public var connectionsMaximum = 16_384
    /// Open connections of one IP address. Further ones are closed at once.
    public var connectionsPerAddressMaximum = 4_096
    /// True for the admin port, which has descriptors of its own.
    public var isAdmin = false

    public init() {}
  }

  /// Connection counters of a server.
  public struct Statistics: Hashable, Sendable {
    /// Currently open connections.
    public var open = 0
    /// Connections passed to the handler.
    public var accepted: UInt64 = 0
    /// Connections closed at once because of `connectionsPerAddressMaximum`.
    public var refused: UInt64 = 0
    /// The error that ended accepting before `drain`.
    public var failure: NetworkError?
  }

  struct Entry {
    var task: Task<Void, Never>
    var loop: EventLoop
    /// Set once the connection's task has begun.
    var descriptor: (number: Int32, generation: UInt32)?
  }

  struct State {
    var connections: [UInt64: Entry] = [:]
    var perAddress: [IPAddress: Int] = [:]
    var nextNumber: UInt64 = 0
    var statistics = Statistics()
    var isDraining = false
    var hasTimedOut = false
    /// Those of each address.
    var sockets: [[ListeningSocket]] = []
    var acceptors: [Task<Void, Never>] = []
    /// Waiters for the last connection's end.
    var drainWaiters: [Waiter<Void>] = []
  }

  /// The listening addresses in the order given, with the ports that the kernel chose.
  public let addresses: [SocketAddress]

  let group: EventLoopGroup
  let state = LockedValue(State())
  private let name: String?
  private let limits: Limits
  private let permits: ConnectionLimit
  private let handler: Handler

  /// Starts listening. A server without addresses is reached only by `connect`.
  ///
  /// An IP address gets one socket per loop, and the kernel spreads connections over them. For a Unix socket
  /// or an `InheritedSocket`, the first loop accepts and distributes the connections round-robin.
  ///
  /// - Parameter predecessor: a server of the same group after `stopAccepting`, whose sockets take the place of `addresses`. So no
  ///   client is refused or reset in between.
  /// - Parameter name: lists the connections under this name in `EventLoopGroup.acceptedConnections`, unless it is the admin port.
  public init(
    listeningAt addresses: [SocketAddress], on group: EventLoopGroup, name: String? = nil,
    after predecessor: SocketServer? = nil, options: ListeningSocket.Options = .init(),
    limits: Limits = Limits(), handler: @escaping Handler
  ) throws(NetworkError) {
    precondition(
      limits.connectionsMaximum > 0 && limits.connectionsPerAddressMaximum > 0,
      "connection limits are positive")
    var sockets = predecessor?.state.withLock { exchange(&$0.sockets, with: []) } ?? []
    for address in addresses where predecessor == nil {
      sockets.append(try Self.listen(at: address, options, count: group.loops.count))
    }
    self.addresses = sockets.map { $0[0].address }
    self.group = group
    self.name = name
    self.limits = limits
    self.handler = handler
    permits =
      limits.isAdmin
      ? ConnectionLimit(min(limits.connectionsMaximum, group.descriptors.admin), on: group.loops)
      : ConnectionLimit(limits.connectionsMaximum, on: group.loops, within: group.clientConnections)
    state.withLock { state in
      state.sockets = sockets
      for shared in sockets {
        for (socket, loop) in zip(shared, group.loops) {
          let distributes = shared.count < group.loops.count
          state.acceptors.append(
            loop.spawn { await self.accept(from: socket, on: loop, distributes: distributes) })
        }
      }
    }
  }

  public convenience init(
    listeningAt address: SocketAddress, on group: EventLoopGroup,
    options: ListeningSocket.Options = .init(), limits: Limits = Limits(), handler: @escaping Handler
  ) throws(NetworkError) {
    try self.init(listeningAt: [address], on: group, options: options, limits: limits, handler: handler)
  }

  public var address: SocketAddress { addresses[0] }

  private static func listen(
    at address: SocketAddress, _ options: ListeningSocket.Options, count: Int
  ) throws(NetworkError) -> [ListeningSocket] {
    if let inherited = InheritedSocket.at(address) { return [try ListeningSocket(inherited)] }
    guard case .ip(let ip, let port) = address, count > 1 else {
      return [try ListeningSocket(address, options)]
    }
    var shared = options
    shared.sharesPort = true
    var attemptsLeft = port == 0 ? 10 : 1
    while true {
      // With SO_REUSEPORT a second server of this user could bind the same port unnoticed. So bind once
      // exclusively, then share.
      let actual = try ListeningSocket(address, options).address
      do throws(NetworkError) {
        var sockets: [ListeningSocket] = []
        for _ in 0..<count {
          sockets.append(try ListeningSocket(.ip(ip, port: actual.port ?? 0), shared))
        }
        return sockets
      } catch {
        // Another process can take a port that the kernel chose between the two binds. Then the kernel chooses again.
        attemptsLeft -= 1
        guard case .addressInUse = error, attemptsLeft > 0 else { throw error }
      }
    }
  }

  public var statistics: Statistics {
    state.withLock { state in
      var statistics = state.statistics
      statistics.open = state.connections.count
      return statistics
    }
  }

  // MARK: Accepting

  private func accept(from socket: ListeningSocket, on loop: EventLoop, distributes: Bool) async {
    do throws(NetworkError) {
      let listener = try Listener(socket, on: loop)
      while true {
        try await listener.ready()
        // Take the permit only when a connection is pending, so that idle loops do not hold any.
        do throws(CancellationError) { try await permits.acquire(on: loop) } catch { throw .cancelled }
        var admitted = false
        defer { if !admitted { permits.release() } }
        if let (descriptor, peer) = try await listener.take() {
          admitted = serve(descriptor, peer, on: distributes ? group.next() : loop)
        }
      }
    } catch {
      if error != .cancelled { state.withLock { $0.statistics.failure = error } }
    }
  }

  /// Connects to the server from within the process, for a client whose bytes the caller relays. The handler sees the client's
  /// address, and the limits apply as for any connection. On `loop` only.
  public func connect(for client: SocketAddress, on loop: EventLoop) async throws(NetworkError) -> Connection
  {
    do throws(CancellationError) { try await permits.acquire(on: loop) } catch { throw .cancelled }
    var admitted = false
    defer { if !admitted { permits.release() } }
    if state.withLock({ $0.isDraining }) { throw .draining }
    var ends: [Int32] = [-1, -1]
    let type = Int32(SOCK_STREAM.rawValue) | Int32(SOCK_NONBLOCK.rawValue) | Int32(SOCK_CLOEXEC.rawValue)
    guard socketpair(AF_UNIX, type, 0, &ends) == 0 else { throw .system(.last("socketpair")) }
    admitted = serve(ends[0], client, isRelayed: true, on: loop)
    return try Connection(adopting: ends[1], on: loop)
  }

  /// Starts the connection's task; false when the connection was refused.
  private func serve(_ descriptor: Int32, _ peer: SocketAddress, isRelayed: Bool = false, on loop: EventLoop)
    -> Bool
  {
    let hasStarted = state.withLock { state in
      if let ip = peer.ip, state.perAddress[ip, default: 0] >= limits.connectionsPerAddressMaximum {
        state.statistics.refused += 1
        return false
      }
      state.nextNumber += 1
      let number = state.nextNumber
      // The task records its descriptor and its end under the lock held here, hence after this.
      let task = loop.spawnUnlessEnded {
        await self.handle(descriptor, peer, isRelayed: isRelayed, number, on: loop)
      }
      guard let task else { return false }
      state.connections[number] = Entry(task: task, loop: loop)
      state.statistics.accepted += 1
      if let ip = peer.ip { state.perAddress[ip, default: 0] += 1 }
      return true
    }
    if !hasStarted { close(descriptor) }
    return hasStarted
  }

  private func record(_ descriptor: Int32, from peer: SocketAddress, on loop: EventLoop) {
    guard let name else { return }
    let accepted = AcceptedConnection(server: name, peer: peer, isListed: !limits.isAdmin, on: loop)
    loop.core.pointee.descriptors[descriptor].pointee.accepted = accepted
  }

  private func handle(
    _ descriptor: Int32, _ peer: SocketAddress, isRelayed: Bool, _ number: UInt64, on loop: EventLoop
  ) async {
    do throws(NetworkError) {
      let connection = try Connection(adopting: descriptor, on: loop, origin: isRelayed ? peer : nil)
      let stream = connection.reader.stream
      loop.core.pointee.descriptors[descriptor].pointee.connectionLimit = permits
      record(descriptor, from: peer, on: loop)
      let isDraining = state.withLock { state in
        state.connections[number]?.descriptor = (descriptor, stream.generation)
        return state.isDraining
      }
      if isDraining { loop.drain(descriptor, generation: stream.generation) }
      await handler(connection)
    } catch {
      // Registering the descriptor failed, for example for lack of memory.
      state.withLock { $0.statistics.failure = error }
    }
    let waiters = state.withLock { state in
      state.connections[number] = nil
      if let ip = peer.ip, let count = state.perAddress[ip] {
        state.perAddress[ip] = count > 1 ? count - 1 : nil
      }
      defer { if state.connections.isEmpty { state.drainWaiters.removeAll() } }
      return state.connections.isEmpty ? state.drainWaiters : []
    }
    permits.release()
    for waiter in waiters { waiter.resume() }
  }
}

extension SocketServer {
  /// Leaves new connections in the kernel's backlog.
  public func stopAccepting() async {
    let acceptors = state.withLock { exchange(&$0.acceptors, with: []) }
    for acceptor in acceptors { acceptor.cancel() }
    for acceptor in acceptors { await acceptor.value }
  }

  /// Stops accepting, asks all handlers to finish, and cancels those that have not done so within `timeout`.
  ///
  /// Handlers see it in waits with `yieldsToDraining` and in `isDraining`. Call it once, and not from a
  /// handler.
  ///
  /// - Returns: the number of cancelled connections. Their tasks end at their next wait; the loops' shutdown
  ///   waits for them.
  @discardableResult
  public func drain(within timeout: Duration) async -> Int {
    await stopAccepting()
    let connections = state.withLock { state in
      state.isDraining = true
      // Drops the last references, which closes the listening sockets and removes their files.
      state.sockets = []
      return Array(state.connections.values)
    }
    for connection in connections {
      // A connection without a descriptor has not begun yet and will see the flag.
      guard let (descriptor, generation) = connection.descriptor else { continue }
      connection.loop.post { $0.drain(descriptor, generation: generation) }
    }
    await waitForHandlers(timeout)
    let unfinished = state.withLock { Array($0.connections.values) }
    for connection in unfinished { connection.task.cancel() }
    return unfinished.count
  }

  /// Returns when no connection is open or `timeout` has passed.
  private func waitForHandlers(_ timeout: Duration) async {
    let timer = group.loops[0].spawnUnlessEnded {
      // Also when the stopping loop cancels the sleep.
      defer { self.stopWaiting() }
      do { try await self.group.loops[0].sleep(for: timeout) } catch { return }
    }
    await suspend { (waiter: Waiter<Void>) in
      let isFinished = state.withLock { state in
        if state.connections.isEmpty || state.hasTimedOut || timer == nil { return true }
        state.drainWaiters.append(waiter)
        return false
      }
      if isFinished { waiter.resume() }
    }
    timer?.cancel()
  }

  private func stopWaiting() {
    let waiters = state.withLock { state in
      state.hasTimedOut = true
      defer { state.drainWaiters = [] }
      return state.drainWaiters
    }
    for waiter in waiters { waiter.resume() }
  }
}
