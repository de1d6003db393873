import Database

/// A query that `with` has given a name.
final class CommonTable {
  let name: String
  /// Its name in the generated SQL, which cannot be mistaken for a table's.
  let sql: SQL
  var query: Query
  var weight = 0
  var uses = 0

  init(_ name: String, number: Int, query: Query) {
    self.name = name
    sql = "varve_with_\(number)"
    self.query = query
  }
}

// Tables, joins and `with`.
extension Translator {
  static let sourcesMaximum = 32

  /// A part of a `from` clause.
  private struct Joined {
    var sql: SQL
    var sources: [Source]
    var columns: [NamedValue]
    var dependencies: [Dependency] = []

    var operand: SQL { sources.count > 1 ? "(\(sql))" : sql }
    var values: Set<SQL> { Set(sources.flatMap(\.values) + columns.map(\.value.sql)) }

    /// Accounts for the rows of NULLs that an outer join adds.
    mutating func makeOptional() {
      dependencies = []
      for index in columns.indices { columns[index].value.isNullable = true }
      for index in sources.indices {
        let required = Set(sources[index].columns.filter { !$0.value.isNullable }.map(\.value.sql))
        sources[index].keys.removeAll { $0.isDisjoint(with: required) }
        for column in sources[index].columns.indices {
          sources[index].columns[column].value.isNullable = true
        }
      }
    }
  }

  /// Translates a `from` clause, and adds its sources to the scope.
  func from(_ items: [SyntaxNode]) throws(SourceError) -> SQL {
    scopes.append(scope)
    let parts = try planned { () throws(SourceError) in try items.map(joined) }
    scope.sources = parts.flatMap(\.sources)
    scope.columns = parts.flatMap(\.columns)
    scope.dependencies = parts.flatMap(\.dependencies)
    // In SQLite a comma binds as tightly as a join.
    return parts.isEmpty ? "" : " FROM \([parts[0].sql] + parts.dropFirst().map(\.operand))"
  }

  func source(_ relation: Relation, name: String, alias: String) -> Source {
    let prefix: SQL = purpose == .constraint ? "" : "\(SQL(name: alias))."
    let weights = schema.weights[relation.name]?.columns
    let columns = relation.columns.enumerated().map { index, column in
      var value = Value("\(prefix)\(SQL(name: column.name))", column.type, isNullable: column.isNullable)
      value.inputs = [value.sql]
      value.weight = weights?[index] ?? 1
      return NamedValue(name: column.name, value: value)
    }
    // A unique constraint allows any number of NULLs.
    let keys = schema.keys(of: relation).map { key in columns.filter { key.contains($0.name) }.map(\.value) }
      .filter { !$0.contains(where: \.isNullable) }
    return Source(
      name: name, alias: alias, columns: columns, keys: keys.map { Set($0.map(\.sql)) },
      isTable: relation.query == nil)
  }

  private func source(_ query: Query, name: String, alias: String) -> Source {
    var columns = query.references(through: alias)
    for index in columns.indices where columns[index].value.type == nil { columns[index].value.type = .text }
    return Source(
      name: name, alias: alias, columns: columns,
      keys: query.key.map { [Set($0.map { columns[$0].value.sql })] } ?? [])
  }

  private func joined(_ node: SyntaxNode) throws(SourceError) -> Joined {
    if node.kind == "JoinExpr" { return try join(node) }
    guard node.kind == "RangeVar" || node.kind == "RangeSubselect" else {
      throw node.at("from").error("from can name only tables, views and subqueries")
    }
    // libpg_query 15 refuses this itself, and every build has to accept the same statements.
    guard node.kind == "RangeVar" || node.has("alias") else {
      throw node.at("from").at("(").error("subquery in FROM must have an alias")
    }
    let name = node["alias"]?.string("aliasname") ?? node.string("relname")
    guard !scope.sources.contains(where: { $0.name == name }) else {
      throw node.error("\(name) is named twice in from", hint: "give one an alias")
    }
    guard scope.sources.count < Self.sourcesMaximum else {
      throw node.error("a select can join at most \(Self.sourcesMaximum) tables")
    }
    var aliases = DistinctNames(besides: scope.visibleSources.map(\.alias))
    let alias = aliases.add(name)
    var source: Source
    let sql: SQL
    if let select = node["subquery"] {
      try node.allow("subquery", "alias")
      let query = try query(select, in: scope.outer)
      sql = "(\(query.sql))"
      source = self.source(query, name: name, alias: alias)
    } else if !node.has("schemaname"),
      let table = commonTables.last(where: { $0.name == node.string("relname") })
    {
      table.uses += 1
      try charge(table.weight, at: node)
      sql = table.sql
      source = self.source(table.query, name: name, alias: alias)
    } else {
      let relation = try schema.relation(node)
      sql = try read(relation, at: node)
      source = self.source(relation, name: name, alias: alias)
      scope.relations.append((relation, source))
    }
    try charge(source.columns.count, at: node)
    try Self.rename(&source.columns, to: node["alias"]?.names("colnames") ?? [], at: node)
    scope.sources.append(source)
    sourceCount += 1
    return Joined(sql: "\(sql) AS \(SQL(name: alias))", sources: [source], columns: source.columns)
  }

  private func read(_ relation: Relation, at node: SyntaxNode) throws(SourceError) -> SQL {
    reads.insert(relation.name)
    let name = SQL(name: relation.name)
    guard let query = relation.query else { return name }
    guard !mustBeDeterministic else {
      throw node.error(
        "a handler cannot read the view \(relation.name)",
        hint: "a view can change without a rebuild; read its tables")
    }
    try charge(schema.weights[relation.name]?.total ?? query.sqlite.utf8.count / 32, at: node)
    // The views of compiled projections are written by hand, and may have other types and collations in PostgreSQL.
    let columns = relation.columns.map { column -> SQL in
      "\(SQL(name: column.name).typed(column.type)) AS \(SQL(name: column.name))"
    }
    if isolatesViews && relation.hidesRows {
      return "(SELECT \(columns) FROM \(name) LIMIT \(SQL(sqlite: "-1", postgres: "ALL")) OFFSET 0)"
    }
    return SQL(sqlite: name, postgres: "(SELECT \(columns) FROM \(name))")
  }

  static func rename(_ columns: inout [NamedValue], to names: [String], at node: SyntaxNode)
    throws(SourceError)
  {
    guard !names.isEmpty else { return }
    guard names.count == columns.count else {
      throw node.error("there are \(names.count) names for \(columns.count) columns")
    }
    var distinct = DistinctNames()
    for (index, name) in names.enumerated() { columns[index].name = distinct.add(name) }
  }

  private func join(_ node: SyntaxNode) throws(SourceError) -> Joined {
    try node.allow("jointype", "larg", "rarg", "quals", "usingClause")
    var left = try joined(node.child("larg"))
    var right = try joined(node.child("rarg"))
    let kind = String(node.string("jointype").dropFirst("JOIN_".count))
    let shared = node.names("usingClause")
    let place = node["quals"] ?? node.at("using")
    func sharedValues(_ side: Joined) throws(SourceError) -> [Value] {
      try shared.map { name throws(SourceError) in
        let matches = side.columns.filter { $0.name == name }
        guard matches.count == 1 else {
          throw place.at(name).error("each side of the join must have one column \(name)")
        }
        try charge(matches[0].value.weight + side.columns.count / 32, at: place)
        return matches[0].value
      }
    }

    var on = (sql: "(1 = 1)" as SQL, value: Value(integer: 1))
    if let clause = node["quals"] {
      let all = scope.sources
      scope.sources = left.sources + right.sources
      scope.columns = left.columns + right.columns
      on = try condition(clause)
      scope.sources = all
    } else if !shared.isEmpty {
      let sides = try [sharedValues(left), sharedValues(right)]
      on.value = try compare(sides[0], "=", sides[1], at: place)
      on.value.inputs = Set(sides.joined().map(\.sql))
      on.sql = on.value.condition ?? on.sql
    }
    /// The equalities that give a column of one side a value from the other, or a constant.
    func equalities(from kept: Joined, to other: Joined) -> [Dependency] {
      let inputs = kept.values
      let outputs = other.values
      return on.value.equalities.filter { $0.inputs.isSubset(of: inputs) && $0.outputs.isSubset(of: outputs) }
    }
    var dependencies = on.value.equalities
    if kind == "FULL" {
      // PostgreSQL has no plan for other full joins.
      guard
        (equalities(from: left, to: right) + equalities(from: right, to: left)).contains(where: {
          !$0.inputs.isEmpty
        })
      else {
        throw place.error("a full join must compare a column of each side with =")
      }
      dependencies = []
    } else if kind != "INNER" {
      // All that the condition reads of a row decides whether the row finds a match.
      let (kept, other) = kind == "LEFT" ? (left, right) : (right, left)
      let inputs = on.value.inputs.intersection(kept.values)
      dependencies = equalities(from: kept, to: other).map { Dependency(inputs: inputs, outputs: $0.outputs) }
    }
    // An outer join keeps the rows of one side whatever its condition says.
    let restricted = (kind == "INNER" || kind == "RIGHT" ? left.values : []).union(
      kind == "INNER" || kind == "LEFT" ? right.values : [])
    scope.equalPairs += on.value.equalPairs.filter { restricted.contains($0.derived) }
    if kind == "LEFT" || kind == "FULL" { right.makeOptional() }
    if kind == "RIGHT" || kind == "FULL" { left.makeOptional() }

    var columns: [NamedValue] = []
    for (name, pair) in try zip(shared, zip(sharedValues(left), sharedValues(right))) {
      var value =
        kind == "FULL" ? try coalesce([pair.0, pair.1], at: place) : kind == "RIGHT" ? pair.1 : pair.0
      value.inputs = [value.sql]
      value.weight = pair.0.weight + pair.1.weight
      columns.append(NamedValue(name: name, value: value))
    }
    // SQLite 3.40 returns no rows at all if a join to the left of a right or full join has a constant condition that is false.
    let swaps = kind == "RIGHT" || kind == "FULL" && left.sources.count > 1
    let (first, second) = swaps ? (right, left) : (left, right)
    guard kind != "FULL" || first.sources.count == 1 else {
      throw place.error("a full join of two joins is not supported", hint: "make one of them a subquery")
    }
    return Joined(
      sql: "\(first.sql) \(SQL(both: kind == "RIGHT" ? "LEFT" : kind)) JOIN \(second.operand) ON \(on.sql)",
      sources: left.sources + right.sources,
      columns: columns + (left.columns + right.columns).filter { !shared.contains($0.name) },
      dependencies: left.dependencies + right.dependencies + dependencies)
  }

  // MARK: With

  func commonTableClause(_ clause: SyntaxNode) throws(SourceError) -> SQL {
    let isRecursive = clause.has("recursive")
    guard !isRecursive || !mustBeDeterministic else {
      throw clause.error("with recursive is allowed only in queries and views")
    }
    var parts: [SQL] = []
    for node in clause.list("ctes") {
      try node.allow("ctename", "aliascolnames", "ctematerialized", "ctequery")
      let name = node.string("ctename")
      let body = try node.child("ctequery")
      let before = weight
      guard !commonTables.suffix(parts.count).contains(where: { $0.name == name }) else {
        throw node.error("\(name) is defined twice")
      }
      let recurses =
        isRecursive && body.string("op") == "SETOP_UNION"
        && body["rarg"]?.list("fromClause").contains { Self.joins(name, in: $0) } == true
      var query = try planned { () throws(SourceError) in
        try self.query(recurses ? body.child("larg") : body, in: nil)
      }
      try Self.rename(&query.columns, to: node.names("aliascolnames"), at: node)
      commonTableCount += 1
      let table = CommonTable(name, number: commonTableCount, query: query)
      commonTables.append(table)
      if recurses { try addRecursion(body, to: table) }
      table.weight = weight - before
      parts.append("\(table.sql) (\(query.columns.map { SQL(name: $0.name) })) AS (\(table.query.sql))")
    }
    return "WITH \(isRecursive ? "RECURSIVE " : "")\(parts) "
  }

  /// Returns true if a part of a `from` clause names the table at a place where both databases allow recursion.
  private static func joins(_ name: String, in node: SyntaxNode) -> Bool {
    let kind = node.string("jointype")
    guard kind == "JOIN_INNER" || kind == "JOIN_LEFT" else { return node.string("relname") == name }
    return node["larg"].map { joins(name, in: $0) } == true
      || kind == "JOIN_INNER" && node["rarg"]?.string("relname") == name
  }

  private func addRecursion(_ union: SyntaxNode, to table: CommonTable) throws(SourceError) {
    let first = table.query
    let types = first.values.map { $0.type?.scale.map(ColumnType.wideNumeric) ?? $0.type }
    table.query.isUnique = { _ in false }
    for index in types.indices {
      table.query.columns[index].value.isNullable = true
      table.query.columns[index].value.type = types[index]
    }
    let step = try query(union.child("rarg"), in: nil, types: types)
    guard table.uses == 1, step.isSimple, !step.summarizes, !Self.hasOuterClauses(union) else {
      throw union.error(
        "a recursive query must read \(table.name) once, without aggregates, windows, order by or limit")
    }
    guard step.values.map(\.type) == types, !types.contains(nil) else {
      throw union.error(
        "both parts of \(table.name) must have columns of the same types", hint: "use cast in the first part")
    }
    table.query.sql =
      "\(first.isSimple ? first.sql : first.nested) UNION \(union.has("all") ? "ALL " : "")\(step.sql)"
  }
}
