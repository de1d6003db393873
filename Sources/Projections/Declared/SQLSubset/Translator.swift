import Database

/// Translates one statement in a single pass over its parse tree. This file has its state and the expressions.
final class Translator {
  enum Purpose {
    case query, handler
    /// Views and constraints are stored in the schema, so they cannot call Varve's own functions: other programs open the file too.
    case view, constraint
  }

  static let depthMaximum = 100
  /// Both databases expand subqueries while they plan, and cannot be interrupted there. A few lines that each use the previous
  /// one twice would take all memory.
  static let weightMaximum = 50_000
  static let generatedBytesMaximum = 512 << 10

  let purpose: Purpose
  let schema: SQLChecker
  private let parameters: [Relation.Column]
  private(set) var usedParameters: [Relation.Column] = []
  private(set) var weight = 0
  var depth = 0
  var reads: Set<String> = []
  var scope = Scope()
  /// The scopes that have a `from` clause.
  var scopes: [Scope] = []
  /// The rows that an insert adds, with the columns that get the value of a parameter.
  var insertedRows: [CheckedStatement.Input] = []
  var commonTables: [CommonTable] = []
  var commonTableCount = 0
  /// True where the plan decides for which rows an expression is computed. An error there would reject an event in one run and not
  /// in another.
  var overflowIsNull = false
  /// True for a statement that runs only while a guard decides. It fails wherever the statement of a replay would continue with NULL
  /// after an overflow, and otherwise has the same result.
  var isForGuard = false
  /// True in a decision, whose result is stored.
  var allowsRandom = false
  /// The number of operations so far that may overflow.
  var fallibleCount = 0
  /// False once the statement computes something that can fail or take long for some rows.
  var onlyCompares = true
  var sourceCount = 0
  /// True to keep the databases from merging views that hide rows with the rest of the statement.
  var isolatesViews = false
  var castsDeclareParameters = false

  init(_ purpose: Purpose, schema: SQLChecker, parameters: [Relation.Column] = []) {
    self.purpose = purpose
    self.schema = schema
    self.parameters = parameters
  }

  /// True if the statement decides what the tables hold.
  var mustBeDeterministic: Bool { purpose == .handler || purpose == .constraint }

  /// Translates a part of the statement that a database may compute for any rows, or for none.
  func planned<Output>(if applies: Bool = true, _ body: () throws(SourceError) -> Output) throws(SourceError)
    -> Output
  {
    let before = overflowIsNull
    defer { overflowIsNull = before }
    if applies, purpose == .handler { overflowIsNull = true }
    return try body()
  }

  /// The guard's form of a statement is longer, and must not fail where the form for replays has passed.
  private var allowance: Int { isForGuard ? 2 : 1 }

  func charge(_ amount: Int, at node: SyntaxNode) throws(SourceError) {
    weight += amount
    guard weight <= Self.weightMaximum * allowance else { throw node.error("the statement is too complex") }
  }

  func finish(_ sql: SQL, at node: SyntaxNode) throws(SourceError) -> DialectSQL {
    guard sql.bytes <= Self.generatedBytesMaximum * allowance else {
      throw node.error("the statement is too complex")
    }
    guard sql.text.sqlite.utf8.count(where: { $0 == UInt8(ascii: "(") }) > 5 else { return sql.text }
    // Statements are also run after EXPLAIN, and a view's query after CREATE VIEW.
    let prefix = "EXPLAIN QUERY PLAN " + (purpose == .view ? "CREATE VIEW v (c) AS " : "")
    let overflows: Bool
    do { overflows = try SQLiteParser.overflows(on: prefix + sql.text.sqlite) } catch {
      throw node.error("the statement could not be checked: \(error)")
    }
    guard !overflows else { throw node.tooDeep }
    return sql.text
  }

  // MARK: Expressions

  func expression(_ node: SyntaxNode) throws(SourceError) -> Value {
    depth += 1
    defer { depth -= 1 }
    guard depth <= Self.depthMaximum else { throw node.tooDeep }
    let before = (weight: weight, uses: scope.uses.count, ungrouped: scope.ungrouped.count)
    var value = try translate(node)
    // Some translations repeat an operand, so the size of the text counts too.
    try charge(max(1, value.sql.bytes / 32 - (weight - before.weight)), at: node)
    if node.kind == "ColumnRef" && scope.visibleSources.allSatisfy(\.isTable) || node.kind == "ParamRef" {
      value.isVariable = true
    }
    value.weight = weight - before.weight
    value.inputs = Set(scope.uses[before.uses...])
    if scope.groups.contains(value.sql) { scope.ungrouped.removeSubrange(before.ungrouped...) }
    return value
  }

  func expressions(_ nodes: [SyntaxNode]) throws(SourceError) -> [Value] {
    try together { () throws(SourceError) in try nodes.map(expression) }
  }

  /// Translates the operands of one operation, of which a NULL must not hide the overflow of another.
  func together(_ body: () throws(SourceError) -> [Value]) throws(SourceError) -> [Value] {
    let before = fallibleCount
    let values = try body()
    return fallibleCount == before
      ? values : values.map { $0.isNullable && $0.type != nil ? unfoldable($0) : $0 }
  }

  /// Translates a condition. An integer is true unless it is 0.
  func condition(_ node: SyntaxNode) throws(SourceError) -> (sql: SQL, value: Value) {
    let value = try planned { () throws(SourceError) in try expression(node) }
    if let condition = value.condition { return (condition, value) }
    guard let number = value.converted(to: .integer) else {
      throw node.error(
        "expected a condition, not \(value.type ?? .text)",
        hint: "compare it with a value, or write is not null")
    }
    return ("(\(number.sql) <> 0)", value)
  }

  private func translate(_ node: SyntaxNode) throws(SourceError) -> Value {
    switch node.kind {
    case "A_Const": return try constant(node)
    case "ParamRef": return try parameter(node)
    case "ColumnRef": return try column(node)
    case "A_Expr": return try operation(node)
    case "BoolExpr": return try logic(node)
    case "CaseExpr": return try choice(node)
    case "TypeCast": return try cast(node)
    case "SubLink": return try subquery(node)
    case "FuncCall": return try call(node)
    case "CoalesceExpr": return try coalesce(expressions(node.list("args")), at: node)
    case "MinMaxExpr": return try extreme(node)
    case "NullTest":
      let value = try planned { () throws(SourceError) in try expression(node.child("arg")) }
      return Value(
        condition: "\(value.sql) IS \(node.string("nulltesttype") == "IS_NULL" ? "NULL" : "NOT NULL")", of: []
      )
    case "BooleanTest":
      let test = node.string("booltesttype").split(separator: "_").map {
        SQL(both: $0 == "UNKNOWN" ? "NULL" : String($0))
      }
      return Value(condition: "\(try condition(node.child("arg")).sql) \(test, separator: " ")", of: [])
    case "SQLValueFunction": throw unknownFunction(node.token.text, at: node)
    case "A_Indirection" where node["arg"]?.kind == "ParamRef":
      throw try node.child("arg").error(
        "a parameter cannot have a path",
        hint: "put the path into the signature: customer.name text as customer")
    case "SetToDefault": throw node.error("default is not supported as a value", hint: "leave the column out")
    default: throw node.unsupported
    }
  }

  private func constant(_ node: SyntaxNode) throws(SourceError) -> Value {
    if node.has("isnull") { return .null }
    if let text = node["sval"] { return Value(text: text.string("sval")) }
    if node.has("boolval") { return Value(integer: node.token.text == "true" ? 1 : 0).retyped(.boolean) }
    if let blob = node["bsval"] {
      let digits = String(blob.string("bsval").unicodeScalars.dropFirst())
      guard digits.count.isMultiple(of: 2), digits.allSatisfy({ $0.isASCII && $0.isHexDigit }) else {
        throw node.error("a blob is written as pairs of hexadecimal digits", hint: "for example x'00ff'")
      }
      return Value(
        SQL(sqlite: "x\(SQL(string: digits))", postgres: SQL(string: "\\x" + digits)).typed(.blob), .blob,
        of: [])
    }
    // libpg_query 15 leaves negative integers out of its JSON, so numbers are read from their tokens.
    let signs = node.tokens.prefix { $0.text == "-" || $0.text == "(" }
    guard let digits = node.tokens.dropFirst(signs.count).first, digits.kind == .number else {
      throw node.unsupported
    }
    let text = (signs.count { $0.text == "-" }.isMultiple(of: 2) ? "" : "-") + digits.text
    if let integer = Int64(text) { return Value(integer: integer) }
    guard !digits.text.allSatisfy(\.isNumber), let real = Double(text), real.isZero || real.isNormal else {
      throw node.error("the number \(digits.excerpt) is out of range")
    }
    var value = Value(real: real)
    // JSON, whose parser reads exact numbers, needs a digit on both sides of the point.
    value.literal = (real < 0 ? "-" : "") + (digits.text.hasPrefix(".") ? "0" : "") + digits.text
    if text.hasSuffix(".") { value.literal?.removeLast() }
    return value
  }

  func parameter(_ node: SyntaxNode, as type: ColumnType? = nil) throws(SourceError) -> Value {
    guard purpose == .query || purpose == .handler else {
      throw node.error("a definition cannot have parameters")
    }
    let name = String(node.token.text.dropFirst())
    guard var parameter = parameters.first(where: { $0.name == name }) else {
      throw node.unknown(
        "there is no parameter \(node.token.excerpt)", ":" + name, among: parameters.map { ":" + $0.name })
    }
    parameter.type = type ?? parameter.type
    return try use(parameter, at: node)
  }

  func use(_ parameter: Relation.Column, at node: SyntaxNode) throws(SourceError) -> Value {
    let number = 1 + (usedParameters.firstIndex { $0.name == parameter.name } ?? usedParameters.count)
    if number > usedParameters.count { usedParameters.append(parameter) }
    guard usedParameters[number - 1] == parameter else {
      throw node.error("\(node.token.excerpt) has two types", hint: "write the same cast after each use")
    }
    return Value(sql(ofParameter: number - 1), parameter.type, isNullable: parameter.isNullable)
  }

  func sql(ofParameter index: Int) -> SQL {
    SQL(sqlite: "?\(index + 1)", postgres: "$\(index + 1)").typed(usedParameters[index].type)
  }

  private func column(_ node: SyntaxNode) throws(SourceError) -> Value {
    let value: Value
    do { value = try scope.resolve(node) } catch {
      var error = error
      if error.message.hasPrefix("there is no column"), node.list("fields").count == 1 {
        if parameters.contains(where: { $0.name == node.token.text }) {
          error.hint = "did you mean :\(node.token.text)?"
        }
        if node.token.kind == .quotedName, error.hint?.hasPrefix("did") != true {
          error.hint = "text is written in single quotes"
        }
      }
      throw error
    }
    // The search among very many columns takes time too.
    try charge(value.weight - 1 + scope.visibleSources.reduce(0) { $0 + $1.columns.count } / 32, at: node)
    return value
  }

  private func operation(_ node: SyntaxNode) throws(SourceError) -> Value {
    let symbol = node.builtinName("name")
    switch (node.string("kind"), symbol) {
    case ("AEXPR_OP", "+"), ("AEXPR_OP", "-"), ("AEXPR_OP", "*"), ("AEXPR_OP", "/"), ("AEXPR_OP", "%"):
      onlyCompares = false
      if let time = try addingMonths(node, symbol) { return time }
      let left = try node["lexpr"].map(expression)
      let right = try expression(node.child("rexpr"))
      let zero = Value(integer: 0).retyped(right.type == .interval ? .interval : .integer)
      return try arithmetic(left ?? zero, symbol, right, at: node)
    case ("AEXPR_OP", "||"):
      onlyCompares = false
      let parts = try operands(node).map { value throws(SourceError) in try text(value, at: node) }
      return Value("(\(parts[0].sql) || \(parts[1].sql))", .text, of: parts)
    case ("AEXPR_NULLIF", _):
      let values = try unify(operands(node), at: node)
      return Value("nullif(\(values.map(\.sql)))", values[0].type, isNullable: true)
    default: return try planned { () throws(SourceError) in try predicate(node, symbol) }
    }
  }

  private func operands(_ node: SyntaxNode) throws(SourceError) -> [Value] {
    let right = try node.child("rexpr")
    return try expressions([node.child("lexpr")] + (right.kind == "List" ? right.list("items") : [right]))
  }

  private func predicate(_ node: SyntaxNode, _ symbol: String) throws(SourceError) -> Value {
    let kind = node.string("kind")
    if kind == "AEXPR_OP", symbol == "~" || symbol == "!~" {
      return try match(node, isNegated: symbol != "~")
    }
    if kind == "AEXPR_OP" { return try comparison(node, symbol) }
    if kind == "AEXPR_LIKE" || kind == "AEXPR_ILIKE" {
      return try like(node, ignoresCase: kind == "AEXPR_ILIKE", isNegated: symbol.hasPrefix("!"))
    }
    let values = try unify(operands(node), at: node)
    let left = values[0].sql
    let rest = values.dropFirst().map(\.sql)
    switch kind {
    case "AEXPR_IN" where rest.count == 1:
      // A list of one subquery would be read as the subquery itself, which differs if it has no row.
      return try compare([values[0]], symbol, [values[1]], at: node)
    case "AEXPR_IN":
      return Value(condition: "\(left) \(symbol == "=" ? "IN" : "NOT IN") (\(rest))", of: values)
    case "AEXPR_BETWEEN", "AEXPR_NOT_BETWEEN":
      // PostgreSQL copies the operand into two comparisons.
      try charge(values[0].weight, at: node)
      return Value(
        condition: "\(left) \(kind == "AEXPR_BETWEEN" ? "" : "NOT ")BETWEEN \(rest, separator: " AND ")",
        of: values)
    case "AEXPR_DISTINCT":
      return Value(
        condition: "\(left) \(SQL(sqlite: "IS NOT", postgres: "IS DISTINCT FROM")) \(rest)", of: [])
    case "AEXPR_NOT_DISTINCT":
      return Value(
        condition: "\(left) \(SQL(sqlite: "IS", postgres: "IS NOT DISTINCT FROM")) \(rest)", of: [])
    default: throw node.unsupported
    }
  }

  /// Translates `(a, b)`, or a single value as a row of one.
  private func row(_ node: SyntaxNode) throws(SourceError) -> [Value] {
    try expressions(node.kind == "RowExpr" && node.has("args") ? node.list("args") : [node])
  }

  private func comparison(_ node: SyntaxNode, _ symbol: String) throws(SourceError) -> Value {
    guard ["=", "<>", "<", "<=", ">", ">="].contains(symbol) else {
      throw node.error("the operator \(node.token.excerpt) is not supported")
    }
    let left = try row(node.child("lexpr"))
    let right = try row(node.child("rexpr"))
    guard !(left + right).contains(where: { $0.type == nil }) else {
      throw node.error("a comparison with null is never true", hint: "write is null or is not null")
    }
    return try compare(left, symbol, right, at: node)
  }

  func compare(_ left: [Value], _ symbol: String, _ right: [Value], at node: SyntaxNode) throws(SourceError)
    -> Value
  {
    guard left.count == right.count else {
      throw node.error("the two sides have different numbers of values")
    }
    let pairs = try zip(left, right).map { pair throws(SourceError) in
      try unify([pair.0, pair.1], at: node)
    }
    func side(_ index: Int) -> SQL {
      pairs.count == 1 ? pairs[0][index].sql : "(\(pairs.map { $0[index].sql }))"
    }
    var value = Value(condition: "\(side(0)) \(SQL(both: symbol)) \(side(1))", of: pairs.flatMap { $0 })
    for pair in pairs where symbol == "=" {
      value.equalities.append(Dependency(inputs: pair[0].inputs, outputs: [pair[1].sql]))
      value.equalities.append(Dependency(inputs: pair[1].inputs, outputs: [pair[0].sql]))
      value.equalPairs.append(EqualPair(known: pair[0].sql, derived: pair[1].sql))
      value.equalPairs.append(EqualPair(known: pair[1].sql, derived: pair[0].sql))
    }
    return value
  }

  private func logic(_ node: SyntaxNode) throws(SourceError) -> Value {
    let parts = try node.list("args").map(condition)
    let terms = parts.map(\.sql)
    let values = parts.map(\.value)
    guard terms.count <= 256 else {
      throw node.error("more than 256 conditions are combined", hint: "use in (...)")
    }
    switch node.string("boolop") {
    case "NOT_EXPR": return Value(condition: "NOT \(terms)", of: values)
    case "OR_EXPR": return Value(condition: "\(terms, separator: " OR ")", of: values)
    default:
      var value = Value(condition: "\(terms, separator: " AND ")", of: values)
      value.equalities = values.flatMap(\.equalities)
      value.equalPairs = values.flatMap(\.equalPairs)
      return value
    }
  }

  private func choice(_ node: SyntaxNode) throws(SourceError) -> Value {
    let branches = node.list("args")
    let tests = try branches.map { branch throws(SourceError) in try branch.child("expr") }
    var sql: SQL = "(CASE"
    let conditions: [SQL]
    if let subject = node["arg"] {
      let values = try planned { () throws(SourceError) in
        try unify(expressions([subject] + tests), at: node)
      }
      sql += " \(values[0].sql)"
      conditions = values.dropFirst().map(\.sql)
    } else {
      conditions = try tests.map(condition).map(\.sql)
    }
    var results = try branches.map { branch throws(SourceError) in try expression(branch.child("result")) }
    results = try unify(results + [node["defresult"].map(expression) ?? .null], at: node)
    for (condition, result) in zip(conditions, results) { sql += " WHEN \(condition) THEN \(result.sql)" }
    return Value(
      "\(sql) ELSE \(results[branches.count].sql) END)", results[0].type,
      isNullable: results.contains { $0.isNullable })
  }

  private func subquery(_ node: SyntaxNode) throws(SourceError) -> Value {
    guard purpose != .constraint else { throw node.error("a table or an index cannot contain a subquery") }
    onlyCompares = false
    let select = try node.child("subselect")
    switch node.string("subLinkType") {
    case "EXISTS_SUBLINK":
      let query = try planned { () throws(SourceError) in try self.query(select, in: scope) }
      // SQLite drops distinct directly under exists, although offset counts the rows.
      return Value(condition: "EXISTS (\(select.has("limitOffset") ? query.nested : query.sql))", of: [])
    case "ANY_SUBLINK" where ["", "="].contains(node.builtinName("operName")):
      return try planned { () throws(SourceError) in
        let left = try row(node.child("testexpr"))
        let query = try self.query(select, in: scope)
        guard left.count == query.columns.count else {
          throw node.error("the two sides have different numbers of values")
        }
        let values = try zip(left, query.values).map { pair throws(SourceError) in
          try unify([pair.0, pair.1], at: node)[0]
        }
        let right = try convert(query, to: values.map(\.type), at: node)
        return Value(condition: "(\(values.map(\.sql))) IN (\(right.sql))", of: values + right.values)
      }
    case "EXPR_SUBLINK":
      let query = try query(select, in: scope)
      guard query.columns.count == 1 else {
        throw node.error("a subquery that is used as a value must have one column")
      }
      guard query.isUnique([]) else {
        throw node.error(
          "this subquery may return more than one row",
          hint: "use an aggregate, compare the whole key with =, or add order by and limit 1")
      }
      return Value("(\(query.sql))", query.values[0].type ?? .text, isNullable: true)
    default: throw node.error("any, all and array are not supported", hint: "use in or exists")
    }
  }
}
