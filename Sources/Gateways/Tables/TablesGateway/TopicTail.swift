import Core
import EventLog
import Publishing
import Runtime

/// The reader at the end of one change topic.
///
/// `@unchecked Sendable`: it and its subscribers are confined to one event loop.
final class TopicTail: Feed, @unchecked Sendable {
  final class Subscriber {
    let filters: [ChangeFilter]
    private let wakeup: AsyncCondition
    /// False while it is behind, and reads the log itself.
    fileprivate(set) var isLive = false
    private var pending: [ChangeEvent] = []
    private var pendingBytes = 0

    init(_ filters: [ChangeFilter], waking wakeup: AsyncCondition) {
      self.filters = filters
      self.wakeup = wakeup
    }

    var hasPending: Bool { !pending.isEmpty }

    func takePending() -> [ChangeEvent] {
      pendingBytes = 0
      return exchange(&pending, with: [])
    }

    fileprivate func add(_ event: ChangeEvent) {
      guard isLive, pending.last !== event else { return }
      if !hasPending { wakeup.wake() }
      pending.append(event)
      pendingBytes += event.text.count
      if pendingBytes > TopicTail.pendingBytesMaximum { fallBehind() }
    }

    fileprivate func fallBehind() {
      isLive = false
      pending = []
      pendingBytes = 0
      wakeup.wake()
    }
  }

  private static let pendingBytesMaximum = 1 << 20

  private let table: FollowedTable
  /// The live subscribers have been given all records before this offset.
  private(set) var end: Int64
  private(set) var condition = TablesCondition.running
  /// The reason why it has stopped.
  private(set) var failure: (any Error)?
  private let loop: EventLoop
  /// By their first filter, so that an event costs nothing for the streams of other rows.
  private var subscribers: [ChangeFilter?: [ObjectIdentifier: Subscriber]] = [:]
  /// The subscribers that have a change of the present commit, and need its last record too.
  private var awaitingCommit: [ObjectIdentifier: Subscriber] = [:]

  init(_ table: FollowedTable, on loop: EventLoop) {
    self.table = table
    self.loop = loop
    end = table.partition.extent().end.value
  }

  func add(_ subscriber: Subscriber) {
    condition = table.condition
    subscribers[subscriber.filters.first, default: [:]][ObjectIdentifier(subscriber)] = subscriber
  }

  /// Begins to deliver events to a subscriber that has reached `end`.
  func join(_ subscriber: Subscriber, isInCommit: Bool) {
    subscriber.isLive = true
    if isInCommit { awaitingCommit[ObjectIdentifier(subscriber)] = subscriber }
  }

  func remove(_ subscriber: Subscriber) {
    awaitingCommit[ObjectIdentifier(subscriber)] = nil
    let filter = subscriber.filters.first
    subscribers[filter]?[ObjectIdentifier(subscriber)] = nil
    if subscribers[filter]?.isEmpty == true { subscribers[filter] = nil }
  }

  func run() async {
    do {
      while !subscribers.isEmpty {
        _ = try await table.partition.subscribe(from: .offset(LogOffset(end))).waitForMore(
          atMost: StreamSession.checkInterval)
        let confirmed = table.partition.extent().end.value
        // This ends the streams of a node that has lost its leader, and applies revocations before any later record is sent.
        try await table.source.confirm()
        while end < confirmed {
          if let events = try await table.events(in: end..<confirmed) {
            for event in events { deliver(event) }
          } else {
            end = confirmed
            releaseSubscribers()
          }
          await loop.yield()
        }
        condition = table.condition
      }
    } catch {
      failure = error
      releaseSubscribers()
    }
  }

  private func releaseSubscribers() {
    for subscriber in subscribers.values.flatMap(\.values) { subscriber.fallBehind() }
  }

  private func deliver(_ event: ChangeEvent) {
    end = event.offset + 1
    for filter in Set<ChangeFilter?>(event.filters).union([nil]) {
      for (id, subscriber) in subscribers[filter] ?? [:]
      where subscriber.isLive && event.matches(subscriber.filters) {
        subscriber.add(event)
        if event.commit == nil { awaitingCommit[id] = subscriber }
      }
    }
    if event.commit == nil { return }
    for subscriber in exchange(&awaitingCommit, with: [:]).values { subscriber.add(event) }
  }
}
