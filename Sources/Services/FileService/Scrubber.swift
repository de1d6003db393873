import Chunks
import Core
import Database
import FileInterface
import Files
public import Namespace
import Observability
import Runtime
import Synchronization

/// The intervals and rates of scrubbing.
public struct ScrubPolicy: Hashable, Sendable {
  /// From the beginning of a pass that reads all chunks to that of the next.
  public var interval = Duration.seconds(14 * 86_400)
  /// Between passes that check that all chunk files exist.
  public var quickInterval = Duration.seconds(3600)
  public var bytesPerSecond = 20 << 20
  public var stripesPerSecond = 200
  /// Younger chunks may belong to a stripe that is being written.
  public var orphanAge = Duration.seconds(3600)

  public init() {}
}

/// Finds and repairs damage in the background, at a limited rate.
///
/// A quick pass runs at short intervals, and when a disk is added or returns. A deep pass runs at long ones, continues after
/// a restart where it was, and ends by collecting orphans.
public struct Scrubber: Sendable {
  private static let pollInterval = Duration.seconds(1)
  private static let cursorInterval = Duration.seconds(10)
  /// Leaves the disks to clients after a start, and spaces attempts after errors.
  private static let delayMaximum = Duration.seconds(60)

  private let service: FileService
  private var policy: ScrubPolicy { service.configuration.scrub }
  private var time: any TimeSource { service.time }

  public init(_ service: FileService) { self.service = service }

  /// Works until the task is cancelled.
  public func run() async {
    await withDiscardingTaskGroup { group in
      group.addTask { await runQuickPasses() }
      group.addTask { await logFailure(LeakCollector(service).run) }
      group.addTask {
        while await service.pause(min(policy.interval, Self.delayMaximum)) { await logFailure(deepPassIfDue) }
      }
    }
  }

  private func runQuickPasses() async {
    var due = time.monotonic.advanced(by: min(policy.quickInterval, Self.delayMaximum))
    var arrivals = service.chunks.diskArrivals
    while await service.pause(Self.pollInterval) {
      guard service.chunks.diskArrivals != arrivals || time.monotonic >= due else { continue }
      arrivals = service.chunks.diskArrivals
      await logFailure { () throws(FileOperationError) in try await pass(.quick, from: .start) { _ in } }
      due = time.monotonic.advanced(by: policy.quickInterval)
    }
  }

  /// Continues the pass that reads all chunks, or begins one if its time has come.
  public func deepPassIfDue() async throws(FileOperationError) {
    var cursor = try await service.read { queries throws(DatabaseError) in try await queries.scrubCursor() }
    if cursor.last == .start {
      guard .milliseconds(time.wall.milliseconds - cursor.began) >= policy.interval else { return }
      cursor.began = time.wall.milliseconds
    }
    var stored = time.monotonic
    try await pass(.deep, from: cursor.last) { last throws(FileOperationError) in
      guard time.monotonic.since(stored) >= Self.cursorInterval else { return }
      (cursor.last, stored) = (last, time.monotonic)
      _ = try await service.submit(.recordScrub(cursor))
    }
    var (removed, kept) = (0, 0)
    try await service.findOrphans(removing: service.lostStripes == 0 ? .superseded : .none) { issue in
      if issue.isRepaired { removed += 1 } else { kept += 1 }
    } pace: { count in
      await pause(stripes: count, bytes: 0)
    }
    if removed > 0 { service.logger.info("orphans removed", ["chunks": .int(removed)]) }
    if kept > 0 {
      service.logger.warning(
        "chunks found that the log does not know",
        [
          "chunks": .int(kept),
          "hint":
            "varve files recover restores lost files; when all are readable, repair --orphans removes the chunks",
        ])
    }
    cursor.last = .start
    _ = try await service.submit(.recordScrub(cursor))
  }

  private func pass(
    _ depth: FileCheckOptions.Depth, from start: StripeID,
    _ advance: (StripeID) async throws(FileOperationError) -> Void
  ) async throws(FileOperationError) {
    var (last, repaired, degraded, lost) = (start, 0, 0, 0)
    while case let batch = try await service.batch(after: last), let end = batch.last {
      if Task.isCancelled { throw FileOperationError(.interrupted) }
      var bytes = 0
      for listed in batch {
        let issues = try await service.issues(of: listed, depth, repairs: true, replacesOffline: false)
        if issues.contains(where: { !$0.canRepair }) {
          lost += 1
        } else if issues.contains(where: { !$0.isRepaired }) {
          degraded += 1
        } else if !issues.isEmpty {
          repaired += 1
        }
        if depth == .deep || issues.contains(where: \.isRepaired) {
          bytes += listed.stripe.chunkBytes * listed.stripe.disks.count
        }
      }
      service.counters.scrubbedBytes.add(bytes, ordering: .relaxed)
      last = end.id
      await pause(stripes: batch.count, bytes: bytes)
      try await advance(last)
    }
    if start == .start {
      service.counters.degradedStripes.store(degraded, ordering: .relaxed)
      service.counters.lostStripes.store(lost, ordering: .relaxed)
    }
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

  /// Waits for as long as the work may take at the policy's rates, and longer while clients keep the disks busy.
  private func pause(stripes: Int, bytes: Int) async {
    let seconds = max(
      Double(stripes) / Double(policy.stripesPerSecond), Double(bytes) / Double(policy.bytesPerSecond))
    var turns = 10
    while await service.pause(.seconds(seconds)), service.chunks.isBusy, turns > 0 { turns -= 1 }
  }

  private func logFailure(_ work: () async throws(FileOperationError) -> Void) async {
    do throws(FileOperationError) { try await work() } catch {
      if !Task.isCancelled { service.logger.error("scrub failed", ["cause": .error(error)]) }
    }
  }
}
