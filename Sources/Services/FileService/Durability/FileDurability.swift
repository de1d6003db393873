import Chunks
import Core
import Database
import Disk
public import EventLog
import FileInterface
public import Namespace
import Observability
public import Projections
import Runtime

/// The way in which commits become safe from the failures of a machine. The start of a node chooses
/// `LocalDurability` or `ReplicatedDurability`, and the write path is the same with both.
public protocol FileDurability: Sendable {
  /// The copies of the log on the disks of the chunks, or nil if other nodes have the copies.
  var logCopies: LogCopies? { get }
  /// True if no failure takes back a commit that has returned. Then a request that the log lacks was not executed.
  var keepsEveryCommit: Bool { get }

  /// Takes over from the last run or leader, before clients connect.
  func begin(_ service: FileService) async throws(FileOperationError) -> RunStart
  /// Records that the service has stopped with nothing left to clean up.
  func end(_ service: FileService) async
  /// Makes all commits survive a power failure, and the loss of the data directory.
  func sync(_ service: FileService) async throws(FileOperationError)
  /// Throws EINTR if another node may have taken over. Clients then retry their requests on the new leader.
  func confirmLeadership(of service: FileService) async throws(FileOperationError)
  /// Throws unless the events before `offset` may be deleted.
  func release(before offset: LogOffset, of service: FileService) async throws
}

/// The facts about the start of the service.
public struct RunStart: Sendable {
  /// The start time. All changes before it are synced, and all older chunks come from earlier runs.
  var started = Timestamp(nanoseconds: 0)
  /// The end of the log after the start.
  var startOffset: Int64 = 0
  /// True if an earlier run may have left chunks that no event names.
  var mayHaveOrphans = false
  /// The lowest version that a stripe of the log's generation can have.
  var lowestVersion: UInt64 = 0
  var isOfRecoveredCluster = false
}

extension FileService: HistoryDependent {
  /// An upper bound on the names that a node creates between two syncs of its log. It covers several minutes
  /// at full speed.
  private static let unsyncedNumbersMaximum: UInt64 = 1 << 24

  var logCopies: LogCopies? { durability.logCopies }

  /// Takes over from the last run or leader. Call it before clients connect.
  public func start() async throws(FileOperationError) {
    try await JournaledContent(self).load()
    var start = try await durability.begin(self)
    start.started = time.wall
    start.startOffset = checkpointer.end
    runStart.withLock { [start] in $0 = start }

    let holders = try await read { queries throws(DatabaseError) in try await queries.lockHolders() }
    gracePeriod.begin(awaiting: holders.filter { $0.version != LeaseTable.Holder.version })
    leases.begin(with: holders.filter { $0.version == LeaseTable.Holder.version }, at: time.monotonic)
    try await loadPathLocks()
  }

  /// Ends the run. Call it after the last client has gone.
  public func stop() async {
    await checkpoint()
    if garbage.count == 0 { await durability.end(self) }
    await checkpointer.run()
  }

  public func release(before offset: LogOffset) async throws {
    try await durability.release(before: offset, of: self)
  }

  /// Call it before reporting a failure too, since to a partitioned leader all other nodes appear to have
  /// failed.
  func confirmLeadership() async throws(FileOperationError) {
    try await durability.confirmLeadership(of: self)
  }

  func lastRun() async throws(FileOperationError) -> ServiceRun? {
    try await read { queries throws(DatabaseError) in try await queries.lastRun() }
  }

  /// Skips the inode numbers whose creation the log may have lost. Clients may still use these numbers, and
  /// their writes would go to new files with the same numbers.
  func skipLostNumbers(hasCrashed: Bool, mayLackSyncedEvents: Bool) async throws(FileOperationError) {
    guard hasCrashed || mayLackSyncedEvents else { return }
    // Such a log shows neither the last number used nor how often numbers were skipped. The numbers rise more
    // slowly than the microseconds since 1970, so the current time is a safe start.
    let next = mayLackSyncedEvents ? UInt64(clamping: time.wall.nanoseconds / 1000) : 0
    _ = try await submit(.skipNumbers(count: Self.unsyncedNumbersMaximum, next: next))
    // Otherwise the start after another power failure would skip to the same number.
    try await checkpointer.syncLog()
  }
}
