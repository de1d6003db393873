import Chunks
import Core
import Database
import Disk
package import FileInterface
package import Namespace
import Observability
import Projections
import Runtime
import Synchronization

/// Everything that the file system does about disks that are full or missing, and about a full log. The write path asks
/// before a change, and hands over a write that has found no space.
///
/// 1. A call that could not be completed is refused before it gives up any content.
/// 2. Space comes first from replaced chunks, then from deleted files, and last from the old content of a file that is being replaced.
/// 3. Nothing is purged while a disk is missing, since the disk's return may help instead.
struct SpaceKeeper {
  static let tooFewDisks = FileOperationError(
    .noSpace, "too few disks are online to store new content, see `varve files disk list`")
  private static let suspectDiskPatience = Duration.seconds(30)
  /// A disk with more free space than this cannot be the disk on which the log is short of space.
  private static let logShortageBytes = 128 << 20
  /// The free space below which a new file might fail.
  private static let ampleBytes: UInt64 = 64 << 20
  /// The space that the log and the tables take for a stripe and for a file, rounded up.
  private static let logBytes: (stripe: UInt64, file: UInt64) = (512, 2048)

  fileprivate let service: FileService
  private var chunks: ChunkStore { service.chunks }

  // MARK: Capacity

  /// Capacity and usage in bytes of content, with the coding of new files. The free space is that of the
  /// disks or that of the log, whichever ends first.
  func statistics() async throws(FileOperationError) -> FileSystemStatistics {
    let files = try await service.read { queries throws(DatabaseError) in try await queries.inodeCount() }
    let coding = service.policies.standard
    let capacity = chunks.placement.capacity(for: coding, on: chunks.disks)
    let isLogFull =
      service.configuration.isLogShortOfSpace() || service.namespace.refusal?.isOutOfSpace == true
    let logFree = isLogFull ? 0 : await service.configuration.freeBytesOfLog()
    let stripes = min(logFree / Self.logBytes.stripe, .max / UInt64(coding.stripeBytes))
    let free = min(capacity.freeBytes, stripes * UInt64(coding.stripeBytes))
    return FileSystemStatistics(
      totalBytes: capacity.totalBytes - (capacity.freeBytes - free), freeBytes: free, files: UInt64(files),
      freeFiles: min(capacity.freeFiles, logFree / Self.logBytes.file))
  }

  /// True if new files are as good as certain to be stored.
  func isAmple(for coding: StripeCoding) -> Bool {
    service.namespace.refusal == nil && !service.configuration.isLogShortOfSpace()
      && !lacksDisks(for: coding, countsSuspect: false)
      && chunks.placement.capacity(for: coding, on: chunks.disks).freeBytes >= Self.ampleBytes
  }

  // MARK: Admitting changes

  func requireSpaceInLog(for file: OpenFile? = nil) throws(FileOperationError) {
    if service.configuration.isLogShortOfSpace() {
      file?.state.withLock { $0.isReplacementRefused = $0.buffer.replacesContent }
      throw FileOperationError(.noSpace, "the disks of the log are full")
    }
  }

  /// Refuses a write if there are too few disks even when all of them work. The narrowest stripe has one data
  /// chunk and the least parity allowed.
  func checkParity(of coding: StripeCoding) throws(FileOperationError) {
    if chunks.disks.count >= disksMinimum(for: coding) { return }
    throw FileOperationError(
      .noSpace,
      "the policy \(coding) needs at least \(disksMinimum(for: coding)) disks, and the file system has \(chunks.disks.count): "
        + "add disks, or choose fewer chunks with `varve cluster policy set /`"
    )
  }

  /// Throws ENOSPC if a range could not be filled now. No space is reserved, since each write makes new
  /// chunks anyway.
  func checkSpace(for range: Range<UInt64>, of file: OpenFile) async throws(FileOperationError) {
    let attributes = file.attributes
    let coding = file.coding
    let existing = range.clamped(to: 0..<attributes.size)
    let needed = UInt64(range.count) - min(attributes.storedBytes, UInt64(existing.count))
    var free: UInt64 { chunks.placement.capacity(for: coding, on: chunks.disks).freeBytes }
    if needed <= free { return }
    // The capacity does not cover writes that wait for a suspect disk, or that may have less parity.
    let hasFullDisk = chunks.disks.contains { $0.takesWrites && $0.isFull(for: coding.stripeBytes) }
    if free == 0 && !hasFullDisk && !lacksDisks(for: coding) { return }
    // Deleted files are purged when the disks are full, and so is the content that is being replaced.
    var reclaimable: UInt64 = 0
    if canReclaimSpace {
      reclaimable = try await service.read(isBrief: false) { queries throws(DatabaseError) in
        try await queries.deletedBytes()
      }
      if file.withBuffer({ $0.replacesContent }) {
        reclaimable += try await service.inode(file.inode).attributes.storedBytes
      }
    }
    if needed <= free + reclaimable { return }
    // Chunks that were replaced take space until a checkpoint.
    await service.checkpointer.run()
    await chunks.checkDisks()
    if needed > free + reclaimable {
      throw FileOperationError(.noSpace, "\(needed) bytes are needed, and \(free) free")
    }
  }

  /// True if so many disks or nodes are unavailable that no stripe can be stored, however much space there
  /// is.
  ///
  /// - Parameter countsSuspect: true to count on the disks that may work again in a moment.
  func lacksDisks(for coding: StripeCoding, countsSuspect: Bool = true) -> Bool {
    let usable = chunks.disks.filter {
      (countsSuspect ? $0.state != .offline : $0.state == .online) && !$0.isDraining
    }
    return usable.count < disksMinimum(for: coding)
      || Set(usable.map(\.node)).count < chunks.placement.nodesMinimum
  }

  func disksMinimum(for coding: StripeCoding) -> Int {
    1 + min(coding.parityChunks, chunks.placement.parityChunksMinimum ?? .max)
  }

  /// Checks the disks if they seem to suffice. A disk that is gone counts as online until it is used or
  /// checked.
  func noticeMissingDisks(for coding: StripeCoding) async {
    if !lacksDisks(for: coding, countsSuspect: false) { await chunks.checkDisks() }
  }

  // MARK: Replacing content

  /// Refuses to commit a truncation alone, if its new content has been refused.
  func checkCommit(of file: OpenFile) async throws(FileOperationError) {
    guard file.state.withLock({ $0.isReplacementRefused && $0.buffer.awaitsContent }) else { return }
    try requireSpaceInLog()
    if lacksDisks(for: file.coding, countsSuspect: false) { throw Self.tooFewDisks }
    try await requireSpaceForReplacement(of: file)
  }

  /// Runs `store` again if the new content of a file fits only after the old content has been removed. The
  /// caller holds the file's mutex.
  func replacingOldContent(of file: OpenFile, _ store: () async throws(FileOperationError) -> Void)
    async throws(FileOperationError)
  {
    do { try await store() } catch {
      guard error.number == .noSpace, lacksOnlySpace(for: file.coding),
        let truncation = file.withBuffer({ $0.beginCommitOfTruncation() }),
        try await fitsInPlaceOfOldContent(file)
      else { throw error }
      try await service.commit(truncation, of: file)
      try await store()
    }
  }

  /// Refuses to empty a file that could not get new content. If that depends on suspect disks, it waits for them as a write would.
  func checkReplacing(_ file: OpenFile) async throws(FileOperationError) {
    try checkParity(of: file.coding)
    let deadline = service.time.monotonic.advanced(by: Self.suspectDiskPatience)
    while lacksDisks(for: file.coding, countsSuspect: false) {
      try await service.confirmLeadership()
      if lacksDisks(for: file.coding) || service.time.monotonic >= deadline {
        file.state.withLock { $0.isReplacementRefused = $0.buffer.replacesContent }
        throw Self.tooFewDisks
      }
      guard await service.pause(.milliseconds(200)) else { throw FileOperationError(.interrupted) }
    }
  }

  /// Like `checkReplacing`, for a call that gives up the old content at once.
  func checkEmptying(_ file: OpenFile) async throws(FileOperationError) {
    if try await service.inode(file.inode).attributes.size == 0 { return }
    await noticeMissingDisks(for: file.coding)
    try await checkReplacing(file)
  }

  /// Checks a call that commits a buffered truncation as a side effect, before the new content has been written. The call is refused
  /// unless the disks could store new content, so that the file keeps its old content.
  func checkEarlyTruncation(of file: OpenFile) async throws(FileOperationError) {
    guard file.withBuffer({ $0.awaitsContent }) else { return }
    try await checkEmptying(file)
    try await requireSpaceForReplacement(of: file)
  }

  /// Refuses to give up the old content of a file if the disks would be too full for any new content afterwards.
  private func requireSpaceForReplacement(of file: OpenFile) async throws(FileOperationError) {
    guard lacksOnlySpace(for: file.coding),
      !chunks.placement.fits(1, with: file.coding, on: chunks.disks, without: []),
      try await service.inode(file.inode).attributes.size > 0, try await !fitsInPlaceOfOldContent(file)
    else { return }
    file.state.withLock { $0.isReplacementRefused = $0.buffer.replacesContent }
    throw FileOperationError(.noSpace, "the disks are too full to store new content")
  }

  private func fitsInPlaceOfOldContent(_ file: OpenFile) async throws(FileOperationError) -> Bool {
    // Removing content that a snapshot or a copy shares frees no space.
    let id = file.fileID
    let isShared = try await service.read { queries throws(DatabaseError) in
      if try await queries.isShared(id) { return true }
      return try await !queries.snapshots().isEmpty
    }
    if isShared { return false }
    let old = try await service.stripes(of: file.inode, from: 0).filter { $0.origin == nil }.map {
      file.location(of: $0)
    }
    let bytes = file.withBuffer { buffer in
      buffer.dirtyStripes(below: .max).reduce(0) { $0 + buffer.dirtyBytes(of: $1) }
    }
    return chunks.placement.fits(max(bytes, 1), with: file.coding, on: chunks.disks, without: old)
  }

  /// Commits the stored beginning of a file that has outgrown the disks, as a local disk would keep it, since
  /// content such as a live recording cannot be written again. The caller holds the mutex, and is about to
  /// discard the buffer.
  func commitStoredPart(of file: OpenFile) async {
    guard lacksOnlySpace(for: file.coding), let end = file.withBuffer({ $0.storedEnd }) else { return }
    do {
      let old = try await service.inode(file.inode).attributes
      // The whole old content is worth more than a part of its replacement.
      let grows = file.withBuffer { $0.replacesContent } ? old.size == 0 : old.size < end
      guard grows, old.links > 0 else { return }
      // After the truncation, a sync or a rename would succeed, so the loss has to be recorded now.
      service.openFiles.discarded.add(file.inode, cause: .noSpace)
      let now = service.clock.now()
      service.apply(to: file) { $0.truncate(to: end, time: now) }
      try await service.commitLocked(file)
    } catch {
      service.logger.warning(
        "keeping the stored part of a file failed",
        ["inode": .describing(file.inode), "cause": .error(error)])
    }
  }

  // MARK: Reclaiming

  /// Repeats the write of a stripe for as long as space can be freed for it.
  func reclaiming<Output>(forStripeOf bytes: Int, _ write: () async throws(ChunkError) -> Output)
    async throws(ChunkError) -> Output
  {
    var hasRemovedUnused = false
    while true {
      let purges = service.maintenance.purges.withLock { $0 }
      do { return try await write() } catch {
        guard case .placement = error else { throw error }
        if !hasRemovedUnused && chunks.disks.contains(where: { $0.isFull(for: bytes) }) {
          await service.removeUnused()
          hasRemovedUnused = true
        } else if !(await makeSpace(forStripeOf: bytes, after: purges)) {
          throw error
        }
      }
    }
  }

  /// Frees space for small content that the disks have refused, and stores that content.
  func reclaimForJournal() async {
    let purges = service.maintenance.purges.withLock { $0 }
    guard chunks.isContentOnlyInJournal else { return }
    await service.checkpointer.run()
    await chunks.checkDisks()
    await JournaledContent(service).store()
    if chunks.isContentOnlyInJournal,
      await makeSpace(forStripeOf: ChunkStore.deferredBytesMaximum, after: purges)
    {
      await JournaledContent(service).store()
    }
  }

  /// True if deleted files have to go at once. While the log is short of space, all writes are refused, so no
  /// write would trigger a purge.
  var needsDeletedFiles: Bool {
    service.configuration.isLogShortOfSpace()
      && chunks.disks.contains { $0.isFull(for: Self.logShortageBytes) }
  }

  /// Purges deleted files while the disks have no space for a new stripe. The caller holds `reclaiming`.
  func purgeWhileFull() async {
    let coding = service.policies.standard
    guard chunks.disks.contains(where: { $0.isFull(for: coding.stripeBytes) }) else { return }
    await chunks.checkDisks()
    while !hasSpace(for: coding), await purge(forStripesOf: coding.stripeBytes) { continue }
  }

  /// True if removing content can free space for a write: all disks work, and no backup holds the chunks.
  /// While a disk is missing, a purge may not help, whereas the disk's return may.
  var canReclaimSpace: Bool {
    !service.garbage.isHeld && chunks.disks.allSatisfy { $0.takesWrites || $0.isDraining }
  }

  /// True if all disks work, and some of them are full.
  private func lacksOnlySpace(for coding: StripeCoding) -> Bool {
    let working = chunks.disks.filter { !$0.isDraining }
    return canReclaimSpace && working.count >= disksMinimum(for: coding)
      && working.contains { $0.isFull(for: coding.stripeBytes) }
  }

  /// Purges deleted files to free space for a stripe that could not be placed. Returns false if another
  /// attempt to write the stripe would be useless.
  ///
  /// - Parameter purges: the number of purges before the failed attempt. The space of one purge serves all
  ///   writers that wait.
  private func makeSpace(forStripeOf bytes: Int, after purges: Int) async -> Bool {
    await service.maintenance.reclaiming.lock()
    defer { service.maintenance.reclaiming.unlock() }
    if service.maintenance.purges.withLock({ $0 != purges }) { return true }
    guard chunks.disks.contains(where: { $0.isFull(for: bytes) }) else { return false }
    return await purge(forStripesOf: bytes)
  }

  /// True unless full disks keep even the narrowest stripe from being stored.
  private func hasSpace(for coding: StripeCoding) -> Bool {
    let disks = chunks.disks
    let width = chunks.placement.dataChunks(
      upTo: coding.dataChunks, parityChunks: coding.parityChunks, contentBytes: coding.stripeBytes, on: disks)
    return width != nil || !disks.contains { $0.isFull(for: coding.stripeBytes) }
  }

  /// Purges the oldest deleted files early, as many as are needed for the stripes that can be in flight.
  /// Returns false if no file was purged. The caller holds `reclaiming`.
  private func purge(forStripesOf bytes: Int) async -> Bool {
    guard !Task.isCancelled, canReclaimSpace, service.logCopies?.standing != .contradicted else {
      return false
    }
    do {
      var needed = max(1, bytes) * service.configuration.encodedStripesMaximum
      let files = try await service.closedDeletedFiles(until: service.time.wall.milliseconds).prefix { file in
        defer { needed -= file.size }
        return needed > 0
      }
      guard let last = files.last, try await purgeCanHelp() else { return false }
      // This lets `restore` report the directories from which a part of a deletion is gone.
      try await service.expireNames(until: last.deleted)
      try await service.removeDeleted(files.map(\.inode))
      service.logger.warning("deleted files removed for lack of space", ["files": .int(files.count)])
    } catch {
      if !Task.isCancelled {
        service.logger.error("removing deleted files failed", ["cause": .describing(error)])
      }
      return false
    }
    await service.checkpointer.run()
    await chunks.checkDisks()
    service.maintenance.purges.withLock { $0 += 1 }
    return true
  }

  /// False if the full disks would stay below their `min_free` even after all deleted files were purged, as
  /// when other programs have filled them.
  private func purgeCanHelp() async throws(FileOperationError) -> Bool {
    let disks = chunks.disks.filter(\.takesWrites)
    let deficits = disks.map {
      $0.configuration.minFreeBytes - min($0.configuration.minFreeBytes, $0.availableBytes)
    }
    // The narrowest stripe needs this many disks.
    guard let deficit = deficits.sorted().prefix(disksMinimum(for: service.policies.standard)).last,
      deficit > 0
    else { return true }
    let bytes = try await service.read(isBrief: false) { queries throws(DatabaseError) in
      try await queries.deletedBytes() + UInt64(queries.inodeCount() * 2 * ChunkHeader.bytesMaximum)
    }
    // An upper bound: each file wastes a header and a block, and all disks have a copy on the same file system.
    return bytes >= deficit / UInt64(disks.count)
  }
}

extension FileService {
  var space: SpaceKeeper { SpaceKeeper(service: self) }

  package func statistics() async throws(FileOperationError) -> FileSystemStatistics {
    try await space.statistics()
  }
}
