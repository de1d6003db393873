import Core
import Disk
import FileInterface
import FilesProtocol
import GRPC
import Namespace
import Observability
import Runtime

/// The open files of a client.
final class OpenFiles: Sendable {
  typealias Opened = (handle: ByteBuffer, attributes: FileAttributes?)

  private struct State {
    var files: [FileHandle: RemoteFile] = [:]
    var byInode: [InodeNumber: [FileHandle: RemoteFile]] = [:]
    var last: UInt64 = 0
    var lockLosses = 0
  }

  /// Files that are restored at the same time.
  private static let restoringMaximum = 64

  static let lostLock = FileOperationError(.inputOutput, "the client has lost a lock")

  let kept: KeptBytes
  let locks = HeldLocks()
  let prefetched = PrefetchedFiles()
  let located = LocatedSections()
  let logger: Logger
  private let state = LockedValue(State())

  init(_ kept: KeptBytes, logger: Logger) {
    self.kept = kept
    self.logger = logger
  }

  var all: [RemoteFile] { state.withLock { Array($0.files.values) } }

  /// The number of times that locks could not be reclaimed.
  var lockLosses: Int { state.withLock { $0.lockLosses } }

  func add(_ file: RemoteFile) -> FileHandle {
    located.forget(file.inode)
    // Only afterwards, since a reader that opens the file meanwhile does not see this writer yet.
    defer { if file.mode.contains(.write) { prefetched.forget(file.inode) } }
    return state.withLock { state in
      state.last += 1
      let handle = FileHandle(rawValue: state.last)
      state.files[handle] = file
      state.byInode[file.inode, default: [:]][handle] = file
      return handle
    }
  }

  func file(_ handle: FileHandle) throws(FileOperationError) -> RemoteFile {
    guard let file = state.withLock({ $0.files[handle] }) else { throw FileOperationError(.badDescriptor) }
    return file
  }

  func remove(_ handle: FileHandle) {
    state.withLock { state in
      guard let inode = state.files.removeValue(forKey: handle)?.inode else { return }
      located.forget(inode)
      state.byInode[inode]?[handle] = nil
      if state.byInode[inode]?.isEmpty == true { state.byInode[inode] = nil }
    }
  }

  func files(of inode: InodeNumber) -> [RemoteFile] {
    state.withLock { $0.byInode[inode].map { Array($0.values) } ?? [] }
  }

  /// The handles of an inode whose last writes may have to be repeated.
  func writers(of inode: InodeNumber) -> [RemoteFile] {
    kept.count == 0 ? [] : files(of: inode).filter(\.hasWrites)
  }

  /// Drops what the client knows of a file that may have changed, or with nil of all files.
  func outdate(_ inode: InodeNumber?) {
    prefetched.forget(inode)
    located.forget(inode)
  }

  /// Drops what may be older than the attributes in the response to a query, and returns these attributes.
  func observed(_ attributes: FileAttributes) -> FileAttributes {
    prefetched.compare(with: attributes)
    located.forget(attributes.inode)
    return attributes
  }

  /// Notes the size of a file for its handles.
  func resize(_ inode: InodeNumber, to size: UInt64) {
    for file in files(of: inode) { file.end = size }
  }

  /// Notes the attributes in the response to a change for the handles of the file.
  func noteVersion(_ attributes: FileAttributes) {
    for file in files(of: attributes.inode) { file.version = ContentVersion(attributes) }
  }

  /// Notes that a file was emptied through a handle. The node commits that with the handle's next flush.
  func noteTruncation(through file: RemoteFile, formerSize: UInt64, generation: UInt64) {
    // Earlier writes must not be repeated.
    for writer in writers(of: file.inode) {
      let writes = writer.doneWrites
      writer.drop { writes.contains($0) }
    }
    resize(file.inode, to: 0)
    if file.mode.contains(.write) {
      file.keep(ByteBuffer(), at: 0, formerSize: formerSize, doneIn: generation)
    }
  }

  /// The handle of a file in a session. It is opened there if the response to its first opening came too late for `restore`.
  func handle(of file: RemoteFile, in session: NodeSession) async throws(CallError) -> ByteBuffer {
    if let handle = try file.handle(in: session) { return handle }
    await file.reopening.lock()
    defer { file.reopening.unlock() }
    if let handle = try file.handle(in: session) { return handle }
    if session.isAbandoned { throw .sessionEnded }
    let opened = try await open(file, file.mode, in: session)
    try await repeatChanges(of: file, through: opened.handle, in: session)
    try file.attach(opened, in: session)
    return opened.handle
  }

  // MARK: Restoring

  /// Opens all files in a new session, reclaims their locks, and repeats the writes that the node may have lost.
  func restore(in session: NodeSession) async throws(CallError) {
    let files = all.filter { !$0.hasFailed }
    let held = locks.all
    if files.isEmpty { return }
    let unopened = try await failures(of: files) { file throws(CallError) in
      try file.attach(try await self.open(file, file.mode, in: session), in: session)
    }
    for (file, cause) in unopened { file.fail(cause) }
    let lost = try await failures(of: held) { entry throws(CallError) in
      var request = Wormfs_LockRequest(entry.lock, handle: try await self.handle(of: entry.file, in: session))
      request.reclaim = true
      let response = try await session.call(Wormfs_WormFSService.Methods.acquireLock, request)
      if !response.granted { throw .failed(FileOperationError(.wouldBlock)) }
    }
    if let (entry, _) = lost.first {
      state.withLock { $0.lockLosses += 1 }
      logger.error(
        "locks were lost; files that are locked or open for writing fail until they are opened again",
        ["locks": .int(lost.count), "inode": .describing(entry.file.inode)])
      let locked = Set(held.map(\.file.inode))
      return try await fence(
        files.filter { $0.mode.contains(.write) || locked.contains($0.inode) }, in: session)
    }
    let unwritten = try await failures(of: files.filter(\.hasWrites)) { file throws(CallError) in
      try await self.repeatChanges(
        of: file, through: try await self.handle(of: file, in: session), in: session)
    }
    for (file, cause) in unwritten { file.lose(cause) }
    logger.info("restored open files", ["count": .int(files.count)])
  }

  /// Makes files unusable after the loss of a lock. It may have protected any of them, and another client may have written since.
  private func fence(_ files: [RemoteFile], in session: NodeSession) async throws(CallError) {
    var handles: [ByteBuffer] = []
    for file in files {
      if !file.hasFailed, let handle = try file.handle(in: session) { handles.append(handle) }
      file.fail(Self.lostLock)
      locks.removeAll(of: file)
    }
    // The node forgets a handle even if it reports an error.
    _ = try await failures(of: handles) { handle throws(CallError) in try await session.release(handle) }
  }

  /// Runs `body` for several items at a time, and returns those for which the node reports an error.
  ///
  /// - Throws: if the node is lost. Calls are not cancelled then, because that would look like an error of their files.
  private func failures<Item: Sendable>(
    of items: [Item], _ body: @escaping @Sendable (Item) async throws(CallError) -> Void
  ) async throws(CallError) -> [(Item, FileOperationError)] {
    var failures = [(Item, FileOperationError)]()
    var loss = CallError?.none
    await withTaskGroup(of: (Item, CallError?).self) { group in
      var waiting = items[...]
      var running = 0
      while true {
        while loss == nil, running < Self.restoringMaximum, let item = waiting.popFirst() {
          running += 1
          group.addTask {
            do throws(CallError) { try await body(item) } catch { return (item, error) }
            return (item, nil)
          }
        }
        guard let (item, error) = await group.next() else { return }
        running -= 1
        if case .failed(let cause) = error { failures.append((item, cause)) } else { loss = loss ?? error }
      }
    }
    if let loss { throw loss }
    return failures
  }

  func open(
    _ file: RemoteFile, _ mode: OpenMode, in session: NodeSession
  ) async throws(CallError) -> Opened {
    var request = Wormfs_OpenRequest(mode, of: file.inode)
    request.reopens = true
    if session.isAdmin { request.caller = Wormfs_Caller(file.caller) }
    let response = try await session.call(Wormfs_WormFSService.Methods.open, request)
    return (response.handle, FileAttributes(response.attr))
  }
}

extension NodeSession {
  func attributes(of inode: InodeNumber) async throws(CallError) -> FileAttributes {
    var request = Wormfs_GetAttrRequest()
    request.ref.ino = inode.rawValue
    return try received(try await call(Wormfs_WormFSService.Methods.getAttr, request).attr)
  }

  func read(_ handle: ByteBuffer, at offset: UInt64, count: Int)
    async throws(CallError) -> ByteBuffer
  {
    var request = Wormfs_ReadRequest()
    request.handle = handle
    request.offset = offset
    request.length = UInt32(clamping: count)
    let call = try await start(Wormfs_WormFSService.Methods.read)
    return try await call.call { [request] () throws(GRPCStatus) in
      try await call.requests.send(request)
      try await call.requests.finish()
      // Most reads have one part, which is not copied.
      var content = try await call.responses.next()?.data ?? ByteBuffer()
      while let part = try await call.responses.next() {
        content.reserve(count - min(count, content.count))
        content.append(part.data)
      }
      return content
    }
  }

  /// Closes a file.
  func release(_ handle: ByteBuffer) async throws(CallError) {
    var request = Wormfs_HandleRequest()
    request.handle = handle
    request.brief = true
    _ = try await call(Wormfs_WormFSService.Methods.release, request)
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

// MARK: Repeating

/// The driver of `Repetition`.
extension OpenFiles {
  private typealias Methods = Wormfs_WormFSService.Methods

  /// The number of attempts for a file that keeps changing.
  private static let examinationsMaximum = 5

  /// Repeats the changes that the node has lost. If that might harm what others have written, they are discarded.
  private func repeatChanges(of file: RemoteFile, through handle: ByteBuffer, in session: NodeSession)
    async throws(CallError)
  {
    do throws(CallError) {
      for _ in 0..<Self.examinationsMaximum {
        if try await tryRepeating(file, through: handle, in: session) { return }
      }
      throw Self.conflict
    } catch {
      guard case .failed(let cause) = error, cause.number != .interrupted else { throw error }
      logger.error(
        "unflushed changes were dropped; writing to the file fails until it is opened again",
        ["inode": .describing(file.inode), "cause": .error(cause)])
      file.discard(FileOperationError(.inputOutput, "unflushed changes were dropped: \(cause)"))
    }
  }

  private static let conflict = CallError.failed(
    FileOperationError(.inputOutput, "the file has changed while the client was away"))

  /// Returns false if nothing was done, because the file has changed since it was examined.
  private func tryRepeating(_ file: RemoteFile, through handle: ByteBuffer, in session: NodeSession)
    async throws(CallError) -> Bool
  {
    let writes = file.writes
    let appends = file.mode.contains(.append)
    if !writes.contains(where: \.isDone) { return true }
    if writes.contains(where: \.isTruncation) {
      // The generation does not show what others have written and not flushed.
      var request = Wormfs_HandleRequest()
      request.handle = handle
      request.brief = true
      _ = try await session.call(Methods.flush, request)
    }
    var query = Wormfs_GetAttrRequest()
    query.ref.handle = handle
    let found = try await session.call(Methods.getAttr, query).attr
    guard let planned = Repetition(writes, appends: appends, generation: found.generation, size: found.size)
    else { throw Self.conflict }
    var repetition = planned
    if !planned.doubtful.isEmpty || !planned.holes.isEmpty {
      // The file may be open for writing only.
      repetition = try await withHandle(of: file, .read, in: session) { reader throws(CallError) in
        try await compare(planned, through: reader, in: session)
      }
    }
    do {
      if appends && !repetition.missing.isEmpty {
        // Through a handle for appending, they would be written to the end.
        try await withHandle(of: file, .write, in: session) { writer throws(CallError) in
          try await send(repetition, of: file, through: writer, expecting: found.generation, in: session)
        }
      } else {
        try await send(repetition, of: file, through: handle, expecting: found.generation, in: session)
      }
    } catch {
      guard case .failed(let cause) = error, cause.number == .wouldBlock else { throw error }
      return false
    }
    return true
  }

  private func compare(_ planned: Repetition, through handle: ByteBuffer, in session: NodeSession)
    async throws(CallError) -> Repetition
  {
    var repetition = planned
    let partBytes = RemoteFileSystem.partBytes
    for run in Repetition.runs(of: planned.doubtful, bytesMaximum: UInt64(partBytes)) {
      let count = run.reduce(0) { $0 + $1.bytes.count }
      var content = try await session.read(handle, at: run[0].offset, count: count)
      if content.count != count { throw Self.conflict }
      for part in run {
        if !repetition.compare(part, with: content.split(part.bytes.count)) { throw Self.conflict }
      }
    }
    for hole in planned.holes {
      for offset in stride(from: hole.lowerBound, to: hole.upperBound, by: partBytes) {
        let count = min(partBytes, Int(hole.upperBound - offset))
        let content = try await session.read(handle, at: offset, count: count)
        if !Repetition.isBlank(content) { throw Self.conflict }
      }
    }
    return repetition
  }

  /// Only the first call names the generation, since a checkpoint may commit that call before the next one.
  private func send(
    _ repetition: Repetition, of file: RemoteFile, through handle: ByteBuffer, expecting generation: UInt64,
    in session: NodeSession
  ) async throws(CallError) {
    var expected = generation
    if repetition.truncates {
      var request = Wormfs_TruncateRequest()
      request.ref.handle = handle
      request.expectedGeneration = expected
      expected = 0
      if session.isAdmin { request.caller = Wormfs_Caller(file.caller) }
      _ = try await session.call(Methods.truncate, request)
    }
    for run in Repetition.runs(of: repetition.missing) {
      var request = Wormfs_WriteRequest()
      request.handle = handle
      request.offset = run[0].offset
      request.brief = true
      request.expectedGeneration = expected
      expected = 0
      let call = try await session.start(Methods.write)
      _ = try await call.call { () throws(GRPCStatus) in
        for part in run {
          request.data = part.bytes
          try await call.requests.send(request)
          request = Wormfs_WriteRequest()
        }
        try await call.requests.finish()
        return try await call.only()
      }
    }
  }

  /// Runs `body` with another handle of a file.
  func withHandle<Output: Sendable>(
    of file: RemoteFile, _ mode: OpenMode, in session: NodeSession,
    _ body: (ByteBuffer) async throws(CallError) -> Output
  ) async throws(CallError) -> Output {
    let handle = try await open(file, mode, in: session).handle
    let result = await Result { () async throws(CallError) -> Output in try await body(handle) }
    try await session.release(handle)
    return try result.get()
  }
}
