import Disk
import Runtime

/// A change of a file that is not durable yet.
enum FileChange: Sendable {
  case write(offset: Int, bytes: [UInt8])
  case grow(to: Int)
  case shrink(to: Int)
  case zero(Range<Int>, reserving: Bool)
  case reserve(Range<Int>)

  var writtenRange: Range<Int>? {
    if case .write(let offset, let bytes) = self { return offset..<offset + bytes.count }
    return nil
  }
}

/// A file's content in the page cache and on the disk, and the changes between them.
struct SimulatedFile: Sendable {
  /// The content that reads return.
  private(set) var content = SparseBytes()
  /// The content that survives every crash.
  private(set) var durable = SparseBytes()
  private(set) var pending: [FileChange] = []
  /// Pages whose data a failed sync dropped: cached, clean, and not on the disk.
  private var lostPages: Set<Int> = []
  private(set) var mode: FileMode
  var modified: Timestamp

  /// The number of hard links.
  var links = 0
  /// The number of open descriptors.
  var opens = 0
  var lock: FileLockOwner?
  /// The number of failed syncs; each descriptor reports a failure once.
  var syncFailures = 0
  /// The error of the last failed sync.
  var lastSyncFailure: ErrorNumber = .inputOutput
  /// The end offsets of the active mappings, by their number.
  var mappings: [Int: Int] = [:]

  init(mode: FileMode, now: Timestamp) {
    self.mode = mode
    modified = now
  }

  /// True while the file occupies disk space.
  var isCounted: Bool { links > 0 || opens > 0 }

  // MARK: Changes

  mutating func write(_ bytes: UnsafeRawBufferPointer, at offset: Int, now: Timestamp) {
    let end = offset + bytes.count
    content.write(bytes, at: offset)
    let grows = end > content.size
    if grows { content.setSize(end) }
    // Writing to a page whose data a failed sync dropped makes the whole page dirty again.
    var range = offset..<end
    for page in SparseBytes.pages(of: range) where lostPages.remove(page) != nil {
      let whole = page * SparseBytes.pageBytes..<min(content.size, (page + 1) * SparseBytes.pageBytes)
      range = min(range.lowerBound, whole.lowerBound)..<max(range.upperBound, whole.upperBound)
    }
    pending.append(
      .write(
        offset: range.lowerBound,
        bytes: range == offset..<end ? Array(bytes) : content.bytes(in: range)))
    // After the data, so that a model with `dataBeforeSize` keeps this order.
    if grows { pending.append(.grow(to: end)) }
    modified = now
  }

  mutating func truncate(to bytes: Int, now: Timestamp) {
    if let end = mappings.values.max() {
      precondition(bytes >= end, "cut to \(bytes) bytes while mapped up to \(end): the kernel sends SIGBUS")
    }
    if bytes < content.size {
      pending.append(.shrink(to: bytes))
      lostPages = lostPages.filter { $0 * SparseBytes.pageBytes < bytes }
    } else if bytes > content.size {
      pending.append(.grow(to: bytes))
    }
    content.setSize(bytes)
    modified = now
  }

  mutating func allocate(_ allocation: Allocation, _ range: Range<Int>, now: Timestamp) {
    switch allocation {
    case .reserve, .reserveKeepingSize:
      content.reserve(range)
      pending.append(.reserve(range))
    case .punchHole, .zeroRange:
      content.zero(range, reserving: allocation == .zeroRange)
      pending.append(.zero(range, reserving: allocation == .zeroRange))
    }
    if range.upperBound > content.size, allocation == .reserve || allocation == .zeroRange {
      content.setSize(range.upperBound)
      pending.append(.grow(to: range.upperBound))
    }
    modified = now
  }

  // MARK: Durability

  /// Makes all pending changes durable.
  mutating func sync() {
    for change in pending {
      switch change {
      case .write(let offset, let bytes): bytes.withUnsafeBytes { durable.write($0, at: offset) }
      case .grow(let size), .shrink(let size): durable.setSize(size)
      case .zero(let range, let reserving): durable.zero(range, reserving: reserving)
      case .reserve(let range): durable.reserve(range)
      }
    }
    pending.removeAll()
  }

  /// Simulates a failed write-back as in Linux: some pages reach the disk, the others are dropped but stay
  /// cached and clean. Sizes and blocks stay dirty.
  mutating func failSync(_ survival: Survival, inode: Int, model: CrashModel, with error: ErrorNumber) {
    let kept = FileSurvival(survival, changes: pending, inode: inode, model: model)
    persist(pending, kept, metadataKept: 0, atomicBytes: model.atomicBytes, firstOrderedByte: .max)
    for change in pending {
      if let range = change.writtenRange { lostPages.formUnion(SparseBytes.pages(of: range)) }
    }
    pending.removeAll { $0.writtenRange != nil }
    syncFailures += 1
    lastSyncFailure = error
  }

  /// The file after a crash.
  func afterCrash(_ survival: Survival, inode: Int, model: CrashModel) -> SimulatedFile {
    var survivor = SimulatedFile(mode: mode, now: modified)
    survivor.durable = durable
    let kept = FileSurvival(survival, changes: pending, inode: inode, model: model)
    // New blocks begin after the last existing one, whose remainder has no guaranteed order.
    let pageBytes = SparseBytes.pageBytes
    let firstNewBlock = (durable.size + pageBytes - 1) / pageBytes * pageBytes
    survivor.persist(
      pending, kept, metadataKept: kept.metadataKept, atomicBytes: model.atomicBytes,
      firstOrderedByte: model.dataBeforeSize ? firstNewBlock : .max)
    survivor.durable.trim()
    survivor.content = survivor.durable
    return survivor
  }

  /// Applies the surviving part of `changes` to the durable content.
  ///
  /// - Parameters:
  ///   - metadataKept: the number of changes applied to size and blocks.
  ///   - firstOrderedByte: from this offset on, data survives whenever the size that covers it does.
  private mutating func persist(
    _ changes: [FileChange], _ kept: FileSurvival, metadataKept: Int, atomicBytes: Int, firstOrderedByte: Int
  ) {
    // After a lost change of blocks, later writes to that range went to blocks that no file references.
    var unreachable: [Range<Int>] = []
    for (index, change) in changes.enumerated() {
      switch change {
      case .write(let offset, let bytes):
        var total = 0
        while total < bytes.count {
          let position = offset + total
          let unit = position / atomicBytes
          let count = min(bytes.count - total, (unit + 1) * atomicBytes - position)
          let surviving =
            position >= firstOrderedByte
            ? max(kept.dataKept(unit: unit), metadataKept) : kept.dataKept(unit: unit)
          if index < surviving, !unreachable.contains(where: { $0.contains(position) }) {
            bytes.withUnsafeBytes {
              durable.write(UnsafeRawBufferPointer(rebasing: $0[total..<total + count]), at: position)
            }
          }
          total += count
        }
      case .grow(let size):
        if index < metadataKept { durable.setSize(size) }
      case .shrink(let size):
        if index < metadataKept { durable.setSize(size) } else { unreachable.append(size..<Int.max) }
      case .zero(let range, let reserving):
        if index < metadataKept {
          durable.zero(range, reserving: reserving)
        } else {
          unreachable.append(range)
        }
      case .reserve(let range):
        if index < metadataKept { durable.reserve(range) }
      }
    }
  }
}

/// The owner of a simulated lock.
enum FileLockOwner: Hashable, Sendable {
  case descriptor(FileDescriptor)
  case anotherProcess
}
