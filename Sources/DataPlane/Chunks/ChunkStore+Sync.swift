import Files
import Runtime

/// Concurrent calls of `ChunkStore.sync` in rounds, each of which syncs every disk with new chunks once.
final class SyncRounds: Sendable {
  typealias Caller = Waiter<ChunkError?>

  /// A round in progress.
  struct Round {
    var disks: Set<DiskNumber> = []
    /// The number of disks that may fail without a loss of content.
    var tolerance = Int.max
    var callers: [Caller] = []
    var failed: [DiskNumber: String] = [:]
    /// File systems that are still to be synced.
    var unfinished = 0
  }

  struct State {
    /// Chunks that were written since the last round began, and callers that wait for the next.
    var next = Round()
    var running: Round?
    /// Disks that failed in the last round. The error may have been that of a chunk which belongs to the next.
    var failedBefore: [DiskNumber: String] = [:]
    var failures = 0
    /// A descriptor of each disk's root and its device. It stays open, since it reports the errors since it was opened.
    var roots: [DiskNumber: (file: File, device: UInt64)] = [:]
  }

  let state = LockedValue(State())

  /// Records a written stripe.
  func add(_ disks: [DiskNumber?], dataChunks: Int) {
    var chunks: [DiskNumber: Int] = [:]
    for disk in disks { if let disk { chunks[disk, default: 0] += 1 } }
    // The number of disks that can be lost whichever they are.
    var (present, tolerance) = (chunks.values.reduce(0, +), 0)
    for count in chunks.values.sorted(by: >) {
      present -= count
      if present < dataChunks { break }
      tolerance += 1
    }
    state.withLock { state in
      state.next.disks.formUnion(chunks.keys)
      state.next.tolerance = min(state.next.tolerance, tolerance)
    }
  }

  /// Opens the root of a disk, unless it is open, and returns it.
  func open(_ disk: DiskNumber, _ path: FilePath, in files: any FileSystem) throws(FileError) -> File {
    if let root = state.withLock({ $0.roots[disk]?.file }) { return root }
    let root = try files.open(path, [.read, .directory])
    let device = try root.status().device
    return state.withLock { state in
      // Checks may run at the same time.
      if let first = state.roots[disk]?.file { return first }
      state.roots[disk] = (root, device)
      return root
    }
  }

  /// Closes the root of a disk that is offline, so that it can be unmounted.
  func close(_ disk: DiskNumber) { _ = state.withLock { $0.roots.removeValue(forKey: disk) } }
}

extension ChunkStore {
  /// The number of syncs after which content may be lost. Only their callers got an error.
  public var syncFailures: Int { syncs.state.withLock { $0.failures } }

  /// Has the next `sync` include the disks of a stripe that an earlier process wrote.
  public func includeInNextSync(_ stripe: StoredStripe) {
    let online = disks.filter { $0.state != .offline }.map(\.number)
    syncs.add(stripe.disks.filter { $0.map(online.contains) ?? false }, dataChunks: stripe.dataChunks)
  }

  /// Returns when everything that was written before is on stable storage. Concurrent calls share the work.
  ///
  /// A disk that fails is suspect, and its new chunks may be lost. That is an error only if content would be lost.
  public func sync() async throws(ChunkError) {
    let failure: ChunkError? = await suspend { (caller: SyncRounds.Caller) in
      let (isDurable, begins) = syncs.state.withLock { state in
        if state.next.disks.isEmpty {
          // A running round includes all that was written before.
          state.running?.callers.append(caller)
          return (state.running == nil, false)
        }
        state.next.callers.append(caller)
        return (false, state.running == nil)
      }
      if isDurable { caller.resume(returning: nil) }
      if begins { beginSync() }
    }
    if let failure { throw failure }
  }

  /// Begins a round, unless another call did.
  private func beginSync() {
    // Disks in one file system need one call.
    let targets: [UInt64: (file: File, disks: [DiskNumber])]? = syncs.state.withLock { state in
      guard state.running == nil, !state.next.callers.isEmpty else { return nil }
      var targets: [UInt64: (file: File, disks: [DiskNumber])] = [:]
      var round = state.next
      state.next = SyncRounds.Round()
      for disk in round.disks {
        if let root = state.roots[disk] {
          targets[root.device, default: (root.file, [])].disks.append(disk)
        } else {
          round.failed[disk] = "offline"
        }
      }
      round.unfinished = targets.count + 1
      state.running = round
      return targets
    }
    guard let targets else { return }
    for target in targets.values {
      do {
        try pool.start { [self] in
          var failure: FileError?
          do throws(FileError) { try target.file.syncFileSystem() } catch { failure = error }
          if let failure { for disk in target.disks { recordFailure(of: disk, failure) } }
          finishSync(target.disks, failure.map { "\($0)" })
        }
      } catch {
        finishSync(target.disks, "shutting down")
      }
    }
    // The round's own part, so that it also ends without any file system.
    finishSync([], nil)
  }

  /// Ends a part of the round. The last one resumes the callers and begins the next round.
  private func finishSync(_ disks: [DiskNumber], _ failure: String?) {
    let finished: (round: SyncRounds.Round, failed: [DiskNumber: String])? = syncs.state.withLock { state in
      if let failure { for disk in disks { state.running?.failed[disk] = failure } }
      state.running?.unfinished -= 1
      guard let round = state.running, round.unfinished == 0 else { return nil }
      let failed = round.failed.merging(
        state.failedBefore.filter { round.disks.contains($0.key) }, uniquingKeysWith: { first, _ in first })
      state.failedBefore = round.failed
      state.running = nil
      if failed.count > round.tolerance { state.failures += 1 }
      return (round, failed)
    }
    guard let (round, failed) = finished else { return }
    let error: ChunkError? =
      failed.count > round.tolerance
      ? .notDurable(disks: failed.keys.sorted(), reason: failed.values.sorted().first ?? "") : nil
    for caller in round.callers { caller.resume(returning: error) }
    beginSync()
  }
}
