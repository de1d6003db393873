import Core
import Database
public import EventLog
import Observability
public import Runtime

/// An operator's decision to give up the events that a partition has lost. It is an event, so it holds on every node: a replay passes
/// the gaps, and tables that may still contain the lost events are rebuilt.
struct AcceptedLoss: Sendable {
  let projection: ProjectionName
  let partition: PartitionID
  let topicID: String
  let gaps: KnownGaps

  var event: Varve_Projections_V1_LossAccepted {
    var event = Varve_Projections_V1_LossAccepted()
    event.projection = projection.text
    event.topicID = topicID
    event.topic = partition.topic.text
    event.partition = UInt32(partition.index)
    event.gaps = gaps.ranges.flatMap { [$0.lowerBound.value, $0.upperBound.value] }
    return event
  }
}

extension AcceptedLoss {
  init?(_ event: Varve_Projections_V1_LossAccepted) throws(LogError) {
    let bounds = event.gaps
    guard let projection = ProjectionName(event.projection), bounds == bounds.sorted(), bounds.first ?? 0 >= 0
    else { return nil }
    let gaps = stride(from: 1, to: bounds.count, by: 2).map {
      LogOffset(bounds[$0 - 1])..<LogOffset(bounds[$0])
    }
    self.init(
      projection: projection, partition: PartitionID(try TopicName(event.topic), Int(event.partition)),
      topicID: event.topicID, gaps: KnownGaps(gaps))
  }
}

extension KnownGaps {
  func covers(_ gap: Range<LogOffset>) -> Bool { allow(gap.upperBound, after: gap.lowerBound) }

  fileprivate var offsetCount: Int64 { ranges.reduce(0) { $0 + ($1.upperBound.value - $1.lowerBound.value) } }
}

extension ReadModels {
  /// Builds tables from the events that remain, records the gaps as accepted, and makes the tables current.
  /// Only an operator may request this. A log that is merely shorter than this node's tables needs no
  /// decision in the log.
  ///
  /// - Parameters:
  ///   - mayDecide: false if this node cannot append. It then throws `LogError.notLeader` at a gap that is
  ///     not accepted yet.
  ///   - log: opens the log for writing.
  public func acceptLoss(
    of projection: some Projection, from source: any EventSource, on loop: EventLoop, mayDecide: Bool,
    progress: @escaping @Sendable (ReplayProgress) -> Void = { _ in }, log: () async throws -> EventLog
  ) async throws -> RebuiltTables {
    let name = projection.name
    let replaced = try await generationToReplace(of: name)
    let check = try await LossCheck(of: projection, in: self, against: source)
    try check.requireIntactLog()
    guard mayDecide || check.acceptsListedGaps else { throw LogError.notLeader }
    let found = LockedValue<[PartitionID: [Range<LogOffset>]]>([:])
    let collecting = GapRule { [known = check.gapRule] gap, partition in
      if !known.passes(gap, partition) { found.withLock { $0[partition, default: []].append(gap) } }
      return true
    }
    // An unfinished generation is not resumed, since it may contain events that are now given up.
    let generation = try await newGeneration(of: name, version: projection.version)
    let positions = try await fill(
      generation, of: projection, from: source, by: collecting, on: loop, progress)
    func gaps(of partition: PartitionID) -> KnownGaps {
      let end = positions[partition] ?? .zero
      let new = found.withLock { $0[partition] ?? [] } + check.listedGaps(of: partition)
      let all = check.acceptedGaps(of: partition).before(end).union(new)
      // More gaps than an event can list are accepted as a whole.
      return all.ranges.count <= KnownGaps.rangesMaximum ? all : KnownGaps([.zero..<end])
    }
    do {
      for partition in check.partitions where gaps(of: partition) != check.acceptedGaps(of: partition) {
        guard mayDecide else { throw LogError.notLeader }
        let loss = AcceptedLoss(
          projection: name, partition: partition, topicID: check.topicID?.description ?? "",
          gaps: gaps(of: partition))
        try await log().record(.lossAccepted(loss.event), about: name)
      }
    } catch {
      // A later rebuild would resume these tables without any decision.
      try await drop(generation)
      throw error
    }
    try await makeCurrent(generation, at: positions, ofTopic: check.topicID, without: gaps)
    return RebuiltTables(generation: generation, replaced: replaced, positions: positions)
  }

  fileprivate func fill(
    _ generation: Generation, of projection: some Projection, from source: any EventSource, by rule: GapRule,
    on loop: EventLoop, _ progress: @escaping @Sendable (ReplayProgress) -> Void = { _ in }
  ) async throws(EngineError) -> [PartitionID: LogOffset] {
    let store = try await open(generation, on: loop)
    return try await store.closing {
      try await Replay(projection, from: source).stopping(by: rule).run(into: store, progress: progress)
    }
  }

  fileprivate func makeCurrent(
    _ generation: Generation, at positions: [PartitionID: LogOffset], ofTopic topicID: UUID?,
    without gaps: (PartitionID) -> KnownGaps
  ) async throws(EngineError) {
    // Once the log has grown again, a snapshot with the lost events would look like a valid snapshot.
    try snapshotStore?.setAsideSnapshots(before: generation)
    try await makeCurrent(generation)
    guard let topicID else { return }
    for (partition, end) in positions {
      let range = AppliedRange(topicID: topicID, end: end.value, offsetsGivenUp: gaps(partition).offsetCount)
      try record(range, of: generation.projection, in: partition)
    }
  }
}

extension ProjectionEngine {
  /// True if this node's own tables have not been rebuilt for an accepted loss, and a rebuild would lose nothing else.
  func hasLossToFollow(_ service: any RunningProjection) async throws(EngineError) -> Bool {
    try await decisions.update(from: log)
    for partition in service.tables.partitions {
      let accepted = decisions[service.name].acceptedGaps(in: partition, ofTopic: service.tables.topicID)
      // A follower may get the decision before its log reaches the gap.
      guard let last = accepted.ranges.last, log.durableEnd(of: partition) ?? .zero >= last.upperBound,
        let applied = try readModels.appliedRange(of: service.name, in: partition),
        applied.offsetsGivenUp != accepted.offsetCount
      else { continue }
      return try await LossCheck(of: service.definition, in: readModels, against: service.source)
        .acceptsListedGaps
    }
    return false
  }

  /// Builds a generation without the events that an operator has given up, and makes it current.
  func followLoss(of service: any RunningProjection) async throws(EngineError) -> Generation {
    logger.warning("rebuilding read model after an accepted loss", ["projection": .string(service.name.text)])
    let check = try await LossCheck(of: service.definition, in: readModels, against: service.source)
    try check.requireIntactLog()
    try await check.requireAppliedRanges()
    let generation = try await readModels.newGeneration(of: service.name, version: service.version)
    let positions: [PartitionID: LogOffset]
    do {
      positions = try await readModels.fill(
        generation, of: service.definition, from: service.source, by: check.gapRule, on: service.tables.loop)
    } catch {
      // Drop the unfinished generation, because the next attempt creates a new generation.
      try await readModels.drop(generation)
      throw error
    }
    try await readModels.makeCurrent(
      generation, at: positions, ofTopic: check.topicID, without: check.acceptedGaps)
    return generation
  }
}
