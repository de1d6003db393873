import Core
import Database
import Log
import Runtime

/// Early decisions: while the log commits a batch, the queued commands are decided in that batch's open transaction. Deciding only
/// reads, so the tables never have events that the log lacks. The next transaction then only writes, which takes PostgreSQL no
/// round trip for each command.
///
/// An early verdict is used only if the log has committed the batch that the verdict has seen, the next batch begins right after
/// that batch, and no command with the same key comes first. Otherwise the command is decided again.
extension CommandProcessor {
  /// The time limit for early decisions. The transaction must not stay silent for long, because other nodes
  /// would take its writer for stuck and end the transaction.
  private static var earlyDecisionsMaximum: Duration { .milliseconds(500) }

  /// Appends a batch. If this method throws with `isAppended` set, a read has failed, and the transaction
  /// cannot be committed.
  func append(_ batch: inout DecidedBatch, decidingEarlyOn tables: TableReader) async throws(EngineError) {
    let early = EarlyDecisions(on: tables, notBefore: batch.newestTime)
    let deciding = applier.value.store.loop.spawn { [self] in await decide(early) }
    let (records, first) = (batch.records, LogOffset(batch.next - Int64(batch.records.count)))
    let outcome = await Result { () async throws(LogError) in try await partition.append(records, at: first) }
    early.isOver = true
    interruptEarlyDecisions()
    await deciding.value
    do { batch.next = try outcome.get().value } catch { throw .log(error) }
    batch.isAppended = true
    if let failure = early.failure { throw .database(failure) }
    for (pending, verdict) in early.verdicts.values { pending.early = (verdict, batch.next) }
  }

  private func decide(_ early: EarlyDecisions) async {
    let deadline = time.monotonic.advanced(by: Self.earlyDecisionsMaximum)
    while !early.isOver && time.monotonic < deadline {
      guard let pending = await nextEarlyCommand(), early.verdicts[pending.key] == nil else { continue }
      do {
        let now = max(time.wall.milliseconds, early.newestTime)
        early.verdicts[pending.key] = (pending, try await verdict(on: pending, at: now, early.tables))
      } catch {
        return early.failure = error
      }
      // SQLite never suspends the task, so without a yield the task would not notice the end of the append.
      if early.verdicts.count.isMultiple(of: Self.commandsPerYield) {
        await applier.value.store.loop.yield()
      }
    }
  }

  /// `@unchecked Sendable`: it is used on the store's event loop only.
  private final class EarlyDecisions: @unchecked Sendable {
    let tables: TableReader
    let newestTime: Int64
    /// The verdict on the first queued command of each key.
    var verdicts: [ByteBuffer: (Pending, Verdict)] = [:]
    var failure: DatabaseError?
    var isOver = false

    init(on tables: TableReader, notBefore time: Int64) { (self.tables, newestTime) = (tables, time) }
  }
}
