import Core
import Disk

/// Compares a volume with the shards that were made of it. A volume can be made writable again after it was encoded or decoded, and
/// then has acknowledged changes that the shards lack. Nothing records that, so it is read from the files. Blocks.
struct ShardComparison {
  /// The paths of the shards, with the directory of their index.
  let shards: VolumePaths
  let parts: VolumeDependencies
  /// True if the shards may have been made of another replica, which can be shorter although it has the same needles.
  var mayBeReplica = false

  /// True if the volume has writes or deletions that the shards lack. False if there is no such volume, or if it differs only by
  /// a vacuum or by deletions in the shards.
  func isNewer(_ volume: VolumePaths) throws(FileError) -> Bool {
    let files = parts.files
    guard let dataBytes = try files.sizeIfExists(volume.path(.data)), dataBytes >= Superblock.bytes else {
      return false
    }
    // Opening the shards reports a description that cannot be read.
    let info = (try? shards.shardInfo(files)) ?? VolumeInfo()
    let encodedAt = info.shards?.encodedAt ?? 0
    let isLonger = info.dataFileBytes > 0 && dataBytes > info.dataFileBytes
    if isLonger && !mayBeReplica { return true }

    // A vacuum may have made the volume shorter again, so the needles are compared.
    let data = try files.open(volume.path(.data), .read)
    var head = ByteBuffer()
    try data.read(exactly: Superblock.bytes, into: &head, at: 0)
    guard let superblock = try? Superblock(parsing: head.readable), let index = try index(of: volume)
    else { return isLonger }
    let hasTimes = superblock.version == .three && encodedAt > 0
    var needles = NeedleMap(width: parts.offsetWidth)
    var rows = IndexIterator(index, bytes: try index.status().bytes, width: parts.offsetWidth)
    while let row = try rows.next() { needles.apply(row) }
    let encoded = try SortedIndexFile(files.open(shards.path(.shardIndex), .read), width: parts.offsetWidth)
    let deleted = try ShardJournal.open(files, at: shards.path(.shardJournal)).1
    for position in 0..<encoded.count {
      let row = encoded[position]
      guard row.isLive, row.size > 0, !deleted.contains(row.id) else { continue }
      // Only a vacuum removes the row of a deleted needle. Without one, a missing row means that the volume is incomplete.
      if needles.find(row.id).map({ !$0.isLive }) ?? (superblock.compactionRevision > 0) { return true }
    }
    var hasWrites = false
    try needles.rows.forEach { row throws(FileError) in
      guard row.isLive, !hasWrites else { return }
      guard let old = encoded.find(row.id), !old.isLive || old.size == row.size else {
        hasWrites = true
        return
      }
      // The needle may have been replaced by one of the same size.
      guard hasTimes, isLonger || superblock.compactionRevision > 0 else { return }
      hasWrites = try Self.appendTime(of: row, in: data) > encodedAt
    }
    return hasWrites
  }

  /// An index beside the data takes precedence, as when the volume is opened.
  private func index(of volume: VolumePaths) throws(FileError) -> File? {
    for path in [volume.directory / volume.path(.index).name, volume.path(.index)]
    where try parts.files.exists(path) {
      return try parts.files.open(path, .read)
    }
    return nil
  }

  /// The append time of a record of version 3; 0 if the file ends before it.
  private static func appendTime(of row: IndexEntry, in data: File) throws(FileError) -> UInt64 {
    var bytes = ByteBuffer()
    let offset = row.offset + NeedleVersion.headerBytes + Int(row.size) + 4
    guard try data.read(into: &bytes, count: 8, at: offset) == 8 else { return 0 }
    return bytes.withReadableBytes { UInt64(bigEndian: $0.loadUnaligned(as: UInt64.self)) }
  }
}

extension ErasureStore {
  /// Throws if a volume in any directory, open or not, is newer than the shards. Blocks.
  func requireCurrent(_ shards: VolumePaths, mayBeReplica: Bool = false) throws(ErasureError) {
    let isOutdated = try ErasureError.wrapFileErrors { () throws(FileError) in
      guard let indexed = try shards.withShardIndex(parts.files) else { return false }
      let comparison = ShardComparison(shards: indexed, parts: parts, mayBeReplica: mayBeReplica)
      for location in locations
      where try comparison.isNewer(paths(shards.id, shards.collection, in: location)) {
        return true
      }
      return false
    }
    if isOutdated { throw .outdatedShards(shards.id) }
  }
}
