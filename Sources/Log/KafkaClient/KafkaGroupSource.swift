public import EventLog
import Runtime

/// The committed records in topics of a Kafka cluster, for a `Consumer` that is a member of a group. The cluster stores the positions.
public struct KafkaGroupSource: ConsumerSource {
  private static let recordsMaximum = 1000
  private static let pollTimeout = Duration.milliseconds(200)

  public let group: String
  private let settings: KafkaClientSettings
  private let topics: [String]

  public init(_ settings: KafkaClientSettings, group: String, topics: [String]) {
    self.settings = settings
    self.group = group
    self.topics = topics
  }

  public func read(_ send: (ConsumerBatch<ConsumedRecord>) async throws -> Void) async throws {
    let member = try await KafkaConsumer(settings, joining: group, topics: topics)
    do {
      while true { try await send(try await poll(member)) }
    } catch {
      await member.close()
      throw error
    }
  }

  private func poll(_ member: KafkaConsumer) async throws -> ConsumerBatch<ConsumedRecord> {
    var records: [ConsumedRecord] = []
    for event in try await member.poll(maximum: Self.recordsMaximum, within: Self.pollTimeout) {
      switch event {
      case .record(let record): records.append(record)
      case .end: break
      case .failed(_, _, let error): throw error
      }
    }
    if records.isEmpty { return .idle }
    let positions = Self.positions(after: records)
    return ConsumerBatch(records) { try await member.commit(positions, waits: true) }
  }

  private static func positions(after records: [ConsumedRecord]) -> [KafkaPosition] {
    var positions: [String: KafkaPosition] = [:]
    for record in records {
      positions["\(record.topic)/\(record.partition)"] = KafkaPosition(
        topic: record.topic, partition: record.partition, offset: record.stored.offset + 1)
    }
    return Array(positions.values)
  }
}

/// A producer that writes the dead letters of one consumer to a Kafka cluster. It keeps its client, because a
/// new client takes a second to start.
public final class DeadLetterProducer: DeadLetterStore {
  private static let fenceTimeout = Duration.seconds(30)
  private static let messageBytesMaximum = 64 << 20

  private let settings: KafkaClientSettings
  private let topic: String
  private let kept = LockedValue<KafkaProducer?>(nil)

  public init(_ settings: KafkaClientSettings, topic: String) {
    self.settings = settings
    self.topic = topic
  }

  public func add(_ records: [Record]) async throws(KafkaClientError) {
    let messages = records.map { KafkaMessage(topic: topic, partition: 0, record: $0) }
    if let producer = kept.withLock({ $0 }) {
      do {
        _ = try await producer.transact(messages)
        return
      } catch {
        // Another consumer of the group may have fenced the client since its last letter, or the topic may be gone.
        await close()
        if Task.isCancelled { throw error }
      }
    }
    try await createTopic()
    let producer = try KafkaProducer(
      settings, transactionalID: topic, messageBytesMaximum: Self.messageBytesMaximum)
    do {
      try await producer.fence(within: Self.fenceTimeout)
      _ = try await producer.transact(messages)
    } catch {
      await producer.close()
      throw error
    }
    kept.withLock { $0 = producer }
  }

  private func createTopic() async throws(KafkaClientError) {
    let administrator = try KafkaAdministrator(settings)
    let created = await Result { () async throws(KafkaClientError) in
      if try await administrator.topics()[topic] != nil { return }
      try await administrator.createTopic(topic, partitions: 1, settings: [])
    }
    await administrator.close()
    try created.get()
  }

  public func close() async { await kept.withLock { $0.take() }?.close() }
}
