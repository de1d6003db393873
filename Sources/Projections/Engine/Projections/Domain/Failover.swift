public import EventLog
public import Runtime

/// Timeouts for requests while a cluster changes its leader.
public enum Failover {
  /// A request waits this long for a leader, which covers an election.
  public static let waitMaximum = Duration.seconds(5)
  public static let retryInterval = Duration.milliseconds(20)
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
