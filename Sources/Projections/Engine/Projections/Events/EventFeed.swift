public import EventLog
import Runtime

/// An event with its position.
public struct FeedEvent<Event: Sendable>: Sendable {
  public let event: Event
  /// The position and time of the event.
  public let eventPosition: EventPosition
  /// The position after the event, from which to resume.
  public let position: ConsistencyToken
}

/// A stream of one partition's events, in order and at least once. An event is delivered once the tables
/// contain it. Nothing is stored per consumer, which resumes from its own position.
public struct EventFeed<Event: DomainEvent>: Sendable {
  private let skips: SkippedEvents
  private let notifier: PositionNotifier
  private var reader: EventBatchReader<Event>
  private let partition: PartitionID
  private var next: Int64

  init(_ tables: ActiveReadModel, from source: any EventSource, at start: ConsistencyToken) {
    skips = tables.skips
    notifier = tables.notifier(start.partition)
    partition = start.partition
    next = start.next.value
    // Gaps are not checked here: the projection checks them, and events are delivered only once the tables
    // contain them.
    reader = EventBatchReader(start.partition, of: source, gaps: .passAll)
  }

  /// Waits for events, and returns the events of one log batch. The result is never empty. Throws
  /// `EngineError.log(.cancelled)` if the task is cancelled.
  public mutating func next() async throws(EngineError) -> [FeedEvent<Event>] {
    while true {
      let events = try await nextBatch()
      if !events.isEmpty { return events }
    }
  }

  /// The position after the events that were returned.
  public var position: ConsistencyToken { ConsistencyToken(partition, next: LogOffset(next)) }

  /// Continues at a later offset.
  public mutating func skip(to offset: LogOffset) {
    next = offset.value
    reader.reset()
  }

  /// Waits for the next batch of the log and returns its events, even if the tables lack them. Use it for a
  /// change that must take effect while the tables cannot be written. Gaps and undecodable events are
  /// skipped.
  public mutating func nextAppended() async throws(EngineError) -> [Event] {
    var batch = EventBatch<Event>(from: next)
    do {
      try await reader.read(into: &batch, maximum: 1, waiting: true)
    } catch {
      throw .log(error)
    }
    next = batch.failure.map { $0.offset + 1 } ?? batch.next
    return batch.events
  }

  private mutating func nextBatch() async throws(EngineError) -> [FeedEvent<Event>] {
    var batch = EventBatch<Event>(from: next)
    do {
      // A single batch limits the memory of slow consumers.
      try await reader.read(into: &batch, maximum: 1, waiting: true)
    } catch {
      throw .log(error)
    }
    // An undecodable event stops the projection; the feed waits until the tables have passed it.
    try await awaitTables(at: batch.next)
    var events: [FeedEvent<Event>] = []
    events.reserveCapacity(batch.events.count)
    for (event, eventPosition) in zip(batch.events, batch.positions)
    where !skips.contains(partition, eventPosition.offset) {
      let position = ConsistencyToken(partition, next: LogOffset(eventPosition.offset + 1))
      events.append(FeedEvent(event: event, eventPosition: eventPosition, position: position))
    }
    if let failure = batch.failure {
      try await awaitTables(at: failure.offset + 1)
      next = failure.offset + 1
      reader.reset()
    } else {
      next = batch.next
    }
    return events
  }

  private func awaitTables(at position: Int64) async throws(EngineError) {
    while notifier.next < position {
      if Task.isCancelled { throw .log(.cancelled) }
      if notifier.isClosed { throw .closed }
      // The notifier may return false at once. Without a yield, this loop could starve the thread that writes
      // the tables.
      if await !notifier.wait(for: position) { await Task.yield() }
    }
  }
}
