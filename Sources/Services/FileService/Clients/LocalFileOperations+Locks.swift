import Core
import Disk
public import FileInterface
public import Namespace
import Runtime

extension LocalFileOperations {
  public func conflict(with lock: RangeLock, of handle: FileHandle) async throws(FileOperationError)
    -> RangeLock?
  {
    let inode = try file(of: handle).inode
    if try await service.pathLock(against: .inode(inode), by: id) == nil {
      return service.locks.conflict(with: lock, of: inode)
    }
    // A path lock appears as a write lock of the whole file, by no process.
    let owner = LockOwner(client: UUID(high: 0, low: 0), number: 0, isWholeFile: lock.owner.isWholeFile)
    return RangeLock(owner: owner, isExclusive: true, range: 0..<UInt64.max, process: 0)
  }

  public func lock(_ lock: RangeLock, of handle: FileHandle, waits: Bool) async throws(FileOperationError) {
    let inode = try file(of: handle).inode
    try await service.gracePeriod.admit(reclaimer: lock.reclaimer)
    service.locks.beginUse(of: inode, by: id)
    defer { service.locks.endUse(of: inode, by: id) }
    try await awaitPathLocks(of: inode, waits: waits)
    if service.locks.isFull(inode) { throw FileOperationError(.noLocks) }
    if !service.locks.tryLock(lock, of: inode) {
      if !waits { throw FileOperationError(.wouldBlock) }
      try await service.locks.lock(lock, of: inode)
    }
    try await service.confirmLeadership()
    if isOpen(inode) { return }
    // The file was closed during the wait, say because the session has expired. Nobody would release the lock.
    service.locks.unlockAll(of: inode) { $0.client == id }
    throw FileOperationError(.stale)
  }

  public func unlock(_ range: Range<UInt64>, of owner: LockOwner, of handle: FileHandle)
    async throws(FileOperationError)
  {
    service.locks.unlock(range, of: owner, of: try file(of: handle).inode)
  }
}
