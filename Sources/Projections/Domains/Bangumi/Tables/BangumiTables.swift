import Capture
public import Database

/// A state of Bangumi's tables: the read model, or a MySQL server.
public protocol BangumiTables {
  associatedtype Failure: Error

  func rows(_ query: TableQuery) async throws(Failure) -> [Row]
}

extension BangumiTables {
  /// - Parameter query: begins with `FROM`.
  public func count(_ query: TableQuery) async throws(Failure) -> Int64 {
    try await rows("SELECT COUNT(*) AS total \(query)").first?.number(.total) ?? 0
  }

  /// An index, and whether it has adult entries. Nil if it does not exist, or the user may not see it.
  public func visibleIndex(
    _ id: Int64, to user: Int64, allowsNSFW: Bool
  ) async throws(Failure) -> (row: Row, isNSFW: Bool)? {
    // `idx_ban` is 1 for a deleted index, and 2 for a private one.
    guard let index = try await rows("SELECT * FROM chii_index WHERE idx_id = \(id)").first,
      index.number(.idx_ban) != 1, index.number(.idx_ban) == 0 || index.number(.idx_uid) == user
    else { return nil }
    let adult = try await rows(
      """
      SELECT 1 AS found FROM chii_index_related JOIN chii_subjects ON subject_id = idx_rlt_sid \
      WHERE idx_rlt_rid = \(id) AND idx_rlt_cat = 0 AND idx_rlt_ban = 0 AND subject_nsfw = 1 LIMIT 1
      """)
    return adult.isEmpty || allowsNSFW ? (index, !adult.isEmpty) : nil
  }
}

/// The tables that are computed from the log, within one transaction.
public struct ReadModelTables: BangumiTables {
  private let reader: TableReader

  public init(_ reader: TableReader) { self.reader = reader }

  public func rows(_ query: TableQuery) async throws(DatabaseError) -> [Row] {
    let (sql, parameters) = query.statement
    do {
      let found = try await reader.rows(dynamic: sql, parameters)
      return found.rows.map { Row(found.columns, $0) }
    } catch .zeroInText {
      // No row has this character.
      return []
    }
  }
}

/// A column with a value of its type, to write or to select rows by.
struct Cell {
  let column: String
  let value: RowWrites.Value

  static func number(_ column: NumberColumn, _ number: Int64) -> Cell { id(column, .number(number)) }

  static func text(_ column: TextColumn, _ text: String) -> Cell {
    Cell(column: column.rawValue, value: .text(text))
  }

  /// The ID of a row, which the same transaction may insert.
  static func id(_ column: NumberColumn, _ id: RowWrites.Value) -> Cell {
    Cell(column: column.rawValue, value: id)
  }
}

/// Of several cells with the same column, the last one counts.
extension RowWrites {
  /// - Parameter id: the column that gets the next number.
  /// - Returns: a reference to that number.
  @discardableResult
  mutating func insert(into table: BangumiTable, id: NumberColumn? = nil, _ cells: [Cell]) -> Value {
    .id(of: insert(table.rawValue, id: id?.rawValue ?? "", Self.values(cells)))
  }

  mutating func update(_ table: BangumiTable, where condition: [Cell], set cells: [Cell]) {
    update(table.rawValue, where: Self.values(condition), Self.values(cells))
  }

  mutating func delete(from table: BangumiTable, where condition: [Cell]) {
    delete(table.rawValue, where: Self.values(condition))
  }

  private static func values(_ cells: [Cell]) -> Values {
    Values(cells.lazy.map { ($0.column, $0.value) }) { _, last in last }
  }
}
