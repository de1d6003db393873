import AdminGateway
import Core
import Node
import Operations
import Runtime

/// The spaces of the sync server, and the other servers that it trusts.
enum SyncPage {
  static let section = Section(
    .sync, routes: [.page("/sync", list), .page("/sync/{space}", show)], actions: [setHome])

  private typealias Space = SyncStatusOperations.Space
  private typealias Server = SyncStatusOperations.Server

  private static let sealed = Markup.notice(
    .info,
    "Contents are sealed: devices encrypt records, files and the list of members, so this server knows only their number and size."
  )

  private static func list(_ request: PageCall) async throws -> View {
    var view = View(
      "Sync", summary: "Apps keep their encrypted data in spaces, which this server syncs between devices.")
    let purpose: Markup =
      "The sync server stores the end-to-end encrypted data of local-first apps. <code>varve sync try</code> starts one with trial accounts."
    if let off = try await request.offState(service: "sync", purpose) {
      view.body = off
      return view
    }
    view.actions = [.button("Connected devices", to: Link("connections").with("gateway", "sync"))]
    view.body = request.tabs([("spaces", "Spaces"), ("servers", "Other servers")])
    view.body += await request.part {
      request["tab"] == "servers" ? try await servers(request) : try await spaces(request)
    }
    view.refreshSeconds = 10
    return view
  }

  private static func spaces(_ request: PageCall) async throws -> Markup {
    var table = Table<Space>("Spaces")
    table.search = "Find a space by its ID"
    table.empty = .empty(
      "No spaces yet", "A user's personal space appears when an app syncs for the first time.")
    table.column("Space", style: .code) { .link(.text($0.space), to: Link("sync", $0.space)) }
    table.column("App") { .text($0.client) }
    table.column("Kind") { .tag($0.isShared ? "shared" : "personal") }
    table.column("Records", style: .number) { $0.records == nil ? "many" : "\(number: $0.records)" }
    table.column("Files", style: .number) { "\(number: $0.files)" }
    table.column("Size", style: .number) { "\(bytes: $0.bytes)" }
    table.column("Cursor", style: .number) { "\(number: $0.cursor)" }
    table.column("Home", cell: home)
    // A filter applies to one page at a time, while a whole ID is found at once.
    if let id = request["q"], UUID(id) != nil {
      return table.markup(
        [try await request.call(SyncStatusOperations.showSpace, .init(id))], next: nil, request)
    }
    let page = try await request.call(
      SyncStatusOperations.listSpaces, request.list(ListRequest(), searching: "space"))
    return table.markup(page, request) + sealed
  }

  private static func servers(_ request: PageCall) async throws -> Markup {
    func usage(_ quota: Server.Quota, _ text: Markup) -> Markup {
      let tone: Tone = quota.used < quota.maximum ? .info : .bad
      let meter = Markup.meter(Double(quota.used), of: Double(quota.maximum), label: "Quota used", tone: tone)
      return "<div class='progress'>\(meter)<small>\(text)</small></div>"
    }
    func count(_ quota: Server.Quota) -> Markup {
      usage(quota, "\(number: quota.used) of \(number: quota.maximum)")
    }
    var table = Table<Server>("Trusted servers")
    table.empty = .empty(
      "No other servers",
      "Users of different servers can share a space once each server has the other's key in <code>sync.federation.keys</code>."
    )
    table.column("Server", order: "server") { .text($0.server) }
    table.column("Keys", style: .wide) { server in
      server.keys.map { Markup.code(String($0.drop { $0 != "#" })) }.joined(separator: " ")
    }
    table.column("Records this hour") { count($0.records) }
    table.column("Bytes this hour") {
      usage($0.bytes, "\(bytes: $0.bytes.used) of \(bytes: $0.bytes.maximum)")
    }
    table.column("Invitations this hour") { count($0.invitations) }
    table.column("Calls to it", style: .number, order: "calls") { "\(number: $0.calls)" }
    table.column("Failed", style: .number, order: "failed_calls") { "\(number: $0.failedCalls)" }
    var keys = Table<SyncOperations.Keys.Key>("Signing keys")
    keys.empty = .empty("No signing key", "Generate one with <code>varve sync federation-keygen</code>.")
    keys.column("Key", style: .wide) { .code($0.id) }
    keys.column("State") {
      .state($0.state == .signs ? .good : $0.state == .published ? .info : .off, $0.state.rawValue)
    }
    let page = try await request.call(SyncStatusOperations.listServers, request.list(ListRequest()))
    let own = try await request.call(SyncOperations.listKeys, Nothing()).keys
    return table.markup(page, request) + .panel("This server's signing keys", keys.markup(own))
  }

  private static func show(_ request: PageCall) async throws -> View {
    let space = try await request.call(SyncStatusOperations.showSpace, .init(try request.required("space")))
    var view = View(
      space.space, summary: "A \(space.isShared ? "shared" : "personal") space of the app \(space.client).")
    view.actions = [request.button(setHome, ["space": space.space])]
    let note: Markup? = space.records == nil ? "too many to count" : nil
    view.body = .tiles([
      .tile("Records", "\(number: space.records)", note: note),
      .tile("Files", "\(number: space.files)", note: note),
      .tile("Size", "\(bytes: space.bytes)"),
      .tile("Membership", "\(number: space.membershipEntries)", note: "entries in the log of members"),
    ])
    view.body += .facts([
      ("Home", home(space)), ("Created", "\(time: space.created)"),
      ("Last change", "cursor \(number: space.cursor)"),
      ("Key generation", "\(space.keyGeneration)"),
    ])
    view.body += sealed
    return view
  }

  private static func home(_ space: Space) -> Markup { .text(space.homeServer ?? "this server") }

  private static let setHome = Action("set-space-home", "Set home server", SyncOperations.setHome) {
    request, form in
    let space = try await request.call(SyncStatusOperations.showSpace, .init(try request.required("space")))
    form.text =
      "<p>Requests for a space are forwarded to its home server, which must be trusted. No records are moved.</p>"
    form.fields = [
      .hidden("space"),
      .text(
        "server", "Home server", value: space.homeServer,
        help: "A domain or a URL. Leave it empty for this server."),
    ]
    form.detectsChanges = true
    let isOwn = (request.posted == nil ? space.homeServer : request["server"]) == nil
    form.command = isOwn ? "sync home {space}" : "sync home {space} {server}"
    form.done = { _ in Done("The home server was set.", at: Link("sync", space.space)) }
  }
}
