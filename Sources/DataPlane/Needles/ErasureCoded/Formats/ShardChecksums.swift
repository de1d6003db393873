public import Core
import Disk
import Protobuf
import Runtime

/// The checksums of a volume's shards (`.ecsum`), which detect corrupt shards before others are rebuilt from
/// them. The file is optional.
public struct ShardChecksums: Hashable, Sendable {
  public struct Row: Hashable, Sendable {
    public var shardBytes: Int
    /// CRC-32C of each block.
    public var checksums: [UInt32]

    public init(shardBytes: Int, checksums: [UInt32]) {
      self.shardBytes = shardBytes
      self.checksums = checksums
    }
  }

  public let counts: ShardCounts
  /// Block length of the shard layout, as in the description; 0 for blocks of two lengths.
  public let blockBytes: Int64
  /// Number of bytes that one checksum covers.
  public let coveredBytes: Int
  /// In order of shards.
  public let rows: [Row]
  /// Random, and different for each encoding.
  public let encodingID: ByteBuffer

  /// Default for new files.
  public static let defaultCoveredBytes = 16 << 20
  /// Limit of the file's length.
  public static let fileBytesMaximum = 64 << 20

  private static let magic: UInt32 = 0x4543_5355
  private static let formatVersion: UInt16 = 1
  private static let headerBytes = 14

  /// - Parameter rows: one per shard.
  public init(
    counts: ShardCounts, blockBytes: Int64, coveredBytes: Int = defaultCoveredBytes,
    rows: [Row], encodingID: ByteBuffer
  ) {
    precondition(rows.count == counts.all, "a row for each shard")
    self.counts = counts
    self.blockBytes = blockBytes
    self.coveredBytes = coveredBytes
    self.rows = rows
    self.encodingID = encodingID
  }

  // MARK: File format

  /// Decodes a file.
  ///
  /// - Returns: nil when the checksums are those of a later generation of shards.
  public static func parse(_ file: ByteBuffer) throws(NeedleError) -> ShardChecksums? {
    guard file.count >= headerBytes else { throw .malformed("checksums of \(file.count) bytes") }
    let (magic, version, length, checksum) = file.withReadableBytes {
      (
        UInt32(bigEndian: $0.loadUnaligned(as: UInt32.self)),
        UInt16(bigEndian: $0.loadUnaligned(fromByteOffset: 4, as: UInt16.self)),
        UInt32(bigEndian: $0.loadUnaligned(fromByteOffset: 6, as: UInt32.self)),
        UInt32(bigEndian: $0.loadUnaligned(fromByteOffset: 10, as: UInt32.self))
      )
    }
    guard magic == Self.magic, version == formatVersion else { throw .malformed("not a checksum file") }
    let content = file.slice(from: headerBytes, count: file.count - headerBytes)
    guard Int(length) == content.count, CRC32C.checksum(of: content.readable) == checksum else {
      throw .malformed("checksum file is corrupt")
    }
    let table: Varve_Volumes_ShardChecksumTable
    do {
      table = try Varve_Volumes_ShardChecksumTable(serializedBytes: content)
    } catch {
      throw .malformed("checksums: \(error)")
    }
    return table.generation == 0 ? try ShardChecksums(table) : nil
  }

  private init(_ table: Varve_Volumes_ShardChecksumTable) throws(NeedleError) {
    guard table.algorithm == .crc32C else { throw .malformed("unknown checksum algorithm") }
    let covered = Int(table.blockBytes)
    guard (1 << 20)...(64 << 20) ~= covered, covered.nonzeroBitCount == 1 else {
      throw .malformed("checksums of blocks of \(covered) bytes")
    }
    guard
      let counts = ShardCounts(data: Int(table.cut.dataShards), parity: Int(table.cut.parityShards)),
      table.shards.count == counts.all
    else { throw .malformed("checksums of \(table.shards.count) shards") }
    var rows = [Row?](repeating: nil, count: counts.all)
    for row in table.shards {
      let shard = Int(row.shard)
      let checksums = row.checksums
      guard rows.indices.contains(shard), rows[shard] == nil, row.bytes > 0,
        checksums.count % 4 == 0, checksums.count / 4 == (Int(row.bytes) - 1) / covered + 1
      else { throw .malformed("checksums of shard \(shard)") }
      rows[shard] = Row(
        shardBytes: Int(row.bytes),
        checksums: checksums.withReadableBytes { bytes in
          stride(from: 0, to: bytes.count, by: 4).map {
            UInt32(littleEndian: bytes.loadUnaligned(fromByteOffset: $0, as: UInt32.self))
          }
        })
    }
    self.init(
      counts: counts, blockBytes: table.cut.blockBytes, coveredBytes: covered, rows: rows.compactMap(\.self),
      encodingID: table.encodingID)
  }

  /// The encoded file.
  public var file: ByteBuffer {
    var table = Varve_Volumes_ShardChecksumTable()
    table.algorithm = .crc32C
    table.blockBytes = UInt32(coveredBytes)
    table.cut.dataShards = UInt32(counts.data)
    table.cut.parityShards = UInt32(counts.parity)
    table.cut.blockBytes = blockBytes
    table.encodingID = encodingID
    for (shard, row) in rows.enumerated() {
      var entry = Varve_Volumes_ShardChecksumRow()
      entry.shard = UInt32(shard)
      entry.bytes = Int64(row.shardBytes)
      var checksums = ByteBuffer(capacity: 4 * row.checksums.count)
      for checksum in row.checksums { checksums.append(littleEndian: checksum) }
      entry.checksums = checksums
      table.shards.append(entry)
    }
    let content: ByteBuffer
    do {
      content = try table.serializedBytes()
    } catch {
      preconditionFailure("checksums of \(rows.count) shards: \(error)")
    }
    var file = ByteBuffer(capacity: Self.headerBytes + content.count)
    file.append(bigEndian: Self.magic)
    file.append(bigEndian: Self.formatVersion)
    file.append(bigEndian: UInt32(content.count))
    file.append(bigEndian: CRC32C.checksum(of: content.readable))
    file.append(content)
    return file
  }

  /// Loads the checksums of a volume's shards; nil when there are none, or those of another encoding.
  static func load(
    _ paths: VolumePaths, _ counts: ShardCounts, _ files: any FileSystem
  ) throws(ErasureError) -> ShardChecksums? {
    let content: ByteBuffer
    do {
      content = try files.contents(of: paths.shardChecksumsPath, bytesMaximum: fileBytesMaximum)
    } catch {
      if error.isNotFound { return nil }
      throw .file(error)
    }
    do {
      guard let checksums = try parse(content), checksums.counts == counts else { return nil }
      return checksums
    } catch {
      throw .unusableChecksums(paths.id, "\(error)")
    }
  }
}

/// Computes the checksums of shards that are processed range by range, in any order and on several threads.
/// Each range has a checksum of its own, which are combined at the end.
final class ChecksumCollector: Sendable {
  private let shardBytes: Int
  private let rangeBytes: Int
  private let checksums: LockedValue<[[UInt32]]>

  /// - Parameter count: number of shards, which have the same length.
  init(count: Int, shardBytes: Int, rangeBytes: Int) {
    self.shardBytes = shardBytes
    self.rangeBytes = rangeBytes
    let ranges = (shardBytes + rangeBytes - 1) / rangeBytes
    checksums = LockedValue([[UInt32]](repeating: [UInt32](repeating: 0, count: ranges), count: count))
  }

  func add(_ bytes: UnsafeMutableRawBufferPointer, of shard: Int, at offset: Int) {
    let checksum = CRC32C.checksum(of: UnsafeRawBufferPointer(bytes))
    checksums.withLock { $0[shard][offset / rangeBytes] = checksum }
  }

  /// The checksums of the shard's blocks.
  func row(of shard: Int, coveredBytes: Int = ShardChecksums.defaultCoveredBytes) -> ShardChecksums.Row {
    precondition(coveredBytes % rangeBytes == 0, "ranges must not cross blocks")
    let ranges = checksums.withLock { $0[shard] }
    var blocks: [UInt32] = []
    for (index, checksum) in ranges.enumerated() {
      let offset = index * rangeBytes
      if offset % coveredBytes == 0 {
        blocks.append(checksum)
      } else {
        blocks[blocks.count - 1] = CRC32C.combine(
          blocks[blocks.count - 1], checksum, secondByteCount: min(rangeBytes, shardBytes - offset))
      }
    }
    return ShardChecksums.Row(shardBytes: shardBytes, checksums: blocks)
  }
}
