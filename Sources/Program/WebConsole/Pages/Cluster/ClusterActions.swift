import AdminGateway
import CommandLine
import Core
import FileService
import JSON
import Node
import Operations

/// The changes of nodes and disks. Those that move or give up data show their consequences first.
enum ClusterActions {
  static let all = [
    create, setFailureDomain, transfer, drain, reactivate, remove, addDisk, replaceDisk, retireDisk,
  ]

  static func buttons(
    for member: ClusterState.Member, in cluster: ClusterState, _ request: PageCall, style: ButtonStyle
  )
    -> [Markup]
  {
    let parameters = ["node": member.name]
    var buttons: [Markup] = []
    if member.isUnreachable {
      buttons.append(
        .button("Replace", to: Link("cluster", "join").with("replace", member.name), style: style))
    } else if cluster.isInSync(member) && !cluster.leads(member) {
      buttons.append(request.button(transfer, parameters, style: style))
    }
    if member.isDraining {
      buttons.append(request.submitButton(reactivate, ["node": member.recordedName], style: style))
    } else if cluster.members.count > 1 && member.peer?.witness != true {
      buttons.append(request.button(drain, parameters, style: style))
    }
    return buttons + [
      request.button(cluster.members.count > 1 ? remove : addDisk, parameters, style: style)
    ]
  }

  // MARK: Nodes

  static let create = Action("create-cluster", "Create the cluster", ClusterOperations.create) { _, form in
    form.fields = [.text("name", "Name", placeholder: "lake", isRequired: true)]
    form.command = "cluster init {name}"
    form.done = { _ in Done("The cluster has been created.") }
  }

  static let setFailureDomain = Action(
    "set-failure-domain", "Set the failure domain", ClusterOperations.updateNode
  ) {
    request, form in
    let member = try await ClusterState(request).member(of: request)
    form.text =
      "<p>Stripes are spread so that they survive the loss of a whole domain. A change may move chunks.</p>"
    form.fields = [
      .hidden("node", value: member.recordedName),
      .text(
        "failure_domain", "Failure domain of \(member.name)", value: member.record?.failureDomain,
        help: "A label for nodes that may fail together, such as a rack."),
    ]
    form.command = "cluster node update {node} --failure-domain={failure_domain}"
    form.detectsChanges = true
    form.request = {
      let domain = request.field("failure_domain") ?? member.record?.failureDomain
      return ClusterAPI.NodeUpdate(node: member.recordedName, failureDomain: domain)
    }
    form.done = { _ in Done("The failure domain has been set.", at: member.link) }
  }

  static let transfer = Action("transfer-leadership", "Make leader", ReplicationOperations.transfer) {
    request, form in
    let node = try request.required("node")
    form.title = "Make \(node) the leader"
    form.text = """
      <p>The leader finishes its open requests, stops its jobs, and restarts as a follower. Writes pause for a few seconds, and \
      nothing that was acknowledged is lost.</p>
      """
    form.fields = [.hidden("node")]
    form.command = "cluster transfer {node}"
    // The next page might be requested from the node that is restarting.
    form.done = { _ in Done(showing: .notice(.busy, "The leadership is passing to \(node).")) }
  }

  static let drain = Action("drain-node", "Drain", ClusterOperations.drainNode) { request, form in
    let cluster = try await ClusterState(request)
    let member = try await cluster.member(of: request)
    form.title = "Drain \(member.name)"
    form.text =
      "<p>A draining node gets no new chunks, and its chunks move to the others. You can reactivate it at any time.</p>"
    form.text += await request.part {
      try await departure(of: member, in: cluster, request).map { moves($0, from: member.recordedName) }
        ?? "<p>Nothing will move.</p>"
    }
    form.fields = [.hidden("node", value: member.recordedName), .text("reason", "Reason")]
    form.command = "cluster node drain {node} --reason={reason}"
    form.done = { _ in Done("\(member.name) is draining.", at: member.link) }
  }

  static let reactivate = Action("reactivate-node", "Reactivate", ClusterOperations.reactivateNode) {
    request, form in
    let node = try request.required("node")
    form.title = "Reactivate \(node)"
    form.fields = [.hidden("node")]
    form.command = "cluster node reactivate {node}"
    form.done = { _ in Done("\(node) is active again.") }
  }

  static let remove = Action("remove-node", "Remove", ClusterOperations.removeNode) { request, form in
    let name = try request.required("node")
    let cluster = try await ClusterState(request)
    form.title = "Remove \(name)"
    form.confirmation = name
    form.text =
      "<p>The node leaves the cluster for good, and its disks are retired. It can return only as a new node.</p>"
    form.fields = [
      .hidden("node"), .text("reason", "Reason"),
      .checkbox(
        "force", "Force the removal",
        help: "Remove it although it has not been drained, even if files are lost. This needs the right node."
      ),
    ]
    form.command = "cluster node remove {node} --reason={reason} --force={force}"
    form.done = { _ in
      Done(
        "\(name) has been removed. Keep its disks until all stripes are whole. Then wipe its data directory, which has the cluster's keys.",
        at: Link("cluster"))
    }
    // The operation refuses an unknown node, and recognizes a form that is sent twice.
    guard let member = cluster[name] else { return }
    if cluster.members.count == 1 {
      form.refusal = "The last member of a cluster cannot be removed."
    } else if cluster.leads(member) {
      form.refusal = "\(name) is the leader. Make another node the leader first."
    } else if cluster.replication?.node == member.name {
      form.refusal = "A node cannot remove itself. Open the console of another node."
    } else {
      if member.peer != nil && cluster.replication?.nodes.count == 3 && cluster.replication?.kafka == nil {
        form.text += .notice(
          .warning,
          "Two nodes will remain. Unless etcd runs on other machines, the loss of either can then stop all writes."
        )
      }
      form.text += await request.part {
        try await departure(of: member, in: cluster, request).map { losses($0, at: member.recordedName) }
          ?? ""
      }
    }
  }

  // MARK: Disks

  static let addDisk = Action("add-disk", "Add a disk", FilesOperations.addDisk) { request, form in
    let cluster = try await ClusterState(request)
    let prefix = cluster.replication == nil ? "" : "\(try await cluster.member(of: request).recordedName):"
    let entries = try await request.call(NodeOperations.configuration, .init(format: nil)).entries
    guard let root = entries.first(where: { $0.key == "files.disk_root" })?.value.string else {
      let data = try await request.call(NodeOperations.overview, Nothing()).data.quotedForShell
      form.instructions = """
        <p>Mount the empty disk, and run this command on the machine that serves this console.</p>\
        \(Markup.block("varve files disk add \(prefix)NAME PATH --data \(data)"))\
        <p>To add disks here instead, set <code>files.disk_root</code> to the directory in which you mount them.</p>
        """
      return
    }
    form.text =
      "<p>Mount the empty disk at a directory in \(Markup.code(root)). It then gets its chunks in the background.</p>"
    form.fields = [
      .text("name", "Name", value: prefix, isRequired: true),
      .text("path", "Path", placeholder: "\(root)/d", isRequired: true),
    ]
    form.command = "files disk add {name} {path}"
  }

  static let replaceDisk = Action("replace-disk", "Replace", FilesOperations.addDisk) { request, form in
    let name = try request.required("disk")
    let cluster = try await ClusterState(request)
    guard let disk = try await cluster.member(of: request).disks.first(where: { $0.name == name }) else {
      throw CommandFailure.notFound("the node has no disk \(name)", hint: "its page lists its disks")
    }
    let place = cluster.place(of: disk)
    form.title = "Replace the disk \(place)"
    form.text = await request.part { losses(try await departure(of: place, request), at: place) }
    form.text +=
      "<p>First mount the empty disk at \(Markup.code(disk.path)). Its chunks are then written in the background.</p>"
    form.fields = [
      .hidden("name", value: place), .hidden("path", value: disk.path),
      .checkbox("accept_loss", "Accept the loss of content that parity does not cover"),
    ]
    form.command = "files disk add {name} {path} --accept-loss={accept_loss}"
    form.confirmation = place
  }

  static let retireDisk = Action("retire-disk", "Retire", FilesOperations.retireDisk) { request, form in
    let name = try request.required("name")
    form.title = "Retire the disk \(name)"
    form.confirmation = name
    form.text = "<p>Its chunks move to the other disks, and then it is no longer used.</p>"
    form.text += await request.part {
      let departure = try await departure(of: name, request)
      return moves(departure, from: name)
        + .when(!departure.fits || departure.lostStripes > 0, losses(departure, at: name))
    }
    form.fields = [
      .hidden("name"), .checkbox("force", "Give up the chunks that cannot be moved"),
      .checkbox("accept_loss", "Accept the loss of content that parity does not cover"),
    ]
    form.command = "files disk retire {name} --force={force} --accept-loss={accept_loss}"
  }

  // MARK: Consequences

  /// Returns nil if the node has no chunks that a drain would move.
  static func departure(
    of member: ClusterState.Member, in cluster: ClusterState, _ request: PageCall, isExact: Bool = true
  )
    async throws -> StripeSurvey.Departure?
  {
    if let problem = cluster.problem { throw problem }
    guard cluster.hasFiles, cluster.replication != nil, !member.disks.isEmpty else { return nil }
    return try await departure(of: member.recordedName, request, isExact: isExact)
  }

  private static func departure(of place: String, _ request: PageCall, isExact: Bool = true) async throws
    -> StripeSurvey.Departure
  {
    try await request.call(StripeOperations.departure, StripeAPI.Place(place: place, exact: isExact))
  }

  private static func stripes(_ count: Int, at place: String) -> Markup {
    .link(.text(count.counted("stripe")), to: Link("stripes").with("disk", place).with("health", "all"))
  }

  static func moves(_ departure: StripeSurvey.Departure, from place: String) -> Markup {
    if departure.stripes == 0 { return .notice(.good, "\(place) has no chunks, so nothing will move.") }
    let facts = Markup.facts([
      ("To move", "\(bytes: departure.bytes) in \(stripes(departure.stripes, at: place))"),
      ("Space needed", "about \(bytes: departure.neededBytes)"),
      ("Free on the other disks", "\(bytes: departure.freeBytes)"),
    ])
    guard departure.fits else {
      let reason =
        departure.stuckStripes == 0
        ? "too full" : "too few or too full for \(departure.stuckStripes.counted("stripe"))"
      return facts
        + .notice(
          .bad, "<strong>It does not fit.</strong> The other disks are \(reason). Add a disk or a node first."
        )
    }
    let narrowed: Markup =
      "\(departure.narrowedStripes.counted("stripe")) will get fewer data chunks and the same parity, which takes more space."
    return facts
      + .notice(.good, "<strong>It fits.</strong> " + .when(departure.narrowedStripes > 0, narrowed))
  }

  private static func losses(_ departure: StripeSurvey.Departure, at place: String) -> Markup {
    if departure.stripes == 0 { return .notice(.good, "\(place) has no chunks.") }
    let held: Markup = "\(place) has chunks of \(stripes(departure.stripes, at: place)). Without them,"
    if departure.lostStripes > 0 {
      return .notice(.bad, "\(held) <strong>\(number: departure.lostStripes) cannot be read</strong>.")
    }
    if departure.endangeredStripes == 0 { return .notice(.info, "\(held) each can still lose another disk.") }
    return .notice(
      .warning,
      "\(held) all can be read, but \(number: departure.endangeredStripes) can lose no further disk until they are rebuilt."
    )
  }
}
