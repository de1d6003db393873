import Core
import Database
import EventLog
import Observability
import Runtime

/// The writer of one partition's events into a store. Confined to the store's event loop.
///
/// Each transaction applies many events and updates the position. An event that cannot be applied is isolated
/// by bisection, and all events before it are committed.
final class PartitionApplier<Applied: Projection> {
  /// Events per transaction; the last log batch may exceed it.
  var eventsPerTransaction = 4096

  /// True for the tables in use. A rebuild applies old events, and must not add spans to their traces.
  var recordsSpans = false

  let eventApplier: EventApplier<Applied>
  let store: Store
  let source: any EventSource
  let skips: SkippedEvents
  let notifier: PositionNotifier
  private let time: any TimeSource
  /// The offset of the next event to apply.
  private(set) var next: Int64
  /// The decision time of the newest applied event.
  private(set) var newestTime: Int64 = .min
  private var reader: EventBatchReader<Applied.Event>
  /// True if the tables may contain a failure, possibly of an earlier process, that has to be cleared.
  private var mayHaveFailure = true

  var partition: PartitionID { eventApplier.partition }

  init(
    _ eventApplier: EventApplier<Applied>, into store: Store, from source: any EventSource,
    skips: SkippedEvents, gaps: GapRule,
    notifier: PositionNotifier, time: any TimeSource
  ) {
    self.eventApplier = eventApplier
    self.store = store
    self.source = source
    self.skips = skips
    self.notifier = notifier
    self.time = time
    next = notifier.next
    reader = EventBatchReader(eventApplier.partition, of: source, gaps: gaps)
  }

  // MARK: Reading

  /// Applies events until the log's end.
  func catchUp() async throws(EngineError) {
    while try await applyNext(waiting: false) {}
    reader.reset()
  }

  /// Applies events up to `end`, which the log must have reached. It keeps the subscription, for frequent
  /// calls.
  func catchUp(through end: Int64) async throws(EngineError) {
    while next < end {
      var batch = EventBatch<Applied.Event>(from: next)
      do {
        try await reader.read(into: &batch, through: end, maximum: eventsPerTransaction)
      } catch {
        throw EngineError(reading: error)
      }
      try await applyRead(batch)
    }
  }

  /// Applies the next events in one transaction; false if there are none and `waiting` is false.
  func applyNext(waiting: Bool) async throws(EngineError) -> Bool {
    var batch = EventBatch<Applied.Event>(from: next)
    do {
      try await reader.read(into: &batch, maximum: eventsPerTransaction, waiting: waiting)
    } catch {
      throw EngineError(reading: error)
    }
    try await applyRead(batch)
    if batch.isEmpty { notifier.recordCaughtUp() }
    return !batch.isEmpty
  }

  /// Returns true if a failure to catch up has left the tables without events of the log. While the log
  /// cannot be reached, the tables count as complete.
  func lacksEvents(after failure: EngineError) async -> Bool {
    if failure.hidesEvents { return true }
    guard case .log = failure else { return !failure.isAheadOfLog }
    let extent = try? await source.extent(of: partition)
    return extent.map { $0.end.value > next } ?? false
  }

  /// Applies events read by `reader`. After a failure the reader is ahead of the tables, and has to start
  /// again.
  private func applyRead(_ batch: EventBatch<Applied.Event>) async throws(EngineError) {
    do {
      try await apply(batch)
    } catch {
      reader.reset()
      throw error
    }
  }

  /// Applies events read from the position `next`, and advances that position. If reading stopped at an
  /// undecodable event, this throws, or moves past the event if an operator has skipped it.
  func apply(_ batch: EventBatch<Applied.Event>) async throws(EngineError) {
    if batch.next > next { try await commit(batch, next..<batch.next) }
    precondition(next >= batch.next, "after a commit the tables contain the whole batch")
    // Another node that shares the tables may have applied the events before they were lost.
    if let gap = batch.gap, try await !isApplied(gap) {
      throw .lost(eventApplier.projection.name, .gap(partition, gap))
    }
    guard let failure = batch.failure else { return }
    if !skips.contains(partition, failure.offset) {
      throw try await stop(at: failure.offset, cause: failure.cause.description)
    }
    let skipped = EventBatch<Applied.Event>(from: failure.offset + 1)
    try await commit(skipped, failure.offset..<failure.offset + 1)
  }

  /// Returns true, and advances `next`, if the tables are beyond the beginning of a gap.
  private func isApplied(_ gap: Range<LogOffset>) async throws(EngineError) -> Bool {
    guard store.isPostgres else { return false }
    let position = try await ProjectionEngine.positions(in: store, of: [partition])[partition] ?? 0
    if position <= gap.lowerBound.value { return false }
    recordApplied(before: position)
    return true
  }

  // MARK: Writing

  /// Applies events in one transaction. If an event fails, bisection commits all events before it.
  private func commit(
    _ batch: EventBatch<Applied.Event>, _ offsets: Range<Int64>
  ) async throws(EngineError) {
    precondition(offsets.upperBound <= batch.next, "the position only passes offsets that were read")
    do {
      try await write(batch, offsets)
      return
    } catch {
      guard error.isFaultOfRequest else { throw .database(error) }
      let events = batch.positions[batch.index(of: offsets.lowerBound)..<batch.index(of: offsets.upperBound)]
      if events.count <= 1 {
        if !events.isEmpty, try await isolate(events.startIndex, of: batch, offsets, cause: error) { return }
        throw try await stop(at: events.first?.offset ?? offsets.lowerBound, cause: error.description)
      }
      let middle = events[events.startIndex + events.count / 2].offset
      try await commit(batch, offsets.lowerBound..<middle)
      try await commit(batch, middle..<offsets.upperBound)
    }
  }

  /// Lets the projection isolate the only event in `offsets`, which has failed. Returns false if it cannot.
  private func isolate(
    _ index: Int, of batch: EventBatch<Applied.Event>, _ offsets: Range<Int64>, cause: DatabaseError
  ) async throws(EngineError) -> Bool {
    do {
      try await write(batch, offsets, isolating: (index, cause))
      return true
    } catch {
      guard error.isFaultOfRequest else { throw .database(error) }
      return false
    }
  }

  private func write(
    _ batch: EventBatch<Applied.Event>, _ offsets: Range<Int64>,
    isolating failure: (index: Int, cause: DatabaseError)? = nil
  ) async throws(DatabaseError) {
    let began = Tracer.process.now
    var applied = offsets.lowerBound..<offsets.lowerBound
    let reached = try await store.write { tables throws(DatabaseError) in
      // Another node may share the tables and be ahead.
      let position = try await self.lockPosition(in: tables)
      if offsets.upperBound <= position { return position }
      var skips = self.skips
      if let (index, cause) = failure {
        let isIsolated = try self.eventApplier.projection.isolate(
          batch.events[index], at: batch.positions[index], cause: cause.description, in: tables.writer)
        guard isIsolated else { throw cause }
        skips = SkippedEvents()
        skips.add(self.partition, batch.positions[index].offset)
      }
      applied = max(position, offsets.lowerBound)..<offsets.upperBound
      try await self.eventApplier.apply(batch, applied, skips: skips, to: tables)
      try EngineTables.setPosition(self.partition, offsets.upperBound, tables.writer)
      // The projection has passed the event at which it had stopped.
      if self.mayHaveFailure { try EngineTables.clearFailure(self.partition, tables.writer) }
      return offsets.upperBound
    }
    if recordsSpans {
      batch.traced.recordProcessing(by: eventApplier.projection.name, since: began) { applied.contains($1) }
    }
    if reached > next { mayHaveFailure = false }
    let last = batch.index(of: offsets.upperBound) - 1
    advance(reached: reached, time: last >= 0 ? batch.positions[last].time : nil)
  }

  /// Locks the partition's position until the end of the transaction, and returns it.
  func lockPosition(in tables: Tables) async throws(DatabaseError) -> Int64 {
    let position = try await EngineTables.lockPosition(partition, tables)
    if store.isPostgres && position < next { throw EngineTables.lostCommits(of: partition.topic) }
    return position
  }

  private func advance(reached: Int64, time: Int64?) {
    next = reached
    if let time { newestTime = max(newestTime, time) }
    notifier.advance(to: reached)
  }

  /// Records that another node has applied the events before an offset to the same tables.
  func recordApplied(before offset: Int64) {
    if offset <= next { return }
    advance(reached: offset, time: nil)
    reader.reset()
  }

  /// Records that a command processor has applied its own events, which need not be read.
  ///
  /// - Parameter keepsSubscription: true if events of other processes will follow soon.
  func recordWritten(reached: Int64, time: Int64, keepsSubscription: Bool) {
    if !keepsSubscription { reader.reset() }
    advance(reached: reached, time: time)
  }

  /// Stores the failure at `offset`, and returns the error to throw.
  private func stop(at offset: Int64, cause: String) async throws(EngineError) -> EngineError {
    // The cause may quote the event, and no store accepts a zero byte in a string.
    let cause = cause.unicodeScalars.contains { $0 < " " && $0 != "\n" } ? Quoting.quoted(cause) : cause
    let failure = ProjectionFailure(
      partition: partition, offset: LogOffset(offset), cause: cause, time: time.wall.milliseconds)
    mayHaveFailure = true
    do {
      try await store.write { tables throws(DatabaseError) in
        try EngineTables.recordFailure(failure, tables.writer)
      }
    } catch {
      throw .database(error)
    }
    return .stopped(failure)
  }
}

/// An applier of one partition's events to a projection's tables. Live processing, catching up and replay all
/// use it, so that their results are equal.
struct EventApplier<Applied: Projection> {
  let projection: Applied
  let partition: PartitionID

  /// Applies the events in a range of offsets, within a transaction.
  func apply(
    _ batch: EventBatch<Applied.Event>, _ offsets: Range<Int64>, skips: SkippedEvents, to tables: Tables
  ) async throws(DatabaseError) {
    var index = batch.index(of: offsets.lowerBound)
    let end = batch.index(of: offsets.upperBound)
    let skipped = skips.offsets(of: partition)
    for (after, record) in batch.engineRecords where offsets.contains(record.position.offset) {
      try await apply(batch, index..<max(index, min(after, end)), skipped, tables)
      index = max(index, min(after, end))
      if !skipped.contains(record.position.offset) { try EngineTables.write(record, tables.writer) }
    }
    try await apply(batch, index..<end, skipped, tables)
  }

  private func apply(
    _ batch: EventBatch<Applied.Event>, _ events: Range<Int>, _ skipped: Set<Int64>, _ tables: Tables
  ) async throws(DatabaseError) {
    var index = events.lowerBound
    while index < events.upperBound {
      var end = events.upperBound
      if !skipped.isEmpty {
        if skipped.contains(batch.positions[index].offset) {
          index += 1
          continue
        }
        end = index + 1
      }
      let next = try projection.apply(batch, index..<end, to: tables.writer)
      precondition(
        index < next && next <= end,
        "a projection applies at least one event, and only those that it was given")
      index = next
      try await tables.flushIfFull()
    }
  }
}

/// The backoff of a stopped partition. Errors that may resolve themselves are retried with growing delays;
/// other errors wait for an operator.
struct RetryState {
  static let backoff = Backoff(.milliseconds(20), upTo: .seconds(5))

  let cause: EngineError
  /// False if the previous attempt failed with the same error, which was already logged.
  let isNewCause: Bool
  private var failures: Int

  var delay: Duration { Self.backoff.delay(after: failures) }

  /// - Parameter earlier: the state after the previous failure, if no success came between; its delay
  /// continues to grow.
  init(_ cause: EngineError, after earlier: RetryState? = nil) {
    self.cause = cause
    isNewCause = earlier?.cause != cause
    failures = earlier?.failures ?? 1
  }

  /// True if the next attempt is due. Doubles the delay.
  mutating func mayTryAgain(skips: SkippedEvents) -> Bool {
    failures += 1
    switch cause {
    // The event fails again unless an operator has skipped it.
    case .stopped(let failure): return skips.contains(failure.partition, failure.offset.value)
    case .database(let error): return !error.isFaultOfRequest
    case .log, .file, .event, .thread: return true
    // The log of a node with shared tables may catch up.
    case .ahead, .unsynced: return true
    // Another node that shares the tables may apply the missing events.
    case .lost(_, .gap): return true
    case .lost, .behind, .unsuitableTopic, .foreignSchema, .otherVersion, .damagedCatalogue, .noSnapshots,
      .momentGone, .baseline, .baselineVersion, .unknown, .inUse, .migration, .closed:
      return false
    }
  }
}
