import Core
import Disk
import Observability
import Runtime

/// Preallocates a partition's next segment by writing a file of zeros.
///
/// Batches then overwrite existing blocks, and their sync does not wait for the file system's journal.
/// Allocating blocks without writing them is not enough: their first write changes metadata too.
final class SegmentPreallocator: Sendable {
  private enum State {
    case idle
    case preparing
    case ready(PreallocatedSegment)
    /// Preallocation failed, for example on a full disk. The next roll resets this state.
    case gaveUp
  }

  private let state = LockedValue(State.idle)
  private let scheduler: MaintenanceScheduler
  private let time: any TimeSource
  private let logger: Logger

  init(scheduler: MaintenanceScheduler, time: any TimeSource, logger: Logger) {
    self.scheduler = scheduler
    self.time = time
    self.logger = logger
  }

  /// Starts to preallocate a segment, unless one is ready or in progress.
  func prepare(bytes: Int, in directory: SegmentDirectory) {
    let isNew = state.withLock { state in
      guard case .idle = state else { return false }
      state = .preparing
      return true
    }
    if !isNew { return }
    scheduler.submit { [self] in
      let preallocated = make(bytes: bytes, in: directory)
      state.withLock { $0 = preallocated.map { .ready($0) } ?? .gaveUp }
    }
  }

  func take() -> PreallocatedSegment? {
    state.withLock { state in
      switch state {
      case .idle, .preparing: return nil
      case .gaveUp:
        state = .idle
        return nil
      case .ready(let preallocated):
        state = .idle
        return preallocated
      }
    }
  }

  private func make(bytes: Int, in directory: SegmentDirectory) -> PreallocatedSegment? {
    do throws(FileError) {
      // Zeros must not take the last space from records.
      guard try directory.files.space(at: directory.path).availableBytes / 2 >= bytes else { return nil }
      let (file, path) = try directory.files.createTemporaryFile(
        in: directory.path, for: "segment")
      do throws(FileError) {
        try write(bytes, to: file)
        return PreallocatedSegment(path: path, bytes: bytes)
      } catch {
        try directory.files.remove(path)
        throw error
      }
    } catch {
      logger.debug(
        "segment preallocation failed",
        ["partition": .string(directory.partition.description), "cause": .error(error)])
      return nil
    }
  }

  private func write(_ bytes: Int, to file: File) throws(FileError) {
    var zeros = ByteBuffer(capacity: Self.blockBytes)
    zeros.append(repeating: 0, count: Self.blockBytes)
    var written = 0
    while written < bytes && !scheduler.isStopping {
      let count = min(Self.blockBytes, bytes - written)
      try file.write(zeros.slice(from: 0, count: count), at: written)
      // Starts writing without a flush of the device, which would delay the syncs of the active segment.
      try file.startWriteBack(at: written, length: count)
      written += count
      if !time.isManual { scheduler.pause(for: Self.blockInterval) }
    }
    try file.sync()
    try file.close()
  }

  private static let blockBytes = 256 << 10
  /// The pause after each block, which limits preallocation to 256 MiB per second in favour of appends.
  private static let blockInterval = Duration.milliseconds(1)
}
