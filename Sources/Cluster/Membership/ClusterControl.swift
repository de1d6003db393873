import AdminGateway
import CommandLine
import Core
import Crypto
import Database
import Disk
import Etcd
import FileService
import JSON
import LibP2P
import Log
import LogReplication
import Observability
import Projections
import Protobuf
import Runtime
import Topology

/// Admits and removes nodes, and transfers the leadership. The leader does that, and any other node passes the requests on.
final class ClusterControl: Sendable {
  private static let invitationSeconds: Int64 = 3600
  private static let reportTimeout = Duration.seconds(2)

  private struct Attachment {
    weak var replicator: (any Replicator)?
  }

  let cluster: UUID
  let own: Roster.Node
  /// Nil on a Kafka cluster.
  let client: EtcdClient?
  /// Nil if the cluster uses an existing etcd, or none.
  let etcd: EtcdKeeper?
  /// Nil on a witness.
  let fitness: FitnessMonitor?
  private let directory: ClusterDirectory
  private let restart: ProcessRestart
  private let setup: [String: String]
  private let features: Features
  private let logger: Logger
  private var time: some TimeSource { features.context.time }
  private let removing = AsyncMutex()
  private let attachment = LockedValue(Attachment())

  init(
    cluster: UUID, own: Roster.Node, directory: ClusterDirectory, client: EtcdClient?, etcd: EtcdKeeper?,
    fitness: FitnessMonitor?, restart: ProcessRestart, setup: [String: String], features: Features,
    logger: Logger
  ) {
    (self.cluster, self.own, self.directory, self.client) = (cluster, own, directory, client)
    self.fitness = fitness
    (self.etcd, self.restart, self.setup, self.features, self.logger) = (
      etcd, restart, setup, features, logger
    )
  }

  var handlers: [String: PeerHost.Handler] {
    [
      MembershipProtocol.join: { try await self.serveJoin($0) },
      MembershipProtocol.control: { try await self.serveControl($0) },
    ]
  }

  /// The replicator is created with the handlers, and keeps them.
  func attach(_ replicator: any Replicator) { attachment.withLock { $0.replicator = replicator } }

  var replicator: any Replicator {
    get throws {
      guard let replicator = attachment.withLock({ $0.replicator }) else {
        throw CommandFailure(.unavailable, "the node is stopping")
      }
      return replicator
    }
  }

  var isOnKafka: Bool { client == nil }
  var brokers: [HostPort] { features.configuration?.eventLog.kafka.cluster.brokers ?? [] }

  var wrongClocks: [String] { features.started(ClockFeature.self)??.warnings ?? [] }

  private var blobs: ClusterBlobStore? { features.context.provided(ClusterBlobStore.self).last }

  // MARK: Requests of operators

  func createToken() async throws -> JoinToken {
    let key = try Ed25519.PrivateKey()
    let response = try await askLeader(.invite(PeerID(key.publicKey).description))
    let leadership = try replicator.status.leadership
    let (leader, nodes) = (leadership.leader.node, leadership.roster.dataNodes)
    return JoinToken(
      cluster: cluster, key: key, expires: Timestamp(seconds: response.expires, nanoseconds: 0) ?? time.wall,
      nodes: Array(
        (nodes.filter { $0.id == leader } + nodes.filter { $0.id != leader }).prefix(JoinToken.nodesMaximum)))
  }

  @discardableResult
  func askLeader(
    _ change: ControlRequest.OneOf_Change, reason: String = "",
    within timeout: Duration = MembershipProtocol.timeout
  ) async throws -> ControlResponse {
    let status = try replicator.status
    let leader = status.leadership.leader.node
    let response: ControlResponse
    do {
      response = try await ask(leader, change, reason: reason, within: timeout)
    } catch {
      throw CommandFailure(
        .unavailable,
        "the leader \(status.leadership.roster.name(of: leader)) cannot be reached: \(status.obstacle ?? "\(error)")"
      )
    }
    if response.hasRefusal { throw response.refusal.failure }
    return response
  }

  /// Has the leader add an entry to the audit.
  func audit(_ entry: AuditEntry) async throws {
    try await askLeader(.audit(ByteBuffer(try JSONValue(encoding: entry).text())), within: Self.reportTimeout)
  }

  /// Returns nil if the node does not respond.
  func report(of node: PeerID) async -> ControlResponse? {
    try? await ask(node, nil, within: Self.reportTimeout)
  }

  /// The reports of all nodes that respond, by name.
  func reports() async -> [String: ControlResponse] {
    let nodes = attachment.withLock { $0.replicator }?.status.leadership.roster.nodes ?? []
    return await withTaskGroup(of: (String, ControlResponse?).self) { group in
      for node in nodes { group.addTask { (node.name, await self.report(of: node.id)) } }
      var reports: [String: ControlResponse] = [:]
      for await (name, report) in group { reports[name] = report }
      return reports
    }
  }

  private func ask(
    _ node: PeerID, _ change: ControlRequest.OneOf_Change?, reason: String = "", within timeout: Duration
  )
    async throws
    -> ControlResponse
  {
    var request = ControlRequest()
    (request.change, request.reason) = (change, reason)
    if node == own.id { return try await respond(to: request) }
    return try await replicator.peers.call(node, MembershipProtocol.control, request, within: timeout)
  }

  // MARK: Responding

  private func serveControl(_ stream: PeerStream) async throws {
    guard try replicator.status.leadership.roster[stream.peer] != nil else {
      throw ReplicationError("\(stream.peer) is not a node of this cluster")
    }
    try await stream.serve { (request: ControlRequest) in
      guard let refusal = request.refusalAsUnknown else { return try await respond(to: request) }
      var response = ControlResponse()
      response.refusal = refusal
      return response
    }
  }

  private func respond(to request: ControlRequest) async throws -> ControlResponse {
    var response = ControlResponse()
    let status = try replicator.status
    (response.leads, response.version) = (status.role == .leader, status.leadership.version)
    response.lags = status.followers.map { follower in
      var lag = ControlResponse.Lag()
      (lag.node, lag.records) = (follower.node.description, follower.lag)
      return lag
    }
    guard let change = request.change else {
      response.lacksEtcdData = try await etcd?.hasUsableData() == false
      (response.setup, response.release) = (setup, VarveVersion.text)
      response.failureDomains =
        features.context.provided(FailureDomainLabels.self).last?.byNode.withLock { $0 } ?? [:]
      response.movesBlobs = blobs?.isMoving == true
      response.unmovedBlobs = blobs?.nodesWithUnmovedBlobs ?? []
      let files = features.started(FilesFeature.self).map { RedundancyMonitor($0.service) }
      let isDown = features.isWaiting(FilesFeature.self) || features.obstacle(of: FilesFeature.self) != nil
      response.files = isDown ? "are not available, see `varve status` on \(own.name)" : files?.summary ?? ""
      response.filesAreAtRisk =
        isDown || files?.isAtRisk == true || blobs != nil && blobs?.nodesWithUnmovedBlobs == nil
      response.obstacle = status.obstacle ?? features.relayObstacle ?? features.logObstacle ?? ""
      let (members, replica) = (status.leadership.inSync, features.started(LogFeature.self)?.replica?.replica)
      response.hasLostLog =
        !isOnKafka && members.contains { $0.node == own.id } && !members.contains { $0.replica == replica }
      let damaged = features.started(LogFeature.self)?.partitions.first { $0.damage != nil }
      response.damagedPartition = damaged?.id.description ?? features.damage?.uncheckedPartition ?? ""
      fitness?.describe(in: &response, status)
      return response
    }
    do {
      try requireLeadership(status)
      switch change {
      case .invite(let key): response.expires = try await invite(try PeerID(parsing: key)).seconds
      case .remove(let name): try await remove(name, reason: request.reason)
      case .forceRemove(let name): try await remove(name, reason: request.reason, isForced: true)
      case .transfer(let name): try transfer(to: name, status)
      case .audit(let entry):
        try await AuditTopic.append(
          try JSONValue(parsing: entry.readable).decoded(as: AuditEntry.self),
          to: try await features.running(LogFeature.self))
      }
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

  private func invite(_ key: PeerID) async throws -> Timestamp {
    let now = time.wall
    let expires = Timestamp(nanoseconds: now.nanoseconds + Self.invitationSeconds * 1_000_000_000)
    try await replicator.changeRoster { $0.invite(Roster.Invitation(key: key, expires: expires), now: now) }
    logger.info("join token created", ["invitation": .describing(key)])
    return expires
  }

  private func remove(_ name: String, reason: String = "", isForced: Bool = false) async throws {
    let replicator = try replicator
    @Sendable func removal(_ roster: inout Roster) throws {
      // On a Kafka cluster no commit needs a node's copy.
      let needed = isOnKafka ? [] : replicator.status.leadership.inSync.map(\.node)
      try roster.remove(name, leader: replicator.id, inSync: needed)
    }
    await removing.lock()
    defer { removing.unlock() }
    var trial = replicator.status.leadership.roster
    let id = try trial.node(named: name).id
    try removal(&trial)
    // A node can be removed while the tables are unavailable.
    let domain = features.started(TopologyFeature.self)
    let members = try? await domain?.read { tables throws(DatabaseError) in
      try await TopologyQueries(tables).nodes(includingRemoved: true)
    }
    let member = replicator.status.member(id, among: members ?? [])
    if let member,
      let other = members?.first(where: { $0.name == name && $0.id != member.id && $0.standing != .removed })
    {
      throw CommandFailure(
        .data,
        "\(name) names two nodes: \(member.id) has joined under it, and \(other.id) has been renamed to it",
        hint: "give the latter another name with `varve cluster node update`")
    }
    if !isForced {
      // Disks go by the name in the tables, which an operator may have changed.
      if members == nil, features.started(FilesFeature.self) != nil {
        throw CommandFailure(
          .unavailable, "the disks of \(name) are not known while the cluster's tables cannot be read",
          hint: "varve status")
      }
      try await features.requireFiles(without: member?.name ?? name)
    }
    if !isForced, try await hasUnmovedBlobs(id) {
      throw CommandFailure(
        .data, "\(name) is still moving its blobs into the cluster",
        hint:
          "let it run, and wait with `varve cluster status --wait-all`; `varve cluster node remove --force` gives them up"
      )
    }
    // Its member goes first. It may be needed for the quorum, and nodes look for etcd only among the roster.
    defer { etcd?.endDismissal() }
    try await etcd?.dismissMember(of: name)
    try await replicator.changeRoster(removal)
    logger.info("node removed", ["node": .string(name)])
    // This retires its disks before the next removal counts on them, or a new node takes the name.
    if let member {
      try await domain?.submit(
        .remove(member.id, reason: reason.isEmpty ? "it has left the cluster" : reason, isForced: true))
    }
    // The next status must not count on its disks.
    do { try await features.started(FilesFeature.self)?.administrator.followCluster() } catch {
      logger.warning("the file system does not follow the removal yet", ["cause": .error(error)])
    }
  }

  private func hasUnmovedBlobs(_ node: PeerID) async throws -> Bool {
    if await report(of: node)?.movesBlobs == true { return true }
    return try await blobs?.findNodesWithUnmovedBlobs().contains(node.description) == true
  }

  /// - Parameter handicap: the one that this node reports afterwards; see `Succession`.
  func transfer(to name: String, _ status: ReplicationStatus, handicap: UInt32 = 0) throws {
    let successor = try status.leadership.roster.node(named: name).id
    if successor == own.id { return }
    guard status.leadership.inSync.contains(where: { $0.node == successor }),
      status.connected.contains(successor)
    else { throw CommandFailure(.data, "\(name) is not in sync, so it cannot lead") }
    if let failure = status.storeFailure {
      throw CommandFailure(
        .unavailable,
        "no leader can be elected while \(isOnKafka ? "Kafka" : "etcd") is unavailable: \(failure)")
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
    let (replicator, now) = (try replicator, time.wall)
    try requireLeadership(replicator.status)
    let node = try Roster.Node(request.node)
    if isOnKafka && node.isWitness { throw CommandFailure(.data, "nodes on a Kafka cluster need no witness") }
    let maximum = isOnKafka ? Roster.nodesMaximumOnKafka : Roster.nodesMaximum
    let former = request.formerID.isEmpty ? nil : try PeerID(parsing: request.formerID)
    var response = JoinResponse()
    // The files are read first, so that an error leaves the roster as it is.
    response.files = try await features.context.loops.pool.perform { [directory, logger] in
      try directory.repair(logger: logger)
      return try JoinFiles(directory).collect(for: node)
    }
    var trial = replicator.status.leadership.roster
    if request.replaces, let old = trial.nodes.first(where: { $0.name == node.name && $0.id != node.id }) {
      // Nothing is removed for a request that would be refused.
      trial.nodes.removeAll { $0.id == old.id }
      try trial.admit(node, from: peer, former: former, now: now, nodesMaximum: maximum)
      guard old.id != own.id, !replicator.status.connected.contains(old.id) else {
        throw CommandFailure(.data, "\(old.name) is running", hint: "stop it, or choose another name")
      }
      try await remove(old.name)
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
  func call<Response: Message & Sendable>(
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
