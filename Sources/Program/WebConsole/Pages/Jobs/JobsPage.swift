import AdminGateway
import CommandLine
import Features
import JSON
import Node
import Operations
import Runtime

enum JobsPage {
  static let section = Section(
    .jobs, routes: [.page("/jobs", list), .page("/jobs/{id}", show)], actions: [stop])

  /// The jobs that can be run again, each with the parameter of its form that takes the job's subject.
  private static let repeatable: [(action: Action, subject: String)] = [
    (ProjectionActions.verify, "projection"), (ProjectionActions.rebuild, "projection"),
    (ProjectionActions.sendRejects, "projection"), (TopicActions.compact, "topic"),
    (TopicActions.applyRetention, "topic"), (IntegrityPage.check, "file"), (IntegrityPage.repair, "file"),
  ]

  private static func list(_ request: PageCall) async throws -> View {
    let audit = Markup.link("audit", to: Link("audit"))
    var view = View(
      "Jobs",
      summary:
        "Long operations continue after you leave their page. A node remembers its last \(JobTable.endedMaximum) for \(JobTable.keptDays) days; the \(audit) has older changes."
    )
    view.refreshSeconds = 2
    view.body = request.tabs([("jobs", "Started by users"), ("periodic", "Periodic")])
    let nodes = try await NodeChoice(request)
    let isPeriodic = request["tab"] == "periodic"
    view.body += nodes.links(offersAll: !isPeriodic)
    view.body += await request.part {
      isPeriodic ? try await periodic(request) : try await jobs(of: nodes, request)
    }
    return view
  }

  private static func jobs(of nodes: NodeChoice, _ request: PageCall) async throws -> Markup {
    var query = ListRequest()
    query.order = "-started_at"
    let (rows, missing) = try await nodes.jobs()
    let places = rows.reduce(into: [String: String]()) { $0[$1.item.id] = $1.node }
    let page = try Page(rows.map(\.item), request.list(query), sortedBy: \.id)
    var table = Table<Job>("Jobs")
    table.column("Job", order: "operation") {
      .link(.text($0.title), to: Link("jobs", $0.id).with("on", places[$0.id]))
    }
    if nodes.showsAll { table.column("Node") { "\(places[$0.id])" } }
    table.column("State", style: .wide, order: "state") { job in
      if job.state == .succeeded && job.isCheck { return .state(.info, "has a result") }
      return "\(Markup.progress(job)) <small>\(job.problem.map { String($0.detail.prefix(200)) })</small>"
    }
    table.column("Started", order: "started_at") { "\($0.startedAt)" }
    table.column("By", order: "actor") { .text($0.actor) }
    table.column("Duration", style: .number) { $0.duration(now: request.now) }
    table.column("Actions", style: .actions) { button(for: $0, on: places[$0.id], request, style: .small) }
    table.empty = .empty(
      "No jobs", "Rebuilds, verifications, scrubs and repairs appear here with their progress.",
      action: .button("Choose a projection to verify", to: Link("projections")))
    return missing + table.markup(page, request)
  }

  private static func periodic(_ request: PageCall) async throws -> Markup {
    let page = try await request.call(NodeOperations.listPeriodicJobs, request.list(ListRequest()))
    var table = Table<NodeOperations.PeriodicJobReport>("Periodic jobs")
    table.column("Name", order: "name") { .text($0.name) }
    table.column("Interval", style: .number, order: "interval_ms") {
      "\(duration: .milliseconds($0.intervalMs))"
    }
    table.column("Runs", style: .number, order: "runs") { "\(number: $0.runs)" }
    table.column("Failures", style: .number, order: "failures") { "\(number: $0.failures)" }
    table.column("Last run", order: "last_run_at") { "\(time: $0.lastRunAt)" }
    table.column("Took (ms)", style: .number, order: "last_duration_ms") { "\(number: $0.lastDurationMs)" }
    table.column("Last error", style: .wide) { "\(time: $0.lastErrorAt) \($0.lastError)" }
    return table.markup(page, request)
  }

  private static func button(for job: Job, on node: String?, _ request: PageCall, style: ButtonStyle)
    -> Markup
  {
    if job.state == .running {
      return request.button(stop, ["id": job.id, "on": node].compactMapValues { $0 }, style: style)
    }
    guard let (action, subject) = repeatable.first(where: { $0.action.route.name == job.operation }) else {
      return ""
    }
    return request.button(action, [subject: job.subject], label: "Repeat", style: style)
  }

  private static func show(_ request: PageCall) async throws -> View {
    let id = try request.required("id")
    let job: Job
    // A short job then appears with its result, instead of jumping to it a moment later.
    do { job = try await request.job(id, waitMs: 200) } catch let problem as Problem
      where problem.status == 404 && request.node == nil
    {
      // A load balancer may have sent the browser to another node than the form.
      let all = try await NodeChoice(request).collect {
        try await $0.allItems(NodeOperations.listJobs, ListRequest())
      }
      guard let node = all.rows.first(where: { $0.item.id == id })?.node else { throw problem }
      var there = request
      there.node = node
      return try await show(there)
    }
    let took: Markup =
      "\(job.state == .running ? "running for" : "ended after") \(job.duration(now: request.now))"
    var view = View(
      job.title,
      summary: "Started by \(job.actor)\(request.node.map { " on \($0)" }) at \(job.startedAt), \(took).")
    view.state = .state(of: job)
    view.actions = [button(for: job, on: request.node, request, style: .plain)]
    if job.projectionVerb != nil {
      view.actions.append(.button("Open the tables", to: Link("projections", job.subject)))
    }
    if job.state == .running {
      view.refreshSeconds = 1
      view.body += .panel("Progress", .progress(job), note: "The job continues if you leave this page.")
    }
    if let problem = job.problem { view.body += .problem(problem) }
    for warning in job.warnings { view.body += .notice(.warning, "\(prose: warning)") }
    if let verification = try VerificationResult(job) {
      view.state = verification.state
      view.body += verification.markup
      if job.subject == SampleData.projection {
        Tour.complete(.verify, request)
        view.body = await Tour.hint(request) + view.body
      }
    } else if job.operation == ProjectionOperations.rebuild.route.name, let result = job.result {
      view.body += rebuilt(try result.decoded(as: ProjectionAPI.Built.self))
    } else if let result = job.result {
      if try job.hasFoundDamage() {
        view.state = .state(.bad, "damage found")
        if job.operation != VolumeMaintenance.scrub.route.name {
          view.actions.append(.button("Go to Integrity", to: Link("integrity"), style: .primary))
        }
      }
      let report = JobReport.markup(result, name: "Result")
      view.body += .when(!report.isEmpty, .panel("Result", report))
    } else if job.state == .succeeded && job.isCheck {
      view.state = .state(.warning, "result not kept")
    }
    view.body += .details("Do the same from a shell", .block("varve jobs wait \(job.id)"))
    return view
  }

  private static func rebuilt(_ built: ProjectionAPI.Built) -> Markup {
    var text: Markup = "\(built.projection): \(built.done), with \(number: built.offsets) events applied."
    if let old = built.replaced {
      let status = Link("projections", built.projection).with("tab", "status")
      text += " Generation \(old) has been kept, and you can <a href='\(status)'>delete it</a>."
    }
    return .notice(.good, text)
  }

  private static let stop = Action("stop-job", "Stop", NodeOperations.stopJob) { request, form in
    let job = try await request.job(request.required("id"))
    form.title = "Stop the job"
    form.text =
      "<p><strong>\(job.title)</strong> ends as soon as it can do so safely. What it has done is not undone.</p>"
    if [ProjectionOperations.rebuild.route.name, DeclaredOperations.apply.route.name].contains(job.operation)
    {
      form.text +=
        try Features.hasProjection(named: job.subject)
        ? "<p>The tables in use stay as they are.</p>"
        : "<p>The new revision is in the log, so its build continues without this job until another declaration replaces it.</p>"
    }
    form.fields = [.hidden("id")]
    form.isDestructive = true
    form.command = "jobs stop {id}"
    form.done = { Done($0.state == .running ? "The job is stopping." : "The job has ended.") }
  }
}

/// Shows the result of any operation: objects as facts, and lists of objects as tables.
private enum JobReport {
  private static let rowsMaximum = 100

  static func markup(_ value: JSONValue, name: String) -> Markup {
    if let items = value.array, items.first?.object != nil { return table(items, name: name) }
    guard value.object != nil else { return cell(value, name: name) }
    var facts = [(String, Markup)]()
    var lists = Markup()
    for member in flattened(value) where member.value != .null && member.value.array?.isEmpty != true {
      if let items = member.value.array, items.first?.object != nil {
        lists += "<h3>\(label(member.key))</h3>\(table(items, name: label(member.key)))"
      } else {
        facts.append((label(member.key), cell(member.value, name: member.key)))
      }
    }
    return .when(!facts.isEmpty, .facts(facts)) + lists
  }

  private static func table(_ items: [JSONValue], name: String) -> Markup {
    let rows = items.prefix(rowsMaximum).map { JSONObject(flattened($0)) }
    var table = Table<JSONObject>(name)
    for member in rows.first?.members ?? [] {
      table.column(label(member.key), style: member.value.number == nil ? .text : .number) {
        cell($0[member.key] ?? .null, name: member.key)
      }
    }
    let note: Markup =
      "<p>These are the first \(rows.count) of \(number: items.count). The command below prints all.</p>"
    return .when(rows.count < items.count, note) + table.markup(rows)
  }

  /// The members of an object and of the objects in it.
  private static func flattened(_ value: JSONValue, prefix: String = "") -> [JSONObject.Member] {
    (value.object?.members ?? []).flatMap { member in
      if member.value.object == nil {
        return [JSONObject.Member(key: prefix + member.key, value: member.value)]
      }
      return flattened(member.value, prefix: member.key == "summary" ? prefix : "\(prefix)\(member.key)_")
    }
  }

  private static func cell(_ value: JSONValue, name: String) -> Markup {
    if let flag = value.bool { return flag ? "yes" : "no" }
    if value == .null || value.array?.isEmpty == true { return "<span class='muted'>–</span>" }
    if let number = value.number.flatMap({ Int($0.text) }) {
      return name.contains("bytes") ? "\(bytes: number)" : "\(number: number)"
    }
    let text = (value.array ?? [value]).map { ($0["text"] ?? $0).string ?? $0.text() }.joined(separator: "; ")
    return .text(text.count > 1000 ? text.prefix(1000) + "…" : text)
  }

  static func label(_ name: String) -> String {
    name.prefix(1).uppercased() + name.dropFirst().replacing("_", with: " ")
  }
}

extension Job {
  /// The console's word for an operation on a projection, whose command has another name.
  fileprivate var projectionVerb: String? {
    switch operation {
    case ProjectionOperations.verify.route.name: "Verify"
    case ProjectionOperations.rebuild.route.name: "Rebuild"
    case DeclaredOperations.apply.route.name: "Declare"
    case DeclaredOperations.sendRejects.route.name: "Copy the rejected events of"
    default: nil
    }
  }

  fileprivate var title: String {
    (projectionVerb ?? JobReport.label(operation)) + (subject.isEmpty ? "" : " \(subject)")
  }

  fileprivate func duration(now: Timestamp) -> Markup {
    let milliseconds = max(0, (endedAt ?? now).milliseconds - startedAt.milliseconds)
    return milliseconds < 1000 ? "\(milliseconds) ms" : "\(duration: .milliseconds(milliseconds))"
  }

  /// A check that has run to its end has succeeded, whatever it has found.
  fileprivate var isCheck: Bool {
    operation.hasSuffix("verify") || operation == FilesOperations.repair.route.name
      || operation == VolumeMaintenance.scrub.route.name
  }

  fileprivate func hasFoundDamage() throws -> Bool {
    guard let result else { return false }
    switch operation {
    case FilesOperations.verify.route.name, FilesOperations.repair.route.name:
      let summary = try result.decoded(as: FilesAPI.CheckResult.self).summary
      return summary.lostStripes > 0 || summary.issues > summary.repaired
    case VolumeMaintenance.scrub.route.name:
      return try result.decoded(as: VolumeMaintenance.Scrubbed.self).isDamaged
    case RecordOperations.verify.route.name:
      return try result.decoded(as: [LogAPI.Verification].self).contains(where: \.summary.damaged)
    default: return false
    }
  }
}

extension NodeChoice {
  /// The latest first. A job that a follower has passed to the leader runs on both, and is listed once.
  func jobs() async throws -> (rows: [(node: String?, item: Job)], missing: Markup) {
    let (rows, missing) = try await collect { try await $0.allItems(NodeOperations.listJobs, ListRequest()) }
    var seen = Set<[String]>()
    let latestFirst = rows.sorted { $0.item.startedAt > $1.item.startedAt }
    return (
      latestFirst.filter {
        !showsAll
          || seen.insert([$0.item.requestID, $0.item.operation, $0.item.subject]).inserted
      }, missing
    )
  }
}

extension PageCall {
  func job(_ id: String, waitMs: UInt32? = nil) async throws -> Job {
    try await call(NodeOperations.showJob, NodeOperations.JobQuery(id: id, waitMs: waitMs))
  }

  /// Runs a job that is known to be short, and returns its result.
  @discardableResult
  func finish<Request, Response>(_ operation: NodeOperation<Request, Response>, _ request: Request)
    async throws -> Response
  {
    var job = try await start(operation, request)
    while job.state == .running { job = try await self.job(job.id, waitMs: 1000) }
    if let problem = job.problem { throw problem }
    return try (job.result ?? .null).decoded(as: Response.self)
  }
}
