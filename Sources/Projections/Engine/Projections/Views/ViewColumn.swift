public import Database

/// The database-specific SQL for expressions that views need and the common dialect lacks.
public enum ViewDialect: Sendable {
  case sqlite, postgres

  public static func both(_ sql: (ViewDialect) -> String) -> DialectSQL {
    DialectSQL(sqlite: sql(.sqlite), postgres: sql(.postgres))
  }

  public func parameter(_ number: Int) -> String { self == .sqlite ? "?\(number)" : "$\(number)" }

  public func hex(_ blob: String) -> String {
    self == .sqlite ? "lower(hex(\(blob)))" : "encode(\(blob), 'hex')"
  }

  /// The columns as the list of a `SELECT`. Text is sorted by its bytes, as in the tables.
  public func list(_ columns: [ViewColumn]) -> String {
    columns.map { item in
      let collation = self == .postgres && item.column.type == .text ? " COLLATE \"C\"" : ""
      return "(\(item.value(self)))\(collation) AS \(DynamicSQL.quoted(item.column.name))"
    }.joined(separator: ", ")
  }
}

/// A column of a view, with the expression that makes a stored value readable. The expression defaults to the column's name.
public struct ViewColumn: Sendable {
  public private(set) var column: Relation.Column
  let value: @Sendable (ViewDialect) -> String

  public init(
    _ name: String, _ type: ColumnType, _ summary: String, value: @escaping @Sendable (ViewDialect) -> String
  ) {
    column = Relation.Column(name, type, summary: summary)
    self.value = value
  }

  public var nullable: ViewColumn {
    var copy = self
    copy.column.isNullable = true
    return copy
  }

  public static func integer(_ name: String, of value: String? = nil, _ summary: String) -> ViewColumn {
    ViewColumn(name, .integer, summary) { _ in value ?? name }
  }

  public static func text(_ name: String, of value: String? = nil, _ summary: String) -> ViewColumn {
    ViewColumn(name, .text, summary) { _ in value ?? name }
  }

  /// 1 if a condition holds, and otherwise 0.
  public static func flag(_ name: String, if condition: String, _ summary: String) -> ViewColumn {
    integer(name, of: "CAST(CASE WHEN \(condition) THEN 1 ELSE 0 END AS BIGINT)", summary)
  }

  /// A text column that maps the numbers 0, 1, 2 and so on to `words`.
  public static func word(_ name: String, of value: String? = nil, _ words: [String]) -> ViewColumn {
    let cases = words.enumerated().map { "WHEN \($0) THEN '\($1)'" }.joined(separator: " ")
    return text(name, of: "CASE \(value ?? name) \(cases) END", "One of \(words.joined(separator: ", ")).")
  }

  /// A text column that lists the words for the bits that are set, separated by commas.
  public static func bits(_ name: String, of value: String? = nil, _ words: [String], _ summary: String)
    -> ViewColumn
  {
    let parts = words.enumerated().map {
      "CASE WHEN (\(value ?? name) & \(1 << $0)) = 0 THEN '' ELSE ',\($1)' END"
    }
    return text(name, of: "substr(\(parts.joined(separator: " || ")), 2)", summary)
  }

  /// Sixteen bytes as the text of a UUID.
  public static func uuid(_ name: String, of value: String? = nil, _ summary: String) -> ViewColumn {
    ViewColumn(name, .text, summary) { sql in
      [(1, 4), (5, 2), (7, 2), (9, 2), (11, 6)].map { sql.hex("substr(\(value ?? name), \($0), \($1))") }
        .joined(separator: " || '-' || ")
    }
  }

  /// Milliseconds since 1970 as text such as `2026-12-23T10:00:00.000Z`, which sorts by time.
  public static func time(_ name: String, of milliseconds: String, _ summary: String) -> ViewColumn {
    // Both stores compute with floating-point numbers, which are exact from the year 1000 to 4000.
    let first = -30_610_224_000_000
    let last = 64_060_588_800_000
    return ViewColumn(name, .text, summary) { sql in
      switch sql {
      case .sqlite:
        "strftime('%Y-%m-%dT%H:%M:%fZ', max(\(first), min(\(last), \(milliseconds))) / 1000.0, 'unixepoch')"
      case .postgres:
        """
        to_char(timestamp 'epoch' + int8larger(\(first), int8smaller(\(last), \(milliseconds))) * interval '1 ms', \
        'YYYY-MM-DD"T"HH24:MI:SS.MS"Z"')
        """
      }
    }
  }
}

extension Relation {
  /// A view. Its name must differ from the names of the projection's tables.
  ///
  /// - Parameter source: the rest of the query after `FROM`.
  public init(view name: String, key: [String], from source: String, summary: String, _ columns: [ViewColumn])
  {
    self.init(
      name, columns: columns.map(\.column), key: key,
      query: ViewDialect.both { "SELECT \($0.list(columns)) FROM \(source)" }, summary: summary)
  }
}
