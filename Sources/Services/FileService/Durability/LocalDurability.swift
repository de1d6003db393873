import Chunks
import Core
import Database
import Disk
public import EventLog
import FileInterface
public import Namespace
import Observability
import Projections
import Runtime

/// The durability of a single node. A commit returns before the journal is synced, and the disks of the
/// chunks have copies of the log and of the journal.
///
/// The node records its starts and clean stops, since a crash may lose the end of the log, and leaks chunks.
public struct LocalDurability: FileDurability {
  public let logCopies: LogCopies?
  public let keepsEveryCommit = false
  private let isRecovery: Bool

  /// - Parameter isRecovery: true if the log may be a backup, or may have been restored from its copies.
  public init(logCopies: LogCopies? = nil, isRecovery: Bool = false) {
    self.logCopies = logCopies
    self.isRecovery = isRecovery
  }

  public func begin(_ service: FileService) async throws(FileOperationError) -> RunStart {
    logCopies?.follow(service.policies)
    await logCopies?.update()
    try await continueClock(of: service)

    let last = try await service.lastRun()
    let hasCrashed = last?.isRunning == true
    let hasLogFailed = await logCopies?.hasFailureMark() == true
    let standing = isRecovery ? .contradicted : logCopies?.standing
    let hasWitness = logCopies?.hasWitness == true
    if hasLogFailed {
      service.logger.error(
        "the log may have lost writes, whose chunks are kept",
        [
          "hint":
            "stop the node and export the files with `varve files salvage DIRECTORY`, or give the writes up with `varve files repair --orphans`"
        ])
    }
    // Chunks that an incomplete log does not refer to may be all that is left of some files. Starting a new
    // generation keeps them from being removed as orphans.
    let isLogComplete =
      await logCopies?.isLogWithoutGaps() == true && standing == .confirmed && hasWitness && !hasLogFailed
    let generation = (isLogComplete ? last?.generation : nil) ?? UUID.random()
    _ = try await service.submit(.recordRun(ServiceRun(generation: generation, isRunning: true)))
    try await service.skipLostNumbers(
      hasCrashed: hasCrashed,
      mayLackSyncedEvents: standing == .contradicted || hasCrashed && !hasWitness)
    try await service.checkpointer.sync()
    await service.checkpointer.run()
    if hasLogFailed { await logCopies?.removeFailureMarks() }
    service.chunks.generation = generation
    return RunStart(mayHaveOrphans: hasCrashed)
  }

  /// Keeps the times and versions in chunks rising across a restart, since a salvage finds the newest content by them.
  private func continueClock(of service: FileService) async throws(FileOperationError) {
    let last = try await service.read(isBrief: false) { queries throws(DatabaseError) in
      try await queries.lastChange()
    }
    guard last.nanoseconds - service.time.wall.nanoseconds <= FileClock.lagNanosecondsMaximum else {
      return service.logger.warning(
        "files were changed in the future",
        ["changed": .describing(last), "hint": "check the system's clock"])
    }
    service.clock.advance(past: last)
    service.stripeIO.newVersion(after: UInt64(clamping: last.nanoseconds / 1000))
  }

  public func end(_ service: FileService) async {
    guard let generation = service.chunks.generation else { return }
    do {
      _ = try await service.submit(.recordRun(ServiceRun(generation: generation, isRunning: false)))
    } catch {
      service.logger.warning("recording the stop failed", ["cause": .error(error)])
    }
  }

  public func sync(_ service: FileService) async throws(FileOperationError) {
    if await !service.checkpointer.syncJournal() { try await JournaledContent(service).syncByCheckpoint() }
  }

  /// No other node can take over.
  public func confirmLeadership(of service: FileService) {}

  /// A recovery needs the baseline on the disks.
  public func release(before offset: LogOffset, of service: FileService) async throws {
    // A start compares the log with its copies by their events, so one event has to remain.
    if service.checkpointer.end <= offset.value {
      _ = try await service.submit(.skipNumbers(count: 1, next: 0))
    }
    try await service.checkpointer.sync(erases: true)
    // The copies of the journal apply only to a log that still has their checkpoint.
    guard service.chunks.failedStripes.isEmpty else {
      throw HistoryObstacle("small files wait in the journal for disks")
    }
    try await logCopies?.release(before: offset)
  }
}
