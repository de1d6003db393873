import Core
import Database
import Features
import FilesOnCluster
import LibP2P
import LogReplication
import Observability
import Projections
import Runtime
import SyncOnCluster
import Topology

/// Removes the nodes of a cluster on Kafka that are gone and hold no data. If such a node returns, it joins as a new one.
final class AbsentNodes: Sendable {
  /// Longer than the restart of a machine.
  private static let patienceMaximum = Duration.seconds(120)

  private let patience: Duration
  /// By this leader's own observation, so that an outage of all nodes counts against none.
  private let absentSince = LockedValue<[PeerID: MonotonicInstant]>([:])

  /// No node without disks is awaited for longer than one with disks.
  init(rebuildDelay: Duration) { patience = min(rebuildDelay, Self.patienceMaximum) }

  /// Call it on the leader at intervals. The domain follows the roster afterwards.
  func remove(
    from replicator: any ClusterReplicator, members: [ClusterNode], of domain: DomainService<TopologyDomain>,
    _ scope: FeatureScope
  ) async throws {
    let status = replicator.status
    let now = scope.time.monotonic
    let before = absentSince.withLock { $0 }
    let absent = status.leadership.roster.nodes.filter {
      $0.id != replicator.id && !status.connected.contains($0.id)
    }
    let since = Dictionary(absent.map { ($0.id, before[$0.id] ?? now) }) { first, _ in first }
    absentSince.withLock { $0 = since }
    for node in absent where now.since(since[node.id] ?? now) >= patience {
      guard let member = status.member(node.id, among: members)?.id else { continue }
      let disks = try await domain.read { tables throws(DatabaseError) in
        try await TopologyQueries(tables).disks(of: member)
      }
      let blobs = scope.context.provided(ClusterBlobStore.self).last
      guard disks.isEmpty, try await blobs?.findNodesWithUnmovedBlobs().contains(node.id.description) != true
      else { continue }
      try await replicator.changeRoster { roster in roster.nodes.removeAll { $0.id == node.id } }
      scope.logger.info("absent node removed", ["node": .string(node.name)])
    }
  }
}
