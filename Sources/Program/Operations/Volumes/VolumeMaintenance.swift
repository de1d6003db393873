package import AdminGateway
import CommandLine
import Core
import GRPC
import HTTP
import JSON
import Needles
import Runtime
package import VolumeGateway
import VolumeProtocol

/// A request for the copy or the shards of a volume on one server.
protocol VolumeTarget: Codable, Sendable {
  /// Its name in the volume map.
  var server: String { get }
  var volume: UInt32 { get }
}

/// The jobs that change or check a volume. A volume server runs them, and a node passes them to one of its `VolumeServers`.
package enum VolumeMaintenance {
  static let all: [AnyNodeOperation] = [mark, vacuum, scrub, rebuild]

  package struct Target: VolumeTarget, Codable, Sendable {
    let server: String
    let volume: UInt32
  }

  package struct Mark: VolumeTarget, Codable, Sendable {
    enum State: String, Codable, CaseIterable, Sendable {
      case readOnly = "read-only"
      case writable
    }

    let server: String
    let volume: UInt32
    let state: State
  }

  package struct Vacuumed: Codable, Sendable {
    let dataBytes: Int
  }

  package struct Scrubbed: Codable, Sendable {
    var needles = 0
    package var isDamaged = false
    var damagedShards: [UInt32] = []
    var findings: [String] = []
  }

  package struct Rebuilt: Codable, Sendable {
    let shards: [UInt32]
  }

  private static let path = "/volume-servers/{server}/volumes/{volume}"
  private static let example = Target(server: "10.0.0.7:8080", volume: 1)

  package static let mark: NodeOperation<Mark, Nothing> = NodeOperation(
    "volumes mark", .post, path + "/mark", right: .manage, "Make a copy of a volume read-only or writable.",
    example: Mark(server: example.server, volume: 1, state: .readOnly), kind: .job,
    subject: ["server", "volume", "state"]
  ) { request, call in
    try await run(mark.route, request, call) { try await $0.mark(request.volume, request.state) }
  }

  package static let vacuum: NodeOperation<Target, Vacuumed> = NodeOperation(
    "volumes vacuum", .post, path + "/vacuum", right: .manage,
    "Free the space of deleted needles in a copy of a volume.",
    example: example, kind: .job, audit: .attempted
  ) { request, call in
    try await run(vacuum.route, request, call) { try await $0.vacuum(request.volume) }
  }

  package static let scrub: NodeOperation<Target, Scrubbed> = NodeOperation(
    "volumes scrub", .post, path + "/scrub", right: .manage, "Check every needle of a volume.",
    example: example, kind: .job
  ) { request, call in
    try await run(scrub.route, request, call, changesVolume: false) { try await $0.scrub(request.volume) }
  }

  package static let rebuild: NodeOperation<Target, Rebuilt> = NodeOperation(
    "volumes rebuild", .post, path + "/rebuild", right: .manage,
    "Rebuild the shards that a server lacks from those that it has.",
    example: example, kind: .job
  ) { request, call in
    try await run(rebuild.route, request, call) { try await $0.rebuild(request.volume) }
  }

  private static func run<Output: Codable & Sendable>(
    _ route: OperationRoute, _ target: some VolumeTarget, _ call: NodeCall, changesVolume: Bool = true,
    locally work: @escaping @Sendable (LocalVolumes) async throws -> Output
  ) async throws -> Output {
    if let servers = call.node.volumeServers {
      return try await servers.run(route, target, call).decoded(as: Output.self)
    }
    guard let local = call.node.localVolumes.withLock({ $0 }) else {
      throw CommandFailure(
        .configuration, "this node knows no running volume servers",
        hint: "set volume_servers.urls and volume_servers.token")
    }
    guard target.server == local.server.identity.id else {
      throw CommandFailure.notFound(
        "this volume server is \(local.server.identity.id), and acts for no other")
    }
    do {
      return try await local.loop.run { () async throws -> Output in
        guard changesVolume else { return try await work(local) }
        return try await local.server.master.withShellLock { try await work(local) }
      }
    } catch let status as GRPCStatus {
      if status.code == .notFound { throw CommandFailure.notFound(status.message) }
      throw CommandFailure(
        status.code == .unavailable ? .unavailable : .data, status.message,
        hint: status.code == .permissionDenied ? "add the server's own address to its white list" : nil)
    }
  }
}

/// The volumes of this process. It calls its own gRPC port, so that the checks, metrics and notices to the master are those of `weed shell`.
package struct LocalVolumes: Sendable {
  let server: VolumeServer

  package init(server: VolumeServer) {
    self.server = server
  }

  fileprivate var loop: EventLoop { server.master.channels.loop }

  private func client() throws -> VolumeServerPb_VolumeServerServiceClient {
    let own = server.identity
    guard let address = ServerAddress(host: own.host, port: own.port, grpcPort: own.grpcPort) else {
      throw CommandFailure(.configuration, "the volume server has no address", hint: "set -ip and -port")
    }
    return server.master.channels.volumeServer(address)
  }

  fileprivate func mark(_ volume: UInt32, _ state: VolumeMaintenance.Mark.State) async throws -> Nothing {
    switch state {
    case .readOnly:
      var request = VolumeServerPb_VolumeMarkReadonlyRequest()
      request.volumeID = volume
      request.persist = true
      _ = try await client().volumeMarkReadonly(request)
    case .writable:
      var request = VolumeServerPb_VolumeMarkWritableRequest()
      request.volumeID = volume
      _ = try await client().volumeMarkWritable(request)
    }
    return Nothing()
  }

  fileprivate func vacuum(_ volume: UInt32) async throws -> VolumeMaintenance.Vacuumed {
    var request = VolumeServerPb_VacuumVolumeCompactRequest()
    request.volumeID = volume
    let progress = try await client().vacuumVolumeCompact(request)
    while try await progress.next() != nil { try Task.checkCancellation() }
    // Stopping now would leave the finished copy on the disk.
    return try await loop.runUncancelled {
      var commit = VolumeServerPb_VacuumVolumeCommitRequest()
      commit.volumeID = volume
      return VolumeMaintenance.Vacuumed(
        dataBytes: Int(clamping: try await client().vacuumVolumeCommit(commit).volumeSize))
    }
  }

  /// A server has both a copy and shards while it encodes or decodes a volume.
  fileprivate func scrub(_ volume: UInt32) async throws -> VolumeMaintenance.Scrubbed {
    let id = VolumeID(rawValue: volume)
    let hasShards = server.shards.volume(id) != nil
    var result = VolumeMaintenance.Scrubbed()
    if hasShards {
      var request = VolumeServerPb_ScrubEcVolumeRequest()
      request.volumeIds = [volume]
      request.mode = .full
      let found = try await client().scrubEcVolume(request)
      result.needles = Int(clamping: found.totalFiles)
      result.isDamaged = !found.brokenVolumeIds.isEmpty
      result.damagedShards = found.brokenShardInfos.map(\.shardID)
      result.findings = found.details
    }
    if !hasShards || server.store.volume(id) != nil {
      var request = VolumeServerPb_ScrubVolumeRequest()
      request.volumeIds = [volume]
      request.mode = .full
      let found = try await client().scrubVolume(request)
      result.needles += Int(clamping: found.totalFiles)
      result.findings += found.details
      if !found.brokenVolumeIds.isEmpty { result.isDamaged = true }
    }
    return result
  }

  fileprivate func rebuild(_ volume: UInt32) async throws -> VolumeMaintenance.Rebuilt {
    guard let collection = server.shards.volume(VolumeID(rawValue: volume))?.collection else {
      throw CommandFailure.notFound("\(server.identity.id) has no mounted shards of volume \(volume)")
    }
    var request = VolumeServerPb_VolumeEcShardsRebuildRequest()
    request.volumeID = volume
    request.collection = collection
    let shards = try await client().volumeEcShardsRebuild(request).rebuiltShardIds
    return try await loop.runUncancelled {
      var mount = VolumeServerPb_VolumeEcShardsMountRequest()
      mount.volumeID = volume
      mount.collection = collection
      mount.shardIds = shards
      if !shards.isEmpty { _ = try await client().volumeEcShardsMount(mount) }
      return VolumeMaintenance.Rebuilt(shards: shards)
    }
  }
}
