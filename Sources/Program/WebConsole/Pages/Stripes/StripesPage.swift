import AdminGateway
import CommandLine
import Core
import FileService
import Node
import Operations

enum StripesPage {
  static let section = Section(
    .stripes, routes: [.page("/stripes", list), .page("/stripes/{file}/{index}", show)])

  private typealias Health = StripeSurvey.Health

  /// Completes the sentence "The files …".
  static func survival(_ redundancy: StripeAPI.Redundancy) -> String {
    if redundancy.unreadableStripes > 0 {
      return "have \(redundancy.unreadableStripes.counted("stripe")) that cannot be read"
    }
    guard let spare = redundancy.spareDisks else { return "have no content yet" }
    return spare == 0
      ? "may not survive the loss of a disk" : "survive the loss of any \(spare.counted("disk"))"
  }

  static func activity(_ redundancy: StripeAPI.Redundancy) -> Markup {
    guard let activity = redundancy.activity else { return "" }
    let done = redundancy.examinedStripes
    let total = redundancy.stripesToExamine
    return """
      <div class='progress'><progress aria-label='\(activity)' value='\(done)' max='\(total)'></progress>\
      <small>\(activity): at stripe \(number: done) of \(number: total)</small></div>
      """
  }

  private static func list(_ request: PageCall) async throws -> View {
    var view = View(
      "Stripes",
      summary: "Files are cut into stripes. Each is stored as data and parity chunks on different disks.")
    if let off = try await request.filesOffState() {
      view.body = off
      return view
    }
    let redundancy = try await request.call(StripeOperations.redundancy, Nothing())
    func count(_ health: Health) -> Int { redundancy.stripes[health.rawValue] ?? 0 }
    let tone: Tone = redundancy.unreadableStripes > 0 ? .bad : redundancy.spareDisks == 0 ? .warning : .good
    view.state = .state(tone, "files \(survival(redundancy))")
    view.refreshSeconds = 5
    view.actions = [request.button(IntegrityPage.repair, label: "Repair all")]
    view.body += .tiles(
      Health.allCases.reversed().map {
        .tile(
          $0.label, "\(number: count($0))", note: .text($0.meaning),
          link: Link("stripes").with("health", $0.rawValue))
      })
    if redundancy.unreadableStripes > count(.lost) {
      view.body += .notice(
        .bad, "A check could not read some stripes. <a href='\(Link("integrity"))'>Show its findings</a>")
    }
    let atRisk = Health.allCases.filter { $0 != .whole && count($0) > 0 }
    if !atRisk.isEmpty {
      view.body += .notice(
        .warning,
        """
        Missing chunks are rebuilt automatically, except those of a disk that is offline and may return. If it will not, \
        <a href='\(Link("cluster"))'>replace or retire it</a>.
        """)
    }
    view.body += activity(redundancy)
    // The first tab is the default, so the worst stripes are shown first.
    let chosen = request["health"].flatMap(Health.init)
    let tabs = Health.allCases.filter { atRisk.contains($0) || $0 == chosen }.map { ($0.rawValue, $0.label) }
    if !tabs.isEmpty { view.body += request.tabs(tabs + [("all", "All")], parameter: "health") }
    let health = request["health"] == "all" ? nil : chosen ?? atRisk.first
    view.body += await request.part { try await table(of: health, request) }
    return view
  }

  private static func table(of health: Health?, _ request: PageCall) async throws -> Markup {
    var selection = request.list(StripeAPI.Selection(health: health, place: request["disk"]))
    selection.limit = 50
    let page = try await request.call(StripeOperations.list, selection)
    var table = Table<StripeAPI.Stripe>("Stripes")
    if health == nil && request["disk"] == nil {
      table.empty = .empty(
        "No stripes", "No file has content yet.", action: .button("Upload a file", to: Link("files")))
    } else {
      table.empty = .empty(
        "No such stripes", page.next == nil ? "No stripe matches." : "The next page may have some.")
    }
    table.column("File", style: .wide) {
      .link(.text($0.path ?? "a deleted file"), to: Link("stripes", $0.fileId, String($0.index)))
    }
    table.column("Stripe", style: .number) { "\(number: $0.index)" }
    table.column("Size", style: .number) { "\(bytes: $0.bytes)" }
    table.column("Health") { $0.health.markup }
    table.column("Disks of its chunks") { stripe in
      let cells = stripe.chunks.map { ChunkRow.Cell(label: $0.disk ?? "none", isAvailable: $0.available) }
      return ChunkRow(cells: cells, dataCount: stripe.dataChunks).markup
    }
    table.column("Can lose", style: .number) { tolerance(of: $0) }
    let filter = request["disk"].map { disk -> Markup in
      "<p>Only stripes with a chunk on <strong>\(disk)</strong>. <a href='\(Link("stripes"))'>Show all disks</a></p>"
    }
    return "\(filter)\(table.markup(page, request))\(Markup.when(!page.items.isEmpty, ChunkRow.legend))"
  }

  private static func tolerance(of stripe: StripeAPI.Stripe) -> Markup {
    stripe.spareDisks.map { .text($0 == 0 ? "no disk" : $0.counted("disk")) } ?? "–"
  }

  private static func show(_ request: PageCall) async throws -> View {
    let name = StripeAPI.Name(file: try request.required("file"), index: try request.integer("index") ?? 0)
    let stripe = try await request.call(StripeOperations.show, name)
    var selection = ListRequest(limit: ListRequest.limitMaximum)
    selection.filter = "issue.file_id=\(stripe.fileId),issue.stripe=\(stripe.index)"
    let findings = try await request.call(StripeOperations.findings, selection).items
    let open = findings.map(\.issue).filter { !$0.repaired }
    let corrupt = open.filter { ["CorruptedChunk", "MissingChunk"].contains($0.type) }.map {
      Int(clamping: $0.chunk)
    }

    var view = View(
      "Stripe \(stripe.index) of \(stripe.path ?? "a deleted file")",
      summary:
        "Any \(stripe.dataChunks) of its \(stripe.chunks.count.counted("chunk")) are enough to read it.")
    view.state =
      stripe.health == .whole && !open.isEmpty ? .state(.warning, "has findings") : stripe.health.markup
    view.refreshSeconds = 5
    view.actions = [
      request.button(IntegrityPage.check, ["file": stripe.fileId], label: "Check the file"),
      request.button(IntegrityPage.repair, ["file": stripe.fileId], label: "Repair the file"),
    ]
    view.body += .facts([
      (
        "File",
        stripe.path.map { .link(.text($0), to: Link("files").with("path", $0)) } ?? .code(stripe.fileId)
      ),
      ("Content", "\(bytes: stripe.bytes), in chunks of \(bytes: stripe.chunkBytes)"),
      ("Can lose", open.isEmpty ? tolerance(of: stripe) : "see the findings"),
    ])
    var table = Table<(offset: Int, element: StripeAPI.Chunk)>("Chunks")
    table.column("Chunk") { "\($0.offset)" }
    table.column("Holds") { $0.offset < stripe.dataChunks ? "data" : "parity" }
    table.column("Disk") { chunk in
      chunk.element.disk.map { .link(.text($0), to: Link("stripes").with("disk", $0)) } ?? "none"
    }
    table.column("State") { index, chunk in
      if !chunk.available { return .state(.bad, "not available") }
      return corrupt.contains(index) ? .state(.bad, "damaged") : .state(.good, "available")
    }
    view.body += .panel("Chunks", table.markup(Array(stripe.chunks.enumerated())))
    if !findings.isEmpty {
      view.body += .panel("Findings", IntegrityPage.findingsTable(request).markup(findings))
    }
    return view
  }
}

extension StripeSurvey.Health {
  fileprivate var label: String { rawValue.prefix(1).uppercased() + rawValue.dropFirst() }

  fileprivate var meaning: String {
    switch self {
    case .whole: "all their disks are online"
    case .degraded: "lack chunks, but have a spare"
    case .endangered: "can lose no further disk"
    case .lost: "cannot be read now"
    }
  }

  fileprivate var markup: Markup {
    .state(self == .whole ? .good : self == .lost ? .bad : .warning, rawValue)
  }
}
