package import AdminGateway
import Bangumi
import Capture
import CommandLine
package import Core
import Database
import Disk
import EventLog
import Features
import HTTP
import JSON
import MySQL
import MySQLCapture
import Node
import Projections
import RecordStreams
import Runtime

/// The operations that move Bangumi's tables to the log and back. They need the right `node`, because the tables have the passwords
/// and access tokens of the site's users.
package enum BangumiOperations {
  static let all: [AnyNodeOperation] = [importDumps, takeOver, exportTables]

  // MARK: Import

  package struct Import: Codable, Sendable {
    /// The name of the database, for dumps that do not select one.
    let database: String?

    package init(database: String?) { self.database = database }
  }

  package struct Imported: Codable, Sendable {
    package let tables, rows: Int
  }

  package static let defaultDatabase = "bangumi"

  package static let importDumps = NodeOperation(
    "bangumi import", .post, "/bangumi/import", right: .node, "Replace tables with those of SQL dumps.",
    example: Import(database: defaultDatabase), kind: .readsLines, subject: ["database"]
  ) { (request, call) -> Imported in
    let node = call.node
    let database = request.database ?? defaultDatabase
    guard (1...64).contains(database.utf8.count) else {
      throw CommandFailure(.usage, "database must have 1 to 64 bytes")
    }
    try requireImportable(node)
    guard let lines = try await call.read() else { throw CommandFailure(.usage, "the request has no dump") }
    let service = try await catalogue().service(call, mayCreate: true)
    let partition = try await node.log().topic(service.domain.topic).partitions[0]
    let dumps = try await beforeAnyChange {
      // If the log has lost events that the tables have, the import would take their offsets.
      if let refusal = service.refusal { throw refusal }
      // The dumps arrive before the API's changes are paused, so that those do not wait for a slow client.
      return try await ReceivedDumps(beginningWith: lines, call)
    }
    let summary = try await withCleanup {
      try await beforeAnyChange { try await dumps.check(database: database) }
      return try await service.withCommandsPaused {
        try await dumps.append(to: partition, of: node.log(), database: database)
      }
    } cleanup: {
      try await dumps.spool.close()
    }
    if let name = dumps.unframed {
      call.warn(
        "\(name) lacks the opening lines of mysqldump, so the import could not check that it is complete; dump without --compact"
      )
    }
    if let refusal = service.refusal {
      call.warn(
        "the import has taken effect in the log, and the tables will follow once this is resolved: \(refusal)"
      )
    } else if case let missing = service.domain.missingTables, !missing.isEmpty {
      call.warn("the API also needs the tables \(missing.joined(separator: ", "))")
    }
    return Imported(tables: summary.tables, rows: summary.rows)
  }

  /// Runs a step of an import that changes no table, and says so in its errors.
  private static func beforeAnyChange<Output>(_ step: () async throws -> Output) async throws -> Output {
    do { return try await step() } catch {
      guard let failure = error as? CommandFailure ?? CommandFailure(describing: error) else { throw error }
      throw CommandFailure(
        failure.code, messages: failure.messages,
        hint: "nothing was imported" + (failure.hint.map { "; \($0)" } ?? ""), reason: failure.reason)
    }
  }

  private static func requireImportable(_ node: OperatedNode) throws {
    if node.serving != nil && node.configuration.capturesBangumi {
      throw CommandFailure(
        .configuration, "this node captures a database into the topic canal, which a dump must not change")
    }
  }

  // MARK: Taking over

  package struct TakeOver: Codable, Sendable {
    let acceptLoss: Bool

    package init(acceptLoss: Bool) { self.acceptLoss = acceptLoss }
  }

  package static let takeOver = NodeOperation(
    "bangumi take-over", .post, "/bangumi/take-over", right: .node,
    "Let the log take over from the captured server.",
    example: TakeOver(acceptLoss: false), kind: .job
  ) { (request, call) -> Nothing in
    let node = call.node
    if let refusal = node.notLeader { throw refusal }
    let isCapturing = node.serving != nil && node.configuration.capturesBangumi
    if isCapturing && !request.acceptLoss && node.configuration.canal.debezium.cluster.brokers.isEmpty {
      if let obstacle = try await node.running(CaptureFeature.self).complete(time: SystemTime()) {
        throw CommandFailure(.data, "the log cannot take over: \(obstacle)")
      }
      return Nothing()
    }
    guard request.acceptLoss && !isCapturing else {
      throw CommandFailure(
        .usage,
        request.acceptLoss
          ? "the node still captures"
          : "only a running node that reads the binlog can check that no change is missing",
        hint:
          "to take over without the check, remove canal from the configuration, restart the node, and use --accept-loss"
      )
    }
    let service = try await catalogue().service(call, mayCreate: true)
    let log = try await node.log()
    if let refusal = service.refusal { throw refusal }
    let partition = try log.topic(service.domain.topic).partitions[0]
    let loop = node.loop
    try await service.withCommandsPaused {
      try await loop.run {
        try await MySQLCapture.abandonSource(of: partition, in: log, on: loop, time: SystemTime())
      }
    }
    return Nothing()
  }

  // MARK: Export

  package struct Export: Codable, Sendable {
    /// Empty for all.
    let tables: [String]

    package init(tables: [String]) { self.tables = tables }
  }

  package static let exportTables = NodeOperation(
    "bangumi export", .get, "/bangumi/export", right: .node, "Export the tables as SQL for a MySQL server.",
    example: Export(tables: ["chii_subjects"]), kind: .writesLines
  ) { (request, call) -> Nothing in
    let tables = request.tables
    let output = SQLOutput(call)
    let others = tables.filter { $0 != TimelineExport.table }
    let hasCatalogue = tables.isEmpty || !others.isEmpty
    let hasTimeline = tables.isEmpty || others != tables
    // A stream carries only the warnings from before its first line.
    if hasCatalogue { try catalogue().warnOfStall(call) }
    if hasTimeline { try timeline().warnOfStall(call) }
    do {
      if hasCatalogue { try await exportCatalogue(others, to: output, call) }
      if hasTimeline { try await exportTimeline(isRequired: !tables.isEmpty, to: output, call) }
    } catch {
      throw output.failure.withLock { $0 } ?? error
    }
    try await output.flush()
    return Nothing()
  }

  private static let creation = "`varve bangumi import` creates the tables"
  private static let noTables = CommandFailure(.data, "the log has no tables", hint: creation)

  private static func catalogue() throws -> DomainAccess<BangumiDomain> {
    DomainAccess(
      domain: try BangumiDomain(), name: "the tables of the API", creation: creation,
      updater: "a node at start", missing: noTables)
  }

  private static func exportCatalogue(_ tables: [String], to output: SQLOutput, _ call: NodeCall) async throws
  {
    let names = try await catalogue().export(call) { reader throws(DatabaseError) in
      try await TableExport(reader: reader, selected: Set(tables), write: output.write).run()
    }
    if let missing = tables.first(where: { !names.contains($0) }) {
      throw CommandFailure(.data, "the API has no table \(missing) on this log")
    }
    if names.isEmpty { throw noTables }
  }

  private struct NoTimeline: Error {}
  private static let timelineCreation = "a node with bangumi.timeline keeps it"

  private static func timeline() throws -> DomainAccess<TimelineDomain> {
    DomainAccess(
      domain: try TimelineDomain(), name: "the tables of the timeline", creation: timelineCreation,
      updater: "a node with bangumi.timeline", missing: NoTimeline())
  }

  private static func exportTimeline(isRequired: Bool, to output: SQLOutput, _ call: NodeCall) async throws {
    do {
      try await timeline().export(call) { reader throws(DatabaseError) in
        try await TimelineExport.run(reading: reader, write: output.write)
      }
    } catch is NoTimeline {
      if isRequired { throw CommandFailure(.data, "the log has no timeline", hint: timelineCreation) }
    }
  }
}

/// A line of an import or an export: `{"sql_base64": …}` continues the SQL, and `{"file": …}` begins the next dump.
package enum SQLLine {
  case file(String)
  case sql(ByteBuffer)

  package init(parsing line: ByteBuffer) throws {
    let json = try? JSONValue(parsing: line.readable)
    if let name = json?["file"]?.string, json?["sql_base64"] == nil {
      self = .file(String(name.prefix(200)))
    } else if let text = json?["sql_base64"]?.string, json?["file"] == nil,
      let bytes = try? Base64.standard.decode(text)
    {
      self = .sql(bytes)
    } else {
      throw CommandFailure(.data, "a line must be a JSON object with either file or sql_base64")
    }
  }

  /// One or more lines, with their line breaks.
  package var encoded: ByteBuffer {
    switch self {
    case .file(let name): return ByteBuffer((["file": .string(name)] as JSONValue).text() + "\n")
    case .sql(let bytes): return ContentLines.encode(bytes, as: "sql_base64")
    }
  }
}

/// The dumps of a request, one after the other in a file without a name in the data directory.
private struct ReceivedDumps: Sendable {
  private static let filesMaximum = 10_000
  private static let blockBytes = 256 << 10

  private(set) var spool: Spool
  /// The first dump without the opening lines of mysqldump.
  private(set) var unframed: String?
  private var dumps: [(name: String, start: Int)] = []

  /// Receives the rest of the request. Throws if a dump is cut off.
  init(beginningWith first: ByteBuffer, _ call: NodeCall) async throws {
    spool = try await Spool(in: call.node.dataPath, call.node)
    var next = Optional(first)
    var frame = DumpFrame()
    while var lines = next {
      var block = ByteBuffer()
      while let line = lines.takeLine() {
        switch try SQLLine(parsing: line) {
        case .file(let name):
          try finish(frame)
          guard dumps.count < Self.filesMaximum else {
            throw CommandFailure(.usage, "an import has at most \(Self.filesMaximum) files")
          }
          dumps.append((name, spool.byteCount + block.count))
          frame = DumpFrame()
        case .sql(let bytes):
          if dumps.isEmpty { dumps.append(("the dump", 0)) }
          frame.add(bytes)
          block.append(bytes)
        }
      }
      try await spool.append(block)
      next = try await call.read()
    }
    try finish(frame)
  }

  private mutating func finish(_ frame: DumpFrame) throws {
    guard let name = dumps.last?.name else { return }
    if !frame.hasOpening && unframed == nil { unframed = name }
    guard frame.isOpen else { return }
    throw CommandFailure(
      .data, "\(name) is cut off: it begins as mysqldump does, but lacks the closing lines",
      hint: "dump the database again")
  }

  /// Reads the dumps without importing them.
  func check(database: String) async throws {
    let hasTables = try await TemporaryEventLoop.with { loop in
      try await loop.run {
        let check = DumpCheck()
        try await read(database) { try check.add($0) }
        return check.hasTables
      }
    }
    if !hasTables { throw CommandFailure(.data, "the input has no CREATE TABLE") }
  }

  func append(to partition: Partition, of log: EventLog, database: String) async throws -> DumpImport.Summary
  {
    // Reading and parsing block the thread.
    try await TemporaryEventLoop.with { loop in
      try await loop.run {
        try await DumpImport.run(to: partition, of: log, on: loop, time: SystemTime()) { target in
          try await read(database) { try await target.append($0) }
        }
      }
    }
  }

  private func read(_ database: String, _ body: (DumpReader.Item) async throws -> Void) async throws {
    let now = SystemTime().wall.description.prefix(19).replacing("T", with: " ")
    var reader = DumpReader(database: database, now: String(now))
    for (dump, end) in zip(dumps, dumps.dropFirst().map(\.start) + [spool.byteCount]) {
      var offset = dump.start
      reader.begin {
        try Task.checkCancellation()
        if offset == end { return nil }
        let block = try spool.read(offset..<min(offset + Self.blockBytes, end))
        offset += block.count
        return block
      }
      do {
        while let item = try reader.next() { try await body(item) }
      } catch let error as DumpError {
        throw CommandFailure(.data, "\(dump.name), \(error)")
      } catch let error as DumpCheck.Mistake {
        throw CommandFailure(.data, "\(dump.name), line \(reader.line): \(error)")
      }
    }
  }
}

/// Sends the statements of an export, which come from the callbacks of a query.
private final class SQLOutput: Sendable {
  private static let blockBytes = 256 << 10

  /// The reason why `write` has ended the query.
  let failure = LockedValue<(any Error)?>(nil)
  private let pending = LockedValue(ByteBuffer())
  private let call: NodeCall

  init(_ call: NodeCall) { self.call = call }

  /// Blocks the query's thread while the client is slow.
  func write(_ text: String) throws(DatabaseError) {
    let isFull = pending.withLock { pending in
      pending.append(text)
      return pending.count >= Self.blockBytes
    }
    guard isFull else { return }
    do { try call.writeBlocking(takeLines()) } catch {
      failure.withLock { $0 = error }
      throw .cancelled
    }
  }

  func flush() async throws { try await call.write(takeLines()) }

  private func takeLines() -> ByteBuffer {
    SQLLine.sql(pending.withLock { exchange(&$0, with: ByteBuffer()) }).encoded
  }
}
