import Chunks
import Core
import Database
import Disk
import FileInterface
import Namespace
import Observability
import Projections
import Runtime
import Synchronization

// MARK: Changing content

/// The driver of the open files' `WriteBuffer`s.
extension FileService {
  /// Passes an event to the buffer of a file, and does the work that it returns.
  func apply(to file: OpenFile, _ event: (inout WriteBuffer) -> WriteBuffer.Effects) {
    perform(file.withBuffer(event), of: file)
  }

  func perform(_ effects: WriteBuffer.Effects, of file: OpenFile) {
    openFiles.buffered.add(effects.dirtyBytes, ordering: .relaxed)
    garbage.add(effects.garbage.map { file.location(of: $0) })
  }

  /// Writes bytes into the buffer of a file, whose mutex the caller holds.
  func write(_ bytes: ByteBuffer, to file: OpenFile, at offset: UInt64) async throws(FileOperationError) {
    let (end, overflow) = offset.addingReportingOverflow(UInt64(bytes.count))
    if overflow || end > configuration.fileBytesMaximum { throw FileOperationError(.fileTooBig) }
    if file.isClosed { throw FileOperationError(.stale) }
    try space.requireSpaceInLog(for: file)
    try await refreshPolicy(of: file)
    try space.checkParity(of: file.coding)
    var position = offset
    var rest = bytes
    while !rest.isEmpty {
      if file.withBuffer({ $0.uncommittedStripes }) >= Self.stripesPerEvent { try await commitLocked(file) }
      file.noteWriter()
      let stripeBytes = file.withBuffer { $0.beginChange() }
      let index = position / stripeBytes
      let start = Int(position % stripeBytes)
      let part = rest.split(min(rest.count, Int(stripeBytes) - start))
      await file.awaitStoring(of: index)
      if try await !patch(part, of: file, at: position) {
        var replacedBytes = 0
        if file.withBuffer({ $0.source(of: index) != .memory }) {
          replacedBytes = try await contentBytes(of: index, in: file)
          if replacedBytes > 0 && (start > 0 || part.count < replacedBytes) {
            let content = try await content(0..<exchange(&replacedBytes, with: 0), of: index, in: file)
            apply(to: file) { $0.load(content, as: index) }
          }
        }
        let now = clock.now()
        apply(to: file) { $0.write(part, at: position, replacedBytes: replacedBytes, time: now) }
      }
      position += UInt64(part.count)
      if position.isMultiple(of: stripeBytes) { try await storeInBackground(index, of: file) }
    }
  }

  /// The limit on stripes in one event, which keeps events well below the maximum size of a batch.
  static let stripesPerEvent = 1000

  /// Waits until a stripe of the file may be added to the buffers, and returns the bytes to release in `changing`.
  func admitChange(of file: OpenFile) async throws(FileOperationError) -> Int {
    let stripeBytes = file.coding.stripeBytes
    try await openFiles.changing.acquire(stripeBytes)
    return stripeBytes
  }

  /// Commits buffered writes if they exceed the memory limit, and throws if too many remain. The caller must
  /// not hold a file's mutex, since this method takes the mutexes of other files.
  func limitBuffers(beforeWriting file: OpenFile) async throws(FileOperationError) {
    let maximum = configuration.bufferedBytesMaximum
    if openFiles.buffered.load(ordering: .relaxed) <= maximum { return }
    try await commit(file)
    if openFiles.buffered.load(ordering: .relaxed) <= maximum / 2 { return }
    if let error = await writeBackAll(), openFiles.buffered.load(ordering: .relaxed) > maximum { throw error }
  }

  /// Changes the size of a file. If chunks cannot be written, the file stays unchanged. If the log fails, the
  /// change stays in the buffer, since its event may have been recorded.
  func resize(_ file: OpenFile, to size: UInt64) async throws(FileOperationError) {
    if size > configuration.fileBytesMaximum { throw FileOperationError(.fileTooBig) }
    if size == 0 {
      try await space.checkEmptying(file)
    } else {
      try await space.checkEarlyTruncation(of: file)
    }
    let admitted = try await admitChange(of: file)
    defer { openFiles.changing.release(admitted) }
    await file.mutex.lock()
    defer { file.mutex.unlock() }
    await file.awaitStoring()
    let stripeBytes = file.withBuffer { $0.beginChange() }
    let (index, length) =
      size < file.attributes.size ? (size / stripeBytes, Int(size % stripeBytes)) : (.max, 0)
    try await storeDirty(of: file, below: index)
    let now = clock.now()
    var last: FileStripe?
    if length > 0 {
      try space.checkParity(of: file.coding)
      file.withBuffer { $0.forgetFreshNames() }
      let kept = try await content(0..<length, of: index, in: file)
      if !kept.isEmpty {
        last = try await writeStripe(StripeBuffer(kept), index, of: file, state: (size, now))
      }
    }
    file.noteWriter()
    apply(to: file) { $0.truncate(to: size, last: last, time: now) }
    try await commitLocked(file)
  }

  /// Empties a file that is about to be written. The next commit records that together with the new content, so that a crash
  /// or a power failure in between leaves the old content, and not an empty file.
  func beginReplacing(_ file: OpenFile) async throws(FileOperationError) {
    await file.mutex.lock()
    defer { file.mutex.unlock() }
    await file.awaitStoring()
    let now = clock.now()
    file.noteWriter()
    apply(to: file) { $0.truncate(to: 0, time: now) }
    openFiles.discarded.remove(file.inode)
    // The truncation is committed at once in two cases: if the log refuses commands, since a later error
    // might not reach the caller, and if a snapshot has begun, since it may have passed this file.
    if namespace.refusal != nil || maintenance.snapshots.withLock({ $0.beingTaken > 0 }) {
      try await commitLocked(file)
    }
  }

  /// Allocates, zeroes or removes a range as fallocate(2) does.
  func allocate(_ range: Range<UInt64>, _ mode: Int32, of file: OpenFile) async throws(FileOperationError) {
    let keepsSize = mode & 0x01 != 0
    let removes = mode & 0x02 != 0
    let zeroes = mode & 0x10 != 0
    if mode & ~0x13 != 0 || (removes && !keepsSize) { throw FileOperationError(.notSupported) }
    if range.isEmpty { throw FileOperationError(.invalid) }
    if range.upperBound > configuration.fileBytesMaximum { throw FileOperationError(.fileTooBig) }
    try await space.checkEarlyTruncation(of: file)
    if !removes { try await space.checkSpace(for: range, of: file) }
    let admitted = try await admitChange(of: file)
    defer { openFiles.changing.release(admitted) }
    if zeroes || removes { try await limitBuffers(beforeWriting: file) }
    await file.mutex.lock()
    defer { file.mutex.unlock() }
    if file.isClosed { throw FileOperationError(.stale) }
    if removes || zeroes { try await zero(range, of: file) }
    let extends = !keepsSize && range.upperBound > file.attributes.size
    let now = clock.now()
    if extends {
      file.noteWriter()
      apply(to: file) { $0.truncate(to: range.upperBound, time: now) }
    }
    // The change is committed at once, because clients do not repeat fallocate(2) after a crash.
    if removes || zeroes || extends { try await commitRequest(to: file) }
  }

  /// Makes a range read as zeros. Stripes within it are removed.
  private func zero(_ range: Range<UInt64>, of file: OpenFile) async throws(FileOperationError) {
    let (size, stripeBytes) = file.withBuffer { ($0.attributes.size, $0.stripeBytes) }
    let inode = file.inode
    let range = range.clamped(to: 0..<size)
    let now = clock.now()
    var next = range.lowerBound / stripeBytes
    while true {
      try await commitLocked(file)
      let first = next
      let stripes = try await read { queries throws(DatabaseError) in
        try await queries.stripes(
          of: inode, in: first..<StripeIndex.firstPatch, maximum: Self.stripesPerEvent)
      }
      for stripe in stripes {
        let start = stripe.index * stripeBytes
        if start >= range.upperBound { return }
        let content = start..<start + UInt64(try await contentBytes(of: stripe.index, in: file))
        let part = content.clamped(to: range)
        if part == content {
          file.noteWriter()
          apply(to: file) { $0.punch(stripe.index, time: now) }
        } else if content.overlaps(range) {
          try await write(zeros(part.count), to: file, at: part.lowerBound)
        }
        next = stripe.index + 1
      }
      if stripes.count < Self.stripesPerEvent { return }
    }
  }
}

// MARK: Storing

extension FileService {
  private static let bytesPerEncodingPermit = 8 << 20

  /// Stores the dirty stripes before an index. Stripes that fail stay dirty.
  private func storeDirty(of file: OpenFile, below end: UInt64 = .max) async throws(FileOperationError) {
    let dirty = file.withBuffer { $0.dirtyStripes(below: end) }
    let bytes = file.withBuffer { buffer in dirty.reduce(0) { $0 + buffer.dirtyBytes(of: $1) } }
    if bytes <= ChunkStore.deferredBytesMaximum {
      // A commit that has to sync chunks anyway gains nothing from the journal.
      let defers = file.state.withLock { $0.unsynced.isEmpty && !$0.buffer.isStoring(nil) }
      for index in dirty {
        if let content = take(index, of: file) { await store(content, index, of: file, defers: defers) }
      }
    } else {
      for index in dirty { try await storeInBackground(index, of: file) }
    }
    await file.awaitStoring()
    if let error = file.withBuffer({ $0.storingError(below: end) }) { throw error }
  }

  /// Encodes a stripe and writes its chunks, while the caller continues.
  private func storeInBackground(_ index: UInt64, of file: OpenFile) async throws(FileOperationError) {
    let bytes = file.withBuffer { $0.dirtyBytes(of: index) }
    let permits = min(1 + bytes / Self.bytesPerEncodingPermit, configuration.encodedStripesMaximum)
    do { try await stripeIO.encoding.acquire(permits) } catch {
      throw FileOperationError(.interrupted)
    }
    guard let content = take(index, of: file) else { return stripeIO.encoding.release(permits) }
    group.next().spawn { [self] in
      await store(content, index, of: file)
      stripeIO.encoding.release(permits)
    }
  }

  private func take(_ index: UInt64, of file: OpenFile) -> StripeBuffer? {
    guard let (content, effects) = file.withBuffer({ $0.takeForStoring(index) }) else { return nil }
    perform(effects, of: file)
    return content
  }

  private func store(_ content: StripeBuffer, _ index: UInt64, of file: OpenFile, defers: Bool = false) async
  {
    do {
      let stripe = try await writeStripe(content, index, of: file, defers: defers)
      apply(to: file) { $0.didStore(stripe) }
    } catch {
      apply(to: file) { $0.storingFailed(index, error) }
    }
    file.wakeWaiters()
  }

  /// Writes the chunks of a new version of a stripe. No command may name the stripe before `makeDurable`.
  ///
  /// - Parameters:
  ///   - state: the size and the time that the chunks record for a salvage, in place of the buffer's values.
  ///   - merges: true if the content is that of the committed stripe with its patches.
  ///   - defers: true to let the journal carry the content, and write the chunks later.
  func writeStripe(
    _ buffer: StripeBuffer, _ index: UInt64, of file: OpenFile, state: (size: UInt64, time: Timestamp)? = nil,
    merges: Bool = false, defers: Bool = false
  ) async throws(FileOperationError) -> FileStripe {
    let layers = try await committedStripes(StripeIndex.base(of: index), of: file)
    let former = layers[index]
    let proposed = stripeIO.newVersion(after: former?.origin == nil ? former?.version ?? 0 : 0)
    let (attributes, coding, written) = file.withBuffer { ($0.attributes, $0.coding, $0.written) }
    let hasOwnFolder = !FolderHash.isPrefix(file.folder)
    let version = hasOwnFolder ? file.withBuffer { $0.version(of: index, proposed: proposed) } : proposed
    let isWholeFile = index == 0 && attributes.size <= coding.stripeBytes
    let sharesStripes = isWholeFile ? false : try await isCopy(file)
    let stripe = NewStripe(
      fileID: file.fileID, folder: file.folder, index: index, version: version,
      offset: StripeIndex.offset(of: index, stripeBytes: UInt64(coding.stripeBytes)),
      coding: hasOwnFolder ? coding : coding.reduced(for: buffer.count),
      description: FileDescription(
        fileBytes: state?.size ?? attributes.size,
        owner: attributes.ownerInChunks,
        modified: state?.time ?? written, stripeBytes: UInt64(coding.stripeBytes),
        stripeVersion: version, storedBytes: isWholeFile ? nil : attributes.storedBytes,
        sharesStripes: sharesStripes, mergedLayers: merges ? layers.values.fingerprint : nil))
    let unsynced: UnsyncedStripe
    do throws(ChunkError) {
      unsynced = try await space.reclaiming(forStripeOf: buffer.count) { () throws(ChunkError) in
        try await stripeIO.write(buffer, as: stripe, defers: defers)
      }
    } catch {
      throw try await failure(ofStoring: file, error)
    }
    file.state.withLock { $0.unsynced[index] = unsynced }
    return FileStripe(unsynced.stripe)
  }

}

// MARK: Committing

extension AttributeChange {
  /// True if the change may give users further rights to a file, or give a program further rights.
  func widensAccess(to file: FileAttributes) -> Bool {
    let changedBits = ((mode ?? file.mode) ^ file.mode) & 0o7777
    // Without permissions for the group, Linux ignores an ACL, including its entries that exclude users.
    let wider = file.accessACL == nil ? changedBits & ~file.mode : changedBits
    return wider != 0 || user ?? file.user != file.user || group ?? file.group != file.group
  }

}

extension FileService {
  /// Commits all buffered writes of a file. After an error, the writes are kept for the next commit.
  func commit(_ file: OpenFile) async throws(FileOperationError) {
    // The file stays modified while a commit is running, so this call waits for that commit too.
    if !file.isModified { return }
    await file.mutex.lock()
    defer { file.mutex.unlock() }
    try await commitLocked(file)
  }

  /// Like `commit`, for a caller that holds the mutex of the file.
  func commitLocked(_ file: OpenFile) async throws(FileOperationError) {
    if !file.isModified { return }
    try await space.checkCommit(of: file)
    let provenance = Provenance.current
    // The commit must not be cancelled: the writes were acknowledged, perhaps to clients other than the
    // caller.
    try await (EventLoop.current ?? group.next()).runUncancelled { () throws(FileOperationError) in
      try await provenance.bind { () throws(FileOperationError) in
        try await self.storeAndCommit(file)
      }
    }
  }

  private func storeAndCommit(_ file: OpenFile) async throws(FileOperationError) {
    try await space.replacingOldContent(of: file) { () throws(FileOperationError) in
      try await storeDirty(of: file)
    }
    try await commit(file.withBuffer { $0.beginCommit() }, of: file)
  }

  /// Syncs the stripes in `stripes` that are not durable yet, and returns all of them in the form that an
  /// event may record: without the chunks that a disk has lost. A stripe that has lost its content fails
  /// every call, until the stripe is replaced or the file is closed.
  func makeDurable(_ stripes: [FileStripe], of file: OpenFile) async throws(FileOperationError)
    -> [FileStripe]
  {
    let unsynced = file.state.withLock { $0.unsynced }
    let new = stripes.enumerated().filter {
      $1.origin == nil && unsynced[$1.index]?.stripe.version == $1.version
    }
    let synced: [StoredStripe]
    do { synced = try await chunks.sync(new.compactMap { unsynced[$1.index] }) } catch {
      throw try await failure(ofStoring: file, error)
    }
    var durable = stripes
    for (position, stripe) in zip(new.map(\.offset), synced) {
      if !stripe.lostChunks.isEmpty {
        file.remember(FileStripe(stripe))
        durable[position] = try await restoreRedundancy(of: stripe, in: file)
      }
      if unsynced[stripe.index]?.journaled == nil { file.state.withLock { $0.unsynced[stripe.index] = nil } }
    }
    return durable
  }

  /// Returns the stripe to commit in place of a stripe that lacks chunks. A repair adds them later, unless
  /// content has to survive the loss of a node from its commit on. Then the stripe is written again now.
  private func restoreRedundancy(of stripe: StoredStripe, in file: OpenFile) async throws(FileOperationError)
    -> FileStripe
  {
    counters.degradedWrites.add(1, ordering: .relaxed)
    guard chunks.placement.nodesMinimum > 1 else { return FileStripe(stripe) }
    var version = stripe.version
    var attempts = 0
    while true {
      version = stripeIO.newVersion(after: version)
      attempts += 1
      do {
        let recoded = FileStripe(
          try await chunks.recode(stripe, version: version, stripeBytes: file.coding.stripeBytes))
        apply(to: file) { $0.replace(FileStripe(stripe), with: recoded) }
        return recoded
      } catch {
        // The sync of an attempt may be the first to notice that a holder has restarted or gone.
        if case .notDurable = error, attempts < Self.recodingsMaximum { continue }
        throw try await failure(ofStoring: file, error)
      }
    }
  }

  private static let recodingsMaximum = 3

  private func failure(ofStoring file: OpenFile, _ error: ChunkError) async throws(FileOperationError)
    -> FileOperationError
  {
    try await confirmLeadership()
    logger.warning(
      "storing a stripe failed", ["inode": .describing(file.inode), "cause": .describing(error)])
    return FileOperationError(error)
  }

  func commit(_ change: ContentChange, of file: OpenFile) async throws(FileOperationError) {
    var change = change
    change.stripes = try await makeDurable(change.stripes, of: file)
    change.journaled = file.journaled(of: change.stripes)
    var replaced: [FileStripe] = []
    let changed = Set(change.stripes.map(\.index) + change.removed)
    for index in Set(changed.map(StripeIndex.base(of:))) where index < change.removedFrom ?? .max {
      replaced += try await committedStripes(index, of: file).values.filter {
        changed.contains($0.index) || changed.contains(index)
      }
    }
    if let first = change.removedFrom { replaced += try await stripes(of: file.inode, from: first) }
    let result: FileAttributes
    do throws(FileOperationError) {
      result = try await file.provenance.bind { () throws(FileOperationError) in
        try await self.change(.write(change))
      }
    } catch {
      file.withBuffer { $0.commitFailed(change, replaced: replaced, error) }
      throw error
    }
    file.state.withLock { state in
      state.isReplacementRefused = false
      for stripe in change.stripes { state.unsynced[stripe.index] = nil }
    }
    apply(to: file) { $0.commitSucceeded(change, replaced: replaced, result: result) }
    file.state.withLock { if !$0.buffer.isModified { $0.writers = [] } }
  }

  /// Commits the removal of content before a change that may open a file or directory to other users, or give a file their rights.
  /// Otherwise a crash could bring the removed content back under the new permissions.
  func settleBeforeWideningAccess(to inode: InodeNumber) async throws(FileOperationError) {
    // After a restart, mounts repeat their truncations first.
    try await gracePeriod.admit(reclaimer: nil)
    for file in openFiles.all {
      if file.inode != inode {
        guard file.withBuffer({ $0.replacesContent }), try await has(file, nameBelow: inode) else { continue }
      }
      try await space.checkEarlyTruncation(of: file)
      try await commit(file)
    }
  }

  private func has(_ file: OpenFile, nameBelow ancestor: InodeNumber) async throws(FileOperationError) -> Bool
  {
    let inode = file.inode
    return try await read { queries throws(DatabaseError) in
      var directories = try await queries.names(of: inode).map(\.directory)
      while let directory = directories.popLast() {
        if directory == ancestor { return true }
        if let entry = try await queries.name(of: directory) { directories.append(entry.directory) }
      }
      return false
    }
  }

  /// Commits what was written to files that stay open, and returns the first error.
  ///
  /// - Parameter skips: true for a file that is to be left out.
  @discardableResult
  func writeBackAll(skipping skips: (inout WriteBuffer) -> Bool = { _ in false }) async -> FileOperationError?
  {
    await openFiles.writeBack.lock()
    defer { openFiles.writeBack.unlock() }
    var failure: FileOperationError?
    var hasCheckedDisks = false
    await openFiles.awaitRecording()
    for file in openFiles.all {
      if file.withBuffer(skips) { continue }
      if file.withBuffer({ $0.awaitsContent }) {
        // A truncation writes no chunk, so it would succeed where the content that follows it cannot.
        if !hasCheckedDisks { await space.noticeMissingDisks(for: file.coding) }
        hasCheckedDisks = true
        if space.lacksDisks(for: file.coding, countsSuspect: false) { continue }
      }
      do { try await commit(file) } catch { failure = failure ?? error }
    }
    return failure
  }
}
