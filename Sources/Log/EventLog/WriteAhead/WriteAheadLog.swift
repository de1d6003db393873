import Core
import Disk
import Observability
import Runtime

/// Makes the writes of a round to many segments durable with one sync, as the journal of BookKeeper does. The
/// segments get all bytes at once, so readers never use the write-ahead files. A *checkpoint* later syncs the
/// segments, and removes the write-ahead files. All calls block.
///
/// 1. A durable byte is synced in its segment, or in a write-ahead file.
/// 2. An entry is removed only after a sync of its segment. If any sync of that segment has failed, the entry is written again first.
/// 3. An active segment is recovered, truncated or replaced only after `release`, so no replay brings back bytes that were removed.
///    Entries of sealed segments are never replayed.
/// 4. The topic list has no entries, so a log opens even if a full disk prevents the replay.
/// 5. A replay changes no intact batch, even if a removed file has come back. `WriteAheadStart` exposes such a file. If the start is
///    outdated too, the newer files are replayed first, and the entries that contradict a segment are left out.
///
/// The write-ahead log is only ever a shortcut: when it fails or is full, the writer syncs each segment.
final class WriteAheadLog: Sendable {
  /// The segments with entries in a file. A segment has no `SegmentSyncs` if another process has written the entries.
  private typealias Segments = [SegmentID: SegmentSyncs?]

  private struct State {
    var files: [WriteAheadFile: Segments] = [:]
    /// The errors of the last checkpoint that `release` has not thrown yet.
    var failures: [PartitionID: FileError] = [:]
    /// True from a failed write until the next checkpoint.
    var isSuspended = false
    var nextNumber: UInt64 = 0
  }

  /// The number of partitions from which a round uses the write-ahead log. A round with fewer partitions
  /// syncs their segments, and so needs no checkpoint.
  static let partitionsMinimum = 3
  /// The file size that starts a checkpoint. A file also takes at most a sixteenth of the free space.
  private static let fileBytesMaximum = 256 << 20
  private static let filesMaximum = 4

  private let path: FilePath
  private let files: any FileSystem
  private let logger: Logger
  /// The scheduler of checkpoints; nil in a tool, which appends nothing.
  private let scheduler: MaintenanceScheduler?
  /// The following three locks are taken in this order. Only the last lock is never held during I/O.
  private let checkpointing: LockedValue<WriteAheadStart>
  private let current = LockedValue<(writer: WriteAheadWriter, bytesMaximum: Int)?>(nil)
  private let state = LockedValue(State())

  /// Replays the files that an earlier process has left. The caller holds the lock of the log, and has dealt with damaged files.
  init(
    in path: FilePath, files: any FileSystem, scheduler: MaintenanceScheduler? = nil,
    logger: Logger = .disabled
  ) throws(LogError) {
    self.path = path
    self.files = files
    self.scheduler = scheduler
    self.logger = logger
    let start = WriteAheadStart(in: path, files)
    checkpointing = LockedValue(start)
    try LogError.wrapFileErrors { () throws(FileError) in
      let all = try WriteAheadFile.all(in: path, files)
      state.withLock { $0.nextNumber = start.firstNumber(after: all) }
      for file in all {
        let reader = start.isObsolete(file) ? nil : try file.read(from: files)
        let segments = reader?.segments.map { ($0, SegmentSyncs?.none) }
        state.withLock { $0.files[file] = Segments(uniqueKeysWithValues: segments ?? []) }
      }
    }
    checkpoint()
    scheduler?.onTick { [weak self] in self?.checkpoint() }
  }

  /// Stops the scheduler and makes a final checkpoint. Call this after the last round.
  func close() {
    scheduler?.stop()
    checkpoint()
  }

  // MARK: Rounds

  /// True if the current file has entries of the segment, so that a checkpoint will sync the segment anyway.
  func hasEntries(of segment: SegmentID) -> Bool {
    current.withLock { current in
      current.map { current in state.withLock { $0.files[current.writer.name]?[segment] != nil } } ?? false
    }
  }

  /// Makes the unsynced bytes of some segments durable. Returns false if the caller has to sync the segments instead.
  func append(_ round: [(entry: WriteAheadEntry, segment: SegmentWriter)]) -> Bool {
    current.withLock { current in
      do throws(FileError) {
        if current == nil { current = try beginFile() }
        guard case (var writer, let bytesMaximum)? = current.take() else { return false }
        state.withLock { state in
          for (entry, segment) in round { state.files[writer.name]?[entry.segment] = segment.syncs }
        }
        for (entry, segment) in round { try writer.add(entry, appendContent: segment.readUnsynced) }
        try writer.sync()
        if writer.syncedBytes < bytesMaximum {
          current = (writer, bytesMaximum)
        } else {
          scheduler?.submit { [self, full = writer.name] in checkpoint { $0 == full } }
        }
        return true
      } catch {
        logger.warning("write-ahead log failed, syncing each segment", ["cause": .error(error)])
        state.withLock { $0.isSuspended = true }
        return false
      }
    }
  }

  private func beginFile() throws(FileError) -> (writer: WriteAheadWriter, bytesMaximum: Int)? {
    guard state.withLock({ !$0.isSuspended && $0.files.count < Self.filesMaximum }) else { return nil }
    let share = Int(clamping: try files.space(at: path).availableBytes / 16)
    if share < WriteAheadEntry.bytesMaximum { return nil }
    return (try WriteAheadWriter(creating: addFile(for: [:]), files), min(share, Self.fileBytesMaximum))
  }

  /// Adds the next file to `state`. This precedes the creation of the file, so that a checkpoint removes whatever a
  /// failure leaves.
  private func addFile(for segments: Segments) -> WriteAheadFile {
    state.withLock { state in
      let file = WriteAheadFile(log: path, id: state.nextNumber)
      state.nextNumber += 1
      state.files[file] = segments
      return file
    }
  }

  // MARK: Checkpoints

  /// Makes a checkpoint if necessary, so that the segments of a partition no longer depend on write-ahead
  /// entries.
  func release(_ partition: PartitionID) throws(FileError) {
    // Reusing the last checkpoint's error lets a thousand partitions that have failed together share one
    // further attempt.
    if let failure = state.withLock({ $0.failures.removeValue(forKey: partition) }) { throw failure }
    let all = state.withLock { $0.files.values }
    guard all.contains(where: { $0.keys.contains { $0.partition == partition } }),
      let failure = checkpoint()[partition]
    else { return }
    state.withLock { $0.failures[partition] = nil }
    throw failure
  }

  /// Syncs the segments of the chosen files, and removes these files.
  ///
  /// - Parameter topics: the IDs of all topics, if the entries of deleted topics are to be given up.
  /// - Returns: the errors of the partitions whose entries are left.
  @discardableResult
  func checkpoint(keeping topics: Set<UUID>? = nil, of isChosen: (WriteAheadFile) -> Bool = { _ in true })
    -> [PartitionID: FileError]
  {
    checkpointing.withLock { start in
      let chosen = current.withLock { current in
        if let name = current?.writer.name, isChosen(name) { current = nil }
        return state.withLock { $0.files.filter { isChosen($0.key) } }
      }
      var failures: [PartitionID: FileError] = [:]
      for file in chosen.keys.filter(start.isObsolete) + start.live(among: chosen.keys) {
        let segments = chosen[file] ?? [:]
        do throws(FileError) {
          let rest = sync(segments.filter { topics?.contains($0.key.topicID) != false })
          if !rest.isEmpty, try !replay(rest, of: file, &failures) { continue }
          try advance(&start, past: file)
          try remove(file)
        } catch {
          for segment in segments.keys { failures[segment.partition] = error }
        }
      }
      if let failure = failures.values.first {
        logger.error(
          "checkpoint of the log failed", ["partitions": .int(failures.count), "cause": .error(failure)])
      }
      state.withLock {
        $0.failures = failures
        $0.isSuspended = false
      }
      return failures
    }
  }

  /// Syncs segments, and returns the segments whose entries have to be replayed instead.
  private func sync(_ segments: Segments) -> Segments {
    func open(_ segment: SegmentID) throws(FileError) -> File? {
      let directory = TopicDirectories(path: path, files: files).directory(of: segment.partition)
      // Retention or the deletion of its topic may have removed the segment.
      return try FileError.nilIfNotFound { () throws(FileError) in
        try files.open(directory.log(segment.base), .read)
      }
    }
    // Starting write-back for all segments first lets the disk take all writes at once. The syncs below meet
    // any error again, and the replay reports the error.
    for case (let segment, _?) in segments { try? open(segment)?.startWriteBack(at: 0, length: 0) }
    return segments.filter { segment, syncs in
      guard let syncs else { return true }
      return (try? open(segment).map { try syncs.perform($0.syncData) } ?? ()) == nil
    }
  }

  /// Replays the entries of segments, and returns true if the file is no longer needed. Entries that cannot
  /// be replayed move to a new file, where they hold up no other partition.
  private func replay(
    _ segments: Segments, of file: WriteAheadFile, _ failures: inout [PartitionID: FileError]
  )
    throws(FileError) -> Bool
  {
    guard let reader = try file.read(from: files) else { return true }
    let kept = segments.filter { segment, _ in
      do throws(FileError) {
        return try !reader.replay(segment)
      } catch {
        failures[segment.partition] = error
        return true
      }
    }.mapValues { _ in SegmentSyncs?.none }
    state.withLock { $0.files[file]?.merge(kept) { $1 } }
    if !reader.segments.contains(where: { kept[$0] != nil }) { return true }
    if reader.segments.allSatisfy({ kept[$0] != nil }) { return false }
    let successor = addFile(for: kept)
    do throws(FileError) {
      var writer = try WriteAheadWriter(creating: successor, files)
      for segment in kept.keys { try reader.copy(segment, to: &writer) }
      try writer.sync()
      return true
    } catch {
      try remove(successor)
      throw error
    }
  }

  private func advance(_ start: inout WriteAheadStart, past file: WriteAheadFile) throws(FileError) {
    let (kept, next) = state.withLock { ($0.files.keys.filter { $0 != file }, $0.nextNumber) }
    do throws(FileError) {
      try start.advance(keeping: kept, next: next, files)
    } catch {
      // A full disk must not prevent the removal, which frees space. The next checkpoint raises the start.
      guard error.isOutOfSpace else { throw error }
      logger.warning("storing the start of the write-ahead log failed", ["cause": .error(error)])
    }
  }

  private func remove(_ file: WriteAheadFile) throws(FileError) {
    try file.remove(from: files)
    state.withLock { $0.files[file] = nil }
  }
}
