import Core
import Disk
import FileInterface
import Glibc
import Namespace
import Runtime

/// The range locks of all files, with the callers that wait for them, and the path locks of WebDAV.
final class LockTable: Sendable {
  /// The maximum number of callers that may wait for locks of one file.
  static let waitingMaximum = 4096

  private struct Waiting {
    let serial: UInt64
    let lock: RangeLock
    let waiter: Waiter<Bool>
  }

  private struct File {
    var locks = RangeLocks()
    var waiting: [Waiting] = []

    mutating func grantWaiting() -> [Waiter<Bool>] { locks.grant(&waiting, lock: \.lock).map(\.waiter) }
  }

  private struct Use: Hashable {
    let inode: InodeNumber
    let client: UUID
  }

  private struct State: ~Copyable {
    var paths = PathLocks()
    /// The number of writable handles and pending range lock requests, for each file and client.
    var uses: [Use: Int] = [:]
    var files: [InodeNumber: File] = [:]
    var nextSerial: UInt64 = 1

    /// True if the owner of a conflicting lock waits, directly or indirectly, for the owner of `lock`. As in
    /// Linux, deadlocks are detected only for locks of fcntl(2).
    func wouldDeadlock(_ lock: RangeLock, of inode: InodeNumber) -> Bool {
      if lock.owner.isWholeFile { return false }
      var seen = Set<LockOwner>()
      var owners = files[inode]?.locks.conflicts(with: lock).map(\.owner) ?? []
      while let owner = owners.popLast() {
        if owner == lock.owner { return true }
        guard seen.insert(owner).inserted else { continue }
        for file in files.values {
          for request in file.waiting where request.lock.owner == owner {
            owners += file.locks.conflicts(with: request.lock).map(\.owner)
          }
        }
      }
      return false
    }
  }

  private let state = LockedValue(State())

  // MARK: Path locks

  var paths: PathLocks { state.withLock { $0.paths } }

  /// Held while a change of path locks is recorded, so that the log gets the changes in their order.
  let recordingPaths = AsyncMutex()

  /// Returns the path locks that apply to a client, or nil for the WebDAV gateway.
  func paths(binding client: UUID) -> PathLocks? { client == PathLocks.gateway ? nil : paths }

  func updatePaths<Output: Sendable>(_ update: (inout PathLocks) -> Output) -> Output {
    state.withLock { update(&$0.paths) }
  }

  /// Prevents other clients from taking a path lock on a file until `endUse`.
  func beginUse(of inode: InodeNumber, by client: UUID) {
    state.withLock { $0.uses[Use(inode: inode, client: client), default: 0] += 1 }
  }

  func endUse(of inode: InodeNumber, by client: UUID) {
    let use = Use(inode: inode, client: client)
    state.withLock { state in
      let count = state.uses[use, default: 1] - 1
      state.uses[use] = count == 0 ? nil : count
    }
  }

  /// The files that other clients use or have range locks on.
  func usedFiles(except client: UUID) -> Set<InodeNumber> {
    state.withLock { state in
      let locked = state.files.filter { $0.value.locks.held.contains { $0.owner.client != client } }
      return Set(state.uses.keys.filter { $0.client != client }.map(\.inode)).union(locked.keys)
    }
  }

  // MARK: Range locks

  func isLocked(_ inode: InodeNumber) -> Bool { state.withLock { $0.files[inode]?.locks.isEmpty == false } }

  func conflict(with lock: RangeLock, of inode: InodeNumber) -> RangeLock? {
    state.withLock { $0.files[inode]?.locks.conflict(with: lock) }
  }

  /// True if a file can have no further lock.
  func isFull(_ inode: InodeNumber) -> Bool {
    state.withLock { $0.files[inode]?.locks.held.count ?? 0 >= RangeLocks.heldMaximum }
  }

  /// Sets a lock and returns true, or returns false if it conflicts with another lock.
  func tryLock(_ lock: RangeLock, of inode: InodeNumber) -> Bool {
    // Replacing the owner's lock with a smaller or weaker lock may unblock waiting requests.
    let result: (Bool, [Waiter<Bool>]) = state.withLock { state in
      var file = state.files[inode] ?? File()
      if file.locks.conflict(with: lock) != nil { return (false, []) }
      file.locks.set(lock)
      let granted = file.grantWaiting()
      state.files[inode] = file
      return (true, granted)
    }
    for waiter in result.1 { waiter.resume(returning: true) }
    return result.0
  }

  /// Waits for a lock until the task is cancelled, which throws EINTR.
  func lock(_ lock: RangeLock, of inode: InodeNumber) async throws(FileOperationError) {
    let serial = state.withLock { state in
      defer { state.nextSerial += 1 }
      return state.nextSerial
    }
    var isDeadlock = false
    let isGranted = await withTaskCancellationHandler {
      await suspend { (waiter: Waiter<Bool>) in
        let outcome: Bool? = state.withLock { state in
          if Task.isCancelled { return false }
          isDeadlock = state.wouldDeadlock(lock, of: inode)
          if isDeadlock { return false }
          var file = state.files[inode] ?? File()
          defer { state.files[inode] = file }
          if file.locks.conflict(with: lock) == nil {
            file.locks.set(lock)
            return true
          }
          if file.waiting.count >= Self.waitingMaximum { return false }
          file.waiting.append(Waiting(serial: serial, lock: lock, waiter: waiter))
          return nil
        }
        if let outcome { waiter.resume(returning: outcome) }
      }
    } onCancel: {
      let waiter = state.withLock { state -> Waiter<Bool>? in
        guard let index = state.files[inode]?.waiting.firstIndex(where: { $0.serial == serial }) else {
          return nil
        }
        return state.files[inode]?.waiting.remove(at: index).waiter
      }
      waiter?.resume(returning: false)
    }
    if isDeadlock { throw FileOperationError(ErrorNumber(rawValue: EDEADLK)) }
    if !isGranted { throw FileOperationError(Task.isCancelled ? .interrupted : .noLocks) }
  }

  func unlock(_ range: Range<UInt64>, of owner: LockOwner, of inode: InodeNumber) {
    change(inode) { $0.unset(range, of: owner) }
  }

  /// Removes the locks of one file that belong to an owner, or to all owners of a client.
  func unlockAll(of inode: InodeNumber, where isRemoved: (LockOwner) -> Bool) {
    change(inode) { $0.removeAll(where: isRemoved) }
  }

  private func change(_ inode: InodeNumber, _ body: (inout RangeLocks) -> Void) {
    let granted = state.withLock { state -> [Waiter<Bool>] in
      guard var file = state.files[inode] else { return [] }
      body(&file.locks)
      let granted = file.grantWaiting()
      state.files[inode] = file.locks.isEmpty && file.waiting.isEmpty ? nil : file
      return granted
    }
    for waiter in granted { waiter.resume(returning: true) }
  }
}
