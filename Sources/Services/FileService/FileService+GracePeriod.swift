import Core
import Database
import FileInterface
import Files
public import Namespace
import Observability
import Runtime

/// The clients on other machines that may hold locks.
struct LockHolders {
  /// Those that the log has.
  var recorded: Set<UUID> = []
  /// Those from before the restart that have not reclaimed their locks yet.
  var awaited: Set<UUID> = []
}

/// The grace period, as in NFS 4.1: locks are in memory, and the log has only the clients that use any. After a restart no new
/// lock is granted until these clients have reclaimed theirs, or their time is over.
extension FileService {
  private static let pollInterval = Duration.milliseconds(20)

  /// Takes over from the node's last run. Call it before clients connect.
  public func start() async throws(FileOperationError) {
    try await rollBackTornWrites()
    let holders = Set(try await read { queries throws(DatabaseError) in try await queries.lockHolders() })
    lockHolders.withLock { $0 = LockHolders(recorded: holders, awaited: holders) }
  }

  func endGracePeriod() async {
    guard await pause(configuration.gracePeriod) else { return }
    for client in lockHolders.withLock({ $0.awaited }) {
      logger.warning("client has not reclaimed its locks", ["client": .describing(client)])
      await update(.gone, ofLockHolder: client)
    }
  }

  /// Waits until new locks may be granted, or throws if a client reclaims one too late.
  func admit(_ lock: RangeLock) async throws(FileOperationError) {
    if let client = lock.reclaimer {
      if lockHolders.withLock({ $0.awaited.contains(client) && $0.recorded.contains(client) }) { return }
      throw FileOperationError(.wouldBlock, "the grace period is over")
    }
    while !lockHolders.withLock({ $0.awaited.isEmpty }) {
      guard await pause(Self.pollInterval) else { throw FileOperationError(.interrupted) }
    }
  }

  func addLockHolder(_ client: UUID) async throws(FileOperationError) {
    if lockHolders.withLock({ $0.recorded.contains(client) }) { return }
    await recordingLockHolder.lock()
    defer { recordingLockHolder.unlock() }
    if lockHolders.withLock({ $0.recorded.contains(client) }) { return }
    try await record(client, isPresent: true)
    lockHolders.withLock { _ = $0.recorded.insert(client) }
  }

  /// A client that has gone is awaited until the log says so. Otherwise it could reclaim, after another restart, a lock that others
  /// have had in between (RFC 8881, 8.4.3).
  func update(_ change: LockHolderChange, ofLockHolder client: UUID) async {
    if change == .reclaimed { return lockHolders.withLock { _ = $0.awaited.remove(client) } }
    await recordingLockHolder.lock()
    defer { recordingLockHolder.unlock() }
    if change == .replaced && lockHolders.withLock({ $0.awaited.contains(client) }) { return }
    defer { lockHolders.withLock { _ = $0.awaited.remove(client) } }
    guard lockHolders.withLock({ $0.recorded.remove(client) }) != nil else { return }
    do throws(FileOperationError) { try await record(client, isPresent: false) } catch {
      logger.warning("removing a lock holder failed", ["cause": .error(error)])
    }
  }

  private func record(_ client: UUID, isPresent: Bool) async throws(FileOperationError) {
    _ = try await submit(.recordLockHolder(client, isPresent: isPresent))
    try await syncLog()
  }
}
