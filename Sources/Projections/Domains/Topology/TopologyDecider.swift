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

  func join(_ joining: NewNode) async throws(DatabaseError) -> Decision<TopologyDomain> {
    if let id = joining.id, let node = try await queries.node(id) {
      return try await joinAgain(joining, node)
    }
    if let other = try await queries.member(named: joining.name) {
      return .refused(.nodeNameTaken(joining.name, by: other))
    }
    let maximum = TopologyLimits.nodesMaximum
    if try await queries.memberCount() >= maximum { return .refused(.full(what: "nodes", maximum: maximum)) }
    let id = joining.id ?? newID(NodeKind.self)
    var event = Varve_Cluster_V1_NodeJoined()
    event.nodeID = id.bytes
    event.name = joining.name
    event.addresses = joining.addresses
    event.failureDomain = joining.failureDomain
    event.softwareRelease = joining.softwareRelease
    for disk in joining.disks {
      let (message, refusal) = try await message(of: disk)
      if let refusal { return .refused(refusal) }
      event.disks.append(message)
    }
    var reply = reply(id)
    reply.diskIds = event.disks.map(\.diskID)
    return .accepted([NewEvent(.joined(event), about: EventKey.node(id))], reply: reply)
  }

  /// Handles a retry of joining, which is accepted only with the same properties.
  private func joinAgain(
    _ joining: NewNode, _ node: ClusterNode
  ) async throws(DatabaseError) -> Decision<TopologyDomain> {
    if node.standing == .removed { return .refused(.nodeRemoved(node.id)) }
    var different: [String] = []
    if joining.name != node.name { different.append("name") }
    if joining.addresses != node.addresses { different.append("addresses") }
    if joining.failureDomain != node.failureDomain { different.append("failure domain") }
    if joining.softwareRelease != node.softwareRelease { different.append("release") }
    // Free space changes over time, the set of disks does not.
    let disks = Dictionary(
      uniqueKeysWithValues: try await queries.disks(of: node.id).map { ($0.name, $0) })
    let isSame =
      disks.count == joining.disks.count
      && joining.disks.allSatisfy { disk in
        guard let existing = disks[disk.name] else { return false }
        return existing.path == disk.path && (disk.id == nil || disk.id == existing.id)
      }
    if !isSame { different.append("disks") }
    if !different.isEmpty { return .refused(.nodeDiffers(node.id, in: different)) }
    var reply = reply(node.id)
    reply.diskIds = joining.disks.compactMap { disks[$0.name]?.id.bytes }
    return unchanged(reply)
  }

  // MARK: Changing

  func update(_ id: NodeID, _ change: NodeChange) async throws(DatabaseError) -> Decision<TopologyDomain> {
    let node: ClusterNode
    switch try await member(id) {
    case .refused(let refusal): return .refused(refusal)
    case .member(let member): node = member
    }
    if let name = change.name, let other = try await queries.member(named: name), other != id {
      return .refused(.nodeNameTaken(name, by: other))
    }
    var event = Varve_Cluster_V1_NodeUpdated()
    event.nodeID = id.bytes
    event.name = change.name ?? node.name
    event.addresses = change.addresses ?? node.addresses
    event.failureDomain = change.failureDomain ?? node.failureDomain
    event.softwareRelease = change.softwareRelease ?? node.softwareRelease
    if event.name == node.name && event.addresses == node.addresses
      && event.failureDomain == node.failureDomain && event.softwareRelease == node.softwareRelease
    {
      return unchanged(reply(id))
    }
    return accepted(.updated(event), about: id)
  }

  func report(_ report: LivenessReport) async throws(DatabaseError) -> Decision<TopologyDomain> {
    switch try await member(report.node) {
    case .refused(let refusal): return .refused(refusal)
    case .member(let node) where node.liveness == report.liveness: return unchanged(reply(node.id))
    case .member: break
    }
    if let detector = report.detector, case .refused(let refusal) = try await member(detector) {
      return .refused(refusal)
    }
    var event = Varve_Cluster_V1_NodeLivenessChanged()
    event.nodeID = report.node.bytes
    event.liveness = report.liveness.message
    event.sinceMs = report.since ?? context.now
    if let detector = report.detector { event.detectorID = detector.bytes }
    return accepted(.livenessChanged(event), about: report.node)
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
  private func accepted(_ event: TopologyEvent, _ disk: DiskID, of node: NodeID) -> Decision<TopologyDomain> {
    .accepted([NewEvent(event, about: EventKey.node(node))], reply: reply(node, disk))
  }

  private func reply(_ node: NodeID, _ disk: DiskID) -> Reply {
    var reply = reply(node)
    reply.diskIds = [disk.bytes]
    return reply
  }

  /// Returns a new disk as an event message, or an error.
  func message(
    of disk: NewDisk
  ) async throws(DatabaseError) -> (Varve_Cluster_V1_NewDisk, TopologyError?) {
    var message = Varve_Cluster_V1_NewDisk()
    if let id = disk.id, let other = try await queries.disk(id) {
      return (message, .diskExists(id, of: other.node))
    }
    message.diskID = (disk.id ?? newID(DiskKind.self)).bytes
    message.name = disk.name
    message.path = disk.path
    message.totalBytes = UInt64(disk.totalBytes)
    message.freeBytes = UInt64(disk.freeBytes)
    message.minFreeBytes = UInt64(disk.minFreeBytes)
    return (message, nil)
  }

  func add(_ disk: NewDisk, to node: NodeID) async throws(DatabaseError) -> Decision<TopologyDomain> {
    if case .refused(let refusal) = try await member(node) { return .refused(refusal) }
    let disks = try await queries.disks(of: node)
    // A retry with the same id has no effect.
    if let id = disk.id,
      let same = disks.first(where: { $0.id == id && $0.name == disk.name && $0.path == disk.path })
    {
      return unchanged(reply(node, same.id))
    }
    let maximum = TopologyLimits.disksPerNodeMaximum
    if disks.count >= maximum { return .refused(.full(what: "disks of the node", maximum: maximum)) }
    if let other = disks.first(where: { $0.name == disk.name }) {
      return .refused(.diskNameTaken(disk.name, by: other.id))
    }
    if let other = disks.first(where: { $0.path == disk.path }) {
      return .refused(.diskPathTaken(disk.path, by: other.id))
    }
    let (message, refusal) = try await message(of: disk)
    if let refusal { return .refused(refusal) }
    var event = Varve_Cluster_V1_DiskAdded()
    event.nodeID = node.bytes
    event.disk = message
    return accepted(.diskAdded(event), try DiskID(stored: message.diskID), of: node)
  }

  func update(
    _ id: DiskID, of node: NodeID, _ change: DiskChange
  ) async throws(DatabaseError) -> Decision<TopologyDomain> {
    if case .refused(let refusal) = try await member(node) { return .refused(refusal) }
    guard let disk = try await queries.disk(id), disk.node == node else {
      return .refused(.unknownDisk(id, of: node))
    }
    if disk.state == .retired { return .refused(.diskRetired(id)) }
    let (total, free) = (change.totalBytes ?? disk.totalBytes, change.freeBytes ?? disk.freeBytes)
    do {
      try DiskRule.checkFree(free, of: total)
    } catch {
      return .refused(.invalid(error))
    }
    let newPath = change.path == disk.path ? nil : change.path
    if let newPath, let other = try await queries.disks(of: node).first(where: { $0.path == newPath }) {
      return .refused(.diskPathTaken(newPath, by: other.id))
    }
    let minFree = change.minFreeBytes ?? disk.minFreeBytes
    let (state, error) = (change.state ?? disk.state, change.error ?? disk.error)
    if total == disk.totalBytes && free == disk.freeBytes && minFree == disk.minFreeBytes
      && state == disk.state && error == disk.error && newPath == nil
    {
      return unchanged(reply(node, id))
    }
    var event = Varve_Cluster_V1_DiskUpdated()
    event.nodeID = node.bytes
    event.diskID = id.bytes
    event.totalBytes = UInt64(total)
    event.freeBytes = UInt64(free)
    event.minFreeBytes = UInt64(minFree)
    event.state = state.message
    event.error = error
    event.path = newPath ?? ""
    return accepted(.diskUpdated(event), id, of: node)
  }

  func retire(
    _ id: DiskID, of node: NodeID, _ reason: String
  ) async throws(DatabaseError) -> Decision<TopologyDomain> {
    if case .refused(let refusal) = try await member(node) { return .refused(refusal) }
    guard let disk = try await queries.disk(id), disk.node == node else {
      return .refused(.unknownDisk(id, of: node))
    }
    if disk.state == .retired { return unchanged(reply(node, id)) }
    var event = Varve_Cluster_V1_DiskRetired()
    event.nodeID = node.bytes
    event.diskID = id.bytes
    event.reason = reason
    return accepted(.diskRetired(event), id, of: node)
  }
}
