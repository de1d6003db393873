import Chunks
import Core
import Database
import Disk
import FileInterface
public import Namespace
import Observability
import Runtime

extension FileService {
  private static let inodesPerPruning = 200
  /// The number of stripes in the garbage queue at which pruning pauses to remove them.
  private static let prunedStripesMaximum = 20_000

  /// Returns the snapshots, the oldest first.
  public func snapshots() async throws(FileOperationError) -> [FileSnapshot] {
    let snapshots = try await read { queries throws(DatabaseError) in try await queries.snapshots() }
    maintenance.snapshots.withLock { $0.listed = (snapshots.count, snapshots.last?.created) }
    return snapshots
  }

  /// Takes a snapshot, and returns when it is durable.
  ///
  /// - Parameter schedule: the name of the schedule that will delete the snapshot, if any.
  @discardableResult
  public func createSnapshot(_ name: String, schedule: String = "") async throws(FileOperationError)
    -> FileSnapshot
  {
    try FileSnapshot.checkName(name)
    maintenance.snapshots.withLock { $0.beingTaken += 1 }
    defer { maintenance.snapshots.withLock { $0.beingTaken -= 1 } }
    try await recallAllLeases()
    try await commitOpenFiles()
    let open = Set(openFiles.all.map(\.inode).filter(\.isInSnapshot))
    _ = try await submit(.createSnapshot(name, schedule: schedule, openInodes: open))
    try await settle(snapshot: name)
    guard let created = try await snapshots().first(where: { $0.name == name }) else {
      throw .noSnapshot(name)
    }
    logger.info("snapshot created", ["name": .string(name)])
    return created
  }

  /// Commits the buffered writes of all open files. Content that a program has overwritten or truncated must
  /// not get into a snapshot, since the file or its directories may have been opened to other users after
  /// that.
  private func commitOpenFiles() async throws(FileOperationError) {
    if let failure = await writeBackAll() { throw failure }
    for file in openFiles.all {
      await file.mutex.lock()
      defer { file.mutex.unlock() }
      if file.withBuffer({ $0.replacesContent }) { throw SpaceKeeper.tooFewDisks }
    }
  }

  /// Deletes a snapshot. Its space comes back in the background.
  public func deleteSnapshot(_ name: String) async throws(FileOperationError) {
    // Without the mutex, a running pruning could remove rows of this snapshot that it has not read.
    await maintenance.reclaiming.lock()
    defer { maintenance.reclaiming.unlock() }
    if isBeingRestored(name) {
      throw FileOperationError(
        .busy, "the snapshot \(name) is being restored: wait for that job, or cancel it")
    }
    maintenance.snapshots.withLock { $0.needsPruning = true }
    _ = try await submit(.deleteSnapshot(name))
    try await settle(snapshot: name)
    _ = try await snapshots()
    logger.info("snapshot deleted", ["name": .string(name)])
  }

  private func isBeingRestored(_ name: String) -> Bool {
    maintenance.snapshots.withLock { $0.beingRestored.contains(name) }
  }

  private func settle(snapshot name: String) async throws(FileOperationError) {
    changes.publish([.name(ByteBuffer(name), in: .snapshots), .inode(.snapshots)], from: .zero)
    try await checkpointer.sync()
  }

  /// Takes the snapshots that are due, and deletes the snapshots that their schedules no longer keep.
  public func follow(_ schedules: [SnapshotSchedule]) async throws(FileOperationError) {
    var existing = try await snapshots()
    var failure: FileOperationError?
    for schedule in schedules {
      do {
        if let name = schedule.due(among: existing, at: time.wall) {
          existing.append(try await createSnapshot(name, schedule: schedule.name))
        }
      } catch {
        failure = error
      }
      for name in schedule.expired(among: existing) where !isBeingRestored(name) {
        try await deleteSnapshot(name)
      }
    }
    if let failure { throw failure }
  }

  /// Removes the rows and chunks that only deleted snapshots refer to. The caller holds `reclaiming`.
  func pruneSnapshots() async {
    guard maintenance.snapshots.withLock({ $0.needsPruning }) else { return }
    do {
      // Stripes come first, since a pruning removes all kinds of rows.
      for table in NamespaceQueries.KeptRows.allCases {
        var last = InodeNumber(0)
        while let next = try await prune(table, after: last) { last = next }
      }
      maintenance.snapshots.withLock { $0.needsPruning = false }
    } catch {
      if !Task.isCancelled { logger.error("freeing the space of snapshots failed", ["cause": .error(error)]) }
    }
  }

  /// Prunes one page of inodes. Returns the last inode of the page, or nil if nothing was left to prune.
  private func prune(_ table: NamespaceQueries.KeptRows, after last: InodeNumber)
    async throws(FileOperationError)
    -> InodeNumber?
  {
    if Task.isCancelled { throw FileOperationError(.interrupted) }
    let (inodes, stripes) = try await read(isBrief: false) { queries throws(DatabaseError) in
      var inodes = [InodeNumber]()
      var stripes = [StoredStripe]()
      for inode in try await queries.inodesToPrune(in: table, after: last, maximum: Self.inodesPerPruning)
      where stripes.count < Self.stripesPerEvent {
        inodes.append(inode)
        // Chunks are removed by their names, so the offsets of the stripes do not matter.
        stripes += try await queries.stripesToPrune(of: inode).compactMap { stripe in
          stripe.origin.map { StoredStripe(stripe, of: $0, stripeBytes: 0) }
        }
      }
      return (inodes, stripes)
    }
    if inodes.isEmpty { return nil }
    _ = try await submit(.pruneSnapshots(inodes))
    garbage.add(stripes)
    if garbage.count >= Self.prunedStripesMaximum { await checkpointer.run() }
    return inodes.last
  }
}
