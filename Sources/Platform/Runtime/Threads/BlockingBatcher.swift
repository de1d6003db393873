/// Runs short blocking calls that begin at the same time, such as the checks of periodic jobs, one after the other on one thread of a
/// loop's pool. Together they cost two wakeups, where `BlockingPool.run` costs two for each call.
///
/// A call that hangs delays the other calls only until the patience ends. They then get threads of their own.
public final class BlockingBatcher: Sendable {
  private typealias Resumption = @Sendable () -> Void

  private struct Call {
    let run: @Sendable () -> Resumption
    let refuse: @Sendable (PoolError) -> Void
  }

  private struct Batch {
    var waiting: ArraySlice<Call>
    /// The callers that are resumed together. It is nil once the loop has stopped waiting for the batch.
    var finished: [Resumption]? = []
  }

  private let loop: EventLoop
  private let patience: Duration
  private let queued = LockedValue<[Call]>([])

  public init(on loop: EventLoop, patience: Duration = .milliseconds(50)) {
    self.loop = loop
    self.patience = patience
  }

  /// Runs `work` and returns its result on the caller's executor, even if the caller is cancelled. The number of callers must be bounded.
  public func perform<Output: Sendable>(_ work: @escaping @Sendable () throws -> Output) async throws
    -> Output
  {
    try await suspend { (caller: Waiter<Result<Output, any Error>>) in
      let call = Call(
        run: {
          let result = Result(catching: work)
          return { caller.resume(returning: result) }
        }, refuse: { caller.resume(returning: .failure($0)) })
      let isFirst = queued.withLock { queued in
        queued.append(call)
        return queued.count == 1
      }
      guard isFirst, loop.spawnUnlessEnded({ await self.runBatch() }) == nil else { return }
      for call in takeQueued() { call.refuse(.shutDown) }
    }.get()
  }

  private func takeQueued() -> [Call] {
    queued.withLock { queued in
      defer { queued = [] }
      return queued
    }
  }

  private func runBatch() async {
    // The other jobs that are ready add their calls meanwhile.
    await loop.yield()
    let batch = LockedValue(Batch(waiting: takeQueued()[...]))
    let ended = AsyncCondition(loop)
    let refusal = start { [loop] in
      while let call = batch.withLock({ $0.waiting.popFirst() }) {
        let resume = call.run()
        if batch.withLock({ $0.finished?.append(resume) == nil }) { return resume() }
      }
      loop.post { _ in ended.wake() }
    }
    if refusal == nil { _ = await ended.wait(until: loop.deadline(in: patience)) }
    let rest = batch.withLock { batch in
      defer { batch = Batch(waiting: [], finished: nil) }
      return batch
    }
    for resume in rest.finished ?? [] { resume() }
    for call in rest.waiting {
      if let refusal = start({ call.run()() }) { call.refuse(refusal) }
    }
  }

  private func start(_ work: @escaping @Sendable () -> Void) -> PoolError? {
    do throws(PoolError) { try loop.pool.start(work) } catch { return error }
    return nil
  }
}
