import CFuse
import Core
public import FileInterface
import Glibc
import Namespace
public import Observability
public import Runtime

/// A file system mounted in a directory with FUSE.
///
/// Each event loop has a descriptor of /dev/fuse of its own, reads requests from it and replies to them. It ends by
/// `unmount`, by umount(8), or when the loops stop. Unmount it before the loops stop, since otherwise the directory remains
/// unusable until it is unmounted or mounted again.
///
/// `@unchecked Sendable`: `session` and `channels` are constant once the initializer has returned or a request has come,
/// and libfuse locks what its callers share.
public final class Mount: @unchecked Sendable {
  public let directory: String
  let operations: any FileOperations
  let options: MountOptions
  let logger: Logger
  /// Names this mount as the owner of locks.
  let client: UUID
  let openFiles = KernelFileTable()
  let cache: KernelCache
  let locks: MountLocks
  private(set) var session: OpaquePointer!
  private(set) var channels: [MountChannel] = []

  /// Between two attempts to unmount while files are in use.
  private static let busyInterval = Duration.milliseconds(50)
  private let point: MountPoint
  let group: EventLoopGroup
  private let state = LockedValue(State())

  private struct State {
    var device: String?
    var isInitialized = false
    var initializationWaiter: Waiter<Void>?
    var openChannels: [MountChannel] = []
    var isDetached = false
    var isUnmounting = false
    var watching: Task<Void, Never>?
    var hasEnded = false
    var endWaiters: [Waiter<Void>] = []
  }

  /// Mounts `operations` in a directory, and returns when the kernel uses them. A mount that a crashed process left there is
  /// removed.
  public init(
    at directory: String, of operations: any FileOperations, options: MountOptions = MountOptions(),
    on group: EventLoopGroup, logger: Logger
  ) async throws(MountError) {
    self.directory = directory
    point = MountPoint(directory: directory, logger: logger)
    self.options = options
    self.group = group
    self.logger = logger
    client = UUID.random()
    locks = MountLocks(waitsMaximum: options.lockWaitsMaximum)
    cache = KernelCache(options)
    if options.usesCache, let node = operations as? any DirectoryLeasing {
      self.operations = LeasingFileSystem(
        node, writesBehind: options.writesBehind, cache: cache, on: group.next(), logger: logger)
    } else {
      self.operations = operations
    }
    try await runBlocking { () throws(MountError) in try self.attach() }
    state.withLock { $0.openChannels = channels }
    for channel in channels { channel.start() }
    await suspend { (waiter: Waiter<Void>) in
      let isReady = state.withLock { state in
        if !state.isInitialized && !state.hasEnded { state.initializationWaiter = waiter }
        return state.isInitialized || state.hasEnded
      }
      if isReady { waiter.resume() }
    }
    if state.withLock({ $0.hasEnded }) {
      throw .refused(directory: directory, reason: "the kernel and libfuse found no common protocol")
    }
    do {
      try await startWatching()
    } catch {
      await unmount()
      throw error
    }
    logger.info("file system mounted", ["directory": .string(directory), "source": .string(options.source)])
  }

  /// Has the kernel cache for longer, while the service reports changes.
  private func startWatching() async throws(MountError) {
    let canWatch = try await runBlocking { () throws(MountError) in
      let device = self.point.device
      self.state.withLock { $0.device = device }
      self.point.setReadAhead(bytes: self.options.readAheadBytes)
      return try self.startCacheThread()
    }
    guard canWatch else { return }
    let watching = group.loops[0].spawn { [cache, operations, logger] in
      await cache.watch(operations, logger: logger)
    }
    let hasEnded = state.withLock { state in
      state.watching = watching
      return state.hasEnded
    }
    if hasEnded { watching.cancel() }
  }

  /// Returns when the file system is no longer mounted and all requests have ended.
  public var ended: Void {
    get async {
      await suspend { (waiter: Waiter<Void>) in
        let hasEnded = state.withLock { state in
          if !state.hasEnded { state.endWaiters.append(waiter) }
          return state.hasEnded
        }
        if hasEnded { waiter.resume() }
      }
    }
  }

  /// Removes the mount from its directory. If programs use its files, they get `busyTimeout` to finish.
  public func unmount() async {
    let isFirst = state.withLock { state in
      defer { state.isUnmounting = true }
      return !state.isUnmounting && !state.hasEnded
    }
    if isFirst {
      let deadline = SystemTime().monotonic.advanced(by: options.busyTimeout)
      do {
        // The loops go on to serve: the kernel may have bytes to write.
        while try await !runBlocking({ () throws(MountError) in
          // After `umount -l` the directory may have another mount.
          if let own = self.state.withLock({ $0.device }), let device = self.point.device, device != own {
            return true
          }
          let isForced = SystemTime().monotonic >= deadline
          return try self.point.unmount(isForced: isForced) || isForced
        }) {
          try await SystemTime().sleep(for: Self.busyInterval)
        }
      } catch {
        logger.error("unmounting failed", ["directory": .string(directory), "error": .error(error)])
        return
      }
      // The kernel keeps the connection while another mount namespace has a copy of the mount.
      state.withLock { $0.isDetached = true }
      for channel in state.withLock({ $0.openChannels }) { channel.stop() }
    }
    await ended
  }

  func runBlocking<Output: Sendable>(
    _ work: @escaping @Sendable () throws(MountError) -> Output
  ) async throws(MountError) -> Output {
    try await group.pool.perform(whenFull: .wait, refusal: { .network(.pool($0)) }, work)
  }

  // MARK: Called by the channels

  /// Libfuse and the kernel have agreed on a protocol.
  func didInitialize() {
    let waiter = state.withLock { state in
      state.isInitialized = true
      return state.initializationWaiter.take()
    }
    waiter?.resume()
  }

  /// A channel has ended, and sends no more replies.
  func channelDidEnd(_ channel: MountChannel) async {
    let isLast = state.withLock { state in
      state.openChannels.removeAll { $0 === channel }
      return state.openChannels.isEmpty
    }
    guard isLast else { return }
    let watching = state.withLock { $0.watching.take() }
    watching?.cancel()
    for file in openFiles.removeAll() { await close(file) }
    await (operations as? LeasingFileSystem)?.stop()
    do {
      try await runBlocking { () throws(MountError) in self.close() }
    } catch {
      // The pool is stopping; what remains does not block for long.
      close()
    }
    let waiters = state.withLock { state in
      state.hasEnded = true
      defer { state.endWaiters = [] }
      return state.endWaiters + [state.initializationWaiter.take()].compactMap(\.self)
    }
    channels = []
    logger.info("file system unmounted", ["directory": .string(directory)])
    for waiter in waiters { waiter.resume() }
  }

  // MARK: System calls

  private func startCacheThread() throws(MountError) -> Bool {
    guard options.usesCache else { return false }
    do {
      return try cache.start(session, openFiles)
    } catch {
      throw .network(.thread(error))
    }
  }

  /// Mounts, and opens a descriptor for each loop.
  private func attach() throws(MountError) {
    try point.removeStaleMounts()
    var arguments = fuse_args()
    defer { fuse_opt_free_args(&arguments) }
    for argument in ["varve", "-o", mountOptions] { fuse_opt_add_arg(&arguments, argument) }
    var callbacks = Self.callbacks
    let messages = FuseMessages.collect(for: logger) {
      session = cfuse_session_new(&arguments, &callbacks, Unmanaged.passUnretained(self).toOpaque())
      if session != nil && fuse_session_mount(session, directory) != 0 {
        fuse_session_destroy(session)
        session = nil
      }
    }
    guard session != nil else {
      throw .refused(directory: directory, reason: messages.joined(separator: "; "))
    }
    do {
      try openChannels()
    } catch {
      fuse_session_unmount(session)
      fuse_session_destroy(session)
      throw error
    }
  }

  private func openChannels() throws(MountError) {
    let device = fuse_session_fd(session)
    guard fcntl(device, F_SETFL, fcntl(device, F_GETFL) | O_NONBLOCK) == 0 else {
      throw .system(.last("fcntl"))
    }
    var io = fuse_custom_io()
    io.read = { descriptor, bytes, count, _ in Glibc.read(descriptor, bytes, count) }
    io.writev = { descriptor, parts, count, mount in
      MountChannel.send(parts, count, default: descriptor, mount)
    }
    precondition(fuse_session_custom_io(session, &io, device) == 0, "libfuse refuses complete functions")
    for loop in group.loops {
      // The first channel's descriptor is the session's, which the session closes.
      if channels.isEmpty {
        channels.append(MountChannel(self, loop, device, ownsDescriptor: false))
        continue
      }
      let clone = open("/dev/fuse", O_RDWR | O_CLOEXEC | O_NONBLOCK)
      guard clone >= 0 else { throw .system(.last("open /dev/fuse")) }
      guard cfuse_clone(clone, device) == 0 else {
        let error = SystemError.last("FUSE_DEV_IOC_CLONE")
        Glibc.close(clone)
        throw .system(error)
      }
      channels.append(MountChannel(self, loop, clone, ownsDescriptor: true))
    }
  }

  private var mountOptions: String {
    var list = ["default_permissions", "subtype=varve", "max_read=\(MountChannel.transferBytesMaximum)"]
    list.append(
      "fsname="
        + options.source.split(separator: ",", omittingEmptySubsequences: false).joined(separator: "\\,"))
    if options.isReadOnly { list.append("ro") }
    if !options.recordsAccessTimes { list.append("noatime") }
    if options.allowsOthers { list.append("allow_other") }
    return (list + options.kernelOptions).joined(separator: ",")
  }

  /// Ends the connection to the kernel, unless it has ended, and frees what libfuse has allocated.
  private func close() {
    let isConnected = MountChannel.isConnected(fuse_session_fd(session))
    let isDetached = state.withLock { $0.isDetached }
    if isConnected && geteuid() == 0 && !isDetached {
      // The loops are stopping. Programs would wait forever.
      do {
        try point.unmount(isForced: true)
      } catch {
        logger.error("unmounting failed", ["directory": .string(directory), "error": .error(error)])
      }
    }
    guard cache.stop() else { return }
    // With a connection, libfuse unmounts whatever is in the directory now.
    if !(isConnected && isDetached) { fuse_session_unmount(session) }
    fuse_session_destroy(session)
  }
}
