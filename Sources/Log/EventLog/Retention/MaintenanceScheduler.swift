import Observability
import Runtime

/// Runs background jobs and a periodic task on one thread, so that maintenance uses at most one core. Short
/// jobs run before long jobs, and also between the steps of a long job.
final class MaintenanceScheduler: Sendable {
  /// A job that may take minutes.
  private struct LongJob {
    let run: @Sendable () -> Void
    let drop: @Sendable () -> Void
  }

  private struct State: ~Copyable {
    var jobs: ContiguousArray<@Sendable () -> Void> = []
    var longJobs: ContiguousArray<LongJob> = []
    var tick: (@Sendable () -> Void)?
    var isStopping = false
  }

  private let state = LockedValue(State())
  private let semaphore = ThreadSemaphore()
  /// Signalled when the scheduler stops.
  private let stopSignal = ThreadSemaphore()
  private let thread = LockedValue<SystemThread?>(nil)

  /// - Parameter interval: the period of the tick.
  init(name: String, interval: Duration, time: any TimeSource) throws(ThreadError) {
    let started = try SystemThread.start(name: name) { [self] in run(name, interval, time) }
    thread.withLock { $0 = started }
  }

  func onTick(_ body: @escaping @Sendable () -> Void) { state.withLock { $0.tick = body } }

  /// Schedules a short job. The caller limits the number of its pending jobs.
  func submit(_ job: @escaping @Sendable () -> Void) {
    state.withLock { $0.jobs.append(job) }
    semaphore.signal()
  }

  /// Schedules a long job, which must call `runShortJobs` regularly. `drop` runs instead if the scheduler
  /// stops before the job starts.
  func submitLong(_ job: @escaping @Sendable () -> Void, orElse drop: @escaping @Sendable () -> Void) {
    let isTaken = state.withLock { state in
      if !state.isStopping { state.longJobs.append(LongJob(run: job, drop: drop)) }
      return !state.isStopping
    }
    if isTaken { semaphore.signal() } else { drop() }
  }

  /// Runs pending short jobs. Called by long jobs, on the scheduler's thread.
  func runShortJobs() {
    while let job = state.withLock({ $0.jobs.isEmpty ? nil : $0.jobs.removeFirst() }) { job() }
  }

  /// Sleeps to leave disk bandwidth to others, unless the scheduler stops. Called by jobs.
  func pause(for duration: Duration) {
    if !isStopping { _ = stopSignal.wait(for: duration) }
  }

  /// Stops the thread after its current job and drops the pending jobs.
  func stop() {
    let dropped = state.withLock { state in
      state.isStopping = true
      state.jobs.removeAll()
      state.tick = nil
      defer { state.longJobs.removeAll() }
      return state.longJobs
    }
    for job in dropped { job.drop() }
    semaphore.signal()
    stopSignal.signal()
    let running = thread.withLock { thread in
      defer { thread = nil }
      return thread
    }
    running?.join()
  }

  /// True once the scheduler is stopping. Long jobs check this and return early.
  var isStopping: Bool { state.withLock { $0.isStopping } }

  private func run(_ name: String, _ interval: Duration, _ time: any TimeSource) {
    let periodic = PeriodicJob(name, every: interval, time: time)
    var due = time.monotonic.advanced(by: interval)
    while true {
      let (job, mustStop) = state.withLock { state in (Self.next(in: &state), state.isStopping) }
      if mustStop { return }
      if let job {
        job()
        continue
      }
      if time.isManual {
        semaphore.wait()
        continue
      }
      let now = time.monotonic
      if now >= due {
        periodic.runOnce { state.withLock { $0.tick }?() }
        due = time.monotonic.advanced(by: interval)
      } else {
        semaphore.wait(for: due.since(now))
      }
    }
  }

  private static func next(in state: inout State) -> (@Sendable () -> Void)? {
    if !state.jobs.isEmpty { return state.jobs.removeFirst() }
    return state.longJobs.isEmpty ? nil : state.longJobs.removeFirst().run
  }
}

/// The maintenance state of one partition. It also keeps maintenance out of the directory of a deleted topic.
final class PartitionMaintenance: Sendable {
  /// State that is kept between runs. It is not persistent.
  struct History {
    /// Segments that readers no longer see and whose files must still be deleted, oldest first.
    var deletions: [SegmentDeletion] = []
    /// A replacement of segments that failed halfway and must be finished first.
    var replacement: SegmentReplacement?
    /// Base offset of an incomplete `.cleaned` file that must be removed.
    var cleaned: Int64?
    /// The end of the last compaction pass: each key occurs once before it.
    var compactedEnd: Int64 = 0
    var deadline = CompactionDeadline()
    /// Number of times that the partition was reopened when this state was recorded.
    var reopenCount = 0
  }

  private struct State {
    var history = History()
    var isBusy = false
    var isRetired = false
    var isSuspended = false
  }

  private let state = LockedValue(State())
  private let idle = ThreadSemaphore()

  /// Runs maintenance with the state of the last run; nil if the partition is retired.
  func perform<Result, Failure: Error>(
    _ body: (inout History) throws(Failure) -> Result
  ) throws(Failure) -> Result? {
    let begun = state.withLock { state -> History? in
      precondition(!state.isBusy, "maintenance runs on one thread")
      if state.isRetired || state.isSuspended { return nil }
      state.isBusy = true
      return state.history
    }
    guard var history = begun else { return nil }
    defer {
      let mustSignal = state.withLock { state in
        state.isBusy = false
        state.history = history
        return state.isRetired || state.isSuspended
      }
      if mustSignal { idle.signal() }
    }
    return try body(&history)
  }

  /// Prevents further maintenance and waits until the current run has ended. Runs end early once the
  /// partition refuses appends.
  func retire() {
    let mustWait = state.withLock { state in
      state.isRetired = true
      return state.isBusy
    }
    if mustWait { idle.wait() }
  }

  /// Prevents maintenance until `resume`, and waits until the current run has ended.
  func suspend() {
    let mustWait = state.withLock { state in
      state.isSuspended = true
      return state.isBusy
    }
    if mustWait { idle.wait() }
  }

  func resume() { state.withLock { $0.isSuspended = false } }

  var isSuspended: Bool { state.withLock { $0.isSuspended } }
}
