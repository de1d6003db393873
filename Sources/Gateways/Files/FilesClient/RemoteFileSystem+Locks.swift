import Core
import Disk
public import FileInterface
import FilesProtocol
import GRPC
public import Namespace
import Observability
import Runtime

extension RemoteFileSystem {
  private typealias Methods = Wormfs_WormFSService.Methods

  public func conflict(with lock: RangeLock, of handle: FileHandle) async throws(FileOperationError)
    -> RangeLock?
  {
    let file = try files.file(handle)
    return try await perform { attempt throws(CallError) in
      let handle = try await self.files.handle(of: file, in: attempt.session)
      let response = try await attempt.session.call(
        Methods.testLock, Wormfs_LockRequest(lock, handle: handle))
      guard response.hasBlocker else { return nil }
      guard let blocker = RangeLock(response.blocker) else {
        throw .failed(FileOperationError(.inputOutput, "the node sent an invalid lock"))
      }
      return blocker
    }
  }

  public func lock(_ lock: RangeLock, of handle: FileHandle, waits: Bool) async throws(FileOperationError) {
    let file = try files.file(handle)
    defer { files.outdate(file.inode) }
    let isDowngrade = !lock.isExclusive && files.locks.downgrade(to: lock, through: file)
    do {
      try await acquire(lock, of: file, waits: waits)
    } catch {
      guard error.number == .interrupted else { throw error }
      // The node may have set the lock before it learned of the interruption. A downgrade cannot be undone, and is completed.
      await restoreLocks(of: file, lock.range, lock.owner)
      if !isDowngrade { throw error }
    }
  }

  private func acquire(_ lock: RangeLock, of file: RemoteFile, waits: Bool) async throws(FileOperationError) {
    try await perform { attempt throws(CallError) in
      let handle = try await self.files.handle(of: file, in: attempt.session)
      var request = Wormfs_LockRequest(lock, handle: handle)
      request.waitMs = waits ? .max : 0
      let response = try await attempt.session.call(
        Methods.acquireLock, request, lane: waits ? .waiting : .main)
      if !response.granted { throw .failed(FileOperationError(.wouldBlock)) }
      // Others may have appended. After a crash, the end tells whether an append was done.
      if self.files.files(of: file.inode).contains(where: { $0.mode.contains(.append) }) {
        self.files.resize(file.inode, to: try await attempt.session.attributes(of: file.inode).size)
      }
      if !self.files.locks.set(lock, through: file, grantedIn: attempt.session) { throw .sessionEnded }
    }
  }

  /// Has the node set the locks that the owner had in a range.
  private func restoreLocks(of file: RemoteFile, _ range: Range<UInt64>, _ owner: LockOwner) async {
    let parts = files.locks.parts(of: range, owner, of: file.inode)
    // The caller's task is cancelled. It waits all the same, or this could undo its next lock.
    await group.next().runUncancelled {
      for part in parts {
        do throws(FileOperationError) {
          if var lock = part.lock {
            lock.range = part.range
            try await self.acquire(lock, of: file, waits: false)
          } else {
            try await self.release(part.range, of: owner, file)
          }
        } catch {
          self.logger.warning(
            "restoring a lock failed", ["inode": .describing(file.inode), "cause": .error(error)])
        }
      }
    }
  }

  public func unlock(_ range: Range<UInt64>, of owner: LockOwner, of handle: FileHandle)
    async throws(FileOperationError)
  {
    let file = try files.file(handle)
    // Repeated after a crash of the node, they would overwrite what the next holder has written.
    for writer in files.writers(of: file.inode) { await storeOrLose(writer) }
    files.locks.remove(range, of: owner, of: file.inode)
    try await release(range, of: owner, file)
  }

  private func release(
    _ range: Range<UInt64>, of owner: LockOwner, _ file: RemoteFile
  ) async throws(FileOperationError) {
    let lock = RangeLock(owner: owner, isExclusive: false, range: range, process: 0)
    try await perform { attempt throws(CallError) in
      let handle = try await self.files.handle(of: file, in: attempt.session)
      _ = try await attempt.session.call(Methods.releaseLock, Wormfs_LockRequest(lock, handle: handle))
    }
  }
}
