import Core
import Runtime

/// The work that waits for a command processor: queued commands, and events of other writers. Any thread may
/// add work, which wakes the processor.
final class CommandInbox: Sendable {
  enum Admission {
    case queued
    case refused(EngineError)
    /// The queue is full, altogether or for the command's key.
    case full(ofKey: Bool, maximum: Int)
  }

  private struct State: ~Copyable {
    var queue: CommandQueue<PendingCommand>
    /// Resumes the processor when it waits for work.
    var idle: Waiter<Void>?
    /// The queued commands that may be decided early, and have not been yet.
    var earlyCommands: ArraySlice<PendingCommand> = []
    /// Resumes the task that waits for `earlyCommands`.
    var earlyIdle: Waiter<Void>?
    /// The running delay before a retry.
    var pause: Task<Void, Never>?
    var refusal: EngineError?
    /// The offset after the last event known to be appended by other processes.
    var remoteEnd: Int64 = 0
    /// True if the processor is to catch up with the whole log.
    var mustCatchUp = false
    var isClosing = false

    func hasWork(tablesEnd: Int64) -> Bool { !queue.isEmpty || remoteEnd > tablesEnd || mustCatchUp }
  }

  /// Commands per transaction.
  private static let commandsPerBatch = 1024

  private let state: LockedValue<State>

  init(_ limits: CommandQueue<PendingCommand>.Limits) {
    state = LockedValue(State(queue: CommandQueue(limits)))
  }

  // MARK: Commands

  /// - Parameter isEarly: true if the command may be decided while the previous batch is appended.
  func add(_ command: PendingCommand, isEarly: Bool) -> Admission {
    let (admission, idle) = state.withLock { state -> (Admission, Waiter<Void>?) in
      if let error = state.refusal { return (.refused(error), nil) }
      if case .full(let ofKey, let maximum) = state.queue.add(command, key: command.key) {
        return (.full(ofKey: ofKey, maximum: maximum), nil)
      }
      if isEarly { state.earlyCommands.append(command) }
      return (.queued, state.idle.take() ?? (isEarly ? state.earlyIdle.take() : nil))
    }
    idle?.resume()
    return admission
  }

  /// Waits for work, and dequeues one batch. Returns an empty batch if there are only events to apply, and nil
  /// once the inbox is closed and the queue empty.
  func nextBatch(tablesEnd: Int64) async -> [PendingCommand]? {
    await suspend { (waiter: Waiter<Void>) in
      let mustWait = state.withLock { state in
        if state.isClosing || state.hasWork(tablesEnd: tablesEnd) { return false }
        state.idle = waiter
        return true
      }
      if !mustWait { waiter.resume() }
    }
    return state.withLock { state in
      state.earlyCommands = []
      return state.isClosing && state.queue.isEmpty ? nil : state.queue.take(Self.commandsPerBatch)
    }
  }

  /// Returns a command that may be decided early, and leaves it in the queue. If no such command is queued,
  /// waits for a new command or for `interruptEarlyDecisions`, and then returns nil.
  func nextEarlyCommand() async -> PendingCommand? {
    if let command = state.withLock({ $0.earlyCommands.popFirst() }) { return command }
    await suspend { (waiter: Waiter<Void>) in
      let mustWait = state.withLock { state in
        if state.earlyCommands.isEmpty { state.earlyIdle = waiter }
        return state.earlyCommands.isEmpty
      }
      if !mustWait { waiter.resume() }
    }
    return nil
  }

  func interruptEarlyDecisions() { state.withLock { $0.earlyIdle.take() }?.resume() }

  // MARK: Events

  /// Records the end of the partition, and wakes the processor unless the tables have reached that end.
  func recordRemoteEnd(_ end: Int64, tablesEnd: Int64) {
    state.withLock { state in
      state.remoteEnd = max(state.remoteEnd, end)
      return end > tablesEnd ? state.idle.take() : nil
    }?.resume()
  }

  /// Makes the processor catch up with the whole log: when a flush of its journal is due, or after a failure
  /// to track the events of other writers.
  func requestCatchUp() {
    state.withLock { state in
      state.mustCatchUp = true
      return state.idle.take()
    }?.resume()
  }

  /// Returns the offset that the tables have to reach; nil, once for each request, for the end of the log.
  func takeCatchUpEnd() -> Int64? {
    state.withLock { exchange(&$0.mustCatchUp, with: false) ? nil : $0.remoteEnd }
  }

  // MARK: Refusing commands

  /// The error with which commands are rejected; nil while they are accepted.
  var refusal: EngineError? { state.withLock { $0.refusal } }

  var isClosing: Bool { state.withLock { $0.isClosing } }

  func acceptCommands() { state.withLock { if !$0.isClosing { $0.refusal = nil } } }

  /// Rejects new commands until `acceptCommands`.
  func halt(_ error: EngineError) { state.withLock { if !$0.isClosing { $0.refusal = error } } }

  /// Rejects new commands, and removes and returns the queued commands.
  func drain(refusingWith error: EngineError) -> [PendingCommand] {
    state.withLock { state in
      state.refusal = error
      state.earlyCommands = []
      return state.queue.drain()
    }
  }

  /// Sleeps, or returns early if the inbox is closed.
  func pause(for delay: Duration, on loop: EventLoop, time: any TimeSource) async {
    let pause = loop.spawn {
      do throws(CancellationError) {
        try await time.sleep(for: delay)
      } catch {
        // The inbox was closed.
        return
      }
    }
    let isClosing = state.withLock { state in
      state.pause = pause
      return state.isClosing
    }
    if isClosing { pause.cancel() }
    await pause.value
  }

  /// Rejects new commands for good. Queued commands stay in the queue.
  func close() {
    let (idle, pause) = state.withLock { state -> (Waiter<Void>?, Task<Void, Never>?) in
      state.isClosing = true
      state.refusal = .closed
      return (state.idle.take(), state.pause)
    }
    pause?.cancel()
    idle?.resume()
  }
}
