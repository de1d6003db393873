import Core
package import EventLog
import KafkaClient
import LibP2P
import LogReplication
package import Observability
package import Runtime

/// A consumer that reads `varve.leader`, and copies the committed records from Kafka into a node's log. After
/// an error, create a new follower.
///
/// `@unchecked Sendable`: its callers are on one event loop, or in one task.
package final class KafkaFollower: @unchecked Sendable {
  /// The copy of the log that is to be continued.
  package struct Target: Sendable {
    let log: EventLog
    /// The last time at which the log was known to be current; nil if it has not followed Kafka yet.
    let currentAt: Timestamp?

    /// True for the topics whose records are copied only while the node reads them.
    let mayTrack: @Sendable (TopicName) -> Bool

    package init(
      _ log: EventLog, currentAt: Timestamp?,
      mayTrack: @escaping @Sendable (TopicName) -> Bool = { _ in false }
    ) {
      self.log = log
      self.currentAt = currentAt
      self.mayTrack = mayTrack
    }
  }

  /// The error for a topic list that is too old to be continued. The log is emptied when it is opened again.
  package struct NeedsReopening: Error, CustomStringConvertible {
    package let description = "the topic list is too old to be continued, so the whole log is copied again"
  }

  private struct Reader {
    let partition: Partition
    var machine: PartitionImport
    /// True if the consumer reads this partition. Partitions without new records are not assigned, so brokers
    /// need not know a topic that has only just been created.
    var isAssigned = false
  }

  private static let recordsMaximum = 4096
  private static let pollInterval = Duration.milliseconds(100)
  private static let updateBytes = 1 << 20
  private static let stall = Duration.seconds(5)
  /// The maximum number of gaps that are recorded as losses. Further gaps look like the gaps of a compaction.
  private static let knownGapsMaximum = 1000

  package private(set) var installation: Installation?
  /// True once the end of `varve.leader` has been reached. Before that, the state that was read may be
  /// outdated.
  package private(set) var hasReadLeaderTopic = false
  /// The number of the leader's transactions since the end of `varve.leader` was first reached.
  package private(set) var heartbeats = 0
  /// The offset of `varve.leader` before which the log has all changes.
  package private(set) var copiedEnd: Int64 = -1
  /// The reason why the follower makes no progress.
  package private(set) var obstacle: String?
  package private(set) var currentAt: Timestamp?
  /// The leader's bounds, extended to the ends that the writers of shared partitions have published.
  private(set) var bounds: [PartitionID: PartitionBounds] = [:]
  /// True while the node tries to become the leader, which cannot track the partitions that it writes.
  var isCandidate = false
  private(set) var announcements: [PeerID: HostPort] = [:]
  /// The offset after the last heartbeat.
  private(set) var heartbeatEnd: Int64 = 0
  /// The node that the last heartbeat has named.
  private(set) var successor: PeerID?

  private let kafka: KafkaLog
  private let consumer: KafkaConsumer
  private let logger: Logger
  private let time: any TimeSource
  private let log: EventLog?
  private let mayTrack: @Sendable (TopicName) -> Bool
  private var ends: [PartitionID: PartitionBounds] = [:]
  private var isLeading = false
  private let doubts: Int?
  private var position = KafkaPosition.beginning
  /// The end of `varve.leader` in the first response.
  private var firstEnd: Int64?
  private var readers: [PartitionID: Reader] = [:]
  private var assigned: [String: TopicName] = [:]
  private var needsAssignment = true
  /// The bounds that the log has yet to reach, as of an offset of `varve.leader`. The goal stays fixed while
  /// newer bounds arrive.
  private var goal: (end: Int64, bounds: [PartitionID: PartitionBounds])?
  /// The partitions whose bounds have changed since the goal was set.
  private var changed: Set<PartitionID> = []
  /// The time at which the goal was set, or the log last came closer to it.
  private var lastStored = MonotonicInstant.never
  private var hasForeignRecords: Set<TopicName> = []

  /// - Parameter target: nil to read only `varve.leader`.
  package init(
    _ kafka: KafkaLog, into target: Target? = nil, time: any TimeSource = SystemTime(),
    logger: Logger = .disabled
  ) throws {
    self.time = time
    self.kafka = kafka
    self.logger = logger
    log = target?.log
    mayTrack = { target?.mayTrack($0) == true }
    currentAt = target?.currentAt
    consumer = try kafka.consumer()
    doubts = target?.log.doubts
  }

  package func close() async { await consumer.close() }

  /// Makes the follower copy only shared partitions from now on. No call of `advance` may be running.
  func beginLeading() {
    changed.formUnion(goal?.bounds.keys.map(\.self) ?? [])
    isLeading = true
    readers = readers.filter(\.value.partition.isWrittenByAllNodes)
    goal = nil
    needsAssignment = true
  }

  /// True if the log has all changes up to the last heartbeat that has been read.
  var hasLastHeartbeat: Bool { hasReadLeaderTopic && copiedEnd >= heartbeatEnd }

  /// True if the log has committed records beyond the bounds, and Kafka knows of no leader after the leader
  /// that wrote those records.
  var isAheadOfKafka: Bool {
    // Without an obstacle, the bounds of those records may simply not have arrived yet.
    guard hasReadLeaderTopic, !isLeading, obstacle != nil, let log, let installation,
      installation.cluster == log.replica?.cluster
    else {
      return false
    }
    return bounds.contains { id, bounds in
      guard let own = log.partition(id, ofTopic: bounds.topicID)?.progress else { return false }
      return own.highWatermark > bounds.end && own.lastEpoch >= installation.leadership.epoch
    }
  }

  func takeAnnouncements() -> [PeerID: HostPort] {
    hasReadLeaderTopic ? exchange(&announcements, with: [:]) : [:]
  }

  /// The end of the committed records of `varve.leader`, as a broker reports it.
  package func committedEnd() async throws -> Int64 {
    try await consumer.end(topic: kafka.leaderTopic, partition: 0)
  }

  /// The number of records that Kafka is known to have and the log lacks.
  package var lag: Int64 {
    guard let log, !isLeading else { return 0 }
    return bounds.reduce(0) { sum, entry in
      let end = log.partition(entry.key, ofTopic: entry.value.topicID)?.extent(.written).end.value ?? 0
      return sum &+ max(0, entry.value.end - max(end, entry.value.first))
    }
  }

  /// Waits a moment for records, and stores them.
  package func advance() async throws {
    if exchange(&needsAssignment, with: false) { try await assign() }
    let events = try await consumer.poll(maximum: Self.recordsMaximum, within: Self.pollInterval)
    if events.isEmpty { return }
    // After such a long pause, Kafka may have removed tombstones. Only a new follower checks its partitions
    // for that.
    if log != nil, !isLeading, copiedEnd >= 0, isOutdated(after: KafkaLog.tombstoneRetention(of: nil)) {
      throw ReplicationError("this node has not read from the Kafka cluster for hours")
    }
    obstacle = nil
    for event in events { try take(event) }
    if !hasReadLeaderTopic { try await compareWithFirstEnd() }
    guard hasReadLeaderTopic else { return }
    if isLeading { changed = changed.filter { kafka.isShared($0, in: bounds) } }
    guard let log, !isLeading || goal != nil || !changed.isEmpty else {
      copiedEnd = position
      changed = []
      return
    }
    obstacle = objection(to: log) ?? obstacle
    guard objection(to: log) == nil else { return }
    while try await approachGoal(in: log), copiedEnd < position {}
  }

  // MARK: Reading

  /// Detects that the end of `varve.leader` was reached by comparing offsets. librdkafka reports an end only
  /// after a fetch without records, which never comes while the leader is busy.
  private func compareWithFirstEnd() async throws {
    if firstEnd == nil {
      let topic = KafkaPosition(topic: kafka.leaderTopic, partition: 0, offset: position)
      firstEnd = try await consumer.knownEnds(of: [topic]).first?.offset
    }
    hasReadLeaderTopic = position >= firstEnd ?? .max
  }

  private func assign() async throws {
    var positions = [KafkaPosition(topic: kafka.leaderTopic, partition: 0, offset: position)]
    assigned = [:]
    for (id, reader) in readers where reader.isAssigned {
      let name = kafka.name(of: id.topic)
      positions.append(
        KafkaPosition(
          topic: name, partition: id.index,
          offset: bounds[id].map(reader.machine.seekOffset) ?? reader.machine.position))
      assigned[name] = id.topic
      readers[id]?.machine.needsSeek = false
    }
    try await consumer.assign(positions)
  }

  private func take(_ event: KafkaConsumer.Event) throws {
    switch event {
    case .record(let consumed) where consumed.topic == kafka.leaderTopic:
      position = consumed.stored.offset + 1
      if let record = try LeaderRecord(consumed.stored.record) { take(record) }
    case .end(let end) where end.topic == kafka.leaderTopic:
      position = max(position, end.offset)
      hasReadLeaderTopic = true
    case .record(let consumed):
      guard let id = partition(consumed.topic, consumed.partition), let bounds = bounds[id] else { return }
      try readers[id]?.machine.take(consumed.stored, bounds)
    case .end(let end):
      if let id = partition(end.topic, end.partition) { readers[id]?.machine.noteEnd(end.offset) }
    case .failed(let topic, let index, let error):
      // The client reports a missing right only once.
      if error.isDenied { throw error }
      // After any other error the client goes on trying.
      obstacle = "reading \(topic) from the Kafka cluster failed: \(error)"
      guard error.isOffsetOutOfRange else { return }
      if let id = partition(topic, index), let bounds = bounds[id],
        readers[id]?.machine.guessAgain(bounds) == true
      {
        return
      }
      // If the leader has deleted these records, the next follower starts after them.
      throw ReplicationError("the Kafka cluster lacks the next records of \(topic): \(error)")
    }
  }

  private func partition(_ topic: String, _ index: Int) -> PartitionID? {
    assigned[topic].map { PartitionID($0, index) }
  }

  private func take(_ record: LeaderRecord) {
    switch record {
    case .installation(let new): installation = new
    case .barrier: break
    case .heartbeat(let node):
      heartbeatEnd = position
      if hasReadLeaderTopic {
        heartbeats = heartbeats + 1
        successor = node
      }
    case .announcement(let node, let address): announcements[node] = address
    case .bounds(let id, let new):
      bounds[id] = new?.extended(to: ends[id])
      changed.insert(id)
      if readers[id].map({ $0.machine.topicID != new?.topicID }) == true { removeReader(id) }
    case .end(let id, let new):
      if let new, let known = ends[id], !new.endsAfter(known) { return }
      ends[id] = new
      bounds[id] = bounds[id]?.extended(to: new)
      changed.insert(id)
    }
  }

  private func removeReader(_ id: PartitionID) {
    if readers.removeValue(forKey: id)?.isAssigned == true { needsAssignment = true }
  }

  /// The reason why the log must not be changed by what Kafka has.
  func objection(to log: EventLog) -> String? {
    guard let replica = log.replica else { preconditionFailure("the log is replicated") }
    guard let installation else {
      return
        "\(kafka.leaderTopic) is empty; check event_log.kafka, or see docs/guides/kafka/as-log.md#recover-from-the-loss-of-kafka"
    }
    if installation.cluster != replica.cluster || installation.leadership.generation != replica.generation {
      return "\(kafka.leaderTopic) belongs to another cluster of nodes; check event_log.kafka.topic_prefix"
    }
    switch installation.phase {
    case .importing: return "`varve log migrate to-kafka` has not finished; repeat it"
    case .closed: return "`varve log migrate from-kafka` has moved the log out of the Kafka cluster"
    case .open: break
    }
    return installation.leadership.epoch < replica.epoch
      ? "the Kafka cluster has lost records: this node knows a later leader than \(kafka.leaderTopic)" : nil
  }

  private func isOutdated(after retention: Duration) -> Bool {
    guard let since = currentAt ?? installation?.began else { return false }
    return .seconds(time.wall.seconds - since.seconds) > retention / 2
  }

  // MARK: Storing

  /// Stores what has been read. Returns true if the log has reached the goal.
  private func approachGoal(in log: EventLog) async throws -> Bool {
    let (end, wanted) = goal ?? (position, bounds.filter { changed.contains($0.key) })
    if goal == nil {
      goal = (end, wanted)
      changed = []
      lastStored = time.monotonic
    }
    // The topic list creates and deletes the other partitions.
    let list = log.topicList.id
    try await store([list], wanted, in: log)
    try await log.applyCommitted()
    for (id, reader) in readers where log.partition(id, ofTopic: reader.machine.topicID) == nil {
      removeReader(id)
    }
    let partitions = wanted.compactMap { id, bounds in
      followed(id, bounds, in: log).map { (partition: $0, bounds: bounds) }
    }
    for (partition, goal) in partitions { try await prepare(partition, for: goal, in: log) }
    try await store(Set(wanted.keys).union(readers.keys).subtracting([list]), wanted, in: log)
    let copied = partitions.filter { !$0.partition.isTracked }
    let behind = copied.first { partition, goal in
      // The later bounds of a deleted topic belong to a new topic of the same name, or are gone.
      bounds[partition.id]?.topicID == goal.topicID && readers[partition.id]?.machine.end ?? -1 < goal.end
    }
    if let id = behind?.partition.id {
      if obstacle == nil, time.monotonic.since(lastStored) > Self.stall {
        obstacle =
          "the Kafka cluster does not send the next records of \(kafka.name(of: id.topic)); "
          + "an open transaction of another program would hold them back"
      }
      return false
    }
    for (partition, goal) in partitions where partition.isTracked { partition.track(to: goal.end) }
    // Deletions are applied last, because only now does the log have the replacement of the deleted records,
    // such as a baseline.
    for (partition, bounds) in copied where bounds.deletedBefore > partition.progress.deletedBefore {
      var update = PartitionUpdate()
      update.deletedBefore = bounds.deletedBefore
      if bounds.deletedBefore == partition.progress.end { update.segmentBase = bounds.deletedBefore }
      _ = try await partition.append(update)
    }
    for (partition, bounds) in partitions
    where !partition.remoteOffsets.isEmpty && bounds.firstReadable > partition.remoteOffsets.lowerBound {
      try await partition.setRemoteStart(bounds.firstReadable)
    }
    goal = nil
    copiedEnd = end
    currentAt = time.wall
    return true
  }

  /// Decides who writes a partition, and whether this node copies its next records.
  private func prepare(_ partition: Partition, for goal: PartitionBounds, in log: EventLog) async throws {
    let id = partition.id
    let isShared = kafka.isShared(id, in: bounds)
    if !isLeading { try await log.setShared(isShared, partition) }
    guard mayTrack(id.topic), log.cacheBytes != nil, bounds[id]?.topicID == goal.topicID else { return }
    // Readers must not have to look up the bounds of the records that they are about to see.
    (log.remote as? KafkaRecords)?.bounds.withLock { $0[id] = bounds[id] }
    let tracks =
      !partition.isBeingRead && (isShared || !isCandidate)
      && CacheStart.mayTrack(goal, isChangeTopic: partition.settings.changeSources != nil)
    if partition.isTracked {
      if !tracks { try await endTracking(of: partition) }
    } else if tracks && partition.progress.end < goal.end && partition.status == .open {
      try await partition.beginTracking(from: goal.firstReadable, goal.resetToEnd)
      if partition.isTracked { removeReader(id) }
    }
  }

  private func endTracking(of partition: Partition) async throws {
    // A follower that has replaced another one may have older bounds.
    guard let bounds = bounds[partition.id], bounds.end >= partition.nextOffset.value else {
      throw ReplicationError("this node has seen more records of \(partition.id) than the Kafka cluster has")
    }
    (log?.remote as? KafkaRecords)?.bounds.withLock { $0[partition.id] = bounds }
    try await partition.endTracking(bounds.resetToEnd)
    changed.insert(partition.id)
  }

  /// Prepares the partitions that only a leader writes for this node's own appends. No call of `advance` may be running.
  func releaseUnshared() async throws {
    for (id, bounds) in bounds where !kafka.isShared(id, in: self.bounds) {
      guard let partition = log?.partition(id, ofTopic: bounds.topicID) else { continue }
      if partition.isTracked { try await endTracking(of: partition) }
      if isLeading { removeReader(id) }
    }
  }

  private func store(_ ids: Set<PartitionID>, _ wanted: [PartitionID: PartitionBounds], in log: EventLog)
    async throws
  {
    if log.doubts != doubts { throw ReplicationError.recovered }
    var work: [(partition: Partition, batches: [PartitionImport.Batch])] = []
    for id in ids {
      guard let bounds = bounds[id] else { continue }
      if readers[id] == nil, wanted[id] != nil { readers[id] = try await open(id, bounds, in: log) }
      guard var reader = readers.removeValue(forKey: id) else { continue }
      try reader.machine.complete(bounds)
      let hasOtherWriters = reader.partition.isWrittenByAllNodes
      if reader.machine.needsSeek
        || !reader.isAssigned && (hasOtherWriters || reader.machine.position < bounds.kafkaEnd)
      {
        reader.isAssigned = true
        needsAssignment = true
      }
      if reader.machine.foreignRecords > 0, hasForeignRecords.insert(id.topic).inserted {
        let effect = bounds.isCompacted ? "Kafka removes the log's records with the same keys" : "none"
        logger.warning(
          "records that another program has written to a topic of the log are ignored",
          [
            "topic": .string(kafka.name(of: id.topic)), "effect": .string(effect),
            "hint": "append through a node, or use a bridge",
          ])
      }
      // A shared partition is stored only up to its known bounds, since a writer that dies may never publish its last end.
      let batches = reader.machine.takeWholeBatches(upTo: hasOtherWriters ? bounds.end : .max)
      if !batches.isEmpty { work.append((reader.partition, batches)) }
      readers[id] = reader
    }
    try await withThrowingDiscardingTaskGroup { group in
      for (partition, batches) in work { group.addTask { try await Self.append(batches, to: partition) } }
    }
    if !work.isEmpty { lastStored = time.monotonic }
  }

  private func followed(_ id: PartitionID, _ bounds: PartitionBounds, in log: EventLog) -> Partition? {
    isLeading && !kafka.isShared(id, in: self.bounds) ? nil : log.partition(id, ofTopic: bounds.topicID)
  }

  /// Creates the reader of a partition; nil if the log has no such partition, or has to wait.
  private func open(_ id: PartitionID, _ bounds: PartitionBounds, in log: EventLog) async throws -> Reader? {
    guard let partition = followed(id, bounds, in: log), !partition.isTracked else { return nil }
    // Remove the records beyond the high watermark. Kafka has any of them that were committed, so they are
    // copied again.
    try await partition.truncate(to: partition.progress.highWatermark)
    try await partition.alignStart(with: bounds, cacheBytes: log.cacheBytes)
    let isOutdated = isOutdated(after: KafkaLog.tombstoneRetention(of: id.topic))
    while true {
      switch try PartitionImport.start(id, from: partition.progress, to: bounds, isOutdated: isOutdated) {
      case .read(let machine): return Reader(partition: partition, machine: machine)
      case .wait:
        obstacle =
          "this node has more records of \(id) than the Kafka cluster, which ends at offset \(bounds.end)"
        return nil
      case .reset(let start):
        if partition.progress.end > 0 {
          logger.warning(
            "the Kafka cluster no longer has the next records, copying the partition again",
            ["partition": .describing(id)])
        }
        let reset = PartitionReset(start: start, purgedEnd: 0, epochs: LeaderEpochCheckpoint())
        guard try await log.reset(partition, reset) else { throw NeedsReopening() }
      }
    }
  }

  private static func append(_ batches: [PartitionImport.Batch], to partition: Partition) async throws {
    let compression = partition.settings.compression
    var update = PartitionUpdate()
    var epochs = partition.progress.epochs
    var gaps = 0
    for entry in batches {
      let header = entry.batch.header
      if !update.batches.isEmpty,
        entry.startsSegment || entry.gap != nil || update.batches.count >= updateBytes
      {
        _ = try await partition.append(exchange(&update, with: PartitionUpdate()))
      }
      if entry.startsSegment { update.segmentBase = header.baseOffset }
      if let gap = entry.gap, gaps < knownGapsMaximum {
        gaps += 1
        update.gaps = KnownGaps([LogOffset(gap.lowerBound)..<LogOffset(gap.upperBound)])
      }
      if epochs.entries.last.map({ $0.epoch != header.leaderEpoch || $0.startOffset > header.baseOffset })
        ?? true
      {
        epochs = epochs.adding(header.leaderEpoch, at: header.baseOffset)
        update.epochs = epochs
      }
      let isCompressed = compression != .none && header.recordCount > 0 && !header.attributes.isControl
      update.batches.append(isCompressed ? try entry.batch.compressed(compression).bytes : entry.batch.bytes)
      update.highWatermark = header.nextOffset
    }
    _ = try await partition.append(update)
  }
}

// MARK: Cache

extension PartitionBounds {
  var firstReadable: Int64 { max(first, min(deletedBefore, end)) }

  /// The reset after which a partition has no local records, and goes on at the end of the bounds.
  fileprivate var resetToEnd: PartitionReset {
    PartitionReset(start: end, purgedEnd: 0, epochs: LeaderEpochCheckpoint().adding(epoch, at: end - 1))
  }
}

extension Partition {
  /// Sets the partition's first offset to Kafka's first offset, whatever the disk has. A leader deletes in
  /// Kafka the records before its first offset, so that offset must not depend on a file that may have been
  /// lost.
  func alignStart(with bounds: PartitionBounds, cacheBytes: Int?) async throws {
    guard !id.topic.isInternal, progress.end <= bounds.end else { return }
    switch CacheStart(progress, bounds, cacheBytes: isCached ? cacheBytes : nil) {
    case .whole: try await setRemoteStart(nil)
    case .partial: try await setRemoteStart(bounds.first)
    case .skip: try await setRemoteStart(bounds.first, bounds.resetToEnd)
    case .refill:
      let reset = PartitionReset(start: bounds.first, purgedEnd: 0, epochs: LeaderEpochCheckpoint())
      try await setRemoteStart(bounds.first, reset)
      try await setRemoteStart(nil)
    }
  }
}

extension KafkaFollower {
  /// Drops local segments whose records Kafka has. Nothing is dropped while that is in doubt, because the
  /// segments may be the only copy.
  func trimCache(of log: EventLog) async throws {
    guard hasReadLeaderTopic, obstacle == nil, objection(to: log) == nil else { return }
    try await log.trimCache { partition in
      guard let known = bounds[partition.id],
        log.partition(partition.id, ofTopic: known.topicID) === partition
      else { return 0 }
      return known.end
    }
  }
}
