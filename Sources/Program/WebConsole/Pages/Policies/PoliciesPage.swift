import AdminGateway
import CommandLine
import Core
import Node
import Operations

enum PoliciesPage {
  static let section = Section(.policies, routes: [.page("/policies", list)], actions: [set, remove])

  /// Measuring walks a tree of folders, so a longer list has to be filtered first.
  private static let measuredMaximum = 10

  private static func list(_ request: PageCall) async throws -> View {
    var view = View(
      "Policies",
      summary:
        "A policy sets how many data and parity chunks new content gets. The nearest one at or above a file's path applies."
    )
    let page: Page<ClusterAPI.Policy>
    do {
      page = try await request.call(
        ClusterOperations.listPolicies, request.list(ListRequest(), searching: "path"))
    } catch let problem as Problem where problem.code == "refused" {
      view.body = ClusterPage.noCluster(request)
      return view
    }
    view.actions = [request.button(set, style: .primary)]
    var table = Table<ClusterAPI.Policy>("Policies")
    table.search = "Filter by path"
    table.column("Path", style: .code, order: "path") { .text($0.path) }
    table.column("Data + parity", cell: coding)
    table.column("Can lose", order: "parity_shards") { tolerance($0.parityShards) }
    table.column("Space", style: .number) { factor($0.dataShards, $0.parityShards) }
    table.column("Stripe", style: .number, order: "stripe_bytes") { "\(bytes: $0.stripeBytes)" }
    let failure = await request.part {
      guard page.items.count <= measuredMaximum, request.allows(StripeOperations.usage),
        try await request.filesOffState() == nil
      else { return "" }
      var sizes: [String: Markup] = [:]
      for policy in page.items {
        let usage = try await request.call(StripeOperations.usage, ClusterAPI.PolicyPath(path: policy.path))
        sizes[policy.path] = "\(usage.complete ? "" : "over ")\(bytes: usage.bytes)"
      }
      table.column("Content below", style: .number) { sizes[$0.path] ?? "" }
      return ""
    }
    table.column("Set", order: "set_at") { "\($0.setAt)" }
    table.column("", style: .actions) { policy in
      let change = request.button(set, ["of": policy.path], label: "Change", style: .small)
      return .buttons(
        policy.path == "/"
          ? [change] : [request.button(remove, ["path": policy.path], style: .small), change])
    }
    view.body = table.markup(page, request) + failure
    return view
  }

  private static func coding(_ policy: ClusterAPI.Policy) -> Markup {
    let cells = (0..<policy.dataShards + policy.parityShards).map { _ in ChunkRow.Cell(label: "") }
    return "\(policy.dataShards)+\(policy.parityShards) "
      + .when(cells.count <= 16, ChunkRow(cells: cells, dataCount: policy.dataShards).shape)
  }

  private static func tolerance(_ parity: Int) -> Markup {
    parity == 0 ? .state(.warning, "no disk") : "any \(parity.counted("disk"))"
  }

  private static func factor(_ data: Int, _ parity: Int) -> Markup {
    let percent: Double = 100 + 100 * Double(parity) / Double(data)
    return "\(percent.rounded()) %"
  }

  private static let set = Action("set-policy", "Set a policy", ClusterOperations.setPolicy) {
    request, form in
    let path = request["of"]
    let current = try await request.call(
      ClusterOperations.getPolicy, ClusterAPI.PolicyPath(path: path ?? "/"))
    if let path {
      form.title = "Change the policy of \(path)"
      form.submit = "Save"
      form.detectsChanges = true
    }
    let sizes = (12...26).map { (String(1 << $0), ByteSize(bytes: 1 << $0).description) }
    form.text = "<p>It applies to content that is written from now on. Stored content stays as it is.</p>"
    form.fields = [
      path == nil
        ? .text("path", "Path", placeholder: "/photos", isRequired: true) : .hidden("path", value: path),
      .number(
        "data_shards", "Data chunks", value: String(current.dataShards),
        help: "More data chunks take less space. If the disks are too few, stripes get fewer.",
        isRequired: true),
      .number(
        "parity_shards", "Parity chunks", value: String(current.parityShards),
        help: "The number of disks that a stripe can lose. Writing needs at least one disk more than this.",
        isRequired: true),
      .choice("stripe_bytes", "Stripe size", sizes, value: String(current.stripeBytes)),
    ]
    form.command =
      "cluster policy set {path} --data-chunks={data_shards} --parity-chunks={parity_shards} --stripe={stripe_bytes}"
    form.done = { _ in Done("The policy has been set.", at: Link("policies")) }
  }

  private static let remove = Action("remove-policy", "Remove", ClusterOperations.removePolicy) {
    request, form in
    let path = try request.required("path")
    let above = path.unicodeScalars.split(separator: "/").dropLast().map { String($0) }.joined(separator: "/")
    let next = try await request.call(ClusterOperations.getPolicy, ClusterAPI.PolicyPath(path: "/" + above))
    form.title = "Remove the policy of \(path)"
    form.isDestructive = true
    form.text = """
      <p>New content will be stored as \(next.dataShards)+\(next.parityShards), by the policy of \(Markup.code(next.from)). \
      Stored content stays as it is.</p>
      """
    form.fields = [.hidden("path")]
    form.command = "cluster policy remove {path}"
    form.done = { _ in Done("The policy has been removed.", at: Link("policies")) }
  }
}
