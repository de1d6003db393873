/// A fixed number of threads with a bounded queue, for work that may block: page-cache misses, fsync, name
/// resolution, SQLite. The result resumes the caller on the executor it came from.
///
/// Each job either ran, or was refused, or its caller was cancelled before a thread took it. A job that has
/// begun always runs to its end, since a blocked system call cannot be stopped.
public final class BlockingPool: Sendable {
  /// The behaviour when the queue is full.
  public enum OverflowPolicy: Sendable {
    /// Throw `PoolError.saturated`.
    case refuse
    /// Suspend the caller until the job has run, in FIFO order. The number of callers must be bounded.
    case wait
  }

  /// Job counters of a pool.
  public struct Statistics: Hashable, Sendable {
    public var threads = 0
    /// Jobs waiting for a thread, including those of waiting callers.
    public var queued = 0
    public var running = 0
    /// The highest value of `queued`.
    public var queuedMaximum = 0
    /// Jobs that ran to their end.
    public var completed: UInt64 = 0
    /// Jobs refused because the queue was full or the pool was stopped.
    public var refused: UInt64 = 0
    /// Jobs whose caller was cancelled before a thread took them.
    public var cancelled: UInt64 = 0
  }

  private let core: Core

  /// - Parameters:
  ///   - name: prefix of the threads' names.
  ///   - threads: number of jobs that may block at once.
  ///   - queueLimit: number of jobs that may wait before `OverflowPolicy` applies.
  ///   - lowPriority: schedules the threads after all others.
  public init(
    name: String, threads: Int, queueLimit: Int, lowPriority: Bool = false
  ) throws(ThreadError) {
    precondition(threads > 0 && queueLimit >= 0, "a pool needs a thread")
    let core = Core(queueLimit: queueLimit)
    self.core = core
    for index in 0..<threads {
      // The threads reference only the core, so dropping the pool ends them.
      do {
        let thread = try SystemThread.start(name: "\(name)-\(index)", lowPriority: lowPriority) {
          core.serve()
        }
        core.state.withLock {
          $0.threads.append(thread)
          $0.statistics.threads += 1
          $0.alive += 1
        }
      } catch {
        core.stop()
        throw error
      }
    }
  }

  deinit { core.stop() }

  /// Runs `work` on a thread of the pool and returns its result on the caller's executor. To run work that
  /// throws, use `perform`.
  public func run<Output: Sendable>(
    whenFull: OverflowPolicy = .refuse, _ work: @escaping @Sendable () -> Output
  ) async throws(PoolError) -> Output {
    let item = Work(work)
    let core = core
    let outcome: Result<Output, PoolError> = await withTaskCancellationHandler {
      await suspend { continuation in
        item.continuation = continuation
        if let refusal = core.submit(item, whenFull: whenFull) {
          item.finish(.failure(refusal))
        }
      }
    } onCancel: {
      core.cancel(item)
    }
    return try outcome.get()
  }

  /// Runs throwing `work` on a thread of the pool and converts the pool's own errors to the same error type.
  ///
  /// - Parameters:
  ///   - refusal: converts an error of the pool.
  public func perform<Output: Sendable, Failure: Error>(
    whenFull: OverflowPolicy = .refuse, refusal: (PoolError) -> Failure,
    _ work: @escaping @Sendable () throws(Failure) -> Output
  ) async throws(Failure) -> Output {
    let outcome: Result<Output, Failure>
    do {
      outcome = try await run(whenFull: whenFull) {
        do throws(Failure) { return .success(try work()) } catch { return .failure(error) }
      }
    } catch {
      throw refusal(error)
    }
    return try outcome.get()
  }

  /// Submits `work` without waiting for it. It is queued whatever the queue's length: the caller must bound
  /// the number of jobs.
  ///
  /// - Throws: `.shutDown`, without running the work.
  public func start(_ work: @escaping @Sendable () -> Void) throws(PoolError) {
    if let refusal = core.submit(DetachedJob(work), whenFull: .wait) { throw refusal }
  }

  /// The pool's counters.
  public var statistics: Statistics {
    core.state.withLock { state in
      var statistics = state.statistics
      statistics.queued = state.queue.count
      return statistics
    }
  }

  /// Refuses new work, lets what was accepted run, and returns when every thread has ended.
  public func shutdown() async {
    core.stop()
    await suspend { (continuation: Waiter<Void>) in
      let ended = core.state.withLock { state in
        if state.alive > 0 { state.stopWaiters.append(continuation) }
        return state.alive == 0
      }
      if ended { continuation.resume() }
    }
    // All threads have left their loops, so joining does not block.
    let threads = core.state.withLock { state in
      defer { state.threads.removeAll() }
      return state.threads
    }
    for thread in threads { thread.join() }
  }
}

extension BlockingPool {
  /// The state shared by the pool and its threads.
  fileprivate final class Core: Sendable {
    struct State {
      var queue = PoolQueue()
      var statistics = Statistics()
      var stopping = false
      var alive = 0
      var threads: [SystemThread] = []
      var stopWaiters: [Waiter<Void>] = []
    }

    let state = LockedValue(State())
    let available = ThreadSemaphore()
    let queueLimit: Int

    init(queueLimit: Int) { self.queueLimit = queueLimit }

    /// Queues `item`, or returns the reason for refusing it.
    func submit(_ item: PoolItem, whenFull: OverflowPolicy) -> PoolError? {
      let refusal: PoolError? = state.withLock { state in
        if item.isCancelled {
          state.statistics.cancelled += 1
          return .cancelled
        }
        if state.stopping || (state.queue.count >= queueLimit + idle(state) && whenFull == .refuse) {
          state.statistics.refused += 1
          return state.stopping ? .shutDown : .saturated(queued: state.queue.count)
        }
        state.queue.append(item)
        state.statistics.queuedMaximum = max(state.statistics.queuedMaximum, state.queue.count)
        return nil
      }
      if refusal == nil { available.signal() }
      return refusal
    }

    /// The number of threads not running a job. As many queued jobs do not count as waiting.
    private func idle(_ state: State) -> Int { state.alive - state.statistics.running }

    /// Removes `item` from the queue and resumes its caller, unless a thread has taken it already.
    func cancel(_ item: PoolItem) {
      let removed = state.withLock { state in
        // Set even when the item is not queued yet: the caller may be cancelled before `submit`.
        item.isCancelled = true
        guard state.queue.remove(item) else { return false }
        state.statistics.cancelled += 1
        return true
      }
      if removed { item.refuse(.cancelled) }
    }

    func stop() {
      let threads = state.withLock { state -> Int in
        if state.stopping { return 0 }
        state.stopping = true
        return state.alive
      }
      for _ in 0..<threads { available.signal() }
    }

    /// A thread's main loop: runs jobs until the pool is stopped and the queue is empty.
    func serve() {
      while true {
        available.wait()
        let (item, ends) = state.withLock { state -> (PoolItem?, Bool) in
          guard let item = state.queue.popFirst() else { return (nil, state.stopping) }
          state.statistics.running += 1
          return (item, false)
        }
        if let item {
          item.execute {
            self.state.withLock {
              $0.statistics.running -= 1
              $0.statistics.completed += 1
            }
          }
        } else if ends {
          break
        }
      }
      let waiters = state.withLock { state in
        state.alive -= 1
        defer { if state.alive == 0 { state.stopWaiters.removeAll() } }
        return state.alive == 0 ? state.stopWaiters : []
      }
      for waiter in waiters { waiter.resume() }
    }
  }

  /// A job and its waiting caller.
  ///
  /// `@unchecked Sendable`: `continuation` is set before the item enters the queue, whose lock publishes it,
  /// and then used only by the thread that removed the item from the queue.
  fileprivate final class Work<Output: Sendable>: PoolItem, @unchecked Sendable {
    private let work: @Sendable () -> Output
    var continuation: Waiter<Result<Output, PoolError>>?

    init(_ work: @escaping @Sendable () -> Output) { self.work = work }

    override func execute(_ account: () -> Void) {
      let output = work()
      account()
      finish(.success(output))
    }

    override func refuse(_ reason: PoolError) { finish(.failure(reason)) }

    func finish(_ result: Result<Output, PoolError>) {
      guard let continuation else { preconditionFailure("work finished twice") }
      self.continuation = nil
      continuation.resume(returning: result)
    }
  }

  /// A job without a waiting caller.
  ///
  /// `@unchecked Sendable`: immutable.
  fileprivate final class DetachedJob: PoolItem, @unchecked Sendable {
    private let work: @Sendable () -> Void

    init(_ work: @escaping @Sendable () -> Void) { self.work = work }

    override func execute(_ account: () -> Void) {
      work()
      account()
    }

    /// Only a caller that waits can be cancelled.
    override func refuse(_ reason: PoolError) { preconditionFailure("a detached job has no caller") }
  }
}

/// The reason for which a `BlockingPool` did not run a job. Errors of the job itself have the caller's type.
public enum PoolError: Error, Hashable, Sendable {
  /// The queue is full.
  case saturated(queued: Int)
  /// The caller was cancelled before a thread took the job.
  case cancelled
  /// The pool was stopped before the job was submitted.
  case shutDown
}

extension PoolError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .saturated(let queued): "all threads are busy, and \(queued) operations are queued"
    case .cancelled: "cancelled"
    case .shutDown: "shutting down"
    }
  }
}

/// A job in a `PoolQueue`, which links the items themselves.
///
/// `@unchecked Sendable`: the pool's lock protects the links and flags.
class PoolItem: @unchecked Sendable {
  final var isCancelled = false
  fileprivate final var isQueued = false
  fileprivate final var next: PoolItem?
  fileprivate final unowned(unsafe) var previous: PoolItem?

  /// Runs the job, calls `account`, then resumes the caller.
  func execute(_ account: () -> Void) { preconditionFailure("overridden by every item") }

  /// Resumes the caller with an error.
  func refuse(_ reason: PoolError) { preconditionFailure("overridden by every item") }
}

/// A FIFO queue of jobs, as an intrusive doubly linked list: removing a cancelled item takes constant time,
/// and queueing allocates nothing.
struct PoolQueue {
  private var first: PoolItem?
  private var last: PoolItem?
  private(set) var count = 0

  mutating func append(_ item: PoolItem) {
    precondition(!item.isQueued, "an item queues once")
    item.isQueued = true
    item.previous = last
    if let last { last.next = item } else { first = item }
    last = item
    count += 1
  }

  mutating func popFirst() -> PoolItem? {
    guard let item = first else { return nil }
    _ = remove(item)
    return item
  }

  /// Removes `item`; false when it is not queued.
  mutating func remove(_ item: PoolItem) -> Bool {
    guard item.isQueued else { return false }
    item.isQueued = false
    let before = item.previous
    let after = item.next
    if let before { before.next = after } else { first = after }
    if let after { after.previous = before } else { last = before }
    item.previous = nil
    item.next = nil
    count -= 1
    return true
  }
}
