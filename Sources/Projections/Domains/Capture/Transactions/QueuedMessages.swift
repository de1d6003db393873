public import Core
public import EventLog
public import Observability
public import Projections
public import Runtime

/// Appends the messages that transactions have queued to their topics, each once.
public struct QueuedMessages: Sendable {
  private static let storingInterval = Duration.seconds(1)

  private let log: EventLog
  private let name: ConsumerName
  /// The partition of the domain's events.
  private let source: PartitionID
  private let logger: Logger
  private let time: any TimeSource
  private let consumer: Consumer<FeedEvent<CaptureEvent>>

  /// - Parameters:
  ///   - log: has the events of the domain, and the topics of the messages.
  ///   - health: is degraded while a message cannot be appended.
  public init<Decider: Domain>(
    of domain: DomainService<Decider>, in log: EventLog, health: HealthComponent? = nil, logger: Logger,
    time: any TimeSource
  ) throws where Decider.Event == CaptureEvent {
    self.log = log
    self.logger = logger
    self.time = time
    source = domain.positions[0].partition
    name = try ConsumerName("canal:messages")
    consumer = Consumer(
      "appending queued messages", reading: TableEventSource(domain, in: log, consumer: name), health: health,
      logger: logger,
      time: time)
  }

  /// Appends messages until the task is cancelled.
  public func run() async {
    await consumer.runAttempts { attempt in
      let progress = Progress(at: position(in: source))
      try await withThrowingTaskGroup(of: Void.self) { group in
        group.addTask { try await keepUp(with: progress) }
        defer { group.cancelAll() }
        try await append(attempt, progress)
      }
    }
  }

  private final class Progress: Sendable {
    /// The offset after the events whose messages are in their topics.
    let next: LockedValue<LogOffset>
    /// Held while positions are stored, because those in the targets must match that in the source.
    let mutex = AsyncMutex()

    init(at offset: LogOffset) { next = LockedValue(offset) }
  }

  private func position(in partition: PartitionID) -> LogOffset {
    log.position(of: name, in: partition)?.position ?? .zero
  }

  private func append(_ attempt: Consumer<FeedEvent<CaptureEvent>>.Attempt, _ progress: Progress) async throws
  {
    var targets: [PartitionID: MessageTarget] = [:]
    while let events = try await attempt.next() {
      for event in events {
        guard case .messageQueued(let message) = event.event else { continue }
        let partition = try await log.partition(of: message.topic, for: message.key)
        if targets[partition.id] == nil {
          targets[partition.id] = try await MessageTarget(partition, resumingAt: position(in: partition.id))
        }
        let record = Record(key: message.key, value: message.value, timestamp: event.eventPosition.time)
        try await targets[partition.id]?.add(record, of: event.eventPosition.offset)
      }
      for id in targets.keys { try await targets[id]?.output.append() }
      await progress.mutex.lock()
      defer { progress.mutex.unlock() }
      if let last = events.last { progress.next.withLock { $0 = last.position.next } }
      guard try await attempt.commit(atMostEvery: Self.storingInterval) else { continue }
      // The targets come last: after a crash in between, a search that begins too early finds the same.
      for target in targets.values {
        try await log.commit(name, target.output.id, position: target.resumeOffset, durability: .written)
      }
    }
  }

  /// Moves the positions past the records of other producers while no event is waiting, so that they do not hold back retention.
  private func keepUp(with progress: Progress) async throws {
    var isFailing = false
    while true {
      try await time.sleep(for: Self.storingInterval)
      await progress.mutex.lock()
      defer { progress.mutex.unlock() }
      do {
        try await storeEnds(ifAllEventsAreBefore: progress.next.withLock { $0 })
        isFailing = false
      } catch {
        try Task.checkCancellation()
        if !isFailing { logger.warning("storing a consumer's position failed", ["cause": .error(error)]) }
        isFailing = true
      }
    }
  }

  private func storeEnds(ifAllEventsAreBefore next: LogOffset) async throws {
    // The targets are looked at first: the message of an event that does not exist yet will come after these ends.
    let ends = try log.consumers.filter { $0.name == name && $0.partition != source }.map {
      (partition: $0.partition, offset: try log.partition($0.partition).extent().end)
    }
    guard try log.partition(source).extent(.written).end <= next else { return }
    for (partition, offset) in [(partition: source, offset: next)] + ends
    where position(in: partition) < offset {
      try await log.commit(name, partition, position: offset, durability: .written)
    }
  }
}

/// A partition that gets queued messages, and records of other producers.
///
/// After a restart, the events since the stored position are read again, and the partition may have some of their messages. It is
/// searched for the messages themselves, in their order. A client that forges one can only save the node from appending that very
/// message, whereas a forged position would make the node skip all messages up to it.
private struct MessageTarget {
  var output: DerivedPartition
  /// The records that may be the messages of events that are read again; nil once a message was missing.
  private var search: LogSubscription?
  /// The rest of the search's current batch.
  private var candidates: ArraySlice<StoredRecord> = []
  /// The offset of the first record that has not been searched.
  private var searchOffset: LogOffset
  private let keepsTimestamps: Bool

  init(_ partition: Partition, resumingAt offset: LogOffset) async throws(LogError) {
    output = DerivedPartition(shared: partition)
    keepsTimestamps = partition.settings.timestampType == .createTime
    try await partition.sync()
    let extent = partition.extent()
    searchOffset = min(max(offset, extent.first), extent.end)
    search = try await partition.subscribe(from: .offset(searchOffset))
  }

  /// The offset before which the partition has no message of a later event.
  var resumeOffset: LogOffset { search == nil ? output.end : searchOffset }

  /// Adds the message of an event, unless the partition has it.
  mutating func add(_ message: Record, of event: Int64) async throws(LogError) {
    if try await !find(message) { try await output.add([message], of: event) }
  }

  private mutating func find(_ message: Record) async throws(LogError) -> Bool {
    while true {
      while let stored = candidates.popFirst() {
        if stored.offset < searchOffset.value { continue }
        searchOffset = LogOffset(stored.offset + 1)
        let isSameTime = !keepsTimestamps || stored.timestamp == message.timestamp
        if isSameTime && stored.record.key == message.key && stored.record.value == message.value {
          return true
        }
      }
      guard let batch = try await search?.nextIfAny() else {
        search = nil
        return false
      }
      // The node appends without transactions, and the records of one may have been aborted.
      if batch.header.attributes.isTransactional { continue }
      do { candidates = try batch.records()[...] } catch {
        throw .record(output.id, LogOffset(batch.header.baseOffset), error)
      }
    }
  }
}

extension EventLog {
  /// The partition of a topic that gets the messages with a key. A missing topic is created.
  public func partition(of topic: String, for key: ByteBuffer) async throws(LogError) -> Partition {
    let partitions = try await self.topic(TopicName(topic), creating: TopicSettings()).partitions
    return partitions[KeyPartitioning.index(of: key, partitions: partitions.count)]
  }
}
