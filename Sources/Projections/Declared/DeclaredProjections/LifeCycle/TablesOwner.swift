import Core
import Database
import Declarations
import EventLog
public import Projections
import Publishing
import Runtime

/// The assignment of declared projections to the nodes of a cluster that has its log on Kafka and its tables in PostgreSQL.
public protocol ProjectionOwnership: Sendable {
  /// The partitions that the leader has given to this node; nil if the leader keeps the whole projection.
  func ownPartitions(of projection: ProjectionName) -> Set<Int>?
  /// True if there are nodes besides the leader that could own partitions.
  var hasOtherNodes: Bool { get }
  /// On the leader, spreads the partitions of a projection over the nodes. With a count of zero, the leader takes them back.
  func spread(_ projection: ProjectionName, partitions count: Int) async throws
}

/// Applies the log to the tables in use, and serves appends, for the partitions that this node owns.
///
/// An owner first fences the former owners, in PostgreSQL and in Kafka, and only then checks that the partitions are its own. Whoever
/// gets the partitions later fences this node in turn. So a node that has missed a change of the assignment can no longer write.
struct TablesOwner: Sendable {
  let projection: DeclaredProjection
  let tables: OpenGeneration

  private var context: DeclaredContext { projection.context }

  /// The partitions to apply. Without an assignment, every node applies all events to its own tables.
  private var partitions: Set<Int> {
    // A replaced revision must not publish changes either.
    guard projection.state.withLock({ $0.served != nil }) else { return [] }
    // A new leader opens the tables again before it takes the partitions that no node has been given.
    return context.settings.ownership?.ownPartitions(of: projection.name)
      ?? (tables.isObserved ? [] : Set(0..<tables.commit.divisions))
  }

  /// Runs until the task is cancelled, or the tables stop. Call it on the loop of the tables.
  func run() async throws {
    var backoff = Backoff(.milliseconds(5), upTo: .milliseconds(500))
    while true {
      let began = context.time.monotonic
      let owned = partitions
      do {
        if owned.isEmpty { try await rest(while: owned) } else { try await apply(owned) }
      } catch is OwnershipLost {
        if context.time.monotonic.since(began) > .seconds(5) { backoff.reset() }
        try await context.time.sleep(for: backoff.next())
      } catch  where error.isStop && tables.isObserved {
        // The leader takes a projection back that has stopped, and reports the error.
        try await rest(while: owned)
      }
    }
  }

  private func rest(while owned: Set<Int>) async throws {
    await tables.store.disconnectWriter()
    if projection.state.withLock({ $0.served != nil }) { recordWorking() }
    while true {
      let watch = AppendWatch(context.changes)
      if partitions != owned { return }
      projection.declineForeignAppends()
      try await watch.wait(on: tables.store.loop, until: context.time.tick(in: AppendWatch.idleInterval))
    }
  }

  private func recordWorking() {
    let number = tables.state.revision.number
    projection.update {
      $0.live.failure = nil
      $0.runningRevision = number
    }
  }

  private func apply(_ owned: Set<Int>) async throws {
    let claim = try await acquire(owned)
    try await TablesApplier.with(tables.store, of: tables, counts: projection.counts, claim: claim, context) {
      applier in
      if partitions == owned { try await applier.step(beforeWaiting: recordWorking) }
      recordWorking()
      context.changes.increment()
      let appender = Appender(of: projection, applier)
      while partitions == owned {
        if try await !appender.serveRound() { try await applier.step() }
      }
    }
  }

  /// Fences the former owners. Returns nil if no other node writes these tables.
  private func acquire(_ owned: Set<Int>) async throws -> Claim? {
    let log = context.log
    var claim: Claim?
    if context.settings.ownership != nil {
      if tables.isObserved { try await requireCurrentTables() }
      claim = try await Claim(owned, of: tables.commit.divisions, in: tables.store)
    }
    if claim != nil || log.acceptsAppends {
      let written = try tables.commit.writtenPartitions(in: log).filter { claim?.includes($0.id) != false }
      try await Partition.takeOver(written)
    }
    guard tables.isObserved else { return claim }
    do { try await RequestBarrier.scope(passesOnce: false) { try await log.passBarrier() } } catch {
      throw OwnershipLost()
    }
    try await requireCurrentTables()
    guard partitions == owned, context.knowsAllDeclarations else { throw OwnershipLost() }
    return claim
  }

  /// The leader may have swapped the tables between two times at which this node has owned them.
  private func requireCurrentTables() async throws {
    guard try await context.models.current(of: projection.name) == tables.generation,
      try await tables.store.state().revision == tables.state.revision
    else { throw OwnershipLost() }
  }
}

extension Partition {
  static func takeOver(_ partitions: [Partition], isForced: Bool = true) async throws {
    try await withThrowingTaskGroup(of: Void.self) { group in
      for partition in partitions where partition.isWrittenByAllNodes {
        group.addTask {
          try await partition.appendingAsOwner { try await partition.takeOver(isForced: isForced) }
        }
      }
      try await group.waitForAll()
    }
  }
}

extension OpenGeneration.Commit {
  /// The number of parts that different nodes can own. A change topic has one writer, and another program's topic has one reader.
  var divisions: Int {
    declaration.schema.changes.isEmpty && state.revision.externalTopics.isEmpty
      ? declaration.partitioning?.count ?? 1 : 1
  }

  /// The partitions to which only the owner appends: those of the guarded topic, and the change topics that exist.
  func writtenPartitions(in log: EventLog) throws -> [Partition] {
    let changes = try declaration.schema.changes.keys.map {
      try ChangeTopic.name(of: $0, in: declaration.name)
    }
    return try state.revision.guardedPartitions(in: log)
      + changes.filter(log.hasTopic).flatMap { try log.topic($0).partitions }
  }
}

extension DeclaredProjection {
  /// True if this node decides the events of a partition of the guarded topic.
  func owns(_ partition: Int) -> Bool {
    guard let owned = context.settings.ownership?.ownPartitions(of: name) else {
      return context.log.acceptsAppends
    }
    return owned.contains(partition % (live?.commit.divisions ?? 1))
  }

  var ownsAnyPartition: Bool {
    context.settings.ownership?.ownPartitions(of: name).map { !$0.isEmpty } ?? context.log.acceptsAppends
  }

  var isSpread: Bool { context.settings.ownership?.ownPartitions(of: name) != nil }

  /// Sends the waiting requests back to their gateways, if this node is not going to decide them.
  func declineForeignAppends() {
    while !ownsAnyPartition, !appends.isEmpty {
      for pending in appends.take() { pending.waiter.resume(returning: .success(nil)) }
    }
  }
}
