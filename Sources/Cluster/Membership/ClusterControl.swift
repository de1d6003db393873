import ClusterCalls
import CommandLine
package import Core
import Crypto
import Disk
package import EventLog
package import Features
package import LibP2P
package import LogReplication
import Observability
package import Protobuf
import Runtime

/// The hooks through which a node's services take part in changes of the cluster's membership. See
/// `NodeServices`.
package protocol MemberServices: Sendable {
  /// Adds the state of the services to the node's report.
  func describe(in report: inout ControlResponse)
  /// Appends an entry of another node to the audit log.
  func audit(_ entry: ByteBuffer) async throws
  /// Returns the files that a new node needs. Throws if its name or address cannot be recorded.
  func files(for node: Roster.Node) async throws -> [JoinResponse.File]
  /// Removes a node. Throws if stored data still depends on the node and the removal is not forced. Otherwise
  /// it calls `dismiss`, and records the removal.
  func remove(
    _ node: Roster.Node, from control: ClusterControl, reason: String, isForced: Bool,
    dismiss: () async throws -> Void) async throws
}

/// The control plane of a cluster: it admits and removes nodes, and transfers the leadership. The leader
/// makes these changes, and any other node forwards the requests to the leader.
package final class ClusterControl: Sendable {
  private static let invitationSeconds: Int64 = 3600
  private static let reportTimeout = Duration.seconds(2)
  private static let confirmationTimeout = Duration.seconds(15)

  private struct Attachment {
    weak var replicator: (any ClusterReplicator)?
  }

  package let cluster: UUID
  package let own: Roster.Node
  package let membership: any ClusterMembership
  /// The monitor of this node's fitness to lead; nil on a witness.
  package let fitness: FitnessMonitor?
  private let restart: ProcessRestart
  /// The node's log; nil on a witness.
  private let log: EventLog?
  private let services: any MemberServices
  let keys: SharedKeyStore
  /// The router of control requests. It uses the connections of the replicator, which witnesses have too.
  private let calls: CallRouter
  private let method: PeerMethod<ControlRequest, ControlResponse>
  private let logger: Logger
  private let time: any TimeSource
  private let removing = AsyncMutex()
  private let attachment = LockedValue(Attachment())

  package init(
    cluster: UUID, own: Roster.Node, membership: any ClusterMembership, fitness: FitnessMonitor?,
    restart: ProcessRestart, log: EventLog?, services: any MemberServices, keys: SharedKeyStore,
    _ scope: FeatureScope
  ) {
    self.cluster = cluster
    self.own = own
    self.membership = membership
    self.fitness = fitness
    self.restart = restart
    self.log = log
    self.services = services
    self.keys = keys
    logger = scope.logger
    time = scope.time
    calls = CallRouter(on: scope.loops, metrics: scope.metrics, patience: .zero)
    method = PeerMethod("control", calls)
    method.serve { [weak self] request, source in
      if let peer = source.peer { try self?.requireMember(peer) }
      return try await self?.respond(to: request, from: source.peer ?? own.id)
    }
  }

  package var handlers: [String: PeerHost.Handler] {
    [
      MembershipProtocol.join: { try await self.serveJoin($0) },
      CallRouter.protocolName: { stream in
        try self.requireMember(stream.peer)
        try await self.calls.accept(stream)
      },
    ]
  }

  /// Sets the replicator. This happens after `init`, because the replicator is created with `handlers`. The
  /// reference is weak, because the replicator keeps those handlers.
  package func attach(_ replicator: any ClusterReplicator) {
    attachment.withLock { $0.replicator = replicator }
    calls.start(with: replicator.peers)
  }

  package var replicator: any ClusterReplicator {
    get throws {
      guard let replicator = attachment.withLock({ $0.replicator }) else {
        throw CommandFailure(.unavailable, "the node is stopping")
      }
      return replicator
    }
  }

  // MARK: Requests of operators

  package func createToken() async throws -> JoinToken {
    let key = try Ed25519.PrivateKey()
    let response = try await askLeader(.invite(PeerID(key.publicKey).description))
    let leadership = try replicator.status.leadership
    let leader = leadership.leader.node
    let nodes = leadership.roster.dataNodes
    return JoinToken(
      cluster: cluster, key: key, expires: Timestamp(seconds: response.expires, nanoseconds: 0) ?? time.wall,
      nodes: Array(
        (nodes.filter { $0.id == leader } + nodes.filter { $0.id != leader }).prefix(JoinToken.nodesMaximum)))
  }

  @discardableResult
  package func askLeader(
    _ change: ControlRequest.OneOf_Change, reason: String = "",
    within timeout: Duration = MembershipProtocol.timeout
  ) async throws -> ControlResponse {
    let status = try replicator.status
    let leader = status.leadership.leader.node
    var request = ControlRequest()
    request.change = change
    request.reason = reason
    let response: ControlResponse
    do throws(CallError) { response = try await method.call(request, on: leader, within: timeout) } catch {
      throw CommandFailure(
        .unavailable,
        "the leader \(status.leadership.roster.name(of: leader)) cannot be reached: \(status.obstacle ?? error.reason)",
        hint: error.isCertain ? nil : "the change may have been made; see `varve cluster status`")
    }
    if response.hasRefusal { throw response.refusal.failure }
    return response
  }

  /// Removes a node, and waits until the other nodes no longer trust it. Returns the names of the nodes that
  /// have not confirmed that.
  package func expel(_ node: Roster.Node, reason: String, isForced: Bool) async throws -> [String] {
    let others = try replicator.status.leadership.roster.nodes.filter { $0.id != node.id }
    let removal = try await askLeader(isForced ? .forceRemove(node.name) : .remove(node.name), reason: reason)
    return try await wait(for: others) {
      $0.version >= removal.version && !$0.trustedNodes.contains(node.id.description)
    }
  }

  /// Replaces the shared keys, and returns the names of the data nodes that have not confirmed that they use
  /// the new keys.
  package func replaceKeys() async throws -> [String] {
    let version = try await askLeader(.replaceKeys(true)).keysVersion
    return try await wait(for: replicator.status.leadership.roster.dataNodes) { $0.keysVersion >= version }
  }

  /// Brings this node's shared keys up to date.
  package func followKeys() async throws { try await membership.followKeys(self) }

  /// Waits a limited time for the connected nodes to report a change, and returns the names of all nodes that have not reported it.
  private func wait(for nodes: [Roster.Node], until isDone: (ControlResponse) -> Bool) async throws
    -> [String]
  {
    let deadline = time.monotonic.advanced(by: Self.confirmationTimeout)
    var pending = nodes
    while true {
      let reports = await reports()
      let connected = try replicator.status.connected
      pending.removeAll { reports[$0.name].map(isDone) == true }
      guard time.monotonic < deadline,
        pending.contains(where: { $0.id == own.id || connected.contains($0.id) })
      else { return pending.map(\.name) }
      try await time.sleep(for: .milliseconds(200))
    }
  }

  /// Asks the leader to add an entry to the audit log.
  package func audit(_ entry: ByteBuffer) async throws {
    try await askLeader(.audit(entry), within: Self.reportTimeout)
  }

  /// Requests a node's report; nil if the node does not respond.
  package func report(of node: PeerID) async -> ControlResponse? {
    try? await method.call(ControlRequest(), on: node, within: Self.reportTimeout)
  }

  /// The reports of all nodes that respond, by name.
  package func reports() async -> [String: ControlResponse] {
    let nodes = attachment.withLock { $0.replicator }?.status.leadership.roster.nodes ?? []
    return await withTaskGroup(of: (String, ControlResponse?).self) { group in
      for node in nodes { group.addTask { (node.name, await self.report(of: node.id)) } }
      var reports: [String: ControlResponse] = [:]
      for await (name, report) in group { reports[name] = report }
      return reports
    }
  }

  // MARK: Responding

  /// Throws unless the peer is in the roster. The check is needed because the holders of invitations can
  /// connect too.
  private func requireMember(_ peer: PeerID) throws {
    if try replicator.status.leadership.roster[peer] == nil {
      throw ReplicationError("\(peer) is not a node of this cluster")
    }
  }

  private func respond(to request: ControlRequest, from sender: PeerID) async throws -> ControlResponse {
    var response = ControlResponse()
    if let refusal = request.refusalAsUnknown {
      response.refusal = refusal
      return response
    }
    let status = try replicator.status
    response.leads = status.role == .leader
    response.version = status.leadership.version
    response.lags = status.followers.map { follower in
      var lag = ControlResponse.Lag()
      lag.node = follower.node.description
      lag.records = follower.lag
      return lag
    }
    guard let change = request.change else {
      try await membership.describe(in: &response)
      response.keysVersion = keys.version
      response.release = VarveVersion.text
      services.describe(in: &response)
      if let obstacle = status.obstacle { response.obstacle = obstacle }
      let members = membership.committingReplicas(in: status.leadership)
      let replica = log?.replica?.replica
      response.hasLostLog =
        members.contains { $0.node == own.id } && !members.contains { $0.replica == replica }
      if let damaged = log?.partitions.first(where: { $0.damage != nil }) {
        response.damagedPartition = damaged.id.description
      }
      fitness?.describe(in: &response, status)
      return response
    }
    do {
      try requireLeadership(status)
      switch change {
      case .invite(let key):
        response.expires = try await invite(try PeerID(parsing: key), for: sender).seconds
      case .remove(let name): try await remove(name, reason: request.reason)
      case .forceRemove(let name): try await remove(name, reason: request.reason, isForced: true)
      case .transfer(let name): try transfer(to: name, status)
      case .audit(let entry): try await services.audit(entry)
      case .replaceKeys:
        try status.leadership.roster.requireDataNode(sender)
        try await membership.replaceKeys(self)
        response.keysVersion = keys.version
      case .exchangeKeys(let theirs):
        try membership.requireKeyExchange()
        try status.leadership.roster.requireDataNode(sender)
        let merged = try await keys.merge(theirs)
        // Check the sender again: it may have been removed while the request waited, and must not get keys
        // that were created after its removal.
        try replicator.status.leadership.roster.requireDataNode(sender)
        response.keys = merged
      }
      response.version = try replicator.status.leadership.version
    } catch {
      response.refusal = Refusal(error)
    }
    return response
  }

  private func requireLeadership(_ status: ReplicationStatus) throws {
    if status.role == .leader && !restart.isNodeStopping { return }
    throw CommandFailure(
      .unavailable, "\(own.name) does not lead" + (status.obstacle.map { ": \($0)" } ?? ""))
  }

  private func invite(_ key: PeerID, for sender: PeerID) async throws -> Timestamp {
    let now = time.wall
    let expires = Timestamp(nanoseconds: now.nanoseconds + Self.invitationSeconds * 1_000_000_000)
    try await replicator.changeRoster { roster in
      // The sender may have been removed while its request was waiting.
      try roster.requireDataNode(sender)
      roster.invite(Roster.Invitation(key: key, expires: expires), now: now)
    }
    logger.info("join token created", ["invitation": .describing(key)])
    return expires
  }

  private func remove(_ name: String, reason: String = "", isForced: Bool = false, successor: PeerID? = nil)
    async throws
  {
    let replicator = try replicator
    @Sendable func removal(_ roster: inout Roster) throws {
      let needed = membership.committingReplicas(in: replicator.status.leadership).map(\.node)
      try roster.remove(name, leader: replicator.id, inSync: needed, successor: successor)
    }
    await removing.lock()
    defer { removing.unlock() }
    var trial = replicator.status.leadership.roster
    let node = try trial.node(named: name)
    try removal(&trial)
    defer { membership.endRemoval() }
    try await services.remove(node, from: self, reason: reason, isForced: isForced) {
      try await membership.beginRemoval(of: name)
      try await replicator.changeRoster(removal)
      logger.info("node removed", ["node": .string(name)])
    }
  }

  /// - Parameter handicap: the handicap that this node reports afterwards; see `Succession`.
  func transfer(to name: String, _ status: ReplicationStatus, handicap: UInt32 = 0) throws {
    let successor = try status.leadership.roster.node(named: name).id
    if successor == own.id { return }
    guard status.leadership.inSync.contains(where: { $0.node == successor }),
      status.connected.contains(successor)
    else { throw CommandFailure(.data, "\(name) is not in sync, so it cannot lead") }
    if let failure = status.storeFailure {
      throw CommandFailure(
        .unavailable, "no leader can be elected while \(membership.engineName) is unavailable: \(failure)")
    }
    logger.info("transferring leadership", ["node": .string(name)])
    restart.beginTransfer(to: successor, handicap: handicap)
  }

  // MARK: Joining

  private func serveJoin(_ stream: PeerStream) async throws {
    try await stream.serve { (request: JoinRequest) in
      do {
        return try await admit(request, from: stream.peer)
      } catch {
        var response = JoinResponse()
        response.refusal = Refusal(error)
        return response
      }
    }
  }

  private func admit(_ request: JoinRequest, from peer: PeerID) async throws -> JoinResponse {
    let replicator = try replicator
    let now = time.wall
    try requireLeadership(replicator.status)
    let node = try Roster.Node(request.node)
    try membership.requireAdmissible(node)
    let maximum = membership.nodesMaximum
    let former = request.formerID.isEmpty ? nil : try PeerID(parsing: request.formerID)
    var response = JoinResponse()
    // The files are read first, so that an error leaves the roster as it is.
    response.files = try await keys.whileUnchanged { try await services.files(for: node) }
    var trial = replicator.status.leadership.roster
    if request.replaces, let old = trial.nodes.first(where: { $0.name == node.name && $0.id != node.id }) {
      // Try the admission first, so that the old node is not removed for a request that would be refused.
      trial.nodes.removeAll { $0.id == old.id }
      try trial.admit(node, from: peer, former: former, now: now, nodesMaximum: maximum)
      guard old.id != own.id, !replicator.status.connected.contains(old.id) else {
        throw CommandFailure(.data, "\(old.name) is running", hint: "stop it, or choose another name")
      }
      try await remove(old.name, successor: peer)
    }
    try await replicator.changeRoster {
      try $0.admit(node, from: peer, former: former, now: now, nodesMaximum: maximum)
    }
    response.leadership = try replicator.status.leadership.encoded()
    logger.info(
      "node joined",
      ["node": .string(node.name), "address": .describing(node.address), "invitation": .describing(peer)])
    return response
  }
}

extension PeerHost {
  /// Sends one request on a stream of its own, and returns the response.
  package func call<Response: Message & Sendable>(
    _ peer: PeerID, _ name: String, _ request: some Message & Sendable, within timeout: Duration
  ) async throws -> Response {
    try await withStream(to: peer, protocol: name) { stream in
      let deadline = stream.loop.deadline(in: timeout)
      try await stream.send(request, until: deadline)
      let response = try await stream.receive(
        Response.self, bytesMaximum: MembershipProtocol.responseBytesMaximum, until: deadline)
      guard let response else { throw ReplicationError("the node has not responded") }
      return response
    }
  }
}

extension PeerStream {
  /// The other side of `PeerHost.call`.
  fileprivate func serve<Request: Message, Response: Message>(_ respond: (Request) async throws -> Response)
    async throws
  {
    let request = try await receive(
      Request.self, bytesMaximum: MembershipProtocol.requestBytesMaximum,
      until: loop.deadline(in: MembershipProtocol.timeout))
    guard let request else { return }
    let response = try await respond(request)
    try await send(response, until: loop.deadline(in: MembershipProtocol.timeout))
  }
}
