import Core
import EventLog
import KafkaClient
import Runtime

/// The positions that are stored in a Kafka cluster.
final class RemotePositions: Sendable {
  /// The timeout for reading a topic. It is longer than the transactions that may hold back the end of the
  /// topic.
  private static let timeout = Duration.seconds(60)

  private struct Cache {
    var positions: [String: BridgePosition] = [:]
    /// The number of requests before the reading began.
    var requests = 0
  }

  private let client: KafkaClientSettings
  private let administrator: KafkaAdministrator
  private let time: any TimeSource
  private let mutex = AsyncMutex()
  private let cache = LockedValue(Cache())
  private let requests = LockedValue(0)

  init(_ client: KafkaClientSettings, administrator: KafkaAdministrator, time: any TimeSource) {
    self.client = client
    self.administrator = administrator
    self.time = time
  }

  /// The position of a partition after all transactions that ended before the call; nil if no position is
  /// stored.
  func position(of key: BridgeKey) async throws(KafkaClientError) -> BridgePosition? {
    let request = requests.withLock { count in
      count += 1
      return count
    }
    await mutex.lock()
    defer { mutex.unlock() }
    // Partitions that start together share one reading.
    if cache.withLock({ $0.requests < request }) {
      let requests = requests.withLock { $0 }
      let positions = try await all()
      cache.withLock { $0 = Cache(positions: positions, requests: requests) }
    }
    return cache.withLock { $0.positions[key.description] }
  }

  /// Reads the topic to its end.
  func all() async throws(KafkaClientError) -> [String: BridgePosition] {
    var positions: [String: BridgePosition] = [:]
    for record in try await records(of: BridgeNames.positions) {
      guard let key = record.key.flatMap({ String(validating: $0) }) else { continue }
      positions[key] = record.value.flatMap { BridgePosition(parsing: $0) }
    }
    return positions
  }

  /// The records of a compacted topic with one partition; empty if the topic does not exist.
  func records(of topic: String) async throws(KafkaClientError) -> [Record] {
    if try await administrator.topics()[topic] == nil { return [] }
    let extent = try await administrator.extent(topic: topic, partition: 0)
    if extent.first == extent.end { return [] }
    let consumer = try KafkaConsumer(client, group: "varve-bridge")
    let outcome = await Result { () async throws(KafkaClientError) in
      try await consumer.assign([KafkaPosition(topic: topic, partition: 0, offset: extent.first)])
      return try await read(consumer, to: extent.end)
    }
    await consumer.close()
    return try outcome.get()
  }

  /// True if a partition has a committed record. Aborted transactions take offsets, too.
  func hasRecords(topic: String, partition: Int, from first: Int64) async throws(KafkaClientError) -> Bool {
    let consumer = try KafkaConsumer(client, group: "varve-bridge")
    let outcome = await Result { () async throws(KafkaClientError) in
      try await consumer.assign([KafkaPosition(topic: topic, partition: partition, offset: first)])
      return try await findRecord(consumer)
    }
    await consumer.close()
    return try outcome.get()
  }

  private func findRecord(_ consumer: KafkaConsumer) async throws(KafkaClientError) -> Bool {
    while true {
      for event in try await consumer.poll(maximum: 1, within: .milliseconds(200)) {
        switch event {
        case .record: return true
        case .end: return false
        case .failed(_, _, let error): throw error
        }
      }
      if Task.isCancelled { throw KafkaClientError(PoolError.cancelled) }
    }
  }

  private func read(_ consumer: KafkaConsumer, to end: Int64) async throws(KafkaClientError) -> [Record] {
    var records: [Record] = []
    let deadline = time.monotonic.advanced(by: Self.timeout)
    while time.monotonic < deadline {
      for event in try await consumer.poll(maximum: 10_000, within: .milliseconds(200)) {
        switch event {
        case .record(let record):
          records.append(record.stored.record)
          if record.stored.offset + 1 >= end { return records }
        // The end of a transaction takes an offset, too.
        case .end(let position): if position.offset >= end { return records }
        case .failed(_, _, let error): throw error
        }
      }
    }
    throw KafkaClientError(
      code: -185, name: "_TIMED_OUT",
      message: "reading a topic of the bridge did not reach its end: another transaction is open")
  }
}
