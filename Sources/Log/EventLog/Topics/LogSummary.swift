import Runtime

/// The totals of a log. They are counted in memory, in time proportional to the number of partitions and positions.
public struct LogSummary: Sendable {
  public struct ActiveTopic: Hashable, Sendable {
    public let name: TopicName
    /// The latest timestamp in the topic's active segments, in milliseconds.
    public let timestamp: Int64
    /// The offset ranges of the topic's partitions, which change when records are appended or deleted.
    public let extents: [OffsetRange]
  }

  public private(set) var records: Int64 = 0
  public private(set) var bytes = 0
  public let consumers: Int
  /// The topics with the latest records, the latest first.
  public private(set) var active: [ActiveTopic] = []

  public init(of log: EventLog, activeMaximum: Int) {
    let (topics, catalogue) = log.state.withLock { ($0.topics, $0.catalogue) }
    consumers = catalogue.consumerCount
    for topic in topics.values {
      var latest: Int64?
      for partition in topic.partitions {
        let extent = partition.extent()
        // An import can set any offsets, so the sum is capped to prevent an overflow.
        records += min(extent.end.value - extent.first.value, .max - records)
        bytes += partition.storedBytes
        if extent.end > extent.first { latest = max(latest ?? 0, partition.table.latestActiveTimestamp ?? 0) }
      }
      guard let latest else { continue }
      let place = active.lastIndex { $0.timestamp >= latest }.map { $0 + 1 } ?? 0
      guard place < activeMaximum else { continue }
      active.insert(
        ActiveTopic(name: topic.name, timestamp: latest, extents: topic.partitions.map { $0.extent() }),
        at: place)
      if active.count > activeMaximum { active.removeLast() }
    }
  }
}
