public import Chunks
import CommandLine
public import Core
import Damage
import Database
import Disk
import EventLog
public import FileInterface
public import Namespace
public import Observability
import Projections
import Runtime
public import Topology

/// The operations of the API beyond those of POSIX, on the node that has the files.
public struct FileAdministrator: FileAdministration {
  let service: FileService
  let disks: ClusterDisks
  /// Host and port of the API, in order of preference.
  let addresses: [String]
  private let logHealth: HealthComponent

  /// The reasons why configured disks are not used.
  public var refusedDisks: [String] { disks.problems }

  private var cluster: DomainService<TopologyDomain> { disks.cluster }
  private var node: NodeID { disks.node }
  /// The client ID under which administrative changes are made, so that all real clients are notified of
  /// them.
  private static let client = UUID(high: 0, low: 0)

  public init(_ service: FileService, disks: ClusterDisks, addresses: [String], logHealth: HealthComponent) {
    self.service = service
    self.disks = disks
    self.addresses = addresses
    self.logHealth = logHealth
  }

  // MARK: Files

  public func inode(of fileID: UUID) async throws(FileOperationError) -> InodeNumber {
    try await stored(fileID).attributes.inode
  }

  private func stored(_ fileID: UUID) async throws(FileOperationError) -> StoredInode {
    let inode = try await service.read { queries throws(DatabaseError) in
      try await queries.inode(withID: fileID)
    }
    guard let inode, inode.attributes.links > 0 else {
      throw FileOperationError(.notFound, "there is no file \(fileID)")
    }
    return inode
  }

  public func files(
    withPrefix prefix: String, after path: ByteBuffer?, maximum: Int
  ) async throws(FileOperationError) -> [FileSummary] {
    try await service.scan { queries throws(DatabaseError) in
      try await queries.files(withPrefix: prefix, after: path, maximum: maximum)
    }
  }

  public func remove(_ inode: InodeNumber, as caller: Caller) async throws(FileOperationError) {
    let names = try await service.read { queries throws(DatabaseError) in
      try await queries.names(of: inode).map { Name(name: $0.name, directory: $0.directory) }
    }
    if names.isEmpty { throw FileOperationError(.notFound) }
    let files = service.connect(as: Self.client)
    for name in names { try await files.unlink(name.name, in: name.directory, as: caller) }
  }

  public func discard(_ inode: InodeNumber) async throws(FileOperationError) {
    try await remove(inode, as: .root)
    try await service.removeDeleted([inode])
  }

  public func uploads() async throws(FileOperationError) -> [InodeNumber] {
    try await service.read(isBrief: false) { queries throws(DatabaseError) in
      try await queries.uploads().map(\.inode)
    }
  }

  public func isReachable(_ inode: InodeNumber, by caller: Caller) async throws(FileOperationError) -> Bool {
    try await service.read(isBrief: false) { queries throws(DatabaseError) in
      try await queries.isReachable(inode, by: caller)
    }
  }

  public func totals() async throws(FileOperationError) -> NamespaceTotals {
    try await service.read(isBrief: false) { queries throws(DatabaseError) in try await queries.totals() }
  }

  /// Returns deleted files that can be restored, the oldest first.
  public func deletedFiles(
    after last: DeletedFile?, maximum: Int
  ) async throws(FileOperationError) -> [DeletedFileSummary] {
    try await service.read(isBrief: false) { queries throws(DatabaseError) in
      var files = [DeletedFileSummary]()
      var paths = [InodeNumber: String]()
      for file in try await queries.deletedFiles(
        after: last, until: .max, onlyRegular: true, maximum: maximum)
      {
        if paths[file.directory] == nil {
          paths[file.directory] = try await queries.lastPath(of: file.directory)
        }
        files.append(
          DeletedFileSummary(file, path: paths[file.directory].map { FileName.path([file.name], below: $0) }))
      }
      return files
    }
  }

  /// Gives a deleted file a name again, and returns its path. Without a path, the file gets its last path.
  public func restore(_ fileID: UUID, as path: String?) async throws(FileOperationError) -> String {
    try await FileRestorer(service, as: Self.client).restore(fileID, as: path)
  }

  /// Restores what was deleted at and below a path. Each report has the totals so far, and the problems since the last report.
  public func restore(
    _ request: RestoreRequest, report: (RestoreReport) async -> Void
  ) async throws(FileOperationError) {
    try await FileRestorer(service, as: Self.client).restore(request, report: report)
  }

  public func check(
    _ options: FileCheckOptions, found: (FileIssue) async -> Void, progress: (FileCheckReport) async -> Void
  ) async throws(FileOperationError) -> FileCheckReport {
    try await service.check(options, found: found, progress: progress)
  }

  private struct Name: Sendable {
    let name: ByteBuffer
    let directory: InodeNumber
  }

  // MARK: Locks

  public func confirmLeadership() async throws(FileOperationError) { try await service.confirmLeadership() }

  public func addLockHolder(_ client: UUID) async throws(FileOperationError) {
    try await service.gracePeriod.add(client, in: service)
  }

  public func update(_ change: LockHolderChange, ofLockHolder client: UUID) async {
    await service.gracePeriod.update(change, of: client, in: service)
  }

  // MARK: Disks

  public func checkedDisks() async -> [DiskInfo] {
    await service.chunks.checkDisks()
    return service.chunks.disks
  }

  /// Adds a disk, or prepares a new disk in the place of a known disk.
  ///
  /// - Parameter isRestricted: a new disk must be an empty directory in `files.disk_root` of its node.
  public func addDisk(_ disk: NewDisk, isRestricted: Bool, acceptsLoss: Bool) async throws(FileOperationError)
  {
    if !acceptsLoss,
      let former = await checkedDisks().first(where: { $0.id == disk.name && $0.state != .online })
    {
      try await requireParity(without: former)
    }
    try await disks.add(disk, isRestricted: isRestricted)
    RedundancyMonitor(service).suspectEmptiedDisk()
  }

  /// Refuses to give up a disk whose chunks the other disks cannot replace.
  private func requireParity(without disk: DiskInfo) async throws(FileOperationError) {
    let monitor = RedundancyMonitor(service)
    await service.chunks.checkDisks()
    try await monitor.refresh(isExact: true)
    let rules = monitor.rules
    let lost = monitor.intactGroups.filter { rules.depends($0.layout, onDisk: disk.number) }.reduce(0) {
      $0 + $1.stripes
    }
    if lost == 0 { return }
    throw FileOperationError(
      .invalid,
      "parity does not cover the loss of the disk \(disk.id): \(lost.counted("stripe")) may never be read again. Mount the missing "
        + "disks and run `varve files repair`, or pass --accept-loss to continue without that content")
  }

  /// Moves all chunks of a disk to other disks, and retires the disk. With `isForced`, chunks that cannot be
  /// moved are given up.
  public func retireDisk(
    named name: String, isForced: Bool, acceptsLoss: Bool, progress: (FileCheckReport) async -> Void
  ) async throws(FileOperationError) -> FileCheckReport {
    let chunks = service.chunks
    guard let disk = chunks.disks.first(where: { $0.id == name }),
      let record = try await disks.disksByName()[name]
    else { throw FileOperationError(.notFound, "there is no disk \(name)") }
    if disk.isRetiring { throw FileOperationError(.wouldBlock, "disk \(name) is being drained") }
    if chunks.disks.count == 1 { throw FileOperationError(.invalid, "\(name) is the last disk") }
    let nodesLeft = Set(chunks.disks.filter { $0.id != name && !$0.isRetiring }.map(\.node))
    if !isForced && nodesLeft.count < chunks.placement.nodesMinimum && !nodesLeft.contains(disk.node) {
      throw FileOperationError(
        .invalid, "without \(name), one node would have all content: add a disk to another node first")
    }
    chunks.setDraining(disk.number, true)
    defer { chunks.setDraining(disk.number, false) }
    let report: FileCheckReport
    do {
      report = try await Repairer(service).drain(disk.number, isForced: isForced, progress: progress)
    } catch {
      guard error.number == .noSpace else { throw error }
      throw FileOperationError(.noSpace, "no other disk can take the chunks of \(name): add one first")
    }
    if isForced && !acceptsLoss { try await requireParity(without: disk) }
    // The number of log copies depends on the parity of the stored stripes, so the counts must be current.
    try await RedundancyMonitor(service).refresh(isExact: false)
    await service.logCopies?.catchUp()
    try await disks.retire(record, isDrained: !isForced, logCopies: service.logCopies)
    return report
  }

  // MARK: Stripes

  public func stripe(_ index: UInt64, of fileID: UUID) async throws(FileOperationError) -> FileStripeContent {
    try await withFile(fileID, writes: false) { file throws(FileOperationError) in
      let (bytes, attributes) = file.withBuffer { ($0.coding.stripeBytes, $0.attributes) }
      let (offset, overflow) = index.multipliedReportingOverflow(by: UInt64(bytes))
      if overflow || offset >= attributes.size {
        throw FileOperationError(.invalid, "the file has no stripe \(index)")
      }
      let content = try await service.read(file, at: offset, count: bytes)
      return FileStripeContent(generation: attributes.generation, content: content, stripeBytes: bytes)
    }
  }

  public func writeStripe(
    _ index: UInt64, of fileID: UUID, _ content: ByteBuffer, expecting generation: UInt64?
  ) async throws(FileOperationError) -> FileStripeContent {
    try await withFile(fileID, writes: true) { file throws(FileOperationError) in
      await file.mutex.lock()
      defer { file.mutex.unlock() }
      let (bytes, attributes) = file.withBuffer { ($0.coding.stripeBytes, $0.attributes) }
      if let generation, generation != attributes.generation {
        throw FileOperationError(.wouldBlock, "the file has the generation \(attributes.generation)")
      }
      let (offset, overflow) = index.multipliedReportingOverflow(by: UInt64(bytes))
      if content.count > bytes || overflow || offset > attributes.size {
        throw FileOperationError(.invalid, "the content does not fit into stripe \(index) of \(bytes) bytes")
      }
      if offset + UInt64(content.count) < min(attributes.size, offset + UInt64(bytes)) {
        throw FileOperationError(.invalid, "stripe \(index) has more bytes than the new content")
      }
      try await service.dropPrivileges(of: file, byRoot: true)
      try await service.write(content, to: file, at: offset)
      try await service.commitLocked(file)
      service.changes.publish([.inode(file.inode)], from: Self.client)
      return FileStripeContent(
        generation: file.attributes.generation, content: ByteBuffer(), stripeBytes: bytes)
    }
  }

  private func withFile<Output>(
    _ fileID: UUID, writes: Bool, _ body: (OpenFile) async throws(FileOperationError) -> Output
  ) async throws(FileOperationError) -> Output {
    let file = try await service.open(try await stored(fileID), writes: writes)
    let result: Result<Output, FileOperationError>
    do { result = .success(try await body(file)) } catch {
      result = .failure(error)
    }
    try await service.close(file)
    return try result.get()
  }

  // MARK: Cluster

  public func policy(of path: ScopePath) async throws(FileOperationError) -> EffectivePolicy {
    let policy = try await cluster.query { queries throws(DatabaseError) in
      try await queries.effectivePolicy(for: path)
    }
    guard let policy else { throw FileOperationError(.notFound, "there is no cluster") }
    return policy
  }

  public func setPolicy(_ coding: ErasureCoding?, of path: ScopePath) async throws(FileOperationError) {
    try await service.setPolicy(coding, of: path)
  }

  public func clusterStatus() async throws(FileOperationError) -> FileClusterStatus {
    await service.chunks.checkDisks()
    try await disks.recordStates()
    let found = try await cluster.query { queries throws(DatabaseError) in
      (try await queries.nodes(), try await queries.disks())
    }
    let monitor = RedundancyMonitor(service)
    try await monitor.refresh(isExact: true)
    let now = service.time.wall
    let names = try await disks.disksByName()
    let applied = UInt64(clamping: service.checkpointer.end)
    func named(_ disk: ClusterDisk) -> ClusterDisk {
      var named = disk
      named.name = names.first { $0.value.id == disk.id }?.key ?? disk.name
      return named
    }
    return FileClusterStatus(
      term: 1, leader: node,
      nodes: found.0.map { node in
        FileClusterStatus.Node(
          node, disks: found.1.filter { $0.node == node.id }.map(named), lastSeen: now, applied: applied)
      }, redundancy: monitor.redundancy, progress: service.maintenance.progress.withLock { $0 },
      repairBacklog: UInt64(service.knownDamage.list.all(.stripe).count))
  }

  public func problems() async -> [String] {
    var problems = await RedundancyMonitor(service).problems() + disks.problems
    // A data directory that hangs returns no errors, so only the log's watchdog notices it.
    if logHealth.state != .starting, case .notReady(let reason) = logHealth.state {
      problems.append("the log is not ready: \(reason)")
    }
    return problems
  }

  public func nodes() async throws(FileOperationError) -> [FileServiceNode] {
    [FileServiceNode(id: node, addresses: addresses)]
  }
}
