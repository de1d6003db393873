import Database

// Aggregates and window functions.
extension Translator {
  static let aggregates: Set = [
    "count", "min", "max", "sum", "avg", "group_concat", "bool_and", "bool_or", "json_agg",
  ]
  static let windowFunctions: Set = [
    "row_number", "rank", "dense_rank", "ntile", "lag", "lead", "first_value", "last_value",
  ]

  func aggregate(_ name: String, _ node: SyntaxNode) throws(SourceError) -> Value {
    try node.allow("funcname", "args", "funcformat", "agg_star", "agg_distinct", "agg_filter", "over")
    let isWindow = node.has("over")
    let isAggregate = Self.aggregates.contains(name)
    guard isWindow || isAggregate else {
      throw node.error("\(name) needs a window", hint: "add over (order by ...)")
    }
    guard !isWindow || !mustBeDeterministic else {
      throw node.error("window functions are allowed only in queries and views")
    }
    guard isWindow ? scope.allowsWindows : scope.allowsAggregates else {
      throw node.error(
        "\(name) is not allowed here",
        hint: isWindow ? "compute it in a subquery" : "use having, or a subquery")
    }
    if node.has("agg_distinct"), isWindow { throw node.at("distinct").unsupported }
    if node.has("agg_filter"), !isAggregate { throw node.at("filter").unsupported }

    let allowed = (scope.allowsAggregates, scope.allowsWindows)
    let before = (uses: scope.uses.count, outerUses: scope.outerUses, ungrouped: scope.ungrouped.count)
    scope.allowsAggregates = isWindow && allowed.0
    scope.allowsWindows = false
    defer { (scope.allowsAggregates, scope.allowsWindows) = allowed }
    let values = try expressions(node.list("args")).map {
      $0.type == nil && isAggregate ? $0.converted(to: .integer) ?? $0 : $0
    }
    var suffix: SQL = ""
    if let filter = node["agg_filter"] { suffix += " FILTER (WHERE \(try condition(filter).sql))" }
    if let over = node["over"] {
      suffix += " OVER (\(try window(over)))"
      scope.hasWindows = true
    } else {
      // Such an aggregate would belong to the outer select.
      guard scope.uses.count > before.uses || scope.outerUses == before.outerUses else {
        throw node.error("\(name) must use a column of its own select")
      }
      scope.ungrouped.removeSubrange(before.ungrouped...)
      scope.hasAggregates = true
    }
    guard isAggregate else { return try windowFunction(name, values, suffix, at: node) }
    var result = try summary(name, values, suffix, at: node)
    let mayBeEmpty = scope.groups.isEmpty || isWindow || node.has("agg_filter")
    if name != "count", mayBeEmpty || values[0].isNullable { result.isNullable = true }
    return result
  }

  private func summary(_ name: String, _ values: [Value], _ suffix: SQL, at node: SyntaxNode)
    throws(SourceError) -> Value
  {
    let isDistinct = node.has("agg_distinct")
    func call(_ argument: SQL, postgres: String? = nil) -> SQL {
      "\(SQL.call(name, postgres: postgres, [isDistinct ? "DISTINCT \(argument)" : argument]))\(suffix)"
    }
    guard let value = values.first, name != "count" else {
      return Value(call(values.first?.sql ?? "*"), .integer, of: [])
    }
    func part(_ name: String, of value: Value) throws(SourceError) -> Value {
      try summary(name, [value], suffix, at: node)
    }
    switch (name, value.type) {
    case ("bool_and", _), ("bool_or", _):
      return try part(
        name == "bool_and" ? "min" : "max",
        of: value.require(.boolean, as: "the argument of \(name)", at: node))
    case ("sum", .boolean?): return try part(name, of: value.retyped(.integer))
    case ("sum", .numeric?), ("sum", .interval?):
      return try part(name, of: value.retyped(.integer)).retyped(
        value.type?.scale.map(ColumnType.wideNumeric) ?? .interval)
    case ("avg", .numeric?), ("avg", .interval?):
      try charge(4 * value.weight, at: node)
      return try arithmetic(part("sum", of: value), "/", part("count", of: value), at: node)
    case ("json_agg", _):
      let elements = try part("group_concat", of: Value(jsonElement(value, at: node), .text, of: []))
      return Value(joining: ["'['", elements.sql, "']'"], .json, of: [])
    default: break
    }
    if name == "min" || name == "max" {
      guard value.type == .blob else { return Value(call(value.sql), value.type, isNullable: false) }
      // PostgreSQL has no min and max of bytea before version 18.
      let digits = SQL.call("encode", [value.sql, "'hex'"]).typed(.text)
      return Value(
        SQL(sqlite: call(value.sql), postgres: .call("decode", [call(digits), "'hex'"])), .blob, of: [])
    }
    if name == "sum", value.type == .integer {
      guard mustBeDeterministic else { return Value(call(value.sql).typed(.integer), .integer, of: []) }
      guard !isDistinct else {
        throw node.error(
          "sum(distinct ...) is not allowed in a handler", hint: "use select distinct in a subquery")
      }
      // SQLite fails if a partial sum overflows, which depends on the order of the rows. The sums of the halves cannot overflow.
      fallibleCount += 1
      let high = call("\(value.sql) >> 32")
      let low = call("\(value.sql) & 4294967295")
      return checkedInteger(
        SQL(
          sqlite: "(\(high) + (\(low) >> 32)) * 4294967296 + (\(low) & 4294967295)", postgres: call(value.sql)
        ))
    }
    let operand =
      name == "group_concat"
      ? try text(value, at: node) : try value.require(.real, as: "the argument of \(name)", at: node)
    guard !mustBeDeterministic else {
      throw node.error(
        "\(name == "sum" ? "sum of reals" : node.token.excerpt) is not allowed in a handler, because its result depends on the order of the rows",
        hint: "compute it in a view or a query, or add up integers or numerics")
    }
    guard name == "group_concat" else { return checkedReal(call(operand.sql)) }
    let separator = values.count == 2 ? values[1] : Value(text: ",")
    guard case .text(let text)? = separator.constant, text == "," || !isDistinct else {
      throw node.error("the separator must be constant text, and a comma if the values are distinct")
    }
    let sql = call("\(operand.sql), \(separator.sql)", postgres: "string_agg")
    if node.has("over") {
      // In a window, SQLite takes a result that is empty so far for one without any value.
      let joined: SQL = "coalesce(\(call("\(separator.sql) || \(operand.sql), ''")), '')"
      let rest: SQL = "substr(\(joined), \(text.unicodeScalars.count + 1))"
      return Value(
        SQL(sqlite: "(CASE WHEN count(\(operand.sql))\(suffix) > 0 THEN \(rest) END)", postgres: sql), .text,
        isNullable: true)
    }
    return Value(isDistinct ? SQL(sqlite: call(operand.sql), postgres: sql) : sql, .text, isNullable: true)
  }

  private func windowFunction(_ name: String, _ values: [Value], _ suffix: SQL, at node: SyntaxNode)
    throws(SourceError) -> Value
  {
    func call(_ arguments: [SQL]) -> SQL { "\(SQL.call(name, arguments))\(suffix)" }
    guard let first = values.first else { return Value(call([]), .integer, of: []) }
    if name == "ntile" {
      let count = try constantInteger(first, in: 1...1_000_000, as: "the number of groups", at: node)
      return Value(call(["\(count)"]).typed(.integer), .integer, of: [])
    }
    let results = try unify([first] + values.dropFirst(2), at: node)
    var arguments = results.map(\.sql)
    if values.count > 1 {
      arguments.insert(
        "\(try constantInteger(values[1], in: 0...1_000_000, as: "the distance", at: node))", at: 1)
    }
    return Value(call(arguments), results[0].type, isNullable: true)
  }

  private func window(_ over: SyntaxNode) throws(SourceError) -> SQL {
    func named(_ name: String) throws(SourceError) -> SyntaxNode {
      guard let window = scope.windows.first(where: { $0.string("name") == name }) else {
        throw over.unknown("there is no window \(name)", name, among: scope.windows.map { $0.string("name") })
      }
      return window
    }
    let node = over.has("name") ? try named(over.string("name")) : over
    guard !node.has("refname") else {
      throw node.error("a window cannot extend another", hint: "repeat its partition by and order by")
    }
    var parts: [SQL] = []
    if node.has("partitionClause") {
      parts.append("PARTITION BY \(try expressions(node.list("partitionClause")).map(\.term))")
    }
    let order = try node.list("orderClause").map { item throws(SourceError) -> SQL in
      let value = try expression(item.child("node"))
      return "\(value.term)\(try Self.direction(item, isNullable: value.isNullable))"
    }
    if !order.isEmpty { parts.append("ORDER BY \(order)") }
    parts.append(try frame(node))
    return "\(parts, separator: " ")"
  }

  /// Translates the bits `FRAMEOPTION_*`, in which each bit for the end of the frame follows the one for its start.
  private func frame(_ node: SyntaxNode) throws(SourceError) -> SQL {
    let rows: Int64 = 0x4
    let groups: Int64 = 0x8
    let exclusions: Int64 = 0x38000
    let bounds: [(bit: Int64, sql: SQL)] = [
      (0x20, "UNBOUNDED PRECEDING"), (0x80, "UNBOUNDED FOLLOWING"), (0x200, "CURRENT ROW"),
      (0x800, "PRECEDING"), (0x2000, "FOLLOWING"),
    ]
    let options = node.integer("frameOptions")
    let hasDistance = node.has("startOffset") || node.has("endOffset")
    guard options & (groups | exclusions) == 0, options & rows != 0 || !hasDistance else {
      throw node.error("this kind of frame is not supported", hint: "write rows between ... and ...")
    }
    var ends: [SQL] = []
    for (shift, field) in ["startOffset", "endOffset"].enumerated() {
      var words = bounds.filter { options & ($0.bit << shift) != 0 }.map(\.sql)
      if let distance = node[field] {
        words.insert(
          "\(try constantInteger(expression(distance), in: 0...1_000_000, as: "the distance", at: distance))",
          at: 0)
      }
      ends.append("\(words, separator: " ")")
    }
    return "\(options & rows != 0 ? "ROWS" : "RANGE") BETWEEN \(ends, separator: " AND ")"
  }
}
