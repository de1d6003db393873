import Capture
import CommandLine
import Configuration
import Core
import Database
import Disk
import JSON
import Log
import Node
import Projections
import Runtime

struct ReplayCommand: ProjectionCommand {
  static let about = CommandDescription(
    "replay", "Rebuild read models from the event log, or verify them.",
    purpose: """
      Builds a new generation of each read model and keeps the old one. A running node switches to the new \
      generation. --verify changes nothing: it compares the current read models with a replay of the log, \
      row by row where they differ. Works beside a running node and needs no lock. An interrupted rebuild is \
      resumed by the next run. If the log has lost events, nothing is rebuilt without --accept-loss.
      """,
    examples: [
      CommandExample("varve replay --verify", "Verify all read models."),
      CommandExample("varve replay --projection cluster", "Rebuild one read model."),
      CommandExample(
        "varve replay --projection cluster --to 2026-03-01T12:00:00Z --output then.sqlite",
        "Build the read model of a past time, for queries with sqlite3."),
    ],
    exitCodes: ExitCodes.projections)

  var access: ReadModelSchemas.Access { isVerification || end != nil ? .reading : .full }
  var options = ConfigurationOptions()
  var projections: [String] = []
  var isVerification = false
  var acceptsLoss = false
  var end: ReadBound?
  var output: String?
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.repeatedOption(
      "projection", \.projections, .string(bytes: 1...ProjectionName.bytesMaximum),
      "Projection to replay; default: all.")
    arguments.flag("verify", \.isVerification, "Compare the current read models with a replay.")
    arguments.flag(
      "accept-loss", \.acceptsLoss, "Rebuild although the log has lost events, and give up their effects.")
    arguments.option(
      "to", \.end, .readBound, "Build the read model up to this position or time, into --output.")
    arguments.option(
      "output", \.output, .path, "New SQLite file for --to.")
    arguments.flag("json", \.isJSON, "Print JSON, one object per projection or table.")
    arguments.rule("--to and --output must be used together") { ($0.end == nil) == ($0.output == nil) }
    arguments.rule("--accept-loss requires --projection and excludes --verify and --to") {
      !$0.acceptsLoss || (!$0.projections.isEmpty && !$0.isVerification && $0.end == nil)
    }
    arguments.rule("--to requires a single --projection and excludes --verify") {
      $0.end == nil || ($0.projections.count == 1 && !$0.isVerification)
    }
  }

  func execute(_ context: ProjectionContext, _ console: Console) async throws {
    var isValid = true
    for projection in try await selected(context, console) {
      let progress = ReplayProgressLine(projection.name.text, console)
      do {
        isValid = try await replay(projection, context, progress, console) && isValid
      } catch {
        progress.stop()
        if case .lost(let name, _) = error as? EngineError, context.configuration.files.isEnabled,
          ["files", "cluster"].contains(name.text)
        {
          try console.note(FilesFeature.recoveryAdvice)
        }
        throw error
      }
    }
    if !isValid {
      throw CommandFailure(
        .data, "the read models differ from the event log",
        hint: "inspect the difference before you rebuild them with `varve replay`")
    }
  }

  /// Returns at least one projection, since success without any would be taken for a result.
  private func selected(_ context: ProjectionContext, _ console: Console) async throws -> [any Projection] {
    let candidates =
      projections.isEmpty
      ? try await ProjectionCatalogue.used(context) : try projections.map(ProjectionCatalogue.named)
    let hint = "if the node runs with a configuration, name it with --config"
    var selected: [any Projection] = []
    for projection in candidates {
      guard try await context.readModels.hasTopic(of: projection, in: context.source) else {
        throw CommandFailure(.data, "the log has no topic \(projection.topic)", hint: hint)
      }
      if isVerification, try await context.readModels.current(of: projection.name) == nil {
        if !projections.isEmpty {
          throw CommandFailure(.data, "\(projection.name) has no read model yet", hint: hint)
        }
        try console.note("\(projection.name): no read model yet")
      } else {
        selected.append(projection)
      }
    }
    if selected.isEmpty {
      throw CommandFailure(
        .data,
        "there is nothing to \(isVerification ? "verify" : "rebuild") in \(context.readModels.location)",
        hint: hint)
    }
    return selected
  }

  /// Returns false if the verification found a difference.
  private func replay(
    _ projection: some Projection, _ context: ProjectionContext, _ progress: ReplayProgressLine,
    _ console: Console
  ) async throws -> Bool {
    let models = context.readModels
    if isVerification {
      let verification = try await models.verify(projection, from: context.source, on: context.loop) {
        progress.show($0)
      }
      progress.stop()
      try report(verification, of: projection.name, console)
      return verification.holds
    }
    if let end, let output {
      if try LocalFileSystem().exists(FilePath(output)) {
        throw CommandFailure(.data, "\(output) already exists", hint: "choose another file with --output")
      }
      let replay = try await Replay(projection, from: context.source)
      let positions = try await replay.build(
        FilePath(output), to: end.replayEnd(now: SystemTime().wall), on: context.loop
      ) { progress.show($0) }
      progress.stop()
      try report(positions, "built \(output)", of: projection.name, console)
      return true
    }
    let rebuilt = try await models.rebuild(
      projection, from: context.source, on: context.loop,
      start: acceptsLoss ? .beginningAcceptingLoss : .beginning
    ) { progress.show($0) }
    progress.stop()
    try report(
      rebuilt.positions, "rebuilt as generation \(rebuilt.generation.number)", of: projection.name, console)
    if let old = rebuilt.replaced, !isJSON {
      try console.print(
        "generation \(old.number) is kept: `varve projections drop \(projection.name) \(old.number)` deletes it"
      )
    }
    if acceptsLoss && projection is CaptureProjection {
      try console.note(
        "the tables may lack the lost changes; if they are captured from a MySQL server, "
          + "`varve canal snapshot` reads them again")
    }
    return true
  }

  private func report(
    _ positions: [PartitionID: LogOffset], _ what: String, of projection: ProjectionName, _ console: Console
  ) throws {
    let events = positions.values.reduce(0) { $0 + $1.value }
    if !isJSON { return try console.print("\(projection): \(what) from \(events) offsets") }
    try console.printJSON { writer in
      writer.beginObject()
      writer.member("projection", projection.text)
      writer.member("done", what)
      writer.member("offsets", events)
      writer.endObject()
    }
  }

  private func report(_ verification: Verification, of projection: ProjectionName, _ console: Console) throws
  {
    if isJSON {
      for table in verification.tables {
        try console.printJSON { Self.write(table, of: projection, to: &$0) }
      }
      return
    }
    var lines = TextTable(.text("TABLE"), .number("ROWS"), .text("DIGEST"), .text("LIVE EQUALS REPLAYED"))
    for table in verification.tables {
      lines.append(
        "\(projection).\(table.live.table)", String(table.live.rows), String(table.live.hash.prefix(16)),
        table.isSame ? "yes" : "NO, replayed: \(table.replayed.rows) rows, \(table.replayed.hash.prefix(16))")
    }
    try console.print(lines)
    for difference in verification.tables.compactMap(\.difference) {
      try console.print("first difference, in \(projection).\(difference.table):")
      try console.print("  live:     \(Self.row(difference.left, difference.columns))")
      try console.print("  replayed: \(Self.row(difference.right, difference.columns))")
    }
  }

  private static func row(_ values: [SQLValue]?, _ columns: [String]) -> String {
    guard let values else { return "(missing)" }
    return zip(columns, values).map { "\($0)=\(text($1))" }.joined(separator: " ")
  }

  private static func text(_ value: SQLValue) -> String {
    switch value {
    case .null: "NULL"
    case .integer(let value): String(value)
    case .real(let value): String(value)
    case .text(let text): "'\(text)'"
    case .bytes(let bytes): "x'\(Hex.encode(bytes.readable))'"
    }
  }

  private static func write(
    _ table: Verification.Table, of projection: ProjectionName, to writer: inout JSONWriter
  ) {
    writer.beginObject()
    writer.member("projection", projection.text)
    writer.member("table", table.live.table)
    writer.member("holds", table.isSame)
    writer.member("rows", table.live.rows)
    writer.member("rows_replayed", table.replayed.rows)
    writer.member("digest", table.live.hash)
    writer.member("digest_replayed", table.replayed.hash)
    if let difference = table.difference {
      writer.member("live", row(difference.left, difference.columns))
      writer.member("replayed", row(difference.right, difference.columns))
    }
    writer.endObject()
  }
}

extension ReadBound {
  func replayEnd(now: Timestamp) -> ReplayEnd {
    switch readEnd(now: now) {
    case nil: .newest
    case .offset(let offset): .offset(offset)
    case .time(let time): .time(time)
    }
  }
}

/// A progress bar that appears when the number of events is known.
final class ReplayProgressLine: Sendable {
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
