import AdminGateway
import Core
package import Runtime
import Topology

/// The requests and responses of `ClusterOperations`. A node is named by its name or its id.
package enum ClusterAPI {
  package struct Creation: Codable, Sendable {
    package var name: String
    package var dataShards: Int?
    package var parityShards: Int?
    package var stripeBytes: Int?
    /// With an address, the stopped node becomes the first of a cluster that replicates its log.
    package var advertise: String?
    package var nodeName: String?

    package init(name: String, dataShards: Int? = nil, parityShards: Int? = nil, stripeBytes: Int? = nil) {
      self.name = name
      self.dataShards = dataShards
      self.parityShards = parityShards
      self.stripeBytes = stripeBytes
    }
  }

  package struct NodeFilter: PageRequest {
    package var all: Bool
    package var limit: Int?
    package var cursor, filter, order: String?

    package init(all: Bool = false) {
      self.all = all
    }
  }

  package struct NodeName: Codable, Sendable {
    package var node: String

    package init(node: String) {
      self.node = node
    }
  }

  /// Members that are nil stay as they are.
  package struct NodeUpdate: Codable, Sendable {
    package var node: String
    package var name: String?
    package var failureDomain: String?

    package init(node: String, name: String? = nil, failureDomain: String? = nil) {
      self.node = node
      self.name = name
      self.failureDomain = failureDomain
    }
  }

  package struct Drain: Codable, Sendable {
    package var node: String
    package var reason: String?

    package init(node: String, reason: String? = nil) {
      self.node = node
      self.reason = reason
    }
  }

  package struct Removal: Codable, Sendable {
    package var node: String
    package var reason: String?
    package var force: Bool

    package init(node: String, reason: String? = nil, force: Bool = false) {
      self.node = node
      self.reason = reason
      self.force = force
    }
  }

  package struct PolicyChange: Codable, Sendable {
    package var path: String
    package var dataShards: Int?
    package var parityShards: Int?
    package var stripeBytes: Int?

    package init(path: String, dataShards: Int? = nil, parityShards: Int? = nil, stripeBytes: Int? = nil) {
      self.path = path
      self.dataShards = dataShards
      self.parityShards = parityShards
      self.stripeBytes = stripeBytes
    }
  }

  package struct PolicyPath: Codable, Sendable {
    package var path: String

    package init(path: String) {
      self.path = path
    }
  }

  // MARK: Responses

  /// The result of a change, with the ids of what it concerns.
  package struct Change: Codable, Sendable {
    package let changed: Bool
    package let cluster, node: String?
    package let policy: String?

    init(cluster: String? = nil) {
      changed = true
      self.cluster = cluster
      node = nil
      policy = nil
    }

    init(_ reply: TopologyDomain.Reply) {
      changed = !reply.unchanged
      cluster = ClusterID(bytes: reply.clusterID)?.description
      node = NodeID(bytes: reply.nodeID)?.description
      policy = PolicyID(bytes: reply.policyID)?.description
    }
  }

  package struct Summary: Codable, Sendable {
    package let id, name: String
    package let createdAt: Timestamp
    /// The numbers of nodes and disks by their states.
    package let nodes, disks: [String: Int]
    package let totalBytes, freeBytes, writableBytes, writableDataBytes, policies: Int
    /// The policy of the root.
    package let dataShards, parityShards, stripeBytes: Int

    init(_ summary: ClusterSummary) {
      id = summary.id.description
      name = summary.name
      createdAt = time(summary.created)
      nodes = Dictionary(
        uniqueKeysWithValues: NodeState.allCases.map { ($0.rawValue, summary.nodes[$0] ?? 0) })
      disks = Dictionary(
        uniqueKeysWithValues: DiskState.allCases.map { ($0.description, summary.disks[$0] ?? 0) })
      totalBytes = summary.totalBytes
      freeBytes = summary.freeBytes
      policies = summary.policies
      writableBytes = summary.writableBytes
      writableDataBytes = summary.writableDataBytes
      dataShards = summary.policy.dataShards
      parityShards = summary.policy.parityShards
      stripeBytes = summary.policy.stripeBytes
    }
  }

  package struct Node: Codable, Sendable {
    package let id, name, state, standing: String
    package let standingSince: Timestamp
    package let standingReason: String
    package let forced: Bool
    package let liveness: String
    package let livenessSince, joinedAt: Timestamp
    package let failureDomain: String
    package let disks: [Disk]

    init(_ node: ClusterNode, _ disks: [ClusterDisk]) {
      id = node.id.description
      name = node.name
      state = node.state.rawValue
      standing = node.standing.description
      standingSince = time(node.standingSince)
      standingReason = node.standingReason
      forced = node.isForced
      liveness = node.liveness.description
      livenessSince = time(node.livenessSince)
      joinedAt = time(node.joined)
      failureDomain = node.failureDomain
      self.disks = disks.map { Disk($0, nodeName: node.name) }
    }
  }

  package struct Disk: Codable, Sendable {
    package let id, node, nodeName, name, path, state: String
    package let totalBytes, freeBytes, minFreeBytes: Int
    package let error: String
    package let addedAt, updatedAt: Timestamp

    init(_ disk: ClusterDisk, nodeName: String) {
      id = disk.id.description
      node = disk.node.description
      self.nodeName = nodeName
      name = disk.name
      path = disk.path
      state = disk.state.description
      error = disk.error
      totalBytes = disk.totalBytes
      freeBytes = disk.freeBytes
      minFreeBytes = disk.minFreeBytes
      addedAt = time(disk.added)
      updatedAt = time(disk.updated)
    }
  }

  package struct Policy: Codable, Sendable {
    package let path: String
    /// The path for which the policy was set.
    package let from: String
    package let inherited: Bool
    package let id: String
    package let dataShards, parityShards, stripeBytes: Int
    package let setAt: Timestamp

    init(_ policy: ClusterPolicy, of path: ScopePath) {
      self.path = path.text
      from = policy.path.text
      inherited = path != policy.path
      id = policy.id.description
      setAt = time(policy.set)
      dataShards = policy.coding.dataShards
      parityShards = policy.coding.parityShards
      stripeBytes = policy.coding.stripeBytes
    }
  }
}

private func time(_ milliseconds: Int64) -> Timestamp {
  let limit = Int64.max / 1_000_000
  return Timestamp(nanoseconds: min(max(milliseconds, -limit), limit) * 1_000_000)
}
