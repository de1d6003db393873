public import Chunks
import Core
import Database
import Disk
import FileInterface
public import Namespace
import Observability
import Projections
import Runtime
public import Topology

/// The disks of a node as the cluster knows them, with the numbers by which stripes refer to them.
public struct DiskRegistry: Sendable {
  let cluster: DomainService<TopologyDomain>
  private let namespace: DomainService<NamespaceDomain>
  public let node: NodeID
  public let clusterID: ClusterID
  /// Set on the leader of a cluster, which adds the disks of all nodes through it.
  public let clusterDisks: ClusterDisks?
  /// The disks of `files.disks` on a single node.
  private let configured: [NewDisk]
  private let places: DiskPlaces
  private let time: any TimeSource

  init(
    cluster: DomainService<TopologyDomain>, namespace: DomainService<NamespaceDomain>, node: NodeID,
    clusterID: ClusterID, configured: [NewDisk] = [], places: DiskPlaces, clusterDisks: ClusterDisks? = nil,
    time: any TimeSource
  ) {
    self.clusterDisks = clusterDisks
    self.configured = configured
    self.places = places
    self.time = time
    self.cluster = cluster
    self.namespace = namespace
    self.node = node
    self.clusterID = clusterID
  }

  public func disks(includingRetired: Bool = false) async throws(FileOperationError) -> [ClusterDisk] {
    try await cluster.query { queries throws(DatabaseError) in
      try await queries.disks(of: node, includingRetired: includingRetired)
    }
  }

  /// Returns the disks that the chunk store may have, by their names there.
  func disksByName() async throws(FileOperationError) -> [String: ClusterDisk] {
    if clusterDisks == nil { return try await disks().reduce(into: [:]) { $0[$1.name] = $1 } }
    return try await cluster.query { queries throws(DatabaseError) in
      let nodes = try await queries.nodes()
      return try await queries.disks().reduce(into: [String: ClusterDisk]()) { named, disk in
        named[ClusterDisks.name(of: disk.name, on: nodes.first { $0.id == disk.node })] = disk
      }
    }
  }

  /// Prepares the directory of a disk, and adds the disk to the cluster unless it has one of this name.
  ///
  /// - Parameter adopts: takes over a disk of another node or cluster.
  @discardableResult
  public func add(_ disk: NewDisk, adopts: Bool = false, isRestricted: Bool = false)
    async throws(FileOperationError) -> ClusterDisk
  {
    let marker = DiskMarker(diskID: disk.name, nodeID: "\(node.uuid)", clusterID: "\(clusterID.uuid)")
    do { try disk.check() } catch { throw FileOperationError(.invalid, "\(error)") }
    let used = try await disks().map { (name: $0.name, path: FilePath($0.path)) }
    let isNew = !adopts && !used.contains { $0.name == disk.name }
    try await places.admit(FilePath(disk.path), beside: isNew ? used : nil, isRestricted: isRestricted)
    let prepared: Result<Void, FileOperationError>?
    do {
      prepared = try await writeUnlessStalled {
        Result { () throws(FileOperationError) in try prepare(disk, with: marker, adopts: adopts) }
      }
    } catch {
      throw FileOperationError(error)
    }
    guard let prepared else {
      throw FileOperationError(.inputOutput, "\(disk.path) does not respond, and was not added")
    }
    try prepared.get()
    while true {
      let records = try await disks(includingRetired: true).filter { $0.name == disk.name }
      if let known = records.first(where: { $0.state != .retired }) {
        if records.count > 1 {
          await DiskLabel(record: known.id, isRetired: false).write(on: FilePath(disk.path), named: disk.name)
        }
        return known
      }
      try await cluster.change(.addDisk(node, disk))
    }
  }

  /// Blocks.
  private func prepare(_ disk: NewDisk, with marker: DiskMarker, adopts: Bool)
    throws(FileOperationError)
  {
    try DiskPlaces.requireNoChunksOfWormFS(FilePath(disk.path))
    do {
      try marker.initialize(FilePath(disk.path), adopts: adopts, at: time.wall, in: LocalFileSystem())
    } catch {
      guard case .foreign = error else { throw FileOperationError(.inputOutput, "\(error)") }
      throw FileOperationError(.exists, "\(disk.path): \(error)")
    }
    // Most disks have no label, and one that has become read-only may still come back for its chunks.
    try? LocalFileSystem().removeDurably(DiskLabel.path(on: FilePath(disk.path)))
  }

  public func configuration(of disk: ClusterDisk) async throws(FileOperationError) -> DiskConfiguration {
    let all = try await cluster.query { queries throws(DatabaseError) in
      try await queries.disks(includingRetired: true)
    }
    let id = DiskLineage(all, numbered: try await namespace.numberedDisks()).numberedID(of: disk)
    let own = configured.first { $0.name == disk.name && $0.path == disk.path }
    return DiskConfiguration(
      number: try await namespace.number(ofDisk: id), id: disk.name, path: FilePath(disk.path),
      minFreeBytes: UInt64(clamping: own?.minFreeBytes ?? disk.minFreeBytes))
  }

  /// Records the disks whose state has changed, or whose free space has by a hundredth of their size.
  public func report(_ current: [DiskInfo]) async throws(FileOperationError) {
    for (name, known) in try await disksByName() {
      guard let disk = current.first(where: { $0.id == name }) else { continue }
      let (total, free) = (Int(clamping: disk.totalBytes), Int(clamping: disk.availableBytes))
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
}

extension DomainService<TopologyDomain> {
  /// Records the directories in which a node has its disks now, apart from those that another of its disks keeps.
  ///
  /// - Parameter paths: by the names of the disks.
  func record(_ paths: [String: String], of disks: [ClusterDisk], logger: Logger) async {
    var moved = disks.filter { paths[$0.name] ?? $0.path != $0.path }
    func isBlocked(_ disk: ClusterDisk) -> Bool {
      disks.contains { other in other.path == paths[disk.name] && !moved.contains { $0.id == other.id } }
    }
    while let index = moved.firstIndex(where: isBlocked) { moved.remove(at: index) }
    do {
      // No two records may have one path, not even while disks change places.
      for disk in moved where paths.values.contains(disk.path) {
        try await change(.updateDisk(disk.node, disk.id, .init(path: "/moving/\(disk.id)")))
      }
      for disk in moved {
        try await change(.updateDisk(disk.node, disk.id, .init(path: paths[disk.name])))
        logger.info("disk moved", ["disk": .string(disk.name), "from": .string(disk.path)])
      }
    } catch {
      // The files stay readable while the log takes no events.
      logger.error("recording the path of a disk failed", ["cause": .describing(error)])
    }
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

  /// Gives a disk a number, unless it has one.
  func number(ofDisk id: UUID) async throws(FileOperationError) -> DiskNumber {
    do throws(CommandError<FileOperationError>) {
      return DiskNumber(try await submit(.numberDisk(id)).reply.disk)
    } catch {
      throw FileOperationError(.inputOutput, "\(error)")
    }
  }
}
