import Core
import Disk
import Observability
import Protobuf
import Runtime

/// The state that is read under one lock with the high watermarks when a cut of the log is taken.
struct CommitState {
  /// The number of times that a high watermark or a log start has risen. It saves an idle log from inspecting its partitions.
  var count = 0
  /// The producers whose transactions are committed, although some partitions may still lack their markers.
  var committedProducers: Set<Int64> = []
}

/// The state for recording and looking up the cuts of an open log. A cut has the ends of all partitions at
/// one instant.
struct MomentState: Sendable {
  struct Cache {
    var table = MomentTable()
    var topicID: UUID?
    var next = LogOffset.zero
  }

  /// The cuts that have been read so far. The lock is taken only on the blocking pool, since reading and
  /// thinning take time.
  let cache = LockedValue(Cache())
  /// Held while a cut is taken and appended.
  let recording = AsyncMutex()
  /// The value of `CommitState.count` and the time at the last cut that this process has taken.
  let last = LockedValue<(commits: Int, time: Int64)?>(nil)
}

extension MomentTable {
  fileprivate static let partition = PartitionID(.moments, 0)

  fileprivate mutating func read(_ reader: inout BatchReader) throws(LogError) {
    while let batch = try reader.next() {
      do throws(RecordError) { try apply(batch) } catch {
        throw .record(Self.partition, LogOffset(batch.header.baseOffset), error)
      }
    }
  }
}

extension LogDirectory {
  /// Reads the recorded cuts. It blocks.
  public func moments() throws(LogError) -> MomentTable {
    var table = MomentTable()
    guard try catalogue().topic(.moments) != nil else { return table }
    var reader = try partition(MomentTable.partition).reader(from: .beginning)
    try table.read(&reader)
    return table
  }
}

/// The leader records cuts in a topic, so they are replicated, verified and backed up like all other records.
extension EventLog {
  /// The interval at which `recordMoment` has to be called.
  public static let momentInterval = Duration.seconds(1)

  /// Runs `body` with the recorded cuts, on the blocking pool.
  public func withMoments<Output: Sendable>(_ body: @escaping @Sendable (MomentTable) -> Output)
    async throws(LogError) -> Output
  {
    guard hasTopic(.moments) else { return body(MomentTable()) }
    let id = try topic(.moments).id
    let records = try partition(MomentTable.partition)
    return try await shared.pool.perform { [shared] () throws(LogError) in
      try shared.moments.cache.withLock { cache throws(LogError) in
        let extent = records.extent()
        if cache.topicID != id || cache.next < extent.first || cache.next > extent.end {
          cache = MomentState.Cache(topicID: id, next: extent.first)
        }
        if cache.next < extent.end {
          var reader = try records.reader(from: .offset(cache.next))
          try cache.table.read(&reader)
          cache.next = reader.nextOffset
        }
        return body(cache.table)
      }
    }
  }

  /// Makes cuts count a producer's open transaction as committed, from its durable decision until all its markers are durable.
  public func setCommitted(_ isCommitted: Bool, producer: Int64) {
    shared.committing.withLock { state in
      if isCommitted {
        state.committedProducers.insert(producer)
      } else {
        state.committedProducers.remove(producer)
      }
    }
  }

  /// Records a cut if the log has changed since the last cut.
  ///
  /// - Parameter pause: the least time after the last cut.
  public func recordMoment(after pause: Duration = .zero) async throws(LogError) {
    await shared.moments.recording.lock()
    defer { shared.moments.recording.unlock() }
    let commits = shared.committing.withLock { $0.count }
    if let last = shared.moments.last.withLock({ $0 }),
      case let age = shared.time.wall.milliseconds - last.time,
      age >= 0, last.commits == commits || age < pause.boundedMilliseconds
    {
      return
    }
    let records = try await momentRecords()
    let (time, event) = try await withMoments { [self] table in
      let moment = currentMoment(after: table)
      return (moment.time, table.event(adding: moment))
    }
    if let event { try await append(event, to: records) }
    shared.moments.last.withLock { $0 = (commits, time) }
  }

  /// Records a final cut for a single node or a command. In a cluster, the next leader records that cut.
  public func recordLastMoment() async {
    guard shared.replica == nil, hasTopic(.moments) else { return }
    do throws(LogError) {
      try await syncPartitions()
      if shared.committing.withLock({ $0.count > 0 }) { try await recordMoment() }
    } catch {
      // The next cut covers these changes.
      shared.logger.warning("recording a moment failed", ["cause": .error(error)])
    }
  }

  /// Stops the partitions that end before the last recorded cut, as after an older copy of a directory was put back. Their missing
  /// records count as damage, which healing or a repair ends. In a cluster, the other nodes show such a loss.
  func stopPartitionsBehindLastMoment() async throws(LogError) {
    guard let moment = try await withMoments({ $0.latest }) else { return }
    let marks = TopicTimelineMarks(in: path, files: shared.files)
    let marked = try await shared.pool.perform { () throws(LogError) in try marks.topics() }
    if marked.contains(TopicName.metadata.text) { return }
    for topic in topics where !topic.name.isJournal {
      // A loss that begins a timeline is known already.
      if marked.contains(topic.name.text) || topic.timeline.beganAt >= moment.time { continue }
      for partition in topic.partitions where partition.status == .open {
        let end = moment.ends[LogMoment.Key(topic.id, partition.id.index), default: 0]
        if partition.extent().end.value < end { try await partition.noteLoss(before: end) }
      }
    }
  }

  /// Replaces all recorded cuts.
  public func replaceMoments(with table: MomentTable) async throws(LogError) {
    try await append(table.replacement, to: momentRecords())
  }

  private func currentMoment(after table: MomentTable) -> LogMoment {
    var found: [(key: LogMoment.Key, end: Int64?)] = []
    var moment = LogMoment(time: 0)
    shared.committing.withLock { state in
      for (id, partitions) in partitionsByTopic {
        for partition in partitions where partition.id.topic != .moments {
          let key = LogMoment.Key(id, partition.id.index)
          let end = partition.extent().end
          found.append((key, partition.openingFailure == nil ? end.value : nil))
          guard partition.lastStableOffset < end else { continue }
          for entry in partition.producers
          where entry.currentTransactionFirstOffset >= 0
            && !state.committedProducers.contains(entry.producerID)
          {
            moment.openTransactions[key, default: [:]][entry.producerID] = entry.currentTransactionFirstOffset
          }
        }
      }
      moment.time = shared.time.wall.milliseconds
    }
    // A partition that could not be opened has not changed.
    for (key, end) in found { moment.ends[key] = end ?? table.ends[key] }
    return moment
  }

  private func momentRecords() async throws(LogError) -> Partition {
    var settings = TopicSettings()
    settings.preallocation = .none
    // The limits are high because a single record holds all the cuts that are left after thinning.
    settings.recordBytesMaximum = 32 << 20
    settings.batchBytesMaximum = 32 << 20
    settings.queueBytesMaximum = 64 << 20
    return try await topic(.moments, creating: settings).partitions[0]
  }

  private func append(_ event: Varve_Log_V1_CutsRecorded, to records: Partition) async throws(LogError) {
    let isReplacement = event.cutsBefore == 0 && records.nextOffset > .zero
    // Records leave the disk only with their whole segment.
    if isReplacement { try await records.seal() }
    let receipt = try await records.append(EventLogCatalogue.Change.record(nil, event))
    if isReplacement { try await deleteRecords(in: records.id, before: receipt.first) }
  }
}
