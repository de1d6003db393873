/// A FIFO mutex that may be held across suspension points.
public final class AsyncMutex: Sendable {
  private struct State: ~Copyable {
    var isLocked = false
    var waiters: ContiguousArray<Waiter<Void>> = []
  }

  private let state = LockedValue(State())

  public init() {}

  public func lock() async {
    await suspend { (waiter: Waiter<Void>) in
      let isFree = state.withLock { state in
        if state.isLocked {
          state.waiters.append(waiter)
          return false
        }
        state.isLocked = true
        return true
      }
      if isFree { waiter.resume() }
    }
  }

  public func unlock() {
    let next = state.withLock { state -> Waiter<Void>? in
      if state.waiters.isEmpty {
        state.isLocked = false
        return nil
      }
      return state.waiters.removeFirst()
    }
    next?.resume()
  }
}

/// An `AsyncMutex` for each key. It takes memory only for keys that are in use.
public final class KeyedMutex<Key: Hashable & Sendable>: Sendable {
  private let entries = LockedValue<[Key: (mutex: AsyncMutex, users: Int)]>([:])

  public init() {}

  public func lock(_ key: Key) async {
    let mutex = entries.withLock { entries in
      let entry = entries[key] ?? (AsyncMutex(), 0)
      entries[key] = (entry.mutex, entry.users + 1)
      return entry.mutex
    }
    await mutex.lock()
  }

  public func unlock(_ key: Key) {
    let mutex = entries.withLock { entries in
      guard let entry = entries[key] else { preconditionFailure("the key is locked") }
      entries[key] = entry.users == 1 ? nil : (entry.mutex, entry.users - 1)
      return entry.mutex
    }
    mutex.unlock()
  }

  public func withLock<Output, Failure: Error>(
    _ key: Key, _ body: () async throws(Failure) -> Output
  ) async throws(Failure) -> Output {
    await lock(key)
    defer { unlock(key) }
    return try await body()
  }

  var count: Int { entries.withLock { $0.count } }
}

/// A counting FIFO semaphore for tasks of any executor.
public final class AsyncSemaphore: Sendable {
  private struct State {
    var permits: Int
    var nextSerial: UInt64 = 0
    /// A linear search suffices: only a few tasks wait.
    var waiters: [(serial: UInt64, count: Int, waiter: Waiter<Bool>)] = []

    /// Takes permits unless another task waits for some.
    mutating func take(_ count: Int) -> Bool {
      guard waiters.isEmpty, permits >= count else { return false }
      permits -= count
      return true
    }

    /// Hands free permits to the longest waiting tasks.
    mutating func serveWaiters() -> [Waiter<Bool>] {
      var served: [Waiter<Bool>] = []
      while let first = waiters.first, permits >= first.count {
        permits -= first.count
        served.append(waiters.removeFirst().waiter)
      }
      return served
    }
  }

  private let state: LockedValue<State>

  public init(permits: Int) { state = LockedValue(State(permits: permits)) }

  /// The number of waiting tasks.
  var waiting: Int { state.withLock { $0.waiters.count } }

  /// Takes a permit if that needs no waiting.
  func tryAcquire() -> Bool { state.withLock { $0.take(1) } }

  /// Takes permits, and waits while too few are free. Each permit must be released.
  public func acquire(_ count: Int = 1) async throws(CancellationError) {
    let serial: UInt64? = state.withLock { state in
      if state.take(count) { return nil }
      state.nextSerial += 1
      return state.nextSerial
    }
    guard let serial else { return }
    let acquired = await withTaskCancellationHandler {
      await suspend { (waiter: Waiter<Bool>) in
        let result: Bool? = state.withLock { state in
          if Task.isCancelled { return false }
          if state.take(count) { return true }
          state.waiters.append((serial, count, waiter))
          return nil
        }
        if let result { waiter.resume(returning: result) }
      }
    } onCancel: {
      // Removed under the lock, so either this or `release` resumes it.
      let (waiter, served) = state.withLock { state in
        let waiter = state.waiters.firstIndex { $0.serial == serial }.map {
          state.waiters.remove(at: $0).waiter
        }
        return (waiter, state.serveWaiters())
      }
      waiter?.resume(returning: false)
      for waiter in served { waiter.resume(returning: true) }
    }
    if !acquired { throw CancellationError() }
  }

  /// Takes a permit; returns false if none becomes free in time, or if the task is cancelled.
  public func acquire(within timeout: Duration) async -> Bool {
    if tryAcquire() { return true }
    return await withTaskGroup(of: Bool.self) { group in
      group.addTask { (try? await self.acquire()) != nil }
      group.addTask {
        try? await SystemTime().sleep(for: timeout)
        return false
      }
      // The permit may still arrive after the timer, so both results count.
      var isAcquired = false
      for await result in group {
        isAcquired = isAcquired || result
        group.cancelAll()
      }
      return isAcquired
    }
  }

  /// Returns permits.
  public func release(_ count: Int = 1) {
    let served = state.withLock { state in
      state.permits += count
      return state.serveWaiters()
    }
    for waiter in served { waiter.resume(returning: true) }
  }
}

/// A condition on which one task at a time waits, on its event loop, until another task calls `wake`, a
/// deadline passes, or it is cancelled.
///
/// A wake-up without a waiter is lost: check the awaited state and then wait, with no suspension point
/// between.
///
/// `@unchecked Sendable`: used on its loop only; each call checks that.
public final class AsyncCondition: @unchecked Sendable {
  public enum Outcome: Hashable, Sendable {
    /// `wake` was called.
    case woken
    case timedOut
    case cancelled
  }

  private let loop: EventLoop
  /// The serial of the current wait; 0 for none.
  private var serial: UInt64 = 0

  public init(_ loop: EventLoop) { self.loop = loop }

  public var isAwaited: Bool { serial != 0 }

  public func wait(until deadline: MonotonicInstant) async -> Outcome {
    precondition(loop.isCurrent, "a condition is awaited on its loop")
    precondition(serial == 0, "one task at a time waits on a condition")
    if loop.core.pointee.isStopping || Task.isCancelled { return .cancelled }
    if deadline <= loop.now { return .timedOut }
    loop.core.pointee.nextSerial &+= 1
    serial = loop.core.pointee.nextSerial
    let outcome = await loop.sleepUntil(serial, until: deadline)
    serial = 0
    switch outcome {
    case .ready: return .woken
    case .timedOut: return .timedOut
    case .cancelled, .draining: return .cancelled
    }
  }

  /// Wakes the waiting task, if any.
  public func wake() {
    precondition(loop.isCurrent, "a condition is signalled on its loop")
    if serial != 0 { loop.finishSleep(serial, .ready) }
  }
}

/// An asynchronous rendezvous channel from one sending task to one receiving task. `send` waits until its
/// value is received, so at most two values are in memory however slow the receiver is.
public final class AsyncChannel<Value: Sendable>: Sendable {
  private struct State: ~Copyable {
    var value: Value?
    /// The sender, until its value is received.
    var sender: Waiter<Bool>?
    /// The receiver, while no value is available.
    var receiver: Waiter<Value?>?
    var isClosed = false
  }

  private let state = LockedValue(State())

  public init() {}

  /// Sends a value and waits until it is received.
  ///
  /// - Returns: false when the channel is closed.
  public func send(_ value: Value) async -> Bool {
    await suspend { (waiter: Waiter<Bool>) in
      let (receiver, result) = state.withLock { state -> (Waiter<Value?>?, Bool?) in
        precondition(state.sender == nil, "a channel has one sender")
        if state.isClosed { return (nil, false) }
        if let receiver = state.receiver.take() { return (receiver, true) }
        state.value = value
        state.sender = waiter
        return (nil, nil)
      }
      receiver?.resume(returning: value)
      if let result { waiter.resume(returning: result) }
    }
  }

  /// Receives the next value; nil when the channel is closed.
  public func receive() async -> Value? {
    await suspend { (waiter: Waiter<Value?>) in
      let (sender, value, isWaiting) = state.withLock { state -> (Waiter<Bool>?, Value?, Bool) in
        precondition(state.receiver == nil, "a channel has one receiver")
        if let value = state.value.take() { return (state.sender.take(), value, false) }
        if state.isClosed { return (nil, nil, false) }
        state.receiver = waiter
        return (nil, nil, true)
      }
      sender?.resume(returning: true)
      if !isWaiting { waiter.resume(returning: value) }
    }
  }

  /// Closes the channel, from either side. A value that was sent and not received is dropped.
  public func end() {
    let (sender, receiver) = state.withLock { state -> (Waiter<Bool>?, Waiter<Value?>?) in
      state.isClosed = true
      state.value = nil
      return (state.sender.take(), state.receiver.take())
    }
    sender?.resume(returning: false)
    receiver?.resume(returning: nil)
  }
}

extension Result {
  /// Captures the result of an async operation, for child tasks that return a failure instead of throwing it.
  ///
  /// Bind this result to a constant before you put it into a tuple. Of a tuple of `index` and an awaited
  /// value, the compiler (6.3) loses what it stores first, when the task's closure is optimized and returns
  /// such a tuple from both a `do` and its `catch`: `index` is then uninitialized memory. scripts/lint refuses a
  /// tuple with an `await` in it.
  @inlinable
  public init(_ work: () async throws(Failure) -> Success) async {
    do throws(Failure) {
      self = .success(try await work())
    } catch {
      self = .failure(error)
    }
  }
}

/// Runs `body`, and then `cleanup` in any case. An error of `body` takes precedence over one of `cleanup`.
public func withCleanup<Value: Sendable>(
  _ body: () async throws -> Value, cleanup: () async throws -> Void
) async throws -> Value {
  let result = await Result<Value, any Error> { try await body() }
  let cleanupResult = await Result<Void, any Error> { try await cleanup() }
  let value = try result.get()
  try cleanupResult.get()
  return value
}
