import CLinux
import Core
import Glibc
import Synchronization

/// A thread with an epoll instance and a run queue. A task that prefers it runs on its thread from one wait
/// to the next.
///
/// It is a task executor only and isolates nothing: a task on it moves to no other thread, and needs no lock
/// for the state it owns. Tasks start and end in EventLoop+Tasks.swift, the main loop is
/// EventLoop+Turn.swift, waits are EventLoop+Wait.swift.
///
/// `@unchecked Sendable`: only the loop's thread accesses `jobs` and `core` (every entry point checks that or
/// posts to `remote`), `remote` has a lock, and the rest is constant or atomic.
public final class EventLoop: TaskExecutor, @unchecked Sendable {
  /// Limits of the work between two polls of the kernel.
  enum Limit {
    /// Jobs run in a turn; the others wait for the next turn, after new events and timers.
    static let jobsPerTurn = 256
    /// Ready descriptor calls per job; then the job goes to the end of the queue.
    static let readyCallsPerJob = 32
    /// Events per call of epoll_wait.
    static let eventsPerTurn = 256
    /// Timers fired per turn.
    static let timersPerTurn = 1024
  }

  /// The state that only the loop's thread accesses. Behind a pointer, which avoids run-time exclusivity
  /// checks.
  struct Core: ~Copyable {
    var descriptors = DescriptorTable()
    var timers = TimerQueue<TimerTarget>()
    var sleepers: [UInt64: (waiter: Waiter<WaitOutcome>, timer: TimerQueue<TimerTarget>.Handle?)] = [:]
    var tasks = CancellationRegistry()
    var yielded: ContiguousArray<Waiter<WaitOutcome>> = []
    /// Closures of `afterReadyJobs`.
    var afterJobs: ContiguousArray<@Sendable () -> Void> = []
    var buffers = BufferPool()
    /// Scratch buffers for `InlineReceiver`.
    var inlineInput = ByteBuffer()
    var inlineOutput = InlineOutput()
    /// Empty arrays to swap with `remote`.
    var spare = Remote()
    var now: MonotonicInstant
    var nextSerial: UInt64 = 0
    var readyCallsLeft = 0
    var isStopping = false
    var counts = EventLoopStatistics()
    /// Grows with each job and each turn. Other threads may read it.
    let step = Atomic<UInt64>(0)
  }

  /// Requests from other threads.
  enum Command: Sendable {
    case cancelWait(WaitKey)
    case cancelTask(CancellationRegistry.Handle)
    case close(Int32, generation: UInt32)
    case work(@Sendable (EventLoop) -> Void)
    case stop
  }

  struct Remote {
    var jobs: ContiguousArray<UnownedJob> = []
    var commands: ContiguousArray<Command> = []
    var hasEnded = false
  }

  /// The states of `wakeState`: a thread in epoll_wait must be woken through `wakeup`.
  enum WakeState {
    static let awake: UInt8 = 0
    static let asleep: UInt8 = 1
    static let requested: UInt8 = 2
  }

  /// The loop's index in its group, for names and metrics.
  public let index: Int
  public let time: any TimeSource
  /// Runs blocking work: cold pages of files, name resolution.
  public let pool: BlockingPool

  let epoll: Int32
  let wakeup: Int32
  let core: UnsafeMutablePointer<Core>
  let jobs: UnsafeMutablePointer<JobQueue>
  let remote = LockedValue(Remote())
  let wakeState = Atomic<UInt8>(WakeState.awake)
  let tracked = LockedValue(TrackedTasks())
  let published = LockedValue(EventLoopStatistics())
  /// The clock of the thread's CPU time, while the thread runs.
  let cpuClock = LockedValue<clockid_t?>(nil)

  /// Creates a loop and starts its thread, which runs until `shutdown`.
  public static func start(
    index: Int = 0, name: String = "loop", pool: BlockingPool, time: any TimeSource = SystemTime()
  ) throws(NetworkError) -> EventLoop {
    let loop = try EventLoop(index: index, pool: pool, time: time)
    do {
      let thread = try SystemThread.start(name: "\(name)-\(index)") { loop.run() }
      loop.tracked.withLock { $0.thread = thread }
    } catch {
      throw .thread(error)
    }
    // A manual clock may have passed a deadline that the thread sleeps towards. Only then is there a weak
    // reference: it makes every later retain of the loop take the slow path.
    if time.isManual { time.onMove { [weak loop] in loop?.wake() } }
    return loop
  }

  private init(index: Int, pool: BlockingPool, time: any TimeSource) throws(NetworkError) {
    self.index = index
    self.pool = pool
    self.time = time
    let epoll = clinux_epoll_create()
    guard epoll >= 0 else { throw .system(.last("epoll_create1")) }
    let wakeup = clinux_eventfd()
    guard wakeup >= 0 else {
      let error = SystemError.last("eventfd")
      Glibc.close(epoll)
      throw .system(error)
    }
    // Edge-triggered, so it need not be read: each write triggers an event.
    guard clinux_epoll_add_readable(epoll, wakeup, .max) == 0 else {
      let error = SystemError.last("epoll_ctl")
      Glibc.close(epoll)
      Glibc.close(wakeup)
      throw .system(error)
    }
    self.epoll = epoll
    self.wakeup = wakeup
    core = .allocate(capacity: 1)
    core.initialize(to: Core(now: time.monotonic))
    jobs = .allocate(capacity: 1)
    jobs.initialize(to: JobQueue())
  }

  deinit {
    Glibc.close(wakeup)
    Glibc.close(epoll)
    core.pointee.descriptors.deallocate()
    core.pointee.tasks.deallocate()
    core.pointee.buffers.deallocate()
    core.deinitialize(count: 1)
    core.deallocate()
    jobs.pointee.deallocate()
    jobs.deallocate()
  }

  // MARK: Current loop

  /// The event loop of the calling thread; nil on other threads.
  public static var current: EventLoop? {
    clinux_current_loop().map { Unmanaged<EventLoop>.fromOpaque($0).takeUnretainedValue() }
  }

  /// True on the loop's thread.
  @inline(__always)
  public var isCurrent: Bool { clinux_current_loop() == Unmanaged.passUnretained(self).toOpaque() }

  /// The start of the current turn: a clock that is free to read, for deadlines. On the loop only.
  public var now: MonotonicInstant {
    precondition(isCurrent, "the loop's time is read on the loop")
    return core.pointee.now
  }

  /// The instant `duration` after `now`. On the loop only.
  public func deadline(in duration: Duration) -> MonotonicInstant { now.advanced(by: duration) }

  // MARK: Submitting work

  public func enqueue(_ job: consuming ExecutorJob) {
    let job = UnownedJob(job)
    if isCurrent {
      jobs.pointee.append(job)
      return
    }
    let hasEnded = remote.withLock { remote in
      if !remote.hasEnded { remote.jobs.append(job) }
      return remote.hasEnded
    }
    precondition(
      !hasEnded, "a task outlived its loop: start tasks with spawn, so that the loop waits for them")
    if !WakeupBatch.add(self) { wake() }
  }

  /// Queues `command` for the next turn; false when the loop has ended.
  @discardableResult
  func post(_ command: Command) -> Bool {
    let hasEnded = remote.withLock { remote in
      if !remote.hasEnded { remote.commands.append(command) }
      return remote.hasEnded
    }
    if !hasEnded && !WakeupBatch.add(self) { wake() }
    return !hasEnded
  }

  /// Runs `work` on the loop's thread; false when the loop has ended. It must not block.
  @discardableResult
  public func post(_ work: @escaping @Sendable (EventLoop) -> Void) -> Bool {
    post(.work(work))
  }

  /// Calls `work` after all ready jobs of the caller's loop have run; at once on other threads. It lets many
  /// callers that hand work to another thread wake that thread once. It must not block.
  public static func afterReadyJobs(_ work: @escaping @Sendable () -> Void) {
    guard let loop = current else { return work() }
    loop.core.pointee.afterJobs.append(work)
  }

  /// Wakes the loop to process `remote` and the clock.
  func wake() {
    if wakeState.exchange(WakeState.requested, ordering: .acquiringAndReleasing) == WakeState.asleep {
      var one: UInt64 = 1
      // It fails only when the counter is full, and then the loop is awake.
      _ = Glibc.write(wakeup, &one, 8)
    }
  }
}

/// Counters of an event loop as of its last turn.
public struct EventLoopStatistics: Hashable, Sendable {
  public var turns: UInt64 = 0
  /// Jobs run. A job is the part of a task between two suspensions.
  public var jobs: UInt64 = 0
  /// Events from epoll.
  public var events: UInt64 = 0
  /// Receives handled by an `InlineReceiver` without resuming a task.
  public var inlineReceives: UInt64 = 0
  /// Events of descriptors closed in the meantime.
  public var staleEvents: UInt64 = 0
  public var timersFired: UInt64 = 0
  /// Jobs moved to the end of the queue after `readyCallsPerJob` calls.
  public var yields: UInt64 = 0
  /// Time spent running jobs.
  public var busyNanoseconds: UInt64 = 0
  /// The longest time between two polls of the kernel.
  public var turnNanosecondsMaximum: UInt64 = 0
  /// The largest delay of a timer after its deadline.
  public var timerLagNanosecondsMaximum: UInt64 = 0
  public var timers = 0
  /// Tasks started with `spawn` that have not ended.
  public var tasks = 0
  /// Registered sockets, listeners included.
  public var sockets = 0
}

extension EventLoop {
  /// Runs `body`, in which a thread resumes tasks of other loops, and then wakes each of those loops once:
  /// every wake-up is a system call. Tasks on a loop that is awake may run before `body` returns.
  public static func coalescingWakeups(_ body: () -> Void) {
    if clinux_wakeup_batch() != nil { return body() }
    let batch = WakeupBatch()
    clinux_set_wakeup_batch(Unmanaged.passUnretained(batch).toOpaque())
    body()
    clinux_set_wakeup_batch(nil)
    for loop in batch.loops { loop.wake() }
  }
}

/// The loops that a thread has yet to wake. Confined to that thread.
final class WakeupBatch {
  private(set) var loops: ContiguousArray<EventLoop> = []

  /// Adds a loop when this thread coalesces wakeups; otherwise returns false.
  static func add(_ loop: EventLoop) -> Bool {
    guard let pointer = clinux_wakeup_batch() else { return false }
    // Safe: `coalescingWakeups` sets the pointer and clears it before it releases the object.
    let batch = Unmanaged<WakeupBatch>.fromOpaque(pointer).takeUnretainedValue()
    if !batch.loops.contains(where: { $0 === loop }) { batch.loops.append(loop) }
    return true
  }
}
