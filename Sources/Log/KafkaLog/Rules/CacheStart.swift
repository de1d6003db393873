import EventLog

/// A follower's plan for the records of a partition that lie before the records on its disk.
enum CacheStart: Equatable {
  /// The disk has all records from Kafka's first record on, or is about to get them.
  case whole
  /// The records before the local start are read from Kafka.
  case partial
  /// The empty partition begins at Kafka's end.
  case skip
  /// The node has to have all records, and copies the partition again.
  case refill

  /// The size up to which a partition is always copied, which takes less time than its readers would spend on
  /// requests to Kafka.
  private static let copiedBytesMaximum = 8 << 20

  /// True if a node can do without all records of a partition. Other compacted topics stay whole, because a projection compares the
  /// progress of their compaction with its own position.
  static func mayTrack(_ bounds: PartitionBounds, isChangeTopic: Bool) -> Bool {
    let sparseEnd = isChangeTopic && bounds.isCompacted ? 0 : bounds.sparseEnd
    return max(bounds.producersEnd, sparseEnd) <= bounds.first && bounds.first < bounds.end
  }

  /// - Parameter cacheBytes: nil if the partition stays whole.
  init(_ local: ReplicaProgress, _ bounds: PartitionBounds, cacheBytes: Int?) {
    let lacksRecords = local.first > max(bounds.first, bounds.deletedBefore, local.deletedBefore)
    guard let cacheBytes else {
      self = lacksRecords ? .refill : .whole
      return
    }
    // Batches with idempotent producers or the gaps of a repair cannot be skipped, because a later leader
    // learns of these only from the batches.
    let maySkip =
      max(local.end, bounds.producersEnd, bounds.sparseEnd) <= bounds.first && bounds.first < bounds.end
    let isLarge = bounds.totals.bytes > min(Self.copiedBytesMaximum, cacheBytes / 4)
    self = maySkip && isLarge ? .skip : lacksRecords ? .partial : .whole
  }
}
