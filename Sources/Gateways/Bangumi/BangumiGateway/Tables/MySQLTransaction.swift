import Capture
import HTTP
import MySQL
import Runtime

/// The limits of the columns of each table, as they were last read from the server.
typealias KnownLimits = LockedValue<[String: [ColumnLimits]]>

/// A transaction in the MySQL server. Keeps the error of a failed statement, which decides whether the transaction is repeated.
final class MySQLTransaction {
  private var connection: MySQLConnection?
  private(set) var failure: MySQLError?

  /// - Parameter connection: taken back by `finish`.
  init(_ connection: consuming MySQLConnection) { self.connection = consume connection }

  /// Returns the connection.
  func finish() -> MySQLConnection {
    guard let connection = connection.take() else { preconditionFailure("a transaction finishes once") }
    return connection
  }

  private func run<Output>(
    _ body: (inout MySQLConnection) async throws(MySQLError) -> Output
  ) async throws(HTTPError) -> Output {
    guard var current = connection.take() else {
      preconditionFailure("the statements of a transaction run one after the other")
    }
    do throws(MySQLError) {
      let output = try await body(&current)
      connection = consume current
      return output
    } catch {
      connection = consume current
      failure = error
      throw .internalFailure(error)
    }
  }

  func rows(_ query: TableQuery) async throws(HTTPError) -> [Row] {
    try await run { connection throws(MySQLError) in try await connection.rows(query) }
  }

  /// Stores the changes, and returns the ids of the inserted rows. Nothing is stored if a value does not fit its column.
  func store(_ writes: RowWrites, within limits: KnownLimits) async throws(HTTPError) -> [Int64] {
    for change in writes.changes {
      if let known = limits.withLock({ $0[change.table] }), change.violation(of: known) == nil { continue }
      // A refusal rests on the columns as they are now, because an operator may have widened one.
      let current = try await run { connection throws(MySQLError) in
        try await connection.limits(of: change.table)
      }
      limits.withLock { $0[change.table] = current }
      if let violation = change.violation(of: current) { throw .invalidValue(violation) }
    }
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

extension HTTPError {
  static func invalidValue(_ violation: ColumnViolation) -> HTTPError {
    .badRequest("invalid value: \(violation)")
  }
}

extension MySQLConnection {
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
