import Database
import EventLog
import Features
import FilesOnCluster
import LogReplication
import Projections
import Runtime
import Topology

/// The failure domains of the nodes that have one, by their names. The leader keeps this copy, so that the status of the cluster never
/// waits for the tables.
final class FailureDomainLabels: Sendable {
  let byNode = LockedValue<[String: String]>([:])
}

/// The nodes, disks and policies of the cluster.
struct TopologyFeature: NodeFeature {
  static let name = "cluster"
  static var projections: [any Projection] { get throws { [try TopologyDomain()] } }

  private static let membersInterval = Duration.seconds(1)

  private let recorded = CachedQuery<[ClusterNode]>()
  private let labels = FailureDomainLabels()
  private let creation: TopologyCommand?
  private let absent: AbsentNodes?

  init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    let engine = configuration.engine
    absent = engine.absentNodes()
    creation = try engine.topologyCreation()
  }

  func start(_ scope: FeatureScope) async throws -> DomainService<TopologyDomain> {
    let domain = try await scope.open(try TopologyDomain())
    if let creation {
      try await scope.whenLeading {
        // A node that takes over while PostgreSQL is down must not end for a command that has no effect.
        guard domain.positions[0].next == .zero else { return }
        do { try await domain.submit(creation) } catch CommandError<TopologyError>.refused(.clusterExists) {
          return
        }
      }
    }
    if scope.features.isInCluster && scope.isServing {
      scope.provide(labels)
      let replicator = try await scope.need(ReplicationFeature.self)?.replicator
      scope.every(Self.membersInterval, "members") {
        try await recordMembers(of: replicator, in: domain, scope)
      }
    }
    return domain
  }

  private func recordMembers(
    of replicator: (any ClusterReplicator)?, in domain: DomainService<TopologyDomain>, _ scope: FeatureScope
  ) async throws {
    guard !scope.hasLeaderSteps, let replicator, let status = scope.features.clusterStatus,
      status.role == .leader
    else {
      return
    }
    let members = try await recorded.value(in: domain) {
      try await domain.read { tables throws(DatabaseError) in
        try await TopologyQueries(tables).nodes(includingRemoved: true)
      }
    }
    var found: [String: String] = [:]
    for node in status.leadership.roster.nodes {
      found[node.name] = status.member(node.id, among: members)?.failureDomain
    }
    labels.byNode.withLock { [found] in $0 = found.filter { !$0.value.isEmpty } }
    for command in status.changes(to: members, now: scope.time.wall) { _ = try await domain.submit(command) }
    try await absent?.remove(from: replicator, members: members, of: domain, scope)
  }
}
