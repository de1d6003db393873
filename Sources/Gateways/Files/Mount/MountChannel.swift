import CFuse
import Core
import FileInterface
import Glibc
import Namespace
import Observability
import Runtime

/// The requests that one event loop takes from the kernel.
///
/// One task at a time reads requests, and executes each itself: most need not wait for anything, and then no other task is
/// needed. If one waits, another task reads on.
///
/// `@unchecked Sendable`: used on its loop only.
final class MountChannel: @unchecked Sendable {
  /// The bytes of one read or write.
  static let transferBytesMaximum = 1 << 20
  /// A request with its headers. The kernel refuses to fill a smaller buffer.
  private static let requestBytesMaximum = transferBytesMaximum + 4096
  /// Up to this size written bytes are copied, so that they do not occupy a whole receive buffer.
  private static let copiedBytesMaximum = 32_768
  private static let spareBuffersMaximum = 4
  private static let idleTasksMaximum = 16
  /// Requests executed without a pause for other tasks of the loop.
  private static let requestsPerJob = 32

  let loop: EventLoop
  private let mount: Mount
  private let descriptor: Int32
  private let ownsDescriptor: Bool
  private var watched: WatchedDescriptor?

  private var received = ByteBuffer()
  private var spares: [ByteBuffer] = []
  /// Set by a callback of libfuse.
  private var pending: PendingRequest?
  /// True if the pending request uses bytes in `received`.
  private var keepsBuffer = false
  /// The kernel's capabilities, while libfuse handles FUSE_INIT.
  private var offered: (flags: UInt32, moreFlags: UInt32)?

  /// Tasks that may reply.
  private var tasks = 0
  /// Those that read requests and execute them.
  private var readers: [Int: Task<Void, Never>] = [:]
  private var lastReader = 0
  /// The one that waits for the kernel.
  private var waitingReader: Task<Void, Never>?
  /// Tasks that wait to read.
  private var idle: [Waiter<Void>] = []
  /// True if a task reads or is about to.
  private var isReading = false
  private var requestsLeft = requestsPerJob
  private var hasEnded = false
  private var ensureReading: (@Sendable () -> Void)?
  private var willEnsureReading = false

  init(_ mount: Mount, _ loop: EventLoop, _ descriptor: Int32, ownsDescriptor: Bool) {
    self.mount = mount
    self.loop = loop
    self.descriptor = descriptor
    self.ownsDescriptor = ownsDescriptor
  }

  /// On any thread.
  func start() {
    let isRunning = loop.post { [self] loop in
      do throws(NetworkError) {
        watched = try WatchedDescriptor(descriptor, on: loop, sharesInput: true)
      } catch {
        mount.logger.error("watching /dev/fuse failed", ["error": .error(error)])
        hasEnded = true
        spawn {}
        return
      }
      ensureReading = { [self] in
        willEnsureReading = false
        continueReading()
      }
      continueReading()
    }
    precondition(isRunning, "the loop has ended")
  }

  /// Stops reading requests. On any thread.
  func stop() {
    loop.post { [self] _ in
      end()
      waitingReader?.cancel()
    }
  }

  // MARK: Tasks

  /// Lets another task read, unless one does.
  private func continueReading() {
    if isReading || hasEnded { return }
    if let waiter = idle.popLast() {
      isReading = true
      waiter.resume()
    } else if readers.count < mount.options.requestsMaximum {
      isReading = true
      lastReader += 1
      let number = lastReader
      readers[number] = spawn { [self] in
        await work(as: number)
        readers[number] = nil
      }
    }
  }

  /// Starts a task that replies to a request. The channel stays open until it has ended.
  @discardableResult
  func spawn(_ body: @escaping @Sendable () async -> Void) -> Task<Void, Never> {
    tasks += 1
    return loop.spawn { [self] in
      await Provenance(actor: mount.options.principal).bind(body)
      tasks -= 1
      if tasks == 0 && hasEnded { await close() }
    }
  }

  /// Reads and executes requests until the channel ends.
  private func work(as reader: Int) async {
    while let request = await receive(as: reader) {
      isReading = false
      if !willEnsureReading, let ensureReading {
        // Called when this task waits, or has nothing more to do.
        willEnsureReading = true
        EventLoop.afterReadyJobs(ensureReading)
      }
      await execute(request)
      if hasEnded { return }
      if !isReading {
        isReading = true
      } else if idle.count < Self.idleTasksMaximum {
        await suspend { idle.append($0) }
      } else {
        return
      }
    }
  }

  private func execute(_ pending: PendingRequest) async {
    do {
      try await pending.work(pending.request, mount)
    } catch {
      pending.request.fail(error.number)
    }
    if let buffer = pending.buffer, spares.count < Self.spareBuffersMaximum { spares.append(buffer) }
  }

  private func end() {
    if hasEnded { return }
    hasEnded = true
    mount.locks.cancelAll()
    for waiter in idle { waiter.resume() }
    idle = []
  }

  private func close() async {
    watched = nil
    ensureReading = nil
    if ownsDescriptor { Glibc.close(descriptor) }
    await mount.channelDidEnd(self)
  }

  // MARK: Requests

  /// Returns the next request that cannot be replied to at once; nil at the end of the mount.
  private func receive(as reader: Int) async -> PendingRequest? {
    while !hasEnded {
      if requestsLeft == 0 {
        await loop.yield()
        requestsLeft = Self.requestsPerJob
        continue
      }
      // It keeps its memory, unless the service still uses written bytes in it.
      received.clear()
      let count = received.withWritableBytes(minimum: Self.requestBytesMaximum) { target in
        max(0, read(descriptor, target.baseAddress, target.count))
      }
      if count > 0 {
        requestsLeft -= 1
        decode()
        guard var request = pending.take() else { continue }
        if keepsBuffer {
          request.buffer = received
          received = spares.popLast() ?? ByteBuffer()
          keepsBuffer = false
        }
        return request
      }
      let error = SystemError.last("read /dev/fuse")
      switch error.code {
      // The program that made the request was killed.
      case ENOENT, EINTR: continue
      case EAGAIN:
        waitingReader = readers[reader]
        defer { waitingReader = nil }
        do {
          try await watched?.waitForNewInput()
          requestsLeft = Self.requestsPerJob
        } catch {
          end()
        }
      case ENODEV: end()
      default:
        mount.logger.error("reading requests failed", ["error": .error(error)])
        end()
      }
    }
    return nil
  }

  /// Lets libfuse call the callback for the received request.
  private func decode() {
    received.withReadableBytes { bytes in
      guard bytes.count >= MemoryLayout<fuse_in_header>.size else { return }
      let isInitialization = bytes.loadUnaligned(as: fuse_in_header.self).opcode == FUSE_INIT.rawValue
      if isInitialization {
        offered = Self.offeredFlags(
          UnsafeRawBufferPointer(rebasing: bytes[MemoryLayout<fuse_in_header>.size...]))
      }
      var buffer = fuse_buf()
      buffer.size = bytes.count
      buffer.mem = UnsafeMutableRawPointer(mutating: bytes.baseAddress)
      fuse_session_process_buf(mount.session, &buffer)
      if isInitialization {
        offered = nil
        mount.didInitialize()
      }
    }
  }

  /// Keeps a request, to be executed when the callback of libfuse has returned.
  func enqueue(_ request: MountRequest, _ work: @escaping MountRequest.Work) {
    precondition(pending == nil, "libfuse calls one callback for a request")
    pending = PendingRequest(request: request, work: work)
  }

  /// The written bytes of the received request: a part of the receive buffer, if they are many.
  func written(_ start: UnsafeRawPointer, _ count: Int) -> ByteBuffer {
    if count <= Self.copiedBytesMaximum {
      return ByteBuffer(copying: UnsafeRawBufferPointer(start: start, count: count))
    }
    keepsBuffer = true
    let offset = received.withReadableBytes { bytes in bytes.baseAddress.map { start - $0 } ?? 0 }
    return received.slice(from: offset, count: count)
  }

  // MARK: Replies

  /// The channel of the calling thread.
  static func current(of mount: Mount) -> MountChannel? {
    guard let loop = EventLoop.current, loop.index < mount.channels.count else { return nil }
    let channel = mount.channels[loop.index]
    return channel.loop === loop ? channel : nil
  }

  /// Sends a reply through the descriptor that its request came from, as the kernel demands, or a notification.
  static func send(
    _ parts: UnsafeMutablePointer<iovec>?, _ count: Int32, default descriptor: Int32,
    _ mount: UnsafeMutableRawPointer?
  ) -> Int {
    guard let mount else { return writev(descriptor, parts, count) }
    let mounted = Unmanaged<Mount>.fromOpaque(mount).takeUnretainedValue()
    let channel = current(of: mounted)
    if let offered = channel?.offered, count == 2, let parts { extendInitialization(parts[1], offered) }
    let written = writev(channel?.descriptor ?? descriptor, parts, count)
    if written < 0 && (errno == ENODEV || errno == EINVAL && !isConnected(descriptor)) {
      // The mount has ended. Libfuse need not print it.
      fuse_session_exit(mounted.session)
      errno = ENODEV
    }
    return written
  }

  /// False after the kernel has ended the connection.
  static func isConnected(_ descriptor: Int32) -> Bool {
    var device = pollfd(fd: descriptor, events: 0, revents: 0)
    return poll(&device, 1, 0) == 0
  }

  /// The flags of `struct fuse_init_in`, which is shorter in older kernels.
  private static func offeredFlags(_ request: UnsafeRawBufferPointer) -> (flags: UInt32, moreFlags: UInt32)? {
    guard request.count >= 16 else { return nil }
    let flags = request.loadUnaligned(fromByteOffset: 12, as: UInt32.self)
    let isLong = flags & UInt32(FUSE_INIT_EXT) != 0 && request.count >= 20
    return (flags, isLong ? request.loadUnaligned(fromByteOffset: 16, as: UInt32.self) : 0)
  }

  /// Adds what libfuse 3.14 does not know to its reply to FUSE_INIT.
  private static func extendInitialization(_ reply: iovec, _ offered: (flags: UInt32, moreFlags: UInt32)) {
    guard reply.iov_len >= MemoryLayout<fuse_init_out>.size, let reply = reply.iov_base else { return }
    let settings = reply.assumingMemoryBound(to: fuse_init_out.self)
    // Otherwise the kernel asks before each write whether the file has capabilities that the write removes.
    settings.pointee.flags |= offered.flags & UInt32(FUSE_HANDLE_KILLPRIV_V2)
    // FUSE_DIRECT_IO_ALLOW_MMAP: shared mappings also without the page cache.
    settings.pointee.flags2 |= offered.moreFlags & 1 << 4
  }
}

/// A request whose callback has returned without a reply.
private struct PendingRequest {
  let request: MountRequest
  let work: MountRequest.Work
  var buffer: ByteBuffer?
}
