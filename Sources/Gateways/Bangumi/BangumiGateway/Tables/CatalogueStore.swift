import Capture
import Core
import Database
import HTTP
public import MySQL
import Projections
import Runtime

/// Bangumi's database on a MySQL server.
public struct MySQLDatabase: Sendable {
  let pool: MySQLPool
  let limits = KnownLimits([:])

  public init(_ pool: MySQLPool) { self.pool = pool }
}

/// The place of the API's tables.
public enum CatalogueStore: Sendable {
  /// Bangumi's own database, which other servers may use too.
  case mysql(MySQLDatabase)
  /// Tables that are computed from the topic `canal`.
  case log(CatalogueLog)

  private static let attemptsMaximum = 5
  /// A statement for each connection to MySQL: after a row was locked, queries have to see what others have committed until then.
  public static let mysqlSession = "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED"

  // MARK: Reading

  /// Runs `body`, on the log with one state of all tables.
  ///
  /// - Parameter user: who sees the own changes at least; 0: nobody.
  func read<Output: Sendable>(
    by user: Int64 = 0, on loop: EventLoop,
    _ body: @escaping @Sendable (CatalogueTables) async throws(HTTPError) -> Output
  ) async throws(HTTPError) -> Output {
    switch self {
    case .mysql(let database): return try await body(CatalogueTables(source: .mysql(database, loop)))
    case .log(let log):
      if case .mysql(let database) = log.writes, log.recentWriters.contains(user) {
        return try await body(CatalogueTables(source: .mysql(database, loop)))
      }
      let outcome: Result<Output, HTTPError>
      do throws(QueryError) {
        outcome = try await log.domain.read { reader throws(DatabaseError) in
          do throws(HTTPError) {
            return .success(try await body(CatalogueTables(source: .readModel(ReadModelState(reader)))))
          } catch {
            return .failure(error)
          }
        }
      } catch .database(.overloaded) {
        throw .unavailable("too many requests wait for the database")
      } catch {
        throw .unavailable("the database is not available", cause: error)
      }
      return try outcome.get()
    }
  }

  // MARK: Writing

  /// Decides on the tables as they are, and stores the changes, all or none.
  ///
  /// - Parameters:
  ///   - user: whose changes are made in order.
  ///   - body: may run several times.
  /// - Returns: what `body` returned, and the ids of the inserted rows.
  func transact<Output: Sendable>(
    by user: Int64, on loop: EventLoop, timeline: (any MessageSender)?,
    _ body: @escaping @Sendable (CatalogueTables, inout RowWrites) async throws(HTTPError) -> Output
  ) async throws(HTTPError) -> (output: Output, ids: [Int64]) {
    let database: MySQLDatabase
    switch self {
    case .mysql(let server): database = server
    case .log(let log):
      switch log.writes {
      case .log: return try await Self.transact(log, by: user, body)
      case .mysql(let server): database = server
      case .refused: throw .unavailable("this server only reads, because another one has the database")
      }
      log.recentWriters.add(user)
    }
    let (output, ids, messages) = try await Self.transact(database, on: loop, body)
    if let timeline, !messages.isEmpty {
      do { try await timeline.send(messages) } catch { throw .internalFailure(error) }
    }
    return (output, ids)
  }

  private static func transact<Output>(
    _ log: CatalogueLog, by user: Int64,
    _ body: @escaping @Sendable (CatalogueTables, inout RowWrites) async throws(HTTPError) -> Output
  ) async throws(HTTPError) -> (output: Output, ids: [Int64]) where Output: Sendable {
    let outcome = LockedValue<Result<(output: Output, changes: [RowWrites.Change]), HTTPError>?>(nil)
    let command = TableDomain.Command(key: ByteBuffer("\(user)")) { reader throws(DatabaseError) in
      let state = ReadModelState(reader)
      var writes = RowWrites()
      do throws(HTTPError) {
        let output = try await body(CatalogueTables(source: .readModel(state)), &writes)
        outcome.withLock { [changes = writes.changes] in $0 = .success((output, changes)) }
        return .success(writes)
      } catch {
        if let failure = state.failure { throw failure }
        outcome.withLock { $0 = .failure(error) }
        return .failure(TransactionRefused())
      }
    }
    do throws(CommandError<TransactionRefused>) {
      let ids = try await log.domain.submit(command).reply.ids
      guard let (output, changes) = try? outcome.withLock({ $0 })?.get() else {
        preconditionFailure("an accepted command has an outcome")
      }
      log.remove(changes)
      return (output, ids)
    } catch .refused(let refusal) {
      if let violation = refusal.violation { throw .invalidValue(violation) }
      guard case .failure(let error)? = outcome.withLock({ $0 }) else {
        preconditionFailure("a refused command has a reason")
      }
      throw error
    } catch .overloaded {
      throw .unavailable("too many changes are waiting")
    } catch {
      throw .unavailable("the change cannot be stored", cause: error)
    }
  }

  /// Runs a transaction, which is undone after a failure, and repeated after a deadlock.
  private static func transact<Output>(
    _ database: MySQLDatabase, on loop: EventLoop,
    _ body: (CatalogueTables, inout RowWrites) async throws(HTTPError) -> Output
  ) async throws(HTTPError) -> (Output, [Int64], [RowWrites.QueuedMessage]) {
    var attempt = 1
    while true {
      let outcome: Result<(Output, [Int64], [RowWrites.QueuedMessage]), HTTPError>
      do throws(MySQLError) {
        outcome = try await database.pool.withConnection(on: loop) { connection throws(MySQLError) in
          try await connection.execute("BEGIN")
          let transaction = MySQLTransaction(connection)
          let outcome = await Result { () async throws(HTTPError) in
            var writes = RowWrites()
            let output = try await body(CatalogueTables(source: .mysqlTransaction(transaction)), &writes)
            let ids = try await transaction.store(writes, within: database.limits)
            return (output, ids, writes.messages(ids))
          }
          connection = transaction.finish()
          if let failure = transaction.failure { throw failure }
          try await connection.execute(outcome.isSuccess ? "COMMIT" : "ROLLBACK")
          return outcome
        }
      } catch {
        if error.isInvalidData {
          // A column may have been narrowed since its limits were read.
          database.limits.withLock { $0.removeAll() }
          throw HTTPError(400, code: "bad_request", "invalid value: it does not fit its column", cause: error)
        }
        // The server has undone it. A lost connection may have committed, which a repetition must not do twice.
        guard [1205, 1213].contains(error.serverCode), attempt < attemptsMaximum else {
          throw .internalFailure(error)
        }
        attempt += 1
        continue
      }
      return try outcome.get()
    }
  }
}

extension Result {
  fileprivate var isSuccess: Bool { if case .success = self { true } else { false } }
}
