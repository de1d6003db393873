import Core
import GRPC
import TestKit
import VolumeProtocol

/// A request about shards of a volume.
protocol ShardRequest: VolumeRequest {
  var collection: String { get set }
}

extension ShardRequest {
  static func of(_ volume: UInt32, in collection: String) -> Self {
    var request = Self.of(volume)
    request.collection = collection
    return request
  }
}

extension VolumeServerPb_VolumeEcShardsGenerateRequest: ShardRequest {}
extension VolumeServerPb_VolumeEcShardsRebuildRequest: ShardRequest {}
extension VolumeServerPb_VolumeEcShardsCopyRequest: ShardRequest {}
extension VolumeServerPb_VolumeEcShardsDeleteRequest: ShardRequest {}
extension VolumeServerPb_VolumeEcShardsMountRequest: ShardRequest {}
extension VolumeServerPb_VolumeEcShardsUnmountRequest: VolumeRequest {}
extension VolumeServerPb_VolumeEcShardReadRequest: VolumeRequest {}
extension VolumeServerPb_VolumeEcBlobDeleteRequest: ShardRequest {}
extension VolumeServerPb_VolumeEcShardsToVolumeRequest: ShardRequest {}
extension VolumeServerPb_VolumeEcShardsInfoRequest: VolumeRequest {}

extension GRPCCallOptions {
  /// For a restarted server: the client may not have noticed that its connection is closed.
  static var waitingForReady: GRPCCallOptions {
    var options = GRPCCallOptions()
    options.waitsForServer = true
    return options
  }
}

extension Scenario {
  /// The shards of a 10+4 encoding.
  static let allShards = Array(UInt32(0)..<14)

  private func caller(_ server: Int) -> VolumeServerPb_VolumeServerServiceClient {
    server == 0 ? calls : secondCalls
  }

  /// Encodes a volume, and mounts some of its shards.
  func encode(
    _ volume: UInt32, in collection: String = "", opening shards: [UInt32] = allShards, on server: Int = 0
  ) async throws {
    _ = try await caller(server).volumeEcShardsGenerate(.of(volume, in: collection))
    try await mount(shards, of: volume, in: collection, on: server)
  }

  func mount(
    _ shards: [UInt32], of volume: UInt32, in collection: String = "", on server: Int = 0
  ) async throws {
    var request = VolumeServerPb_VolumeEcShardsMountRequest.of(volume, in: collection)
    request.shardIds = shards
    _ = try await caller(server).volumeEcShardsMount(request, .waitingForReady)
  }

  func unmount(_ shards: [UInt32], of volume: UInt32, cutBefore: Int64 = 0, on server: Int = 0) async throws {
    var request = VolumeServerPb_VolumeEcShardsUnmountRequest.of(volume)
    (request.shardIds, request.encodeTsNs) = (shards, cutBefore)
    _ = try await caller(server).volumeEcShardsUnmount(request)
  }

  func deleteShards(
    _ shards: [UInt32], of volume: UInt32, in collection: String = "", on server: Int = 0
  ) async throws {
    var request = VolumeServerPb_VolumeEcShardsDeleteRequest.of(volume, in: collection)
    request.shardIds = shards
    _ = try await caller(server).volumeEcShardsDelete(request)
  }

  /// The mounted shards.
  func openShards(of volume: UInt32, on server: Int = 0) async throws -> [UInt32] {
    try await caller(server).volumeEcShardsInfo(.of(volume), .waitingForReady).ecShardInfos.map(\.shardID)
      .sorted()
  }

  /// Waits until the master knows that a server has exactly these shards. Other servers would cache an earlier state.
  func waitUntilRegistered(_ shards: [UInt32], of volume: UInt32, on server: Int = 0) async throws {
    let address = servers[server].address
    try await waitUntil {
      var request = MasterPb_LookupEcVolumeRequest()
      request.volumeID = volume
      let response: MasterPb_LookupEcVolumeResponse
      do throws(GRPCStatus) {
        response = try await masterCalls.lookupEcVolume(request)
      } catch {
        // The lookup fails until the master knows a shard.
        return false
      }
      let known = response.shardIDLocations.filter { shard in shard.locations.contains { $0.url == address } }
      return known.map(\.shardID).sorted() == shards
    }
  }

  /// Copies shards from the first server to the second.
  func copyShards(
    _ shards: [UInt32], of volume: UInt32, in collection: String = "",
    _ change: (inout VolumeServerPb_VolumeEcShardsCopyRequest) -> Void = { _ in }
  ) async throws {
    var request = VolumeServerPb_VolumeEcShardsCopyRequest.of(volume, in: collection)
    request.shardIds = shards
    (request.copyEcxFile, request.copyEcjFile, request.copyVifFile) = (true, true, true)
    request.sourceDataNode = "\(server.address).\(server.grpcPort)"
    change(&request)
    _ = try await secondCalls.volumeEcShardsCopy(request)
  }

  /// A file of an erasure-coded volume.
  func shardFile(
    _ ending: String, of volume: UInt32, in collection: String = "", on server: Int = 0
  ) async throws -> ByteBuffer {
    var request = VolumeServerPb_CopyFileRequest.of(volume)
    (request.ext, request.collection, request.isEcVolume) = (ending, collection, true)
    (request.stopOffset, request.compactionRevision) = (UInt64(Int64.max), .max)
    var file = ByteBuffer()
    for piece in try await caller(server).copyFile(request).all() { file.append(piece.fileContent) }
    return file
  }

  /// Uploads a file by HTTP.
  func upload(_ name: String, _ text: String) throws { _ = try server.upload("/\(name)", text) }
}
