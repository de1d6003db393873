import AdminGateway
import Core
import DeclaredProjections
import JSON
import Node
import Operations
import Runtime

/// The parts of a projection's page that are about the projection itself, and not about its rows.
enum StatusTabs {
  private static let partitionsMaximum = 200

  /// The reasons why the tables are not current, each with its remedies.
  static func problems(of projection: ProjectionState, _ request: PageCall) -> Markup {
    var notices = Markup()
    for (parts, subject) in [
      (projection.inUse, "The projection"), (projection.building, "The build of new tables"),
    ] {
      if let part = parts.first(where: { $0.stoppedAt != nil }), let offset = part.stoppedAt {
        notices += stop(of: subject, in: part, at: offset, request)
      } else if let cause = parts.compactMap({ $0.loss ?? $0.cause }).first {
        notices += .notice(.bad, "<p><strong>\(subject) has stopped.</strong></p><p>\(prose: cause)</p>")
      } else if let build = parts.first?.declared, build.building {
        let done = parts.reduce(0) { $0 + Double($1.position) }
        let meter = Markup.meter(
          done, of: parts.reduce(done) { $0 + Double($1.lag) }, label: "Events applied")
        let left = build.secondsLeft.map { seconds -> Markup in " About \(duration: .seconds(seconds)) left."
        }
        notices += .notice(.busy, "<p>New tables are being built.\(left)</p>\(meter)")
      }
    }
    var warnings = projection.declared?.warnings ?? []
    if let cause = projection.parts.first?.unpublished {
      warnings.append("The views are out of date: \(cause)")
    }
    if projection.isOutdated {
      warnings.append("Another release has built these tables. A rebuild updates them.")
    }
    return notices + warnings.map { .notice(.warning, "\(prose: $0)") }.joined()
  }

  private static func stop(
    of subject: String, in part: ProjectionAPI.Status, at offset: Int64, _ request: PageCall
  )
    -> Markup
  {
    let event = ["projection": part.projection, "partition": "\(part.partition)", "offset": "\(offset)"]
    var buttons = [request.button(ProjectionActions.skip, event)]
    var remedy = "run a release that can apply it"
    if part.declared != nil {
      remedy = "correct the declaration"
      buttons.insert(ProjectionActions.editButton(part.projection, request), at: 0)
    }
    return .notice(
      .bad,
      """
      <p><strong>\(subject) has stopped at the event \(Markup.record(part.topic, part.partition, offset)).</strong></p>\
      <p class='mono'>\(part.cause)</p><p>Either \(remedy), or skip the event and do without its effects.</p>\
      \(Markup.buttons(buttons))
      """)
  }

  static func status(of projection: ProjectionState, _ request: PageCall) async throws -> Markup {
    let delay = projection.inUse.compactMap(\.lagMs).max().map { Duration.milliseconds($0) }
    let verification = try await VerificationResult.latest(request)[projection.name]
    var tiles: [Markup] = [
      .tile("Events applied", "\(number: projection.applied)", note: "by the tables in use"),
      .tile(
        "Lag", "\(number: projection.lag)", note: delay == nil ? "events" : "events, for \(duration: delay)"),
    ]
    // The events may be in the log of another server, or hidden from the visitor. Then the tile is left out.
    if let rate = try? await rate(of: projection.topics, request) {
      tiles.append(.tile("Events per second", "\(rate: rate)", note: "appended in the last minute"))
    }
    if let declared = projection.declared {
      let link = projection.link.with("tab", "rejects")
      tiles.append(
        .tile("Rejected", "\(number: declared.rejected)", note: "events without effect", link: link))
      if declared.guarded {
        let count = declared.refused.values.reduce(0, +)
        tiles.append(
          .tile("Refused by the guard", "\(number: count)", note: "requests, since this node started"))
      }
    }
    let storage = await request.part {
      try await Self.storage(of: projection, verification: verification, request)
    }
    let events = partitions(of: projection) + refusals(of: projection) + unhandled(by: projection)
    return .tiles(tiles) + dueWork(of: projection) + .columns([events, storage])
  }

  private static func refusals(of projection: ProjectionState) -> Markup {
    let causes = (projection.declared?.refused ?? [:]).sorted { ($1.value, $0.key) < ($0.value, $1.key) }
    var table = Table<(key: String, value: Int64)>("The most frequent causes of refusals")
    table.column("Rule or code", style: .code) { .text($0.key) }
    table.column("Requests", style: .number) { "\(number: $0.value)" }
    return .when(!causes.isEmpty, .panel("Refused requests", table.markup(Array(causes.prefix(20)))))
  }

  private static func dueWork(of projection: ProjectionState) -> Markup {
    let statuses = projection.declared?.dueWork ?? []
    var table = Table<DueStatus>("Timers and calls")
    table.column("Event", style: .code) { .text($0.type) }
    table.column("Kind") { .text($0.target.map { "call to \($0)" } ?? "timer") }
    table.column("State") {
      $0.warnings.isEmpty ? .state(.good, "on time") : .state(.warning, "needs attention")
    }
    table.column("Overdue rows", style: .number) { "\(number: $0.overdueRows)" }
    table.column("Failed rows", style: .number) { "\(number: $0.failedRows)" }
    return .when(!statuses.isEmpty, .panel("Timers and calls", table.markup(statuses)))
  }

  private static func rate(of topics: [String], _ request: PageCall) async throws -> Double {
    var rate = 0.0
    for topic in topics {
      let usage = try await request.call(UsageOperations.topics, UsageOperations.Request(topic: topic))
      rate += usage.items.first?.recordsPerSecond ?? 0
    }
    return rate
  }

  private static func partitions(of projection: ProjectionState) -> Markup {
    var table = Table<ProjectionAPI.Status>("Positions in the partitions")
    table.column("Partition") { part in
      let link = Link("topics", part.topic).with("partition", "\(part.partition)")
      let tag = Markup.when(part.declared?.building == true, " " + .tag("build"))
      return .link("\(part.topic)-\(part.partition)", to: link) + tag
    }
    table.column("Position", style: .number) { "\(number: $0.position)" }
    table.column("End", style: .number) { "\(number: $0.position + Int64($0.lag))" }
    table.column("Lag", style: .number) { "\(number: $0.lag)" }
    var parts = projection.parts.filter { !$0.topic.isEmpty }
    var note: Markup = "The position is the offset of the next event to apply."
    if parts.count > partitionsMaximum {
      note = "These are the \(partitionsMaximum) of \(number: parts.count) partitions with the largest lag."
      parts = Array(parts.sorted { $0.lag > $1.lag }.prefix(partitionsMaximum))
    }
    return .panel("Partitions", table.markup(parts), note: note)
  }

  private static func unhandled(by projection: ProjectionState) -> Markup {
    let types = (projection.declared?.unhandled ?? [:]).sorted { ($1.value, $0.key) < ($0.value, $1.key) }
    var table = Table<(key: String, value: Int64)>("The most frequent types without a handler")
    table.column("Type", style: .code) { .text($0.key.isEmpty ? "(no type)" : $0.key) }
    table.column("Events", style: .number) { "\(number: $0.value)" }
    return .when(!types.isEmpty, .panel("Events without a handler", table.markup(Array(types.prefix(20)))))
  }

  private static func storage(of projection: ProjectionState, verification: Markup?, _ request: PageCall)
    async throws -> Markup
  {
    let storage = try await request.call(
      HistoryOperations.generations, ProjectionAPI.Name(projection: projection.name))
    let current = storage.generations.first(where: \.inUse)?.generation ?? 0
    var table = Table<HistoryOperations.StoredGeneration>("Generations")
    table.column("Generation") { "\($0.generation)" }
    table.column("State") { item in
      item.inUse
        ? .state(.good, "in use") : .state(.off, item.generation > current ? "unfinished" : "replaced")
    }
    table.column("Version", style: .number) { "\($0.version)" }
    table.column("Size", style: .number) { item in
      item.problem == nil ? "\(bytes: item.sizeBytes)" : "<span title='\(item.problem)'>unknown</span>"
    }
    table.column("Actions", style: .actions) { item in
      let parameters = ["projection": projection.name, "generation": "\(item.generation)"]
      return .when(!item.inUse, request.button(ProjectionActions.dropGeneration, parameters, style: .small))
    }
    let snapshots = storage.snapshots.map { time -> Markup in "\(time)" }.joined(separator: "<br>")
    let facts = Markup.facts([
      ("Store", storage.store == "sqlite" ? "SQLite" : "PostgreSQL"),
      ("Snapshots", snapshots.isEmpty ? "None" : snapshots),
      ("Last verified", verification ?? "Not among the latest jobs of this node"),
    ])
    return .panel(
      "Storage", facts + table.markup(storage.generations.reversed()),
      note: "Each rebuild makes a new generation of the tables.")
  }

  // MARK: Declared projections

  /// The latest revisions, the newest first.
  static func revisions(of name: String, _ request: PageCall) async throws -> [DeclaredAPI.StoredRevision] {
    var query = DeclaredAPI.List(projection: name)
    query.order = "-revision"
    query.limit = 20
    return try await request.call(DeclaredOperations.revisions, query).items
  }

  static func declaration(of name: String, _ request: PageCall) async throws -> Markup {
    let revisions = try await revisions(of: name, request)
    guard let shown = revisions.first(where: { "\($0.revision)" == request["revision"] }) ?? revisions.first
    else { return "" }
    var table = Table<DeclaredAPI.StoredRevision>("Revisions")
    table.column("Revision") {
      .link("Revision \($0.revision)", to: request.link.with("revision", "\($0.revision)"))
    }
    table.column("State") { $0.inUse ? .state(.good, "in use") : .state(.off, "not in use") }
    table.column("Applied") { "\(time: $0.appliedAt)" }
    table.column("By") { .text($0.actor) }
    let actions = [
      ProjectionActions.editButton(name, request),
      request.button(ProjectionActions.drop, ["projection": name], style: .danger),
    ]
    return .panel("Revision \(shown.revision)", .block(shown.text), actions: actions)
      + .panel("Latest revisions", table.markup(revisions))
  }

  static func rejects(of name: String, _ request: PageCall) async throws -> Markup {
    let page = try await request.call(
      DeclaredOperations.rejects, request.list(DeclaredAPI.List(projection: name)))
    var table = Table<DeclaredAPI.Rejected>("Rejected events")
    table.column("Event") { .record($0.topic, $0.partition, $0.offset) }
    table.column("Type", style: .code) { .text($0.type) }
    table.column("Cause", style: .wide) { .text($0.cause) }
    table.empty = .empty(
      "No rejected events",
      "An event appears here if an operator skips it, or if it fails under <code>-- @errors skip</code>.")
    let copy = request.button(ProjectionActions.sendRejects, ["projection": name])
    return table.markup(page, request) + .when(page.total > 0, .buttons([copy]))
  }
}

/// The result of a comparison of tables with a replay of the log.
struct VerificationResult {
  private let tables: [ProjectionAPI.VerifiedTable]

  /// Nil for any other job, and for one without a result.
  init?(_ job: Job) throws {
    guard job.operation == ProjectionOperations.verify.route.name, let result = job.result else { return nil }
    tables = try result.decoded(as: [ProjectionAPI.VerifiedTable].self)
  }

  /// The outcome and time of the last verification of each projection that the node remembers.
  static func latest(_ request: PageCall) async throws -> [String: Markup] {
    var query = ListRequest()
    var latest = [String: Markup]()
    query.filter = "operation=\(ProjectionOperations.verify.route.name),state=succeeded"
    query.limit = JobTable.endedMaximum
    for job in try await request.call(NodeOperations.listJobs, query).items.reversed()
    where latest[job.subject] == nil {
      let state = try VerificationResult(await request.job(job.id))?.state
      latest[job.subject] = "\(state) <a href='\(Link("jobs", job.id))'>\(time: job.endedAt)</a>"
    }
    return latest
  }

  private var holds: Bool { tables.allSatisfy(\.holds) }
  var state: Markup { Self.state(holds: holds) }

  private static func state(holds: Bool) -> Markup {
    holds ? .state(.good, "equal") : .state(.bad, "different")
  }

  var markup: Markup {
    var body = Markup.when(
      holds, .notice(.good, "The tables are <strong>equal</strong> to a replay of the log."))
    for table in tables where !table.holds {
      let rows = Markup.facts([
        ("In the table", .code(String((table.live ?? "").prefix(2000)))),
        ("In the replay", .code(String((table.replayed ?? "").prefix(2000)))),
      ])
      body += .notice(
        .bad,
        """
        <p><strong>The table \(table.table) differs from a replay of the log.</strong> This is the first row that \
        differs. Find out what has changed it before you rebuild the tables.</p><div>\(rows)</div>
        """)
    }
    func digest(_ text: String) -> Markup { "<span title='\(text)'>\(text.prefix(16))</span>" }
    var table = Table<ProjectionAPI.VerifiedTable>("Verified tables")
    table.column("Table") { .text($0.table) }
    table.column("Result") { Self.state(holds: $0.holds) }
    table.column("Rows", style: .number) { "\(number: $0.rows)" }
    table.column("Rows in the replay", style: .number) { "\(number: $0.rowsReplayed)" }
    table.column("Digest", style: .code) { digest($0.digest) }
    table.column("Digest of the replay", style: .code) { digest($0.digestReplayed) }
    return body + table.markup(tables)
  }
}
