import Database
import Glibc

/// A fragment of generated SQL in both dialects. Only fragments and numbers can be interpolated, so that a user's text cannot
/// get into it without being quoted.
struct SQL: Hashable, ExpressibleByStringInterpolation {
  struct StringInterpolation: StringInterpolationProtocol {
    var sql = SQL(both: "")

    init(literalCapacity: Int, interpolationCount: Int) {}
    mutating func appendLiteral(_ text: String) { sql += SQL(both: text) }
    mutating func appendInterpolation(_ part: SQL) { sql += part }
    mutating func appendInterpolation(_ number: some BinaryInteger) { appendLiteral(String(number)) }

    mutating func appendInterpolation(_ parts: [SQL], separator: String = ", ") {
      for (index, part) in parts.enumerated() {
        if index > 0 { appendLiteral(separator) }
        sql += part
      }
    }
  }

  private(set) var text: DialectSQL

  init(both text: String) { self.text = DialectSQL(sqlite: text, postgres: text) }
  init(sqlite: SQL, postgres: SQL) {
    text = DialectSQL(sqlite: sqlite.text.sqlite, postgres: postgres.text.postgres)
  }
  init(stringLiteral text: String) { self.init(both: text) }
  init(stringInterpolation: StringInterpolation) { self = stringInterpolation.sql }
  init(name: String) { self.init(both: DynamicSQL.quoted(name)) }

  init(string text: String) {
    let quote = UInt8(ascii: "'")
    let inner = text.utf8.split(separator: quote, omittingEmptySubsequences: false).joined(separator: [
      quote, quote,
    ])
    self.init(both: String(decoding: [quote] + Array(inner) + [quote], as: UTF8.self))
  }

  var bytes: Int { max(text.sqlite.utf8.count, text.postgres.utf8.count) }

  static func += (sql: inout SQL, part: SQL) {
    sql.text.sqlite += part.text.sqlite
    sql.text.postgres += part.text.postgres
  }

  /// A call of a function that may have another name in PostgreSQL.
  static func call(_ name: String, postgres: String? = nil, _ arguments: [SQL]) -> SQL {
    "\(SQL(sqlite: SQL(both: name), postgres: SQL(both: "pg_catalog." + (postgres ?? name))))(\(arguments))"
  }

  /// Gives the expression exactly this type in PostgreSQL, and text the byte order that it has in SQLite.
  func typed(_ type: ColumnType) -> SQL {
    SQL(
      sqlite: self,
      postgres: type == .text || type == .json ? "(\(self)::\(type.sql))" : "\(self)::\(type.sql)")
  }
}

extension ColumnType {
  var sql: SQL {
    switch self {
    case .integer, .boolean, .timestamptz, .interval, .numeric: SQL(sqlite: "INTEGER", postgres: "bigint")
    case .real: SQL(sqlite: "REAL", postgres: "float8")
    case .text, .json: SQL(sqlite: "TEXT", postgres: "text COLLATE \"C\"")
    case .blob: SQL(sqlite: "BLOB", postgres: "bytea")
    }
  }

  init(_ node: SyntaxNode) throws(SourceError) {
    let name = node.builtinName("names")
    let hint: String
    switch (name, Self.names[name]) {
    case (_, let type?) where !node.has("typmods") && !node.has("arrayBounds"):
      self = type
      return
    case ("numeric", _) where !node.has("arrayBounds"):
      // libpg_query 15 leaves negative integers out of its JSON, so the numbers are read from their tokens.
      let numbers = node.list("typmods").map { Int($0.token.text) ?? -1 }
      guard numbers.count == 2, (1...Self.precisionMaximum).contains(numbers[0]),
        (0...numbers[0]).contains(numbers[1])
      else {
        throw node.error(
          "numeric needs a precision from 1 to \(Self.precisionMaximum), and a scale",
          hint: "numeric(12,2) has twelve digits, of which two are decimals")
      }
      self = .numeric(precision: numbers[0], scale: numbers[1])
      return
    case ("varchar", _), ("bpchar", _), ("string", _), ("uuid", _): hint = "use text"
    case ("date", _): hint = "use text, or timestamptz with date_trunc('day', ...)"
    case ("jsonb", _): hint = "use json"
    case ("interval", _): hint = "write the unit inside the quotes: interval '1 day'"
    case ("time", _), ("timestamp", _), ("datetime", _): hint = "use timestamptz"
    default:
      hint = "the types are integer, numeric(p,s), real, boolean, timestamptz, interval, text, json and blob"
    }
    throw node.error("the type \(node.token.excerpt) is not supported", hint: hint)
  }

  private static let names: [String: ColumnType] = [
    "int4": .integer, "int8": .integer, "float4": .real, "float8": .real, "text": .text, "blob": .blob,
    "bytea": .blob, "bool": .boolean, "timestamptz": .timestamptz, "interval": .interval, "json": .json,
  ]
}

/// A translated expression.
struct Value {
  /// It needs no parentheses wherever it is used, so the dialects' rules of precedence do not matter.
  var sql: SQL
  /// Nil for a bare NULL, which takes the type that its context needs.
  var type: ColumnType?
  var isNullable: Bool
  var constant: SQLValue?
  /// The digits with which a constant real was written.
  var literal: String?
  /// The form for `where`, if this is a condition.
  var condition: SQL?
  /// The equalities that hold if this condition is true.
  var equalities: [Dependency] = []
  /// The same equalities, as the pairs of expressions that the condition compares.
  var equalPairs: [EqualPair] = []
  /// Arithmetic without its final test for overflow.
  var unchecked: SQL?
  /// True if PostgreSQL's planner cannot reduce it to a constant.
  var isVariable = false
  /// The columns of the enclosing select that it is computed from.
  var inputs: Set<SQL> = []
  /// Its size once the subqueries and views that it names have been expanded.
  var weight = 1

  init(_ sql: SQL, _ type: ColumnType?, isNullable: Bool) {
    self.sql = sql
    self.type = type
    self.isNullable = isNullable
  }

  /// The result of an operation that is NULL if one of its operands is.
  init(_ sql: SQL, _ type: ColumnType, of operands: [Value]) {
    self.init(sql, type, isNullable: operands.contains { $0.isNullable })
  }

  /// The result of an operation that is NULL unless its operands meet a condition.
  init(_ sql: SQL, _ type: ColumnType, if condition: SQL) {
    self.init("(CASE WHEN \(condition) THEN \(sql) END)", type, isNullable: true)
  }

  init(joining texts: [SQL], _ type: ColumnType, of operands: [Value]) {
    let sql: SQL = "(\(texts, separator: " || "))"
    self.init(sql.typed(type), type, of: operands)
  }

  init(condition: SQL, of operands: [Value]) {
    self.init(SQL(sqlite: "(\(condition))", postgres: "(\(condition))::int::bigint"), .boolean, of: operands)
    self.condition = "(\(condition))"
  }

  init(integer: Int64) {
    let digits: SQL = integer < 0 ? "(\(integer))" : "\(integer)"
    self.init(digits.typed(.integer), .integer, isNullable: false)
    constant = .integer(integer)
  }

  init(real: Double) {
    // SQLite does not always round the shortest decimal form to the double that it came from.
    var buffer = [CChar](repeating: 0, count: 32)
    let count = withVaList([real + 0]) { vsnprintf(&buffer, 32, "%.17e", $0) }
    let digits = SQL(
      both: String(decoding: buffer.prefix(Int(count)).map(UInt8.init(bitPattern:)), as: UTF8.self))
    self.init(
      SQL(sqlite: "(\(digits))", postgres: "(\(SQL(both: real.description)))::float8"), .real,
      isNullable: false)
    constant = .real(real)
  }

  init(text: String) {
    self.init(SQL(string: text).typed(.text), .text, isNullable: false)
    constant = .text(text)
  }

  static var null: Value { Value("NULL", nil, isNullable: true) }

  /// The form for `group by` and `order by`, where SQLite takes an integer for a position and PostgreSQL refuses NULL.
  var term: SQL {
    if case .integer? = constant { return SQL(sqlite: "CAST(\(sql) AS INTEGER)", postgres: sql) }
    return type == nil ? sql.typed(.text) : sql
  }
}
