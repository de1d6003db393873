import Core
import EventLog
import KafkaClient
import Observability
import Runtime

/// A copier of a local partition to a Kafka cluster. The records and the position after them are in one
/// transaction.
struct OutboundPartition: Sendable {
  /// Limits of a transaction.
  private static let recordsMaximum = 10_000
  private static let bytesMaximum = 4 << 20
  /// Time for fencing the former producer, whose transaction may have to time out.
  private static let fencingTimeout = Duration.seconds(60)
  /// The interval in which the position is committed locally, where it holds back retention.
  private static let commitInterval = Duration.seconds(5)
  private static let transactionPollInterval = Duration.milliseconds(50)
  /// Transactions between two pairs of offsets.
  private static let transactionsPerPair = 100

  private let bridge: OutboundBridge
  private let topic: Topic
  private let partition: Partition
  private let key: BridgeKey
  private let conversion: OutboundConversion
  let id: BridgeProgress.Partition
  private let logger: Logger

  init(_ bridge: OutboundBridge, topic: Topic, partition: Partition) {
    self.bridge = bridge
    self.topic = topic
    self.partition = partition
    key = bridge.key(of: partition.id)
    conversion = OutboundConversion(
      partition: partition.id, events: CloudEventSource(partition.id, topicID: topic.id),
      targetTopic: bridge.configuration.topics.target(of: topic.name.text),
      localID: bridge.clusters.localID, targetID: bridge.clusters.remoteID)
    id = BridgeProgress.Partition(topic: topic.name.text, index: partition.id.index)
    logger = bridge.logger.with(["partition": .describing(partition.id)])
  }

  /// Runs until the task is cancelled or the topic is deleted.
  func run() async {
    while !Task.isCancelled {
      do {
        try await copy()
      } catch {
        if Task.isCancelled { return }
        if case .log(.unknownTopic) = error { return logger.info("topic deleted, no longer copied") }
        if bridge.progress.fail(id, with: error) {
          logger.log(
            error.needsOperator ? .error : .warning, "copying failed, retrying", ["cause": .error(error)])
        }
      }
      do {
        try await bridge.time.sleep(for: bridge.configuration.retryDelay)
      } catch {
        return
      }
    }
  }

  private func copy() async throws(BridgeError) {
    let producer = try await kafka { () throws(KafkaClientError) in
      let limit = try await bridge.administrator.settings(of: conversion.targetTopic)["max.message.bytes"]
      return try KafkaProducer(
        bridge.configuration.client, transactionalID: key.transactionalID,
        messageBytesMaximum: limit?.value.flatMap { Int($0) } ?? 1_000_000)
    }
    let outcome = await Result { () async throws(BridgeError) in try await copy(with: producer) }
    await producer.close()
    try outcome.get()
  }

  // MARK: Copying

  /// The state of a running copier.
  private struct Progress {
    var position: BridgePosition
    var transactionsSincePair = transactionsPerPair
    var lastCommit: MonotonicInstant?
    var committed: Int64 = -1
    /// Source offsets that were read and not copied since the position was last stored in the cluster.
    var skipped: Int64 = 0

    mutating func noteTransaction() {
      skipped = 0
      transactionsSincePair = transactionsSincePair >= transactionsPerPair ? 1 : transactionsSincePair + 1
    }
  }

  private func copy(with producer: KafkaProducer) async throws(BridgeError) {
    // A former leader of a cluster must not fence the producer of the present leader.
    try await local { () throws(LogError) in try await bridge.log.passBarrier() }
    // From here on, a former instance can write nothing.
    try await kafka { () throws(KafkaClientError) in try await producer.fence(within: Self.fencingTimeout) }
    var progress = Progress(position: try await start())
    var subscription = try await local { () throws(LogError) in
      // Control batches are read too. Otherwise a read that skips the end of a transaction could return
      // records of the next transaction, which is still open.
      var options = BatchReader.Options()
      options.controlBatches = true
      return try await partition.subscribe(
        from: .offset(LogOffset(progress.position.source)), options: options)
    }
    report(progress.position.source)
    while true {
      let reading = try await next(&subscription, from: progress.position.source)
      if reading.end > progress.position.source {
        try await send(reading.records[...], to: reading.end, with: producer, &progress)
        continue
      }
      try await commit(&progress, with: producer)
      if subscription.nextOffset >= partition.extent().end {
        bridge.progress.update(id) { [progress] in $0.isAtEnd = progress.skipped == 0 }
        _ = try await local { () throws(LogError) in
          try await subscription.waitForMore(atMost: Self.commitInterval)
        }
      } else {
        bridge.progress.update(id) { $0.awaitsTransaction = true }
        try await awaitEndOfTransaction()
      }
    }
  }

  /// Waits a moment, because nothing reports the end of a Kafka client's transaction.
  private func awaitEndOfTransaction() async throws(BridgeError) {
    do {
      try await bridge.time.sleep(for: Self.transactionPollInterval)
    } catch {
      throw .log(.cancelled)
    }
  }

  /// The position to begin at.
  private func start() async throws(BridgeError) -> BridgePosition {
    let target = try await kafka { () throws(KafkaClientError) in
      try await bridge.administrator.extent(topic: conversion.targetTopic, partition: id.index)
    }
    let stored = try await kafka { () throws(KafkaClientError) in try await bridge.positions.position(of: key)
    }
    let extent = partition.extent()
    guard let stored else {
      let hasRecords = try await kafka { () throws(KafkaClientError) in
        // A first transaction that was killed leaves offsets without records.
        target.end > target.first
          ? try await bridge.positions.hasRecords(
            topic: conversion.targetTopic, partition: id.index, from: target.first) : target.end > 0
      }
      if hasRecords { throw .positionUnknown(topic: id.topic, partition: id.index) }
      return BridgePosition(source: extent.first.value, target: 0, topicID: topic.id)
    }
    if let topicID = stored.topicID, topicID != topic.id { throw .topicReplaced(id.topic) }
    if target.end < stored.target {
      throw .targetTruncated(
        topic: conversion.targetTopic, partition: id.index, copied: stored.target, end: target.end)
    }
    guard stored.source >= extent.first.value && stored.source <= extent.end.value else {
      throw .offsetsMissing(
        topic: id.topic, partition: id.index, position: stored.source, first: extent.first.value,
        end: extent.end.value)
    }
    if let last = stored.last, last.offset >= extent.first.value {
      let records = try await local { () throws(LogError) in
        var subscription = try await partition.subscribe(from: .offset(LogOffset(last.offset)))
        return try await subscription.nextIfAny()?.records(of: partition.id) ?? []
      }
      try last.require(among: records, of: id)
    }
    var position = stored
    position.topicID = topic.id
    return position
  }

  /// Committed records, and the offset up to which the partition was read for them.
  private struct Reading {
    var records: [StoredRecord] = []
    var end: Int64
  }

  /// Reads the records of the next transaction. It stops before records of transactions that are still open.
  private func next(
    _ subscription: inout LogSubscription, from start: Int64
  ) async throws(BridgeError) -> Reading {
    var reading = Reading(end: start)
    var bytes = 0
    let stable = partition.lastStableOffset
    while reading.records.count < Self.recordsMaximum && bytes < Self.bytesMaximum
      && subscription.nextOffset < stable
    {
      guard let batch = try await local({ () throws(LogError) in try await subscription.nextIfAny() }) else {
        break
      }
      bytes += batch.bytes.count
      reading.end = batch.header.nextOffset
      if batch.header.attributes.isControl || partition.isAborted(batch.header) { continue }
      // A batch is read whole, so its first records may have been copied before.
      reading.records += try await local { () throws(LogError) in
        try batch.records(of: partition.id).filter { $0.offset >= start }
      }
    }
    return reading
  }

  /// Copies records in one transaction, or in several if the target refuses one of them as too large.
  private func send(
    _ records: ArraySlice<StoredRecord>, to end: Int64, with producer: KafkaProducer,
    _ progress: inout Progress
  ) async throws(BridgeError) {
    let copied = records.compactMap { conversion.message(for: $0) }
    var position = progress.position
    position.source = end
    if let last = records.last { position.last = RecordFingerprint(last) }
    progress.skipped += end - progress.position.source - Int64(copied.count)
    if copied.isEmpty && progress.skipped < Self.recordsMaximum {
      progress.position = position
      return report(position.source, skipped: records.count)
    }
    try await local { () throws(LogError) in try await bridge.log.passBarrier() }
    let offsets: [Int64]
    do {
      offsets = try await producer.transact(copied + bookkeeping(position, progress))
    } catch {
      guard error.isTooLarge, !error.isFatal, !records.isEmpty else { throw .kafka(error) }
      if records.count == 1 {
        throw .refused(
          topic: id.topic, partition: id.index, offset: records[records.startIndex].offset,
          reason: error.message)
      }
      // The client names the first record of a batch, not the largest.
      let half = records.startIndex + records.count / 2
      try await send(records[..<half], to: records[half].offset, with: producer, &progress)
      return try await send(records[half...], to: end, with: producer, &progress)
    }
    progress.noteTransaction()
    if let target = offsets.first, let last = offsets[..<copied.count].last {
      if target < position.target {
        throw .targetTruncated(
          topic: conversion.targetTopic, partition: id.index, copied: position.target, end: target)
      }
      position.target = last + 1
    }
    progress.position = position
    report(
      position.source, copied: copied.count, bytes: copied.reduce(0) { $0 + $1.record.contentBytes },
      skipped: records.count - copied.count)
    try await commit(&progress, with: producer)
  }

  /// The messages with the new position and, now and then, a pair of offsets.
  private func bookkeeping(_ position: BridgePosition, _ progress: Progress) -> [KafkaMessage] {
    let name = ByteBuffer(key.description)
    var messages = [
      KafkaMessage(
        topic: BridgeNames.positions, partition: 0, record: Record(key: name, value: position.encoded))
    ]
    if progress.transactionsSincePair >= Self.transactionsPerPair {
      let pair = OffsetPair(source: progress.position.source, target: progress.position.target)
      messages.append(pair.message(for: key))
    }
    return messages
  }

  // MARK: Reports

  private func report(_ position: Int64, copied: Int = 0, bytes: Int = 0, skipped: Int = 0) {
    let end = partition.extent().end.value
    bridge.progress.update(id) { state in
      state.position = position
      state.end = end
      state.records += copied
      state.bytes += bytes
      state.skipped += skipped
      state.awaitsTransaction = false
      state.isAtEnd = false
      state.error = nil
    }
  }

  /// Commits the position in the local log: retention and compaction keep what is not copied.
  private func commit(_ progress: inout Progress, with producer: KafkaProducer) async throws(BridgeError) {
    report(progress.position.source)
    let now = bridge.time.monotonic
    if progress.committed == progress.position.source { return }
    if let last = progress.lastCommit, now.since(last) < Self.commitInterval { return }
    // The position in the cluster must not stay behind the local position, for example after an aborted
    // transaction: the status shows the position in the cluster, and a restart would look for records that
    // retention has deleted.
    if progress.skipped > 0 {
      let messages = bookkeeping(progress.position, progress)
      _ = try await kafka { () throws(KafkaClientError) in try await producer.transact(messages) }
      progress.noteTransaction()
    }
    progress.lastCommit = now
    progress.committed = progress.position.source
    let position = LogOffset(progress.position.source)
    try await local { () throws(LogError) in
      try await bridge.log.commit(
        ConsumerName("bridge:\(key.bridge)"), partition.id, position: position, durability: .written)
    }
  }
}
