package import Core
package import Features
package import HTTP
package import HTTPServer
import LibP2P
import LogReplication
import Observability
import Projections
package import Runtime

/// Both sides of the relay: a follower passes the bytes of a connection to the leader, whose server sees the client's own address.
package final class Relay: Sendable {
  private static let protocolName = "/varve/relay/1"
  /// Shorter than the time for which other nodes let a connection wait.
  private static let drainMaximum = Duration.seconds(3)
  /// The limit on the wait for a leader that is still draining or starting its servers. A load balancer cannot repeat an upload.
  private static let handoverMaximum = Duration.seconds(20)
  /// Silent connections must not keep the descriptors from other clients.
  private static let helloTimeout = Duration.seconds(2)
  private static let helloBytesMaximum = 1024
  private static let requestsSuffix = "/requests"

  private struct State {

    /// The ports that this node relays, by the names of their servers.
    var ports: [String: SocketServer] = [:]
    /// The servers that run on this node.
    var servers: [String: HTTPServer] = [:]
    /// See `divert`, by the names of the ports.
    var diversions: [String: (serverName: [UInt8], server: SocketServer.Handler)] = [:]
  }

  package let network: PeerNetwork
  private var replicator: any ClusterReplicator { network.replicator }
  private let loops: EventLoopGroup
  private let logger: Logger
  private let state = LockedValue(State())
  private let relayed: Gauge
  private let failures: Counter

  package init(over network: PeerNetwork, _ scope: FeatureScope) {
    self.network = network
    loops = scope.loops
    logger = scope.logger
    relayed = scope.metrics.gauge(
      "varve_relay_connections", help: "Connections that the node relays to the leader.")
    failures = scope.metrics.counter(
      "varve_relay_failures_total", help: "Connections that were closed because no leader took them.")
  }

  package var peerProtocol: PeerProtocol {
    PeerProtocol(name: Self.protocolName) { [weak self] in try await self?.accept($0) }
  }

  /// Listens in place of a server that has not started on this node, and returns the addresses.
  package func open(_ port: HTTPServer.Configuration) throws -> [SocketAddress] {
    var options = ListeningSocket.Options()
    options.mode = port.socketMode
    let server = try SocketServer(
      listeningAt: port.addresses, on: loops, name: port.name, options: options, limits: port.connections
    ) { await self.relay($0, to: port.name) }
    state.withLock { $0.ports[port.name] = server }
    return server.addresses
  }

  /// The relay cannot tell an idle connection from a busy one, so all get a short time to finish.
  package func stop() async {
    let ports = state.withLock { exchange(&$0.ports, with: [:]) }
    await withDiscardingTaskGroup { group in
      group.addTask { await self.network.drain() }
      for port in ports.values { group.addTask { await port.drain(within: .seconds(1)) } }
    }

  }

  // MARK: Becoming leader

  /// Gives a port to its server. Connections that wait for a leader are passed to it too.
  ///
  /// - Parameter open: opens the server on the sockets of the relay's server, if there is one.
  package func handOver(_ name: String, to open: (SocketServer?) throws -> HTTPServer) async throws
    -> HTTPServer
  {
    let port = state.withLock { $0.ports.removeValue(forKey: name) }
    await port?.stopAccepting()
    // The connections that the relay has accepted go on for as long as their clients want.
    defer { if let port { loops.next().spawn { await port.drain(within: .seconds(365 * 86_400)) } } }
    let server = try open(port)
    state.withLock { $0.servers[name] = server }
    return server
  }

  /// Closes one port of a leader, and lets its requests finish. The node leads and serves its other ports meanwhile.
  package func drain(_ name: String, within time: Duration) async {
    guard let server = state.withLock({ $0.servers.removeValue(forKey: name) }) else { return }
    let cut = await server.drain(within: time)
    if cut > 0 {
      logger.warning("connections cut at the deadline", ["port": .string(name), "count": .int(cut)])
    }
  }

  /// Drains all servers of a leader together. Meanwhile it still executes the requests of other nodes, and they keep new
  /// connections for its successor.
  package func drainServers() async {
    let servers = state.withLock { exchange(&$0.servers, with: [:]) }
    await withDiscardingTaskGroup { group in
      for server in servers.values { group.addTask { await server.drain(within: Self.drainMaximum) } }
    }
  }

  // MARK: On a follower

  /// Passes the TLS connections of a port that have a server name to a server of this node, instead of the leader's.
  package func divert(serverName: String, of port: String, to server: @escaping SocketServer.Handler) {
    state.withLock { $0.diversions[port] = (Array(serverName.utf8), server) }
  }

  private func diversion(of client: inout Connection, on port: String) async throws -> SocketServer.Handler? {
    guard let (serverName, server) = state.withLock({ $0.diversions[port] }) else { return nil }
    _ = try await client.receive(until: client.loop.deadline(in: Self.helloTimeout))
    // The name is plain text in the ClientHello. If it is missed, the leader serves the client as well.
    let hello = [UInt8](client.input.slice(from: 0, count: min(client.input.count, Self.helloBytesMaximum)))
    return hello.indices.contains { hello[$0...].starts(with: serverName) } ? server : nil
  }

  private func relay(_ client: consuming Connection, to name: String) async {
    var client = client
    let local: SocketServer.Handler?
    do { local = try await diversion(of: &client, on: name) } catch {
      return logger.debug("connection not relayed", ["port": .string(name), "cause": .error(error)])
    }
    if let local { return await local(client) }
    let (near, far) = RelayPipe.pair()
    let loop = client.loop
    let peer = client.peerAddress
    async let _: Void = forward(far, of: peer, to: name, on: loop)
    await near.run(client, isClient: true)
  }

  /// Has the leader answer one request that a server of this node has received. Both bodies are streamed. If
  /// the leader goes away during a download, the next leader sends the rest.
  package func forward(_ exchange: inout Exchange, of port: String) async throws(HTTPError) {
    let origin = RelayedRequest.Origin(exchange)
    var rest = try await withRequest(from: origin, to: port) { try await $0.run(&exchange) }
    while let missing = rest {
      rest = try await withRequest(from: origin, to: port) { try await $0.resume(missing, &exchange) }
    }
  }

  /// Returns a function that sends short requests to the leader on behalf of a client, and returns their responses.
  package func sender(for exchange: borrowing Exchange, of port: String)
    -> @Sendable (HTTPRequestHead, ByteBuffer) async throws(HTTPError) -> HTTPResponse
  {
    let origin = RelayedRequest.Origin(exchange)
    return { head, body throws(HTTPError) in
      try await self.withRequest(from: origin, to: port) { try await $0.send(head, body) }
    }
  }

  private func withRequest<Output>(
    from origin: RelayedRequest.Origin, to port: String, _ body: (inout RelayedRequest) async throws -> Output
  ) async throws(HTTPError) -> Output {
    let (near, far) = RelayPipe.pair()
    async let _: Void = forward(far, of: origin.peer, to: port + Self.requestsSuffix, on: origin.loop)
    defer { near.abort() }
    var request = RelayedRequest(near, from: origin)
    do { return try await body(&request) } catch { throw .response(to: error) }
  }

  private func forward(
    _ pipe: RelayPipe, of client: SocketAddress?, to name: String, on loop: EventLoop
  ) async {
    relayed.increment()
    defer { relayed.decrement() }
    var request = Varve_Replication_V1_Relay()
    request.server = name
    request.client = client.flatMap { $0.ip == nil ? nil : "\($0)" } ?? ""
    var deadline = loop.deadline(in: Failover.waitMaximum)
    let latest = loop.deadline(in: Self.handoverMaximum)
    // Until a leader has taken the connection, none of its bytes are sent, so another may get it instead.
    let isTaken = LockedValue(false)
    var cause = "the cluster has no leader"
    while loop.now < deadline && !Task.isCancelled {
      do {
        if let server = state.withLock({ $0.servers[request.server] }) {
          return try await connect(pipe, to: server, for: request) { isTaken.withLock { $0 = true } }
        }
        if let leader = replicator.status.activeLeader, leader != replicator.id {
          return try await network.withStream(to: leader, protocol: Self.protocolName) {
            [deadline, request] stream in
            try await stream.send(request)
            guard try await stream.receive(Varve_Replication_V1_Relay.self, until: deadline) != nil else {
              throw ReplicationError(
                "the leader does not serve \(request.server); do the nodes have the same configuration?")
            }
            isTaken.withLock { $0 = true }
            try await pipe.run(stream)
          }
        }
      } catch {
        if isTaken.withLock({ $0 }) { return pipe.abort() }
        cause = "\(error)"
      }
      if replicator.status.activeLeader != nil {
        deadline = min(latest, loop.deadline(in: Failover.waitMaximum))
      }
      do { try await loop.sleep(for: Failover.retryInterval) } catch { break }
    }
    pipe.abort()
    if Task.isCancelled { return }
    failures.increment()
    logger.debug("connection not relayed", ["port": .string(request.server), "cause": .string(cause)])
  }

  // MARK: On the leader

  /// Answers the single requests that nodes forward from a port, until the feature stops. These nodes have ended TLS,
  /// and have refused foreign pages.
  package func serveRequests(
    of port: HTTPServer.Configuration, with handler: some HTTPHandler, _ scope: FeatureScope
  ) throws {
    var inner = port
    inner.addresses = []
    inner.tls = nil
    inner.pageGuard = nil
    // The forwarding node times the client.
    inner.timeouts.body = .seconds(365 * 86_400)
    let server = try HTTPServer(
      inner, on: loops, time: scope.time, metrics: scope.metrics, logger: scope.logger, handler: handler)
    state.withLock { $0.servers[port.name + Self.requestsSuffix] = server }
    scope.onStop { _ in await server.drain(within: Self.drainMaximum) }
  }

  private func accept(_ stream: PeerStream) async throws {
    let deadline = stream.loop.deadline(in: Failover.waitMaximum)
    // The follower repeats its request while the server has not started.
    guard
      let request = try await stream.receive(
        Varve_Replication_V1_Relay.self, bytesMaximum: 1024, until: deadline),
      let server = state.withLock({ $0.servers[request.server] })
    else { return }
    let (near, far) = RelayPipe.pair()
    async let _: Void = {
      do {
        try await connect(far, to: server, for: request) { _ = await far.send(ByteBuffer()) }
      } catch { far.abort() }
    }()
    // The empty piece says that the server has taken the connection. A server that has begun to drain refuses it.
    guard await near.receive() != nil else { return }
    try await stream.send(Varve_Replication_V1_Relay(), until: deadline)
    try await near.run(stream)
  }

  private func connect(
    _ pipe: RelayPipe, to server: HTTPServer, for request: Varve_Replication_V1_Relay,
    onTaken: @escaping @Sendable () async -> Void
  ) async throws {
    let client = try SocketAddress(request.client.isEmpty ? "unix:relay" : request.client)
    let loop = loops.next()
    try await loop.run {
      let socket = try await server.connect(for: client, on: loop)
      await onTaken()
      await pipe.run(socket, isClient: false)
    }
  }
}
