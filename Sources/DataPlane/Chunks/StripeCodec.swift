public import Core
import ErasureCoding

/// Encodes the content of stripes into shards, and decodes it from any `dataChunks` of them.
public struct StripeCodec: Sendable {
  public let dataChunks: Int
  public let parityChunks: Int
  /// The Reed-Solomon code, or nil without parity.
  let code: ReedSolomon?

  public var chunks: Int { dataChunks + parityChunks }

  /// - Parameters: counts that a `StripeCoding` or a `ChunkHeader` allows.
  init(dataChunks: Int, parityChunks: Int) {
    self.dataChunks = dataChunks
    self.parityChunks = parityChunks
    guard parityChunks > 0 else {
      code = nil
      return
    }
    do {
      code = try ReedSolomon(dataShards: dataChunks, parityShards: parityChunks)
    } catch {
      preconditionFailure("valid counts of chunks: \(error)")
    }
  }

  /// The shards of a stripe.
  public struct EncodedStripe: Sendable {
    /// The data shards followed by the parity shards, all of one length. Data shards share the storage of the
    /// content where possible.
    public var shards: [ByteBuffer]
    /// The CRC-32 of each shard.
    public var shardChecksums: [UInt32]
    /// The block checksums of each data shard, if the shards are long enough to have `BlockChecksums`.
    var blockChecksums: [ByteBuffer]
    public var contentBytes: Int
    /// The CRC-32 of the content.
    public var checksum: UInt32

    public var shardBytes: Int { shards.first?.count ?? 0 }
  }

  /// Encodes the content of one stripe.
  ///
  /// - Parameters:
  ///   - pieces: the content. A shard is not copied if it lies within one piece.
  ///   - shardBytes: the length of the shards; nil for the shortest that holds the content.
  public func encode(
    _ pieces: [ByteBuffer], shardBytes: Int? = nil
  ) throws(StripeCodecError) -> EncodedStripe {
    let contentBytes = pieces.reduce(0) { $0 + $1.count }
    guard contentBytes > 0 else { throw .invalidData("a stripe without content") }
    let shardBytes = shardBytes ?? (contentBytes + dataChunks - 1) / dataChunks
    guard contentBytes <= shardBytes * dataChunks else {
      throw .invalidData(
        "\(contentBytes) bytes do not fit into \(dataChunks) shards of \(shardBytes) bytes")
    }
    var shards: [ByteBuffer] = []
    shards.reserveCapacity(chunks)
    var checksums: [UInt32] = []
    checksums.reserveCapacity(chunks)
    var cursor = PieceCursor(pieces)
    var stripeChecksum = UInt32(0)
    for _ in 0..<dataChunks {
      let (shard, filled) = cursor.next(shardBytes)
      let checksum = shard.withReadableBytes { bytes in
        var checksum = CRC32()
        checksum.update(UnsafeRawBufferPointer(rebasing: bytes[..<filled]))
        stripeChecksum = CRC32.combine(stripeChecksum, checksum.value, secondByteCount: filled)
        checksum.update(UnsafeRawBufferPointer(rebasing: bytes[filled...]))
        return checksum.value
      }
      shards.append(shard)
      checksums.append(checksum)
    }
    if let code {
      let parity: [ByteBuffer]
      do { parity = try code.parity(of: shards) } catch { preconditionFailure("equal shards: \(error)") }
      for shard in parity {
        shards.append(shard)
        checksums.append(CRC32.checksum(of: shard.readable))
      }
    }
    let blocks = BlockChecksums(dataBytes: shardBytes).map {
      shards.prefix(dataChunks).map($0.checksums(of:))
    }
    return EncodedStripe(
      shards: shards, shardChecksums: checksums, blockChecksums: blocks ?? [], contentBytes: contentBytes,
      checksum: stripeChecksum)
  }

  /// Decodes the content of a stripe.
  ///
  /// Corrupt shards give wrong content: verify the checksum of each shard before.
  ///
  /// - Parameters:
  ///   - shards: one element for each chunk; nil for missing chunks.
  ///   - contentBytes: the length of the content; nil for all of it with its padding.
  public func decode(
    _ shards: [ByteBuffer?], contentBytes: Int? = nil
  ) throws(StripeCodecError) -> ByteBuffer {
    let shardBytes = try check(shards)
    let paddedBytes = shardBytes * dataChunks
    guard contentBytes ?? 0 <= paddedBytes else {
      throw .invalidData("the shards hold \(paddedBytes) bytes, not \(contentBytes ?? 0)")
    }
    var complete = shards
    if let code, shards.prefix(dataChunks).contains(where: { $0 == nil }) {
      do { try code.reconstruct(&complete) } catch { preconditionFailure("checked shards: \(error)") }
    }
    var content = ByteBuffer(capacity: paddedBytes)
    for shard in complete.prefix(dataChunks) { if let shard { content.append(shard) } }
    if let contentBytes { content.truncate(to: contentBytes) }
    return content
  }

  /// Throws unless the shards suffice to decode a stripe.
  ///
  /// - Returns: the length of the shards.
  @discardableResult
  public func check(_ shards: [ByteBuffer?]) throws(StripeCodecError) -> Int {
    guard shards.count == chunks else { throw .invalidData("\(shards.count) shards, not \(chunks)") }
    let present = shards.compactMap(\.self)
    guard present.count >= dataChunks else {
      throw .insufficientChunks(needed: dataChunks, available: present.count)
    }
    let expected = present[0].count
    for shard in present where shard.count != expected {
      throw .chunkSizeMismatch(expected: expected, actual: shard.count)
    }
    return expected
  }
}

/// Cuts consecutive buffers into shards.
private struct PieceCursor {
  private let pieces: [ByteBuffer]
  private var index = 0
  private var offset = 0

  init(_ pieces: [ByteBuffer]) { self.pieces = pieces }

  /// Returns the next `count` bytes, padded with zeros at the end of the content.
  ///
  /// - Returns: the shard, and the number of bytes before the zeros.
  mutating func next(_ count: Int) -> (shard: ByteBuffer, filled: Int) {
    while index < pieces.count, offset == pieces[index].count {
      index = index + 1
      offset = 0
    }
    if index < pieces.count, pieces[index].count - offset >= count {
      defer { offset += count }
      return (pieces[index].slice(from: offset, count: count), count)
    }
    var shard = ByteBuffer(capacity: count)
    while index < pieces.count, shard.count < count {
      let part = min(count - shard.count, pieces[index].count - offset)
      shard.append(pieces[index].slice(from: offset, count: part))
      offset += part
      if offset == pieces[index].count {
        index = index + 1
        offset = 0
      }
    }
    let filled = shard.count
    shard.append(repeating: 0, count: count - filled)
    return (shard, filled)
  }
}

/// The reason why a stripe cannot be encoded or decoded.
public enum StripeCodecError: Error, Hashable, Sendable {
  case invalidData(String)
  case insufficientChunks(needed: Int, available: Int)
  case chunkSizeMismatch(expected: Int, actual: Int)
}

extension StripeCodecError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .invalidData(let reason): reason
    case .insufficientChunks(let needed, let available):
      "only \(available) chunks available, need at least \(needed)"
    case .chunkSizeMismatch(let expected, let actual): "a shard has \(actual) bytes, others have \(expected)"
    }
  }
}
