import EventLog

extension Partition {
  /// Sets the partition's first offset to Kafka's first offset, whatever the disk has. A leader deletes in
  /// Kafka the records before its first offset, so that offset must not depend on a file that may have been
  /// lost.
  func alignStart(with bounds: PartitionBounds, cacheBytes: Int?) async throws {
    guard !id.topic.isInternal, progress.end <= bounds.end else { return }
    switch CacheStart(progress, bounds, cacheBytes: isCached ? cacheBytes : nil) {
    case .whole: try await setRemoteStart(nil)
    case .partial: try await setRemoteStart(bounds.first)
    case .skip:
      let epochs = LeaderEpochCheckpoint().adding(bounds.epoch, at: bounds.end - 1)
      try await setRemoteStart(bounds.first, PartitionReset(start: bounds.end, purgedEnd: 0, epochs: epochs))
    case .refill:
      let reset = PartitionReset(start: bounds.first, purgedEnd: 0, epochs: LeaderEpochCheckpoint())
      try await setRemoteStart(bounds.first, reset)
      try await setRemoteStart(nil)
    }
  }
}

extension KafkaFollower {
  /// Drops local segments whose records Kafka has. Nothing is dropped while that is in doubt, because the
  /// segments may be the only copy.
  func trimCache(of log: EventLog) async throws {
    guard hasReadLeaderTopic, obstacle == nil, objection(to: log) == nil else { return }
    try await log.trimCache { partition in
      guard let known = bounds[partition.id],
        log.partition(partition.id, ofTopic: known.topicID) === partition
      else { return 0 }
      return known.end
    }
  }
}
