import Log

/// A follower's plan for the records of a partition that lie before those on its disk.
enum CacheStart: Equatable {
  /// The disk has all records from Kafka's first one on, or is about to get them.
  case whole
  /// The records before the local start are read from Kafka.
  case partial
  /// The empty partition begins at Kafka's end.
  case skip
  /// The node has to have all records, and copies the partition again.
  case refill

  /// A partition up to this size is copied in less time than its readers would spend on asking Kafka.
  private static let copiedBytesMaximum = 8 << 20

  /// - Parameter cacheBytes: nil if the partition stays whole.
  init(_ local: ReplicaProgress, _ bounds: PartitionBounds, cacheBytes: Int?) {
    let lacksRecords = local.first > max(bounds.first, bounds.deletedBefore, local.deletedBefore)
    guard let cacheBytes else {
      self = lacksRecords ? .refill : .whole
      return
    }
    // Only the batches tell a later leader of idempotent producers, and of the gaps of a repair.
    let maySkip =
      max(local.end, bounds.producersEnd, bounds.sparseEnd) <= bounds.first && bounds.first < bounds.end
    let isLarge = bounds.totals.bytes > min(Self.copiedBytesMaximum, cacheBytes / 4)
    self = maySkip && isLarge ? .skip : lacksRecords ? .partial : .whole
  }
}
