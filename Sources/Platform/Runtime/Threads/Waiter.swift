// A debug build uses checked continuations, which report a waiter that is forgotten or resumed twice; a
// release build saves their allocation and 100 ns.
#if DEBUG
  /// The continuation of a suspended task: resume it exactly once.
  public typealias Waiter<Output> = CheckedWaiter<Output>
#else
  /// The continuation of a suspended task: resume it exactly once.
  public typealias Waiter<Output> = UnsafeContinuation<Output, Never>
#endif

/// Suspends the task until the waiter passed to `body` is resumed.
@inlinable
@inline(__always)
public func suspend<Output: Sendable>(_ body: (Waiter<Output>) -> Void) async -> Output {
  #if DEBUG
    await CheckedWaiter.suspend(body)
  #else
    // This variant does not switch executors before it suspends, which would cost 40 of 260 ns.
    await _unsafeInheritExecutor_withUnsafeContinuation(body)
  #endif
}

#if DEBUG
  /// The `Waiter` of debug builds.
  ///
  /// If a task is resumed before it has suspended, Swift's runtime hides that order from ThreadSanitizer, which then reports
  /// races that do not exist. So the value passes through a lock, which the sanitizer can see.
  public struct CheckedWaiter<Output>: Sendable {
    private let continuation: CheckedContinuation<Void, Never>
    private let output: LockedValue<Output?>

    @usableFromInline
    static func suspend(_ body: (Self) -> Void) async -> Output {
      let output = LockedValue<Output?>(nil)
      await withCheckedContinuation { body(Self(continuation: $0, output: output)) }
      guard let value = output.withLock({ $0.take() }) else { preconditionFailure("`resume` stores a value") }
      return value
    }

    public func resume(returning value: sending Output) {
      output.withLock { $0 = .some(value) }
      continuation.resume()
    }

    public func resume() where Output == Void { resume(returning: ()) }
  }
#endif
