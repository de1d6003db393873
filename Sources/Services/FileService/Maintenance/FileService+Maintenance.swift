import Chunks
import Core
import Database
import Disk
import FileInterface
import Namespace
import Observability
import Projections
import Runtime

/// The background work of the service, which stores content of open files, makes it durable, and removes
/// deleted files and chunks that nothing refers to.
extension FileService {
  /// Runs the background jobs until the task is cancelled. Deleted files are kept during the grace period,
  /// since reconnecting clients may have them open.
  public func maintain() async {
    await withDiscardingTaskGroup { group in
      group.addTask {
        await self.gracePeriod.expire(in: self)
        await self.periodically("files-cleanup") { await self.removeUnused() }
      }
      group.addTask {
        await self.periodically("files-checkpoint") { await self.checkpoint(mayPostpone: true) }
      }
      group.addTask { await self.logCopies?.maintain() }
    }
  }

  private func periodically(_ name: String, _ work: () async -> Void) async {
    await PeriodicJob(name, every: configuration.checkpointInterval, time: time).run(work)
  }

  /// Sleeps; false if the task is cancelled.
  func pause(_ duration: Duration) async -> Bool {
    do { try await time.sleep(for: duration) } catch { return false }
    return !Task.isCancelled
  }

  /// Removes deleted files whose time has passed, deleted snapshots, and chunks that nothing refers to. While
  /// the disks have no space for a new stripe, more recently deleted files are purged too.
  public func removeUnused() async {
    await maintenance.reclaiming.lock()
    defer { maintenance.reclaiming.unlock() }
    await removeExpiredFiles()
    await pruneSnapshots()
    await checkpointer.run()
    await space.purgeWhileFull()
  }

  /// Commits everything that was written, and makes it durable.
  ///
  /// - Parameter mayPostpone: true to leave files whose content is being replaced to the next checkpoint.
  public func checkpoint(mayPostpone: Bool = false) async {
    await writeBackAll { mayPostpone && $0.postponeCommit() }
    await recordLeases()
    publishFailures()
    await storeAccessTimes()
    await JournaledContent(self).store()
    await checkpointer.run()
  }

  // MARK: Folders

  func location(of stripe: FileStripe, in inode: StoredInode) -> StoredStripe {
    StoredStripe(stripe, of: inode.origin(of: stripe), stripeBytes: inode.stripeBytes)
  }

  /// Returns a folder that no file has, or an empty string if files get no folders. The caller holds `choosingFolder`.
  func unusedFolder(for path: String) async throws(FileOperationError) -> String {
    let used = Set(openFiles.all.map(\.folder))
    do { return try await chunks.unusedFolder(for: path, except: used) ?? "" } catch {
      throw FileOperationError(error)
    }
  }

  /// Writes the chunk index of a new file into the file's folder, if the file has its own folder.
  func writeIndex(of file: OpenFile) async {
    let (size, stripes) = file.state.withLock { state in
      let hasIndex = state.buffer.hasFreshNames && !FolderHash.isPrefix(file.folder)
      return (state.buffer.attributes.size, hasIndex ? state.buffer.committedStripes : [])
    }
    if stripes.isEmpty { return }
    do {
      try await chunks.writeIndex(
        of: file.fileID, fileBytes: size, stripes: stripes.map { file.location(of: $0) })
    } catch {
      // The content can be read and salvaged without the index.
      logger.warning(
        "writing a chunk index failed", ["inode": .describing(file.inode), "cause": .error(error)])
    }
  }

  func folder(of inode: StoredInode) -> String {
    FileStripe.Origin(fileID: inode.attributes.fileID, folder: inode.folder).chunkFolder
  }

  // MARK: Deleted files

  private static let deletedFilesPerPage = 500

  /// Purges the deleted files whose retention time has passed.
  private func removeExpiredFiles() async {
    // A newer log may have restored one of the deleted files, or finished its upload.
    if logCopies?.standing == .contradicted { return }
    let givesWay = space.needsDeletedFiles
    let kept = givesWay ? .zero : configuration.deletedFilesKept
    let until = (givesWay ? time.wall : time.earliest).milliseconds - Int64(kept.wholeNanoseconds / 1_000_000)
    do {
      try await expireNames(until: until)
      while case let files = try await closedDeletedFiles(until: until), !files.isEmpty, !Task.isCancelled {
        try await removeDeleted(files.map(\.inode))
      }
    } catch {
      if Task.isCancelled { return }
      logger.error("removing deleted files failed", ["cause": .describing(error)])
    }
  }

  /// Returns the oldest files that were deleted up to a time, in milliseconds since 1970, and are not open.
  func closedDeletedFiles(until time: Int64) async throws(FileOperationError) -> [DeletedFile] {
    // Even a single disk that has been missing since the start may know that a file of an earlier run was
    // restored.
    let start =
      logCopies?.standing == .unconfirmed ? runStart.withLock { $0.started.milliseconds } : .min
    return try await read { queries throws(DatabaseError) in
      try await queries.deletedFiles(from: start, until: time, maximum: Self.deletedFilesPerPage)
    }.filter { openFile($0.inode) == nil }
  }

  func removeDeleted(_ inodes: [InodeNumber]) async throws(FileOperationError) {
    var stripes: [InodeNumber: [StoredStripe]] = [:]
    for inode in inodes { stripes[inode] = try await content(of: inode) }
    // Files that were restored meanwhile keep their chunks.
    for removed in try await submit(.removeDeleted(inodes)).removed {
      garbage.add(stripes[InodeNumber(removed)] ?? [])
    }
  }

  private func content(of number: InodeNumber) async throws(FileOperationError) -> [StoredStripe] {
    let inode = try await inode(number)
    return try await stripes(of: number, from: 0).map { location(of: $0, in: inode) }
  }

}

extension FileOperationError {
  init(_ error: ChunkError) {
    switch error {
    case .placement(.tooFewNodes): self.init(.inputOutput, "\(error)")
    case .placement: self.init(.noSpace, "\(error)")
    default: self.init(.inputOutput, "\(error)")
    }
  }
}
