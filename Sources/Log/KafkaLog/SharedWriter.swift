import Core
import EventLog
import KafkaClient
import LogReplication
import Runtime

/// The only producer that can commit records to one shared partition. Its transactions touch no other partition, so a writer that hangs
/// holds up nobody else. The other nodes learn of a commit from the partition's new end, which the caller publishes afterwards.
///
/// After an error the writer is closed, since only the next writer can find out how the last transaction has ended.
///
/// `@unchecked Sendable`: its callers are on one event loop, or in one task.
final class SharedWriter: @unchecked Sendable {
  /// The record by which a writer learns the end of its partition. It is never committed.
  private static let probe = Record(key: ByteBuffer("varve/probe"), value: nil)

  /// The bounds after the last commit.
  private(set) var bounds: PartitionBounds
  private let id: PartitionID
  private let kafka: KafkaLog
  private let producer: KafkaProducer
  private var startsSegment = true

  /// Fences the former writer, and finds the records that the former writer has committed without publishing their end.
  ///
  /// - Parameter published: returns the bounds from `varve.leader`. It is called after the fence.
  init(takingOver id: PartitionID, in kafka: KafkaLog, published: () async throws -> PartitionBounds)
    async throws
  {
    self.id = id
    self.kafka = kafka
    producer = try await kafka.fence(id)
    do {
      bounds = try await Self.complete(try await published(), of: id, in: kafka, with: producer)
    } catch {
      await producer.close()
      throw error
    }
  }

  /// A broker that has been deposed could report an old end, so the end comes from a write.
  private static func complete(
    _ published: PartitionBounds, of id: PartitionID, in kafka: KafkaLog, with producer: KafkaProducer
  ) async throws -> PartitionBounds {
    let offset = try await producer.sendAborted(kafka.message(probe, to: id))
    guard offset >= published.kafkaEnd else { throw kafka.shortening(of: id) }
    var bounds = published
    // The last published transaction has left its marker.
    if offset > published.kafkaEnd + 1 {
      let consumer = try kafka.consumer()
      try await withCleanup {
        try await kafka.read(id, published.kafkaEnd..<offset, with: consumer) { stored in
          bounds.include(stored.record)
          return true
        }
      } cleanup: {
        await consumer.close()
      }
    }
    bounds.kafkaEnd = offset + 1
    return bounds
  }

  /// Commits records as one batch at the end of the bounds.
  ///
  /// - Parameter now: in milliseconds since 1970.
  func commit(_ records: [Record], epoch: Int32, now: Int64) async throws {
    let stored = zip(bounds.end..., records).map {
      StoredRecord(offset: $0, timestamp: $1.timestamp ?? now, record: $1)
    }
    var export = PartitionExport(bounds, of: id)
    try export.add(
      RecordBatch(read: stored, before: bounds.end + Int64(records.count)), epoch: max(epoch, bounds.epoch),
      startsSegment: exchange(&startsSegment, with: false), isHidden: false, now: now)
    let offsets = try await producer.transact(export.records.map { kafka.message($0, to: id) })
    guard offsets[0] >= bounds.kafkaEnd else { throw kafka.shortening(of: id) }
    bounds = export.bounds
    bounds.kafkaEnd = offsets[offsets.count - 1] + 1
  }

  func close() async { await producer.close() }
}

extension KafkaLog {
  /// The maximum number of concurrent fences. Each fence takes a client with its threads.
  private static let fencesMaximum = 16

  func isShared(_ id: PartitionID, in bounds: [PartitionID: PartitionBounds]) -> Bool {
    bounds[id]?.isShared == true
      || configuration.sharedTopics.contains(id.topic) && bounds[PartitionID(id.topic, 1)] != nil
  }

  /// Fences the writers of the shared partitions among `partitions`, which also ends their open transactions.
  func fenceWriters(of partitions: [PartitionID], in bounds: [PartitionID: PartitionBounds]) async throws {
    _ = try await withEach(partitions.filter { isShared($0, in: bounds) }) {
      try await self.fence($0).close()
    }
  }

  /// Fences the writers of all shared partitions, and returns the ends of all that those writers have committed.
  func finalEnds(after bounds: [PartitionID: PartitionBounds]) async throws -> [LeaderRecord] {
    try await withEach(bounds.filter { isShared($0.key, in: bounds) }.map { $0 }) { id, published in
      let writer = try await SharedWriter(takingOver: id, in: self) { published }
      await writer.close()
      return .end(id, writer.bounds)
    }
  }

  private func withEach<Input: Sendable, Output: Sendable>(
    _ inputs: [Input], _ work: @escaping @Sendable (Input) async throws -> Output
  ) async throws -> [Output] {
    try await withThrowingTaskGroup(of: Output.self) { group in
      var outputs: [Output] = []
      for (index, input) in inputs.enumerated() {
        if index >= Self.fencesMaximum, let output = try await group.next() { outputs.append(output) }
        group.addTask { try await work(input) }
      }
      for try await output in group { outputs.append(output) }
      return outputs
    }
  }
}
