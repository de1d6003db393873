import Core
import EventLog
import KafkaClient
import LogReplication
import Runtime

extension KafkaLog {
  private static let copyTimeout = Duration.seconds(20)
  private static let copyBytes = 16 << 20

  /// Reads the first batches of a range from Kafka, to heal a damaged partition. The brokers take the place
  /// of the other nodes here.
  func copy(_ range: Range<Int64>, of partition: Partition, in log: EventLog) async throws -> PartitionCopy {
    let (time, own) = (SystemTime(), partition.progress)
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
    let (start, end) = (range.lowerBound, min(range.upperBound, own.highWatermark))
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
