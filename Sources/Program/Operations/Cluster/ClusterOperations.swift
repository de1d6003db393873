package import AdminGateway
import CommandLine
import Core
import Database
import EventLog
import Features
import FileService
import FilesOnCluster
import HTTP
import LibP2P
import LogReplication
import Membership
import Node
import Projections
import Topology

/// The operations on the nodes and storage policies of the cluster.
package enum ClusterOperations {
  static let all: [AnyNodeOperation] = [
    create, status, listNodes, showNode, updateNode, drainNode, reactivateNode, removeNode, setPolicy,
    getPolicy, listPolicies, removePolicy,
  ]

  package static let create = NodeOperation(
    "cluster init", .post, "/cluster", right: .manage, "Create the cluster.",
    example: ClusterAPI.Creation(name: "lake"),
    subject: ["name"]
  ) { request, call -> ClusterAPI.Change in
    let files = call.node.configuration.files
    let policy = ErasureCoding(
      dataShards: request.dataShards ?? files.dataChunks,
      parityShards: request.parityShards ?? files.parityChunks,
      stripeBytes: request.stripeBytes ?? files.stripeBytes)
    guard let advertised = request.advertise else {
      return try await call.submit(.create(name: request.name, policy: policy), mayCreate: true)
    }
    try call.node.requireStopped()
    let (id, roster) = try await ClusterFounding(call.node.configuration, on: call.node.loop).found(
      request.name, policy: policy, advertised: advertised, nodeName: request.nodeName)
    if roster.name != request.name { call.warn("the cluster keeps its name \(roster.name)") }
    return ClusterAPI.Change(cluster: id.description)
  }

  package static let status = NodeOperation(
    "cluster status", .get, "/cluster", right: .describe, "Show a summary of the cluster.", example: Nothing()
  ) { _, call in
    ClusterAPI.Summary(try await call.query { queries throws(DatabaseError) in try await queries.summary() })
  }

  // MARK: Nodes

  package static let listNodes = NodeOperation(
    "cluster node list", .get, "/nodes", right: .describe, "List the nodes.", example: ClusterAPI.NodeFilter()
  ) { request, call in
    let nodes = try await call.query { queries throws(DatabaseError) in
      let disks = Dictionary(grouping: try await queries.disks(), by: \.node)
      return try await queries.nodes(includingRemoved: request.all).map {
        ClusterAPI.Node($0, disks[$0.id] ?? [])
      }
    }
    return try Page(nodes, request) { "\($0.name) \($0.id)" }
  }

  package static let showNode = NodeOperation(
    "cluster node show", .get, "/nodes/{node}", right: .describe, "Show a node and its disks.",
    example: ClusterAPI.NodeName(node: "alpha")
  ) { request, call in
    let node = try await call.member(request.node)
    return try await call.query { queries throws(DatabaseError) in
      ClusterAPI.Node(node, try await queries.disks(of: node.id, includingRetired: true))
    }
  }

  package static let updateNode = NodeOperation(
    "cluster node update", .patch, "/nodes/{node}", right: .manage, "Update a node.",
    example: ClusterAPI.NodeUpdate(node: "alpha", failureDomain: "rack2")
  ) { request, call in
    let id = try await call.target(request.node).id
    return try await call.submit(.updateNode(id, name: request.name, failureDomain: request.failureDomain))
  }

  package static let drainNode = NodeOperation(
    "cluster node drain", .post, "/nodes/{node}/drain", right: .manage,
    "Send a node no new data, and move its chunks to others.",
    example: ClusterAPI.Drain(node: "alpha", reason: "new disks")
  ) { request, call in
    let change = try await call.submit(
      .drain(try await call.target(request.node).id, reason: request.reason ?? ""))
    if call.node.configuration.isInCluster {
      // The other nodes may be too few for new content.
      for problem in await call.node.serving?.started(FilesFeature.self)?.administrator.problems() ?? [] {
        call.warn(problem)
      }
    }
    return change
  }

  package static let reactivateNode = NodeOperation(
    "cluster node reactivate", .delete, "/nodes/{node}/drain", right: .manage, "Stop draining a node.",
    example: ClusterAPI.NodeName(node: "alpha")
  ) { request, call in
    try await call.submit(.reactivate(try await call.target(request.node).id))
  }

  package static let removeNode = NodeOperation(
    "cluster node remove", .delete, "/nodes/{node}", right: .manage, "Remove a node from the cluster.",
    example: ClusterAPI.Removal(node: "beta", reason: "sold")
  ) { request, call -> ClusterAPI.Change in
    if call.node.configuration.isInCluster {
      if request.force && !call.caller.seesPrivateData {
        throw CommandFailure(.permission, "a forced removal can give up data, and needs the right node")
      }
      let control = try await call.clusterControl()
      let nodes = try control.replicator.status.leadership.roster.nodes
      var node = nodes.first { $0.name == request.node }
      if node == nil {
        // By its ID or a new name. Removing it from the domain alone would leave it a full member.
        let member = try await call.target(request.node)
        node = nodes.first {
          $0.id.memberID == member.id || $0.name == member.name && member.standing != .removed
        }
      }
      if let node {
        // Its connections would end before the response.
        if node.id == control.own.id && call.node.notLeader != nil {
          throw CommandFailure(.data, "a node cannot remove itself", hint: "run the command on another node")
        }
        // The leader records the reason only after the removal.
        try TopologyCommand.remove(node.id.memberID, reason: request.reason ?? "", isForced: true).check()
        for name in try await control.expel(node, reason: request.reason ?? "", isForced: request.force) {
          call.warn("\(name) has not confirmed the removal, and accepts \(node.name) until it has caught up")
        }
        if !node.isWitness {
          call.warn(
            "\(node.name) still knows the secrets of clients; unless you wipe it, run `varve cluster replace-keys`"
          )
        }
        if let secret = control.membership.rejoiningSecret {
          call.warn("\(node.name) can join again as a new node until you change \(secret)")
        }
        return ClusterAPI.Change()
      }
    }
    let member = try await call.target(request.node)
    let id = member.id
    if call.node.configuration.isInCluster {
      if !request.force { try await call.node.requireRunning().requireFiles(without: member.name) }
      return try await call.submit(.remove(id, reason: request.reason ?? "", isForced: request.force))
    }
    let disks = try await call.query { queries throws(DatabaseError) in try await queries.disks(of: id) }
    // A single node has no other node to which its chunks could move.
    if let used = disks.first {
      throw CommandFailure(
        .data,
        "the disk \(used.name) of \(request.node) holds chunks of the file system, which would become unreadable",
        hint: "`varve files disk retire` moves the chunks of a disk to others")
    }
    return try await call.submit(.remove(id, reason: request.reason ?? "", isForced: request.force))
  }

  // MARK: Policies

  package static let setPolicy = NodeOperation(
    "cluster policy set", .put, "/policy", right: .node, "Set the storage policy of a path.",
    example: ClusterAPI.PolicyChange(path: "/photos", dataShards: 6, parityShards: 3), subject: ["path"]
  ) { request, call in
    let standard = ErasureCoding.standard
    let coding = ErasureCoding(
      dataShards: request.dataShards ?? standard.dataShards,
      parityShards: request.parityShards ?? standard.parityShards,
      stripeBytes: request.stripeBytes ?? standard.stripeBytes)
    return try await call.submit(.setPolicy(try ScopePath(request.path), coding))
  }

  package static let getPolicy = NodeOperation(
    "cluster policy get", .get, "/policy", right: .describe, "Show the effective storage policy of a path.",
    example: ClusterAPI.PolicyPath(path: "/photos/2026")
  ) { request, call in
    let path = try ScopePath(request.path)
    let effective = try await call.query { queries throws(DatabaseError) in
      try await queries.effectivePolicy(for: path)
    }
    return ClusterAPI.Policy(effective.policy, of: path)
  }

  package static let listPolicies = NodeOperation(
    "cluster policy list", .get, "/policies", right: .describe, "List the storage policies.",
    example: ListRequest()
  ) { request, call in
    let policies = try await call.query { queries throws(DatabaseError) in try await queries.policies() }
    return try Page(policies.map { ClusterAPI.Policy($0, of: $0.path) }, request, sortedBy: \.path)
  }

  package static let removePolicy = NodeOperation(
    "cluster policy remove", .delete, "/policy", right: .node, "Remove the storage policy of a path.",
    example: ClusterAPI.PolicyPath(path: "/photos"), subject: ["path"]
  ) { request, call in
    try await call.submit(.removePolicy(try ScopePath(request.path)))
  }
}

extension NodeCall {
  private var cluster: DomainAccess<TopologyDomain> {
    get throws {
      DomainAccess(
        domain: try TopologyDomain(), name: "the cluster's read models",
        creation: "`varve cluster init NAME` creates a cluster in it",
        updater: "a node at start, or a command that changes the cluster,", missing: TopologyError.noCluster)
    }
  }

  /// Runs a query. Throws if there is no cluster, for which the query may also return nil.
  fileprivate func query<Output: Sendable>(
    _ body: @escaping @Sendable (TopologyQueries) async throws(DatabaseError) -> Output?
  ) async throws -> Output {
    let output: Output? = try await cluster.read(self) { tables throws(DatabaseError) in
      let queries = TopologyQueries(tables)
      if try await queries.policy(of: .root) == nil { return nil }
      return try await body(queries)
    }
    guard let output else { throw TopologyError.noCluster }
    return output
  }

  fileprivate func submit(_ command: TopologyCommand, mayCreate: Bool = false) async throws
    -> ClusterAPI.Change
  {
    // This comes before anything is created on disk.
    try command.check()
    let change = ClusterAPI.Change(try await cluster.submit(command, self, mayCreate: mayCreate))
    do { try await node.serving?.started(FilesFeature.self)?.administrator.followCluster() } catch {
      warn("the file system does not follow the change yet: \(error)")
    }
    return change
  }

  /// Finds a node by its id, or a member by its name.
  fileprivate func member(_ text: String) async throws -> ClusterNode {
    let nodes = try await query { queries throws(DatabaseError) in
      try await queries.nodes(includingRemoved: true)
    }
    let id = NodeID(text)
    if let node = nodes.first(where: { id == nil ? $0.name == text && $0.state != .removed : $0.id == id }) {
      return node
    }
    throw CommandFailure.notFound(
      "there is no node \(text)", hint: "`varve cluster node list` lists the nodes")
  }

  /// Finds the node that a change is for, in tables that are up to date.
  fileprivate func target(_ text: String) async throws -> ClusterNode {
    try await cluster.service(self)
    return try await member(text)
  }
}
