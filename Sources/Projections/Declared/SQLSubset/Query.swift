import Database

/// A translated `select`, `values` or set operation.
struct Query {
  static let columnsMaximum = 1000

  var sql: SQL
  /// The columns of the result, whose names are distinct.
  var columns: [NamedValue]
  /// Returns true if no two rows can agree in the columns with these indexes. For no columns, that means at most one row.
  var isUnique: ([Int]) -> Bool
  /// The indexes of the columns that are likely to identify a row.
  var candidateKey: [Int]?
  /// True if it can be an operand of `union` as it is.
  var isSimple = true
  /// True if it has groups, aggregates or window functions.
  var summarizes = false
  /// The scope of a plain select, which knows what restricts the values of the columns.
  var scope: Scope?

  var values: [Value] { columns.map(\.value) }
  var nested: SQL { "SELECT * FROM (\(sql)) AS q" }
  var key: [Int]? { isUnique([]) ? [] : candidateKey.flatMap { isUnique($0) ? $0 : nil } }

  var resultColumns: [Relation.Column] {
    columns.map { Relation.Column($0.name, $0.value.type ?? .text, isNullable: $0.value.isNullable) }
  }

  /// The columns as a select around this one sees them.
  func references(through alias: String) -> [NamedValue] {
    columns.map { column in
      var value = Value(
        "\(SQL(name: alias)).\(SQL(name: column.name))", column.value.type,
        isNullable: column.value.isNullable)
      value.inputs = [value.sql]
      value.weight = column.value.weight
      return NamedValue(name: column.name, value: value)
    }
  }
}

extension [NamedValue] {
  fileprivate var list: [SQL] { map { "\($0.value.sql) AS \(SQL(name: $0.name))" } }
}

extension Translator {
  /// Applies implicit conversions to the columns of a query.
  func convert(_ query: Query, to types: [ColumnType?], at node: SyntaxNode) throws(SourceError) -> Query {
    let values = query.values
    guard values.map(\.type) != types else { return query }
    var columns = query.references(through: "q")
    for case (let index, let type?) in types.enumerated() {
      columns[index].value = try require(
        values[index].constant == nil ? columns[index].value : values[index], type, at: node)
    }
    // Different integers can become the same real.
    return Query(sql: "SELECT \(columns.list) FROM (\(query.sql)) AS q", columns: columns) { given in
      query.isUnique(given.filter { values[$0].type == types[$0] })
    }
  }

  /// - Parameter types: the types to which the columns of a plain select are converted, where that is possible.
  func query(_ node: SyntaxNode, in outer: Scope?, types: [ColumnType?] = []) throws(SourceError) -> Query {
    guard node.kind == "SelectStmt" || node.kind.isEmpty else { throw node.error("expected a select") }
    try node.allow(
      "targetList", "distinctClause", "fromClause", "whereClause", "groupClause", "havingClause",
      "windowClause", "valuesLists",
      "sortClause", "limitCount", "limitOffset", "limitOption", "withClause", "op", "all", "larg", "rarg")
    let before = (scope, commonTables)
    defer {
      scope = before.0
      commonTables = before.1
      depth = depth - 1
    }
    depth += 1
    guard depth <= Self.depthMaximum else { throw node.tooDeep }
    let with = try node["withClause"].map(commonTableClause) ?? ""
    scope = Scope(in: outer)
    let hasTail = ["sortClause", "limitCount", "limitOffset"].contains(where: node.has)
    return try planned(if: hasTail || node.has("havingClause")) { () throws(SourceError) in
      var query =
        if node.has("larg") { try setOperation(node) } else if node.has("valuesLists") { try rows(node) } else
        { try select(node, types: types) }
      let isOrdered = try order(&query, node)
      try checkGrouping()
      try limit(&query, node, isOrdered: isOrdered)
      query.sql = "\(with)\(query.sql)"
      if Self.hasOuterClauses(node) { query.isSimple = false }
      return query
    }
  }

  static func hasOuterClauses(_ node: SyntaxNode) -> Bool {
    ["withClause", "sortClause", "limitCount", "limitOffset"].contains(where: node.has)
  }

  private func select(_ node: SyntaxNode, types: [ColumnType?]) throws(SourceError) -> Query {
    let scope = scope
    let isDistinct = node.has("distinctClause")
    guard node.list("distinctClause").allSatisfy(\.kind.isEmpty) else {
      throw node.at("distinct").error(
        "distinct on is not supported", hint: "use group by, or row_number() in a subquery")
    }
    var tail = try from(node.list("fromClause"))
    tail += try filter(node)
    tail += try group(node)
    scope.ungrouped = []
    scope.windows = node.list("windowClause")
    scope.allowsAggregates = true
    scope.allowsWindows = true
    var columns = try outputs(node)
    for case (let index, let type?) in types.enumerated() where types.count == columns.count {
      columns[index].value = convert(columns[index].value, to: type) ?? columns[index].value
    }
    // SQLite decides by the select list whether a select is an aggregate.
    scope.allowsAggregates = scope.hasAggregates || !scope.groups.isEmpty
    if let having = node["havingClause"] {
      guard scope.allowsAggregates else { throw having.error("having needs group by", hint: "use where") }
      scope.allowsWindows = false
      tail += " HAVING \(try condition(having).sql)"
      scope.allowsWindows = true
    }
    let values = columns.map(\.value.sql)
    var query = Query(sql: "SELECT \(isDistinct ? "DISTINCT " : "")\(columns.list)\(tail)", columns: columns)
    { given in
      let known = given.map { values[$0] }
      return scope.isUnique(known) || isDistinct && scope.determines(columns.map(\.value), given: known)
    }
    let keys = Set(scope.groups.isEmpty ? scope.sources.flatMap { $0.keys.first ?? [] } : scope.groups)
    query.scope = scope
    query.summarizes = scope.allowsAggregates || scope.hasWindows
    query.candidateKey = values.indices.filter { isDistinct || keys.contains(values[$0]) }
    return query
  }

  /// Translates the `where` clause of a statement, if it has one.
  func filter(_ node: SyntaxNode) throws(SourceError) -> SQL {
    guard let clause = node["whereClause"] else { return "" }
    let (sql, value) = try condition(clause)
    scope.dependencies += value.equalities
    scope.equalPairs += value.equalPairs
    return " WHERE \(sql)"
  }

  private func outputs(_ node: SyntaxNode) throws(SourceError) -> [NamedValue] {
    var columns: [NamedValue] = []
    for target in node.list("targetList") {
      let item = try target.child("val")
      if Self.isStar(item) {
        let path = item.names("fields")
        guard path.count <= 2, !scope.sources.isEmpty else { throw item.unsupported }
        for column in path.count == 1 ? scope.columns : try scope.source(path[0], at: item).columns {
          try charge(column.value.weight, at: item)
          columns.append(NamedValue(name: column.name, value: scope.use(column, at: item)))
        }
      } else {
        let name =
          target.has("name") ? target.string("name") : Self.name(of: item) ?? "column\(columns.count + 1)"
        columns.append(NamedValue(name: name, value: try expression(item)))
      }
      guard columns.count <= Query.columnsMaximum else {
        throw item.error("a select can have at most \(Query.columnsMaximum) columns")
      }
    }
    guard !columns.isEmpty else { throw node.error("the select has no columns") }
    var names = DistinctNames()
    return columns.map { NamedValue(name: names.add($0.name), value: $0.value) }
  }

  private static func isStar(_ node: SyntaxNode) -> Bool { node.list("fields").last?.kind == "A_Star" }

  private static func name(of node: SyntaxNode) -> String? {
    switch node.kind {
    case "ColumnRef": node.names("fields").last
    case "TypeCast": node["arg"].flatMap(name)
    case "FuncCall", "CoalesceExpr", "MinMaxExpr": node.token.kind == .word ? node.token.text : nil
    default: nil
    }
  }

  /// Finds the column of the result that an item of `group by` or `order by` refers to by its position or name.
  private func output(_ item: SyntaxNode, among names: [String]) throws(SourceError) -> Int? {
    if item.kind == "A_Const" {
      return Int(
        try constantInteger(
          expression(item), in: 1...Int64(max(1, names.count)), as: "the position of a column", at: item)) - 1
    }
    let path = item.names("fields")
    return path.count == 1 && !Self.isStar(item) ? names.firstIndex(of: path[0]) : nil
  }

  /// Translates an item of `group by` or `order by`, where SQLite does not see the columns of outer selects.
  private func term(_ node: SyntaxNode) throws(SourceError) -> Value {
    let before = scope.outerUses
    let value = try expression(node)
    guard scope.outerUses == before else {
      throw node.error("group by and order by cannot use the columns of an outer select")
    }
    return value
  }

  private func group(_ node: SyntaxNode) throws(SourceError) -> SQL {
    guard node.list("groupClause").count <= 200 else {
      throw node.at("group").error("group by can have at most 200 items")
    }
    let targets = node.list("targetList")
    let names = targets.map { $0.string("name") }
    var values: [Value] = []
    for var item in node.list("groupClause") {
      let path = item.names("fields")
      if !scope.columns.contains(where: { [$0.name] == path }), let index = try output(item, among: names) {
        guard index < targets.count,
          item.kind != "A_Const" || !targets[...index].contains(where: { $0["val"].map(Self.isStar) == true })
        else { throw item.error("name the column instead of its position") }
        item = try targets[index].child("val")
      }
      values.append(try term(item))
    }
    guard !values.isEmpty else { return "" }
    scope.groups = values.map(\.sql)
    // A key determines the other columns of its row. PostgreSQL knows that only of the primary key of a table.
    var implied: [SQL] = []
    for source in scope.sources {
      guard let key = source.keys.firstIndex(where: { $0.isSubset(of: scope.groups) }) else { continue }
      let others = source.columns.map(\.value.sql).filter { !scope.groups.contains($0) }
      scope.impliedGroups.formUnion(others)
      if !source.isTable || key > 0 { implied += others }
    }
    let terms = values.map(\.term)
    return " GROUP BY \(SQL(sqlite: "\(terms)", postgres: "\(terms + implied)"))"
  }

  private func checkGrouping() throws(SourceError) {
    guard scope.hasAggregates || !scope.groups.isEmpty, let (column, node) = scope.ungrouped.first else {
      return
    }
    throw node.error(
      "\(column.name) must be in group by, or inside an aggregate",
      hint: "add it to group by, or write min(\(column.name))")
  }

  /// Adds `order by`, and returns true if it leaves no choice between rows that differ.
  private func order(_ query: inout Query, _ node: SyntaxNode) throws(SourceError) -> Bool {
    var terms: [SQL] = []
    var sorted: [SQL] = []
    var positions: [Int] = []
    let names = query.columns.map(\.name)
    let values = query.values
    let isSelect = node.has("targetList")
    guard node.list("sortClause").count <= 200 else {
      throw node.at("order").error("order by can have at most 200 items")
    }
    for item in node.list("sortClause") {
      let key = try item.child("node")
      var position = try output(key, among: names)
      let value: Value
      if let position {
        value = values[position]
        try charge(value.weight, at: key)
      } else {
        guard isSelect else {
          throw key.unknown("order by must name a column of the result", key.token.text, among: names)
        }
        value = try term(key)
        position = values.firstIndex { $0.sql == value.sql }
        guard position != nil || !node.has("distinctClause") else {
          throw key.error("with distinct, order by can use only the selected columns")
        }
      }
      let sql: SQL = position.map { "\($0 + 1)" } ?? value.term
      terms.append("\(sql)\(try Self.direction(item, isNullable: value.isNullable))")
      sorted.append(value.sql)
      if let position { positions.append(position) }
    }
    if !terms.isEmpty { query.sql += " ORDER BY \(terms)" }
    guard mustBeDeterministic else { return true }
    if Set(positions).count == values.count || query.isUnique(positions) { return true }
    return isSelect && (scope.isUnique(sorted) || scope.determines(values, given: sorted))
  }

  /// NULL is the lowest value, as in SQLite. That is left unsaid where there is no NULL, so that PostgreSQL can use its indexes.
  static func direction(_ item: SyntaxNode, isNullable: Bool) throws(SourceError) -> SQL {
    guard !item.has("useOp") else { throw item.unsupported }
    let isDescending = item.string("sortby_dir") == "SORTBY_DESC"
    let nulls = item.string("sortby_nulls")
    let isFirst = nulls == "SORTBY_NULLS_DEFAULT" ? !isDescending : nulls == "SORTBY_NULLS_FIRST"
    return SQL(
      both: (isDescending ? " DESC" : "") + (!isNullable ? "" : isFirst ? " NULLS FIRST" : " NULLS LAST"))
  }

  private func limit(_ query: inout Query, _ node: SyntaxNode, isOrdered: Bool) throws(SourceError) {
    guard let place = node["limitCount"] ?? node["limitOffset"] else { return }
    guard node.string("limitOption") != "LIMIT_OPTION_WITH_TIES" else { throw place.at("ties").unsupported }
    guard isOrdered else {
      throw place.error(
        "limit needs a complete order, or a replay could choose other rows",
        hint: "end order by with the columns of the key")
    }
    scope = Scope()
    func number(_ field: String, ifNull: Int64) throws(SourceError) -> Value {
      guard let item = node[field] else { return Value(integer: ifNull) }
      let value = try expression(item).require(.integer, as: "a limit or an offset", at: item)
      if case .integer(let number)? = value.constant {
        guard number >= 0 else { throw item.error("a limit or an offset cannot be negative") }
        return Value(integer: min(number, Self.unlimited))
      }
      let raised = SQL.call("max", postgres: "int8larger", ["coalesce(\(value.sql), \(ifNull))", "0"])
      return Value(.call("min", postgres: "int8smaller", [raised, "\(Self.unlimited)"]), .integer, of: [])
    }
    let count = try number("limitCount", ifNull: Self.unlimited)
    query.sql += " LIMIT \(count.sql)"
    if node.has("limitOffset") { query.sql += " OFFSET \(try number("limitOffset", ifNull: 0).sql)" }
    if count.constant == .integer(1) { query.isUnique = { _ in true } }
  }

  /// More rows than any table has, and small enough that a limit and an offset can be added.
  private static let unlimited: Int64 = 1 << 60

  private func rows(_ node: SyntaxNode) throws(SourceError) -> Query {
    let rows = try node.list("valuesLists").map { row throws(SourceError) in
      try expressions(row.list("items"))
    }
    guard rows.allSatisfy({ $0.count == rows[0].count }) else {
      throw node.at("values").error("the rows have different numbers of values")
    }
    guard rows.count <= 500, rows[0].count <= Query.columnsMaximum else {
      throw node.at("values").error("there are too many values")
    }
    let table = try rows[0].indices.map { index throws(SourceError) in
      try unify(rows.map { $0[index] }, at: node)
    }
    let columns = table.enumerated().map { NamedValue(name: "column\($0 + 1)", value: Self.merged($1)) }
    // SQLite names a column of `values` after the column that it refers to, if any.
    let first = zip(columns, table).map { NamedValue(name: $0.name, value: $1[0]) }
    let others = rows.indices.dropFirst().map { row -> SQL in " UNION ALL SELECT \(table.map { $0[row].sql })"
    }
    return Query(
      sql: "SELECT \(first.list)\(others, separator: "")", columns: columns,
      isUnique: { _ in rows.count == 1 }, isSimple: rows.count == 1)
  }

  /// The description of a column whose values come from several expressions of one type.
  private static func merged(_ values: [Value]) -> Value {
    var value = Value("", values[0].type, isNullable: values.contains { $0.isNullable })
    value.weight = values.reduce(0) { $0 + $1.weight }
    return value
  }

  private func setOperation(_ node: SyntaxNode) throws(SourceError) -> Query {
    let name = node.string("op").dropFirst("SETOP_".count).lowercased()
    let place = node.at(name)
    let keepsAll = node.has("all")
    guard name == "union" || !keepsAll else { throw place.error("\(name) all is not supported") }
    let first = try node.child("larg")
    var sides = try planned(if: name != "union") { () throws(SourceError) in
      try [query(first, in: scope.outer), query(node.child("rarg"), in: scope.outer)]
    }
    guard sides[0].columns.count == sides[1].columns.count else {
      throw place.error("the two sides of \(name) have different numbers of columns")
    }
    let types = try zip(sides[0].values, sides[1].values).map { pair throws(SourceError) in
      try Value.commonType(of: [pair.0, pair.1], at: place)
    }
    sides = try planned(if: name != "union") { () throws(SourceError) in
      try [convert(sides[0], to: types, at: place), convert(sides[1], to: types, at: place)]
    }
    // SQLite has no parentheses around operands, and applies all set operations from left to right.
    let isChain = !Self.hasOuterClauses(first)
    let left = isChain ? SQL(sqlite: sides[0].sql, postgres: "(\(sides[0].sql))") : sides[0].nested
    let right = sides[1].isSimple ? sides[1].sql : sides[1].nested
    let columns = zip(sides[0].columns, sides[1].values).map {
      NamedValue(name: $0.name, value: Self.merged([$0.value, $1]))
    }
    return Query(
      sql: "\(left) \(SQL(both: name.uppercased()))\(keepsAll ? " ALL" : "") \(right)", columns: columns,
      isUnique: { !keepsAll && Set($0).count == columns.count }, candidateKey: Array(columns.indices),
      isSimple: false)
  }
}
