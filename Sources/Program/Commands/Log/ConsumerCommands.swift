import AdminGateway
import CommandLine
import Configuration
import EventLog
import Node
import Operations
import RecordStreams

extension LogAPI.Consumer {
  static func table(_ consumers: [LogAPI.Consumer]) -> TextTable {
    var table = TextTable(
      .text("CONSUMER"), .text("KIND"), .text("TOPIC"), .number("PARTITION"), .number("POSITION"),
      .number("LAG"), .text("COMMITTED"))
    for consumer in consumers {
      let members = consumer.members.map { $0.counted("member") }
      let details = [consumer.state, members].compactMap(\.self).joined(separator: ", ")
      table.append(
        consumer.consumer, details.isEmpty ? consumer.kind : "\(consumer.kind) (\(details))",
        consumer.topic ?? "-", consumer.partition.map { String($0) } ?? "-",
        consumer.position.map { String($0) } ?? "-", consumer.lag.map { String($0) } ?? "?",
        consumer.committedAt.map { RecordFormatter.time($0) } ?? "-")
    }
    return table
  }
}

struct ConsumerListCommand: DataCommand {
  static let about = CommandDescription(
    "list", "List the consumers and Kafka's consumer groups with position and lag.",
    purpose: """
      The lag counts durable records only. Kafka's consumer groups have the kind \
      `group`.
      """,
    examples: [CommandExample("varve log consumers list --json", "List all positions for programs.")],
    exitCodes: ExitCodes.readingLog)

  var target = LogTargetOptions()
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.target)
    arguments.flag("json", \.isJSON, "Print JSON, one object per position.")
  }

  func execute(_ console: Console) async throws {
    let consumers = try await target.with(.query, console) {
      try await $0.list(TopicOperations.listConsumers, ListRequest())
    }
    if isJSON { return try consumers.forEach { try console.printJSON($0) } }
    try console.print(LogAPI.Consumer.table(consumers))
  }
}

struct ConsumerCommitCommand: DataCommand {
  static let about = CommandDescription(
    "commit", "Commit the position of a consumer in a partition.",
    purpose: """
      Creates the consumer if it does not exist. The position is the offset of the next record to process; \
      it may move back. Retention keeps records that a consumer has not processed.
      """,
    examples: [
      CommandExample(
        "varve log consumers commit billing jobs 1200", "Mark all records before offset 1200 as processed."),
      CommandExample("varve log consumers commit billing jobs beginning -p 3", "Process partition 3 again."),
    ],
    exitCodes: ExitCodes.writingLog)

  var target = LogTargetOptions()
  var name = ""
  var topic = ""
  var position = ReadBound.end
  var partition = 0
  var kind = ConsumerKind.consumer
  var isForced = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.target)
    arguments.argument("NAME", \.name, .consumer, "Name of the consumer.")
    arguments.argument("TOPIC", \.topic, .topic, "Topic.")
    arguments.argument("POSITION", \.position, .readBound, "New position.")
    arguments.option("partition", short: "p", \.partition, .partition, "Partition.")
    arguments.option("kind", \.kind, .choice, "Kind of the consumer.")
    arguments.flag(
      "force", \.isForced,
      "Move a position of one of the node's own consumers. The node may then repeat or skip work.")
  }

  func execute(_ console: Console) async throws {
    var request = LogAPI.Commit(
      consumer: name, topic: topic, partition: partition, position: position, kind: kind)
    request.force = isForced
    let committed = try await target.call(TopicOperations.commit, request, .change(), console)
    try console.print(
      "position of \(kind.rawValue) \(name) in \(topic)-\(partition) set to \(committed.position)")
  }
}

struct ConsumerRemoveCommand: DataCommand {
  static let about = CommandDescription(
    "remove", "Remove a consumer's positions, so that retention no longer waits for it.",
    examples: [
      CommandExample("varve log consumers remove billing", "Remove all positions."),
      CommandExample(
        "varve log consumers remove billing --topic jobs -p 3", "Remove the position in a partition."),
    ],
    exitCodes: ExitCodes.writingLog)

  var target = LogTargetOptions()
  var name = ""
  var topic: String?
  var partition: Int?
  var isGroup = false
  var isForced = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.target)
    arguments.argument("NAME", \.name, .anyText, "Name of the consumer or the group.")
    arguments.option("topic", \.topic, .topic, "Remove positions in this topic only.")
    arguments.option(
      "partition", short: "p", \.partition, .partition, "Remove the position in this partition only.")
    arguments.flag("group", \.isGroup, "Remove a Kafka consumer group that has no members.")
    arguments.flag(
      "force", \.isForced, "Remove positions of the node's own consumers. The node may then repeat work.")
    arguments.rule("--partition needs --topic") { $0.partition == nil || $0.topic != nil }
    arguments.rule("--group excludes --topic") { !$0.isGroup || $0.topic == nil }
  }

  func execute(_ console: Console) async throws {
    if isGroup {
      let group = ConsumerOperations.Group(group: name)
      _ = try await target.call(ConsumerOperations.deleteGroup, group, .change(), console)
      return try console.print("group \(name) removed")
    }
    var request = LogAPI.ConsumerRemoval(consumer: name, topic: topic, partition: partition)
    request.force = isForced
    let count = try await target.call(TopicOperations.removeConsumer, request, .change(), console).partitions
    try console.print("\(name) removed from \(count.counted("partition"))")
  }
}
