import CommandLine
package import Disk
import KafkaClient
public import KafkaLog
public import Log
public import Projections

/// The events of a node's domains in a Kafka cluster, which several nodes may share.
public struct KafkaDomainLog: DomainLog {
  private let log: KafkaLog
  private let ownLog: EventLog?
  private let sharesTables: Bool

  /// - Parameters:
  ///   - ownLog: the log in the data directory, which may have events from before a change of the engine.
  ///   - sharesTables: true if nodes lock the position in shared tables before they append.
  public init(_ log: KafkaLog, replacing ownLog: EventLog? = nil, sharesTables: Bool = false) {
    self.log = log
    self.ownLog = ownLog
    self.sharesTables = sharesTables
  }

  public var events: any EventSource { KafkaEventSource(log: log) }

  /// Shared tables need none, because a node commits them before it acknowledges a command.
  public var barrier: (any ReadBarrier)? { sharesTables ? nil : KafkaBarrier(log: log) }

  public func settings(of topic: TopicName) async throws(LogError) -> TopicSettings? {
    do { return try await log.settings(of: topic) } catch .unknownTopic { return nil }
  }

  public func addTopic(_ topic: TopicName, _ settings: TopicSettings) async throws(LogError) {
    try await log.createTopic(topic, settings)
  }

  public func upgradeTopic(_ topic: TopicName, from current: TopicSettings, to needed: TopicSettings)
    async throws(LogError)
  {
    try await log.requireSecondCopy(of: topic)
    if current.batchBytesMaximum < needed.batchBytesMaximum { try await log.alterTopic(topic, needed) }
  }

  public func checkCreation(of projection: some Projection, in models: any ReadModels)
    async throws(EngineError)
  {
    let topic = projection.topic
    if hasOwnEvents(of: topic) {
      throw .missingTopic(topic, reason: Self.notMigrated(topic).description)
    }
    guard let tables = try await models.current(of: projection.name) else { return }
    throw .missingTopic(
      topic,
      reason:
        "the Kafka cluster has no topic \(topic), but there are tables of it: \(tables); was it deleted? An empty one would mean that nothing ever happened"
    )
  }

  public func appenders(of topic: TopicName, isShared: Bool) async throws(LogError) -> [any PartitionAppender]
  {
    let settings = try await log.settings(of: topic)
    return (0..<settings.partitions).map { index in
      KafkaPartitionAppender(
        id: PartitionID(topic, index), batchBytesMaximum: settings.batchBytesMaximum, log: log,
        sharesTables: sharesTables)
    }
  }

  public func append(_ records: [Record], to partition: PartitionID) async throws(LogError) {
    try await log.append(records, to: partition)
  }

  /// The client library retries in silence, so until a command is refused nothing else notices an outage.
  public func checkConnection(to partition: PartitionID) async throws(LogError) {
    _ = try await log.extent(of: partition)
  }

  public func disconnect() async { await log.close() }

  // MARK: Data directory

  /// Marks a data directory as one whose events are in the cluster, before the first of them is appended there. Throws if the cluster
  /// lacks events of the directory's own log: without a migration, or after an interrupted one.
  ///
  /// - Parameter topics: those that a migration copies.
  package func takeOver(_ data: FilePath, topics: [TopicName]) async throws {
    if try KafkaEngineMarker(data: data).exists() { return }
    for topic in topics {
      // The cluster is contacted in any case, so that a wrong address leaves no marker.
      let exists = try await events.contains(topic)
      guard let ownLog, hasOwnEvents(of: topic) else { continue }
      guard exists, try await events.continues(PartitionID(topic, 0), of: ownLog.events) else {
        throw Self.notMigrated(topic)
      }
    }
    try mark(data)
  }

  package func mark(_ data: FilePath) throws {
    try KafkaEngineMarker(data: data).write(
      brokers: log.configuration.client.brokers, topicPrefix: log.configuration.topicPrefix)
  }

  private func hasOwnEvents(of topic: TopicName) -> Bool {
    ownLog?.partitions.contains { $0.id.topic == topic && $0.extent().end > 0 } ?? false
  }

  private static func notMigrated(_ topic: TopicName) -> CommandFailure {
    CommandFailure(
      .data, "the data directory has events of \(topic) that are not in the Kafka cluster",
      hint: "`varve log migrate to-kafka` copies them")
  }
}

private struct KafkaBarrier: ReadBarrier {
  let log: KafkaLog

  func pass(_ partition: PartitionID) async throws(LogError) -> LogOffset {
    try await log.committedEnd(of: partition)
  }
}

private struct KafkaEventSource: EventSource {
  let log: KafkaLog

  func extent(of partition: PartitionID) async throws(LogError) -> OffsetRange {
    try await log.extent(of: partition)
  }

  func partitions(of topic: TopicName) async throws(LogError) -> Int { try await log.partitions(of: topic) }

  func offset(notBefore time: Int64, in partition: PartitionID) async throws(LogError) -> LogOffset {
    try await log.offset(notBefore: time, in: partition)
  }

  func subscribe(to partition: PartitionID, from offset: LogOffset) async throws(LogError)
    -> any EventSubscription
  {
    try await log.subscribe(to: partition, from: offset)
  }

  /// Nil: the client library does not report the ids of topics.
  func history(of partition: PartitionID) -> PartitionHistory? { nil }
}

extension KafkaSubscription: EventSubscription {}

/// Appends a domain's events to a partition in a Kafka cluster.
private struct KafkaPartitionAppender: PartitionAppender {
  let id: PartitionID
  let batchBytesMaximum: Int
  let log: KafkaLog
  /// True if nodes lock the position in shared tables before they append.
  let sharesTables: Bool
  /// Other nodes append, too.
  var isShared: Bool { true }

  func append(_ events: [Record], at first: LogOffset) async throws(LogError) -> LogOffset {
    try await log.writer(of: id).append(events, at: first, isAlone: sharesTables)
  }

  /// A no-op: nodes take turns by fencing each other.
  func yieldAppendTurn() {}

  func observeEnd(from next: LogOffset, _ onAppend: (LogOffset) -> Void) async throws(LogError) {
    var subscription = try await log.subscribe(to: id, from: next)
    while true { onAppend(LogOffset(try await subscription.next().header.nextOffset)) }
  }
}
