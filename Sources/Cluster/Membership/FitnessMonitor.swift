package import Disk
package import EventLog
package import Features
import LibP2P
import LogReplication
import Observability
package import Runtime

/// A monitor of how well a data node could serve. Based on its measurements, a leader steps down as
/// `Succession` decides, and the log refuses records while space is short.
package final class FitnessMonitor: Sendable {
  package static let interval = Duration.seconds(1)
  /// The free space that a successor needs on the disk of its tables, which may be a separate disk.
  private static let tableBytesMinimum: UInt64 = 64 << 20

  private struct State {
    var succession: Succession
    var databaseFailure: String?
    var tablesHaveSpace = true
    var outageSince: MonotonicInstant?
    /// The other nodes that have reported a full disk to this leader.
    var fullNodes: Set<String> = []
    var leaderTablesFailure: String?
  }

  private let log: EventLog
  private let space: LockedValue<SpaceBudget>
  /// The name of the tables in health reports.
  private let tablesName: String
  private let sharesTables: Bool
  /// The topics that elections, deletions and signing in need.
  private let essential: ReservedNames
  private let electionTimeout: Duration
  private let restart: ProcessRestart
  private let context: NodeContext
  private let state: LockedValue<State>

  package init(
    log: EventLog, essential: ReservedNames, space: LockedValue<SpaceBudget>, tablesName: String,
    sharesTables: Bool,
    electionTimeout: Duration, restart: ProcessRestart, context: NodeContext
  ) {
    self.log = log
    self.essential = essential
    self.space = space
    self.tablesName = tablesName
    self.sharesTables = sharesTables
    self.electionTimeout = electionTimeout
    self.restart = restart
    self.context = context
    state = LockedValue(
      State(succession: Succession(patience: electionTimeout * 2.5, remembered: restart.formerHandicap)))
  }

  package func start(_ scope: FeatureScope, _ control: ClusterControl, on loop: EventLoop) throws {
    try limitRecords(control)
    let limit = scope.every(SpaceBudget.interval, "space-limit", on: loop, isIdle: self.haveAllSpace) {
      try self.limitRecords(control)
    }
    scope.every(Self.interval, "succession", on: loop) { [logger = scope.logger] in
      try await self.compare(control, logger)
      if !self.haveAllSpace { limit.wake() }
    }
  }

  // MARK: Measuring

  /// - Parameter failure: nil if PostgreSQL responds.
  package func noteDatabase(failure: String?) { state.withLock { $0.databaseFailure = failure } }

  /// Measures the free space for tables in SQLite. It blocks.
  package func measureSpace(at tables: FilePath) throws {
    let files = LocalFileSystem()
    let free = try files.space(at: files.exists(tables) ? tables : tables.parent).availableBytes
    state.withLock { $0.tablesHaveSpace = free >= Self.tableBytesMinimum }
  }

  package var lacksDatabase: Bool { state.withLock { $0.databaseFailure != nil } }

  /// The reason why the tables of the leader that this node follows are not ready.
  package var leaderTablesFailure: String? { state.withLock { $0.leaderTablesFailure } }

  private var isFull: Bool { space.withLock { $0.isFull } }

  private var haveAllSpace: Bool { space.withLock { $0.isAmple } && state.withLock { $0.fullNodes.isEmpty } }

  private var tablesFailure: String? {
    let tables = context.health.component(tablesName).state
    return state.withLock { $0.databaseFailure } ?? (tables.isReady ? nil : tables.reason)
  }

  /// The reason why the node cannot serve.
  private var outage: String? {
    if isFull { return SpaceBudget.fullReason }
    if log.isShortOfSpace { return "the disks of its followers are full" }
    return tablesFailure.map { "its tables are not ready: \($0)" }
  }

  private var unusablePartitions: Int { log.partitions.count { $0.status != .open || $0.damage != nil } }

  /// Returns this node's handicap. A follower is held to a higher standard, so that it does not have to step
  /// down soon after it has taken over.
  private func handicap(_ status: ReplicationStatus) -> UInt32 {
    let leads = status.role == .leader
    let known = state.withLock { $0 }
    // A failure of shared tables affects all nodes alike, so another leader would not help.
    let hasStorage =
      leads
      ? !isFull && (sharesTables || tablesFailure == nil)
      : space.withLock { $0.sufficesToLead } && known.tablesHaveSpace
        && (sharesTables || context.health.report.isReady)
    var sum = Handicap.partitions(unusablePartitions)
    if !hasStorage { sum += Handicap.storage }
    if known.databaseFailure != nil { sum += Handicap.database }
    if leads && status.slow.contains(status.leadership.leader.node) { sum += Handicap.slow }
    return leads ? sum : max(sum, known.succession.remembered)
  }

  func describe(in report: inout ControlResponse, _ status: ReplicationStatus) {
    report.handicap = handicap(status)
    report.isDiskFull = isFull
    report.slow = status.slow.map(\.description)
    report.tablesFailure = String(tablesFailure?.prefix(1000) ?? "")
    // Only a lasting outage is reported, because tables are not ready for a moment after every start and
    // election.
    if let since = state.withLock({ $0.outageSince }), context.time.monotonic.since(since) >= electionTimeout
    {
      report.outage = String(outage?.prefix(1000) ?? "")
    }
  }

  // MARK: Acting

  private func compare(_ control: ClusterControl, _ logger: Logger) async throws {
    let before = try control.replicator.status
    let cause = outage
    let began = context.time.monotonic
    state.withLock { $0.outageSince = cause == nil ? nil : $0.outageSince ?? began }
    guard before.role == .leader else { return await observe(before.activeLeader, control) }
    let reports = await control.reports().filter { $0.key != control.own.name }
    let status = try control.replicator.status
    var candidates: [String: UInt32] = [:]
    for member in status.leadership.inSync where status.storeFailure == nil {
      let name = status.leadership.roster.name(of: member.node)
      guard let report = reports[name], report.obstacle.isEmpty, !report.hasLostLog else { continue }
      candidates[name] = report.handicap | (status.slow.contains(member.node) ? Handicap.slow : 0)
    }
    let own = handicap(status)
    let now = context.time.monotonic
    let successor = state.withLock { state in
      state.fullNodes = Set(reports.filter(\.value.isDiskFull).keys)
      return state.succession.lead(with: own, candidates: candidates, now: now)
    }
    guard let successor, !restart.isNodeStopping else { return }
    // A full disk or an unreachable database need not be remembered: a follower measures both itself, and so
    // notices when they are over.
    try control.transfer(to: successor, status, handicap: isFull || lacksDatabase ? 0 : own)
    let lesser = own == Handicap.slow ? "its disk is slow" : "partitions of its log are stopped or damaged"
    logger.warning("stepping down as leader", ["cause": .string(cause ?? lesser)])
  }

  private func observe(_ leader: PeerID?, _ control: ClusterControl) async {
    guard sharesTables || state.withLock({ $0.succession.remembered > 0 }) else { return }
    var report: ControlResponse?
    if let leader { report = await control.report(of: leader) }
    let handicap = report?.handicap
    let failure = report?.tablesFailure
    let now = context.time.monotonic
    state.withLock { state in
      state.succession.follow(leaderWith: handicap, now: now)
      if sharesTables, let failure { state.leaderTablesFailure = failure.isEmpty ? nil : failure }
    }
  }

  /// Refuses records from clients if they would use up the disk reserve of a node that commits cannot do
  /// without. Any other node that is short of space stops copying the records instead.
  private func limitRecords(_ control: ClusterControl) throws {
    let leadership = try control.replicator.status.leadership
    let membership = control.membership
    let members = membership.committingReplicas(in: leadership).map { leadership.roster.name(of: $0.node) }
    let budget = space.withLock { $0 }
    let spare = max(0, members.count - membership.inSyncMinimum(of: leadership.roster))
    guard budget.isFull || state.withLock({ $0.fullNodes.intersection(members).count }) > spare else {
      return log.setShortage(nil)
    }
    let isDispensable = membership.mayStopCopying(control.own.id, in: leadership)
    log.setShortage(SpaceShortage(exempt: essential, refusesCopies: budget.isExhausted && isDispensable))
  }
}
