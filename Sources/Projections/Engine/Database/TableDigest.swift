import Core
import Crypto

/// A SHA-256 digest of one table's rows in key order, the same for SQLite and PostgreSQL.
public struct TableDigest: Hashable, Sendable {
  public let table: String
  public let rows: Int
  public let hash: String
}

extension TableReader {
  /// Computes the digest of a table, row by row.
  public func digest(of table: SchemaShape.Table) async throws(DatabaseError) -> TableDigest {
    var state = SHA256()
    var rows = 0
    var bytes = ByteBuffer(capacity: 64 << 10)
    try await stream(dynamic: table.selectAll) { values throws(DatabaseError) in
      rows += 1
      for value in values { value.appendCanonically(to: &bytes) }
      if bytes.count >= 32 << 10 {
        state.update(bytes)
        bytes.clear()
      }
    }
    state.update(bytes)
    return TableDigest(table: table.name, rows: rows, hash: state.finalize().description)
  }
}

extension SchemaShape.Table {
  var selectAll: String { "\(select) ORDER BY \(list(order))" }

  var select: String {
    let values = columns.map { decimals.contains($0) ? "CAST(\(quoted($0)) AS REAL)" : quoted($0) }
    return "SELECT \(values.joined(separator: ", ")) FROM \(quoted(name))"
  }

  /// The sort columns: the primary key, or all columns of a table without a primary key.
  var order: [String] { key.isEmpty ? columns : key }

  func list(_ names: [String]) -> String { names.map(quoted).joined(separator: ", ") }

  private func quoted(_ name: String) -> String { DynamicSQL.quoted(name) }
}

extension SQLValue {
  /// Appends the value with its type and length, so that different rows never encode alike.
  func appendCanonically(to bytes: inout ByteBuffer) {
    switch self {
    case .null: bytes.append(UInt8(0))
    case .integer(let value):
      bytes.append(UInt8(1))
      bytes.append(bigEndian: UInt64(bitPattern: value))
    case .real(let value):
      bytes.append(UInt8(2))
      bytes.append(bigEndian: value.bitPattern)
    case .text(let text):
      bytes.append(UInt8(3))
      bytes.append(bigEndian: UInt64(text.utf8.count))
      bytes.append(text)
    case .bytes(let blob):
      bytes.append(UInt8(4))
      bytes.append(bigEndian: UInt64(blob.count))
      bytes.append(blob)
    }
  }
}

/// The first row in which two stores differ.
public struct TableDifference: Hashable, Sendable {
  public let table: String
  public let columns: [String]
  /// The row of the first store; nil if it has no row with that key.
  public let left: [SQLValue]?
  /// The row of the second store.
  public let right: [SQLValue]?
}

/// A row-by-row comparison of two stores whose digests differ.
public enum TableComparison {
  /// Rows per page of each store.
  private static let pageRows = 500

  /// Returns the first differing row of a table, or nil. The second store is read in one snapshot per page,
  /// so nothing may write to it meanwhile.
  public static func firstDifference(
    in table: SchemaShape.Table, _ left: TableReader, _ right: Store
  ) async throws(DatabaseError) -> TableDifference? {
    var after: [SQLValue]?
    while true {
      let start = after
      let ours = try await left.page(of: table, after: start, rows: pageRows)
      let theirs = try await right.read { tables throws(DatabaseError) in
        try await tables.page(of: table, after: start, rows: pageRows)
      }
      if ours != theirs { return difference(in: table, ours, theirs) }
      guard let last = ours.last, ours.count == pageRows else { return nil }
      after = table.orderValues(of: last)
    }
  }

  /// Reports every row in which two stores differ, in the order of the keys. Nothing may write to the second store meanwhile.
  public static func forEachDifference(
    in table: SchemaShape.Table, _ left: TableReader, _ right: Store, _ report: (TableDifference) -> Void
  ) async throws(DatabaseError) {
    var after: [SQLValue]?
    while true {
      var ours = try await left.page(of: table, after: after, rows: pageRows)[...]
      let start = after
      var theirs = try await right.read { tables throws(DatabaseError) in
        try await tables.page(of: table, after: start, rows: pageRows)
      }[...]
      if ours.isEmpty && theirs.isEmpty { return }
      let sizes = (ours.count, theirs.count)
      // Stop when a full page runs out: that store's next page may have the rows that remain in the other
      // store's page.
      while !(ours.isEmpty && sizes.0 == pageRows) && !(theirs.isEmpty && sizes.1 == pageRows) {
        let keys = [ours.first, theirs.first].map { $0.map(table.orderValues) }
        let first = keys.compactMap { $0 }.min { $0.lexicographicallyPrecedes($1) { $0.precedes($1) } }
        guard let first else { return }
        let old = keys[0] == first ? ours.popFirst() : nil
        let new = keys[1] == first ? theirs.popFirst() : nil
        if old != new {
          report(TableDifference(table: table.name, columns: table.columns, left: old, right: new))
        }
        after = first
      }
    }
  }

  private static func difference(
    in table: SchemaShape.Table, _ ours: [[SQLValue]], _ theirs: [[SQLValue]]
  ) -> TableDifference {
    let same = zip(ours, theirs).prefix { $0 == $1 }.count
    let left = same < ours.count ? ours[same] : nil
    let right = same < theirs.count ? theirs[same] : nil
    let isSameKey = left.map(table.orderValues) == right.map(table.orderValues)
    if isSameKey || left == nil || right == nil {
      return TableDifference(table: table.name, columns: table.columns, left: left, right: right)
    }
    // Only one store has this row. It is the first store if the key is missing from the second store's page.
    let keys = Set(theirs.map(table.orderValues))
    let isExtra = left.map { !keys.contains(table.orderValues(of: $0)) } ?? false
    return TableDifference(
      table: table.name, columns: table.columns, left: isExtra ? left : nil, right: isExtra ? nil : right)
  }
}

extension SchemaShape.Table {
  /// The values of the columns that order the table's rows.
  package func orderValues(of row: [SQLValue]) -> [SQLValue] {
    order.compactMap { name in columns.firstIndex(of: name).map { row[$0] } }
  }
}

extension TableReader {
  /// Returns the next page of rows in key order, after the row with the key `start`.
  package func page(
    of table: SchemaShape.Table, after start: [SQLValue]?, rows count: Int
  ) async throws(DatabaseError) -> [[SQLValue]] {
    var rows: [[SQLValue]] = []
    try await stream(table, after: start, rows: count) { rows.append($0) }
    return rows
  }

  func stream(
    _ table: SchemaShape.Table, after start: [SQLValue]?, rows count: Int, each row: ([SQLValue]) -> Void
  ) async throws(DatabaseError) {
    var sql = table.select
    if let start {
      let placeholders = start.indices.map { "?\($0 + 1)" }.joined(separator: ", ")
      sql += " WHERE (\(table.list(table.order))) > (\(placeholders))"
    }
    sql += " ORDER BY \(table.list(table.order)) LIMIT \(count)"
    try await stream(dynamic: sql, start ?? []) { row($0) }
  }
}
