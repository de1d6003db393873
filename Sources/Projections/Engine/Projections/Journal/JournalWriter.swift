import Core
import Database
import EventLog
import Runtime

/// A writer that appends each batch to a `Journal`, and leaves the transaction open for the next batches. A
/// flush moves their events to the domain's topic, and commits the tables.
final class JournalWriter<Decider: Domain>: BatchWriter, Journal.Writer {
  private let journal: Journal
  private let partition: any PartitionAppender
  /// Used on the store's event loop only.
  private let applier: ThreadConfined<PartitionApplier<Decider>>
  /// The inbox of the processor, which flushes when it catches up.
  private let inbox: CommandInbox
  private let time: any TimeSource
  /// The timer that requests a flush of the pending entries.
  private let flushTimer = LockedValue<Task<Void, Never>?>(nil)

  init(
    to journal: Journal, of partition: any PartitionAppender, applier: PartitionApplier<Decider>,
    inbox: CommandInbox, time: any TimeSource
  ) {
    self.journal = journal
    self.partition = partition
    self.applier = ThreadConfined(applier)
    self.inbox = inbox
    self.time = time
  }

  var store: Store { applier.value.store }

  var newestTime: Int64 {
    journal.pending.withLock { $0.all.last?.entry.batch.header.maxTimestamp } ?? applier.value.newestTime
  }

  func open() { journal.writer.withLock { $0 = self } }

  // MARK: Batches

  /// Takes both locks of the journal, which `commit` and `rollBack` release.
  func begin() async throws(EngineError) -> Tables {
    await journal.writing.lock()
    if journal.needsLoading || journal.pending.withLock({ $0.isFull }) {
      do { try await flushLocked() } catch {
        journal.writing.unlock()
        throw error
      }
    }
    await journal.transactionMutex.lock()
    do { return try await journal.openTransaction() } catch {
      try await endBatch(keepsTransaction: false)
      throw error
    }
  }

  func append(_ batch: DecidedBatch) async throws(LogError) {
    guard batch.first == journal.end else {
      throw .conflict(partition.id, expectedNext: LogOffset(journal.end), next: LogOffset(batch.first))
    }
    try await journal.append(JournalEntry(batch.records, at: batch.first, attachments: batch.attachments))
  }

  func commit(_ batch: DecidedBatch, _ tables: Tables) async throws(EngineError) {
    if !batch.isEmpty { scheduleFlush() }
    try await endBatch(keepsTransaction: journal.hasPendingEvents)
  }

  func rollBack(_ tables: Tables) async throws(EngineError) { try await endBatch(keepsTransaction: false) }

  private func endBatch(keepsTransaction: Bool) async throws(EngineError) {
    defer {
      journal.transactionMutex.unlock()
      journal.writing.unlock()
    }
    if !keepsTransaction { try await journal.endTransaction(commits: false) }
  }

  func confirmEnd(at next: Int64) async throws(EngineError) {
    do { try await partition.confirmEnd(at: LogOffset(next)) } catch { throw .log(error) }
    // If this node no longer leads, the journal may hold events of the new leader that the commands have not
    // seen.
    if !journal.log.acceptsAppends { throw .log(.notLeader) }
  }

  func apply(_ entries: [JournalEntry], to tables: Tables) async throws(DatabaseError) {
    let applier = applier.value
    var events = EventBatch<Decider.Event>(from: try await applier.lockPosition(in: tables))
    var reader = EventReader<Decider.Event>(partition.id, gaps: .passAll)
    for entry in entries where entry.next > events.next {
      if entry.first <= events.next { reader.read(entry.batch, into: &events) }
      guard events.next == entry.next else {
        throw .storage(target: "\(partition.id)", reason: "the tables cannot take the event \(events.next)")
      }
    }
    try await applier.eventApplier.apply(events, events.first..<events.next, skips: applier.skips, to: tables)
    try EngineTables.setPosition(partition.id, events.next, tables.writer)
  }

  // MARK: Flushing

  private func scheduleFlush() {
    flushTimer.withLock { timer in
      if timer != nil { return }
      timer = store.loop.spawn { [self] in
        do { try await time.sleep(for: journal.flushDelay) } catch { return }
        inbox.requestCatchUp()
      }
    }
  }

  func flush() async throws(EngineError) -> Journal.Mark {
    try await store.loop.runUncancelled { [self] () throws(EngineError) in
      await journal.writing.lock()
      defer { journal.writing.unlock() }
      guard journal.log.acceptsAppends else { throw .log(.notLeader) }
      guard journal.hasPendingEvents || journal.needsLoading else { return journal.mark }
      guard journal.writer.withLock({ $0 as? JournalWriter }) === self else { throw .closed }
      do throws(EngineError) { try await flushLocked() } catch {
        inbox.requestCatchUp()
        throw error
      }
      return journal.mark
    }
  }

  /// Brings the topic and the tables up to date, unless the tables have reached `end`.
  func catchUp(through end: Int64?) async throws(EngineError) {
    await journal.writing.lock()
    defer { journal.writing.unlock() }
    if end ?? .max > applier.value.next || journal.needsLoading { try await flushLocked() }
  }

  /// Flushes for the last time. Entries that stay pending are left to the next processor.
  func close() async throws(EngineError) {
    await journal.writing.lock()
    defer { journal.writing.unlock() }
    try await withEngineErrors {
      if journal.hasPendingEvents { try await flushLocked() }
    } cleanup: {
      await journal.transactionMutex.lock()
      defer { journal.transactionMutex.unlock() }
      journal.writer.withLock { $0 = nil }
      try await journal.endTransaction(commits: false)
    }
  }

  /// The caller holds `Journal.writing`.
  private func flushLocked() async throws(EngineError) {
    let applier = applier.value
    flushTimer.withLock { $0.take() }?.cancel()
    // The transaction is committed only if the topic gets exactly its events. Otherwise the tables follow the topic.
    var isExact = false
    var failure = EngineError?.none
    do {
      let loads = journal.needsLoading
      if loads { try await journal.load() }
      if journal.hasPendingEvents && journal.log.acceptsAppends {
        let continuesTopic = journal.topic.nextOffset.value == applier.next
        try await journal.appendToTopic()
        isExact = continuesTopic && !loads
      }
    } catch {
      failure = error.engineError
    }
    await journal.transactionMutex.lock()
    defer {
      journal.pending.withLock { $0.remove(before: applier.next) }
      journal.transactionMutex.unlock()
    }
    if try await journal.endTransaction(commits: isExact), isExact,
      let last = journal.pending.withLock({ $0.all.last?.entry })
    {
      applier.recordWritten(
        reached: last.next, time: last.batch.header.maxTimestamp, keepsSubscription: false)
    } else {
      try await applier.catchUp()
    }
    if let failure { throw failure }
  }
}
