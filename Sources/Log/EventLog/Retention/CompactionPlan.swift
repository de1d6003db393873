import Runtime

/// Decides whether a partition needs compaction, and which segments are merged.
struct CompactionPlan: Hashable {
  /// Sealed segments that are old enough, oldest first.
  let segments: [SegmentInfo]
  /// The offset after these segments.
  let end: Int64
  /// Bytes of these segments that were not compacted before.
  let dirtyBytes: Int

  /// A pass is due when at least this fraction of the segments is new.
  static let dirtyRatioMinimum = 0.5
  /// The least amount of new data for a pass. A pass for less is not worth the seeks.
  static let dirtyBytesMinimum = 1 << 20

  /// - Parameters:
  ///   - all: all segments, oldest first. The last segment is active and is not compacted.
  ///   - compactedEnd: the end of the last pass.
  ///   - lastStableOffset: segments with records of open transactions are not compacted.
  init(
    _ all: [AgedSegment], _ settings: TopicSettings, now: Int64, compactedEnd: Int64,
    lastStableOffset: Int64 = .max
  ) {
    let latestTouched = now - settings.compactionLag.boundedMilliseconds
    var segments: [SegmentInfo] = []
    var end = all.first?.info.base ?? 0
    var dirtyBytes = 0
    for (segment, following) in zip(all, all.dropFirst()) {
      if settings.compactionLag > .zero, let latest = segment.latest, latest > latestTouched { break }
      if following.info.base > lastStableOffset { break }
      segments.append(segment.info)
      end = following.info.base
      if end > compactedEnd { dirtyBytes += segment.info.bytes }
    }
    self.segments = segments
    self.end = end
    self.dirtyBytes = dirtyBytes
  }

  var isDue: Bool {
    let bytes = segments.reduce(0) { $0 + $1.bytes }
    return dirtyBytes >= Self.dirtyBytesMinimum
      && Double(dirtyBytes) >= Self.dirtyRatioMinimum * Double(bytes)
  }

  /// Divides the segments that begin before `end` into groups, each of which is merged into one segment.
  func groups(before end: Int64, segmentBytesMaximum: Int) -> [Group] {
    var groups: [Group] = []
    for (index, segment) in segments.enumerated() where segment.base < end {
      let next = index + 1 < segments.count ? segments[index + 1].base : self.end
      if let last = groups.last, last.bytes + segment.bytes <= segmentBytesMaximum,
        next - last.range.lowerBound <= IndexBuilder.relativeOffsetMaximum
      {
        groups[groups.count - 1].append(segment, next: next)
      } else {
        groups.append(Group(segments: [segment], range: segment.base..<next))
      }
    }
    return groups
  }

  /// Adjacent segments that are merged into one.
  struct Group: Hashable {
    private(set) var segments: [SegmentInfo]
    /// The offsets from the base of the first segment to the base of the segment after the group.
    private(set) var range: Range<Int64>

    init(segments: [SegmentInfo], range: Range<Int64>) {
      self.segments = segments
      self.range = range
    }

    var bytes: Int { segments.reduce(0) { $0 + $1.bytes } }

    mutating func append(_ segment: SegmentInfo, next: Int64) {
      segments.append(segment)
      range = range.lowerBound..<next
    }
  }
}

/// The schedule that keeps a topic's `compactionLagMaximum`: once in each period the active segment is sealed,
/// and everything up to there is compacted however little is new.
///
/// The timestamps of records are not used, because a producer could postpone a deletion with them. The age of
/// the records that a start finds is unknown, so the first period ends at once.
struct CompactionDeadline {
  private var periodStart: MonotonicInstant?
  /// The offset before which records are due for compaction.
  private var end: Int64 = 0
  /// The earliest time at which a remaining tombstone may be removed, in milliseconds since 1970.
  var tombstoneHorizon: Int64?

  /// Begins the next period if the current one is over. The caller then seals the active segment.
  ///
  /// - Parameters:
  ///   - end: the end of the partition.
  ///   - interval: the time between two maintenance runs.
  mutating func advance(
    to end: Int64, _ settings: TopicSettings, now: MonotonicInstant, interval: Duration
  ) -> Bool {
    guard settings.cleanup.compacts, let maximum = settings.compactionLagMaximum else { return false }
    // The period is shortened by two runs: one run notices the end of the period, and the next run compacts
    // the records that are old enough by then.
    let period = maximum - settings.compactionLag - interval * 2
    if let periodStart, now.since(periodStart) < period { return false }
    periodStart = now
    self.end = end
    return true
  }

  /// - Parameter now: the current time, in milliseconds since 1970.
  func isDue(_ plan: CompactionPlan, compactedEnd: Int64, now: Int64) -> Bool {
    compactedEnd < min(end, plan.end) || tombstoneHorizon.map { $0 <= now } ?? false
  }
}

/// The result of compaction by partition.
public struct CompactionReport: Hashable, Sendable {
  public struct Totals: Hashable, Sendable {
    public internal(set) var segments = 0
    public internal(set) var bytes = 0
    public internal(set) var records = 0

    static func += (left: inout Totals, right: Totals) {
      left.segments += right.segments
      left.bytes += right.bytes
      left.records += right.records
    }
  }

  public struct Part: Hashable, Sendable {
    public let partition: PartitionID
    /// The sealed segments that were considered.
    public internal(set) var before = Totals()
    /// The same offsets after compaction.
    public internal(set) var after = Totals()
    /// Number of keys with new records.
    public internal(set) var keys = 0
    /// The offset before which each key occurs once.
    public internal(set) var compactedEnd: LogOffset
    /// The number of expired tombstones that were retained for a consumer.
    public internal(set) var heldBackTombstones = 0
    /// The consumer with the lowest position.
    public internal(set) var heldBack: RetentionBlocker?
    /// True if more is to be done: the pass was stopped, or exceeded the number of keys of one pass.
    public internal(set) var isPartial = false
  }

  /// The results, only for partitions of compacted topics.
  public internal(set) var partitions: [Part] = []

  public var before: Totals { partitions.reduce(into: Totals()) { $0 += $1.before } }
  public var after: Totals { partitions.reduce(into: Totals()) { $0 += $1.after } }
}
