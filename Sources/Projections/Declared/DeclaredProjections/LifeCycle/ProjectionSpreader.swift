import Core
import Database
import Declarations
import EventLog
import Projections
import Publishing
import Runtime

/// The leader's decision whether other nodes own a projection.
///
/// Only a projection that is at rest and works is spread. For a candidate, a drop or an error, the leader takes all partitions back.
/// So the life cycle and the handling of errors run on one node, as they do in any other cluster.
struct ProjectionSpreader: Sendable {
  /// The time for which an owner may leave events unapplied, before the leader looks for the reason itself.
  private static let stallMaximum = Duration.seconds(10)
  /// The time for which the leader keeps a projection after a stall, a drop or an append to an unguarded topic.
  private static let keepingTime = Duration.seconds(60)
  private static let interval = Duration.milliseconds(500)

  let projection: DeclaredProjection

  private var context: DeclaredContext { projection.context }
  private var log: EventLog { context.log }

  func run() async throws {
    guard let ownership = context.settings.ownership else { return }
    var progress: [PartitionID: (position: Int64, time: MonotonicInstant)] = [:]
    while true {
      try await context.time.sleep(until: context.time.tick(in: Self.interval))
      let state = projection.state.withLock { $0 }
      guard log.acceptsAppends, state.lifeCycle.isWriting else { continue }
      if projection.isSpread {
        if hasStalled(state.served, &progress) { keep() }
      } else {
        progress = [:]
      }
      try await decide(in: ownership)
      if state.spreading.failure != nil { projection.update { $0.spreading.failure = nil } }
    }
  }

  private func decide(in ownership: any ProjectionOwnership) async throws {
    await projection.assigning.lock()
    defer { projection.assigning.unlock() }
    if try !maySpread() {
      if projection.isSpread { try await ownership.spread(projection.name, partitions: 0) }
    } else if !projection.isSpread, ownership.hasOtherNodes, let commit = projection.live?.commit {
      for partition in try partitionsToShare(of: commit) ?? [] { try await partition.share() }
      try await ownership.spread(projection.name, partitions: commit.divisions)
    }
  }

  private func maySpread() throws -> Bool {
    let state = projection.state.withLock { $0 }
    guard state.lifeCycle.step == .rest, let tables = state.served, state.live.failure == nil,
      tables.state.failure == nil, tables.state.loss == nil, context.time.monotonic >= state.keptUntil,
      try tables.state.revision.deletedTopic(in: log) == nil,
      let partitions = try partitionsToShare(of: tables.commit)
    else { return false }
    if projection.isSpread { return partitions.allSatisfy(\.isWrittenByAllNodes) }
    return state.runningRevision == tables.state.revision.number && tables.hasPublished.withLock { $0 }
  }

  /// Returns nil while a topic is missing, because only the leader creates topics.
  private func partitionsToShare(of commit: OpenGeneration.Commit) throws -> [Partition]? {
    let revision = commit.state.revision
    var partitions = try commit.writtenPartitions(in: log)
    guard partitions.count(where: { $0.settings.guardedBy == nil }) == commit.declaration.schema.changes.count
    else { return nil }
    if try !commit.declaration.isOrderFree
      && (revision.partitions(in: log).count > 1 || !revision.externalTopics.isEmpty)
    {
      guard log.hasTopic(revision.orderTopic) else { return nil }
      partitions += try log.topic(revision.orderTopic).partitions
    }
    return partitions
  }

  private func hasStalled(
    _ tables: OpenGeneration?, _ progress: inout [PartitionID: (position: Int64, time: MonotonicInstant)]
  ) -> Bool {
    // `maySpread` deals with a topic that is gone.
    guard let state = tables?.state, let ends = try? state.revision.ends(in: log) else { return false }
    let now = context.time.monotonic
    for (id, end) in ends {
      let position = state.positions[id, default: 0]
      if position >= end || progress[id]?.position != position { progress[id] = (position, now) }
    }
    return progress.values.contains { now.since($0.time) > Self.stallMaximum }
  }

  private func keep() {
    projection.state.withLock { $0.keptUntil = context.time.monotonic.advanced(by: Self.keepingTime) }
  }

  /// Makes the leader the owner of all partitions for a while.
  func takeBack() async throws {
    keep()
    if projection.isSpread { try await withdraw() }
  }

  private func withdraw() async throws {
    await projection.assigning.lock()
    defer { projection.assigning.unlock() }
    try await context.settings.ownership?.spread(projection.name, partitions: 0)
  }

  /// Withdraws the assignment, and returns once no other node can write. The leader's own applier then has to begin again.
  func fenceOwners() async throws {
    guard context.settings.ownership != nil, log.acceptsAppends else { return }
    try await withdraw()
    var partitions = try projection.entry.active?.guardedPartitions(in: log) ?? []
    if let tables = projection.live, !tables.isDamaged, !tables.isObserved {
      let count = tables.commit.divisions
      _ = try await tables.store.loop.run { try await Claim(Set(0..<count), of: count, in: tables.store) }
      partitions += try tables.commit.writtenPartitions(in: log).filter { new in
        !partitions.contains { $0 === new }
      }
    }
    try await Partition.takeOver(partitions)
  }
}
