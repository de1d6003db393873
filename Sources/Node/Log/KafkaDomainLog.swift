import Cluster
import CommandLine
import Disk
import KafkaClient
public import KafkaLog
package import Log
import Observability
public import Projections
import Sync

/// The events of the node's domains in a Kafka cluster.
package struct KafkaDomainLog: EventSource {
  private let log: KafkaLog

  package init(_ log: KafkaLog) { self.log = log }

  /// Connects to the cluster of a configuration, runs `body`, and disconnects.
  package static func with<Result: Sendable>(
    _ configuration: NodeConfiguration, _ body: (KafkaDomainLog) async throws -> Result
  ) async throws -> Result {
    let log = try KafkaLog(configuration.eventLog.kafka.log(logger: .disabled))
    return try await withCleanup {
      try await body(KafkaDomainLog(log))
    } cleanup: {
      await log.close()
    }
  }

  // MARK: Data directory

  /// Marks a data directory as one whose events are in the cluster, before the first of them is appended there. Throws if the cluster
  /// lacks events of the directory's own log: without a migration, or after an interrupted one.
  func replace(_ ownLog: EventLog, in data: FilePath) async throws {
    if try KafkaEngineMarker(data: data).exists() { return }
    for text in [ClusterDomain.topicText, SyncDomain.topicText] {
      let topic = try TopicName(text)
      // The cluster is contacted in any case, so that a wrong address leaves no marker.
      let exists = try await contains(topic)
      guard Self.hasEvents(of: topic, in: ownLog) else { continue }
      guard exists, try await continues(PartitionID(topic, 0), of: LocalEventSource(ownLog)) else {
        throw Self.notMigrated(topic)
      }
    }
    try mark(data)
  }

  func mark(_ data: FilePath) throws {
    try KafkaEngineMarker(data: data).write(
      brokers: log.configuration.client.brokers, topicPrefix: log.configuration.topicPrefix)
  }

  private static func hasEvents(of topic: TopicName, in log: EventLog) -> Bool {
    log.topics.contains { $0.name == topic && $0.partitions.contains { $0.extent().end > 0 } }
  }

  private static func notMigrated(_ topic: TopicName) -> CommandFailure {
    CommandFailure(
      .data, "the data directory has events of \(topic) that are not in the Kafka cluster",
      hint: "`varve log migrate to-kafka` copies them")
  }

  // MARK: Domains

  /// Opens a domain. Several nodes may do so at once.
  ///
  /// - Parameter ownLog: the node's own log, which may have events from before a change of the engine.
  package func open<Decider: Domain>(
    _ domain: Decider, in engine: ProjectionEngine, ownLog: EventLog
  ) async throws -> DomainService<Decider> {
    let settings = try await prepareTopic(of: domain, in: engine.readModels, ownLog)
    let partition = PartitionID(domain.topic, 0)
    let appender = KafkaPartitionAppender(
      id: partition, batchBytesMaximum: settings.batchBytesMaximum, log: log,
      sharesTables: engine.readModels is ReadModelSchemas)
    return try await engine.open(domain, in: [appender], from: self)
  }

  /// Creates the topic of a domain, or checks the existing one.
  private func prepareTopic(
    of domain: some Projection, in models: any ReadModels, _ ownLog: EventLog
  ) async throws -> TopicSettings {
    guard let settings = try await settings(of: domain.topic) else {
      if Self.hasEvents(of: domain.topic, in: ownLog) { throw Self.notMigrated(domain.topic) }
      if let tables = try await models.current(of: domain.name) {
        throw CommandFailure(
          .data, "the Kafka cluster has no topic \(domain.topic), but there are tables of it: \(tables)",
          hint: "was it deleted? An empty one would mean that nothing ever happened")
      }
      return try await createTopic(domain.topic, domain.topicSettings)
    }
    try TopicBootstrap.validate(settings, of: domain, hint: "see the topic's settings in the Kafka cluster")
    try await log.requireSecondCopy(of: domain.topic)
    let needed = domain.topicSettings
    if settings.batchBytesMaximum >= needed.batchBytesMaximum { return settings }
    try await log.alterTopic(domain.topic, needed)
    return needed
  }

  /// nil if there is no such topic.
  package func settings(of topic: TopicName) async throws(LogError) -> TopicSettings? {
    do throws(LogError) { return try await log.settings(of: topic) } catch .unknownTopic { return nil }
  }

  /// Returns the settings that the topic has in the cluster.
  package func createTopic(_ name: TopicName, _ settings: TopicSettings) async throws -> TopicSettings {
    try await log.createTopic(name, settings)
    return try await log.settings(of: name)
  }

  /// Appends records whatever precedes them.
  package func append(_ records: [Record], to partition: PartitionID) async throws(LogError) {
    try await log.append(records, to: partition)
  }

  // MARK: EventSource

  package func extent(of partition: PartitionID) async throws(LogError) -> OffsetRange {
    try await log.extent(of: partition)
  }

  package func partitions(of topic: TopicName) async throws(LogError) -> Int {
    try await log.partitions(of: topic)
  }

  package func offset(notBefore time: Int64, in partition: PartitionID) async throws(LogError) -> LogOffset {
    try await log.offset(notBefore: time, in: partition)
  }

  package func subscribe(
    to partition: PartitionID, from offset: LogOffset
  ) async throws(LogError) -> any EventSubscription {
    try await log.subscribe(to: partition, from: offset)
  }

  /// Nil: the client library does not report the ids of topics.
  package func history(of partition: PartitionID) -> PartitionHistory? { nil }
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
