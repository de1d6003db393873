import CommandLine
import Configuration
import Core
import JSON
import Log
import Node

struct RetentionCommand: DataCommand {
  static let about = CommandDescription(
    "retention", "Apply the retention policy of a topic: delete old segments.",
    purpose: """
      A running node does this regularly. Only whole segments are deleted, never the active one. Segments \
      that a consumer or a snapshot still needs are kept unless --force is given. Needs the log's lock.
      """,
    examples: [
      CommandExample("varve log retention clicks", "Delete old segments and show which were kept."),
      CommandExample("varve log retention clicks --force", "Delete segments that consumers still need, too."),
    ],
    exitCodes: ExitCodes.writingLog)

  var location = LogLocationOptions()
  var topic = ""
  var isForced = false
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.location)
    arguments.argument("TOPIC", \.topic, .topic, "Topic.")
    arguments.flag("force", \.isForced, "Delete segments that consumers or snapshots still need, too.")
    arguments.flag("json", \.isJSON, "Print JSON, one object per partition.")
  }

  func execute(_ console: Console) async throws {
    let name = try TopicName(topic)
    let isForced = isForced
    let report = try await WritableLog.with(location.directories(console), mayCreate: false) { log in
      try await log.applyRetention(name, force: isForced)
    }
    if isJSON {
      for part in report.partitions { try console.printJSON { Self.write(part, to: &$0) } }
      return
    }
    var table = TextTable(
      .number("PARTITION"), .number("SEGMENTS DELETED"), .number("BYTES"), .number("FIRST"),
      .text("HELD BACK BY"))
    for part in report.partitions {
      let held = part.heldBack.map { "\($0) (\(part.heldBackSegments) segments)" } ?? "-"
      table.append(
        String(part.partition.index), String(part.segments), ByteSize(bytes: part.bytes).approximate,
        part.first.description, held)
    }
    try console.print(table)
  }

  private static func write(_ part: RetentionReport.Part, to writer: inout JSONWriter) {
    writer.beginObject()
    writer.member("topic", part.partition.topic.text)
    writer.member("partition", part.partition.index)
    writer.member("segments_deleted", part.segments)
    writer.member("bytes_deleted", part.bytes)
    writer.member("first_offset", part.first.value)
    writer.member("held_back_by", part.heldBack?.name.text)
    writer.member("segments_held_back", part.heldBackSegments)
    writer.member("bytes_held_back", part.heldBackBytes)
    writer.endObject()
  }
}

struct CompactCommand: DataCommand {
  static let about = CommandDescription(
    "compact", "Compact a topic: keep the latest record of each key.",
    purpose: """
      A running node does this regularly, when there are enough new records. The active segment is not \
      compacted. Needs the log's lock.
      """,
    examples: [CommandExample("varve log compact users", "Compact all closed segments.")],
    exitCodes: ExitCodes.writingLog)

  var location = LogLocationOptions()
  var topic = ""
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.location)
    arguments.argument("TOPIC", \.topic, .topic, "Topic.")
    arguments.flag("json", \.isJSON, "Print JSON, one object per partition.")
  }

  func execute(_ console: Console) async throws {
    let name = try TopicName(topic)
    let report = try await WritableLog.with(location.directories(console), mayCreate: false) { log in
      guard try log.topic(name).settings.cleanup.compacts else {
        throw CommandFailure(
          .data, "topic \(name) is not compacted", hint: "`varve log topic alter \(name) --cleanup compact`")
      }
      return try await log.compact(name)
    }
    if isJSON {
      for part in report.partitions { try console.printJSON { Self.write(part, to: &$0) } }
      return
    }
    var table = TextTable(
      .number("PARTITION"), .number("SEGMENTS"), .number("RECORDS"), .number("BYTES"), .number("KEYS"),
      .text("HELD BACK BY"))
    for part in report.partitions {
      let held = part.heldBack.map { "\($0) (\(part.heldBackTombstones) deletions)" } ?? "-"
      table.append(
        String(part.partition.index), "\(part.before.segments) to \(part.after.segments)",
        "\(part.before.records) to \(part.after.records)",
        "\(ByteSize(bytes: part.before.bytes).approximate) to \(ByteSize(bytes: part.after.bytes).approximate)",
        String(part.keys), held)
    }
    try console.print(table)
  }

  private static func write(_ part: CompactionReport.Part, to writer: inout JSONWriter) {
    writer.beginObject()
    writer.member("topic", part.partition.topic.text)
    writer.member("partition", part.partition.index)
    write("before", part.before, to: &writer)
    write("after", part.after, to: &writer)
    writer.member("keys", part.keys)
    writer.member("compacted_end", part.compactedEnd.value)
    writer.member("held_back_by", part.heldBack?.name.text)
    writer.member("tombstones_held_back", part.heldBackTombstones)
    writer.member("is_partial", part.isPartial)
    writer.endObject()
  }

  private static func write(
    _ name: String, _ totals: CompactionReport.Totals, to writer: inout JSONWriter
  ) {
    writer.key(name)
    writer.beginObject()
    writer.member("segments", totals.segments)
    writer.member("records", totals.records)
    writer.member("bytes", totals.bytes)
    writer.endObject()
  }
}
