import Capture
import CommandLine
import Configuration
import Core
import Database
import Disk
import DomainLogs
import JSON
import Log
import Node
import Projections
import Protobuf
import Runtime

/// The commands under `varve canal`.
enum CaptureCommands {
  static let node = CommandNode.group(
    "canal", "Change data capture from MySQL and MariaDB.",
    purpose: """
      A node captures the changes of the server in its configuration, under `canal`: every changed row is an \
      event in the topic canal.
      """,
    [.command(CaptureStatusCommand.self), .command(CaptureSnapshotCommand.self)])
}

struct CaptureStatusCommand: ProjectionCommand {
  static let about = CommandDescription(
    "status",
    "Show the position in the server's binlog, and the tables that are still to be read or have failed.",
    purpose: "Works beside a running node.",
    examples: [CommandExample("varve canal status --json", "Show the position for programs.")],
    exitCodes: ExitCodes.projections)

  var access: ReadModelSchemas.Access { .reading }
  var options = ConfigurationOptions()
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.flag("json", \.isJSON, "Print a JSON object.")
  }

  func execute(_ context: ProjectionContext, _ console: Console) async throws {
    let separate = try await context.readModels.current(of: CaptureProjection(.separate).name)
    let topic = context.configuration.captureTopic(hasSeparateTopic: separate != nil)
    guard let generation = try await context.readModels.current(of: CaptureProjection(topic).name) else {
      throw CommandFailure(
        .data, "nothing was captured yet", hint: "see the keys under canal in the configuration")
    }
    let store = try await context.readModels.openForReading(
      generation, on: context.loop, allowsLongQueries: false)
    let captured: CapturedTables
    do throws(DatabaseError) {
      captured = try await store.read { tables throws(DatabaseError) in
        try await CapturedTables(reading: tables)
      }
    } catch {
      try await store.close()
      throw error
    }
    try await store.close()
    let position = captured.position ?? Varve_Canal_V1_PositionReached()
    let pending = position.snapshots.map { "\($0.database).\($0.name)" }
    let failures = captured.failures + (try Self.stalledTopics(captured, context.configuration))
    if isJSON {
      try console.printJSON { writer in
        writer.beginObject()
        writer.member("server", position.server)
        writer.member("file", position.file)
        writer.member("offset", position.offset)
        writer.member("gtids", position.gtids)
        writer.key("topics")
        writer.beginArray()
        for topic in position.topics {
          writer.beginObject()
          writer.member("topic", topic.topic)
          writer.member("partition", topic.partition)
          writer.member("offset", topic.offset)
          writer.endObject()
        }
        writer.endArray()
        writer.member("tables", captured.tables.count)
        writer.key("pending_tables")
        writer.beginArray()
        for table in pending { writer.string(table) }
        writer.endArray()
        writer.key("failed_tables")
        writer.beginArray()
        for failure in failures {
          writer.beginObject()
          writer.member("table", failure.table.description)
          writer.member("stage", failure.stage.rawValue)
          writer.member("cause", failure.cause)
          writer.member("remedy", failure.remedy)
          writer.endObject()
        }
        writer.endArray()
        writer.endObject()
      }
      return
    }
    var lines = TextTable(
      .text("SERVER"), .text("POSITION"), .number("TABLES"), .number("TO READ"), .number("FAILED"),
      .text("GTIDS"))
    lines.append(
      position.server,
      position.topics.isEmpty ? "\(position.file):\(position.offset)" : "\(position.topics.count) partitions",
      String(captured.tables.count), String(pending.count), String(failures.count),
      position.gtids.isEmpty ? "-" : position.gtids)
    try console.print(lines)
    for failure in failures { try console.print("\n\(failure)\n  \(failure.remedy)") }
  }

  private static func stalledTopics(_ captured: CapturedTables, _ configuration: NodeConfiguration) throws
    -> [TableFailure]
  {
    try LogDirectories(data: FilePath(configuration.data)).openForReading().consumers().compactMap {
      consumer in
      guard let id = DebeziumTopics.stalledTable(markedBy: consumer.name), let table = captured.name(of: id)
      else { return nil }
      return TableFailure(
        table, at: .debezium,
        cause:
          "its topic lacks the changes from offset \(consumer.position) of canal on; the node's log has the error"
      )
    }
  }
}

struct CaptureSnapshotCommand: DataCommand {
  static let about = CommandDescription(
    "snapshot", "Read tables again, after the server has lost binlogs or data.",
    purpose: """
      The node reads the tables within seconds, then the binlog from there. Without tables, it reads all, and \
      forgets its position: tables that the source does not have are dropped then, so this names the tables and needs \
      --yes. Needs the log's lock, or --node with the right node.
      """,
    examples: [
      CommandExample(
        "varve canal snapshot --yes --node db1:7411", "Read all tables again, through a running node."),
      CommandExample("varve canal snapshot shop.orders", "Read one table at the next start of the node."),
    ],
    exitCodes: ExitCodes.writingLog)

  var target = LogTargetOptions()
  var tables: [String] = []
  var isConfirmed = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.target)
    arguments.arguments("TABLE", \.tables, .string(bytes: 3...512), "Tables as database.table; default: all.")
    arguments.flag(
      "yes", short: "y", \.isConfirmed, "Confirm that all tables are replaced by the source's, or dropped.")
  }

  func execute(_ console: Console) async throws {
    let topics = try await target.read(console) { try await $0.topicDescriptions() }
    let topic = try target.location.configuration.load(console.environment).value.captureTopic(
      hasSeparateTopic: topics.contains { $0.name.text == CaptureTopic.separate.rawValue })
    let partition = PartitionID(try CaptureProjection(topic).topic, 0)
    if tables.isEmpty && !isConfirmed {
      try Self.refuse(replacing: try await captured(in: partition, console))
    }
    var request = Varve_Canal_V1_SnapshotRequested()
    request.tables = tables
    let type = try EventTypeName(of: Varve_Canal_V1_SnapshotRequested.self).description
    let record = Record(
      value: try request.serializedBytes(), headers: [RecordHeader(key: "ce_type", value: ByteBuffer(type))])
    _ = try await target.write(console) { try await $0.append([record], to: partition, .durable) }
    try console.print("\(tables.isEmpty ? "all tables" : tables.joined(separator: ", ")) will be read again")
  }

  /// Reads the topic itself, since a read model may be behind it, missing, or on another machine.
  private func captured(in partition: PartitionID, _ console: Console) async throws -> CapturedTables {
    func read(_ source: any EventSource) async throws -> CapturedTables {
      var captured = CapturedTables()
      let first = try await source.extent(of: partition).first
      try await captured.follow(try await source.subscribe(to: partition, from: first), of: partition)
      return captured
    }
    if let captured = try await target.node.with(
      console, { try await read(RemoteEventSource($0, lossesMaximum: 3)) })
    {
      return captured
    }
    let log = try target.location.directories(console).openForReading()
    return try await TemporaryEventLoop.with { try await read(DirectoryEventSource(log, pool: $0.pool)) }
  }

  private static func refuse(replacing captured: CapturedTables) throws(CommandFailure) {
    if captured.tables.isEmpty { return }
    let origin =
      captured.hasOwnRows
      ? "They were imported into this log or changed there, so it may have the only copy of their rows"
      : "They were captured from \(captured.position?.server ?? "")"
    throw CommandFailure(
      .usage,
      messages: [
        "each of these \(captured.tables.count) tables would be replaced by the source's table of that name, or dropped if "
          + "there is none: \(captured.tables.keys.sorted().map(\.description).joined(separator: ", ")). \(origin)"
      ],
      hint: "nothing was changed; confirm with --yes, or name the tables to read. "
        + "`varve bangumi export` saves the tables of Bangumi's API")
  }
}
