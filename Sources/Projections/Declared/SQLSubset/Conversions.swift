import Database
import EventFields

// Implicit conversions and casts. The databases' own casts disagree, so both get the same formulas.
extension Translator {
  /// Applies an implicit conversion. A numeric gets more decimals by a multiplication, which may overflow.
  func convert(_ value: Value, to target: ColumnType) -> Value? {
    if let converted = value.converted(to: target) { return converted }
    guard value.constant == nil, let scale = target.scale, let own = value.exactScale, own < scale else {
      return nil
    }
    var result = apply(value.retyped(.integer), "*", Value(integer: ColumnType.powerOfTen(scale - own)))
    result.inputs = value.inputs
    result.weight = 2 * value.weight
    return result.retyped(target)
  }

  func require(_ value: Value, _ target: ColumnType, as role: String = "the value", at node: SyntaxNode)
    throws(SourceError) -> Value
  {
    guard let result = convert(value, to: target) else {
      return try value.require(target, as: role, at: node)
    }
    try charge(max(0, result.weight - value.weight), at: node)
    return result
  }

  /// Converts values to their common type.
  func unify(_ values: [Value], at node: SyntaxNode) throws(SourceError) -> [Value] {
    let type = try Value.commonType(of: values, at: node) ?? .integer
    return try together { () throws(SourceError) in
      try values.map { value throws(SourceError) in try require(value, type, at: node) }
    }
  }

  /// Accounts for a formula that has an operand several times.
  func repeating(_ value: Value, times: Int, at node: SyntaxNode) throws(SourceError) -> SQL {
    onlyCompares = false
    try charge((times - 1) * value.weight, at: node)
    return value.sql
  }

  func cast(_ node: SyntaxNode) throws(SourceError) -> Value {
    let written = try ColumnType(node.child("typeName"))
    let operand = try node.child("arg")
    let type = written.scale.map(ColumnType.wideNumeric) ?? written
    if castsDeclareParameters, operand.kind == "ParamRef", ![.integer, .real, .text].contains(type) {
      return try parameter(operand, as: type)
    }
    var value = try expression(operand)
    if type == .text { return try text(value, at: node) }
    if type.scale != nil { value = value.exact }
    switch (value.type, type) {
    case (.numeric(_, let own)?, .numeric(_, let scale)) where own > scale:
      return try rounded(value, by: "round", to: scale, at: node)
    case (.numeric?, .integer): return try rounded(value, by: "round", to: 0, at: node).retyped(type)
    case (.real?, .integer), (.real?, .numeric):
      let real = try repeating(value, times: 4, at: node)
      let factor = Double(ColumnType.powerOfTen(type.scale ?? 0))
      let scaled: SQL = "\(real) * \(Value(real: factor).sql)"
      // Doubling is exact, whereas adding a half is not.
      let nearest: SQL = "\(SQL.call("trunc", ["\(scaled) * 2"])) - \(SQL.call("trunc", [scaled]))"
      return ranged(
        "CAST(\(nearest) AS \(type.sql))", type,
        if: "\(SQL.call("abs", [real])) < \(Value(real: 9e18 / factor).sql)")
    case (.text?, .integer):
      let text = try repeating(value, times: 5, at: node)
      let isNumber = SQL(
        sqlite: "\(text) GLOB '[-0-9]*' AND \(text) GLOB '*[0-9]' AND \(text) NOT GLOB '?*[^0-9]*'",
        postgres: "\(text) ~ '^-?[0-9]+$'")
      return Value(
        "CAST(\(text) AS \(type.sql))", type, if: "\(SQL.call("length", [text])) <= 18 AND \(isNumber)")
    case (.integer?, .boolean): return Value(condition: "\(value.sql) <> 0", of: [value])
    default: return try require(value, type, as: "the operand of this cast", at: node)
    }
  }

  /// Gives a numeric at most `scale` decimals.
  func rounded(_ value: Value, by function: String, to scale: Int, at node: SyntaxNode) throws(SourceError)
    -> Value
  {
    guard let own = value.type?.scale, own > scale else { return value }
    let number = try repeating(value, times: 2, at: node)
    let unit = ColumnType.powerOfTen(own - scale)
    let carry: SQL =
      switch function {
      case "round": "\(number) % \(unit) / \(unit / 2)"
      case "floor": "(\(number) % \(unit) - \(unit - 1)) / \(unit)"
      case "ceil": "(\(number) % \(unit) + \(unit - 1)) / \(unit)"
      default: "0"
      }
    return Value("(\(number) / \(unit) + \(carry))", .wideNumeric(scale: scale), of: [value])
  }

  /// Writes a value as `ColumnType.plainText` does.
  func text(_ value: Value, at node: SyntaxNode) throws(SourceError) -> Value {
    if let text = value.converted(to: .text) { return text }
    let sql: SQL
    switch value.type {
    case .integer?, .numeric(_, 0)?: sql = value.sql.digits()
    case .boolean?: sql = "(CASE \(value.sql) WHEN 1 THEN 'true' WHEN 0 THEN 'false' END)"
    case .timestamptz?: return try format(value, as: #"YYYY-MM-DD"T"HH24:MI:SS.MS"Z""#, at: node)
    case .numeric(_, let scale)?:
      let number = try repeating(value, times: 3, at: node)
      let unit = ColumnType.powerOfTen(scale)
      let whole = SQL.call("abs", ["\(number) / \(unit)"])
      let fraction = SQL.call("abs", ["\(number) % \(unit)"])
      sql =
        "(CASE WHEN \(number) < 0 THEN '-' ELSE '' END || \(whole.digits()) || '.' || \(fraction.digits(count: scale)))"
    default:
      throw node.error(
        "\(value.type ?? .text) cannot be converted to text, because SQLite and PostgreSQL give different results",
        hint: value.type == .blob
          ? "use hex(...)"
          : value.type == .real ? "cast it to a numeric first" : "use extract(epoch from ...)")
    }
    return Value(sql.typed(.text), .text, of: [value])
  }
}

extension SQL {
  /// An integer as text, which zeros fill up to `count` digits.
  func digits(count: Int? = nil) -> SQL {
    guard let count else { return "CAST(\(self) AS TEXT)" }
    return .call("substr", ["CAST(\(self) + \(ColumnType.powerOfTen(count)) AS TEXT)", "2"])
  }
}

extension Value {
  /// The same stored value with another meaning.
  func retyped(_ type: ColumnType?) -> Value {
    var value = self
    value.type = type
    return value
  }

  /// The number of decimals of an integer or a numeric.
  var exactScale: Int? { type == .integer ? 0 : type?.scale }

  /// A number that was written with a decimal point as a numeric, and any other value as it is.
  var exact: Value {
    guard type == .real, literal != nil else { return self }
    return (0...ColumnType.precisionMaximum).lazy.compactMap { converted(to: .wideNumeric(scale: $0)) }.first
      ?? self
  }

  /// Applies the implicit conversions that cannot fail when the statement runs.
  func converted(to target: ColumnType) -> Value? {
    guard let type else { return Value(Self.null.sql.typed(target), target, isNullable: true) }
    switch (type, target) {
    case (target, _), (.boolean, .integer), (.json, .text): return retyped(target)
    case (_, .numeric(_, let scale)) where exactScale == scale: return retyped(target)
    case (.integer, .real), (.boolean, .real), (.numeric, .real):
      let unit = Double(ColumnType.powerOfTen(type.scale ?? 0))
      if case .integer(let number)? = constant { return Value(real: Double(number) / unit) }
      let real: SQL = "CAST(\(sql) AS \(target.sql))"
      var value = Value(
        unit == 1 ? real : "(\(real) / \(Value(real: unit).sql))", target, isNullable: isNullable)
      value.inputs = inputs
      value.weight = weight
      return value
    default:
      switch spelling(for: target).flatMap({ try? FieldType(target).value(of: $0) }) {
      case .integer(let number)?: return Value(integer: number).retyped(target)
      case .text(let text)?: return Value(text: text).retyped(target)
      default: return nil
      }
    }
  }

  /// The text of a constant that may stand for a value of another type.
  private func spelling(for target: ColumnType) -> String? {
    guard let type, let constant else { return nil }
    let applies =
      type.isNumber
      ? target.scale != nil : type == .text && [.timestamptz, .interval, .json].contains(target)
    return !applies ? nil : type == .real ? literal : type.plainText(of: constant)
  }

  func require(_ target: ColumnType, as role: String, at node: SyntaxNode) throws(SourceError) -> Value {
    if let value = converted(to: target) { return value }
    if spelling(for: target) != nil {
      throw node.error(
        "the constant is not in the range of \(target)", hint: "write \(FieldType(target).accepted)")
    }
    let hint: String? =
      switch (type, target) {
      case (.integer?, .text), (.real?, .integer), (.real?, .numeric), (.numeric?, .integer):
        "write cast(... as \(target))"
      case (.numeric?, .numeric(_, let scale)): "write round(..., \(scale))"
      case (.timestamptz?, .integer): "use the type timestamptz, or extract(epoch from ...)"
      case (.integer?, .boolean): "write true or false, or a condition"
      default: node.kind == "ParamRef" ? "give \(node.token.excerpt) the type \(target)" : nil
      }
    throw node.error("\(role) must be \(target), not \(type ?? target)", hint: hint)
  }

  static func commonType(of values: [Value], at node: SyntaxNode) throws(SourceError) -> ColumnType? {
    let values = values.contains { $0.type?.scale != nil } ? values.map(\.exact) : values
    let quotedType = values.first { [.timestamptz, .interval, .json].contains($0.type) }?.type
    var common: ColumnType?
    for value in values {
      guard let type = value.type == .text && value.constant != nil ? quotedType ?? .text : value.type else {
        continue
      }
      let other = common ?? type
      let pair = [other, type]
      if other == type {
        common = type
      } else if Set(pair) == [.json, .text] {
        common = .text
      } else if pair.allSatisfy({ $0.isNumber || $0 == .boolean }) {
        common =
          pair.contains(.real)
          ? .real : pair.compactMap(\.scale).max().map(ColumnType.wideNumeric) ?? .integer
      } else {
        throw node.error(
          "\(other) and \(type) cannot be compared or combined",
          hint: pair.contains(.timestamptz)
            ? "a time is written '2026-12-23T10:00Z', and a parameter needs the type timestamptz"
            : "text is written 'abc', a number 12 and a blob x'00ff'")
      }
    }
    return common
  }
}
