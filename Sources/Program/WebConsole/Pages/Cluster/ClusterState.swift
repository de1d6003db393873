import AdminGateway
import CommandLine
import Node
import Operations

/// A cluster as this node sees it: who replicates the log now, and what the tables record about nodes and disks.
struct ClusterState {
  /// A node that one or both of the two sources know.
  struct Member {
    let name: String
    let peer: ReplicationAPI.Status.Node?
    let record: ClusterAPI.Node?

    var link: Link { Link("cluster", "nodes", name) }
    var disks: [ClusterAPI.Disk] { record?.disks ?? [] }
    var isDraining: Bool { record?.standing == "draining" }
    var isUnreachable: Bool { peer?.connected == false }
    var address: String? { peer?.address }
    /// The tables know a node that was renamed by its new name, and the replication by its old one.
    var recordedName: String { record?.name ?? name }

    var release: String? { peer?.release.map { $0.isEmpty ? "(older)" : $0 } }
  }

  /// Nil if the log is not replicated.
  let replication: ReplicationAPI.Status?
  let hasFiles: Bool
  private let traffic: [NodeTraffic]
  private(set) var members: [Member] = []
  /// The reason why the tables could not be read. The replication is shown all the same, since it matters most then.
  private(set) var problem: Problem?

  init(_ request: PageCall) async throws {
    // Both wait for a node that hangs.
    async let measured = request.call(MonitoringOperations.traffic, ListRequest())
    replication = try await request.call(ReplicationOperations.status, Nothing()).replication
    traffic = try await measured.items
    hasFiles = try await request.filesOffState() == nil
    var records: [ClusterAPI.Node] = []
    do {
      if replication?.role == "witness" {
        problem = request.problem(
          CommandFailure(.unavailable, "a witness has no tables; open the console of another node"))
      } else {
        records = try await request.allItems(ClusterOperations.listNodes, ClusterAPI.NodeFilter())
      }
    } catch let problem as Problem where replication != nil {
      self.problem = problem
    }
    for peer in replication?.nodes ?? [] {
      let index = records.firstIndex { $0.id == peer.id } ?? records.firstIndex { $0.name == peer.name }
      members.append(Member(name: peer.name, peer: peer, record: index.map { records.remove(at: $0) }))
    }
    members += records.map { Member(name: $0.name, peer: nil, record: $0) }
    members.sort { $0.name < $1.name }
  }

  subscript(name: String) -> Member? {
    members.first { $0.name == name } ?? members.first { $0.recordedName == name }
  }

  /// By ID, since the name in the tables may be the one under which another node has joined.
  func holder(of disk: ClusterAPI.Disk) -> Member? { members.first { $0.record?.id == disk.node } }

  /// The node that the parameter `node` names.
  func member(of request: PageCall) async throws -> Member {
    let name = try request.required("node")
    if let member = self[name] { return member }
    // This finds a node by its ID, and has the error for an unknown one.
    let record = try await request.call(ClusterOperations.showNode, ClusterAPI.NodeName(node: name))
    return members.first { $0.record?.id == record.id } ?? Member(name: record.id, peer: nil, record: record)
  }

  /// From the node that serves the page; nil for that node, for a witness, and for a node that does not respond.
  func roundTrip(to member: Member) -> Markup? {
    traffic.first { $0.node == member.name }?.roundTripMicroseconds.map { "\(Double($0) / 1000) ms" }
  }

  func rates(of disk: ClusterAPI.Disk) -> NodeTraffic.Disk? {
    traffic.first { replication == nil || $0.node == holder(of: disk)?.name }?.disks[disk.name]
  }

  func leads(_ member: Member) -> Bool { replication?.leader == member.name && !member.isUnreachable }

  func isInSync(_ member: Member) -> Bool {
    replication?.inSync.contains(member.name) == true && !member.isUnreachable
  }

  func condition(of member: Member) -> (tone: Tone, word: String) {
    guard let peer = member.peer else {
      let state = member.record?.state ?? ""
      return (Tone(ofNodeOrDisk: state), state)
    }
    if !peer.connected { return (.bad, "unreachable") }
    if peer.damagedPartition != nil { return (.bad, "damaged") }
    if peer.witness { return (.off, "witness") }
    if peer.outage != nil { return (.bad, "cannot serve") }
    if peer.slow { return (.warning, "slow") }
    if leads(member) { return (.info, "leader") }
    if peer.obstacle != nil && !isInSync(member) { return (.bad, "stuck") }
    return isInSync(member) ? (.good, "in sync") : (.warning, "catching up")
  }

  func badges(of member: Member) -> Markup {
    let (tone, word) = condition(of: member)
    return .state(tone, word)
      + .when(member.isDraining && member.peer != nil, " " + .state(.busy, "draining"))
  }

  /// The name by which the file system knows a disk.
  func place(of disk: ClusterAPI.Disk) -> String {
    replication == nil ? disk.name : "\(disk.nodeName):\(disk.name)"
  }
}

extension Tone {
  init(ofNodeOrDisk state: String) {
    let tones: [String: Tone] = [
      "active": .good, "online": .good, "suspect": .warning, "offline": .bad, "draining": .busy,
    ]
    self = tones[state] ?? .off
  }
}

extension PageCall {
  /// Reads all pages of a list whose length is limited.
  func allItems<Request: PageRequest, Item>(_ operation: NodeOperation<Request, Page<Item>>, _ first: Request)
    async throws -> [Item]
  {
    var list = first
    var items = [Item]()
    list.limit = Request.limitMaximum
    repeat {
      let page = try await call(operation, list)
      items += page.items
      list.cursor = page.next
    } while list.cursor != nil
    return items
  }

  func filesOffState() async throws -> Markup? {
    try await offState(
      service: "files",
      "The file system cuts files into stripes, and spreads each stripe with its parity over several disks.")
  }
}
