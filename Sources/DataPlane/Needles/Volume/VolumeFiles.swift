import Disk
import Runtime
import Synchronization

/// The open files of a volume. A vacuum replaces them; running reads keep the old ones open.
final class VolumeFiles: Sendable {
  let data: File
  let index: File
  let superblock: Superblock
  let isRemote: Bool
  let verifiedChecksums = VerifiedChecksumCache()
  private let parts: VolumeDependencies

  init(data: File, index: File, superblock: Superblock, isRemote: Bool = false, _ parts: VolumeDependencies) {
    self.data = data
    self.index = index
    self.superblock = superblock
    self.isRemote = isRemote
    self.parts = parts
  }

  /// The same volume with another data file.
  func with(data: File, isRemote: Bool) -> VolumeFiles {
    VolumeFiles(data: data, index: index, superblock: superblock, isRemote: isRemote, parts)
  }

  /// Threads for blocking reads of the data.
  var readers: BlockingPool { isRemote ? parts.remotes.readers ?? parts.pool : parts.pool }

  /// Syncs both files: without its row a record would not be found.
  func sync() throws(FileError) {
    if data.options.contains(.write) {
      try ParallelFsync.run(data, index, parts.pool)
    } else {
      try index.syncData()
    }
  }

  deinit {
    // Closing an unlinked file frees its blocks, which takes too long for an event loop.
    let data = data
    let index = index
    do {
      try parts.pool.start { withExtendedLifetime((data, index)) {} }
    } catch {
      // The pool and the event loops are shut down, so the files are closed here.
    }
  }
}

/// Syncs two files at once. A journaling file system commits concurrent syncs together, so both take no
/// longer than one.
final class ParallelFsync: Sendable {
  private let file: File
  private let isTaken = Atomic<Bool>(false)
  private let outcome = LockedValue<FileError?>(nil)
  private let isDone = ThreadSemaphore()

  private init(_ file: File) { self.file = file }

  /// Syncs both files, the second on another thread if one is free.
  static func run(_ first: File, _ second: File, _ pool: BlockingPool) throws(FileError) {
    let paired = ParallelFsync(second)
    do {
      try pool.start { paired.runUnlessTaken() }
    } catch {
      // The pool is shutting down, so this thread syncs both.
    }
    let failure = attempt(first)
    // Do not wait for a free thread: all of them may be at this point.
    if !paired.runUnlessTaken() { paired.isDone.wait() }
    if let failure = failure ?? paired.outcome.withLock({ $0 }) { throw failure }
  }

  @discardableResult
  private func runUnlessTaken() -> Bool {
    if isTaken.exchange(true, ordering: .acquiringAndReleasing) { return false }
    let failure = Self.attempt(file)
    outcome.withLock { $0 = failure }
    isDone.signal()
    return true
  }

  private static func attempt(_ file: File) -> FileError? {
    do {
      try file.syncData()
      return nil
    } catch {
      return error
    }
  }
}
