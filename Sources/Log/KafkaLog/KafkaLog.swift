package import Core
package import EventLog
public import KafkaClient
package import LibP2P
import LogReplication
import Runtime

/// The topics of a Kafka cluster that hold a log of Varve: a topic for each topic of the log, and
/// `varve.leader`.
///
/// docs/internals/kafka-log.md explains how nodes use them.
public final class KafkaLog: Sendable {
  public struct Configuration: Sendable {
    public var client: KafkaClientSettings
    /// The prefix of the topics' names in the Kafka cluster.
    public var topicPrefix = ""
    /// Replicas of new topics; nil for the cluster's default.
    public var replicas: Int?
    /// See `EventLog.Configuration.sharedTopics`.
    package var sharedTopics: Set<TopicName> = []
    /// The topics of other programs that declared projections may read, by their names in the cluster.
    public var externalTopics: [String] = []

    public init(client: KafkaClientSettings) { self.client = client }
  }

  /// The longest time for a transaction. A Kafka cluster takes up to 20 s to replace a broker that has died.
  static let transactionTimeout = Duration.seconds(30)
  /// Time in which all brokers learn of a new topic. librdkafka allows the same time.
  private static let propagationTime = Duration.seconds(30)
  /// The prefix of the log's internal topics. Kafka reserves such names, so these topics get a further prefix
  /// in the Kafka cluster.
  private static let internalPrefix = "__"
  private static let nameBytesMaximum = 249
  /// The `max.message.bytes` of all topics. Many clusters allow no more.
  private static let messageBytesMaximum = 1_000_000
  /// The maximum size of a producer's batch. It has space for a record part with its stamp, and leaves space
  /// for records that compression makes longer.
  private static let batchBytesMaximum = (RecordSplitter.partBytes + messageBytesMaximum) / 2
  /// The default settings of clients, with short timeouts. A client looks for a partition's new leader only
  /// when it has given up on the frozen leader, by default after a minute.
  static let clientDefaults = [
    (name: "socket.timeout.ms", value: "5000"), ("socket.connection.setup.timeout.ms", "5000"),
    // Responses are small enough to arrive within the socket timeout.
    ("fetch.max.bytes", "8000000"),
  ]

  let configuration: Configuration
  let administrator: KafkaAdministrator

  /// Creates the client. It contacts no broker, and so fails only for invalid settings.
  public init(_ configuration: Configuration) throws(KafkaClientError) {
    // The administrator keeps the long timeout, since changes of topics may be slow and are not repeated.
    administrator = try KafkaAdministrator(configuration.client)
    var configuration = configuration
    configuration.client.properties.insert(contentsOf: Self.clientDefaults, at: 0)
    self.configuration = configuration
  }

  public func close() async { await administrator.close() }

  // MARK: Names

  /// The name of `varve.leader` in the cluster.
  package var leaderTopic: String { configuration.topicPrefix + LeaderRecord.topic }

  func name(of topic: TopicName) -> String {
    configuration.topicPrefix + (topic.text.hasPrefix(Self.internalPrefix) ? "varve." : "") + topic.text
  }

  /// False for the names that belong to a log or to Kafka itself.
  package static func canBeExternal(_ name: String, beside prefix: String) -> Bool {
    (try? TopicName(name)) != nil && !name.hasSuffix(LeaderRecord.topic)
      && !name.hasSuffix(TopicName.metadata.text)
      && ![prefix, internalPrefix, "varve.", TopicName.changesPrefix].contains {
        !$0.isEmpty && name.hasPrefix($0)
      }
  }

  func message(_ record: LeaderRecord) throws -> KafkaMessage {
    KafkaMessage(topic: leaderTopic, partition: 0, record: try record.encoded())
  }

  func message(_ record: Record, to partition: PartitionID) -> KafkaMessage {
    KafkaMessage(topic: name(of: partition.topic), partition: partition.index, record: record)
  }

  /// The error for a record that Kafka has given an offset before the known end of its partition.
  func shortening(of partition: PartitionID) -> ReplicationError {
    ReplicationError(
      "the Kafka cluster has lost records of \(partition): \(name(of: partition.topic)) has become shorter")
  }

  // MARK: Clients

  /// - Parameter prefetches: false to look at single records.
  func consumer(prefetches: Bool = true, seeksOften: Bool = false) throws(KafkaClientError) -> KafkaConsumer {
    // The queue keeps its size, because librdkafka stops fetching for a second whenever the queue is full.
    let limits = [("max.partition.fetch.bytes", "16384")]
    return try KafkaConsumer(
      configuration.client.with(prefetches ? [] : limits), group: "varve.\(leaderTopic)",
      seeksOften: seeksOften)
  }

  /// Each new producer would log a notice about a setting of consumers.
  private var producerClient: KafkaClientSettings {
    var client = configuration.client
    client.properties.removeAll { $0.name.hasPrefix("fetch.") }
    return client
  }

  /// Fences the former producer, and returns the only producer that can now commit for a shared partition, or
  /// for all other partitions if `partition` is nil. The former producer's transaction has ended by then.
  func fence(_ partition: PartitionID?) async throws(KafkaClientError) -> KafkaProducer {
    let topic = partition.map { name(of: $0.topic) } ?? leaderTopic
    let producer = try KafkaProducer(
      producerClient, transactionalID: "varve.\(topic).\(partition?.index ?? 0)",
      messageBytesMaximum: Self.batchBytesMaximum, timeout: Self.transactionTimeout)
    do { try await producer.fence(within: .seconds(10)) } catch {
      await producer.close()
      throw error
    }
    return producer
  }

  func plainProducer() throws(KafkaClientError) -> KafkaProducer {
    try KafkaProducer(
      producerClient, transactionalID: nil, messageBytesMaximum: Self.batchBytesMaximum,
      timeout: Self.transactionTimeout)
  }

  /// Gives the leader a node's address, or asks it to invite the holder of a key.
  package func announce(_ node: PeerID, at address: HostPort) async throws {
    let producer = try plainProducer()
    try await withCleanup {
      _ = try await producer.send([try message(.announcement(node, address))])
    } cleanup: {
      await producer.close()
    }
  }

  // MARK: Topics

  /// The time for which Kafka keeps the tombstones of a topic; with nil, the minimum for all topics. A node
  /// can be disconnected from Kafka for half of this time.
  static func tombstoneRetention(of topic: TopicName?) -> Duration {
    .seconds(topic?.isInternal == true ? 60 * 86_400 : 86_400)
  }

  /// Returns the settings of a topic in Kafka. Kafka's own retention is off: Kafka deletes only what the
  /// leader requests, since the log's retention also waits for consumers.
  private static func settings(of topic: TopicName, _ own: TopicSettings) -> TopicSettings {
    var settings = own
    settings.retentionAge = nil
    settings.retentionBytes = nil
    settings.cleanup = own.cleanup.compacts ? .compactDelete : .delete
    settings.tombstoneRetention = max(own.tombstoneRetention, tombstoneRetention(of: topic))
    settings.batchBytesMaximum = messageBytesMaximum
    // Deleted records leave a broker's disk only with their segment.
    settings.segmentAge = min(own.segmentAge, .seconds(86_400))
    return settings
  }

  package func createLeaderTopic() async throws {
    var settings = TopicSettings()
    settings.cleanup = .compact
    settings.segmentAge = .seconds(600)
    // Compaction is delayed, because a reader that is sent to an offset must find every change before that
    // offset, and not a later change in its place.
    settings.compactionLag = .seconds(300)
    settings.tombstoneRetention = .seconds(600)
    settings.batchBytesMaximum = Self.messageBytesMaximum
    if try await listing(of: leaderTopic) == nil { try await create(leaderTopic, settings) }
    try await configure(leaderTopic, settings)
  }

  /// Throws if the name of a new topic is taken. Otherwise the existing topic's settings would be changed,
  /// and its records deleted.
  ///
  /// - Parameter known: the bounds of this log's partitions, including deleted partitions whose records Kafka
  ///   still has.
  func requireUnused(_ topic: TopicName, known: [PartitionID: PartitionBounds]) async throws {
    func refusal(_ reason: String) -> LogError { .invalidTopicName(topic.text, reason: reason) }
    let name = name(of: topic)
    if name.hasSuffix(LeaderRecord.topic) || topic.text.hasPrefix("varve." + Self.internalPrefix) {
      throw refusal("the log needs that name in the Kafka cluster")
    }
    if configuration.externalTopics.contains(where: { $0 == name || $0 == topic.text }) {
      throw refusal("it is another program's topic, since event_log.kafka.external_topics lists it")
    }
    if name.utf8.count > Self.nameBytesMaximum {
      throw refusal(
        "with its prefix it has more than the \(Self.nameBytesMaximum) characters that Kafka allows")
    }
    let listings = try await administrator.topics()
    let hint = "event_log.kafka.topic_prefix keeps the names apart"
    let unknown = (0..<(listings[name]?.partitions ?? 0)).map { PartitionID(topic, $0) }.filter {
      known[$0] == nil
    }
    for partition in unknown {
      let extent = try await extent(of: partition)
      if extent.first < extent.end {
        throw refusal(
          "the Kafka cluster's topic \(name) has records of another program; \(hint), "
            + "and event_log.kafka.external_topics lets projections read such a topic")
      }
    }
    // The topic may belong to another log, because one topic prefix may be the beginning of another prefix.
    for other in listings.keys
    where !unknown.isEmpty && other != leaderTopic && other.hasSuffix(LeaderRecord.topic) {
      let prefix = String(other.dropLast(LeaderRecord.topic.count))
      if name.hasPrefix(prefix), try await isTopic(name, ofLogAt: prefix) {
        throw refusal(
          "the Kafka cluster's topic \(name) belongs to the log with the prefix \"\(prefix)\"; \(hint)")
      }
    }
  }

  private func isTopic(_ name: String, ofLogAt prefix: String) async throws -> Bool {
    var settings = configuration
    settings.topicPrefix = prefix
    let other = try KafkaLog(settings)
    return try await withCleanup {
      try await other.withLeaderTopic { $0.bounds.keys.contains { other.name(of: $0.topic) == name } }
    } cleanup: {
      await other.close()
    }
  }

  /// Creates the partitions of a topic that Kafka lacks.
  func provide(_ topic: TopicName, _ settings: TopicSettings) async throws {
    let name = name(of: topic)
    guard let listing = try await listing(of: name) else {
      return try await create(name, Self.settings(of: topic, settings))
    }
    if listing.partitions < settings.partitions {
      try await administrator.createPartitions(of: name, count: settings.partitions)
    }
  }

  /// Gives an existing topic the settings that the log depends on.
  func configure(_ topic: TopicName, _ settings: TopicSettings) async throws {
    try await configure(name(of: topic), Self.settings(of: topic, settings))
  }

  /// The offsets that a partition has in Kafka, the offsets of open transactions included.
  func extent(of partition: PartitionID) async throws -> (first: Int64, end: Int64) {
    try await awaitingTopic {
      try await administrator.extent(topic: name(of: partition.topic), partition: partition.index)
    }
  }

  package func hasTopic(_ name: String) async throws -> Bool { try await listing(of: name) != nil }

  package func hasTopic(of topic: TopicName) async throws -> Bool { try await hasTopic(name(of: topic)) }

  private func listing(of name: String) async throws -> KafkaAdministrator.TopicListing? {
    try await administrator.topics()[name]
  }

  private func create(_ name: String, _ settings: TopicSettings) async throws {
    let further = [
      ("segment.ms", String(settings.segmentAge.wholeNanoseconds / 1_000_000)),
      // Otherwise a replica that lacks records could become the leader.
      ("unclean.leader.election.enable", "false"),
    ]
    do {
      try await administrator.createTopic(
        name, partitions: settings.partitions, replicas: configuration.replicas,
        settings: settings.kafkaSettings() + further)
    } catch  where error.isTopicExists {
      // Another node has created the topic first.
    }
  }

  /// Applies settings to an existing topic. With Kafka's default for `min.insync.replicas`, an acknowledged
  /// record may be on one broker only. So a topic with three replicas gets 2, unless an operator has chosen a
  /// value for it. Only the existing topic shows the cluster's default number of replicas.
  private func configure(_ name: String, _ settings: TopicSettings) async throws {
    try await awaitingTopic {
      let current = try await administrator.settings(of: name)
      var changes = settings.kafkaChanges(of: current.compactMapValues(\.value))
      if let minimum = current["min.insync.replicas"], minimum.value == "1", !minimum.isOwn,
        try await administrator.topic(name).replicas >= 3
      {
        changes["min.insync.replicas"] = "2"
      }
      if !changes.isEmpty { try await administrator.alter(name, changes) }
    }
  }

  /// Repeats a request while a broker denies the existence of a topic that may just have been created.
  private func awaitingTopic<Output>(_ request: () async throws -> Output) async throws -> Output {
    let time = SystemTime()
    let deadline = time.monotonic.advanced(by: Self.propagationTime)
    while true {
      do { return try await request() } catch let error as KafkaClientError {
        guard error.isUnknownTopic, time.monotonic < deadline else { throw error }
      }
      try await time.sleep(for: .milliseconds(50))
    }
  }
}

extension EventLog {
  /// Returns a partition if it belongs to the topic with this id, and not to an earlier or later topic of the
  /// same name.
  func partition(_ id: PartitionID, ofTopic topicID: UUID) -> Partition? {
    if id.topic.isInternal { return topicID == PartitionKey.topicList.topic ? topicList : nil }
    guard let topic = topic(id: topicID), topic.name == id.topic, id.index < topic.partitions.count else {
      return nil
    }
    return topic.partitions[id.index]
  }

  /// All topics, beginning with the internal topic list.
  var topicsWithList: [(name: TopicName, id: UUID, settings: TopicSettings, partitions: [Partition])] {
    [(.metadata, PartitionKey.topicList.topic, topicList.settings, [topicList])]
      + topics.map { ($0.name, $0.id, $0.settings, $0.partitions) }
  }
}

// MARK: Copy

extension KafkaLog {
  private static let copyTimeout = Duration.seconds(20)
  private static let copyBytes = 16 << 20

  /// Reads the first batches of a range from Kafka, to heal a damaged partition. The brokers take the place
  /// of the other nodes here.
  func copy(_ range: Range<Int64>, of partition: Partition, in log: EventLog) async throws -> PartitionCopy {
    let time = SystemTime()
    let own = partition.progress
    let deadline = time.monotonic.advanced(by: Self.copyTimeout)
    func checkTime() throws {
      try Task.checkCancellation()
      if time.monotonic >= deadline { throw ReplicationError("the Kafka cluster does not send the records") }
    }
    let follower = try KafkaFollower(self)
    try await withCleanup {
      while !follower.hasReadLeaderTopic {
        try checkTime()
        try await follower.advance()
      }
    } cleanup: {
      await follower.close()
    }
    guard follower.objection(to: log) == nil, let bounds = follower.bounds[partition.id],
      log.partition(partition.id, ofTopic: bounds.topicID) === partition, bounds.end >= own.highWatermark
    else { throw ReplicationError("the Kafka cluster lacks committed records of \(partition.id)") }

    // Kafka does not report which tombstones it has removed, but a whole batch has lost none.
    var copy = PartitionCopy(
      progress: ReplicaProgress(end: own.highWatermark, highWatermark: own.highWatermark, epochs: own.epochs))
    copy.isAuthoritative = true
    let start = range.lowerBound
    let end = min(range.upperBound, own.highWatermark)
    let local = ReplicaProgress(first: start, end: start, highWatermark: start, epochs: own.epochs)
    guard start < end,
      case .read(var machine) = try PartitionImport.start(
        partition.id, from: local, to: bounds, isOutdated: false)
    else { return copy }
    let consumer = try consumer()
    return try await withCleanup {
      machine.needsSeek = true
      while machine.end < end && copy.batches.count < Self.copyBytes {
        try checkTime()
        try await advance(&machine, bounds, with: consumer)
        for batch in exchange(&machine.batches, with: []).map(\.batch) where batch.header.baseOffset < end {
          // Kafka has neither the markers of the log's transactions nor their aborted records, which the rest of the partition needs.
          let header = batch.header
          guard header.nextOffset - header.baseOffset == header.recordCount, !header.attributes.isControl
          else { return copy }
          copy.batches.append(batch.bytes)
        }
      }
      return copy
    } cleanup: {
      await consumer.close()
    }
  }

  func advance(
    _ machine: inout PartitionImport, _ bounds: PartitionBounds, with consumer: KafkaConsumer,
    records: Int = 4096
  ) async throws {
    if exchange(&machine.needsSeek, with: false) {
      let id = machine.partition
      try await consumer.assign([
        KafkaPosition(topic: name(of: id.topic), partition: id.index, offset: machine.seekOffset(bounds))
      ])
    }
    for event in try await consumer.poll(maximum: records, within: .milliseconds(100)) {
      switch event {
      case .record(let consumed): try machine.take(consumed.stored, bounds)
      case .end(let end): machine.noteEnd(end.offset)
      case .failed(_, _, let error):
        if error.isOffsetOutOfRange && !machine.guessAgain(bounds) { throw error }
      }
    }
    try machine.complete(bounds)
  }
}

extension PartitionImport {
  /// The offset to which the consumer has to move. Compaction may have moved the first offset of a broker.
  func seekOffset(_ bounds: PartitionBounds) -> Int64 {
    bounds.isCompacted && position <= bounds.kafkaFirst ? KafkaPosition.beginning : position
  }
}
