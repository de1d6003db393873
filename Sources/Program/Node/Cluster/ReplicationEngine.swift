import Core
import Disk
import EventLog
import Features
import LogReplication
import Membership
import Observability
import Runtime
import Topology

/// The steps of a node's start that depend on where its log is kept: `EtcdReplication` or `KafkaReplication`.
///
/// `NodeConfiguration.engine` makes the choice. The requirements are in the order in which a start uses them.
protocol ReplicationEngine: Sendable {
  associatedtype Members: ClusterMembership

  // MARK: Before the features start

  /// Throws if the configuration or the data directory does not suit the engine.
  func checkConfiguration() throws
  /// Throws if this machine lacks a program that a node of a cluster runs.
  func requirePrograms() throws
  /// Founds or joins a cluster if the configuration asks for that. Returns false if a signal has stopped the process
  /// meanwhile. It blocks the main thread.
  func enroll(report: @escaping @Sendable (String) throws -> Void) throws -> Bool

  // MARK: LogFeature

  func configure(_ log: inout EventLog.Configuration)
  /// Returns the source of the records that are not on the node's disk; nil if the disk has all records.
  func remoteRecords(logger: Logger) -> (any RemoteRecords)?
  /// Returns the `MachineMemory` by which a replicated log notices that its disk has gone back in time; nil if the log
  /// needs none. It blocks.
  func logMemory(logger: Logger) -> FilePath?

  // MARK: ReplicationFeature

  /// Returns the node with the address that it has at this start.
  func locate(_ stored: Roster.Node, on loop: EventLoop) async throws -> Roster.Node
  func openMembership(for member: StartingMember, _ scope: FeatureScope) async throws -> Members
  func makeReplicator(
    _ options: ReplicatorConfiguration, for member: StartingMember, in membership: Members,
    _ scope: FeatureScope
  ) async throws -> any ClusterReplicator
  /// Starts the background work that needs a running replicator.
  func supervise(_ membership: Members, _ control: ClusterControl, on loop: EventLoop, _ scope: FeatureScope)
    throws
  /// Returns the files that the leader gives to a node that joins. It blocks.
  func joinFiles(for node: Roster.Node) throws -> [JoinResponse.File]

  // MARK: TopologyFeature

  /// Returns the command with which the first leader creates the cluster's domain; nil if the founding has done that.
  func topologyCreation() throws -> TopologyCommand?
  /// Returns nil if only an operator removes nodes.
  func absentNodes() -> AbsentNodes?
}

/// The facts about a starting node that `ReplicationFeature` hands to its engine.
struct StartingMember: Sendable {
  let cluster: UUID
  let own: Roster.Node
  /// The roster that the node has stored, which may be outdated.
  let roster: Roster
  let listenAddress: IPAddress
  /// Nil on a witness.
  let log: EventLog?
  let restart: ProcessRestart
  /// The event loop of the control plane.
  let loop: EventLoop
}

extension NodeConfiguration {
  /// See `ReplicationEngine.enroll`.
  package func enroll(report: @escaping @Sendable (String) throws -> Void) throws -> Bool {
    try engine.enroll(report: report)
  }
}
