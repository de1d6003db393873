import Core
import Crypto
import Disk
import FileInterface
import FilesProtocol
import GRPC
import HTTPServer
import Namespace
import Observability
import Runtime

/// The sessions of all clients.
///
/// A client that opens a session keeps it when it loses its connection. The files of other clients belong to the connection.
final class FileSessions: Sendable {
  private struct State {
    var named: [UInt64: FileSession] = [:]
    var byConnection: [ObjectIdentifier: FileSession] = [:]
    /// The sessions of each user, of both kinds.
    var counts: [String: Int] = [:]
    var quotas: [String: OpenFileQuota] = [:]
    var isExpiring = false
    var isDraining = false
  }

  private let configuration: FilesRPCService.Configuration
  private let makeClient: @Sendable (UUID) -> any FileOperations
  private let administration: any FileAdministration
  private let logger: Logger
  private let state = LockedValue(State())

  init(
    _ configuration: FilesRPCService.Configuration, administration: any FileAdministration, logger: Logger,
    _ makeClient: @escaping @Sendable (UUID) -> any FileOperations
  ) {
    self.configuration = configuration
    self.makeClient = makeClient
    self.administration = administration
    self.logger = logger
  }

  // MARK: Finding

  func contains(_ number: UInt64) -> Bool {
    state.withLock { state in
      state.named[number] != nil || state.byConnection.values.contains { $0.number == number }
    }
  }

  /// The session with a name; nil if it has ended or belongs to another user.
  func session(named name: String, of user: String) -> FileSession? {
    guard let session = known(name, of: user), !session.hasEnded else { return nil }
    return session
  }

  private func known(_ name: String, of user: String) -> FileSession? {
    guard name.utf8.count == 16, let number = UInt64(name, radix: 16),
      let session = state.withLock({ $0.named[number] }), session.user == user
    else { return nil }
    return session
  }

  /// The session of a connection, which ends with it.
  func session(of connection: HTTPServerConnection, user: String, on loop: EventLoop)
    throws(FileOperationError) -> FileSession
  {
    let id = ObjectIdentifier(connection)
    if let session = state.withLock({ $0.byConnection[id] }) { return session }
    let session = try makeSession(user, loop)
    // Another call of the connection cannot have made one: both run on its event loop.
    state.withLock { $0.byConnection[id] = session }
    connection.onClose {
      self.state.withLock { state in
        state.byConnection[id] = nil
        state.counts[user, default: 1] -= 1
      }
      loop.spawn { await session.end() }
    }
    return session
  }

  /// - Parameter name: the client's own name for itself; empty if it has none.
  private func makeSession(
    _ user: String, client name: String = "", _ loop: EventLoop
  ) throws(FileOperationError) -> FileSession {
    let quota = try state.withLock { (state) throws(FileOperationError) in
      guard state.counts[user, default: 0] < configuration.sessionsMaximum else {
        throw FileOperationError(
          .tooManyOpenFiles, "a user may have \(configuration.sessionsMaximum) sessions")
      }
      state.counts[user, default: 0] += 1
      let quota = state.quotas[user] ?? OpenFileQuota(maximum: configuration.userOpenFilesMaximum)
      state.quotas[user] = quota
      return quota
    }
    var random = SystemRandomNumberGenerator()
    let client = UUID(version4: &random)
    let holder = name.isEmpty ? nil : UUID(version5: UUID(high: 0, low: 0), name: "\(user)/\(name)")
    return FileSession(
      random.next(), user: user, client: client, lockHolder: holder, makeClient(client),
      handlesMaximum: configuration.openFilesMaximum, quota: quota, now: loop.now, logger: logger)
  }

  // MARK: Named sessions

  func open(for user: String, client: String, on loop: EventLoop) throws(FileOperationError) -> FileSession {
    let session = try makeSession(user, client: client, loop)
    let startsExpiry = state.withLock { state in
      state.named[session.number] = session
      defer { state.isExpiring = true }
      return !state.isExpiring
    }
    if startsExpiry { loop.spawn { await self.expire(on: loop) } }
    return session
  }

  /// Ends a session if there is one, and waits until its locks are released.
  func end(named name: String, of user: String) async {
    if let session = known(name, of: user) { await remove(session, .replaced) }
  }

  /// Ends the session of a client that has gone.
  func remove(_ session: FileSession, _ change: LockHolderChange = .gone) async {
    session.suspend()
    // Before others get its locks, the log has to say that it cannot reclaim them.
    if let holder = session.lockHolder,
      !state.withLock({ $0.named.values.contains { $0.lockHolder == holder && !$0.hasEnded } })
    {
      await administration.update(change, ofLockHolder: holder)
    }
    await end(session)
  }

  private func end(_ session: FileSession) async {
    await session.end()
    state.withLock { state in
      if state.named.removeValue(forKey: session.number) != nil {
        state.counts[session.user, default: 1] -= 1
      }
    }
  }

  /// Ends sessions without calls, while there are any sessions.
  private func expire(on loop: EventLoop) async {
    let job = PeriodicJob(
      "files-session-expiry", every: configuration.lifetime / 10, time: loop.time, on: loop)
    await job.run(logger: logger) {
      let sessions = state.withLock { state -> [FileSession]? in
        if state.named.isEmpty || state.isDraining { state.isExpiring = false }
        return state.isExpiring ? Array(state.named.values) : nil
      }
      guard let sessions else { throw CancellationError() }
      for session in sessions where session.isExpired(loop.now, lifetime: configuration.lifetime) {
        logger.info("session expired", ["user": .string(session.user)])
        await remove(session)
      }
    }
  }

  /// Stops the expiry. Clients cannot renew while the node shuts down, and must be able to reclaim their locks afterwards.
  func beginDraining() { state.withLock { $0.isDraining = true } }

  /// Ends all sessions, when the node stops.
  func endAll() async {
    let sessions = state.withLock { Array($0.named.values) + Array($0.byConnection.values) }
    for session in sessions { await end(session) }
  }
}
