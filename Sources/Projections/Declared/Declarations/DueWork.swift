public import Core
public import Database
import EventFields
import EventLog
import JSON
public import Publishing
import SQLSubset

/// A `@timer` or a `@call`: a query that lists rows with the times at which they are due, and the type of the events for these rows.
///
/// The rows are the only record of pending work. The guard refuses an event that leaves its row due, and a timer's event whose row
/// is no longer due, so each row gets one event.
public struct DueWork: Sendable {
  /// The values that identify a row of the query.
  public struct Row: Hashable, Sendable {
    public let key: SQLValue
    /// In milliseconds since 1970.
    public let time: Int64
    /// The value of `_id`; NULL for a timer.
    public let id: SQLValue

    package init(key: SQLValue, time: Int64, id: SQLValue) {
      self.key = key
      self.time = time
      self.id = id
    }

    public var keyText: String { DueWork.text(of: key) }
    public var idText: String { DueWork.text(of: id) }
  }

  /// The end of a call.
  public struct Response: Sendable {
    /// Nil if the target has not responded.
    public var status: Int?
    public var body: ByteBuffer?
    /// The reason why the status or the body is missing.
    public var failure: String?

    public init(status: Int? = nil, body: ByteBuffer? = nil, failure: String? = nil) {
      self.status = status
      self.body = body
      self.failure = failure
    }
  }

  /// The names of the guard's checks before and after the handlers.
  public static let isDueCheck = "varve_is_due"
  public static let isDoneCheck = "varve_is_done"
  /// The members of the events.
  static let members = ["at", "id", "status", "body", "failure"]

  public let type: String
  /// The name of a call's target; nil for a timer.
  public let target: String?
  /// It differs if the work can concern other rows.
  public let fingerprint: String
  let source: SourceFile.Statement
  /// The members that lead to the type in an event's value; nil if the type is in a header.
  let typePath: [String]?
  /// Selects `_key`, `_at` and `_id` of the first `:count` rows by time.
  let earliest: CheckedStatement
  /// Selects all columns of the row with `:key`, `:at` and `:id`.
  let lookup: CheckedStatement
  /// Counts the rows up to the time `:at`.
  let count: CheckedStatement

  /// The tables that the query reads.
  public var tables: Set<String> { earliest.reads }
  /// The directive, for messages.
  public var label: String { "@\(target == nil ? "timer" : "call") \(EventSelector.quoted(type))" }

  // MARK: Queries

  /// Returns the first rows by time, whether they are due or not.
  public func rows(upTo limit: Int, in tables: TableReader) async throws(DatabaseError) -> [Row] {
    try await tables.rows(earliest, [.integer(Int64(limit))]).compactMap { values in
      guard case .integer(let time) = values[1] else { return nil }
      return Row(key: values[0], time: time, id: target == nil ? .null : values[2])
    }
  }

  public func count(dueAt time: Int64, in tables: TableReader) async throws(DatabaseError) -> Int {
    try await tables.rows(count, [.integer(time)]).first?.first.flatMap(Int.init(sqlValue:)) ?? 0
  }

  /// Returns the JSON that a call posts; nil if the row is gone. It has the form of an event, so a projection can be a target.
  public func request(for row: Row, in tables: TableReader) async throws(DatabaseError) -> ByteBuffer? {
    let arguments = ["key": row.key, "at": .integer(row.time), "id": row.id]
    guard
      let values = try await tables.rows(lookup, lookup.parameters.map { arguments[$0.name] ?? .null }).first
    else { return nil }
    var output = JSONWriter()
    output.beginObject()
    output.key("type")
    output.string(type)
    output.key("key")
    output.string(row.keyText)
    output.key("value")
    output.beginObject()
    for (column, value) in zip(lookup.columns, values) where !column.name.hasPrefix("_") {
      output.key(column.name)
      output.value(sql: value, as: column.type)
    }
    output.endObject()
    output.endObject()
    return output.finish()
  }

  // MARK: Events

  /// - Parameter response: nil for a timer.
  public func event(for row: Row, _ response: Response? = nil) -> AppendRequest.Event {
    var members: [JSONObject.Member] = []
    if let typePath {
      let inner = typePath.dropFirst().reversed().reduce(JSONValue.string(type)) {
        .object(JSONObject([.init(key: $1, value: $0)]))
      }
      members.append(.init(key: typePath[0], value: inner))
    }
    members.append(.init(key: "at", value: .string(ColumnType.timestamptz.plainText(of: row.time))))
    if let response {
      let id: JSONValue =
        if case .integer(let number) = row.id { .integer(number) } else { .string(row.idText) }
      members += [
        .init(key: "id", value: id),
        .init(key: "status", value: response.status.map { .integer($0) } ?? .null),
        .init(key: "body", value: response.body.map(Self.json) ?? .null),
        .init(key: "failure", value: response.failure.map { .string($0) } ?? .null),
      ]
    }
    return AppendRequest.Event(
      key: ByteBuffer(row.keyText), type: typePath == nil ? type : nil,
      value: ByteBuffer(JSONValue.object(JSONObject(members)).text()))
  }

  /// A body that is not JSON becomes a string. Handlers must be able to read the event whatever the target sends.
  private static func json(of body: ByteBuffer) -> JSONValue {
    if body.isEmpty { return .null }
    return (try? JSONValue(parsing: body.readable, limits: JSONLimits(depthMaximum: 32)))
      ?? .string(body.withReadableBytes { String(decoding: $0, as: UTF8.self) })
  }

  private static func text(of value: SQLValue) -> String { ColumnType.integer.plainText(of: value) ?? "" }
}

/// The parser of one `@timer` or `@call`.
struct DueWorkParser {
  let directive: SourceFile.Directive
  /// It has all handlers.
  let declaration: Declaration
  let checker: SQLChecker

  private var isCall: Bool { directive.name == "call" }

  /// Returns the work, and the handlers that check its events before and after the handlers of the file.
  func parse(_ statements: [SourceFile.Statement]) throws(SourceError) -> (
    work: DueWork, before: [Declaration.Handler], after: Declaration.Handler
  ) {
    var arguments = ArgumentReader(directive, usage: isCall ? "@call TYPE to TARGET" : "@timer TYPE")
    let type = try arguments.word("the type of the events")
    if isCall && !arguments.take("to") { throw arguments.expected("the word to") }
    let target = isCall ? try arguments.word("the name of a target").text : nil
    try arguments.finish()
    guard let input = declaration.inputs.first(where: \.isGuarded) else {
      throw directive.error("only a guard runs @\(directive.name)", hint: "add `guarded` to @from")
    }
    try checkHandlers(of: type)
    guard let select = statements.first, statements.count == 1 else {
      throw directive.error("@\(directive.name) needs one select below it")
    }
    let identity = try identity(of: select)
    let rows = "(\(select.textWithoutEnd)) as due"
    let listed = "\(rows) where " + identity.map { "\($0.name) is not null" }.joined(separator: " and ")
    let same =
      "\(rows) where " + identity.map { "\($0.name) = :\($0.name.dropFirst())" }.joined(separator: " and ")
    let fields = identity.map {
      "\($0.name == "_key" ? "_key" : $0.name.dropFirst()) \($0.type) as \($0.name.dropFirst())"
    }
    let selector = try generated { () throws(SourceError) in
      try EventSelector(
        parsing: "\(EventSelector.quoted(type.text)) (\(fields.joined(separator: ", ")))",
        inputs: declaration.inputs,
        schemas: declaration.schemas)
    }
    func query(_ text: String) throws(SourceError) -> CheckedStatement {
      try generated { () throws(SourceError) in
        try checker.tolerantQuery(
          text, parameters: selector.signature.columns + [Relation.Column("count", .integer)])
      }
    }
    func check(_ name: String, that condition: String) throws(SourceError) -> Declaration.Handler {
      var statement = try query("select \(condition) (select 1 from \(same))")
      statement.isRequirement = true
      return Declaration.Handler(
        selector: selector, replaySelector: selector.withoutFields, statements: [],
        guardSteps: [.init(kind: .requirement(name: name), statement: statement, source: select)],
        line: directive.line,
        source: SourceFile.Section(directive: directive), fingerprint: "")
    }
    let work = DueWork(
      type: type.text, target: target,
      fingerprint: digest(of: ["due", type.text, target ?? "", select.fingerprint]),
      source: select, typePath: try typePath(of: input),
      earliest: try query(
        "select \(identity.map(\.name).joined(separator: ", ")) from \(listed) order by _at limit :count"),
      lookup: try query("select * from \(same) limit 1"),
      count: try query("select count(*) from \(listed) and _at <= :at"))
    // A call that has been made is recorded even if its row is gone by then.
    let before = isCall ? [] : [try check(DueWork.isDueCheck, that: "exists")]
    return (work, before, try check(DueWork.isDoneCheck, that: "not exists"))
  }

  private func checkHandlers(of type: SourceFile.Fragment) throws(SourceError) {
    if declaration.dueWork.contains(where: { $0.type == type.text }) {
      throw type.error("another @timer or @call has the type \(type.text)")
    }
    let handlers = declaration.handlers.filter { $0.selector.types.contains(type.text) }
    guard handlers.contains(where: { !$0.statements.isEmpty }) else {
      throw type.error(
        "no handler changes a row for \(type.text)",
        hint: "write an @on \(EventSelector.quoted(type.text)) that deletes the row or moves its time")
    }
    for handler in handlers where handler.callerFields.contains(where: \.isRequired) {
      throw type.error("these events have no caller, but the handler in line \(handler.line) needs one")
    }
  }

  /// Checks the select, and returns its columns `_key`, `_at` and, for a call, `_id`.
  private func identity(of select: SourceFile.Statement) throws(SourceError) -> [Relation.Column] {
    let checked = try select.source.parse { text throws(SourceError) in try checker.tolerantQuery(text) }
    if let view = checker.relations.first(where: { $0.query != nil && checked.reads.contains($0.name) }) {
      throw select.source.error(
        "@\(directive.name) cannot read the view \(view.name)", hint: "read its tables")
    }
    var wanted: [(name: String, types: [ColumnType], meaning: String)] = [
      ("_key", [.text, .integer], "the key of the event"),
      ("_at", [.timestamptz], "the time at which the row is due"),
    ]
    if isCall {
      wanted.append(
        (
          "_id", [.text, .integer], "a value that a retry keeps, and that each new call with this key changes"
        ))
    }
    let others = checked.columns.filter { column in !wanted.contains { $0.name == column.name } }
    if let other = others.first(where: { !isCall || $0.name.hasPrefix("_") }) {
      throw select.source.error(
        "@\(directive.name) has no use for the column \(other.name)",
        hint: isCall ? "rename it" : "select only _key and _at; the handler can read the row by its key")
    }
    return try wanted.map { name, types, meaning throws(SourceError) in
      guard let column = checked.columns.first(where: { $0.name == name }), types.contains(column.type) else {
        throw select.source.error(
          "the select needs a column \(name) of the type \(types.map { "\($0)" }.joined(separator: " or "))",
          hint: "\(name) is \(meaning); write COLUMN as \(name)")
      }
      return column
    }
  }

  private func typePath(of input: EventInput) throws(SourceError) -> [String]? {
    guard let path = input.typeField else { return nil }
    let names = (path.stepsInValue ?? []).compactMap { if case .member(let name) = $0 { name } else { nil } }
    guard names.count == path.stepsInValue?.count, let first = names.first, !DueWork.members.contains(first)
    else {
      throw directive.error(
        "the events of @\(directive.name) cannot have their type in \(path)",
        hint: "choose a field outside arrays, and other than \(DueWork.members.joined(separator: ", "))")
    }
    return names
  }

  /// Reports an error in generated text at the directive. The select has passed by itself, so it can only be too complex.
  private func generated<Output>(_ body: () throws(SourceError) -> Output) throws(SourceError) -> Output {
    do { return try body() } catch { throw directive.error(error.message, hint: error.hint) }
  }
}

extension SourceFile.Statement {
  /// The text without the semicolon, and without any comment before the semicolon.
  fileprivate var textWithoutEnd: String {
    String(
      decoding: source.text.utf8.prefix(tokens[tokens.count - 1].range.upperBound - source.offset),
      as: UTF8.self)
  }
}
