import Disk
import Runtime

/// Concurrent calls of `ChunkStore.sync` in rounds, each of which syncs every disk with new chunks once.
final class SyncRounds: Sendable {
  /// The disks on which the content of a new stripe depends.
  struct Dependency: Hashable {
    /// One for each chunk.
    var disks: [DiskNumber]
    /// The number of these chunks that may be lost without a loss of content.
    var spareChunks: Int
    /// The `epoch` in which the write began.
    var epoch: Int
  }

  /// The chunks that one round makes durable.
  struct Round {
    var disks: Set<DiskNumber> = []
    var dependencies: Set<Dependency> = []
    /// Disks for which a caller waits although no stripe depends on them.
    var requested: Set<DiskNumber> = []
    var stripes: [StoredStripe] = []
    /// Set when the round has ended. Its callers share it.
    let outcome = LockedValue<Outcome?>(nil)
  }

  struct Outcome {
    /// The disks that failed or stalled, with the reason.
    var unsynced: [DiskNumber: String]
    var isDurable: Bool
  }

  struct State {
    /// Chunks that were written since the last round began.
    var next = Round()
    var running: LockedValue<Outcome?>?
    var epoch = 0
    /// For each disk the last event that may have cost it its unsynced chunks, and the epoch that this has ended.
    var losses: [DiskNumber: (epoch: Int, reason: String)] = [:]
    var failures = 0
    /// Stalled disks that a round went around. Each round tries them again.
    var skipped: Set<DiskNumber> = []
    var doubtfulStripes: [StoredStripe] = []
    /// The number of these, from the oldest on, that `takeUnsyncedStripes` has seen.
    var takenStripes = 0
    /// Disks that have had a loss, or have stalled in a round, until `takeSyncFailure`.
    var unsyncedDisks: Set<DiskNumber> = []
  }

  /// The most stripes that are remembered for a repair. The scrubber finds the damage of further ones.
  static let stripesMaximum = 100_000

  let state = LockedValue(State())
  /// Held by the caller that runs a round.
  let mutex = AsyncMutex()

  /// Rises whenever a disk may have lost unsynced chunks. A writer notes it before its first chunk.
  var epoch: Int { state.withLock { $0.epoch } }

  /// Records that no later sync of a disk covers the writes that have begun so far. The kernel reports a failed sync only once,
  /// and a file system that was mounted again knows nothing of what it has lost. Reading the chunks would prove nothing either,
  /// since they may come from the page cache.
  func recordLoss(on disk: DiskNumber, reason: String) {
    state.withLock { state in
      state.unsyncedDisks.insert(disk)
      state.losses[disk] = (state.epoch, reason)
      state.epoch += 1
    }
  }

  /// Returns the disks that may have lost writes which began in an epoch, with the reasons.
  func losses(since epoch: Int) -> [DiskNumber: String] {
    state.withLock { $0.losses.compactMapValues { $0.epoch >= epoch ? $0.reason : nil } }
  }

  /// True if a disk has chunks for the next round.
  func isPending(_ disk: DiskNumber) -> Bool { state.withLock { $0.next.disks.contains(disk) } }

  /// Records a stripe with new content, whose write began in an epoch.
  func add(_ stripe: StoredStripe, since epoch: Int) {
    let disks = stripe.disks.compactMap(\.self).sorted()
    add(stripe, Dependency(disks: disks, spareChunks: max(0, disks.count - stripe.dataChunks), epoch: epoch))
  }

  /// Returns the outcome of the round that the stripe is in.
  @discardableResult
  func add(_ stripe: StoredStripe, _ dependency: Dependency) -> LockedValue<Outcome?> {
    state.withLock { state in
      state.next.disks.formUnion(dependency.disks)
      state.next.dependencies.insert(dependency)
      if state.next.stripes.count < Self.stripesMaximum { state.next.stripes.append(stripe) }
      return state.next.outcome
    }
  }
}

extension ChunkStore {
  /// The number of syncs after which content may be lost. Only their callers got an error.
  public var syncFailures: Int { syncs.state.withLock { $0.failures } }

  /// True while a stalled disk has chunks that a `sync` has left out. Their content is durable on the other disks.
  public var hasUnsyncedChunks: Bool { syncs.state.withLock { !$0.skipped.isEmpty } }

  /// Returns the `doubtfulStripes` with a chunk on a disk that is still stalled, each once. They lack redundancy until they are
  /// repaired.
  public func takeUnsyncedStripes() -> [StoredStripe] {
    syncs.state.withLock { state in
      defer { state.takenStripes = state.doubtfulStripes.count }
      return state.doubtfulStripes.dropFirst(state.takenStripes).filter { $0.hasChunk(on: state.skipped) }
    }
  }

  /// The stripes that a `sync` has made durable without one of their disks, which had failed, stalled or been mounted again.
  /// The oldest come first.
  public var doubtfulStripes: [StoredStripe] { syncs.state.withLock { $0.doubtfulStripes } }

  /// Forgets the oldest of the `doubtfulStripes`, after the caller has checked them.
  public func dismissDoubts(first count: Int) {
    syncs.state.withLock { state in
      state.doubtfulStripes.removeFirst(count)
      state.takenStripes = max(0, state.takenStripes - count)
    }
  }

  /// Has the next `sync` include the disks of a stripe that an earlier process wrote.
  public func includeInNextSync(_ stripe: StoredStripe) {
    let online = disks.filter { $0.state != .offline }.map(\.number)
    var present = stripe
    present.disks = stripe.disks.map { $0.flatMap { online.contains($0) ? $0 : nil } }
    syncs.add(present, since: syncs.epoch)
  }

  /// Has the next `sync` include a disk, without failing if that disk does.
  public func includeInNextSync(disk: DiskNumber) {
    _ = syncs.state.withLock { $0.next.requested.insert(disk) }
  }

  /// Returns whether a `sync` has left out a disk since the last call.
  public func takeSyncFailure(of disk: DiskNumber) -> Bool {
    syncs.state.withLock { $0.unsyncedDisks.remove(disk) != nil }
  }

  /// Returns when everything that was written before is on stable storage. Concurrent calls share the work.
  ///
  /// A disk that fails is suspect, and its new chunks may be lost. That is an error only if content would be lost. A disk that
  /// stalls is left out likewise, but if the content depends on it, this waits.
  public func sync() async throws(ChunkError) {
    let round = syncs.state.withLock { state in
      // A running round includes all that was written before.
      state.next.disks.isEmpty && state.next.requested.isEmpty
        ? state.running ?? (state.skipped.isEmpty ? nil : state.next.outcome) : state.next.outcome
    }
    guard let round, case let outcome = await finish(round), !outcome.isDurable else { return }
    throw ChunkError(unsynced: outcome.unsynced)
  }

  /// Makes chunks durable that a repair, a move or a new encoding has written since an epoch, and throws if one of their disks
  /// fails or stalls. That is not one of the `syncFailures`, since the content is still in the chunks that they were made from.
  func sync(rewritten chunks: [Int], of stripe: StoredStripe, since epoch: Int) async throws(ChunkError) {
    if isInCluster { return }
    let disks = chunks.compactMap { stripe.disks[$0] }.sorted()
    let outcome = await finish(
      syncs.add(stripe, SyncRounds.Dependency(disks: disks, spareChunks: disks.count, epoch: epoch)))
    // The chunks that they were made from may be among those that this round has lost.
    guard outcome.isDurable else { throw ChunkError(unsynced: outcome.unsynced) }
    let unsynced = outcome.unsynced.merging(syncs.losses(since: epoch)) { failure, _ in failure }
      .filter { disks.contains($0.key) }
    guard unsynced.isEmpty else { throw ChunkError(unsynced: unsynced) }
  }

  /// Returns the outcome of a round, and runs it unless another caller has.
  private func finish(_ pending: LockedValue<SyncRounds.Outcome?>) async -> SyncRounds.Outcome {
    await syncs.mutex.lock()
    defer { syncs.mutex.unlock() }
    if let outcome = pending.withLock({ $0 }) { return outcome }
    let (round, skipped) = syncs.state.withLock { state in
      defer { (state.running, state.next) = (pending, SyncRounds.Round()) }
      return (state.next, state.skipped)
    }
    var (failed, stalled) = ([DiskNumber: String](), round.disks.union(round.requested).union(skipped))
    func isDurable(without disks: Set<DiskNumber>) -> Bool {
      let losses = syncs.state.withLock { $0.losses }
      return round.dependencies.allSatisfy { stripe in
        let lost = stripe.disks.count { disks.contains($0) || losses[$0]?.epoch ?? -1 >= stripe.epoch }
        return lost <= stripe.spareChunks
      }
    }
    var patience = Patience.untilStalled
    repeat {
      // Waiting is the only choice for a disk that cannot be spared.
      let calls = stalled.sorted().map {
        (disk: $0, patience: isDurable(without: [$0]) ? patience : patience.extended)
      }
      let results = await concurrently(calls) { [self] call throws(ChunkError) in
        try await localDisk(call.disk).sync(call.patience)
      }
      for ((disk, _), result) in zip(calls, results) {
        if case .failure(let error) = result, error.isStall { continue }
        stalled.remove(disk)
        guard case .failure(let error) = result else { continue }
        failed[disk] = "\(error)"
        syncs.recordLoss(on: disk, reason: "\(error)")
        if case .file(let cause) = error { recordFailure(of: disk, cause) }
        if case .disk(.remounted) = error { recordFailure(of: disk, reason: "\(error)") }
      }
      patience = patience.extended
    } while isDurable(without: []) && !isDurable(without: stalled)
    var outcome = SyncRounds.Outcome(unsynced: failed, isDurable: isDurable(without: stalled))
    if !outcome.isDurable, let first = round.dependencies.map(\.epoch).min() {
      outcome.unsynced.merge(syncs.losses(since: first)) { failure, _ in failure }
    }
    for disk in stalled { outcome.unsynced[disk] = "\(DiskError.stalled(disk))" }
    let losses = syncs.state.withLock { $0.losses }
    let lossy = round.dependencies.flatMap { stripe in
      stripe.disks.filter { losses[$0]?.epoch ?? -1 >= stripe.epoch }
    }
    let unsynced = stalled.union(lossy)
    let doubtful = unsynced.isEmpty ? [] : round.stripes.filter { $0.hasChunk(on: unsynced) }
    syncs.state.withLock { state in
      (state.running, state.skipped) = (nil, stalled)
      if !outcome.isDurable { state.failures += 1 }
      state.unsyncedDisks.formUnion(stalled)
      state.doubtfulStripes += doubtful.prefix(SyncRounds.stripesMaximum - state.doubtfulStripes.count)
    }
    pending.withLock { $0 = outcome }
    return outcome
  }
}

extension StoredStripe {
  fileprivate func hasChunk(on numbers: Set<DiskNumber>) -> Bool {
    disks.contains { $0.map(numbers.contains) ?? false }
  }
}

extension ChunkError {
  fileprivate init(unsynced reasons: [DiskNumber: String]) {
    self = .notDurable(disks: reasons.keys.sorted(), reason: reasons.values.min() ?? "")
  }
}
