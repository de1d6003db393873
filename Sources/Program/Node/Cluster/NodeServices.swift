import AdminGateway
import CommandLine
import Core
import Damage
import Database
import Features
import FileService
import FilesOnCluster
import JSON
import LibP2P
import LogReplication
import Membership
import Observability
import Projections
import Runtime
import SyncOnCluster
import Topology

/// Connects the membership of the cluster with the features that it concerns: the topology, the file system and the blobs.
struct NodeServices: MemberServices {
  let name: String
  let engine: any ReplicationEngine
  /// The keys and services that all data nodes should have alike.
  let setup: LockedValue<[String: String]>
  let features: Features
  let logger: Logger

  private var blobs: ClusterBlobStore? { features.context.provided(ClusterBlobStore.self).last }

  func describe(in report: inout ControlResponse) {
    report.setup = setup.withLock { $0 }
    report.failureDomains =
      features.context.provided(FailureDomainLabels.self).last?.byNode.withLock { $0 } ?? [:]
    report.movesBlobs = blobs?.isMoving == true
    report.unmovedBlobs = blobs?.nodesWithUnmovedBlobs ?? []
    let running = features.started(FilesFeature.self)
    let files = running.map { RedundancyMonitor($0.service) }
    let refusals = running?.administrator.refusedDisks ?? []
    let isDown = features.isWaiting(FilesFeature.self) || features.obstacle(of: FilesFeature.self) != nil
    report.files = isDown ? "are not available, see `varve status` on \(name)" : files?.summary ?? ""
    for refusal in refusals { report.files += "; \(refusal)" }
    report.filesAreAtRisk =
      isDown || !refusals.isEmpty || files?.isAtRisk == true
      || blobs != nil && blobs?.nodesWithUnmovedBlobs == nil
    report.obstacle = features.relayObstacle ?? features.logObstacle ?? ""
    report.damagedPartition = features.damage?.uncheckedPartition ?? ""
  }

  func audit(_ entry: ByteBuffer) async throws {
    try await AuditTopic.append(
      try JSONValue(parsing: entry.readable).decoded(as: AuditEntry.self),
      to: try await features.running(LogFeature.self))
  }

  func files(for node: Roster.Node) async throws -> [JoinResponse.File] {
    _ = try Roster.Node(
      id: node.id, name: node.name, advertised: "\(node.address)", isWitness: node.isWitness)
    let directory = ClusterDirectory(in: features.context.data)
    return try await features.context.loops.pool.perform {
      try directory.repair(keys: SharedKey.allCases, logger: logger)
      return try engine.joinFiles(for: node)
    }
  }

  func remove(
    _ node: Roster.Node, from control: ClusterControl, reason: String, isForced: Bool,
    dismiss: () async throws -> Void
  ) async throws {
    let id = node.id
    let name = node.name
    let replicator = try control.replicator
    // A node can be removed while the tables are unavailable.
    let domain = features.started(TopologyFeature.self)
    let members = try? await domain?.read { tables throws(DatabaseError) in
      try await TopologyQueries(tables).nodes(includingRemoved: true)
    }
    let member = replicator.status.member(id, among: members ?? [])
    if let member,
      let other = members?.first(where: { $0.name == name && $0.id != member.id && $0.standing != .removed })
    {
      throw CommandFailure(
        .data,
        "\(name) names two nodes: \(member.id) has joined under it, and \(other.id) has been renamed to it",
        hint: "give the latter another name with `varve cluster node update`")
    }
    if !isForced {
      // Disks go by the name in the tables, which an operator may have changed.
      if members == nil, features.started(FilesFeature.self) != nil {
        throw CommandFailure(
          .unavailable, "the disks of \(name) are not known while the cluster's tables cannot be read",
          hint: "varve status")
      }
      try await features.requireFiles(without: member?.name ?? name)
    }
    if !isForced, try await hasUnmovedBlobs(id, control) {
      throw CommandFailure(
        .data, "\(name) is still moving its blobs into the cluster",
        hint:
          "let it run, and wait with `varve cluster status --wait-all`; `varve cluster node remove --force` gives them up"
      )
    }
    try await dismiss()
    // This retires its disks before the next removal counts on them, or a new node takes the name.
    if let member {
      try await domain?.submit(
        .remove(member.id, reason: reason.isEmpty ? "it has left the cluster" : reason, isForced: true))
    }
    // The next status must not count on its disks.
    do { try await features.started(FilesFeature.self)?.administrator.followCluster() } catch {
      logger.warning("the file system does not follow the removal yet", ["cause": .error(error)])
    }
  }

  private func hasUnmovedBlobs(_ node: PeerID, _ control: ClusterControl) async throws -> Bool {
    if await control.report(of: node)?.movesBlobs == true { return true }
    return try await blobs?.findNodesWithUnmovedBlobs().contains(node.description) == true
  }
}

extension Features {
  /// The reason why the node's log takes no records, such as a disk that is full or hangs.
  var logObstacle: String? {
    switch context.health.report.components.first(where: { $0.name == LogFeature.name })?.state {
    case .notReady(let reason), .failed(let reason): String(reason.prefix(1000))
    default: nil
    }
  }

  /// Throws if files could not be read without a node, or would give up their last redundancy without need. Call it on the leader.
  package func requireFiles(without node: String) async throws {
    guard let configuration, FilesFeature.isEnabled(in: configuration) else { return }
    switch try await running(FilesFeature.self).administrator.dependence(on: node) {
    case nil: return
    case .unchecked:
      throw CommandFailure(
        .data, "\(node) is running, and has too many chunks to check now that the files can do without them",
        hint: "run `varve cluster node drain \(node)` and wait, or run `varve files repair` and add --force")
    case .exposed(let stripes):
      throw CommandFailure(
        .data,
        "\(stripes.counted("stripe")) of files would have no spare chunk without \(node), which is running",
        hint: "run `varve cluster node drain \(node)` and wait; if the other nodes cannot take its chunks, "
          + "run `varve files repair` and add --force")
    case .lost(let stripes):
      throw CommandFailure(
        .data, "\(stripes.counted("stripe")) of files cannot be read without the disks of \(node)",
        hint:
          "bring the nodes and disks back that are away, or run `varve cluster node drain \(node)` and wait; "
          + "with `varve cluster node remove --force` the stripes are lost unless a new node gets these disks"
      )
    }
  }
}
