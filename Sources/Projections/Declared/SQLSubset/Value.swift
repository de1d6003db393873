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
    SQL(sqlite: self, postgres: type == .text ? "(\(self)::\(type.sql))" : "\(self)::\(type.sql)")
  }
}

extension ColumnType {
  var sql: SQL {
    switch self {
    case .integer: SQL(sqlite: "INTEGER", postgres: "bigint")
    case .real: SQL(sqlite: "REAL", postgres: "float8")
    case .text: SQL(sqlite: "TEXT", postgres: "text COLLATE \"C\"")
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
    case ("varchar", _), ("bpchar", _), ("string", _), ("uuid", _), ("json", _), ("jsonb", _), ("date", _):
      hint = "use text"
    case ("bool", _): hint = "use integer: true is 1 and false is 0"
    case ("time", _), ("timestamp", _), ("timestamptz", _), ("datetime", _):
      hint = "use integer: times are milliseconds since 1970"
    case ("numeric", _): hint = "use integer: decimal(2) in a signature gives hundredths"
    default: hint = "the types are integer, real, text and blob"
    }
    throw node.error("the type \(node.token.excerpt) is not supported", hint: hint)
  }

  private static let names: [String: ColumnType] = [
    "int4": .integer, "int8": .integer, "float4": .real, "float8": .real, "text": .text, "blob": .blob,
    "bytea": .blob,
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
  /// The form for `where`, if this is a condition. As a value, a condition is 1, 0 or NULL.
  var condition: SQL?
  /// The equalities that hold if this condition is true.
  var equalities: [Dependency] = []
  /// Arithmetic without its final test for overflow.
  var unchecked: SQL?
  /// True if PostgreSQL's planner cannot reduce it to a constant.
  var isVariable = false
  /// The columns of the enclosing select that it is computed from.
  var inputs: Set<SQL> = []
  /// Its size once the subqueries and views that it names have been expanded.
  var weight = 1

  init(_ sql: SQL, _ type: ColumnType?, isNullable: Bool) {
    (self.sql, self.type, self.isNullable) = (sql, type, isNullable)
  }

  /// The result of an operation that is NULL if one of its operands is.
  init(_ sql: SQL, _ type: ColumnType, of operands: [Value]) {
    self.init(sql, type, isNullable: operands.contains { $0.isNullable })
  }

  init(condition: SQL, of operands: [Value]) {
    self.init(SQL(sqlite: "(\(condition))", postgres: "(\(condition))::int::bigint"), .integer, of: operands)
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

  /// Applies one of the two implicit conversions: from NULL to any type, and from integer to real.
  func converted(to target: ColumnType) -> Value? {
    if type == target { return self }
    if type == nil { return Value(Self.null.sql.typed(target), target, isNullable: true) }
    guard type == .integer, target == .real else { return nil }
    if case .integer(let number)? = constant { return Value(real: Double(number)) }
    var value = Value("CAST(\(sql) AS \(target.sql))", target, isNullable: isNullable)
    (value.inputs, value.weight) = (inputs, weight)
    return value
  }

  func require(_ target: ColumnType, as role: String, at node: SyntaxNode) throws(SourceError) -> Value {
    if let value = converted(to: target) { return value }
    let hint: String? =
      switch (type, target) {
      case (.integer?, .text): "write cast(... as text)"
      case (.real?, .integer): "compute with integers: decimal(2) in a signature gives hundredths"
      default: node.kind == "ParamRef" ? "give \(node.token.excerpt) the type \(target)" : nil
      }
    throw node.error("\(role) must be \(target), not \(type ?? target)", hint: hint)
  }

  static func commonType(of values: [Value], at node: SyntaxNode) throws(SourceError) -> ColumnType? {
    let types = ColumnType.allCases.filter { type in values.contains { $0.type == type } }
    guard types.count <= 1 || types == [.integer, .real] else {
      throw node.error(
        "\(types[0]) and \(types[types.count - 1]) cannot be compared or combined",
        hint: "text is written 'abc', a number 12 and a blob x'00ff'")
    }
    return types.last
  }

  /// Converts values to their common type.
  static func unify(_ values: [Value], at node: SyntaxNode) throws(SourceError) -> [Value] {
    let type = try commonType(of: values, at: node) ?? .integer
    return try values.map { value throws(SourceError) in try value.require(type, as: "the value", at: node) }
  }
}
