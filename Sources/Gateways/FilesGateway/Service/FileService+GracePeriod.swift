import Core
import Database
import Files
import FilesProtocol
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
    if lock.isReclaimed {
      if lockHolders.withLock({ $0.awaited.contains(lock.owner.client) }) { return }
      throw FileOperationError(.wouldBlock, "the grace period is over")
    }
    while !lockHolders.withLock({ $0.awaited.isEmpty }) {
      guard await pause(Self.pollInterval) else { throw FileOperationError(.interrupted) }
    }
  }

  func addLockHolder(_ client: UUID) async throws(FileOperationError) {
    if lockHolders.withLock({ $0.recorded.contains(client) }) { return }
    _ = try await submit(.recordLockHolder(client, isPresent: true))
    try await syncLog()
    lockHolders.withLock { _ = $0.recorded.insert(client) }
  }

  func update(_ change: LockHolderChange, ofLockHolder client: UUID) async {
    let isRemoved = lockHolders.withLock { holders in
      holders.awaited.remove(client)
      return change == .gone && holders.recorded.remove(client) != nil
    }
    guard isRemoved else { return }
    do throws(FileOperationError) { _ = try await submit(.recordLockHolder(client, isPresent: false)) } catch
    {
      logger.warning("removing a lock holder failed", ["cause": .error(error)])
    }
  }
}
