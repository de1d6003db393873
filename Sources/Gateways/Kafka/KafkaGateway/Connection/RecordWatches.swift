import EventLog
import Runtime

/// The partitions at whose ends a connection waits for records. The watches of a fetch session outlast its requests, so that a fetch costs
/// nothing for a partition without new records. Used on the connection's event loop only.
final class RecordWatches {
  /// The position after the last record that a fetch has seen in a partition.
  typealias End = (key: FetchSession.Key, partition: Partition, offset: LogOffset)

  /// All watches end at this interval, so that a client learns of changes besides records, such as a new log start.
  private static let lifetime = Duration.seconds(5)

  private let loop: EventLoop
  private let requests: RequestQueue
  private var tickets: [FetchSession.Key: (partition: Partition, number: UInt64)] = [:]
  /// The log's writer thread adds the partitions that get records.
  private let fired = LockedValue<[FetchSession.Key]>([])
  private var expiry: MonotonicInstant

  init(on loop: EventLoop, requests: RequestQueue) {
    self.loop = loop
    self.requests = requests
    expiry = loop.deadline(in: Self.lifetime)
  }

  deinit { removeAll() }

  /// Returns false if the partition is closed or has too many watches.
  @discardableResult
  func add(_ end: End) -> Bool {
    if tickets[end.key] != nil { return true }
    let fire = { @Sendable [loop, fired, activity = requests.activity, key = end.key] in
      let isFirst = fired.withLock { fired in
        fired.append(key)
        return fired.count == 1
      }
      if isFirst { loop.post { _ in activity.wake() } }
    }
    if let number = end.partition.notify(from: end.offset, fire) {
      tickets[end.key] = (end.partition, number)
      return true
    }
    if end.partition.extent().end > end.offset { fire() }
    return false
  }

  /// Ends the watches of the partitions that have to be read again, and returns these partitions.
  func takeDue() -> [FetchSession.Key] {
    var keys = fired.withLock { exchange(&$0, with: []) }
    if loop.now >= expiry {
      keys = keys + tickets.keys
      expiry = loop.deadline(in: Self.lifetime)
    }
    remove(keys)
    return keys
  }

  func remove(_ keys: [FetchSession.Key]) {
    for key in keys {
      if let (partition, number) = tickets.removeValue(forKey: key) { partition.cancelNotification(number) }
    }
  }

  func removeAll() {
    for (partition, number) in exchange(&tickets, with: [:]).values { partition.cancelNotification(number) }
  }

  /// Waits for records in one of the partitions. Returns false if the connection ends.
  func wait(until deadline: MonotonicInstant) async -> Bool {
    while fired.withLock({ $0.isEmpty }) && !requests.isFinished {
      switch await requests.activity.wait(until: deadline) {
      case .woken: continue
      case .timedOut: return true
      case .cancelled: return false
      }
    }
    return true
  }
}
