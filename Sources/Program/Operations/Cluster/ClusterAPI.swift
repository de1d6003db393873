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
      (self.name, self.dataShards, self.parityShards) = (name, dataShards, parityShards)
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
      (self.node, self.name, self.failureDomain) = (node, name, failureDomain)
    }
  }

  package struct Drain: Codable, Sendable {
    package var node: String
    package var reason: String?

    package init(node: String, reason: String? = nil) {
      (self.node, self.reason) = (node, reason)
    }
  }

  package struct Removal: Codable, Sendable {
    package var node: String
    package var reason: String?
    package var force: Bool

    package init(node: String, reason: String? = nil, force: Bool = false) {
      (self.node, self.reason, self.force) = (node, reason, force)
    }
  }

  package struct PolicyChange: Codable, Sendable {
    package var path: String
    package var dataShards: Int?
    package var parityShards: Int?
    package var stripeBytes: Int?

    package init(path: String, dataShards: Int? = nil, parityShards: Int? = nil, stripeBytes: Int? = nil) {
      (self.path, self.dataShards, self.parityShards) = (path, dataShards, parityShards)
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
      (changed, self.cluster, node, policy) = (true, cluster, nil, nil)
    }

    init(_ reply: TopologyDomain.Reply) {
      changed = !reply.unchanged
      (cluster, node) = (
        ClusterID(bytes: reply.clusterID)?.description, NodeID(bytes: reply.nodeID)?.description
      )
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
      (id, name, createdAt) = (summary.id.description, summary.name, time(summary.created))
      nodes = Dictionary(
        uniqueKeysWithValues: NodeState.allCases.map { ($0.rawValue, summary.nodes[$0] ?? 0) })
      disks = Dictionary(
        uniqueKeysWithValues: DiskState.allCases.map { ($0.description, summary.disks[$0] ?? 0) })
      (totalBytes, freeBytes, policies) = (summary.totalBytes, summary.freeBytes, summary.policies)
      (writableBytes, writableDataBytes) = (summary.writableBytes, summary.writableDataBytes)
      (dataShards, parityShards) = (summary.policy.dataShards, summary.policy.parityShards)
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
      (id, name, state, standing) = (
        node.id.description, node.name, node.state.rawValue, node.standing.description
      )
      (standingSince, standingReason, forced) = (time(node.standingSince), node.standingReason, node.isForced)
      (liveness, livenessSince, joinedAt) = (
        node.liveness.description, time(node.livenessSince), time(node.joined)
      )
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
      (id, node, self.nodeName) = (disk.id.description, disk.node.description, nodeName)
      (name, path, state, error) = (disk.name, disk.path, disk.state.description, disk.error)
      (totalBytes, freeBytes, minFreeBytes) = (disk.totalBytes, disk.freeBytes, disk.minFreeBytes)
      (addedAt, updatedAt) = (time(disk.added), time(disk.updated))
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
      (self.path, from, inherited) = (path.text, policy.path.text, path != policy.path)
      (id, setAt) = (policy.id.description, time(policy.set))
      (dataShards, parityShards) = (policy.coding.dataShards, policy.coding.parityShards)
      stripeBytes = policy.coding.stripeBytes
    }
  }
}

private func time(_ milliseconds: Int64) -> Timestamp {
  let limit = Int64.max / 1_000_000
  return Timestamp(nanoseconds: min(max(milliseconds, -limit), limit) * 1_000_000)
}
