public import Core
public import Crypto
package import EventLog
public import LibP2P
package import Observability
public import Runtime

/// The component that decides whether a node leads, and so may append to its log.
public protocol Replicator: AnyObject, Sendable {
  var id: PeerID { get }
  var status: ReplicationStatus { get }
}

/// The replicator of a single node, which leads a cluster of one for as long as it runs. It has no port and holds no elections.
public final class SoloReplicator: Replicator {
  public let id: PeerID
  public let status: ReplicationStatus

  public init(name: String) throws {
    id = PeerID(try Ed25519.PrivateKey().publicKey)
    let node = Roster.Node(id: id, name: name, address: HostPort(host: "localhost", port: 0))
    var status = ReplicationStatus(
      role: .leader,
      leadership: Leadership(
        founder: Leadership.Member(replica: .zero, node: id), generation: .zero,
        roster: Roster(name: name, nodes: [node])))
    status.activeLeader = id
    status.hasCaughtUp = true
    self.status = status
  }
}

/// A node's part in a cluster of several: it keeps the node's log equal to the logs of the other nodes, and
/// takes part in elections.
///
/// With `PeerReplicator` the nodes copy from their leader, and elect it in etcd. With `KafkaReplicator` a
/// Kafka cluster does both.
public protocol ClusterReplicator: Replicator {
  /// The connections to the other nodes.
  var peers: PeerHost { get }
  /// The replicator's own event loop, so that busy gateways delay neither commits nor heartbeats.
  var loop: EventLoop { get }
  /// The present status, and then its changes. A slow reader misses all but the latest status. The stream
  /// ends when the replicator stops.
  var statuses: AsyncStream<ReplicationStatus> { get }

  /// Returns the address at which the node listens. Call `stop` even if this fails.
  @discardableResult
  func start() async throws -> SocketAddress
  /// Stops replicating. A leader first asks another node to take over, which is much faster than an election after its silence.
  ///
  /// - Parameter successor: the node to ask, if it is in sync.
  func stop(successor: PeerID?) async
  /// Changes the nodes or the invitations, on the leader. After a timeout the change may still take effect.
  func changeRoster(_ change: @escaping @Sendable (inout Roster) throws -> Void) async throws
}

extension ClusterReplicator {
  /// Heals the damaged and stopped partitions of the log until the task is cancelled.
  package func keepHealing(_ log: EventLog) async {
    while await tick(.milliseconds(500)) { await log.heal() }
  }

  /// Sleeps for a duration. Returns false if the task is cancelled.
  package func pause(_ duration: Duration) async -> Bool {
    do { try await loop.sleep(for: duration) } catch { return false }
    return true
  }

  /// Like `pause`, between two runs of periodic work.
  func tick(_ interval: Duration) async -> Bool {
    do { try await loop.sleep(until: loop.time.tick(in: interval)) } catch { return false }
    return true
  }

  /// Keeps the log's retention going until the task is cancelled. All nodes request the confirmation at the
  /// same time of day, so that they share one barrier.
  package func confirmSettings(of log: EventLog, logger: Logger) async {
    let interval = Int64(EventLog.confirmationInterval.wholeNanoseconds)
    while await pause(.nanoseconds(interval - loop.time.wall.nanoseconds % interval)) {
      guard status.activeLeader != nil else { continue }
      do { try await log.confirmSettings() } catch {
        logger.debug("retention postponed", ["cause": .error(error)])
      }
    }
  }
}

public struct ReplicatorConfiguration: Sendable {
  public var key: Ed25519.PrivateKey
  public var cluster: UUID
  /// The newest `Leadership` that the node has stored. It names the nodes to connect to.
  public var leadership: Leadership
  public var address: SocketAddress
  public var timing = ReplicationTiming()
  public var time: any TimeSource = SystemTime()
  /// The bytes per second that a leader sends to a node that is catching up; nil for no limit.
  public var catchUpRate: Int?
  /// Further protocols. Holders of invitations can open them too, so a handler checks its peer against the roster.
  public var handlers: [String: PeerHost.Handler] = [:]

  public init(key: Ed25519.PrivateKey, cluster: UUID, leadership: Leadership, address: SocketAddress) {
    self.key = key
    self.cluster = cluster
    self.leadership = leadership
    self.address = address
  }
}

/// The peers that a node accepts: the other nodes of the roster, and the holders of its invitations.
package struct AuthorizedPeers {
  /// Invitations that were used stay authorized until they expire, so that their holders get a response.
  private var invitations: Set<Roster.Invitation> = []
  private var known: [KnownPeer] = []

  package init() {}

  package mutating func update(_ host: PeerHost, to roster: Roster, now: Timestamp) {
    invitations = invitations.union(roster.invitations).filter { $0.expires > now }
    let peers =
      roster.nodes.filter { $0.id != host.id }.map { KnownPeer($0.id, addresses: [$0.address]) }
      + invitations.sorted { $0.expires < $1.expires }.map { KnownPeer($0.key) }
    if exchange(&known, with: peers) != peers { host.setPeers(peers) }
  }
}

extension Logger {
  package func report(_ event: PeerEvent, among roster: Roster) {
    switch event {
    case .connected(let peer) where roster[peer] != nil:
      info("node connected", ["node": .string(roster.name(of: peer))])
    case .disconnected(let peer, let cause) where roster[peer] != nil:
      warning("node disconnected", ["node": .string(roster.name(of: peer)), "cause": .error(cause)])
    case .refused(let address, let cause):
      debug("peer refused", ["address": .string(address?.description ?? ""), "cause": .error(cause)])
    default: break
    }
  }
}
