import Core
import Log
import Runtime

/// The readers at the ends of change topics. Each event loop has one for each topic that its streams follow, so a record is read and
/// encoded once for all of them, and reaches them without a lock.
final class TopicTails: Sendable {
  private struct Key: Hashable {
    let topic: UUID
    let loop: ObjectIdentifier
  }

  private let tails = LockedValue<[Key: TopicTail]>([:])

  /// Returns the reader of a topic, which runs for as long as it has subscribers. The caller adds one before it suspends.
  func tail(of topic: Topic, table: String, _ source: ChangeSource, on loop: EventLoop) -> TopicTail {
    let key = Key(topic: topic.id, loop: ObjectIdentifier(loop))
    if let tail = tails.withLock({ $0[key] }) { return tail }
    let tail = TopicTail(topic, table: table, on: loop)
    tails.withLock { $0[key] = tail }
    loop.spawn { await tail.run(source) { self.tails.withLock { $0[key] = nil } } }
    return tail
  }
}

/// The reader at the end of one change topic.
///
/// `@unchecked Sendable`: it and its subscribers are confined to one event loop.
final class TopicTail: @unchecked Sendable {
  final class Subscriber {
    let filters: [ChangeFilter]
    let wakeup: AsyncCondition
    /// False while it is behind, and reads the log itself.
    var isLive = false
    fileprivate var pending: [ChangeEvent] = []
    fileprivate var pendingBytes = 0

    init(_ filters: [ChangeFilter], on loop: EventLoop) {
      (self.filters, wakeup) = (filters, AsyncCondition(loop))
    }

    var hasPending: Bool { !pending.isEmpty }

    func takePending() -> [ChangeEvent] {
      pendingBytes = 0
      return exchange(&pending, with: [])
    }
  }

  private static let pendingBytesMaximum = 1 << 20
  private static let confirmationInterval = Duration.seconds(1)

  private let table: String
  private let topic: Topic
  /// The live subscribers have been given all records before this place.
  private(set) var end: ChangeID
  /// The reason why it has stopped.
  private(set) var failure: (any Error)?
  private let loop: EventLoop
  /// By their first filter, so that an event costs nothing for the streams of other rows.
  private var subscribers: [ChangeFilter?: [ObjectIdentifier: Subscriber]] = [:]

  fileprivate init(_ topic: Topic, table: String, on loop: EventLoop) {
    (self.topic, self.table, self.loop) = (topic, table, loop)
    end = ChangeID(next: topic.partitions[0].extent().end.value, time: loop.time.wall.seconds, in: topic)
  }

  func add(_ subscriber: Subscriber) {
    subscribers[subscriber.filters.first, default: [:]][ObjectIdentifier(subscriber)] = subscriber
  }

  func remove(_ subscriber: Subscriber) {
    let filter = subscriber.filters.first
    subscribers[filter]?[ObjectIdentifier(subscriber)] = nil
    if subscribers[filter]?.isEmpty == true { subscribers[filter] = nil }
  }

  /// - Parameter retire: keeps further streams from finding this reader.
  fileprivate func run(_ source: ChangeSource, retire: () -> Void) async {
    defer { retire() }
    do {
      let partition = topic.partitions[0]
      var subscription = try await partition.subscribe(from: .offset(LogOffset(end.next)))
      while !subscribers.isEmpty {
        _ = try await subscription.waitForMore(atMost: Self.confirmationInterval)
        let (now, confirmed) = (loop.time.wall.seconds, partition.extent().end.value)
        // This ends the streams of a node that has lost its leader, and applies revocations before any later record is sent.
        try await source.confirm()
        while end.next < confirmed, let batch = try await subscription.nextIfAny() {
          for event in try ChangeEvent.events(in: batch, from: end, table: table) { deliver(event) }
          end.next = subscription.nextOffset.value
          await loop.yield()
        }
        if end.next >= partition.extent().end.value { end.time = now }
      }
    } catch {
      failure = error
      for group in subscribers.values {
        for subscriber in group.values { subscriber.wakeup.wake() }
      }
    }
  }

  private func deliver(_ event: ChangeEvent) {
    end.time = max(end.time, event.id.time)
    for filter in Set<ChangeFilter?>(event.filters).union([nil]) {
      guard let group = subscribers[filter] else { continue }
      for subscriber in group.values where subscriber.isLive && event.matches(subscriber.filters) {
        if !subscriber.hasPending { subscriber.wakeup.wake() }
        subscriber.pending.append(event)
        subscriber.pendingBytes += event.text.count
        if subscriber.pendingBytes > Self.pendingBytesMaximum {
          subscriber.isLive = false
          _ = subscriber.takePending()
        }
      }
    }
  }
}
