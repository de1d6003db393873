package import Core
package import LibP2P
package import LogReplication

/// The part of a cluster's control plane that depends on the engine: `MembershipOnEtcd` or `MembershipOnKafka`. The start
/// hands one of them to `ClusterControl`.
package protocol ClusterMembership: Sendable {
  /// The name of the engine in messages.
  var engineName: String { get }

  // MARK: Copies of the log

  var inSyncMaximum: Int { get }
  /// The number of nodes that have to be in sync for writes to go on.
  func inSyncMinimum(of roster: Roster) -> Int
  /// The replicas whose copies of a record make it committed.
  func committingReplicas(in leadership: Leadership) -> [Leadership.Member]
  /// True if a node whose disk is full may stop copying the log.
  func mayStopCopying(_ node: PeerID, in leadership: Leadership) -> Bool

  // MARK: Nodes

  var nodesMaximum: Int { get }
  /// The secret with which a removed node can join again, in the words of a warning; nil if the node needs a token.
  var rejoiningSecret: String? { get }
  /// Throws if the engine has no place for this kind of node.
  func requireAdmissible(_ node: Roster.Node) throws
  /// Prepares the engine for a roster without the node. `endRemoval` follows, even after a failure.
  func beginRemoval(of name: String) async throws
  func endRemoval()
  /// Notes the nodes of a new `Leadership`.
  func follow(_ roster: Roster)

  // MARK: Shared keys

  /// Brings this node's keys up to date.
  func followKeys(_ control: ClusterControl) async throws
  /// Replaces the keys of the cluster. Only the leader calls it.
  func replaceKeys(_ control: ClusterControl) async throws
  /// Throws unless the nodes get their keys from each other.
  func requireKeyExchange() throws

  // MARK: Reports

  /// The reason why this node's own part of the engine does not run.
  var failure: String? { get }
  func describe(in report: inout ControlResponse) async throws
  /// Examines the engine for an operator, which can take a few seconds.
  func inspect(_ control: ClusterControl) async throws -> EngineStatus
}

/// The state of etcd or Kafka, as one node sees it.
package struct EngineStatus: Sendable {
  package struct EtcdMember: Sendable {
    package let name: String
    package let isVoter: Bool
    package let responds: Bool
  }

  package struct Kafka: Sendable {
    package let brokers: [HostPort]
    package let failure: String?
  }

  package var etcdMembers: [EtcdMember] = []
  package var etcdFailure: String?
  package var kafka: Kafka?
  /// True if the nodes run the members of etcd, so that a member is lost together with its node.
  package var runsOnNodes = false
  /// The number of members that an election needs.
  var quorum = 0

  /// The number of voters that would respond after the loss of some nodes.
  package func votes(without lost: [String] = []) -> Int {
    etcdMembers.count { $0.isVoter && $0.responds && !(runsOnNodes && lost.contains($0.name)) }
  }

  package func canElect(without lost: [String]) -> Bool { votes(without: lost) >= quorum }
}
