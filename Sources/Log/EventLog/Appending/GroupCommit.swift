import Observability
import Runtime

/// Acknowledges callers whose records have become durable.
///
/// Resuming a caller costs about as much as writing for it. The writer thread therefore hands each event loop
/// the callers that run on it, and starts the next write while the loops resume them.
struct DurabilityAcknowledgements {
  private let waiters: ContiguousArray<DurableWaiter>
  private let now: MonotonicInstant
  private let seconds: Histogram

  /// - Parameters:
  ///   - now: the time at which the records became durable.
  ///   - seconds: the histogram of append durations.
  init(_ waiters: ContiguousArray<DurableWaiter>, at now: MonotonicInstant, seconds: Histogram) {
    self.waiters = waiters
    self.now = now
    self.seconds = seconds
  }

  /// Posts the acknowledgements to the callers' event loops. Callers without an event loop are resumed on
  /// this thread.
  func send() {
    var groups: ContiguousArray<(loop: EventLoop, waiters: ContiguousArray<DurableWaiter>)> = []
    EventLoop.coalescingWakeups {
      for waiter in waiters {
        guard let loop = waiter.loop else {
          Self.resume(waiter, now, seconds)
          continue
        }
        if let index = groups.firstIndex(where: { $0.loop === loop }) {
          groups[index].waiters.append(waiter)
        } else {
          groups.append((loop, [waiter]))
        }
      }
      for (loop, waiters) in groups {
        let now = now
        let seconds = seconds
        let isTaken = loop.post { _ in for waiter in waiters { Self.resume(waiter, now, seconds) } }
        precondition(isTaken, "an event loop outlives its tasks")
      }
    }
  }

  private static func resume(_ waiter: DurableWaiter, _ now: MonotonicInstant, _ seconds: Histogram) {
    seconds.observe(now.since(waiter.since))
    waiter.completion.resume(returning: .appended(waiter.receipt))
  }
}

/// An adaptive group-commit delay like PostgreSQL's `commit_delay`, without a clock of its own.
///
/// Callers that are acknowledged together usually append again at once. Without a delay, the callers that
/// queued during the last sync are committed before the acknowledged callers return. The two groups then keep
/// alternating, which doubles the number of syncs and makes each caller wait for two syncs.
struct GroupCommitDelay {
  /// The longest delay, however long a sync takes.
  static let maximum = Duration.microseconds(200)
  /// The delay is halved at most this often, so that it remains long enough to detect returning callers.
  static let halvingsMaximum = 3

  /// The number of callers that the next batch expects, and the time until which the batch is delayed for
  /// them.
  private var pending: (callers: Int, deadline: MonotonicInstant)?
  private var halvings = 0

  /// Starts a delay after a commit.
  ///
  /// - Parameters:
  ///   - acknowledged: the number of acknowledged callers, which may all append again.
  ///   - queued: the number of other callers that wait for the next batch.
  ///   - syncTime: duration of the last sync, which is what a caller that misses the next batch loses.
  mutating func noteCommit(acknowledged: Int, queued: Int, syncTime: Duration, at now: MonotonicInstant) {
    pending = (acknowledged + queued, now.advanced(by: min(syncTime, Self.maximum) / (1 << halvings)))
  }

  /// True while the next batch is to be delayed. When a delay ends, the next delay becomes half as long if
  /// some callers did not return, and up to twice as long if all callers returned.
  mutating func isPending(queued: Int, now: MonotonicInstant) -> Bool {
    guard let (callers, deadline) = pending else { return false }
    let haveReturned = queued >= callers
    if !haveReturned && now < deadline { return true }
    halvings = haveReturned ? max(halvings - 1, 0) : min(halvings + 1, Self.halvingsMaximum)
    pending = nil
    return false
  }
}
