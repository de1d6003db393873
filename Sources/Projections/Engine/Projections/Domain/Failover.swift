import Core
public import EventLog
public import Runtime

/// Timeouts for requests while a cluster changes its leader.
public enum Failover {
  /// A request waits this long for a leader, which covers an election.
  public static let waitMaximum = Duration.seconds(5)
  public static let retryInterval = Duration.milliseconds(20)
}

extension EventLoop {
  /// Runs work for the current request, and returns nil if the work fails or is not finished in time.
  ///
  /// The work has a task of its own, because a request to a frozen server does not end when it is cancelled. The task runs on the
  /// caller's loop, or on this loop if the caller has none.
  package func attempt<Output: Sendable>(
    for timeout: Duration, _ work: @escaping @Sendable () async throws -> Output
  ) async -> Output? {
    if timeout <= .zero { return nil }
    let outcome = LockedValue<Result<Output, any Error>?>(nil)
    let finished = PositionNotifier(0, time: time)
    let task = (EventLoop.current ?? self).spawn(
      RequestBarrier.carry {
        let result = await Result<Output, any Error> { try await work() }
        outcome.withLock { $0 = result }
        finished.advance(to: 1)
      })
    if await !finished.wait(for: 1, timeout: timeout) { task.cancel() }
    guard case .success(let output) = outcome.withLock({ $0 }) else { return nil }
    return output
  }
}

extension MonotonicInstant {
  /// The time until this deadline; zero if the deadline has passed.
  package func remaining(on time: any TimeSource) -> Duration { since(min(time.monotonic, self)) }
}

extension EventLog {
  /// Like `passBarrier`, but a follower that has no leader waits for the next leader.
  public func passBarrierWaitingForLeader(time: any TimeSource) async throws(LogError) {
    let deadline = time.monotonic.advanced(by: Failover.waitMaximum)
    while true {
      // A leader that fails the barrier is about to restart.
      if acceptsAppends { return try await passBarrier() }
      do throws(LogError) { return try await passBarrier() } catch {
        if error != .notLeader { throw error }
      }
      guard time.monotonic < deadline else { throw .remote("this node cannot reach a leader of its cluster") }
      do { try await time.sleep(for: Failover.retryInterval) } catch { throw .cancelled }
    }
  }
}
