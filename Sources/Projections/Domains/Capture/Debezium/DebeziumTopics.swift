import CBOR
import Core
public import EventLog
public import Observability
public import Projections
public import Runtime

/// Writes Debezium's messages of all changes to topics of the event log, one for each table, so that consumers of a Debezium
/// installation can read them from the Kafka port, or from a cluster to which a bridge copies them.
///
/// Each message is written once: the last record of each append has the offset of its change in a header. A topic that cannot be
/// written is stalled while the others go on. The stored position stays before it, and when it works again, the changes are read
/// once more from there.
public struct DebeziumTopics: Sendable {
  private static let consumerName = "canal:debezium"
  /// Marks the end of a topic whose last header names an event that `canal` has lost.
  private static let rewindMarker = "canal:debezium-rewound"
  private static let storingInterval = Duration.seconds(1)
  private static let retryInterval = Duration.seconds(5)

  /// A topic that could not be written.
  private struct Stall {
    let failure: TableFailure
    /// The first changes that it lacks, with which it is tried again.
    let changes: [CapturedChange]
  }

  private let encoder: DebeziumEncoder
  private let consumer: Consumer<CapturedChange>
  private let projection: CaptureProjection
  private let log: EventLog
  private let logger: Logger
  private let time: any TimeSource
  private let stalls = LockedValue<[String: Stall]>([:])

  public init(
    topicPrefix: String, _ readModel: ProjectionService<CaptureProjection>, of projection: CaptureProjection,
    in log: EventLog, logger: Logger, time: any TimeSource
  ) throws {
    encoder = DebeziumEncoder(topicPrefix: topicPrefix)
    let changes = CapturedChangeSource(
      readModel, of: projection, in: log, consumer: try ConsumerName(Self.consumerName), for: .copy)
    consumer = Consumer("writing Debezium topics", reading: changes, logger: logger, time: time)
    self.projection = projection
    self.log = log
    self.logger = logger
    self.time = time
  }

  /// The tables whose topics are stalled.
  public var failures: [TableFailure] { stalls.withLock { $0.values.map(\.failure) } }

  /// The number of the table's description, if a consumer marks a stalled topic. These consumers let other processes report it.
  public static func stalledTable(markedBy consumer: ConsumerName) -> UInt32? {
    consumer.text.hasPrefix("\(Self.consumerName):")
      ? UInt32(consumer.text.dropFirst(Self.consumerName.count + 1)) : nil
  }

  /// Marks the topics whose last header names an event that `canal` has lost, since new changes get its offset and would be skipped. The
  /// log has moved the stored position back, but does not know these headers. Must be called before the capture appends, which hides the
  /// loss.
  public func rewindAfterLoss() async throws {
    let end = try log.partition(PartitionID(projection.topic, 0)).extent(.written).end
    for topic in log.topics where topic.name.text.hasPrefix("\(encoder.topicPrefix).") {
      let target: DerivedPartition
      do { target = try await DerivedPartition(topic.partitions[0]) } catch {
        logger.error("reading a Debezium topic failed", ["cause": .string("\(error)")])
        continue
      }
      guard target.last >= end.value else { continue }
      try await log.commit(ConsumerName(Self.rewindMarker), target.id, position: target.end)
      logger.warning(
        "Debezium topic is ahead of canal, changes may be sent again", ["topic": .string(topic.name.text)])
    }
  }

  /// Writes messages until the task is cancelled.
  public func run() async {
    await consumer.runAttempts { attempt in
      let stalled = Set(stalls.withLock { $0.values.compactMap(\.changes.first?.table.table) })
      for marker in log.consumers {
        guard let table = Self.stalledTable(markedBy: marker.name), !stalled.contains(table) else { continue }
        try await log.removeConsumer(marker.name)
      }
      let recovered = try await withThrowingTaskGroup(of: [String].self) { group in
        group.addTask {
          try await write(attempt)
          return []
        }
        group.addTask { try await awaitRecovery() }
        defer { group.cancelAll() }
        return try await group.next() ?? []
      }
      stalls.withLock { stalls in for name in recovered { stalls[name] = nil } }
    }
  }

  /// Tries the stalled topics until some can be written, and returns their names.
  private func awaitRecovery() async throws -> [String] {
    var recovered: [String] = []
    while recovered.isEmpty {
      try await time.sleep(for: Self.retryInterval)
      for (name, stall) in stalls.withLock({ $0 }) {
        if try await write(stall.changes, to: name, open: nil) != nil { recovered.append(name) }
      }
    }
    return recovered
  }

  private func write(_ attempt: Consumer<CapturedChange>.Attempt) async throws {
    var targets: [String: DerivedPartition] = [:]
    while let batch = try await attempt.next() {
      var topics: [UInt32: String] = [:]
      let changes = Dictionary(grouping: batch) { change in
        let name = topics[change.table.table] ?? encoder.topic(of: change.table)
        topics[change.table.table] = name
        return name
      }
      for (name, changes) in changes where stalls.withLock({ $0[name] == nil }) {
        targets[name] = try await write(changes, to: name, open: targets[name])
      }
      if stalls.withLock({ $0.isEmpty }) { try await attempt.commit(atMostEvery: Self.storingInterval) }
    }
  }

  /// Appends the messages of those changes that a topic does not have yet. Returns nil if the topic has stalled.
  private func write(
    _ changes: [CapturedChange], to name: String, open known: DerivedPartition?
  ) async throws -> DerivedPartition? {
    do {
      var target: DerivedPartition
      if let known { target = known } else { target = try await open(name) }
      for change in changes where change.position.offset > target.last {
        let messages = try encoder.messages(for: change, now: time.wall.milliseconds * 1000).map { message in
          Record(key: message.key, value: message.value, timestamp: change.position.time)
        }
        try await target.add(messages, of: change.position.offset)
      }
      try await target.append()
      let marker = try ConsumerName(Self.rewindMarker)
      if let rewound = log.position(of: marker, in: target.id), rewound.position < target.end {
        try await log.removeConsumer(marker, target.id)
      }
      return target
    } catch {
      try Task.checkCancellation()
      let first = changes[0]
      let failure = TableFailure(
        CapturedTables.Name(first.table.database, first.table.name), at: .debezium,
        cause: "topic \(name): \(error)")
      let marker = try ConsumerName("\(Self.consumerName):\(first.table.table)")
      let source = PartitionID(projection.topic, 0)
      if log.position(of: marker, in: source) == nil {
        try await log.commit(marker, source, position: LogOffset(first.position.offset))
      }
      stalls.withLock { $0[name] = Stall(failure: failure, changes: changes) }
      return nil
    }
  }

  /// Opens a topic, and finds the last change that it has.
  private func open(_ name: String) async throws -> DerivedPartition {
    var settings = TopicSettings()
    // A message is text with two row images, each up to twice as large as in the event.
    settings.recordBytesMaximum = 96 << 20
    settings.batchBytesMaximum = 96 << 20
    settings.queueBytesMaximum = 100 << 20
    let partition = try await log.topic(TopicName(name), creating: settings).partitions[0]
    let target = try await DerivedPartition(partition)
    let rewound = log.position(of: try ConsumerName(Self.rewindMarker), in: target.id)
    return rewound?.position == target.end ? DerivedPartition(shared: partition) : target
  }
}
