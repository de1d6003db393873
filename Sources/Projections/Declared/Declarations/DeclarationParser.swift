import Core
import Database
import EventFields
import EventLog
import Projections
import Publishing
import SQLSubset

/// The parser of a declaration. It goes on after an error, so that one run reports all of a file's mistakes, but it leaves out the
/// errors that only follow from an earlier one.
struct DeclarationParser {
  private typealias Directive = SourceFile.Directive
  private typealias Statement = SourceFile.Statement

  private static let directives = [
    "from", "on", "require", "decide", "ignore", "errors", "order", "query", "changes", "timer", "call",
    "partitions",
  ]

  private var declaration: Declaration
  private let sections: [SourceFile.Section]
  private let samples: [TopicName: EventSample]
  private var checker = SQLChecker()
  private var errors: [SourceError]
  /// The tables and views whose definitions have errors.
  private var brokenRelations: Set<String> = []
  private var tableOffsets: [String: Int] = [:]
  /// The fingerprints of the parts that do not decide which rows a log gives: views, queries, `@changes`, timers, calls, requirements and decisions.
  private var partsWithoutRows: [String] = []
  private var decisions: [HandlerParser.Decision] = []

  init(_ empty: Declaration, _ file: SourceFile, samples: [TopicName: EventSample]) {
    declaration = empty
    sections = file.sections
    errors = file.errors
    self.samples = samples
  }

  mutating func parse() throws(DeclarationError) -> Declaration {
    checkStructure()
    let hasInputs = parseInputs()
    parseDefinitions()
    // The meaning of a signature depends on the format of its topics.
    for (directive, statements) in all("on", maximum: Declaration.handlersMaximum) where hasInputs {
      do { try parseHandler(directive, statements) } catch { errors.append(error) }
    }
    for (directive, statements) in all("query", maximum: Declaration.queriesMaximum) {
      do { try parseQuery(directive, statements) } catch { errors.append(error) }
    }
    for (directive, _) in all("ignore", maximum: Declaration.handlersMaximum) {
      do { try parseIgnored(directive) } catch { errors.append(error) }
    }
    let written = declaration.handlers
    // An error in a handler would only cause further errors here.
    if errors.isEmpty { parseDueWork() }
    for (directive, _) in all("changes", maximum: Declaration.tablesMaximum) {
      do { try parseChanges(directive) } catch { errors.append(error) }
    }
    for (directive, _) in all("errors", maximum: 1) {
      do { try parseErrorPolicy(directive) } catch { errors.append(error) }
    }
    for (directive, _) in all("order", maximum: 1) {
      do { try parseOrder(directive) } catch { errors.append(error) }
    }
    for (directive, _) in all("partitions", maximum: 1) where errors.isEmpty {
      let parser = PartitioningParser(
        directive: directive, declaration: declaration, checker: checker, tableOffsets: tableOffsets)
      do { declaration.partitioning = try parser.parse(reporting: &errors) } catch { errors.append(error) }
      declaration.isOrderFree = true
    }
    guard errors.isEmpty else { throw DeclarationError(declaration.name.text, errors, in: declaration.text) }
    declaration.schema.inputs = declaration.inputs
    let dueTypes = Set(declaration.dueWork.map(\.type))
    declaration.schema.selectors = written.map(\.selector).filter {
      $0.types.isEmpty || !dueTypes.isSuperset(of: $0.types)
    }
    declaration.schema.decidedFields = decisions.map(\.field)
    declaration.fingerprint = declaration.wholeFingerprint(partsWithoutRows: partsWithoutRows)
    declaration.warnings = Diagnostic.list(
      .warning, emptyTables + declaration.mismatches(with: samples), in: declaration.text)
    return declaration
  }

  /// Returns the directives of one name, each with its statements.
  private mutating func all(_ name: String, maximum: Int) -> [(Directive, [Statement])] {
    let found = sections.compactMap { section in
      section.directive.flatMap { $0.name == name ? ($0, section.statements) : nil }
    }
    if found.count > maximum {
      errors.append(
        found[maximum].0.error(
          "@\(name) may appear \(maximum == 1 ? "only once" : "at most \(maximum) times")"))
    }
    return Array(found.prefix(maximum))
  }

  private mutating func checkStructure() {
    var isInHandler = false
    for section in sections {
      if !section.isGuardPart { isInHandler = section.directive?.name == "on" }
      if let directive = section.directive, !Self.directives.contains(directive.name) {
        errors.append(directive.unknown(among: Self.directives))
      } else if let directive = section.directive, section.isGuardPart {
        if isInHandler { continue }
        errors.append(
          directive.error(
            "@\(directive.name) belongs to a handler", hint: "put it below an @on, or between its statements")
        )
      } else if !["on", "query", "timer", "call"].contains(section.directive?.name),
        let stray = section.statements.first(where: { $0.tokens[0].text != "create" })
      {
        errors.append(
          stray.source.error("the statement has no @on or @query above it", hint: Self.hint(forStray: stray)))
      }
    }
  }

  private static func hint(forStray statement: Statement) -> String {
    switch statement.tokens[0].text {
    case "insert", "update", "delete":
      "name its events in the line above, with the @: -- @on TYPE (SIGNATURE)"
    case "select", "with": "name it in the line above, with the @: -- @query NAME (SIGNATURE)"
    case "alter", "drop": "edit the create statement instead: the tables are rebuilt from the log"
    case let word:
      suggestion(for: word, among: ["create"])
        ?? "only create table, create index and create view stand by themselves"
    }
  }

  // MARK: Topics and policies

  /// Returns true if the file has inputs, and all of them are valid.
  private mutating func parseInputs() -> Bool {
    let directives = all("from", maximum: Declaration.inputsMaximum).map(\.0)
    guard !directives.isEmpty else {
      errors.append(SourceError(at: 0, "the file names no topic", hint: "write: -- @from TOPIC"))
      return false
    }
    for directive in directives {
      do throws(SourceError) {
        let input = try directive.arguments.parse { text throws(SourceError) in
          try EventInput(parsing: text, schemas: declaration.schemas)
        }
        if declaration.topics.contains(input.topic) {
          throw directive.error("the topic \(input.topic) is named twice")
        }
        if input.topic.text.hasPrefix("changes.\(declaration.name).") {
          throw directive.error("a projection cannot read its own changes")
        }
        if input.isGuarded && directives.count > 1 {
          throw directive.error(
            "a guarded topic must be the only topic of its projection",
            hint: "join it with other topics in a second projection")
        }
        declaration.inputs.append(input)
      } catch {
        errors.append(error)
      }
    }
    return declaration.inputs.count == directives.count
  }

  private mutating func parseIgnored(_ directive: Directive) throws(SourceError) {
    let types = Set(try directive.arguments.parse(EventSelector.types(parsing:)))
    for handler in declaration.handlers where handler.selector.topic == nil {
      guard let type = handler.selector.types.first(where: types.contains) else { continue }
      throw directive.error(
        "\(EventSelector.quoted(type)) is ignored here, but handled in line \(handler.line)")
    }
    declaration.ignoredTypes.formUnion(types)
  }

  private mutating func parseErrorPolicy(_ directive: Directive) throws(SourceError) {
    var arguments = ArgumentReader(directive, usage: "@errors stop | skip [up to N] | topic NAME [up to N]")
    if arguments.take("stop") { return try arguments.finish() }
    var policy = Declaration.ErrorPolicy(rejectsMaximum: nil)
    if arguments.take("topic") {
      let name = try arguments.word("the name of a topic")
      do { policy.deadLetters = try TopicName(name.text) } catch { throw name.error("\(error)") }
      if declaration.topics.contains(where: { $0 == policy.deadLetters }) {
        throw name.error(
          "rejected events cannot go to a topic that the projection reads",
          hint: "write: \(name.text).rejected")
      }
    } else if !arguments.take("skip") {
      throw arguments.expected("stop, skip or topic")
    }
    if arguments.take("up") {
      guard arguments.take("to") else { throw arguments.expected("the word to") }
      let number = try arguments.word("a number")
      guard let limit = Int64(number.text), limit > 0 else {
        throw number.error("the limit must be a positive integer")
      }
      policy.rejectsMaximum = limit
    }
    try arguments.finish()
    declaration.errorPolicy = policy
  }

  private mutating func parseOrder(_ directive: Directive) throws(SourceError) {
    var arguments = ArgumentReader(directive, usage: "@order free")
    guard arguments.take("free") else { throw arguments.expected("the word free") }
    try arguments.finish()
    declaration.isOrderFree = true
  }

  // MARK: Tables, indexes and views

  /// Defines the tables first, so that any statement may name a table that is further down in the file.
  private mutating func parseDefinitions() {
    let definitions = sections.flatMap(\.statements).filter { $0.tokens[0].text == "create" }
    let kinds = Dictionary(grouping: definitions) { statement in
      statement.tokens.prefix(5).map(\.text).first { ["table", "index", "view"].contains($0) } ?? "table"
    }
    if kinds["table"] == nil {
      errors.append(
        SourceError(
          at: 0, "the file creates no table",
          hint: "`varve projections new` writes a file from the events of a topic"))
    }
    let limits = [
      ("table", Declaration.tablesMaximum), ("index", Declaration.indexesMaximum),
      ("view", Declaration.viewsMaximum),
    ]
    for (kind, maximum) in limits {
      for (number, statement) in kinds[kind, default: []].enumerated() {
        if number == maximum {
          errors.append(statement.source.error("create \(kind) may appear at most \(maximum) times"))
        }
        if number < maximum && define(statement) { continue }
        if kind != "index", let name = statement.definedName { brokenRelations.insert(name) }
      }
    }
    declaration.schema.relations = checker.relations
    declaration.constraintNames = checker.constraintNames
  }

  /// Returns false if the definition has an error.
  private mutating func define(_ statement: Statement) -> Bool {
    let object: SchemaObject
    do {
      object = try statement.source.parse { text throws(SourceError) in try checker.define(text) }
    } catch {
      report(error, in: statement)
      return false
    }
    switch object {
    case .table(let table, let create):
      tableOffsets[table.name] = statement.source.offset
      declaration.tables.append(
        .init(name: table.name, create: create, affectsRows: true, fingerprint: statement.fingerprint))
    case .index(let name, let table, let isUnique, let create, let createTable):
      if let createTable, let position = declaration.tables.firstIndex(where: { $0.name == table }) {
        declaration.tables[position].create = createTable
      }
      declaration.indexes.append(
        .init(
          name: name, create: create, affectsRows: isUnique || createTable != nil,
          fingerprint: statement.fingerprint))
    case .view: partsWithoutRows.append(statement.fingerprint)
    }
    return true
  }

  /// Records an error, unless it may only be due to a definition whose own error has been recorded.
  private mutating func report(_ error: SourceError, in statement: Statement) {
    if !statement.names(anyOf: brokenRelations) { errors.append(error) }
  }

  private var emptyTables: [SourceError] {
    let writes = declaration.handlers.flatMap(\.statements).compactMap(\.write)
    let filled = Set(writes.filter { $0.kind == .insert }.map(\.table))
    return tableOffsets.filter { !filled.contains($0.key) }.map {
      SourceError(at: $0.value, "no handler inserts into \($0.key), so it stays empty")
    }
  }

  // MARK: Handlers and queries

  private mutating func parseHandler(_ directive: Directive, _ statements: [Statement]) throws(SourceError) {
    let start = sections.firstIndex { $0.directive?.offset == directive.offset } ?? sections.count
    var parser = try HandlerParser(
      directive, in: declaration, checker, samples: samples, brokenRelations: brokenRelations,
      // Finding a hint takes time, which a file with thousands of errors must not multiply.
      errorsMaximum: 5 * Diagnostic.countMaximum - errors.count)
    defer { errors += parser.errors }
    let parts = sections.dropFirst(start + 1).prefix(while: \.isGuardPart)
    guard let handler = try parser.parse(statements, parts, after: &decisions) else { return }
    declaration.handlers.append(handler)
    guard !parts.isEmpty else { return }
    let position = "\(declaration.handlers.count)"
    partsWithoutRows.append(digest(of: ["guard", position, handler.selector.description] + parser.steps))
  }

  private mutating func parseQuery(_ directive: Directive, _ statements: [Statement]) throws(SourceError) {
    var arguments = ArgumentReader(directive, usage: "@query NAME (SIGNATURE)")
    let name = try arguments.word("the name of the query")
    guard (1...63).contains(name.text.utf8.count), name.text.utf8.allSatisfy(\.isWordPart) else {
      throw name.error("the name of a query consists of up to 63 letters, digits and underscores")
    }
    // `varve query` takes the name of a table, a view or a query in the same place.
    if (declaration.schema.queries.map(\.name) + checker.relations.map(\.name)).contains(name.text) {
      throw name.error("there is already a table, view or query \(name.text)")
    }
    let signature = try arguments.rest.parse(Signature.init(parsingQuery:))
    guard let statement = statements.first else { throw directive.error("@query has no select below it") }
    if let second = statements.dropFirst().first {
      errors.append(second.source.error("a query has only one statement", hint: Self.hint(forStray: second)))
    }
    let caller = Signature.Field.caller
    let parameters =
      signature.columns + (signature.fields.contains { $0.name == caller.name } ? [] : [caller.column])
    if let unknown = statement.parameters(notIn: parameters).first {
      throw unknown.error(
        ":\(unknown.text) is not in the signature of \(name.text)",
        hint: suggestion(for: ":" + unknown.text, among: parameters.map { ":" + $0.name })
          ?? "add it with its type: -- @query \(name.text) \(signature.text(adding: unknown.text + " text"))")
    }
    do {
      let query = try statement.source.parse { text throws(SourceError) in
        try checker.query(text, parameters: parameters)
      }
      declaration.schema.queries.append(PublishedSchema.Query(name.text, signature, query))
      partsWithoutRows.append(digest(of: ["query", name.text, signature.description, statement.fingerprint]))
    } catch {
      report(error, in: statement)
    }
  }

  // MARK: Timers and calls

  private mutating func parseDueWork() {
    var first: [Declaration.Handler] = []
    var last: [Declaration.Handler] = []
    for name in ["timer", "call"] {
      for (directive, statements) in all(name, maximum: Declaration.dueWorkMaximum) {
        do {
          let parser = DueWorkParser(directive: directive, declaration: declaration, checker: checker)
          let (work, before, after) = try parser.parse(statements)
          declaration.dueWork.append(work)
          partsWithoutRows.append(work.fingerprint)
          first += before
          last.append(after)
        } catch {
          errors.append(error)
        }
      }
    }
    declaration.handlers = first + declaration.handlers + last
  }

  // MARK: Changes

  private mutating func parseChanges(_ directive: Directive) throws(SourceError) {
    var arguments = ArgumentReader(directive, usage: "@changes TABLE [by COLUMN, …]")
    let name = try arguments.word("the name of a table")
    if brokenRelations.contains(name.text.lowercased()) { return }
    guard let table = checker.relations.first(where: { $0.name == name.text.lowercased() }) else {
      throw name.error(
        "there is no table \(name.text)",
        hint: suggestion(for: name.text, among: declaration.tables.map(\.name)))
    }
    guard table.query == nil else {
      throw name.error("\(table.name) is a view, and only tables publish changes")
    }
    guard declaration.schema.changes[table.name] == nil else {
      throw name.error("@changes names \(table.name) twice")
    }
    var filters: [String] = []
    var hasMore = arguments.take("by")
    while hasMore {
      let word = try arguments.word("the name of a column")
      guard let column = table.column(word.text.lowercased())?.name else {
        throw word.error(
          "there is no column \(word.text) in \(table.name)",
          hint: suggestion(for: word.text, among: table.columns.map(\.name)))
      }
      if table.column(column)?.type == .json {
        throw word.error("changes cannot be filtered by a json column")
      }
      if !(table.key + filters).contains(column) { filters.append(column) }
      hasMore = arguments.take(",")
    }
    try arguments.finish()
    declaration.schema.changes[table.name] = filters
    partsWithoutRows.append(digest(of: ["changes", table.name] + filters))
    refuseUpdates(of: filters, in: table.name)
  }

  /// A reader that filters by a column would never learn that an update has moved a row out of its filter.
  private mutating func refuseUpdates(of filters: [String], in table: String) {
    for handler in declaration.handlers {
      for (checked, statement) in zip(handler.statements, handler.source.statements) {
        guard let write = checked.write, write.table == table,
          let column = filters.first(where: write.updatedColumns.contains)
        else { continue }
        let assignment = statement.tokens.drop { $0.text != "set" }.first { $0.text == column }
        errors.append(
          SourceError(
            at: assignment?.range.lowerBound ?? statement.source.offset,
            "\(column) cannot be updated, because @changes filters \(table) by it",
            hint: "remove it from @changes, or delete the row and insert a new one"))
      }
    }
  }
}

extension SourceFile.Statement {
  /// The name in a `create table` or `create view` that need not be valid.
  fileprivate var definedName: String? {
    tokens.prefix { $0.text != "(" && $0.text != "as" }.dropFirst(2).last?.text
  }

  func names(anyOf relations: Set<String>) -> Bool { tokens.contains { relations.contains($0.text) } }

  /// Returns the first use of each unknown parameter, without its colon.
  func parameters(notIn known: [Relation.Column]) -> [SourceFile.Fragment] {
    var seen = Set(known.map { ":" + $0.name })
    return tokens.filter { $0.kind == .parameter && $0.text.hasPrefix(":") && seen.insert($0.text).inserted }
      .prefix(Diagnostic.countMaximum)
      .map { SourceFile.Fragment(text: String($0.text.dropFirst()), offset: $0.range.lowerBound) }
  }
}
