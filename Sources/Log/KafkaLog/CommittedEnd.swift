import Log
import Runtime

/// Asks a Kafka cluster for the end of a partition's committed records, with one request at a time for any number of callers.
final class CommittedEnd: Sendable {
  private struct State {
    /// The number of requests that have begun.
    var requests = 0
    var last: (request: Int, result: Result<LogOffset, LogError>)?
  }

  private let state = LockedValue(State())
  private let mutex = AsyncMutex()

  /// Returns the result of a request that has begun after the call. An earlier one could miss records that the caller knows of.
  func fetch(with request: () async throws(LogError) -> LogOffset) async throws(LogError) -> LogOffset {
    let earlier = state.withLock { $0.requests }
    await mutex.lock()
    defer { mutex.unlock() }
    if let last = state.withLock({ $0.last }), last.request > earlier { return try last.result.get() }
    let number = state.withLock { state in
      state.requests += 1
      return state.requests
    }
    let result = await Result { () async throws(LogError) in try await request() }
    // The others are not cancelled with this caller.
    if result != .failure(.cancelled) { state.withLock { $0.last = (number, result) } }
    return try result.get()
  }
}
