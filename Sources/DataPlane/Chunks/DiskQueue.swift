public import Runtime

/// The threads of one disk, which run its blocking calls by a `DiskSchedule`, and the watchdog that keeps
/// their deadlines.
///
/// A blocked system call cannot be stopped. Unlike with a `BlockingPool`, the caller can stop waiting for the
/// system call, and the blocked thread stays behind without holding a lock. Threads are started when they are
/// needed, up to a limit for each lane.
final class DiskQueue: Sendable {
  enum Event {
    case stalled
    case responding
    /// See `DiskSchedule.needsProbe`.
    case longSync
  }

  /// The handle by which running work reports to the queue.
  struct Progress {
    fileprivate let queue: DiskQueue
    fileprivate let id: UInt64

    /// Restarts the deadline. Work that consists of many steps calls it after each step.
    func record() { queue.state.withLock { $0.schedule.recordProgress(of: id) } }

    /// False if the caller has given up.
    var isAwaited: Bool { queue.state.withLock { $0.schedule.isAwaited(id) } }
  }

  struct Work: Sendable {
    /// Blocks, and returns the function that resumes the caller with the result.
    let run: @Sendable (Progress) -> () -> Void
    let fail: @Sendable (ChunkError) -> Void
  }

  typealias Schedule = DiskSchedule<Work>

  private struct State {
    var schedule: Schedule
    var lastID: UInt64 = 0
    /// The idle threads of each lane. The thread that became idle last is woken first, since its caches are
    /// warm.
    var idle: [[ThreadSemaphore]] = Schedule.Lane.allCases.map { _ in [] }
    var threads = Schedule.Lane.allCases.map { _ in 0 }
    /// The time of the watchdog's last tick, or nil while the watchdog sleeps.
    var lastTick: MonotonicInstant?
    var isStopped = false
    var onEvent: @Sendable (Event) -> Void = { _ in }
  }

  private static let tickInterval = Duration.milliseconds(200)
  /// The throughput that the deadlines assume. A slower disk misses the deadlines for long chunks.
  private static let bytesPerSecondMinimum = 8 << 20

  private let disk: DiskNumber
  private let threadsMaximum: Int
  private let time: any TimeSource
  private let state: LockedValue<State>
  private let watchdog = ThreadSemaphore()

  /// - Parameter threads: the maximum number of threads for reads, and separately for changes.
  init(_ disk: DiskNumber, threads: Int, policy: DiskMonitoringPolicy, time: any TimeSource)
    throws(ChunkError)
  {
    self.disk = disk
    self.time = time
    threadsMaximum = threads
    state = LockedValue(State(schedule: Schedule(policy)))
    if time.isManual {
      time.onMove { [weak self] in self?.tick() }
    } else {
      try startThread("watch") { self.watch() }
    }
  }

  /// Sets the handler of events. It is called on the watchdog's thread, before callers learn of a stall, and must not block.
  func onEvent(_ handler: @escaping @Sendable (Event) -> Void) { state.withLock { $0.onEvent = handler } }

  var isBusy: Bool { state.withLock { $0.schedule.isBusy } }

  var isIdle: Bool { state.withLock { $0.schedule.isIdle } }

  /// Lets the threads end when their calls have returned. It does not wait for that, since they may never return.
  func stop() {
    let idle = state.withLock { state in
      state.isStopped = true
      defer { state.idle = state.idle.map { _ in [] } }
      return state.idle.flatMap(\.self)
    }
    for thread in idle + [watchdog] { thread.signal() }
  }

  // MARK: Calls

  /// Runs blocking work on a thread of the disk.
  ///
  /// - Parameters:
  ///   - bytes: the number of bytes that the work transfers.
  ///   - mustRun: true to run the work later even if the caller gives up before it has begun.
  func run<Output: Sendable>(
    _ lane: Schedule.Lane, _ patience: Patience = .untilStalled, bytes: Int = 0, mustRun: Bool = false,
    _ body: @escaping @Sendable (Progress) throws(ChunkError) -> Output
  ) async throws(ChunkError) -> Output {
    let result = await suspend { (caller: Waiter<Result<Output, ChunkError>>) in
      let work = Work(
        run: { progress in
          let result: Result<Output, ChunkError>
          do throws(ChunkError) { result = .success(try body(progress)) } catch { result = .failure(error) }
          return { caller.resume(returning: result) }
        }, fail: { caller.resume(returning: .failure($0)) })
      submit(work, to: lane, patience, bytes: bytes, mustRun: mustRun)
    }
    return try result.get()
  }

  /// Runs a change for which no task waits.
  ///
  /// - Parameter completion: called when the change has ended or was given up.
  func start(_ body: @escaping @Sendable () -> Void, completion: @escaping @Sendable () -> Void) {
    let work = Work(
      run: { _ in
        body()
        return completion
      }, fail: { _ in completion() })
    submit(work, to: .change, .untilStalled, bytes: 0, mustRun: false)
  }

  private func submit(_ work: Work, to lane: Schedule.Lane, _ patience: Patience, bytes: Int, mustRun: Bool) {
    var thread = ThreadSemaphore?.none
    var wakesWatchdog = false
    do throws(ChunkError) {
      let admission = try state.withLock { state throws(ChunkError) in
        if state.idle[lane.rawValue].isEmpty { try addThread(to: lane, &state) }
        state.lastID += 1
        var call = Schedule.Call(id: state.lastID, lane: lane, work: work, patience: patience)
        call.allowance = .seconds(bytes / Self.bytesPerSecondMinimum)
        call.mustRun = mustRun
        let admission = state.schedule.submit(call)
        if admission != .refused { thread = state.idle[lane.rawValue].popLast() }
        if state.lastTick == nil {
          state.lastTick = time.monotonic
          wakesWatchdog = true
        }
        return admission
      }
      thread?.signal()
      if wakesWatchdog { watchdog.signal() }
      if admission != .queued { throw .disk(.stalled(disk)) }
    } catch {
      work.fail(error)
    }
  }

  // MARK: Threads

  private func addThread(to lane: Schedule.Lane, _ state: inout State) throws(ChunkError) {
    let threads = state.threads[lane.rawValue]
    guard threads < (lane == .sync ? 1 : threadsMaximum) else { return }
    do {
      try startThread("\(lane)") { self.serve(lane) }
      state.threads[lane.rawValue] += 1
    } catch {
      // The failure matters only if the lane has no thread at all. Otherwise the call waits for an existing
      // thread.
      if threads == 0 { throw error }
    }
  }

  private func startThread(_ name: String, _ body: @escaping @Sendable () -> Void) throws(ChunkError) {
    do { _ = try SystemThread.start(name: "disk\(disk)-\(name)", body) } catch {
      throw .noThread(error)
    }
  }

  private func serve(_ lane: Schedule.Lane) {
    let wakeUp = ThreadSemaphore()
    var finished: (call: Schedule.Call, resume: () -> Void)?
    while true {
      // The thread is idle before its caller continues, so that the caller's next call does not start another one.
      let (isAwaited, next, isStopped) = state.withLock { state in
        let isAwaited = finished.map { state.schedule.finish($0.call.id) } ?? false
        let next = state.schedule.start(lane)
        if next == nil { state.idle[lane.rawValue].append(wakeUp) }
        return (isAwaited, next, state.isStopped)
      }
      if isAwaited { finished?.resume() }
      // The work is released outside the lock, since it may hold the last reference to the disk, whose
      // `deinit` takes the lock.
      withExtendedLifetime(finished) {}
      finished = nil
      if let next {
        let resume = next.work.run(Progress(queue: self, id: next.id))
        finished = (next, resume)
      } else if isStopped {
        return
      } else {
        wakeUp.wait()
      }
    }
  }

  // MARK: Deadlines

  private func watch() {
    while case let (isStopped, sleeps) = state.withLock({ ($0.isStopped, $0.lastTick == nil) }), !isStopped {
      if sleeps { watchdog.wait() } else { watchdog.wait(for: Self.tickInterval) }
      tick()
    }
  }

  private func tick() {
    var events: [Event] = []
    let (expired, onEvent) = state.withLock { state in
      let now = time.monotonic
      let wasStalled = state.schedule.isStalled
      // Time in which the watchdog did not run either, as in a paused process, says nothing about the disk.
      let expired = state.schedule.advance(by: min(now.since(state.lastTick ?? now), Self.tickInterval * 2))
      state.lastTick = state.schedule.isIdle ? nil : now
      if state.schedule.isStalled != wasStalled { events.append(wasStalled ? .responding : .stalled) }
      if state.schedule.needsProbe { events.append(.longSync) }
      return (expired, state.onEvent)
    }
    for event in events { onEvent(event) }
    for work in expired { work.fail(.disk(.stalled(disk))) }
  }
}

/// Runs blocking reads of a disk that no `ChunkStore` has yet, on a thread of their own. Returns nil if the disk stalls.
public func readUnlessStalled<Output: Sendable>(
  time: any TimeSource = SystemTime(), _ work: @escaping @Sendable () -> Output
) async throws(ChunkError) -> Output? {
  try await runUnlessStalled(.read, time: time, work)
}

/// Like `readUnlessStalled`, for work that writes and syncs. It has the deadline of a sync.
public func writeUnlessStalled<Output: Sendable>(
  time: any TimeSource = SystemTime(), _ work: @escaping @Sendable () -> Output
) async throws(ChunkError) -> Output? {
  try await runUnlessStalled(.sync, time: time, work)
}

private func runUnlessStalled<Output: Sendable>(
  _ lane: DiskQueue.Schedule.Lane, time: any TimeSource, _ work: @escaping @Sendable () -> Output
) async throws(ChunkError) -> Output? {
  let queue = try DiskQueue(DiskNumber(0), threads: 1, policy: DiskMonitoringPolicy(), time: time)
  defer { queue.stop() }
  do { return try await queue.run(lane) { _ in work() } } catch {
    if error.isStall { return nil }
    throw error
  }
}
