import AdminGateway
import Node
import Operations
import Runtime

/// The changes that were made or refused, and the sign-ins.
enum AuditPage {
  static let section = Section(.audit, routes: [.page("/audit", show)])

  /// The filter of the API applies to one page of the audit, so a search reads several until it has found this many entries.
  private static let entriesMinimum = 50
  private static let pagesMaximum = 20

  private static let fields: [Field] = [
    .text("subject", "Subject"), .text("actor", "User"), .text("operation", "Operation"),
    .choice(
      "outcome", "Outcome", [("", "any")] + ["succeeded", "failed", "refused", "stopped"].map { ($0, $0) }),
  ]

  private static func show(_ request: PageCall) async throws -> View {
    let conditions = fields.compactMap { field in request[field.name].map { "\(field.name)~\($0)" } }
    var view = View(
      "Audit",
      summary:
        "Every change and sign-in of the last 400 days, with its user and its outcome, the newest first.")
    var list = ListRequest()
    var entries = [AuditEntry]()
    list.filter = conditions.joined(separator: ",")
    list.cursor = request["cursor"]
    for _ in 0..<pagesMaximum {
      let page = try await request.call(NodeOperations.audit, list)
      entries += page.items
      list.cursor = page.next
      if page.next == nil || entries.count >= entriesMinimum { break }
    }
    var table = Table<AuditEntry>("Audit")
    table.empty =
      conditions.isEmpty
      ? .empty("No entries", "Nothing has been changed yet.")
      : .empty(
        "No matches",
        list.cursor == nil ? "No entry matches this filter." : "The next page searches older entries.",
        action: .button("Clear the filter", to: Link("audit")))
    table.column("Time") { "\($0.time)" }
    table.column("User") { $0.actor.isEmpty ? "<span class='muted'>unknown</span>" : .text($0.actor) }
    table.column("From") { .text($0.address) }
    table.column("Operation") { "<span class='nowrap'>\($0.operation)</span>" }
    table.column("Subject", style: .wide) { .text($0.subject) }
    table.column("Outcome") {
      "\(Markup.state(tone(of: $0.outcome), $0.outcome.rawValue)) <small>\($0.code)</small>"
    }
    table.column("Request") {
      .link(
        "<span class='mono'>\($0.requestID.suffix(8))</span>",
        to: Link("logs").with("request_id", $0.requestID))
    }
    view.body =
      request.filters(fields, submit: "Filter")
      + table.markup(latest(of: entries), next: list.cursor, request)
    if conditions.isEmpty && request["cursor"] == nil { view.refreshSeconds = 5 }
    return view
  }

  /// Leaves out the beginning of each change whose end is shown.
  private static func latest(of entries: [AuditEntry]) -> [AuditEntry] {
    var seen: Set<[String]> = []
    return entries.filter {
      seen.insert([$0.requestID, $0.actor, $0.operation, $0.subject]).inserted || $0.outcome != .begun
    }
  }

  private static func tone(of outcome: AuditEntry.Outcome) -> Tone {
    switch outcome {
    case .begun: .info
    case .succeeded: .good
    case .failed: .bad
    case .refused: .warning
    case .stopped: .off
    }
  }
}
