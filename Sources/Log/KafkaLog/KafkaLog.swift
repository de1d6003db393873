public import KafkaClient
public import Log
import Runtime

/// An event log whose topics are in a Kafka cluster. Each partition has one writer at a time.
///
/// Offsets do not rise by one: the end of each transaction takes one too.
public final class KafkaLog: Sendable {
  public struct Configuration: Sendable {
    public var client: KafkaClientSettings
    /// Precedes the names of topics in the cluster.
    public var topicPrefix = ""
    /// Replicas of new topics; nil for the cluster's default.
    public var replicas: Int?

    public init(client: KafkaClientSettings) { self.client = client }
  }

  /// Time in which all brokers learn of a new topic. librdkafka allows them as much.
  private static let propagationTime = Duration.seconds(30)
  private static let retryDelay = Duration.milliseconds(50)

  public let configuration: Configuration
  private let administrator: KafkaAdministrator
  /// It reads no records, but its offsets are those of committed ones.
  private let consumer: KafkaConsumer
  private let committedEnds = LockedValue<[PartitionID: CommittedEnd]>([:])
  private let writers = LockedValue<[PartitionID: KafkaPartitionWriter]>([:])
  /// The times at which topics were created or first found.
  private let knownSince = LockedValue<[TopicName: MonotonicInstant]>([:])

  public init(_ configuration: Configuration) throws(LogError) {
    self.configuration = configuration
    do {
      administrator = try KafkaAdministrator(configuration.client)
      consumer = try KafkaConsumer(configuration.client, group: "varve-admin")
    } catch {
      throw .remote("the Kafka client cannot be used: \(error)")
    }
  }

  /// Ends the connections. Writers must not be used any more.
  public func close() async {
    let all = writers.withLock { writers in
      defer { writers = [:] }
      return writers.values
    }
    for writer in all { await writer.close() }
    await administrator.close()
    await consumer.close()
  }

  /// The name of a topic in the cluster.
  func name(of topic: TopicName) -> String { configuration.topicPrefix + topic.text }

  // MARK: Topics

  /// The number of partitions of a topic. Throws `LogError.unknownTopic` if there is none.
  public func partitions(of topic: TopicName) async throws(LogError) -> Int {
    let listing = try await request(of: topic) { () throws(KafkaClientError) in
      try await administrator.topic(name(of: topic))
    }
    noteExistence(of: topic)
    return listing.partitions
  }

  /// The settings that the cluster has for a topic.
  public func settings(of topic: TopicName) async throws(LogError) -> TopicSettings {
    var settings = TopicSettings()
    settings.partitions = try await partitions(of: topic)
    let found = try await request(of: topic) { () throws(KafkaClientError) in
      try await administrator.settings(of: name(of: topic)).compactMapValues(\.value)
    }
    settings.apply(kafka: found)
    if let bytes = found["max.message.bytes"].flatMap({ Int($0) }) { settings.batchBytesMaximum = bytes }
    if found["message.timestamp.type"] == "LogAppendTime" { settings.timestampType = .appendTime }
    return settings
  }

  public func createTopic(_ topic: TopicName, _ settings: TopicSettings) async throws(LogError) {
    var values = settings.kafkaSettings()
    // Otherwise a replica that lacks events could become the leader.
    values.append(("unclean.leader.election.enable", "false"))
    let complete = values
    do {
      try await request(of: topic) { () throws(KafkaClientError) in
        try await administrator.createTopic(
          name(of: topic), partitions: settings.partitions, replicas: configuration.replicas,
          settings: complete)
      }
    } catch .topicExists {
      // Another node was first.
    }
    noteExistence(of: topic)
    try await requireSecondCopy(of: topic)
  }

  /// Sets `min.insync.replicas` to 2 for a topic with three replicas or more, unless an operator has chosen a value for it. With
  /// Kafka's default of 1, an acknowledged event may be on one broker only.
  ///
  /// This is not part of the creation, because only the existing topic shows the cluster's default number of replicas.
  public func requireSecondCopy(of topic: TopicName) async throws(LogError) {
    let (name, key) = (name(of: topic), "min.insync.replicas")
    try await request(of: topic) { () throws(KafkaClientError) in
      guard try await administrator.topic(name).replicas >= 3,
        let current = try await administrator.settings(of: name)[key], current.value == "1", !current.isOwn
      else { return }
      try await administrator.alter(name, [key: "2"])
    }
  }

  /// Raises limits of a topic.
  public func alterTopic(_ topic: TopicName, _ settings: TopicSettings) async throws(LogError) {
    try await request(of: topic) { () throws(KafkaClientError) in
      try await administrator.alter(
        name(of: topic), ["max.message.bytes": String(settings.batchBytesMaximum)])
    }
  }

  // MARK: Partitions

  /// The range of offsets of a partition, those of open transactions included.
  public func extent(of partition: PartitionID) async throws(LogError) -> OffsetRange {
    let (first, end) = try await request(of: partition.topic) { () throws(KafkaClientError) in
      try await administrator.extent(topic: name(of: partition.topic), partition: partition.index)
    }
    return OffsetRange(first: LogOffset(first), end: LogOffset(end))
  }

  /// The end of `extent`, with one request.
  public func end(of partition: PartitionID) async throws(LogError) -> LogOffset {
    try await request(of: partition.topic) { () throws(KafkaClientError) in
      LogOffset(try await administrator.end(topic: name(of: partition.topic), partition: partition.index))
    }
  }

  /// The end of what subscriptions can read. All appends that any node has finished are before it.
  public func committedEnd(of partition: PartitionID) async throws(LogError) -> LogOffset {
    let end = committedEnds.withLock { ends in
      let end = ends[partition] ?? CommittedEnd()
      ends[partition] = end
      return end
    }
    return try await end.fetch { () async throws(LogError) in
      try await request(of: partition.topic) { () throws(KafkaClientError) in
        LogOffset(try await consumer.end(topic: name(of: partition.topic), partition: partition.index))
      }
    }
  }

  /// The offset of the first record at or after a time, in milliseconds since 1970; the end if there is none.
  public func offset(notBefore time: Int64, in partition: PartitionID) async throws(LogError) -> LogOffset {
    let offset = try await request(of: partition.topic) { () throws(KafkaClientError) in
      try await administrator.offset(
        notBefore: time, topic: name(of: partition.topic), partition: partition.index)
    }
    if let offset { return LogOffset(offset) }
    return try await end(of: partition)
  }

  /// Subscribes to the committed records from `offset` on.
  public func subscribe(
    to partition: PartitionID, from offset: LogOffset
  ) async throws(LogError) -> KafkaSubscription {
    try await KafkaSubscription(self, partition, from: offset)
  }

  /// The writer of a partition in this process.
  public func writer(of partition: PartitionID) -> KafkaPartitionWriter {
    writers.withLock { writers in
      if let writer = writers[partition] { return writer }
      let writer = KafkaPartitionWriter(partition, of: self)
      writers[partition] = writer
      return writer
    }
  }

  /// Appends records whatever precedes them.
  public func append(_ records: [Record], to partition: PartitionID) async throws(LogError) {
    var end = try await end(of: partition)
    while true {
      do {
        _ = try await writer(of: partition).append(records, at: end)
        return
      } catch .conflict(_, _, let next) {
        end = next
      }
    }
  }

  // MARK: Requests

  /// Runs a request, and repeats it while a broker has not yet learned of a new topic.
  func request<Result>(
    of topic: TopicName, _ body: () async throws(KafkaClientError) -> Result
  ) async throws(LogError) -> Result {
    while true {
      do { return try await body() } catch {
        guard isTransient(error, of: topic) else { throw LogError(error, topic) }
      }
      do { try await SystemTime().sleep(for: Self.retryDelay) } catch {
        throw .cancelled
      }
    }
  }

  /// True if a broker denies the existence of a topic that this node or another one may just have created.
  func isTransient(_ error: KafkaClientError, of topic: TopicName) -> Bool {
    guard error.isUnknownTopic, let since = knownSince.withLock({ $0[topic] }) else { return false }
    return SystemTime().monotonic.since(since) < Self.propagationTime
  }

  private func noteExistence(of topic: TopicName) {
    knownSince.withLock { $0[topic] = $0[topic] ?? SystemTime().monotonic }
  }
}

extension LogError {
  init(_ error: KafkaClientError, _ topic: TopicName) {
    self =
      if error.isCancelled {
        .cancelled
      } else if error.isUnknownTopic {
        .unknownTopic(topic)
      } else if error.isTopicExists {
        .topicExists(topic)
      } else if error.isDenied {
        .notAllowed("the Kafka cluster denies access to \(topic): \(error)")
      } else {
        .remote("the Kafka cluster failed for \(topic): \(error)")
      }
  }
}
