import Database

// The statements of handlers. A database visits rows in an order of its own choice, so a statement that may write several rows is
// refused if that order could change its effect.
extension Translator {
  /// The rows of an insert.
  private struct Rows {
    var sql: SQL
    /// Returns true if no two rows can agree in the columns with these indexes.
    var isUnique: ([Int]) -> Bool
    var isOrdered: Bool
    /// For each column, the index of the parameter that is its value in all rows.
    var parameters: [Int?]
  }

  func write(_ node: SyntaxNode) throws(SourceError) -> (SQL, CheckedStatement.Write) {
    guard ["InsertStmt", "UpdateStmt", "DeleteStmt"].contains(node.kind) else {
      throw node.error("expected insert, update or delete")
    }
    let place = try node.child("relation")
    let table = try schema.table(place)
    let target = source(table, name: place["alias"]?.string("aliasname") ?? table.name, alias: table.name)
    if node.kind == "InsertStmt" { return try insert(node, into: table, target) }

    try node.allow("relation", "targetList", "whereClause")
    scope.sources = [target]
    scope.columns = target.columns
    scope.relations = [(table, target)]
    scopes.append(scope)
    let name = SQL(name: table.name)
    var filter = try filter(node)
    let isSingle = scope.isUnique([])
    if reads.contains(table.name), !isSingle {
      // SQLite may run a subquery after it has changed some rows, unless it is made to choose all rows first.
      let key = table.key.map(SQL.init(name:))
      filter = SQL(sqlite: " WHERE (\(key)) IN (SELECT \(key) FROM \(name)\(filter))", postgres: filter)
    }
    // Without a condition, SQLite may empty the table at once, and then reports no rows for the guard's digest.
    if node.kind == "DeleteStmt", filter == "" { filter = SQL(sqlite: " WHERE true", postgres: "") }
    if node.kind == "DeleteStmt" { return ("DELETE FROM \(name)\(filter)", .init(.delete, table.name)) }
    let (sql, columns) = try assignments(node, of: table, isSingle: isSingle, withFilter: false)
    return ("UPDATE \(name) \(sql)\(filter)", .init(.update, table.name, updatedColumns: columns))
  }

  private func stored(_ value: Value, in column: Relation.Column, at node: SyntaxNode) throws(SourceError)
    -> SQL
  {
    let sql = try require(value, column.type, as: "the value for \(column.name)", at: node).sql
    // SQLite stores a negative zero as zero. Adding zero does the same in PostgreSQL.
    return column.type == .real ? "(\(sql) + 0.0)" : sql
  }

  private func assignments(_ node: SyntaxNode, of table: Relation, isSingle: Bool, withFilter: Bool)
    throws(SourceError) -> (SQL, Set<String>)
  {
    let hint = "compare the whole key with =, so that the statement changes one row"
    var parts: [SQL] = []
    var names: Set<String> = []
    reads.remove(table.name)
    for item in node.list("targetList") {
      guard !item.has("indirection") else { throw item.error("name the column without its table after set") }
      let column = try table.column(item.string("name"), at: item)
      guard names.insert(column.name).inserted else { throw item.error("\(column.name) is assigned twice") }
      guard !table.key.contains(column.name) else {
        throw item.error(
          "\(column.name) is part of the primary key, and cannot be updated",
          hint: "insert a new row and delete the old one")
      }
      guard isSingle || !schema.keys(of: table).contains(where: { $0.contains(column.name) }) else {
        throw item.error(
          "\(column.name) is unique, so updating several rows could fail or not depending on their order",
          hint: hint)
      }
      let value = try item.child("val")
      parts.append("\(SQL(name: column.name)) = \(try stored(expression(value), in: column, at: value))")
    }
    let filter = withFilter ? try filter(node) : ""
    guard isSingle || !reads.contains(table.name) else {
      throw node.at("set").error(
        "an update of several rows cannot take its values from a subquery on \(table.name)", hint: hint)
    }
    return ("SET \(parts)\(filter)", names)
  }

  private func insert(_ node: SyntaxNode, into table: Relation, _ target: Source) throws(SourceError) -> (
    SQL, CheckedStatement.Write
  ) {
    try node.allow("relation", "cols", "selectStmt", "onConflictClause", "override")
    let items = node.list("cols")
    for item in items { try item.allow("name") }
    let place = items.first ?? node
    let columns =
      items.isEmpty ? table.columns : try table.columns(items.map { $0.string("name") }, at: place)
    for column in table.columns where !column.isNullable && !columns.contains(column) {
      guard schema.details[table.name]?.columnsWithDefault.contains(column.name) != false else {
        throw place.error("\(column.name) needs a value, because it is not null and has no default")
      }
    }
    let rows = try rows(node.child("selectStmt"), for: columns)
    var inserted = CheckedStatement.Input(table.name)
    for (column, parameter) in zip(columns, rows.parameters) { inserted.parameters[column.name] = parameter }
    insertedRows = [inserted]
    var sql: SQL = "INSERT INTO \(SQL(name: table.name)) (\(columns.map { SQL(name: $0.name) })) \(rows.sql)"
    guard let conflict = node["onConflictClause"] else { return (sql, .init(.insert, table.name)) }

    let updates = conflict.string("action") == "ONCONFLICT_UPDATE"
    var keys = schema.keys(of: table)
    let keyHint = "write on conflict (\(table.key.joined(separator: ", ")))"
    sql += " ON CONFLICT"
    if let infer = conflict["infer"] {
      try infer.allow("indexElems")
      for item in infer.list("indexElems") { try item.allow("name", "ordering", "nulls_ordering") }
      let names = try table.columns(infer.list("indexElems").map { $0.string("name") }, at: infer).map(\.name)
      guard keys.contains(Set(names)) else {
        throw infer.error("these columns are not a key of \(table.name)", hint: keyHint)
      }
      keys = [Set(names)]
      sql += " (\(names.map(SQL.init(name:))))"
    } else if updates {
      throw conflict.error("do update needs the columns of a key", hint: keyHint)
    }
    for key in keys where updates || !rows.isOrdered {
      let given = columns.indices.filter { key.contains(columns[$0].name) }
      // It does not matter which of two equal rows is inserted.
      guard rows.isUnique(given) || !updates && given.count == columns.count else {
        throw conflict.error(
          "several of the new rows may have the same \(key.sorted().joined(separator: ", ")), and it is undefined which one wins",
          hint: rows.isOrdered ? "write one insert for each row" : "group the select by these columns")
      }
    }
    guard updates else { return ("\(sql) DO NOTHING", .init(.insert, table.name)) }
    scope.sources = [target, source(table, name: "excluded", alias: "excluded")]
    scope.columns = target.columns
    let (update, names) = try assignments(conflict, of: table, isSingle: rows.isUnique([]), withFilter: true)
    return ("\(sql) DO UPDATE \(update)", .init(.insert, table.name, updatedColumns: names))
  }

  private func rows(_ node: SyntaxNode, for columns: [Relation.Column]) throws(SourceError) -> Rows {
    func row(_ values: [Value], _ places: [SyntaxNode]) throws(SourceError) -> [SQL] {
      guard values.count == columns.count else {
        throw (places.first ?? node).error("there are \(values.count) values for \(columns.count) columns")
      }
      return try values.indices.map { index throws(SourceError) in
        try stored(values[index], in: columns[index], at: places.count == values.count ? places[index] : node)
      }
    }
    guard node.has("valuesLists"), !Self.hasOuterClauses(node) else {
      let types: [ColumnType?] = columns.map(\.type)
      let query = try query(node, in: nil, types: types)
      let values = try row(query.references(through: "q").map(\.value), node.list("targetList"))
      let fixed = fixedValues(in: query.scope)
      // Without a where clause, SQLite would take `on conflict` for the condition of a join.
      return Rows(
        sql: "SELECT \(values) FROM (\(query.sql)) AS q WHERE true",
        isUnique: try convert(query, to: types, at: node).isUnique, isOrdered: false,
        parameters: query.values.map { query.scope == nil ? nil : fixed[$0.sql] })
    }
    var rows: [SQL] = []
    var constants: [[SQLValue?]] = []
    var parameters: [[Int?]] = []
    for list in node.list("valuesLists") {
      let values = try expressions(list.list("items"))
      rows.append("(\(try row(values, list.list("items"))))")
      let fixed = fixedValues(in: nil)
      parameters.append(values.map { fixed[$0.sql] })
      constants.append(zip(values, columns).map { $0.converted(to: $1.type)?.constant })
    }
    func isUnique(_ given: [Int]) -> Bool {
      let fixed = given.filter { index in constants.allSatisfy { $0[index] != nil } }
      return Set(constants.map { row in fixed.map { row[$0] } }).count == constants.count
    }
    return Rows(
      sql: "VALUES \(rows)", isUnique: isUnique, isOrdered: true,
      parameters: columns.indices.map { index in
        parameters.allSatisfy { $0[index] == parameters[0][index] } ? parameters[0][index] : nil
      })
  }
}
