public import Core
public import Database
public import EventLog
import Runtime

/// A running domain: it processes commands, and serves queries and change feeds.
public final class DomainService<Decider: Domain>: RunningProjection, Sendable {
  /// A function that asks the leader of a command's partition to execute the command with its id. It returns
  /// nil if this node is to execute the command.
  public typealias Forwarder =
    @Sendable (Decider.Command, ByteBuffer?) async -> Result<
      AcceptedCommand<Decider.Reply>, CommandError<Decider.DomainError>
    >?

  private struct State: ~Copyable {
    var forwarder: Forwarder?
    var processors: [CommandProcessor<Decider>] = []
    var tasks: [Task<Void, Never>] = []
    /// Callers waiting for the end of a swap or a pause; nil outside a swap or pause.
    var waiting: [Waiter<Void>]?
  }

  public var name: ProjectionName { domain.name }
  var definition: any Projection { domain }
  /// Empty: a domain catches up before it is open.
  var initialEnds: [PartitionID: LogOffset] { [:] }
  public let domain: Decider
  /// See `DecisionContext.lastLoss`.
  public let lastLoss: @Sendable () -> Int64
  let source: any EventSource
  let tables: ActiveReadModel
  private let makeProcessors: @Sendable () -> [CommandProcessor<Decider>]
  private let state = LockedValue(State())

  /// - Parameter makeProcessors: creates a command processor per partition, on the current tables.
  init(
    _ domain: Decider, tables: ActiveReadModel, source: any EventSource,
    lastLoss: @escaping @Sendable () -> Int64,
    makeProcessors: @escaping @Sendable () -> [CommandProcessor<Decider>]
  ) {
    self.domain = domain
    self.source = source
    self.lastLoss = lastLoss
    self.tables = tables
    self.makeProcessors = makeProcessors
  }

  /// Starts the command processors, and waits until their tables have caught up. Observed tables have no processors.
  func start() async {
    let processors = tables.isObserved ? [] : makeProcessors()
    var tasks = tables.isObserved ? tables.startObserving(domain) : []
    for processor in processors {
      await processor.start()
      tasks.append(tables.loop.spawn { await processor.run() })
    }
    let waiting = state.withLock { state in
      precondition(state.tasks.isEmpty, "the processors of the former tables have ended")
      state.processors = processors
      state.tasks = tasks
      defer { state.waiting = nil }
      return state.waiting ?? []
    }
    for waiter in waiting { waiter.resume() }
  }

  /// Stops the command processors after their queued commands. Later commands wait for `start`, unless the domain is closed.
  func stop() async {
    if !tables.lifeCycle.isClosed { state.withLock { $0.waiting = [] } }
    let (processors, tasks) = state.withLock { state in
      defer { state.tasks = [] }
      return (state.processors, state.tasks)
    }
    for processor in processors { processor.close() }
    for task in tasks where tables.isObserved { task.cancel() }
    for task in tasks { await task.value }
  }

  /// Prepares the domain for clients on every node of a cluster. From now on a follower forwards its commands, and every query sees
  /// all commands that any node has acknowledged before, or fails.
  public func serveOnFollowers(forwardingWith forwarder: @escaping Forwarder) {
    precondition(tables.replicated != nil, "the log is part of a cluster")
    state.withLock { $0.forwarder = forwarder }
    tables.isServedOnFollowers.withLock { $0 = true }
  }

  /// True if the nodes of a cluster lead different partitions, which takes a log on Kafka and tables in
  /// PostgreSQL. With SQLite they would gain nothing, since each node applies all events.
  public var isSpread: Bool { tables.isSpread }

  // MARK: Commands

  /// Executes a command. On return its effects are durable and in the tables.
  ///
  /// - Parameters:
  ///   - command: the command.
  ///   - id: an idempotency key: a retry with the same id returns the original reply without further effect.
  /// It is kept for a day.
  @discardableResult
  public func submit(
    _ command: Decider.Command, id: ByteBuffer? = nil
  ) async throws(CommandError<Decider.DomainError>) -> AcceptedCommand<Decider.Reply> {
    if tables.replicated != nil, let forwarder = state.withLock({ $0.forwarder }),
      let outcome = await forwarder(command, id)
    {
      // The leader may have decided on events that this node does not have yet.
      RequestBarrier.renew()
      let accepted = try outcome.get()
      // The command has succeeded even if the tables are late, and queries wait for them. Shared tables have its events already.
      if !tables.store.isPostgres { _ = await tables.reach(accepted.position) }
      return accepted
    }
    return try await execute(command, id: id)
  }

  /// Like `submit`, but never forwards the command.
  public func execute(
    _ command: Decider.Command, id: ByteBuffer?
  ) async throws(CommandError<Decider.DomainError>) -> AcceptedCommand<Decider.Reply> {
    while true {
      guard let processor = await processor(for: command) else {
        throw .unavailable(tables.lifeCycle.takeoverFailure ?? .log(.notLeader), isCertain: true)
      }
      do throws(CommandError<Decider.DomainError>) {
        return try await processor.submit(command, id: id)
      } catch .unavailable(.closed, isCertain: true) where !tables.lifeCycle.isClosed {
        // The tables are being swapped, and a new processor will follow.
        continue
      }
    }
  }

  /// Returns the serialized reply of the command that was accepted with an `id`; nil if no such command was
  /// accepted within a day.
  public func storedReply(to id: ByteBuffer) async throws(QueryError) -> ByteBuffer? {
    try await read(isBrief: true) { tables throws(DatabaseError) in
      try await EngineTables.storedReply(id, tables)?.reply
    }
  }

  private func processor(for command: Decider.Command) async -> CommandProcessor<Decider>? {
    await suspend { (waiter: Waiter<Void>) in
      let mustWait = state.withLock { state in
        state.waiting?.append(waiter)
        return state.waiting != nil
      }
      if !mustWait { waiter.resume() }
    }
    let processors = state.withLock { $0.processors }
    if processors.count <= 1 { return processors.first }
    return processors[domain.partition(of: command, among: processors.count)]
  }

  /// The domain's journal; nil unless `Domain.hasJournal` is true.
  public var journal: Journal? { tables.journal }

  /// Runs `body`, which appends events to the domain's topic itself, and then applies them. Commands wait
  /// meanwhile, and queries go on. `body` must leave no append unfinished, even if it throws.
  ///
  /// It is not an error if the tables cannot take the events yet, since the events are in the log: `refusal`
  /// has the reason then.
  public func withCommandsPaused<Output: Sendable>(_ body: () async throws -> Output) async throws -> Output {
    await tables.mutex.lock()
    defer { tables.mutex.unlock() }
    if tables.lifeCycle.isClosed { throw EngineError.closed }
    await stop()
    let result = await Result<Output, any Error> { try await body() }
    await tables.loop.runUncancelled { [self] in await start() }
    return try result.get()
  }

  // MARK: Queries

  /// Runs a query on a snapshot of the tables.
  ///
  /// - Parameters:
  ///   - position: a position that the snapshot must include, such as that of a reply.
  ///   - timeout: how long to wait for the position.
  ///   - isBrief: true for a few lookups by key, which may then run on the caller's thread.
  ///   - isScan: true if the time of the query grows with the tables. Other queries may take turns with the commands.
  ///   - acceptsOutdated: true to read even tables that have failed to take events. A journal makes up for these events.
  public func read<Output: Sendable>(
    atLeast position: ConsistencyToken? = nil, timeout: Duration = .seconds(2), isBrief: Bool = false,
    isScan: Bool = false,
    acceptsOutdated: Bool = false,
    _ body: @escaping @Sendable (TableReader) async throws(DatabaseError) -> Output
  ) async throws(QueryError) -> Output {
    try await tables.read(
      atLeast: position, timeout: timeout, isBrief: isBrief, isScan: isScan, acceptsOutdated: acceptsOutdated,
      body)
  }

  /// Waits up to a second for a follower's tables to apply the events of its own log, so that an operator
  /// sees the change just made.
  public func catchUpWithOwnLog() async {
    for id in tables.partitions {
      // The query that follows reports a partition that is missing.
      guard let partition = try? tables.replicated?.partition(id) else { continue }
      _ = await tables.notifier(id).wait(for: partition.extent().end.value, timeout: .seconds(1))
    }
  }

  /// Makes sure that no other node of a cluster has acknowledged commands that the tables lack, for callers
  /// that respond from memory. `read` does this itself.
  public func passBarrier() async throws(QueryError) { try await tables.passBarrier() }

  /// Returns the events from `position` on, each once the tables contain it.
  public func events(from position: ConsistencyToken) throws(QueryError) -> EventFeed<Decider.Event> {
    try tables.events(from: position, in: source)
  }

  /// The offset of the oldest event that the log still has.
  public func firstOffset(in partition: PartitionID) async throws(LogError) -> LogOffset {
    try await source.extent(of: partition).first
  }

  /// The position of each partition.
  public var positions: [ConsistencyToken] { tables.tokens }

  /// The generation of the tables in use, which changes after a rebuild.
  public var generation: Generation { tables.storage.generation }

  /// The errors with which partitions reject commands; empty if all accept them.
  public var lastErrors: [PartitionID: EngineError] {
    // During a swap callers wait instead of being rejected.
    let processors = state.withLock { $0.waiting == nil ? $0.processors : [] }
    var lastErrors: [PartitionID: EngineError] = [:]
    for processor in processors { lastErrors[processor.partition.id] = processor.refusal }
    return lastErrors
  }

  /// The error of the first partition that rejects commands; nil if all accept them.
  public var refusal: EngineError? {
    tables.lifeCycle.damage ?? lastErrors.min { $0.key < $1.key }?.value
  }
}

/// An error of a query.
public enum QueryError: Error, Equatable, Sendable {
  case database(DatabaseError)
  /// The tables did not reach the requested position in time.
  case tooEarly(ConsistencyToken, reached: LogOffset)
  /// The tables have failed to apply events of the log, and refuse queries until they have caught up.
  case outdated(PartitionID, cause: EngineError)
  /// The position belongs to another topic.
  case foreignPosition(ConsistencyToken)
}

extension QueryError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .database(let error): "\(error)"
    case .tooEarly(let position, let reached):
      "the tables are at \(position.partition)@\(reached) and have not reached \(position): retry later"
    case .outdated(let partition, let cause): "the tables lack the newest events of \(partition): \(cause)"
    case .foreignPosition(let position): "\(position) is not a position of this read model"
    }
  }
}

/// An error of submitting a command.
public enum CommandError<DomainError: Error & Sendable & Equatable>: Error, Equatable, Sendable {
  case refused(DomainError)
  /// The queue is full, for the command's key or altogether. Retry later.
  case overloaded(ofKey: Bool, maximum: Int)
  /// The command's events exceed the maximum size of an append.
  case tooLarge(bytes: Int, maximum: Int)
  case badIdentifier(bytes: Int, maximum: Int)
  /// The engine cannot process commands at present. If `isCertain` is false, the command may have been
  /// executed; a retry with the same id is safe.
  case unavailable(EngineError, isCertain: Bool)

  public var mayHaveBeenExecuted: Bool {
    if case .unavailable(_, isCertain: false) = self { true } else { false }
  }
}

extension CommandError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .refused(let refusal): "\(refusal)"
    case .overloaded(let ofKey, let maximum):
      "overloaded: \(maximum) commands are queued\(ofKey ? " for the same key" : "") already"
    case .tooLarge(let bytes, let maximum): "events of \(bytes) bytes exceed the maximum of \(maximum)"
    case .badIdentifier(let bytes, let maximum):
      "a command id must have 1 to \(maximum) bytes, not \(bytes)"
    case .unavailable(let error, let isCertain):
      isCertain
        ? "\(error)" : "\(error); the command may have been executed: retry with the same id"
    }
  }
}

/// The result of an accepted command.
public struct AcceptedCommand<Reply: Sendable>: Sendable {
  public let reply: Reply
  /// A read at this position sees the command's effects.
  public let position: ConsistencyToken
  /// True if the command id was known, and this is the original reply.
  public let isRepeated: Bool

  public init(reply: Reply, position: ConsistencyToken, isRepeated: Bool) {
    self.reply = reply
    self.position = position
    self.isRepeated = isRepeated
  }
}
