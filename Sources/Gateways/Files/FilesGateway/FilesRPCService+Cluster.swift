import Disk
public import FileInterface
public import FilesProtocol
public import GRPC
import Namespace
import Runtime
public import Topology

/// Storage policies and the state of the cluster.
extension FilesRPCService {
  public func setStoragePolicy(
    _ request: Wormfs_StoragePolicyRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_StoragePolicyResponse {
    try await respond(to: call, .administration) { _ throws(FileOperationError) in
      let path = try Self.scope(request.scopePath)
      var coding: ErasureCoding?
      if request.hasPolicy {
        let policy = request.policy
        let valid = ErasureCoding(clamping: request.policy)
        do throws(InvalidValue) { try valid.check() } catch {
          throw FileOperationError(.invalid, "\(policy.dataShards)+\(policy.parityShards): \(error)")
        }
        coding = valid
      }
      try await administration.setPolicy(coding, of: path)
      return try await response(for: path)
    }
  }

  public func getStoragePolicy(
    _ request: Wormfs_StoragePolicyRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_StoragePolicyResponse {
    try await respond(to: call) { _ throws(FileOperationError) in
      try await response(for: try Self.scope(request.scopePath))
    }
  }

  private static func scope(_ path: String) throws(FileOperationError) -> ScopePath {
    do { return try ScopePath(path) } catch {
      throw FileOperationError(.invalid, "\(error)")
    }
  }

  private func response(
    for path: ScopePath
  ) async throws(FileOperationError) -> Wormfs_StoragePolicyResponse {
    var response = Wormfs_StoragePolicyResponse()
    response.policy = Wormfs_Policy(try await administration.policy(of: path))
    return response
  }

  // MARK: Status

  public func getClusterStatus(
    _ request: Wormfs_Empty, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_ClusterStatusResponse {
    try await respond(to: call, .administration) { _ throws(FileOperationError) in
      Wormfs_ClusterStatusResponse(try await administration.clusterStatus())
    }
  }

  public func getNodeHealth(
    _ request: Wormfs_NodeHealthRequest, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_ClusterStatusResponse {
    try await respond(to: call, .administration) { _ throws(FileOperationError) in
      var response = Wormfs_ClusterStatusResponse(try await administration.clusterStatus())
      response.nodes.removeAll { $0.nodeID != request.nodeID }
      if response.nodes.isEmpty { throw FileOperationError(.notFound, "there is no node \(request.nodeID)") }
      return response
    }
  }

  public func listNodes(
    _ request: Wormfs_Empty, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_ListNodesResponse {
    try await respond(to: call) { _ throws(FileOperationError) in
      var response = Wormfs_ListNodesResponse()
      response.nodes = try await administration.nodes().map { known in
        var node = Wormfs_ListNodesResponse.Node()
        node.nodeID = "\(known.id)"
        node.addresses = known.addresses
        return node
      }
      return response
    }
  }

  public func healthCheck(
    _ request: Wormfs_Empty, _ call: GRPCCall
  ) async throws(GRPCStatus) -> Wormfs_HealthCheckResponse {
    try await respond(to: call) { client throws(FileOperationError) in
      var response = Wormfs_HealthCheckResponse()
      // The file system responds.
      _ = try await client.files.attributes(of: .root)
      response.status = call.isDraining ? .notServing : .serving
      response.problems = await administration.problems()
      return response
    }
  }
}

extension ErasureCoding {
  /// Numbers that do not fit are invalid anyway.
  fileprivate init(clamping policy: Wormfs_Policy) {
    self.init(
      dataShards: Int(policy.dataShards), parityShards: Int(policy.parityShards),
      stripeBytes: Int(clamping: policy.stripeSize))
  }
}

extension Wormfs_ClusterStatusResponse {
  public init(_ status: FileClusterStatus) {
    self.init()
    term = status.term
    master = status.leader.map { "\($0)" } ?? ""
    degradedStripes = UInt64(status.redundancy.degradedStripes)
    lostStripes = UInt64(status.redundancy.lostStripes)
    narrowStripes = UInt64(status.redundancy.narrowStripes)
    redundancy = status.redundancy.bySpareDisks.sorted { $0.key < $1.key }.map { spareDisks, amount in
      var level = Redundancy()
      level.spareDisks = UInt32(spareDisks)
      level.stripes = UInt64(amount.stripes)
      level.bytes = UInt64(amount.bytes)
      return level
    }
    if let progress = status.progress {
      activity = progress.activity.rawValue
      examinedStripes = UInt64(progress.examinedStripes)
      totalStripes = UInt64(progress.totalStripes)
    }
    repairBacklog = status.repairBacklog
    nodes = status.nodes.map { known in
      var node = Wormfs_NodeStatus()
      node.nodeID = "\(known.node.id)"
      node.peerID = known.peerID
      node.state = known.node.state.rawValue
      node.lastSeen = Wormfs_Time(known.lastSeen)
      node.rttMs = UInt32(clamping: known.roundTrip.wholeNanoseconds / 1_000_000)
      node.appliedSeq = known.applied
      node.disks = known.disks.map { Wormfs_DiskStatus($0) }
      return node
    }
  }
}

extension Wormfs_DiskStatus {
  fileprivate init(_ disk: ClusterDisk) {
    self.init()
    diskID = "\(disk.id)"
    name = disk.name
    path = disk.path
    totalBytes = UInt64(clamping: disk.totalBytes)
    freeBytes = UInt64(clamping: disk.freeBytes)
    state = "\(disk.state)"
    error = disk.error
  }
}

extension Wormfs_Policy {
  public init(_ effective: EffectivePolicy) {
    self.init()
    dataShards = UInt32(effective.policy.coding.dataShards)
    parityShards = UInt32(effective.policy.coding.parityShards)
    stripeSize = UInt64(effective.policy.coding.stripeBytes)
    scopePath = effective.policy.path.text
    inherited = effective.isInherited
  }
}
