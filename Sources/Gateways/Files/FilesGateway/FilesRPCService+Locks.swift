import Core
import Disk
import FileInterface
public import FilesProtocol
public import GRPC
import Namespace
import Runtime
import Synchronization

/// Locks and sessions.
extension FilesRPCService {
  /// The lifetime of a handle and of the locks that are held through it.
  func lease(_ handle: ByteBuffer) -> Wormfs_LockInfo {
    var lease = Wormfs_LockInfo()
    lease.lockID = handle
    lease.ttlMs = lifetimeMilliseconds
    lease.epoch = epoch
    return lease
  }

  private var lifetimeMilliseconds: UInt32 {
    UInt32(clamping: configuration.lifetime.wholeNanoseconds / 1_000_000)
  }

  public func acquireLock(
    _ request: Wormfs_LockRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_LockResponse {
    let client = try client(of: call, .reading)
    do {
      return try await attempt(call) { () throws(FileOperationError) in
        try await acquire(request, client, call)
      }
    } catch {
      // It may have ended during the wait. The client then requests the lock in its next one.
      if client.session.hasEnded {
        try call.trailingMetadata.append(FileSessionMetadata.name, FileSessionMetadata.ended)
      }
      throw error
    }
  }

  private func acquire(
    _ request: Wormfs_LockRequest, _ client: Client, _ call: GRPCCall
  ) async throws(FileOperationError) -> Wormfs_LockResponse {
    var lock = try Self.lock(request, client)
    if request.reclaim {
      lock.reclaimer = client.session.lockHolder ?? client.session.client
    } else if let holder = client.session.lockHolder {
      try await administration.addLockHolder(holder)
    }
    let mode: OpenMode = lock.isExclusive ? [.read, .write] : .read
    let (open, isOwn) = try await openFile(for: request, mode, client)
    do {
      try await acquire(lock, of: open, request.waitMs, client, call)
    } catch {
      if isOwn { try await client.session.close(open.handle.rawValue) }
      guard error.number == .wouldBlock else { throw error }
      var response = Wormfs_LockResponse()
      let blocker = isOwn ? nil : try await client.files.conflict(with: lock, of: open.handle)
      if let blocker { response.blocker = Wormfs_LockInfo(blocker) }
      return response
    }
    if request.reclaim { client.session.hasReclaimedLocks.store(true, ordering: .relaxed) }
    return response(lock, open, client)
  }

  /// Waits up to `milliseconds` for the lock; without a limit for the largest value.
  ///
  /// The wait ends when the node shuts down, since the holder can no longer release the lock.
  private func acquire(
    _ lock: RangeLock, of open: FileSession.OpenHandle, _ milliseconds: UInt32, _ client: Client,
    _ call: GRPCCall
  ) async throws(FileOperationError) {
    // Even a request that does not wait for a holder waits for the end of the grace period.
    let deadline =
      [0, .max].contains(milliseconds) ? .never : call.loop.deadline(in: .milliseconds(milliseconds))
    let result = await withTaskGroup(of: Result<Void, FileOperationError>?.self) { group in
      group.addTask {
        await Result { () async throws(FileOperationError) in
          try await client.files.lock(lock, of: open.handle, waits: milliseconds != 0)
        }
      }
      group.addTask {
        await Self.awaitDraining(of: call, until: deadline)
        return nil
      }
      let first = await group.next() ?? nil
      group.cancelAll()
      if let first { return first }
      // Acquired all the same, or ended by the cancellation.
      if case .success? = await group.next() ?? nil { return .success(()) }
      return .failure(FileOperationError(call.loop.now >= deadline ? .wouldBlock : .interrupted))
    }
    try result.get()
  }

  public func releaseLock(
    _ request: Wormfs_LockRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_LockResponse {
    try await respond(to: call) { client throws(FileOperationError) in
      guard let range = request.lock.range else { throw FileOperationError(.invalid, "the range is empty") }
      let owner = LockOwner(
        client: client.session.client, number: request.lock.ownerNumber, isWholeFile: request.lock.wholeFile)
      if case .handle(let bytes) = request.ref.target {
        try await client.files.unlock(range, of: owner, of: try handle(bytes, of: client).handle)
      } else {
        // Opened by AcquireLock.
        let open = try handle(request.lock.lockID, of: client)
        try await client.files.unlock(range, of: owner, of: open.handle)
        try await client.session.close(open.handle.rawValue)
      }
      return Wormfs_LockResponse()
    }
  }

  public func testLock(
    _ request: Wormfs_LockRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_LockResponse {
    try await respond(to: call) { client throws(FileOperationError) in
      let lock = try Self.lock(request, client)
      let (open, isOwn) = try await openFile(for: request, .read, client)
      let result = await Result { () async throws(FileOperationError) in
        try await client.files.conflict(with: lock, of: open.handle)
      }
      if isOwn { try await client.session.close(open.handle.rawValue) }
      var response = Wormfs_LockResponse()
      if let blocker = try result.get() {
        response.blocker = Wormfs_LockInfo(blocker)
      } else {
        response.granted = true
      }
      return response
    }
  }

  public func renewLock(
    _ request: Wormfs_LockRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_LockResponse {
    // Finding the session has renewed it.
    try await respond(to: call) { client throws(FileOperationError) in
      try await administration.confirmLeadership()
      if request.reclaim, let holder = client.session.lockHolder {
        // Its grace period may have ended since.
        if client.session.hasReclaimedLocks.load(ordering: .relaxed) {
          try await administration.addLockHolder(holder)
        }
        await administration.update(.reclaimed, ofLockHolder: holder)
      }
      var response = Wormfs_LockResponse()
      response.lock = lease(ByteBuffer())
      response.granted = true
      return response
    }
  }

  private static func lock(_ request: Wormfs_LockRequest, _ client: Client) throws(FileOperationError)
    -> RangeLock
  {
    guard let lock = RangeLock(request.lock, client: client.session.client) else {
      throw FileOperationError(.invalid, "the lock has no mode, or its range is empty")
    }
    return lock
  }

  /// The file of a request for a lock; the second value is true if it was opened for the request.
  private func openFile(
    for request: Wormfs_LockRequest, _ mode: OpenMode, _ client: Client
  ) async throws(FileOperationError) -> (FileSession.OpenHandle, Bool) {
    if case .handle(let bytes) = request.ref.target {
      let open = try handle(bytes, of: client)
      return (open, false)
    }
    if mode.contains(.write) && client.user.role == .readonly { throw FileOperationError(.readOnly) }
    let caller = try client.caller(nil)
    let inode = try await inode(of: request.ref, client, as: caller)
    let opened = try await client.session.open(mode) { () throws(FileOperationError) in
      try await client.files.open(inode, mode, as: caller)
    }
    let open = try handle(opened.handle, of: client)
    return (open, true)
  }

  private func response(
    _ lock: RangeLock, _ open: FileSession.OpenHandle, _ client: Client
  ) -> Wormfs_LockResponse {
    var response = Wormfs_LockResponse()
    response.lock = Wormfs_LockInfo(lock)
    response.lock.lockID =
      WireHandle(session: client.session.number, file: open.handle.rawValue).bytes
    response.lock.ttlMs = lifetimeMilliseconds
    response.lock.epoch = epoch
    response.granted = true
    return response
  }

  // MARK: Sessions

  public func openSession(
    _ request: Wormfs_OpenSessionRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_OpenSessionResponse {
    let user = try user(of: call, .reading)
    // Its locks would conflict with those that the client sets again.
    await sessions.end(named: request.previous, of: user.name)
    let session = try await attempt(call) { () throws(FileOperationError) in
      try sessions.open(for: user.name, client: request.client, on: call.loop)
    }
    var response = Wormfs_OpenSessionResponse()
    response.session = session.name
    response.ttlMs = lifetimeMilliseconds
    response.epoch = epoch
    response.user = Wormfs_Caller(Caller(user: user.user, group: user.group))
    response.role = user.role.rawValue
    response.namespace = session.namespace.bytes
    response.bootID = configuration.bootID
    response.directReads = configuration.content != nil
    response.recordsRequests = administration.keepsEveryCommit
    response.mark = administration.mark?.description ?? ""
    response.now = Wormfs_Time(time.wall)
    return response
  }

  public func checkMark(
    _ request: Wormfs_CheckMarkRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_CheckMarkResponse {
    try await respond(to: call) { _ throws(FileOperationError) in
      guard let mark = LogMark(request.mark) else {
        throw FileOperationError(.invalid, "the mark is not one that a node has sent")
      }
      var response = Wormfs_CheckMarkResponse()
      response.isDurable = try await administration.isDurable(mark)
      return response
    }
  }

  public func checkRequest(
    _ request: Wormfs_CheckRequestRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_CheckRequestResponse {
    try await respond(to: call) { _ throws(FileOperationError) in
      guard let namespace = UUID(bytes: request.namespace.readable), let time = Timestamp(request.sentAfter)
      else {
        throw FileOperationError(.invalid, "the namespace or the time is not one that a node has sent")
      }
      let id = UUID(request: request.request, in: namespace)
      var response = Wormfs_CheckRequestResponse()
      switch try await administration.outcome(ofRequest: id, sentAfter: time) {
      case .executed(let inode):
        response.outcome = .executed
        response.ino = inode.rawValue
      case .notExecuted: response.outcome = .notExecuted
      case .unknown: response.outcome = .unknown
      }
      return response
    }
  }

  public func closeSession(
    _ request: Wormfs_Empty, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_Empty {
    let client = try client(of: call, .reading)
    await sessions.remove(client.session)
    return Wormfs_Empty()
  }
}
