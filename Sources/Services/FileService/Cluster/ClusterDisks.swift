public import Chunks
import Core
import Database
import Disk
import FileInterface
public import Namespace
public import Observability
public import Projections
import Runtime
public import Topology

/// Keeps the chunk store of a cluster's leader in line with the disks of all nodes.
///
/// Each node reports the disks of its configuration with its heartbeat. A disk that the `cluster` domain lacks is added to it: as a
/// new one, or by its marker as one that the cluster has had before. The store gets the disks of the domain, so that it also knows
/// those of the nodes that are away. Each node is assigned its disks of the domain, so that a disk that a command has added
/// needs no line in a configuration.
public final class ClusterDisks: Sendable {
  /// The nodes that belong to the cluster now.
  public struct Membership: Sendable {
    let holders: [NodeID: HolderClient]
    let nodesMinimum: Int

    /// - Parameter nodesMinimum: see `PlacementPolicy.nodesMinimum`.
    public init(holders: [NodeID: HolderClient], nodesMinimum: Int) {
      (self.holders, self.nodesMinimum) = (holders, nodesMinimum)
    }
  }

  /// Finds the holders of the domain's nodes, among which are the removed ones. Returns nil while the domain lacks the leader.
  public typealias MembershipSource = @Sendable ([ClusterNode]) -> Membership?

  private struct Snapshot {
    let nodes: [NodeID: ClusterNode]
    let lineage: DiskLineage
    let membership: Membership

    func name(of disk: String, on node: NodeID) -> String { ClusterDisks.name(of: disk, on: nodes[node]) }

    func records(of disk: String, on node: NodeID) -> [ClusterDisk] {
      lineage.disks.filter { $0.node == node && $0.name == disk }
    }

    /// The disks that the domain has in use on a node.
    func assignment(of node: NodeID) -> [ChunkResponse.Disk] {
      lineage.disks.filter { $0.node == node && $0.state != .retired }.map {
        ChunkResponse.Disk(name: $0.name, path: $0.path, minFreeBytes: $0.minFreeBytes)
      }
    }

    /// The disks of a node's configuration, and its other disks in use.
    func disks(of node: NodeID) -> [ChunkResponse.Disk] {
      let configured = membership.holders[node]?.disks ?? []
      return configured
        + assignment(of: node).filter { disk in !configured.contains { $0.name == disk.name } }
    }
  }

  private let cluster: DomainService<TopologyDomain>
  private let namespace: DomainService<NamespaceDomain>
  private let clusterID: ClusterID
  private let chunks: ChunkStore
  private let membership: MembershipSource
  private let logger: Logger
  private let mutex = AsyncMutex()
  /// The reasons why disks that nodes report cannot be added, by their names.
  private let refusals = LockedValue<[String: String]>([:])

  public init(
    _ id: ClusterID, cluster: DomainService<TopologyDomain>, namespace: DomainService<NamespaceDomain>,
    chunks: ChunkStore, logger: Logger, membership: @escaping MembershipSource
  ) {
    (clusterID, self.cluster, self.namespace, self.chunks) = (id, cluster, namespace, chunks)
    (self.logger, self.membership) = (logger, membership)
  }

  /// The name by which commands and messages know a disk in a cluster.
  static func name(of disk: String, on node: ClusterNode?) -> String { "\(node?.name ?? ""):\(disk)" }

  var problems: [String] {
    refusals.withLock { $0 }.map { "disk \($0.key) is not used: \($0.value)" }.sorted()
  }

  /// Adds the disks that the last heartbeats have reported, and updates the store.
  public func refresh() async throws(FileOperationError) {
    await mutex.lock()
    defer { mutex.unlock() }
    var (snapshot, refused) = (try await read(), [String: String]())
    for (node, holder) in snapshot.membership.holders {
      await cluster.record(
        holder.disks.reduce(into: [:]) { $0[$1.name] = $1.path },
        of: snapshot.lineage.disks.filter { $0.node == node && $0.state != .retired }, logger: logger)
      await holder.assign(snapshot.assignment(of: node))
      for offered in snapshot.disks(of: node) where !holder.isStalled(offered.name) {
        let known = snapshot.records(of: offered.name, on: node)
        let isUnprepared = known.contains { $0.state != .retired && snapshot.lineage.number(of: $0) == nil }
        guard known.isEmpty || isUnprepared else { continue }
        do { try await add(offered, of: node, holder, snapshot) } catch {
          refused[snapshot.name(of: offered.name, on: node)] = error.reason ?? "\(error)"
        }
        snapshot = try await read()
      }
    }
    let before = refusals.withLock { exchange(&$0, with: refused) }
    for (name, reason) in refused where before[name] != reason {
      logger.error("adding a disk failed", ["disk": .string(name), "cause": .string(reason)])
    }
    await chunks.setDisks(held(in: snapshot), nodesMinimum: snapshot.membership.nodesMinimum)
  }

  /// Adds a disk with the name NODE:DISK, brings a retired one back, or prepares the empty replacement of a known one.
  func add(_ disk: NewDisk, isRestricted: Bool) async throws(FileOperationError) {
    try await record(disk, isRestricted: isRestricted)
    try await refresh()
    guard let number = chunks.disks.first(where: { $0.id == disk.name })?.number else {
      throw FileOperationError(
        .inputOutput, refusals.withLock { $0[disk.name] } ?? "its node does not respond")
    }
    do { try await chunks.initialize(number) } catch { throw FileOperationError(error) }
  }

  private func record(_ named: NewDisk, isRestricted: Bool) async throws(FileOperationError) {
    await mutex.lock()
    defer { mutex.unlock() }
    let (snapshot, parts) = (try await read(), named.name.split(separator: ":").map { String($0) })
    guard parts.count == 2,
      let (node, holder) = snapshot.membership.holders.first(where: {
        snapshot.nodes[$0.key]?.name == parts[0]
      })
    else {
      throw FileOperationError(
        .notFound, "\(named.name) names no data node: in a cluster, the name of a disk is NODE:DISK")
    }
    let disk = NewDisk(name: parts[1], path: named.path, minFreeBytes: named.minFreeBytes)
    do { try disk.check() } catch { throw FileOperationError(.invalid, "\(error)") }
    if holder.isStalled(disk.name) {
      throw FileOperationError(.inputOutput, "\(named.name) or its node does not respond")
    }
    guard let known = snapshot.disks(of: node).first(where: { $0.name == disk.name || $0.path == disk.path })
    else {
      let offered = ChunkResponse.Disk(name: disk.name, path: disk.path, minFreeBytes: disk.minFreeBytes)
      // If the disk is refused, the next refresh takes it away again.
      await holder.assign(snapshot.assignment(of: node) + [offered])
      return try await add(offered, of: node, holder, snapshot, isRestricted: isRestricted)
    }
    guard known.name == disk.name && known.path == disk.path else {
      throw FileOperationError(.exists, "disk \(snapshot.name(of: known.name, on: node)) is at \(known.path)")
    }
    if snapshot.records(of: disk.name, on: node).contains(where: { $0.state != .retired }) { return }
    try await add(known, of: node, holder, snapshot)
  }

  private func read() async throws(FileOperationError) -> Snapshot {
    let found = try await cluster.query { queries throws(DatabaseError) in
      let nodes = try await queries.nodes(includingRemoved: true)
      let disks = try await queries.disks(includingRetired: true)
      return (nodes, disks)
    }
    guard let membership = membership(found.0) else {
      throw FileOperationError(.wouldBlock, "the cluster has not recorded this node yet")
    }
    return Snapshot(
      nodes: found.0.reduce(into: [:]) { $0[$1.id] = $1 },
      lineage: DiskLineage(found.1, numbered: try await namespace.numberedDisks()), membership: membership)
  }

  private func held(in snapshot: Snapshot) -> [HeldDisk] {
    var held: [UInt32: HeldDisk] = [:]
    for disk in snapshot.lineage.disks where disk.state != .retired {
      guard let number = snapshot.lineage.number(of: disk), let node = snapshot.nodes[disk.node],
        held[number]?.holder == nil
      else { continue }
      let holder = snapshot.membership.holders[node.id]
      let offered = holder?.disks.first { $0.name == disk.name }
      var configuration = DiskConfiguration(
        number: DiskNumber(number), id: Self.name(of: disk.name, on: node), path: FilePath(disk.path),
        minFreeBytes: offered?.minFreeBytes ?? UInt64(clamping: disk.minFreeBytes))
      configuration.site = DiskSite(
        node: node.name, label: node.failureDomain, isDraining: node.standing == .draining)
      let marker = marker(of: disk.name, on: snapshot.lineage.origin(of: disk).node)
      held[number] = HeldDisk(configuration, marker: marker, holder: holder)
    }
    return Array(held.values)
  }

  private func marker(of disk: String, on node: NodeID) -> DiskMarker {
    DiskMarker(diskID: disk, nodeID: "\(node.uuid)", clusterID: "\(clusterID.uuid)")
  }

  // MARK: Adding

  /// The next leader can continue after any of its steps.
  private func add(
    _ offered: ChunkResponse.Disk, of node: NodeID, _ holder: HolderClient, _ snapshot: Snapshot,
    isRestricted: Bool = false
  ) async throws(FileOperationError) {
    var disk = NewDisk(
      name: offered.name, path: offered.path, minFreeBytes: Int(clamping: offered.minFreeBytes))
    do { try disk.check() } catch { throw FileOperationError(.invalid, "\(error)") }
    let found: DiskMarker?
    // A restricted caller can add only an empty directory, and must learn nothing about any other.
    do { found = isRestricted ? nil : try await holder.marker(of: disk.name) } catch {
      throw FileOperationError(error)
    }
    let owner = found.flatMap { NodeID($0.nodeID) } ?? node
    let former = snapshot.lineage.latest(named: disk.name, markedBy: owner)
    // This changes nothing on a disk with the right marker, and refuses one with another.
    do {
      try await holder.initialize(
        marker(of: disk.name, on: former == nil ? node : owner), isRestricted: isRestricted)
    } catch {
      guard case .holder(let reason) = error else { throw FileOperationError(error) }
      throw FileOperationError(isRestricted ? .accessDenied : .invalid, reason)
    }
    if !snapshot.records(of: disk.name, on: node).contains(where: { $0.state != .retired }) {
      if let former, former.state != .retired { try await release(former, snapshot) }
      disk.id = former.map(DiskLineage.successorID)
      try await cluster.change(.addDisk(node, disk))
    }
    let current = try await read()
    for record in current.records(of: disk.name, on: node) where record.state != .retired {
      _ = try await namespace.number(ofDisk: current.lineage.numberedID(of: record))
    }
    logger.info(
      "disk added", ["disk": .string(snapshot.name(of: disk.name, on: node)), "is_new": .bool(former == nil)])
  }

  /// Ends the record of a disk that is now on another node, which also happens when a single node becomes a cluster.
  private func release(_ disk: ClusterDisk, _ snapshot: Snapshot) async throws(FileOperationError) {
    guard snapshot.membership.holders[disk.node] == nil else {
      throw FileOperationError(
        .exists,
        "it has the marker of \(snapshot.name(of: disk.name, on: disk.node)); if it has moved, retire that disk or remove its node"
      )
    }
    let isLast = snapshot.lineage.disks.count { $0.node == disk.node && $0.state != .retired } == 1
    try await cluster.change(
      isLast
        ? .remove(disk.node, reason: "its disks have moved", isForced: true)
        : .retireDisk(disk.node, disk.id, reason: "moved"))
  }
}

extension ChunkResponse.Disk {
  fileprivate init(name: String, path: String, minFreeBytes: Int) {
    self.init()
    (self.name, self.path, self.minFreeBytes) = (name, path, UInt64(clamping: minFreeBytes))
  }
}
