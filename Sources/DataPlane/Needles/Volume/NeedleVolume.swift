public import Core
import Disk
import Runtime
import Synchronization

/// An open volume: a data file of needles that only grows, an index of writes and deletions, and a map with
/// the location of each needle. Any thread and event loop may use it. docs/internals/needles.md describes the design.
public final class NeedleVolume: Sendable {
  public let id: VolumeID
  /// Empty for the default collection.
  public let collection: String
  public let paths: VolumePaths

  let parts: VolumeDependencies
  let state: LockedValue<VolumeState>
  let changes = ChangeQueue()
  /// Used by the job that drains `changes`.
  let writer = ThreadConfined(ChangeWriter())
  /// Held during a vacuum, and during a move to or from remote storage.
  let compactionMutex = AsyncMutex()
  /// Consecutive I/O errors.
  let diskErrors = Atomic<Int>(0)

  init(paths: VolumePaths, parts: VolumeDependencies, state: consuming VolumeState) {
    id = paths.id
    collection = paths.collection
    self.paths = paths
    self.parts = parts
    self.state = LockedValue(state)
  }

  // MARK: Properties

  public var placement: ReplicaPlacement { state.withLock { $0.placement } }

  /// Default TTL of the needles.
  public var ttl: TimeToLive { superblock.ttl }

  public var version: NeedleVersion { superblock.version }

  public var superblock: Superblock { state.withLock { $0.content?.superblock ?? Superblock() } }

  /// The content of the `.vif` file.
  public var info: VolumeInfo { state.withLock { $0.info } }

  public var statistics: VolumeStatistics {
    state.withLock { state in
      var statistics = VolumeStatistics()
      statistics.dataBytes = state.dataBytes
      statistics.indexBytes = state.indexBytes
      statistics.counts = state.map.counts
      statistics.compactionRevision = state.content?.superblock.compactionRevision ?? 0
      statistics.lastModified = state.lastModified
      statistics.writtenAt = state.writtenAt
      statistics.lastAppendedAt = state.lastAppendedAt
      statistics.readOnly = state.readOnly
      statistics.faults = state.faults
      return statistics
    }
  }

  public var isClosed: Bool { state.withLock { $0.content == nil } }

  /// True during a vacuum, and during a move to or from remote storage.
  public var isCompacting: Bool {
    state.withLock {
      if case .running = $0.compaction { return true }
      return false
    }
  }

  // MARK: Closing

  /// Finishes the accepted changes, syncs the files and closes them. Running reads finish, later calls throw
  /// `.stopped`. Closing a closed volume does nothing.
  public func close() async throws(NeedleError) {
    try await exclusively { [self] () throws(NeedleError) in try closeNow() }
  }

  private func closeNow() throws(NeedleError) {
    let content = state.withLock { state in
      defer { state.content = nil }
      return state.content
    }
    guard let content, content.index.options.contains(.write) else { return }
    try NeedleError.wrapFileErrors { () throws(FileError) in try content.sync() }
  }

  /// The open files. Throws when the volume is closed.
  func openContent() throws(NeedleError) -> VolumeFiles {
    guard let content = state.withLock({ $0.content }) else { throw .stopped(id) }
    return content
  }

  /// True when the map has the needle, live or deleted.
  func hasRow(of id: NeedleID) -> Bool { state.withLock { $0.map.find(id) != nil } }

  // MARK: Disk errors

  /// Records the result of a disk operation. After three consecutive I/O errors the volume rejects writes,
  /// and masters direct requests to its replicas.
  func recordDiskResult(_ error: FileError?) {
    guard let error, error.number == .inputOutput else {
      if diskErrors.load(ordering: .relaxed) != 0 { diskErrors.store(0, ordering: .relaxed) }
      return
    }
    parts.diskErrors.increment()
    if diskErrors.wrappingAdd(1, ordering: .relaxed).newValue >= VolumeLimits.diskErrorsMaximum {
      state.withLock { _ = $0.readOnly.insert(.quarantined) }
    }
  }

  // MARK: Read-only marks

  /// Rejects writes, after those that were accepted before.
  ///
  /// - Parameters:
  ///   - canDelete: still accepts deletions.
  ///   - persists: remains in effect after a restart.
  public func markReadOnly(canDelete: Bool = false, persists: Bool = false) async throws(NeedleError) {
    try await exclusively { [self] () throws(NeedleError) in
      let info = state.withLock { state in
        state.readOnly.subtract([.marked, .markedDeletable])
        state.readOnly.insert(canDelete ? .markedDeletable : .marked)
        if persists {
          state.info.isReadOnly = true
          state.info.canDelete = canDelete
        }
        return state.info
      }
      if persists { try info.store(parts.files, at: paths.path(.info)) }
    }
  }

  /// Accepts writes again, whatever the reason to reject them was: a mark, a failing disk, or a data file and
  /// an index that did not match. In the last case records without a row get one, and an incomplete record at
  /// the end is removed. Tiered volumes, and volumes on a full disk, still accept deletions only.
  public func markWritable() async throws(NeedleError) {
    try await exclusively { [self] () throws(NeedleError) in
      _ = try openContent()
      var info = info
      info.isReadOnly = false
      info.canDelete = false
      try info.store(parts.files, at: paths.path(.info))
      // A volume that was only marked needs no reload, unless it was opened read-only and its map is in a
      // file.
      let reasons = state.withLock { $0.readOnly.subtracting([.marked, .markedDeletable, .diskSpaceLow]) }
      if !reasons.isEmpty || state.withLock({ $0.map.rows.sorted != nil }) {
        if isCompacting { throw .compacting(id) }
        try reload(repairing: true)
      } else {
        state.withLock { $0.info = info }
      }
      diskErrors.store(0, ordering: .relaxed)
      state.withLock { $0.readOnly.subtract([.marked, .markedDeletable, .quarantined, .damaged]) }
    }
  }

  // MARK: Needle map on disk

  /// Moves the needle map to a file if the volume is read-only or configured for that. Blocks, and needs
  /// exclusive access. After a failure the map stays in memory.
  func spillMapToDisk() {
    let (isReadOnly, rows) = state.withLock { state in
      (!state.readOnly.subtracting(.diskSpaceLow).isEmpty, state.map.rows)
    }
    guard isReadOnly || parts.mapKind == .disk else { return }
    do {
      let file = try isReadOnly ? writeSortedIndex(rows) : writeUnlinkedIndex(rows)
      let sorted = try SortedIndexFile(file, width: parts.offsetWidth)
      state.withLock { $0.map.use(sorted, width: parts.offsetWidth) }
    } catch {
      // The volume is readable even if the disk is full or read-only.
      recordDiskResult(error)
    }
  }

  /// Moves the map to a new file when too many needles are in memory. Called between batches.
  func compactMapIfFull() {
    guard parts.mapKind == .disk else { return }
    if state.withLock({ $0.map.recentCount }) >= VolumeLimits.recentNeedlesMaximum { spillMapToDisk() }
  }

  /// Writes the live needles to `.sdx`. Reuses a file only if it has exactly these rows, since it has no checksum.
  private func writeSortedIndex(_ rows: NeedleMapEntries) throws(FileError) -> File {
    let path = paths.path(.sortedIndex)
    if try parts.files.exists(path) {
      let old = try SortedIndexFile(parts.files.open(path, .read), width: parts.offsetWidth)
      var count = 0
      var isSame = true
      rows.forEach { row in
        guard row.isLive else { return }
        isSame = isSame && count < old.count && old[count] == row
        count += 1
      }
      if isSame && count == old.count { return try parts.files.open(path, .read) }
    }
    var file = try IndexFile(parts.files, at: path, width: parts.offsetWidth)
    try rows.forEach { row throws(FileError) in if row.isLive { try file.append(row) } }
    try file.finish()
    return try parts.files.open(path, .read)
  }

  /// Writes all needles to an unlinked file, which is freed when the volume is closed.
  private func writeUnlinkedIndex(_ rows: NeedleMapEntries) throws(FileError) -> File {
    var file = try IndexFile(parts.files, at: paths.path(.sortedIndex), width: parts.offsetWidth)
    try rows.forEach { row throws(FileError) in try file.append(row) }
    return try file.finishUnlinked()
  }
}

// MARK: Writing

// Group commit: callers queue their changes, and all that are queued are written and synced together. A few
// small needles are written on the caller's event loop; whatever may block runs on a thread of the pool.

/// Result of a write.
public enum NeedleWrite: Hashable, Sendable {
  /// The needle was stored.
  case written(size: Int32)
  /// The same data was stored already, and nothing was written.
  case unchanged(size: Int32)

}

extension NeedleVolume {
  /// Stores a needle, in place of one with the same ID.
  ///
  /// - Parameters:
  ///   - isDurable: returns only when the needle would survive a power failure.
  ///   - checksCookie: requires the cookie of the needle that is stored under the ID, deleted or not.
  ///     Otherwise a cookie of 0 stands for the stored one.
  public func write(
    _ needle: Needle, isDurable: Bool = false, checksCookie: Bool = true
  ) async throws(NeedleError) -> NeedleWrite {
    switch try await change(.write(needle, isDurable: isDurable, checksCookie: checksCookie)) {
    case .written(let size), .deleted(let size): .written(size: size)
    case .unchanged(let size): .unchanged(size: size)
    }
  }

  /// Stores an encoded record of another volume, with a new append time.
  ///
  /// - Parameters:
  ///   - id: the ID to store it under, which may differ from the record's own.
  ///   - size: length of the record's body, which must be the one in its header.
  public func write(
    record: ByteBuffer, as id: NeedleID, size: Int32
  ) async throws(NeedleError) -> NeedleWrite {
    switch try await change(.writeRecord(record, id: id, size: size)) {
    case .written(let size), .deleted(let size): .written(size: size)
    case .unchanged(let size): .unchanged(size: size)
    }
  }

  /// Deletes a needle. It remains readable with `includingDeleted` until the next vacuum.
  ///
  /// - Parameters:
  ///   - cookie: cookie of the tombstone: the needle's own, if the caller knows it.
  ///   - checksum: checksum of the tombstone, likewise.
  ///   - isDurable: returns only when the deletion would survive a power failure.
  /// - Returns: the size of the needle's record; 0 without one.
  public func delete(
    _ id: NeedleID, cookie: NeedleCookie = 0, checksum: UInt32 = 0, isDurable: Bool = false
  ) async throws(NeedleError) -> Int32 {
    switch try await change(.delete(id, cookie: cookie, checksum: checksum, isDurable: isDurable)) {
    case .written(let size), .unchanged(let size), .deleted(let size): size
    }
  }

  /// Makes all previous writes durable.
  public func sync() async throws(NeedleError) {
    try await exclusively { [self] () throws(NeedleError) in
      let content = try openContent()
      guard content.index.options.contains(.write) else { return }
      do throws(FileError) { try content.sync() } catch {
        quarantine()
        throw .file(error)
      }
    }
  }

  /// Rejects writes from now on. After a failed sync the state of the disk is unknown, and a second sync
  /// would not report the loss.
  func quarantine() { state.withLock { _ = $0.readOnly.insert(.quarantined) } }

  // MARK: Queue

  private func change(_ change: Change) async throws(NeedleError) -> ChangeOutcome {
    let outcome: Result<ChangeOutcome, NeedleError> = await suspend { waiter in
      switch changes.add(PendingChange(change: change, waiter: waiter)) {
      case .queued: break
      case .queuedFirst: EventLoop.afterReadyJobs { [self] in drainInline() }
      case .refused(let waiting): waiter.resume(returning: .failure(.overloaded(id, waiting: waiting)))
      }
    }
    return try outcome.get()
  }

  /// Runs `work` without concurrent changes, after those that were accepted before.
  func exclusively<Output: Sendable>(
    _ work: @escaping @Sendable () throws(NeedleError) -> Output
  ) async throws(NeedleError) -> Output {
    let outcome: Result<Output, NeedleError> = await suspend { waiter in
      let change = Change.exclusive { failure in
        if let failure { return waiter.resume(returning: .failure(failure)) }
        do throws(NeedleError) {
          waiter.resume(returning: .success(try work()))
        } catch {
          waiter.resume(returning: .failure(error))
        }
      }
      if case .queuedFirst = changes.add(PendingChange(change: change, waiter: nil)) { scheduleDrain() }
    }
    return try outcome.get()
  }

  /// Drains the queue on the caller's event loop as long as that does not block, and leaves the rest to the
  /// pool.
  private func drainInline() {
    let writer = writer.value
    let time = parts.time
    for _ in 0..<VolumeLimits.inlineTurnsMaximum where EventLoop.current != nil {
      guard writer.dequeue(from: self) else { return }
      let start = time.monotonic
      guard parts.inlineWrites.allowsWrite(at: start), writer.canRunInline(for: self) else { break }
      writer.process(for: self)
      parts.inlineWrites.note(from: start, to: time.monotonic)
    }
    scheduleDrain()
  }

  /// Drains the queue on a thread of the pool.
  private func scheduleDrain() {
    do {
      try parts.pool.start { [self] in drain() }
    } catch {
      // The pool is shut down, so the queued changes fail.
      while writer.value.dequeue(from: self) { writer.value.fail(.notRun(error)) }
    }
  }

  /// Processes some batches, then lets other work of the pool run.
  private func drain() {
    for _ in 0..<VolumeLimits.turnsMaximum {
      guard writer.value.dequeue(from: self) else { return }
      writer.value.process(for: self)
    }
    scheduleDrain()
  }
}

extension PendingChange {
  func fail(_ error: NeedleError) {
    waiter?.resume(returning: .failure(error))
    if case .exclusive(let work) = change { work(error) }
  }
}

/// Decides whether event loops may write to volumes themselves. A write to the page cache takes microseconds,
/// less than a handover to another thread and back. But the kernel blocks writers when a disk falls behind,
/// and an event loop must not block. So after a slow write, event loops stop writing for a while, which
/// doubles if the next write is slow again.
final class InlineWriteGuard: Sendable {
  /// A write that takes longer was blocked by the disk.
  static let durationMaximum = Duration.milliseconds(1)

  private struct State {
    var resumesAt = MonotonicInstant(nanoseconds: 0)
    var backoff = Backoff(.seconds(1), upTo: .seconds(64))
    var pause = Duration.zero
  }

  private let state = LockedValue(State())
  /// `State.resumesAt`, readable without the lock.
  private let resumesAt = Atomic<UInt64>(0)

  func allowsWrite(at now: MonotonicInstant) -> Bool {
    resumesAt.load(ordering: .relaxed) <= now.nanoseconds
  }

  /// Records the duration of a write on an event loop.
  func note(from start: MonotonicInstant, to end: MonotonicInstant) {
    if end.since(start) <= Self.durationMaximum { return }
    state.withLock { state in
      // The pause is short again after a period as long as the last one without a slow write.
      if start.since(state.resumesAt) >= state.pause { state.backoff.reset() }
      state.pause = state.backoff.next()
      state.resumesAt = end.advanced(by: state.pause)
      resumesAt.store(state.resumesAt.nanoseconds, ordering: .relaxed)
    }
  }
}

// MARK: Reading

extension NeedleVolume {
  /// Looks a needle up in the map, which blocks only if the map is on disk.
  ///
  /// - Parameter includingDeleted: also finds deleted needles that no vacuum has removed.
  public func locate(
    _ id: NeedleID, includingDeleted: Bool = false
  ) throws(NeedleError) -> NeedleLocation {
    let (row, content) = state.withLock { ($0.map.find(id), $0.content) }
    guard let content else { throw .stopped(self.id) }
    guard let row, row.offset != 0 else { throw .notFound(id) }
    if row.size >= 0 {
      return NeedleLocation(id: id, offset: row.offset, size: row.size, isDeleted: false, content: content)
    }
    // A size of -1 marks a deletion whose row does not refer to the deleted record.
    guard includingDeleted, row.size != IndexEntry.tombstoneSize else { throw .alreadyDeleted(id) }
    return NeedleLocation(id: id, offset: row.offset, size: -row.size, isDeleted: true, content: content)
  }

  /// Reads a needle, on the caller's thread if it is in the page cache.
  public func read(
    _ id: NeedleID, includingDeleted: Bool = false
  ) async throws(NeedleError) -> Needle {
    try await read(at: try locate(id, includingDeleted: includingDeleted))
  }

  /// The same for a needle that was located before.
  public func read(at location: NeedleLocation) async throws(NeedleError) -> Needle {
    if let needle = try readCached(location) { return needle }
    return try await onPool { [self] () throws(NeedleError) in try read(location) }
  }

  /// Reads a needle from the page cache; nil when that would block, or when the record is so long that
  /// copying it would delay the event loop.
  ///
  /// A location of size 0 gives a needle that has only its ID and its cookie.
  public func readCached(_ location: NeedleLocation) throws(NeedleError) -> Needle? {
    let bytes = location.recordBytes
    guard bytes <= VolumeLimits.cachedReadBytesMaximum, !location.content.isRemote else { return nil }
    guard let record = try readCached(location.content.data, at: location.offset, count: bytes) else {
      return nil
    }
    do {
      return try decode(record, location)
    } catch {
      if wrappedOffset(of: location, after: error) != nil { return nil }
      throw error
    }
  }

  /// Reads a needle. Blocks.
  public func read(_ location: NeedleLocation) throws(NeedleError) -> Needle {
    do {
      return try decode(readRecord(location, at: location.offset), location)
    } catch {
      guard let wrappedOffset = wrappedOffset(of: location, after: error) else { throw error }
      return try decode(readRecord(location, at: wrappedOffset), location)
    }
  }

  private func readRecord(_ location: NeedleLocation, at offset: Int) throws(NeedleError) -> ByteBuffer {
    try read(location.content.data, at: offset, count: location.recordBytes)
  }

  /// Exactly `count` bytes of the data file; nil when they are not in the page cache.
  func readCached(_ file: File, at offset: Int, count: Int) throws(NeedleError) -> ByteBuffer? {
    do {
      let bytes = try file.readCached(exactly: count, at: offset)
      if bytes != nil { recordDiskResult(nil) }
      return bytes
    } catch {
      recordDiskResult(error)
      throw .file(error)
    }
  }

  /// Exactly `count` bytes of the data file. Blocks.
  func read(_ file: File, at offset: Int, count: Int) throws(NeedleError) -> ByteBuffer {
    var bytes = ByteBuffer(capacity: count)
    do {
      try file.read(exactly: count, into: &bytes, at: offset)
      recordDiskResult(nil)
      return bytes
    } catch {
      recordDiskResult(error)
      throw .file(error)
    }
  }

  private func decode(_ record: ByteBuffer, _ location: NeedleLocation) throws(NeedleError) -> Needle {
    let needle = try Needle(
      record: record, version: location.content.superblock.version, expectedSize: location.size)
    if location.size == 0 {
      // After a power failure there may be zeros instead of a record, or a row without its size.
      guard needle.id == location.id else { throw .malformed("no record of needle \(location.id)") }
      return Needle(header: NeedleHeader(cookie: needle.cookie, id: location.id, size: 0))
    }
    try checkExpiry(of: needle)
    return needle
  }

  func checkExpiry(of needle: Needle) throws(NeedleError) {
    guard let end = needle.expiresAt else { return }
    if UInt64(max(0, parts.time.wall.nanoseconds)) >= end { throw .expired(needle.id) }
  }

  /// The actual offset of a record in a volume with four-byte offsets that grew past 32 GiB, where they
  /// wrapped around; nil when `error` has another cause.
  func wrappedOffset(of location: NeedleLocation, after error: NeedleError) -> Int? {
    guard parts.offsetWidth == .four, location.offset < OffsetWidth.four.volumeBytesMaximum,
      case .sizeMismatch = error
    else { return nil }
    let offset = location.offset + OffsetWidth.four.volumeBytesMaximum
    return offset < state.withLock({ $0.dataBytes }) ? offset : nil
  }

  /// Runs blocking work on the threads that read the volume's data.
  public func onPool<Output: Sendable>(
    _ work: @escaping @Sendable () throws(NeedleError) -> Output
  ) async throws(NeedleError) -> Output {
    let readers = state.withLock { $0.content?.readers } ?? parts.pool
    return try await readers.perform(whenFull: .wait, refusal: { NeedleError.notRun($0) }, work)
  }
}

/// The location of a needle's record. It remains valid when the volume is changed, vacuumed or closed,
/// because it keeps the data file open.
public struct NeedleLocation: Sendable {
  public let id: NeedleID
  /// Start of the record in bytes.
  public let offset: Int
  /// Length of the record's body; 0 for a needle without data.
  public let size: Int32
  public let isDeleted: Bool
  let content: VolumeFiles

  /// True when the data is on remote storage, where every read takes long.
  public var isRemote: Bool { content.isRemote }

  /// Length of the whole record.
  public var recordBytes: Int { content.superblock.version.recordBytes(size: size) }
}

// MARK: Records

extension NeedleVolume {
  /// The encoded record at `offset`, whose body has `size` bytes. Blocks.
  public func record(at offset: Int, size: Int32) throws(NeedleError) -> ByteBuffer {
    let content = try openContent()
    return try read(content.data, at: offset, count: content.superblock.version.recordBytes(size: size))
  }

  /// The record at `offset` without its data. A tombstone has a size of 0. Blocks.
  public func frame(at offset: Int, size: Int32) throws(NeedleError) -> Needle {
    let location = NeedleLocation(
      id: 0, offset: offset, size: max(size, 0), isDeleted: size < 0, content: try openContent())
    do {
      return try openFrame(location, at: offset).needle
    } catch {
      guard let wrappedOffset = wrappedOffset(of: location, after: error) else { throw error }
      return try openFrame(location, at: wrappedOffset).needle
    }
  }

  /// Up to `count` bytes of the data file, fewer at its end. Blocks.
  public func dataBytes(at offset: Int, count: Int) throws(NeedleError) -> ByteBuffer {
    let content = try openContent()
    let end = state.withLock { $0.dataBytes }
    return try read(content.data, at: offset, count: max(0, min(count, end - offset)))
  }

  /// The records between `offset`, by default the first, and the current end.
  public func records(from offset: Int? = nil) throws(NeedleError) -> NeedleRecordIterator {
    let content = try openContent()
    let end = state.withLock { $0.dataBytes }
    return NeedleRecordIterator(
      content: content,
      scan: DataFileIterator(
        content.data, version: content.superblock.version,
        from: offset ?? content.superblock.firstRecordOffset, to: end))
  }

  /// True when the record is the current one of its needle.
  public func isCurrent(_ record: ScannedRecord) -> Bool {
    state.withLock { state in
      guard let row = state.map.find(record.header.id) else { return false }
      return row.isLive && row.offset == record.offset
    }
  }

  /// Offset of the first record appended after `time`, in nanoseconds since 1970; nil without one. Blocks.
  ///
  /// This is a binary search: the index has records in the order of their append times.
  public func offset(after time: UInt64) throws(NeedleError) -> Int? {
    let content = try openContent()
    let rowBytes = parts.offsetWidth.rowBytes
    let count = state.withLock { $0.indexBytes } / rowBytes
    var low = 0
    var high = count
    var found: Int?
    while low < high {
      let middle = (low + high) / 2
      // Deletions on remote storage have no record. The next row that has one stands for them.
      guard let (index, row) = try row(from: middle, to: high, content) else {
        high = middle
        continue
      }
      if try frame(at: row.offset, size: row.size).appendedAt > time {
        found = row.offset
        high = middle
      } else {
        low = index + 1
      }
    }
    return found
  }

  private func row(
    from start: Int, to end: Int, _ content: VolumeFiles
  ) throws(NeedleError) -> (Int, IndexEntry)? {
    let width = parts.offsetWidth
    for index in start..<end {
      let bytes = try read(content.index, at: index * width.rowBytes, count: width.rowBytes)
      let row = bytes.withReadableBytes { IndexEntry($0, at: 0, width: width) }
      if row.offset != 0 { return (index, row) }
    }
    return nil
  }
}

/// Iterates over the records of a volume.
public struct NeedleRecordIterator: Sendable {
  private let content: VolumeFiles
  private var scan: DataFileIterator

  init(content: VolumeFiles, scan: DataFileIterator) {
    self.content = content
    self.scan = scan
  }

  /// Offset of the next record.
  public var offset: Int { scan.offset }

  /// The next record; nil at the end, and at bytes that are no record. Blocks.
  public mutating func next() throws(NeedleError) -> ScannedRecord? {
    try NeedleError.wrapFileErrors { () throws(FileError) in try scan.next() }
  }

  /// The complete needle of a record. Blocks.
  public func needle(of record: ScannedRecord) throws(NeedleError) -> Needle {
    let bytes = try self.bytes(of: record)
    return try Needle(record: bytes, version: content.superblock.version)
  }

  /// The encoded record. Blocks.
  public func bytes(of record: ScannedRecord) throws(NeedleError) -> ByteBuffer {
    let count = content.superblock.version.recordBytes(size: record.header.size)
    var bytes = ByteBuffer(capacity: count)
    try NeedleError.wrapFileErrors { () throws(FileError) in
      try content.data.read(exactly: count, into: &bytes, at: record.offset)
    }
    return bytes
  }
}

/// The offset and the header of a record.
public struct ScannedRecord: Hashable, Sendable {
  public let offset: Int
  public let header: NeedleHeader
}

/// Iterates over the records of a data file by their headers. Headers of short records are read together,
/// long records are skipped.
struct DataFileIterator {
  private let file: File
  private let version: NeedleVersion
  /// Offset of the next record.
  private(set) var offset: Int
  private let end: Int
  private var window = ByteBuffer()
  private var windowStart = 0

  /// Length of a read where records are short.
  private static let windowBytes = 64 << 10

  init(_ file: File, version: NeedleVersion, from offset: Int, to end: Int) {
    self.file = file
    self.version = version
    self.offset = offset
    self.end = end
  }

  /// The next complete record; nil at the end, and at bytes that are no record.
  mutating func next() throws(FileError) -> ScannedRecord? {
    guard let header = try header(), header.size >= 0 else { return nil }
    let length = version.recordBytes(size: header.size)
    guard length <= end - offset else { return nil }
    defer { offset += length }
    return ScannedRecord(offset: offset, header: header)
  }

  private mutating func header() throws(FileError) -> NeedleHeader? {
    let headerBytes = NeedleVersion.headerBytes
    if offset < windowStart || offset + headerBytes > windowStart + window.count {
      // After a long record the next is probably long as well, so its neighbours are not read.
      let isFar = offset > windowStart + window.count + Self.windowBytes
      window.clear()
      windowStart = offset
      let length = min(isFar ? headerBytes : Self.windowBytes, end - offset)
      guard length >= headerBytes, try file.read(into: &window, count: length, at: offset) >= headerBytes
      else {
        return nil
      }
    }
    return window.withReadableBytes {
      NeedleHeader(UnsafeRawBufferPointer(rebasing: $0[(offset - windowStart)...]))
    }
  }
}

// MARK: Compaction

/// Result of a vacuum.
public struct CompactionReport: Hashable, Sendable {
  /// Needles in the copy.
  public var copied = 0
  /// Length of the copy.
  public var copiedBytes = 0
  /// Needles that were left out because their TTL is over.
  public var expired = 0
  /// Needles that are corrupt, and were copied as they are.
  public var corrupt: [NeedleID] = []
}

/// State of the volume at the start of a vacuum.
struct CompactionCheckpoint {
  var indexBytes: Int
  var revision: UInt16
}

extension NeedleVolume {
  /// Share of the stored bytes that belongs to deleted or overwritten needles, 0 to 1.
  public var garbageRatio: Double { statistics.garbageRatio }

  /// Vacuums the volume: copies its live needles to new files in order of IDs, while the volume remains in
  /// use. `commitCompaction` then replaces the old files. Fails if the index does not account for the data.
  ///
  /// - Parameters:
  ///   - bytesPerSecondMaximum: rate limit; 0 for none.
  ///   - minimumFreeBytes: required free disk space, if more than the length of the volume.
  ///   - onProgress: receives the number of copied bytes. An error ends the vacuum and removes the copy.
  /// - Returns: nil when another vacuum is running.
  @discardableResult
  public func compact(
    bytesPerSecondMaximum: Int = 0, minimumFreeBytes: Int = 0,
    onProgress: @Sendable (Int) async throws(NeedleError) -> Void = { (_) async throws(NeedleError) in }
  ) async throws(NeedleError) -> CompactionReport? {
    // Nothing can be written to a remote object, and a local copy must remain identical to it.
    if state.withLock({ $0.readOnly.contains(.tiered) }) { throw .onRemoteStorage(id) }
    let begins = state.withLock { state in
      if case .running = state.compaction { return false }
      state.compaction = .running
      return true
    }
    guard begins else { return nil }
    await compactionMutex.lock()
    defer { compactionMutex.unlock() }
    do throws(NeedleError) {
      let copy = try await onPool { [self] () throws(NeedleError) in
        try CompactionWriter(self, minimumFreeBytes: minimumFreeBytes)
      }
      let throttle = Throttle(perSecond: bytesPerSecondMaximum, time: parts.time)
      while try await onPool({ () throws(NeedleError) in try copy.copyNextSlice() }) {
        try await onProgress(copy.doneBytes)
        if Task.isCancelled { throw .notRun(.cancelled) }
        do { try await throttle.wait(after: copy.doneBytes) } catch {
          throw .notRun(.cancelled)
        }
      }
      let report = try await onPool { () throws(NeedleError) in try copy.finish() }
      state.withLock { $0.compaction = .copied(copy.checkpoint) }
      return report
    } catch {
      state.withLock { $0.compaction = .none }
      let paths = paths
      let files = parts.files
      do {
        try await onPool { () throws(NeedleError) in
          try NeedleError.wrapFileErrors { () throws(FileError) in try paths.removeCompactedCopy(files) }
        }
      } catch {
        // The next start removes what is left; the error of the vacuum matters more.
      }
      throw error
    }
  }

  /// Replaces the volume's files by the copy, after applying the changes since the start of the vacuum.
  /// Writes wait meanwhile, reads do not.
  public func commitCompaction() async throws(NeedleError) {
    try await exclusively { [self] () throws(NeedleError) in
      guard case .copied(let checkpoint) = state.withLock({ $0.compaction }) else { throw .notCompacted(id) }
      let files = parts.files
      let hasCopy = try NeedleError.wrapFileErrors { () throws(FileError) in
        let hasData = try files.exists(paths.path(.compactedData))
        let hasIndex = try files.exists(paths.path(.compactedIndex))
        return hasData && hasIndex
      }
      guard hasCopy else { throw .notCompacted(id) }
      state.withLock { $0.compaction = .none }
      do throws(NeedleError) {
        try CompactionCatchUp(self, checkpoint).run()
        try NeedleError.wrapFileErrors { () throws(FileError) in try paths.writeCompactionMarker(files) }
      } catch {
        // The old files are still the volume. With a commit marker, the next start would replace them by an
        // incomplete copy. If the marker cannot be removed, nothing more may be written.
        do throws(NeedleError) {
          try waitingForDescriptors { () throws(NeedleError) in
            try NeedleError.wrapFileErrors { () throws(FileError) in try paths.rollBackCompaction(files) }
          }
        } catch {
          quarantine()
        }
        throw error
      }
      do throws(NeedleError) {
        try waitingForDescriptors { () throws(NeedleError) in
          try NeedleError.wrapFileErrors { () throws(FileError) in try paths.recoverCompaction(files) }
          try reload()
        }
      } catch {
        // Some files may be renamed already. Readers have the old ones open, and the next start completes the
        // commit.
        quarantine()
        throw error
      }
    }
  }

  /// Attempts of `waitingForDescriptors`, and the pause between them: 30 s in all.
  private static let attemptsMaximum = 600
  private static let attemptPause = Duration.milliseconds(50)

  /// Repeats a step of a commit while descriptors are lacking, because its failure would make the volume
  /// read-only until the next start. Blocks.
  private func waitingForDescriptors(_ step: () throws(NeedleError) -> Void) throws(NeedleError) {
    var attempts = 0
    while true {
      do {
        // The last attempt may have changed a name and failed to open the directory for its sync.
        for directory in [paths.directory, paths.indexDirectory] where attempts > 0 {
          try NeedleError.wrapFileErrors { () throws(FileError) in try parts.files.syncDirectory(directory) }
        }
        return try step()
      } catch {
        attempts += 1
        guard case .file(let cause) = error, cause.isOutOfDescriptors, attempts < Self.attemptsMaximum
        else { throw error }
        if !parts.time.isManual { ThreadSemaphore().wait(for: Self.attemptPause) }
      }
    }
  }

  /// Removes a copy that will not be committed.
  public func cleanUpCompaction() async throws(NeedleError) {
    if isCompacting { throw .compacting(id) }
    try await exclusively { [self] () throws(NeedleError) in
      let files = parts.files
      let hasMarker = try NeedleError.wrapFileErrors { () throws(FileError) in
        try files.exists(paths.path(.compactionCommit))
      }
      if hasMarker { throw .compactionCommitting(id) }
      try NeedleError.wrapFileErrors { () throws(FileError) in try paths.removeCompactedCopy(files) }
      state.withLock { $0.compaction = .none }
    }
  }

  /// Waits for a running vacuum, or a move to or from remote storage.
  func waitForCompaction() async {
    await compactionMutex.lock()
    compactionMutex.unlock()
  }

  /// Opens the volume's files again and replaces its state. Running reads finish with the old files. Needs
  /// exclusive access.
  ///
  /// - Parameter repairing: repairs data and index if they do not match.
  private func reload(repairing: Bool = false) throws(NeedleError) {
    var parts = parts
    if repairing { parts.repairsTails = true }
    let fresh = try NeedleVolume.open(paths, parts)
    fresh.state.withLock { fresh in
      state.withLock { state in
        // Marks and disk failures remain; the other reasons follow from the files.
        let kept = state.readOnly.intersection([.marked, .markedDeletable, .diskSpaceLow, .quarantined])
        swap(&state, &fresh)
        state.readOnly.formUnion(kept)
      }
    }
  }
}

extension VolumePaths {
  /// Removes the files of a vacuum.
  func removeCompactedCopy(_ files: any FileSystem) throws(FileError) {
    try files.removeIfExists(path(.compactedData))
    try files.removeIfExists(path(.compactedIndex))
  }

  /// Removes the commit marker, which may or may not be durable, and the files of the vacuum.
  func rollBackCompaction(_ files: any FileSystem) throws(FileError) {
    if try files.removeIfExists(path(.compactionCommit)) { try files.syncDirectory(directory) }
    try removeCompactedCopy(files)
  }

  /// Writes the commit marker durably. The copy must be durable before.
  func writeCompactionMarker(_ files: any FileSystem) throws(FileError) {
    try files.syncDirectory(directory)
    if indexDirectory != directory { try files.syncDirectory(indexDirectory) }
    let marker = try files.open(path(.compactionCommit), [.write, .create])
    try marker.sync()
    try marker.close()
    try files.syncDirectory(directory)
  }

  /// Completes a vacuum that was committed before a crash, or removes the files of one that was not.
  func recoverCompaction(_ files: any FileSystem) throws(FileError) {
    if try files.exists(path(.compactionCommit)) {
      try finishCompaction(files)
    } else {
      let data = try files.removeIfExists(path(.compactedData))
      let index = try files.removeIfExists(path(.compactedIndex))
      if data || index { try removeMapDatabases(files) }
    }
  }

  /// Replaces the volume's files by the vacuumed copy. The commit marker says that both files of the copy are
  /// complete. It is removed last, so an interrupted call can be repeated.
  func finishCompaction(_ files: any FileSystem) throws(FileError) {
    for (copy, original) in [(VolumeFile.compactedData, VolumeFile.data), (.compactedIndex, .index)] {
      if try files.exists(path(copy)) { try files.renameDurably(path(copy), to: path(original)) }
    }
    try removeMapDatabases(files)
    try files.removeIfExists(path(.sortedIndex))
    try files.removeDurably(path(.compactionCommit))
  }
}
