public import Core
import Disk
public import FileInterface
import FilesProtocol
import GRPC
public import Namespace
import Runtime

extension RemoteFileSystem: DirectoryLeasing {
  private typealias Methods = Wormfs_WormFSService.Methods

  public func lease(_ directory: InodeNumber, serial: UInt64, block: UInt64, as caller: Caller)
    async throws(FileOperationError) -> DirectoryLease?
  {
    try await perform { attempt throws(CallError) -> DirectoryLease? in
      var request = Wormfs_LeaseRequest()
      // A new block tells the files that are created after the loss of a lock from those before it.
      let losses = self.files.lockLosses
      let hasLostLocks = self.leased.withLock { $0.lockLosses } != losses
      request.ino = directory.rawValue
      request.serial = serial
      request.block = hasLostLocks ? 0 : block
      if let caller = attempt.caller(caller) { request.caller = caller }
      let response = try await attempt.session.call(Methods.leaseDirectory, request)
      guard response.hasAttr, let now = Timestamp(response.now) else { return nil }
      var lease = DirectoryLease(
        of: try attempt.session.received(response.attr), names: response.complete ? response.names : nil,
        block: response.block, granted: now)
      if response.hasOwner { lease.owner = Caller(user: response.owner.uid, group: response.owner.gid) }
      let first = response.block
      if hasLostLocks { self.leased.withLock { $0 = (lockLosses: losses, firstNumber: first) } }
      return lease
    }
  }

  public func keepLeases(_ kept: [UInt64], through last: UInt64) async throws(FileOperationError) -> [UInt64]
  {
    try await perform { attempt throws(CallError) in
      var request = Wormfs_Leases()
      request.serials = kept
      request.last = last
      return try await attempt.session.call(Methods.keepLeases, request).serials
    }
  }

  public func store(_ file: NewFile, content: ByteBuffer, _ mode: OpenMode) async throws(FileOperationError)
    -> OpenedFile
  {
    try await perform { attempt throws(CallError) in
      var request = try self.request(for: file, content: content, attempt)
      request.openFlags = mode.flags
      request.request = attempt.request
      let response = try await attempt.session.call(Methods.create, request)
      self.noteStored(file, content: content, in: attempt.session)
      return self.opened(
        try attempt.session.received(response.attr), mode.subtracting(.truncate), formerSize: 0, file.caller,
        response.handle, attempt.session)
    }
  }

  public func store(closed files: [ClosedFile]) async throws(FileOperationError) -> Bool {
    try await perform { attempt throws(CallError) in
      do throws(CallError) {
        var request = Wormfs_CreateFilesRequest()
        for file in files {
          request.files.append(try self.request(for: file.new, content: file.content, attempt))
        }
        _ = try await attempt.session.call(Methods.createFiles, request)
      } catch {
        guard case .failed = error else { throw error }
        return false
      }
      for file in files { self.noteStored(file.new, content: file.content, in: attempt.session) }
      return true
    }
  }

  private func request(for file: NewFile, content: ByteBuffer, _ attempt: Attempt) throws(CallError)
    -> Wormfs_CreateRequest
  {
    // A held file is open for writing, so the loss of a lock fails it like any other such file.
    let leased = leased.withLock { $0 }
    if leased.lockLosses != files.lockLosses || file.inode.rawValue < leased.firstNumber {
      throw .failed(OpenFiles.lostLock)
    }
    var request = Wormfs_CreateRequest()
    request.parent = file.directory.rawValue
    request.name = file.name
    request.mode = file.node.mode
    request.maskedBits = file.node.maskedBits
    request.ino = file.inode.rawValue
    request.crtime = Wormfs_Time(file.created)
    request.change = Wormfs_SetAttrRequest(file.change)
    request.content = content
    if let caller = attempt.caller(file.caller) { request.caller = caller }
    return request
  }

  private func noteStored(_ file: NewFile, content: ByteBuffer, in session: NodeSession) {
    unsynced.note([file.directory], changesContent: false, in: session)
    unsynced.note([file.inode], changesContent: !content.isEmpty, in: session)
  }

  public func closeLazily(_ handle: FileHandle) async throws(FileOperationError) {
    try await close(handle, isLazy: true)
  }
}
