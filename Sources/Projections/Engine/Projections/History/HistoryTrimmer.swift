public import Log
import Observability
public import Runtime

/// The time for which a domain keeps its events.
public struct HistoryLimit: Hashable, Sendable {
  public let age: Duration

  public init(_ age: Duration) { self.age = age }

  /// The span of events that is deleted at once. Each deletion writes all rows, so it must not be frequent.
  public var step: Duration { min(age / 4, .seconds(86_400)) }
}

/// A service that needs events of a domain besides its tables, or keeps copies of them.
public protocol HistoryDependent: Sendable {
  /// Returns when the service can do without the events before an offset, also after a crash, and throws if it cannot. It is called
  /// before a baseline is written, and again before the events are deleted.
  func release(before offset: LogOffset) async throws
}

/// Replaces the old events of a topic by a baseline. It runs on the node that appends to the log.
///
/// It has no state. Events are deleted only by the run that has verified their baseline, so the run after a crash or a failover
/// begins again.
public struct HistoryTrimmer: Sendable {
  public enum Work: Hashable, Sendable {
    /// Deletes the events before an offset.
    case trim(before: LogOffset)
    /// Replaces a baseline that has lost records by the rows of the tables in use.
    case rescue
  }

  public let limit: HistoryLimit
  private let engine: ProjectionEngine
  private let log: EventLog
  private let id: PartitionID
  private let projections: @Sendable () throws -> [any Projection]

  /// - Parameter projections: returns new values of all projections of the topic, also of those that are not open.
  public init(
    of topic: TopicName, to limit: HistoryLimit, in log: EventLog, engine: ProjectionEngine,
    projections: @escaping @Sendable () throws -> [any Projection]
  ) {
    (id, self.limit, self.log, self.engine) = (PartitionID(topic, 0), limit, log, engine)
    self.projections = projections
  }

  /// Creates the topic for the baselines of a domain's topic, if it is missing.
  @discardableResult
  public static func prepare(_ topic: TopicName, in log: EventLog) async throws(LogError) -> Partition {
    var settings = TopicSettings()
    settings.preallocation = .none
    // The last record of a baseline names the columns of all tables.
    settings.recordBytesMaximum = 32 << 20
    settings.batchBytesMaximum = 32 << 20
    settings.queueBytesMaximum = 64 << 20
    return try await log.topic(topic.baselines, creating: settings).partitions[0]
  }

  private func firstOffset(youngerThan age: Duration) async throws -> LogOffset {
    let time = engine.time.earliest.milliseconds - Int64(age / .milliseconds(1))
    let (key, now) = (LogMoment.Key(try log.topic(id.topic).id, 0), engine.time.wall.milliseconds)
    let recorded = try await log.withMoments { $0.end(of: key, surelyBefore: time, now: now) }
    // As in a replay, the times of the events refine the cut, which may be coarse.
    return max(recorded, try await log.events.offset(notBefore: max(0, time), in: id))
  }

  /// Begins a new segment after each step, and returns the work that is due. Throws if events are overdue, but still needed.
  public func due(dependent: (any HistoryDependent)? = nil) async throws -> Work? {
    guard try log.topic(id.topic).partitions.count == 1 else {
      throw HistoryObstacle("the history of a topic with several partitions cannot be limited")
    }
    let events = try log.partition(id)
    try await Self.prepare(id.topic, in: log)
    try await limitChangeTopics()
    if try await firstOffset(youngerThan: limit.step) > events.segmentStart(of: events.nextOffset) {
      try await events.seal()
    }
    let first = events.extent().first
    let baseline: Baseline?
    do { baseline = try await intactBaseline() } catch EngineError.baseline {
      try await release(before: first, dependent)
      return .rescue
    }
    guard try await firstOffset(youngerThan: limit.age + limit.step) > first else { return nil }
    let expired = events.segmentStart(of: try await firstOffset(youngerThan: limit.age))
    // After a rescue the baseline is newer than the first event, and nothing can be replayed to an earlier offset.
    let earliest = max(first.advanced(by: 1), baseline?.offset ?? .zero)
    guard expired >= earliest else { return nil }
    let allowed = min(expired, try readers().map { events.segmentStart(of: $0.position) }.min() ?? expired)
    let offset = allowed >= earliest ? allowed : expired
    try await release(before: offset, dependent)
    return .trim(before: offset)
  }

  private func intactBaseline() async throws -> Baseline? {
    guard let baseline = try await Baseline.current(of: id.topic, in: log.events) else { return nil }
    let start = baseline.contents.projections.flatMap(\.tables).map(\.firstRecord).min() ?? 0
    let gaps = try await log.events.history(of: PartitionID(id.topic.baselines, 0))?.gaps ?? []
    if gaps.contains(where: { $0.upperBound.value > start }) {
      throw EngineError.baseline(id.topic, reason: "has a gap")
    }
    return baseline
  }

  /// Writes a baseline, and deletes the events and the baselines before it.
  ///
  /// - Parameter loop: it is blocked for long times.
  public func run(_ work: Work, dependent: (any HistoryDependent)? = nil, on loop: EventLoop) async throws {
    let records = try await Self.prepare(id.topic, in: log)
    let writer = BaselineWriter(
      engine: engine, events: try log.partition(id), records: records, projections: projections, loop: loop)
    guard case .trim(let offset) = work else {
      let start = try await writer.writeFromTables()
      try await dependent?.release(before: .zero)
      try await log.deleteRecords(in: records.id, before: start)
      return engine.logger.warning(
        "damaged baseline replaced by the tables in use", ["topic": .string(id.topic.text)])
    }
    let start = try await writer.write(at: offset)
    try await release(before: offset, dependent)
    // The events go last: while they are there, the run after a crash finds that there is work left.
    try await log.deleteRecords(in: records.id, before: start)
    try await log.deleteRecords(in: id, before: offset)
    engine.logger.info(
      "history trimmed", ["topic": .string(id.topic.text), "first": .int(Int(offset.value))])
  }

  private func release(before offset: LogOffset, _ dependent: (any HistoryDependent)?) async throws {
    guard try projections().contains(where: { engine.isOpen($0.name) }) else {
      throw HistoryObstacle("its tables are not open on this node, so a baseline could not be verified")
    }
    if let reader = try readers().first(where: { $0.position < offset }) {
      throw HistoryObstacle("\(reader.name) still needs the events from offset \(reader.position) on")
    }
    try await dependent?.release(before: offset)
  }

  /// The consumers and the open tables. The snapshots of those tables do not count, since the baseline replaces them.
  private func readers() throws -> [(name: String, position: LogOffset)] {
    let names = try projections().map(\.name)
    let consumers = log.consumers.filter { consumer in
      consumer.partition == id && !names.contains { Snapshot.isConsumer(consumer.name, of: $0) }
    }
    let tables = engine.running.withLock { $0 }.compactMap { service in
      service.tables.positions[id].map { (name: "the projection \(service.name)", position: LogOffset($0)) }
    }
    return consumers.map { (name: "the consumer \($0.name)", position: $0.position) } + tables
  }

  /// Without a deadline, compaction would leave the former rows in a quiet change topic.
  private func limitChangeTopics() async throws {
    for topic in log.topics where topic.settings.changeSources?.contains(id.topic.text) == true {
      let lag = max(limit.age, topic.settings.compactionLag)
      if let current = topic.settings.compactionLagMaximum, current <= lag { continue }
      try await log.alterTopic(topic.name) { $0.compactionLagMaximum = lag }
    }
  }
}
