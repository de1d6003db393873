public import EventLog
public import Projections

/// The events of a domain on captured tables, each once the tables contain it, for a `Consumer`.
public struct TableEventSource<Decider: Domain>: ConsumerSource where Decider.Event == CaptureEvent {
  private let domain: DomainService<Decider>
  private let store: (log: EventLog, consumer: ConsumerName)?

  /// The events from the position on that is stored in the log; all of them for a new consumer.
  public init(_ domain: DomainService<Decider>, in log: EventLog, consumer: ConsumerName) {
    self.domain = domain
    store = (log, consumer)
  }

  /// The events from now on, for a cache, which stores no position. Each attempt begins with an empty batch: no later event is missed.
  public init(following domain: DomainService<Decider>) {
    self.domain = domain
    store = nil
  }

  public func read(_ send: (ConsumerBatch<FeedEvent<CaptureEvent>>) async throws -> Void) async throws {
    // The topic has one partition.
    var start = domain.positions[0]
    let partition = start.partition
    if let (log, consumer) = store {
      start = ConsistencyToken(partition, next: try await log.start(of: consumer, in: partition))
    }
    var feed = try domain.events(from: start)
    if store == nil { try await send(.idle) }
    while true {
      let events = try await feed.next()
      try await send(
        ConsumerBatch(events) { [next = events.last?.position.next] in
          guard let (log, consumer) = store, let next else { return }
          try await log.commit(consumer, partition, position: next, durability: .written)
        })
    }
  }
}
