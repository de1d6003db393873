import AdminGateway
import JSON
import Node
import Operations
import Runtime

enum ConfigurationPage {
  private typealias Report = NodeOperations.ConfigurationReport

  static let section = Section(
    .configuration, routes: [.page("/configuration", show)], actions: [reloadCertificates, testAlert])

  private static func show(_ request: PageCall) async throws -> View {
    let report = try await request.call(NodeOperations.configuration, .init(format: nil))
    var view = View(
      "Configuration",
      summary:
        "The settings with which this node has started. To change one, edit its source and restart the node.")
    view.body = request.tabs([
      ("set", "Keys that are set"), ("all", "All keys"), ("certificates", "Certificates"),
      ("alerts", "Alerts"),
    ])
    switch request["tab"] {
    case "certificates":
      if !report.certificates.isEmpty { view.actions = [request.button(reloadCertificates)] }
      view.body += certificates(report.certificates, now: request.now)
    case "alerts":
      if report.entries.contains(where: { $0.key == "alerts.webhook" && $0.value != .null }) {
        view.actions = [request.button(testAlert)]
      } else {
        view.body += .off(
          "The node can post everything that needs attention to a webhook, such as that of a chat.",
          key: "alerts.webhook")
      }
      view.body += keys.markup(report.entries.filter { $0.key.hasPrefix("alerts.") })
    default:
      let entries = report.entries.filter { request["tab"] == "all" || $0.source != "default" }
      let page = try Page(entries, request.list(ListRequest(), searching: "key"), sortedBy: \.key)
      view.body += keys.markup(page, request)
    }
    return view
  }

  private static var keys: Table<Report.Entry> {
    func text(_ value: JSONValue) -> Markup {
      let lines = Self.lines(of: value, at: [])
      return lines.isEmpty
        ? "<span class='muted'>not set</span>"
        : lines.prefix(200).map(Markup.code).joined(separator: "<br>")
          + Markup.when(lines.count > 200, "<br>…")
    }
    var table = Table<Report.Entry>("Configuration keys")
    table.search = "Filter by key"
    table.column("Key", style: .wide) {
      "<strong class='mono'>\($0.key)</strong><br><small>\(prose: $0.meaning)</small>"
    }
    table.column("Value", style: .wide) { text($0.value) }
    table.column("Default") { text($0.default) }
    table.column("Source", style: .wide) { "<small>\($0.source)</small>" }
    table.empty = .empty(
      "Every key has its default",
      "Keys are set in a YAML file, by environment variables, or with <code>--set</code>.",
      action: .button("Show all keys", to: Link("configuration").with("tab", "all")))
    return table
  }

  /// One line for each value within a list or map, after its path.
  private static func lines(of value: JSONValue, at path: [String]) -> [String] {
    if let object = value.object {
      return object.members.flatMap { lines(of: $0.value, at: path + [$0.key]) }
    }
    if let array = value.array { return array.flatMap { lines(of: $0, at: path) } }
    if value == .null { return [] }
    let text = value.string ?? value.text()
    return [path.isEmpty ? text : "\(path.joined(separator: ".")): \(text)"]
  }

  private static func certificates(_ certificates: [Report.Certificate], now: Timestamp) -> Markup {
    var table = Table<Report.Certificate>("Certificates")
    table.column("Listener") { .text($0.listener) }
    table.column("Subject", style: .wide) { .text($0.subject) }
    table.column("Valid until") { "\($0.notAfter)" }
    table.column("State", style: .wide) { certificate in
      let left = certificate.notAfter.seconds - now.seconds
      if left < 0 { return .state(.bad, "expired") }
      if let failure = certificate.failure { return "\(Markup.state(.warning, "reload failed")) \(failure)" }
      return left < NodeOverview.certificateNotice ? .state(.warning, "expires soon") : .state(.good, "valid")
    }
    table.empty = .empty(
      "No certificates", "No port uses TLS. An entry under <code>tls</code> turns TLS on.")
    return table.markup(certificates)
  }

  private static let reloadCertificates = Action(
    "reload-certificates", "Reload certificates", NodeOperations.reloadCertificates
  ) { _, form in
    form.text =
      "<p>The node reads its certificates, tokens and other secrets again, as on SIGHUP. Clients whose token has changed lose their access.</p>"
    form.done = { reloaded in
      let keys = reloaded.needRestart.joined(separator: ", ")
      let rest = keys.isEmpty ? "" : " These keys need a restart: \(keys)."
      return Done("The certificates, tokens and secrets have been reloaded.\(rest)")
    }
  }

  private static let testAlert = Action("test-alert", "Send a test", MonitoringOperations.testAlert) {
    _, form in
    form.text = "<p>The node posts one notice with the status <code>test</code> to its webhook.</p>"
    form.command = "alerts test"
    form.done = { _ in Done("The webhook has accepted the notice.") }
  }
}
