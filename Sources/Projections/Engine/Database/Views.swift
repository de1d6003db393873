import Core
import Crypto
import Runtime

extension Store {
  /// Like `Tables.replaceViews`, from any thread. It takes a write transaction only if something differs.
  public func replaceViews(_ relations: [Relation]) async throws(DatabaseError) {
    let isCurrent = try await read(isBrief: true) { tables throws(DatabaseError) in
      switch tables.session {
      case .sqlite(let connection): try connection.statements(forViews: relations).isEmpty
      case .postgres(let connection):
        try await PostgresViews(relations, in: connection.schema).exist(on: connection)
      }
    }
    if isCurrent { return }
    try await loop.run { [self] () throws(DatabaseError) in
      try await write { tables throws(DatabaseError) in try await tables.replaceViews(relations) }
    }
  }
}

extension Tables {
  /// Creates or replaces the views among `relations`, in their order, and drops all other views except for
  /// the engine's own.
  public func replaceViews(_ relations: [Relation]) async throws(DatabaseError) {
    switch reader.session {
    case .sqlite(let connection):
      for statement in try connection.statements(forViews: relations) {
        try connection.run(script: statement)
      }
    case .postgres(let connection):
      try await PostgresViews(relations, in: connection.schema).create(on: connection)
    }
  }

  /// PostgreSQL only: replaces the views of the schema `source`, and gives the schema `target` a view of each of the relations.
  ///
  /// - Parameter role: gets the right to read the views in `target`.
  public func publish(_ relations: [Relation], of source: String, in target: String, to role: String?)
    async throws(DatabaseError)
  {
    guard case .postgres(let connection) = reader.session else {
      preconditionFailure("schemas need PostgreSQL")
    }
    try await PostgresViews(relations, in: source).create(on: connection)
    let aliases = relations.map { relation in
      var alias = relation
      alias.hidesRows = false
      let table = "\(DynamicSQL.quoted(source)).\(DynamicSQL.quoted(relation.name))"
      // A security barrier still lets a reader's comparisons be pushed down, and a comparison with a failing
      // subquery reveals whether a hidden row has matched the other conditions. No condition is pushed past
      // an OFFSET.
      let fence = relation.hidesRows ? " OFFSET 0" : ""
      let values = relation.columns.map { $0.type.postgresValue(of: DynamicSQL.quoted($0.name)) }.joined(
        separator: ", ")
      alias.query = DialectSQL(sqlite: "", postgres: "SELECT \(values) FROM \(table)\(fence)")
      return alias
    }
    try await PostgresViews(aliases, in: target, readableBy: role).create(on: connection)
  }
}

extension Relation {
  fileprivate var columnList: String { columns.map { DynamicSQL.quoted($0.name) }.joined(separator: ", ") }
}

extension SQLiteConnection {
  /// Returns the statements that turn the existing views into the given views.
  fileprivate func statements(forViews relations: [Relation]) throws(DatabaseError) -> [String] {
    var existing: [String: SQLValue] = [:]
    try statement("SELECT name, sql FROM sqlite_schema WHERE type = 'view'").query([]) {
      row throws(DatabaseError) in
      if case .text(let name) = try row.value(at: 0) { existing[name] = try row.value(at: 1) }
    }
    var statements: [String] = []
    for relation in relations {
      guard var query = relation.query?.sqlite else { continue }
      // SQLite stores the statement without trailing white space.
      while query.last?.isWhitespace == true { query.removeLast() }
      let name = DynamicSQL.quoted(relation.name)
      let create = "CREATE VIEW \(name) (\(relation.columnList)) AS \(query)"
      if existing.removeValue(forKey: relation.name) != .text(create) {
        statements += ["DROP VIEW IF EXISTS \(name)", create]
      }
    }
    return existing.keys.filter { !$0.hasPrefix("varve_") }.map { "DROP VIEW \(DynamicSQL.quoted($0))" }
      + statements
  }
}

extension PostgresConnection {
  fileprivate var schema: String { settings.schema ?? "public" }
}

/// The views that Varve keeps in one schema. The comment of each view ends with a digest of its definition,
/// which shows that the view is Varve's and whether it is up to date. Other objects are never dropped.
struct PostgresViews {
  private struct View {
    let name: String
    let script: String
    let comment: String
  }

  private static let marker = "Maintained by Varve, definition "
  /// The lock timeout for replacing a view. It is short because new queries queue behind a transaction that
  /// waits to replace their view. It is also shorter than the server's `deadlock_timeout`, so that Varve
  /// gives way, and not a reader.
  private static let lockTimeout = "250ms"

  private let schema: String
  private let role: String?
  private let views: [View]

  init(_ relations: [Relation], in schema: String, readableBy role: String? = nil) {
    self.schema = schema
    self.role = role
    views = relations.compactMap { relation in
      guard var query = relation.query?.postgres else { return nil }
      if relation.hidesRows && !relation.key.isEmpty {
        // A reader's ORDER BY is not pushed through a security barrier, so without this order each page would
        // sort all rows.
        let key = relation.key.map { DynamicSQL.quoted($0) }.joined(separator: ", ")
        query = "SELECT * FROM (\(query)) AS q (\(relation.columnList)) ORDER BY \(key)"
      }
      let name = "\(DynamicSQL.quoted(schema)).\(DynamicSQL.quoted(relation.name))"
      let options = relation.hidesRows ? " WITH (security_barrier)" : ""
      var script = "CREATE OR REPLACE VIEW \(name) (\(relation.columnList))\(options) AS \(query);"
      if let role { script += "GRANT SELECT ON \(name) TO \(DynamicSQL.quoted(role));" }
      for column in relation.columns where !column.summary.isEmpty {
        script +=
          "COMMENT ON COLUMN \(name).\(DynamicSQL.quoted(column.name)) IS \(Self.literal(column.summary));"
      }
      let definition = ByteBuffer(script)
      let digest = SHA256.hash(definition.readable).description.prefix(16)
      let comment = (relation.summary.isEmpty ? "" : relation.summary + " ") + Self.marker + digest
      return View(
        name: relation.name, script: script + "COMMENT ON VIEW \(name) IS \(Self.literal(comment))",
        comment: comment)
    }
  }

  private static func literal(_ text: String) -> String { Store.quoted(text, by: "'") }

  func exist(on connection: PostgresConnection) async throws(DatabaseError) -> Bool {
    Set(try await comments(on: connection).values) == Set(views.map(\.comment))
  }

  /// Creates or updates the views, and drops Varve's other views in the schema. Call it in a transaction.
  func create(on connection: PostgresConnection) async throws(DatabaseError) {
    if try await exist(on: connection) { return }
    let quoted = DynamicSQL.quoted(schema)
    try await connection.run(
      script: """
        SELECT pg_advisory_xact_lock(hashtext(\(Self.literal(schema))));
        SET LOCAL lock_timeout = '\(Self.lockTimeout)';
        CREATE SCHEMA IF NOT EXISTS \(quoted);
        SET LOCAL search_path = \(quoted);
        \(role.map { "GRANT USAGE ON SCHEMA \(quoted) TO \(DynamicSQL.quoted($0))" } ?? "")
        """)
    var existing = try await comments(on: connection)
    for view in views where existing[view.name] != view.comment {
      // Replacing a view preserves the objects that depend on it, but is possible only if its columns stay or are appended to.
      let attempt =
        "BEGIN EXECUTE \(Self.literal(view.script)); EXCEPTION WHEN invalid_table_definition THEN END"
      try await connection.run(script: "DO \(Self.literal(attempt))")
      if try await comments(of: view.name, on: connection).values.first == view.comment { continue }
      try await drop(view.name, on: connection)
      try await connection.run(script: view.script)
      existing = try await comments(on: connection)
    }
    let wanted = Set(views.map(\.comment))
    for (name, comment) in try await comments(on: connection) where !wanted.contains(comment) {
      try await drop(name, on: connection)
    }
    try await connection.run(
      script: """
        SET LOCAL search_path = \(DynamicSQL.quoted(connection.schema));
        SET LOCAL lock_timeout = \(connection.settings.lockTimeout.wholeMilliseconds)
        """)
  }

  /// Returns the comments of Varve's views by their names.
  private func comments(of name: String? = nil, on connection: PostgresConnection) async throws(DatabaseError)
    -> [String: String]
  {
    let rows = try await connection.query(
      """
      SELECT relname, description FROM pg_class c
      JOIN pg_description ON objoid = c.oid AND classoid = 'pg_class'::regclass AND objsubid = 0
      WHERE relkind = 'v' AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = $1)
        AND ($2::text IS NULL OR relname = $2::name) AND strpos(description, $3) > 0
      """, [.text(schema), name.sqlValue, .text(Self.marker)])
    var comments: [String: String] = [:]
    for row in rows { if case .text(let name) = row[0] { comments[name] = String(sqlValue: row[1]) } }
    return comments
  }

  /// Drops a view with Varve's views that depend on it. Throws `.dependents` if a user's view depends on it.
  ///
  /// - Parameter name: nil for all views that are in the schema or depend on it.
  func drop(_ name: String?, on connection: PostgresConnection) async throws(DatabaseError) {
    let rows = try await connection.query(
      """
      WITH RECURSIVE affected (oid) AS (
        SELECT oid FROM pg_class
        WHERE relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = $1) AND ($2::text IS NULL OR relname = $2::name)
        UNION
        SELECT ev_class FROM affected
        JOIN pg_depend ON refclassid = 'pg_class'::regclass AND refobjid = affected.oid AND classid = 'pg_rewrite'::regclass
        JOIN pg_rewrite ON pg_rewrite.oid = objid
      )
      SELECT relnamespace::regnamespace || '.' || quote_ident(relname), strpos(obj_description(oid, 'pg_class'), $3) > 0
      FROM affected JOIN pg_class USING (oid) WHERE relkind IN ('v', 'm') ORDER BY 1
      """, [.text(schema), name.sqlValue, .text(Self.marker)])
    let foreign = rows.filter { $0[1] != .integer(1) }.compactMap { String(sqlValue: $0[0]) }
    guard foreign.isEmpty else { throw .dependents(foreign) }
    if rows.isEmpty { return }
    try await connection.run(
      script: "DROP VIEW " + rows.compactMap { String(sqlValue: $0[0]) }.joined(separator: ", "))
  }
}
