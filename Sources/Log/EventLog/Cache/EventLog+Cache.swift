import Disk
import Runtime

extension Partition {
  /// The offsets from the partition's first offset up to the start of its local segments. Empty if the disk
  /// has the whole partition.
  public var remoteOffsets: Range<Int64> { table.remoteOffsets }

  /// True if the local segments are only a cache of the remote store. Some partitions stay whole on the disk:
  /// the log reads its own topics at every start, and compaction needs all records.
  public var isCached: Bool {
    shared.cacheBytes != nil && !id.topic.isInternal && id.topic != .moments
      && (!settings.cleanup.compacts || !remoteOffsets.isEmpty)
  }

  /// Sets the partition's first offset to an offset before its local segments. With nil, the partition begins
  /// at its first segment.
  ///
  /// - Parameter reset: also empties the segments of a follower.
  public func setRemoteStart(_ offset: Int64?, _ reset: PartitionReset? = nil) async throws(LogError) {
    if reset == nil && offset == table.remoteStart { return }
    try await withoutMaintenance { () throws(LogError) in
      try await onPool { [table] () throws(FileError) in try table.storeRemoteStart(offset) }
      if let reset { try await perform(.reset(reset)) }
    }
    shared.readers.removeAll(of: table)
  }
}

extension EventLogDependencies {
  /// Limits the segment size to a small part of the cache, because records leave the cache only with their
  /// whole segment.
  func writerSettings(_ settings: TopicSettings) -> TopicSettings {
    guard let cacheBytes else { return settings }
    var limited = settings
    limited.segmentBytes = min(settings.segmentBytes, max(cacheBytes / 16, TopicSettings.segmentBytesMinimum))
    return limited
  }
}

extension EventLog {
  public var remote: (any RemoteRecords)? { shared.remote }
  public var cacheBytes: Int? { shared.cacheBytes }
  public var maintenanceInterval: Duration { configuration.maintenanceInterval }

  /// Drops the oldest segments of the largest partitions until the rest fits into the cache. First offsets do not change.
  ///
  /// - Parameter remoteEnd: the offset up to which the remote store is known to have a partition.
  public func trimCache(remoteEnd: (Partition) -> Int64) async throws(LogError) {
    guard let cacheBytes, !isBeingCopied else { return }
    let cached = unsortedTopics.flatMap(\.partitions).filter(\.isCached).map { ($0, $0.storedBytes) }
    guard let share = Self.share(of: cacheBytes, among: cached.map(\.1)) else { return }
    for (partition, bytes) in cached where bytes > share {
      let end = remoteEnd(partition)
      _ = try await onScheduler(partition.id.topic) { log, candidate -> Result<Void, LogError>? in
        guard candidate === partition, partition.status == .open, !log.isBeingCopied else { return nil }
        return Result { () throws(LogError) in try partition.dropSegments(keeping: share, before: end) }
      }
    }
  }

  /// The size to which the largest partitions have to shrink; nil if all partitions fit.
  static func share(of total: Int, among sizes: [Int]) -> Int? {
    var rest = total
    for (index, size) in sizes.sorted().enumerated() {
      let share = rest / (sizes.count - index)
      if size > share { return share }
      rest -= size
    }
    return nil
  }

  /// The limits of retention for the records before the local start; nil if none of those records may be deleted now.
  ///
  /// - Returns: the time before which records have expired, the size that must remain, and the first offset that is still needed.
  public func remoteRetention(of partition: Partition) -> (time: Int64?, bytes: Int?, needed: Int64)? {
    let settings = partition.settings
    let offsets = partition.remoteOffsets
    guard !offsets.isEmpty, settings.cleanup.deletes,
      settings.retentionAge != nil || settings.retentionBytes != nil,
      !isComplete(partition), !isBeingCopied, !isHeld(partition),
      let now = maintenanceTime
    else { return nil }
    return (
      settings.retentionAge.map { now - $0.boundedMilliseconds }, settings.retentionBytes,
      min(offsets.upperBound, lowestPosition(in: partition)?.position.value ?? .max)
    )
  }
}

extension Partition {
  fileprivate func dropSegments(keeping bytes: Int, before end: Int64) throws(LogError) {
    do throws(FileError) {
      _ = try maintenance.perform { history throws(FileError) in
        try table.resume(&history)
        while table.storedBytes > bytes {
          let segments = table.segments
          guard segments.count > 1 else { return updateWriterRequests { $0.seal = true } }
          guard segments[1].base <= end else { return }
          if table.remoteOffsets.isEmpty { try table.storeRemoteStart(progress.first) }
          try table.announceDeletion(before: segments[1].base)
          guard table.recordDeleted(segments[0].base) != nil else { return }
          history.deletions.append(SegmentDeletion(base: segments[0].base))
          try table.resume(&history)
        }
      }
    } catch {
      throw .file(error)
    }
  }
}
