import Runtime

extension TopicName {
  /// The name prefix of baseline topics. A baseline topic has the rows that take the place of a domain's
  /// deleted events.
  public static let baselinePrefix = "varve.baseline."

  public var baselines: TopicName { get throws(LogError) { try TopicName(Self.baselinePrefix + text) } }
}

extension EventLog {
  /// True if the history of a domain's topic is limited, or has been.
  public func hasBaselines(of topic: TopicName) -> Bool {
    // A name that is too long for the prefix cannot be the name of a domain's topic.
    (try? topic.baselines).map(hasTopic) ?? false
  }

  /// The offset at which a consumer of a whole partition continues. A new consumer begins with the first
  /// record. If the topic's history is limited, that position is committed, so that the limit does not delete
  /// the record.
  public func start(of consumer: ConsumerName, in id: PartitionID) async throws(LogError) -> LogOffset {
    if let stored = position(of: consumer, in: id) { return stored.position }
    let first = try partition(id).extent().first
    if hasBaselines(of: id.topic) { try await commit(consumer, id, position: first) }
    return first
  }
}

/// Records leave the disk only with their whole segment, so a limit of history works with the boundaries of segments.
extension Partition {
  /// The base offset of the segment that contains an offset, or of the active segment for a later offset. An
  /// offset in the remote store is returned unchanged, because records there can be deleted up to any offset.
  public func segmentStart(of offset: LogOffset) -> LogOffset {
    if remoteOffsets.contains(offset.value) { return offset }
    return LogOffset(table.segments.last { $0.base <= offset.value }?.base ?? 0)
  }

  /// Returns when all records so far are in sealed segments.
  public func seal() async throws(LogError) {
    let end = extent(.written).end
    try await takeOver()
    if segmentStart(of: nextOffset) < end { updateWriterRequests { $0.seal = true } }
    while segmentStart(of: nextOffset) < end {
      // This throws if the partition has stopped.
      try await sync()
      do { try await shared.time.sleep(for: .milliseconds(5)) } catch { throw .cancelled }
    }
  }

  /// Lets a partition without records begin at a later offset, to restore a partition whose first records
  /// were deleted.
  public func begin(at start: LogOffset) async throws(LogError) {
    precondition(shared.replica == nil, "a follower begins where its leader does")
    let first = extent().first
    guard nextOffset == first else { throw .conflict(id, expectedNext: first, next: nextOffset) }
    try await performWithoutMaintenance(
      .reset(PartitionReset(start: start.value, purgedEnd: 0, epochs: LeaderEpochCheckpoint())))
  }
}
