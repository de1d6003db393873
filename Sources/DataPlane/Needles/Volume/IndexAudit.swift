import Core
import Files

/// Checks that an index accounts for the data, before a vacuum or an encoding discards whatever the index
/// does not name. Rows have no checksums, so they are compared with the headers of their records.
struct IndexAudit {
  private let id: VolumeID
  private let content: VolumeFiles
  private let dataBytes: Int
  private let indexBytes: Int
  private let width: OffsetWidth

  /// Prepares a check of the files up to the given lengths. Throws for a volume that is known to be damaged.
  init(
    _ volume: NeedleVolume, _ content: VolumeFiles, dataBytes: Int, indexBytes: Int
  ) throws(NeedleError) {
    if volume.statistics.readOnly.contains(.damaged) { throw .damaged(volume.id) }
    (id, width) = (volume.id, volume.parts.offsetWidth)
    (self.content, self.dataBytes, self.indexBytes) = (content, dataBytes, indexBytes)
  }

  /// Reads the index and checks it. Blocks.
  ///
  /// - Returns: the current row of each needle.
  func run() throws(NeedleError) -> NeedleMapEntries {
    let (needles, fault) = try NeedleError.wrapFileErrors {
      () throws(FileError) -> (NeedleMapEntries, String?) in
      let needles = try IndexReplay(
        content.index, of: content.data, bytes: indexBytes, version: content.superblock.version, width: width
      ).map.rows
      // A request to the remote storage for every row would take too long.
      if content.isRemote { return (needles, nil) }
      return (needles, try firstFault(needles))
    }
    if let fault { throw .unaccountedData(id, fault) }
    return needles
  }

  private func firstFault(_ needles: NeedleMapEntries) throws(FileError) -> String? {
    var hasStrayRows = false
    var rows = IndexIterator(content.index, bytes: indexBytes, width: width)
    var bytes = ByteBuffer(capacity: NeedleVersion.headerBytes)
    while let row = try rows.next() {
      bytes.clear()
      if row.offset != 0 {
        try content.data.read(into: &bytes, count: NeedleVersion.headerBytes, at: row.offset)
      }
      let header = NeedleHeader(bytes.readable)
      if row.size == IndexEntry.tombstoneSize {
        // Not every deletion has a tombstone, but none has that of another needle.
        if let header, header.size == 0, header.id != 0, header.id != row.id,
          needles.recent.find(row.id)?.isLive == false
        {
          return "needle \(row.id) is deleted by the tombstone of needle \(header.id) at \(row.offset)"
        }
      } else if header?.id != row.id || header?.size != row.size {
        if row.isLive, needles.recent.find(row.id) == row {
          return "needle \(row.id) has no record of size \(row.size) at \(row.offset)"
        }
        hasStrayRows = true
      }
    }
    // Records without a row are normal in a decoded volume. They are suspect only if a row has lost its record.
    return hasStrayRows ? try unindexedRecord(needles) : nil
  }

  /// Describes the first intact record that is newer than what the index knows of its needle.
  private func unindexedRecord(_ needles: NeedleMapEntries) throws(FileError) -> String? {
    let superblock = content.superblock
    var records = DataFileIterator(
      content.data, version: superblock.version, from: superblock.firstRecordOffset, to: dataBytes)
    while let record = try records.next() {
      guard record.header.size > 0, (needles.recent.find(record.header.id)?.offset ?? 0) < record.offset,
        try record.isValid(in: content.data, version: superblock.version)
      else { continue }
      return "the intact record of needle \(record.header.id) at \(record.offset) has no row"
    }
    return nil
  }
}
