public import Core
import Protobuf
public import Runtime

extension ChunkStore {
  /// Places a whole stripe, and makes the node that holds its content write the chunks.
  ///
  /// There is only one attempt, with full parity. After an error the version must never be used again, since
  /// its chunks may still arrive.
  ///
  /// - Parameter writer: returns the result of `StripeLocation.write` on that node.
  public func write(_ new: NewStripe, by writer: (StripeLocation) async throws -> UInt32) async throws
    -> UnsyncedStripe
  {
    let epoch = syncs.epoch
    var stripe = try place(new, contentBytes: new.coding.stripeBytes)
    let targets = state.withLock { state in
      stripe.disks.map { $0.flatMap { state.disks[$0] as? RemoteChunkDisk } }
    }
    var location = StripeLocation(stripe)
    location.headerFields = completed(new.description, for: stripe).encoded()
    for (index, disk) in targets.enumerated() {
      guard let disk, let holder = disk.holder else { throw ChunkError.holder("no node has the disk") }
      var chunk = StripeLocation.Chunk()
      chunk.request = ChunkRequest(.write, on: disk.marker, [stripe.fileName(ofChunk: index)])
      chunk.holder = holder.id
      chunk.request.fileID = location.fileID
      chunk.request.incarnation = disk.incarnation
      chunk.request.epoch = holder.token.epoch
      chunk.request.session = holder.token.session
      location.chunks.append(chunk)
    }
    do {
      stripe.checksum = try await writer(location)
      try requireNodes(FailureDomains(disks) { stripe.disks.contains($0.number) }.nodes)
      return UnsyncedStripe(stripe: stripe, epoch: epoch, round: syncs.add(stripe.disks.compactMap(\.self)))
    } catch {
      for disk in targets { disk?.holder?.giveUpChanges() }
      await remove([stripe])
      throw error
    }
  }

}

extension StripeLocation {
  /// The time after which a node gives up a write that the leader has delegated to it.
  public static let writeTimeout = Duration.seconds(8)

  /// Encodes the content, and returns its checksum when all chunks are written.
  public func write(_ content: ByteBuffer, on pool: BlockingPool, through transports: Transports) async throws
    -> UInt32
  {
    let stripe = try stripe(for: .write)
    guard chunks.count == stripe.chunks, content.count == stripe.contentBytes else {
      throw ChunkError.invalid("the content does not fit its location")
    }
    let description = try headerFields.withReadableBytes { try FileDescription(parsing: $0) }
    let codec = StripeCodec(dataChunks: stripe.dataChunks, parityChunks: stripe.parityChunks)
    let encoded = try await pool.perform(whenFull: .wait, refusal: { $0 as any Error }) {
      try codec.encode([content], shardBytes: stripe.shardBytes)
    }
    let headers = try ChunkStore.headers(
      encoded, Array(chunks.indices), of: stripe, description, SystemRandom())
    let holders = try chunks.map { try transports($0.holder) }
    try await withThrowingDiscardingTaskGroup { group in
      for (index, holder) in holders.enumerated() {
        group.addTask {
          _ = try await holder.execute(
            chunks[index].request, content: [headers[index], encoded.shards[index]], within: Self.writeTimeout
          )
        }
      }
    }
    return encoded.checksum
  }
}
