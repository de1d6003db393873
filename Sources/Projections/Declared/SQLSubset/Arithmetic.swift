import Database

// PostgreSQL raises an error when a result is out of range. SQLite continues with a real instead of an integer, and with infinity or
// zero instead of a real. Here both are made to raise the error, or both to return NULL.
extension Translator {
  private static let quotientScale = 6

  func arithmetic(_ left: Value, _ symbol: String, _ right: Value, at node: SyntaxNode) throws(SourceError)
    -> Value
  {
    let types = [left.type, right.type]
    if types.contains(.timestamptz) || types.contains(.interval) {
      return try timeArithmetic(left, symbol, right, at: node)
    }
    if left.type == .boolean { return try arithmetic(left.retyped(.integer), symbol, right, at: node) }
    if right.type == .boolean { return try arithmetic(left, symbol, right.retyped(.integer), at: node) }
    for value in [left, right] where value.type?.isNumber != true {
      throw node.error(
        "\(symbol) needs numbers, not \(value.type?.description ?? "null")",
        hint: value.type == .text && symbol == "+" ? "text is joined with ||" : nil)
    }
    if try Value.commonType(of: [left, right], at: node)?.scale != nil {
      return try numerics(left.exact, symbol, right.exact, at: node)
    }
    let values = try unify([left, right], at: node)
    let divides = symbol == "/" || symbol == "%"
    if divides, right.constant == .integer(0) || right.constant == .real(0) {
      throw node.error("division by zero")
    }
    if case .integer(let a)? = left.constant, case .integer(let b)? = right.constant {
      return try fold(Int128(a), symbol, Int128(b), at: node)
    }
    guard values[0].type == .integer || symbol != "%" else { throw node.error("% needs integers, not real") }
    return apply(values[0], symbol, values[1])
  }

  /// Computes with the stored integers. A quotient is cut off and not rounded, so that rounding it afterwards is exact.
  private func numerics(_ left: Value, _ symbol: String, _ right: Value, at node: SyntaxNode)
    throws(SourceError) -> Value
  {
    let a = left.exactScale ?? 0
    let b = right.exactScale ?? 0
    let scale = symbol == "*" ? a + b : max(a, symbol == "/" ? Self.quotientScale : b)
    let scales = symbol == "*" ? [a, b] : symbol == "/" ? [scale + b, b] : [scale, scale]
    guard max(scale, scales[0]) <= ColumnType.precisionMaximum else {
      throw node.error(
        "the range of a numeric ends at \(ColumnType.precisionMaximum) decimals",
        hint: "round an operand first")
    }
    let operands = try zip([left, right], scales).map { pair throws(SourceError) in
      try require(pair.0, .wideNumeric(scale: pair.1), at: node).retyped(.integer)
    }
    return try arithmetic(operands[0], symbol, operands[1], at: node).retyped(.wideNumeric(scale: scale))
  }

  /// Computes with two integers or two reals.
  func apply(_ left: Value, _ symbol: String, _ right: Value) -> Value {
    onlyCompares = false
    let divides = symbol == "/" || symbol == "%"
    let a = left.constant != nil && right.constant == nil ? left : unfoldable(left)
    let b = right.constant != nil ? right : unfoldable(right)
    var result = a.type == .integer ? integers(a, symbol, b) : reals(a, symbol, b)
    result.isVariable = true
    fallibleCount += 1
    if left.isNullable || right.isNullable || divides && right.constant == nil { result.isNullable = true }
    return result
  }

  /// Hides an operand in a handler from PostgreSQL's planner, which computes what it can in advance. It would report an overflow
  /// although no row needs the result, or skip one because the other operand is always NULL.
  func unfoldable(_ value: Value) -> Value {
    guard purpose == .handler, !overflowIsNull, !value.isVariable else { return value }
    let sql = SQL(sqlite: value.sql, postgres: "(CASE WHEN (SELECT true) THEN \(value.sql) END)")
    return Value(sql, value.type, isNullable: value.isNullable)
  }

  private func fold(_ a: Int128, _ symbol: String, _ b: Int128, at node: SyntaxNode) throws(SourceError)
    -> Value
  {
    let exact: Int128 =
      switch symbol {
      case "+": a + b
      case "-": a - b
      case "*": a * b
      case "/": a / b
      default: a % b
      }
    guard let result = Int64(exactly: exact) else {
      throw node.error("the result is out of the range of an integer")
    }
    return Value(integer: result)
  }

  private func integers(_ left: Value, _ symbol: String, _ right: Value) -> Value {
    let sign = SQL(both: symbol)
    let mayDivideByZero = (symbol == "/" || symbol == "%") && right.constant == nil
    let operand: SQL =
      mayDivideByZero ? SQL(sqlite: right.sql, postgres: "nullif(\(right.sql), 0)") : right.sql
    let plain: SQL = "(\(left.sql) \(sign) \(operand))"
    if symbol == "%" || symbol == "/" && right.constant != nil && right.constant != .integer(-1) {
      return Value(plain, .integer, isNullable: false)
    }
    let wide: SQL =
      symbol == "/" ? .call("div", [left.sql, operand]) : "(\(left.sql)::numeric \(sign) \(operand))"
    return checkedInteger(
      SQL(
        sqlite: "\(left.unchecked ?? left.sql) \(sign) \(right.unchecked ?? right.sql)",
        postgres: overflowIsNull ? wide : plain))
  }

  /// Tests the range of a result that may be a real in SQLite, and a numeric in PostgreSQL.
  func checkedInteger(_ sql: SQL) -> Value {
    if hasOwnFunctions, !overflowIsNull || isForGuard {
      return Value(
        SQL(sqlite: "varve_integer(\(sql))", postgres: sql).typed(.integer), .integer,
        isNullable: overflowIsNull)
    }
    let below: SQL = "-9223372036854775809"
    let above: SQL = "9223372036854775808"
    let checked = SQL(
      sqlite:
        "(CASE typeof(\(sql)) WHEN 'real' THEN \(overflowIsNull ? "NULL" : Self.overflow) ELSE \(sql) END)",
      postgres: overflowIsNull
        ? "nullif(nullif(least(greatest(\(sql), \(below)), \(above)), \(below)), \(above))" : sql)
    var value = Value(checked.typed(.integer), .integer, isNullable: overflowIsNull)
    // A real stays a real in further arithmetic, so one test at the end is enough.
    value.unchecked = "(\(sql))"
    return value
  }

  private func reals(_ left: Value, _ symbol: String, _ right: Value) -> Value {
    let sign = SQL(both: symbol)
    func apply(_ a: SQL, _ b: SQL) -> SQL {
      symbol == "/" ? "(\(a) / nullif(\(b), 0))" : "(\(a) \(sign) \(b))"
    }
    if overflowIsNull || purpose == .constraint {
      return Value(apply(bounded(left), bounded(right)), .real, isNullable: true)
    }
    let plain = apply(left.sql, right.sql)
    if hasOwnFunctions, symbol == "*" || symbol == "/" {
      let call = SQL.call(symbol == "*" ? "varve_product" : "varve_quotient", [left.sql, right.sql])
      return Value(SQL(sqlite: call, postgres: plain), .real, isNullable: false)
    }
    return checkedReal(SQL(sqlite: apply(left.unchecked ?? left.sql, right.sql), postgres: plain))
  }

  func checkedReal(_ sql: SQL) -> Value {
    if hasOwnFunctions {
      return Value(SQL(sqlite: "varve_real(\(sql))", postgres: sql), .real, isNullable: false)
    }
    let checked: SQL = "(CASE abs(\(sql)) WHEN 9e999 THEN \(Self.overflow) ELSE \(sql) END)"
    var value = Value(SQL(sqlite: checked, postgres: sql), .real, isNullable: false)
    value.unchecked = sql
    return value
  }

  /// Confines an operand to the range in which no operation overflows or underflows, since PostgreSQL cannot catch the error.
  private func bounded(_ value: Value) -> SQL {
    let low = 1e-150
    let high = 1e150
    if case .real(let number)? = value.constant, (low..<high).contains(abs(number)) { return value.sql }
    let size = SQL.call("abs", [value.sql])
    let limit = Value(real: high).sql
    let rest: SQL =
      isForGuard
      ? "WHEN \(size) >= \(limit) THEN \(Self.failure) ELSE \(value.sql)"
      : "WHEN \(size) < \(limit) THEN \(value.sql)"
    return "(CASE WHEN \(size) < \(Value(real: low).sql) THEN 0.0 \(rest) END)"
  }

  /// The result of an operation that is NULL outside of its range, and an overflow while a guard decides.
  func ranged(_ sql: SQL, _ type: ColumnType, if isInRange: SQL) -> Value {
    guard isForGuard else { return Value(sql, type, if: isInRange) }
    return Value(
      "(CASE \(isInRange) WHEN true THEN \(sql) WHEN false THEN \(Self.failure) END)", type, isNullable: true)
  }

  var hasOwnFunctions: Bool { purpose == .query || purpose == .handler }

  /// An expression for which SQLite itself raises "integer overflow".
  private static let overflow: SQL = "abs(-9223372036854775808)"
  /// An overflow in both databases. The subquery keeps PostgreSQL from computing it while it plans.
  private static let failure = SQL(sqlite: overflow, postgres: "(SELECT 9223372036854775807) + 1")
}
