import Runtime

/// Lets all reads of one request share one read barrier.
///
/// A request has to see what was acknowledged before it arrived, and the first barrier after its arrival covers all of that. Work
/// outside such a scope passes a barrier each time.
public enum RequestBarrier {
  @TaskLocal static var isPassed: LockedValue<Bool>?

  /// Runs the work for a request that has arrived.
  ///
  /// - Parameter passesOnce: false for a part of the work that has to pass a barrier each time.
  public static func scope<Output, Failure: Error>(
    passesOnce: Bool = true, _ body: () async throws(Failure) -> Output
  ) async throws(Failure) -> Output {
    try await run(body, with: passesOnce ? LockedValue(false) : nil)
  }

  /// Runs reads that only prepare a command, whose commit proves more than a barrier. The caller must pass a barrier before it responds
  /// without a commit.
  public static func waived<Output, Failure: Error>(_ body: () async throws(Failure) -> Output)
    async throws(Failure) -> Output
  {
    try await run(body, with: LockedValue(true))
  }

  private static func run<Output, Failure: Error>(
    _ body: () async throws(Failure) -> Output, with state: LockedValue<Bool>?
  ) async throws(Failure) -> Output {
    // `withValue` rethrows untyped errors; a `Result` keeps the error's type.
    let result: Result<Output, Failure> = await $isPassed.withValue(state) {
      do throws(Failure) { return .success(try await body()) } catch { return .failure(error) }
    }
    return try result.get()
  }

  /// Wraps `body` so that it shares the barrier of the current request, even in a detached task.
  public static func carry(_ body: @escaping @Sendable () async -> Void) -> @Sendable () async -> Void {
    { [isPassed] in await $isPassed.withValue(isPassed) { await body() } }
  }

  /// Makes the current request pass another barrier at its next read. Call this when the request has learned
  /// of a later state.
  public static func renew() { isPassed?.withLock { $0 = false } }
}
