import Core
import Disk
import Runtime

/// The checksums of the blocks of a long data chunk. They are a field of its header, and let a small read fetch a small piece.
struct BlockChecksums {
  /// The number of block checksums that fit into a chunk header.
  private static let blocksMaximum = 16
  private static let pageBytes = 4096
  /// The smallest chunk that gets block checksums. A shorter chunk is read whole in about the same time.
  private static let dataBytesMinimum = 64 << 10 + 1

  let dataBytes: Int
  let blockBytes: Int

  /// Returns nil for a chunk that is too short to have block checksums.
  init?(dataBytes: Int) {
    guard dataBytes >= Self.dataBytesMinimum else { return nil }
    let pages = (dataBytes - 1) / (Self.blocksMaximum * Self.pageBytes) + 1
    self.dataBytes = dataBytes
    blockBytes = pages * Self.pageBytes
  }

  /// The range of the whole blocks that contain a range of the data.
  func blocks(around range: Range<Int>) -> Range<Int> {
    let end = (range.upperBound + blockBytes - 1) / blockBytes * blockBytes
    return range.lowerBound / blockBytes * blockBytes..<min(end, dataBytes)
  }

  /// Returns the checksums of whole blocks, encoded as in the header.
  func checksums(of blocks: ByteBuffer) -> ByteBuffer {
    var checksums = ByteBuffer(capacity: 4 * Self.blocksMaximum)
    for start in stride(from: 0, to: blocks.count, by: blockBytes) {
      let block = blocks.slice(from: start, count: min(blockBytes, blocks.count - start))
      let checksum = CRC32.checksum(of: block.readable)
      checksums.append(littleEndian: checksum)
    }
    return checksums
  }

  /// True if the blocks, which begin at `offset` in the chunk's data, match their checksums in the header.
  func match(_ blocks: ByteBuffer, at offset: Int, _ header: ChunkHeader) -> Bool {
    let found = checksums(of: blocks)
    let start = offset / blockBytes * 4
    guard let all = header.description.blockChecksums, start + found.count <= all.count else { return false }
    return all.slice(from: start, count: found.count) == found
  }

  /// Returns a range of a chunk's data; nil unless `bytes` are the chunk's header and the intact blocks around the range.
  func verified(_ range: Range<Int>, in bytes: ByteBuffer, ofChunk chunk: Int, of stripe: StoredStripe)
    -> ByteBuffer?
  {
    let wanted = blocks(around: range)
    guard case let headerBytes = bytes.count - wanted.count, headerBytes > 0,
      case let start = bytes.slice(from: 0, count: headerBytes),
      let header = try? ChunkHeader(parsing: start.readable),
      stripe.has(header, asChunk: chunk),
      case let blocks = bytes.slice(from: headerBytes, count: wanted.count),
      match(blocks, at: wanted.lowerBound, header)
    else { return nil }
    return blocks.slice(from: range.lowerBound - wanted.lowerBound, count: range.count)
  }
}

extension ChunkStore {
  /// Reads only the blocks around a range of one data chunk. Returns nil if the caller has to read the whole
  /// chunk, because the chunk may be damaged or may have no block checksums.
  func readBlocks(around range: Range<Int>, ofChunk chunk: Int, of stripe: StoredStripe) async -> ByteBuffer?
  {
    guard let layout = BlockChecksums(dataBytes: stripe.shardBytes), let number = stripe.disks[chunk] else {
      return nil
    }
    let wanted = layout.blocks(around: range)
    let read = await Result { () async throws(ChunkError) in
      try await onDisk(number) { disk throws(ChunkError) in
        try await disk.read(wanted, of: stripe.fileName(ofChunk: chunk), dataBytes: stripe.shardBytes)
      }
    }
    guard case .success(let bytes) = read else { return nil }
    return layout.verified(range, in: bytes, ofChunk: chunk, of: stripe)
  }
}
