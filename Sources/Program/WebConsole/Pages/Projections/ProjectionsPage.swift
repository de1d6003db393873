import AdminGateway
import CommandLine
import Core
import EventLog
import JSON
import Node
import Operations
import Projections

/// The list of projections, and the page of one with its tabs.
enum ProjectionsPage {
  static let section = Section(
    .projections, routes: [.page("/projections", list), .page("/projections/{projection}", show)],
    actions: ProjectionActions.all)

  private static func list(_ request: PageCall) async throws -> View {
    let projections = try await ProjectionState.all(request)
    if let position = request["after"] { return try await readers(of: position, among: projections, request) }
    var view = View(
      "Projections",
      summary:
        "A projection computes tables from events. You can query them, rebuild them, and see them as they were."
    )
    view.actions = [request.button(ProjectionActions.declare, style: .primary)]
    view.refreshSeconds = 3
    let verifications = try await VerificationResult.latest(request)
    var table = Table<ProjectionState>("Projections")
    table.column("Name") {
      .link(.text($0.name), to: $0.link) + .when($0.declared == nil, " " + .tag("built in"))
        + .when($0.declared?.guarded == true, " " + .tag("guarded"))
    }
    table.column("State") { $0.state }
    table.column("Reads") { $0.topicLinks }
    table.column("Version", style: .number) { "\(number: $0.parts.first?.version)" }
    table.column("Events applied", style: .number) { "\(number: $0.applied)" }
    table.column("Lag", style: .number) { "\(number: $0.lag)" }
    table.column("Last verified") { verifications[$0.name] ?? "<span class='muted'>–</span>" }
    table.empty = .empty(
      "No projections", "Declare your own in SQL, or start with the tables of a small shop.",
      action: request.submitButton(Tour.createSample))
    view.body = table.markup(projections)
    return view
  }

  /// The way from a record to the tables that it has changed.
  private static func readers(of position: String, among projections: [ProjectionState], _ request: PageCall)
    async throws -> View
  {
    guard let event = ConsistencyToken(position), event.next > .zero else {
      throw CommandFailure(.usage, "after must be the position after an event, such as orders-0@12")
    }
    let topic = event.partition.topic.text
    let published = try await request.publishedProjections()
    var view = View("Tables after a record", summary: "These projections read \(event.recordLink).")
    var table = Table<ProjectionState>("Projections that read the topic")
    table.column("Projection") { .link(.text($0.name), to: $0.link) }
    table.column("Actions", style: .actions) { projection in
      let link = projection.link.with("as_of", position)
      return .buttons([
        .button("Tables just after it", to: link, style: .small),
        .button("What it changed", to: link.with("tab", "changes"), style: .small),
      ])
    }
    table.empty = .empty(
      "No tables", "None of the tables that you may read are computed from \(Markup.code(topic)).",
      action: request.button(ProjectionActions.declare, ["from": topic]))
    view.body = table.markup(projections.filter { $0.topics.contains(topic) && published.contains($0.name) })
    return view
  }

  private static func show(_ request: PageCall) async throws -> View {
    let name = try request.required("projection")
    if let link = TableBrowser.canonicalLink(request) { throw Redirect(link) }
    // A visitor who is limited to some topics may read their tables, but not the state of the node.
    let projection =
      request.allows(ProjectionOperations.list) ? try await ProjectionState.named(name, request) : nil
    var view = View(name, summary: "Tables that are computed from events.")
    var tabs = [("tables", "Tables"), ("changes", "Changes"), ("sql", "SQL")]
    if let projection, !projection.topics.isEmpty {
      view.summary = "Tables that are computed from the events of \(projection.topicLinks)."
    }
    if let projection, request["as_of"] == nil {
      view.state = projection.state
      view.body += StatusTabs.problems(of: projection, request)
      view.actions = [
        request.button(ProjectionActions.verify, ["projection": name]),
        request.button(ProjectionActions.rebuild, ["projection": name]),
      ]
      tabs.append(("status", "Status"))
      if projection.declared != nil {
        tabs += [("declaration", "Declaration"), ("rejects", "Rejected events")]
      }
    }
    view.body += request.tabs(tabs)
    switch (tabs.first { $0.0 == request["tab"] }?.0, projection) {
    case ("status", let projection?):
      view.body += try await StatusTabs.status(of: projection, request)
      view.refreshSeconds = 2
    case ("declaration", _):
      view.body += await request.part { try await StatusTabs.declaration(of: name, request) }
    case ("rejects", _): view.body += await request.part { try await StatusTabs.rejects(of: name, request) }
    default: try await TableBrowser(name, request).add(to: &view)
    }
    if name == SampleData.projection { view.body = await Tour.hint(request) + view.body }
    return view
  }
}

/// The statuses of all partitions of one projection.
struct ProjectionState {
  let name: String
  /// Those of the tables in use, and then those of a build.
  let parts: [ProjectionAPI.Status]

  /// The declared projections come first.
  static func all(_ request: PageCall) async throws -> [ProjectionState] {
    let parts = try await request.allItems(ProjectionOperations.list, ListRequest())
    let all = Dictionary(grouping: parts, by: \.projection).map(ProjectionState.init).sorted {
      $0.name < $1.name
    }
    return all.filter { $0.declared != nil } + all.filter { $0.declared == nil }
  }

  static func named(_ name: String, _ request: PageCall) async throws -> ProjectionState {
    if let found = try await all(request).first(where: { $0.name == name }) { return found }
    throw CommandFailure.notFound("there is no projection \(name.prefix(64))")
  }

  var link: Link { Link("projections", name) }
  var declared: DeclaredAPI.Details? { parts.first?.declared }
  var inUse: [ProjectionAPI.Status] { parts.filter { $0.declared?.building != true } }
  var building: [ProjectionAPI.Status] { parts.filter { $0.declared?.building == true } }
  var applied: Int128 { inUse.reduce(0) { $0 + Int128($1.position) } }
  var lag: Int128 { inUse.reduce(0) { $0 + Int128($1.lag) } }
  var topics: [String] { Set(parts.map(\.topic)).filter { !$0.isEmpty }.sorted() }
  var topicLinks: Markup { topics.map { .link(.text($0), to: Link("topics", $0)) }.joined(separator: ", ") }
  var isOutdated: Bool { declared == nil && parts.contains { $0.version != $0.programVersion } }

  var state: Markup {
    if inUse.contains(where: { $0.loss ?? $0.cause != nil }) { return .state(.bad, "stopped") }
    if building.contains(where: { $0.loss ?? $0.cause != nil }) { return .state(.bad, "build stopped") }
    if !building.isEmpty { return .state(.busy, "building") }
    if isOutdated || parts.contains(where: { $0.unpublished != nil }) { return .state(.warning, "outdated") }
    // Under load there are always a few events on their way, which must not make the state flicker.
    let isBehind = inUse.contains { $0.lag > 0 && $0.lagMs ?? .max > 1000 }
    return isBehind ? .state(.busy, "behind") : .state(.good, "current")
  }
}

extension PageCall {
  /// The projections with tables that the visitor may read.
  func publishedProjections() async throws -> [String] {
    try await call(QueryOperations.query, QueryOperations.Request()).rows.compactMap {
      $0["projection"]?.string
    }
  }
}

extension ConsistencyToken {
  /// A link to the record before this position.
  var recordLink: Markup { .record(partition.topic.text, partition.index, next.value - 1) }
}

extension Markup {
  static func record(_ topic: String, _ partition: Int, _ offset: Int64) -> Markup {
    link("\(topic)-\(partition)@\(offset + 1)", to: Link("topics", topic, "\(partition)", "\(offset)"))
  }
}
