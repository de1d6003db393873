public import Bangumi
import Capture
import Database
public import MySQL
import Runtime

/// The limits of the columns of each table, as they were last read from the server.
private typealias KnownLimits = LockedValue<[String: [ColumnLimits]]>

/// Bangumi's database on a MySQL server, where each command is one transaction.
public struct MySQLDatabase: Sendable {
  /// A statement for each connection: after a row was locked, queries have to see what others have committed until then.
  public static let session = "SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED"
  private static let attemptsMaximum = 5

  private let pool: MySQLPool
  private let policy: BangumiPolicy
  private let timeline: (any MessageSender)?
  private let limits = KnownLimits([:])

  /// - Parameter timeline: nil: actions have no entries in the timeline.
  public init(_ pool: MySQLPool, policy: BangumiPolicy, timeline: (any MessageSender)?) {
    self.pool = pool
    self.policy = policy
    self.timeline = timeline
  }

  func rows(_ query: TableQuery, on loop: EventLoop) async throws(MySQLError) -> [Row] {
    try await pool.withConnection(on: loop) { connection throws(MySQLError) in
      try await connection.rows(query)
    }
  }

  func execute(_ command: BangumiCommand, on loop: EventLoop) async throws(StoreError) -> BangumiReply {
    switch try await commit(command, on: loop) {
    case .refused(let refusal): throw .refused(refusal)
    case .stored(let transaction, let ids):
      let messages = transaction.messages(with: ids)
      if let timeline, !messages.isEmpty {
        do { try await timeline.send(messages) } catch { throw .failed(error) }
      }
      return transaction.reply(with: ids)
    }
  }

  /// Runs the transaction of a command, and repeats it after a deadlock.
  private func commit(
    _ command: BangumiCommand, on loop: EventLoop
  ) async throws(StoreError) -> MySQLTransaction.Outcome {
    var attempt = 1
    while true {
      do {
        return try await pool.withConnection(on: loop) { connection throws(MySQLError) in
          let transaction = MySQLTransaction(connection)
          let outcome = await Result { () async throws(MySQLError) in
            try await transaction.execute(command, under: policy, within: limits)
          }
          connection = transaction.finish()
          return try outcome.get()
        }
      } catch {
        if error.isInvalidData {
          // A column may have been narrowed since its limits were read.
          limits.withLock { $0.removeAll() }
          throw .refused(.invalidValue(reason: "it does not fit its column"))
        }
        // After these errors the server has undone it. A lost connection may have committed, which must not happen twice.
        guard [1205, 1213].contains(error.serverCode), attempt < Self.attemptsMaximum else {
          throw .failed(error)
        }
        attempt += 1
      }
    }
  }
}

/// A transaction in the MySQL server. After an error the pool undoes it.
private final class MySQLTransaction: BangumiTables {
  enum Outcome {
    case stored(BangumiTransaction, ids: [Int64])
    case refused(BangumiError)
  }

  private var connection: MySQLConnection?

  /// - Parameter connection: taken back by `finish`.
  init(_ connection: consuming MySQLConnection) { self.connection = consume connection }

  /// Returns the connection.
  func finish() -> MySQLConnection {
    guard let connection = connection.take() else { preconditionFailure("a transaction finishes once") }
    return connection
  }

  private func run<Output>(
    _ body: (inout MySQLConnection) async throws(MySQLError) -> Output
  ) async throws(MySQLError) -> Output {
    guard var current = connection.take() else {
      preconditionFailure("the statements of a transaction run one after the other")
    }
    do {
      let output = try await body(&current)
      connection = consume current
      return output
    } catch {
      connection = consume current
      throw error
    }
  }

  private func run(statement: String) async throws(MySQLError) {
    _ = try await run { connection throws(MySQLError) in try await connection.execute(statement) }
  }

  func rows(_ query: TableQuery) async throws(MySQLError) -> [Row] {
    try await run { connection throws(MySQLError) in try await connection.rows(query) }
  }

  func execute(
    _ command: BangumiCommand, under policy: BangumiPolicy, within limits: KnownLimits
  ) async throws(MySQLError) -> Outcome {
    try await run(statement: "BEGIN")
    let refusal: BangumiError
    switch try await BangumiDecider.decide(command, on: self, under: policy) {
    case .refused(let error): refusal = error
    case .accepted(let transaction):
      guard let violation = try await violation(by: transaction.writes, of: limits) else {
        let ids = try await store(transaction.writes)
        try await run(statement: "COMMIT")
        return .stored(transaction, ids: ids)
      }
      refusal = .invalidValue(reason: violation.description)
    }
    try await run(statement: "ROLLBACK")
    return .refused(refusal)
  }

  /// The first value that does not fit its column; nil if all do.
  private func violation(
    by writes: RowWrites, of limits: KnownLimits
  ) async throws(MySQLError) -> ColumnViolation? {
    for change in writes.changes {
      if let known = limits.withLock({ $0[change.table] }), change.violation(of: known) == nil { continue }
      // A refusal rests on the columns as they are now, because an operator may have widened one.
      let current = try await run { connection throws(MySQLError) in
        try await connection.limits(of: change.table)
      }
      limits.withLock { $0[change.table] = current }
      if let violation = change.violation(of: current) { return violation }
    }
    return nil
  }

  /// Returns the ids of the inserted rows.
  private func store(_ writes: RowWrites) async throws(MySQLError) -> [Int64] {
    var ids: [Int64] = []
    for change in writes.changes {
      let id = try await run { [ids] connection throws(MySQLError) in
        try await connection.execute(connection.sql(change, ids)).insertID
      }
      if case .insert = change { ids.append(Int64(clamping: id)) }
    }
    return ids
  }
}

extension MySQLConnection {
  fileprivate mutating func rows(_ query: TableQuery) async throws(MySQLError) -> [Row] {
    var columns: ColumnNames?
    do {
      return try await collect(sql(query)) { (row: MySQLRow) throws(MySQLError) -> Row? in
        let names = columns ?? ColumnNames(row.names)
        columns = names
        return Row(names, try row.texts().map { $0.map { .text($0) } ?? .null })
      }
    } catch {
      // These errors say that a value has characters which the column's character set lacks, so that no row matches.
      guard error.serverCode == 1267 || error.serverCode == 3988 else { throw error }
      return []
    }
  }

  /// The query with literals.
  private func sql(_ query: TableQuery) -> String {
    query.parts.map { part in
      switch part {
      case .sql(let text): text
      case .integer(let value): "\(value)"
      case .text(let text): literal(text)
      // The columns' own comparison ignores the case.
      case .equal(let column, let text): "\(column) = \(literal(text))"
      // Results are text.
      case .bytes(let column): "HEX(\(column))"
      case .lock: " FOR UPDATE"
      }
    }.joined()
  }

  fileprivate mutating func limits(of table: String) async throws(MySQLError) -> [ColumnLimits] {
    let database = try await query("SELECT DATABASE()").first?.first.flatMap { $0 }
    let columns = try await tables(where: { _, _ in true }, in: database, named: table).first?.columns ?? []
    return columns.map { column in
      ColumnLimits(
        name: column.name, type: column.type, isUnsigned: column.isUnsigned, length: column.length,
        characterSet: column.characterSet)
    }
  }

  fileprivate func sql(_ change: RowWrites.Change, _ ids: [Int64]) -> String {
    func literal(_ value: RowWrites.Value) -> String {
      switch value {
      case .number(let number): "\(number)"
      case .text(let text): self.literal(text)
      case .id(let index): "\(ids[index])"
      }
    }
    func list(_ values: RowWrites.Values, by separator: String) -> String {
      values.sorted { $0.key < $1.key }.map { "\($0.key) = \(literal($0.value))" }.joined(
        separator: separator)
    }
    switch change {
    case .insert(let table, _, let values):
      let values = values.sorted { $0.key < $1.key }
      return
        "INSERT INTO \(table) (\(values.map(\.key).joined(separator: ", "))) VALUES (\(values.map { literal($0.value) }.joined(separator: ", ")))"
    case .update(let table, let condition, let values):
      return "UPDATE \(table) SET \(list(values, by: ", ")) WHERE \(list(condition, by: " AND "))"
    case .delete(let table, let condition):
      return "DELETE FROM \(table) WHERE \(list(condition, by: " AND "))"
    }
  }
}
