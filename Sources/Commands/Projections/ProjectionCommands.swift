import Capture
import CommandLine
import Configuration
import Database
import Disk
import JSON
import Log
import Node
import Projections
import Runtime

/// The commands under `varve projections`.
enum ProjectionCommands {
  static let node = CommandNode.group(
    "projections", "List projections, skip a failed event, drop old read models.",
    [
      .command(ProjectionListCommand.self), .command(ProjectionSkipCommand.self),
      .command(ProjectionDropCommand.self),
    ])
}

/// A command on the projections of a node.
protocol ProjectionCommand: DataCommand {
  var options: ConfigurationOptions { get }
  var access: ReadModelSchemas.Access { get }
  func execute(_ context: ProjectionContext, _ console: Console) async throws
}

/// The opened log and read models of a projection command.
struct ProjectionContext {
  let configuration: NodeConfiguration
  let source: any EventSource
  let readModels: any ReadModels
  /// Runs the connections for writing read models.
  let loop: EventLoop
}

extension ProjectionCommand {
  func execute(_ console: Console) async throws {
    let configuration = try options.load(console).value
    let models = try ReadModelStorage(configuration)
    try await TemporaryEventLoop.with { loop in
      try await DomainEvents.read(configuration, on: loop) { source in
        try await models.with(access, on: loop) { models in
          let context = ProjectionContext(
            configuration: configuration, source: source, readModels: models, loop: loop)
          try await execute(context, console)
        }
      }
    }
  }
}

struct ProjectionListCommand: ProjectionCommand {
  static let about = CommandDescription(
    "list", "List projections with position, lag and last error.",
    purpose: "Works beside a running node. The lag counts durable events only.",
    examples: [CommandExample("varve projections list --json", "List all partitions for programs.")],
    exitCodes: ExitCodes.projections)

  var access: ReadModelSchemas.Access { .reading }
  var options = ConfigurationOptions()
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.flag("json", \.isJSON, "Print JSON, one object per partition.")
  }

  func execute(_ context: ProjectionContext, _ console: Console) async throws {
    var lines = TextTable(
      .text("PROJECTION"), .number("VERSION"), .number("GENERATION"), .text("PARTITION"), .number("POSITION"),
      .number("LAG"), .text("STATE"))
    for projection in try Features.projections {
      guard let generation = try await context.readModels.current(of: projection.name),
        try await context.readModels.hasTopic(of: projection, in: context.source)
      else { continue }
      let status = try await Self.status(of: projection, generation, context)
      for part in status.parts {
        if isJSON {
          try console.printJSON { Self.write(part, status, to: &$0) }
        } else {
          lines.append(
            projection.name.text, String(status.generation.version), String(status.generation.number),
            part.partition.description, part.position.description, String(part.lag), Self.state(part, status))
        }
      }
    }
    if !isJSON { try console.print(lines) }
  }

  static func status(
    of projection: some Projection, _ generation: Generation, _ context: ProjectionContext
  ) async throws -> ProjectionStatus {
    try await context.readModels.status(of: projection, generation, log: context.source, on: context.loop)
  }

  private static func state(_ part: ProjectionStatus.Part, _ status: ProjectionStatus) -> String {
    if let failure = part.failure { return "stopped at offset \(failure.offset): \(failure.cause)" }
    if let loss = status.loss { return "stopped: \(loss)" }
    if status.generation.version != status.programVersion {
      return
        "outdated version \(status.generation.version): `varve replay` builds version \(status.programVersion)"
    }
    return "ok"
  }

  private static func write(
    _ part: ProjectionStatus.Part, _ status: ProjectionStatus, to writer: inout JSONWriter
  ) {
    writer.beginObject()
    writer.member("projection", status.generation.projection.text)
    writer.member("version", status.generation.version)
    writer.member("generation", status.generation.number)
    writer.member("topic", part.partition.topic.text)
    writer.member("partition", part.partition.index)
    writer.member("position", part.position.value)
    writer.member("lag", part.lag)
    if let failure = part.failure {
      writer.member("stopped_at", failure.offset.value)
      writer.member("cause", failure.cause)
    }
    if let loss = status.loss { writer.member("loss", loss.description) }
    writer.endObject()
  }
}

struct ProjectionSkipCommand: ProjectionCommand {
  static let about = CommandDescription(
    "skip", "Skip the event on which a projection failed.",
    purpose: """
      The skip is recorded in the event log with its reason, so that a rebuild skips the same event. Only \
      the event on which the projection failed can be skipped. Needs the log's lock.
      """,
    examples: [
      CommandExample(
        "varve projections skip cluster --offset 4711 --reason 'made by a test'", "Skip one event.")
    ],
    exitCodes: ExitCodes.projections)

  var access: ReadModelSchemas.Access { .reading }
  var options = ConfigurationOptions()
  var name = ""
  var offset = 0
  var partition = 0
  var reason = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument(
      "NAME", \.name, .string(bytes: 1...ProjectionName.bytesMaximum), "Name of the projection.")
    arguments.requiredOption("offset", \.offset, .integer(0...Int.max), "Offset of the event.")
    arguments.option("partition", short: "p", \.partition, .partition, "Partition of the event.")
    arguments.requiredOption("reason", \.reason, .string(bytes: 1...1000), "Reason, kept in the event log.")
  }

  func execute(_ context: ProjectionContext, _ console: Console) async throws {
    try context.configuration.requireOwnEvents()
    let projection = try ProjectionCatalogue.named(name)
    guard let newest = try await context.readModels.generations(of: projection.name).last else {
      throw CommandFailure(.data, "\(name) has no read model yet")
    }
    // The failure may be that of a rebuild, which has not become current because of it.
    var status = try await ProjectionListCommand.status(of: projection, newest, context)
    if status.parts.allSatisfy({ $0.failure == nil }),
      let current = try await context.readModels.current(of: projection.name)
    {
      status = try await ProjectionListCommand.status(of: projection, current, context)
    }
    guard partition < status.parts.count else {
      throw CommandFailure(.data, "\(name) has no partition \(partition)")
    }
    let part = status.parts[partition]
    guard let failure = part.failure, failure.offset.value == Int64(offset) else {
      let state = part.failure.map { "it failed at offset \($0.offset)" } ?? "it has not failed"
      throw CommandFailure(
        .data, "\(name) did not fail at offset \(offset) of \(part.partition): \(state)")
    }
    let decision = OperatorDecision(
      projection: projection.name, partition: part.partition, offset: failure.offset, reason: reason,
      cause: failure.cause)
    try await DomainEvents.append(decision, context.configuration)
    try console.print("\(name) skips offset \(offset) of \(part.partition) from the next start of the node")
  }
}

struct ProjectionDropCommand: ProjectionCommand {
  static let about = CommandDescription(
    "drop", "Delete an old generation of a read model.",
    purpose: "`varve replay` keeps the old generation. The current generation cannot be deleted.",
    examples: [
      CommandExample(
        "varve projections drop cluster 1", "Delete generation 1 after a rebuild created generation 2.")
    ],
    exitCodes: ExitCodes.projections)

  var access: ReadModelSchemas.Access { .full }
  var options = ConfigurationOptions()
  var name = ""
  var generation = 0

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument(
      "NAME", \.name, .string(bytes: 1...ProjectionName.bytesMaximum), "Name of the projection.")
    arguments.argument("GENERATION", \.generation, .integer(1...Int.max), "Number of the generation.")
  }

  func execute(_ context: ProjectionContext, _ console: Console) async throws {
    guard let projection = ProjectionName(name) else {
      throw CommandFailure(.data, "\(name) is not the name of a projection")
    }
    let models = context.readModels
    let generations = try await models.generations(of: projection)
    guard let selected = generations.first(where: { $0.number == generation })
    else {
      throw CommandFailure(.data, "\(name) has no generation \(generation)")
    }
    if try await models.current(of: projection) == selected {
      throw CommandFailure(.data, "\(selected) is in use", hint: "`varve replay` builds a new generation")
    }
    try await models.drop(selected)
    try console.print("\(selected) deleted")
  }
}

/// All projections of this program.
enum ProjectionCatalogue {
  static func named(_ name: String) throws -> any Projection {
    let all = try Features.projections
    guard let projection = all.first(where: { $0.name.text == name }) else {
      throw CommandFailure(
        .data, "there is no projection \(name)",
        hint: "available: \(all.map(\.name.text).joined(separator: ", "))")
    }
    return projection
  }

  /// The projections that the node has, as far as its tables, its log and its configuration show.
  static func used(_ context: ProjectionContext) async throws -> [any Projection] {
    let (configuration, models) = (context.configuration, context.readModels)
    let all = try Features.projections
    let enabled = try Features.all.filter { $0.isEnabled(in: configuration) }.flatMap { try $0.projections }
      .filter { !($0 is CaptureProjection) || $0.topic.text == configuration.captureTopic.rawValue }
      .map(\.name)
    var used: [any Projection] = []
    for projection in all {
      // A topic does not imply the projection if two share it, or if it is another node's.
      let isImplied =
        all.count { $0.topic == projection.topic } == 1 && configuration.logPlace != .followedNode
      let hasTables = try await !models.generations(of: projection.name).isEmpty
      guard hasTables || isImplied || enabled.contains(projection.name) else { continue }
      if try await models.hasTopic(of: projection, in: context.source) { used.append(projection) }
    }
    return used
  }
}
