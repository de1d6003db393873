import Core
import Database
import Log
import Observability
import Runtime

/// The path of commands through a `Journal`.
extension CommandProcessor: Journal.Writer {
  var store: Store { applier.value.store }

  /// Decides the commands in the open transaction, and appends their events to the journal.
  func attempt(_ commands: [PendingCommand], through journal: Journal) async throws(EngineError) {
    await journal.writing.lock()
    defer { journal.writing.unlock() }
    if journal.needsLoading || journal.pending.withLock({ $0.isFull }) {
      try await flushLocked(journal)
    }
    let newest = journal.pending.withLock { $0.all.last?.entry.batch.header.maxTimestamp }
    var decided = DecidedBatch(next: journal.end, newestTime: newest ?? applier.value.newestTime)
    try await write(commands, as: &decided, to: journal)
    if decided.records.isEmpty {
      if let replicated { try await confirm(decided, in: replicated) }
      // If this node no longer leads, the journal may hold events of the new leader that the commands have
      // not seen.
      if !journal.log.acceptsAppends { throw .log(.notLeader) }
      return
    }
    metrics.batchCommands.observe(UInt64(commands.count))
    flushTimer.withLock { timer in
      if timer != nil { return }
      timer = store.loop.spawn { [self] in
        do { try await time.sleep(for: journal.flushDelay) } catch { return }
        recheckLog()
      }
    }
  }

  private func write(_ commands: [PendingCommand], as decided: inout DecidedBatch, to journal: Journal)
    async throws(EngineError)
  {
    await journal.transactionMutex.lock()
    defer { journal.transactionMutex.unlock() }
    try await journal.withTransaction { tables throws(EngineError) in
      do throws(DatabaseError) {
        try await decide(commands, into: &decided, tables)
        if decided.records.isEmpty { return }
        try EngineTables.setPosition(partition.id, decided.next, tables.writer)
        try await tables.flush()
      } catch {
        throw .database(error)
      }
      do throws(LogError) {
        let first = decided.next - Int64(decided.records.count)
        if first != journal.end {
          throw .conflict(partition.id, expectedNext: LogOffset(journal.end), next: LogOffset(first))
        }
        try await journal.append(JournalEntry(decided.records, at: first, attachments: decided.attachments))
      } catch {
        throw .log(error)
      }
    }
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

  func flush() async throws(EngineError) -> Journal.Mark {
    guard let journal else { preconditionFailure("only a journal asks for a flush") }
    return try await store.loop.runUncancelled { [self] () throws(EngineError) in
      await journal.writing.lock()
      defer { journal.writing.unlock() }
      guard journal.log.acceptsAppends else { throw .log(.notLeader) }
      guard journal.hasPendingEvents || journal.needsLoading else { return journal.mark }
      guard journal.writer.withLock({ $0 as? CommandProcessor }) === self else { throw .closed }
      do throws(EngineError) { try await flushLocked(journal) } catch {
        recheckLog()
        throw error
      }
      return journal.mark
    }
  }

  /// Brings the topic and the tables up to date, unless the tables have reached `end`.
  func catchUp(through end: Int64?, with journal: Journal) async throws(EngineError) {
    await journal.writing.lock()
    defer { journal.writing.unlock() }
    if end ?? .max > applier.value.next || journal.needsLoading { try await flushLocked(journal) }
  }

  /// Flushes for the last time. Entries that stay pending are left to the next processor.
  func release(_ journal: Journal) async throws(EngineError) {
    await journal.writing.lock()
    defer { journal.writing.unlock() }
    try await withEngineErrors {
      if journal.hasPendingEvents { try await flushLocked(journal) }
    } cleanup: {
      await journal.transactionMutex.lock()
      defer { journal.transactionMutex.unlock() }
      journal.writer.withLock { $0 = nil }
      try await journal.endTransaction(commits: false)
    }
  }

  /// The caller holds `Journal.writing`.
  private func flushLocked(_ journal: Journal) async throws(EngineError) {
    let applier = applier.value
    flushTimer.withLock { $0.take() }?.cancel()
    // The transaction is committed only if the topic gets exactly its events. Otherwise the tables follow the topic.
    var (isExact, failure) = (false, EngineError?.none)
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
