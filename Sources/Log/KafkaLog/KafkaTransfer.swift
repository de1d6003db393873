import Core
package import EventLog
import KafkaClient
import LogReplication
import Observability
import Runtime

/// An operation on the whole log in Kafka by a process that is not a running node: creating the log, or
/// moving it into or out of Kafka.
///
/// It fences the leader like any candidate, so nothing else changes the log before the transfer ends or
/// fails.
package struct KafkaTransfer {
  package typealias Progress = (_ step: String, _ done: Int64, _ total: Int64) -> Void

  /// The time without progress after which Kafka counts as unable to deliver the log.
  private static let patience = Duration.seconds(30)
  /// The topic id of bounds whose records belong to an earlier import. The next leader deletes those records.
  private static let noTopic = UUID.max

  /// The installation as it was when the transfer began.
  package let installation: Installation?
  private let writer: KafkaWriter
  private var kafka: KafkaLog { writer.kafka }

  /// Runs `body` once a log, if one is given, has all records that Kafka has.
  package static func with<Output: Sendable>(
    _ kafka: KafkaLog, copyingInto target: KafkaFollower.Target? = nil, progress: Progress = { _, _, _ in },
    _ body: (KafkaTransfer) async throws -> Output
  ) async throws -> Output {
    let writer = try await KafkaWriter(fencing: kafka)
    return try await withCleanup {
      let follower = try KafkaFollower(kafka, into: target)
      let installation = try await withCleanup {
        try await writer.commit()
        try await follower.advance(within: patience, progress) { follower.copiedEnd >= writer.end }
        if target != nil {
          // The fenced writers cannot return, since no barrier passes without a leader.
          let ends = try await kafka.finalEnds(after: follower.bounds)
          try await writer.commit { transaction in
            transaction.changes = ends
            return true
          }
          try await follower.advance(within: patience, progress) { follower.copiedEnd >= writer.end }
        }
        writer.bounds = follower.bounds
        return follower.installation
      } cleanup: {
        await follower.close()
      }
      return try await body(KafkaTransfer(installation: installation, writer: writer))
    } cleanup: {
      await writer.close()
    }
  }

  package func commit(_ installation: Installation) async throws { try await writer.commit(installation) }

  // MARK: A new log

  /// Begins a log in one transaction, so that of several nodes that start together only one node succeeds.
  package func found(_ installation: Installation) async throws {
    let list = PartitionID(.metadata, 0)
    var settings = TopicSettings()
    settings.cleanup = .compact
    try await writer.prepare(list.topic, id: PartitionKey.topicList.topic, settings)
    guard let bounds = writer.bounds[list], bounds.end == 0 else {
      throw ReplicationError(
        "\(kafka.leaderTopic) lacks its first record, although the Kafka cluster has a log")
    }
    try await writer.commit { transaction in
      transaction.bounds[list] = bounds
      transaction.changes = [.installation(installation)]
      return true
    }
  }

  // MARK: Moving in

  /// Throws if Kafka has other records under the name of one of these topics.
  package func requireUnused(_ topics: [TopicName]) async throws {
    for topic in [.metadata] + topics { try await kafka.requireUnused(topic, known: writer.bounds) }
  }

  /// Copies a log with only committed records into Kafka, compares the copy, and opens it for nodes. It continues an import of the
  /// same node that was interrupted.
  ///
  /// - Returns: the number of offsets that were copied, for each topic.
  package func `import`(_ log: EventLog, as new: Installation, progress: Progress) async throws
    -> [(topic: TopicName, count: Int64)]
  {
    var new = new
    new.phase = .importing
    let isResumed =
      installation?.phase == .importing && installation?.cluster == new.cluster
      && installation?.leadership.leader == new.leadership.leader
    try await writer.commit { transaction in
      transaction.changes = [.installation(new)]
      for (partition, old) in writer.bounds where !isResumed {
        transaction.bounds[partition] = PartitionBounds(
          topicID: Self.noTopic, kafkaFirst: old.kafkaEnd, kafkaEnd: old.kafkaEnd)
      }
      return true
    }
    var report: [(topic: TopicName, count: Int64)] = []
    for topic in log.topicsWithList {
      try await writer.prepare(topic.name, id: topic.id, topic.settings) {
        topic.partitions[$0.index].progress
      }
      var count: Int64 = 0
      for partition in topic.partitions {
        count += try await copy(partition, progress)
        try await compare(partition, progress)
      }
      writer.releaseReaders(of: log)
      report.append((topic.name, count))
    }
    new.phase = .open
    try await writer.commit(new)
    return report
  }

  private func copy(_ partition: Partition, _ progress: Progress) async throws -> Int64 {
    let id = partition.id
    let end = partition.progress.end
    let from = writer.bounds[id]?.end ?? 0
    var isDone = false
    while !isDone {
      try await writer.commit { transaction in
        isDone = try await writer.collect(partition, into: &transaction)
        return !transaction.isEmpty
      }
      progress("copying \(id)", (writer.bounds[id]?.end ?? from) - from, end - from)
    }
    // A repair may have given up the last records, and kept their offsets.
    try await writer.change([id]) { _, bounds in
      guard let old = bounds, old.end < end else { return }
      bounds?.end = end
      bounds?.omitted = 0
      bounds?.endsInGap = !old.isCompacted
      bounds?.sparseEnd = max(old.sparseEnd, end)
    }
    return end - from
  }

  /// Reads a partition back as a new node would.
  private func compare(_ partition: Partition, _ progress: Progress) async throws {
    guard let bounds = writer.bounds[partition.id], bounds.kafkaFirst < bounds.kafkaEnd else { return }
    let empty = ReplicaProgress(
      first: bounds.first, end: bounds.first, highWatermark: bounds.first, epochs: LeaderEpochCheckpoint())
    guard
      case .read(var reader) = try PartitionImport.start(
        partition.id, from: empty, to: bounds, isOutdated: false)
    else { preconditionFailure("an empty partition at the first offset can be continued") }
    var own = try CommittedRecords(of: partition, from: bounds.first)
    func check(_ batches: [PartitionImport.Batch]) async throws {
      for copy in try batches.map(\.batch).flatMap({ $0.header.attributes.isControl ? [] : try $0.records() })
      {
        var original = try await own.next()
        // Kafka may have compacted the copy already.
        while bounds.isCompacted, original?.offset ?? .max < copy.offset { original = try await own.next() }
        guard original == copy else { throw difference(at: min(copy.offset, original?.offset ?? .max)) }
      }
    }
    func difference(at offset: Int64) -> ReplicationError {
      ReplicationError(
        "the copy of \(partition.id) in the Kafka cluster differs from the log at offset \(offset)")
    }
    let consumer = try kafka.consumer()
    try await withCleanup {
      try await kafka.read(partition.id, bounds.kafkaFirst..<bounds.kafkaEnd, with: consumer) { stored in
        try reader.take(stored, bounds)
        if reader.batches.isEmpty { return true }
        try await check(exchange(&reader.batches, with: []))
        progress("comparing \(partition.id)", reader.end - bounds.first, bounds.end - bounds.first)
        return true
      }
    } cleanup: {
      await consumer.close()
    }
    reader.noteEnd(bounds.kafkaEnd)
    try reader.complete(bounds)
    try await check(reader.batches)
    if !bounds.isCompacted, let missing = try await own.next() { throw difference(at: missing.offset) }
  }
}

/// The records of a partition that a reader of committed records gets, one by one.
private struct CommittedRecords {
  private let partition: Partition
  private let first: Int64
  private var subscription: LogSubscription
  private var waiting: [StoredRecord] = []

  init(of partition: Partition, from first: Int64) throws {
    self.partition = partition
    self.first = first
    subscription = try partition.subscription(from: LogOffset(first))
  }

  mutating func next() async throws -> StoredRecord? {
    while waiting.isEmpty {
      guard let batch = try await subscription.nextIfAny() else { return nil }
      if batch.header.attributes.isControl || partition.isAborted(batch.header) { continue }
      waiting = try batch.records().filter { $0.offset >= first }.reversed()
    }
    return waiting.popLast()
  }
}

extension KafkaFollower {
  /// - Parameter patience: the time without progress after which it throws.
  fileprivate func advance(
    within patience: Duration, _ progress: KafkaTransfer.Progress = { _, _, _ in },
    until isDone: () async throws -> Bool
  )
    async throws
  {
    let time = SystemTime()
    var last = lag
    var total = lag
    var since = time.monotonic
    while try await !isDone() {
      try Task.checkCancellation()
      try await advance()
      if lag != last {
        last = lag
        total = max(total, lag)
        since = time.monotonic
      }
      if total > 0 { progress("copying the log", total - last, total) }
      guard time.monotonic.since(since) < patience else {
        throw ReplicationError(obstacle ?? "the Kafka cluster does not send the records of the log")
      }
    }
  }
}

extension KafkaLog {
  /// Runs `body` with a follower that has read `varve.leader` to its end.
  package func withLeaderTopic<Output: Sendable>(_ body: (KafkaFollower) async throws -> Output) async throws
    -> Output
  {
    let follower = try KafkaFollower(self)
    return try await withCleanup {
      try await follower.advance(within: Self.transactionTimeout, until: { follower.copiedEnd >= 0 })
      return try await body(follower)
    } cleanup: {
      await follower.close()
    }
  }

  /// Passes the committed records at some Kafka offsets to `body`, until `body` returns false.
  func read(
    _ partition: PartitionID, _ offsets: Range<Int64>, with consumer: KafkaConsumer,
    _ body: (StoredRecord) async throws -> Bool
  ) async throws {
    let time = SystemTime()
    let topic = name(of: partition.topic)
    try await consumer.assign([
      KafkaPosition(topic: topic, partition: partition.index, offset: offsets.lowerBound)
    ])
    var since = time.monotonic
    var failure = "it sends none"
    while time.monotonic.since(since) < Self.transactionTimeout {
      try Task.checkCancellation()
      for event in try await consumer.poll(maximum: 1024, within: .milliseconds(100)) {
        switch event {
        case .record(let consumed):
          guard offsets.contains(consumed.stored.offset), try await body(consumed.stored),
            consumed.stored.offset + 1 < offsets.upperBound
          else { return }
          since = time.monotonic
        // An earlier end means that the marker of the last transaction is late, so reading continues.
        case .end(let end): if end.offset >= offsets.upperBound { return }
        case .failed(_, _, let error):
          if error.isOffsetOutOfRange { throw error }
          failure = "\(error)"
        }
      }
    }
    throw ReplicationError("reading the records of \(topic) from the Kafka cluster failed: \(failure)")
  }
}
