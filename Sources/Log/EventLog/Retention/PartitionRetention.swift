import Disk
import Runtime

/// A retention run over one partition, which deletes expired segments. It runs on the caller's thread, so
/// that tests can simulate a crash at every step.
struct PartitionRetention {
  let table: SegmentTable
  let settings: TopicSettings
  /// The current time, in milliseconds since 1970.
  let now: Int64
  /// The lowest consumer position in the partition.
  let lowest: ConsumerPosition?
  /// Ignores consumer positions.
  var force = false
  /// Checked between segments; true ends the run early.
  var shouldStop: () -> Bool = { false }
  /// Called with the size of each deleted segment.
  var onDelete: (Int) -> Void = { _ in }

  func run(_ history: inout PartitionMaintenance.History) throws(FileError) -> RetentionReport.Part {
    try table.resume(&history)
    var part = RetentionReport.Part(
      partition: table.directory.partition, first: table.extent(.durable).first)
    // The oldest records expire first, and the leader deletes the records in the remote store.
    guard table.remoteOffsets.isEmpty else { return part }
    try table.storeRemoteStart(nil)
    try delete(unreadableSegments(), &history, &part)
    guard settings.cleanup.deletes else { return part }
    var plan = try plan()
    if settings.retentionAge != nil, try rebuildTimeIndexes(of: plan.expired) { plan = try self.plan() }
    try delete(plan.expired, &history, &part)
    if let lowest, !plan.retained.isEmpty {
      part.heldBack = RetentionBlocker(lowest)
      part.heldBackSegments = plan.retained.count
      part.heldBackBytes = plan.retained.reduce(0) { $0 + $1.bytes }
    }
    return part
  }

  private func plan() throws(FileError) -> RetentionPlan {
    RetentionPlan(
      try table.agedSegments(withTimes: settings.retentionAge != nil), settings, now: now,
      lowestPosition: force ? nil : lowest?.position.value)
  }

  /// Rebuilds the time indexes that make their segments look older than they are, because they have lost their last entries.
  ///
  /// - Returns: true if there was such an index.
  private func rebuildTimeIndexes(of segments: [SegmentInfo]) throws(FileError) -> Bool {
    var hasRebuilt = false
    for segment in segments {
      let index = SegmentIndexReader(directory: table.directory, base: segment.base)
      guard let entry = try index.latest() else { continue }
      let file = try table.directory.files.open(table.directory.log(segment.base), .read)
      let start = try index.position(of: segment.base + Int64(entry.relativeOffset), in: file)
      var latest = Int64.min
      _ = try SegmentScanner(isContiguous: false).run(file, from: start, offset: segment.base) { header, _ in
        latest = max(latest, header.maxTimestamp)
      }
      if latest <= entry.timestamp { continue }
      _ = try table.rebuildIndex(of: segment)
      hasRebuilt = true
    }
    return hasRebuilt
  }

  /// The segments before the log start, which only a request to delete records leaves.
  private func unreadableSegments() -> [SegmentInfo] {
    let segments = table.segments
    let first = table.extent(.durable).first.value
    return zip(segments, segments.dropFirst()).prefix { $1.base <= first }.map { $0.0 }
  }

  private func delete(
    _ segments: [SegmentInfo], _ history: inout PartitionMaintenance.History,
    _ part: inout RetentionReport.Part
  ) throws(FileError) {
    guard let last = segments.last, let following = table.segment(after: last.base) else { return }
    try table.announceDeletion(before: following.base)
    for segment in segments {
      if shouldStop() { break }
      // Readers are redirected first, so that a reader that finds the file missing knows that the segment was
      // deleted.
      guard let first = table.recordDeleted(segment.base) else { break }
      history.deletions.append(SegmentDeletion(base: segment.base))
      try table.resume(&history)
      onDelete(segment.bytes)
      part.segments += 1
      part.bytes += segment.bytes
      part.first = LogOffset(first)
    }
  }
}

extension SegmentTable {
  /// All segments, with the latest timestamps of sealed segments if requested.
  func agedSegments(withTimes: Bool) throws(FileError) -> [AgedSegment] {
    let segments = segments
    var aged: [AgedSegment] = []
    for (index, segment) in segments.enumerated() {
      let isSealed = index + 1 < segments.count
      var latest = isSealed && withTimes ? try latestTimestamp(segment) : nil
      if let timestamp = latest, timestamp < 0 {
        // Records without a timestamp have -1, which says nothing about their age.
        latest = try directory.files.status(of: directory.log(segment.base)).modified.milliseconds
      }
      aged.append(AgedSegment(info: segment, latest: latest))
    }
    return aged
  }

  /// Finishes work that an earlier run started and failed to complete.
  func resume(_ history: inout PartitionMaintenance.History) throws(FileError) {
    let reopenCount = reopenCount
    if history.reopenCount != reopenCount {
      // Recovery has cleaned up the directory, so the old state is obsolete.
      history = PartitionMaintenance.History(reopenCount: reopenCount)
    }
    if let base = history.cleaned {
      if try directory.files.exists(directory.cleaned(base)) {
        try directory.files.remove(directory.cleaned(base))
      }
      history.cleaned = nil
    }
    if var replacement = history.replacement {
      defer { history.replacement = replacement }
      try replacement.run(self)
    }
    history.replacement = nil
    while let deletion = history.deletions.first {
      try deletion.run(directory)
      history.deletions.removeFirst()
    }
  }

  /// The latest timestamp in a sealed segment. A missing or damaged index is rebuilt.
  func latestTimestamp(_ segment: SegmentInfo) throws(FileError) -> Int64 {
    let index = SegmentIndexReader(directory: directory, base: segment.base)
    if let latest = try index.latest() { return latest.timestamp }
    // A segment without a valid batch expires like a segment whose records have no timestamps.
    return try rebuildIndex(of: segment).latest?.timestamp ?? -1
  }

  fileprivate func rebuildIndex(of segment: SegmentInfo) throws(FileError) -> IndexBuilder {
    let builder = try SegmentIndexReader(directory: directory, base: segment.base).scan().index
    try IndexFiles.replace(directory, with: builder)
    return builder
  }
}

/// A segment and its latest timestamp.
struct AgedSegment: Hashable {
  let info: SegmentInfo
  /// The latest timestamp in milliseconds; nil for the active segment, whose age does not matter.
  let latest: Int64?
}

/// The segments of a partition that retention deletes.
struct RetentionPlan: Hashable {
  /// Expired segments, oldest first.
  var expired: [SegmentInfo] = []
  /// Expired segments that are retained for consumers.
  var retained: [SegmentInfo] = []

  /// - Parameters:
  ///   - segments: all segments, oldest first. The last segment is active and is retained.
  ///   - lowestPosition: the lowest position that must remain readable; nil for none.
  init(_ segments: [AgedSegment], _ settings: TopicSettings, now: Int64, lowestPosition: Int64?) {
    var excess = Int.min
    if let bytesMaximum = settings.retentionBytes {
      excess = segments.reduce(-bytesMaximum) { $0 + $1.info.bytes }
    }
    let latestKept = settings.retentionAge.map { now - $0.boundedMilliseconds }
    for (segment, following) in zip(segments, segments.dropFirst()) {
      // At least `retentionBytes` must remain.
      let isExcess = excess >= segment.info.bytes
      let isOld =
        if let latestKept, let latest = segment.latest { latest < latestKept } else { false }
      guard isExcess || isOld else { break }
      excess -= isExcess ? segment.info.bytes : 0
      if retained.isEmpty && following.info.base <= lowestPosition ?? .max {
        expired.append(segment.info)
      } else {
        retained.append(segment.info)
      }
    }
  }
}

extension Duration {
  /// The duration in milliseconds, clamped to a range that can be added to the current time, or subtracted
  /// from it.
  var boundedMilliseconds: Int64 {
    let (seconds, attoseconds) = components
    if seconds < 0 { return 0 }
    return min(seconds, 1 << 40) * 1000 + attoseconds / 1_000_000_000_000_000
  }
}

/// The result of retention by partition.
public struct RetentionReport: Hashable, Sendable {
  public struct Part: Hashable, Sendable {
    public let partition: PartitionID
    public internal(set) var segments = 0
    public internal(set) var bytes = 0
    /// The first retained offset.
    public internal(set) var first: LogOffset
    /// The consumer or snapshot that keeps further expired segments.
    public internal(set) var heldBack: RetentionBlocker?
    /// The number of segments that are retained only for `heldBack`.
    public internal(set) var heldBackSegments = 0
    public internal(set) var heldBackBytes = 0
  }

  public internal(set) var partitions: [Part] = []

  public var segments: Int { partitions.reduce(0) { $0 + $1.segments } }
  public var bytes: Int { partitions.reduce(0) { $0 + $1.bytes } }
}

/// The consumer or snapshot that keeps retention or compaction from deleting records.
public struct RetentionBlocker: Hashable, Sendable {
  /// The consumer's name. A snapshot has the name of its projection.
  public let name: ConsumerName
  public let kind: ConsumerKind
  /// The offset of the first record that the consumer or snapshot has not processed.
  public let position: LogOffset

  public init(_ position: ConsumerPosition) {
    name = position.name
    kind = position.kind
    self.position = position.position
  }
}

extension RetentionBlocker: CustomStringConvertible {
  /// For example `consumer search at offset 40`.
  public var description: String { "\(kind.rawValue) \(name) at offset \(position)" }
}
