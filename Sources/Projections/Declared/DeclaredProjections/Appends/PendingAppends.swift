import Core
import EventLog
import Observability
import Projections
import Publishing
import Runtime

/// A request whose client waits for the outcome. It is a class, because the queue and the round would copy it many times.
final class PendingAppend: Sendable {
  let request: AppendRequest
  /// True for the event of a timer or a call.
  let isOfNode: Bool
  let receipt: Receipt?
  let partition: PartitionID
  /// An upper bound of the size of the records, without claims and decided values.
  let bytes: Int
  /// The part of the topic's largest batch that the records take, at most a half.
  let share: Double
  let trace: TraceParent?
  /// Gets nil if nothing was appended and the request should be sent again, and an error if the outcome is unknown.
  let waiter: Waiter<Result<AppendRequest.Outcome?, any Error>>

  init(
    _ request: AppendRequest, isOfNode: Bool, receipt: Receipt?, partition: PartitionID, bytes: Int,
    share: Double,
    trace: TraceParent?, waiter: Waiter<Result<AppendRequest.Outcome?, any Error>>
  ) {
    self.request = request
    self.isOfNode = isOfNode
    self.receipt = receipt
    self.partition = partition
    self.bytes = bytes
    self.share = share
    self.trace = trace
    self.waiter = waiter
  }
}

/// The requests that wait for the task that writes a projection's tables in use. Callers take turns.
final class PendingAppends: Sendable {
  private struct State {
    var queue = CommandQueue<PendingAppend>()
    var hasArrivals = false
    var rounds = 0
    var isWatched = false
    var wake: (@Sendable () -> Void)?
  }

  private static let requestsPerRound = 256

  private let state = LockedValue(State())
  private let loop: EventLoop

  init(on loop: EventLoop) { self.loop = loop }

  var isEmpty: Bool { state.withLock { $0.queue.isEmpty } }

  func add(_ pending: PendingAppend) {
    // The timers and calls together take turns like one caller. No name of a caller has a line break.
    let key = ByteBuffer(
      pending.isOfNode ? "\n" : pending.request.caller?.name ?? pending.request.endUser ?? "")
    let (result, wasWatched, wake) = state.withLock { state in
      state.hasArrivals = true
      return (state.queue.add(pending, key: key), exchange(&state.isWatched, with: true), state.wake.take())
    }
    if result != .queued {
      pending.waiter.resume(
        returning: .success(
          .refused(.init(.busy, "too many appends are waiting, so this one was not carried out"))))
    }
    if !wasWatched { loop.spawn { await self.watch() } }
    wake?()
  }

  /// Calls `wake` at the next arrival. Returns false if there has been one since the last call.
  func notify(_ wake: @escaping @Sendable () -> Void) -> Bool {
    state.withLock { state in
      state.wake = wake
      return !exchange(&state.hasArrivals, with: false)
    }
  }

  /// Removes requests that fit in one record batch.
  func take() -> [PendingAppend] {
    state.withLock { state in
      state.rounds += 1
      var taken: [PendingAppend] = []
      var share: Double = 0
      var events: Int = 0
      while taken.count < Self.requestsPerRound, share <= 0.5, events < 4 * AppendRequest.eventsMaximum,
        let next = state.queue.take(1).first
      {
        taken.append(next)
        share += next.share
        events += next.request.events.count
      }
      return taken
    }
  }

  /// Refuses the waiting requests once none has been taken for a while, whatever holds up the tables.
  private func watch() async {
    var left: [PendingAppend]?
    while left == nil {
      let rounds = state.withLock { $0.rounds }
      let hasSlept = (try? await loop.sleep(for: Failover.waitMaximum)) != nil
      left = state.withLock { state in
        if hasSlept && state.rounds != rounds && !state.queue.isEmpty { return nil }
        state.isWatched = false
        return state.queue.drain()
      }
    }
    let refusal = AppendRequest.Refusal(.unavailable, "the tables are behind the log, or are being changed")
    for pending in left ?? [] { pending.waiter.resume(returning: .success(.refused(refusal))) }
  }
}
