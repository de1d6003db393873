import Database
import MySQL

/// A query in SQL, for both kinds of databases. Interpolated values never become SQL.
struct TableQuery: ExpressibleByStringInterpolation, Sendable {
  enum Part: Sendable {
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

  struct StringInterpolation: StringInterpolationProtocol {
    var parts: [Part] = []

    init(literalCapacity: Int, interpolationCount: Int) {}

    mutating func appendLiteral(_ literal: String) { parts.append(.sql(literal)) }
    mutating func appendInterpolation(_ value: Int64) { parts.append(.integer(value)) }
    mutating func appendInterpolation(_ value: Int) { parts.append(.integer(Int64(value))) }
    mutating func appendInterpolation(_ text: String) { parts.append(.text(text)) }
    mutating func appendInterpolation(_ query: TableQuery) { parts += query.parts }

    /// A list for IN. Without values nothing is in it.
    mutating func appendInterpolation(_ values: some Collection<Int64>) {
      if values.isEmpty { return parts.append(.sql("NULL")) }
      for (number, value) in values.enumerated() {
        if number > 0 { parts.append(.sql(", ")) }
        parts.append(.integer(value))
      }
    }
  }

  private(set) var parts: [Part]

  init(stringLiteral value: String) { parts = [.sql(value)] }
  init(stringInterpolation: StringInterpolation) { parts = stringInterpolation.parts }
  private init(_ part: Part) { parts = [part] }

  static func + (left: TableQuery, right: TableQuery) -> TableQuery { "\(left)\(right)" }

  static func equal(_ column: String, ignoringCase text: String) -> TableQuery {
    TableQuery(.equal(column: column, text))
  }

  static func bytes(_ column: String) -> TableQuery { TableQuery(.bytes(column: column)) }

  static var lock: TableQuery { TableQuery(.lock) }

  /// The query for the read model, with parameters.
  var statement: (sql: String, parameters: [SQLValue]) {
    var (sql, parameters): (String, [SQLValue]) = ("", [])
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

extension MySQLConnection {
  /// The query with literals.
  func sql(_ query: TableQuery) -> String {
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
}
