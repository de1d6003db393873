import Core
import Database
public import EventLog
import Runtime

/// The journal of a domain: a private topic that takes each batch of commands in one record. The events are *flushed* to the domain's
/// topic in groups, with one commit of the tables. docs/internals/files.md has the crashes and failovers.
///
/// 1. A command is acknowledged when its entry is in the journal: written on a single node, committed in a cluster.
/// 2. An event enters the topic after its entry is durable, and the tables commit the event after it is durable in the topic.
/// 3. The open transaction has exactly the pending entries. After any failure it is rolled back, and made again from these entries.
/// 4. No command is decided while the journal has an entry that was not read.
public final class Journal: Sendable {
  /// The ends of the journal and of the domain's topic after a flush.
  public struct Mark: Sendable {
    public let journal: LogOffset
    public let topic: Int64
  }

  /// The `JournalWriter` of the current tables, without its domain's type.
  protocol Writer: Sendable {
    var store: Store { get }
    /// Applies the entries that the tables lack. It runs on the store's event loop.
    func apply(_ entries: [JournalEntry], to tables: Tables) async throws(DatabaseError)
    func flush() async throws(EngineError) -> Mark
  }

  private final class Transaction {
    var open: (tables: Tables, store: Store)?
  }

  /// The time for which consumers and followers may lack an event: half a second, unless the topic of a single node has another
  /// `flush_interval`.
  var flushDelay: Duration { log.replicated == nil ? topic.settings.flushInterval / 2 : .milliseconds(500) }

  private static let settings = {
    var settings = TopicSettings()
    settings.segmentBytes = 16 << 20
    settings.segmentAge = .seconds(600)
    settings.recordBytesMaximum = 5 << 20
    settings.batchBytesMaximum = 6 << 20
    // Each flush syncs the journal, so it needs no periodic sync.
    settings.flushInterval = .seconds(3600)
    return settings
  }()

  let id: PartitionID
  public let topic: Partition
  let log: EventLog
  let pending = LockedValue(PendingEntries())
  let writer = LockedValue<(any Writer)?>(nil)
  /// The lock that a batch of commands or a flush holds. It is taken before `transactionMutex`, so queries go
  /// on during the syncs of a flush.
  let writing = AsyncMutex()
  let transactionMutex = AsyncMutex()
  /// Used only under `transactionMutex`.
  private let transaction = ThreadConfined(Transaction())
  private let notifier: PositionNotifier

  init(of topic: Partition, in log: EventLog, notifier: PositionNotifier) throws(LogError) {
    id = PartitionID(try topic.id.topic.journal, 0)
    self.topic = topic
    self.log = log
    self.notifier = notifier
  }

  /// The journal's partition. It exists once a node has written to the domain.
  public var partition: Partition { get throws(LogError) { try log.partition(id) } }

  /// The offset in the domain's topic after the last acknowledged event.
  public var end: Int64 { max(pending.withLock { $0.end } ?? 0, notifier.next) }

  /// True if the committed tables lack acknowledged events.
  var hasPendingEvents: Bool { pending.withLock { $0.end } ?? 0 > notifier.next }

  /// True if this node writes the journal, and has to compare the journal with the pending entries first.
  var needsLoading: Bool {
    log.acceptsAppends && (try? partition)?.nextOffset.value != pending.withLock { $0.known }
  }

  /// Returns when all acknowledged events are durable in the domain's topic, and committed in the tables.
  @discardableResult
  public func flush() async throws(EngineError) -> Mark {
    if let writer = writer.withLock({ $0 }) { return try await writer.flush() }
    let mark = mark
    if hasPendingEvents { throw .closed }
    return mark
  }

  var mark: Mark { Mark(journal: LogOffset(pending.withLock { $0.known }), topic: notifier.next) }

  /// Makes all acknowledged entries durable.
  public func sync() async throws(LogError) {
    try await partition.sync(through: pending.withLock { $0.known })
  }

  /// Deletes the entries before a mark. Their attachments must be durable in another place.
  public func trim(before mark: Mark) async throws(LogError) {
    if try partition.extent().first < mark.journal {
      try await log.deleteRecords(in: id, before: mark.journal)
    }
  }

  /// Passes the durable entries from an offset on to `body`.
  public func read(
    from start: Int64 = 0, _ body: (_ offset: Int64, JournalEntry) async throws -> Void
  ) async throws {
    let partition = try partition
    var subscription = try partition.subscription(from: LogOffset(max(start, partition.extent().first.value)))
    while let batch = try await subscription.nextIfAny() {
      for (offset, entry) in try JournalEntry.all(in: batch) where offset >= start {
        try await body(offset, entry)
      }
    }
  }

  /// Returns the position that tables must reach to have all acknowledged events. On a follower, the caller
  /// must have passed the read barrier.
  func acknowledgedPosition() async throws -> ConsistencyToken {
    var end = end
    if hasPendingEvents {
      try await flush()
    } else if !log.acceptsAppends, log.hasTopic(id.topic) {
      do { try await read(from: try partition.extent().end.value - 1) { end = $1.next } } catch LogError
        .offsetOutOfRange
      {
        // The leader has flushed and deleted the entry meanwhile.
        try await RequestBarrier.scope(passesOnce: false) { try await log.passBarrier() }
        end = topic.extent().end.value
      }
    }
    return ConsistencyToken(topic.id, next: LogOffset(end))
  }

  // MARK: Writing

  /// Appends an entry to the journal. The caller of this and the other methods in this section holds
  /// `writing`.
  func append(_ entry: JournalEntry) async throws(LogError) {
    // An event that the topic refuses would hold up all later events.
    let limits = topic.settings
    let largest = entry.events.reduce(0) { max($0, EncodedCommand.byteCount($1)) }
    for (bytes, maximum) in [
      (entry.batch.bytes.count, limits.batchBytesMaximum), (largest, limits.recordBytesMaximum),
    ] where bytes > maximum {
      throw .batchTooLarge(bytes: bytes, bytesMaximum: maximum)
    }
    if let error = topic.status.error { throw error }
    let offset = pending.withLock { $0.known }
    try await write(entry, at: offset)
    pending.withLock { $0.add(entry, at: offset) }
  }

  private func write(_ entry: JournalEntry, at offset: Int64) async throws(LogError) {
    try await partition.append(
      [entry.record], AppendOptions(expectedNext: LogOffset(offset)), waitsForSync: false)
  }

  /// Makes the journal and the pending entries agree: after a start, a takeover, or a write or sync that has failed.
  func load() async throws {
    let partition = try await log.topic(id.topic, creating: Self.settings).partitions[0]
    for (offset, entry) in pending.withLock({ $0.all }) where offset >= partition.nextOffset.value {
      try await write(entry, at: offset)
    }
    try await partition.sync()
    let end = partition.extent().end.value
    let topicEnd = topic.nextOffset.value
    try await read(from: pending.withLock { $0.known }) { offset, entry in
      pending.withLock { $0.adopt(entry, at: offset, tablesEnd: notifier.next, topicEnd: topicEnd) }
    }
    pending.withLock { $0.known = end }
  }

  /// Makes the pending events durable in the domain's topic.
  func appendToTopic() async throws(LogError) {
    try await sync()
    let start = topic.nextOffset.value
    for (_, entry) in pending.withLock({ $0.all }) where entry.next > start {
      var options = AppendOptions(durability: .written, expectedNext: LogOffset(max(start, entry.first)))
      // A snapshot of the data directory must flush the same batches as its original, since copies of the log are compared by batches.
      options.beginsBatch = log.replicated == nil
      try await topic.append(Array(entry.events.suffix(Int(entry.next - start))), options)
    }
    try await topic.sync(through: end)
  }

  // MARK: The transaction

  /// Runs `body` in the open transaction, and rolls the transaction back on failure. The caller holds
  /// `transactionMutex`, and is on the store's event loop.
  private func withTransaction<Output>(_ body: (Tables) async throws(EngineError) -> Output)
    async throws(EngineError)
    -> Output
  {
    do throws(EngineError) {
      let output = try await body(try await openTransaction())
      if !hasPendingEvents { try await endTransaction(commits: false) }
      return output
    } catch {
      try await endTransaction(commits: false)
      throw error
    }
  }

  /// Returns the open transaction, or begins one with the pending entries.
  func openTransaction() async throws(EngineError) -> Tables {
    if let open = transaction.value.open { return open.tables }
    // An open transaction of a former leader would lock the new leader out of shared tables.
    guard log.acceptsAppends else { throw .log(.notLeader) }
    guard let writer = writer.withLock({ $0 }) else { throw .closed }
    do {
      let tables = try await writer.store.begin()
      transaction.value.open = (tables, writer.store)
      if hasPendingEvents { try await writer.apply(pending.withLock { $0.all }.map(\.entry), to: tables) }
      return tables
    } catch {
      throw .database(error)
    }
  }

  /// Commits or rolls back the open transaction. Returns false if no transaction was open.
  @discardableResult
  func endTransaction(commits: Bool) async throws(EngineError) -> Bool {
    guard let (tables, store) = transaction.value.open.take() else { return false }
    do { try await store.end(tables, commits: commits) } catch { throw .database(error) }
    return true
  }

  /// Runs a query in the open transaction. Returns nil if the committed tables have all acknowledged events.
  ///
  /// - Parameter isScan: true for a query that would hold up commands for long, and therefore requests a
  ///   flush.
  func query<Output: Sendable>(
    isBrief: Bool, isScan: Bool, on loop: EventLoop,
    _ body: @escaping @Sendable (TableReader) async throws(DatabaseError) -> Output
  ) async throws(EngineError) -> Output? {
    guard hasPendingEvents else { return nil }
    // The processor reports a failed flush. The tables stay readable, as on a full disk.
    if isScan, (try? await flush()) != nil { return nil }
    await transactionMutex.lock()
    defer { transactionMutex.unlock() }
    guard hasPendingEvents else { return nil }
    // SQLite's connection works on any thread. A query that fails there is repeated below, where its transaction can be ended.
    if isBrief, let (tables, store) = transaction.value.open, !store.isPostgres {
      let result = await Result { () async throws(DatabaseError) in try await body(tables.reader) }
      if case .success(let output) = result { return output }
      try await loop.runUncancelled { [self] () throws(EngineError) in
        _ = try await endTransaction(commits: false)
      }
    }
    return try await loop.runUncancelled { [self] () throws(EngineError) -> Output in
      try await withTransaction { tables throws(EngineError) in
        do throws(DatabaseError) { return try await body(tables.reader) } catch { throw .database(error) }
      }
    }
  }
}

extension Partition {
  /// Syncs, and checks that the partition reaches `expected`. The check is needed because a partition that is
  /// reopened after a failure drops the records that were not durable, and then syncs without an error.
  fileprivate func sync(through expected: Int64) async throws(LogError) {
    if extent().end.value < expected { try await sync() }
    if case let end = extent().end, end.value < expected {
      throw .conflict(id, expectedNext: LogOffset(expected), next: end)
    }
  }
}
