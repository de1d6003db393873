import KafkaClient
public import Log
import Runtime

/// The committed records of a partition in a Kafka cluster, as batches. A batch may be without records: it moves the position past
/// the end of a transaction.
public struct KafkaSubscription: Sendable {
  /// Limits of a batch.
  private static let recordsMaximum = 4096
  private static let bytesMaximum = 1 << 20
  /// The longest wait, after which the task checks for cancellation.
  private static let pollInterval = Duration.milliseconds(200)
  /// Time for the cluster to send records that it has.
  private static let responseTimeout = Duration.seconds(30)

  private let log: KafkaLog
  private let consumer: KafkaConsumer
  private let partition: PartitionID
  private let topic: String
  /// Batches that were read ahead, in reverse order.
  private var waiting: [RecordBatch] = []
  /// The offset after the last batch that was read.
  private var readEnd: Int64

  init(_ log: KafkaLog, _ partition: PartitionID, from offset: LogOffset) async throws(LogError) {
    self.log = log
    self.partition = partition
    topic = log.name(of: partition.topic)
    readEnd = offset.value
    let (client, name) = (log.configuration.client, topic)
    consumer = try await log.request(of: partition.topic) { () throws(KafkaClientError) in
      let consumer = try KafkaConsumer(client, group: "varve.\(name)")
      try await consumer.assign([
        KafkaPosition(topic: name, partition: partition.index, offset: offset.value)
      ])
      return consumer
    }
  }

  /// Waits for the next batch.
  public mutating func next() async throws(LogError) -> RecordBatch {
    while true {
      if let batch = try await read(within: Self.pollInterval) { return batch }
      if Task.isCancelled { throw .cancelled }
    }
  }

  /// The next batch; nil at the end of the committed records.
  public mutating func nextIfAny() async throws(LogError) -> RecordBatch? {
    if let batch = try await read(within: .zero) { return batch }
    let (topic, index) = (topic, partition.index)
    let end = try await request { consumer throws(KafkaClientError) in
      try await consumer.end(topic: topic, partition: index)
    }
    let time = SystemTime()
    let deadline = time.monotonic.advanced(by: Self.responseTimeout)
    while readEnd < end {
      if let batch = try await read(within: Self.pollInterval) { return batch }
      if Task.isCancelled { throw .cancelled }
      if time.monotonic >= deadline {
        throw .remote("the Kafka cluster does not send the records of \(partition) from offset \(readEnd) on")
      }
    }
    return nil
  }

  private mutating func read(within timeout: Duration) async throws(LogError) -> RecordBatch? {
    if let batch = waiting.popLast() { return batch }
    let events = try await request { consumer throws(KafkaClientError) in
      try await consumer.poll(maximum: Self.recordsMaximum, within: timeout)
    }
    var (records, bytes, end): ([StoredRecord], Int, Int64) = ([], 0, readEnd)
    var batches: [RecordBatch] = []
    for event in events {
      switch event {
      case .record(let record):
        let size = record.stored.record.contentBytes
        if !records.isEmpty, bytes + size > Self.bytesMaximum {
          batches.append(try RecordBatch(read: records, before: end))
          (records, bytes) = ([], 0)
        }
        records.append(record.stored)
        bytes += size
        end = record.stored.offset + 1
      case .end(let position): end = max(end, position.offset)
      case .failed(_, _, let error):
        // The client goes on looking for the partition.
        if !log.isTransient(error, of: partition.topic) { throw await failure(error) }
      }
    }
    if !records.isEmpty || end > (batches.last?.header.nextOffset ?? readEnd) {
      batches.append(try RecordBatch(read: records, before: end))
    }
    readEnd = end
    waiting = batches.reversed()
    return waiting.popLast()
  }

  /// Records that are missing at the position, deleted or lost, are never skipped.
  private func failure(_ error: KafkaClientError) async -> LogError {
    guard error.isOffsetOutOfRange else { return LogError(error, partition.topic) }
    let (topic, index) = (topic, partition.index)
    do {
      let (first, end) = try await request { consumer throws(KafkaClientError) in
        try await consumer.extent(topic: topic, partition: index)
      }
      return .offsetOutOfRange(
        partition, requested: LogOffset(readEnd), first: LogOffset(first), end: LogOffset(end))
    } catch {
      return error
    }
  }

  private func request<Result>(
    _ body: (KafkaConsumer) async throws(KafkaClientError) -> Result
  ) async throws(LogError) -> Result {
    try await log.request(of: partition.topic) { () throws(KafkaClientError) in try await body(consumer) }
  }
}
