import Chunks
import Core
import Database
import Disk
import FileInterface
public import Namespace
import Observability
import Runtime
import Synchronization

/// The background job that restores the redundancy and placement of stripes as far as the disks allow.
///
/// It first rebuilds missing chunks at full speed, starting with the stripes that have the fewest spare
/// disks. Then, at the scrubber's rate, it spreads stripes over the nodes of a cluster, drains nodes, widens
/// narrow stripes and balances the disks.
///
/// There are no stored jobs: the work follows from the tables and the disks, so that a restart finds the
/// remaining work. Stripes are only listed if one of their groups can be improved.
public struct Rebuilder: Sendable {
  private enum Job: Equatable, Sendable {
    case remedy(RedundancyRules.Remedy)
    case move(chunk: Int, to: DiskNumber)
  }

  private enum Outcome: Sendable {
    case changed
    case unchanged
    case failed(FileOperationError)
  }

  /// The totals of one or more passes.
  private struct Totals {
    var passes = 0
    var changed = 0
    var failed = 0
    /// True if the disks have changed, so that other work may be more urgent.
    var isInterrupted = false
  }

  /// Chooses the job for each stripe of a batch.
  private typealias Planner = (StripeLayout) -> Job?

  /// The work that follows a rebuild, the most urgent first.
  private static let pacedRemedies: [(remedy: RedundancyRules.Remedy, activity: RepairProgress.Activity)] = [
    (.disperse, .spreading), (.drain, .draining), (.widen, .widening),
  ]
  private static let pageStripes = 256
  /// The batch size while clients of a cluster are reading. Reads share their connections with the batch, and
  /// would wait for most of a full batch.
  private static let stripesBesideReaders = 4
  /// The delay before balancing begins after a start, which leaves the disks to clients. A new disk ends the
  /// delay.
  private static let balancingDelayMaximum = Duration.seconds(60)
  /// Looking for work examines all groups of stripes, so it happens less often if there are very many.
  private static let groupsPerSecond = 5000

  private let service: FileService
  private let monitor: RedundancyMonitor
  private var chunks: ChunkStore { service.chunks }

  public init(_ service: FileService) {
    self.service = service
    monitor = RedundancyMonitor(service)
  }

  /// Runs rebuild passes until the task is cancelled.
  public func run() async {
    let time = service.time
    let quickInterval = service.configuration.scrub.quickInterval
    let start = time.monotonic
    let arrivals = chunks.diskArrivals
    var conditions = monitor.conditions
    var due = start
    var backoff = Backoff(.seconds(1), upTo: quickInterval)
    await PeriodicJob("files-rebuild", every: .seconds(1), time: time).run(logger: service.logger) {
      let delay = monitor.groups.count / Self.groupsPerSecond
      if delay > 0 { try await time.sleep(for: .seconds(delay)) }
      if monitor.conditions != conditions {
        conditions = monitor.conditions
        due = start
        backoff.reset()
      }
      guard time.monotonic >= due else { return }
      let balances =
        chunks.diskArrivals != arrivals
        || time.monotonic.since(start) >= min(quickInterval, Self.balancingDelayMaximum)
      var isStuck = true
      defer { if isStuck { due = time.monotonic.advanced(by: backoff.next()) } else { backoff.reset() } }
      isStuck = try await !improve(balances: balances)
    }
  }

  /// Runs the passes for which there is work.
  ///
  /// - Returns: false if work has failed or changed nothing, so that it should not be tried again soon.
  @discardableResult
  public func improve(balances: Bool = true) async throws(FileOperationError) -> Bool {
    try await monitor.refresh(isExact: false)
    var totals = Totals()
    try await rebuild(&totals)
    let rules = monitor.rules
    let needed = Set(monitor.groups.compactMap { rules.remedy(for: $0.layout) })
    for (remedy, activity) in Self.pacedRemedies where needed.contains(remedy) {
      try await pass(activity, &totals) {
        let rules = monitor.rules
        return { rules.remedy(for: $0) == remedy ? .remedy(remedy) : nil }
      }
    }
    if balances { try await balance(&totals) }
    if totals.passes == 0 { return true }
    try await monitor.refresh(isExact: true)
    return totals.failed == 0 && (totals.changed > 0 || totals.isInterrupted)
  }

  private func rebuild(_ totals: inout Totals) async throws(FileOperationError) {
    func urgency(_ layout: StripeLayout, _ rules: RedundancyRules) -> Int? {
      guard let remedy = rules.remedy(for: layout),
        !Self.pacedRemedies.contains(where: { $0.remedy == remedy })
      else { return nil }
      return rules.spareDisks(of: layout)
    }
    // A disk that was found emptied later may have stripes that the groups lack.
    let conditions = monitor.refreshedConditions
    let emptied = conditions.emptied.filter { conditions.states[$0] == .online }
    let rules = monitor.rules
    for spare in Set(monitor.groups.compactMap { urgency($0.layout, rules) }).sorted() {
      try await pass(.rebuilding, &totals) {
        let rules = monitor.rules
        return { urgency($0, rules) == spare ? rules.remedy(for: $0).map { .remedy($0) } : nil }
      }
    }
    // The tables record the chunks that found no disk, so these chunks stay visible after the disks are
    // marked as rebuilt.
    if totals.failed == 0 && monitor.conditions == conditions { monitor.record(rebuilt: emptied) }
  }

  private func balance(_ totals: inout Totals) async throws(FileOperationError) {
    func planner(_ disks: DiskBalance) -> Planner {
      var disks = disks
      let rules = monitor.rules
      return { layout in
        rules.isDegraded(layout) ? nil : disks.move(of: layout).map { .move(chunk: $0.chunk, to: $0.target) }
      }
    }
    let disks = DiskBalance(chunks.disks)
    guard disks.isUneven, case let plan = planner(disks),
      monitor.groups.contains(where: { plan($0.layout) != nil })
    else { return }
    try await pass(.balancing, &totals) {
      let disks = DiskBalance(chunks.disks)
      return disks.isEven ? nil : planner(disks)
    }
  }

  // MARK: Passes

  /// Walks over all stripes, and runs their jobs in batches.
  ///
  /// - Parameter plan: called before each batch; nil ends the pass.
  private func pass(
    _ activity: RepairProgress.Activity, _ totals: inout Totals, plan: () -> Planner?
  ) async throws(FileOperationError) {
    if totals.isInterrupted { return }
    let conditions = monitor.conditions
    let before = totals
    var progress = RepairProgress(activity, totalStripes: monitor.stripes)
    var last = StripeID.start
    var failure = FileOperationError?.none
    var readBytes = service.counters.readBytes.load(ordering: .relaxed)
    var lastRead: MonotonicInstant?
    var page: ArraySlice<ListedStripe> = []
    totals.passes += 1
    service.logger.info("\(activity.rawValue) started")
    defer { service.maintenance.progress.withLock { $0 = nil } }
    while !totals.isInterrupted, let planner = plan() {
      if Task.isCancelled { throw FileOperationError(.interrupted) }
      service.maintenance.progress.withLock { [progress] in $0 = progress }
      // Each job checks that its stripe is still as it was listed.
      if page.isEmpty { page = try await self.page(after: last)[...] }
      if page.isEmpty { break }
      var batch = [(listed: ListedStripe, job: Job)]()
      var contentBytes = 0
      let now = service.time.monotonic
      if exchange(&readBytes, with: service.counters.readBytes.load(ordering: .relaxed)) != readBytes {
        lastRead = now
      }
      let yields = lastRead.map { now.since($0) < .seconds(1) } == true
      let largest = activity == .rebuilding ? service.checkedStripesMaximum : FileService.batchMaximum.stripes
      let stripesMaximum = yields ? Self.stripesBesideReaders : largest
      while batch.count < stripesMaximum, contentBytes < FileService.batchMaximum.bytes,
        let listed = page.popFirst()
      {
        last = listed.id
        progress.examinedStripes = min(progress.examinedStripes + 1, progress.totalStripes)
        guard let job = planner(StripeLayout(listed.stripe)) else { continue }
        batch.append((listed, job))
        contentBytes += listed.stripe.contentBytes
      }
      for outcome in try await run(batch) {
        switch outcome {
        case .changed: totals.changed += 1
        case .unchanged: break
        case .failed(let error):
          totals.failed = totals.failed + 1
          failure = error
        }
      }
      if activity != .rebuilding && !batch.isEmpty {
        let bytes =
          activity != .balancing ? contentBytes : batch.reduce(0) { $0 + $1.listed.stripe.chunkBytes }
        await Scrubber(service).pause(stripes: batch.count, bytes: bytes)
        // The next batch is planned with the space that this batch has freed.
        await chunks.checkDisks()
      }
      totals.isInterrupted = monitor.conditions != conditions
    }
    let changed = totals.changed - before.changed
    let failed = totals.failed - before.failed
    guard let failure else {
      let end = totals.isInterrupted ? "interrupted" : "finished"
      return service.logger.info("\(activity.rawValue) \(end)", ["stripes": .int(changed)])
    }
    if Task.isCancelled { return }
    service.logger.warning(
      "\(activity.rawValue) incomplete",
      [
        "stripes": .int(changed), "failed": .int(failed), "cause": .error(failure),
        "hint": "varve files verify",
      ])
  }

  private func page(after last: StripeID) async throws(FileOperationError) -> [ListedStripe] {
    try await service.read(isBrief: false) { queries throws(DatabaseError) in
      try await queries.stripes(after: last, maximum: Self.pageStripes)
    }
  }

  /// Runs a batch of jobs, and returns their outcomes in no particular order.
  private func run(_ batch: [(listed: ListedStripe, job: Job)]) async throws(FileOperationError) -> [Outcome]
  {
    let repaired = await repair(batch.filter { $0.job == .remedy(.repair) }.map(\.listed))
    let others = batch.filter { $0.job != .remedy(.repair) }
    return try await repaired + service.map(others) { await self.outcome(of: $0.job, for: $0.listed) }
  }

  private func outcome(of job: Job, for listed: ListedStripe) async -> Outcome {
    let repairer = Repairer(service)
    do {
      switch job {
      case .remedy(.repair): return await repair([listed])[0]
      case .remedy(.drain): try await repairer.drain(listed)
      case .remedy(.narrow), .remedy(.widen), .remedy(.disperse):
        return try await repairer.recode(listed) ? .changed : .unchanged
      case .remedy(.spread): try await repairer.spread(listed.id)
      case .move(let chunk, let target): try await repairer.move(chunk: chunk, of: listed, to: target)
      }
      return .changed
    } catch {
      return .failed(error)
    }
  }

  /// Repairs stripes, and returns the outcomes in no particular order.
  private func repair(_ stripes: [ListedStripe]) async -> [Outcome] {
    // The quick check keeps an interrupted rebuild from reading again the stripes that it has already
    // repaired.
    let checks = await chunks.check(stripes.map { service.location(of: $0.stripe, in: $0.file) }, .quick)
    let rules = monitor.rules
    var outcomes = [Outcome]()
    var damaged = [(listed: ListedStripe, chunks: Int)]()
    for (listed, check) in zip(stripes, checks) {
      do throws(FileOperationError) {
        let damage = try check.mapError { FileOperationError($0) }.get()
        if damage.allSatisfy({ $0.kind == .diskOffline && $0.disk.map(rules.isGivenUp) == false }) {
          outcomes.append(.unchanged)
        } else if damage.count > listed.stripe.parityChunks {
          let stripe = service.location(of: listed.stripe, in: listed.file)
          if !chunks.isDeferred(stripe), try await service.stripe(listed.id)?.stripe == listed.stripe {
            service.record(damage, of: stripe, checked: .quick, isUnreadable: true)
          }
          outcomes.append(.unchanged)
        } else {
          damaged.append((listed, damage.count))
        }
      } catch {
        outcomes.append(.failed(error))
      }
    }
    let results = await Repairer(service).restore(
      damaged.map(\.listed), replacesOffline: false, onlyIfMissing: true)
    for (stripe, result) in zip(damaged, results) {
      do { outcomes.append(try result.get().count < stripe.chunks ? .changed : .unchanged) } catch {
        outcomes.append(.failed(error))
      }
    }
    return outcomes
  }
}

extension StripeLayout {
  init(_ stripe: FileStripe) {
    self.init(
      dataChunks: stripe.dataChunks, parityChunks: stripe.parityChunks,
      policyDataChunks: stripe.policyDataChunks, disks: stripe.disks.map(DiskNumber.init(stored:)),
      contentBytes: stripe.contentBytes)
  }
}
