public import EventLog
import Observability
public import Runtime

/// The time for which a domain keeps its events.
public struct HistoryLimit: Hashable, Sendable {
  public let age: Duration

  public init(_ age: Duration) { self.age = age }

  /// The span of events that is deleted at once. Each deletion writes all rows, so deletions must not be
  /// frequent.
  public var step: Duration { min(age / 4, .seconds(86_400)) }
}

/// A service that needs events of a domain besides its tables, or keeps copies of them. Such a domain has one partition.
public protocol HistoryDependent: Sendable {
  /// Returns when the service can do without the events before an offset, also after a crash, and throws if it cannot. It is called
  /// before a baseline is written, and again before the events are deleted.
  func release(before offset: LogOffset) async throws
}

/// The job that replaces the old events of a topic with a baseline. It runs on the node that appends to the
/// log.
///
/// It has no state. Events are deleted only by the run that has verified their baseline, so the run after a
/// crash or a failover begins again.
public struct HistoryTrimmer: Sendable {
  public enum Work: Hashable, Sendable {
    /// Deletes the events before an offset of each partition.
    case trim(before: Positions)
    /// Replaces a baseline that has lost records by the rows of the tables in use.
    case rescue
  }

  public let limit: HistoryLimit
  private let engine: ProjectionEngine
  private let log: EventLog
  private let topic: TopicName
  private let projections: @Sendable () throws -> [any Projection]

  /// - Parameter projections: returns new instances of all projections of the topic, including projections
  ///   that are not open.
  public init(
    of topic: TopicName, to limit: HistoryLimit, in log: EventLog, engine: ProjectionEngine,
    projections: @escaping @Sendable () throws -> [any Projection]
  ) {
    self.topic = topic
    self.limit = limit
    self.log = log
    self.engine = engine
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

  private func firstOffset(of id: PartitionID, youngerThan age: Duration) async throws -> LogOffset {
    let time = engine.time.earliest.milliseconds - Int64(age / .milliseconds(1))
    let key = LogMoment.Key(try log.topic(topic).id, id.index)
    let now = engine.time.wall.milliseconds
    let recorded = try await log.withMoments { $0.end(of: key, surelyBefore: time, now: now) }
    // As in a replay, the times of the events refine the cut, which may be coarse.
    return max(recorded, try await log.events.offset(notBefore: max(0, time), in: id))
  }

  /// Starts new segments once per `HistoryLimit.step`. All partitions do so together, or each would need a
  /// baseline at a time of its own.
  private func sealSegments(of partitions: [Partition]) async throws {
    for events in partitions
    where try await firstOffset(of: events.id, youngerThan: limit.step)
      > events.segmentStart(of: events.nextOffset)
    {
      for partition in partitions
      where partition.segmentStart(of: partition.nextOffset) < partition.nextOffset {
        try await partition.seal()
      }
      return
    }
  }

  /// Seals segments, and returns the work that is due. Throws if events are overdue, but still needed.
  public func due(dependent: (any HistoryDependent)? = nil) async throws -> Work? {
    let partitions = try log.topic(topic).partitions
    try await Self.prepare(topic, in: log)
    try await limitChangeTopics()
    try await sealSegments(of: partitions)
    let start = Positions(uniqueKeysWithValues: partitions.map { ($0.id, $0.extent().first.value) })
    do { try await requireIntactBaseline() } catch EngineError.baseline {
      try await release(before: start, dependent)
      return .rescue
    }
    var overdue: [PartitionID] = []
    for (id, first) in start
    where try await firstOffset(of: id, youngerThan: limit.age + limit.step).value > first {
      overdue.append(id)
    }
    if overdue.isEmpty { return nil }
    var expired = start
    var allowed = start
    for events in partitions {
      let id = events.id
      let young = try await firstOffset(of: events.id, youngerThan: limit.age)
      let needed = try readers(of: id).map(\.position).reduce(young, min)
      expired[id] = max(start[id, default: 0], events.segmentStart(of: young).value)
      allowed[id] = max(start[id, default: 0], events.segmentStart(of: needed).value)
    }
    // If readers still need all overdue events, trying `expired` makes `release` throw an error that names
    // such a reader.
    for cut in [allowed, expired] where overdue.contains(where: { cut[$0] != start[$0] }) {
      try await release(before: cut, dependent)
      return .trim(before: cut)
    }
    return nil
  }

  private func requireIntactBaseline() async throws {
    guard let baseline = try await Baseline.current(of: topic, in: log.events) else { return }
    let start = baseline.contents.projections.flatMap(\.tables).map(\.firstRecord).min() ?? 0
    let gaps = try await log.events.history(of: PartitionID(topic.baselines, 0))?.gaps ?? []
    if gaps.contains(where: { $0.upperBound.value > start }) {
      throw EngineError.baseline(topic, reason: "has a gap")
    }
  }

  /// Writes a baseline, and deletes the events and the baselines before it.
  ///
  /// - Parameter loop: an event loop that may be blocked for a long time.
  public func run(_ work: Work, dependent: (any HistoryDependent)? = nil, on loop: EventLoop) async throws {
    let records = try await Self.prepare(topic, in: log)
    let writer = BaselineWriter(
      engine: engine, events: try log.topic(topic), records: records, projections: projections, loop: loop)
    guard case .trim(let cut) = work else {
      let start = try await writer.writeFromTables()
      try await dependent?.release(before: .zero)
      try await log.deleteRecords(in: records.id, before: start)
      return engine.logger.warning(
        "damaged baseline replaced by the tables in use", ["topic": .string(topic.text)])
    }
    let start = try await writer.write(at: cut)
    try await release(before: cut, dependent)
    // The events are deleted last: while they exist, the run after a crash finds that there is work left.
    try await log.deleteRecords(in: records.id, before: start)
    for first in cut.tokens where try log.partition(first.partition).extent().first < first.next {
      try await log.deleteRecords(in: first.partition, before: first.next)
    }
    engine.logger.info(
      "history trimmed", ["topic": .string(topic.text), "first": .int(Int(cut.total))])
  }

  private func release(before cut: Positions, _ dependent: (any HistoryDependent)?) async throws {
    guard try projections().contains(where: { engine.isOpen($0.name) }) else {
      throw HistoryObstacle("its tables are not open on this node, so a baseline could not be verified")
    }
    precondition(dependent == nil || cut.count == 1, "a domain with a dependent has one partition")
    for first in cut.tokens {
      if let reader = try readers(of: first.partition).first(where: { $0.position < first.next }) {
        throw HistoryObstacle(
          "\(reader.name) still needs the events of \(first.partition) from offset \(reader.position) on")
      }
      try await dependent?.release(before: first.next)
    }
  }

  /// Returns the consumers and open tables that read a partition. Snapshots of the topic's projections are
  /// left out, since the baseline replaces them.
  private func readers(of id: PartitionID) throws -> [(name: String, position: LogOffset)] {
    let names = try projections().map(\.name)
    let consumers = log.consumers.filter { consumer in
      consumer.partition == id && !names.contains { Snapshot.isConsumer(consumer.name, of: $0) }
    }
    let tables = engine.running.withLock { $0 }.compactMap { service in
      service.tables.positions[id].map { (name: "the projection \(service.name)", position: LogOffset($0)) }
    }
    return consumers.map { (name: "the consumer \($0.name)", position: $0.position) } + tables
  }

  /// Sets a compaction deadline on the topic's change topics. Without a deadline, old rows would stay in a
  /// quiet change topic.
  private func limitChangeTopics() async throws {
    for topic in log.topics where topic.settings.changeSources?.contains(self.topic.text) == true {
      let lag = max(limit.age, topic.settings.compactionLag)
      if let current = topic.settings.compactionLagMaximum, current <= lag { continue }
      try await log.alterTopic(topic.name) { $0.compactionLagMaximum = lag }
    }
  }
}
