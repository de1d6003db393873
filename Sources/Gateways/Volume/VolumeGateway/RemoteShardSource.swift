import Core
import GRPC
import Needles
import Observability
import Runtime
import VolumeProtocol

/// The shards of one volume on other servers, as located by a master.
///
/// A server that fails is not used again until the next lookup. Meanwhile its shard is reconstructed from
/// others.
struct RemoteShardSource: ShardSource {
  let server: VolumeServer
  let volume: ErasureVolume

  /// The timeout of a read, after which the range is reconstructed from other shards.
  private static let timeout = Duration.seconds(10)

  func read(_ piece: ShardRange, of needle: NeedleID) async throws(ErasureError) -> ByteBuffer? {
    for location in await locations[piece.shard] ?? [] {
      guard let address = location.address else { continue }
      var request = VolumeServerPb_VolumeEcShardReadRequest()
      request.volumeID = volume.id.rawValue
      request.shardID = UInt32(piece.shard)
      request.offset = Int64(piece.offset)
      request.size = Int64(piece.count)
      request.fileKey = needle.rawValue
      request.encodeTsNs = volume.encodedAt
      let response: Response
      do {
        response = try await sendRequest(address, request)
      } catch {
        server.logger.info(
          "reading shard from other server failed",
          [
            "volume": .describing(volume.id), "shard": .int(piece.shard), "server": .string(location.url),
            "cause": .error(error),
          ])
        server.master.invalidate(location, ofShard: piece.shard, of: volume.id.rawValue)
        continue
      }
      if response.isDeleted { throw .needle(.alreadyDeleted(needle)) }
      // A truncated range, or one of another encoding run, is useless.
      if response.bytes.count == piece.count, volume.matches(encodedAt: response.encodedAt) {
        return response.bytes
      }
      server.master.invalidate(location, ofShard: piece.shard, of: volume.id.rawValue)
    }
    return nil
  }

  private struct Response {
    var bytes = ByteBuffer()
    var isDeleted = false
    var encodedAt: Int64 = 0
  }

  private func sendRequest(
    _ address: ServerAddress, _ request: VolumeServerPb_VolumeEcShardReadRequest
  ) async throws(GRPCStatus) -> Response {
    let pieces = try await server.master.channels.volumeServer(address).volumeEcShardRead(
      request, .betweenServers(Self.timeout))
    var response = Response()
    while let piece = try await pieces.next() {
      response.encodedAt = piece.encodeTsNs
      if piece.isDeleted { response.isDeleted = true }
      if response.bytes.isEmpty { response.bytes = piece.data } else { response.bytes.append(piece.data) }
    }
    return response
  }

  /// The other servers with each shard; empty when the lookup fails.
  var locations: [Int: [VolumeAddress]] {
    get async {
      do {
        let ownAddress = server.identity.address
        return try await server.master.shardAddresses(
          of: volume.id.rawValue, dataShards: volume.counts.data, allShards: volume.counts.all
        ).mapValues { locations in locations.filter { $0.url != ownAddress } }
      } catch {
        server.logger.warning(
          "looking up shards failed", ["volume": .describing(volume.id), "cause": .error(error)])
        return [:]
      }
    }
  }
}
