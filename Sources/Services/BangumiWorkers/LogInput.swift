import Core
import KafkaClient
public import Log
public import Runtime

/// The committed records in all partitions of a topic of this node's event log. A deleted topic is created again.
public struct LogInput: WorkerInput {
  private static let recordsMaximum = 1000
  private static let bytesMaximum = 4 << 20
  /// The longest time for which a new partition goes unnoticed.
  private static let lookupInterval = Duration.seconds(1)

  let log: EventLog
  let topic: TopicName
  let consumer: ConsumerName
  let time: any TimeSource

  public init(_ log: EventLog, topic: TopicName, consumer: ConsumerName, time: any TimeSource) {
    self.log = log
    self.topic = topic
    self.consumer = consumer
    self.time = time
  }

  func run(_ send: @escaping @Sendable (InputBatch<KafkaRecord>) async -> Bool) async throws {
    let id = try await log.topic(topic, creating: TopicSettings()).id
    var positions: [LogOffset] = []
    while !Task.isCancelled {
      let partitions = try partitions(of: id)
      for partition in partitions.dropFirst(positions.count) {
        positions.append(log.position(of: consumer, in: partition.id)?.position ?? .zero)
      }
      // Taken before the reading, so that the wait notices every record and every end of a transaction after it.
      let ends = partitions.map { $0.extent().end }
      var isIdle = true
      for (index, partition) in partitions.enumerated() where positions[index] < partition.lastStableOffset {
        isIdle = false
        let batch = try await read(partition, of: id, from: &positions[index])
        if await !send(batch) { return }
      }
      if isIdle {
        if await !send(.idle) { return }
        try await wait(for: partitions, after: ends)
      }
    }
  }

  /// Throws if the topic was deleted, because positions do not apply to another topic of the same name.
  private func partitions(of id: UUID) throws(LogError) -> [Partition] {
    let current = try log.topic(topic)
    guard current.id == id else { throw .unknownTopic(topic) }
    return current.partitions
  }

  /// Reads a limited number of records before the first open transaction, and advances `position` past them.
  private func read(
    _ partition: Partition, of id: UUID, from position: inout LogOffset
  ) async throws(LogError) -> InputBatch<KafkaRecord> {
    let (start, stable) = (max(position, partition.extent().first), partition.lastStableOffset)
    var subscription = try await partition.subscribe(from: .offset(start))
    var (records, unreadable): ([KafkaRecord], [DeadLetter]) = ([], [])
    var bytes = 0
    while records.count < Self.recordsMaximum && bytes < Self.bytesMaximum {
      guard let batch = try await subscription.nextIfAny(), batch.header.baseOffset < stable.value else {
        position = max(start, stable)
        break
      }
      position = LogOffset(batch.header.nextOffset)
      bytes += batch.bytes.count
      if partition.isAborted(batch.header) { continue }
      do throws(RecordError) {
        for stored in try batch.records() where stored.offset >= start.value {
          records.append(KafkaRecord(topic: topic.text, partition: partition.id.index, stored: stored))
          // Compressed records take more memory than their batch.
          bytes += stored.record.contentBytes
        }
      } catch {
        let cause = "the batch at offset \(batch.header.baseOffset) of \(partition.id) is malformed: \(error)"
        unreadable.append(DeadLetter(Record(value: batch.bytes), cause: cause))
      }
    }
    return InputBatch(elements: records, malformed: unreadable) { [position] in
      _ = try partitions(of: id)
      try await log.commit(consumer, partition.id, position: position)
    }
  }

  /// Returns when one of the partitions has grown, or when it is time to look for new ones.
  private func wait(for partitions: [Partition], after ends: [LogOffset]) async throws {
    try await withThrowingTaskGroup(of: Void.self) { group in
      for (partition, end) in zip(partitions, ends) {
        group.addTask { _ = try await partition.awaitRecords(from: end) }
      }
      group.addTask { try await time.sleep(for: Self.lookupInterval) }
      try await group.next()
      group.cancelAll()
    }
  }
}
