import Core
import EventLog
import Runtime

/// The ends of some partitions. Take them before reading, so that the wait afterwards misses no append.
struct AppendWatch {
  /// The longest wait of a task that has nothing to do. Rare changes, such as the repair of a partition, send no notification.
  static let idleInterval = Duration.seconds(10)

  private var ends: [(any SourcePartition, LogOffset)] = []
  private var changes: [(counter: ChangeCounter, count: Int)] = []
  /// Requests whose next arrival ends the wait too.
  var appends: PendingAppends?

  init(_ partitions: [any SourcePartition]) { add(partitions) }

  /// Creates a watch that the next change ends too. Look up the partitions afterwards, since a change may add some.
  init(_ counter: ChangeCounter) { add(counter) }

  mutating func add(_ counter: ChangeCounter) { changes.append((counter, counter.count)) }

  /// True if one of the counters has been incremented since it was added.
  var hasCounted: Bool { changes.contains { $0.counter.count != $0.count } }

  mutating func add(_ partitions: [any SourcePartition]) { ends += partitions.map { ($0, $0.extent().end) } }

  /// Returns when one of the partitions has grown, or at the deadline. Call it on `loop`.
  func wait(on loop: EventLoop, until deadline: MonotonicInstant) async throws(CancellationError) {
    if Task.isCancelled { throw CancellationError() }
    let condition = AsyncCondition(loop)
    let wake: @Sendable () -> Void = { _ = loop.post { _ in condition.wake() } }
    var deadline = deadline
    var tickets: [(any SourcePartition, UInt64)] = []
    defer { for (partition, ticket) in tickets { partition.cancelNotification(ticket) } }
    for (partition, end) in ends {
      if let ticket = partition.notify(from: end, wake) {
        tickets.append((partition, ticket))
      } else if partition.extent().end > end {
        return
      } else {
        // The partition is closed, or has too many waiting readers.
        deadline = min(deadline, loop.deadline(in: .milliseconds(250)))
      }
    }
    if appends?.notify(wake) == false { return }
    let counted = changes.map { ($0.counter, $0.counter.notify(after: $0.count, wake)) }
    defer { for (counter, ticket) in counted { counter.cancelNotification(ticket) } }
    if await condition.wait(until: deadline) == .cancelled { throw CancellationError() }
  }
}

/// A counter of changes, for whose next increment any number of tasks can wait.
final class ChangeCounter: Sendable {
  private struct State {
    var count = 0
    var tickets: UInt64 = 0
    var waiters: [UInt64: @Sendable () -> Void] = [:]
  }

  private let state = LockedValue(State())

  var count: Int { state.withLock { $0.count } }

  func increment() {
    let waiters = state.withLock { state in
      state.count += 1
      return exchange(&state.waiters, with: [:])
    }
    for waiter in waiters.values { waiter() }
  }

  /// Calls `function` once the counter has passed `count`, which may be at once. Returns a ticket for `cancelNotification`.
  func notify(after count: Int, _ function: @escaping @Sendable () -> Void) -> UInt64 {
    let (ticket, hasPassed) = state.withLock { state in
      state.tickets += 1
      if state.count == count { state.waiters[state.tickets] = function }
      return (state.tickets, state.count != count)
    }
    if hasPassed { function() }
    return ticket
  }

  func cancelNotification(_ ticket: UInt64) { state.withLock { $0.waiters[ticket] = nil } }
}
