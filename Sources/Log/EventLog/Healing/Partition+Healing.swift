import Core
import Disk
import Observability
import Runtime

/// A step of healing, for the partition's writer thread.
enum HealingStep: Sendable {
  /// Seals the active segment as soon as its records are committed.
  case seal
  /// Refuses appends, so that the active segment can be replaced.
  case stop(Corruption)
  /// Recovers a stopped partition from its files. Records that are missing before the offset count as damage.
  case reopen(committed: Int64)
}

extension EventLog {
  /// Heals all partitions that need it, as far as the other copies allow.
  ///
  /// - Parameters:
  ///   - isUrgent: true to try again even if the last attempt has only just failed.
  ///   - backup: takes the place of the configured backup.
  public func heal(isUrgent: Bool = false, from backup: (any BackupCopy)? = nil) async {
    for partition in partitions where partition.defect != nil {
      if isUrgent { partition.nextHealing.withLock { $0 = shared.time.monotonic } }
      await partition.heal(from: backup)
    }
  }
}

/// A partition heals from the other nodes and from the backup, whether recovery, a reader or the scrubber has found the damage.
///
/// A sealed segment is replaced while the partition stays in use. Records that no copy has are given up only
/// if the leader lacks them too, and even then their files are kept.
extension Partition {
  private static let sealTimeout = Duration.seconds(5)

  /// Another node may return at any moment, while a backup rarely gains the records that it has lacked.
  private var retryDelayMinimum: Duration { table.isReplicated ? .milliseconds(200) : .seconds(10) }

  fileprivate var defect: LogError? { status.error ?? damage }

  /// Tries to heal the partition, and returns the defect that remains; nil if the partition is healthy.
  @discardableResult
  public func heal(from other: (any BackupCopy)? = nil) async -> LogError? {
    let delegate = shared.replica?.delegate.withLock { $0 }
    let backup = other ?? shared.backup
    guard table.isReplicated ? delegate != nil : backup != nil else { return defect }
    let began = shared.time.monotonic
    do throws(LogError) {
      try await withoutMaintenance { () throws(LogError) in
        guard began >= nextHealing.withLock({ $0 }) else { return }
        let start = shared.time.monotonic
        defer {
          // Attempts are spaced out because each reads whole segments, and every reader that meets the damage
          // requests an attempt.
          let now = shared.time.monotonic
          let delay = max(retryDelayMinimum, now.since(start) * 2)
          if defect != nil { nextHealing.withLock { $0 = now.advanced(by: delay) } }
        }
        try await healAll(delegate, backup)
      }
    } catch .cancelled, .closed {
      return defect
    } catch {
      shared.logger.warning(
        "healing a partition failed", ["partition": .describing(id), "cause": .error(error)])
    }
    return defect
  }

  private func healAll(_ delegate: (any ReplicationDelegate)?, _ backup: (any BackupCopy)?)
    async throws(LogError)
  {
    if defect == nil || defect == .closed { return }
    try await onPool { [directory] () throws(FileError) in
      try directory.files.createDirectories(directory.path)
    }
    if case .stopped = status {
      // A leader steps down instead, because its followers may have records that reopening removes.
      if leaderEpoch != nil { return }
      try await perform(.reopen(committed: 0))
    } else if case .malformedFile = openingFailure, let delegate {
      return try await replaceIfLeaderHasIt(delegate)
    }
    var tried: Set<Int64> = []
    while let (base, damage) = segmentsToHeal.first(where: { !tried.contains($0.base) }) {
      tried.insert(base)
      let sources = (delegate?.sources(of: self) ?? []) + (backup.map { [source(from: $0)] } ?? [])
      try await heal(segment: base, damage, from: sources)
    }
  }

  private var segmentsToHeal: [(base: Int64, damage: Corruption)] {
    var errors = [status.error]
    let findings = scrubFindings.withLock { $0 }
    for segment in status == .open ? table.segments : [] where !segment.isSwap {
      errors.append(
        findings[segment.base].map { .damaged(Corruption($0, inSegment: segment.base, of: directory)) })
    }
    return errors.compactMap { error in
      guard case .damaged(let damage) = error, let name = SegmentFileName.parse(damage.segment.name),
        name.kind == .log
      else { return nil }
      return (name.base, damage)
    }
  }

  private func heal(segment base: Int64, _ damage: Corruption, from sources: [CopySource])
    async throws(LogError)
  {
    if status == .open, try await !seal(base) { try await perform(.stop(damage)) }
    // Without a configured backup, a reader that finds damage refuses appends and leaves the writer running.
    if !table.heals, status != .open { try await perform(.stop(damage)) }
    let rebuild = try await onPool { [self] () throws(FileError) in
      try shared.writeAhead.release(id)
      return try SegmentRebuild(segment: base, of: self, from: sources)
    }
    if let missing = try await rebuild.run() {
      guard rebuild.isRefusedByLeader, missing.lowerBound >= progress.highWatermark else {
        try await onPool { [directory] () throws(FileError) in
          try directory.files.remove(directory.cleaned(base))
        }
        if !rebuild.isRefusedByLeader { return report(damage, inSegment: base, missing: missing) }
        return try await startOver(because: damage.description)
      }
      // The leader has not committed the rest, so the segment ends here.
      try await setAside(rebuild.own, from: missing.lowerBound)
    }
    try await rebuild.install()
    shared.readers.removeAll(of: table)
    scrubFindings.withLock { $0[base] = nil }
    shared.logger.info(
      "segment healed",
      ["partition": .describing(id), "base": .int(Int(base)), "fetched_bytes": .int(rebuild.fetchedBytes)])
    if case .readOnly(.damaged) = status { try await perform(.reopen(committed: 0)) }
  }

  /// Seals a segment. Returns false if the segment stays active because some of its records are not
  /// committed.
  private func seal(_ base: Int64) async throws(LogError) -> Bool {
    var isSealed: Bool { table.segment(after: base) != nil }
    if !isSealed { try await perform(.seal) }
    // A leader holds back new records until the segment is sealed, so waiting helps. A follower cannot hold
    // them back.
    let deadline = shared.time.monotonic.advanced(by: Self.sealTimeout)
    while !isSealed && leaderEpoch != nil && status == .open && shared.time.monotonic < deadline {
      do { try await shared.time.sleep(for: .milliseconds(5)) } catch { throw .cancelled }
    }
    if let error = status.error { throw error }
    return isSealed
  }

  private func report(_ found: Corruption, inSegment base: Int64, missing: Range<Int64>) {
    if found.missing == missing { return }
    var damage = found
    damage.isReplicated = table.isReplicated
    damage.missing = missing
    scrubFindings.withLock { $0[base] = .damaged(damage) }
    queue.withLock { if case .refusing(.damaged) = $0.status { $0.status = .refusing(.damaged(damage)) } }
    shared.logger.error(
      "no intact copy found", ["partition": .describing(id), "damage": .describing(damage)])
  }

  private func setAside(_ batches: IntactBatches, from offset: Int64) async throws(LogError) {
    let runs = batches.runs.filter { $0.offsets.upperBound > offset }
    guard let file = batches.file, let first = runs.first, let last = runs.last else { return }
    let path = try await onPool { [directory] () throws(FileError) in
      try directory.setAside(first.positions.lowerBound..<last.positions.upperBound, of: file)
    }
    shared.logger.warning(
      "batches that the leader lacks set aside", ["partition": .describing(id), "path": .string(path.string)])
  }

  // MARK: Copying the whole partition again

  private func replaceIfLeaderHasIt(_ delegate: any ReplicationDelegate) async throws(LogError) {
    for source in delegate.sources(of: self) {
      // A node that does not respond is skipped, and is tried again in the next attempt.
      guard let failure = openingFailure, (try? await source(0..<0))?.isAuthoritative == true else {
        continue
      }
      return try await startOver(because: failure.description)
    }
  }

  /// Makes the next start empty the partition, and restarts the node, because its tables are then ahead of
  /// its log. The segments are kept in the directory `aside`.
  public func startOver(because reason: String) async throws(LogError) {
    shared.replica?.doubt()
    let kept = try await onPool { [directory] () throws(FileError) in
      let kept = try directory.files.unusedPath(directory.aside / "segments")
      try directory.files.createDirectories(kept)
      for entry in try directory.files.list(directory.path)
      where SegmentFileName.parse(entry.name)?.kind == .log {
        try directory.files.link(directory.path / entry.name, to: kept / entry.name)
      }
      try directory.files.syncDirectory(kept)
      return kept
    }
    queue.withLock { $0.refuse(with: .closed) }.fail(with: .closed)
    try await onPool { [directory] () throws(FileError) in try PartitionReset.empty.store(in: directory) }
    shared.replica?.delegate.withLock { $0 }?.restart(
      because: "\(id) is copied again, and its segments are kept in \(kept): \(reason)")
  }

  // MARK: For a leader

  /// Stops the partition if it has damage of which no intact copy was found.
  public func stopIfBeyondHealing() async throws(LogError) {
    try await withoutMaintenance { () throws(LogError) in
      guard status == .open, let found = segmentsToHeal.first(where: { $0.damage.missing != nil }) else {
        return
      }
      try await perform(.stop(found.damage))
    }
  }

  /// Records that the partition has lost committed records up to an offset, which stops it until it has healed.
  public func noteLoss(before end: Int64) async throws(LogError) {
    let damage = Corruption(
      partition: id, segment: directory.log(segmentStart(of: nextOffset).value), position: 0,
      expected: "records up to offset \(end)", found: "the end of the file")
    try await withoutMaintenance { () throws(LogError) in
      try await perform(.stop(damage))
      try await perform(.reopen(committed: end))
    }
  }

  // MARK: Other threads

  func onPool<Output: Sendable>(_ work: @escaping @Sendable () throws(FileError) -> Output)
    async throws(LogError) -> Output
  {
    try await shared.pool.perform { () throws(LogError) in try LogError.wrapFileErrors(work) }
  }

  private func perform(_ step: HealingStep) async throws(LogError) {
    let isDone = await suspend { (waiter: Waiter<Bool>) in
      let isQueued = queue.withLock { queue in
        if !queue.isClosing { queue.updateWriterRequests { $0.healing = (step, waiter) } }
        return !queue.isClosing
      }
      if isQueued { wakeWriter() } else { waiter.resume(returning: false) }
    }
    if !isDone { throw .closed }
  }
}

extension Corruption {
  /// Describes a reader's error as damage in a segment.
  init(_ error: LogError, inSegment base: Int64, of directory: SegmentDirectory) {
    if case .damaged(let damage) = error {
      self = damage
    } else {
      self.init(
        partition: directory.partition, segment: directory.log(base), position: 0,
        expected: "a file that can be read", found: error.description)
    }
  }
}
