import Core
public import EventLog
import KafkaClient
import Runtime

/// Access to the positions of a bridge from outside the node that runs it.
public struct BridgeInspection: Sendable {
  public struct Entry: Sendable {
    public let partition: BridgeProgress.Partition
    /// The source offset of the next record; nil before the first record was copied.
    public let position: Int64?
    /// The end of the source partition.
    public let end: Int64

    public var lag: Int64 { max(0, end - (position ?? 0)) }

    /// The error of a bridge whose source ends before the position. Its lag of 0 would hide that.
    public var loss: BridgeError? {
      guard let position, position > end else { return nil }
      return .offsetsMissing(
        topic: partition.topic, partition: partition.index, position: position, first: 0, end: end)
    }
  }

  public let configuration: KafkaBridge.Configuration
  private let administrator: KafkaAdministrator
  private let positions: RemotePositions
  private let log: String

  /// Connects to the bridge's cluster, runs `body` and disconnects.
  ///
  /// - Parameter topics: the topics of the local log. Without the topic that identifies the log, no bridge
  ///   has run yet.
  public static func with<Result: Sendable>(
    _ configuration: KafkaBridge.Configuration, topics: [TopicDescription],
    _ body: (BridgeInspection) async throws -> Result
  ) async throws -> Result {
    let administrator = try KafkaAdministrator(configuration.client)
    let inspection = BridgeInspection(
      configuration: configuration, administrator: administrator,
      positions: RemotePositions(configuration.client, administrator: administrator, time: SystemTime()),
      log: LogIdentity.id(of: topics) ?? "")
    let outcome = await Swift.Result<Result, any Error> { () async throws in try await body(inspection) }
    await administrator.close()
    return try outcome.get()
  }

  private func key(_ partition: BridgeProgress.Partition) -> BridgeKey {
    BridgeKey(log: log, bridge: configuration.name, topic: partition.topic, partition: partition.index)
  }

  // MARK: Positions

  /// The positions of a bridge to Kafka.
  public func outbound(
    _ extents: [PartitionID: OffsetRange]
  ) async throws -> [Entry] {
    let stored = try await kafka { () throws(KafkaClientError) in
      try await positions.all()
    }
    return extents.sorted { $0.key < $1.key }.map { id, extent in
      let partition = BridgeProgress.Partition(topic: id.topic.text, index: id.index)
      return Entry(
        partition: partition, position: stored[key(partition).description]?.source, end: extent.end.value)
    }
  }

  /// The positions of a bridge from Kafka.
  ///
  /// - Parameter records: the records of the local topic of positions.
  public func inbound(_ records: [StoredRecord]) async throws -> [Entry] {
    var stored: [String: Int64] = [:]
    for record in records {
      guard let key = record.record.key.flatMap({ String(validating: $0) }) else { continue }
      stored[key] = record.record.value.flatMap { BridgePosition(parsing: $0) }?.source
    }
    var entries: [Entry] = []
    let topics = try await kafka { () throws(KafkaClientError) in try await administrator.topics() }
    for topic in topics.values.sorted(by: { $0.name < $1.name })
    where configuration.topics.contains(topic.name) {
      for index in 0..<topic.partitions {
        let partition = BridgeProgress.Partition(topic: topic.name, index: index)
        let end = try await extent(of: partition).end
        entries.append(Entry(partition: partition, position: stored[key(partition).description], end: end))
      }
    }
    return entries
  }

  /// The offsets of a partition in the cluster.
  public func extent(
    of partition: BridgeProgress.Partition
  ) async throws -> (first: Int64, end: Int64) {
    try await kafka { () throws(KafkaClientError) in
      try await administrator.extent(topic: partition.topic, partition: partition.index)
    }
  }

  // MARK: Offsets in the target

  /// The offset in the target at which a consumer continues that has read the source up to `source`. It may read some
  /// records again, and misses none.
  ///
  /// - Parameter local: the records of the local topic of offsets, which the bridges from Kafka write.
  /// - Parameter hasOutbound: false if no bridge copies to Kafka. The answer then does not need Kafka to be running.
  /// - Returns: nil if the bridge copied nothing before that offset.
  public func targetOffset(
    of source: Int64, in partition: BridgeProgress.Partition, local: [Record], hasOutbound: Bool = true
  ) async throws -> Int64? {
    let isOutbound = configuration.direction == .out
    var remote: [Record] = []
    if hasOutbound {
      remote = try await kafka { () throws(KafkaClientError) in
        try await positions.records(of: BridgeNames.offsets)
      }
    }
    let own = pairs(in: isOutbound ? remote : local, topic: partition.topic, index: partition.index)
    let earlier = (own[configuration.name] ?? []).filter { $0.source <= source }
    guard var target = earlier.max(by: { $0.source < $1.source })?.target else { return nil }
    // A record that came from the target is not copied back, so the consumer must return to the original.
    let topic = configuration.topics.target(of: partition.topic)
    for opposite in pairs(in: isOutbound ? local : remote, topic: topic, index: partition.index).values {
      let read = opposite.filter { $0.target <= source }.map(\.source).max()
      if let unread = read ?? opposite.map(\.source).min() { target = min(target, unread) }
    }
    return target
  }

  /// The pairs of a source partition, by the name of their bridge.
  private func pairs(in records: [Record], topic: String, index: Int) -> [String: [OffsetPair]] {
    var found: [String: [OffsetPair]] = [:]
    for record in records {
      guard let key = record.key.flatMap({ String(validating: $0) }),
        let pair = record.value.flatMap({ OffsetPair(parsing: $0) }),
        let name = key.dropFirst(log.count + 1).split(separator: "/").first
      else { continue }
      let owner = BridgeKey(log: log, bridge: String(name), topic: topic, partition: index)
      if key.hasPrefix("\(owner)/") { found[owner.bridge, default: []].append(pair) }
    }
    return found
  }

  // MARK: Seeking

  /// Sets the position of a bridge to Kafka. A running bridge is fenced, and continues at the new position.
  public func seek(
    _ partition: BridgeProgress.Partition, of topic: TopicDescription, to source: Int64
  ) async throws {
    let key = key(partition)
    let target = configuration.topics.target(of: partition.topic)
    try await kafka { () throws(KafkaClientError) in
      let exists = try await administrator.topics()[target] != nil
      let end = exists ? try await administrator.end(topic: target, partition: partition.index) : 0
      let position = BridgePosition(source: source, target: end, topicID: topic.id)
      let producer = try KafkaProducer(
        configuration.client, transactionalID: key.transactionalID, messageBytesMaximum: 1_000_000)
      let outcome = await Result { () async throws(KafkaClientError) in
        try await producer.fence(within: .seconds(60))
        let record = Record(key: ByteBuffer(key.description), value: position.encoded)
        _ = try await producer.transact([
          KafkaMessage(topic: BridgeNames.positions, partition: 0, record: record)
        ])
      }
      await producer.close()
      try outcome.get()
    }
  }

  /// The record that sets the position of a bridge from Kafka, for the local topic of positions.
  ///
  /// - Parameter next: the next offset of the local partition. Positions in records before that offset no
  ///   longer count.
  public func record(
    _ partition: BridgeProgress.Partition, source: Int64, next: LogOffset
  ) -> Record {
    Record(
      key: ByteBuffer(key(partition).description),
      value: BridgePosition(source: source, target: next.value).encoded)
  }
}
