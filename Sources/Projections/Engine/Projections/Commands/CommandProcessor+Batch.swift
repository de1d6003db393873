import Core
import Database
import Log
import Observability
import Protobuf
import Runtime

/// Processing of a batch of commands. A failure before the events are durable has no effect; after a later
/// failure, the tables are recovered from the log.
extension CommandProcessor {
  /// The outcome of one command.
  enum Outcome {
    case accepted(Decider.Reply, next: Int64, isRepeated: Bool)
    case refused(Failure)
    /// The batch was full, so the next batch decides the command.
    case postponed

    var isPostponed: Bool { if case .postponed = self { true } else { false } }
  }

  /// The result of reading the tables for a command, before anything is written.
  enum Verdict {
    case decided(Decision<Decider>)
    case repeated(EngineTables.StoredReply)
  }

  /// A batch of decided commands, whose events may not be durable yet.
  struct DecidedBatch {
    var records: [Record] = []
    var attachments: [ByteBuffer] = []
    var bytes = 0
    var next: Int64
    var newestTime: Int64
    /// True if the next command did not fit.
    var isFull = false
    /// True if the events are durable in the log.
    var isAppended = false
  }

  /// Decides all commands of a batch and sends their replies. Throws if the processor cannot continue.
  func process(_ batch: [PendingCommand]) async throws(EngineError) {
    precondition(
      EventLoop.current === applier.value.store.loop, "the applier is confined to the store's loop")
    var commands = batch
    while !commands.isEmpty {
      let lastError = await resolve(commands)
      // Halt before replying. Otherwise a caller could receive the error, find the domain still ready, and
      // have its next command refused too.
      if let lastError { halt(lastError) }
      sendReplies(commands)
      let postponed = commands.filter { pending($0).outcome.isPostponed }
      precondition(postponed.count < commands.count, "each round decides at least its first command")
      commands = postponed
      if let lastError {
        refuse(commands, lastError, isCertain: true)
        sendReplies(commands)
        throw lastError
      }
    }
  }

  /// Sends the replies of decided commands.
  func sendReplies(_ commands: [PendingCommand]) {
    let now = time.monotonic
    var (accepted, refused, next) = (0, 0, 0)
    while next < commands.count {
      let some = next..<min(next + Self.repliesPerWakeup, commands.count)
      // Callers are on a few event loops. Waking each loop once per group of replies avoids a wakeup per
      // reply, and a delay until the last reply.
      EventLoop.coalescingWakeups {
        for index in some {
          let pending = pending(commands[index])
          switch pending.outcome {
          case .postponed: continue
          case .accepted(let reply, let next, let isRepeated):
            let position = ConsistencyToken(partition.id, next: LogOffset(next))
            pending.waiter.resume(
              returning: .success(AcceptedCommand(reply: reply, position: position, isRepeated: isRepeated)))
            accepted += 1
          case .refused(let refusal):
            pending.waiter.resume(returning: .failure(refusal))
            refused += 1
          }
          metrics.commandSeconds.observe(now.since(pending.since))
        }
      }
      next = some.upperBound
    }
    metrics.accepted.increment(by: UInt64(accepted))
    metrics.refused.increment(by: UInt64(refused))
  }

  private static var repliesPerWakeup: Int { 16 }

  /// Decides the commands, with retries.
  ///
  /// - Returns: the error that stops the processor, if any. Commands accepted before it keep their outcome.
  private func resolve(_ commands: [PendingCommand]) async -> EngineError? {
    var attempts = 0
    while true {
      attempts += 1
      do throws(EngineError) {
        if partition.hasOtherWriters || journal != nil { try await applyRemoteEvents() }
        guard let journal else { return try await attempt(commands) }
        try await attempt(commands, through: journal)
        return nil
      } catch {
        switch error {
        case .log(.conflict(_, _, let next)):
          // Another process has appended events, which must be applied before the commands are decided again.
          do throws(EngineError) {
            try await catchUp(through: partition.hasOtherWriters ? next.value : nil)
          } catch {
            refuse(commands, error)
            return error
          }
          if attempts < limits.attemptsMaximum { continue }
          // The tables are up to date, so the processor can continue.
          refuse(commands, error)
          return nil
        case .database(let error) where error.isTransient:
          if attempts < limits.attemptsMaximum { continue }
        case .database(let error) where error.isFaultOfRequest:
          // Halving the batch isolates the invalid command.
          if commands.count > 1 { return await resolveHalves(of: commands) }
          refuse(commands, .database(error))
          return nil
        case .log(.batchTooLarge(let bytes, let maximum)) where commands.count == 1:
          pending(commands[0]).outcome = .refused(.tooLarge(bytes: bytes, maximum: maximum))
          return nil
        case .log(.batchTooLarge), .log(.recordTooLarge):
          if commands.count > 1 { return await resolveHalves(of: commands) }
          refuse(commands, error)
          return nil
        case .log(.notAllowed), .log(.notLeader):
          // Nothing was appended, and the events of the other node can still be followed.
          refuse(commands, error)
          return nil
        case .log(.remote):
          // If Kafka has committed the events after all, they arrive like those of any other node.
          refuse(commands, error)
          return nil
        default: break
        }
        refuse(commands, error)
        return error
      }
    }
  }

  private func resolveHalves(of commands: [PendingCommand]) async -> EngineError? {
    let middle = commands.count / 2
    let (first, rest) = (Array(commands[..<middle]), Array(commands[middle...]))
    let lastError = await resolve(first)
    if lastError != nil || first.contains(where: { pending($0).outcome.isPostponed }) {
      // Later commands must not overtake the postponed commands.
      for command in rest { pending(command).outcome = .postponed }
      return lastError
    }
    return await resolve(rest)
  }

  private func refuse(_ commands: [PendingCommand], _ error: EngineError) {
    let isCertain =
      switch error {
      // A log that failed to sync may still hold the events after a restart. After an append to Kafka, only the
      // response may be lost.
      case .log(.stopped), .log(.remote): false
      // The other nodes of a cluster may still commit an append that this node has stopped waiting for.
      case .log(.closed): replicated == nil
      default: true
      }
    refuse(commands, error, isCertain: isCertain)
  }

  func refuse(_ commands: [PendingCommand], _ error: EngineError, isCertain: Bool) {
    // The error is recorded first, so that a caller who receives it also finds it in the domain's state.
    lifeCycle.note(error)
    for command in commands {
      pending(command).outcome = .refused(.unavailable(error, isCertain: isCertain))
    }
  }

  // MARK: Execution

  /// Decides the commands, applies their events and appends them to the log, in one database transaction.
  ///
  /// - Returns: an error if the events are durable but the tables could not be recovered.
  private func attempt(_ commands: [PendingCommand]) async throws(EngineError) -> EngineError? {
    let applier = applier.value
    var decided = DecidedBatch(next: applier.next, newestTime: applier.newestTime)
    do throws(EngineError) {
      try await applier.store.write(orThrow: EngineError.database) { tables throws(EngineError) in
        decided = DecidedBatch(next: applier.next, newestTime: applier.newestTime)
        do throws(DatabaseError) {
          try await self.decide(commands, into: &decided, tables)
          // Database errors must surface before the events are durable.
          try await tables.flush()
        } catch {
          throw .database(error)
        }
        if decided.records.isEmpty { return }
        try await self.append(&decided, decidingEarlyOn: tables.reader)
        do throws(DatabaseError) {
          try EngineTables.setPosition(self.partition.id, decided.next, tables.writer)
        } catch {
          throw .database(error)
        }
      }
    } catch {
      guard decided.isAppended else { throw error }
      // The events are durable, only the tables lack them.
      logger.warning(
        "read model commit failed, recovering from the log",
        ["projection": .string(domain.name.text), "cause": .error(error)])
      return await recoverTables(through: decided.next)
    }
    if decided.records.isEmpty {
      if let replicated { try await confirm(decided, in: replicated) }
      return nil
    }
    precondition(decided.isAppended, "tables are committed only with events that are in the log")
    metrics.batchCommands.observe(UInt64(commands.count))
    applier.recordWritten(
      reached: decided.next, time: decided.newestTime, keepsSubscription: partition.hasOtherWriters)
    return nil
  }

  /// Checks that a batch without events was decided on all events of the cluster. Other batches prove this by
  /// their conditional append. Without the read barrier, another node might lead by now, or a new leader's
  /// tables might lack the last events of the former leader.
  func confirm(_ batch: DecidedBatch, in log: EventLog) async throws(EngineError) {
    let end: LogOffset
    do throws(LogError) {
      try await log.passBarrier()
      end = try log.partition(partition.id).extent().end
    } catch {
      throw .log(error)
    }
    if end.value > batch.next {
      throw .log(.conflict(partition.id, expectedNext: LogOffset(batch.next), next: end))
    }
  }

  /// Applies a durable batch whose database transaction failed.
  private func recoverTables(through end: Int64) async -> EngineError? {
    do throws(EngineError) {
      try await applier.value.catchUp()
      return nil
    } catch {
      logger.error(
        "read model recovery failed",
        ["projection": .string(domain.name.text), "cause": .error(error)])
      // Halting keeps commands from being decided on outdated tables, and lets the callers of this batch see
      // why the tables lack its events.
      halt(error)
      applier.value.notifier.recordMissing(before: end, because: error)
      return error
    }
  }

  func decide(
    _ commands: [PendingCommand], into batch: inout DecidedBatch, _ tables: Tables
  ) async throws(DatabaseError) {
    let position = try await applier.value.lockPosition(in: tables)
    batch.next = position
    let hasEarlyVerdicts = commands.contains { pending($0).early != nil }
    var keys: Set<ByteBuffer> = []
    for command in commands {
      let pending = pending(command)
      // Commands of one key must stay in order.
      if batch.isFull {
        pending.outcome = .postponed
        continue
      }
      let now = max(time.wall.milliseconds, batch.newestTime)
      let verdict =
        if hasEarlyVerdicts, keys.insert(pending.key).inserted, let early = pending.early,
          early.position == position
        {
          early.verdict
        } else {
          try await verdict(on: pending, at: now, tables.reader)
        }
      switch verdict {
      case .repeated(let earlier): pending.outcome = try repeated(earlier)
      case .decided(.refused(let refusal)): pending.outcome = .refused(.refused(refusal))
      case .decided(.accepted(let newEvents, let reply)):
        try take(newEvents, reply, of: pending, at: now, into: &batch, tables.writer)
        try await tables.flushIfFull()
      }
    }
    precondition(
      batch.next == position + Int64(batch.records.count),
      "events were applied at the offsets of their records")
  }

  func verdict(on pending: Pending, at now: Int64, _ tables: TableReader) async throws(DatabaseError)
    -> Verdict
  {
    if let id = pending.id, let earlier = try await EngineTables.storedReply(id, tables) {
      return .repeated(earlier)
    }
    let context = DecisionContext(now: now, lastLoss: lastLoss(), random: random)
    return .decided(try await domain.decide(pending.command, in: context, reading: tables))
  }

  /// The number of commands between two checks for the end of an append.
  static var commandsPerYield: Int { 8 }

  private func repeated(_ earlier: EngineTables.StoredReply) throws(DatabaseError) -> Outcome {
    do throws(ProtobufError) {
      return .accepted(
        try Decider.Reply(serializedBytes: earlier.reply), next: earlier.nextOffset, isRepeated: true)
    } catch {
      throw .inconsistent(
        reason:
          "the stored reply of an earlier command is not a valid \(Decider.Reply.protoMessageName): \(error)")
    }
  }

  /// Applies a command's events and adds their records to the batch, unless the batch is full.
  private func take(
    _ newEvents: [NewEvent<Decider.Event>], _ reply: Decider.Reply, of pending: Pending, at now: Int64,
    into batch: inout DecidedBatch, _ tables: TableWriter
  ) throws(DatabaseError) {
    // There is neither an event nor a reply to store.
    if newEvents.isEmpty && pending.id == nil {
      pending.outcome = .accepted(reply, next: batch.next, isRepeated: false)
      return
    }
    let encoded: EncodedCommand
    do throws(ProtobufError) {
      encoded = try EncodedCommand(
        newEvents, reply, id: pending.id, key: pending.key, provenance: pending.provenance, at: now)
    } catch {
      throw .inconsistent(reason: "an event cannot be encoded: \(error)")
    }
    precondition(encoded.records.count == max(newEvents.count, 1), "each event has a record")
    let attachments = domain.attachments(of: pending.command)
    let bytes = attachments.reduce(encoded.bytes) { $0 + $1.count }
    if batch.bytes > 0 && batch.bytes + bytes > limits.bytesPerBatch {
      pending.outcome = .postponed
      batch.isFull = true
      return
    }
    // A command without events, but with an id, needs a record for its reply.
    for index in encoded.records.indices {
      let position = EventPosition(partition: partition.id.index, offset: batch.next, time: now)
      if index < newEvents.count { try domain.apply(newEvents[index].event, at: position, to: tables) }
      if let id = pending.id, let reply = encoded.reply, index == encoded.records.count - 1 {
        try EngineTables.write(.reply(reply, to: id, position), tables)
      }
      if EngineTables.isPruned(at: position) { try EngineTables.write(.pruning(position), tables) }
      batch.records.append(encoded.records[index])
      batch.next += 1
    }
    batch.bytes += bytes
    batch.attachments += attachments
    batch.newestTime = now
    pending.outcome = .accepted(reply, next: batch.next, isRepeated: false)
  }

}
