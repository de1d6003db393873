public import Database
public import EventLog
import Observability
import Runtime

/// A running projection without commands, which only applies events.
public final class ProjectionService<Followed: Projection>: RunningProjection, Sendable {
  var name: ProjectionName { projection.name }
  var definition: any Projection { projection }
  var initialEnds: [PartitionID: LogOffset] { tables.initialEnds }
  public let projection: Followed
  let source: any EventSource
  let tables: ActiveReadModel
  private let failures: LockedValue<[PartitionID: EngineError]> = LockedValue([:])
  private let tasks = LockedValue<[Task<Void, Never>]>([])
  private let time: any TimeSource
  private let logger: Logger
  private let metrics: ProjectionCounts

  init(
    _ projection: Followed, tables: ActiveReadModel, source: any EventSource,
    time: any TimeSource, logger: Logger, metrics: ProjectionCounts
  ) {
    self.projection = projection
    self.source = source
    self.tables = tables
    self.time = time
    self.logger = logger
    self.metrics = metrics
  }

  /// Starts a `PartitionApplier` per partition, on the current tables.
  func start() async {
    precondition(tasks.withLock { $0.isEmpty }, "the appliers of the former tables have ended")
    failures.withLock { $0 = [:] }
    if tables.isObserved { return tasks.withLock { $0 = tables.startObserving(projection) } }
    for partition in tables.partitions {
      let applier = ThreadConfined(
        // Used on the store's loop only, by its own task.
        PartitionApplier(
          EventApplier(projection: projection, partition: partition), into: tables.store, from: source,
          skips: tables.skips, gaps: tables.gaps, notifier: tables.notifier(partition), time: time))
      applier.value.recordsSpans = true
      let task = tables.loop.spawn { [self] in await follow(applier.value) }
      tasks.withLock { $0.append(task) }
    }
  }

  func stop() async {
    let tasks = tasks.withLock { tasks in
      defer { tasks = [] }
      return tasks
    }
    for task in tasks { task.cancel() }
    for task in tasks { await task.value }
  }

  /// Applies events as they arrive, until the task is cancelled.
  private func follow(_ applier: PartitionApplier<Followed>) async {
    var retryState: RetryState?
    while !Task.isCancelled {
      do {
        while true {
          let before = applier.next
          // While recovering, do not wait for new events, or the failure would stay reported on an idle
          // topic.
          let isRecovering = retryState != nil || applier.notifier.causeOfMissing != nil
          _ = try await applier.applyNext(waiting: !isRecovering)
          retryState = nil
          metrics.events.increment(by: UInt64(max(0, applier.next - before)))
          failures.withLock { $0[applier.partition] = nil }
        }
      } catch {
        if Task.isCancelled { return }
        if case .log(.closed) = error { return }
        switch error {
        // Readers that need these events wait for a position. Other readers can use the tables meanwhile.
        case .stopped, .database: break
        default:
          if await applier.lacksEvents(after: error) { applier.notifier.recordMissing(because: error) }
        }
        failures.withLock { $0[applier.partition] = error }
        tables.lifeCycle.note(error)
        var next = RetryState(error, after: retryState)
        if next.isNewCause {
          metrics.failures.increment()
          logger.error(
            "projection stopped",
            [
              "projection": .string(name.text), "partition": .string(applier.partition.description),
              "cause": .error(error),
            ])
        }
        if await !waitForRetry(after: &next) { return }
        retryState = next
      }
    }
  }

  private func waitForRetry(after retryState: inout RetryState) async -> Bool {
    while true {
      do {
        try await time.sleep(for: retryState.delay)
      } catch {
        return false
      }
      if retryState.mayTryAgain(skips: tables.skips) { return true }
    }
  }

  // MARK: Queries

  /// Runs a query on a snapshot of the tables that includes everything before `position`.
  public func read<Output: Sendable>(
    atLeast position: ConsistencyToken? = nil, timeout: Duration = .seconds(2),
    _ body: @escaping @Sendable (TableReader) async throws(DatabaseError) -> Output
  ) async throws(QueryError) -> Output {
    try await tables.read(atLeast: position, timeout: timeout, body)
  }

  /// Returns the events from `position` on, each once the tables contain it.
  public func events(from position: ConsistencyToken) throws(QueryError) -> EventFeed<Followed.Event> {
    try tables.events(from: position, in: source)
  }

  /// The position of each partition.
  public var positions: [ConsistencyToken] { tables.tokens }

  /// The errors of stopped partitions; empty if all are running.
  public var lastErrors: [PartitionID: EngineError] { failures.withLock { $0 } }
}
