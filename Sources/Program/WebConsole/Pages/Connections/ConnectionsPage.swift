import AdminGateway
import CommandLine
import Node
import Operations
import Runtime

enum ConnectionsPage {
  static let section = Section(.connections, routes: [.page("/connections", list)], actions: [close])

  private static func list(_ request: PageCall) async throws -> View {
    var query = ListRequest()
    query.filter = request["gateway"].map { "gateway=\($0)" }
    let page = try await request.call(
      MonitoringOperations.connections, request.list(query, searching: "user"))
    var view = View(
      "Connections",
      summary:
        "The clients that are connected to \(request.node ?? "this node"), through any gateway but the admin port."
    )
    view.state = .tag("\(page.total) open")
    // Each refresh looks at all connections.
    view.refreshSeconds = min(30, 1 + page.total / 50)
    if request["gateway"] != nil {
      view.actions = [.button("All gateways", to: Link("connections").with("on", request.node))]
    }

    var table = Table<MonitoringOperations.Connection>("Connections")
    table.search = "Filter by user, or address~10.0."
    table.column("Gateway", order: "gateway") {
      .link(.text($0.gateway), to: Link("connections").with("gateway", $0.gateway).with("on", request.node))
    }
    table.column("User and client", style: .wide, order: "user") {
      "\($0.user ?? "anonymous") <small>\($0.client)</small>"
    }
    table.column("Address", style: .code, order: "address") { .text($0.address) }
    table.column("Open for", style: .number, order: "opened_at") {
      "\(duration: .seconds(request.now.seconds - $0.openedAt.seconds))"
    }
    table.column("Subscriptions", style: .number, order: "subscriptions") { "\(number: $0.subscriptions)" }
    table.column("Received", style: .number, order: "received_bytes") { "\(bytes: $0.receivedBytes)" }
    table.column("Sent", style: .number, order: "sent_bytes") { "\(bytes: $0.sentBytes)" }
    table.column("Per second", style: .number, order: "bytes_per_second") { "\(bytes: $0.bytesPerSecond)" }
    table.column("Queued", style: .number, order: "queued_bytes") { "\(bytes: $0.queuedBytes)" }
    table.column("", style: .actions) { request.button(close, ["id": $0.id], style: .small) }
    table.empty = .empty(
      "No connections",
      "Kafka, gRPC, sync and file clients appear here while they are connected. The overview has their addresses.",
      action: .button("See the services", to: Link()))
    view.body = try await NodeChoice(request).links(offersAll: false) + table.markup(page, request)
    return view
  }

  private static let close = Action("close-connection", "Close", MonitoringOperations.closeConnections) {
    request, form in
    let id = try request.required("id")
    var query = ListRequest()
    query.filter = "id=\(id)"
    form.title = "Close the connection"
    guard let found = try await request.call(MonitoringOperations.connections, query).items.first else {
      form.refusal = "This connection has already ended."
      return
    }
    form.text = """
      <p>The \(found.gateway) client at \(Markup.code(found.address)) gets no response to its requests in progress. \
      It may connect again, unless its access is revoked.</p>
      """
    form.fields = [.hidden("id")]
    if let user = found.user { form.fields.append(.checkbox("all", "Close all connections of \(user)")) }
    let user = request.field("all") == nil ? nil : found.user
    form.request = { MonitoringOperations.ConnectionSelection(id: user == nil ? id : nil, user: user) }
    form.fields.append(.hidden("user", value: found.user))
    form.command = user == nil ? "connections close --id={id}" : "connections close --user={user}"
    form.isDestructive = true
    form.done = { Done("Closed \($0.closed.counted("connection")).") }
  }
}
