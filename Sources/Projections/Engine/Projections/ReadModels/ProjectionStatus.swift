import Database
public import EventLog
package import Observability
package import Runtime

/// The status of a projection, read from its tables by another process.
package struct ProjectionStatus: Sendable {
  package let positions: Positions
  /// The events at which the projection has stopped.
  package let failures: [ProjectionFailure]
  /// The loss of events that keeps a node from opening these tables.
  package fileprivate(set) var loss: EventLoss?
}

extension ReadModels {
  /// Compares a generation of tables with the log.
  package func status(
    of projection: some Projection, _ generation: Generation, log: any EventSource, on loop: EventLoop
  ) async throws -> ProjectionStatus {
    let check = try await LossCheck(of: projection, in: self, against: log)
    var status = try await read(generation, on: loop) { tables in
      try await ProjectionStatus(
        positions: EngineTables.positions(of: check.partitions, tables), failures: tables.failures())
    }
    do {
      try await check.requireAppliedRanges()
      try check.requireEvents(after: status.positions)
    } catch .lost(_, let found) {
      status.loss = found
    }
    return status
  }
}

/// The status of a running projection in one partition, for health reports and metrics.
public struct ProjectionPartitionStatus: Equatable, Sendable {
  /// The distance between the tables and the log.
  public struct Lag: Hashable, Sendable {
    /// Missing events, in offsets.
    public let events: Int64
    /// The age of the oldest missing event, too short by up to one sampling interval.
    public let time: Duration
  }

  public let projection: ProjectionName
  public let partition: PartitionID
  /// The offset of the next event to apply.
  public let position: LogOffset
  /// The distance from the end of the log; nil if the log lacks the partition.
  public let lag: Lag?
  /// The error that stops the projection; nil if it is running.
  public let lastError: EngineError?
  /// True while queries fail because the tables lack events.
  public let isOutdated: Bool
  /// The number of offsets that the log had when the tables were opened, and that the tables still lack.
  public let backlog: Int64

  package init(
    projection: ProjectionName, at position: ConsistencyToken, lag: Lag?, lastError: EngineError?,
    isOutdated: Bool = false, backlog: Int64 = 0
  ) {
    self.projection = projection
    partition = position.partition
    self.position = position.next
    self.lag = lag
    self.lastError = lastError
    self.isOutdated = isOutdated
    self.backlog = backlog
  }
}

extension [PartitionID: LagTracker] {
  /// Returns how far and for how long tables have been behind in a partition, given the log's end.
  package mutating func lag(of position: ConsistencyToken, behind end: LogOffset, at now: MonotonicInstant)
    -> ProjectionPartitionStatus.Lag
  {
    let next = position.next.value
    let time = self[position.partition, default: LagTracker()].record(position: next, end: end.value, at: now)
    return .init(events: Swift.max(0, end.value - next), time: time)
  }
}

/// A running projection, with or without commands.
protocol RunningProjection: Sendable {
  var name: ProjectionName { get }
  var definition: any Projection { get }
  var tables: ActiveReadModel { get }
  var source: any EventSource { get }
  /// The ends of the log at the start, for a projection that is open before it has caught up.
  var initialEnds: [PartitionID: LogOffset] { get }
  /// The errors of stopped partitions; empty if all are running.
  var lastErrors: [PartitionID: EngineError] { get }
  /// Starts the writers on the current tables.
  func start() async
  /// Returns once nothing writes to the tables.
  func stop() async
}

extension RunningProjection {
  var version: Int { definition.version }

  func close() async throws(EngineError) {
    await tables.mutex.lock()
    defer { tables.mutex.unlock() }
    tables.lifeCycle.record(.closed)
    await stop()
    try await tables.close()
  }

  /// Returns the status of each partition, in order.
  func statuses(in log: EventLog) -> [ProjectionPartitionStatus] {
    let lastErrors = lastErrors
    let damage = tables.lifeCycle.damage
    let takeoverFailure = tables.lifeCycle.takeoverFailure
    return tables.tokens.map { token in
      let partition = token.partition
      let position = token.next
      return ProjectionPartitionStatus(
        projection: name, at: token,
        lag: log.durableEnd(of: partition).map { end in
          tables.lags.withLock { $0.lag(of: token, behind: end, at: tables.time.monotonic) }
        }, lastError: damage ?? takeoverFailure ?? lastErrors[partition],
        isOutdated: tables.notifier(partition).causeOfMissing != nil,
        backlog: max(0, (initialEnds[partition] ?? position).value - position.value))
    }
  }
}

extension EventLog {
  func durableEnd(of id: PartitionID) -> LogOffset? {
    do {
      return try partition(id).extent().end
    } catch {
      // The log is being closed.
      return nil
    }
  }
}

/// The gauges of running projections. Their names are literals, because a test looks for them in
/// docs/reference/metrics.md.
enum ProjectionStatusMetrics {
  static func register(
    in registry: MetricRegistry, _ statuses: @escaping @Sendable () -> [ProjectionPartitionStatus]
  ) {
    @Sendable func each(_ read: (ProjectionPartitionStatus) -> Double?) -> [(labels: [String], value: Double)]
    {
      statuses().compactMap { status in
        read(status).map { ([status.projection.text, "\(status.partition.index)"], $0) }
      }
    }
    registry.gauge(
      "varve_projection_position", help: "Offset of the next event to apply.",
      labels: ["projection", "partition"]
    ) { each { Double($0.position.value) } }
    registry.gauge(
      "varve_projection_lag_events", help: "Events in the log that the tables lack, in offsets.",
      labels: ["projection", "partition"]
    ) { each { $0.lag.map { Double($0.events) } } }
    registry.gauge(
      "varve_projection_lag_seconds", help: "Age of the oldest event that the tables lack.",
      labels: ["projection", "partition"]
    ) { each { $0.lag.map { Double($0.time.wholeNanoseconds) / 1e9 } } }
    registry.gauge(
      "varve_projection_stopped", help: "1 while a projection is stopped by an error.",
      labels: ["projection", "partition"]
    ) { each { $0.lastError == nil ? 0 : 1 } }
  }
}

/// A tracker of how long one partition's tables have been behind the log. It samples the log's end, and reads
/// no events.
package struct LagTracker {
  private struct Sample {
    let end: Int64
    let time: MonotonicInstant
  }

  /// The maximum number of samples. Beyond this number every second sample is dropped, but never the oldest.
  static let countMaximum = 256

  /// Ends of the log, each with the time when it was first seen, that the tables have not reached.
  private var samples: [Sample] = []

  package init() {}

  var count: Int { samples.count }

  /// Records the current positions of the tables and the log.
  ///
  /// - Returns: the age of the oldest missing event; zero if the tables are up to date. It is too short by up
  /// to one sampling interval.
  package mutating func record(position: Int64, end: Int64, at now: MonotonicInstant) -> Duration {
    samples.removeAll { $0.end <= position }
    if end > position && end > (samples.last?.end ?? position) { samples.append(Sample(end: end, time: now)) }
    if samples.count > Self.countMaximum {
      samples = samples.enumerated().filter { $0.offset % 2 == 0 }.map(\.element)
    }
    return samples.first.map { now.since($0.time) } ?? .zero
  }
}

/// The metrics of command processing and projections.
package final class ProjectionMetrics: Sendable {
  private let commandSeconds: MetricFamily<Histogram>
  private let batchCommands: MetricFamily<Histogram>
  private let commands: MetricFamily<Counter>
  private let events: MetricFamily<Counter>
  private let failures: MetricFamily<Counter>

  init(_ registry: MetricRegistry) {
    commandSeconds = registry.histogram(
      "varve_projection_command_seconds", help: "Time from a command's arrival to its reply.",
      labels: ["projection"], buckets: .seconds)
    batchCommands = registry.histogram(
      "varve_projection_batch_commands", help: "Commands decided in one transaction.",
      labels: ["projection"], buckets: .counts)
    commands = registry.counter(
      "varve_projection_commands_total", help: "Commands processed, by outcome.",
      labels: ["projection", "outcome"])
    events = registry.counter(
      "varve_projection_events_total", help: "Events applied to the tables.", labels: ["projection"])
    failures = registry.counter(
      "varve_projection_failures_total", help: "Projections stopped by an error.", labels: ["projection"])
  }

  package func counts(of projection: ProjectionName) -> ProjectionCounts {
    let name = projection.text
    return ProjectionCounts(
      commandSeconds: commandSeconds.with(name), batchCommands: batchCommands.with(name),
      accepted: commands.with(name, "accepted"), refused: commands.with(name, "refused"),
      events: events.with(name), failures: failures.with(name))
  }
}

/// The metrics of one projection.
package struct ProjectionCounts: Sendable {
  let commandSeconds: Histogram
  let batchCommands: Histogram
  package let accepted: Counter
  package let refused: Counter
  package let events: Counter
  package let failures: Counter
}

/// The source of the statuses of declared projections, which the engine does not run itself.
package struct DeclaredStatuses: Sendable {
  package let read: @Sendable () -> [ProjectionPartitionStatus]

  package init(_ read: @escaping @Sendable () -> [ProjectionPartitionStatus]) { self.read = read }
}
