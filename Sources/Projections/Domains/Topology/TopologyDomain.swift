public import Core
public import Database
public import EventLog
public import Projections

/// The cluster domain: member nodes, their disks, and storage policies.
public struct TopologyDomain: Domain {
  public typealias Event = TopologyEvent
  public typealias Command = TopologyCommand
  public typealias Reply = Varve_Cluster_Api_V1_ClusterReply
  public typealias DomainError = TopologyError

  public let name: ProjectionName = "cluster"
  public let version = 1
  /// The topic has a single partition, because names are unique and the last node is protected across the
  /// whole cluster.
  public let topic: TopicName
  public let schema = Schema("cluster", TopologyMigrations.migrations, indexes: TopologyMigrations.indexes)

  public static let topicText = "cluster"

  public init() throws(LogError) { topic = try TopicName(Self.topicText) }

  public func key(of command: TopologyCommand) -> ByteBuffer {
    switch command {
    case .create: EventKey.cluster
    case .join(let node, _): node.map { EventKey.node($0) } ?? EventKey.cluster
    case .updateNode(let node, _, _), .reportLiveness(let node, _), .drain(let node, _),
      .reactivate(let node), .remove(let node, _, _),
      .addDisk(let node, _), .updateDisk(let node, _, _), .retireDisk(let node, _, _):
      EventKey.node(node)
    case .setPolicy(let path, _), .removePolicy(let path): EventKey.policy(path)
    }
  }

  public func decide(
    _ command: TopologyCommand, in context: DecisionContext, reading tables: TableReader
  ) async throws(DatabaseError) -> Decision<TopologyDomain> {
    do { try command.check() } catch { return .refused(.invalid(error)) }
    let decider = TopologyDecider(queries: TopologyQueries(tables), context: context)
    if case .create(let name, let policy) = command { return try await decider.create(name, policy) }
    guard try await decider.queries.cluster() != nil else { return .refused(.noCluster) }
    switch command {
    case .create: preconditionFailure("decided above")
    case .join(let id, let name): return try await decider.join(id, name)
    case .updateNode(let id, let name, let label): return try await decider.update(id, name, label)
    case .reportLiveness(let id, let liveness): return try await decider.report(id, liveness)
    case .drain(let id, let reason): return try await decider.drain(id, reason)
    case .reactivate(let id): return try await decider.reactivate(id)
    case .remove(let id, let reason, let isForced): return try await decider.remove(id, reason, isForced)
    case .addDisk(let node, let disk): return try await decider.add(disk, to: node)
    case .updateDisk(let node, let id, let change): return try await decider.update(id, of: node, change)
    case .retireDisk(let node, let id, let reason): return try await decider.retire(id, of: node, reason)
    case .setPolicy(let path, let coding): return try await decider.setPolicy(path, coding)
    case .removePolicy(let path): return try await decider.removePolicy(path)
    }
  }
}
