public import Runtime

/// A client with one connection, which is made when it is needed, and again after it was lost. Callers take turns.
///
/// `@unchecked Sendable`: confined to its event loop.
public final class MySQLClient: @unchecked Sendable {
  /// An unused connection is checked before it is used again.
  private static let idleMaximum = Duration.seconds(30)

  private let settings: MySQLSettings
  private let session: [String]
  private let loop: EventLoop
  private let mutex = AsyncMutex()
  private var connection: MySQLConnection?
  private var lastUse: MonotonicInstant?
  /// Callers that use the connection or wait for it.
  private(set) var callers = 0

  /// - Parameter session: statements for each new connection.
  public init(_ settings: MySQLSettings, session: [String], on loop: EventLoop) {
    self.settings = settings
    self.session = session
    self.loop = loop
  }

  /// Runs `body` with the connection. An error closes it, unless the server has only refused a statement. Call it on the loop.
  public func withConnection<Output>(
    _ body: (inout MySQLConnection) async throws(MySQLError) -> Output
  ) async throws(MySQLError) -> Output {
    precondition(loop.isCurrent, "a client is used on its loop")
    callers += 1
    defer { callers -= 1 }
    await mutex.lock()
    defer { mutex.unlock() }
    var current = try await take()
    let output: Output
    do throws(MySQLError) {
      output = try await body(&current)
    } catch {
      if error.serverCode != nil && !error.isTransient {
        // A transaction must not go on with the next caller.
        try await current.execute("ROLLBACK")
        keep(current)
      }
      throw error
    }
    keep(current)
    return output
  }

  private func keep(_ current: consuming MySQLConnection) {
    connection = consume current
    lastUse = loop.deadline(in: .zero)
  }

  private func take() async throws(MySQLError) -> MySQLConnection {
    if var kept = connection.take(), let lastUse {
      if loop.deadline(in: .zero).since(lastUse) < Self.idleMaximum { return kept }
      do throws(MySQLError) {
        try await kept.execute("DO 0")
        return kept
      } catch {
        // The server has closed it: a new one follows.
      }
    }
    var created = try await MySQLConnection(settings, on: loop)
    for statement in session { try await created.execute(statement) }
    return created
  }

}
