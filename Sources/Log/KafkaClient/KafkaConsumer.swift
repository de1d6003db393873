import CRdkafka
public import EventLog
import Runtime

/// A position in a partition of a Kafka cluster.
public struct KafkaPosition: Hashable, Sendable {
  public var topic: String
  public var partition: Int
  /// The offset of the next record.
  public var offset: Int64

  /// The special offset that stands for the first offset of a partition when a consumer is assigned to it.
  public static let beginning = Int64(RD_KAFKA_OFFSET_BEGINNING)
  public static let end = Int64(RD_KAFKA_OFFSET_END)

  public init(topic: String, partition: Int, offset: Int64) {
    self.topic = topic
    self.partition = partition
    self.offset = offset
  }
}

/// A consumer of the committed records of assigned partitions. It joins no group, and never moves its
/// positions by itself.
public final class KafkaConsumer: Sendable {
  public enum Event: Sendable {
    case record(ConsumedRecord)
    /// Everything before the position was read.
    case end(KafkaPosition)
    /// Reading the partition has failed.
    case failed(topic: String, partition: Int, KafkaClientError)
  }

  private let handle: ClientHandle

  static let settings = [
    ("isolation.level", "read_committed"), ("enable.auto.commit", "false"),
    ("enable.auto.offset.store", "false"), ("check.crcs", "true"), ("fetch.wait.max.ms", "100"),
    ("queued.max.messages.kbytes", "65536"),
  ]

  /// - Parameters:
  ///   - group: the name under which `commit` stores positions, for lag monitors.
  ///   - seeksOften: true to shorten the broker's wait for new records, because `assign` takes effect only after that wait.
  public init(_ settings: KafkaClientSettings, group: String, seeksOften: Bool = false)
    throws(KafkaClientError)
  {
    handle = try ClientHandle(
      RD_KAFKA_CONSUMER,
      settings.with(
        Self.settings + [
          ("group.id", group), ("auto.offset.reset", "error"), ("enable.partition.eof", "true"),
          // This consumer has no session, so the timeout only limits how long a commit waits to find the group's coordinator.
          // If the consumer is closed meanwhile, librdkafka 2.0 keeps a core busy for the rest of that time.
          ("session.timeout.ms", "1000"),
        ]
      ).with(seeksOften ? [("fetch.wait.max.ms", "10")] : []))
  }

  /// Joins a consumer group, which assigns the partitions, until `close`. Without a committed position, a partition is read from its
  /// beginning.
  public init(
    _ settings: KafkaClientSettings, joining group: String, topics: [String]
  ) async throws(KafkaClientError) {
    handle = try ClientHandle(
      RD_KAFKA_CONSUMER,
      settings.with(Self.settings + [("group.id", group), ("auto.offset.reset", "earliest")]), isMember: true)
    try await handle.perform { client throws(KafkaClientError) in
      let list = topics.map { KafkaPosition(topic: $0, partition: -1, offset: 0) }.list
      defer { rd_kafka_topic_partition_list_destroy(list) }
      let code = rd_kafka_subscribe(client, list)
      if code != RD_KAFKA_RESP_ERR_NO_ERROR { throw KafkaClientError(code) }
    }
  }

  /// Replaces the partitions that are read.
  public func assign(_ positions: [KafkaPosition]) async throws(KafkaClientError) {
    try await handle.lookUp(positions.map { ($0.topic, $0.partition) })
    try await handle.perform { client throws(KafkaClientError) in
      let list = positions.list
      defer { rd_kafka_topic_partition_list_destroy(list) }
      let code = rd_kafka_assign(client, list)
      if code != RD_KAFKA_RESP_ERR_NO_ERROR { throw KafkaClientError(code) }
    }
  }

  /// The next events of all partitions; empty if there are none in time.
  public func poll(maximum: Int, within timeout: Duration) async throws(KafkaClientError) -> [Event] {
    let milliseconds = Int32(clamping: timeout.wholeNanoseconds / 1_000_000)
    return try await handle.perform { client throws(KafkaClientError) in
      var events: [Event] = []
      while events.count < maximum,
        let message = rd_kafka_consumer_poll(client, events.isEmpty ? milliseconds : 0)
      {
        defer { rd_kafka_message_destroy(message) }
        if let event = try Self.event(message) { events.append(event) }
      }
      return events
    }
  }

  private static func event(
    _ message: UnsafeMutablePointer<rd_kafka_message_t>
  ) throws(KafkaClientError) -> Event? {
    let content = message.pointee
    if content.err == RD_KAFKA_RESP_ERR_NO_ERROR { return .record(ConsumedRecord(message)) }
    let reason = rd_kafka_message_errstr(message).map { String(cString: $0) }
    let error = KafkaClientError(content.err, reason)
    guard let topic = content.rkt else { throw error }
    let name = String(cString: rd_kafka_topic_name(topic))
    if content.err == RD_KAFKA_RESP_ERR__PARTITION_EOF {
      return .end(KafkaPosition(topic: name, partition: Int(content.partition), offset: content.offset))
    }
    return .failed(topic: name, partition: Int(content.partition), error.needing("Read", on: [name]))
  }

  /// The first offset of a partition, and the end of its committed records.
  public func extent(
    topic: String, partition: Int
  ) async throws(KafkaClientError) -> (first: Int64, end: Int64) {
    try await handle.extent(topic: topic, partition: partition)
  }

  /// The end of `extent`, with one request.
  public func end(topic: String, partition: Int) async throws(KafkaClientError) -> Int64 {
    try await handle.end(topic: topic, partition: partition)
  }

  /// The ends of partitions as of the last response with records, without asking the cluster.
  public func knownEnds(of positions: [KafkaPosition]) async throws(KafkaClientError) -> [KafkaPosition] {
    try await handle.perform { client throws(KafkaClientError) in
      positions.compactMap { position in
        var low: Int64 = 0
        var high: Int64 = 0
        let code = rd_kafka_get_watermark_offsets(
          client, position.topic, Int32(position.partition), &low, &high)
        guard code == RD_KAFKA_RESP_ERR_NO_ERROR, high >= 0 else { return nil }
        return KafkaPosition(topic: position.topic, partition: position.partition, offset: high)
      }
    }
  }

  /// Stores positions in the cluster.
  ///
  /// - Parameter waits: false for positions that only lag monitors read.
  public func commit(_ positions: [KafkaPosition], waits: Bool = false) async throws(KafkaClientError) {
    try await handle.perform { client throws(KafkaClientError) in
      let list = positions.list
      defer { rd_kafka_topic_partition_list_destroy(list) }
      let code = rd_kafka_commit(client, list, waits ? 0 : 1)
      if code != RD_KAFKA_RESP_ERR_NO_ERROR { throw KafkaClientError(code) }
    }
  }

  public func close() async { await handle.close() }
}

extension [KafkaPosition] {
  /// The positions as a librdkafka partition list, which the caller destroys.
  var list: UnsafeMutablePointer<rd_kafka_topic_partition_list_t> {
    guard let list = rd_kafka_topic_partition_list_new(Int32(count)) else {
      preconditionFailure("out of memory")
    }
    for position in self {
      rd_kafka_topic_partition_list_add(list, position.topic, Int32(position.partition)).pointee.offset =
        position.offset
    }
    return list
  }
}
