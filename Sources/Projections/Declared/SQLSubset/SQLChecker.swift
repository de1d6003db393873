public import Database

/// Checks a user's SQL against a schema, and translates it for SQLite and PostgreSQL so that it has the same result in both.
///
/// The user's text never reaches a database: both dialects are generated from the parse tree, and anything that the translator
/// does not know is refused. docs/reference/sql.md describes the language.
public struct SQLChecker: Sendable {
  /// The facts from a definition that `Relation` does not have.
  struct Details {
    /// The unique constraints and indexes, without the primary key.
    var uniqueKeys: [Set<String>] = []
    var columnsWithDefault: Set<String> = []
    var parts = TableParts()
    /// The guard's form of the checks that an overflow could pass, with the columns that each check reads.
    var overflowTests: [(sql: DialectSQL, columns: Set<String>)] = []
    /// The keys whose length the table's own definition limits.
    var limitedKeys: [[String]] = []
  }

  public internal(set) var relations: [Relation]
  var details: [String: Details] = [:]
  /// The weight of each view that was defined here, and of its columns.
  var weights: [String: (total: Int, columns: [Int])] = [:]
  /// The tables from which each view that was defined here is computed.
  var viewTables: [String: Set<String>] = [:]
  var indexes: Set<String> = []
  /// The names of each table's constraints, by `EventWriter.failedConstraint`. Unnamed ones are named as PostgreSQL would name them.
  public internal(set) var constraintNames: [String: [String: String]] = [:]

  public init(_ relations: [Relation] = []) { self.relations = relations }

  /// Checks a `select`, which may use any of `parameters`.
  ///
  /// - Parameter castsDeclareParameters: lets `:at::timestamptz` change the type of a parameter, for a caller that can convert its values.
  public func query(_ text: String, parameters: [Relation.Column] = [], castsDeclareParameters: Bool = false)
    throws(SourceError)
    -> CheckedStatement
  {
    let node = try SyntaxTree(text, verbs: ["select", "with", "values", "("], expected: "a select").root
    var translator = Translator(.query, schema: self, parameters: parameters)
    translator.castsDeclareParameters = castsDeclareParameters
    var query = try translator.query(node, in: nil)
    // A database may compute the query's expressions before a view's condition, and an error would then reveal a hidden row.
    let canFail = !translator.onlyCompares || translator.sourceCount > 1
    if relations.contains(where: {
      $0.hidesRows && (canFail || $0.canFail) && translator.reads.contains($0.name)
    }) {
      translator = Translator(.query, schema: self, parameters: parameters)
      translator.castsDeclareParameters = castsDeclareParameters
      translator.isolatesViews = true
      query = try translator.query(node, in: nil)
    }
    return try translator.statement(of: query, at: node)
  }

  /// Checks a `select` that the node runs by itself. An overflow gives NULL, so that no single row can make the whole query fail.
  public func tolerantQuery(_ text: String, parameters: [Relation.Column] = []) throws(SourceError)
    -> CheckedStatement
  {
    let node = try SyntaxTree(text, verbs: ["select", "with", "values", "("], expected: "a select").root
    let translator = Translator(.query, schema: self, parameters: parameters)
    translator.overflowIsNull = true
    return try translator.statement(of: translator.query(node, in: nil), at: node)
  }

  /// Checks an `insert`, `update` or `delete` of a handler. Its effect must not depend on the plan that a database chooses.
  ///
  /// - Parameter isForGuard: true for the form that runs while a guard decides, in which every overflow is an error.
  public func write(_ text: String, parameters: [Relation.Column], isForGuard: Bool = false)
    throws(SourceError) -> CheckedStatement
  {
    let node = try SyntaxTree(
      text, verbs: ["insert", "update", "delete", "with"], expected: "insert, update or delete"
    ).root
    let translator = Translator(.handler, schema: self, parameters: parameters)
    translator.isForGuard = isForGuard
    var (sql, write) = try translator.write(node)
    if isForGuard {
      write.overflowTests = (details[write.table]?.overflowTests ?? []).filter {
        write.kind == .insert || !$0.columns.isDisjoint(with: write.updatedColumns)
      }.map(\.sql)
    }
    var statement = CheckedStatement(
      try translator.finish(sql, at: node), parameters: translator.usedParameters,
      reads: translator.reads.union([write.table]), write: write)
    statement.inputs = translator.inputs + translator.insertedRows
    return statement
  }

  /// Checks the `select` of a requirement, which returns one condition.
  public func requirement(_ text: String, parameters: [Relation.Column]) throws(SourceError)
    -> CheckedStatement
  {
    var statement = try singleRow(
      text, of: [Relation.Column("the condition", .boolean)], parameters: parameters, allowsRandom: false)
    statement.isRequirement = true
    return statement
  }

  /// Checks the `select` of a decision, which returns the decided values in their order.
  public func decision(_ text: String, of values: [Relation.Column], parameters: [Relation.Column])
    throws(SourceError) -> CheckedStatement
  {
    try singleRow(text, of: values, parameters: parameters, allowsRandom: true)
  }

  private func singleRow(
    _ text: String, of columns: [Relation.Column], parameters: [Relation.Column], allowsRandom: Bool
  ) throws(SourceError) -> CheckedStatement {
    let node = try SyntaxTree(text, verbs: ["select", "with", "values", "("], expected: "a select").root
    let translator = Translator(.handler, schema: self, parameters: parameters)
    translator.isForGuard = true
    translator.allowsRandom = allowsRandom
    let types: [ColumnType?] = columns.map(\.type)
    let query = try translator.query(node, in: nil, types: types)
    guard query.columns.count == columns.count else {
      throw node.error(
        "the select must return \(columns.map(\.name).joined(separator: ", ")), and no other column")
    }
    for (found, expected) in zip(query.columns, columns) {
      if found.name != expected.name, columns.contains(where: { $0.name == found.name }) {
        throw node.at(found.name).error(
          "\(found.name) is selected in the place of \(expected.name)",
          hint: "select the values in the order of the directive")
      }
      _ = try translator.require(found.value, expected.type, as: expected.name, at: node)
    }
    guard query.isUnique([]) else {
      throw node.error(
        "this select may return more than one row",
        hint: "use an aggregate or exists, compare the whole key with =, or add order by and limit 1")
    }
    var statement = CheckedStatement(
      try translator.finish(translator.convert(query, to: types, at: node).sql, at: node),
      parameters: translator.usedParameters, columns: columns, reads: translator.reads)
    statement.inputs = translator.inputs
    return statement
  }

  /// Checks a `create` statement, and adds its object to the schema.
  public mutating func define(_ text: String) throws(SourceError) -> SchemaObject {
    let expected = "create table, create index or create view"
    let node = try SyntaxTree(text, verbs: ["create"], expected: expected).root
    switch node.kind {
    case "CreateStmt": return try defineTable(node)
    case "IndexStmt": return try defineIndex(node)
    case "ViewStmt": return try defineView(node)
    default: throw node.error("expected \(expected)")
    }
  }

  /// Returns true for a name that a reader would have to quote in one of the databases, or that one of them uses itself.
  public static func isReserved(_ name: String) -> Bool { reservedWords.contains(name[...]) }

  func relation(_ node: SyntaxNode) throws(SourceError) -> Relation {
    try node.allow("relname", "inh", "relpersistence", "alias")
    let name = node.string("relname")
    if let relation = relations.first(where: { $0.name == name }) { return relation }
    throw node.unknown("there is no table \(name)", name, among: relations.map(\.name))
  }

  func table(_ node: SyntaxNode) throws(SourceError) -> Relation {
    let table = try relation(node)
    guard table.query == nil else { throw node.error("\(table.name) is a view, not a table") }
    return table
  }

  /// The primary key and the unique constraints.
  public func keys(of relation: Relation) -> [Set<String>] {
    (relation.key.isEmpty ? [] : [Set(relation.key)]) + (details[relation.name]?.uniqueKeys ?? [])
  }

  private static let reservedWords = Set(
    """
    add all alter analyse analyze and any array as asc asymmetric authorization autoincrement between binary both case cast \
    check cmax cmin collate collation column commit concurrently constraint create cross ctid current_catalog current_date \
    current_role current_schema current_time current_timestamp current_user default deferrable delete desc distinct do drop \
    else end escape except excluded exists false fetch for foreign freeze from full grant group having ilike in index \
    initially inner insert intersect into is isnull join lateral leading left like limit localtime localtimestamp natural not \
    nothing notnull null offset on only or order outer overlaps placing primary raise references returning right select \
    session_user set similar some symmetric system_user table tableoid tablesample then to trailing transaction true union \
    unique update user using values variadic verbose when where window with xmax xmin
    """.split(separator: " "))
}

extension Translator {
  fileprivate func statement(of query: Query, at node: SyntaxNode) throws(SourceError) -> CheckedStatement {
    var statement = CheckedStatement(
      try finish(query.sql, at: node), parameters: usedParameters, columns: query.resultColumns, reads: reads)
    statement.inputs = inputs
    return statement
  }
}

/// The result of a `create` statement.
public enum SchemaObject: Hashable, Sendable {
  case table(Relation, create: DialectSQL)
  /// If the index is unique or limits the length of its columns, `createTable` replaces the earlier statement for its table.
  case index(name: String, table: String, isUnique: Bool, create: DialectSQL, createTable: DialectSQL?)
  case view(Relation, reads: Set<String>)
}

extension Relation {
  func column(_ name: String, at node: SyntaxNode) throws(SourceError) -> Column {
    if let column = column(name) { return column }
    throw node.at(name).unknown(
      "there is no column \(name) in \(self.name)", name, among: columns.map(\.name))
  }

  func columns(_ names: [String], at node: SyntaxNode) throws(SourceError) -> [Column] {
    var seen: Set<String> = []
    if let name = names.first(where: { !seen.insert($0).inserted }) {
      throw node.at(name).error("the column \(name) is named twice")
    }
    return try names.map { name throws(SourceError) in try column(name, at: node) }
  }
}
