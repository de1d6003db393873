import AdminGateway
import CommandLine
import Configuration
import Core
import Database
import Declarations
import DeclaredProjections
import Disk
import EventFields
import EventLog
import Features
import JSON
import Node
import Operations
import Projections
import Publishing
import Runtime

struct ProjectionNewCommand: DataCommand {
  static let about = CommandDescription(
    "new", "Write a declaration from the events of a topic.",
    purpose: """
      The command examines the last \(OperationSession.sampledEvents) events of the topic, and writes NAME.sql \
      with a table and a handler for each event type. An existing file is never replaced.
      """,
    examples: [CommandExample("varve projections new shop --topic orders", "Write shop.sql.")],
    exitCodes: ExitCodes.projections)

  var options = DeclarationOptions()
  var name = ""
  var source = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument("NAME", \.name, .projection, "Name of the projection.")
    arguments.requiredOption(
      "topic", \.source, .string(bytes: 1...2000).placeholder("TOPIC"),
      "Topic to read. The format of its events is guessed, unless you give it as in @from: 'orders typed by field kind'."
    )
  }

  func execute(_ console: Console) async throws {
    let file = try DeclarationFile(path: name + ".sql")
    let files = LocalFileSystem()
    let projection = try await file.reporting(to: console) { try Declaration.checked(name: name) }
    try DeclarationFile.requireAvailable(name)
    if try files.exists(FilePath(file.path)) {
      throw CommandFailure(.data, "\(file.path) exists already", hint: "delete it, or choose another name")
    }
    try await options.with(console) { session, schemas in
      var input: EventInput
      do throws(SourceError) { input = try EventInput(parsing: source, schemas: schemas) } catch {
        throw CommandFailure(.usage, "--topic: \(error.message)", hint: error.hint)
      }
      let topic = try await session.describe(input.topic)
      var records = try await session.sample(topic, as: input)
      if source == topic.topic {
        input = EventSample.guessInput(input.topic, from: records, schemas: schemas)
        if input.format == .captured { records = try await session.sample(topic, as: input) }
      }
      let sample = EventSample(records, of: input, schemas: schemas)
      guard !sample.types.isEmpty else {
        throw CommandFailure(
          .data, "\(topic.topic) has no \(records.isEmpty ? "" : "readable ")events to examine",
          hint: "produce a few typical events first")
      }
      let isKeyed = (topic.isCompacted || sample.tombstones > 0) && records.allSatisfy { $0.key != nil }
      let text = DeclarationDraft(projection, reading: input, sample, isKeyed: isKeyed).text
      try files.replace(atomically: FilePath(file.path), with: ByteBuffer(text), mode: .userFile)
      let declaration = try await file.reporting(to: console) {
        try Declaration(name: name, text: text, schemas: schemas)
      }
      try console.print("wrote \(file.path) from \(records.count.counted("event")): \(declaration.summary)")
      try console.note("to see its tables: varve projections try \(file.path)")
    }
  }
}

struct ProjectionCheckCommand: DataCommand {
  static let about = CommandDescription(
    "check", "Report the errors and warnings of declarations.",
    purpose: """
      The command needs no node. Given a node or its data directory, it also compares the files with recent events.
      """,
    examples: [CommandExample("varve projections check shop.sql", "Check one file.")],
    exitCodes: ExitCodes.projections)

  var options = DeclarationOptions()
  var paths: [String] = []
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.flag("json", \.isJSON, "Print JSON, one object per error or warning.")
    arguments.arguments("FILE", \.paths, .path, countMinimum: 1, "Declarations to check.")
  }

  func execute(_ console: Console) async throws {
    try await options.with(console) { session, schemas in
      let hasLog =
        try options.namesNode || LocalFileSystem().exists(LogDirectories(data: session.dataPath()).log)
      var failures: [String] = []
      for file in try DeclarationFile.all(paths) {
        do {
          let (declaration, warnings) = try await file.check(
            against: hasLog ? session : nil, schemas, console)
          try print(warnings, of: file, console)
          if !isJSON { try console.print("\(file.path): \(declaration.summary)") }
        } catch let error as DeclarationError {
          try print(error.diagnostics, of: file, console)
          failures.append(file.summary(of: error))
        }
      }
      if !failures.isEmpty { throw CommandFailure(.data, messages: failures) }
    }
  }

  private func print(_ diagnostics: [Diagnostic], of file: DeclarationFile, _ console: Console) throws {
    for diagnostic in diagnostics {
      if isJSON {
        let members = try JSONValue(encoding: diagnostic).object?.members ?? []
        try console.print(
          JSONValue.object(JSONObject([.init(key: "file", value: .string(file.path))] + members)).text())
      } else {
        try console.note(diagnostic.rendered(file: file.path))
      }
    }
  }
}

extension DeclarationFile {
  /// Parses the file, and collects all warnings, including those that need a log.
  fileprivate func check(against session: OperationSession?, _ schemas: EventSchemas, _ console: Console)
    async throws
    -> (Declaration, [Diagnostic])
  {
    try Self.requireAvailable(name)
    let text = try read()
    var samples = [TopicName: EventSample]()
    var compacted = Set<TopicName>()
    if let session {
      let existing = try await session.topicNames()
      for input in Declaration.inputs(in: text, schemas: schemas) {
        guard existing.contains(input.topic.text) else {
          let nearest = NameSuggestions.nearest(to: input.topic.text, among: existing)
          try console.note(
            "\(path): warning: there is no topic \(input.topic)\(nearest.map { "; did you mean \($0)?" } ?? "")"
          )
          continue
        }
        let topic = try await session.describe(input.topic)
        if topic.isCompacted { compacted.insert(input.topic) }
        samples[input.topic] = EventSample(
          try await session.sample(topic, as: input), of: input, schemas: schemas)
      }
    }
    let declaration = try Declaration(name: name, text: text, schemas: schemas, samples: samples)
    let scans = try await declaration.withTrial { _, store in
      try await store.read { tables throws(DatabaseError) in try await declaration.warnings(plannedBy: tables)
      }
    }
    let warnings = declaration.warnings + declaration.warnings(compactedTopics: compacted) + scans
    return (declaration, warnings.sorted { $0.line < $1.line })
  }
}

extension Declaration {
  /// Runs `body` on empty tables in memory.
  fileprivate func withTrial<Output: Sendable>(_ body: (TrialTables, Store) async throws -> Output)
    async throws -> Output
  {
    try await TemporaryEventLoop.with { loop in
      try await Store.withTemporary(on: loop) { try await body(TrialTables(self, in: $0), $0) }
    }
  }
}

struct ProjectionTryCommand: DataCommand {
  private static let eventsDefault = 10_000

  static let about = CommandDescription(
    "try", "Try a declaration on real events in memory, and show its tables.",
    purpose: "Nothing is stored. Rejected events are listed and skipped, whatever @errors says.",
    examples: [CommandExample("varve projections try shop.sql --last 1000", "Try the latest events.")],
    exitCodes: ExitCodes.projections)

  var options = DeclarationOptions()
  var path = ""
  var first: Int?
  var last: Int?
  var limit = 10

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument("FILE", \.path, .path, "Declaration to try.")
    arguments.option(
      "first", \.first, .integer(1...1_000_000),
      "Number of events from the beginning; default: \(eventsDefault).")
    arguments.option("last", \.last, .integer(1...1_000_000), "Number of events before the end.")
    arguments.option(
      "limit", short: "l", \.limit, .integer(0...100_000),
      "Maximum number of rows and rejected events to show.")
    arguments.rule("--first excludes --last") { $0.first == nil || $0.last == nil }
  }

  func execute(_ console: Console) async throws {
    let file = try DeclarationFile(path: path)
    try await options.with(console) { session, schemas in
      let (declaration, warnings) = try await file.reporting(to: console) {
        try await file.check(against: session, schemas, console)
      }
      for warning in warnings { try console.note(warning.rendered(file: path)) }
      var topics: [LogAPI.TopicDetails] = []
      let existing = try await session.topicNames()
      for topic in declaration.topics where existing.contains(topic.text) {
        topics.append(try await session.describe(topic))
      }
      let count = last ?? first ?? Self.eventsDefault
      let events = try await session.events(
        last == nil ? .first : .last, count, of: topics, as: declaration.inputs, perPartition: count)
      try await declaration.withTrial { trial, store in
        let result = try await trial.apply(records: events)
        let part = events.count < count ? "" : last == nil ? "the first " : "the last "
        try console.print("\(part)\(events.count.counted("event")), \(result.rejected.count) rejected")
        try print(result, declaration.errorPolicy, console)
        for table in declaration.schema.relations where table.query == nil {
          try await print(table, of: store, console)
        }
      }
    }
  }

  private func print(_ result: TrialResult, _ policy: Declaration.ErrorPolicy, _ console: Console) throws {
    var lines = result.rejected.prefix(limit).map {
      "\($0.partition)@\($0.offset + 1)  \($0.type)  \($0.cause)"
    }
    if let allowed = policy.rejectsMaximum, let stop = result.rejected.dropFirst(Int(allowed)).first {
      lines.append(
        "the projection would stop at \(stop.partition)@\(stop.offset + 1); `-- @errors skip` would go on")
    }
    for (type, count) in result.unhandled.sorted(by: { $0.key < $1.key }) {
      lines.append(
        "not handled: \(count.counted("event")) \(type.isEmpty ? "without a type" : "of type \(type)")")
    }
    if result.unmatchedUpdates > 0 {
      lines.append(
        "\(result.unmatchedUpdates.counted("update")) found no row\(last == nil ? "" : "; --last begins with empty tables")"
      )
    }
    for line in lines { try console.print("  " + TerminalText.sanitized(line)) }
  }

  private func print(_ table: Relation, of store: Store, _ console: Console) async throws {
    let (rows, count) = try await store.contents(of: table, limit: Int32(limit))
    try console.print("\n\(table.name): \(count.counted("row"))")
    if rows.isEmpty { return }
    var text = TextTable(
      table.columns.map {
        $0.type.isNumber ? .number($0.name.uppercased()) : .text($0.name.uppercased())
      })
    for row in rows { text.append(zip(row, table.columns).map { $0.cell(as: $1.type) }) }
    try console.print(text)
    if rows.count < count { try console.print("…") }
  }
}

struct ProjectionTestCommand: DataCommand {
  static let about = CommandDescription(
    "test", "Run the tests of declarations.",
    purpose: "The tests of NAME.sql are in NAME.test.sql. They need no node, and run on SQLite in memory.",
    examples: [
      CommandExample("varve projections test", "Run all tests in the current directory."),
      CommandExample("varve projections test shop.sql --write", "Fill in the expected rows."),
    ],
    exitCodes: ExitCodes.projections)

  var configuration = ConfigurationOptions()
  var paths: [String] = []
  var postgresFile: String?
  var isWriting = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.configuration)
    arguments.option(
      "postgres", \.postgresFile, .path.placeholder("FILE"),
      "File with the URL of a PostgreSQL database in which to run the tests too, in temporary schemas.")
    arguments.flag("write", \.isWriting, "Write the rows that the queries return into the test files.")
    arguments.arguments(
      "FILE", \.paths, .path, "Declarations to test; default: all with tests in the current directory.")
  }

  func execute(_ console: Console) async throws {
    let selected =
      paths.isEmpty
      ? try LocalFileSystem().list(FilePath(".")).map(\.name).filter { $0.hasSuffix(TestFile.suffix) } : paths
    guard !selected.isEmpty else {
      throw CommandFailure(.data, "the current directory has no file NAME\(TestFile.suffix)")
    }
    let schemas = try configuration.load(console).value.projections.eventSchemas()
    let postgres = try postgresFile.map { path in
      let contents = try LocalFileSystem().contents(of: FilePath(path), bytesMaximum: 64 << 10)
      guard let url = String(validating: contents)?.split(whereSeparator: \.isNewline).first else {
        throw CommandFailure(.data, "\(path) does not contain a URL")
      }
      return try PostgresSettings(String(url))
    }
    var failed = 0
    for file in try DeclarationFile.all(selected) {
      let declaration = try await file.reporting(to: console) {
        try Declaration(name: file.name, text: file.read(), schemas: schemas)
      }
      failed += try await TemporaryEventLoop.with { loop in
        try await run(
          file.tests, of: declaration, TestRunner(declaration, postgres: postgres, on: loop), console)
      }
    }
    if failed > 0 { throw CommandFailure(.data, "\(failed.counted("test")) failed") }
  }

  /// Returns the number of tests that fail.
  private func run(
    _ file: DeclarationFile, of declaration: Declaration, _ runner: TestRunner, _ console: Console
  ) async throws -> Int {
    var suite = try await file.reporting(to: console) { try TestFile(file.read(), of: declaration) }
    var results: [(outcome: TestFile.Outcome, difference: String?)] = []
    for test in suite.tests {
      do { results.append(try await runner.run(test)) } catch {
        try console.note(suite.failure(of: test, "the test cannot be run").rendered(file: file.path))
        throw error
      }
    }
    if isWriting, case let text = suite.text(expecting: results.map(\.outcome)), text != suite.text {
      suite = try await file.reporting(to: console) { try TestFile(text, of: declaration) }
      try LocalFileSystem().replace(atomically: FilePath(file.path), with: ByteBuffer(text), mode: .userFile)
      try console.print("\(file.path): wrote the expected rows")
    }
    var failed = 0
    for (test, result) in zip(suite.tests, results) {
      var failures = suite.failures(of: test, result.outcome)
      if let difference = result.difference { failures.append(suite.failure(of: test, difference)) }
      for failure in failures { try console.note(failure.rendered(file: file.path)) }
      if !failures.isEmpty { failed += 1 }
    }
    let stores = postgresFile == nil ? "SQLite" : "SQLite and PostgreSQL"
    try console.print(
      "\(file.path): \(results.count - failed) of \(results.count.counted("test")) passed on \(stores)")
    return failed
  }
}
