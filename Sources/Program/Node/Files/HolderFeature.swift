import AccessService
import Chunks
import ClusterCalls
import Disk
import EventLog
import Features
import FileService
import FilesGateway
import FilesOnCluster
import FilesProtocol
import LibP2P
import LogReplication
import Membership
import Namespace
import Observability
import RelayGateway
import Runtime
import Topology

/// The part of the file system that runs on every node of a cluster: it holds chunks for the leader, and reads content for clients.
struct HolderFeature: NodeFeature {
  struct Running: Sendable {
    let holders: Holders
    let reads: ClusterReads
    let content: ContentServer
  }

  static let name = "files-holder"
  static let roles: Set<NodeRole> = [.member]

  static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    FilesFeature.keyToEnable(in: configuration)
  }

  private let configuration: FilesConfiguration
  private let network = LockedValue<ChunkNetwork?>(nil)
  private let forwarding: ClusterReads.Requests
  private let deposits: ClusterContent.Calls
  private let rebuild: RebuildWait

  init(_ node: NodeConfiguration, _ context: NodeContext) {
    configuration = node.effectiveFiles
    forwarding = PeerMethod("locate", context.calls)
    deposits = PeerMethod("deposit", context.calls)
    rebuild = RebuildWait(context)
    // Until the start, a stream ends without a response.
    context.provide(
      PeerProtocol(name: ChunkProtocol.name) { [network] in try await network.withLock({ $0 })?.accept($0) })
  }

  func start(_ scope: FeatureScope) async throws -> Running {
    guard let relay = try await scope.need(RelayFeature.self) else {
      preconditionFailure("a member of a cluster has a relay")
    }
    let principals = try await scope.need(AccessFeature.self).rules.principals
    let holder = try await openHolder(scope)
    if let node = try await scope.need(ReplicationFeature.self)?.node {
      try await rebuild.start(as: node.name, with: configuration.diskSettings(data: scope.data), scope)
    }
    scope.provide(DiskCounter { holder.transfers })
    scope.every(.seconds(1), "files-packs") { try await holder.maintainPacks() }
    scope.reportHealth {
      let problems = holder.problems
      return problems.isEmpty ? .ready : .degraded(reason: problems.joined(separator: "; "))
    }
    let opened = ChunkNetwork(holder, peers: relay.network, on: scope.loops, time: scope.time)
    network.withLock { $0 = opened }
    scope.onStop { _ in network.withLock { $0 = nil } }

    let reader = DirectReader(
      cachedBytesMaximum: configuration.cachedBytesMaximum, transport: opened.transports)
    let reads = try await ClusterReads(
      forwarding, reader, files: scope.features.reference(to: FilesFeature.self) { $0.client }, scope)
    let content = try ContentServer(
      ClusterContent(deposits, opened, reads, scope), principals: principals, time: scope.time,
      logger: scope.logger)
    relay.divert(serverName: ContentProtocol.serverName, of: FilesAPIFeature.name) {
      await content.accept($0)
    }
    return Running(holders: Holders(opened, time: scope.time), reads: reads, content: content)
  }

  private func openHolder(_ scope: FeatureScope) async throws -> ChunkHolder {
    let settings = try configuration.diskSettings(data: scope.data)
    try await DiskSettings.checkUnused(settings.paths)
    // Here the numbers only name the threads. Those of stripes are the leader's.
    let disks = settings.disks.enumerated().map { index, disk in
      DiskConfiguration(
        number: DiskNumber(UInt32(index + 1)), id: disk.name, path: FilePath(disk.path),
        minFreeBytes: UInt64(disk.minFreeBytes))
    }
    return try await scope.loops.pool.perform {
      try ChunkHolder(
        disks, epochFile: ClusterDirectory(in: scope.data).chunkEpoch,
        threadsPerDisk: configuration.threads,
        pool: scope.loops.pool, time: scope.time, log: scope.logger
      ) { try await settings.places.admit($0) }
    }
  }
}
