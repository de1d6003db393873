import Canal
import CommandLine
import Configuration
import Core
import Database
import JSON
import Log
import Node
import Projections
import Protobuf

/// The commands under `varve canal`.
enum CanalCommands {
  static let node = CommandNode.group(
    "canal", "Change data capture from MySQL and MariaDB.",
    purpose: """
      A node captures the changes of the server in its configuration, under `canal`: every changed row is an \
      event in the topic canal.
      """,
    [.command(CanalStatusCommand.self), .command(CanalSnapshotCommand.self)])
}

struct CanalStatusCommand: ProjectionCommand {
  static let about = CommandDescription(
    "status", "Show the position in the server's binlog and the tables that are still to be read.",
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
    guard let generation = try await context.readModels.current(of: CanalProjection().name) else {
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
        writer.endObject()
      }
      return
    }
    var lines = TextTable(
      .text("SERVER"), .text("POSITION"), .number("TABLES"), .number("TO READ"), .text("GTIDS"))
    lines.append(
      position.server,
      position.topics.isEmpty ? "\(position.file):\(position.offset)" : "\(position.topics.count) partitions",
      String(captured.tables.count), String(pending.count),
      position.gtids.isEmpty ? "-" : position.gtids)
    try console.print(lines)
  }
}

struct CanalSnapshotCommand: DataCommand {
  static let about = CommandDescription(
    "snapshot", "Read tables again, after the server has lost binlogs or data.",
    purpose: """
      The node reads the tables within seconds, then the binlog from there. Without tables, it reads all, and \
      forgets its position. Needs the log's lock, or --node with the right node.
      """,
    examples: [
      CommandExample(
        "varve canal snapshot --node db1:7411", "Read all tables again, through a running node."),
      CommandExample("varve canal snapshot shop.orders", "Read one table at the next start of the node."),
    ],
    exitCodes: ExitCodes.writingLog)

  var target = LogTargetOptions()
  var tables: [String] = []

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.target)
    arguments.arguments("TABLE", \.tables, .string(bytes: 3...512), "Tables as database.table; default: all.")
  }

  func execute(_ console: Console) async throws {
    var request = Varve_Canal_V1_SnapshotRequested()
    request.tables = tables
    let type = try EventTypeName(of: Varve_Canal_V1_SnapshotRequested.self).description
    let record = Record(
      value: try request.serializedBytes(), headers: [RecordHeader(key: "ce_type", value: ByteBuffer(type))])
    let partition = PartitionID(try CanalProjection().topic, 0)
    _ = try await target.write(console) { try await $0.append([record], to: partition, .durable) }
    try console.print("\(tables.isEmpty ? "all tables" : tables.joined(separator: ", ")) will be read again")
  }
}
