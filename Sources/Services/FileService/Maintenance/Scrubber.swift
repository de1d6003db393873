import Chunks
import Core
import Damage
import Database
import Disk
import EventLog
import FileInterface
public import Namespace
import Observability
import Runtime
import Synchronization

/// The intervals and rates of scrubbing.
public struct ScrubPolicy: Hashable, Sendable {
  /// The interval between the starts of two deep passes, which read all chunks.
  public var interval = Duration.seconds(14 * 86_400)
  /// The interval between checks that chunk files exist.
  public var quickInterval = Duration.seconds(3600)
  public var bytesPerSecond = 20 << 20
  public var stripesPerSecond = 200
  /// The minimum age of an orphan. Younger chunks may belong to a stripe that is being written.
  public var orphanAge = Duration.seconds(3600)

  public init() {}
}

/// Finds and repairs damage in the background, at a limited rate.
///
/// A quick pass runs when a disk is added or returns. Otherwise it advances by a minute's work at short intervals, so that the
/// disks can rest, unless it finds damage. A deep pass runs at long intervals, continues after a restart where it was, and ends by
/// collecting orphans.
public struct Scrubber: Sendable {
  private static let pollInterval = Duration.seconds(1)
  private static let cursorInterval = Duration.seconds(10)
  /// The delay that leaves the disks to clients after a start, and that separates attempts after errors.
  private static let delayMaximum = Duration.seconds(60)

  /// The length of the part of a quick pass that runs at each interval.
  private static let quickPartSeconds = 60

  /// Reading a header costs about a tenth of checking a stripe.
  private static let headersPerStripe = 10

  /// The findings of a pass so far.
  private struct Pass {
    var last = StripeID.start
    var repaired = 0
    var degraded = 0
    var lost = 0
  }

  private let service: FileService
  private var policy: ScrubPolicy { service.configuration.scrub }
  private var time: any TimeSource { service.time }

  public init(_ service: FileService) { self.service = service }

  /// Runs scrub passes and collects orphans until the task is cancelled.
  public func run() async {
    await withDiscardingTaskGroup { group in
      group.addTask { await runQuickPasses() }
      group.addTask { await collectAfterArrivals() }
      group.addTask {
        let job = PeriodicJob("files-scrub-deep", every: min(policy.interval, Self.delayMaximum), time: time)
        await job.run(logger: service.logger) { try await deepPassIfDue() }
      }
    }
  }

  private func runQuickPasses() async {
    var due = time.monotonic.advanced(by: min(policy.quickInterval, Self.delayMaximum))
    var arrivals = service.chunks.diskArrivals
    var pass = Pass()
    await PeriodicJob("files-scrub-quick", every: Self.pollInterval, time: time).run(logger: service.logger) {
      let hasArrival = service.chunks.diskArrivals != arrivals
      guard hasArrival || time.monotonic >= due else { return }
      arrivals = service.chunks.diskArrivals
      if hasArrival { pass = Pass() }
      let limit = hasArrival ? Int.max : Self.quickPartSeconds * policy.stripesPerSecond
      defer { due = time.monotonic.advanced(by: policy.quickInterval) }
      try await advance(&pass, .quick, stripesMaximum: limit) { _ in }
    }
  }

  /// Collects orphans whenever a disk arrives. Orphans come from a crash, a failover, or requests to a disk
  /// that did not respond, and disks arrive after each of these events.
  private func collectAfterArrivals() async {
    let mayHaveOrphans = service.runStart.withLock { $0.mayHaveOrphans }
    var collected = mayHaveOrphans ? 0 : service.chunks.diskArrivals
    let job = PeriodicJob("files-orphans", every: min(policy.quickInterval, Self.delayMaximum), time: time)
    await job.run(logger: service.logger) {
      let arrivals = service.chunks.diskArrivals
      guard arrivals != collected, try await !hasLostStripes() else { return }
      try await collectOrphans(removes: true)
      collected = arrivals
    }
  }

  /// Continues the pass that reads all chunks, or begins such a pass if it is due.
  public func deepPassIfDue() async throws(FileOperationError) {
    var cursor = try await service.read { queries throws(DatabaseError) in try await queries.scrubCursor() }
    let unlisted = cursor.last == .start ? service.knownDamage.list[.unlistedStripes] : nil
    if cursor.last == .start {
      if cursor.began > 0 {
        service.scrub.recallSuccess(at: Timestamp(seconds: cursor.began / 1000, nanoseconds: 0))
      }
      // The chunks of a new file system have only just been written.
      let last =
        cursor.began > 0 ? cursor.began : try await service.inode(.root).attributes.created.milliseconds
      guard unlisted != nil || .milliseconds(time.wall.milliseconds - last) >= policy.interval else {
        return
      }
      cursor.began = time.wall.milliseconds
    }
    let start = cursor.last
    let total = try await service.read(isBrief: false) { queries throws(DatabaseError) in
      try await queries.stripeCount(after: start)
    }
    service.scrub.beginPass(total: total)
    var stored = time.monotonic
    var pass = Pass(last: cursor.last)
    try await advance(&pass, .deep) { last throws(FileOperationError) in
      guard time.monotonic.since(stored) >= Self.cursorInterval else { return }
      cursor.last = last
      stored = time.monotonic
      _ = try await service.submit(.recordScrub(cursor))
    }
    service.dismissUnlistedStripes(unlisted)
    for issue in try await service.logCopies?.check(reads: true, repairs: true) ?? [] where issue.isRepaired {
      service.logger.warning("log copy repaired", ["damage": .string(issue.description)])
    }
    try await collectOrphans(removes: !hasLostStripes())
    cursor.last = .start
    _ = try await service.submit(.recordScrub(cursor))
    service.scrub.endPass()
  }

  /// True if any stripe is lost. Lost stripes suggest that the log is behind the disks, in which case orphans
  /// cannot be identified.
  private func hasLostStripes() async throws(FileOperationError) -> Bool {
    let monitor = RedundancyMonitor(service)
    try await monitor.refresh(isExact: true)
    return monitor.lostStripes > 0
  }

  private func collectOrphans(removes: Bool) async throws(FileOperationError) {
    var removed = 0
    var kept = 0
    try await service.findOrphans(removing: removes ? .superseded : .none) {
      issue in
      if issue.isRepaired { removed += 1 } else { kept += 1 }
    } pace: { count in
      await pause(stripes: (count - 1) / Self.headersPerStripe + 1, bytes: 0)
    }
    service.logger.info("search for orphans finished", ["removed": .int(removed)])
    if kept > 0 {
      service.logger.warning(
        "chunks found that the log does not know",
        [
          "chunks": .int(kept),
          "hint":
            "they may be left of lost changes, whose content varve files salvage exports; if no file is missing, varve files repair --orphans removes them",
        ])
    }
  }

  /// Continues a pass. At its end, it reports the findings and is reset.
  ///
  /// - Parameter stripesMaximum: the number of stripes after which the pass rests, unless it has repaired a
  ///   stripe.
  private func advance(
    _ pass: inout Pass, _ depth: FileCheckOptions.Depth, stripesMaximum: Int = .max,
    _ reached: (StripeID) async throws(FileOperationError) -> Void
  ) async throws(FileOperationError) {
    let repairedBefore = pass.repaired
    var stripes = 0
    while case let batch = try await service.batch(after: pass.last), let end = batch.last {
      if stripes >= stripesMaximum && pass.repaired == repairedBefore { return }
      stripes += batch.count
      // Quick passes go on during a pause, since they repair the chunks that a returning disk lacks.
      if depth == .deep { _ = await service.scrub.waitWhilePaused() }
      if Task.isCancelled { throw FileOperationError(.interrupted) }
      var bytes = 0
      var found: [[FileIssue]] = []
      // Reading one stripe at a time leaves the disks to clients.
      for part in depth == .deep ? batch.map({ [$0] }) : [batch] {
        found += try await service.issues(of: part, depth, repairs: true, replacesOffline: false)
      }
      for (listed, issues) in zip(batch, found) {
        if issues.contains(where: { !$0.canRepair }) {
          pass.lost += 1
        } else if issues.contains(where: { !$0.isRepaired }) {
          pass.degraded += 1
        } else if !issues.isEmpty {
          // The same disk may lack many more chunks.
          if pass.repaired == repairedBefore { RedundancyMonitor(service).suspectEmptiedDisk() }
          pass.repaired += 1
        }
        if depth == .deep || issues.contains(where: \.isRepaired) {
          bytes += listed.stripe.chunkBytes * listed.stripe.disks.count
        }
      }
      service.counters.scrubbedBytes.add(bytes, ordering: .relaxed)
      if depth == .deep { service.scrub.advance(by: batch.count, bytes: bytes) }
      pass.last = end.id
      await pause(stripes: batch.count, bytes: bytes)
      try await reached(pass.last)
    }
    let repaired = pass.repaired
    let degraded = pass.degraded
    let lost = pass.lost
    pass = Pass()
    if degraded + lost > 0 {
      service.logger.warning(
        "scrub found damage",
        [
          "repaired": .int(repaired), "degraded": .int(degraded), "lost": .int(lost),
          "hint": "varve files verify",
        ])
    } else if depth == .deep || repaired > 0 {
      service.logger.info("scrub finished", ["depth": .string(depth.rawValue), "repaired": .int(repaired)])
    }
  }

  /// Waits for as long as the work may take at the current rates, and longer while clients keep the disks busy.
  func pause(stripes: Int, bytes: Int) async {
    let seconds = Double(stripes) / Double(policy.stripesPerSecond)
    var turns = 10
    while await service.scrub.pace(bytes: bytes, secondsMinimum: seconds), service.chunks.isBusy, turns > 0 {
      turns -= 1
    }
  }
}
