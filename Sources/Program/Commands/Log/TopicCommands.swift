import AdminGateway
import CommandLine
import Configuration
import EventLog
import JSON
import Node
import Operations

struct TopicCreateCommand: DataCommand {
  static let about = CommandDescription(
    "create", "Create a topic.",
    purpose: """
      Settings that are not given come from the entry "*" under topics. Creates the log if it is missing. A node creates the topics of its configuration (section \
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
    // An invalid name must not create a log.
    let request = LogAPI.TopicSettingsRequest(
      topic: try TopicName(topic).text, change, ifMissing: acceptsExisting)
    let created = try await target.call(TopicOperations.create, request, .change(mayCreate: true), console)
    let count = created.partitions
    try console.print(
      created.isNew
        ? "topic \(topic) created with \(count.counted("partition"))"
        : "topic \(topic) already exists")
  }
}

struct TopicAlterCommand: DataCommand {
  static let about = CommandDescription(
    "alter", "Change the settings of a topic.",
    purpose: """
      Settings that are not given stay as they are. The number of partitions can only grow; it changes the \
      partition of new records with a key, but moves no existing records.
      """,
    examples: [
      CommandExample("varve log topic alter jobs --retention-age 7d", "Set the retention to a week."),
      CommandExample("varve log topic alter jobs --retention-age forever", "Remove the retention limit."),
    ],
    exitCodes: ExitCodes.writingLog)

  var target = LogTargetOptions()
  var change = TopicChange()
  var acceptsLoss = false
  var topic = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.target)
    arguments.group(\.change)
    arguments.flag(
      "accept-loss", \.acceptsLoss,
      "Compact or delete events even if a declared projection needs them for a rebuild.")
    arguments.argument("TOPIC", \.topic, .topic, "Name of the topic.")
    arguments.rule("alter needs at least one setting to change") { $0.change != TopicChange() }
  }

  func execute(_ console: Console) async throws {
    try await target.call(
      TopicOperations.alter, LogAPI.TopicSettingsRequest(topic: topic, change, acceptLoss: acceptsLoss),
      .change(), console)
    try console.print("topic \(topic) altered")
  }
}

struct TopicDeleteCommand: DataCommand {
  static let about = CommandDescription(
    "delete", "Delete a topic with all its records.",
    purpose: """
      Also removes the positions of the topic's consumers. A topic in the configuration of the node is created again, \
      empty, at the next start. To delete an internal topic, stop the node first.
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
    try await target.call(TopicOperations.delete, LogAPI.TopicRequest(topic: topic), .change(), console)
    try console.print("topic \(topic) deleted")
  }
}

struct TopicListCommand: DataCommand {
  static let about = CommandDescription(
    "list", "List your topics.",
    purpose: "The node also keeps its own state in topics. --all and --json include these internal topics.",
    examples: [
      CommandExample("varve log topic list --data ./data", "List the topics as a table."),
      CommandExample("varve log topic list --json", "List the topics with all settings as JSON."),
    ],
    exitCodes: ExitCodes.readingLog)

  var target = LogTargetOptions()
  var showsAll = false
  var isJSON = false

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.target)
    arguments.flag("all", short: "a", \.showsAll, "Also list the internal topics.")
    arguments.flag("json", \.isJSON, "Print JSON, one object per topic.")
  }

  func execute(_ console: Console) async throws {
    let topics = try await target.with(.query, console) {
      try await $0.list(TopicOperations.list, ListRequest())
    }
    if isJSON { return try topics.forEach { try console.printJSON($0) } }
    var table = TextTable(
      .text("TOPIC"), .number("PARTITIONS"), .text("CLEANUP"), .text("RETENTION AGE"),
      .text("RETENTION BYTES"), .text("COMPRESSION"))
    // A log that belongs to no node has no reserved names.
    let reserved = target.log == nil ? NodeConfiguration().reservedNames : ReservedNames()
    let shown = try topics.filter {
      try showsAll || !reserved.isSystem(TopicName(allowingInternal: $0.topic))
    }
    for topic in shown {
      func setting(_ key: String) -> String { topic.settings[key]?.plainText ?? "" }
      table.append(
        topic.topic, setting("partitions"), setting("cleanup"), setting("retention_age"),
        setting("retention_bytes"), setting("compression"))
    }
    try console.print(table)
    if case let hidden = topics.count - shown.count, hidden > 0 {
      try console.note("Add --all to see \(hidden.counted("internal topic")).")
    }
  }
}

struct TopicDescribeCommand: DataCommand {
  static let about = CommandDescription(
    "describe", "Show the settings, partitions and consumers of a topic.",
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
    let details = try await target.call(
      TopicOperations.describe, LogAPI.TopicRequest(topic: topic), .query, console)
    if isJSON { return try console.printJSON(details) }
    try console.print("topic \(details.topic)\nid    \(details.id)\n")
    var settings = TextTable(.text("SETTING"), .text("VALUE"))
    for setting in details.settings.object?.members ?? [] {
      settings.append(setting.key, setting.value.plainText)
    }
    try console.print(settings)
    var partitions = TextTable(.number("PARTITION"), .number("FIRST"), .number("END"), .number("OFFSETS"))
    for part in details.partitions {
      partitions.append(
        "\(part.partition)", "\(part.firstOffset)", "\(part.endOffset)",
        "\(part.endOffset - part.firstOffset)")
    }
    try console.write("\n")
    try console.print(partitions)
    if details.consumers.isEmpty { return }
    try console.write("\n")
    try console.print(LogAPI.Consumer.table(details.consumers))
  }
}
