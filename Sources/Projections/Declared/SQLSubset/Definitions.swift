import Database

/// The columns and constraints of `CREATE TABLE`, in an order in which both databases report the same constraint if a row violates
/// several. PostgreSQL tests checks by their names and keys from the first to the last. SQLite tests checks as they are written and
/// keys from the last to the first.
struct TableParts {
  var columns: [SQL] = []
  var keys: [SQL] = []
  /// The unique indexes, which SQLite would test before all keys if they were created after the table.
  var indexKeys: [SQL] = []
  var checks: [SQL] = []

  fileprivate func create(_ table: Relation) -> SQL {
    let sorted = checks.sorted { $0.text.postgres.utf8.lexicographicallyPrecedes($1.text.postgres.utf8) }
    let reversed = Array((keys + indexKeys).reversed())
    let body = SQL(
      sqlite: "(\(columns + reversed + sorted)) STRICT, WITHOUT ROWID",
      postgres: "(\(columns + keys + sorted))")
    return "CREATE TABLE \(SQL(name: table.name)) \(body)"
  }
}

// `create table`, `create index` and `create view`.
extension SQLChecker {
  static let columnsMaximum = 200
  /// PostgreSQL cannot index a row of more than about 2,700 bytes. A constraint makes both databases reject the same keys.
  static let keyBytesMaximum = 2000
  static let keyColumnsMaximum = 32

  mutating func defineTable(_ node: SyntaxNode) throws(SourceError) -> SchemaObject {
    try node.allow("relation", "tableElts", "oncommit", "if_not_exists")
    let place = try node.child("relation")
    var table = Relation(try newRelation(place), columns: [], key: [])
    var constraints: [(node: SyntaxNode, column: Int?)] = []
    for item in node.list("tableElts") {
      if item.kind == "Constraint" {
        constraints.append((item, nil))
        continue
      }
      try item.allow("colname", "typeName", "is_local", "constraints")
      let name = item.string("colname")
      try Self.checkName(name, at: item)
      guard table.column(name) == nil else { throw item.error("the column \(name) is defined twice") }
      guard table.columns.count < Self.columnsMaximum else {
        throw item.error("a table can have at most \(Self.columnsMaximum) columns")
      }
      constraints += item.list("constraints").map { ($0, table.columns.count) }
      table.columns.append(Relation.Column(name, try ColumnType(item.child("typeName")), isNullable: true))
    }

    let translator = translator(for: table)
    var defaults: [String: SQL] = [:]
    var uniqueKeys: [[String]] = []
    var checks: [SQL] = []
    var overflowTests: [(sql: DialectSQL, columns: Set<String>)] = []
    for (item, index) in constraints {
      let kind = item.string("contype")
      guard kind != "CONSTR_FOREIGN" else {
        throw item.error(
          "foreign keys are not supported",
          hint:
            "remove it; a handler can check for the row with `where exists`, and delete dependent rows with a second statement"
        )
      }
      try item.allow("contype", "conname", "keys", "raw_expr", "initially_valid")
      func name(_ reported: [String], _ parts: [String]) {
        let name =
          item.has("conname") ? item.string("conname") : ([table.name] + parts).joined(separator: "_")
        for word in reported { constraintNames[table.name, default: [:]][word] = name }
      }
      switch (kind, index) {
      case ("CONSTR_NULL", _): break
      case ("CONSTR_NOTNULL", let index?):
        table.columns[index].isNullable = false
        name(
          ["\(table.name)_\(table.columns[index].name)_not_null"], [table.columns[index].name, "not_null"])
      case ("CONSTR_DEFAULT", let index?):
        let column = table.columns[index]
        let expression = try item.child("raw_expr")
        let value = try translator.expression(expression)
        guard value.constant != nil || expression.kind == "A_Const" else {
          throw expression.error("a default must be a constant")
        }
        defaults[column.name] = try value.require(
          column.type, as: "the default of \(column.name)", at: expression
        ).sql
      case ("CONSTR_CHECK", _):
        // The name appears in the error for a rejected event.
        let subject =
          item.has("conname") ? item.string("conname") : index.map { table.columns[$0].name } ?? table.name
        let stored = "check \(checks.count + 1) (\(subject.prefix(48)))"
        name([stored], index == nil ? ["check"] : [subject, "check"])
        checks.append(
          "CONSTRAINT \(SQL(name: stored)) CHECK \(try translator.condition(item.child("raw_expr")).sql)")
        if let test = try overflowTest(of: item.child("raw_expr"), in: table) { overflowTests.append(test) }
      case ("CONSTR_PRIMARY", _), ("CONSTR_UNIQUE", _):
        let names = try Self.key(
          index.map { [table.columns[$0].name] } ?? item.names("keys"), of: table, at: item
        ).map(\.name)
        guard kind == "CONSTR_UNIQUE" || table.key.isEmpty else {
          throw item.error(
            "\(table.name) has two primary keys",
            hint: "a key of several columns is written primary key (a, b)")
        }
        if kind == "CONSTR_UNIQUE" { uniqueKeys.append(names) } else { table.key = names }
        let number = kind == "CONSTR_UNIQUE" ? uniqueKeys.count : 0
        name([table.nameOfKey(number), table.qualified(names)], number == 0 ? ["pkey"] : names + ["key"])
      default: throw item.unsupported
      }
    }
    guard !table.key.isEmpty else {
      throw place.error(
        "\(table.name) has no primary key", hint: "add primary key (\(table.columns.first?.name ?? "id"))")
    }
    for index in table.columns.indices where table.key.contains(table.columns[index].name) {
      table.columns[index].isNullable = false
    }

    for column in table.columns {
      guard case .numeric(let precision, _) = column.type else { continue }
      let name = SQL(name: "check \(checks.count + 1) (\(column.name.prefix(30)) fits \(column.type))")
      let largest = ColumnType.powerOfTen(precision) - 1
      checks.append("CONSTRAINT \(name) CHECK (\(SQL(name: column.name)) BETWEEN \(-largest) AND \(largest))")
    }

    var parts = TableParts(checks: checks)
    parts.columns = table.columns.map { column -> SQL in
      let value: SQL = defaults[column.name].map { " DEFAULT (\($0))" } ?? ""
      return "\(SQL(name: column.name)) \(column.type.sql)\(column.isNullable ? "" : " NOT NULL")\(value)"
    }
    for (number, key) in ([table.key] + uniqueKeys).enumerated() {
      Self.add(key: key, number: number, of: table, to: &parts)
    }
    let sql = try translator.finish(parts.create(table), at: node)
    relations.append(table)
    details[table.name] = Details(
      uniqueKeys: uniqueKeys.map(Set.init), columnsWithDefault: Set(defaults.keys), parts: parts,
      overflowTests: overflowTests, limitedKeys: [table.key] + uniqueKeys)
    return .table(table, create: sql)
  }

  /// A stored check passes if an operand is out of range, and replays depend on that. So the guard computes the condition again, in a
  /// form that fails. Returns nil if the condition has no such operand.
  private func overflowTest(of check: SyntaxNode, in table: Relation) throws(SourceError)
    -> (sql: DialectSQL, columns: Set<String>)?
  {
    // In RETURNING, SQLite 3.40 gives every column the affinity of the first column.
    let columns = table.columns.map { column -> NamedValue in
      let name = SQL(name: column.name)
      let sql = SQL(sqlite: column.type == .real ? "CAST(\(name) AS REAL)" : "(+\(name))", postgres: name)
      return NamedValue(name: column.name, value: Value(sql, column.type, isNullable: column.isNullable))
    }
    func translate(isForGuard: Bool) throws(SourceError) -> (sql: SQL, value: Value) {
      let translator = translator(for: table)
      translator.isForGuard = isForGuard
      translator.scope.sources[0].columns = columns
      translator.scope.columns = columns
      return try translator.condition(check)
    }
    let (sql, value) = try translate(isForGuard: true)
    guard sql != (try translate(isForGuard: false).sql) else { return nil }
    let test: SQL = "CASE WHEN \(sql) THEN \(Value(integer: 1).sql) END"
    return (test.text, Set(columns.filter { value.inputs.contains($0.value.sql) }.map(\.name)))
  }

  /// - Parameter number: 0 for the primary key.
  private static func add(key: [String], number: Int, of table: Relation, to parts: inout TableParts) {
    let name = SQL(name: table.nameOfKey(number))
    parts.keys.append(
      "CONSTRAINT \(name) \(number == 0 ? "PRIMARY KEY" : "UNIQUE") (\(key.map(SQL.init(name:))))")
    let columns = table.columns.filter { key.contains($0.name) && $0.type.hasLength }
    if columns.isEmpty { return }
    parts.checks.append(lengthLimit(of: number == 0 ? "the primary key" : "unique key \(number)", columns))
  }

  private static func lengthLimit(
    of subject: String, _ columns: [Relation.Column], where condition: SQL? = nil
  ) -> SQL {
    let lengths = columns.map { column -> SQL in
      let name = SQL(name: column.name)
      let length = SQL(sqlite: "length(CAST(\(name) AS BLOB))", postgres: .call("octet_length", [name]))
      return column.isNullable ? "coalesce(\(length), 0)" : length
    }
    var check: SQL = "\(lengths, separator: " + ") <= \(keyBytesMaximum)"
    if let condition { check = "CASE WHEN \(condition) THEN \(check) END" }
    return "CONSTRAINT \(SQL(name: "\(subject) has at most \(keyBytesMaximum) bytes")) CHECK (\(check))"
  }

  mutating func defineIndex(_ node: SyntaxNode) throws(SourceError) -> SchemaObject {
    try node.allow(
      "idxname", "relation", "accessMethod", "indexParams", "whereClause", "unique", "if_not_exists")
    let place = try node.child("relation")
    let table = try table(place)
    let name = node.string("idxname")
    let isUnique = node.has("unique")
    guard !name.isEmpty else { throw node.at("on").error("the index needs a name") }
    try checkNewName(name, at: node.at(name))
    guard node.string("accessMethod") == "btree" else { throw node.at("using").unsupported }
    let items = node.list("indexParams")
    for item in items {
      if let expression = item["expr"] {
        throw expression.error("an index can have only columns", hint: "store the value in a column")
      }
      try item.allow("name", "ordering", "nulls_ordering")
      guard item.string("nulls_ordering") == "SORTBY_NULLS_DEFAULT" else {
        throw node.at("nulls").unsupported
      }
    }
    guard !isUnique || !node.has("whereClause") else {
      throw node.at("where").error("a unique index cannot have a condition")
    }
    let columns = try Self.key(items.map { $0.string("name") }, of: table, at: place)
    let terms = zip(columns, items).map { column, item -> SQL in
      let isDescending = item.string("ordering") == "SORTBY_DESC"
      let nulls = SQL(
        sqlite: "", postgres: !column.isNullable ? "" : isDescending ? " NULLS LAST" : " NULLS FIRST")
      return "\(SQL(name: column.name))\(isDescending ? " DESC" : "")\(nulls)"
    }
    let translator = translator(for: table)
    // An index may be added without a rebuild, so its condition must not reject events.
    translator.overflowIsNull = true
    let filter = try translator.filter(node)
    let index: SQL = "INDEX \(SQL(name: name)) ON \(SQL(name: table.name)) (\(terms))"
    // In SQLite, a unique index is a key of its table, and an empty index only keeps the name.
    let unique = SQL(sqlite: "CREATE \(index) WHERE 0", postgres: "CREATE UNIQUE \(index)")
    let sql = try translator.finish(isUnique ? unique : "CREATE \(index)\(filter)", at: node)
    if isUnique { details[table.name]?.parts.indexKeys.append("UNIQUE (\(terms))") }
    var changesTable = isUnique
    let long = columns.filter(\.type.hasLength)
    if let known = details[table.name],
      !known.limitedKeys.contains(where: Set(long.map(\.name)).isSubset(of:))
    {
      var condition: SQL?
      if let clause = node["whereClause"] { condition = try translator.condition(clause).sql }
      // PostgreSQL cuts a name off after 63 bytes.
      let limit = Self.lengthLimit(
        of: "index \(indexes.count + 1) (\(name.prefix(28)))", long, where: condition)
      details[table.name]?.parts.checks.append(limit)
      changesTable = true
    }
    var createTable: DialectSQL?
    if changesTable, let parts = details[table.name]?.parts {
      createTable = try translator.finish(parts.create(table), at: node)
    }
    indexes.insert(name)
    if isUnique { constraintNames[table.name, default: [:]][table.qualified(columns.map(\.name))] = name }
    if isUnique { details[table.name, default: Details()].uniqueKeys.append(Set(columns.map(\.name))) }
    return .index(name: name, table: table.name, isUnique: isUnique, create: sql, createTable: createTable)
  }

  mutating func defineView(_ node: SyntaxNode) throws(SourceError) -> SchemaObject {
    try node.allow("view", "aliases", "query", "withCheckOption", "replace")
    let place = try node.child("view")
    let name = try newRelation(place)
    let translator = Translator(.view, schema: self)
    var query = try translator.query(node.child("query"), in: nil)
    try Translator.rename(&query.columns, to: node.names("aliases"), at: place)
    let columns = query.resultColumns
    guard columns.count <= Self.columnsMaximum else {
      throw place.error("a view can have at most \(Self.columnsMaximum) columns")
    }
    for column in columns { try Self.checkName(column.name, at: place.at(column.name)) }
    var key = query.key ?? []
    for index in key.reversed() where query.isUnique(key.filter { $0 != index }) {
      key.removeAll { $0 == index }
    }
    if key.contains(where: { columns[$0].isNullable }) { key = [] }
    var view = Relation(
      name, columns: columns, key: key.map { columns[$0].name },
      query: try translator.finish(query.sql, at: node))
    view.canFail =
      !translator.onlyCompares || relations.contains { $0.canFail && translator.reads.contains($0.name) }
    relations.append(view)
    weights[name] = (translator.weight, query.values.map(\.weight))
    viewTables[name] = Set(translator.inputs.map(\.table))
    return .view(view, reads: translator.reads)
  }

  private func translator(for table: Relation) -> Translator {
    let translator = Translator(.constraint, schema: self)
    let source = translator.source(table, name: table.name, alias: table.name)
    translator.scope.sources = [source]
    translator.scope.columns = source.columns
    return translator
  }

  private static func key(_ names: [String], of table: Relation, at node: SyntaxNode) throws(SourceError)
    -> [Relation.Column]
  {
    guard names.count <= keyColumnsMaximum else {
      throw node.error("a key or an index can have at most \(keyColumnsMaximum) columns")
    }
    let columns = try table.columns(names, at: node)
    guard !columns.contains(where: { $0.type == .json }) else {
      throw node.error(
        "a key or an index cannot have a json column", hint: "give the member a column of its own")
    }
    return columns
  }

  private func newRelation(_ node: SyntaxNode) throws(SourceError) -> String {
    try node.allow("relname", "inh", "relpersistence")
    guard node.string("relpersistence") == "p" else {
      throw node.error("temporary and unlogged tables are not supported")
    }
    let name = node.string("relname")
    guard name.utf8.count <= 56 else {
      throw node.error("the name of a table or a view can have at most 56 bytes")
    }
    try checkNewName(name, at: node)
    return name
  }

  private func checkNewName(_ name: String, at node: SyntaxNode) throws(SourceError) {
    try Self.checkName(name, at: node, reservedPrefixes: ["varve_", "_", "pg_", "sqlite_"])
    guard !indexes.contains(name), !relations.contains(where: { $0.name == name }) else {
      throw node.error("\(name) is defined twice")
    }
  }

  private static func checkName(
    _ name: String, at node: SyntaxNode, reservedPrefixes: [String] = ["varve_", "_"]
  ) throws(SourceError) {
    if let prefix = reservedPrefixes.first(where: name.hasPrefix) {
      throw node.error("names that begin with \(prefix) are reserved", hint: "choose another name")
    }
    guard name.first?.isLetter == true,
      name.allSatisfy({ $0.isASCII && ($0.isLowercase || $0.isNumber || $0 == "_") })
    else {
      throw node.error(
        "\(name.debugDescription) is not a valid name",
        hint: "use the letters a to z, digits and _, with a letter first")
    }
    guard !isReserved(name) else {
      throw node.error(
        "\(name) is a key word, and cannot be used as a name", hint: "choose another, such as \(name)_id")
    }
  }
}

extension Relation {
  /// PostgreSQL names an index after its constraint, and its own choice could be the name of a later table.
  fileprivate func nameOfKey(_ number: Int) -> String { "\(name) key\(number == 0 ? "" : String(number))" }

  /// A key as SQLite's errors name it.
  fileprivate func qualified(_ columns: [String]) -> String {
    columns.map { "\(name).\($0)" }.joined(separator: ", ")
  }
}
