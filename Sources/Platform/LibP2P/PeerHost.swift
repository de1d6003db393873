public import Core
public import Crypto
public import Runtime

/// A libp2p host: it accepts authorized peers, keeps a connection to every known peer that has an address, and runs the
/// streams of its protocols. `PeerTable` makes the decisions, and this class does the I/O.
public final class PeerHost: Sendable {
  /// The server side of a protocol. It runs on the stream's loop, and is cancelled when the connection ends. If it throws, the
  /// stream is reset.
  public typealias Handler = @Sendable (PeerStream) async throws -> Void

  public struct Options: Sendable {
    public var authorization = PeerAuthorization.enforce
    /// The program and its version, for the protocol identify.
    public var agent = "varve"
    /// The time for connecting with the handshake, and for agreeing on the protocol of a stream.
    public var handshakeTimeout = Duration.seconds(5)
    public var pingInterval = Duration.seconds(1)
    /// A connection is closed when nothing has arrived on it for this long.
    public var silenceMaximum = Duration.seconds(5)
    public var redialBackoff = Backoff(.milliseconds(100), upTo: .seconds(5))
    /// The limit on the streams that each side has opened on a connection.
    public var streamsMaximum = YamuxSession.streamsMaximum

    public init() {}
  }

  /// The limits on incoming connections, which include those that are still in their handshake.
  static let connectionsMaximum = 512
  static let connectionsPerAddressMaximum = 32

  private typealias Table = PeerTable<PeerConnection>

  private struct State {
    var table: Table
    var running: (server: SocketServer, dialer: Task<Void, Never>)?
  }

  public var id: PeerID { identity.peer }

  private let identity: NoiseIdentity
  private let options: Options
  private let handlers: [String: Handler]
  private let onEvent: @Sendable (PeerEvent) -> Void
  private let group: EventLoopGroup
  /// The loop that starts dials and reports events.
  private let loop: EventLoop
  private let tableChanged: AsyncCondition
  private let state: LockedValue<State>

  /// - Parameters:
  ///   - handlers: the protocols that peers may open, by name, in addition to ping and identify.
  ///   - onEvent: called on one loop, in the order of the events. It must not block.
  public init(
    key: Ed25519.PrivateKey, on group: EventLoopGroup, options: Options = Options(),
    handlers: [String: Handler] = [:], random: any RandomSource = SystemRandom(),
    onEvent: @escaping @Sendable (PeerEvent) -> Void
  ) throws {
    identity = try NoiseIdentity(key, staticKey: X25519.PrivateKey())
    self.options = options
    self.handlers = handlers
    self.onEvent = onEvent
    self.group = group
    loop = group.next()
    tableChanged = AsyncCondition(loop)
    let table = Table(
      own: identity.peer, authorization: options.authorization, backoff: options.redialBackoff, random: random
    )
    state = LockedValue(State(table: table))
  }

  /// Begins to accept and to dial. Returns the address, with the port that the kernel chose.
  public func start(listeningAt address: SocketAddress) throws(NetworkError) -> SocketAddress {
    var limits = SocketServer.Limits()
    limits.connectionsMaximum = Self.connectionsMaximum
    limits.connectionsPerAddressMaximum = Self.connectionsPerAddressMaximum
    return try state.withLock { state throws(NetworkError) in
      precondition(state.running == nil, "a host is started once")
      let server = try SocketServer(listeningAt: address, on: group, limits: limits) { await self.accept($0) }
      state.running = (server, loop.spawn { await self.dialKnownPeers() })
      return server.address
    }
  }

  /// Closes all connections, and returns when their handlers have ended.
  public func stop() async {
    let (running, connections) = state.withLock { state in
      defer { state.running = nil }
      return (state.running, state.table.allLinks)
    }
    guard let running else { return }
    running.dialer.cancel()
    for connection in connections { perform(.close(connection, .network(.draining))) }
    await running.server.drain(within: options.handshakeTimeout)
    await running.dialer.value
  }

  /// Replaces the known peers. Connections that are no longer authorized are closed.
  public func setPeers(_ peers: [KnownPeer]) {
    update { table, now in table.setPeers(peers, now: now) }
  }

  public var connectedPeers: Set<PeerID> { state.withLock { $0.table.connectedPeers } }

  /// Opens a stream to a connected peer, and runs `body` with it on the connection's loop. The stream ends with `body`.
  ///
  /// - Parameters:
  ///   - timeout: for agreeing on the protocol, in place of `Options.handshakeTimeout`.
  ///   - onlyMessage: a small serialized message after which `body` sends nothing. It travels with the proposal of the protocol, so a
  ///     request and its response take one round trip instead of two. A peer that lacks the protocol may reset the stream.
  public func withStream<Output: Sendable>(
    to peer: PeerID, protocol name: String, within timeout: Duration? = nil,
    sending onlyMessage: ByteBuffer? = nil,
    _ body: @escaping @Sendable (PeerStream) async throws -> Output
  ) async throws -> Output {
    guard let connection = state.withLock({ $0.table.link(to: peer) }) else {
      throw PeerError.notConnected(peer)
    }
    return try await connection.loop.run { [options] in
      try await connection.use(connection.openStream()) { stream in
        _ = try await stream.negotiate(
          .proposing(name), sending: onlyMessage,
          until: stream.loop.deadline(in: timeout ?? options.handshakeTimeout))
        return try await body(stream)
      }
    }
  }

  // MARK: Connections

  private func accept(_ socket: consuming Connection) async {
    let address = socket.peerAddress
    let deadline = socket.loop.deadline(in: options.handshakeTimeout)
    do {
      try await run(socket, as: .responder, .accepted(from: address?.ip), handshakeDeadline: deadline)
    } catch {
      perform(.report(.refused(address, PeerError(error))))
    }
  }

  private func dialKnownPeers() async {
    await withDiscardingTaskGroup { dials in
      while true {
        let (due, next) = state.withLock { state in
          let due = state.table.takeDials(now: loop.time.monotonic)
          return (due, state.table.nextDial)
        }
        for peer in due {
          let loop = group.next()
          dials.addTask(executorPreference: loop) { await self.dial(peer, on: loop) }
        }
        if await tableChanged.wait(until: next) == .cancelled { return }
      }
    }
  }

  private func dial(_ peer: KnownPeer, on loop: EventLoop) async {
    var failure = PeerError.notConnected(peer.id)
    for address in peer.addresses where !Task.isCancelled {
      let deadline = loop.deadline(in: options.handshakeTimeout)
      do {
        let socket = try await loop.connect(toHost: address.host, port: address.port, until: deadline)
        return try await run(
          socket, as: .initiator(expecting: peer.id), .dialled, handshakeDeadline: deadline)
      } catch {
        failure = PeerError(error)
      }
    }
    if !Task.isCancelled { update { table, now in table.dialFailed(peer.id, failure, now: now) } }
  }

  /// Runs a connection to its end. It throws only if the connection is never established.
  private func run(
    _ socket: consuming Connection, as role: NoiseHandshake.Role, _ origin: Table.Origin,
    handshakeDeadline: MonotonicInstant
  ) async throws {
    var socket = socket
    let channel = try await upgrade(&socket, as: role, origin, until: handshakeDeadline)
    let connection = PeerConnection(socket, channel, isDialer: origin == .dialled, options: options) {
      connection, reason in
      self.update { table, now in table.closed(connection, to: connection.peer, reason, now: now) }
    }
    try update { table, now in try table.opened(connection, to: connection.peer, origin, now: now) }
    // `stop` closes only the connections that it finds in the table.
    if state.withLock({ $0.running == nil }) { connection.close(.network(.draining)) }
    await connection.run(socket) { stream in
      do {
        try await connection.use(stream, self.serve)
      } catch {
        // The end of the connection is an event of its own.
        if connection.failure == nil { self.perform(.report(.streamFailed(stream.peer, PeerError(error)))) }
      }
    }
  }

  private func upgrade(
    _ socket: inout Connection, as role: NoiseHandshake.Role, _ origin: Table.Origin,
    until deadline: MonotonicInstant
  ) async throws -> ConnectionUpgrade.Channel {
    var output = ByteBuffer()
    var upgrade = ConnectionUpgrade(role, identity, ephemeral: try X25519.PrivateKey(), output: &output)
    // A wait that succeeds at once ignores its deadline, so a peer that always has more to send needs this check.
    while socket.loop.now < deadline {
      let channel = try upgrade.receive(&socket.input, output: &output) { peer throws(PeerError) in
        if let refusal = state.withLock({ $0.table.refusal(of: peer, origin) }) { throw refusal }
      }
      socket.write(output.split(output.count))
      try await socket.flush(until: deadline)
      if let channel { return channel }
      guard try await socket.receive(until: deadline, yieldsToDraining: true) > 0 else {
        throw NetworkError.closed
      }
    }
    throw NetworkError.timedOut
  }

  private func serve(_ stream: PeerStream) async throws {
    let names = Set(handlers.keys).union([Ping.name, Identify.name])
    let name = try await stream.negotiate(
      .offering(names), until: stream.loop.deadline(in: options.handshakeTimeout))
    if let handler = handlers[name] {
      try await handler(stream)
    } else if name == Ping.name {
      try await Ping.serve(stream)
    } else {
      let address = state.withLock { $0.running?.server.address }
      try await Identify.serve(stream, as: id, agent: options.agent, listeningAt: address, protocols: names)
    }
  }

  // MARK: The table

  /// Changes the table and performs its actions. They are queued under the lock, which keeps events in order.
  private func update(_ change: (inout Table, MonotonicInstant) throws -> [Table.Action]) rethrows {
    try state.withLock { state in
      for action in try change(&state.table, loop.time.monotonic) { perform(action) }
    }
    loop.post { _ in self.tableChanged.wake() }
  }

  private func perform(_ action: Table.Action) {
    switch action {
    case .report(let event): loop.post { _ in self.onEvent(event) }
    case .close(let connection, let reason): connection.loop.post { _ in connection.close(reason) }
    }
  }
}
