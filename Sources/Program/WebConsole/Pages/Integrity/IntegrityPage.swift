import AdminGateway
import CommandLine
import Core
import JSON
import Node
import Operations
import Runtime

enum IntegrityPage {
  static let section = Section(
    .integrity, routes: [.page("/integrity", show)], actions: [check, repair, checkLog, pause, pace])

  private static let checkNames = [
    FilesOperations.verify.route.name: "Check of files", FilesOperations.repair.route.name: "Repair of files",
    RecordOperations.verify.route.name: "Check of the log",
  ]

  private static func show(_ request: PageCall) async throws -> View {
    var view = View(
      "Integrity",
      summary:
        "Scrubbers read all stored data in the background, so that damage is found while it can still be repaired."
    )
    view.refreshSeconds = 3
    let off = try await request.filesOffState()
    let log = await request.part { try await scrubber(.log, request) }
    let files = if let off { off } else { await request.part { try await scrubber(.files, request) } }
    view.body += .columns([
      .panel("Log", log, note: "The checksum of every batch in this node's copy."),
      .panel("Files", files, note: "The checksum and parity of every chunk. Damage is repaired at once."),
    ])
    view.body += await request.part { try await checks(request) }
    if off == nil {
      view.actions = [request.button(repair, label: "Repair all files")]
      let findings = await request.part {
        let page = try await request.call(StripeOperations.findings, request.list(ListRequest(limit: 50)))
        return findingsTable(request).markup(page, request)
      }
      view.body += .panel("Findings in files", findings, note: "Damaged stripes, the worst first.")
    }
    return view
  }

  private static func scrubber(_ kind: ScrubOperations.Kind, _ request: PageCall) async throws -> Markup {
    let now = request.button(kind == .log ? checkLog : check, style: .small)
    let status: ScrubOperations.Status
    do {
      status = try await request.call(ScrubOperations.status, ScrubOperations.Name(kind: kind))
    } catch let problem as Problem where problem.code == "configuration" && kind == .log {
      return .off("This node does not scrub its log.", key: "event_log.scrub.rate") + now
    }
    let isPaused = status.state == .paused
    var read: Markup = "No pass since the node started"
    if status.total > 0 || status.endedAt != nil {
      read = "\(number: status.done) of \(number: status.total) \(status.unit) · \(bytes: status.bytes)"
    }
    if let seconds = status.secondsLeft { read += " · \(duration: .seconds(seconds)) left" }
    let meter = Markup.meter(Double(status.done), of: Double(status.total), label: "Scrubbed \(status.unit)")
    let next: Markup =
      isPaused ? "when it is resumed" : status.beganAt == nil ? "shortly" : "\(time: status.nextAt)"
    let facts = Markup.facts([
      ("State", .state(isPaused ? .warning : status.state == .running ? .busy : .off, status.state.rawValue)),
      ("Pace", "up to \(bytes: status.bytesPerSecond)/s"), ("Latest pass", "\(time: status.beganAt)"),
      ("Next pass", next),
    ])
    let toggle = request.submitButton(
      pause, ["kind": kind.rawValue, "paused": String(!isPaused)], label: isPaused ? "Resume" : "Pause",
      style: .small)
    let buttons = Markup.buttons([now, toggle, request.button(pace, ["kind": kind.rawValue], style: .small)])
    let damage = status.damagedTopics.map { topic -> Markup in
      let link = Link("topics", topic).with("tab", "partitions")
      return .notice(
        .bad, "The topic \(topic) is damaged. <a href='\(link)'>Show where, and how to repair it</a>")
    }
    return "<div class='progress'>\(meter)<small>\(read)</small></div>\(facts)\(buttons)\(damage)"
  }

  // MARK: Results

  private static func checks(_ request: PageCall) async throws -> Markup {
    var rows: [(job: Job, outcome: Markup)] = []
    let jobs = try await NodeChoice(request).jobs().rows
    for (node, listed) in jobs where checkNames[listed.operation] != nil {
      if rows.contains(where: { $0.job.operation == listed.operation }) { continue }
      var there = request
      there.node = node
      let job = try await there.job(listed.id)
      rows.append((job, try outcome(of: job)))
    }
    var table = Table<(job: Job, outcome: Markup)>("Latest checks")
    table.column("Job") { .link("\(checkNames[$0.job.operation])", to: Link("jobs", $0.job.id)) }
    table.column("Outcome", style: .wide) { $0.outcome }
    table.column("Started") { "\($0.job.startedAt)" }
    table.column("By") { .text($0.job.actor) }
    return .when(!rows.isEmpty, .panel("Latest checks", table.markup(rows)))
  }

  private static func outcome(of job: Job) throws -> Markup {
    guard let result = job.result else { return .progress(job) + " \(prose: job.problem?.detail ?? "")" }
    if job.operation == RecordOperations.verify.route.name {
      let partitions = try result.decoded(as: [LogAPI.Verification].self).map(\.summary)
      let damaged = partitions.count(where: \.damaged)
      let state = damaged == 0 ? Markup.state(.good, "clean") : .state(.bad, "\(damaged) damaged")
      return "\(state) \(partitions.count.counted("partition")) read"
    }
    let summary = try (result["summary"] ?? .null).decoded(as: FilesAPI.CheckResult.Summary.self)
    let tone: Tone = summary.lostStripes > 0 ? .bad : summary.issues > summary.repaired ? .warning : .good
    let word = summary.issues == 0 ? "clean" : "\(summary.issues) found, \(summary.repaired) repaired"
    return
      "\(Markup.state(tone, word)) \(summary.stripes.counted("stripe")) of \(summary.files.counted("file")) read"
  }

  static func findingsTable(_ request: PageCall) -> Table<StripeAPI.Finding> {
    var table = Table<StripeAPI.Finding>("Findings")
    table.empty = .empty(
      "No findings", "The scrubs and checks since the file system started have left nothing to repair.")
    table.column("Place", style: .wide) { finding in
      let issue = finding.issue
      let name: Markup = "\(issue.path.isEmpty ? "a deleted file" : issue.path), \(issue.place)"
      return issue.fileId.map { .link(name, to: Link("stripes", $0, String(issue.stripe))) } ?? name
    }
    table.column("Severity") { finding in
      if finding.issue.repaired { return .state(.good, "repaired") }
      return .state(
        finding.issue.severity == "Critical" ? .bad : .warning, finding.issue.severity.lowercased())
    }
    table.column("Cause", style: .wide) { finding in
      let advice: Markup = ". Bring back the disks that are offline, or restore the file from a backup."
      return .text(finding.issue.description) + .when(finding.issue.severity == "Critical", advice)
    }
    table.column("Found") { "\($0.foundAt)" }
    table.column("", style: .actions) { finding in
      guard let file = finding.issue.fileId, !finding.issue.repaired else { return "" }
      return request.button(repair, ["file": file], style: .small)
    }
    return table
  }

  // MARK: Actions

  static let check = Action("check-files", "Check now", FilesOperations.verify) { request, form in
    form.title = request["file"] == nil ? "Check all files" : "Check this file"
    form.text = "<p>A check reads at full speed, and changes nothing.</p>"
    complete(&form, command: "verify")
  }

  static let repair = Action("repair-files", "Repair", FilesOperations.repair) { request, form in
    form.title = request["file"] == nil ? "Repair all files" : "Repair this file"
    form.text = """
      <p>Missing and damaged chunks are computed from the others and written again. Those of disks that are offline go to other \
      disks, if there are enough.</p>
      """
    complete(&form, command: "repair")
  }

  private static func complete(_ form: inout Form<FilesAPI.Check, FilesAPI.CheckResult>, command: String) {
    let depths = [
      ("deep", "Deep: checksums, content and parity"), ("shallow", "Shallow: checksums"),
      ("quick", "Quick: only that the chunks exist"),
    ]
    form.fields = [.hidden("file"), .choice("depth", "Depth", depths)]
    form.command = "files \(command) --{depth} --file={file}"
    form.started = { _ in Done("The job has started.", at: Link("integrity")) }
  }

  private static let checkLog = Action("check-log", "Check now", RecordOperations.verify) { _, form in
    form.title = "Check the log"
    form.command = "log verify"
    form.text =
      "<p>This reads the batches, records and indexes of all topics at full speed, and changes nothing.</p>"
    form.started = { _ in Done("The job has started.", at: Link("integrity")) }
  }

  private static let pause = Action("pause-scrub", "Pause or resume", ScrubOperations.change) {
    request, form in
    form.fields = [.hidden("kind"), .hidden("paused")]
    form.command = "scrub set {kind} --\(request["paused"] == "true" ? "pause" : "resume")"
    form.done = { status in
      let state =
        status.state == .paused ? "is paused until you resume it or the node restarts" : "has been resumed"
      return Done("The scrubber \(state).", at: Link("integrity"))
    }
  }

  private static let pace = Action("pace-scrub", "Change the pace", ScrubOperations.change) { request, form in
    guard let kind = ScrubOperations.Kind(rawValue: try request.required("kind")) else {
      throw FieldError("kind", "kind must be log or files")
    }
    let status = try await request.call(ScrubOperations.status, ScrubOperations.Name(kind: kind))
    let current = ByteSize(bytes: status.bytesPerSecond).description
    let key = Markup.code(kind == .log ? "event_log.scrub.rate" : "files.scrub.rate")
    form.text = "<p>The pace holds until the node restarts. To keep it, set \(key) in the configuration.</p>"
    if kind == .files {
      form.text += "<p>It also limits how fast nodes are drained and disks are balanced.</p>"
    }
    form.fields = [.hidden("kind"), .text("rate", "Bytes per second", value: current, isRequired: true)]
    form.command = "scrub set {kind} --rate={rate}"
    form.request = {
      do {
        return ScrubOperations.Change(
          kind: kind, bytesPerSecond: try ByteSize(parsing: request["rate"] ?? current).bytes)
      } catch {
        throw FieldError("rate", "Enter a size such as 50 MiB.")
      }
    }
    form.done = { _ in Done("The pace has been changed.", at: Link("integrity")) }
  }
}
