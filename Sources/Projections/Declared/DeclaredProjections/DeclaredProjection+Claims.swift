import Core
import Database
import Declarations
import Log
import Observability
import Projections
import Publishing
import Runtime

/// With PostgreSQL, the nodes of a cluster divide the declared projections.
///
/// A follower only applies events to tables that work. For anything else the leader takes the tables back, and continues as it
/// would after a failover. So stops, skips, revisions and erasures have no rules for followers.
extension DeclaredProjection {
  /// The leader's view of the claims.
  struct Claims {
    var requested: ProjectionClaim?
    var granted: ProjectionClaim?
    var refusedUntil: MonotonicInstant?
  }

  /// The time for which a follower may leave events waiting. Queries wait longer, so they outlast the move.
  private static let stallMaximum = Duration.seconds(2)
  /// The times for which the leader keeps the tables after a follower has failed, and after a client has appended through them.
  private static let (keptAfterFailure, keptAfterAppend) = (Duration.seconds(5), Duration.seconds(60))

  /// The name of the node that applies the events; nil unless the nodes of a cluster share the tables.
  public var applyingNode: String? {
    guard let nodes = context.settings.nodes else { return nil }
    return live?.state.claim.map { String($0.drop { $0 != " " }.dropFirst()) } ?? nodes.leaderName
  }

  private var assignedFollower: String? {
    guard let nodes = context.settings.nodes, live?.state.revision.guardedFrom == nil else { return nil }
    return context.history.withLock { $0 }.assignmentIndex(of: name).flatMap(nodes.follower)
  }

  // MARK: On a follower

  /// Applies events for as long as the leader allows it. Returns true if this node has had the tables.
  func applyIfAssigned() async throws -> Bool {
    guard let nodes = context.settings.nodes, let node = nodes.ownName, assignedFollower == node,
      let tables = state.withLock({ $0.live.failure == nil ? $0.served : nil })
    else { return false }
    let claim = ProjectionClaim(
      projection: name.text, build: tables.commit.version.build, node: node, id: UUID.random().description)
    // The node reports a missing leader itself, and the next request ends a claim whose grant was lost.
    guard (try? await nodes.request(claim)) == true else { return false }
    clearFailure(\.build)
    do {
      try await apply(to: tables, GrantedClaim(claim: claim, append: nodes.forwarder(for: claim)))
    } catch {
      try Task.checkCancellation()
      counts.logger.info("projection returned to the leader", ["cause": .error(error)])
    }
    return true
  }

  private func apply(to tables: OpenGeneration, _ granted: GrantedClaim) async throws {
    // This node's log must have all that the leader has applied, appended and skipped.
    try await context.log.confirmSettings()
    try await context.engine.decisions.update(from: context.log)
    try await TablesApplier.with(tables.store, of: tables, counts: counts, under: granted, context) {
      applier in
      let context = self.context
      var checked = context.time.monotonic
      while !context.log.acceptsAppends {
        try await applier.step()
        guard context.time.monotonic.since(checked) >= Self.stateInterval else { continue }
        try await tables.store.change { try await granted.claim.require(in: $0.reader) }
        checked = context.time.monotonic
      }
    }
  }

  // MARK: On the leader

  func grant(_ claim: ProjectionClaim) async -> Bool {
    guard claim.node == assignedFollower else { return false }
    let now = context.time.monotonic
    let isRequested = state.withLock { state in
      if let granted = state.claims.granted {
        // A node that sends another claim has given up the former one.
        if granted.node == claim.node { state.claims.granted = nil }
        return false
      }
      guard state.live.task != nil, state.live.failure == nil, now >= state.claims.refusedUntil ?? now else {
        return false
      }
      state.claims.requested = claim
      return true
    }
    guard isRequested else { return false }
    _ = await wait(atMost: .seconds(1)) { $0.claims.requested != claim }
    return state.withLock { state in
      if state.claims.requested == claim { state.claims.requested = nil }
      return state.claims.granted == claim
    }
  }

  private func refuseClaims(for time: Duration) {
    let end = context.time.monotonic.advanced(by: time)
    state.withLock { $0.claims.refusedUntil = max(end, $0.claims.refusedUntil ?? end) }
  }

  /// The claim for which the leader should stop applying events. Call it between the steps of the applier.
  func acceptableClaim(on tables: OpenGeneration, _ applier: TablesApplier) -> ProjectionClaim? {
    if context.settings.nodes == nil { return nil }
    if !appends.isEmpty { refuseClaims(for: Self.keptAfterAppend) }
    guard let claim = state.withLock({ $0.claims.requested }) else { return nil }
    if appends.isEmpty && applier.canHandOver && claim.build == tables.commit.version.build { return claim }
    update { $0.claims.requested = nil }
    return nil
  }

  /// Leaves the tables to a follower, and returns when the leader should take them back.
  func handOver(_ tables: OpenGeneration, to claim: ProjectionClaim) async throws {
    var claimed = tables.state
    let (log, order) = (context.log, claimed.revision.orderTopic)
    if !tables.declaration.isOrderFree
      && (claimed.revision.start.count > 1 || !claimed.revision.externalTopics.isEmpty)
    {
      _ = try await log.topic(order, creating: TopicSettings())
    }
    // `takeBack` has to know of a write whose outcome is unknown.
    claimed.claim = claim.stored
    try tables.recordCommit(claimed)
    try await tables.store.change { try $0.writer.setState(TablesState.Key.claim, ByteBuffer(claim.stored)) }
    update { if $0.claims.requested == claim { $0.claims.granted = $0.claims.requested.take() } }
    defer { state.withLock { $0.claims.granted = nil } }
    counts.logger.info("projection handed over", ["node": .string(claim.node)])
    if try await !watch(tables, under: claim) { refuseClaims(for: Self.keptAfterFailure) }
  }

  /// Keeps the leader's view of the tables up to date. Returns false if the follower has given up, or makes no progress.
  private func watch(_ tables: OpenGeneration, under claim: ProjectionClaim) async throws -> Bool {
    let (log, time) = (context.log, context.time)
    var backoff = Self.observingBackoff
    var (progress, stateRead, hasMoved) = (time.monotonic, time.monotonic, false)
    while appends.isEmpty && assignedFollower == claim.node && state.withLock({ $0.served != nil }) {
      guard state.withLock({ $0.claims.granted == claim }) else { return false }
      if hasMoved && time.monotonic.since(stateRead) >= Self.stateInterval {
        let new = try await tables.store.state()
        guard new.claim == claim.stored, new.positions.reaches(tables.state.positions) else { return false }
        if new.positions != tables.state.positions { progress = time.monotonic }
        try tables.recordCommit(new)
        (stateRead, hasMoved) = (time.monotonic, false)
      }
      let known = tables.state
      var watch = AppendWatch(try known.revision.partitions(in: log))
      watch.appends = appends
      if try known.positions.reaches(known.revision.ends(in: log)) {
        try await watch.wait(on: tables.store.loop, atMost: Self.pauseMaximum)
        progress = time.monotonic
        continue
      }
      try await time.sleep(for: backoff.next())
      if try await tables.observePositions() {
        (progress, hasMoved) = (time.monotonic, true)
        backoff.reset()
      } else if time.monotonic.since(progress) >= Self.stallMaximum {
        // Events may be waiting for an open transaction.
        guard try await known.positions.reaches(known.reachableEnds(in: log)) else { return false }
        progress = time.monotonic
      }
    }
    return true
  }

  /// Ends the stored claim, which `handOver` has left or a former leader has granted. Afterwards its follower changes neither the
  /// tables nor their topics.
  func takeBack(_ tables: OpenGeneration) async throws {
    await forwarding.lock()
    forwarding.unlock()
    guard !tables.isObserved, tables.state.claim != nil else { return }
    let ending = tables.store.loop.spawn { [self] in await endSilentWriters(of: tables.store) }
    try await withCleanup {
      while true {
        do {
          return try await tables.store.change {
            try $0.writer.lockState()
            try $0.writer.write("DELETE FROM varve_state WHERE name = ?1", TablesState.Key.claim)
          }
        } catch DatabaseError.busy {
          // The follower is working on a long transaction.
          try Task.checkCancellation()
        }
      }
    } cleanup: {
      ending.cancel()
      await ending.value
    }
    // On Kafka, the follower may have read events before this node.
    try await context.log.passBarrier()
    try tables.recordCommit(try await tables.store.state())
    counts.logger.info("projection taken back")
  }

  private func endSilentWriters(of store: Store) async {
    while (try? await context.time.sleep(for: Self.pauseMaximum)) != nil {
      do {
        if try await store.endSilentWriters(of: "varve_state", after: Self.stallMaximum) == 0 { continue }
        counts.logger.warning("ended the transaction of a silent node", [:])
      } catch {
        if !Task.isCancelled {
          counts.logger.warning("ending silent transactions failed", ["cause": .error(error)])
        }
      }
    }
  }
}
