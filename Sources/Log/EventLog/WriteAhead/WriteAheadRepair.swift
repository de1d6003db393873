import Core
public import Disk
import Observability
import Runtime

/// The work of tools on the write-ahead files of a closed log. All calls block.
public struct WriteAheadRepair {
  private let log: FilePath
  private let files: any FileSystem

  public init(in log: FilePath, files: any FileSystem) {
    self.log = log
    self.files = files
  }

  private var lockPath: FilePath { log / EventLog.lockName }

  private func damagedFiles() throws(FileError) -> [WriteAheadFile] {
    var damaged: [WriteAheadFile] = []
    for file in try WriteAheadFile.live(in: log, files) where try file.isDamaged(on: files) {
      damaged.append(file)
    }
    return damaged
  }

  /// Throws if a write-ahead file is damaged. A lost entry does not reveal its partition, so the damage
  /// concerns the whole log.
  func requireNoLoss() throws(LogError) {
    guard let file = try LogError.wrapFileErrors(damagedFiles).first else { return }
    throw .malformedFile(
      path: file.path,
      reason:
        "is damaged, outdated or missing, so any topic may lack records of the last moments before a power cut. "
        + "`varve log repair __varve --yes` keeps all other records")
  }

  /// Like `requireNoLoss`, for a log of which another node has a copy.
  ///
  /// A file with a hole has lost a few entries, which the other nodes are likely to have even if their files have holes too. The log
  /// keeps its ID, and gets a mark. A file without any entry may have been removed from all nodes alike. The log then takes a new ID,
  /// and so cannot lead until it has caught up.
  ///
  /// - Parameter isCache: true if the log is in Kafka, so that no node ever compares it with another node's log.
  func recordLoss(isCache: Bool, logger: Logger) throws(LogError) {
    for file in try LogError.wrapFileErrors(damagedFiles) {
      logger.error("write-ahead file damaged, copying from another node", ["path": .string(file.path.string)])
      let hasEntries = try LogError.wrapFileErrors { () throws(FileError) in
        try file.read(from: files)?.segments.isEmpty == false
      }
      guard hasEntries && !isCache else {
        try ReplicaRecord.read(in: log, files: files)?.renew(in: log, files: files)
        continue
      }
      try LogError.wrapFileErrors { () throws(FileError) in
        try files.open(lossMark, [.write, .create]).close()
        try files.syncDirectory(log)
      }
    }
  }

  /// An empty file that says that any partition may lack synced records. It outlasts the damaged file, which the replay removes.
  private var lossMark: FilePath { log / "write-ahead-loss" }

  public func hasLossMark() throws(FileError) -> Bool { try files.exists(lossMark) }

  func removeLossMark() throws(FileError) {
    if try hasLossMark() { try files.removeDurably(lossMark) }
  }

  /// Completes the segments after a power cut, for a tool that reads the segments. The files stay until the log is opened.
  func completeSegments() throws(LogError) {
    let all = try LogError.wrapFileErrors { () throws(FileError) -> [WriteAheadFile] in
      let all = try WriteAheadFile.live(in: log, files)
      guard !all.isEmpty, try FileLock.holder(files, of: lockPath) == nil else { return [] }
      return all
    }
    // A file that cannot be read may have been removed by a writer in another container, which then has the lock.
    if all.allSatisfy({
      (try? !$0.isDamaged(on: files) && $0.read(from: files)?.matchesSegments() != false) == true
    }) {
      return
    }
    do throws(FileError) {
      let lock = try FileLock(files, at: lockPath, as: .current(time: SystemTime()))
      for file in all { try replay(file) }
      try lock.release()
    } catch .locked {
      return
    } catch {
      throw .malformedFile(
        path: log,
        reason: "has records that are only in its .wal files, and completing its segments failed: \(error). "
          + "The directory must be writable, and its disk must have free space")
    }
    try requireNoLoss()
  }

  /// Replays the intact entries of the damaged files, sets these files aside, and makes all topics begin new timelines.
  ///
  /// - Returns: the former paths of the files.
  public func acceptLoss() throws(LogError) -> [FilePath] {
    let lock = try LogError.wrapFileErrors { () throws(FileError) in
      try FileLock(files, at: lockPath, as: .current(time: SystemTime()))
    }
    let damaged = try LogError.wrapFileErrors(damagedFiles)
    if !damaged.isEmpty { try TopicTimelineMarks(in: log, files: files).place() }
    do throws(FileError) {
      // The intact files are replayed too, because a newer file has to precede a damaged file.
      for file in damaged.isEmpty ? [] : try WriteAheadFile.live(in: log, files) { try replay(file) }
      for file in damaged {
        if try files.exists(file.path) {
          try files.renameDurably(file.path, to: file.aside)
        }
        try file.remove(from: files)
      }
      try lock.release()
    } catch {
      throw .file(error)
    }
    return damaged.map(\.path)
  }

  private func replay(_ file: WriteAheadFile) throws(FileError) {
    guard let reader = try file.read(from: files) else { return }
    for segment in reader.segments { try reader.replay(segment) }
  }
}
