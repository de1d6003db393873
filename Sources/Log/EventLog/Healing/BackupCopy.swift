public import Core
import Disk
import Observability
import Runtime

/// The backup of a log, as one more copy from which damaged segments heal.
public protocol BackupCopy: Sendable {
  /// Returns intact batches from the first offset of a range on, or none if the backup lacks that offset.
  func batches(in range: Range<Int64>, of request: BackupRequest) async throws -> ByteBuffer
}

/// The functions for a backup that are set after the log has opened.
struct BackupHooks: Sendable {
  var timeline: @Sendable (TopicName) -> TopicTimeline? = { _ in nil }
  var beforeDeletion: (@Sendable () async -> Void)?
}

/// The partition for which records are requested from a backup.
public struct BackupRequest: Sendable {
  public let partition: LogMoment.Key
  /// The timeline of the topic; nil for the topic list. A backup of another timeline may have other records at the same offsets.
  public let timeline: TopicTimeline?
  /// The time before which a copy is outdated, in milliseconds since 1970. An older copy may have a record whose tombstone a
  /// compaction has removed since, and would bring the deleted key back.
  public let outdatedBefore: Int64
}

extension Partition {
  /// Makes a source for healing from a backup. A backup has only committed records.
  func source(from backup: any BackupCopy) -> CopySource {
    { [self] range in
      var copy = PartitionCopy(progress: progress)
      guard range.lowerBound < copy.progress.highWatermark else { return copy }
      let purgedBefore = shared.time.wall.milliseconds - settings.tombstoneRetention.boundedMilliseconds
      let request = BackupRequest(
        partition: LogMoment.Key(topicID, id.index),
        timeline: shared.hooks.withLock { $0 }.timeline(id.topic),
        outdatedBefore: settings.cleanup.compacts ? purgedBefore : 0)
      copy.batches = try await backup.batches(in: range, of: request)
      return copy
    }
  }
}

extension EventLog {
  /// Heals the topic list of a closed log outside a cluster, since such a log does not open without its whole list.
  ///
  /// - Returns: false if the list is still damaged.
  static func healTopicList(
    _ configuration: Configuration, files: any FileSystem, pool: BlockingPool, time: any TimeSource,
    logger: Logger
  ) async throws(LogError) -> Bool {
    let lock = LockedValue<FileLock?>(nil)
    let shared = try await pool.perform { () throws(LogError) in
      try LogError.wrapFileErrors { () throws(FileError) in
        try lock.withLock { held throws(FileError) in
          held = try FileLock(files, at: configuration.path / lockName, as: .current(time: time))
        }
      }
      return try startThreads(
        configuration, nil, files: files, pool: pool, time: time, logger: logger, registry: MetricRegistry())
    }
    let opener = EventLogOpener(path: configuration.path, shared: shared)
    let opened = await Result { () async throws(LogError) in
      try await pool.perform { () throws(LogError) in try opener.openMetadata() }
    }
    let isWhole = await Result { () async throws(LogError) in try await opened.get().healWhileReading() }
    try await pool.perform { () throws(LogError) in
      if case .success(let list) = opened { list.beginClosing() }
      shared.stopThreads()
      try opened.get().close(writesMarker: false)
      try LogError.wrapFileErrors { () throws(FileError) in
        try lock.withLock { held throws(FileError) in try held.take()?.release() }
      }
    }
    return try isWhole.get()
  }
}

extension Partition {
  /// Reads all records, and heals the damage on the way. Returns false if some damage is left.
  fileprivate func healWhileReading() async throws(LogError) -> Bool {
    guard await heal() == nil else { return false }
    var reader = try await subscribe(from: .beginning)
    do throws(LogError) {
      while try await reader.nextIfAny() != nil {}
    } catch {
      guard error.isDamage else { throw error }
    }
    return damage == nil
  }
}
