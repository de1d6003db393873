public import Chunks
public import Cluster
import Core
import Database
import Disk
import FileInterface
public import Namespace
import Projections
import Runtime

/// The disks of a node as the cluster knows them, with the numbers by which stripes refer to them.
public struct DiskRegistry: Sendable {
  let cluster: DomainService<ClusterDomain>
  private let namespace: DomainService<NamespaceDomain>
  public let node: NodeID
  public let clusterID: ClusterID
  private let places: DiskPlaces
  private let time: any TimeSource

  init(
    cluster: DomainService<ClusterDomain>, namespace: DomainService<NamespaceDomain>, node: NodeID,
    clusterID: ClusterID, places: DiskPlaces, time: any TimeSource
  ) {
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

  /// Prepares the directory of a disk, and adds the disk to the cluster unless it has one of this name.
  ///
  /// - Parameter adopts: takes over a disk of another node or cluster.
  @discardableResult
  public func add(_ disk: NewDisk, adopts: Bool = false) async throws(FileOperationError) -> ClusterDisk {
    let marker = DiskMarker(diskID: disk.name, nodeID: "\(node.uuid)", clusterID: "\(clusterID.uuid)")
    try await check(disk, adopts: adopts)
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
      if let known = try await disks().first(where: { $0.name == disk.name }) { return known }
      try await cluster.change(.addDisk(node, disk))
    }
  }

  /// Refuses a disk that is invalid, or in a place where it cannot be. Every way of adding a disk to this node passes here.
  public func check(_ disk: NewDisk, adopts: Bool = false) async throws(FileOperationError) {
    do { try disk.check() } catch { throw FileOperationError(.invalid, "\(error)") }
    let (path, known) = (FilePath(disk.path), try await disks())
    try await places.requireOutsideMounts(path)
    try await DiskPlaces.requireMounted(path)
    // A disk that exists already may be replaced and recovered, wherever it is.
    if adopts || known.contains(where: { $0.name == disk.name }) { return }
    try await places.requireApart(path, from: known)
  }

  /// Blocks.
  private func prepare(_ disk: NewDisk, with marker: DiskMarker, adopts: Bool)
    throws(FileOperationError)
  {
    // On a disk they would be orphans, which are removed.
    let isInUse: Bool
    do { isInUse = try WormFSDirectory(FilePath(disk.path)).isInUse() } catch {
      throw FileOperationError(.inputOutput, "\(error)")
    }
    if isInUse {
      throw FileOperationError(
        .notEmpty, "\(disk.path) has chunks of WormFS: choose another directory, and import them")
    }
    do {
      try marker.initialize(FilePath(disk.path), adopts: adopts, at: time.wall, in: LocalFileSystem())
    } catch {
      guard case .foreign = error else { throw FileOperationError(.inputOutput, "\(error)") }
      throw FileOperationError(.exists, "\(disk.path): \(error)")
    }
  }

  public func configuration(of disk: ClusterDisk) async throws(FileOperationError) -> DiskConfiguration {
    let numbered = try await numberedID(of: disk)
    do throws(CommandError<FileOperationError>) {
      return DiskConfiguration(
        number: DiskNumber(try await namespace.submit(.numberDisk(numbered)).reply.disk), id: disk.name,
        path: FilePath(disk.path), minFreeBytes: UInt64(clamping: disk.minFreeBytes))
    } catch {
      throw FileOperationError(.inputOutput, "\(error)")
    }
  }

  /// The reason with which a disk is retired that no stripe refers to any more.
  static let drainedReason = "drained"

  /// Returns the id under which stripes know a disk. A new disk takes the place of one with its name that was retired
  /// without being drained, so that adding such a disk again makes its chunks readable.
  private func numberedID(of disk: ClusterDisk) async throws(FileOperationError) -> UUID {
    let numbered: Set<UUID>
    do {
      numbered = try await namespace.read { tables throws(DatabaseError) in
        Set(try await NamespaceQueries(tables).disks().values)
      }
    } catch {
      throw FileOperationError(.inputOutput, "\(error)")
    }
    if numbered.contains(disk.id.uuid) { return disk.id.uuid }
    let all = try await cluster.query { queries throws(DatabaseError) in
      try await queries.disks(includingRetired: true)
    }
    let undrained = all.filter {
      $0.name == disk.name && $0.state == .retired && $0.error != Self.drainedReason
        && numbered.contains($0.id.uuid)
    }
    return (undrained.max { $0.added < $1.added } ?? disk).id.uuid
  }

  /// Records the disks whose state has changed, or whose free space has by a hundredth of their size.
  public func report(_ current: [DiskInfo]) async throws(FileOperationError) {
    for known in try await disks() {
      guard let disk = current.first(where: { $0.id == known.name }) else { continue }
      let (total, free) = (Int(clamping: disk.totalBytes), Int(clamping: disk.availableBytes))
      let state: Cluster.DiskState =
        disk.state == .online ? .online : disk.state == .offline ? .offline : .suspect
      if state == known.state && total == known.totalBytes && abs(free - known.freeBytes) <= total / 100 {
        continue
      }
      try await cluster.change(
        .updateDisk(
          node, known.id,
          .init(
            totalBytes: total, freeBytes: free, state: state,
            error: state == .online ? "" : String((disk.lastError ?? "").prefix(200)))))
    }
  }
}
