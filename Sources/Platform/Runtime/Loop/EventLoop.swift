import CLinux
import Core
import Glibc
import Synchronization

/// A thread with an epoll instance and a run queue. A task that prefers it runs on its thread from one wait
/// to the next.
///
/// It is a task executor only and isolates nothing: a task on it moves to no other thread, and needs no lock
/// for the state it owns.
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

  private let epoll: Int32
  private let wakeup: Int32
  let core: UnsafeMutablePointer<Core>
  let jobs: UnsafeMutablePointer<JobQueue>
  let remote = LockedValue(Remote())
  private let wakeState = Atomic<UInt8>(WakeState.awake)
  private let tracked = LockedValue(TrackedTasks())
  private let published = LockedValue(EventLoopStatistics())
  /// The clock of the thread's CPU time, while the thread runs.
  private let cpuClock = LockedValue<clockid_t?>(nil)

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

// MARK: Turn

extension EventLoop {
  /// The thread's main loop, until the loop is stopped and its last task has ended. Each turn runs ready
  /// jobs, fires timers, polls the kernel and dispatches its events. Every step is bounded, so that none
  /// starves the others.
  func run() {
    clinux_set_current_loop(Unmanaged.passUnretained(self).toOpaque())
    defer { clinux_set_current_loop(nil) }
    let events = UnsafeMutablePointer<epoll_event>.allocate(capacity: Limit.eventsPerTurn)
    defer { events.deallocate() }
    var clock = clockid_t()
    if pthread_getcpuclockid(pthread_self(), &clock) == 0 { cpuClock.withLock { $0 = clock } }
    defer { cpuClock.withLock { $0 = nil } }
    while true {
      countStep()
      runJobs()
      publish()
      fireTimers()
      if core.pointee.isStopping && endIfIdle() { return }
      poll(events)
    }
  }

  private func runJobs() {
    runReadyJobs()
    if core.pointee.afterJobs.isEmpty { return }
    finishJobs()
    // Run the jobs that became ready by this before the next poll.
    runReadyJobs()
  }

  private func runReadyJobs() {
    let executor = asUnownedTaskExecutor()
    var count = 0
    while count < Limit.jobsPerTurn, let job = jobs.pointee.popFirst() {
      core.pointee.readyCallsLeft = Limit.readyCallsPerJob
      // `runSynchronously(isolatedTo:taskExecutor:)` would enqueue a nonisolated task here again at every
      // return.
      job.runSynchronously(on: executor)
      countStep()
      count += 1
    }
    core.pointee.counts.jobs &+= UInt64(count)
  }

  /// Runs the closures of `afterReadyJobs`. Those that they add run in the next turn.
  private func finishJobs() {
    var works: ContiguousArray<@Sendable () -> Void> = []
    swap(&works, &core.pointee.afterJobs)
    for work in works { work() }
    works.removeAll(keepingCapacity: true)
    if core.pointee.afterJobs.isEmpty { swap(&works, &core.pointee.afterJobs) }
  }

  /// Waits for events until the next timer and dispatches them.
  private func poll(_ events: UnsafeMutablePointer<epoll_event>) {
    var milliseconds = millisecondsToSleep()
    if milliseconds != 0 {
      let (slept, _) = wakeState.compareExchange(
        expected: WakeState.awake, desired: WakeState.asleep, ordering: .acquiringAndReleasing)
      if !slept { milliseconds = 0 }
    }
    let count = clinux_epoll_wait(epoll, events, Int32(Limit.eventsPerTurn), milliseconds)
    precondition(count >= 0 || errno == EINTR, "epoll_wait failed")
    core.pointee.now = time.monotonic
    core.pointee.counts.turns &+= 1
    if wakeState.exchange(WakeState.awake, ordering: .acquiringAndReleasing) == WakeState.requested {
      takeRemote()
    }
    resumeYielded()
    guard count > 0 else { return }
    core.pointee.counts.events &+= UInt64(count)
    for index in 0..<Int(count) {
      dispatch(clinux_epoll_data(events, Int32(index)), clinux_epoll_bits(events, Int32(index)))
    }
  }

  private func millisecondsToSleep() -> Int32 {
    if !jobs.pointee.isEmpty || !core.pointee.yielded.isEmpty || !core.pointee.afterJobs.isEmpty { return 0 }
    guard let next = core.pointee.timers.next else { return -1 }
    let remaining = next.since(core.pointee.now).wholeNanoseconds
    if remaining == 0 { return 0 }
    // A manual clock wakes the loop when it moves.
    if time.isManual { return -1 }
    // Rounded up, since waking early would only cause another sleep.
    return Int32(clamping: remaining / 1_000_000 + 1)
  }

  /// Updates the clock and publishes the statistics of the turn.
  private func publish() {
    let turnStart = core.pointee.now
    core.pointee.now = time.monotonic
    let busy = core.pointee.now.since(turnStart).wholeNanoseconds
    core.pointee.counts.busyNanoseconds &+= busy
    if busy > core.pointee.counts.turnNanosecondsMaximum { core.pointee.counts.turnNanosecondsMaximum = busy }
    core.pointee.counts.timers = core.pointee.timers.count
    let counts = core.pointee.counts
    published.withLock { $0 = counts }
  }

  /// The loop's statistics as of its last turn.
  public var statistics: EventLoopStatistics {
    var statistics = published.withLock { $0 }
    statistics.tasks = tracked.withLock { $0.tasks.count }
    return statistics
  }

  /// Only this thread writes the counter, so a plain store is enough.
  @inline(__always)
  private func countStep() {
    core.pointee.step.store(core.pointee.step.load(ordering: .relaxed) &+ 1, ordering: .relaxed)
  }

  /// Observes the loop from another thread. Returns nil if the loop has moved on meanwhile, or does not run.
  public func sample() -> LoopHoldDetector.Sample? {
    let step = core.pointee.step.load(ordering: .acquiring)
    guard let nanoseconds = cpuClock.withLock({ $0.map { clinux_kernel_nanoseconds($0) } }), nanoseconds >= 0,
      step == core.pointee.step.load(ordering: .acquiring)
    else { return nil }
    return LoopHoldDetector.Sample(step: step, cpuTime: .nanoseconds(nanoseconds))
  }

  // MARK: Events

  /// Dispatches one event: `data` holds the descriptor and its generation.
  func dispatch(_ data: UInt64, _ bits: UInt32) {
    // The wakeup descriptor needs no handling: `wakeState` has the reason.
    if data == .max { return }
    let descriptor = Int32(truncatingIfNeeded: data & 0xffff_ffff)
    let slot = core.pointee.descriptors[descriptor]
    guard slot.pointee.isOpen && slot.pointee.generation == UInt32(truncatingIfNeeded: data >> 32) else {
      core.pointee.counts.staleEvents &+= 1
      return
    }
    var ready = slot.pointee.ready
    if bits & 0x1 != 0 { ready.insert(.read) }  // EPOLLIN
    if bits & 0x4 != 0 { ready.insert(.write) }  // EPOLLOUT
    if bits & 0x2000 != 0 { ready.formUnion([.read, .peerFinished]) }  // EPOLLRDHUP
    if bits & 0x18 != 0 { ready.formUnion([.read, .write, .peerFinished]) }  // EPOLLERR, EPOLLHUP
    slot.pointee.ready = ready
    if let receiver = slot.pointee.inlineReceiver, slot.pointee.reading.waiter != nil,
      ready.contains(.read), !ready.contains(.peerFinished), receiveInline(descriptor, receiver)
    {
      return
    }
    if ready.contains(.read) || slot.pointee.reading.endsOnWrite && ready.contains(.write) {
      finish(&slot.pointee.reading, .ready)
    }
    if ready.contains(.write) { finish(&slot.pointee.writing, .ready) }
  }

  /// Ends the wait in `slot`, if any, and enqueues its task.
  @inline(__always)
  func finish(_ slot: inout WaitSlot, _ outcome: WaitOutcome) {
    guard let waiter = slot.waiter else { return }
    slot.waiter = nil
    slot.deadline = .max
    waiter.resume(returning: outcome)
  }

  private func resumeYielded() {
    guard !core.pointee.yielded.isEmpty else { return }
    for waiter in core.pointee.yielded { waiter.resume(returning: .ready) }
    core.pointee.yielded.removeAll(keepingCapacity: true)
  }

  // MARK: Timers

  private func fireTimers() {
    guard let next = core.pointee.timers.next, next <= core.pointee.now else { return }
    var remaining = Limit.timersPerTurn
    while remaining > 0, let (deadline, target) = core.pointee.timers.popExpired(core.pointee.now) {
      remaining -= 1
      let lag = core.pointee.now.since(deadline).wholeNanoseconds
      core.pointee.counts.timersFired &+= 1
      if lag > core.pointee.counts.timerLagNanosecondsMaximum {
        core.pointee.counts.timerLagNanosecondsMaximum = lag
      }
      switch target {
      case .sleep(let serial): finishSleep(serial, .timedOut)
      case .descriptor(let descriptor): expire(descriptor)
      }
    }
  }

  /// Handles a descriptor's timer: ends the waits whose deadline has passed, and sets the timer for the
  /// others. Deadlines extended since the timer was set cost nothing until here.
  private func expire(_ descriptor: Int32) {
    let slot = core.pointee.descriptors[descriptor]
    let now = core.pointee.now.nanoseconds
    slot.pointee.timer = nil
    slot.pointee.armed = .max
    if slot.pointee.reading.deadline <= now { finish(&slot.pointee.reading, .timedOut) }
    if slot.pointee.writing.deadline <= now { finish(&slot.pointee.writing, .timedOut) }
    let next = min(slot.pointee.reading.deadline, slot.pointee.writing.deadline)
    guard next != .max else { return }
    // A deadline that was extended once is likely to be extended again. Looking at it on a common tick costs no wakeup of its own.
    let tick = MonotonicInstant(nanoseconds: next).roundedDownToSecond.nanoseconds
    arm(descriptor, tick > now && !time.isManual ? tick : next)
  }

  /// Sets the descriptor's timer to fire no later than `deadline`.
  @inline(__always)
  func arm(_ descriptor: Int32, _ deadline: UInt64) {
    let slot = core.pointee.descriptors[descriptor]
    guard deadline < slot.pointee.armed else { return }
    slot.pointee.armed = deadline
    let instant = MonotonicInstant(nanoseconds: deadline)
    if let timer = slot.pointee.timer {
      core.pointee.timers.reschedule(timer, at: instant)
    } else {
      slot.pointee.timer = core.pointee.timers.schedule(at: instant, .descriptor(descriptor))
    }
  }

  func finishSleep(_ serial: UInt64, _ outcome: WaitOutcome) {
    guard let sleeper = core.pointee.sleepers.removeValue(forKey: serial) else { return }
    if let timer = sleeper.timer { core.pointee.timers.cancel(timer) }
    sleeper.waiter.resume(returning: outcome)
  }

  // MARK: Remote commands

  private func takeRemote() {
    // Swap two sets of arrays, so that the steady state allocates nothing.
    var taken = Remote()
    swap(&taken, &core.pointee.spare)
    remote.withLock { remote in
      swap(&taken.jobs, &remote.jobs)
      swap(&taken.commands, &remote.commands)
    }
    for job in taken.jobs { jobs.pointee.append(job) }
    for command in taken.commands { execute(command) }
    taken.jobs.removeAll(keepingCapacity: true)
    taken.commands.removeAll(keepingCapacity: true)
    swap(&taken, &core.pointee.spare)
  }

  private func execute(_ command: Command) {
    switch command {
    case .cancelWait(let key): cancelWait(key)
    case .cancelTask(let handle):
      if let key = core.pointee.tasks.cancel(handle) { cancelWait(key) }
    case .close(let descriptor, let generation): closeDescriptor(descriptor, generation: generation)
    case .work(let work): work(self)
    case .stop: stopWaiting()
    }
  }

  /// Ends the wait identified by `key`, unless it has ended.
  private func cancelWait(_ key: WaitKey) {
    guard key.serial != 0 else { return }
    guard key.descriptor >= 0 else { return finishSleep(key.serial, .cancelled) }
    let slot = core.pointee.descriptors[key.descriptor]
    switch key.direction {
    case .read where slot.pointee.reading.serial == key.serial: finish(&slot.pointee.reading, .cancelled)
    case .write where slot.pointee.writing.serial == key.serial: finish(&slot.pointee.writing, .cancelled)
    default: break
    }
  }

  /// Ends all current waits, and makes later ones end at once.
  private func stopWaiting() {
    core.pointee.isStopping = true
    for descriptor in 0..<Int32(core.pointee.descriptors.count) {
      let slot = core.pointee.descriptors[descriptor]
      slot.pointee.isStopped = true
      finish(&slot.pointee.reading, .cancelled)
      finish(&slot.pointee.writing, .cancelled)
    }
    for serial in Array(core.pointee.sleepers.keys) { finishSleep(serial, .cancelled) }
    cancelTrackedTasks()
  }

  /// Ends the loop when no work is left; after that it accepts none.
  private func endIfIdle() -> Bool {
    guard jobs.pointee.isEmpty && core.pointee.yielded.isEmpty && core.pointee.afterJobs.isEmpty else {
      return false
    }
    let waiters: [Waiter<Void>]? = tracked.withLock { tracked in
      guard tracked.tasks.isEmpty else { return nil }
      tracked.hasEnded = remote.withLock { remote in
        remote.hasEnded = remote.jobs.isEmpty && remote.commands.isEmpty
        return remote.hasEnded
      }
      guard tracked.hasEnded else { return nil }
      defer { tracked.endWaiters.removeAll() }
      return tracked.endWaiters
    }
    guard let waiters else { return false }
    for waiter in waiters { waiter.resume() }
    return true
  }
}

/// A FIFO queue of ready jobs: a ring buffer that grows and never shrinks.
struct JobQueue {
  private var ring: UnsafeMutablePointer<UnownedJob>
  private var mask: Int
  private var head = 0
  private var tail = 0

  init() {
    ring = .allocate(capacity: 64)
    mask = 63
  }

  /// Frees the memory. Remaining jobs are not run.
  func deallocate() { ring.deallocate() }

  var isEmpty: Bool { head == tail }
  var count: Int { tail &- head }

  mutating func append(_ job: UnownedJob) {
    if tail &- head > mask { grow() }
    (ring + (tail & mask)).initialize(to: job)
    tail &+= 1
  }

  mutating func popFirst() -> UnownedJob? {
    guard head != tail else { return nil }
    let job = (ring + (head & mask)).move()
    head &+= 1
    return job
  }

  @inline(never)
  private mutating func grow() {
    let count = count
    let newRing = UnsafeMutablePointer<UnownedJob>.allocate(capacity: (mask + 1) * 2)
    for index in 0..<count {
      (newRing + index).initialize(to: (ring + ((head &+ index) & mask)).move())
    }
    ring.deallocate()
    ring = newRing
    mask = mask * 2 + 1
    head = 0
    tail = count
  }
}

// MARK: Tasks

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
        // The task starts under the lock, so that a cancellation cannot miss a `body` that has begun.
        inner.withLock { inner in
          inner.task = spawn {
            let result = await Result { () async throws(Failure) in try await body() }
            waiter.resume(returning: result)
          }
          if inner.isCancelled { inner.task?.cancel() }
        }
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

  private func cancelTrackedTasks() {
    let tasks = tracked.withLock { tracked in
      tracked.isStopping = true
      return Array(tracked.tasks.values)
    }
    for task in tasks { task.cancel() }
  }
}

// MARK: Wait

extension EventLoop {
  /// Returns true, and counts one call, when the descriptor is ready. Returns false also when the current job
  /// has used up its calls: `wait` then puts the task at the end of the queue.
  @inline(__always)
  func takeReady(_ descriptor: Int32, _ direction: Direction) -> Bool {
    assert(isCurrent, "a socket is used on its loop")
    let slot = core.pointee.descriptors[descriptor]
    guard slot.pointee.ready.contains(.of(direction)) && !slot.pointee.isStopped else { return false }
    guard core.pointee.readyCallsLeft > 0 else { return false }
    core.pointee.readyCallsLeft -= 1
    return true
  }

  /// Suspends the task until the descriptor is ready, `deadline` passes, or the task is cancelled.
  ///
  /// Every wait is an entry in one of three places: a descriptor's slot, `sleepers`, or `yielded`. Readiness,
  /// deadline, cancellation and shutdown each remove the waiter from its entry before they resume it, so a
  /// waiter is resumed exactly once. Stopping the loop ends all waits, and a stopped loop accepts no new
  /// ones.
  ///
  /// Inlined to save the caller an asynchronous frame.
  @inline(__always)
  func wait(
    _ descriptor: Int32, _ direction: Direction, until deadline: MonotonicInstant?, yieldsToDraining: Bool,
    endsOnWrite: Bool = false
  ) async -> WaitOutcome {
    switch beginWait(descriptor, direction, until: deadline, yieldsToDraining: yieldsToDraining) {
    case .ended(let outcome): return outcome
    case .isReady:
      await yield()
      return .ready
    case .tracked(let key, let owner):
      return await suspend {
        park(
          $0, key, owner: owner, until: deadline, yieldsToDraining: yieldsToDraining, endsOnWrite: endsOnWrite
        )
      }
    case .untracked(let key):
      return await waitWithHandler(
        key, until: deadline, yieldsToDraining: yieldsToDraining, endsOnWrite: endsOnWrite)
    }
  }

  /// The next step of a wait.
  private enum WaitStep {
    case ended(WaitOutcome)
    /// Ready, but the job has used up its calls.
    case isReady
    case tracked(WaitKey, owner: Int32)
    case untracked(WaitKey)
  }

  private func beginWait(
    _ descriptor: Int32, _ direction: Direction, until deadline: MonotonicInstant?, yieldsToDraining: Bool
  ) -> WaitStep {
    precondition(isCurrent, "a descriptor is waited for on its loop")
    let slot = core.pointee.descriptors[descriptor]
    if slot.pointee.isStopped { return .ended(.cancelled) }
    if yieldsToDraining && slot.pointee.isDraining { return .ended(.draining) }
    if slot.pointee.ready.contains(.of(direction)) { return .isReady }
    if let deadline, deadline <= core.pointee.now { return .ended(.timedOut) }
    core.pointee.nextSerial &+= 1
    let key = WaitKey(serial: core.pointee.nextSerial, descriptor: descriptor, direction: direction)
    let guess = direction == .read ? slot.pointee.reading.owner : slot.pointee.writing.owner
    let owner = core.pointee.tasks.index(of: CancellationRegistry.currentTask, guess: guess)
    if owner == 0 { return .untracked(key) }
    return core.pointee.tasks.beginWait(key, at: owner) ? .tracked(key, owner: owner) : .ended(.cancelled)
  }

  /// Waits with a cancellation handler of its own, for a task that is not in `CancellationRegistry`.
  private func waitWithHandler(
    _ key: WaitKey, until deadline: MonotonicInstant?, yieldsToDraining: Bool, endsOnWrite: Bool
  ) async -> WaitOutcome {
    await withTaskCancellationHandler {
      // The task was cancelled before the handler was installed, so the handler ran without a waiter.
      if Task.isCancelled { return .cancelled }
      return await suspend {
        park(
          $0, key, owner: 0, until: deadline, yieldsToDraining: yieldsToDraining, endsOnWrite: endsOnWrite)
      }
    } onCancel: {
      post(.cancelWait(key))
    }
  }

  @inline(__always)
  private func park(
    _ waiter: Waiter<WaitOutcome>, _ key: WaitKey, owner: Int32, until deadline: MonotonicInstant?,
    yieldsToDraining: Bool, endsOnWrite: Bool
  ) {
    let slot = core.pointee.descriptors[key.descriptor]
    let wait = WaitSlot(
      waiter: waiter, serial: key.serial, deadline: deadline?.nanoseconds ?? .max, owner: owner,
      yieldsToDraining: yieldsToDraining, endsOnWrite: endsOnWrite)
    switch key.direction {
    case .read:
      precondition(slot.pointee.reading.waiter == nil, "one task at a time reads from a socket")
      slot.pointee.reading = wait
    case .write:
      precondition(slot.pointee.writing.waiter == nil, "one task at a time writes to a socket")
      slot.pointee.writing = wait
    }
    arm(key.descriptor, wait.deadline)
  }

  /// Suspends the task until all other ready jobs of this loop have run. On the loop only.
  public func yield() async {
    precondition(isCurrent, "a task yields on its loop")
    core.pointee.counts.yields &+= 1
    let _: WaitOutcome = await suspend { core.pointee.yielded.append($0) }
  }

  /// Sleeps until `deadline`. On the loop only; use `TimeSource.sleep` on other executors.
  ///
  /// - Throws: when the task is cancelled or the loop stops.
  public func sleep(until deadline: MonotonicInstant) async throws(CancellationError) {
    precondition(isCurrent, "a task sleeps on its loop")
    if core.pointee.isStopping || Task.isCancelled { throw CancellationError() }
    if deadline <= core.pointee.now {
      await yield()
      return
    }
    core.pointee.nextSerial &+= 1
    let serial = core.pointee.nextSerial
    let outcome = await sleepUntil(serial, until: deadline)
    if outcome != .timedOut { throw CancellationError() }
  }

  /// Sleeps under `serial` until `deadline`, or until `finishSleep` ends it.
  func sleepUntil(_ serial: UInt64, until deadline: MonotonicInstant) async -> WaitOutcome {
    let key = WaitKey(serial: serial, descriptor: -1, direction: .read)
    let owner = core.pointee.tasks.index(of: CancellationRegistry.currentTask, guess: 0)
    if owner != 0 {
      guard core.pointee.tasks.beginWait(key, at: owner) else { return .cancelled }
      return await suspend { addSleeper($0, serial, deadline) }
    }
    return await withTaskCancellationHandler {
      if Task.isCancelled { return .cancelled }
      return await suspend { addSleeper($0, serial, deadline) }
    } onCancel: {
      post(.cancelWait(key))
    }
  }

  /// Sleeps for `duration`. On the loop only; use `TimeSource.sleep` on other executors.
  public func sleep(for duration: Duration) async throws(CancellationError) {
    try await sleep(until: deadline(in: duration))
  }

  private func addSleeper(_ waiter: Waiter<WaitOutcome>, _ serial: UInt64, _ deadline: MonotonicInstant) {
    // `MonotonicInstant.never` needs no timer.
    let timer =
      deadline.nanoseconds == .max
      ? nil : core.pointee.timers.schedule(at: deadline, .sleep(serial: serial))
    core.pointee.sleepers[serial] = (waiter, timer)
  }

  // MARK: Descriptors

  /// Registers a descriptor with this loop and returns its generation.
  func registerDescriptor(
    _ descriptor: Int32, ready: DescriptorSlot.Readiness, for events: WatchedEvents = .all
  ) throws(NetworkError) -> UInt32 {
    precondition(isCurrent, "a descriptor is opened on its loop")
    let generation = core.pointee.descriptors.open(descriptor, ready: ready)
    core.pointee.descriptors[descriptor].pointee.isStopped = core.pointee.isStopping
    let data = UInt64(generation) << 32 | UInt64(UInt32(descriptor))
    let result =
      switch events {
      case .all: clinux_epoll_add_socket(epoll, descriptor, data)
      case .input: clinux_epoll_add_readable(epoll, descriptor, data)
      case .sharedInput: clinux_epoll_add_exclusive(epoll, descriptor, data)
      }
    guard result == 0 else {
      let error = SystemError.last("epoll_ctl")
      core.pointee.descriptors.close(descriptor)
      throw .system(error)
    }
    core.pointee.counts.sockets += 1
    return generation
  }

  /// Unregisters and closes a descriptor. On any thread.
  func release(_ descriptor: Int32, generation: UInt32) {
    if isCurrent {
      closeDescriptor(descriptor, generation: generation)
    } else if !post(.close(descriptor, generation: generation)) {
      // The loop has ended and watches no descriptors.
      Glibc.close(descriptor)
    }
  }

  private func closeDescriptor(_ descriptor: Int32, generation: UInt32) {
    unregisterDescriptor(descriptor, generation: generation)
    // Linux frees the number even when close fails, so a retry could close another file.
    Glibc.close(descriptor)
  }

  /// Unregisters a descriptor without closing it.
  func unregisterDescriptor(_ descriptor: Int32, generation: UInt32) {
    let slot = core.pointee.descriptors[descriptor]
    precondition(
      slot.pointee.isOpen && slot.pointee.generation == generation, "a descriptor is closed once")
    if let timer = slot.pointee.timer { core.pointee.timers.cancel(timer) }
    slot.pointee.timer = nil
    slot.pointee.armed = .max
    core.pointee.descriptors.close(descriptor)
    core.pointee.counts.sockets -= 1
    // Closing does not remove the socket from epoll while another descriptor refers to it, as in a child
    // process before exec.
    let result = clinux_epoll_remove(epoll, descriptor)
    precondition(result == 0, "an open slot is in epoll")
  }

  /// Marks a descriptor as draining, which ends current and later waits with `yieldsToDraining`.
  func drain(_ descriptor: Int32, generation: UInt32) {
    let slot = core.pointee.descriptors[descriptor]
    guard slot.pointee.isOpen && slot.pointee.generation == generation else { return }
    slot.pointee.isDraining = true
    if slot.pointee.reading.yieldsToDraining { finish(&slot.pointee.reading, .draining) }
    if slot.pointee.writing.yieldsToDraining { finish(&slot.pointee.writing, .draining) }
  }
}

@_spi(Measure)
extension EventLoop {
  /// Dispatches an event as if epoll had reported the connection readable, to measure the wait path without
  /// the kernel (Benchmarks/bench-runtime).
  public func simulateReadable(_ event: UInt64) { dispatch(event, 1) }
}

@_spi(Measure)
extension ConnectionReader {
  /// The connection's `epoll_data`.
  public var eventData: UInt64 {
    UInt64(stream.generation) << 32 | UInt64(UInt32(stream.descriptor))
  }

  /// Waits like `receive`, and clears the readiness like a short read.
  public func waitReadable(until deadline: MonotonicInstant? = nil) async throws(NetworkError) {
    try await stream.ready(.read, until: deadline)
    stream.clearReady(.read)
  }
}

@_spi(Measure)
extension Connection {
  public init(measuring descriptor: Int32, on loop: EventLoop) throws(NetworkError) {
    try self.init(adopting: descriptor, on: loop, ready: [])
  }
}
