import Cluster
import Database
import Log
import LogReplication
import Observability
import Projections
import Runtime

/// The nodes, disks and policies of the cluster.
struct ClusterFeature: NodeFeature {
  static let name = "cluster"
  static var projections: [any Projection] { get throws { [try ClusterDomain()] } }
  static var operations: [AnyNodeOperation] { ClusterOperations.all }

  private static let membersInterval = Duration.seconds(1)

  private let leader: NodeAddress?

  init(_ configuration: NodeConfiguration, _ context: NodeContext) { leader = configuration.follow.address }

  /// Returns nil on a node that follows another. It only keeps the tables, and the followed node takes the commands.
  func start(_ scope: FeatureScope) async throws -> DomainService<ClusterDomain>? {
    guard let leader else {
      let domain = try await scope.open(try ClusterDomain())
      if scope.features.isInCluster && scope.isServing {
        scope.every(Self.membersInterval, "members") { try await recordMembers(in: domain, scope) }
      }
      return domain
    }
    _ = try await scope.follow(try ClusterDomain())
    scope.logger.info("following node", ["node": .describing(leader.at)])
    return nil
  }

  private func recordMembers(in domain: DomainService<ClusterDomain>, _ scope: FeatureScope) async throws {
    guard !scope.hasLeaderSteps, let status = scope.features.clusterStatus, status.role == .leader else {
      return
    }
    let members = try await domain.read { tables throws(DatabaseError) in
      try await ClusterQueries(tables).nodes(includingRemoved: true)
    }
    for command in status.changes(to: members, now: scope.time.wall) { _ = try await domain.submit(command) }
  }
}
