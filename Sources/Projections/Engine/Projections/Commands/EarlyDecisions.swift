import Core
import Database
import Runtime

/// The decisions during one append: while the log commits a batch, the queued commands are decided in that
/// batch's open transaction. Deciding only reads, so the tables never have events that the log lacks. The next
/// transaction then only writes, which takes PostgreSQL no round trip for each command.
///
/// An early verdict is used only if the log has committed the batch that the verdict has seen, the next batch
/// begins right after that batch, and no command with the same key comes first. Otherwise the command is
/// decided again.
///
/// `@unchecked Sendable`: it is used on the store's event loop only.
final class EarlyDecisions<Decider: Domain>: @unchecked Sendable {
  private typealias Command = SubmittedCommand<Decider>

  /// The time limit. The transaction must not stay silent for long, because other nodes would take its writer
  /// for stuck and end the transaction.
  private static var durationMaximum: Duration { .milliseconds(500) }
  /// The number of commands between two checks for the end of the append.
  private static var commandsPerYield: Int { 8 }

  private let inbox: CommandInbox
  private let decider: BatchDecider<Decider>
  private let tables: TableReader
  private let newestTime: Int64
  /// The verdict on the first queued command of each key.
  private var verdicts: [ByteBuffer: (Command, Command.Verdict)] = [:]
  private var failure: DatabaseError?
  private var task: Task<Void, Never>?
  private var isOver = false

  init(
    of inbox: CommandInbox, by decider: BatchDecider<Decider>, on tables: TableReader, notBefore time: Int64
  ) {
    self.inbox = inbox
    self.decider = decider
    self.tables = tables
    self.newestTime = time
  }

  func start(on loop: EventLoop) { task = loop.spawn { [self] in await decide(on: loop) } }

  /// Returns when the transaction is no longer read.
  func stop() async {
    isOver = true
    inbox.interruptEarlyDecisions()
    await task.take()?.value
  }

  /// Attaches the verdicts to their commands. Throws if a read has failed.
  ///
  /// - Parameter position: the position after the batch that was appended.
  func storeVerdicts(validAt position: Int64) throws(DatabaseError) {
    if let failure { throw failure }
    for (command, verdict) in verdicts.values { command.early = (verdict, position) }
  }

  private func decide(on loop: EventLoop) async {
    let time = decider.time
    let deadline = time.monotonic.advanced(by: Self.durationMaximum)
    while !isOver && time.monotonic < deadline {
      guard let next = await inbox.nextEarlyCommand(), verdicts[next.key] == nil else { continue }
      let command = Command.cast(next)
      do {
        let now = max(time.wall.milliseconds, newestTime)
        verdicts[command.key] = (command, try await decider.verdict(on: command, at: now, tables))
      } catch {
        failure = error
        return
      }
      // SQLite never suspends the task, so without a yield the task would not notice the end of the append.
      if verdicts.count.isMultiple(of: Self.commandsPerYield) { await loop.yield() }
    }
  }
}
