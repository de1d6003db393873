// Group commit: callers queue their changes, and all that are queued are written and synced together. A few
// small needles are written on the caller's event loop; whatever may block runs on a thread of the pool.

public import Core
import Disk
import Runtime
import Synchronization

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
    let (writer, time) = (writer.value, parts.time)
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
