package import CommandLine
import Core
package import EventLog

/// The facts about a log that are compared with its backup.
package struct LogOutline: Sendable {
  struct Topic: Sendable {
    let name: TopicName
    let timeline: TopicTimeline
    /// The end of each partition; nil if damage hides the end.
    let ends: [Int64?]
    /// True if a tool has marked the topic of a closed log for a new timeline.
    var isMarked = false
  }

  fileprivate var topics: [UUID: Topic] = [:]
  fileprivate let topicListEnd: Int64
  /// See `Manifest.timeline`.
  fileprivate let restoreEpoch: Int32
  /// The partitions that have another record where the backup ends.
  fileprivate var diverged: Set<LogMoment.Key> = []

  /// True if the log and the backup have different records at some offsets, whose number is not known.
  package var hasDiverged: Bool { !diverged.isEmpty }

  /// Describes an open log with all records that were committed before the call.
  package init(of log: EventLog, comparedWith backup: Manifest) async throws {
    try await log.passBarrier()
    try await log.applyCommitted()
    topicListEnd = log.topicList.extent().end.value
    restoreEpoch = log.restoreEpoch
    for topic in log.topics {
      let ends = topic.partitions.map { $0.openingFailure == nil ? $0.extent().end.value : nil }
      topics[topic.id] = Topic(name: topic.name, timeline: topic.timeline, ends: ends)
    }
    // The nodes of a cluster compare their partitions with each other, and a failover must not wait for a read of each partition.
    let compared = backup.partitions.filter {
      log.replica == nil || backup.topicNames[$0.topicID] == .moments
    }
    for (key, digest) in try await log.lastDigests(of: compared) { compare(digest, of: key, with: backup) }
  }

  /// Describes a closed log. It blocks.
  package init(of log: LogDirectory, comparedWith backup: Manifest) throws {
    let marks = try TopicTimelineMarks(in: log.path, files: log.files).topics()
    let timelines = try log.timelines()
    topicListEnd = try log.partition(PartitionID(.metadata, 0)).extent().end.value
    restoreEpoch = backup.timeline
    let backupEnds = backup.ends
    for topic in try log.topics() {
      guard let timeline = timelines[topic.name] else { continue }
      let missing = try log.missingPartitions(of: topic.name)
      // The last step of a recovery heals or reports a partition that cannot be read.
      let ends = topic.partitions.map { id in
        missing.contains(id) ? 0 : try? log.partition(id, of: topic).extent().end.value
      }
      let isMarked = !marks.isDisjoint(with: [topic.name.text, TopicName.metadata.text])
      topics[topic.id] = Topic(name: topic.name, timeline: timeline, ends: ends, isMarked: isMarked)
      for id in topic.partitions {
        let key = LogMoment.Key(topic.id, id.index)
        guard backup.lastDigests[key] != nil, let end = backupEnds[key] else { continue }
        // The record may have been deleted or damaged since, and then shows nothing.
        var reader = try? log.partition(id, of: topic).reader(from: .offset(LogOffset(end - 1)))
        if let digest = try? reader?.next()?.digest(at: end - 1) { compare(digest, of: key, with: backup) }
      }
    }
  }

  private mutating func compare(_ digest: UInt64, of key: LogMoment.Key, with backup: Manifest) {
    if backup.lastDigests[key, default: digest] != digest { diverged.insert(key) }
  }

  /// True if a restore lies between a backup and the log. `varve recover` raises the epoch only by one if it keeps the log.
  package func isRestored(since backup: Manifest) -> Bool {
    !(backup.timeline..<backup.epoch + BackupStamp.skippedEpochs).contains(restoreEpoch)
  }

  /// The numbers of records that the log has after some ends, or had at its last cut, by topic.
  package func records(after ends: [LogMoment.Key: Int64], lastCut: LogMoment?) -> [TopicName: Int] {
    var counts: [TopicName: Int] = [:]
    for (id, topic) in topics where !topic.name.isJournal {
      let isCutCurrent = !topic.isMarked && topic.timeline.beganAt < lastCut?.time ?? 0
      for (index, end) in topic.ends.enumerated() {
        let key = LogMoment.Key(id, index)
        let count = Int(max(end ?? 0, isCutCurrent ? lastCut?.ends[key] ?? 0 : 0) - ends[key, default: 0])
        if count > 0 || diverged.contains(key) { counts[topic.name, default: 0] &+= max(1, count) }
      }
    }
    return counts
  }

  /// The numbers of records that only a backup has, by topic. The recorded cuts do not count.
  package func records(onlyIn backup: Manifest) -> [TopicName: Int] {
    // Only a longer list of topics can have recorded a deletion.
    let mayHaveDeleted = topicListEnd > backup.topicListEnd
    var counts: [TopicName: Int] = [:]
    for extent in backup.partitions {
      guard let name = backup.topicNames[extent.topicID], name != .moments else { continue }
      let ends = topics[extent.topicID]?.ends ?? []
      let end = ends.indices.contains(extent.index) ? ends[extent.index] : mayHaveDeleted ? nil : extent.first
      if let end, end < extent.end { counts[name, default: 0] &+= Int(extent.end - end) }
      if diverged.contains(extent.key) { counts[name, default: 0] &+= 1 }
    }
    return counts
  }
}

/// The relation of a log to the newest state of its backup. The writer of points, the shipper and a recovery all decide by it.
///
/// Within a timeline, a backup continues its predecessor: no end goes back, and no topic vanishes without a recorded deletion.
package enum Continuity: Equatable, Sendable {
  /// The log has all that the backup has.
  case continues
  /// A restore or a repair lies between the two. The log may replace the backup, but only at an operator's command.
  case departs
  /// The backup has records that the log has lost unnoticed, as when a machine returns to a snapshot.
  case isSetBack(evidence: String)
  /// The two have no topic in common.
  case isUnrelated

  package init(of log: LogOutline, after backup: Manifest) {
    guard backup.origins.isEmpty || log.topics.keys.contains(where: { backup.topicNames[$0] != nil }) else {
      self = .isUnrelated
      return
    }
    var behind: Set<TopicName> = []
    var hasForked = false
    var departs = log.isRestored(since: backup)
    for extent in backup.partitions {
      guard let topic = log.topics[extent.topicID] else { continue }
      let timeline = topic.timeline
      let origin = TopicTimeline.ID(value: backup.timelines[extent.topicID] ?? 0) ?? timeline.id
      // A timeline that began before the backup, and not from the backup's timeline, is one that the backup has left behind.
      let isForked =
        topic.isMarked || timeline.descends(from: origin)
        || timeline.id != origin && timeline.beganAt > backup.time
      let end = topic.ends.indices.contains(extent.index) ? topic.ends[extent.index] ?? .max : .max
      let isShort = min(end, timeline.resumption(of: extent.end, in: extent.index, from: origin)) < extent.end
      if isForked { hasForked = true }
      guard isShort || log.diverged.contains(extent.key) else { continue }
      if isForked { departs = true } else { behind.insert(topic.name) }
    }
    if log.topicListEnd < backup.topicListEnd {
      if hasForked { departs = true } else { behind.insert(.metadata) }
    }
    guard !behind.isEmpty else {
      self = departs ? .departs : .continues
      return
    }
    let lacking = log.records(onlyIn: backup)
    let worst = lacking.max { ($0.value, $1.key) < ($1.value, $0.key) }
    self = .isSetBack(
      evidence: worst.map {
        (log.hasDiverged ? "at least " : "") + "\($0.value.counted("record")) of \($0.key)"
          + (lacking.count > 1 ? ", and records of other topics," : "")
      }
        ?? "changes")
  }

  private static let setBackReason = "set_back"

  static func showsSetBack(_ error: any Error) -> Bool { (error as? CommandFailure)?.reason == setBackReason }

  package init(of log: EventLog, after backup: Manifest) async throws {
    self.init(of: try await LogOutline(of: log, comparedWith: backup), after: backup)
  }

  /// The error of a node that must not write to its backup; nil if the log continues the backup.
  package func refusal(at location: String) -> CommandFailure? {
    switch self {
    case .continues: nil
    case .departs:
      CommandFailure(
        .data, "a restore or a repair lies between this node and the newest backup in \(location)",
        hint: "if this node is the one in use, run `varve backup create` once, and the backup goes on")
    case .isSetBack(let evidence):
      CommandFailure(
        .data,
        "the backup in \(location) has \(evidence) that this log lacks, so the node has been set back to an earlier state, or another node has taken its place",
        hint:
          "stop all nodes, and run `varve recover --from-backup` to get the records back; `varve recover --without-backup` gives them up",
        reason: Self.setBackReason)
    case .isUnrelated: Self.otherData(at: location)
    }
  }

  static func otherData(at location: String) -> CommandFailure {
    CommandFailure(
      .data, "\(location) has the backups of other data",
      hint: "restore from there first, or give these backups a location of their own")
  }
}

extension EventLog {
  /// The epoch of the last restore that the log has been through, or 0.
  package var restoreEpoch: Int32 { unsortedTopics.map(\.restoreEpoch).max() ?? 0 }

  /// Returns `Manifest.lastDigests` for the ends of some partitions.
  package func lastDigests(of extents: [PartitionCut.Extent]) async throws -> [LogMoment.Key: UInt64] {
    var digests: [LogMoment.Key: UInt64] = [:]
    try await forEach(extents, ahead: 8) { [self] extent -> UInt64? in
      guard let partitions = topic(id: extent.topicID)?.partitions, partitions.indices.contains(extent.index)
      else { return nil }
      return try await partitions[extent.index].digest(at: extent.end - 1)
    } take: { extent, outcome in
      digests[extent.key] = try outcome.get()
      return true
    }
    return digests
  }
}

extension Partition {
  /// Returns nil if this node has no readable record at an offset.
  fileprivate func digest(at offset: Int64) async throws -> UInt64? {
    var isStored: Bool {
      damage == nil && (extent().first.value..<extent().end.value).contains(offset)
        && !remoteOffsets.contains(offset)
    }
    guard isStored else { return nil }
    do throws(LogError) {
      var reader = try subscription(from: LogOffset(offset))
      return try await reader.nextIfAny()?.digest(at: offset)
    } catch {
      // The damage is reported, and must not stop the backup of all other topics.
      if error.isDamage || !isStored { return nil }
      if case .unknownTopic = error { return nil }
      throw error
    }
  }
}

extension Manifest {
  var topicListEnd: Int64 { end(of: LogMoment.Key(RestoredLog.topicListID, 0)) ?? 0 }
}

extension RecordBatch {
  /// Returns nil if the batch has no record of a producer at an offset. Compaction and erasure remove records, but change none.
  fileprivate func digest(at offset: Int64) -> UInt64? {
    guard !header.attributes.isControl, let stored = try? records().last(where: { $0.offset == offset })
    else { return nil }
    let parts = [stored.record.key, stored.record.value].map { Piece.digest(of: $0 ?? ByteBuffer()) }
    return parts.reduce(UInt64(bitPattern: stored.timestamp)) { $0 &* 31 &+ $1 }
  }
}

extension ByteBuffer {
  /// Returns the digest of a record in the last of these batches.
  func digest(at offset: Int64) throws -> UInt64? {
    var rest = self
    while case let length = try RecordBatchHeader(parsing: rest.readable).totalBytes, length < rest.count {
      rest.consume(length)
    }
    return try RecordBatch(validating: rest).digest(at: offset)
  }
}
