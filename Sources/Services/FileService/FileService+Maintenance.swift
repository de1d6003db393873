import Chunks
import Core
import Database
import Disk
import FileInterface
import Namespace
import Observability
import Projections
import Runtime

/// Work in the background: the service stores content of open files, makes it durable, and removes deleted files and chunks
/// that nothing refers to.
extension FileService {
  /// Works until the task is cancelled. Deleted files outlast the grace period, since returning clients may have them open.
  public func maintain() async {
    await withDiscardingTaskGroup { group in
      group.addTask {
        await self.gracePeriod.expire(in: self)
        await self.periodically("files-cleanup") { await self.removeUnused() }
      }
      group.addTask {
        await self.periodically("files-checkpoint") { await self.checkpoint(mayPostpone: true) }
      }
      group.addTask { await self.periodically("files-repair-queued") { await Repairer(self).repairQueued() } }
      group.addTask {
        await self.periodically("files-repair-unsynced") { await Repairer(self).repairUnsynced() }
      }
      group.addTask {
        await self.periodically("files-repair-unchecked") { await Repairer(self).repairUnchecked() }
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

  /// Removes deleted files whose time has passed, all of them if a disk is full, and chunks that nothing refers to.
  public func removeUnused() async {
    await reclaiming.lock()
    defer { reclaiming.unlock() }
    let isFull = chunks.disks.contains(where: \.isFull)
    await removeDeletedFiles(all: isFull)
    await checkpointer.run()
    if isFull { await chunks.checkDisks() }
  }

  /// Commits everything that was written, and makes it durable.
  ///
  /// - Parameter mayPostpone: true to leave files whose content is being replaced to the next checkpoint.
  public func checkpoint(mayPostpone: Bool = false) async {
    await writeBackAll(mayPostpone: mayPostpone)
    await checkpointer.run()
  }

  /// Ends the run. Call it after the last client has gone.
  public func stop() async {
    await checkpoint()
    await checkpointer.recordStop()
    await logCopies?.flush()
  }

  // MARK: Folders

  func location(of stripe: FileStripe, in inode: StoredInode) -> StoredStripe {
    StoredStripe(stripe, of: inode.attributes.fileID, in: folder(of: inode), stripeBytes: inode.stripeBytes)
  }

  /// Returns a folder that no file has. The caller holds `choosingFolder`.
  func unusedFolder(for path: String) async throws(FileOperationError) -> String {
    let used = Set(state.withLock { Array($0.files.values) }.map(\.folder))
    do { return try await chunks.unusedFolder(for: path, except: used) } catch {
      throw FileOperationError(error)
    }
  }

  /// Lists the chunks of a new file in its folder, if it has one of its own.
  func writeIndex(of file: OpenFile) async {
    let (path, size, stripes) = file.state.withLock { state in
      let hasIndex = state.buffer.hasFreshNames && !FolderHash.isPrefix(file.folder)
      return (state.path, state.buffer.attributes.size, hasIndex ? state.buffer.committedStripes : [])
    }
    guard let path, !stripes.isEmpty else { return }
    do {
      try await chunks.writeIndex(
        of: file.fileID, path: path, fileBytes: size, stripes: stripes.map { file.location(of: $0) })
    } catch {
      // The content can be read and recovered without it.
      logger.warning("writing a chunk index failed", ["path": .string(path), "cause": .error(error)])
    }
  }

  func folder(of inode: StoredInode) -> String {
    inode.folder.isEmpty ? FolderHash.prefix(for: inode.attributes.fileID) : inode.folder
  }

  // MARK: Deleted files

  /// Removes files for good whose time has passed.
  private func removeDeletedFiles(all: Bool) async {
    // The next start may have to give one of them its name back.
    if checkpointer.hasUnverifiedWrites && !all { return }
    let kept = all ? 0 : Int64(configuration.deletedFilesKept.wholeNanoseconds / 1_000_000)
    let until = time.wall.milliseconds - kept
    let page = 500
    do {
      try await expireNames(until: until)
      while !Task.isCancelled {
        let files = try await read { queries throws(DatabaseError) in
          try await queries.deletedFiles(until: until, maximum: page)
        }
        let closed = files.filter { openFile($0.inode) == nil }
        if closed.isEmpty { return }
        // Until the files that have replaced them are durable, a power failure may bring them back.
        try await checkpointer.sync()
        try await removeDeleted(closed.map(\.inode))
      }
    } catch {
      if Task.isCancelled { return }
      logger.error("removing deleted files failed", ["cause": .describing(error)])
    }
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

  // MARK: Capacity

  /// Capacity and usage in bytes of content, with the coding of new files.
  func statistics() async throws(FileOperationError) -> FileSystemStatistics {
    let files = try await read { queries throws(DatabaseError) in try await queries.inodeCount() }
    let capacity = chunks.placement.capacity(for: policies.standard, on: chunks.disks)
    return FileSystemStatistics(
      totalBytes: capacity.totalBytes, freeBytes: capacity.freeBytes, files: UInt64(files),
      freeFiles: capacity.freeFiles)
  }
}

extension FileOperationError {
  init(_ error: ChunkError) {
    switch error {
    case .placement: self.init(.noSpace, "\(error)")
    default: self.init(.inputOutput, "\(error)")
    }
  }
}
