import Core
import Database
import Log
import Observability
import Runtime

/// The single writer of one partition of a domain: it decides queued commands in batches, applies their
/// events to the tables, and appends them to the log. Runs on the store's event loop.
final class CommandProcessor<Decider: Domain>: Sendable {
  typealias Failure = CommandError<Decider.DomainError>
  typealias CommandResult = Result<AcceptedCommand<Decider.Reply>, Failure>

  /// A queued command with its caller.
  final class Pending: PendingCommand, @unchecked Sendable {
    let command: Decider.Command
    let waiter: Waiter<CommandResult>
    /// The outcome of the last attempt. Only the processor uses it.
    var outcome = Outcome.postponed
    /// The verdict that was reached while the command was queued, and the position of the tables that the
    /// verdict is based on.
    var early: (verdict: Verdict, position: Int64)?

    init(
      _ command: Decider.Command, id: ByteBuffer?, key: ByteBuffer, since: MonotonicInstant,
      waiter: Waiter<CommandResult>
    ) {
      self.command = command
      self.waiter = waiter
      super.init(id: id, key: key, since: since)
    }
  }

  /// The limits of a command processor.
  struct Limits: Hashable, Sendable {
    var commandQueue = CommandQueue<PendingCommand>.Limits()
    /// Commands per transaction.
    var commandsPerBatch = 1024
    /// Bytes of events per append; the topic may allow fewer.
    var bytesPerBatch = 512 << 10
    /// Attempts per batch after conflicts.
    var attemptsMaximum = 8
    /// Attempts per batch when other processes append to the partition too.
    static var sharedAttemptsMaximum: Int { 64 }
  }

  private struct State: ~Copyable {
    var commandQueue: CommandQueue<PendingCommand>
    /// Resumes the processor when it waits for commands.
    var idle: Waiter<Void>?
    /// The queued commands that may be decided early, and have not been yet.
    var earlyCommands: ArraySlice<PendingCommand> = []
    /// Resumes the task that waits for `earlyCommands`.
    var earlyIdle: Waiter<Void>?
    /// The running delay before a retry.
    var pause: Task<Void, Never>?
    /// The error with which commands are rejected; nil while they are accepted.
    var refusal: EngineError?
    /// The offset after the last event known to be appended by other processes.
    var remoteEnd: Int64 = 0
    /// True if the processor is to catch up with the whole log: when a flush is due, or after a failure to
    /// track the events of other processes.
    var mustRecheck = false
    var isClosing = false
  }

  let domain: Decider
  let partition: any PartitionAppender
  let limits: Limits
  let time: any TimeSource
  let random: any RandomSource
  /// See `DecisionContext.lastLoss`.
  let lastLoss: @Sendable () -> Int64
  let logger: Logger
  let metrics: ProjectionCounts
  private let state: LockedValue<State>
  /// The state of the tables. No command is decided on damaged tables, because its events could be wrong.
  let lifeCycle: LockedValue<TablesLifeCycle>
  /// Used on the store's event loop only.
  let applier: ThreadConfined<PartitionApplier<Decider>>
  let journal: Journal?
  /// The log, if it is part of a cluster.
  let replicated: EventLog?
  /// The positions of the shared tables; nil unless every node of the cluster may decide commands.
  private let sharedPositions: SharedPositions?
  /// The timer that requests a flush of the journal's pending entries.
  let flushTimer = LockedValue<Task<Void, Never>?>(nil)

  /// The maximum length of a command id.
  static var identifierBytesMaximum: Int { 128 }

  init(
    _ domain: Decider, of partition: any PartitionAppender, applier: PartitionApplier<Decider>,
    lifeCycle: LockedValue<TablesLifeCycle>, limits: Limits, journal: Journal?,
    replicated: EventLog? = nil,
    sharedPositions: SharedPositions? = nil, time: any TimeSource, random: any RandomSource, logger: Logger,
    metrics: ProjectionCounts, lastLoss: @escaping @Sendable () -> Int64
  ) {
    self.lifeCycle = lifeCycle
    self.domain = domain
    self.partition = partition
    self.limits = limits
    self.journal = journal
    self.replicated = replicated
    self.sharedPositions = sharedPositions
    self.time = time
    self.random = random
    self.lastLoss = lastLoss
    self.logger = logger
    self.metrics = metrics
    self.applier = ThreadConfined(applier)
    state = LockedValue(State(commandQueue: CommandQueue(limits.commandQueue)))
  }

  // MARK: Queue

  /// Queues a command, and waits for its reply. Cancelling the caller does not cancel the command.
  func submit(
    _ command: Decider.Command, id: ByteBuffer?
  ) async throws(Failure) -> AcceptedCommand<Decider.Reply> {
    if let id, !(1...Self.identifierBytesMaximum).contains(id.count) {
      throw .badIdentifier(bytes: id.count, maximum: Self.identifierBytesMaximum)
    }
    if let damage = lifeCycle.damage { throw .unavailable(damage, isCertain: true) }
    if replicated?.acceptsAppends == false && sharedPositions == nil {
      throw .unavailable(.log(.notLeader), isCertain: true)
    }
    let key = domain.key(of: command)
    let isEarly = domain.dependsOnKeyAlone(command)
    let answer: CommandResult = await suspend { waiter in
      let pending = Pending(command, id: id, key: key, since: time.monotonic, waiter: waiter)
      let (refusal, idle) = state.withLock { state -> (Failure?, Waiter<Void>?) in
        if let error = state.refusal { return (.unavailable(error, isCertain: true), nil) }
        if case .full(let ofKey, let maximum) = state.commandQueue.add(pending, key: key) {
          return (.overloaded(ofKey: ofKey, maximum: maximum), nil)
        }
        if isEarly { state.earlyCommands.append(pending) }
        return (nil, state.idle.take() ?? (isEarly ? state.earlyIdle.take() : nil))
      }
      if let refusal { waiter.resume(returning: .failure(refusal)) }
      idle?.resume()
    }
    return try answer.get()
  }

  /// Waits for commands, and dequeues one batch. Returns an empty batch if there are remote events to apply,
  /// and nil once the processor is closed and the queue empty.
  private func nextBatch() async -> [PendingCommand]? {
    while true {
      let next = applier.value.next
      let (batch, hasRemoteEvents, isClosing) = state.withLock { state in
        state.earlyCommands = []
        return (
          state.commandQueue.take(limits.commandsPerBatch), state.remoteEnd > next || state.mustRecheck,
          state.isClosing
        )
      }
      if !batch.isEmpty { return batch }
      if isClosing { return nil }
      if hasRemoteEvents { return [] }
      await suspend { (waiter: Waiter<Void>) in
        let mustWait = state.withLock { state in
          if !state.commandQueue.isEmpty || state.isClosing || state.remoteEnd > next || state.mustRecheck {
            return false
          }
          state.idle = waiter
          return true
        }
        if !mustWait { waiter.resume() }
      }
    }
  }

  /// Returns a command that may be decided early, and leaves it in the queue. If no such command is queued,
  /// waits for a new command or for `interruptEarlyDecisions`, and then returns nil.
  func nextEarlyCommand() async -> Pending? {
    if let command = state.withLock({ $0.earlyCommands.popFirst() }) { return pending(command) }
    await suspend { (waiter: Waiter<Void>) in
      let mustWait = state.withLock { state in
        if state.earlyCommands.isEmpty { state.earlyIdle = waiter }
        return state.earlyCommands.isEmpty
      }
      if !mustWait { waiter.resume() }
    }
    return nil
  }

  func interruptEarlyDecisions() { state.withLock { $0.earlyIdle.take() }?.resume() }

  // MARK: Running

  /// Catches up with the log, then processes commands until the processor is closed. Call it on the store's
  /// event loop.
  func run() async {
    let observing =
      partition.hasOtherWriters ? applier.value.store.loop.spawn { await self.observeRemoteEnd() } : nil
    await decide()
    do {
      if let journal { try await release(journal) }
    } catch {
      // The log reports its own failure.
      logger.debug("syncing log failed", ["cause": .error(error)])
    }
    observing?.cancel()
    await observing?.value
    if sharedPositions != nil { await applier.value.store.disconnectWriter() }
  }

  private func decide() async {
    var retryState: RetryState?
    while true {
      do throws(EngineError) {
        try await catchUp()
        retryState = nil
        // The tables are up to date.
        acceptCommands()
        while let batch = await nextBatch() {
          if batch.isEmpty { try await applyRemoteEvents() } else { try await process(batch) }
        }
        return
      } catch {
        var next = RetryState(error, after: retryState)
        if await !waitForRetry(after: &next) { return }
        retryState = next
      }
    }
  }

  /// Tracks the end of a shared partition until the task is cancelled.
  private func observeRemoteEnd() async {
    while !Task.isCancelled {
      do {
        try await partition.observeEnd(from: LogOffset(applier.value.next)) { end in
          // The tables already contain the processor's own events.
          let idle = state.withLock { state -> Waiter<Void>? in
            state.remoteEnd = max(state.remoteEnd, end.value)
            if end.value <= applier.value.next { return nil }
            defer { state.idle = nil }
            return state.idle
          }
          idle?.resume()
        }
      } catch {
        if error == .cancelled || error == .closed { return }
        logger.warning(
          "log subscription failed",
          ["partition": .string(partition.id.description), "cause": .error(error)])
        recheckLog()
        do { try await time.sleep(for: Self.observingPause) } catch { return }
      }
    }
  }

  func recheckLog() {
    state.withLock { state in
      state.mustRecheck = true
      return state.idle.take()
    }?.resume()
  }

  /// The delay before resubscribing after a failure.
  private static var observingPause: Duration { .seconds(1) }

  /// Catches up with the log for the first time. Afterwards `run` takes over on the store's event loop.
  func begin() async {
    journal?.writer.withLock { $0 = self }
    await applier.value.store.loop.run { [self] in
      do throws(EngineError) {
        try await catchUp()
      } catch {
        lifeCycle.note(error)
        state.withLock { $0.refusal = error }
      }
    }
  }

  /// Applies the events that other processes are known to have appended, or all events if `mustRecheck` is
  /// set.
  func applyRemoteEvents() async throws(EngineError) {
    let end = state.withLock { exchange(&$0.mustRecheck, with: false) ? nil : $0.remoteEnd }
    try await catchUp(through: end)
  }

  /// Applies events up to `end`, or to the end of the log. If that fails, queries are refused, since the
  /// events that the tables lack may have been acknowledged.
  func catchUp(through end: Int64? = nil) async throws(EngineError) {
    let applier = applier.value
    do throws(EngineError) {
      if let journal { return try await catchUp(through: end, with: journal) }
      if let sharedPositions { return try await catchUp(through: end ?? .max, after: sharedPositions) }
      if let end { try await applier.catchUp(through: end) } else { try await applier.catchUp() }
    } catch {
      if await applier.lacksEvents(after: error) { applier.notifier.recordMissing(because: error) }
      throw error
    }
  }

  /// Waits briefly for the node that appended the events to apply them to the shared tables, and then applies
  /// any that remain.
  private func catchUp(through end: Int64, after others: SharedPositions) async throws(EngineError) {
    let (applier, id) = (applier.value, partition.id)
    // A conflict may name records that will never be committed.
    let end = min(end, try await applier.source.ends(of: [id])[id]?.value ?? 0)
    if applier.next < end {
      do { applier.recordApplied(before: try await others.wait(for: end, in: id)) } catch {
        throw .database(error)
      }
      // Another node writes this partition now, so this node can close its writing connection.
      await applier.store.disconnectWriter()
      try await applier.catchUp(through: end)
    }
    applier.notifier.recordCaughtUp()
  }

  /// Rejects commands until a retry is due; false if the processor is closed.
  private func waitForRetry(after retryState: inout RetryState) async -> Bool {
    let error = retryState.cause
    lifeCycle.note(error)
    let waiting = state.withLock { state in
      state.refusal = error
      state.earlyCommands = []
      return state.commandQueue.drain()
    }
    for waiting in waiting {
      pending(waiting).waiter.resume(returning: .failure(.unavailable(error, isCertain: true)))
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
    while true {
      if state.withLock({ $0.isClosing }) { return false }
      await pause(for: retryState.delay)
      if retryState.mayTryAgain(skips: applier.value.skips) { return true }
    }
  }

  /// Sleeps, or returns early if the processor is closed.
  private func pause(for delay: Duration) async {
    let pause = applier.value.store.loop.spawn { [time] in
      do throws(CancellationError) {
        try await time.sleep(for: delay)
      } catch {
        // The processor was closed.
        return
      }
    }
    let isClosing = state.withLock { state in
      state.pause = pause
      return state.isClosing
    }
    if isClosing { pause.cancel() }
    await pause.value
  }

  /// Casts a command to this processor's type.
  @inline(__always)
  func pending(_ waiting: PendingCommand) -> Pending { unsafeDowncast(waiting, to: Pending.self) }

  private func acceptCommands() {
    state.withLock { state in
      if !state.isClosing { state.refusal = nil }
    }
  }

  /// Rejects commands from now on, and wakes the processor.
  func halt(_ error: EngineError) {
    let idle = state.withLock { state in
      if !state.isClosing { state.refusal = error }
      defer { state.idle = nil }
      return state.idle
    }
    idle?.resume()
  }

  /// The error with which commands are rejected; nil while they are accepted.
  var refusal: EngineError? { state.withLock { $0.refusal } }

  /// Rejects new commands. Queued commands are still decided.
  func close() {
    let (idle, pause) = state.withLock { state -> (Waiter<Void>?, Task<Void, Never>?) in
      state.isClosing = true
      state.refusal = .closed
      defer { state.idle = nil }
      return (state.idle, state.pause)
    }
    pause?.cancel()
    idle?.resume()
  }
}
