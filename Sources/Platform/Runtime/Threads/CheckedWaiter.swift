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
