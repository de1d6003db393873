public import Core
import Protobuf
import Runtime

public typealias StripeLocation = Varve_Chunk_V1_StripeLocation

extension ChunkStore {
  /// Returns what another node of the cluster needs to read a stripe; nil if that would take parity.
  public func locate(_ stripe: StoredStripe) -> StripeLocation? {
    guard stripe.isValid else { return nil }
    var location = StripeLocation()
    (location.contentBytes, location.checksum) = (UInt32(clamping: stripe.contentBytes), stripe.checksum)
    location.fileID = stripe.fileID.text()
    for (index, number) in stripe.disks.prefix(stripe.dataChunks).enumerated() {
      let found = state.withLock { state in
        number.flatMap { state.monitor[$0]?.state == .online ? state.disks[$0] : nil }
      }
      guard let disk = found as? RemoteChunkDisk, let holder = disk.holder else { return nil }
      var chunk = StripeLocation.Chunk()
      chunk.holder = holder.id
      chunk.request = ChunkRequest(.read, on: disk.marker, [stripe.fileName(ofChunk: index)])
      chunk.request.fileBytesMaximum = UInt32(clamping: stripe.shardBytes + ChunkHeader.bytesMaximum)
      location.chunks.append(chunk)
    }
    return location
  }
}

extension StripeLocation {
  private static let timeout = Duration.seconds(2)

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
