import AdminGateway
import Node
import Operations
import Runtime

enum LogsPage {
  static let section = Section(.logs, routes: [.page("/logs", show)], actions: [changeLevels, resetLevels])

  private static let tones: KeyValuePairs<String, Tone> = [
    "trace": .off, "debug": .off, "info": .info, "warning": .warning, "error": .bad, "critical": .bad,
  ]

  private static func show(_ request: PageCall) async throws -> View {
    let levels = try await request.call(MonitoringOperations.logLevels, Nothing())
    let isPaused = request["paused"] != nil || request["cursor"] != nil
    let nodes = try await NodeChoice(request)
    var view = View(
      "Logs",
      summary: nodes.showsAll
        ? "The latest log lines of all nodes. Choose a node to see older lines, or to change its levels."
        : "The latest 10,000 log lines of the node \(levels.node), the newest first.")
    view.body = nodes.links(offersAll: true)
    view.state = isPaused ? .state(.off, "paused") : .state(.busy, "live")
    view.refreshSeconds = isPaused ? nil : 3
    let toggled = request.link.with("cursor", nil).with("paused", isPaused ? nil : "true")
    view.actions = [.button(isPaused ? "Follow" : "Pause", to: toggled)]
    if !nodes.showsAll { view.actions.append(request.button(changeLevels)) }
    if let until = levels.until, !nodes.showsAll {
      view.actions.append(request.submitButton(resetLevels))
      view.body += .notice(
        .info,
        "The levels are \(Markup.code(levels.levels)) until \(until), and then \(Markup.code(levels.configured)) again."
      )
    }
    let fields: [Field] = [
      .text("text", "Text"), .text("request_id", "Request ID"),
      .choice("level", "Lowest level", [("", "all")] + tones.dropFirst().map { ($0.key, $0.key) }),
      .choice("module", "Module", [("", "all")] + levels.modules.map { ($0, $0) }),
    ]
    view.body += request.filters(fields, keeping: ["paused", "on"])
    view.body += await request.part { try await lines(of: nodes, request) }
    return view
  }

  private static func lines(of nodes: NodeChoice, _ request: PageCall) async throws -> Markup {
    var query = MonitoringOperations.LogQuery()
    query.text = request["text"]
    query.requestID = request["request_id"]
    query.level = request["level"]
    query.module = request["module"]
    query.cursor = request["cursor"]
    let (pages, missing) = try await nodes.collect { [query] in
      [try await $0.call(MonitoringOperations.logLines, query)]
    }
    var rows = pages.flatMap { node, page in page.items.map { (node: node, line: $0) } }
    if nodes.showsAll { rows.sort { $0.line.time?.nanoseconds ?? 0 > $1.line.time?.nanoseconds ?? 0 } }
    var table = Table<(node: String?, line: MonitoringOperations.LogLine)>("Log lines")
    table.column("Time") { "\(time: $0.line.time)" }
    if nodes.showsAll { table.column("Node") { "\($0.node)" } }
    table.column("Level") { _, line in
      .state(tones.first { $0.key == line.level }?.value ?? .info, line.level)
    }
    table.column("Module") { .text($0.line.module) }
    table.column("Message", style: .wide) { _, line in
      let fields = line.fields.map { "\($0.key)=\($0.value)" }.sorted().joined(separator: "  ")
      let link = line.requestID.map { Markup.link(.text($0), to: Link("logs").with("request_id", $0)) }
      return "\(line.message) <span class='mono muted'>\(fields) \(link)</span>"
    }
    table.empty = .empty(
      "No lines match", "Each node keeps its own lines, and only those that it has logged since its start.")
    return missing
      + table.markup(
        Array(rows.prefix(try query.checkedLimit())), next: nodes.showsAll ? nil : pages.first?.item.next,
        request)
  }

  private static let changeLevels = Action(
    "change-log-levels", "Change levels", MonitoringOperations.setLogLevels
  ) { request, form in
    let current = try await request.call(MonitoringOperations.logLevels, Nothing())
    form.text = "<p>Afterwards the node returns to \(Markup.code(current.configured)) by itself.</p>"
    form.fields = [
      .text(
        "levels", "Levels", value: current.levels,
        help: "A level for all modules, and others for single ones: info,kafka=debug,sync=off",
        isRequired: true),
      .choice(
        "seconds", "Duration", [("300", "5 minutes"), ("3600", "1 hour"), ("86400", "1 day")], value: "3600"),
    ]
    form.command = "logging set --levels={levels} --seconds={seconds}"
    form.done = { _ in Done("The log levels have been changed.") }
  }

  private static let resetLevels = Action(
    "reset-log-levels", "Reset levels", MonitoringOperations.setLogLevels
  ) { _, form in
    form.command = "logging set"
    form.done = { _ in Done("The configured log levels apply again.") }
  }
}
