/// The sums over all batches of a partition up to some batch. They never fall, so a bisection can find any value.
struct RunningTotals: Hashable, Sendable {
  var bytes: Int64 = 0
  /// The latest timestamp, in milliseconds since 1970.
  var latest: Int64 = 0
  /// The difference between `latest` and `retentionTime`. It is stored instead of that time, because it is usually 0.
  var excess: Int64 = 0

  /// The latest timestamp if no batch counts as later than its arrival. By `latest`, one record from the future would keep all
  /// later records from expiring, even after its own deletion.
  var retentionTime: Int64 { latest &- excess }

  /// Adds a batch. Records without a timestamp are as old as their arrival.
  mutating func add(bytes count: Int, timestamp: Int64, now: Int64) {
    let time = timestamp < 0 ? now : timestamp
    let retained = max(retentionTime, min(time, now))
    bytes += Int64(count)
    latest = max(latest, time)
    excess = latest &- retained
  }
}

/// A binary search for the position in Kafka after the last record of a partition for which `isEarly` is
/// true. It does no I/O.
struct StampSearch {
  /// The first record of the log at or after a Kafka offset.
  struct Probe {
    /// The Kafka offsets from the requested offset to the offset of the record.
    let kafka: ClosedRange<Int64>
    let offset: Int64
    let totals: RunningTotals
  }

  /// The position after the last record that is known to be too early. A reader that starts there notices any
  /// loss of records.
  private(set) var place: (kafka: Int64, offset: Int64)
  /// The first offset of the brokers, which compaction may have moved.
  var floor: Int64 = 0
  /// The number of offsets by which `place` may be too early.
  var tolerance: Int64 = 0
  private var high: Int64
  private let isEarly: (Probe) -> Bool

  init(_ bounds: PartitionBounds, isEarly: @escaping (Probe) -> Bool) {
    place = (bounds.kafkaFirst, bounds.first)
    high = bounds.kafkaEnd
    self.isEarly = isEarly
  }

  /// The Kafka offset to probe; nil when `place` is found.
  var next: Int64? {
    let low = max(place.kafka, floor)
    return high - low > tolerance ? low + (high - low) / 2 : nil
  }

  /// Narrows the search with a probe of the partition, which may come from an earlier search.
  mutating func take(_ probe: Probe) {
    if !isEarly(probe) {
      noteNoEarlyRecord(from: probe.kafka.lowerBound)
    } else if probe.kafka.upperBound >= place.kafka {
      place = (probe.kafka.upperBound + 1, probe.offset + 1)
    }
  }

  mutating func noteNoEarlyRecord(from kafkaOffset: Int64) { high = min(high, kafkaOffset) }
}
