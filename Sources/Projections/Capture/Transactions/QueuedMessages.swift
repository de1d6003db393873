public import Core
public import Log
public import Observability
public import Projections
public import Runtime

/// Appends the messages that transactions have queued to their topics, each once.
public struct QueuedMessages: Sendable {
  private static let storingInterval = Duration.seconds(1)

  private let log: EventLog
  private let name: ConsumerName
  private let consumer: Consumer<FeedEvent<CaptureEvent>>

  /// - Parameters:
  ///   - log: has the events of the domain, and the topics of the messages.
  ///   - health: is degraded while a message cannot be appended.
  public init<Decider: Domain>(
    of domain: DomainService<Decider>, in log: EventLog, health: HealthComponent? = nil, logger: Logger,
    time: any TimeSource
  ) throws where Decider.Event == CaptureEvent {
    self.log = log
    name = try ConsumerName("canal:messages")
    consumer = Consumer(
      "appending queued messages", reading: TableEventSource(domain, in: log, consumer: name), health: health,
      logger: logger,
      time: time)
  }

  /// Appends messages until the task is cancelled.
  public func run() async { await consumer.runAttempts { try await append($0) } }

  private func append(_ attempt: Consumer<FeedEvent<CaptureEvent>>.Attempt) async throws {
    var targets: [PartitionID: MessageTarget] = [:]
    while let events = try await attempt.next() {
      for event in events {
        guard case .messageQueued(let message) = event.event else { continue }
        let partition = try await log.partition(of: message.topic, for: message.key)
        if targets[partition.id] == nil {
          let start = log.position(of: name, in: partition.id)?.position
          targets[partition.id] = try await MessageTarget(partition, resumingAt: start ?? .zero)
        }
        let record = Record(key: message.key, value: message.value, timestamp: event.eventPosition.time)
        try await targets[partition.id]?.add(record, of: event.eventPosition.offset)
      }
      for id in targets.keys { try await targets[id]?.output.append() }
      guard try await attempt.commit(atMostEvery: Self.storingInterval) else { continue }
      // The targets come last: after a crash in between, a search that begins too early finds the same.
      for target in targets.values {
        try await log.commit(name, target.output.id, position: target.resumeOffset, durability: .written)
      }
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
      do throws(RecordError) { candidates = try batch.records()[...] } catch {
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
