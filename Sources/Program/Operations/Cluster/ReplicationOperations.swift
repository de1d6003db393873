package import AdminGateway
import CommandLine
import Core
import Disk
import Etcd
import Features
import FilesOnCluster
import HTTP
import LibP2P
import LogReplication
import Membership
import Node
package import Runtime
import Topology

/// The operations on a cluster of several nodes. Only the leader can write the audit, so other nodes log them instead.
package enum ReplicationOperations {
  static let all: [AnyNodeOperation] = [status, token, join, transfer, replaceKeys]

  static let noCluster = CommandFailure(
    .data, "this node does not replicate its log",
    hint: "`varve cluster init NAME --advertise HOST` makes a stopped node the first of a cluster")

  package static let status = NodeOperation(
    "cluster replication", .get, "/cluster/replication", right: .describe,
    "Show the leader, the nodes in sync, and etcd's members.", example: Nothing(), isAlwaysAvailable: true
  ) { _, call in
    // A node that awaits its bootstrap is no single node, whatever its data directory says.
    if call.node.configuration.cluster.bootstrap.founder != nil { _ = try call.node.requireRunning() }
    return ReplicationAPI.OptionalStatus(
      replication: call.node.configuration.isInCluster
        ? try await call.clusterControl().status(of: call.node) : nil)
  }

  package static let token = NodeOperation(
    "cluster token", .post, "/cluster/tokens", right: .owner, "Create a token with which one node can join.",
    example: Nothing(), audit: .attempted
  ) { _, call in
    let token = try await call.clusterControl().createToken()
    return ReplicationAPI.Token(token: try token.text(), expires: token.expires)
  }

  package static let join = NodeOperation(
    "cluster join", .post, "/cluster/join", right: .owner,
    "Prepare an empty data directory as a new node of a cluster.",
    example: ReplicationAPI.Joining(token: "varve1.…", advertise: "10.0.0.2"), audit: .attempted,
    subject: ["advertise"]
  ) { request, call in
    try call.node.requireStopped()
    let joined = try await ClusterJoin(call.node.configuration, token: request.token).run(
      as: request.name, advertised: request.advertise, isWitness: request.witness, replaces: request.replace,
      on: call.node.loop)
    return ReplicationAPI.Joined(
      cluster: joined.clusterName, node: joined.nodeName, aside: joined.aside?.string)
  }

  package static let transfer = NodeOperation(
    "cluster transfer", .post, "/cluster/transfer", right: .manage, "Begin to make another node the leader.",
    example: ClusterAPI.NodeName(node: "beta"), audit: .attempted, subject: ["node"]
  ) { request, call in
    try await call.clusterControl().askLeader(.transfer(request.node))
    return Nothing()
  }

  package static let replaceKeys = NodeOperation(
    "cluster replace-keys", .post, "/cluster/keys", right: .owner, "Replace the keys that the nodes share.",
    example: Nothing(), audit: .attempted
  ) { _, call in
    if let keys = try call.node.requireRunning().context.provided(SharedKeyStore.self).last {
      try await keys.replace()
      return Nothing()
    }
    for name in try await call.clusterControl().replaceKeys() {
      call.warn(
        "\(name) has not confirmed the new keys, and uses the former ones until it has reached the leader")
    }
    return Nothing()
  }

}

extension NodeCall {
  func clusterControl() async throws -> ClusterControl {
    guard node.configuration.isInCluster,
      let replication = try await node.requireRunning().running(ReplicationFeature.self)
    else { throw ReplicationOperations.noCluster }
    return replication.control
  }
}

extension OperatedNode {
  func requireStopped() throws {
    if serving == nil { return }
    throw CommandFailure(.data, "a node is running on \(configuration.data)", hint: "stop it first")
  }
}

/// The requests and responses of `ReplicationOperations`. Nodes are named by their names.
package enum ReplicationAPI {
  package struct Joining: Codable, Sendable {
    package var token, advertise: String
    package var name: String?
    package var witness: Bool
    /// Takes the place of an unreachable node with the same name.
    package var replace: Bool

    package init(
      token: String, advertise: String, name: String? = nil, witness: Bool = false, replace: Bool = false
    ) {
      self.replace = replace
      self.token = token
      self.advertise = advertise
      self.name = name
      self.witness = witness
    }
  }

  package struct Token: Codable, Sendable {
    package let token: String
    package let expires: Timestamp
  }

  package struct Joined: Codable, Sendable {
    package let cluster, node: String
    /// The directory with the data that the node had before.
    package let aside: String?
  }

  package struct OptionalStatus: Codable, Sendable {
    /// Nil on a node that does not replicate its log.
    package let replication: Status?
  }

  /// A cluster as one of its nodes sees it.
  package struct Status: Codable, Sendable {
    package struct Node: Codable, Sendable {
      package let name, address: String
      package let witness, connected: Bool
      /// The number of records that it has not acknowledged; nil unless it follows the leader.
      package let lag: Int?
      /// The reason that another node gives why it does not follow the leader.
      package let obstacle: String?
      /// The first partition of its log in which it has found damage. It may be in the in-sync set all the same.
      package let damagedPartition: String?
      /// The reason why it cannot serve, such as a full disk or an unreachable database.
      package let outage: String?
      /// True if the leader finds it much slower than the other nodes.
      package let slow: Bool
      /// The version of its program; nil if it has not responded, and empty if it is too old to say.
      package let release: String?
      /// Its ID in the tables of the cluster, unless it was a member before it had a key.
      package let id: String?
    }

    package struct Member: Codable, Sendable {
      /// Empty until it has started.
      package let name: String
      package let voter, responds: Bool
    }

    package struct Kafka: Codable, Sendable {
      package let brokers: [String]
      /// The reason why this node cannot use them.
      package let failure: String?
    }

    package let name, id, node, role: String
    /// The node that serves clients.
    package let leader: String?
    package let epoch: Int
    package let inSync: [String]
    package let inSyncMinimum: Int
    package let nodes: [Node]
    package let etcdMembers: [Member]
    package let etcdFailure: String?
    /// Nil unless the log is in a Kafka cluster. The nodes have no etcd then.
    package let kafka: Kafka?
    /// The reason why this node has no leader.
    package let obstacle: String?
    /// The node that leads although this one does not follow it.
    package let unfollowedLeader: String?
    /// Writes would go on on intact logs if any one of these nodes failed now.
    package let survivesLossOf: [String]
    /// The same holds for any two of the connected nodes together; nil without a leader.
    package let survivesLossOfAnyTwo: Bool?
    package var spareNodes: String { survivesLossOfAnyTwo == true ? "any two nodes" : "any one node" }
    /// The failure domains whose loss, with all their nodes, would stop writes; nil if no node has one.
    package let neededFailureDomains: [String]?
    /// The losses that the files would survive now; nil without a file system or a leader.
    package let files: String?
    /// The keys and services in which data nodes differ from the leader, so that a failover would change what clients see.
    package let differences: [String]
    /// A sentence about each node whose clock differs from the time of the cluster.
    package let wrongClocks: [String]
    /// The reason why the cluster is not complete; nil if all nodes are up, intact and in sync, etcd has all its voters, and no file
    /// depends on one node.
    package let unsettled: String?
  }
}

extension ClusterControl {
  fileprivate func status(of operated: OperatedNode) async throws -> ReplicationAPI.Status {
    let elected = try replicator.status.leadership.leader.node
    async let asked = reports()
    let engine = try await membership.inspect(self)
    let reports = await asked
    let status = try replicator.status
    let report = reports[status.leadership.roster.name(of: elected)]

    let roster = status.leadership.roster
    let inSync = status.leadership.inSync.map(\.node).filter {
      reports[roster.name(of: $0)]?.hasLostLog != true
    }
    // A witness has no stream from the leader.
    let leader = status.role == .witness && report?.leads == true ? elected : status.activeLeader
    let up = roster.nodes.filter { $0.id == own.id || status.connected.contains($0.id) }
    let damaged = reports.mapValues(\.damagedPartition).filter { !$0.value.isEmpty }
    func survivesLoss(of lost: [String]) -> Bool {
      guard inSync.contains(where: { lost.contains(roster.name(of: $0)) }) else { return true }
      // A node outside the set may never catch up, as when its disk is full. Once a reader has met its damage, a
      // node can neither lead nor follow the next leader.
      let rest = up.count { !lost.contains($0.name) && inSync.contains($0.id) && damaged[$0.name] == nil }
      return engine.canElect(without: lost) && rest >= membership.inSyncMinimum(of: roster)
    }
    let pairs = up.indices.flatMap { index in up[..<index].map { [$0.name, up[index].name] } }
    let domains = Dictionary(grouping: report?.failureDomains ?? [:], by: \.value).mapValues { $0.map(\.key) }
    let moving = roster.nodes.first {
      reports[$0.name]?.movesBlobs == true || report?.unmovedBlobs.contains($0.id.description) == true
    }.map { "blobs are still on \($0.name) only" }
    let outages = reports.mapValues(\.outage).filter { !$0.value.isEmpty }
    let slow = roster.nodes.filter { report?.slow.contains($0.id.description) == true }
    let faults = reports.mapValues(\.obstacle).filter {
      !$0.value.isEmpty && !OrdinaryObstacle.matches($0.value)
    }
    var unsettled = moving
    // The largest odd number that the nodes allow.
    let voters = (min(roster.nodes.count, EtcdMembership.votersMaximum) - 1) | 1
    if let node = roster.nodes.first(where: { !up.contains($0) || reports[$0.name] == nil }) {
      unsettled = "\(node.name) is unreachable"
    } else if let name = damaged.keys.min() {
      unsettled = "the log of \(name) is damaged"
    } else if let (name, outage) = outages.min(by: { $0.key < $1.key }) {
      unsettled = "\(name) cannot serve: \(outage)"
    } else if let node = slow.first {
      unsettled = "\(node.name) is much slower than the other nodes"
    } else if let failure = engine.kafka?.failure {
      unsettled = "the Kafka cluster is unavailable: \(failure)"
    } else if inSync.count < membership.inSyncMaximum,
      let node = roster.nodes.first(where: { !$0.isWitness && !inSync.contains($0.id) })
    {
      let obstacle = faults[node.name] ?? ""
      unsettled = obstacle.isEmpty ? "\(node.name) is catching up" : "\(node.name) is stuck: \(obstacle)"
    } else if let (name, fault) = faults.min(by: { $0.key < $1.key }) {
      unsettled = "\(name): \(fault)"
    } else if let name = reports.filter({ !$0.value.obstacle.isEmpty }).keys.min() {
      unsettled = "\(name) is catching up"
    } else if let name = reports.filter({ $0.value.hasOutdatedTrust(roster) }).keys.min() {
      unsettled = "etcd on \(name) does not know the present nodes yet"
    } else if engine.runsOnNodes, engine.votes() < voters {
      unsettled = "etcd lacks voters"
    } else if report?.version ?? .max > status.leadership.version {
      // A node may have joined, so that all of the above is outdated.
      unsettled = "this node may not know the leader's last change"
    } else if moving == nil, report?.filesAreAtRisk == true {
      unsettled =
        "the files may not survive the loss of a node until all disks work and missing chunks are rebuilt, see `varve cluster status`; "
        + "a lost file counts until it is deleted and files.keep_deleted has passed"
    }
    var obstacle = status.obstacle ?? "\(roster.name(of: elected)) does not lead"
    // Nobody tells a node that has been shut out.
    if engine.runsOnNodes, status.storeFailure != nil, up.count == 1, roster.nodes.count > 1 {
      obstacle += "; the other nodes are unreachable, or have removed this node"
    }
    return ReplicationAPI.Status(
      name: roster.name, id: cluster.description, node: own.name, role: status.role.rawValue,
      leader: leader.map(roster.name(of:)), epoch: Int(status.leadership.epoch),
      inSync: inSync.map(roster.name(of:)),
      inSyncMinimum: membership.inSyncMinimum(of: roster),
      nodes: roster.nodes.map { node in
        ReplicationAPI.Status.Node(
          name: node.name, address: node.address.description, witness: node.isWitness,
          connected: up.contains(node),
          lag: report?.lags.first { $0.node == node.id.description }.map { Int($0.records) },
          obstacle: leader == nil ? nil : faults[node.name],
          damagedPartition: damaged[node.name], outage: outages[node.name], slow: slow.contains(node),
          release: reports[node.name]?.release,
          id: node.id.memberID.description)
      },
      etcdMembers: engine.etcdMembers.sorted { $0.name < $1.name }.map {
        ReplicationAPI.Status.Member(name: $0.name, voter: $0.isVoter, responds: $0.responds)
      },
      etcdFailure: engine.etcdFailure,
      kafka: engine.kafka.map {
        ReplicationAPI.Status.Kafka(brokers: $0.brokers.map(\.description), failure: $0.failure)
      },
      obstacle: leader == nil ? obstacle : nil,
      unfollowedLeader: leader == nil && report?.leads == true ? roster.name(of: elected) : nil,
      survivesLossOf: leader == nil ? [] : up.map(\.name).filter { survivesLoss(of: [$0]) },
      survivesLossOfAnyTwo: leader == nil ? nil : !pairs.isEmpty && pairs.allSatisfy(survivesLoss),
      neededFailureDomains: leader == nil || domains.isEmpty
        ? nil : domains.filter { !survivesLoss(of: $0.value) }.keys.sorted(),
      files: moving ?? report.flatMap { $0.files.isEmpty ? nil : $0.files },
      differences: roster.dataNodes.flatMap { node -> [String] in
        guard let report, let other = reports[node.name] else { return [] }
        return Self.differences(of: other.setup, from: report.setup).map { "\(node.name) \($0)" }
      }, wrongClocks: operated.serving?.started(ClockFeature.self)??.warnings ?? [], unsettled: unsettled)
  }

  private static func differences(of setup: [String: String], from leader: [String: String]) -> [String] {
    Set(setup.keys).union(leader.keys).sorted().filter { setup[$0] != leader[$0] }.map { name in
      setup[name] == nil
        ? "lacks \(name), which the leader has"
        : leader[name] == nil ? "has \(name), which the leader lacks" : "has another \(name) than the leader"
    }
  }
}
