import AdminGateway
import Core
import FileService
import Node
import Operations

enum ClusterPage {
  static let section = Section(
    .cluster,
    routes: [
      .page("/cluster", show), .page("/cluster/nodes/{node}", showNode),
      .page("/cluster/join", JoinGuide.show),
    ],
    actions: ClusterActions.all)

  /// The most that can replicate one log. The tables can record more.
  private static let cardsMaximum = 32
  private static let disksMaximum = 64

  static func noCluster(_ request: PageCall) -> Markup {
    .empty(
      "No cluster yet", "A cluster records nodes, their disks, and the policies by which files are stored.",
      action: request.button(ClusterActions.create, style: .primary))
  }

  // MARK: The cluster

  private static func show(_ request: PageCall) async throws -> View {
    var view = View(
      "Cluster",
      summary: "The nodes that keep your data, their disks, and the failures that they would survive.")
    view.refreshSeconds = 2
    view.actions = [.button("Add a node", to: Link("cluster", "join"))]
    let cluster: ClusterState
    do { cluster = try await ClusterState(request) } catch let problem as Problem
      where problem.code == "refused"
    {
      view.body = noCluster(request)
      return view
    }
    let disks = cluster.members.flatMap(\.disks)
    if let replication = cluster.replication {
      view.state = state(of: replication, disks)
      view.body += .tiles(tiles(of: replication) + [tile(ofDisksIn: cluster)])
    } else {
      view.state = .state(.off, "not replicated")
    }
    view.body += nodes(of: cluster, request)
    view.body += warnings(of: cluster).map { Markup.notice(.warning, $0) }.joined()
    if let problem = cluster.problem {
      view.body += .notice(.off, "The disks cannot be shown: \(prose: problem.detail).")
    }
    view.body += await survival(of: cluster, request)
    // More disks are listed only on the pages of their nodes.
    if (1...disksMaximum).contains(disks.count) {
      view.body += .panel("Disks", table(of: disks, in: cluster, request))
    }
    return view
  }

  private static func state(of status: ReplicationAPI.Status, _ disks: [ClusterAPI.Disk]) -> Markup {
    if status.leader == nil { return .state(.bad, "no leader") }
    if let reason = status.unsettled { return .state(.warning, reason) }
    return disks.allSatisfy { $0.state == "online" }
      ? .state(.good, "healthy") : .state(.warning, "a disk is not online")
  }

  private static func tiles(of status: ReplicationAPI.Status) -> [Markup] {
    let voters = status.etcdMembers.filter(\.voter)
    let inSync = status.nodes.count { $0.connected && status.inSync.contains($0.name) }
    let votes: Markup = voters.isEmpty ? "unknown" : "\(voters.count(where: \.responds)) of \(voters.count)"
    return [
      .tile(
        "Leader", .text(status.leader ?? status.unfollowedLeader ?? "none"),
        note: "of \(status.name), epoch \(status.epoch)"),
      .tile(
        "In sync", "\(inSync) of \(status.nodes.count { !$0.witness })",
        note: status.kafka == nil ? "a write needs \(status.inSyncMinimum)" : "any of them can lead"),
      status.kafka.map {
        .tile(
          "Kafka", $0.failure == nil ? "available" : "unavailable",
          note: .text($0.brokers.joined(separator: ", ")))
      }
        ?? .tile(
          "Votes in etcd", votes, note: .when(!voters.isEmpty, "an election needs \(voters.count / 2 + 1)")),
    ]
  }

  private static func tile(ofDisksIn cluster: ClusterState) -> Markup {
    let count = cluster.members.flatMap(\.disks).count
    let online = cluster.members.filter { !$0.isUnreachable }.flatMap(\.disks).count { $0.state == "online" }
    return .tile(
      "Disks online", count == 0 ? "–" : "\(online) of \(count)", note: "for files", link: Link("stripes"))
  }

  private static func nodes(of cluster: ClusterState, _ request: PageCall) -> Markup {
    if cluster.members.isEmpty {
      return .empty("No nodes are recorded", "A node records itself once it has disks or replicates its log.")
    }
    let rest = cluster.members.filter { $0.name > request["after"] ?? "" }
    let picture = ClusterPicture(cluster: cluster, request: request).markup(Array(rest.prefix(cardsMaximum)))
    if rest.count <= cardsMaximum { return picture }
    return picture + .button("Next page", to: request.link.with("after", rest[cardsMaximum - 1].name))
  }

  private static func warnings(of cluster: ClusterState) -> [Markup] {
    var warnings = cluster.members.compactMap(warning)
    let releases = Set(cluster.members.compactMap(\.release)).sorted()
    if releases.count > 1 {
      warnings.append(
        "The nodes run different releases: \(releases.joined(separator: ", ")). Upgrade the older ones, one at a time."
      )
    }
    guard let status = cluster.replication else { return warnings }
    if let obstacle = status.obstacle { warnings.append("This node follows no leader: \(prose: obstacle).") }
    if let failure = status.etcdFailure {
      warnings.append("etcd is not working on this node: \(prose: failure).")
    }
    if let failure = status.kafka?.failure {
      warnings.append("This node cannot use the Kafka cluster: \(prose: failure).")
    }
    for clock in status.wrongClocks { warnings.append("Check the time synchronization: \(prose: clock).") }
    return warnings + status.differences.map { "\($0). A failover would change what clients see." }
  }

  private static func warning(about member: ClusterState.Member) -> Markup? {
    if let partition = member.peer?.damagedPartition {
      return """
        The copy of \(partition) on \(member.name) is damaged. The node fetches it again from one that has an intact copy.
        """
    }
    if let outage = member.peer?.outage { return "\(member.name) cannot serve: \(prose: outage)." }
    if member.peer?.slow == true {
      return "\(member.name) is much slower than the other nodes. Check its disk and its network."
    }
    return member.peer?.obstacle.map { "\(member.name) does not follow the leader: \(prose: $0)." }
  }

  private static func survival(of cluster: ClusterState, _ request: PageCall) async -> Markup {
    var facts = [("The log", survival(ofLog: cluster.replication))]
    let more = Markup.link("Show the stripes", to: Link("stripes"))
    if let files = cluster.replication?.files {
      facts.append(("The files", "\(prose: files). \(more)"))
    } else if cluster.hasFiles && cluster.replication == nil {
      let files = await request.part {
        let redundancy = try await request.call(StripeOperations.redundancy, Nothing())
        return "\(StripesPage.survival(redundancy)). \(more)"
      }
      facts.append(("The files", files))
    }
    return .panel("What a failure would cost", .facts(facts))
  }

  private static func survival(ofLog status: ReplicationAPI.Status?) -> Markup {
    guard let status else {
      return "is not replicated by this node. With three nodes it would survive the loss of any one."
    }
    if status.leader == nil { return "takes no writes through this node until it has a leader." }
    var needed = status.nodes.filter { $0.connected && !status.survivesLossOf.contains($0.name) }.map(\.name)
    needed += (status.neededFailureDomains ?? []).map { "the failure domain \($0)" }
    if needed.isEmpty { return "survives the loss of \(status.spareNodes), with every acknowledged record." }
    return "takes no more writes if \(needed.joined(separator: " or ")) fails."
  }

  private static func table(of disks: [ClusterAPI.Disk], in cluster: ClusterState, _ request: PageCall)
    -> Markup
  {
    // A single node's file system has only its own disks, which it tells apart from those of recorded nodes by their names.
    let names = Dictionary(grouping: cluster.members.flatMap(\.disks), by: cluster.place)
    func isInUse(_ disk: ClusterAPI.Disk) -> Bool {
      cluster.hasFiles && names[cluster.place(of: disk)]?.count == 1
    }
    var table = Table<ClusterAPI.Disk>("Disks")
    table.empty = .empty("No disks", "This node holds no chunks of files.")
    table.column("Disk") { disk in
      let name: Markup = "\(disk.nodeName):\(disk.name)"
      return isInUse(disk) ? .link(name, to: Link("stripes").with("disk", cluster.place(of: disk))) : name
    }
    table.column("State") { disk in
      let state = cluster.holder(of: disk)?.isUnreachable == true ? "offline" : disk.state
      return .state(Tone(ofNodeOrDisk: state), state)
        + .when(!disk.error.isEmpty, " <small>\(disk.error)</small>")
    }
    table.column("Path", style: .code) { "<span title='\($0.path)'>\($0.path)</span>" }
    table.column("Size", style: .number) { "\(bytes: $0.totalBytes == 0 ? nil : $0.totalBytes)" }
    table.column("Free", style: .number) { "\(bytes: $0.totalBytes == 0 ? nil : $0.freeBytes)" }
    table.column("Reserved", style: .number) { "\(bytes: $0.minFreeBytes)" }
    table.column("Reads/s", style: .number) {
      "\(rate: isInUse($0) ? cluster.rates(of: $0)?.readsPerSecond : nil)"
    }
    table.column("Writes/s", style: .number) {
      "\(rate: isInUse($0) ? cluster.rates(of: $0)?.writesPerSecond : nil)"
    }
    table.column("", style: .actions) { disk in
      guard isInUse(disk) else { return "" }
      let replace = request.button(
        ClusterActions.replaceDisk, ["node": cluster.holder(of: disk)?.name ?? disk.node, "disk": disk.name],
        style: .small)
      let retire = request.button(ClusterActions.retireDisk, ["name": cluster.place(of: disk)], style: .small)
      return .buttons([replace, retire])
    }
    return table.markup(disks)
  }

  // MARK: One node

  private static func showNode(_ request: PageCall) async throws -> View {
    let cluster = try await ClusterState(request)
    let member = try await cluster.member(of: request)
    let parameters = ["node": member.name]
    var view = View(member.name, summary: "A node of the cluster, and its disks.")
    view.state = cluster.badges(of: member)
    view.refreshSeconds = 2
    view.actions = ClusterActions.buttons(for: member, in: cluster, request, style: .plain)
    if let warning = warning(about: member) { view.body += .notice(.warning, warning) }
    if member.isDraining && cluster.replication?.leader != nil {
      view.body += .panel(
        "Draining", await request.part { try await drainage(of: member, in: cluster, request) })
    }
    var panels: [Markup] = []
    if let peer = member.peer, let status = cluster.replication {
      let vote = status.etcdMembers.first { $0.name == peer.name }.map {
        ($0.voter ? "voter" : "learner") + ($0.responds ? "" : ", not responding")
      }
      var facts: [(String, Markup)] = [
        ("Address", .code(peer.address)),
        ("Round trip from \(status.node)", cluster.roundTrip(to: member) ?? "–"),
        ("In the in-sync set", status.inSync.contains(peer.name) ? "yes" : "no"),
        ("Records behind", "\(number: peer.lag)"),
      ]
      if status.kafka == nil { facts.append(("In etcd", .text(vote ?? "no member"))) }
      panels.append(.panel("Replication", .facts(facts)))
    }
    if let record = member.record {
      let reason = Markup.when(!record.standingReason.isEmpty, ": \(record.standingReason)")
      let facts: [(String, Markup)] = [
        ("Standing", "\(record.standing) since \(record.standingSince)\(reason)"),
        ("Liveness", "\(record.liveness) since \(record.livenessSince)"),
        ("Failure domain", record.failureDomain.isEmpty ? "its own" : .text(record.failureDomain)),
        ("Release", .text(member.release ?? "unknown")), ("Joined", "\(record.joinedAt)"),
        ("ID", .code(record.id)),
      ]
      let edit = request.button(ClusterActions.setFailureDomain, parameters, style: .small)
      panels.append(.panel("Membership", .facts(facts), actions: [edit]))
    }
    view.body += .columns(panels)
    view.body += .panel(
      "Disks", cluster.problem.map(Markup.problem) ?? table(of: member.disks, in: cluster, request),
      actions: [request.button(ClusterActions.addDisk, parameters, style: .small)])
    return view
  }

  private static func drainage(of member: ClusterState.Member, in cluster: ClusterState, _ request: PageCall)
    async throws -> Markup
  {
    guard let left = try await ClusterActions.departure(of: member, in: cluster, request, isExact: false),
      left.stripes > 0
    else { return .notice(.good, "No chunks are left on \(member.name). You can remove it now.") }
    let redundancy = try await request.call(StripeOperations.redundancy, Nothing())
    return StripesPage.activity(redundancy) + ClusterActions.moves(left, from: member.recordedName)
  }
}
