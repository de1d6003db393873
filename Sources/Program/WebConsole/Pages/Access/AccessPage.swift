import AdminGateway
import EventLog
import HTTP
import Node
import Operations
import Runtime

/// The principals, and the sessions of the console.
enum AccessPage {
  static let section = Section(
    .access, routes: [.page("/access", show)], actions: [add, change, rotate, revoke, makeLink, endSession])

  private static func show(_ request: PageCall) async throws -> View {
    var view = View(
      "Access",
      summary: "The people and programs that may use this node, and the browsers that are signed in.")
    view.actions = [request.button(makeLink), request.button(add, style: .primary)]
    view.body = request.tabs([("principals", "Principals"), ("sessions", "Sessions")])
    view.body += try await request["tab"] == "sessions" ? sessions(request) : principals(request)
    view.refreshSeconds = 10
    return view
  }

  private static func principals(_ request: PageCall) async throws -> Markup {
    let page = try await request.call(AccessOperations.list, request.list(ListRequest(), searching: "name"))
    var table = Table<AccessOperations.Entry>("Principals")
    table.search = "Filter by name"
    table.empty = .empty(
      "No principals", "A principal has one secret for the console, the APIs, Kafka clients and files.",
      action: request.button(add))
    table.column("Name", order: "name") { "<strong>\($0.name)</strong>" }
    table.column("Right", order: "right") { .tag($0.right.rawValue) }
    table.column("Applies to", style: .wide) { .text(scope(of: $0)) }
    table.column("Source", order: "source") { entry in
      entry.source == .log ? "added by \(entry.addedBy)" : .text(entry.source.rawValue)
    }
    table.column("Added", order: "added_at") { "\(time: $0.addedAt)" }
    table.column("", style: .actions) { entry in
      let buttons = [
        request.button(change, ["name": entry.name], style: .small),
        request.button(rotate, ["name": entry.name], style: .small),
        request.button(revoke, ["name": entry.name], style: .small),
      ]
      return .when(entry.source == .log, Markup.buttons(buttons))
    }
    return table.markup(page, request)
  }

  private static func scope(of entry: AccessOperations.Entry) -> String {
    let projections = entry.projections.map { "\($0.key) (\($0.value.rawValue))" }.sorted()
    let lists = [
      ("topics", entry.topics), ("groups", entry.groups), ("transactional IDs", entry.transactionalIds),
      ("projections", projections), ("servers", entry.servers),
    ]
    var parts = ![.none, .report].contains(entry.right) && entry.topics.isEmpty ? ["all topics"] : []
    for (kind, names) in lists where !names.isEmpty {
      let rest = names.count > 8 ? " and \(names.count - 8) more" : ""
      parts.append("\(kind) \(names.prefix(8).joined(separator: ", "))\(rest)")
    }
    if let files = entry.files { parts.append("files (\(files.right.rawValue), as user \(files.uid))") }
    return parts.joined(separator: "; ")
  }

  private static func sessions(_ request: PageCall) async throws -> Markup {
    var list = ListRequest()
    list.order = "-used_at"
    let page = try await request.call(SessionOperations.list, request.list(list, searching: "actor"))
    var table = Table<SessionOperations.Entry>("Sessions")
    table.search = "Filter by user"
    table.empty = .empty("No sessions", "Users whom a proxy signs in have their sessions there.")
    table.column("User", order: "actor") { entry in
      "<strong>\(entry.actor)</strong> \(Markup.when(entry.id == request.visitor.sessionID, .state(.info, "this browser")))"
    }
    table.column("Right", order: "right") { .tag($0.right) }
    table.column("Signed in by", order: "method") {
      .text($0.method.rawValue)
    }
    table.column("Address", order: "address") { .text($0.address) }
    table.column("Since", order: "started_at") { "\(time: $0.startedAt)" }
    table.column("Last used", order: "used_at") { "\(time: $0.usedAt)" }
    table.column("", style: .actions) { request.button(endSession, ["id": $0.id], style: .small) }
    return table.markup(page, request)
  }

  // MARK: Actions

  /// The rights that the visitor may give.
  private static func rights(_ request: PageCall) -> [(String, String)] {
    let all = [
      ("observe", "observe: see names and numbers, but no contents"),
      ("read", "read: also see records and tables"), ("append", "append: also write records"),
      ("manage", "manage: also change topics, the cluster and access"),
      ("node", "node: also see files and all private data"),
    ]
    return request.caller.seesPrivateData ? all : Array(all.dropLast())
  }

  private static let add = Action("add-principal", "Add principal", AccessOperations.add) { request, form in
    form.fields = [
      .text("name", "Name", help: "Letters, digits, dashes and underscores.", isRequired: true),
      .choice(
        "right", "Right",
        rights(request) + [("report", "report: only report the volume server of this name")], value: "read"),
      .text(
        "topics", "Only these topics",
        help: "A topic, or a pattern such as `shop.*`. `varve access add` takes several.",
        placeholder: "all topics"),
    ]
    form.command = "access add {name} --right={right} --topic={topics}"
    form.done = { showSecret($0) }
  }

  private static func showSecret(_ credentials: AccessOperations.Credentials) -> Done {
    Done(
      showing:
        "<p>This is the secret of <strong>\(credentials.name)</strong>. Copy it now, because it is not shown again.</p>\(Markup.block(credentials.secret))"
    )
  }

  private static let change = Action("change-principal", "Change", AccessOperations.change) { request, form in
    let name = try request.required("name")
    form.title = "Change \(name)"
    form.text =
      "<p>The secret stays. Open streams and sessions end, and clients have the new rights when they reconnect.</p>"
    form.fields = [
      .hidden("name"), .choice("right", "Right", [("", "unchanged")] + rights(request)),
      .text(
        "topics", "Only these topics",
        help:
          "A topic, or a pattern such as `shop.*`, which replaces the present list. `varve access change` takes several.",
        placeholder: "unchanged"),
    ]
    form.command = "access change {name} --right={right} --topic={topics}"
    form.done = { _ in Done("\(name) is changed.") }
  }

  private static let rotate = Action("rotate-secret", "New secret", AccessOperations.rotate) {
    request, form in
    let name = try request.required("name")
    form.title = "Give \(name) a new secret"
    form.text =
      "<p>The present secret stops working at once, also for open connections, mounts and sessions.</p>"
    form.fields = [.hidden("name")]
    form.command = "access rotate {name}"
    form.confirmation = name
    form.done = { showSecret($0) }
  }

  private static let revoke = Action("revoke-principal", "Revoke", AccessOperations.revoke) { request, form in
    let name = try request.required("name")
    form.title = "Revoke \(name)"
    form.text =
      "<p>Its secret stops working at once. Its connections, mounts and sessions end, and so do the links that it has made.</p>"
    form.fields = [.hidden("name")]
    form.command = "access revoke {name}"
    form.confirmation = name
    form.done = { _ in Done("\(name) is revoked.") }
  }

  private static let makeLink = Action("make-link", "Make a sign-in link", SessionOperations.link) {
    request, form in
    form.text = "<p>The link signs in the first browser that opens it.</p>"
    form.submit = "Make the link"
    form.fields = [
      .choice("right", "Right", rights(request), value: "read"),
      .choice(
        "valid_seconds", "Must be opened within",
        [("900", "15 minutes"), ("28800", "8 hours"), ("604800", "7 days")]),
    ]
    form.command = "console link --right={right} --for={valid_seconds}s"
    form.done = { link in
      Done(
        showing: """
          <p>The link works once, until \(time: link.expiresAt). The audit will show its user as <code>\(link.actor)</code>.</p>\
          \(Markup.block(request.startPage + link.path))
          """)
    }
  }

  private static let endSession = Action("end-session", "End session", SessionOperations.end) {
    request, form in
    let isOwn = try request.required("id") == request.visitor.sessionID
    form.text =
      "<p>\(isOwn ? "This" : "That") browser is signed out on all nodes. A token that it has used stays valid.</p>"
    form.fields = [.hidden("id")]
    form.command = "console end {id}"
    form.isDestructive = true
    form.done = { _ in Done("The session has ended.", at: isOwn ? Link("sign-in") : nil) }
  }
}

extension PageCall {
  /// The console's address as the browser knows it. Only the referrer reveals the prefix under which a proxy serves it.
  fileprivate var startPage: String {
    let page = head.fields["referer"]?.prefix { $0 != "?" } ?? ""
    guard page.hasPrefix(origin + "/"), let own = ["/access", head.path].first(where: { page.hasSuffix($0) })
    else { return origin + "/" }
    return "\(page.dropLast(own.count))/"
  }
}
