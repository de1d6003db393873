import ClusterCalls
import Lifecycle
import Log
import LogReplication
import NodeTables
import Observability
import Projections
import Runtime

/// Lets the nodes of a cluster with PostgreSQL lead different partitions of a domain: docs/internals/partitions.md.
///
/// It opens the projection engine on followers too, and carries the events that they have decided to the leader's log. All other
/// tables still wait for `ProjectionsFeature`, and so for the node to lead.
struct PartitionsFeature: NodeFeature {
  static let name = "partitions"
  static let loggingModule = "projections"

  static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.spreadsSync ? nil : "sync.partitions"
  }

  private let projections: ProjectionsFeature
  private let partitions: Int
  private let appends: PeerMethod<ForwardedAppend, ForwardedAppend.Outcome>
  private let replicator = LockedValue<(any ClusterReplicator)?>(nil)

  init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    projections = try ProjectionsFeature(configuration, context)
    partitions = configuration.sync.partitions
    appends = PeerMethod("append", context.calls)
    context.metrics.gauge(
      "varve_sync_led_partitions", help: "Partitions of the sync server that are assigned to the node."
    ) {
      [replicator, partitions] in
      guard let replicator = replicator.withLock({ $0 }), case let status = replicator.status,
        status.activeLeader != nil
      else { return 0 }
      return Double((0..<partitions).count { status.leadership.leader(ofPartition: $0) == replicator.id })
    }
  }

  func start(_ scope: FeatureScope) async throws -> OpenProjections {
    let log = try await scope.need(LogFeature.self)
    let replication = try await scope.need(ReplicationFeature.self)
    replicator.withLock { $0 = replication?.replicator }
    try await appends.start(scope) { request, _ in
      try await request.execute(in: log, partitionedTopics: Features.partitionedTopics)
    }
    let opened = try await projections.open(beside: log, scope) { events, partition, first throws(LogError) in
      try await appends.forward(events, to: partition, at: first)
    }
    scope.every(.seconds(1), "silent-writers") { try await opened.engine.endSilentWriters() }
    return opened
  }

}
