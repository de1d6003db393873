import Chunks
import Core
import Database
import Disk
import FileInterface
import Namespace
import Observability
import Runtime

extension FileService {
  /// Returns stored attributes, updated with pending access times, uncommitted writes, and writes that were
  /// committed since the query.
  func current(_ stored: FileAttributes) -> FileAttributes {
    var attributes = stored
    if stored.kind == .file && stored.inode.isInSnapshot {
      // Otherwise users could run old, vulnerable versions of programs from a snapshot, with all their
      // privileges.
      attributes.dropPrivileges()
      attributes.hasCapabilities = false
    } else if stored.kind == .file {
      attributes = openFiles.withWrites(stored)
    }
    if let time = accessTimes[stored.inode] { attributes.accessed = time }
    return attributes
  }

  /// Returns the open file of an inode, and counts a handle of it.
  ///
  /// - Parameter writes: true if its content may change, so that its policy matters.
  func open(
    _ inode: StoredInode, isNew: Bool = false, writes: Bool
  ) async throws(FileOperationError) -> OpenFile {
    if writes && inode.attributes.inode.isInSnapshot { throw .snapshotIsReadOnly }
    let policyChanges = policyState.withLock { $0.policyChanges }
    let coding = writes ? try await coding(of: inode, isNew: isNew) : nil
    let number = inode.attributes.inode
    let folder = folder(of: inode)
    let standard = policies.standard.with(stripeBytes: inode.stripeBytes)
    let file = openFiles.addHandle(of: number) { wasWritten in
      OpenFile(inode.attributes, coding: coding ?? standard, folder: folder, isNew: isNew && !wasWritten)
    }
    if let coding {
      file.state.withLock { file in
        file.buffer.adopt(coding)
        if file.buffer.coding == coding { file.policyChanges = policyChanges }
      }
    }
    if file.withBuffer({ $0.hasFreshNames }) { return file }
    // Another client may have written and closed the file since `inode` was read.
    do {
      let stored = try await self.inode(number)
      file.withBuffer { $0.update(stored) }
    } catch {
      try await close(file)
      throw error
    }
    return file
  }

  /// Commits what was written, and forgets the file after its last handle.
  ///
  /// - Parameter commits: false to leave the commit to the other handles, if there are any.
  func close(_ file: OpenFile, commits: Bool = true) async throws(FileOperationError) {
    // No write may come between the commit and the end of the file's buffers.
    await file.mutex.lock()
    defer { file.mutex.unlock() }
    var failure: FileOperationError?
    if commits || file.state.withLock({ $0.handles == 1 }) {
      do { try await commitLocked(file) } catch { failure = error }
    }
    if failure?.number == .noSpace, file.state.withLock({ $0.handles == 1 }) {
      await space.commitStoredPart(of: file)
    }
    perform(openFiles.removeHandle(of: file, after: failure), of: file)
    guard let failure else { return }
    if file.isClosed {
      // The writer's own cache has the discarded size too, so no client is left out.
      changes.publish([.inode(file.inode)], from: .zero)
      // The failure is logged even if the path cannot be read.
      let inode = file.inode
      let path = try? await read { queries throws(DatabaseError) in try await queries.path(of: inode) }
      logger.error(
        "written content discarded",
        [
          "inode": .describing(file.inode), "path": .string(path ?? ""),
          "cause": .error(failure),
        ])
    }
    throw failure
  }

  func openFile(_ inode: InodeNumber) -> OpenFile? { openFiles[inode] }
}
