import Core
import Disk
import FileInterface
import FilesProtocol
import Namespace
import Observability
import Runtime
import Synchronization

/// A client of the API with its open files.
///
/// Ending it closes the files, which releases their locks.
final class FileSession: Sendable {
  /// An open file.
  struct OpenHandle: Sendable {
    let handle: FileHandle
    let inode: InodeNumber
    let isAppending: Bool
    var hasNoticeOfRead = false
  }

  private struct State {
    var handles: [UInt64: OpenHandle] = [:]
    /// The number of handles of each file.
    var counts: [InodeNumber: Int] = [:]
    /// Calls that open a file.
    var opening = 0
    var hasEnded = false
  }

  /// Random, so that no other client guesses it and no handle of an earlier one is mistaken for a new one.
  let number: UInt64
  /// The name of the user.
  let user: String
  /// The owner of the locks.
  let client: UUID
  /// The name under which the client reclaims its locks after a restart of the node; nil if it does not.
  let lockHolder: UUID?
  let files: any FileOperations
  /// Nil unless the client has named itself.
  let leasing: (any LeaseGranting)?
  /// Shared by the sessions of the user.
  let quota: OpenFileQuota
  let requests = RequestLog()
  let hasReclaimedLocks = Atomic(false)
  /// The namespace of the ids of files that numbered requests create.
  let namespace: UUID
  private let handlesMaximum: Int
  private let logger: Logger
  private let lastCall: Atomic<UInt64>
  private let state = LockedValue(State())
  private let ending = AsyncMutex()
  /// A call that repeats a notice must not overtake it.
  private let noticing = AsyncMutex()

  init(
    _ number: UInt64, user: String, client: UUID, lockHolder: UUID?, _ files: any FileOperations,
    handlesMaximum: Int, quota: OpenFileQuota, now: MonotonicInstant, logger: Logger
  ) {
    self.number = number
    self.user = user
    self.client = client
    self.lockHolder = lockHolder
    self.files = files
    leasing = lockHolder == nil ? nil : files as? any LeaseGranting
    if let lockHolder { leasing?.identify(as: lockHolder) }
    self.handlesMaximum = handlesMaximum
    self.quota = quota
    self.logger = logger
    namespace = UUID.random()
    lastCall = Atomic(now.nanoseconds)
  }

  /// The name in the metadata of calls: 16 hexadecimal digits.
  var name: String {
    let digits = String(number, radix: 16)
    return String(repeating: "0", count: 16 - digits.utf8.count) + digits
  }

  // MARK: Lifetime

  var hasEnded: Bool { state.withLock { $0.hasEnded } }

  func renew(_ now: MonotonicInstant) { lastCall.store(now.nanoseconds, ordering: .relaxed) }

  func isExpired(_ now: MonotonicInstant, lifetime: Duration) -> Bool {
    MonotonicInstant(nanoseconds: lastCall.load(ordering: .relaxed)).advanced(by: lifetime) <= now
  }

  /// Refuses further calls. The files stay open until `end`.
  func suspend() { state.withLock { $0.hasEnded = true } }

  /// Closes all files, and waits until they are.
  func end() async {
    await ending.lock()
    defer { ending.unlock() }
    let handles = state.withLock { state in
      defer {
        state.handles = [:]
        state.counts = [:]
      }
      state.hasEnded = true
      return state.handles.values
    }
    for open in handles { await close(open) }
  }

  private func close(_ open: OpenHandle) async {
    quota.giveBack()
    do {
      try await files.close(open.handle)
    } catch {
      logger.warning(
        "closing a file of a client failed",
        ["user": .string(user), "inode": .describing(open.inode), "cause": .error(error)])
    }
  }

  // MARK: Handles

  /// Opens a file with `body`, and returns it with its handle for the client.
  func open(
    _ mode: OpenMode, _ body: () async throws(FileOperationError) -> OpenedFile
  ) async throws(FileOperationError) -> (file: OpenedFile, handle: ByteBuffer) {
    try state.withLock { (state) throws(FileOperationError) in
      if state.hasEnded { throw Self.ended }
      guard state.handles.count + state.opening < handlesMaximum else {
        throw FileOperationError(.tooManyOpenFiles, "a client may have \(handlesMaximum) open files")
      }
      try quota.take()
      state.opening += 1
    }
    defer { state.withLock { $0.opening -= 1 } }
    let file: OpenedFile
    do { file = try await body() } catch {
      quota.giveBack()
      throw error
    }
    let open = OpenHandle(
      handle: file.handle, inode: file.attributes.inode, isAppending: mode.contains(.append))
    // A client that has cancelled the call does not learn of the handle.
    let isKept = state.withLock { state in
      if state.hasEnded || Task.isCancelled { return false }
      state.handles[file.handle.rawValue] = open
      state.counts[open.inode, default: 0] += 1
      return true
    }
    guard isKept else {
      await close(open)
      throw Task.isCancelled ? FileOperationError(.interrupted) : Self.ended
    }
    return (file, WireHandle(session: number, file: file.handle.rawValue).bytes)
  }

  /// nil for a file that is not open.
  func handle(_ number: UInt64) -> OpenHandle? { state.withLock { $0.handles[number] } }

  func hasOpen(_ inode: InodeNumber) -> Bool { state.withLock { $0.counts[inode] != nil } }

  func close(_ number: UInt64) async throws(FileOperationError) {
    guard let open = remove(number) else { throw FileOperationError(.stale) }
    quota.giveBack()
    try await files.close(open.handle)
  }

  private func remove(_ number: UInt64) -> OpenHandle? {
    state.withLock { state in
      guard let open = state.handles.removeValue(forKey: number) else { return nil }
      let count = state.counts[open.inode, default: 1] - 1
      state.counts[open.inode] = count == 0 ? nil : count
      return open
    }
  }

  /// Acts on a notice once, however many calls bring it.
  func take(_ notice: HandleNotice, of handles: [UUID], on loop: EventLoop) async {
    await noticing.lock()
    defer { noticing.unlock() }
    for file in handles.filter({ $0.high == number }).map(\.low) {
      switch notice {
      case .read:
        guard let open = handle(file), !open.hasNoticeOfRead else { continue }
        state.withLock { $0.handles[file]?.hasNoticeOfRead = true }
        do { _ = try await files.read(open.handle, at: 0, count: 0) } catch {
          logger.debug("recording an access failed", ["cause": .error(error)])
        }
      case .released:
        // Closing waits for the file's writers, with which the call has nothing to do.
        if let open = remove(file) { loop.spawn { await self.close(open) } }
      }
    }
  }

  static let ended = FileOperationError(.stale, "the session has ended")
}

/// The count of a user's open files, with those that StoreFile and RetrieveFile have open.
final class OpenFileQuota: Sendable {
  private let maximum: Int
  private let count = LockedValue(0)

  init(maximum: Int) { self.maximum = maximum }

  func take() throws(FileOperationError) {
    try count.withLock { (count) throws(FileOperationError) in
      if count >= maximum {
        throw FileOperationError(.tooManyOpenFiles, "a user may have \(maximum) open files")
      }
      count += 1
    }
  }

  func giveBack() { count.withLock { $0 -= 1 } }
}

/// The handle of an open file as clients see it.
struct WireHandle: Hashable {
  let session: UInt64
  let file: UInt64

  init(session: UInt64, file: UInt64) {
    self.session = session
    self.file = file
  }

  /// nil for bytes that are no handle.
  init?(_ bytes: ByteBuffer) {
    guard let id = UUID(bytes: bytes.readable) else { return nil }
    self.init(session: id.high, file: id.low)
  }

  var bytes: ByteBuffer { UUID(high: session, low: file).bytes }
}
