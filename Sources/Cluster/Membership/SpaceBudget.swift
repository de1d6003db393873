package import Disk
import EventLog
package import Observability

/// A budget that divides the last free space of a disk between the file `reserve` and the node.
///
/// A deletion needs a leader, and so it needs space for the log, the tables and etcd. Clients are refused
/// well before that space is gone, but other programs are not. The reserve is given out in parts, since such
/// a program may take what the node has just released.
package struct SpaceBudget: Equatable {
  private static let reserveBytesMaximum = 64 << 20

  /// The size of the reserve while the disk has space.
  private let fullReserve: Int
  /// The free space and the reserve together.
  private let left: Int
  /// True if clients may add nothing.
  package let isFull: Bool

  init(totalBytes: Int, leftBytes: Int, wasFull: Bool) {
    fullReserve = min(totalBytes / 8, Self.reserveBytesMaximum)
    left = leftBytes
    isFull = left < 2 * fullReserve + (wasFull ? fullReserve / 4 : 0)
  }

  /// The size that the file `reserve` should have now. A quarter of the full reserve stays free for as long
  /// as possible.
  var reserveBytes: Int { max(0, min(fullReserve, left - fullReserve / 4)) }

  /// True if a follower should not even copy records, because it needs the remaining space to learn of
  /// deletions.
  var isExhausted: Bool { reserveBytes < fullReserve / 2 }

  /// True if the node has enough space to become leader. It turns false well before `isFull` turns true, so
  /// that nodes whose disks fill up together do not pass the leadership around.
  var sufficesToLead: Bool { left >= 3 * fullReserve }

  /// True if writers cannot fill the disk between two common ticks.
  package var isAmple: Bool { left >= TopicQuota.marginBytes }
}

extension SpaceBudget {
  package static let interval = Duration.milliseconds(250)
  package static let fullReason = "the disk of the data directory is full"

  /// Measures the disk, and gives the file `reserve` its size. It blocks.
  package static func adjustReserve(in data: FilePath, wasFull: Bool, _ logger: Logger) throws -> SpaceBudget
  {
    let files = LocalFileSystem()
    let path = data / "reserve"
    let status = try FileError.nilIfNotFound { () throws(FileError) in try files.status(of: path) }
    let held = status.map { min($0.bytes, $0.allocatedBytes) } ?? 0
    let space = try files.space(at: data)
    let budget = SpaceBudget(
      totalBytes: Int(clamping: space.totalBytes), leftBytes: Int(min(space.availableBytes, 1 << 60)) + held,
      wasFull: wasFull)
    if budget.isFull && !wasFull { logger.warning("disk full", ["path": .string(data.string)]) }
    if wasFull && !budget.isFull { logger.info("disk has space again", ["path": .string(data.string)]) }
    if held == budget.reserveBytes { return budget }
    do throws(FileError) {
      let file = try files.open(path, [.write, .create])
      if held > budget.reserveBytes {
        try file.truncate(to: budget.reserveBytes)
        // A journaling file system reuses the blocks only after a commit.
        try file.sync()
      } else {
        try file.allocate(.reserve, at: 0, length: budget.reserveBytes)
      }
      try file.close()
    } catch {
      // Another writer was faster, or the file system cannot set space aside. Clients are refused in time all the same.
      guard error.isOutOfSpace || error.number == .notSupported else { throw error }
    }
    return budget
  }
}
