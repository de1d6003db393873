import DeclaredProjections
import Disk
import EventLog
import Features
import LogReplication
import Node
import NodeTables
import Projections
import RelayGateway
import Runtime

/// The numbers of a running node, and what the other nodes of its cluster report.
package struct NodeActivity: Codable, Sendable {
  package struct Files: Codable, Sendable {
    /// The content of all readable stripes.
    package let bytes: Int
    package let disks, disksOnline: Int
  }

  package struct Cluster: Codable, Sendable {
    package let name: String
    package let leader: String?
    package let nodes, nodesReachable: Int
    /// The findings of the other data nodes that have responded, by their names.
    package let attention: [String: [NodeOverview.Finding]]
  }

  /// These three are nil until the log is open.
  package let records: Int64?
  package let logBytes, consumers: Int?
  package let recordsPerSecond: Double
  package let projections: Int
  /// The sorted names of the projections that are declared in SQL.
  package let declaredProjections: [String]
  /// The events that the slowest projection lacks.
  package let projectionLag: Int
  package let connections: Int
  package let files: Files?
  package let cluster: Cluster?

  init(_ node: OperatedNode) async throws {
    let features = try node.requireRunning()
    let monitor = try node.monitor()
    let totals = try await monitor.totals()
    let reports = await monitor.reportsOfOthers()
    records = totals.log?.records
    logBytes = totals.log?.bytes
    consumers = totals.log?.consumers
    recordsPerSecond = totals.recordsPerSecond
    projectionLag = totals.lag
    let compiled = features.started(ProjectionsFeature.self)?.engine.statuses.map(\.projection) ?? []
    let declared = features.started(DeclaredFeature.self)?.catalogue.projections.map(\.name) ?? []
    projections = Set(compiled + declared).count
    declaredProjections = declared.map(\.text).sorted()
    connections = features.context.loops.clientConnections.statistics.open
    files = totals.files ?? reports.values.compactMap(\.files).first
    cluster = features.clusterStatus.map { status in
      let roster = status.leadership.roster
      return Cluster(
        name: roster.name, leader: status.activeLeader.map { roster.name(of: $0) }, nodes: roster.nodes.count,
        nodesReachable: roster.nodes.count - features.unreachableNodes.count,
        attention: reports.mapValues(\.findings))
    }
  }
}

extension Features {
  /// The node's name in its cluster, or else that of its machine.
  var nodeName: String {
    started(ReplicationFeature.self)??.node.name ?? LockHolder.current(time: context.time).host
  }

  var dataNodeNames: [String] {
    started(RelayFeature.self)??.network.replicator.status.leadership.roster.dataNodes.map(\.name).sorted()
      ?? []
  }

  /// The names of the nodes of the cluster to which this one has no connection.
  var unreachableNodes: [String] {
    guard let replicator = started(ReplicationFeature.self)??.replicator else { return [] }
    let status = replicator.status
    return status.leadership.roster.nodes.filter {
      $0.id != replicator.id && !status.connected.contains($0.id)
    }.map(\.name)
  }
}
