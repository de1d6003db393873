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
      var (count, isSame) = (0, true)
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
