public import Core
import EventLog
import KafkaProtocol

/// The cluster to which a broker belongs.
public protocol KafkaCluster: Sendable {
  var brokers: BrokerList { get }
  /// Passes a request to `KafkaBroker.respond(toFollower:)` on the leader, and returns its response.
  func sendToLeader(_ request: ByteBuffer) async throws -> ByteBuffer
  /// Applies the changes of principals that the leader has committed. Without a leader it keeps those that the node has, and returns
  /// false if it has not read them since its start.
  func updatePrincipals() async -> Bool
}

/// The nodes that keep the log, as one of them sees them. All partitions, groups and transactions have the same leader.
public struct BrokerList: Sendable {
  public struct Broker: Sendable {
    public let id: Int32
    /// Nil until the node has announced its Kafka port.
    public var address: HostPort?
    /// False if the node that makes the list has no connection to it.
    public var isConnected = true
    public var isInSync = true

    public init(id: Int32, address: HostPort?) {
      self.id = id
      self.address = address
    }
  }

  public var all: [Broker]
  public var own: Int32
  /// Nil unless the leader of `epoch` is active.
  public var leaderID: Int32?
  public var epoch: Int32

  public init(_ all: [Broker], own: Int32, leaderID: Int32?, epoch: Int32) {
    self.all = all
    self.own = own
    self.leaderID = leaderID
    self.epoch = epoch
  }

  /// The list of a node that is not part of a cluster.
  init(only address: HostPort, epoch: Int32) {
    self.init([Broker(id: 1, address: address)], own: 1, leaderID: 1, epoch: epoch)
  }

  typealias Endpoint = (id: Int32, address: HostPort)

  /// The brokers to which clients should connect. Admin clients wait for each of them, so those that are down are left out. A node
  /// without a leader may itself be the one that is cut off, and names all, so that its clients can find the others.
  var endpoints: [Endpoint] {
    let hasLeader = leader != nil
    return all.filter { $0.isConnected || !hasLeader }.compactMap { broker in
      broker.address.map { (broker.id, $0) }
    }
  }

  /// Nil while clients have no leader to go to.
  var leader: Endpoint? {
    all.first { $0.id == leaderID }.flatMap { broker in broker.address.map { (broker.id, $0) } }
  }

  /// Kafka's tools take the first replica for the preferred leader.
  var replicas: [Int32] { (all.filter { $0.id == leaderID } + all.filter { $0.id != leaderID }).map(\.id) }
  var inSync: [Int32] { all.filter(\.isInSync).map(\.id) }
  var offline: [Int32] { all.filter { !$0.isConnected }.map(\.id) }
}

extension KafkaBroker {
  /// The brokers as this node has last seen them.
  func brokers(_ context: CallContext) -> BrokerList {
    cluster?.brokers ?? BrokerList(only: context.session.advertised, epoch: log.topicList.leaderEpoch ?? 0)
  }

  /// The brokers, once the log has all changes of topics that were committed before. A leader that was replaced is never named.
  func confirmedBrokers(_ context: CallContext) async -> BrokerList {
    var list = brokers(context)
    if list.leaderID != nil, await !passesBarrier() { list.leaderID = nil }
    return list
  }

  /// False if the node cannot tell whether it has all committed records.
  func passesBarrier() async -> Bool {
    do { try await log.passBarrier() } catch { return false }
    return true
  }

  /// True on a node of a cluster whose log does not accept appends.
  var isFollower: Bool { cluster != nil && !log.acceptsAppends }

  /// True if the node leads, and no other has been elected before the call.
  func confirmsLeadership() async -> Bool {
    if isFollower { return false }
    return await passesBarrier()
  }

  /// Only the leader changes topics.
  func requireController() throws(CallFailure) {
    if isFollower { throw CallFailure(controlling: .notLeader) }
  }

  /// True if fewer replicas are in sync than a topic demands for `acks=all`. A single node ignores the setting.
  func lacksReplicas(for settings: TopicSettings) -> Bool {
    guard let cluster, let minimum = settings.kafkaConfigs["min.insync.replicas"].flatMap({ Int($0) }) else {
      return false
    }
    return cluster.brokers.inSync.count < minimum
  }
}

extension CallFailure {
  /// The error of a change of a topic.
  init(controlling error: LogError) {
    self.init(KafkaError(error, notLeader: .notController), error.description)
  }

  /// The error of an append of a coordinator.
  init(coordinating error: LogError) { self.init(KafkaError(coordinating: error), error.description) }
}

extension KafkaError {
  init(coordinating error: LogError) { self.init(error, notLeader: .notCoordinator) }

  /// Clients look for the new leader only after the error that they expect for the kind of call. Some give up after the others.
  fileprivate init(_ error: LogError, notLeader: KafkaError) {
    self.init(error)
    if self == .notLeaderOrFollower { self = notLeader }
  }
}
