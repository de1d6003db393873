extension EventLoop {
  /// The tasks started with `spawn`, for which the loop waits before it ends.
  struct TrackedTasks {
    var tasks: [UInt64: Task<Void, Never>] = [:]
    var nextNumber: UInt64 = 0
    var isStopping = false
    var hasEnded = false
    var thread: SystemThread?
    var endWaiters: [Waiter<Void>] = []
  }

  /// Starts a task on this loop, from any thread; a stopping loop starts it cancelled. Data-path code must
  /// use it instead of `Task { }`, which would run on the global pool and outlive the loop.
  ///
  /// - Parameter body: runs on the loop's thread only, and must not block.
  @discardableResult
  public func spawn(_ body: @escaping @Sendable () async -> Void) -> Task<Void, Never> {
    guard let task = spawnUnlessEnded(body) else { preconditionFailure("the loop has ended") }
    return task
  }

  /// Like `spawn`, but returns nil when the loop has ended.
  func spawnUnlessEnded(_ body: @escaping @Sendable () async -> Void) -> Task<Void, Never>? {
    tracked.withLock { tracked in
      if tracked.hasEnded { return nil }
      tracked.nextNumber += 1
      let number = tracked.nextNumber
      // The task cannot end before it is recorded: its end needs the lock that is held here.
      let task = Task.detached(executorPreference: self) {
        await self.withTrackedCancellation(body)
        self.tracked.withLock { _ = $0.tasks.removeValue(forKey: number) }
      }
      tracked.tasks[number] = task
      if tracked.isStopping { task.cancel() }
      return task
    }
  }

  /// Runs `body` on this loop and returns its result on the caller's executor. Cancelling the caller cancels
  /// `body`.
  public func run<Output: Sendable, Failure: Error>(
    _ body: @escaping @Sendable () async throws(Failure) -> Output
  ) async throws(Failure) -> Output {
    let inner = LockedValue<(task: Task<Void, Never>?, isCancelled: Bool)>((nil, false))
    let result: Result<Output, Failure> = await withTaskCancellationHandler {
      await suspend { waiter in
        let task = spawn {
          do throws(Failure) {
            waiter.resume(returning: .success(try await body()))
          } catch {
            waiter.resume(returning: .failure(error))
          }
        }
        let isCancelled = inner.withLock { inner in
          inner.task = task
          return inner.isCancelled
        }
        if isCancelled { task.cancel() }
      }
    } onCancel: {
      let task = inner.withLock { inner in
        inner.isCancelled = true
        return inner.task
      }
      task?.cancel()
    }
    return try result.get()
  }

  /// Like `run`, but cancelling the caller does not cancel `body`: for work that must not end halfway.
  public func runUncancelled<Output: Sendable, Failure: Error>(
    _ body: @escaping @Sendable () async throws(Failure) -> Output
  ) async throws(Failure) -> Output {
    let result: Result<Output, Failure> = await suspend { waiter in
      spawn {
        let result = await Result { () async throws(Failure) in try await body() }
        waiter.resume(returning: result)
      }
    }
    return try result.get()
  }

  /// Runs `body` with one cancellation handler for all of its waits. Tasks made by `spawn` have it; a child
  /// task that waits often should use it too. On the loop only.
  public func withTrackedCancellation<Output>(_ body: () async -> Output) async -> Output {
    precondition(isCurrent, "a task is tracked on its loop")
    guard let handle = core.pointee.tasks.add(CancellationRegistry.currentTask) else { return await body() }
    let output = await withTaskCancellationHandler(operation: body) { post(.cancelTask(handle)) }
    core.pointee.tasks.remove(handle)
    return output
  }

  /// Cancels all tasks and waits, and returns when the last task and the thread have ended. A task that
  /// ignores cancellation keeps the loop alive.
  public func shutdown() async {
    precondition(!isCurrent, "a loop cannot wait for its own end")
    tracked.withLock { $0.isStopping = true }
    post(.stop)
    await suspend { (waiter: Waiter<Void>) in
      let hasEnded = tracked.withLock { tracked in
        if !tracked.hasEnded { tracked.endWaiters.append(waiter) }
        return tracked.hasEnded
      }
      if hasEnded { waiter.resume() }
    }
    let thread = tracked.withLock { tracked in
      defer { tracked.thread = nil }
      return tracked.thread
    }
    thread?.join()
  }

  func cancelTrackedTasks() {
    let tasks = tracked.withLock { tracked in
      tracked.isStopping = true
      return Array(tracked.tasks.values)
    }
    for task in tasks { task.cancel() }
  }
}
