import AdminGateway
import Declarations
import DeclaredProjections
import Node
import Operations

enum ProjectionActions {
  static let all = [verify, rebuild, skip, dropGeneration, declare, drop, sendRejects]

  static let verify = Action("verify-projection", "Verify", ProjectionOperations.verify) { request, form in
    form.title = "Verify \(try request.required("projection"))"
    form.text = """
      <p>The node replays the log into temporary tables, and compares every row with the tables in use. \
      This changes nothing, but needs as much free space as the tables.</p>
      """
    form.fields = [.hidden("projection")]
    form.command = "replay --verify --projection={projection}"
  }

  static let rebuild = Action("rebuild-projection", "Rebuild", ProjectionOperations.rebuild) {
    request, form in
    form.title = "Rebuild \(try request.required("projection"))"
    form.text = """
      <p>The node builds new tables from the log. The present ones serve queries until the new ones have caught up, \
      so there must be space for both.</p>
      """
    form.fields = [.hidden("projection"), acceptLoss]
    form.command = "replay --projection={projection} --accept-loss={accept_loss}"
  }

  private static let acceptLoss = Field.checkbox(
    "accept_loss", "Build even if the log has lost events", help: "The new tables will lack their effects.")

  static let skip = Action("skip-event", "Skip the event", ProjectionOperations.skip) { request, form in
    let name = try request.required("projection")
    let offset = try request.required("offset")
    form.text = """
      <p>\(Markup.code(name)) will continue after offset \(offset), and its tables will lack the effects of that event. \
      The decision is stored in the log, so rebuilds skip the event too.</p>
      """
    form.fields = [
      .hidden("projection"), .hidden("partition"), .hidden("offset"),
      .text("reason", "Reason", help: "It is stored with the decision.", isRequired: true),
    ]
    form.isDestructive = true
    form.command = "projections skip {projection} --partition={partition} --offset={offset} --reason={reason}"
    form.done = { Done("Offset \(offset) of \($0.partition) is skipped.") }
  }

  static let dropGeneration = Action("drop-generation", "Delete", ProjectionOperations.drop) {
    request, form in
    form.title =
      "Delete generation \(try request.required("generation")) of \(try request.required("projection"))"
    form.text =
      "<p>This frees the space of tables that are not in use. The current tables and the events remain.</p>"
    form.fields = [.hidden("projection"), .hidden("generation")]
    form.isDestructive = true
    form.command = "projections drop {projection} {generation}"
    form.done = { Done("Deleted \($0.tables).") }
  }

  // MARK: Declared projections

  static func editButton(_ name: String, _ request: PageCall) -> Markup {
    request.button(declare, ["edit": name], label: "Edit the declaration")
  }

  static let declare = Action("declare-projection", "Declare a projection", DeclaredOperations.apply) {
    request, form in
    var name = Field.text("projection", "Name", placeholder: "shop", isRequired: true)
    var text = Field.lines(
      "text", "Declaration", value: template(topic: request["from"] ?? "orders"),
      help:
        "`@from` names the topic. Each `@on` names a type of event and the fields that its statements use.",
      isRequired: true)
    if let edited = request["edit"] {
      form.title = "Edit \(edited)"
      form.detectsChanges = true
      name = .hidden("projection", value: edited)
      text.value = try await StatusTabs.revisions(of: edited, request).first?.text
    }
    form.submit = "Apply"
    form.fields = [
      name, text, acceptLoss,
      .checkbox("accept_changes", "Apply even if rows of a guarded projection change"),
    ]
    form.command =
      "projections apply {projection}.sql --accept-loss={accept_loss} --accept-changes={accept_changes}"
    form.preview = { plan(try await request.line(of: DeclaredOperations.plan, $0)) }
  }

  private static func template(topic: String) -> String {
    """
    -- @from \(topic) typed by field type

    create table orders (id text primary key, cents integer not null);

    -- @on OrderPlaced (id text, cents integer)
    insert into orders (id, cents) values (:id, :cents)
    on conflict (id) do nothing;

    """
  }

  private static func plan(_ plan: DeclaredAPI.Applied) -> Markup {
    let effect: Markup =
      switch plan.action {
      case .none: "The declaration is unchanged."
      case .create: "The projection will be created."
      case .update: "The existing projection will be updated, and keeps its rows."
      case .rebuild: "The tables of the existing projection will be rebuilt: \(plan.reason)."
      }
    let warnings = plan.warnings.map { Markup.notice(.warning, "Line \($0.line): \(prose: $0.message)") }
    return "<p><strong>\(effect)</strong></p><p>\(plan.summary)</p>\(plan.changes.map(rows))\(warnings)"
  }

  private static func rows(_ changes: RowChanges) -> Markup {
    let tables = changes.tables.map { table -> Markup in
      let lines = table.examples.flatMap { [$0.before.map { "- " + $0 }, $0.after.map { "+ " + $0 }] }
        .compactMap { $0 }
      return
        "<p>\(table.summary)</p>\(Markup.when(!lines.isEmpty, "<pre>\(lines.joined(separator: "\n"))</pre>"))"
    }
    let rejections = changes.rejections.map { Markup.notice(.warning, "\($0)") }
    let consent = Markup.notice(
      .warning, "The guard has acknowledged these rows, so you have to accept the changes.")
    let due = changes.dueRows.map { Markup.notice(.warning, "\($0), so you have to accept the changes.") }
      .joined()
    return "\(tables)\(rejections)\(due)\(Markup.when(changes.needsConsent && changes.due.isEmpty, consent))"
  }

  static let drop = Action("drop-projection", "Drop", DeclaredOperations.drop) { request, form in
    let name = try request.required("projection")
    form.title = "Drop \(name)"
    form.text =
      "<p>The projection ends, and its tables can no longer be queried. Its events remain in the log.</p>"
    form.fields = [
      .hidden("projection"),
      .checkbox(
        "tables", "Delete its tables", help: "They can be rebuilt only while the log has all their events."),
      .checkbox("topics", "Delete its change topics"),
    ]
    form.confirmation = name
    form.command = "projections drop {projection} --tables={tables} --topics={topics}"
    form.done = { _ in Done("Dropped \(name).", at: Link("projections")) }
  }

  static let sendRejects = Action("send-rejects", "Copy to a topic", DeclaredOperations.sendRejects) {
    _, form in
    form.text = "<p>The topic gets each rejected event that it does not have yet.</p>"
    form.fields = [.hidden("projection"), .text("to", "Topic", isRequired: true)]
    form.command = "projections rejects {projection} --topic={to}"
  }
}
