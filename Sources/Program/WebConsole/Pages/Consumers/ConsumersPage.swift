import AdminGateway
import CommandLine
import Core
import KafkaGateway
import Node
import Operations

/// The consumers of the log and the groups of Kafka clients, with their lag.
enum ConsumersPage {
  typealias Summary = ConsumerOperations.Summary
  typealias Position = ConsumerOperations.Position

  static let section = Section(
    .consumers, routes: [.page("/consumers", list), .page("/consumers/positions", show)],
    actions: [reset, remove, deleteGroup])

  private static func list(_ request: PageCall) async throws -> View {
    var view = View(
      "Consumers",
      summary:
        "A consumer stores how far it has read a topic. Its lag is the number of records after that position."
    )
    try await addList(of: nil, to: &view, request)
    return view
  }

  static func addList(of topic: String?, to view: inout View, _ request: PageCall) async throws {
    let page = try await request.call(
      ConsumerOperations.list, request.list(UsageOperations.Request(topic: topic), searching: "consumer"))
    var table = Table<Summary>("Consumers")
    table.search = "Filter by name"
    table.empty = .empty(
      "No consumers", "A program or a group of Kafka clients appears here when it commits its first position."
    )
    table.column("Name", order: "consumer") {
      .link(
        .text($0.consumer),
        to: Link("consumers", "positions").with("consumer", $0.consumer).with("kind", $0.kind))
    }
    table.column("Kind", order: "kind") { .text($0.isGroup ? "Kafka group" : $0.kind) }
    table.column("State", cell: state)
    if topic == nil {
      table.column("Topics") {
        let links = $0.topics.prefix(3).map { Markup.link(.text($0), to: Link("topics", $0)) }
        return links.joined(separator: ", ") + .when($0.topics.count > 3, " and \($0.topics.count - 3) more")
      }
    }
    table.column("Lag", style: .number, order: "lag") { "\(number: $0.lag)" }
    table.column("Last commit") { .recordTime($0.committedAt) }
    view.body += table.markup(page, request)
    view.refreshSeconds = page.total > 1000 || request["q"] != nil ? 30 : 3
  }

  private static func state(of consumer: Summary) -> Markup {
    if consumer.bytesHeldBack > 0 {
      return .state(.warning, "holds back \(ByteSize(bytes: consumer.bytesHeldBack).approximate)")
    }
    guard consumer.isGroup else {
      return consumer.lag == 0 ? .state(.good, "caught up") : .state(.info, "behind")
    }
    guard let members = consumer.members, members > 0 else { return .state(.off, "no members") }
    return consumer.state == "Stable"
      ? .state(.good, members.counted("member")) : .state(.busy, "rebalancing")
  }

  // MARK: One consumer

  private static func selection(_ request: PageCall) throws -> ConsumerOperations.Selection {
    .init(consumer: try request.required("consumer"), isGroup: request["kind"] == ConsumerState.groupKind)
  }

  private static func show(_ request: PageCall) async throws -> View {
    let details = try await request.call(ConsumerOperations.describe, selection(request))
    let consumer = details.summary
    var view = View(consumer.consumer)
    view.summary =
      consumer.isGroup
      ? "A group of Kafka clients. Retention does not wait for it."
      : "A \(consumer.kind) of the log. Retention keeps the records after its positions."
    view.state = state(of: consumer)
    view.refreshSeconds = 3
    let name = ["consumer": consumer.consumer, "kind": consumer.kind]
    view.actions = [
      request.button(reset, name),
      request.button(consumer.isGroup ? deleteGroup : remove, name, style: .danger),
    ]
    if consumer.bytesHeldBack > 0 {
      view.body += .notice(
        .warning,
        "This consumer keeps retention from deleting \(bytes: consumer.bytesHeldBack). If it is no longer used, remove it."
      )
    }
    let page = try Page(details.positions, request.list(ListRequest())) {
      "\($0.topic) \(1_000_000 + $0.partition)"
    }
    var table = positions()
    let largest = Double(details.positions.compactMap(\.lag).max() ?? 0)
    table.column("Lag", style: .number, order: "lag") { "\(number: $0.lag)" }
    table.column("Relative lag") {
      .meter(Double($0.lag ?? 0), of: largest, label: "Lag relative to the largest")
    }
    table.column("Last commit", order: "committed_at") { .recordTime($0.committedAt) }
    view.body += table.markup(page, request)
    if !details.members.isEmpty {
      var members = Table<GroupMember>("Members")
      members.column("Client") { .text($0.client) }
      members.column("Address") { .text($0.address) }
      members.column("Member ID", style: .code) { .text($0.id) }
      view.body += .panel("Members", members.beginning(of: details.members))
    }
    return view
  }

  private static func positions() -> Table<Position> {
    var table = Table<Position>("Positions")
    table.column("Partition") {
      let records = Link("topics", $0.topic).with("partition", String($0.partition))
      return .link("\($0.topic)-\($0.partition)", to: records.with("from", String(max(0, $0.position))))
    }
    table.column("Position", style: .number) { "\($0.position)" }
    return table
  }

  // MARK: Actions

  private static let activeMembers: Markup = "The group has active members. Stop its consumers first."

  static let reset = Action("reset-consumer", "Set positions", ConsumerOperations.reset) { request, form in
    let details = try await request.call(ConsumerOperations.describe, selection(request))
    form.title = "Set the positions of \(details.summary.consumer)"
    if !details.members.isEmpty { form.refusal = activeMembers }
    if !details.summary.isGroup {
      form.text = "<p>Stop the consumer first, or its next commit will undo this change.</p>"
    }
    form.fields = [
      .text(
        "position", "New position",
        help: "An offset, a time such as `2026-03-01T12:00:00Z`, an age such as `15m`, `beginning` or `end`.",
        isRequired: true),
      .choice("topic", "Topic", [("", "all")] + details.summary.topics.map { ($0, $0) }),
      .number("partition", "Partition", placeholder: "all"),
    ]
    form.request = {
      var reset = try selection(request)
      reset.topic = request["topic"]
      reset.partition = try request.integer("partition")
      reset.position = try request.required("position")
      return reset
    }
    form.preview = { reset in
      var table = positions()
      table.column("New position", style: .number) { "\($0.target ?? $0.position)" }
      table.column("Effect") {
        let distance = Int128($0.target ?? $0.position) - Int128($0.position)
        return distance == 0 ? "none" : "\(distance < 0 ? "repeats" : "skips") \(number: distance.magnitude)"
      }
      return table.beginning(of: try await request.call(ConsumerOperations.describe, reset).positions)
    }
    form.done = { Done("The position has been set in \($0.count.counted("partition")).") }
  }

  static let remove = Action("remove-consumer", "Remove", TopicOperations.removeConsumer) { request, form in
    let consumer = try await request.call(ConsumerOperations.describe, selection(request)).summary
    form.title = "Remove \(consumer.consumer)"
    form.text =
      "<p>Its positions are lost, and retention no longer waits for it. This frees \(bytes: consumer.bytesHeldBack) now.</p>"
    form.fields = [.hidden("consumer")]
    form.confirmation = consumer.consumer
    form.command = "log consumers remove {consumer}"
    form.done = { _ in Done("\(consumer.consumer) has been removed.", at: Link("consumers")) }
  }

  static let deleteGroup = Action("delete-group", "Remove", ConsumerOperations.deleteGroup) { request, form in
    let group = try await request.call(ConsumerOperations.describe, selection(request)).summary
    form.title = "Remove \(group.consumer)"
    form.text =
      "<p>Its offsets are lost. Clients that join it again start where their <code>auto.offset.reset</code> says.</p>"
    if group.members ?? 0 > 0 { form.refusal = activeMembers }
    form.fields = [.hidden("group", value: group.consumer)]
    form.confirmation = group.consumer
    form.done = { _ in Done("\(group.consumer) has been removed.", at: Link("consumers")) }
  }
}

extension ConsumersPage.Summary {
  fileprivate var isGroup: Bool { kind == ConsumerState.groupKind }
}

extension Table {
  /// The first rows, for a place that cannot have pages.
  fileprivate func beginning(of items: [Item]) -> Markup {
    let shown = Array(items.prefix(256))
    return markup(shown)
      + .when(
        items.count > shown.count, "<small>There are \(number: items.count - shown.count) more.</small>")
  }
}
