package import Crypto
import Log
package import LogReplication

/// The node's part in a cluster.
package struct ReplicationFeature: NodeFeature {
  package static let name = "replication"

  package init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {}

  /// Returns nil on a node that is not part of a cluster.
  package func start(_ scope: FeatureScope) async throws -> Replication? { nil }
}

/// A running node of a cluster.
package final class Replication: Sendable {
  package let replicator: Replicator
  /// The node's identity towards the others.
  package let key: Ed25519.PrivateKey

  init(replicator: Replicator, key: Ed25519.PrivateKey) {
    self.replicator = replicator
    self.key = key
  }
}

extension NodeConfiguration {
  /// True if the data directory belongs to a cluster.
  package var isInCluster: Bool { false }
}
