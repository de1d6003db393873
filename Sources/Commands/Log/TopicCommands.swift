import CommandLine
import Configuration
import JSON
import KafkaGateway
import Log
import Node

struct TopicCreateCommand: DataCommand {
  static let about = CommandDescription(
    "create", "Create a topic.",
    purpose: """
      Settings that are not given come from topic_defaults. Creates the log if it is missing. Needs the \
      log's lock, or --node for a running node. A node creates the topics of its configuration (section \
      `topics`) at start.
      """,
    examples: [
      CommandExample(
        "varve log topic create jobs --data ./data",
        "Create a topic with one partition and unlimited retention."),
      CommandExample(
        "varve log topic create clicks --partitions 4 --retention-age 30d --compression zstd",
        "Create four partitions with a retention of 30 days."),
      CommandExample(
        "varve log topic create users --cleanup compact",
        "Create a compacted topic, which keeps the latest record of each key."),
    ],
    exitCodes: ExitCodes.writingLog)

  var target = LogTargetOptions()
  var change = TopicChange()
  var topic = ""
  var acceptsExisting = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.target)
    arguments.group(\.change)
    arguments.flag(
      "if-missing", \.acceptsExisting, "Succeed without changes if the topic exists.")
    arguments.argument("TOPIC", \.topic, .topic, "Name of the topic.")
  }

  func execute(_ console: Console) async throws {
    let name = try TopicName(topic)
    var settings = try await target.defaults(for: name, console)
    change.apply(to: &settings)
    let newSettings = settings
    let isNew = try await target.write(console, mayCreate: true) { log in
      do {
        try await log.createTopic(name, newSettings)
        return true
      } catch LogError.topicExists where acceptsExisting {
        return false
      }
    }
    let count = settings.partitions
    try console.print(
      isNew
        ? "topic \(name) created with \(count) \(count == 1 ? "partition" : "partitions")"
        : "topic \(name) already exists")
  }
}

struct TopicAlterCommand: DataCommand {
  static let about = CommandDescription(
    "alter", "Change the settings of a topic.",
    purpose: """
      Settings that are not given stay as they are. The number of partitions can only grow; it changes the \
      partition of new records with a key, but moves no existing records. Needs the log's lock, or --node.
      """,
    examples: [
      CommandExample("varve log topic alter jobs --retention-age 7d", "Set the retention to a week."),
      CommandExample("varve log topic alter jobs --retention-age forever", "Remove the retention limit."),
    ],
    exitCodes: ExitCodes.writingLog)

  var target = LogTargetOptions()
  var change = TopicChange()
  var topic = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.target)
    arguments.group(\.change)
    arguments.argument("TOPIC", \.topic, .topic, "Name of the topic.")
    arguments.rule("alter needs at least one setting to change") { $0.change != TopicChange() }
  }

  func execute(_ console: Console) async throws {
    let name = try TopicName(topic)
    let change = change
    try await target.write(console) { log in try await log.alterTopic(name, change) }
    try console.print("topic \(name) altered")
  }
}

struct TopicDeleteCommand: DataCommand {
  static let about = CommandDescription(
    "delete", "Delete a topic with all its records.",
    purpose: """
      Also removes the positions of the topic's consumers. A topic in the configuration of the node is \
      created again, empty, at the next start. Needs the log's lock, or --node.
      """,
    examples: [CommandExample("varve log topic delete jobs --yes", "Delete a topic.")],
    exitCodes: ExitCodes.writingLog)

  var target = LogTargetOptions()
  var isConfirmed = false
  var topic = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.target)
    arguments.flag("yes", short: "y", \.isConfirmed, "Confirm the deletion (required).")
    arguments.argument("TOPIC", \.topic, .topic, "Name of the topic.")
    arguments.rule("delete removes all records of the topic: confirm with --yes", holds: \.isConfirmed)
  }

  func execute(_ console: Console) async throws {
    let name = try TopicName(topic)
    try await target.write(console) { log in try await log.deleteTopic(name) }
    try console.print("topic \(name) deleted")
  }
}

struct TopicListCommand: DataCommand {
  static let about = CommandDescription(
    "list", "List the topics.",
    purpose: "Works beside a running node.",
    examples: [
      CommandExample("varve log topic list --data ./data", "List the topics as a table."),
      CommandExample("varve log topic list --json", "List the topics with all settings as JSON."),
    ],
    exitCodes: ExitCodes.readingLog)

  var target = LogTargetOptions()
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.target)
    arguments.flag("json", \.isJSON, "Print JSON, one object per topic.")
  }

  func execute(_ console: Console) async throws {
    let topics = try await target.read(console) { try await $0.topicDescriptions() }
    if isJSON {
      for topic in topics { try console.printJSON { TopicDescribeCommand.write(topic, to: &$0) } }
      return
    }
    var table = TextTable(
      .text("TOPIC"), .number("PARTITIONS"), .text("CLEANUP"), .text("RETENTION AGE"),
      .text("RETENTION BYTES"), .text("COMPRESSION"))
    for topic in topics {
      let texts = Dictionary(
        uniqueKeysWithValues: TopicChange(topic.settings).texts.map { ($0.key, $0.text) })
      table.append(
        topic.name.text, String(topic.partitionCount), texts["cleanup"] ?? "", texts["retention_age"] ?? "",
        texts["retention_bytes"] ?? "", texts["compression"] ?? "")
    }
    try console.print(table)
  }
}

struct TopicDescribeCommand: DataCommand {
  static let about = CommandDescription(
    "describe", "Show the settings, partitions and consumers of a topic.",
    purpose: "Works beside a running node.",
    examples: [CommandExample("varve log topic describe jobs", "Show all details of a topic.")],
    exitCodes: ExitCodes.readingLog)

  var target = LogTargetOptions()
  var topic = ""
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.target)
    arguments.argument("TOPIC", \.topic, .topic, "Name of the topic.")
    arguments.flag("json", \.isJSON, "Print JSON.")
  }

  func execute(_ console: Console) async throws {
    let name = try TopicName(readable: topic)
    let (state, allConsumers) = try await target.read(console) { log in
      let state = try await log.topicState(name)
      let consumers = try await log.consumerStates()
      return (state, consumers)
    }
    let consumers = allConsumers.filter { $0.partition?.topic == name }
    if isJSON {
      return try console.printJSON { writer in
        Self.write(state.topic, state.extents, consumers, to: &writer)
      }
    }
    try console.print("topic \(state.topic.name)\nid    \(state.topic.id)\n")
    var settings = TextTable(.text("SETTING"), .text("VALUE"))
    for (key, text) in TopicChange(state.topic.settings).texts { settings.append(key, text) }
    try console.print(settings)
    var partitions = TextTable(.number("PARTITION"), .number("FIRST"), .number("END"), .number("OFFSETS"))
    for (id, extent) in state.extents {
      partitions.append(
        String(id.index), extent.first.description, extent.end.description, String(extent.count))
    }
    try console.write("\n")
    try console.print(partitions)
    if consumers.isEmpty { return }
    try console.write("\n")
    try console.print(ConsumerState.table(consumers))
  }

  static func write(
    _ topic: TopicDescription, _ partitions: [(id: PartitionID, extent: OffsetRange)]? = nil,
    _ consumers: [ConsumerState] = [], to writer: inout JSONWriter
  ) {
    writer.beginObject()
    writer.member("topic", topic.name.text)
    writer.member("id", topic.id.description)
    writer.key("settings")
    writer.beginObject()
    for (key, text) in TopicChange(topic.settings).texts {
      // Sizes and durations are text in the format of the configuration.
      if let number = Int(text) { writer.member(key, number) } else { writer.member(key, text) }
    }
    writer.endObject()
    if let partitions {
      writer.key("partitions")
      writer.beginArray()
      for (id, extent) in partitions {
        writer.beginObject()
        writer.member("partition", id.index)
        writer.member("first_offset", extent.first.value)
        writer.member("end_offset", extent.end.value)
        writer.endObject()
      }
      writer.endArray()
      writer.key("consumers")
      writer.beginArray()
      for consumer in consumers { consumer.write(to: &writer) }
      writer.endArray()
    }
    writer.endObject()
  }
}
