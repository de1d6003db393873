public import Core
import Protobuf
import Runtime

public typealias StripeLocation = Varve_Chunk_V1_StripeLocation

/// The address at which any node of a cluster can reach a disk.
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
  /// A function that returns the transport to the holder with a given ID.
  public typealias Transports = @Sendable (String) throws -> any ChunkTransport

  private static let timeout = Duration.seconds(2)
  /// The largest stripe that has a location. Longer stripes would miss the timeout.
  private static let stripeBytesMaximum = 16 << 20

  /// Describes a stripe so that any node can read it; nil if the stripe is too long, or if the read would
  /// need parity.
  public init?(_ stripe: StoredStripe, on routes: [DiskRoute]) {
    // The header of a chunk in version 1 does not prove which content the chunk belongs to.
    guard stripe.isValid, stripe.format != .version1, stripe.contentBytes <= Self.stripeBytesMaximum else {
      return nil
    }
    self.init(stripe)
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

  /// Describes a stripe without its chunks.
  init(_ stripe: StoredStripe) {
    self.init()
    fileID = stripe.fileID.text()
    offset = stripe.offset
    checksum = stripe.checksum
    contentBytes = UInt32(clamping: stripe.contentBytes)
    shardBytes = UInt32(clamping: stripe.shardBytes)
    dataChunks = UInt32(stripe.dataChunks)
    parityChunks = UInt32(stripe.parityChunks)
  }

  /// Returns the stripe without its disks. Throws unless each request applies `operation` to one chunk.
  func stripe(for operation: ChunkRequest.Operation) throws(ChunkError) -> StoredStripe {
    let count = Int(dataChunks) + Int(parityChunks)
    if let id = UUID(fileID), let name = chunks.first?.request.names.first, chunks.count <= count,
      count <= UInt8.max, max(contentBytes, shardBytes) <= Self.stripeBytesMaximum,
      chunks.allSatisfy({ $0.request.operation == operation && $0.request.names.count == 1 }),
      case let stripe = StoredStripe(
        fileID: id, folder: name.folder, index: name.stripe, version: name.version, offset: offset,
        contentBytes: Int(contentBytes), shardBytes: Int(shardBytes), dataChunks: Int(dataChunks),
        parityChunks: Int(parityChunks), checksum: checksum, disks: Array(repeating: nil, count: count)),
      stripe.isValid
    {
      return stripe
    }
    throw .invalid("the location of a stripe is malformed")
  }

  /// Reads and verifies the content. Damage is left to the leader, which has the parity and can repair it.
  public func read(through transports: @escaping Transports) async throws -> ByteBuffer {
    let stripe = try stripe(for: .read)
    guard chunks.count == stripe.dataChunks else { throw ChunkError.invalid("a location lacks chunks") }
    let shards = try await withThrowingTaskGroup(of: (Int, ByteBuffer).self) { group in
      for index in chunks.indices {
        group.addTask {
          let shard = try await read(0..<stripe.shardBytes, ofChunkAt: index, through: transports)
          return (index, shard)
        }
      }
      var shards = chunks.map { _ in ByteBuffer() }
      for try await (index, shard) in group { shards[index] = shard }
      return shards
    }
    var content = ByteBuffer(capacity: shards.count * stripe.shardBytes)
    for shard in shards { content.append(shard) }
    return content.slice(from: 0, count: stripe.contentBytes)
  }

  /// Reads and verifies a range of the data of one of `chunks`.
  public func read(_ range: Range<Int>, ofChunkAt position: Int, through transports: Transports) async throws
    -> ByteBuffer
  {
    let stripe = try stripe(for: .read)
    let request = chunks[position].request
    guard !range.isEmpty, range.upperBound <= stripe.shardBytes else {
      throw ChunkError.invalid("bytes \(range) of a chunk that has \(stripe.shardBytes)")
    }
    let holder = try transports(chunks[position].holder)
    let chunk = Int(request.names[0].chunk)
    if range.count < stripe.shardBytes, let layout = BlockChecksums(dataBytes: stripe.shardBytes) {
      let bytes = try await holder.execute(
        request.limited(to: layout.blocks(around: range), dataBytes: stripe.shardBytes), within: Self.timeout)
      if let part = layout.verified(range, in: bytes, ofChunk: chunk, of: stripe) { return part }
    }
    let file = try ChunkFile(parsing: try await holder.execute(request, within: Self.timeout))
    guard stripe.has(file.header, asChunk: chunk), file.data.count == stripe.shardBytes else {
      throw ChunkError.invalid("a chunk belongs to another stripe")
    }
    return file.data.slice(from: range.lowerBound, count: range.count)
  }
}

extension ChunkTransport {
  /// Returns the content of the response, or throws its error.
  func execute(_ request: ChunkRequest, content: [ByteBuffer] = [], within timeout: Duration) async throws
    -> ByteBuffer
  {
    var request = request
    request.contentBytes = UInt32(content.reduce(0) { $0 + $1.count })
    let reply = try await send(request, content: content, within: timeout)
    if let error = reply.response.error(of: request, on: DiskNumber(0)) { throw error }
    return reply.content
  }
}
