package import AccessService
import ClusterCalls
package import Core
package import Features
package import KafkaGateway
import LibP2P
import LogReplication
import Observability
package import Runtime

/// The Kafka ports of a cluster's nodes. Each node has the address of its port in its own configuration, which may change at a
/// restart, so they exchange them whenever they connect or open the port.
package final class KafkaPeers: Sendable {
  private static let exchangeInterval = Duration.seconds(1)
  /// A node that has restarted without a Kafka port says nothing, and its short absence may go unnoticed.
  private static let repetitionInterval = Duration.seconds(30)
  private static let exchangeTimeout = Duration.seconds(5)
  /// A node stays a broker for this long after its connection has ended. librdkafka hangs for good if its transaction coordinator
  /// vanishes from the metadata while it uses it.
  private static let absenceMaximum = Duration.seconds(15)

  private struct State {
    var running: (id: PeerID, broker: KafkaBroker)?
    /// The address of a node stays while it is down.
    var addresses: [PeerID: HostPort] = [:]
    var lastConnected: [PeerID: MonotonicInstant] = [:]
    /// The time of the last exchange with each node that has been connected ever since.
    var exchanged: [PeerID: MonotonicInstant] = [:]
  }

  /// Both sides send their address as `host:port`, or nothing while their port is closed.
  private let addresses: PeerMethod<String, String>
  /// See `KafkaBroker.respond(toFollower:)`.
  private let changes: PeerMethod<ByteBuffer, ByteBuffer>
  private let state = LockedValue(State())
  private let logger: Logger
  private let time: any TimeSource
  private let started: MonotonicInstant

  /// The relay starts first, and must know all methods by then.
  package init(_ context: NodeContext) {
    logger = context.logger("kafka")
    time = context.time
    started = context.time.monotonic
    addresses = PeerMethod("kafka-address", context.calls)
    changes = PeerMethod("kafka-change", context.calls)
    addresses.serve { address, source in
      if let peer = source.peer { try self.note(address, asAddressOf: peer) }
      return self.ownAddress
    }
    changes.serve { request, _ in
      try await self.state.withLock { $0.running?.broker }?.respond(toFollower: request)
    }
  }

  /// The cluster as a broker sees it.
  package func cluster(_ network: PeerNetwork, _ principals: Principals) -> any KafkaCluster {
    View(peers: self, network: network, principals: principals)
  }

  /// Announces the open port to the other nodes until the feature stops.
  ///
  /// - Parameter advertised: nil for one of the addresses at which the port listens.
  package func announce(
    _ broker: KafkaBroker, at advertised: HostPort?, listening: [SocketAddress], _ network: PeerNetwork,
    _ scope: FeatureScope
  ) {
    let replicator = network.replicator
    let host = replicator.status.leadership.roster[replicator.id]?.address.host
    state.withLock { state in
      state.running = (replicator.id, broker)
      state.addresses[replicator.id] = advertised ?? Self.address(among: listening, host: host)
    }
    scope.onStop { _ in self.state.withLock { $0 = State() } }
    scope.spawn {
      for await status in replicator.statuses {
        self.state.withLock { $0.exchanged = $0.exchanged.filter { status.connected.contains($0.key) } }
      }
    }
    scope.every(Self.exchangeInterval, "kafka-addresses", after: .zero) {
      let status = replicator.status
      let now = self.time.monotonic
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
          let last = self.state.withLock { $0.exchanged[node.id] }
          if let last, now.since(last) < Self.repetitionInterval { continue }
          group.addTask { await self.exchangeAddresses(with: node.id) }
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

  private func exchangeAddresses(with peer: PeerID) async {
    do {
      let response = try await addresses.call(ownAddress, on: peer, within: Self.exchangeTimeout)
      try note(response, asAddressOf: peer)
      if !response.isEmpty { state.withLock { $0.exchanged[peer] = time.monotonic } }
    } catch let error as CallError where error.kind == .refused {
      // Its Kafka port is off.
      state.withLock { $0.addresses[peer] = nil }
    } catch {
      logger.debug("exchanging Kafka addresses failed", ["peer": .describing(peer), "cause": .error(error)])
    }
  }

  private var ownAddress: String {
    state.withLock { state in state.running.flatMap { state.addresses[$0.id] } }?.description ?? ""
  }

  private func note(_ text: String, asAddressOf node: PeerID) throws {
    // The node is starting or stopping.
    if text.isEmpty { return }
    let address = try HostPort(parsing: text)
    let isNewDuplicate = state.withLock { state in
      exchange(&state.addresses[node], with: address) != address
        && state.addresses.values.count { $0 == address } > 1
    }
    guard isNewDuplicate else { return }
    logger.warning(
      "several nodes have the same Kafka address, so clients may not find the leader",
      ["address": .describing(address), "setting": .string("kafka.advertise")])
  }

  // MARK: The broker's view

  private struct View: KafkaCluster {
    let peers: KafkaPeers
    let network: PeerNetwork
    let principals: Principals

    private var replicator: any ClusterReplicator { network.replicator }

    func updatePrincipals() async -> Bool {
      // A node that has just started would name too few brokers, so it takes no clients until the others have had time to respond.
      let isNew = peers.time.monotonic.since(peers.started) < KafkaPeers.exchangeTimeout
      if isNew && brokers.all.contains(where: { $0.address == nil }) { return false }
      return await principals.catchUpWithLeader()
    }

    var brokers: BrokerList {
      let status = replicator.status
      let now = peers.time.monotonic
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
      // Kafka's clients repeat their requests themselves.
      try await peers.changes.callLeader(request, isRepeatable: false, waits: false).response
    }
  }
}

extension PeerID {
  /// The node's number for Kafka clients. It depends on nothing but the node's key, so no other node's coming or going changes it.
  fileprivate var brokerID: Int32 {
    Int32(ByteBuffer(description).withReadableBytes { CRC32C.checksum(of: $0) } >> 1)
  }
}
