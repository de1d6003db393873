import AdminGateway
import CommandLine
import Configuration
import Core
import Disk
import EventLog
import Features
import JSON
import Node
import Operations
import Projections
import RecordStreams
import Runtime

struct ReplayCommand: DataCommand {
  static let about = CommandDescription(
    "replay", "Rebuild tables from the event log, or verify them.",
    purpose: """
      Builds a new generation of each projection's tables, and keeps the old generation. A running node switches to \
      the new tables. --verify changes nothing: it compares the current tables with a replay of the log, and shows the \
      first row that differs. The node continues an interrupted rebuild of a declared projection, and the next run \
      continues any other rebuild. If the log has lost events, nothing is rebuilt without --accept-loss.
      """,
    examples: [
      CommandExample("varve replay --verify", "Verify all tables."),
      CommandExample("varve replay --projection cluster", "Rebuild the tables of one projection."),
      CommandExample(
        "varve replay --projection cluster --as-of 2026-03-01T12:00:00Z --output then.sqlite",
        "Build the tables as they were at a past time, for queries with sqlite3."),
    ],
    exitCodes: ExitCodes.projections)

  var options = NodeOptions()
  var projections: [String] = []
  var isVerification = false
  var acceptsLoss = false
  var end: ReadBound?
  var output: String?
  var showsAll = false
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.repeatedOption(
      "projection", \.projections, .projection,
      "Projection to replay; default: all.")
    arguments.flag("verify", \.isVerification, "Compare the current tables with a replay of the log.")
    arguments.flag(
      "accept-loss", \.acceptsLoss,
      "Rebuild although the log has lost events. The new tables lack their changes.")
    arguments.option(
      "as-of", \.end, .readBound, "Build the tables as they were at this position or time, into --output.")
    arguments.option(
      "output", short: "o", \.output, .path.placeholder("FILE"), "New SQLite file for --as-of.")
    arguments.flag(
      "all", short: "a", \.showsAll, "With --verify, also show built-in and internal tables, and digests.")
    arguments.flag("json", \.isJSON, "Print JSON, one object per projection or table.")
    arguments.rule("--all requires --verify") { !$0.showsAll || $0.isVerification }
    arguments.rule("--as-of and --output must be used together") { ($0.end == nil) == ($0.output == nil) }
    arguments.rule("--accept-loss requires --projection and excludes --verify and --as-of") {
      !$0.acceptsLoss || (!$0.projections.isEmpty && !$0.isVerification && $0.end == nil)
    }
    arguments.rule("--as-of requires a single --projection and excludes --verify") {
      $0.end == nil || ($0.projections.count == 1 && !$0.isVerification)
    }
  }

  func execute(_ console: Console) async throws {
    try await options.withOwnSettings(console) { session in
      if let end, let output { return try await build(FilePath(output), to: end, session, console) }
      let names = try await selected(session, console)
      if isVerification { return try await verify(names, session, console) }
      for name in names {
        let request = ProjectionAPI.Rebuild(projection: name, acceptLoss: acceptsLoss)
        try report(try await session.call(ProjectionOperations.rebuild, request), console)
      }
    }
  }

  private func verify(_ names: [String], _ session: OperationSession, _ console: Console) async throws {
    var verified: [ProjectionAPI.VerifiedTable] = []
    let isBrief = !showsAll && !isJSON
    do {
      for name in names {
        let tables = try await session.call(ProjectionOperations.verify, ProjectionAPI.Name(projection: name))
        if !isBrief { try report(tables, console) }
        verified += tables
      }
    } catch {
      // An error must not hide the differences that were found before it.
      if isBrief { try summarize(verified, console) }
      throw error
    }
    if isBrief { try summarize(verified, console) }
    try Self.judge(verified)
  }

  /// Throws if a table differs from its replay.
  static func judge(_ tables: [ProjectionAPI.VerifiedTable]) throws {
    if tables.allSatisfy(\.holds) { return }
    throw CommandFailure(
      .data, "the tables differ from the event log",
      hint: "inspect the difference before you rebuild them with `varve replay`")
  }

  /// Returns at least one projection, since success without any would be taken for a result.
  private func selected(_ session: OperationSession, _ console: Console) async throws -> [String] {
    if !projections.isEmpty { return projections }
    var names: [String] = []
    for candidate in try await session.call(ProjectionOperations.replayable, Nothing()) {
      if isVerification && !candidate.hasTables {
        try console.note("\(candidate.projection): no read model yet")
      } else {
        names.append(candidate.projection)
      }
    }
    if !names.isEmpty { return names }
    throw CommandFailure(
      .data, "there is nothing to \(isVerification ? "verify" : "rebuild")",
      hint: "if the stopped node has a configuration, name it with --config")
  }

  private func build(_ output: FilePath, to end: ReadBound, _ session: OperationSession, _ console: Console)
    async throws
  {
    if try LocalFileSystem().exists(output) {
      throw CommandFailure(
        .cannotCreate, "\(output) already exists", hint: "choose another file with --output")
    }
    let offsets =
      try options.url == nil && Features.hasProjection(named: projections[0])
      ? try await replay(into: output, to: end, try await session.configuration(), console)
      : try await download(into: output, to: end, session)
    try report(
      ProjectionAPI.Built(projection: projections[0], done: "built \(output)", offsets: offsets), console)
  }

  /// Gets the tables of a past moment from the node, and returns the number of their offsets.
  private func download(into output: FilePath, to end: ReadBound, _ session: OperationSession) async throws
    -> Int64
  {
    var offsets = Int64?.none
    var bytes = 0
    try await output.writeWhole(mode: .file) { file in
      let request = ProjectionAPI.Past(projection: projections[0], asOf: end.text)
      try await session.receive(ProjectionOperations.past, request) { block in
        var lines = block
        if offsets == nil, let line = lines.takeLine() {
          offsets = try session.decode(try JSONValue(parsing: line.readable)["offsets"] ?? .null) as Int64
        }
        let content = try ContentLines.decode(lines)
        try file.write(content, at: bytes)
        bytes += content.count
      }
    }
    return offsets ?? 0
  }

  /// Builds them in this process, which spares the node the work and the copy.
  private func replay(
    into output: FilePath, to end: ReadBound, _ configuration: NodeConfiguration, _ console: Console
  ) async throws -> Int64 {
    let projection = try Features.projection(named: projections[0])
    let progress = ReplayProgressLine(projection.name.text, console)
    defer { progress.stop() }
    func replay(_ projection: some Projection) async throws -> [PartitionID: LogOffset] {
      try await TemporaryEventLoop.with { loop in
        let log = try configuration.storedEvents(on: loop)
        return try await Replay(projection, from: log).build(
          output, to: end.replayEnd(now: SystemTime().wall), on: loop
        ) { progress.show($0) }
      }
    }
    do {
      return try await replay(projection).values.reduce(0) { $0 + $1.value }
    } catch EngineError.momentGone(let reason) {
      try LocalFileSystem().remove(output)
      throw CommandFailure(.data, "\(EngineError.momentGone(reason: reason))", hint: "choose a later moment")
    }
  }

  private func report(_ built: ProjectionAPI.Built, _ console: Console) throws {
    if isJSON { return try console.printJSON(built) }
    try console.print("\(built.projection): \(built.done) from \(built.offsets.counted("offset"))")
    guard let old = built.replaced else { return }
    try console.print(
      "generation \(old) is kept: `varve projections drop \(built.projection) \(old)` deletes it")
  }

  private func report(_ tables: [ProjectionAPI.VerifiedTable], _ console: Console) throws {
    if isJSON { return try tables.forEach { try console.printJSON($0) } }
    var lines = TextTable(.text("TABLE"), .number("ROWS"), .text("DIGEST"), .text("MATCHES THE LOG"))
    for table in tables {
      lines.append(
        "\(table.projection).\(table.table)", String(table.rows), String(table.digest.prefix(16)),
        table.holds
          ? "yes" : "NO, replayed: \(table.rowsReplayed.counted("row")), \(table.digestReplayed.prefix(16))")
    }
    try console.print(lines)
    try printDifferences(tables, console)
  }

  /// Lists the user's tables and every table that differs. Each intact built-in projection is only named.
  private func summarize(_ tables: [ProjectionAPI.VerifiedTable], _ console: Console) throws {
    let builtIn = Set(try Features.projections.map(\.name.text)).subtracting(projections)
    let shown =
      tables.filter { !builtIn.contains($0.projection) && (!$0.holds || !$0.table.hasPrefix("varve_")) }
      + tables.filter { builtIn.contains($0.projection) && !$0.holds }
    var lines = TextTable(.text("TABLE"), .number("ROWS"), .text("MATCHES THE LOG"))
    for table in shown {
      lines.append(
        "\(table.projection).\(table.table)", String(table.rows),
        table.holds ? "yes" : "NO, replayed: \(table.rowsReplayed.counted("row"))")
    }
    if !shown.isEmpty { try console.print(lines) }
    let intact = Set(tables.map(\.projection)).subtracting(shown.map(\.projection)).sorted()
    if !intact.isEmpty {
      try console.print("Built-in projections that match the log: \(intact.joined(separator: ", ")).")
    }
    try printDifferences(tables, console)
  }

  private func printDifferences(_ tables: [ProjectionAPI.VerifiedTable], _ console: Console) throws {
    for table in tables {
      guard let live = table.live, let replayed = table.replayed else { continue }
      try console.print(
        "first difference, in \(table.projection).\(table.table):\n  live:     \(live)\n  replayed: \(replayed)"
      )
    }
  }
}

/// A progress bar that appears when the number of events is known.
private final class ReplayProgressLine: Sendable {
  private let label: String
  private let console: Console
  private let reporter = LockedValue<ProgressReporter?>(nil)

  init(_ label: String, _ console: Console) {
    self.label = label
    self.console = console
  }

  func show(_ progress: ReplayProgress) {
    let total = progress.resumedAt + progress.done + progress.left
    let current = reporter.withLock { reporter in
      let current =
        reporter
        ?? ProgressReporter(ProgressState(label, unit: .items("events"), total: total), console: console)
      reporter = current
      return current
    }
    current.advance(to: progress.resumedAt + progress.done)
  }

  func stop() { reporter.withLock { $0 }?.stop() }
}
