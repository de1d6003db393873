import Database
import Topology

/// A model of the cluster in memory, with the expected replies and tables.
struct ClusterModel {
  struct Node: Equatable {
    var name: String
    var failureDomain: String
    var standing = NodeAdministrativeState.active
    var liveness = Liveness.online
  }

  struct Disk: Equatable {
    var node: NodeID
    var name: String
    var path: String
    var total: Int
    var free: Int
    var state = DiskState.online
  }

  /// The reply to a command.
  enum Reply: Equatable {
    case done
    case unchanged
    case refused(TopologyError)
  }

  var nodes: [NodeID: Node] = [:]
  var disks: [DiskID: Disk] = [:]
  var policies: [ScopePath: ErasureCoding] = [.root: .standard]

  private var members: [NodeID: Node] { nodes.filter { $0.value.standing != .removed } }

  private func used(_ node: NodeID) -> [DiskID: Disk] {
    disks.filter { $0.value.node == node && $0.value.state != .retired }
  }

  /// The error of every command about a node that is removed or unknown.
  private func refusal(_ id: NodeID) -> TopologyError? {
    guard let node = nodes[id] else { return .unknownNode(id) }
    return node.standing == .removed ? .nodeRemoved(id) : nil
  }

  /// Applies a command, and returns the expected reply. Commands must contain all ids.
  mutating func apply(_ command: TopologyCommand) -> Reply {
    switch command {
    case .join(let id, let name): return join(id, name)
    case .updateNode(let id, let name, let label): return update(id, name, label)
    case .reportLiveness(let id, let liveness):
      if let refusal = refusal(id) { return .refused(refusal) }
      if nodes[id]?.liveness == liveness { return .unchanged }
      nodes[id]?.liveness = liveness
      return .done
    case .drain(let id, _): return setState(id, .draining)
    case .reactivate(let id): return setState(id, .active)
    case .remove(let id, _, let isForced): return remove(id, isForced)
    case .addDisk(let node, let disk): return add(disk, to: node)
    case .updateDisk(let node, let id, let change): return update(id, of: node, change)
    case .retireDisk(let node, let id, _):
      if let refusal = refusal(node) { return .refused(refusal) }
      guard disks[id]?.node == node else { return .refused(.unknownDisk(id, of: node)) }
      if disks[id]?.state == .retired { return .unchanged }
      disks[id]?.state = .retired
      return .done
    case .setPolicy(let path, let coding):
      if policies[path] == coding { return .unchanged }
      policies[path] = coding
      return .done
    case .removePolicy(let path):
      if path == .root { return .refused(.rootPolicy) }
      return policies.removeValue(forKey: path) == nil ? .refused(.noPolicy(path)) : .done
    case .create: return .refused(.noCluster)
    }
  }

  private mutating func join(_ id: NodeID?, _ name: String) -> Reply {
    guard let id else { return .done }
    if let node = nodes[id] {
      if node.standing == .removed { return .refused(.nodeRemoved(id)) }
      return node.name == name ? .unchanged : .refused(.nodeExists(id, name: node.name))
    }
    if let other = members.first(where: { $0.value.name == name }) {
      return .refused(.nodeNameTaken(name, by: other.key))
    }
    nodes[id] = Node(name: name, failureDomain: "")
    return .done
  }

  private mutating func store(_ disk: NewDisk, on node: NodeID) {
    guard let id = disk.id else { return }
    disks[id] = Disk(
      node: node, name: disk.name, path: disk.path, total: 0, free: 0)
  }

  private mutating func update(_ id: NodeID, _ name: String?, _ failureDomain: String?) -> Reply {
    if let refusal = refusal(id) { return .refused(refusal) }
    if let name,
      let other = members.first(where: { $0.key != id && $0.value.name == name })
    {
      return .refused(.nodeNameTaken(name, by: other.key))
    }
    let before = nodes[id]
    if let name { nodes[id]?.name = name }
    if let failureDomain { nodes[id]?.failureDomain = failureDomain }
    return nodes[id] == before ? .unchanged : .done
  }

  private mutating func setState(_ id: NodeID, _ standing: NodeAdministrativeState) -> Reply {
    if let refusal = refusal(id) { return .refused(refusal) }
    if nodes[id]?.standing == standing { return .unchanged }
    nodes[id]?.standing = standing
    return .done
  }

  private mutating func remove(_ id: NodeID, _ isForced: Bool) -> Reply {
    guard let node = nodes[id] else { return .refused(.unknownNode(id)) }
    if node.standing == .removed { return .unchanged }
    if members.count == 1 { return .refused(.lastNode(id)) }
    if node.standing != .draining && !isForced { return .refused(.notDrained(id)) }
    nodes[id]?.standing = .removed
    for disk in used(id).keys { disks[disk]?.state = .retired }
    return .done
  }

  private mutating func add(_ disk: NewDisk, to node: NodeID) -> Reply {
    if let refusal = refusal(node) { return .refused(refusal) }
    let there = used(node)
    if let id = disk.id, let same = there[id], same.name == disk.name, same.path == disk.path {
      return .unchanged
    }
    if let other = there.first(where: { $0.value.name == disk.name }) {
      return .refused(.diskNameTaken(disk.name, by: other.key))
    }
    if let other = there.first(where: { $0.value.path == disk.path }) {
      return .refused(.diskPathTaken(disk.path, by: other.key))
    }
    if let id = disk.id, let other = disks[id] { return .refused(.diskExists(id, of: other.node)) }
    store(disk, on: node)
    return .done
  }

  private mutating func update(_ id: DiskID, of node: NodeID, _ change: DiskChange) -> Reply {
    if let refusal = refusal(node) { return .refused(refusal) }
    guard var disk = disks[id], disk.node == node else { return .refused(.unknownDisk(id, of: node)) }
    if disk.state == .retired { return .refused(.diskRetired(id)) }
    let before = disk
    disk.total = change.totalBytes ?? disk.total
    disk.free = change.freeBytes ?? disk.free
    disk.state = change.state ?? disk.state
    if disk.free > disk.total {
      return .refused(
        .invalid(InvalidValue("free bytes", "\(disk.free)", accepted: "at most the disk's \(disk.total)")))
    }
    disks[id] = disk
    return disk == before ? .unchanged : .done
  }

  // MARK: Expected tables

  /// The model of the current tables.
  init(_ view: TopologyQueries) async throws(DatabaseError) {
    for node in try await view.nodes(includingRemoved: true) {
      nodes[node.id] = Node(
        name: node.name, failureDomain: node.failureDomain,
        standing: node.standing, liveness: node.liveness)
    }
    for disk in try await view.disks(includingRetired: true) {
      disks[disk.id] = Disk(
        node: disk.node, name: disk.name, path: disk.path, total: disk.totalBytes, free: disk.freeBytes,
        state: disk.state)
    }
    policies = [:]
    for policy in try await view.policies() { policies[policy.path] = policy.coding }
  }

  init() {}

  /// The path of the closest policy at or above a path.
  func effective(_ path: ScopePath) -> ScopePath? {
    policies.keys.filter { $0 == .root || $0 == path || path.text.hasPrefix($0.text + "/") }
      .max { $0.text.utf8.count < $1.text.utf8.count }
  }
}

extension ClusterModel: Equatable {}
