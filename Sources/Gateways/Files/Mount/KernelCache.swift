import CFuse
import Core
import FileInterface
import Glibc
import Namespace
import Observability
import Runtime
import Synchronization

/// Makes cached names, attributes and content invalid in the kernel when other clients change them.
///
/// The kernel takes locks for that, which it may hold for a request that waits for a reply. So a thread of its own does it,
/// never an event loop.
final class KernelCache: Sendable {
  /// For how long the kernel may use the reply to a lookup, in seconds.
  struct Timeouts {
    var attributes = 0.0
    var entry = 0.0
    /// For a name that does not exist.
    var absent = 0.0
    /// The result of `begin` for the operation.
    var start: UInt64 = 0
  }

  private struct State {
    var changes: [FileSystemChange] = []
    var session: ThreadConfined<OpaquePointer>?
    var isStarted = false
    var isStopping = false
  }

  /// Inodes without ACLs, each with the end of the time for which the kernel may use its attributes. When the newer half is
  /// full, the older one is dropped.
  private struct InodesWithoutACL {
    static let halfMaximum = 32_768

    var newer: [InodeNumber: MonotonicInstant] = [:]
    var older: [InodeNumber: MonotonicInstant] = [:]

    mutating func set(_ end: MonotonicInstant?, of inode: InodeNumber) {
      if newer.count == Self.halfMaximum {
        swap(&newer, &older)
        newer.removeAll(keepingCapacity: true)
      }
      newer[inode] = end
      if end == nil { older[inode] = nil }
    }
  }

  /// Waiting changes; beyond that everything is made invalid.
  private static let changesMaximum = 65_536
  private static let stopTimeout = Duration.seconds(1)
  /// FUSE_NOTIFY_INC_EPOCH makes all names invalid, since Linux 6.16.
  private static let incrementEpoch: Int32 = 8

  private let unwatched: Timeouts
  private let watched: Timeouts
  /// The number of changes by others, and of times that `isWatched` changed.
  private let serial = Atomic<UInt64>(0)
  private let isWatching = Atomic(false)
  private let state = LockedValue(State())
  private let withoutACL = LockedValue(InodesWithoutACL())
  private let isWork = ThreadSemaphore()
  private let hasStopped = ThreadSemaphore()

  init(_ options: MountOptions) {
    func seconds(_ duration: Duration) -> Double { Double(duration.wholeNanoseconds) / 1e9 }
    guard options.usesCache else {
      unwatched = Timeouts()
      watched = Timeouts()
      return
    }
    unwatched = Timeouts(attributes: seconds(options.attributeTimeout), entry: seconds(options.entryTimeout))
    let long = seconds(options.watchedTimeout)
    watched = Timeouts(
      attributes: max(long, unwatched.attributes), entry: max(long, unwatched.entry), absent: long)
  }

  // MARK: Timeouts

  /// True while the service reports all changes of other clients.
  var isWatched: Bool { isWatching.load(ordering: .acquiring) }

  /// Begins an operation whose result the kernel will cache.
  func begin() -> UInt64 { serial.load(ordering: .acquiring) }

  /// The timeouts for a result of an operation that began at `start`. If something has changed since, the result may be old,
  /// and the kernel was told before it had it.
  func timeouts(since start: UInt64) -> Timeouts {
    var timeouts = isWatched && serial.load(ordering: .acquiring) == start ? watched : unwatched
    timeouts.start = start
    return timeouts
  }

  /// Notes attributes that the kernel is about to get, and returns for how many seconds it may use them.
  func deliver(_ attributes: FileAttributes, _ timeouts: Timeouts) -> Double {
    let hasACL = attributes.accessACL != nil || attributes.defaultACL != nil
    let end = SystemTime().monotonic.advanced(by: .milliseconds(Int64(timeouts.attributes * 1000)))
    withoutACL.withLock { inodes in
      let isCurrent = serial.load(ordering: .acquiring) == timeouts.start
      inodes.set(isCurrent && !hasACL ? end : nil, of: attributes.inode)
    }
    // A write clears the set-user-id bit, and the kernel would not notice.
    return attributes.kind == .file && attributes.hasPrivileges ? 0 : timeouts.attributes
  }

  // MARK: ACLs

  /// True if attributes that are still valid have shown no ACL. The kernel asks for the ACL of a file that the user does not own
  /// each time that it has read the attributes, and such a request should not reach the service.
  func hasNoACL(_ inode: InodeNumber) -> Bool {
    guard let end = withoutACL.withLock({ $0.newer[inode] ?? $0.older[inode] }) else { return false }
    return SystemTime().monotonic < end
  }

  /// Called after this mount has set an ACL, of which the service notifies only the others.
  func forgetACLs(of inode: InodeNumber) {
    serial.wrappingAdd(1, ordering: .acquiringAndReleasing)
    withoutACL.withLock { $0.set(nil, of: inode) }
  }

  // MARK: Changes

  /// Receives changes from the service until the task is cancelled.
  func watch(_ operations: any FileOperations, logger: Logger) async {
    while !Task.isCancelled {
      do {
        try await operations.watch { change in
          // The first one says that the service has begun to watch.
          if change == .all { self.isWatching.store(true, ordering: .releasing) }
          self.add(change)
        }
      } catch {
        logger.debug("changes of other clients are not reported", ["error": .error(error)])
      }
      if isWatching.exchange(false, ordering: .acquiringAndReleasing) { add(.all) }
      do {
        try await SystemTime().sleep(for: .seconds(1))
      } catch {
        return
      }
    }
  }

  func add(_ change: FileSystemChange) {
    serial.wrappingAdd(1, ordering: .acquiringAndReleasing)
    withoutACL.withLock { inodes in
      if case .inode(let inode) = change { inodes.set(nil, of: inode) }
      if change == .all { inodes = InodesWithoutACL() }
    }
    state.withLock { state in
      if change == .all || state.changes.count == Self.changesMaximum {
        state.changes = [.all]
      } else {
        state.changes.append(change)
      }
    }
    isWork.signal()
  }

  /// Makes the kernel ask again for the attributes of a file. That takes no lock for which a request might wait.
  func forgetAttributes(of inode: InodeNumber) {
    state.withLock { state in
      guard let session = state.session, !state.isStopping else { return }
      fuse_lowlevel_notify_inval_inode(session.value, inode.rawValue, -1, 0)
    }
  }

  /// Starts the thread, if the kernel can make everything invalid at once.
  ///
  /// - Returns: false if it cannot. Then only short timeouts are safe.
  func start(_ session: OpaquePointer, _ openFiles: KernelFileTable) throws(ThreadError) -> Bool {
    let thread = ThreadConfined(session)
    state.withLock { $0.session = thread }
    // Without it, missed changes would stay unnoticed for long.
    guard invalidateNames(session) else { return false }
    state.withLock { $0.isStarted = true }
    _ = try SystemThread.start(name: "mount-cache") { [self] in
      while true {
        isWork.wait()
        let (changes, isStopping) = state.withLock { state in
          defer { state.changes = [] }
          return (state.changes, state.isStopping)
        }
        if isStopping { break }
        for change in changes { apply(change, thread.value, openFiles) }
      }
      hasStopped.signal()
    }
    return true
  }

  /// Returns false if the kernel still holds the thread, which then uses the session.
  func stop() -> Bool {
    let isStarted = state.withLock { state in
      state.isStopping = true
      return state.isStarted
    }
    if !isStarted { return true }
    isWork.signal()
    return hasStopped.wait(for: Self.stopTimeout)
  }

  private func apply(_ change: FileSystemChange, _ session: OpaquePointer, _ openFiles: KernelFileTable) {
    switch change {
    // The kernel reports ENOENT for what it does not have.
    case .inode(let inode): fuse_lowlevel_notify_inval_inode(session, inode.rawValue, 0, 0)
    case .name(var name, let directory):
      let count = name.count
      name.append(0)
      name.withReadableBytes { name in
        // Without removing the name: a directory may be the working directory of a program, or have a mount in it.
        _ = cfuse_expire_entry(
          session, directory.rawValue, name.baseAddress?.assumingMemoryBound(to: CChar.self), count)
      }
    case .all:
      _ = invalidateNames(session)
      for inode in openFiles.inodes { fuse_lowlevel_notify_inval_inode(session, inode.rawValue, 0, 0) }
    }
  }

  /// Has the kernel look up each name again before it uses it. Libfuse 3.14 has no function for this.
  private func invalidateNames(_ session: OpaquePointer) -> Bool {
    let size = MemoryLayout<fuse_out_header>.size
    var message = fuse_out_header(len: UInt32(size), error: Self.incrementEpoch, unique: 0)
    return write(fuse_session_fd(session), &message, size) == size
  }
}
