import Core
import Database
import Projections

/// The decider of cluster commands, which are already validated.
struct TopologyDecider {
  typealias Reply = TopologyDomain.Reply

  let queries: TopologyQueries
  let context: DecisionContext

  func newID<Kind>(_: Kind.Type) -> Identifier<Kind> { Identifier(context.newIdentifier()) }

  /// Accepts a command whose requested state was already reached.
  func unchanged(_ reply: Reply) -> Decision<TopologyDomain> {
    var reply = reply
    reply.unchanged = true
    return .accepted([], reply: reply)
  }

  // MARK: The cluster

  func create(_ name: String, _ policy: ErasureCoding) async throws(DatabaseError) -> Decision<TopologyDomain>
  {
    if let cluster = try await queries.cluster() {
      return .refused(.clusterExists(cluster.id, name: cluster.name))
    }
    var event = Varve_Cluster_V1_ClusterCreated()
    event.clusterID = newID(ClusterKind.self).bytes
    event.name = name
    event.policyID = newID(PolicyKind.self).bytes
    event.policy = policy.message
    var reply = Reply()
    reply.clusterID = event.clusterID
    reply.policyID = event.policyID
    return .accepted([NewEvent(.created(event), about: EventKey.cluster)], reply: reply)
  }

  // MARK: Policies

  func setPolicy(
    _ path: ScopePath, _ coding: ErasureCoding
  ) async throws(DatabaseError) -> Decision<TopologyDomain> {
    var reply = Reply()
    if let policy = try await queries.policy(of: path) {
      if policy.coding == coding {
        reply.policyID = policy.id.bytes
        return unchanged(reply)
      }
    } else {
      let maximum = TopologyLimits.policiesMaximum
      if try await queries.policyCount() >= maximum {
        return .refused(.full(what: "policies", maximum: maximum))
      }
    }
    var event = Varve_Cluster_V1_PolicySet()
    event.policyID = newID(PolicyKind.self).bytes
    event.scopePath = path.text
    event.policy = coding.message
    reply.policyID = event.policyID
    return .accepted([NewEvent(.policySet(event), about: EventKey.policy(path))], reply: reply)
  }

  func removePolicy(_ path: ScopePath) async throws(DatabaseError) -> Decision<TopologyDomain> {
    if path == .root { return .refused(.rootPolicy) }
    guard let policy = try await queries.policy(of: path) else { return .refused(.noPolicy(path)) }
    var event = Varve_Cluster_V1_PolicyRemoved()
    event.policyID = policy.id.bytes
    event.scopePath = path.text
    var reply = Reply()
    reply.policyID = event.policyID
    return .accepted([NewEvent(.policyRemoved(event), about: EventKey.policy(path))], reply: reply)
  }
}

extension TopologyDecider {
  private func accepted(_ event: TopologyEvent, about node: NodeID) -> Decision<TopologyDomain> {
    .accepted([NewEvent(event, about: EventKey.node(node))], reply: reply(node))
  }

  func reply(_ node: NodeID) -> Reply {
    var reply = Reply()
    reply.nodeID = node.bytes
    return reply
  }

  /// The result of looking up a member node.
  enum Membership {
    case member(ClusterNode)
    case refused(TopologyError)
  }

  func member(_ id: NodeID) async throws(DatabaseError) -> Membership {
    guard let node = try await queries.node(id) else { return .refused(.unknownNode(id)) }
    return node.standing == .removed ? .refused(.nodeRemoved(id)) : .member(node)
  }

  // MARK: Joining

  func join(_ wanted: NodeID?, _ name: String) async throws(DatabaseError) -> Decision<TopologyDomain> {
    if let wanted, let node = try await queries.node(wanted) {
      if node.standing == .removed { return .refused(.nodeRemoved(wanted)) }
      return node.name == name ? unchanged(reply(wanted)) : .refused(.nodeExists(wanted, name: node.name))
    }
    if let other = try await queries.member(named: name) {
      return .refused(.nodeNameTaken(name, by: other))
    }
    let maximum = TopologyLimits.nodesMaximum
    if try await queries.memberCount() >= maximum { return .refused(.full(what: "nodes", maximum: maximum)) }
    let id = wanted ?? newID(NodeKind.self)
    var event = Varve_Cluster_V1_NodeJoined()
    event.nodeID = id.bytes
    event.name = name
    return accepted(.joined(event), about: id)
  }

  // MARK: Changing

  func update(_ id: NodeID, _ name: String?, _ failureDomain: String?) async throws(DatabaseError)
    -> Decision<TopologyDomain>
  {
    let node: ClusterNode
    switch try await member(id) {
    case .refused(let refusal): return .refused(refusal)
    case .member(let member): node = member
    }
    if let name, let other = try await queries.member(named: name), other != id {
      return .refused(.nodeNameTaken(name, by: other))
    }
    var event = Varve_Cluster_V1_NodeUpdated()
    event.nodeID = id.bytes
    event.name = name ?? node.name
    event.failureDomain = failureDomain ?? node.failureDomain
    if event.name == node.name && event.failureDomain == node.failureDomain {
      return unchanged(reply(id))
    }
    return accepted(.updated(event), about: id)
  }

  func report(_ id: NodeID, _ liveness: Liveness) async throws(DatabaseError) -> Decision<TopologyDomain> {
    switch try await member(id) {
    case .refused(let refusal): return .refused(refusal)
    case .member(let node) where node.liveness == liveness: return unchanged(reply(node.id))
    case .member: break
    }
    var event = Varve_Cluster_V1_NodeLivenessChanged()
    event.nodeID = id.bytes
    event.liveness = liveness.message
    event.sinceMs = context.now
    return accepted(.livenessChanged(event), about: id)
  }

  // MARK: Leaving

  func drain(_ id: NodeID, _ reason: String) async throws(DatabaseError) -> Decision<TopologyDomain> {
    switch try await member(id) {
    case .refused(let refusal): return .refused(refusal)
    case .member(let node) where node.standing == .draining: return unchanged(reply(id))
    case .member: break
    }
    var event = Varve_Cluster_V1_NodeDraining()
    event.nodeID = id.bytes
    event.reason = reason
    return accepted(.draining(event), about: id)
  }

  func reactivate(_ id: NodeID) async throws(DatabaseError) -> Decision<TopologyDomain> {
    switch try await member(id) {
    case .refused(let refusal): return .refused(refusal)
    case .member(let node) where node.standing == .active: return unchanged(reply(id))
    case .member: break
    }
    var event = Varve_Cluster_V1_NodeReactivated()
    event.nodeID = id.bytes
    return accepted(.reactivated(event), about: id)
  }

  func remove(
    _ id: NodeID, _ reason: String, _ isForced: Bool
  ) async throws(DatabaseError) -> Decision<TopologyDomain> {
    guard let node = try await queries.node(id) else { return .refused(.unknownNode(id)) }
    if node.standing == .removed { return unchanged(reply(id)) }
    // Forcing does not help: a cluster needs a member.
    if try await queries.memberCount() == 1 { return .refused(.lastNode(id)) }
    let isDrained = node.standing == .draining
    if !isDrained && !isForced { return .refused(.notDrained(id)) }
    var event = Varve_Cluster_V1_NodeRemoved()
    event.nodeID = id.bytes
    event.reason = reason
    event.forced = !isDrained
    return accepted(.removed(event), about: id)
  }
}

extension TopologyDecider {
  func add(_ disk: NewDisk, to node: NodeID) async throws(DatabaseError) -> Decision<TopologyDomain> {
    if case .refused(let refusal) = try await member(node) { return .refused(refusal) }
    let disks = try await queries.disks(of: node)
    // A retry with the same id has no effect.
    if disks.contains(where: { $0.id == disk.id && $0.name == disk.name && $0.path == disk.path }) {
      return unchanged(reply(node))
    }
    let maximum = TopologyLimits.disksPerNodeMaximum
    if disks.count >= maximum { return .refused(.full(what: "disks of the node", maximum: maximum)) }
    if let other = disks.first(where: { $0.name == disk.name }) {
      return .refused(.diskNameTaken(disk.name, by: other.id))
    }
    if let other = disks.first(where: { $0.path == disk.path }) {
      return .refused(.diskPathTaken(disk.path, by: other.id))
    }
    if let id = disk.id, let other = try await queries.disk(id) {
      return .refused(.diskExists(id, of: other.node))
    }
    var event = Varve_Cluster_V1_DiskAdded()
    event.nodeID = node.bytes
    event.diskID = (disk.id ?? newID(DiskKind.self)).bytes
    event.name = disk.name
    event.path = disk.path
    event.minFreeBytes = UInt64(disk.minFreeBytes)
    return accepted(.diskAdded(event), about: node)
  }

  func update(
    _ id: DiskID, of node: NodeID, _ change: DiskChange
  ) async throws(DatabaseError) -> Decision<TopologyDomain> {
    if case .refused(let refusal) = try await member(node) { return .refused(refusal) }
    guard let disk = try await queries.disk(id), disk.node == node else {
      return .refused(.unknownDisk(id, of: node))
    }
    if disk.state == .retired { return .refused(.diskRetired(id)) }
    let total = change.totalBytes ?? disk.totalBytes
    let free = change.freeBytes ?? disk.freeBytes
    do {
      try DiskRule.checkFree(free, of: total)
    } catch {
      return .refused(.invalid(error))
    }
    let newPath = change.path == disk.path ? nil : change.path
    if let newPath, let other = try await queries.disks(of: node).first(where: { $0.path == newPath }) {
      return .refused(.diskPathTaken(newPath, by: other.id))
    }
    let state = change.state ?? disk.state
    let error = change.error ?? disk.error
    if total == disk.totalBytes && free == disk.freeBytes
      && state == disk.state && error == disk.error && newPath == nil
    {
      return unchanged(reply(node))
    }
    var event = Varve_Cluster_V1_DiskUpdated()
    event.nodeID = node.bytes
    event.diskID = id.bytes
    event.totalBytes = UInt64(total)
    event.freeBytes = UInt64(free)
    event.state = state.message
    event.error = error
    event.path = newPath ?? ""
    return accepted(.diskUpdated(event), about: node)
  }

  func retire(
    _ id: DiskID, of node: NodeID, _ reason: String
  ) async throws(DatabaseError) -> Decision<TopologyDomain> {
    if case .refused(let refusal) = try await member(node) { return .refused(refusal) }
    guard let disk = try await queries.disk(id), disk.node == node else {
      return .refused(.unknownDisk(id, of: node))
    }
    if disk.state == .retired { return unchanged(reply(node)) }
    var event = Varve_Cluster_V1_DiskRetired()
    event.nodeID = node.bytes
    event.diskID = id.bytes
    event.reason = reason
    return accepted(.diskRetired(event), about: node)
  }
}
