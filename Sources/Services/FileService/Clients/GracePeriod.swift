import Core
import Disk
import FileInterface
import Namespace
import Observability
import Runtime

/// The clients on other machines that may hold locks, with the rules of the grace period and without I/O.
///
/// As in NFS 4.1, locks are in memory, and the log has only the clients that use any. After a restart no new lock is granted
/// until these clients have reclaimed theirs, or their time is over. A client that has truncated a file is recorded too, and
/// changes that widen access wait like new locks.
struct LockHolders {
  enum Admission { case grant, wait, refuse }

  /// The clients that are recorded in the log.
  private(set) var recorded: Set<UUID>
  /// The clients from before the restart that have not reclaimed their locks yet.
  private(set) var awaited: Set<UUID>

  init(recorded: Set<UUID> = []) {
    self.recorded = recorded
    awaited = recorded
  }

  /// - Parameter reclaimer: the client that had the lock before the restart; nil for a new lock.
  func admission(reclaimer: UUID?) -> Admission {
    guard let reclaimer else { return awaited.isEmpty ? .grant : .wait }
    return awaited.contains(reclaimer) && recorded.contains(reclaimer) ? .grant : .refuse
  }

  /// Notes that the client has been written to the log.
  mutating func didRecord(_ client: UUID) { recorded.insert(client) }

  /// Returns true if the client has to be removed from the log, which `didRemove` then confirms.
  ///
  /// New locks wait until then. Otherwise the client could reclaim, after another restart, a lock that other
  /// clients have held in the meantime (RFC 8881, 8.4.3).
  mutating func apply(_ change: LockHolderChange, of client: UUID) -> Bool {
    switch change {
    case .reclaimed:
      awaited.remove(client)
      return false
    case .replaced where awaited.contains(client): return false
    case .replaced, .gone: return recorded.remove(client) != nil
    }
  }

  mutating func didRemove(_ client: UUID) { awaited.remove(client) }
}

/// The driver of `LockHolders`: it writes their changes to the log of a service, and holds back new locks.
final class GracePeriod: Sendable {
  private let holders = LockedValue(LockHolders())
  /// Held while a holder is recorded or removed, so that the log receives the changes in order.
  private let recording = AsyncMutex()
  /// Gets a permit when the period ends, which each waiting request passes on to the next.
  private let end = AsyncSemaphore(permits: 0)

  /// Starts the grace period for the clients that were recorded in the log before the restart.
  func begin(awaiting clients: [UUID]) { holders.withLock { $0 = LockHolders(recorded: Set(clients)) } }

  /// Waits for the grace period to end, and removes the clients that have not returned.
  func expire(in service: FileService) async {
    guard await service.pause(service.configuration.gracePeriod) else { return }
    for client in holders.withLock({ $0.awaited }) {
      service.logger.warning("client has not reclaimed its locks", ["client": .describing(client)])
      await update(.gone, of: client, in: service)
    }
  }

  /// Waits until a new lock may be granted, or throws if a client reclaims a lock too late.
  func admit(reclaimer: UUID?) async throws(FileOperationError) {
    switch holders.withLock({ $0.admission(reclaimer: reclaimer) }) {
    case .grant: return
    case .refuse: throw FileOperationError(.wouldBlock, "the grace period is over")
    case .wait:
      do { try await end.acquire() } catch {
        throw FileOperationError(.interrupted)
      }
      end.release()
    }
  }

  /// Records a client before its first lock or truncation.
  func add(_ client: UUID, in service: FileService) async throws(FileOperationError) {
    if holders.withLock({ $0.recorded.contains(client) }) { return }
    await recording.lock()
    defer { recording.unlock() }
    if holders.withLock({ $0.recorded.contains(client) }) { return }
    try await record(client, isPresent: true, in: service)
    holders.withLock { $0.didRecord(client) }
  }

  func update(_ change: LockHolderChange, of client: UUID, in service: FileService) async {
    await recording.lock()
    defer { recording.unlock() }
    let wasRunning = isRunning
    if holders.withLock({ $0.apply(change, of: client) }) {
      do { try await record(client, isPresent: false, in: service) } catch {
        service.logger.warning("removing a lock holder failed", ["cause": .error(error)])
      }
      holders.withLock { $0.didRemove(client) }
    }
    if wasRunning && !isRunning { end.release() }
  }

  private var isRunning: Bool { holders.withLock { !$0.awaited.isEmpty } }

  private func record(_ client: UUID, isPresent: Bool, in service: FileService)
    async throws(FileOperationError)
  {
    _ = try await service.submit(.recordLockHolder(client, isPresent: isPresent))
    try await service.checkpointer.syncLog()
  }
}
