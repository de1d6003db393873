import Chunks
import Core
import Database
import FileInterface
import Files
import Namespace
import Observability
import Runtime
import Synchronization

// MARK: Writing

extension FileService {
  /// Writes bytes into the buffers of a file, whose mutex the caller holds.
  func write(_ bytes: ByteBuffer, to file: OpenFile, at offset: UInt64) async throws(FileOperationError) {
    let (end, overflow) = offset.addingReportingOverflow(UInt64(bytes.count))
    if overflow || end > configuration.fileBytesMaximum { throw FileOperationError(.fileTooBig) }
    let stripeBytes = try file.state.withLock { state throws(FileOperationError) in
      if state.handles == 0 { throw FileOperationError(.stale) }
      try checkDisks(for: state.coding, orThrow: .noSpace)
      // From now on a new policy does not change the size of stripes.
      state.isModified = true
      return UInt64(state.coding.stripeBytes)
    }
    var (position, rest) = (offset, bytes)
    while !rest.isEmpty {
      if file.state.withLock({ $0.uncommittedStripes }) >= Self.stripesPerEvent {
        try await commitLocked(file)
      }
      let (index, start) = (position / stripeBytes, Int(position % stripeBytes))
      let part = rest.split(min(rest.count, Int(stripeBytes) - start))
      try await prepare(index, of: file, for: start..<start + part.count)
      let now = time.wall
      position += UInt64(part.count)
      let size = position
      let (added, isFull) = file.state.withLock { state in
        let before = state.buffers[index]?.count ?? 0
        state.buffers[index, default: StripeBuffer()].write(part, at: start)
        state.attributes.size = max(state.attributes.size, size)
        (state.attributes.modified, state.isModified) = (now, true)
        let count = state.buffers[index]?.count ?? 0
        return (count - before, count == Int(stripeBytes) && start + part.count == count)
      }
      buffered.add(added, ordering: .relaxed)
      if isFull { try await storeInBackground(index, of: file) }
    }
  }

  /// Keeps events well below the size of a batch.
  static let stripesPerEvent = 1000

  /// Waits until a stripe of the file may be added to the buffers, and returns the bytes to release in `changing`.
  func admitChange(of file: OpenFile) async throws(FileOperationError) -> Int {
    let stripeBytes = file.state.withLock { $0.coding.stripeBytes }
    try await changing.acquire(stripeBytes)
    return stripeBytes
  }

  /// Stores buffers if there are too many, and throws if too many remain. The caller holds no mutex of a file, since this takes
  /// those of others.
  func limitBuffers(beforeWriting file: OpenFile) async throws(FileOperationError) {
    let maximum = configuration.bufferedBytesMaximum
    if buffered.load(ordering: .relaxed) <= maximum { return }
    try await commit(file)
    if buffered.load(ordering: .relaxed) <= maximum / 2 { return }
    if let error = await writeBackAll(), buffered.load(ordering: .relaxed) > maximum { throw error }
  }

  /// Makes sure that the buffer of a stripe has the content that a write does not replace.
  private func prepare(
    _ index: UInt64, of file: OpenFile, for range: Range<Int>
  ) async throws(FileOperationError) {
    await file.awaitEncoding(of: index)
    if file.state.withLock({ $0.buffers[index] != nil }) { return }
    guard let stripe = try await self.stripe(index, of: file) else { return }
    if range.lowerBound == 0 && range.upperBound >= stripe.contentBytes { return }
    let content = try await self.content(0..<stripe.contentBytes, of: stripe, in: file)
    file.state.withLock { $0.buffers[index] = StripeBuffer(content) }
    buffered.add(content.count, ordering: .relaxed)
  }

  /// Encodes a stripe and writes its chunks, while the caller continues.
  private func storeInBackground(_ index: UInt64, of file: OpenFile) async throws(FileOperationError) {
    let bytes = file.state.withLock { $0.buffers[index]?.count ?? 0 }
    let permits = min(1 + bytes / Self.bytesPerEncodingPermit, configuration.encodedStripesMaximum)
    do throws(CancellationError) { try await encoding.acquire(permits) } catch {
      throw FileOperationError(.interrupted)
    }
    guard let buffer = takeBuffer(index, of: file) else { return encoding.release(permits) }
    group.next().spawn { [self] in
      await store(buffer, index, of: file)
      encoding.release(permits)
    }
  }

  private static let bytesPerEncodingPermit = 8 << 20

  private func takeBuffer(_ index: UInt64, of file: OpenFile) -> StripeBuffer? {
    let syncFailures = chunks.syncFailures
    let buffer = file.state.withLock { state in
      let buffer = state.buffers.removeValue(forKey: index)
      if let buffer { state.encoding[index] = buffer }
      state.syncFailures = state.syncFailures ?? syncFailures
      return buffer
    }
    buffered.subtract(buffer?.count ?? 0, ordering: .relaxed)
    return buffer
  }

  private func store(_ buffer: StripeBuffer, _ index: UInt64, of file: OpenFile) async {
    let version: UInt64
    do throws(FileOperationError) {
      version = newVersion(after: try await committedStripe(index, of: file)?.version ?? 0)
    } catch {
      buffered.add(buffer.count, ordering: .relaxed)
      return file.finishEncoding(index, .failure(error))
    }
    let path = await path(of: file)
    let stripe = file.state.withLock { state in
      // The first chunks have the plain names of WormFS.
      let isFirst =
        state.hasFreshNames && state.stored[index] == nil && (state.committed[index] ?? nil) == nil
      return NewStripe(
        fileID: file.fileID, folder: state.folder, index: index, version: isFirst ? 1 : version,
        offset: index * UInt64(state.coding.stripeBytes),
        coding: FolderHash.isPrefix(state.folder) ? state.coding.reduced(for: buffer.count) : state.coding,
        description: FileDescription(
          path: path, fileBytes: state.attributes.size,
          owner: .init(
            mode: state.attributes.mode, user: state.attributes.user, group: state.attributes.group),
          modified: state.attributes.modified, stripeBytes: UInt64(state.coding.stripeBytes),
          stripeVersion: isFirst ? 1 : version))
    }
    let replaced = file.state.withLock { $0.stored[index] }
    do throws(ChunkError) {
      let stored = FileStripe(try await writeChunks(buffer, of: stripe))
      if buffer.count < stripe.coding.stripeBytes {
        // Programs that sync after every write will write here again.
        var buffer = buffer
        content.insert(
          buffer.slice(from: 0, count: buffer.count),
          ContentCache.Key(inode: file.inode, stripe: index, version: stored.version))
      }
      file.finishEncoding(index, .success(stored))
      // It was never committed, so nobody else refers to it.
      if let replaced { garbage.add([file.location(of: replaced)]) }
    } catch {
      logger.warning(
        "storing a stripe failed", ["inode": .describing(file.inode), "cause": .describing(error)])
      buffered.add(buffer.count, ordering: .relaxed)
      file.finishEncoding(index, .failure(FileOperationError(error)))
    }
  }

  /// Writes chunks. If the disks are full, deleted files give way.
  private func writeChunks(_ buffer: StripeBuffer, of stripe: NewStripe) async throws(ChunkError)
    -> StoredStripe
  {
    let stored: StoredStripe
    do throws(ChunkError) { stored = try await chunks.write(buffer.pieces, of: stripe) } catch {
      guard case .placement = error, chunks.disks.contains(where: \.isFull) else { throw error }
      await removeUnused()
      stored = try await chunks.write(buffer.pieces, of: stripe)
    }
    counters.writtenBytes.add(buffer.count, ordering: .relaxed)
    if !stored.lostChunks.isEmpty { counters.degradedWrites.add(1, ordering: .relaxed) }
    return stored
  }

  /// The path that chunks record, for `recover`.
  private func path(of file: OpenFile) async -> String? {
    if let path = file.state.withLock({ $0.path }) { return path }
    let inode = file.inode
    do throws(FileOperationError) {
      let path = try await read { queries throws(DatabaseError) in try await queries.path(of: inode) }
      file.state.withLock { $0.path = path }
      return path
    } catch {
      // The error is logged, and the content matters more.
      return nil
    }
  }

  /// Makes all that was written the content of the file. After an error it is kept for the next commit.
  func commit(_ file: OpenFile) async throws(FileOperationError) {
    if file.state.withLock({ !$0.isModified }) { return }
    await file.mutex.lock()
    defer { file.mutex.unlock() }
    try await commitLocked(file)
  }

  /// Like `commit`, for a caller that holds the mutex of the file.
  ///
  /// - Parameter size: cuts or extends the file.
  func commitLocked(_ file: OpenFile, truncatingTo size: UInt64? = nil) async throws(FileOperationError) {
    let isModified = file.state.withLock { state in
      // Chunks record the size. Being modified, the file keeps it if other attributes change meanwhile.
      if let size { (state.attributes.size, state.isModified) = (size, true) }
      return state.isModified
    }
    if !isModified { return }
    // The writes were acknowledged, perhaps to other clients than the one that has cancelled its call.
    try await (EventLoop.current ?? group.next()).runUncancelled { () throws(FileOperationError) in
      try await self.storeBuffers(of: file)
      try await self.commitStored(of: file, truncatingTo: size)
    }
  }

  private func storeBuffers(of file: OpenFile) async throws(FileOperationError) {
    let dirty = file.state.withLock { $0.buffers.keys.sorted() }
    let isSmall = file.state.withLock {
      $0.buffers.values.allSatisfy { $0.count <= MemoryBudget.smallMessageBytes }
    }
    if dirty.count == 1, isSmall, let index = dirty.first, let buffer = takeBuffer(index, of: file) {
      await store(buffer, index, of: file)
    } else {
      for index in dirty { try await storeInBackground(index, of: file) }
    }
    await file.awaitEncoding()
    if let error = file.state.withLock({ $0.buffers.isEmpty ? nil : $0.error }) { throw error }
  }

  private func commitStored(of file: OpenFile, truncatingTo size: UInt64?) async throws(FileOperationError) {
    let (change, syncFailures) = file.state.withLock { state in
      let stripeBytes = UInt64(state.coding.stripeBytes)
      let change = ContentChange(
        file.inode, size: state.attributes.size, stripeBytes: state.coding.stripeBytes,
        stripes: state.stored.values.sorted { $0.index < $1.index },
        removedFrom: size.map { ($0 + stripeBytes - 1) / stripeBytes }, removed: state.removed.sorted(),
        modified: state.attributes.modified.nanoseconds, dropsPrivileges: state.dropsPrivileges)
      return (change, state.syncFailures)
    }
    var replaced: [FileStripe] = []
    let written = Set(change.stripes.map(\.index))
    for index in written.union(change.removed) where change.removedFrom.map({ index < $0 }) ?? true {
      if let old = try await committedStripe(index, of: file) { replaced.append(old) }
    }
    if let first = change.removedFrom { replaced += try await stripes(of: file.inode, from: first) }
    let attributes: FileAttributes
    do throws(FileOperationError) { attributes = try await self.change(.write(change)) } catch {
      if error.number == .inputOutput { file.state.withLock { $0.isCommitUncertain = true } }
      throw error
    }
    file.state.withLock { state in
      if attributes.generation > state.attributes.generation { state.attributes = attributes }
      (state.isModified, state.dropsPrivileges, state.syncFailures) = (false, false, nil)
      state.commits += 1
      if let first = change.removedFrom { state.committed = state.committed.filter { $0.key < first } }
      for index in change.removed { state.committed[index] = .some(nil) }
      state.removed = []
      for stripe in change.stripes {
        state.stored[stripe.index] = nil
        state.committed[stripe.index] = stripe
      }
    }
    hasUnsyncedContent.store(true, ordering: .releasing)
    garbage.add(replaced.map { file.location(of: $0) }, replacedAfter: syncFailures)
  }

  /// Reserves, zeroes or removes a range as fallocate(2) does.
  func allocate(_ range: Range<UInt64>, _ mode: Int32, of file: OpenFile) async throws(FileOperationError) {
    let (keepsSize, removes, zeroes) = (mode & 0x01 != 0, mode & 0x02 != 0, mode & 0x10 != 0)
    if mode & ~0x13 != 0 || (removes && !keepsSize) { throw FileOperationError(.notSupported) }
    if range.isEmpty { throw FileOperationError(.invalid) }
    if range.upperBound > configuration.fileBytesMaximum { throw FileOperationError(.fileTooBig) }
    let admitted = try await admitChange(of: file)
    defer { changing.release(admitted) }
    await file.mutex.lock()
    defer { file.mutex.unlock() }
    if file.state.withLock({ $0.handles == 0 }) { throw FileOperationError(.stale) }
    if removes || zeroes {
      try await empty(range, of: file)
      // Clients repeat only writes after a crash.
      try await commitLocked(file)
    }
    if keepsSize || range.upperBound <= file.attributes.size { return }
    let now = time.wall
    file.state.withLock { state in
      (state.attributes.size, state.attributes.modified, state.isModified) = (range.upperBound, now, true)
    }
    try await commitLocked(file)
  }

  /// Makes a range read as zeros. Stripes within it are removed.
  private func empty(_ range: Range<UInt64>, of file: OpenFile) async throws(FileOperationError) {
    try await commitLocked(file)
    let (size, stripeBytes) = file.state.withLock { ($0.attributes.size, UInt64($0.coding.stripeBytes)) }
    let (inode, range) = (file.inode, range.clamped(to: 0..<size))
    var next = range.lowerBound / stripeBytes
    while true {
      let first = next
      let stripes = try await read { queries throws(DatabaseError) in
        try await queries.stripes(of: inode, from: first, maximum: Self.stripesPerEvent)
      }
      for stripe in stripes {
        let content = stripe.index * stripeBytes..<stripe.index * stripeBytes + UInt64(stripe.contentBytes)
        if content.lowerBound >= range.upperBound { return }
        let part = content.clamped(to: range)
        if part == content {
          removeContent(of: stripe.index, in: file)
        } else if content.overlaps(range) {
          try await write(zeros(part.count), to: file, at: part.lowerBound)
        }
        next = stripe.index + 1
      }
      if stripes.count < Self.stripesPerEvent { return }
      try await commitLocked(file)
    }
  }

  func removeContent(of index: UInt64, in file: OpenFile) {
    let now = time.wall
    let (buffer, stored) = file.state.withLock { state in
      state.removed.insert(index)
      state.hasFreshNames = false
      (state.attributes.modified, state.isModified) = (now, true)
      return (state.buffers.removeValue(forKey: index), state.stored.removeValue(forKey: index))
    }
    buffered.subtract(buffer?.count ?? 0, ordering: .relaxed)
    if let stored { garbage.add([file.location(of: stored)]) }
  }

  func stripes(of inode: InodeNumber, from first: UInt64) async throws(FileOperationError) -> [FileStripe] {
    let page = 1000
    var (stripes, next) = ([FileStripe](), first)
    while true {
      let start = next
      let found = try await read { queries throws(DatabaseError) in
        try await queries.stripes(of: inode, from: start, maximum: page)
      }
      stripes += found
      guard found.count == page, let last = found.last else { return stripes }
      next = last.index + 1
    }
  }

  /// Changes the size of a file. If that fails, the file is as it was.
  func resize(_ file: OpenFile, to size: UInt64) async throws(FileOperationError) {
    if size > configuration.fileBytesMaximum { throw FileOperationError(.fileTooBig) }
    let admitted = try await admitChange(of: file)
    defer { changing.release(admitted) }
    await file.mutex.lock()
    defer { file.mutex.unlock() }
    await file.awaitEncoding()
    let (former, stripeBytes) = file.state.withLock { ($0.attributes.size, UInt64($0.coding.stripeBytes)) }
    let (index, length) = (size < former ? size / stripeBytes : .max, Int(size % stripeBytes))
    var cut = Tail()
    if size < former {
      file.state.withLock { $0.hasFreshNames = false }
      if length > 0 {
        try checkDisks(for: file.state.withLock { $0.coding }, orThrow: .noSpace)
        // The cut stripe gets a new version without the bytes behind the end.
        try await prepare(index, of: file, for: 0..<0)
        cut.buffers[index] = file.state.withLock { $0.buffers[index] }
        cut.buffers[index]?.truncate(to: length)
      }
    }
    let dropped = exchange(from: index, of: file, for: cut)
    let now = time.wall
    file.state.withLock { $0.attributes.modified = now }
    do throws(FileOperationError) { try await commitLocked(file, truncatingTo: size) } catch {
      await file.awaitEncoding()
      _ = exchange(from: index, of: file, for: dropped)
      file.state.withLock { $0.attributes.size = former }
      throw error
    }
    garbage.add(dropped.stored.values.map { file.location(of: $0) })
  }

  /// The uncommitted content of a file from some stripe on.
  private struct Tail {
    var buffers: [UInt64: StripeBuffer] = [:]
    var stored: [UInt64: FileStripe] = [:]

    var bufferedBytes: Int { buffers.values.reduce(0) { $0 + $1.count } }
  }

  private func exchange(from index: UInt64, of file: OpenFile, for new: Tail) -> Tail {
    let old = file.state.withLock { state in
      let old = Tail(
        buffers: state.buffers.filter { $0.key >= index }, stored: state.stored.filter { $0.key >= index })
      state.buffers = state.buffers.filter { $0.key < index }.merging(new.buffers) { $1 }
      state.stored = state.stored.filter { $0.key < index }.merging(new.stored) { $1 }
      return old
    }
    buffered.add(new.bufferedBytes - old.bufferedBytes, ordering: .relaxed)
    return old
  }

  /// Commits what was written to files that stay open, and returns the first error.
  @discardableResult
  func writeBackAll() async -> FileOperationError? {
    await writeBack.lock()
    defer { writeBack.unlock() }
    var failure: FileOperationError?
    for file in state.withLock({ Array($0.files.values) }) {
      do throws(FileOperationError) { try await commit(file) } catch { failure = failure ?? error }
    }
    return failure
  }
}

// MARK: Reading

extension FileService {
  /// Returns up to `count` bytes; fewer only at the end of the file.
  func read(_ file: OpenFile, at offset: UInt64, count: Int) async throws(FileOperationError) -> ByteBuffer {
    let (size, stripeBytes) = file.state.withLock { ($0.attributes.size, UInt64($0.coding.stripeBytes)) }
    if offset >= size || count <= 0 { return ByteBuffer() }
    let end = offset + min(UInt64(count), size - offset)
    var (position, result) = (offset, ByteBuffer())
    while position < end {
      let (index, start) = (position / stripeBytes, Int(position % stripeBytes))
      let length = Int(min(end - position, stripeBytes - UInt64(start)))
      let part = try await read(index, of: file, start..<start + length)
      if length == end - offset { return part }
      if result.isEmpty { result.reserve(Int(end - offset)) }
      result.append(part)
      position += UInt64(length)
    }
    return result
  }

  /// Returns a range of a stripe, with zeros where it has no content.
  private func read(
    _ index: UInt64, of file: OpenFile, _ range: Range<Int>
  ) async throws(FileOperationError) -> ByteBuffer {
    let buffered = file.state.withLock { state -> ByteBuffer? in
      if state.buffers[index] != nil { return state.buffers[index]?.slice(clamped: range) }
      return state.encoding[index]?.slice(clamped: range)
    }
    var part: ByteBuffer
    if let buffered {
      part = buffered.detached
    } else if let stripe = try await stripe(index, of: file) {
      do throws(FileOperationError) { part = try await content(range, of: stripe, in: file) } catch {
        // Its chunks are removed if it was replaced meanwhile.
        if try await self.stripe(index, of: file) == stripe { throw error }
        return try await read(index, of: file, range)
      }
    } else {
      part = ByteBuffer()
    }
    if part.count < range.count { part.append(repeating: 0, count: range.count - part.count) }
    return part
  }

  /// Returns the newest stored stripe; nil if the range has no content.
  private func stripe(_ index: UInt64, of file: OpenFile) async throws(FileOperationError) -> FileStripe? {
    let (stored, isRemoved) = file.state.withLock { ($0.stored[index], $0.removed.contains(index)) }
    if let stored { return stored }
    return isRemoved ? nil : try await committedStripe(index, of: file)
  }

  private func committedStripe(_ index: UInt64, of file: OpenFile) async throws(FileOperationError)
    -> FileStripe?
  {
    let (inode, ahead) = (file.inode, 64)
    while true {
      let (known, commits) = file.state.withLock { state -> (FileStripe??, Int) in
        // A file that was created through this handle has no others.
        if state.committed[index] == nil && state.hasFreshNames { return (.some(nil), state.commits) }
        return (state.committed[index], state.commits)
      }
      if let known { return known }
      let stripes = try await read { queries throws(DatabaseError) in
        try await queries.stripes(of: inode, from: index, maximum: ahead)
      }
      file.remember(stripes, in: index..<index + UInt64(ahead), commits: commits)
    }
  }

  /// Returns what a stripe has of a range, from the cache or its chunks.
  private func content(
    _ range: Range<Int>, of stripe: FileStripe, in file: OpenFile
  ) async throws(FileOperationError) -> ByteBuffer {
    let key = ContentCache.Key(inode: file.inode, stripe: stripe.index, version: stripe.version)
    func part(of bytes: ByteBuffer) -> ByteBuffer {
      let clamped = range.clamped(to: 0..<bytes.count)
      return bytes.slice(from: clamped.lowerBound, count: clamped.count).detached
    }
    func cachedPart() -> ByteBuffer? {
      guard let bytes = content.value(key) else { return nil }
      counters.cacheHits.add(1, ordering: .relaxed)
      return part(of: bytes)
    }
    if let cached = cachedPart() { return cached }
    try await loading.acquire(stripe.contentBytes)
    defer { loading.release(stripe.contentBytes) }
    // Another reader may have loaded it during the wait.
    if let cached = cachedPart() { return cached }
    do throws(ChunkError) {
      let (bytes, damage) = try await chunks.read(file.location(of: stripe))
      if !damage.isEmpty { reportDamage(damage, of: stripe, in: file.inode) }
      content.insert(bytes, key)
      counters.readBytes.add(bytes.count, ordering: .relaxed)
      return part(of: bytes)
    } catch {
      logger.error(
        "reading a stripe failed",
        ["inode": .describing(file.inode), "stripe": .describing(stripe.index), "cause": .describing(error)])
      throw FileOperationError(error)
    }
  }

  private func reportDamage(_ damage: [ChunkDamage], of stripe: FileStripe, in inode: InodeNumber) {
    counters.degradedReads.add(1, ordering: .relaxed)
    // The failure of a disk is logged once, and the scrubber repairs when there is a disk again.
    let online = chunks.disks.filter { $0.state == .online }.map(\.number)
    guard damage.contains(where: { $0.disk.map(online.contains) ?? false }) else { return }
    logger.warning(
      "chunks are damaged or missing",
      ["inode": .describing(inode), "stripe": .describing(stripe.index), "chunks": .describing(damage.count)])
    repairs.add(StripeID(inode: inode, index: stripe.index))
  }
}

extension StripeBuffer {
  fileprivate mutating func slice(clamped range: Range<Int>) -> ByteBuffer {
    let clamped = range.clamped(to: 0..<count)
    return slice(from: clamped.lowerBound, count: clamped.count)
  }
}

extension OpenFile {
  /// The location of a stripe's chunks.
  func location(of stripe: FileStripe) -> StoredStripe {
    let (folder, stripeBytes) = state.withLock { ($0.folder, $0.coding.stripeBytes) }
    return StoredStripe(stripe, of: fileID, in: folder, stripeBytes: stripeBytes)
  }
}

extension StoredStripe {
  init(_ stripe: FileStripe, of file: UUID, in folder: String, stripeBytes: Int) {
    self.init(
      fileID: file, folder: folder, index: stripe.index, version: stripe.version,
      offset: stripe.index * UInt64(stripeBytes), contentBytes: stripe.contentBytes,
      shardBytes: stripe.chunkBytes,
      dataChunks: stripe.dataChunks, parityChunks: stripe.parityChunks, checksum: stripe.checksum,
      disks: stripe.disks.map { $0 == 0 ? nil : DiskNumber($0) },
      format: stripe.format == 1 ? .version1 : .version2)
  }
}

extension StripeCoding {
  /// The same chunks with another size of stripes; 0 leaves it.
  func with(stripeBytes: Int) -> StripeCoding {
    if stripeBytes == 0 || stripeBytes == self.stripeBytes { return self }
    do throws(InvalidStripeCoding) {
      return try StripeCoding(dataChunks: dataChunks, parityChunks: parityChunks, stripeBytes: stripeBytes)
    } catch {
      preconditionFailure("a stored size is positive: \(error)")
    }
  }
}

extension FileStripe {
  init(_ stripe: StoredStripe) {
    self.init(
      index: stripe.index, version: stripe.version, contentBytes: stripe.contentBytes,
      chunkBytes: stripe.shardBytes, dataChunks: stripe.dataChunks, parityChunks: stripe.parityChunks,
      checksum: stripe.checksum, disks: stripe.disks.map { $0?.rawValue ?? 0 },
      format: Int(stripe.format.rawValue))
  }
}
