import AdminGateway
import JSON
import Node
import Operations
import Runtime

/// Change data capture, and Bangumi's catalogue with its workers.
enum BangumiPage {
  static let section = Section(
    .catalogue, routes: [.page("/catalogue", show)], actions: [pause, resume, retry, readAgain])

  private static let countedTables = [
    ("Subjects", "chii_subjects"), ("Episodes", "chii_episodes"), ("Characters", "chii_characters"),
    ("Persons", "chii_persons"), ("Collections", "chii_subject_interests"),
  ]

  private static func show(_ request: PageCall) async throws -> View {
    var view = View(
      "Catalogue",
      summary: "Changes captured from MySQL, and the catalogue and workers of Bangumi that are built on them."
    )
    view.body = request.tabs([
      ("workers", "Capture and workers"), ("contents", "Contents"), ("search", "Search index"),
    ])
    if request["tab"] == "search" {
      view.body += await request.part { try await searchIndexes(request) }
      view.refreshSeconds = 5
      return view
    }
    if request["tab"] == "contents" {
      view.body += try await contents(request)
      return view
    }
    let workers = try await request.call(WorkerOperations.list, ListRequest()).items
    for capture in workers where capture.worker == .capture {
      let position =
        capture.state == .off ? "" : await request.part { try await source(of: capture, request) }
      view.body += panel(capture, position, request)
    }
    view.body += .columns(
      workers.filter { $0.worker != .capture }.map { panel($0, progress(of: $0, request), request) })
    view.refreshSeconds = 2
    return view
  }

  /// Counting the rows is expensive, so this tab does not refresh itself.
  private static func contents(_ request: PageCall) async throws -> Markup {
    let services = try await request.call(NodeOperations.overview, Nothing()).services
    let api = services.first { $0.name == "catalogue" }
    if let key = api?.keyToEnable {
      return .off("The catalogue serves the API of Bangumi, a site for anime, books and games.", key: key)
    }
    let state = Markup.state(api?.state == .ready ? .good : .warning, api?.state.rawValue ?? "off")
    let addresses = (api?.addresses ?? []).map(Markup.code).joined(separator: " ")
    let facts: [(String, Markup)] = [("API", "\(state) \(prose: api?.reason ?? "")"), ("Address", addresses)]
    if services.contains(where: { $0.name == "catalogue-tables" && $0.state == .off }) {
      return .facts(facts + [("Tables", "in the MySQL server")])
    }
    let tables = try await request.call(ProjectionOperations.tables, members: ["projection": "catalogue"])
    let link = Link("projections", "catalogue")
    let tiles = countedTables.map { name, table -> Markup in
      let rows = tables.first { $0.table == table }?.rows
      return .tile(name, "\(number: rows)", note: .text(table), link: link)
    }
    return .tiles(tiles)
      + .facts(facts + [("Tables", .link("\(tables.count) in the projection catalogue", to: link))])
  }

  private static func searchIndexes(_ request: PageCall) async throws -> Markup {
    let purpose: Markup = "The canal worker keeps subjects, characters and persons searchable in Meilisearch."
    if let off = try await request.offState(service: Worker.canal.rawValue, purpose) { return off }
    let states: [String: (tone: Tone, text: Markup)] = [
      "ready": (.good, "It has all changes but those in the canal worker's backlog."),
      "building": (.busy, "Searches find only some of its entries so far."),
      "failed": (
        .bad,
        "The engine refused its build. The <a href='\(Link("logs").with("text", "search index"))'>log</a> has the reason."
      ),
      "missing": (.bad, "The engine has lost it. The worker builds it when the node starts again."),
    ]
    var table = Table<WorkerOperations.SearchIndex>("Search indexes")
    table.column("Index") { .text($0.index) }
    table.column("State", style: .wide) {
      "\(Markup.state(states[$0.state]?.tone ?? .info, $0.state)) <small>\(states[$0.state]?.text)</small>"
    }
    table.column("Documents", style: .number) { "\(number: $0.documents)" }
    table.empty = .off(purpose, key: "bangumi.search_url")
    return table.markup(try await request.call(WorkerOperations.searchIndexes, ListRequest()).items)
  }

  // MARK: Workers

  private static func panel(_ status: WorkerOperations.Status, _ details: Markup, _ request: PageCall)
    -> Markup
  {
    let worker = status.worker
    if let key = status.keyToEnable {
      let advice: Markup =
        "<p>To turn it on, set \(Markup.code(key)) in the configuration and restart the node.</p>"
      return .panel(worker.title, advice, note: worker.purpose, actions: [.state(.off, "off")])
    }
    let parameters = ["worker": worker.rawValue]
    let button =
      status.state == .paused
      ? request.submitButton(resume, parameters, style: .small)
      : request.button(pause, parameters, style: .small)
    let state = Markup.state(status.state == .running ? .good : .warning, status.state.rawValue)
    let reason = status.reason.map { Markup.notice(.warning, "\(prose: $0)") }
    return .panel(worker.title, "\(reason)\(details)", note: worker.purpose, actions: [state, button])
  }

  private static func progress(of status: WorkerOperations.Status, _ request: PageCall) -> Markup {
    let processed: (String, Markup) = ("Processed", "\(number: status.processed) since the start")
    guard let topic = status.deadLetterTopic else {
      return .facts([processed, ("Reads", "a Kafka cluster"), rate(of: status)])
    }
    let letters: Markup =
      status.deadLetters == 0
      ? "0"
      : .link("\(number: status.deadLetters) in \(topic)", to: Link("topics", topic)) + " "
        + request.button(retry, ["worker": status.worker.rawValue], style: .small)
    return .facts([
      ("Backlog", "\(number: status.backlog)"), processed, ("Failed", letters), rate(of: status),
    ])
  }

  private static func rate(of status: WorkerOperations.Status) -> (String, Markup) {
    guard let rate = status.processedPerSecond else { return ("Rate", "not measured yet") }
    return ("Rate", "\(rate: rate) a second")
  }

  private static func source(of capture: WorkerOperations.Status, _ request: PageCall) async throws -> Markup
  {
    let status = try await request.call(CaptureOperations.status, Nothing())
    var position: [(String, Markup)] = [
      ("Source", .text(status.server.isEmpty ? "not reached yet" : status.server))
    ]
    if !status.file.isEmpty { position.append(("Binlog position", .code("\(status.file):\(status.offset)"))) }
    if !status.gtids.isEmpty { position.append(("GTIDs", .code(status.gtids))) }
    if !status.topics.isEmpty { position.append(("Partitions", "\(number: status.topics.count)")) }
    let pending = Markup.when(
      !status.pendingTables.isEmpty, ", and \(number: status.pendingTables.count) to be read")
    let progress: [(String, Markup)] = [
      ("Tables", "\(number: status.tables)\(pending)"), ("Last change", "\(time: capture.lastChange)"),
      ("Delay", capture.delayMs == nil ? "\(number: capture.delayMs)" : "\(number: capture.delayMs) ms"),
      rate(of: capture),
    ]
    var failures = Table<CaptureOperations.Status.FailedTable>("Failed tables")
    failures.column("Failed table") { .state(.bad, $0.table) }
    failures.column("Cause", style: .wide) { .text($0.cause) }
    failures.column("What to do", style: .wide) { "\(prose: $0.remedy)" }
    failures.column("Actions", style: .actions) {
      request.button(readAgain, ["table": $0.table], style: .small)
    }
    return .columns([.facts(position), .facts(progress)])
      + .when(!status.failedTables.isEmpty, failures.markup(status.failedTables))
  }

  // MARK: Actions

  private static let pause = Action("pause-worker", "Pause", WorkerOperations.pause) { request, form in
    let name = try request.required("worker")
    form.title = "Pause \(name)"
    form.text =
      "<p>The pause lasts until you resume it, also through a restart or a failover.</p><p>\(Worker(rawValue: name)?.effectOfPause)</p>"
    form.fields = [.hidden("worker")]
    form.command = "jobs pause {worker}"
    form.done = { _ in Done("\(name) is paused.", at: Link("catalogue")) }
  }

  private static let resume = Action("resume-worker", "Resume", WorkerOperations.resume) { request, form in
    let name = try request.required("worker")
    form.title = "Resume \(name)"
    form.fields = [.hidden("worker")]
    form.command = "jobs resume {worker}"
    form.done = { _ in Done("\(name) continues where it stopped.", at: Link("catalogue")) }
  }

  private static let retry = Action("retry-letters", "Retry", WorkerOperations.retry) { request, form in
    form.title = "Retry the failed messages of \(try request.required("worker"))"
    form.text =
      "<p>Remove the cause first, which each message has in its header <code>varve_error</code>. Those that fail again are counted again.</p>"
    form.fields = [.hidden("worker")]
    form.command = "jobs retry {worker}"
  }

  private static let readAgain = Action("read-table-again", "Read again", CaptureOperations.snapshot) {
    request, form in
    let table = try request.required("table")
    form.title = "Read \(table) again"
    form.text = "<p>The captured rows of this table are replaced with those that the source has now.</p>"
    form.command = "canal snapshot {table}"
    form.request = { CaptureOperations.SnapshotRequest(tables: [table], confirmed: false) }
    form.done = { _ in Done("\(table) will be read again.", at: Link("catalogue")) }
  }
}

extension Worker {
  fileprivate var title: String {
    switch self {
    case .capture: "Capture"
    case .canal: "Canal worker"
    case .timeline: "Timeline worker"
    }
  }

  fileprivate var purpose: Markup {
    switch self {
    case .capture: "Turns every changed row of a MySQL or MariaDB server into an event."
    case .canal: "Keeps the search index and sessions up to date."
    case .timeline: "Turns users' actions into timeline entries."
    }
  }

  fileprivate var effectOfPause: Markup {
    switch self {
    case .capture:
      """
      The node disconnects from the source, and the captured tables fall behind. If the source deletes its binlogs meanwhile, the \
      tables must be read again. With semi-synchronous replication, its commits wait for their timeout.
      """
    case .canal:
      "The search index falls behind, and a changed password does not end the user's sessions until then."
    case .timeline: "Actions wait in their topic, and appear in the timeline afterwards."
    }
  }
}
