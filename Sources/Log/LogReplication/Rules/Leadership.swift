public import Core
import EventLog
public import LibP2P
import Protobuf
public import Runtime

/// The leader, the in-sync set and the roster of a cluster. This is a single value in etcd, where every
/// change is a compare-and-swap of the whole value. On a Kafka cluster it is a record that only the leader
/// can write.
public struct Leadership: Hashable, Sendable {
  /// A copy of the log, and the node that has it.
  public struct Member: Hashable, Sendable {
    public let replica: UUID
    public let node: PeerID

    public init(replica: UUID, node: PeerID) {
      self.replica = replica
      self.node = node
    }
  }

  /// The version, which rises with each change, so that no value occurs twice.
  public var version: UInt64 = 1
  /// An id that changes when the cluster is recovered from a disaster.
  public var generation: UUID
  public var epoch: Int32
  /// The winner of the epoch. It leads only if it got etcd's response, and only until its process ends.
  public var leader: Member
  /// The replicas that have synced every committed record. Only they can become leader.
  public var inSync: [Member]
  public var roster: Roster
  /// Empty with etcd.
  public var ownership = Ownership()
  /// A leader may write events and tables that only its own release can read. The winner of an election therefore raises the
  /// format to its own, and from then on nodes of older releases can neither follow nor lead.
  public var format = Leadership.newestFormat
  var unknownFields = UnknownFields()

  /// The fields of newer releases. They are written back, because a swap compares the whole value.
  struct UnknownFields: Hashable, Sendable {
    var storage = UnknownStorage()

    func hash(into hasher: inout Hasher) { hasher.combine(storage.bytes) }
  }

  public static let newestFormat: UInt32 = 1

  /// The maximum size of the in-sync set. Further nodes follow too, but commits do not wait for them.
  public static let inSyncMaximum = 5

  /// True if the leader may go on with a partition in this state, by leaving the partition out.
  ///
  /// A partition that is still damaged has no good copy within reach. After a failed write, any other node would do better.
  func canLead(with status: Partition.Status) -> Bool {
    switch status {
    case .open: true
    case .readOnly(.damaged(let damage)): damage.partition.topic != .metadata
    case .readOnly, .stopped: roster.dataNodes.count == 1
    }
  }

  /// The value of a new or recovered cluster, whose first node then campaigns.
  public init(founder: Member, generation: UUID, epoch: Int32 = 0, roster: Roster) {
    self.generation = generation
    self.epoch = epoch
    self.roster = roster
    leader = founder
    inSync = [founder]
  }
}

/// The nodes of a cluster.
public struct Roster: Hashable, Sendable {
  public struct Node: Hashable, Sendable {
    public let id: PeerID
    public var name: String
    /// The address for replication. The node's other ports follow this port.
    public var address: HostPort
    /// True if the node keeps no log, and only takes part in etcd.
    public var isWitness: Bool

    /// The number of consecutive ports that a node uses: for replication, the relay, etcd's clients, and
    /// etcd's peers.
    public static let portCount: UInt16 = 4
    /// The ports at which a node's ports can begin.
    public static let firstPorts = 1...UInt16.max - portCount

    public var relayAddress: HostPort { HostPort(host: address.host, port: address.port + 1) }
    public var etcdEndpoint: HostPort { HostPort(host: address.host, port: address.port + 2) }
    public var etcdPeerPort: UInt16 { address.port + 3 }

    public init(id: PeerID, name: String, address: HostPort, isWitness: Bool = false) {
      self.id = id
      self.name = name
      self.address = address
      self.isWitness = isWitness
    }
  }

  /// The permission to join, for the holder of a key.
  public struct Invitation: Hashable, Sendable {
    public let key: PeerID
    public let expires: Timestamp

    /// The time is kept in whole seconds.
    public init(key: PeerID, expires: Timestamp) {
      self.key = key
      self.expires = Timestamp(seconds: expires.seconds, nanoseconds: 0) ?? expires
    }
  }

  /// The cluster's name for people.
  public var name: String
  /// The nodes in the order in which they have joined.
  public var nodes: [Node]
  public var invitations: [Invitation] = []

  public init(name: String, nodes: [Node]) {
    self.name = name
    self.nodes = nodes
  }

  public subscript(id: PeerID) -> Node? { nodes.first { $0.id == id } }

  /// The nodes that keep the log.
  public var dataNodes: [Node] { nodes.filter { !$0.isWitness } }

  /// The size below which the in-sync set never shrinks. It is one more than the number of nodes that may be
  /// lost, so that a member is left to lead. One of two nodes must be able to go on alone.
  public var inSyncMinimum: Int {
    max(1, (min(nodes.count { !$0.isWitness }, Leadership.inSyncMaximum) + 1) / 2)
  }

  public static let invitationsMaximum = 32

  /// Adds an invitation. At the limit the oldest invitation is dropped.
  public mutating func invite(_ invitation: Invitation, now: Timestamp) {
    invitations = (invitations.filter { $0.expires > now } + [invitation]).suffix(Self.invitationsMaximum)
  }

  /// The name of a node; its id if it is not listed.
  public func name(of id: PeerID) -> String { self[id]?.name ?? id.description }
}

/// A request to replace the value in etcd.
public struct LeadershipSwap: Hashable, Sendable {
  public let old: Leadership
  public let new: Leadership

  init(_ old: Leadership, _ change: (inout Leadership) -> Void) {
    var new = old
    new.version += 1
    change(&new)
    self.old = old
    self.new = new
  }

  public enum Outcome: Hashable, Sendable {
    case swapped
    /// Nothing was changed, because etcd has this value.
    case differs(Leadership)
    /// The request failed or timed out. It may still be applied, at any later time.
    case unknown
  }
}

/// The store of a cluster's `Leadership`: a key in etcd.
public protocol LeadershipStore: Sendable {
  /// Returns the value, which may be stale. It fails while etcd has no quorum.
  func read(timeout: Duration) async throws -> Leadership
  /// Sends the request once. Returns nil if the value was replaced, and otherwise the value that etcd has. After an error the
  /// outcome is unknown.
  func swap(_ swap: LeadershipSwap, timeout: Duration) async throws -> Leadership?
}

/// The identity of a partition. It uses the topic's id, which distinguishes the topic from earlier and later
/// topics of the same name.
public struct PartitionKey: Hashable, Comparable, Sendable {
  public let topic: UUID
  public let index: Int

  public init(topic: UUID, index: Int) {
    self.topic = topic
    self.index = index
  }

  public static func < (left: Self, right: Self) -> Bool {
    (left.topic, left.index) < (right.topic, right.index)
  }

  /// The partition of the internal topic.
  public static let topicList = PartitionKey(topic: .zero, index: 0)
}

/// The times after which nodes act. They decide only when something happens, never whether it is safe.
public struct ReplicationTiming: Hashable, Sendable {
  /// The pause between two checks of something that is about to happen, such as an election.
  public var retry = Duration.milliseconds(100)
  /// The silence of the leader after which the first member of the in-sync set campaigns.
  public var electionTimeout = Duration.seconds(2)
  /// The additional time for which each further member waits before it campaigns.
  public var stagger = Duration.milliseconds(200)
  /// The time within which a member has to acknowledge. A slower member is removed from the in-sync set.
  public var acknowledgement = Duration.seconds(1)
  /// A leader steps down when a member that it cannot remove has been silent for this long, or three times as long if most
  /// members respond.
  public var blockage = Duration.seconds(4)
  /// A leader stops sending when its own disk has hung for this long, so that another member takes over.
  public var diskStall = Duration.seconds(5)
  /// The timeout of the first requests to etcd. etcd holds a request for 7 s while its own leader is dead, so
  /// trying again is faster.
  public var request = Duration.milliseconds(500)
  /// The period of probes and of reading the key.
  public var poll = Duration.seconds(1)
  /// The timeout of the regular reading of the key.
  public var read = Duration.seconds(2)
  /// The time after which a silent connection to another node is closed, or a handshake is given up.
  public var connection = Duration.seconds(5)

  public init() {}

  /// The pause between two messages of an idle stream.
  public var heartbeat: Duration { min(max(retry, electionTimeout / 8), .milliseconds(500)) }

  /// Scales all times after which a node gives up on another node, on etcd, or on its disk.
  public init(electionTimeout: Duration) {
    let factor = electionTimeout / self.electionTimeout
    self.electionTimeout = electionTimeout
    acknowledgement = acknowledgement * factor
    blockage = blockage * factor
    diskStall = diskStall * factor
    // These times only grow, since a short election timeout makes neither etcd nor the network faster.
    let growth = max(1, factor)
    stagger = stagger * growth
    request = request * growth
    read = read * growth
    connection = connection * growth
  }

  /// The options for connections between nodes.
  public var peerOptions: PeerHost.Options {
    var options = PeerHost.Options()
    options.handshakeTimeout = connection
    options.silenceMaximum = connection
    options.redialBackoff = Backoff(.milliseconds(50), upTo: .seconds(1))
    return options
  }

  /// Returns the timeout of a request to etcd. It grows after some failures, to give a slow etcd more time.
  public func requestTimeout(afterFailures failures: Int) -> Duration {
    request * min(max(1, failures - 3), 10)
  }
}
