public import Core
import Protobuf
import Runtime

public typealias StripeLocation = Varve_Chunk_V1_StripeLocation

/// The way to a disk from any node of a cluster.
public struct DiskRoute: Codable, Sendable {
  let number: UInt32
  let holder: String
  let disk: String
  let node: String
  let cluster: String
}

extension ChunkStore {
  /// The routes to the disks that are online.
  public var routes: [DiskRoute] {
    let online = state.withLock { state in state.disks.filter { state.monitor[$0.key]?.state == .online } }
    return online.compactMap { number, disk in
      guard let disk = disk as? RemoteChunkDisk, let holder = disk.holder else { return nil }
      return DiskRoute(
        number: number.rawValue, holder: holder.id, disk: disk.marker.diskID, node: disk.marker.nodeID,
        cluster: disk.marker.clusterID)
    }
  }
}

extension StripeLocation {
  private static let timeout = Duration.seconds(2)
  /// Longer stripes would miss the timeout.
  private static let stripeBytesMaximum = 16 << 20

  /// Describes a stripe so that any node can read it; nil if the stripe is too long, or if the read would take parity.
  public init?(_ stripe: StoredStripe, on routes: [DiskRoute]) {
    guard stripe.isValid, stripe.contentBytes <= Self.stripeBytesMaximum else { return nil }
    self.init()
    (contentBytes, checksum) = (UInt32(clamping: stripe.contentBytes), stripe.checksum)
    fileID = stripe.fileID.text()
    for (index, number) in stripe.disks.prefix(stripe.dataChunks).enumerated() {
      guard let route = routes.first(where: { $0.number == number?.rawValue }) else { return nil }
      let marker = DiskMarker(diskID: route.disk, nodeID: route.node, clusterID: route.cluster)
      var chunk = Chunk()
      chunk.holder = route.holder
      chunk.request = ChunkRequest(.read, on: marker, [stripe.fileName(ofChunk: index)])
      chunk.request.fileBytesMaximum = UInt32(clamping: stripe.shardBytes + ChunkHeader.bytesMaximum)
      chunks.append(chunk)
    }
  }

  /// Reads and verifies the content. Damage is left to the leader, which has the parity and can repair it.
  ///
  /// - Parameter transport: returns the way to a holder, by its ID.
  public func read(through transport: (String) throws -> any ChunkTransport) async throws -> ByteBuffer {
    guard chunks.count <= UInt8.max, chunks.allSatisfy({ $0.request.operation == .read }) else {
      throw ChunkError.invalid("the location of a stripe is malformed")
    }
    let reads = try chunks.map { (request: $0.request, transport: try transport($0.holder)) }
    let shards = try await withThrowingTaskGroup(of: (Int, ByteBuffer).self) { group in
      for (index, read) in reads.enumerated() {
        group.addTask {
          let reply = try await read.transport.send(read.request, content: [], within: Self.timeout)
          if let error = reply.response.error(of: read.request, on: DiskNumber(0)) { throw error }
          return (index, try ChunkFile(parsing: reply.content).data)
        }
      }
      var shards = reads.map { _ in ByteBuffer() }
      for try await (index, shard) in group { shards[index] = shard }
      return shards
    }
    var content = ByteBuffer(capacity: shards.reduce(0) { $0 + $1.count })
    for shard in shards { content.append(shard) }
    content = content.slice(from: 0, count: min(content.count, Int(contentBytes)))
    let calculated = CRC32.checksum(of: content.readable)
    guard calculated == checksum else {
      throw ChunkError.contentMismatch(expected: checksum, calculated: calculated)
    }
    return content
  }
}
