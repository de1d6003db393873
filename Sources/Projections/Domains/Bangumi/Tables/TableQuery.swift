public import Database

/// A query in SQL, for both kinds of databases. Interpolated values never become SQL.
public struct TableQuery: ExpressibleByStringInterpolation, Sendable {
  public enum Part: Sendable {
    case sql(String)
    case integer(Int64)
    case text(String)
    /// A column equals a text, whose case does not matter.
    case equal(column: String, String)
    /// A column with bytes, for `Row.bytes`.
    case bytes(column: String)
    /// Locks the found rows until the end of the transaction, where others may change them meanwhile.
    case lock
  }

  public struct StringInterpolation: StringInterpolationProtocol {
    var parts: [Part] = []

    public init(literalCapacity: Int, interpolationCount: Int) {}

    public mutating func appendLiteral(_ literal: String) { parts.append(.sql(literal)) }
    public mutating func appendInterpolation(_ value: Int64) { parts.append(.integer(value)) }
    public mutating func appendInterpolation(_ value: Int) { parts.append(.integer(Int64(value))) }
    public mutating func appendInterpolation(_ text: String) { parts.append(.text(text)) }
    public mutating func appendInterpolation(_ query: TableQuery) { parts += query.parts }
    public mutating func appendInterpolation(_ table: BangumiTable) { parts.append(.sql(table.rawValue)) }
    public mutating func appendInterpolation(_ column: NumberColumn) { parts.append(.sql(column.rawValue)) }

    /// A list for IN. Without values nothing is in it.
    public mutating func appendInterpolation(_ values: some Collection<Int64>) {
      if values.isEmpty { return parts.append(.sql("NULL")) }
      for (number, value) in values.enumerated() {
        if number > 0 { parts.append(.sql(", ")) }
        parts.append(.integer(value))
      }
    }
  }

  public private(set) var parts: [Part]

  public init(stringLiteral value: String) { parts = [.sql(value)] }
  public init(stringInterpolation: StringInterpolation) { parts = stringInterpolation.parts }
  private init(_ part: Part) { parts = [part] }

  public static func + (left: TableQuery, right: TableQuery) -> TableQuery { "\(left)\(right)" }

  public static func equal(_ column: TextColumn, ignoringCase text: String) -> TableQuery {
    TableQuery(.equal(column: column.rawValue, text))
  }

  public static func bytes(_ column: TextColumn) -> TableQuery { TableQuery(.bytes(column: column.rawValue)) }

  public static var lock: TableQuery { TableQuery(.lock) }

  /// The query for the read model, with parameters.
  public var statement: (sql: String, parameters: [SQLValue]) {
    var sql: String = ""
    var parameters: [SQLValue] = []
    for part in parts {
      switch part {
      case .sql(let text): sql += text
      case .integer(let value):
        parameters.append(.integer(value))
        sql += "?\(parameters.count)"
      case .text(let text):
        parameters.append(.text(text))
        sql += "?\(parameters.count)"
      case .equal(let column, let text):
        parameters.append(.text(text))
        sql += "lower(\(column)) = lower(?\(parameters.count))"
      case .bytes(let column): sql += column
      case .lock: break
      }
    }
    return (sql, parameters)
  }
}
