import Cluster
import Log
import Observability
import Projections

/// The nodes, disks and policies of the cluster.
struct ClusterFeature: NodeFeature {
  static let name = "cluster"
  static var projections: [any Projection] { get throws { [try ClusterDomain()] } }
  static var operations: [AnyNodeOperation] { ClusterOperations.all }

  private let leader: NodeAddress?

  init(_ configuration: NodeConfiguration, _ context: NodeContext) { leader = configuration.follow.address }

  /// Returns nil on a node that follows another. It only keeps the tables, and the followed node takes the commands.
  func start(_ scope: FeatureScope) async throws -> DomainService<ClusterDomain>? {
    guard let leader else { return try await scope.open(try ClusterDomain()) }
    _ = try await scope.follow(try ClusterDomain())
    scope.logger.info("following node", ["node": .describing(leader.at)])
    return nil
  }
}
