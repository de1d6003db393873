public import Runtime

/// A clock for tests and the simulator that moves only by `advance` and `setWall`.
public final class ManualTime: TimeSource {
  private struct State {
    var monotonic: UInt64
    var wall: Int64
    var observers: [@Sendable () -> Void] = []
    var sleepers: [UInt64: (deadline: MonotonicInstant, waiter: Waiter<Bool>)] = [:]
    var nextSerial: UInt64 = 0
  }

  private let state: LockedValue<State>

  /// A clock with the given wall time; its monotonic time starts at one second.
  public init(wall: Timestamp = Timestamp(nanoseconds: 1_700_000_000_000_000_000)) {
    state = LockedValue(State(monotonic: 1_000_000_000, wall: wall.nanoseconds))
  }

  public var monotonic: MonotonicInstant { state.withLock { MonotonicInstant(nanoseconds: $0.monotonic) } }

  public var wall: Timestamp { state.withLock { Timestamp(nanoseconds: $0.wall) } }

  public var isManual: Bool { true }

  /// The number of tasks in `sleep`.
  public var sleeperCount: Int { state.withLock { $0.sleepers.count } }

  public func onMove(_ body: @escaping @Sendable () -> Void) {
    state.withLock { $0.observers.append(body) }
  }

  /// Advances both clocks and wakes the tasks whose deadlines have passed, earliest first.
  public func advance(by duration: Duration) {
    let (due, observers) = state.withLock { state in
      state.monotonic += duration.wholeNanoseconds
      state.wall += Int64(clamping: duration.wholeNanoseconds)
      let due = state.sleepers.filter { $0.value.deadline.nanoseconds <= state.monotonic }
      for serial in due.keys { state.sleepers[serial] = nil }
      return (due, state.observers)
    }
    for (_, sleeper) in due.sorted(by: { ($0.value.deadline, $0.key) < ($1.value.deadline, $1.key) }) {
      sleeper.waiter.resume(returning: true)
    }
    for observer in observers { observer() }
  }

  /// Sets the wall clock alone, even backwards, as an operator or NTP might.
  public func setWall(_ moment: Timestamp) {
    state.withLock { $0.wall = moment.nanoseconds }
  }

  public func sleep(until deadline: MonotonicInstant) async throws(CancellationError) {
    let serial = state.withLock { state in
      state.nextSerial += 1
      return state.nextSerial
    }
    let hasPassed = await withTaskCancellationHandler {
      await suspend { (waiter: Waiter<Bool>) in
        let result: Bool? = state.withLock { state in
          if Task.isCancelled { return false }
          if deadline.nanoseconds <= state.monotonic { return true }
          state.sleepers[serial] = (deadline, waiter)
          return nil
        }
        if let result { waiter.resume(returning: result) }
      }
    } onCancel: {
      // Removed under the lock: either this or `advance` resumes it. `isCancelled` shows a cancellation that
      // comes before the sleeper is added.
      let sleeper = state.withLock { $0.sleepers.removeValue(forKey: serial) }
      sleeper?.waiter.resume(returning: false)
    }
    if !hasPassed { throw CancellationError() }
  }
}
