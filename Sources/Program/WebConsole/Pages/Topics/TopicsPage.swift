import AdminGateway
import CommandLine
import Core
import EventLog
import Node
import Operations
import Runtime

/// The list of topics, and the page of one topic with its tabs.
enum TopicsPage {
  typealias Usage = UsageOperations.TopicUsage

  static let section = Section(
    .topics,
    routes: [.page("/topics", list), .page("/topics/{topic}", show)] + RecordList.routes + RecordPage.routes,
    actions: TopicActions.all + [AppendForm.action])

  private static func list(_ request: PageCall) async throws -> View {
    let page = try await request.call(
      UsageOperations.topics, request.list(UsageOperations.Request(), searching: "topic"))
    var view = View("Topics", summary: "A topic is a named sequence of records in the event log.")
    view.actions = [request.button(TopicActions.create, style: .primary)]
    // Each refresh goes through all topics.
    view.refreshSeconds = page.total > 1000 || request["q"] != nil ? 30 : 3
    if ["q", "cursor", "order"].allSatisfy({ request[$0] == nil }), page.items.allSatisfy(\.isSystem) {
      let empty = Markup.empty(
        "No topics of your own yet",
        "Create one here, or add sample data on the <a href='\(Link())'>overview</a>.",
        action: request.button(TopicActions.create, label: "Create your first topic"))
      view.body += "<div class='table'>\(empty)</div>"
    }
    var table = Table<Usage>("Topics")
    table.search = "Filter by name"
    table.column("Name", order: "topic") {
      "<a href='\(Link("topics", $0.topic))'>\($0.topic)</a> \(marks(of: $0))"
    }
    table.column("Partitions", style: .number, order: "partitions") { "\(number: $0.partitions)" }
    table.column("Records", style: .number, order: "records") { "\(number: $0.records)" }
    table.column("Size", style: .number, order: "bytes") { .size($0.bytes, without: $0.remoteRecords) }
    table.column("Records/s", style: .number) { "\(rate: $0.recordsPerSecond)" }
    table.column("Oldest record") { .recordTime($0.oldestTimestamp) }
    table.column("Newest record") { .recordTime($0.newestTimestamp) }
    table.column("Retention") { .text(retention(of: $0)) }
    if page.items.contains(where: { $0.writers != nil }) {
      table.column("May append") { .text(writers(of: $0)) }
    }
    view.body += table.markup(page, request)
    return view
  }

  private static func marks(of topic: Usage) -> Markup {
    Markup.when(topic.isSystem, .tag("system")) + .when(topic.problems > 0, .state(.bad, "needs attention"))
  }

  private static func writers(of topic: Usage) -> String {
    guard let names = topic.writers else { return "the node" }
    if names.isEmpty { return "the owner" }
    return names.joined(separator: ", ") + (names.count == UsageOperations.writersMaximum ? ", …" : "")
  }

  private static func retention(of topic: Usage) -> String {
    var limits = [topic.settings["retention_age"], topic.settings["retention_bytes"]].compactMap { $0 }
    limits.removeAll { $0 == "forever" || $0 == "all" || !topic.cleanup.deletes }
    if topic.cleanup.compacts { limits.append("latest of each key") }
    return limits.isEmpty ? "forever" : limits.joined(separator: ", ")
  }

  // MARK: One topic

  static func usage(_ request: PageCall) async throws -> Usage {
    let name = try request.required("topic")
    guard let usage = try await request.call(UsageOperations.topics, .init(topic: name)).items.first else {
      throw CommandFailure.notFound("there is no topic \(name)")
    }
    return usage
  }

  private static func show(_ request: PageCall) async throws -> View {
    let topic = try await usage(request)
    let writer =
      topic.isSystem ? "that only the node writes" : "with \(topic.partitions.counted("partition"))"
    var view = View(topic.topic, summary: "A topic \(writer). Retention: \(retention(of: topic)).")
    view.state = marks(of: topic)
    if !topic.isSystem {
      view.actions = [request.button(AppendForm.action, ["topic": topic.topic], style: .primary)]
    }
    var tabs = [("partitions", "Partitions"), ("consumers", "Consumers"), ("settings", "Settings")]
    // An observer would otherwise begin with a refusal.
    if request.caller.rights?.onlyObserves != true { tabs.insert(("records", "Records"), at: 0) }
    view.body = request.tabs(tabs)
    switch request["tab"] ?? tabs[0].0 {
    case "partitions":
      view.body += try await partitions(of: topic, request)
      view.refreshSeconds = 2
    case "consumers": try await ConsumersPage.addList(of: topic.topic, to: &view, request)
    case "settings": view.body += await settings(of: topic, request)
    default: await RecordList.add(topic, to: &view, request)
    }
    return view
  }

  private static func partitions(of topic: Usage, _ request: PageCall) async throws -> Markup {
    let page = try await request.call(
      UsageOperations.partitions, request.list(UsageOperations.Request(topic: topic.topic)))
    var body = Markup()
    for partition in page.items where partition.problem != nil {
      var text: Markup =
        "<p><strong>Partition \(partition.partition):</strong> \(prose: partition.problem ?? "")</p>"
      if partition.state == "damaged" {
        text += "<p>To repair it, stop the node and run this command. It asks before any record is lost.</p>"
        text += .block(
          ShellCommand.varve(["log repair", topic.topic], options: ["--partition \(partition.partition)"]))
      }
      body += .notice(.bad, text)
    }
    body += .tiles([
      .tile("Records", "\(number: topic.records)"),
      .tile("Size", .size(topic.bytes, without: topic.remoteRecords)),
      .tile("Records per second", "\(rate: topic.recordsPerSecond)", note: "over the last minute"),
    ])
    var table = Table<UsageOperations.PartitionUsage>("Partitions")
    table.column("Partition", order: "partition") {
      .link(
        "\(topic.topic)-\($0.partition)",
        to: Link("topics", topic.topic).with("partition", String($0.partition)))
    }
    table.column("State", order: "state") { .state($0.problem == nil ? .good : .bad, $0.state) }
    table.column("First offset", style: .number) { "\($0.firstOffset)" }
    table.column("Next offset", style: .number, order: "end_offset") { "\($0.endOffset)" }
    table.column("Segments", style: .number) { "\(number: $0.segments)" }
    table.column("Size", style: .number, order: "bytes") { .size($0.bytes, without: $0.remoteRecords) }
    table.column("Queued", style: .number) { "\(number: $0.queued)" }
    table.column("Leader epoch", style: .number) { "\(number: $0.leaderEpoch)" }
    table.column("Newest record") { .recordTime($0.newestTimestamp) }
    return body + table.markup(page, request)
  }

  private static func settings(of topic: Usage, _ request: PageCall) async -> Markup {
    let defaults = TopicChange(TopicSettings()).textsByKey
    let name = ["topic": topic.topic]
    var table = Table<(key: String, meaning: String, accepted: String)>("Settings")
    table.column("Setting") { "<span class='mono'>\($0.key)</span>" }
    table.column("Value") {
      let value = topic.settings[$0.key]
      return value == defaults[$0.key] ? "\(value)" : "<strong>\(value)</strong>"
    }
    table.column("Default") { "<span class='muted'>\(defaults[$0.key])</span>" }
    table.column("Meaning", style: .wide) { .text($0.meaning) }
    if topic.isSystem { return table.markup(TopicChange.descriptions) }
    table.column("", style: .actions) {
      request.button(TopicActions.change, ["topic": topic.topic, "setting": $0.key], style: .small)
    }
    var buttons = [request.button(TopicActions.delete, name, style: .danger)]
    if topic.cleanup.compacts { buttons.insert(request.button(TopicActions.compact, name), at: 0) }
    if topic.cleanup.deletes { buttons.insert(request.button(TopicActions.applyRetention, name), at: 0) }
    let history = await request.part { try await lastChange(of: topic.topic, request) }
    return Markup.buttons(buttons) + history + table.markup(TopicChange.descriptions)
  }

  /// Only the recent part of the audit is searched.
  private static func lastChange(of topic: String, _ request: PageCall) async throws -> Markup {
    guard request.allows(NodeOperations.audit) else { return "" }
    var recent = ListRequest(limit: 500)
    recent.filter = "subject=\(topic),operation=\(TopicOperations.alter.route.name),outcome=succeeded"
    guard let entry = try await request.call(NodeOperations.audit, recent).items.first else { return "" }
    return "<p class='muted'>Last changed by \(entry.actor) at \(entry.time).</p>"
  }
}

extension TopicsPage.Usage {
  fileprivate var cleanup: TopicSettings.Cleanup {
    settings["cleanup"].flatMap { .init(rawValue: $0) } ?? .delete
  }
}

extension Markup {
  /// A timestamp in milliseconds. A producer may set any number, even one that no `Timestamp` can hold.
  static func recordTime(_ milliseconds: Int64?, isPrecise: Bool = false) -> Markup {
    guard let milliseconds, milliseconds >= 0 else { return "\(time: nil)" }
    guard milliseconds <= Int64.max / 1_000_000 else { return "\(milliseconds) ms" }
    let time = Timestamp(nanoseconds: milliseconds * 1_000_000)
    return isPrecise ? "\(preciseTime: time)" : "\(time: time)"
  }
}

extension Markup {
  /// The size of a topic or partition, of which the disk may lack the oldest records.
  static func size(_ bytes: Int, without remoteRecords: Int) -> Markup {
    remoteRecords == 0 ? "\(bytes: bytes)" : "\(bytes: bytes) cached, more in Kafka"
  }
}
