import Chunks
import ClusterCalls
import Core
import Disk
import FileService
import FilesGateway
import FilesProtocol
import HTTPServer
import LibP2P
import Log
import LogReplication
import Observability
import Runtime
import Topology

/// The part of the file system that runs on every node of a cluster: it holds chunks for the leader, and reads content for clients.
struct HolderFeature: Feature {
  struct Running: Sendable {
    let holders: Holders
    let reads: ClusterReads
  }

  static let name = "files-holder"

  private let configuration: FilesConfiguration
  private let hasAPI: Bool
  private let network = LockedValue<ChunkNetwork?>(nil)
  private let forwarding: ClusterReads.Requests

  init(_ node: NodeConfiguration, _ context: NodeContext) {
    (configuration, hasAPI) = (node.effectiveFiles, FilesAPIFeature.isEnabled(in: node))
    forwarding = PeerMethod("locate", context.calls)
    // Until the start, a stream ends without a response.
    context.provide(
      PeerProtocol(name: ChunkProtocol.name) { [network] in try await network.withLock({ $0 })?.accept($0) })
  }

  func start(_ scope: FeatureScope) async throws -> Running {
    guard let relay = try await scope.need(RelayFeature.self) else { throw scope.standby }
    let principals = try await scope.need(AccessFeature.self).rules.principals
    let holder = try await openHolder(scope)
    scope.provide(DiskCounter { holder.transfers })
    scope.every(.seconds(1), "files-packs") { try await holder.maintainPacks() }
    scope.reportHealth {
      let problems = holder.problems
      return problems.isEmpty ? .ready : .degraded(reason: problems.joined(separator: "; "))
    }
    let opened = ChunkNetwork(holder, relay: relay, on: scope.loops)
    network.withLock { $0 = opened }
    scope.onStop { _ in network.withLock { $0 = nil } }

    let reader = DirectReader(cachedBytesMaximum: configuration.cachedBytesMaximum) {
      opened.transport(to: try PeerID(parsing: $0))
    }
    let reads = try await ClusterReads(forwarding, reader, scope)
    if hasAPI {
      let server = try DirectReadServer { file, offset, count in
        try await reads.read(
          .handle(file.handle, user: file.user, session: file.session), at: offset, count: count)
      }.open(for: principals, on: scope.loops, time: scope.time, metrics: scope.metrics, logger: scope.logger)
      relay.divert(serverName: DirectReads.serverName, of: FilesAPIFeature.name, to: server)
      // Clients repeat their reads.
      scope.onStop { _ in await server.drain(within: .zero) }
    }
    return Running(holders: Holders(opened, time: scope.time), reads: reads)
  }

  private func openHolder(_ scope: FeatureScope) async throws -> ChunkHolder {
    let places = try configuration.fileDisks(data: scope.data)
    try await FileDisks.checkUnused(places.paths)
    // Here the numbers only name the threads. Those of stripes are the leader's.
    let disks = places.disks.enumerated().map { index, disk in
      DiskConfiguration(
        number: DiskNumber(UInt32(index + 1)), id: disk.name, path: FilePath(disk.path),
        minFreeBytes: UInt64(disk.minFreeBytes))
    }
    return try await scope.loops.pool.perform {
      try ChunkHolder(
        disks, epochFile: ClusterDirectory(in: scope.data).chunkEpoch,
        threadsPerDisk: configuration.threads,
        pool: scope.loops.pool, time: scope.time, log: scope.logger
      ) { try await places.checkPlace(of: $0) }
    }
  }
}

/// The leader's clients of all holders. A process leads in one epoch only.
final class Holders: Sendable {
  private let network: ChunkNetwork
  private let time: any TimeSource
  private let clients = LockedValue<[PeerID: HolderClient]>([:])
  private let epoch = LockedValue<UInt32?>(nil)

  fileprivate init(_ network: ChunkNetwork, time: any TimeSource) {
    (self.network, self.time) = (network, time)
  }

  var status: ReplicationStatus { network.relay.replicator.status }

  /// Returns the node's own leadership; nil unless it leads. A deposed leader must never use the epoch of its successor.
  func beginLeading() -> Leadership? {
    let status = status
    guard status.role == .leader, status.leadership.leader.node == network.relay.replicator.id else {
      return nil
    }
    epoch.withLock { $0 = UInt32(status.leadership.epoch) }
    return status.leadership
  }

  func sendHeartbeats() async {
    await withDiscardingTaskGroup { group in
      for node in status.leadership.roster.dataNodes {
        group.addTask { await self.client(of: node.id).sendHeartbeat() }
      }
    }
  }

  func ownMember(among members: [ClusterNode]) -> NodeID? {
    status.member(network.relay.replicator.id, among: members)?.id
  }

  func membership(of members: [ClusterNode]) -> ClusterDisks.Membership? {
    if ownMember(among: members) == nil { return nil }
    let status = status
    var holders: [NodeID: HolderClient] = [:]
    for node in status.leadership.roster.dataNodes {
      if let member = status.member(node.id, among: members) { holders[member.id] = client(of: node.id) }
    }
    return ClusterDisks.Membership(
      holders: holders, nodesMinimum: min(2, status.leadership.roster.inSyncMinimum))
  }

  private func client(of node: PeerID) -> HolderClient {
    guard let epoch = epoch.withLock({ $0 }) else {
      preconditionFailure("only a leader has clients of holders")
    }
    return clients.withLock { clients in
      let client =
        clients[node] ?? HolderClient(of: "\(node)", network.transport(to: node), epoch: epoch, time: time)
      clients[node] = client
      return client
    }
  }
}
