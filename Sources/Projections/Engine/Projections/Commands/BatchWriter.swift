import Database
import EventLog
import Runtime

/// The destination of a command processor's batches: the domain's topic (`TopicWriter`), or its journal
/// (`JournalWriter`). After `open`, it is used on the store's event loop only.
protocol BatchWriter: Sendable {
  /// The decision time of the newest acknowledged event.
  var newestTime: Int64 { get }

  func open()
  /// Applies the events of the log up to `end`, or up to the end of the log.
  func catchUp(through end: Int64?) async throws(EngineError)
  func close() async throws(EngineError)

  /// Begins the transaction of a batch. Either `commit` or `rollBack` must follow.
  func begin() async throws(EngineError) -> Tables
  /// Appends a batch at exactly its offsets. On return the batch may be acknowledged.
  func append(_ batch: DecidedBatch) async throws(LogError)
  /// Makes a batch visible to queries. The transaction has ended even if this throws.
  func commit(_ batch: DecidedBatch, _ tables: Tables) async throws(EngineError)
  func rollBack(_ tables: Tables) async throws(EngineError)
  /// Throws unless the events before `next` are all that any node has acknowledged.
  func confirmEnd(at next: Int64) async throws(EngineError)
}

/// A writer that makes each batch durable in the domain's topic, and then commits the tables.
struct TopicWriter<Decider: Domain>: BatchWriter {
  private let partition: any PartitionAppender
  /// Used on the store's event loop only.
  private let applier: ThreadConfined<PartitionApplier<Decider>>
  /// The progress of other nodes in the same tables; nil unless every node may decide commands.
  private let sharedPositions: SharedPositions?

  init(
    to partition: any PartitionAppender, applier: PartitionApplier<Decider>, sharedPositions: SharedPositions?
  ) {
    self.partition = partition
    self.applier = ThreadConfined(applier)
    self.sharedPositions = sharedPositions
  }

  private var store: Store { applier.value.store }

  var newestTime: Int64 { applier.value.newestTime }

  func open() {}

  func catchUp(through end: Int64?) async throws(EngineError) {
    if let sharedPositions { return try await catchUp(through: end ?? .max, after: sharedPositions) }
    if let end { try await applier.value.catchUp(through: end) } else { try await applier.value.catchUp() }
  }

  /// Waits briefly for the node that appended the events to apply them to the shared tables, and then applies
  /// any that remain.
  private func catchUp(through end: Int64, after others: SharedPositions) async throws(EngineError) {
    let applier = applier.value
    let id = partition.id
    // A conflict may name records that will never be committed.
    let end = min(end, try await applier.source.ends(of: [id])[id]?.value ?? 0)
    if applier.next < end {
      do { applier.recordApplied(before: try await others.wait(for: end, in: id)) } catch {
        throw .database(error)
      }
      // Another node writes this partition now, so this node can close its writing connection.
      await store.disconnectWriter()
      try await applier.catchUp(through: end)
    }
    applier.notifier.recordCaughtUp()
  }

  func close() async {
    if sharedPositions != nil { await store.disconnectWriter() }
  }

  func begin() async throws(EngineError) -> Tables {
    do { return try await store.begin() } catch { throw .database(error) }
  }

  func append(_ batch: DecidedBatch) async throws(LogError) {
    try await partition.append(batch.records, at: LogOffset(batch.first))
  }

  func commit(_ batch: DecidedBatch, _ tables: Tables) async throws(EngineError) {
    do { try await store.end(tables, commits: true) } catch { throw .database(error) }
    if batch.isEmpty { return }
    applier.value.recordWritten(
      reached: batch.next, time: batch.newestTime, keepsSubscription: partition.hasOtherWriters)
  }

  func rollBack(_ tables: Tables) async throws(EngineError) {
    do { try await store.end(tables, commits: false) } catch { throw .database(error) }
  }

  func confirmEnd(at next: Int64) async throws(EngineError) {
    do { try await partition.confirmEnd(at: LogOffset(next)) } catch { throw .log(error) }
  }
}
