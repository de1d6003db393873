import CLinux
import Glibc
import Synchronization

/// A named POSIX thread, for work that must not run on Swift's cooperative pool. Dropping it does not stop
/// the thread.
public final class SystemThread: Sendable {
  private let identifier: pthread_t
  private let isJoined = Atomic(false)

  /// - Parameters:
  ///   - name: shown by debuggers and `top -H`; Linux keeps the first 15 bytes.
  ///   - lowPriority: schedules the thread after all others, for the processor and for the disk.
  public static func start(
    name: String, lowPriority: Bool = false, _ body: @escaping @Sendable () -> Void
  ) throws(ThreadError) -> SystemThread {
    var identifier = pthread_t()
    let work = Unmanaged.passRetained(Work(name: name, lowPriority: lowPriority, body: body))
    // Only `ProcessSignals` handles signals, so threads start with all of them blocked.
    var all = sigset_t()
    var before = sigset_t()
    sigfillset(&all)
    // Synchronous faults stay unblocked: otherwise the kernel kills the process at once, without running the
    // crash handler.
    for fault in [SIGSEGV, SIGBUS, SIGILL, SIGFPE, SIGABRT, SIGTRAP, SIGSYS] { sigdelset(&all, fault) }
    pthread_sigmask(SIG_SETMASK, &all, &before)
    let result = pthread_create(
      &identifier, nil,
      { argument in
        guard let argument else { return nil }
        let work = Unmanaged<Work>.fromOpaque(argument).takeRetainedValue()
        _ = clinux_set_thread_name(String(decoding: work.name.utf8.prefix(15), as: UTF8.self))
        if work.lowPriority { clinux_lower_priority() }
        work.body()
        return nil
      }, work.toOpaque())
    pthread_sigmask(SIG_SETMASK, &before, nil)
    guard result == 0 else {
      work.release()
      throw .cannotStart(name: name, errno: result)
    }
    return SystemThread(identifier)
  }

  private init(_ identifier: pthread_t) { self.identifier = identifier }

  deinit {
    // Without a join, the system frees the stack when the thread ends.
    if !isJoined.load(ordering: .acquiring) { pthread_detach(identifier) }
  }

  public static func yield() { sched_yield() }

  /// Waits for the thread's end. Call it once, and not from the thread itself.
  public func join() {
    precondition(!isJoined.exchange(true, ordering: .acquiringAndReleasing), "a thread is joined once")
    let result = pthread_join(identifier, nil)
    precondition(result == 0, "pthread_join failed with \(result)")
  }

  private final class Work {
    let name: String
    let lowPriority: Bool
    let body: @Sendable () -> Void
    init(name: String, lowPriority: Bool, body: @escaping @Sendable () -> Void) {
      self.name = name
      self.lowPriority = lowPriority
      self.body = body
    }
  }
}

/// An error of starting a thread.
public enum ThreadError: Error, Hashable, Sendable {
  /// The system refused: too many threads or too little memory.
  case cannotStart(name: String, errno: Int32)
}

extension ThreadError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .cannotStart(let name, let number):
      "starting thread \(name) failed (error \(number)): too many threads or out of memory"
    }
  }
}

/// A value protected by a mutex, for critical sections of some nanoseconds. Do no I/O under the lock.
///
/// `@unchecked Sendable`: every access to `value` happens between lock and unlock of `mutex`. Unlike
/// `Synchronization.Mutex` it may hold raw pointers and other non-Sendable state without annotations.
public final class LockedValue<Value: ~Copyable>: @unchecked Sendable {
  private var value: Value
  private let mutex = UnsafeMutablePointer<pthread_mutex_t>.allocate(capacity: 1)

  public init(_ value: consuming Value) {
    self.value = value
    mutex.initialize(to: pthread_mutex_t())
    let result = pthread_mutex_init(mutex, nil)
    precondition(result == 0, "pthread_mutex_init failed with \(result)")
  }

  deinit {
    pthread_mutex_destroy(mutex)
    mutex.deallocate()
  }

  @inline(__always)
  public func withLock<Result: ~Copyable, Failure: Error>(
    _ body: (inout Value) throws(Failure) -> Result
  ) throws(Failure) -> Result {
    pthread_mutex_lock(mutex)
    defer { pthread_mutex_unlock(mutex) }
    return try body(&value)
  }
}

/// Without children: reflection reads them without the lock, and it crashes at values that cannot be copied. A failed
/// `#expect` reflects every object that it mentions.
extension LockedValue: CustomReflectable where Value: ~Copyable {
  public var customMirror: Mirror { Mirror(self, children: EmptyCollection()) }
}

/// A wrapper that makes a value Sendable which only one thread at a time uses.
///
/// `@unchecked Sendable`: the code that creates one guarantees it, and a comment there says how.
public final class ThreadConfined<Value>: @unchecked Sendable {
  public let value: Value

  public init(_ value: Value) { self.value = value }
}

/// A counting semaphore for threads. A task must not wait on it, since that would block its executor.
///
/// `@unchecked Sendable`: the C library makes every operation on a `sem_t` safe between threads, and the
/// pointer never changes.
public final class ThreadSemaphore: @unchecked Sendable {
  private let semaphore = UnsafeMutablePointer<sem_t>.allocate(capacity: 1)

  public init() {
    semaphore.initialize(to: sem_t())
    let result = sem_init(semaphore, 0, 0)
    precondition(result == 0, "sem_init failed")
  }

  deinit {
    sem_destroy(semaphore)
    semaphore.deallocate()
  }

  public func signal() {
    let result = sem_post(semaphore)
    precondition(result == 0, "sem_post failed: the count overflowed")
  }

  public func wait() {
    while sem_wait(semaphore) != 0 {
      precondition(errno == EINTR, "sem_wait failed")
    }
  }

  /// Decrements the count, and waits up to `timeout` while it is zero.
  ///
  /// - Returns: false on timeout.
  @discardableResult
  public func wait(for timeout: Duration) -> Bool {
    var now = timespec()
    clock_gettime(CLOCK_MONOTONIC, &now)
    let (seconds, nanoseconds) = (min(timeout.wholeNanoseconds, .max / 2) + UInt64(now.tv_nsec))
      .quotientAndRemainder(dividingBy: 1_000_000_000)
    let deadline = Int64(now.tv_sec) + Int64(min(seconds, UInt64(Int32.max)))
    while clinux_semaphore_wait_until(semaphore, deadline, Int64(nanoseconds)) != 0 {
      if clinux_errno() == ETIMEDOUT { return false }
      precondition(clinux_errno() == EINTR, "sem_clockwait failed")
    }
    return true
  }
}
