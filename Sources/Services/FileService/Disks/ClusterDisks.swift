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

/// Manages the disks of all nodes, and keeps their directories, their records in the `cluster` domain and the
/// leader's chunk store consistent. A single node is a cluster of one, with a `LocalHolder`.
///
/// A configured disk that the domain lacks is added to the domain, either as a new disk or, if its marker
/// shows so, as a disk that the cluster has had before. A disk gets its marker first, then its record, and
/// then its number. So a recorded disk without a marker may just not be mounted, and only `add` prepares it
/// again. The store gets the disks of the domain, so that it also knows the disks of unreachable nodes.
public final class ClusterDisks: Sendable {
  /// The nodes that belong to the cluster now.
  public struct Membership: Sendable {
    let holders: [NodeID: any DiskHolder]
    /// See `PlacementPolicy.nodesMinimum`.
    var nodesMinimum = 0
  }

  /// A function that finds the holders of the domain's nodes, which include removed nodes. It returns nil
  /// while the leader is not recorded in the domain. In a cluster, this is `Holders.membership`.
  public typealias MembershipSource = @Sendable ([ClusterNode]) -> Membership?

  private struct Snapshot {
    let nodes: [NodeID: ClusterNode]
    let lineage: DiskLineage
    let membership: Membership

    func records(of disk: String, on node: NodeID) -> [ClusterDisk] {
      lineage.disks.filter { $0.node == node && $0.name == disk }
    }

    func inUse(on node: NodeID) -> [ClusterDisk] {
      lineage.disks.filter { $0.node == node && $0.state != .retired }
    }

    /// Returns the settings of a disk from its node's configuration, or else from its record. If the path has
    /// changed, the marker shows whether the disk is the same.
    func settings(of disk: ClusterDisk) -> NewDisk {
      membership.holders[disk.node]?.configured.first { $0.name == disk.name }
        ?? NewDisk(name: disk.name, path: disk.path, minFreeBytes: disk.minFreeBytes)
    }

    func assignment(of node: NodeID) -> [NewDisk] { inUse(on: node).map(settings) }
  }

  /// The leader.
  let node: NodeID
  package let chunks: ChunkStore
  let cluster: DomainService<TopologyDomain>
  private let namespace: DomainService<NamespaceDomain>
  private let clusterID: ClusterID
  private let membership: MembershipSource
  private let logger: Logger
  private let mutex = AsyncMutex()
  private let cachedRecords = CachedQuery<([NodeID: ClusterNode], [ClusterDisk])>()
  private let cachedNumbers = CachedQuery<[UInt32: UUID]>()
  /// The reasons why configured disks cannot be added, by their names.
  private let refusals = LockedValue<[String: String]>([:])

  public init(
    leader: NodeID, cluster: DomainService<TopologyDomain>, namespace: DomainService<NamespaceDomain>,
    chunks: ChunkStore, logger: Logger, membership: @escaping MembershipSource
  ) async throws {
    guard let id = try await cluster.clusterID() else { throw TopologyError.noCluster }
    clusterID = id
    self.cluster = cluster
    self.namespace = namespace
    self.chunks = chunks
    node = leader
    self.logger = logger
    self.membership = membership
  }

  /// The name by which commands, messages and the chunk store know a disk.
  private func name(of disk: String, on node: ClusterNode?) -> String {
    chunks.isInCluster ? "\(node?.name ?? ""):\(disk)" : disk
  }

  var problems: [String] {
    refusals.withLock { $0 }.map { "disk \($0.key) is not used: \($0.value)" }.sorted()
  }

  /// Returns the disks that belong in the chunk store, keyed by their names in the store.
  func disksByName(usesCache: Bool = false) async throws(FileOperationError) -> [String: ClusterDisk] {
    let (nodes, disks) = try await records(usesCache: usesCache)
    return disks.filter(isInStore).reduce(into: [:]) { $0[name(of: $1.name, on: nodes[$1.node])] = $1 }
  }

  /// True if a disk belongs in the chunk store. A single node leaves out the disks of other nodes, which its
  /// log may list if the log came from a cluster.
  private func isInStore(_ disk: ClusterDisk) -> Bool {
    disk.state != .retired && (chunks.isInCluster || disk.node == node)
  }

  private func records(usesCache: Bool) async throws(FileOperationError) -> (
    [NodeID: ClusterNode], [ClusterDisk]
  ) {
    guard usesCache else { return try await records() }
    return try await cachedRecords.value(in: cluster) { () async throws(FileOperationError) in
      try await records()
    }
  }

  private func records() async throws(FileOperationError) -> ([NodeID: ClusterNode], [ClusterDisk]) {
    let found = try await cluster.query { queries throws(DatabaseError) in
      let nodes = try await queries.nodes(includingRemoved: true)
      let disks = try await queries.disks(includingRetired: true)
      return (nodes, disks)
    }
    return (found.0.reduce(into: [:]) { $0[$1.id] = $1 }, found.1)
  }

  private func read(usesCache: Bool = false) async throws(FileOperationError) -> Snapshot {
    let (nodes, disks) = try await records(usesCache: usesCache)
    guard let membership = membership(Array(nodes.values)) else {
      throw FileOperationError(.wouldBlock, "the cluster has not recorded this node yet")
    }
    if !usesCache { cachedNumbers.invalidate() }
    let numbered = try await cachedNumbers.value(in: namespace) { () async throws(FileOperationError) in
      try await namespace.numberedDisks()
    }
    return Snapshot(nodes: nodes, lineage: DiskLineage(disks, numbered: numbered), membership: membership)
  }

  private func marker(of disk: String, on node: NodeID) -> DiskMarker {
    DiskMarker(diskID: disk, nodeID: "\(node.uuid)", clusterID: "\(clusterID.uuid)")
  }

  // MARK: Following the nodes

  /// Adds the disks that the nodes have configured, and updates the store. A disk that is refused becomes one
  /// of the `problems`.
  ///
  /// - Parameter usesCache: true in a periodic job. See `CachedQuery`.
  public func refresh(usesCache: Bool = false) async throws(FileOperationError) {
    await mutex.lock()
    defer { mutex.unlock() }
    let refused = try await addConfiguredDisks(untilRefusal: false, usesCache: usesCache).mapValues {
      $0.reason ?? "\($0)"
    }
    let before = refusals.withLock { exchange(&$0, with: refused) }
    for (name, reason) in refused where before[name] != reason {
      logger.error("adding a disk failed", ["disk": .string(name), "cause": .string(reason)])
    }
    try await updateStore(usesCache: usesCache)
  }

  /// Adds the configured disks that have no record. Returns the errors of refused disks, keyed by disk name.
  func addConfiguredDisks(untilRefusal: Bool, usesCache: Bool = false) async throws(FileOperationError)
    -> [String: FileOperationError]
  {
    var snapshot = try await read(usesCache: usesCache)
    var refused = [String: FileOperationError]()
    for (node, holder) in snapshot.membership.holders {
      await record(
        holder.configured.reduce(into: [:]) { $0[$1.name] = $1.path }, of: snapshot.inUse(on: node))
      for disk in holder.configured
      where snapshot.records(of: disk.name, on: node).isEmpty && !holder.isStalled(disk.name) {
        do { try await add(disk, to: node, holder, snapshot, byCommand: false) } catch {
          refused[name(of: disk.name, on: snapshot.nodes[node])] = error
          if untilRefusal { return refused }
        }
        snapshot = try await read()
      }
    }
    return refused
  }

  /// Records the new paths of a node's disks, except paths that another disk of the node still occupies.
  ///
  /// - Parameter paths: the configured paths, keyed by disk name.
  private func record(_ paths: [String: String], of disks: [ClusterDisk]) async {
    var moved = disks.filter { paths[$0.name] ?? $0.path != $0.path }
    func isBlocked(_ disk: ClusterDisk) -> Bool {
      disks.contains { other in other.path == paths[disk.name] && !moved.contains { $0.id == other.id } }
    }
    while let index = moved.firstIndex(where: isBlocked) { moved.remove(at: index) }
    do {
      // Two records must never have the same path, not even while disks swap places.
      for disk in moved where paths.values.contains(disk.path) {
        try await cluster.change(.updateDisk(disk.node, disk.id, .init(path: "/moving/\(disk.id)")))
      }
      for disk in moved {
        try await cluster.change(.updateDisk(disk.node, disk.id, .init(path: paths[disk.name])))
        logger.info("disk moved", ["disk": .string(disk.name), "from": .string(disk.path)])
      }
    } catch {
      // The error is only logged, so that files stay readable while the log accepts no events.
      logger.error("recording the path of a disk failed", ["cause": .describing(error)])
    }
  }

  /// Numbers the new disks, and gives the holders and the chunk store the disks of the domain.
  func updateStore(usesCache: Bool = false) async throws(FileOperationError) {
    let snapshot = try await read(usesCache: usesCache)
    for (node, holder) in snapshot.membership.holders { await holder.assign(snapshot.assignment(of: node)) }
    var held: [DiskNumber: HeldDisk] = [:]
    for disk in snapshot.lineage.disks where isInStore(disk) {
      let number = try await number(of: disk, in: snapshot.lineage)
      let settings = snapshot.settings(of: disk)
      guard let node = snapshot.nodes[disk.node], held[number]?.holder == nil else { continue }
      var configuration = DiskConfiguration(
        number: number, id: name(of: disk.name, on: node), path: FilePath(settings.path),
        minFreeBytes: UInt64(clamping: settings.minFreeBytes))
      if chunks.isInCluster {
        configuration.site = DiskSite(
          node: node.name, label: node.failureDomain, isDraining: node.standing == .draining)
      }
      held[number] = HeldDisk(
        configuration, marker: marker(of: disk.name, on: snapshot.lineage.origin(of: disk).node),
        holder: snapshot.membership.holders[node.id] as? HolderClient)
    }
    if chunks.isInCluster {
      return await chunks.setDisks(Array(held.values), nodesMinimum: snapshot.membership.nodesMinimum)
    }
    do { try await chunks.setLocalDisks(held.values.map(\.configuration)) } catch {
      throw FileOperationError(error)
    }
  }

  /// Returns the number of a disk, and assigns a number first if the disk has none.
  private func number(of disk: ClusterDisk, in lineage: DiskLineage) async throws(FileOperationError)
    -> DiskNumber
  {
    if let number = lineage.number(of: disk) { return DiskNumber(number) }
    // The namespace responds before its log shows the event.
    defer { cachedNumbers.invalidate() }
    do throws(CommandError<FileOperationError>) {
      return DiskNumber(try await namespace.submit(.numberDisk(lineage.origin(of: disk).id.uuid)).reply.disk)
    } catch {
      throw FileOperationError(.inputOutput, "\(error)")
    }
  }

  /// Records the disks whose state has changed, or whose free space has changed by more than 1% of their
  /// size.
  public func recordStates(usesCache: Bool = false) async throws(FileOperationError) {
    let current = chunks.disks
    for (name, known) in try await disksByName(usesCache: usesCache) {
      guard let disk = current.first(where: { $0.id == name }) else { continue }
      let total = Int(clamping: disk.totalBytes)
      let free = Int(clamping: disk.availableBytes)
      let state: Topology.DiskState =
        disk.state == .online ? .online : disk.state == .offline ? .offline : .suspect
      if state == known.state && total == known.totalBytes && abs(free - known.freeBytes) <= total / 100 {
        continue
      }
      try await cluster.change(
        .updateDisk(
          known.node, known.id,
          .init(
            totalBytes: total, freeBytes: free, state: state,
            error: state == .online ? "" : String((disk.lastError ?? "").prefix(200)))))
    }
  }

  // MARK: Adding and retiring

  /// Adds a disk, brings a retired disk back, or prepares the empty replacement of a known disk.
  func add(_ disk: NewDisk, isRestricted: Bool) async throws(FileOperationError) {
    try await prepare(disk, isRestricted: isRestricted)
    try await refresh()
    guard let number = chunks.disks.first(where: { $0.id == disk.name })?.number else {
      throw FileOperationError(.inputOutput, "its node does not respond")
    }
    do { try await chunks.initialize(number) } catch { throw FileOperationError(error) }
  }

  /// Finds the node of a disk by the name that commands use, and gives the disk its marker and its record.
  func prepare(_ named: NewDisk, isRestricted: Bool) async throws(FileOperationError) {
    await mutex.lock()
    defer { mutex.unlock() }
    var disk = named
    disk.name = String(named.name.split(separator: ":").last ?? "")
    let snapshot = try await read()
    guard
      let (node, holder) = snapshot.membership.holders.first(where: {
        name(of: disk.name, on: snapshot.nodes[$0.key]) == named.name
      })
    else {
      throw FileOperationError(
        .notFound,
        "\(named.name) names no data node: the name of a disk is NODE:DISK in a cluster, and DISK on a single node"
      )
    }
    if holder.isStalled(disk.name) {
      throw FileOperationError(.inputOutput, "\(named.name) or its node does not respond")
    }
    let known = (holder.configured + snapshot.assignment(of: node)).first {
      $0.name == disk.name || $0.path == disk.path
    }
    if let known, known.name != disk.name || known.path != disk.path {
      throw FileOperationError(
        .exists, "disk \(name(of: known.name, on: snapshot.nodes[node])) is at \(known.path)")
    }
    try await add(
      known ?? disk, to: node, holder, snapshot, byCommand: true, isRestricted: isRestricted && known == nil)
  }

  /// Gives a disk its marker and then its record. If the leader fails after any step, the next leader can
  /// continue.
  private func add(
    _ disk: NewDisk, to node: NodeID, _ holder: any DiskHolder, _ snapshot: Snapshot,
    byCommand: Bool, isRestricted: Bool = false
  ) async throws(FileOperationError) {
    do { try disk.check() } catch { throw FileOperationError(.invalid, "\(error)") }
    let present = snapshot.inUse(on: node).first { $0.name == disk.name }
    // If the disk is refused, the next refresh removes the assignment again.
    await holder.assign(snapshot.assignment(of: node) + (present == nil ? [disk] : []))
    // A restricted caller can add only an empty directory, and must learn nothing about any other directory.
    let owner = present != nil || isRestricted ? nil : try await holder.formerNode(of: disk.name)
    let former = present ?? snapshot.lineage.latest(named: disk.name, markedBy: owner ?? node)
    // A configuration may be older than a retirement, so only a command puts such a directory into use again.
    if !byCommand, let former, snapshot.lineage.isAbandoned(disk.path, by: former) {
      let remedy =
        former.state == .retired
        ? "remove the disk from files.disks, or give it an empty directory"
        : "set the path in files.disks to \(former.path)"
      throw FileOperationError(.exists, "\(disk.path) was retired: \(remedy)")
    }
    let marker = marker(of: disk.name, on: former.map(snapshot.lineage.origin)?.node ?? node)
    try await holder.prepare(disk, with: marker, isRestricted: isRestricted)
    var record = disk
    record.id = present?.id ?? former.map(DiskLineage.successorID)
    if present == nil {
      if let former, former.state != .retired { try await release(former, snapshot) }
      try await cluster.change(.addDisk(node, record))
      logger.info(
        "disk added",
        ["disk": .string(name(of: disk.name, on: snapshot.nodes[node])), "is_new": .bool(former == nil)])
    }
    if let id = record.id, snapshot.records(of: disk.name, on: node).contains(where: { $0.state == .retired })
    {
      await holder.label(disk, with: DiskLabel(record: id, isRetired: false), isOnline: true)
    }
  }

  /// Ends the record of a disk that is now on another node, which also happens when a single node becomes a cluster.
  private func release(_ disk: ClusterDisk, _ snapshot: Snapshot) async throws(FileOperationError) {
    guard snapshot.membership.holders[disk.node] == nil else {
      throw FileOperationError(
        .exists,
        "it has the marker of \(name(of: disk.name, on: snapshot.nodes[disk.node])); if it has moved, retire that disk or remove its node"
      )
    }
    let isLast = snapshot.inUse(on: disk.node).count == 1
    try await cluster.change(
      isLast
        ? .remove(disk.node, reason: "its disks have moved", isForced: true)
        : .retireDisk(disk.node, disk.id, reason: "moved"))
  }

  /// Retires a disk, and leaves its files in place.
  func retire(_ disk: ClusterDisk, isDrained: Bool, logCopies: LogCopies?) async throws(FileOperationError) {
    await mutex.lock()
    defer { mutex.unlock() }
    let snapshot = try await read()
    try await cluster.change(
      .retireDisk(
        disk.node, disk.id, reason: isDrained ? DiskLineage.drainedReason : DiskLineage.givenUpReason))
    // A log that lacks the retirement of a labelled disk counts as outdated.
    await logCopies?.flush()
    let state = chunks.disks.first { $0.number.rawValue == snapshot.lineage.number(of: disk) }?.state
    try await updateStore()
    await snapshot.membership.holders[disk.node]?.label(
      snapshot.settings(of: disk), with: DiskLabel(record: disk.id, isRetired: true),
      isOnline: state == .online)
  }
}

extension ClusterDisks.Membership {
  public init(clients: [NodeID: HolderClient], nodesMinimum: Int) {
    self.init(holders: clients, nodesMinimum: nodesMinimum)
  }
}

extension DomainService<TopologyDomain> {
  /// Returns nil before the cluster is created.
  func clusterID() async throws -> ClusterID? {
    try await read { tables throws(DatabaseError) in try await TopologyQueries(tables).summary()?.id }
  }
}

extension DomainService<NamespaceDomain> {
  func numberedDisks() async throws(FileOperationError) -> [UInt32: UUID] {
    do {
      return try await read { tables throws(DatabaseError) in try await NamespaceQueries(tables).disks() }
    } catch {
      throw FileOperationError(.inputOutput, "\(error)")
    }
  }
}
