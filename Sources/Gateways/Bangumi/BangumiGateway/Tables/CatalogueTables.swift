import Database
import HTTP
import MySQL
import Runtime

/// Bangumi's tables, for one request.
struct CatalogueTables {
  enum Source {
    /// The MySQL server, with a connection for each query.
    case mysql(MySQLDatabase, EventLoop)
    case mysqlTransaction(MySQLTransaction)
    /// A state of the read model.
    case readModel(ReadModelState)
  }

  let source: Source

  func rows(_ query: TableQuery) async throws(HTTPError) -> [Row] {
    switch source {
    case .mysql(let database, let loop):
      do throws(MySQLError) {
        return try await database.pool.withConnection(on: loop) { connection throws(MySQLError) in
          try await connection.rows(query)
        }
      } catch {
        throw .internalFailure(error)
      }
    case .mysqlTransaction(let transaction): return try await transaction.rows(query)
    case .readModel(let state): return try await state.rows(query)
    }
  }

  /// The number in the only column of the only row.
  func count(_ query: TableQuery) async throws(HTTPError) -> Int64 {
    try await rows("SELECT COUNT(*) AS total \(query)").first?.number("total") ?? 0
  }
}

/// A transaction's view of the read model. Keeps the error of a failed query, which the projection engine has to know.
final class ReadModelState {
  private let reader: TableReader
  private(set) var failure: DatabaseError?

  init(_ reader: TableReader) { self.reader = reader }

  func rows(_ query: TableQuery) async throws(HTTPError) -> [Row] {
    let (sql, parameters) = query.statement
    do throws(DatabaseError) {
      let found = try await reader.rows(dynamic: sql, parameters)
      return found.rows.map { Row(found.columns, $0) }
    } catch .zeroInText {
      // No row has this character.
      return []
    } catch {
      failure = error
      throw .internalFailure(error)
    }
  }
}

extension MySQLConnection {
  mutating func rows(_ query: TableQuery) async throws(MySQLError) -> [Row] {
    var columns: ColumnNames?
    do throws(MySQLError) {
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
}
