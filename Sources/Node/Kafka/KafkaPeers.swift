import Core
import KafkaGateway
import LibP2P
import LogReplication
import Observability
import Runtime

/// The Kafka ports of a cluster's nodes. Each node has the address of its port in its own configuration, which may change at a
/// restart, so they exchange them regularly.
///
/// A stream of their protocols carries one request and one response, each of which ends with its direction.
final class KafkaPeers: Sendable {
  /// Both sides send their address as `host:port`, or nothing while their port is closed.
  private static let addressProtocol = "/varve/kafka-address/1"
  /// See `KafkaBroker.respond(toFollower:)`.
  private static let leaderProtocol = "/varve/kafka-leader/1"
  private static let exchangeInterval = Duration.seconds(1)
  private static let exchangeTimeout = Duration.seconds(5)
  /// Clients give up after 30 s. It takes several syncs to create a partition.
  private static let leaderTimeout = Duration.seconds(20)
  /// A node stays a broker for this long after its connection has ended. librdkafka hangs for good if its transaction coordinator
  /// vanishes from the metadata while it uses it.
  private static let absenceMaximum = Duration.seconds(15)

  private struct State {
    var running: (id: PeerID, broker: KafkaBroker)?
    /// The address of a node stays while it is down.
    var addresses: [PeerID: HostPort] = [:]
    var lastConnected: [PeerID: MonotonicInstant] = [:]
  }

  private let state = LockedValue(State())
  private let logger: Logger
  private let time: any TimeSource
  private let started: MonotonicInstant

  /// The relay starts first, and must know all protocols by then.
  init(_ context: NodeContext) {
    logger = context.logger(KafkaFeature.loggingModule)
    time = context.time
    started = context.time.monotonic
    context.provide(PeerProtocol(name: Self.addressProtocol) { try await self.serveAddress($0) })
    context.provide(PeerProtocol(name: Self.leaderProtocol) { try await self.serveFollower($0) })
  }

  /// The cluster as a broker sees it.
  func cluster(_ relay: Relay, _ principals: Principals) -> any KafkaCluster {
    View(peers: self, relay: relay, principals: principals)
  }

  /// Announces the open port to the other nodes until the feature stops.
  ///
  /// - Parameter advertised: nil for one of the addresses at which the port listens.
  func announce(
    _ broker: KafkaBroker, at advertised: HostPort?, listening: [SocketAddress], _ relay: Relay,
    _ scope: FeatureScope
  ) {
    let replicator = relay.replicator
    let host = replicator.status.leadership.roster[replicator.id]?.address.host
    state.withLock { state in
      state.running = (replicator.id, broker)
      state.addresses[replicator.id] = advertised ?? Self.address(among: listening, host: host)
    }
    scope.onStop { _ in self.state.withLock { $0 = State() } }
    scope.every(Self.exchangeInterval, "kafka-addresses", after: .zero) {
      let (status, now) = (replicator.status, self.time.monotonic)
      self.state.withLock { state in
        for node in status.connected { state.lastConnected[node] = now }
        // The successor of a removed node may have its address.
        state.addresses = state.addresses.filter {
          $0.key == replicator.id || status.leadership.roster[$0.key] != nil
        }
      }
      await withDiscardingTaskGroup { group in
        for node in status.leadership.roster.nodes where !node.isWitness && status.connected.contains(node.id)
        {
          group.addTask { await self.exchangeAddresses(with: node.id, relay) }
        }
      }
    }
  }

  /// - Parameter host: the name under which the other nodes reach this one, for a port on all interfaces.
  private static func address(among listening: [SocketAddress], host: String?) -> HostPort? {
    let chosen = listening.first { $0.ip?.isLoopback == false } ?? listening.first { $0.ip != nil }
    guard case .ip(let ip, let port) = chosen else { return nil }
    let isWildcard = ip == .v4(0) || ip == .anyV6
    return (isWildcard ? host : "\(ip)").map { HostPort(host: $0, port: port) }
  }

  // MARK: Addresses

  private func exchangeAddresses(with peer: PeerID, _ relay: Relay) async {
    do {
      let response = try await relay.withStream(to: peer, protocol: Self.addressProtocol) { stream in
        let deadline = stream.loop.deadline(in: Self.exchangeTimeout)
        try await stream.sendWhole(self.ownAddress, until: deadline)
        return try await stream.receiveWhole(until: deadline)
      }
      try note(response, asAddressOf: peer)
    } catch PeerError.unsupportedProtocol {
      // Its Kafka port is off.
      state.withLock { $0.addresses[peer] = nil }
    } catch {
      logger.debug("exchanging Kafka addresses failed", ["peer": .describing(peer), "cause": .error(error)])
    }
  }

  private func serveAddress(_ stream: PeerStream) async throws {
    let deadline = stream.loop.deadline(in: Self.exchangeTimeout)
    try note(await stream.receiveWhole(until: deadline), asAddressOf: stream.peer)
    try await stream.sendWhole(ownAddress, until: deadline)
  }

  private var ownAddress: ByteBuffer {
    ByteBuffer(
      state.withLock { state in state.running.flatMap { state.addresses[$0.id] } }?.description ?? "")
  }

  private func note(_ bytes: ByteBuffer, asAddressOf node: PeerID) throws {
    // The node is starting or stopping.
    if bytes.isEmpty { return }
    let address = try HostPort(parsing: String(validating: bytes) ?? "")
    let isNewDuplicate = state.withLock { state in
      exchange(&state.addresses[node], with: address) != address
        && state.addresses.values.count { $0 == address } > 1
    }
    guard isNewDuplicate else { return }
    logger.warning(
      "several nodes have the same Kafka address, so clients may not find the leader",
      ["address": .describing(address), "setting": .string("kafka.advertise")])
  }

  // MARK: Requests for the leader

  private func serveFollower(_ stream: PeerStream) async throws {
    guard let broker = state.withLock({ $0.running?.broker }) else {
      throw ReplicationError("the Kafka port is closed")
    }
    let deadline = stream.loop.deadline(in: Self.leaderTimeout)
    let request = try await stream.receiveWhole(until: deadline)
    try await stream.sendWhole(broker.respond(toFollower: request), until: deadline)
  }

  private struct View: KafkaCluster {
    let peers: KafkaPeers
    let relay: Relay
    let principals: Principals

    private var replicator: any Replicator { relay.replicator }

    func updatePrincipals() async -> Bool {
      // A node that has just started would name too few brokers, so it takes no clients until the others have had time to respond.
      let isNew = peers.time.monotonic.since(peers.started) < KafkaPeers.exchangeTimeout
      if isNew && brokers.all.contains(where: { $0.address == nil }) { return false }
      return await principals.catchUpWithLeader()
    }

    var brokers: BrokerList {
      let (status, now) = (replicator.status, peers.time.monotonic)
      let (addresses, lastConnected) = peers.state.withLock { ($0.addresses, $0.lastConnected) }
      let leadership = status.leadership
      let all = leadership.roster.dataNodes.map { node in
        var broker = BrokerList.Broker(id: node.id.brokerID, address: addresses[node.id])
        broker.isConnected =
          node.id == replicator.id || status.connected.contains(node.id)
          || lastConnected[node.id].map { now.since($0) < KafkaPeers.absenceMaximum } == true
        broker.isInSync = leadership.inSync.contains { $0.node == node.id }
        return broker
      }
      // The status may have the next epoch already, which clients must not take for that of the former leader.
      let isActive = status.activeLeader == leadership.leader.node
      return BrokerList(
        all, own: replicator.id.brokerID, leaderID: isActive ? leadership.leader.node.brokerID : nil,
        epoch: leadership.epoch)
    }

    func sendToLeader(_ request: ByteBuffer) async throws -> ByteBuffer {
      guard let leader = replicator.status.activeLeader else {
        throw ReplicationError("the cluster has no leader")
      }
      return try await relay.withStream(to: leader, protocol: KafkaPeers.leaderProtocol) { stream in
        let deadline = stream.loop.deadline(in: KafkaPeers.leaderTimeout)
        try await stream.sendWhole(request, until: deadline)
        return try await stream.receiveWhole(until: deadline)
      }
    }
  }
}

extension PeerID {
  /// The node's number for Kafka clients. It depends on nothing but the node's key, so no other node's coming or going changes it.
  fileprivate var brokerID: Int32 {
    Int32(ByteBuffer(description).withReadableBytes { CRC32C.checksum(of: $0) } >> 1)
  }
}

extension PeerStream {
  fileprivate func sendWhole(_ bytes: ByteBuffer, until deadline: MonotonicInstant) async throws {
    if !bytes.isEmpty { try await send(bytes, until: deadline) }
    finishWriting()
  }

  fileprivate func receiveWhole(until deadline: MonotonicInstant) async throws -> ByteBuffer {
    while try await receive(until: deadline) > 0 {
      if input.count > Self.messageBytesMaximum {
        throw PeerError.messageTooLarge(bytesMaximum: Self.messageBytesMaximum)
      }
    }
    return input
  }
}
