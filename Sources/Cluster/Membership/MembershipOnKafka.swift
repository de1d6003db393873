import CommandLine
package import Core
package import KafkaLog
package import LibP2P
package import LogReplication
import Runtime

/// The membership of a cluster whose log is in Kafka. Kafka also keeps the roster and the shared keys, so the cluster
/// depends on no node's data directory.
package final class MembershipOnKafka: ClusterMembership {
  private struct Attachment {
    weak var replicator: KafkaReplicator?
  }

  private let brokers: [HostPort]
  private let sealedKeys: SealedKeys
  private let attachment = LockedValue(Attachment())

  package init(brokers: [HostPort], sealedKeys: SealedKeys) {
    self.brokers = brokers
    self.sealedKeys = sealedKeys
  }

  /// Sets the replicator. The reference is weak for the same reason as in `ClusterControl.attach`.
  package func attach(_ replicator: KafkaReplicator) { attachment.withLock { $0.replicator = replicator } }

  private var replicator: KafkaReplicator {
    get throws {
      guard let replicator = attachment.withLock({ $0.replicator }) else {
        throw CommandFailure(.unavailable, "the node is stopping")
      }
      return replicator
    }
  }

  package var engineName: String { "Kafka" }

  // MARK: Copies of the log

  package var inSyncMaximum: Int { .max }

  package func inSyncMinimum(of roster: Roster) -> Int { 1 }

  /// A record is committed when Kafka has it, whether or not any node has a copy.
  package func committingReplicas(in leadership: Leadership) -> [Leadership.Member] { [] }

  /// A node can lead, and so delete records, only after it has copied everything.
  package func mayStopCopying(_ node: PeerID, in leadership: Leadership) -> Bool { false }

  // MARK: Nodes

  package var nodesMaximum: Int { Roster.nodesMaximumOnKafka }

  package var rejoiningSecret: String? { "its credentials for Kafka" }

  package func requireAdmissible(_ node: Roster.Node) throws {
    if node.isWitness { throw CommandFailure(.data, "nodes on a Kafka cluster need no witness") }
  }

  // The brokers do not know the nodes, so changes of the roster do not concern them.
  package func beginRemoval(of name: String) {}
  package func endRemoval() {}
  package func follow(_ roster: Roster) {}

  // MARK: Shared keys

  package func followKeys(_ control: ClusterControl) async throws {
    guard let found = try await replicator.installation(), found.cluster == control.cluster else { return }
    let keys = control.keys
    let files = try sealedKeys.open(found.sealedKeys, of: control.cluster)
    let stored = try SharedKeys(in: files, rings: keys.ringPaths)
    if stored.version > keys.version { try await keys.merge(stored) }
  }

  /// Stores the new keys in Kafka before any node uses them, since all data directories may be lost at any moment.
  package func replaceKeys(_ control: ClusterControl) async throws {
    let cluster = control.cluster
    let rings = control.keys.ringPaths
    try await replicator.changeInstallation { [sealedKeys] installation in
      let files = try sealedKeys.open(installation.sealedKeys, of: cluster)
      let new = try SharedKeys(in: files, rings: rings).replaced()
      installation.sealedKeys = try sealedKeys.seal(new.stored(in: files), of: cluster)
    }
    try await followKeys(control)
  }

  package func requireKeyExchange() throws {
    throw CommandFailure(.data, "nodes on a Kafka cluster take their keys from Kafka")
  }

  // MARK: Reports

  // No part of Kafka runs on the node.
  package var failure: String? { nil }
  package func describe(in report: inout ControlResponse) {}

  package func inspect(_ control: ClusterControl) throws -> EngineStatus {
    var status = EngineStatus()
    status.kafka = EngineStatus.Kafka(brokers: brokers, failure: try replicator.status.storeFailure)
    return status
  }
}
