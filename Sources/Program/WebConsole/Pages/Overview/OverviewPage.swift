import AdminGateway
import CommandLine
import Node
import Operations
import RecordStreams
import Runtime

enum OverviewPage {
  static let section = Section(.overview, routes: [.page("/", show)])

  /// The services that a newcomer may want to turn on, in plain words. The others are listed by their names.
  private static let offers: KeyValuePairs<String, (label: String, purpose: String)> = [
    "kafka": ("Kafka", "Topics for any Kafka client"),
    "grpc": ("gRPC", "The log for other processes"),
    "tables-http": ("Tables over HTTP", "Queries and live changes"),
    "files": ("File system", "Erasure-coded over several disks"),
    "files-http": ("WebDAV", "Files over HTTP"),
    "sync": ("Sync", "Encrypted records between devices"),
    "canal": ("Capture", "Changes in MySQL as events"),
    "catalogue": ("Catalogue", "Bangumi's API"),
  ]

  private static func show(_ request: PageCall) async throws -> View {
    let node = try await request.call(NodeOperations.overview, Nothing())
    var view = View("Overview", summary: "The health of this node, and your topics, tables and files.")
    if node.services.last(where: { $0.name == "operations" })?.reason == "starting" {
      throw CommandFailure(.temporary, "the node is starting", reason: "starting")
    }
    let activity = try await request.call(MonitoringOperations.activity, Nothing())
    view.state = node.ready ? .state(.good, "ready") : .state(.bad, "not ready")
    view.refreshSeconds = 2
    view.actions.append(
      showsAll(request)
        ? .button("Hide internals", to: Link()) : .button("Show internals", to: Link().with("all", "true")))
    view.body += attention(node, others: activity.cluster?.attention ?? [:])
    await Tour.add(to: &view, request)
    view.body += try await tiles(node, activity, request)
    view.body += .panel(
      "Latest events", await request.part { try await events(request) },
      actions: [.button("All topics", to: Link("topics"), style: .small)])
    view.body += .columns([services(node), facts(node, activity, request)])
    return view
  }

  /// True if the page includes the node's own topics, projections and components.
  private static func showsAll(_ request: PageCall) -> Bool { request["all"] == "true" }

  // MARK: Attention

  private static func attention(_ node: NodeOverview, others: [String: [NodeOverview.Finding]]) -> Markup {
    var all: [(finding: NodeOverview.Finding, node: String?)] = node.attention.map { ($0, nil) }
    for (name, findings) in others.sorted(by: { $0.key < $1.key }) {
      all += findings.filter { !node.attention.contains($0) }.map { ($0, name) }
    }
    if all.isEmpty { return .notice(.good, "Nothing needs attention.") }
    all = all.filter { $0.finding.severity == .error } + all.filter { $0.finding.severity != .error }
    let items = all.prefix(50).map { finding, other -> Markup in
      let state = Markup.state(finding.severity == .error ? .bad : .warning, finding.severity.rawValue)
      let subject = other.map { "\(finding.subject) on \($0)" } ?? finding.subject
      let page = self.page(about: finding.subject)
      let remedy = finding.remedy.prefix(1).uppercased() + finding.remedy.dropFirst()
      return """
        <li><div>\(state)</div><div><p><strong>\(subject):</strong> \(prose: finding.text)</p>\
        <p class='muted'>\(prose: remedy).</p></div>\(Markup.button(page.label, to: page.link, style: .small))</li>
        """
    }
    return .panel("Needs attention", "<ul class='findings'>\(items)</ul>")
  }

  private static func page(about subject: String) -> MenuEntry {
    switch subject.prefix(while: { $0 != " " && $0 != "-" }) {
    case "node", "replication", "leader", "relay", "cluster": .cluster
    case "file", "files": .stripes
    case "log", "topic", "data": .topics
    case "projections", "declared": .projections
    case "canal", "catalogue", "bangumi": .catalogue
    case "sync": .sync
    case "backup": .jobs
    case "certificate": .configuration
    default: .logs
    }
  }

  // MARK: Numbers and events

  private static func tiles(_ node: NodeOverview, _ activity: NodeActivity, _ request: PageCall) async throws
    -> Markup
  {
    let query = MonitoringOperations.SeriesQuery(
      names: ["appends", "bytes_in", "projection_lag", "connections"], spanSeconds: 300, stepSeconds: 10)
    let series = try await request.call(MonitoringOperations.series, query).series
    func trend(_ name: String) -> [Double] {
      // The current step may not have its sample yet.
      series.first { $0.name == name }?.values.dropLast().map { $0 ?? 0 } ?? []
    }
    let lag = activity.projectionLag
    var topics = node.topics
    var projections = activity.projections
    if !showsAll(request) {
      // A log that cannot be listed is among the findings, which this page must still show.
      let own = UsageOperations.Request.ofUsers(limit: 1)
      if topics != nil { topics = try? await request.call(UsageOperations.topics, own).total }
      projections = activity.declaredProjections.count
    }
    var tiles: [Markup] = [
      .tile(
        "Records per second", "\(rate: activity.recordsPerSecond)", note: "appended to the log",
        link: Link("charts"), trend: trend("appends")),
      .tile(
        "Topics", "\(number: topics)",
        note: showsAll(request)
          ? "\(number: activity.records) records, \(bytes: activity.logBytes) on disk"
          : "the log takes \(bytes: activity.logBytes) on disk",
        link: Link("topics"),
        trend: trend("bytes_in")),
      .tile(
        "Projections", "\(number: projections)",
        note: .text(lag == 0 ? "all tables are up to date" : "\(lag.counted("event")) behind"),
        link: Link("projections"), trend: trend("projection_lag")),
      .tile(
        "Connections", "\(number: activity.connections)", note: "to this node", link: Link("connections"),
        trend: trend("connections")),
      .tile(
        "Consumers", "\(number: activity.consumers)", note: "with a stored position", link: Link("consumers")),
    ]
    if let cluster = activity.cluster {
      let note = cluster.leader.map { "led by \($0)" } ?? "no leader"
      tiles.append(
        .tile(
          "Nodes", "\(cluster.nodesReachable) of \(cluster.nodes)", note: .text(note), link: Link("cluster")))
    } else {
      tiles.append(.tile("Nodes", "1", note: "not replicated", link: Link("cluster")))
    }
    let isOff = node.services.contains { $0.name == "files" && $0.state == .off }
    let disks = activity.files.map { "\($0.disksOnline) of \($0.disks.counted("disk")) online" }
    tiles.append(
      .tile(
        "Files", "\(bytes: activity.files?.bytes)",
        note: .text(disks ?? "the file system is \(isOff ? "off" : "not open")"), link: Link("files")))
    tiles.append(.tile("Jobs", "\(number: node.runningJobs)", note: "running now", link: Link("jobs")))
    return "<div class='glance'>\(Markup.tiles(tiles))</div>"
  }

  private static func events(_ request: PageCall) async throws -> Markup {
    var table = Table<SearchAPI.Latest.Item>("Latest events")
    table.column("Time") { item in
      let time = Timestamp(seconds: item.record.timestamp / 1000, nanoseconds: 0)
      return .link(
        "\(time: time)", to: Link("topics", item.topic, "\(item.record.partition)", "\(item.record.offset)"))
    }
    table.column("Topic") { .link(.text($0.topic), to: Link("topics", $0.topic)) }
    table.column("Type") { item in
      // The package of one of the node's own events only repeats the topic.
      let type = item.record.type ?? ""
      let prefix = "varve.\(item.topic)."
      return .text(type.hasPrefix(prefix) ? String(type.dropFirst(prefix.count)) : type)
    }
    table.column("Key", style: .code) { "\($0.record.key)" }
    table.column("Value", style: .code) { $0.record.value.map(Markup.text) ?? .tag("tombstone") }
    table.empty = .empty("No events yet", "Each record that is appended to one of your topics appears here.")
    let latest = SearchAPI.LatestRequest(withoutSystem: !showsAll(request))
    let items = try await request.call(SearchOperations.latest, latest).items
    return table.markup(items)
  }

  // MARK: The node

  private static func services(_ node: NodeOverview) -> Markup {
    let rows = offers.compactMap { name, offer -> Markup? in
      guard let service = node.services.first(where: { $0.name == name }) else { return nil }
      var detail = service.addresses.map(Markup.code).joined(separator: " ")
      if let key = service.keyToEnable { detail = "<small>set \(Markup.code(key))</small>" }
      return """
        <li><div>\(state(of: service))</div><div><strong>\(offer.label)</strong> <small>\(offer.purpose)</small></div>\
        <div>\(detail)</div></li>
        """
    }
    return .panel("Services", "<ul class='findings services'>\(rows)</ul>")
  }

  private static func facts(_ node: NodeOverview, _ activity: NodeActivity, _ request: PageCall) -> Markup {
    let isLow = node.attention.contains { $0.subject == "data directory" }
    let total = Double(node.totalBytes)
    var space: Markup = "\(bytes: node.freeBytes) of \(bytes: node.totalBytes) free"
    space += .meter(
      total - Double(node.freeBytes), of: total, label: "Used space", tone: isLow ? .warning : .info)
    if let full = node.fullAt {
      space +=
        "<small>At \(bytes: node.growthBytesPerDay) a day, it is full on \(full.description.prefix(10)).</small>"
    }
    let parts = node.services.filter { service in
      service.state != .off && (showsAll(request) || service.state != .ready)
        && !offers.contains { $0.key == service.name }
    }
    let states = parts.map {
      $0.state == .ready ? Markup.tag($0.name) : .state(.warning, "\($0.name): \($0.state.rawValue)")
    }
    var backup = Markup.text(node.makesBackups ? "none by this node yet" : "the leader makes the backups")
    if node.makesBackups, let time = node.lastBackupAt, let age = node.backupAgeSeconds {
      backup = "\(duration: Duration.seconds(age)) ago <small>at \(time)</small>"
    }
    var facts: [(String, Markup)] = [
      ("Name", "\(node.name)\(activity.cluster.map { " in the cluster \($0.name)" })"),
      ("Release", .text(node.version)),
      ("Running for", "\(duration: age(node, request)) <small>since \(node.startedAt)</small>"),
      ("Data directory", .code(node.data)),
      ("Space", space),
      ("Last backup", backup),
    ]
    if let lag = node.backupLagSeconds { facts.append(("Backup", .text("\(lag) s behind the log"))) }
    if showsAll(request) {
      facts.append(("Log", .code(node.log)))
      facts.append(("Tables", node.tables.map(Markup.code) ?? "not open"))
    }
    if !states.isEmpty { facts.append(("Components", .buttons(states))) }
    return .panel("This node", .facts(facts))
  }

  private static func age(_ node: NodeOverview, _ request: PageCall) -> Duration {
    .seconds(request.now.seconds - node.startedAt.seconds)
  }

  private static func state(of service: NodeOverview.Service) -> Markup {
    let tone: Tone =
      switch service.state {
      case .ready: .good
      case .degraded: .warning
      case .notReady, .failed: .bad
      case .off: .off
      }
    return .state(tone, service.state.rawValue)
  }
}
