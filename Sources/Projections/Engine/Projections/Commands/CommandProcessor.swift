import Core
import Database
import EventLog
import Observability
import Runtime

/// The single writer of one partition of a domain. It takes the queued commands in batches, and each batch
/// goes through four steps:
///
/// 1. **Decide** the commands, and apply their events in a database transaction (`BatchDecider`).
/// 2. **Append** the events. Meanwhile the next commands are decided (`EarlyDecisions`).
/// 3. **Commit** the transaction.
/// 4. **Reply** to the callers.
///
/// A failure before the append has no effect. After a later failure, the tables are recovered from the log.
/// The `BatchWriter` and the `PartitionAppender` hold all that differs between domains and between
/// installations. The processor runs on the store's event loop.
final class CommandProcessor<Decider: Domain>: Sendable {
  typealias Command = SubmittedCommand<Decider>

  let partition: any PartitionAppender
  private let inbox: CommandInbox
  private let decider: BatchDecider<Decider>
  private let writer: any BatchWriter
  /// Used on the store's event loop only.
  private let applier: ThreadConfined<PartitionApplier<Decider>>
  /// The state of the tables. No command is decided on damaged tables, because its events could be wrong.
  private let lifeCycle: LockedValue<TablesLifeCycle>
  private let time: any TimeSource
  private let logger: Logger
  private let metrics: ProjectionCounts
  /// The attempts per batch. Conflicts are common if other processes append to the partition too.
  private let attemptsMaximum: Int

  /// The maximum length of a command id.
  private static var identifierBytesMaximum: Int { 128 }
  private static var repliesPerWakeup: Int { 16 }
  /// The delay before resubscribing after a failure.
  private static var observingPause: Duration { .seconds(1) }

  private var domain: Decider { decider.domain }
  private var loop: EventLoop { applier.value.store.loop }

  init(
    of partition: any PartitionAppender, inbox: CommandInbox, decider: BatchDecider<Decider>,
    writer: any BatchWriter, applier: PartitionApplier<Decider>, lifeCycle: LockedValue<TablesLifeCycle>,
    time: any TimeSource, logger: Logger, metrics: ProjectionCounts
  ) {
    self.partition = partition
    self.inbox = inbox
    self.decider = decider
    self.writer = writer
    self.applier = ThreadConfined(applier)
    self.lifeCycle = lifeCycle
    self.time = time
    self.logger = logger
    self.metrics = metrics
    self.attemptsMaximum = partition.hasOtherWriters ? 64 : 8
  }

  /// Queues a command, and waits for its reply. Cancelling the caller does not cancel the command.
  func submit(
    _ command: Decider.Command, id: ByteBuffer?
  ) async throws(Command.Failure) -> AcceptedCommand<Decider.Reply> {
    if let id, !(1...Self.identifierBytesMaximum).contains(id.count) {
      throw .badIdentifier(bytes: id.count, maximum: Self.identifierBytesMaximum)
    }
    if let damage = lifeCycle.damage { throw .unavailable(damage, isCertain: true) }
    guard partition.acceptsAppends else { throw .unavailable(.log(.notLeader), isCertain: true) }
    let key = domain.key(of: command)
    let isEarly = domain.dependsOnKeyAlone(command)
    var provenance = Provenance.current
    let span = Span.beginCommit(to: partition.id, through: domain.name, under: provenance.trace)
    defer { span.end() }
    provenance.trace = span.context
    let response: Command.Response = await suspend { waiter in
      let submitted = Command(
        command, id: id, key: key, since: time.monotonic, provenance: provenance, waiter: waiter)
      switch inbox.add(submitted, isEarly: isEarly) {
      case .queued: break
      case .refused(let error): waiter.resume(returning: .failure(.unavailable(error, isCertain: true)))
      case .full(let ofKey, let maximum):
        waiter.resume(returning: .failure(.overloaded(ofKey: ofKey, maximum: maximum)))
      }
    }
    if case .failure(.unavailable) = response { span.fail("unavailable") }
    return try response.get()
  }

  /// The error with which commands are rejected; nil while they are accepted.
  var refusal: EngineError? { inbox.refusal }

  /// Rejects new commands. Queued commands are still decided.
  func close() { inbox.close() }

  // MARK: Running

  /// Catches up with the log for the first time. Afterwards `run` takes over on the store's event loop.
  func start() async {
    writer.open()
    await loop.run { [self] in
      do throws(EngineError) {
        try await catchUp()
      } catch {
        lifeCycle.note(error)
        inbox.halt(error)
      }
    }
  }

  /// Processes commands until the processor is closed. Call it on the store's event loop.
  func run() async {
    let observing = partition.hasOtherWriters ? loop.spawn { await self.observeRemoteEnd() } : nil
    await processUntilClosed()
    observing?.cancel()
    await observing?.value
    do { try await writer.close() } catch {
      // The log reports its own failure.
      logger.debug("syncing log failed", ["cause": .error(error)])
    }
  }

  private func processUntilClosed() async {
    var retryState: RetryState?
    while true {
      do throws(EngineError) {
        try await catchUp()
        retryState = nil
        inbox.acceptCommands()
        while let batch = await inbox.nextBatch(tablesEnd: applier.value.next) {
          if batch.isEmpty {
            try await applyRemoteEvents()
          } else {
            try await process(batch.map(Command.cast))
          }
        }
        return
      } catch {
        var next = RetryState(error, after: retryState)
        if await !waitForRetry(after: &next) { return }
        retryState = next
      }
    }
  }

  // MARK: Decide, append, commit, reply

  /// Executes all commands of a batch and sends their replies. Throws if the processor cannot continue.
  private func process(_ batch: [Command]) async throws(EngineError) {
    precondition(loop.isCurrent, "the applier is confined to the store's loop")
    var commands = batch
    while !commands.isEmpty {
      let lastError = await execute(commands)
      // Halt before replying. Otherwise a caller could receive the error, find the domain still ready, and
      // have its next command refused too.
      if let lastError { inbox.halt(lastError) }
      reply(to: commands)
      let postponed = commands.filter { $0.outcome.isPostponed }
      precondition(postponed.count < commands.count, "each round decides at least its first command")
      commands = postponed
      if let lastError {
        refuse(commands, lastError, isCertain: true)
        reply(to: commands)
        throw lastError
      }
    }
  }

  /// Makes one attempt at the commands, in one database transaction.
  private func write(_ commands: [Command], as batch: inout DecidedBatch) async throws(EngineError) {
    let began = Tracer.process.now
    let tables = try await writer.begin()
    do throws(EngineError) {
      try await decide(commands, into: &batch, tables)
      if !batch.isEmpty { try await append(&batch, decidingEarlyOn: tables.reader) }
    } catch {
      try await writer.rollBack(tables)
      throw error
    }
    try await writer.commit(batch, tables)
    // A batch with events has proven by its conditional append that it was decided on all earlier events.
    if batch.isEmpty {
      try await writer.confirmEnd(at: batch.next)
    } else {
      metrics.batchCommands.observe(UInt64(commands.count))
      batch.traced.recordProcessing(by: domain.name, since: began) { _, _ in true }
    }
  }

  private func decide(_ commands: [Command], into batch: inout DecidedBatch, _ tables: Tables)
    async throws(EngineError)
  {
    do throws(DatabaseError) {
      batch.first = try await applier.value.lockPosition(in: tables)
      batch.newestTime = writer.newestTime
      try await decider.decide(commands, into: &batch, tables)
      if !batch.isEmpty { try EngineTables.setPosition(partition.id, batch.next, tables.writer) }
      // Database errors must surface before the events are durable.
      try await tables.flush()
    } catch {
      throw .database(error)
    }
  }

  /// If this method throws with `isAppended` set, a read has failed, and the transaction cannot be committed.
  private func append(_ batch: inout DecidedBatch, decidingEarlyOn tables: TableReader)
    async throws(EngineError)
  {
    let early = EarlyDecisions(of: inbox, by: decider, on: tables, notBefore: batch.newestTime)
    early.start(on: loop)
    let began = Tracer.process.now
    do { try await writer.append(batch) } catch {
      await early.stop()
      throw .log(error)
    }
    batch.isAppended = true
    batch.traced = TracedEvents(batch.records, from: batch.first, of: partition.id)
    batch.traced.recordAppend(since: began)
    await early.stop()
    do { try early.storeVerdicts(validAt: batch.next) } catch { throw .database(error) }
  }

  private func reply(to commands: [Command]) {
    let now = time.monotonic
    var accepted: UInt64 = 0
    var refused: UInt64 = 0
    for first in stride(from: 0, to: commands.count, by: Self.repliesPerWakeup) {
      // Callers are on a few event loops. Waking each loop once per group of replies avoids a wakeup per
      // reply, and a delay until the last reply.
      EventLoop.coalescingWakeups {
        for command in commands[first...].prefix(Self.repliesPerWakeup) {
          switch command.outcome {
          case .postponed: continue
          case .accepted(let reply, let next, let isRepeated):
            let position = ConsistencyToken(partition.id, next: LogOffset(next))
            command.waiter.resume(
              returning: .success(AcceptedCommand(reply: reply, position: position, isRepeated: isRepeated)))
            accepted += 1
          case .refused(let refusal):
            command.waiter.resume(returning: .failure(refusal))
            refused += 1
          }
          metrics.commandSeconds.observe(now.since(command.since))
        }
      }
    }
    metrics.accepted.increment(by: accepted)
    metrics.refused.increment(by: refused)
  }

  // MARK: Failures

  /// Gives each command its outcome, with retries.
  ///
  /// - Returns: the error that stops the processor, if any. Commands accepted before it keep their outcome.
  private func execute(_ commands: [Command]) async -> EngineError? {
    var attempts = 0
    while true {
      attempts += 1
      var batch = DecidedBatch()
      do throws(EngineError) {
        try await applyRemoteEvents()
        try await write(commands, as: &batch)
        return nil
      } catch {
        if batch.isAppended { return await recoverTables(through: batch.next, after: error) }
        var stopsProcessor = false
        switch error {
        case .log(.conflict(_, _, let next)):
          // Another process has appended events, which must be applied before the commands are decided again.
          do throws(EngineError) {
            try await catchUp(through: partition.hasOtherWriters ? next.value : nil)
          } catch {
            refuse(commands, error)
            return error
          }
          if attempts < attemptsMaximum { continue }
        case .database(let cause) where cause.isTransient:
          if attempts < attemptsMaximum { continue }
          stopsProcessor = true
        case .database(let cause) where cause.isFaultOfRequest:
          // Halving the batch isolates the invalid command.
          if commands.count > 1 { return await executeHalves(of: commands) }
        case .log(.batchTooLarge(let bytes, let maximum)) where commands.count == 1:
          commands[0].outcome = .refused(.tooLarge(bytes: bytes, maximum: maximum))
          return nil
        case .log(.batchTooLarge), .log(.recordTooLarge):
          if commands.count > 1 { return await executeHalves(of: commands) }
        case .log(.notAllowed), .log(.notLeader), .log(.remote):
          // The events of other nodes can still be followed. If Kafka has committed this batch after all,
          // it arrives in the same way.
          break
        default: stopsProcessor = true
        }
        refuse(commands, error)
        return stopsProcessor ? error : nil
      }
    }
  }

  private func executeHalves(of commands: [Command]) async -> EngineError? {
    let first = Array(commands[..<(commands.count / 2)])
    let rest = Array(commands[first.count...])
    let lastError = await execute(first)
    if lastError != nil || first.contains(where: { $0.outcome.isPostponed }) {
      // Later commands must not overtake the postponed commands.
      for command in rest { command.outcome = .postponed }
      return lastError
    }
    return await execute(rest)
  }

  /// Applies a durable batch whose database transaction failed.
  private func recoverTables(through end: Int64, after cause: EngineError) async -> EngineError? {
    let name = LoggingValue.string(domain.name.text)
    logger.warning(
      "read model commit failed, recovering from the log", ["projection": name, "cause": .error(cause)])
    do throws(EngineError) {
      try await writer.catchUp(through: nil)
      return nil
    } catch {
      logger.error("read model recovery failed", ["projection": name, "cause": .error(error)])
      // Halting keeps commands from being decided on outdated tables, and lets the callers of this batch see
      // why the tables lack its events.
      inbox.halt(error)
      applier.value.notifier.recordMissing(before: end, because: error)
      return error
    }
  }

  private func refuse(_ commands: [Command], _ error: EngineError) {
    guard case .log(let cause) = error else { return refuse(commands, error, isCertain: true) }
    refuse(commands, error, isCertain: !partition.mayHaveAppended(despite: cause))
  }

  private func refuse(_ commands: [Command], _ error: EngineError, isCertain: Bool) {
    // The error is recorded first, so that a caller who receives it also finds it in the domain's state.
    lifeCycle.note(error)
    for command in commands { command.outcome = .refused(.unavailable(error, isCertain: isCertain)) }
  }

  /// Rejects commands until a retry is due; false if the processor is closed.
  private func waitForRetry(after retryState: inout RetryState) async -> Bool {
    let error = retryState.cause
    lifeCycle.note(error)
    for command in inbox.drain(refusingWith: error) {
      Command.cast(command).waiter.resume(returning: .failure(.unavailable(error, isCertain: true)))
    }
    if retryState.isNewCause {
      metrics.failures.increment()
      logger.error(
        "projection stopped",
        [
          "projection": .string(domain.name.text), "partition": .string(partition.id.description),
          "cause": .error(error),
        ])
    }
    while !inbox.isClosing {
      await inbox.pause(for: retryState.delay, on: loop, time: time)
      if retryState.mayTryAgain(skips: applier.value.skips) { return true }
    }
    return false
  }

  // MARK: The events of other writers

  /// Tracks the end of the partition until the task is cancelled.
  private func observeRemoteEnd() async {
    while !Task.isCancelled {
      do {
        try await partition.observeEnd(from: LogOffset(applier.value.next)) { end in
          inbox.recordRemoteEnd(end.value, tablesEnd: applier.value.next)
        }
      } catch {
        if error == .cancelled || error == .closed { return }
        logger.warning(
          "log subscription failed",
          ["partition": .string(partition.id.description), "cause": .error(error)])
        inbox.requestCatchUp()
        do { try await time.sleep(for: Self.observingPause) } catch { return }
      }
    }
  }

  private func applyRemoteEvents() async throws(EngineError) {
    try await catchUp(through: inbox.takeCatchUpEnd())
  }

  /// Applies events up to `end`, or to the end of the log. If that fails, queries are refused, since the
  /// events that the tables lack may have been acknowledged.
  private func catchUp(through end: Int64? = nil) async throws(EngineError) {
    do { try await writer.catchUp(through: end) } catch {
      let applier = applier.value
      if await applier.lacksEvents(after: error) { applier.notifier.recordMissing(because: error) }
      throw error
    }
  }
}
