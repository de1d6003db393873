public import Core
import Disk
public import FileInterface
import FilesProtocol
import GRPC
public import Namespace
import Observability
import Runtime

extension RemoteFileSystem {
  private typealias Methods = Wormfs_WormFSService.Methods

  // MARK: Opening

  public func createAndOpen(
    _ node: NewNode, as name: ByteBuffer, in directory: InodeNumber, _ mode: OpenMode, as caller: Caller
  ) async throws(FileOperationError) -> OpenedFile {
    if node.kind != .file { throw FileOperationError(.invalid) }
    @Sendable func reopen(_ attempt: Attempt, _ inode: InodeNumber) async throws(CallError) -> OpenedFile {
      try await open(inode, mode.subtracting(.truncate), as: caller, attempt, reopens: true)
    }
    return try await performChange(of: { [directory, $0.attributes.inode] }, ifExecuted: reopen) {
      attempt throws(CallError) in
      if mode.contains(.exclusive),
        let file = try await self.created(name, in: directory, as: caller, attempt)
      {
        return try await reopen(attempt, file.inode)
      }
      if !attempt.doubtful.isEmpty {
        if !mode.contains(.exclusive),
          let file = try await self.find(name, in: directory, as: caller, attempt)
        {
          if mode.contains(.truncate) && file.size > 0 {
            try attempt.doubtful.checkNotExecuted(witness: file)
          }
        } else {
          try await attempt.unresolved.checkNotExecuted(witness: directory, in: attempt.session)
        }
      }
      var request = Wormfs_CreateRequest()
      request.parent = directory.rawValue
      request.name = name
      request.mode = node.mode
      request.maskedBits = node.maskedBits
      request.openFlags = mode.flags
      request.exclusive = mode.contains(.exclusive)
      request.request = attempt.request
      if let caller = attempt.caller(caller) { request.caller = caller }
      let response = try await attempt.session.call(Methods.create, request)
      let attributes = try attempt.session.received(response.attr)
      let isNew = attributes.fileID == attempt.session.fileID(of: attempt.request)
      // A new file has nothing to truncate.
      return self.opened(
        attributes, request.exclusive ? mode.subtracting(.truncate) : mode, formerSize: isNew ? 0 : .max,
        caller,
        response.handle, attempt.session)
    }
  }

  public func open(_ inode: InodeNumber, _ mode: OpenMode, as caller: Caller) async throws(FileOperationError)
    -> OpenedFile
  {
    if mode.contains(.truncate) { try await storeWrites(of: inode, beforeResizingTo: 0) }
    let before = LockedValue<ContentVersion?>(nil)
    let body: @Sendable (Attempt) async throws(CallError) -> OpenedFile = { attempt throws(CallError) in
      try await self.open(inode, mode, as: caller, attempt, before: before)
    }
    if mode.isDisjoint(with: [.write, .truncate]) { return try await perform(body) }
    // A writer keeps its truncation until it flushes.
    return try await performChange(
      of: { _ in mode.contains(.write) ? [] : [inode] }, changesContent: true, ifExecuted: nil, body)
  }

  private func open(
    _ inode: InodeNumber, _ mode: OpenMode, as caller: Caller, _ attempt: Attempt, reopens: Bool = false,
    before: LockedValue<ContentVersion?> = LockedValue(nil)
  ) async throws(CallError) -> OpenedFile {
    var request = Wormfs_OpenRequest(mode, of: inode)
    request.reopens = reopens
    request.request = attempt.request
    if let caller = attempt.caller(caller) { request.caller = caller }
    let formerSize =
      mode.contains(.truncate) ? try await prepareTruncation(of: inode, to: 0, before: before, attempt) : 0
    let prefetch = files.prefetched.begin(inode)
    // A writer that comes later ends the entry by opening the file.
    request.prefetches =
      mode.contains(.prefetch) && !files.files(of: inode).contains { $0.mode.contains(.write) }
    let response = try await attempt.session.call(Methods.open, request)
    let attributes = try attempt.session.received(response.attr)
    files.prefetched.finish(request.prefetches ? prefetch : nil, attributes, content: response.content)
    return opened(attributes, mode, formerSize: formerSize, caller, response.handle, attempt.session)
  }

  /// - Parameter formerSize: the size before a truncation.
  func opened(
    _ attributes: FileAttributes, _ mode: OpenMode, formerSize: UInt64, _ caller: Caller,
    _ handle: ByteBuffer,
    _ session: NodeSession
  ) -> OpenedFile {
    let file = RemoteFile(attributes, mode, caller, handle: handle, in: session, files.kept)
    if mode.contains(.truncate) {
      unsynced.noteEmptied(attributes.inode)
      files.noteTruncation(through: file, formerSize: formerSize, generation: attributes.generation)
      files.noteVersion(attributes)
    }
    return OpenedFile(handle: files.add(file), attributes: attributes)
  }

  // MARK: Reading

  public func read(_ handle: FileHandle, at offset: UInt64, count: Int) async throws(FileOperationError)
    -> ByteBuffer
  {
    let file = try files.file(handle)
    if let content = files.prefetched.read(file.inode, at: offset, count: count),
      file.mode.contains(.prefetch), file.post(.read)
    {
      return content
    }
    return try await perform { attempt throws(CallError) in
      try await self.read(file, at: offset, count: count, in: attempt.session)
    }
  }

  public func seek(_ handle: FileHandle, from offset: UInt64, toHole: Bool) async throws(FileOperationError)
    -> UInt64
  {
    let file = try files.file(handle)
    return try await perform { attempt throws(CallError) in
      var request = Wormfs_SeekRequest()
      request.handle = try await self.files.handle(of: file, in: attempt.session)
      request.offset = offset
      request.findsHole = toHole
      return try await attempt.session.call(Methods.seek, request).offset
    }
  }

  // MARK: Writing

  public func write(_ bytes: ByteBuffer, to handle: FileHandle, at offset: UInt64)
    async throws(FileOperationError)
  {
    let file = try files.file(handle)
    guard file.mode.contains(.write) else { throw FileOperationError(.badDescriptor) }
    if try await gather(bytes, to: file, at: offset) { return }
    // Writes through several handles would not be repeated in their order.
    for other in files.writers(of: file.inode) where other !== file { try await storeKeptWrites(of: other) }
    var remaining = bytes
    var offset = offset
    while !remaining.isEmpty {
      let part = remaining.split(min(remaining.count, Self.partBytes))
      try await limitKeptWrites(part.count)
      if file.mode.contains(.append) {
        try await append(part, to: file)
      } else {
        try await write(part, to: file, at: offset)
        offset += UInt64(part.count)
      }
    }
  }

  /// - Returns: true if the node has also synced the file, as `syncs` asks it to.
  @discardableResult
  func write(_ bytes: ByteBuffer, to file: RemoteFile, at offset: UInt64, syncs: Bool = false)
    async throws(FileOperationError) -> Bool
  {
    // If the response to an overwrite gets lost, the version tells the client's earlier writes from those of others.
    if offset < file.end && file.isVersionOutdated { files.noteVersion(try await attributes(of: file.inode)) }
    let end = file.end
    let version = file.version
    // Writes that only continue the file can be repeated without their generation, which costs the node a query.
    let continues = offset == end && file.hasWrites
    // Kept before the node has it, so that it is not taken for the content of another client.
    let write = file.keep(bytes, at: offset, formerSize: end, doneIn: nil)
    let changes = unsynced.lastNumber
    do throws(FileOperationError) {
      return try await perform { attempt throws(CallError) in
        var request = Wormfs_WriteRequest()
        request.syncs = syncs
        request.handle = try await self.files.handle(of: file, in: attempt.session)
        request.offset = offset
        request.data = bytes
        request.brief = continues
        request.request = attempt.request
        try file.checkWritable()
        try self.unsynced.reportIncomplete(file.inode)
        var attributes: Wormfs_Attr?
        var isSynced = false
        if try await self.needsWrite(bytes, to: file, at: offset, before: (version, end), attempt) {
          let response = try await attempt.session.call(Methods.write, request)
          if !continues { attributes = response.attr }
          isSynced = response.synced
        }
        file.finish(write, attributes)
        if let attributes { self.files.noteVersion(try attempt.session.received(attributes)) }
        // The files may have been restored without it.
        if attempt.session.isAbandoned {
          file.resume(write)
          throw .lateResponse
        }
        guard isSynced else { return false }
        try await self.unsynced.noteSync(through: changes, in: attempt.session)
        file.drop { $0 == write }
        return true
      }
    } catch {
      file.drop { $0 == write }
      throw error
    }
  }

  private func append(_ bytes: ByteBuffer, to file: RemoteFile) async throws(FileOperationError) {
    let end = file.end
    try await perform { attempt throws(CallError) in
      var request = Wormfs_WriteRequest()
      request.handle = try await self.files.handle(of: file, in: attempt.session)
      request.data = bytes
      request.request = attempt.request
      try file.checkWritable()
      try self.unsynced.reportIncomplete(file.inode)
      let earlier =
        attempt.doubtful.isEmpty ? nil : try await self.appended(bytes, to: file, after: end, attempt)
      // No file has the generation 0.
      var offset = earlier ?? 0
      var generation = UInt64(0)
      if earlier == nil {
        let response = try await attempt.session.call(Methods.write, request)
        offset = response.offset
        generation = response.attr.generation
        self.files.noteVersion(try attempt.session.received(response.attr))
      }
      let write = file.keep(bytes, at: offset, formerSize: offset, doneIn: generation)
      if attempt.session.isAbandoned {
        file.drop { $0 == write }
        throw .lateResponse
      }
      self.files.resize(file.inode, to: offset + UInt64(bytes.count))
    }
  }

  /// The offset at which an earlier try has appended the bytes, in a session that has ended; nil if it has not.
  ///
  /// - Parameter end: the end of the file before the first try, as far as this client knows.
  private func appended(
    _ bytes: ByteBuffer, to file: RemoteFile, after end: UInt64, _ attempt: Attempt
  ) async throws(CallError) -> UInt64? {
    if try await attempt.session.attributes(of: file.inode).size <= end { return nil }
    // The file may be open for writing only.
    let found = try await files.withHandle(of: file, .read, in: attempt.session) { reader throws(CallError) in
      try await attempt.session.read(reader, at: end, count: bytes.count)
    }
    if found == bytes { return end }
    throw .failed(
      FileOperationError(.inputOutput, "the node was lost, and the data may have been appended"))
  }

  /// Waits while too many written bytes are kept, after flushing them.
  func limitKeptWrites(_ count: Int) async throws(FileOperationError) {
    let kept = files.kept
    if kept.count + count <= kept.maximum { return }
    do { try await flushing.acquire() } catch {
      throw FileOperationError(.interrupted)
    }
    defer { flushing.release() }
    if kept.count + count <= kept.maximum { return }
    await withTaskGroup(of: Void.self) { group in
      for file in files.all where file.hasWrites { group.addTask { await self.storeOrLose(file) } }
    }
  }

  public func allocate(_ range: Range<UInt64>, mode: Int32, of handle: FileHandle)
    async throws(FileOperationError)
  {
    let file = try files.file(handle)
    try await storeWrites(of: file.inode)
    let attributes = try await performChange(
      of: { [$0.inode] }, changesContent: true, ifExecuted: Self.attributes
    ) { attempt throws(CallError) in
      var request = Wormfs_FallocateRequest()
      request.ref.handle = try await self.files.handle(of: file, in: attempt.session)
      try file.checkWritable()
      try await attempt.unresolved.checkNotExecuted(witness: file.inode, in: attempt.session)
      request.request = attempt.request
      request.offset = range.lowerBound
      request.size = range.upperBound - range.lowerBound
      request.mode = UInt32(bitPattern: mode)
      return try attempt.session.received(try await attempt.session.call(Methods.fallocate, request).attr)
    }
    files.noteVersion(attributes)
  }

  public func share(_ count: Int, at offset: UInt64, of source: FileHandle, with handle: FileHandle)
    async throws(FileOperationError) -> Int
  {
    let original = try files.file(source)
    let file = try files.file(handle)
    for other in files.writers(of: file.inode) where other !== file { try await storeKeptWrites(of: other) }
    let writes = file.doneWrites
    return try await perform { attempt throws(CallError) in
      var request = Wormfs_ShareRequest()
      request.source = try await self.files.handle(of: original, in: attempt.session)
      request.handle = try await self.files.handle(of: file, in: attempt.session)
      request.offset = offset
      request.size = UInt64(count)
      try file.checkWritable()
      try self.unsynced.reportIncomplete(file.inode)
      // The call has no number, so the session would execute it again too.
      try await attempt.doubts.checkNotExecuted(witness: file.inode, in: attempt.session)
      let response = try await attempt.session.call(Methods.share, request)
      if response.size == 0 { return 0 }
      // The node has committed the earlier changes too. Repeating a truncation would undo the copy.
      file.drop { writes.contains($0) }
      self.unsynced.note([file.inode], changesContent: true, in: attempt.session)
      self.files.noteVersion(try attempt.session.received(response.attr))
      self.files.resize(file.inode, to: response.attr.size)
      return Int(min(response.size, request.size))
    }
  }

  // MARK: Storing and closing

  public func flush(_ handle: FileHandle) async throws(FileOperationError) {
    let file = try files.file(handle)
    try await store(file)
    try file.reportLoss()
    if file.mode.contains(.write) { try unsynced.checkComplete(file.inode) }
  }

  public func sync(_ handle: FileHandle) async throws(FileOperationError) {
    let file = try files.file(handle)
    let isSynced = try await syncWithHeldWrite(file)
    try await settleWrites()
    if !isSynced || file.hasWrites { try await store(file, syncs: true) }
    try file.reportLoss()
    try unsynced.reportLoss(of: file.inode, isDirectory: false)
  }

  /// Stores what was written, which then need not be kept.
  func store(_ file: RemoteFile, syncs: Bool = false) async throws(FileOperationError) {
    let writes = file.doneWrites
    let changes = unsynced.lastNumber
    // After an error they are kept, so that a later flush cannot succeed without them.
    try await perform { attempt throws(CallError) in
      var request = Wormfs_HandleRequest()
      request.handle = try await self.files.handle(of: file, in: attempt.session)
      request.brief = writes.isEmpty
      let response = try await attempt.session.call(syncs ? Methods.fsync : Methods.flush, request)
      if !request.brief { self.files.noteVersion(try attempt.session.received(response.attr)) }
      if syncs {
        try await self.unsynced.noteSync(through: changes, in: attempt.session)
      } else if !writes.isEmpty {
        self.unsynced.note([file.inode], changesContent: true, in: attempt.session)
      }
    }
    file.drop { writes.contains($0) }
  }

  /// Stores the writes of a handle that the caller does not own. Its owner may store the writes and close the handle meanwhile.
  private func storeKeptWrites(of file: RemoteFile) async throws(FileOperationError) {
    do { try await store(file) } catch {
      if file.hasWrites || error.number != .stale { throw error }
    }
  }

  /// Stores kept writes until the task is cancelled. The longer they wait, the likelier others change the file.
  func storeRegularly(on loop: EventLoop) async {
    await PeriodicJob("files-kept-writes", every: configuration.keptTime, time: loop.time, on: loop).run {
      // It fails only if the task is cancelled.
      do { try await settleWrites() } catch { return }
      for file in files.kept.count == 0 ? [] : files.all where file.hasWrites && !file.postponeFlush() {
        do throws(FileOperationError) { try await store(file) } catch {
          logger.debug("storing writes failed; they are kept", ["cause": .error(error)])
        }
      }
      guard unsynced.isFull else { return }
      do throws(FileOperationError) { try await syncNode(through: .root) } catch {
        logger.debug("syncing changes failed", ["cause": .error(error)])
      }
    }
  }

  /// Stores the writes of all handles before the content changes in another way, which repeating them would undo.
  func storeWrites(of inode: InodeNumber, beforeResizingTo size: UInt64? = nil)
    async throws(FileOperationError)
  {
    for writer in files.writers(of: inode) where size != 0 || !writer.hasOnlyTruncation {
      try await storeKeptWrites(of: writer)
    }
  }

  /// Stores what was written, or leaves the error to the file's next flush.
  func storeOrLose(_ file: RemoteFile) async {
    do { try await storeKeptWrites(of: file) } catch {
      if error.number != .interrupted { file.lose(error) }
    }
  }

  public func close(_ handle: FileHandle) async throws(FileOperationError) {
    try await close(handle, isLazy: false)
  }

  func close(_ handle: FileHandle, isLazy: Bool) async throws(FileOperationError) {
    let file = try files.file(handle)
    var failure: FileOperationError?
    do { try await settleWrites() } catch { failure = error }
    if file.hasWrites {
      do { try await store(file) } catch { failure = error }
    }
    // Other clients may be waiting for the end of a writer or of a lock.
    let mayWait =
      configuration.combinesCalls && (isLazy && failure == nil || !file.mode.contains(.write))
      && !files.locks.hasLock(on: file.inode)
    files.locks.removeAll(of: file)
    do {
      if !(mayWait && file.post(.released)) {
        try await perform { attempt throws(CallError) in
          try await attempt.session.release(try await self.files.handle(of: file, in: attempt.session))
        }
      }
    } catch {
      failure = failure ?? error
    }
    files.remove(handle)
    if files.files(of: file.inode).isEmpty { files.prefetched.forget(file.inode) }
    try file.reportLoss()
    if let failure { throw failure }
  }
}
