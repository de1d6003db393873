import Glibc

/// A value behind a readers-writer lock, for one that is too large to copy and is read by several threads at once. A waiting
/// writer goes before later readers, so that a stream of readers cannot hold it off.
///
/// `@unchecked Sendable`: `value` is only read while `lock` is held, and only changed while it is held exclusively.
public final class ReadWriteLockedValue<Value: Sendable>: @unchecked Sendable {
  private var value: Value
  private let lock = UnsafeMutablePointer<pthread_rwlock_t>.allocate(capacity: 1)

  public init(_ value: consuming Value) {
    self.value = value
    var attributes = pthread_rwlockattr_t()
    pthread_rwlockattr_init(&attributes)
    defer { pthread_rwlockattr_destroy(&attributes) }
    pthread_rwlockattr_setkind_np(&attributes, Int32(PTHREAD_RWLOCK_PREFER_WRITER_NONRECURSIVE_NP))
    lock.initialize(to: pthread_rwlock_t())
    let result = pthread_rwlock_init(lock, &attributes)
    precondition(result == 0, "pthread_rwlock_init failed with \(result)")
  }

  deinit {
    pthread_rwlock_destroy(lock)
    lock.deallocate()
  }

  /// Blocks while a writer has the lock or waits for it, so `body` must not take the lock again.
  public func read<Result>(_ body: (Value) -> Result) -> Result {
    pthread_rwlock_rdlock(lock)
    defer { pthread_rwlock_unlock(lock) }
    return body(value)
  }

  public func write<Result>(_ body: (inout Value) -> Result) -> Result {
    pthread_rwlock_wrlock(lock)
    defer { pthread_rwlock_unlock(lock) }
    return body(&value)
  }
}

/// Without children, which reflection would read without the lock.
extension ReadWriteLockedValue: CustomReflectable {
  public var customMirror: Mirror { Mirror(self, children: EmptyCollection()) }
}
