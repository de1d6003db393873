import Core
import Files
import FilesProtocol
import GRPC
import Namespace
import Observability
import Runtime

/// The open files of a client.
final class OpenFiles: Sendable {
  private struct State {
    var files: [FileHandle: RemoteFile] = [:]
    var last: UInt64 = 0
  }

  /// Files that are restored at the same time.
  private static let restoringMaximum = 64

  let kept: KeptBytes
  private let state = LockedValue(State())

  init(_ kept: KeptBytes) { self.kept = kept }

  var all: [RemoteFile] { state.withLock { Array($0.files.values) } }

  func add(_ file: RemoteFile) -> FileHandle {
    state.withLock { state in
      state.last += 1
      let handle = FileHandle(rawValue: state.last)
      state.files[handle] = file
      return handle
    }
  }

  func file(_ handle: FileHandle) throws(FileOperationError) -> RemoteFile {
    guard let file = state.withLock({ $0.files[handle] }) else { throw FileOperationError(.badDescriptor) }
    return file
  }

  func remove(_ handle: FileHandle) { state.withLock { $0.files[handle] = nil } }

  /// The handles of an inode whose last writes may have to be repeated.
  func writers(of inode: InodeNumber) -> [RemoteFile] {
    kept.count == 0 ? [] : all.filter { $0.inode == inode && $0.hasWrites }
  }

  /// Notes that this client has changed the size of a file.
  func resize(_ inode: InodeNumber, to size: UInt64) {
    for file in all where file.inode == inode && file.mode.contains(.append) { file.end = size }
  }

  // MARK: Restoring

  /// Opens all files in a new session, repeats the writes that the node may have lost, and sets the locks again.
  func restore(
    in session: NodeSession, after previous: NodeSession?, _ logger: Logger
  ) async throws(CallError) {
    let files = all
    if files.isEmpty { return }
    let result: Result<Void, CallError> = await withTaskGroup(of: Result<Void, CallError>.self) { group in
      for (index, file) in files.enumerated() {
        if index >= Self.restoringMaximum, case .failure(let error)? = await group.next() {
          group.cancelAll()
          return .failure(error)
        }
        group.addTask {
          await Result { () async throws(CallError) in
            do throws(CallError) { _ = try await self.handle(of: file, in: session, after: previous) } catch {
              // Its next operation fails, and the other files go on.
              guard case .failed = error else { throw error }
            }
          }
        }
      }
      for await result in group {
        guard case .failure = result else { continue }
        group.cancelAll()
        return result
      }
      return .success(())
    }
    try result.get()
    logger.info("restored open files", ["count": .int(files.count)])
  }

  /// The handle of a file in a session, in which it is opened if it is not.
  func handle(
    of file: RemoteFile, in session: NodeSession, after previous: NodeSession? = nil
  ) async throws(CallError) -> ByteBuffer {
    if let handle = try file.handle(in: session) { return handle }
    await file.reopening.lock()
    defer { file.reopening.unlock() }
    if let handle = try file.handle(in: session) { return handle }
    do throws(CallError) {
      let handle = try await reopen(file, in: session)
      try await restoreLocks(of: file, handle, in: session, after: previous)
      file.attach(handle, in: session)
      return handle
    } catch {
      if case .failed(let cause) = error { file.fail(cause) }
      throw error
    }
  }

  private func reopen(_ file: RemoteFile, in session: NodeSession) async throws(CallError) -> ByteBuffer {
    let writes = file.writes
    guard !writes.isEmpty else { return try await open(file, file.mode, in: session) }
    // Through a handle for appending, they would be written to the end.
    let handle = try await open(file, file.mode.subtracting(.append), in: session)
    do throws(CallError) { try await `repeat`(writes, through: handle, in: session) } catch {
      guard case .failed(let cause) = error else { throw error }
      file.lose(cause)
    }
    guard file.mode.contains(.append) else { return handle }
    var request = Wormfs_HandleRequest()
    request.handle = handle
    request.brief = true
    _ = try await session.call(Wormfs_WormFSService.Methods.release, request)
    return try await open(file, file.mode, in: session)
  }

  private func open(
    _ file: RemoteFile, _ mode: OpenMode, in session: NodeSession
  ) async throws(CallError) -> ByteBuffer {
    var request = Wormfs_OpenRequest(mode, of: file.inode)
    request.reopens = true
    if session.isAdmin { request.caller = Wormfs_Caller(file.caller) }
    return try await session.call(Wormfs_WormFSService.Methods.open, request).handle
  }

  /// Writes what follows each other in one call.
  private func `repeat`(
    _ writes: [RemoteFile.Write], through handle: ByteBuffer, in session: NodeSession
  ) async throws(CallError) {
    var index = 0
    while index < writes.count {
      let start = index
      repeat { index += 1 } while index < writes.count && writes[index].offset == writes[index - 1].end
      let run = writes[start..<index]
      let call = try await session.start(Wormfs_WormFSService.Methods.write)
      _ = try await call.call { () throws(GRPCStatus) in
        for write in run {
          var request = Wormfs_WriteRequest()
          if write.number == writes[start].number {
            request.handle = handle
            request.offset = write.offset
            request.brief = true
          }
          request.data = write.bytes
          try await call.requests.send(request)
        }
        try await call.requests.finish()
        return try await call.only()
      }
    }
  }

  /// Sets the locks again. A file that has lost one cannot be used any more, because others may have changed what it protects.
  private func restoreLocks(
    of file: RemoteFile, _ handle: ByteBuffer, in session: NodeSession, after previous: NodeSession?
  ) async throws(CallError) {
    let locks = file.locks
    if locks.isEmpty { return }
    let lost = CallError.failed(FileOperationError(.inputOutput, "a lock of the file was lost"))
    // Others may have had the lock since the session ended.
    if previous?.epoch == session.epoch { throw lost }
    for lock in locks {
      var request = Wormfs_LockRequest(lock, handle: handle)
      request.reclaim = true
      guard try await session.call(Wormfs_WormFSService.Methods.acquireLock, request).granted else {
        throw lost
      }
    }
  }
}

extension Wormfs_OpenRequest {
  init(_ mode: OpenMode, of inode: InodeNumber) {
    self.init()
    ref.ino = inode.rawValue
    openFlags = mode.flags
  }
}

extension Wormfs_LockRequest {
  init(_ lock: RangeLock, handle: ByteBuffer) {
    self.init()
    ref.handle = handle
    self.lock = Wormfs_LockInfo(lock)
  }
}
