import CLinux
import Glibc
import Synchronization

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
