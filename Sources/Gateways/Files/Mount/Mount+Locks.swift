import CFuse
import Core
import Disk
import FileInterface
import Glibc
import Namespace
import Runtime

extension Mount {
  static func addLocks(to callbacks: inout fuse_lowlevel_ops) {
    callbacks.getlk = { request, _, information, lock in
      let request = MountRequest(request)
      guard let information, let file = KernelFile.of(information), let lock = lock?.pointee else {
        return request.fail(.badDescriptor)
      }
      let wanted = RangeLock(lock, of: request.mount.client, information.pointee.lock_owner)
      request.execute { request, mount throws(FileOperationError) in
        if mount.locks.mayBeLocked(throughOtherThan: file) { await mount.awaitReleases() }
        var reply = flock(try await mount.operations.conflict(with: wanted, of: file.handle))
        fuse_reply_lock(request.pointer, &reply)
      }
    }
    callbacks.setlk = { request, _, information, lock, waits in
      let request = MountRequest(request)
      guard let information, let file = KernelFile.of(information), let lock = lock?.pointee else {
        return request.fail(.badDescriptor)
      }
      let wanted = RangeLock(lock, of: request.mount.client, information.pointee.lock_owner)
      if lock.l_type == F_UNLCK {
        request.unlock(wanted, of: file)
      } else {
        request.lock(wanted, of: file, waits: waits != 0)
      }
    }
    callbacks.flock = { request, _, information, operation in
      let request = MountRequest(request)
      guard let information, let file = KernelFile.of(information) else {
        return request.fail(.badDescriptor)
      }
      // The kernel's number is the address of its open file, which the next one may get before this one is released here.
      let owner = LockOwner(client: request.mount.client, number: file.handle.rawValue, isWholeFile: true)
      let wanted = RangeLock(
        owner: owner, isExclusive: operation & LOCK_EX != 0, range: 0..<UInt64.max,
        process: UInt32(bitPattern: fuse_req_ctx(request.pointer).pointee.pid))
      if operation & LOCK_UN != 0 {
        request.unlock(wanted, of: file)
      } else {
        request.lock(wanted, of: file, waits: operation & LOCK_NB == 0)
      }
    }
  }
}

extension Mount {
  fileprivate func acquire(_ lock: RangeLock, of file: KernelFile, waits: Bool)
    async throws(FileOperationError)
  {
    // The owner may be a closed file, whose number the kernel has given to this one.
    if locks.hasLocked(lock.owner, throughOtherThan: file) { await awaitReleases() }
    // As in Linux, flock(2) gives up a shared lock before it waits for the exclusive one, or two such waits would never end.
    let converts = waits && lock.owner.isWholeFile && locks.owners(of: file).contains(lock.owner)
    locks.add(lock.owner, of: file)
    do {
      try await operations.lock(lock, of: file.handle, waits: waits && !converts)
    } catch {
      guard error.number == .wouldBlock else { throw error }
      if converts { try await operations.unlock(lock.range, of: lock.owner, of: file.handle) }
      await awaitReleases()
      try await operations.lock(lock, of: file.handle, waits: waits)
    }
    // Another thread may have closed a descriptor during the wait.
    locks.add(lock.owner, of: file)
  }

  /// Waits until the locks of all files that were closed before the current request are released.
  ///
  /// close(2) does not wait for that, and another loop may have taken its request.
  fileprivate func awaitReleases() async {
    for loop in group.loops { await loop.run {} }
    await locks.releasing.lock()
    locks.releasing.unlock()
  }

  /// Releases the locks of a closed file: that of flock(2), and those of fcntl(2) that belong to the open file (F_OFD_SETLK).
  func releaseLocks(of file: KernelFile) async {
    if locks.owners(of: file).isEmpty { return }
    await locks.releasing.lock()
    defer { locks.releasing.unlock() }
    for owner in locks.owners(of: file) {
      await logFailure { () throws(FileOperationError) in
        try await operations.unlock(0..<UInt64.max, of: owner, of: file.handle)
      }
      locks.remove(owner, of: file.inode)
    }
  }

  /// Makes the kernel drop what it has cached of a file that was changed since the last lock: programs that share a file
  /// through several mounts rely on locks, as on NFS.
  fileprivate func revalidate(_ file: KernelFile) async throws(FileOperationError) {
    guard options.usesCache, file.observe(try await operations.attributes(of: file.inode)) else { return }
    do {
      // It waits for reads, which need the loops.
      try await runBlocking { _ = fuse_lowlevel_notify_inval_inode(self.session, file.inode.rawValue, 0, 0) }
    } catch {
      throw FileOperationError(.interrupted)
    }
  }
}

extension MountRequest {
  fileprivate func unlock(_ lock: RangeLock, of file: KernelFile) {
    execute { request, mount throws(FileOperationError) in
      try await mount.operations.unlock(lock.range, of: lock.owner, of: file.handle)
      request.succeed()
    }
  }

  fileprivate func lock(_ lock: RangeLock, of file: KernelFile, waits: Bool) {
    let work: Work = { request, mount throws(FileOperationError) in
      try await mount.acquire(lock, of: file, waits: waits)
      // The lock is held now, so the rest is a task that a signal does not cancel.
      guard let channel = MountChannel.current(of: mount) else { throw FileOperationError(.inputOutput) }
      _ = channel.spawn {
        do throws(FileOperationError) { try await mount.revalidate(file) } catch {
          return request.fail(error.number)
        }
        request.succeed()
      }
    }
    waits ? executeInterruptibly(work) : execute(work)
  }

  /// Executes `work` in a task of its own, which is cancelled if the program gets a signal: it may wait for long.
  private func executeInterruptibly(_ work: @escaping Work) {
    let mount = mount
    guard let channel = MountChannel.current(of: mount), let number = mount.locks.beginWait() else {
      return fail(ErrorNumber(rawValue: ENOLCK))
    }
    let task = channel.spawn {
      do throws(FileOperationError) {
        try await mount.operations.settleWrites()
        try await work(self, mount)
      } catch {
        fail(error.number)
      }
      mount.locks.endWait(number)
    }
    // The task begins after this function has returned.
    mount.locks.setTask(task, of: number)
    fuse_req_interrupt_func(
      pointer, { request, number in MountRequest(request).mount.locks.cancel(Int(bitPattern: number)) },
      UnsafeMutableRawPointer(bitPattern: number))
  }
}

/// The locks of a mount that have to be released when files are closed, and the tasks that wait for one.
final class MountLocks: Sendable {
  private struct State {
    /// The owners that may have locks, with the file through which they set the last.
    var owners: [InodeNumber: [LockOwner: FileHandle]] = [:]
    var waits: [Int: Task<Void, Never>?] = [:]
    var lastWait = 0
  }

  /// Held while the lock of a closed file is released.
  let releasing = AsyncMutex()
  private let waitsMaximum: Int
  private let state = LockedValue(State())

  init(waitsMaximum: Int) { self.waitsMaximum = waitsMaximum }

  func add(_ owner: LockOwner, of file: KernelFile) {
    state.withLock { $0.owners[file.inode, default: [:]][owner] = file.handle }
  }

  func owners(of file: KernelFile) -> [LockOwner] {
    state.withLock { $0.owners[file.inode]?.filter { $0.value == file.handle }.map(\.key) ?? [] }
  }

  func hasLocked(_ owner: LockOwner, throughOtherThan file: KernelFile) -> Bool {
    state.withLock { $0.owners[file.inode]?[owner] ?? file.handle } != file.handle
  }

  /// True if another open file of the inode has set locks, which its program may have closed already.
  func mayBeLocked(throughOtherThan file: KernelFile) -> Bool {
    state.withLock { $0.owners[file.inode]?.values.contains { $0 != file.handle } ?? false }
  }

  /// Returns true if the owner may have locks of the inode.
  @discardableResult
  func remove(_ owner: LockOwner, of inode: InodeNumber) -> Bool {
    state.withLock { state in
      guard state.owners[inode]?.removeValue(forKey: owner) != nil else { return false }
      if state.owners[inode]?.isEmpty == true { state.owners[inode] = nil }
      return true
    }
  }

  /// Returns a number for a wait; nil if there are too many.
  func beginWait() -> Int? {
    state.withLock { state in
      if state.waits.count == waitsMaximum { return nil }
      state.lastWait += 1
      state.waits[state.lastWait] = .some(nil)
      return state.lastWait
    }
  }

  func setTask(_ task: Task<Void, Never>, of number: Int) { state.withLock { $0.waits[number] = task } }

  func endWait(_ number: Int) { state.withLock { $0.waits[number] = nil } }

  func cancel(_ number: Int) { state.withLock { $0.waits[number] ?? nil }?.cancel() }

  func cancelAll() {
    for task in state.withLock({ Array($0.waits.values) }) { task?.cancel() }
  }
}

extension RangeLock {
  /// libfuse gives ranges by their start and length; 0 for the end of the file.
  fileprivate init(_ lock: flock, of client: UUID, _ owner: UInt64) {
    let start = UInt64(lock.l_start)
    self.init(
      owner: LockOwner(client: client, number: owner, isWholeFile: false),
      isExclusive: lock.l_type == F_WRLCK,
      range: start..<(lock.l_len == 0 ? .max : start + UInt64(lock.l_len)),
      process: UInt32(bitPattern: lock.l_pid))
  }
}

extension flock {
  fileprivate init(_ lock: RangeLock?) {
    self.init()
    l_type = Int16(lock.map { $0.isExclusive ? F_WRLCK : F_RDLCK } ?? F_UNLCK)
    l_whence = Int16(SEEK_SET)
    guard let lock else { return }
    l_start = off_t(lock.range.lowerBound)
    l_len = lock.range.upperBound == .max ? 0 : off_t(lock.range.count)
    l_pid = pid_t(bitPattern: lock.process)
  }
}
