import Core
public import Runtime

/// A source of messages for a `Consumer`, which also stores the consumer's position.
public protocol ConsumerSource<Element>: Sendable {
  associatedtype Element: Sendable

  /// Passes the messages from the stored position on to `send`, until `send` throws or the task is cancelled.
  func read(_ send: (ConsumerBatch<Element>) async throws -> Void) async throws
}

/// Messages that are processed together.
public struct ConsumerBatch<Element: Sendable>: Sendable {
  /// An empty batch, which shows that the source works.
  public static var idle: ConsumerBatch { ConsumerBatch([]) {} }

  public let elements: [Element]
  /// The messages that could not be decoded.
  public let malformed: [DeadLetter]
  /// Stores the position after these messages.
  public let commit: @Sendable () async throws -> Void
  /// The reason why the source has been holding back further messages for a while.
  var obstacle: String?

  public init(
    _ elements: [Element], malformed: [DeadLetter] = [], commit: @escaping @Sendable () async throws -> Void
  ) {
    self.elements = elements
    self.malformed = malformed
    self.commit = commit
  }
}

extension ConsumerSource {
  /// Returns a source that decodes the messages of this source.
  ///
  /// - Parameter decode: returns nil for a message to skip, and throws a `DeadLetter` for a malformed
  ///   message.
  public func decoding<Decoded: Sendable>(
    _ decode: @escaping @Sendable (Element) throws -> Decoded?
  ) -> any ConsumerSource<Decoded> {
    DecodingSource(source: self, decode: decode)
  }

  /// Returns a source that holds back the messages of this source while `isPaused` returns true. Batches that
  /// were passed on already are still processed.
  public func pausing(
    time: any TimeSource, while isPaused: @escaping @Sendable () -> Bool
  ) -> any ConsumerSource<Element> {
    PausingSource(source: self, time: time, isPaused: isPaused)
  }
}

private struct PausingSource<Source: ConsumerSource>: ConsumerSource {
  let source: Source
  let time: any TimeSource
  let isPaused: @Sendable () -> Bool

  func read(_ send: (ConsumerBatch<Source.Element>) async throws -> Void) async throws {
    try await source.read { batch in
      while isPaused() {
        var notice = ConsumerBatch<Source.Element>.idle
        notice.obstacle = "an operator has paused it"
        try await send(notice)
        try await time.sleep(for: .milliseconds(250))
      }
      try await send(batch)
    }
  }
}

private struct DecodingSource<Source: ConsumerSource, Element: Sendable>: ConsumerSource {
  let source: Source
  let decode: @Sendable (Source.Element) throws -> Element?

  func read(_ send: (ConsumerBatch<Element>) async throws -> Void) async throws {
    try await source.read { batch in
      var elements: [Element] = []
      var malformed: [DeadLetter] = batch.malformed
      for encoded in batch.elements {
        do {
          if let element = try decode(encoded) { elements.append(element) }
        } catch let letter as DeadLetter {
          malformed.append(letter)
        }
      }
      var decoded = ConsumerBatch(elements, malformed: malformed, commit: batch.commit)
      decoded.obstacle = batch.obstacle
      try await send(decoded)
    }
  }
}

/// A record with its place in this log or in a Kafka cluster.
public struct ConsumedRecord: Sendable {
  public let topic: String
  public let partition: Int
  public let stored: StoredRecord
  /// The timeline of the topic; nil for a record from a Kafka cluster.
  public let timeline: TopicTimeline?

  public init(topic: String, partition: Int, stored: StoredRecord, timeline: TopicTimeline? = nil) {
    self.timeline = timeline
    self.topic = topic
    self.partition = partition
    self.stored = stored
  }
}

/// A source of the committed records in all partitions of a topic, including partitions that are added later.
/// A missing topic is created.
///
/// The positions are stored in the log under the consumer's name, where operators see their lag. Each batch has the records of one
/// partition, so the consumer commits after every batch, as `Consumer.run` does.
public struct TopicSource: ConsumerSource {
  static let recordsMaximum = 1000
  private static let bytesMaximum = 4 << 20
  /// The longest time for which a new partition goes unnoticed.
  private static let lookupInterval = Duration.seconds(1)
  /// The time for which an open transaction may hold back a partition before that is reported.
  private static let transactionPatience = Duration.seconds(15)

  public let consumer: ConsumerName
  private let log: EventLog
  private let topic: TopicName
  private let time: any TimeSource

  public init(_ log: EventLog, topic: TopicName, consumer: ConsumerName, time: any TimeSource) {
    self.log = log
    self.topic = topic
    self.consumer = consumer
    self.time = time
  }

  public func read(_ send: (ConsumerBatch<ConsumedRecord>) async throws -> Void) async throws {
    let id = try await log.topic(topic, creating: TopicSettings()).id
    var positions: [LogOffset] = []
    var holds: [PartitionID: Hold] = [:]
    while true {
      let partitions = try partitions(of: id)
      for partition in partitions.dropFirst(positions.count) {
        positions.append(log.position(of: consumer, in: partition.id)?.position ?? .zero)
      }
      // The ends are taken before reading, so that the wait below misses no later record and no end of a
      // transaction.
      let ends = partitions.map { $0.extent().end }
      let obstacle = obstacle(in: partitions, before: ends, &holds)
      func pass(_ batch: ConsumerBatch<ConsumedRecord>) async throws {
        var batch = batch
        batch.obstacle = obstacle
        // Without the barrier, a deposed leader could process the same records as the consumer of the
        // cluster's next leader.
        if !batch.elements.isEmpty { try await log.passBarrier() }
        try await send(batch)
      }
      var isIdle = true
      for (index, partition) in partitions.enumerated() where positions[index] < partition.lastStableOffset {
        isIdle = false
        try await pass(try await read(partition, of: id, from: &positions[index]))
      }
      if isIdle {
        try await pass(.idle)
        try await wait(for: partitions, after: ends)
      }
    }
  }

  /// The offset of a partition's first open transaction, and the time at which it was noticed.
  private typealias Hold = (offset: LogOffset, since: MonotonicInstant)

  /// Describes the first transaction that has been open for longer than `transactionPatience`.
  private func obstacle(
    in partitions: [Partition], before ends: [LogOffset], _ holds: inout [PartitionID: Hold]
  ) -> String? {
    var obstacle: String?
    for (partition, end) in zip(partitions, ends) {
      let stable = partition.lastStableOffset
      guard stable < end else { continue }
      guard let hold = holds[partition.id], hold.offset == stable else {
        holds[partition.id] = (stable, time.monotonic)
        continue
      }
      guard obstacle == nil, time.monotonic.since(hold.since) >= Self.transactionPatience else { continue }
      obstacle =
        "an open transaction holds back \(partition.id) from offset \(stable) on, until its producer ends it or it times out"
    }
    return obstacle
  }

  /// Returns the topic's partitions. Throws if the topic was deleted, because positions do not apply to
  /// another topic of the same name.
  private func partitions(of id: UUID) throws(LogError) -> [Partition] {
    let current = try log.topic(topic)
    guard current.id == id else { throw .unknownTopic(topic) }
    return current.partitions
  }

  /// Reads a limited number of records before the first open transaction, and advances `position` past them.
  private func read(
    _ partition: Partition, of id: UUID, from position: inout LogOffset
  ) async throws(LogError) -> ConsumerBatch<ConsumedRecord> {
    let start = max(position, partition.extent().first)
    let stable = partition.lastStableOffset
    var subscription = try await partition.subscribe(from: .offset(start))
    var records: [ConsumedRecord] = []
    var unreadable: [DeadLetter] = []
    var bytes = 0
    let timeline = log.timeline(of: topic)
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
          records.append(
            ConsumedRecord(
              topic: topic.text, partition: partition.id.index, stored: stored, timeline: timeline))
          // Compressed records take more memory than their batch.
          bytes += stored.record.contentBytes
        }
      } catch {
        let cause = "the batch at offset \(batch.header.baseOffset) of \(partition.id) is malformed: \(error)"
        unreadable.append(DeadLetter(Record(value: batch.bytes), cause: cause))
      }
    }
    return ConsumerBatch(records, malformed: unreadable) { [position] in
      _ = try partitions(of: id)
      try await log.commit(consumer, partition.id, position: position)
    }
  }

  /// Returns when one of the partitions has grown, or when it is time to look for new partitions.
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
