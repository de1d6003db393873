import CommandLine
import Configuration
import JSON
import KafkaGateway
import Log
import RecordStreams

extension ConsumerState {
  static func table(_ consumers: [ConsumerState]) -> TextTable {
    var table = TextTable(
      .text("CONSUMER"), .text("KIND"), .text("TOPIC"), .number("PARTITION"), .number("POSITION"),
      .number("LAG"), .text("COMMITTED"))
    for consumer in consumers {
      let members = consumer.members.map { "\($0) \($0 == 1 ? "member" : "members")" }
      let details = [consumer.state, members].compactMap(\.self).joined(separator: ", ")
      table.append(
        consumer.name, details.isEmpty ? consumer.kind : "\(consumer.kind) (\(details))",
        consumer.partition?.topic.text ?? "-", consumer.partition.map { String($0.index) } ?? "-",
        consumer.position.map { String($0) } ?? "-", consumer.lag.map { String($0) } ?? "?",
        consumer.committedAt.map { RecordFormatter.time($0) } ?? "-")
    }
    return table
  }

  func write(to writer: inout JSONWriter) {
    writer.beginObject()
    writer.member("consumer", name)
    writer.member("kind", kind)
    writer.member("topic", partition?.topic.text)
    writer.member("partition", partition?.index)
    writer.member("position", position)
    writer.member("lag", lag)
    writer.member("committed_at", committedAt)
    writer.member("state", state)
    writer.member("members", members)
    writer.endObject()
  }
}

struct ConsumerListCommand: DataCommand {
  static let about = CommandDescription(
    "list", "List the consumers and Kafka's consumer groups with position and lag.",
    purpose: """
      Works beside a running node. The lag counts durable records only. Kafka's consumer groups have the kind \
      `group`; with --node they are not listed.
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
    let consumers = try await target.read(console) { try await $0.consumerStates() }
    if isJSON {
      for consumer in consumers { try console.printJSON { consumer.write(to: &$0) } }
    } else {
      try console.print(ConsumerState.table(consumers))
    }
  }
}

struct ConsumerCommitCommand: DataCommand {
  static let about = CommandDescription(
    "commit", "Commit the position of a consumer in a partition.",
    purpose: """
      Creates the consumer if it does not exist. The position is the offset of the next record to process; \
      it may move back. Retention keeps records that a consumer has not processed. Needs the log's lock, or \
      --node.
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

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.target)
    arguments.argument("NAME", \.name, .consumer, "Name of the consumer.")
    arguments.argument("TOPIC", \.topic, .topic, "Topic.")
    arguments.argument("POSITION", \.position, .readBound, "New position.")
    arguments.option("partition", short: "p", \.partition, .partition, "Partition.")
    arguments.option("kind", \.kind, .choice, "Kind of the consumer.")
  }

  func execute(_ console: Console) async throws {
    let (consumer, id) = (try ConsumerName(name), PartitionID(try TopicName(topic), partition))
    let committed = try await target.write(console) { log in
      let offset = try await log.offset(of: position, in: id)
      try await log.commit(consumer, id, position: offset, kind: kind)
      return offset
    }
    try console.print("position of \(kind.rawValue) \(consumer) in \(id) set to \(committed)")
  }
}

struct ConsumerRemoveCommand: DataCommand {
  static let about = CommandDescription(
    "remove", "Remove a consumer's positions, so that retention no longer waits for it.",
    purpose: "Needs the log's lock, or --node.",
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

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.target)
    arguments.argument("NAME", \.name, .consumer, "Name of the consumer.")
    arguments.option("topic", \.topic, .topic, "Remove positions in this topic only.")
    arguments.option(
      "partition", short: "p", \.partition, .partition, "Remove the position in this partition only.")
    arguments.rule("--partition needs --topic") { $0.partition == nil || $0.topic != nil }
  }

  func execute(_ console: Console) async throws {
    let consumer = try ConsumerName(name)
    let topic = try topic.map { text throws(LogError) in try TopicName(text) }
    let count = try await target.write(console) { log in
      try await log.removeConsumer(consumer, topic: topic, partition: partition)
    }
    try console.print("\(consumer) removed from \(count) \(count == 1 ? "partition" : "partitions")")
  }
}
