import Core
import Disk
import Runtime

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
      let (paths, files) = (paths, parts.files)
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
  func reload(repairing: Bool = false) throws(NeedleError) {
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
