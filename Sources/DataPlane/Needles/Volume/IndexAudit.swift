import Core
import Disk

/// Checks that an index accounts for the data, before a vacuum or an encoding discards whatever the index
/// does not name. Rows have no checksums, so they are compared with the headers of their records.
///
/// Headers have no checksums either. Where the record is the damaged one, the index has the only good copy of
/// an ID or a size, so a rebuild is recommended without a condition only where the index is known to be wrong.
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
    id = volume.id
    width = volume.parts.offsetWidth
    self.content = content
    self.dataBytes = dataBytes
    self.indexBytes = indexBytes
  }

  /// Reads the index and checks it. Blocks.
  ///
  /// - Returns: the current row of each needle.
  func run() throws(NeedleError) -> NeedleMapEntries {
    let needles = try NeedleError.wrapFileErrors { () throws(FileError) -> NeedleMapEntries in
      try IndexReplay(
        content.index, of: content.data, bytes: indexBytes, version: content.superblock.version, width: width
      ).map.rows
    }
    // One request to the remote storage per row would take too long.
    if content.isRemote { return needles }
    if let fault = try NeedleError.wrapFileErrors({ () throws(FileError) in try firstFault(needles) }) {
      throw fault
    }
    return needles
  }

  private func firstFault(_ needles: NeedleMapEntries) throws(FileError) -> NeedleError? {
    var hasStrayRows = false
    // IDs of replaced and deleted rows that differ from their record in the ID only, by offset.
    var disputed: [Int: NeedleID] = [:]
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
          let current = needles.recent.find(row.id), !current.isLive, current.offset < row.offset
        {
          return fault(
            "needle \(row.id) is deleted by the tombstone of needle \(header.id) at \(row.offset)",
            "write and delete needle \(row.id) again if it was meant to be deleted; only if not, \(Self.rebuild)"
          )
        }
        // Either ID may be the damaged one, whatever has happened to the row's needle since.
        if let header, header.size == 0, header.id != row.id,
          let lost = lostDeletion(of: header.id, at: row.offset, needles)
        {
          return lost
        }
      } else if header?.id != row.id || header?.size != row.size {
        let isCurrent = row.isLive && needles.recent.find(row.id) == row
        if let header, header.size == row.size {
          if isCurrent { return dispute(at: row.offset, row.id, header.id) }
          disputed[row.offset] = row.id
        } else if isCurrent {
          return try missingRecord(of: row)
        }
        hasStrayRows = true
      }
    }
    // Records without a row are normal in a decoded volume. They are suspect only if a row has lost its record.
    return hasStrayRows ? try unindexedRecord(needles, disputed) : nil
  }

  /// Describes a needle that is live although a tombstone follows its record.
  private func lostDeletion(of id: NeedleID, at offset: Int, _ needles: NeedleMapEntries) -> NeedleError? {
    guard let current = needles.recent.find(id), current.isLive, current.offset < offset else { return nil }
    return fault(
      "the tombstone of needle \(id) at \(offset) has no row",
      "delete that needle again; if it should exist, read it first and write it back afterwards")
  }

  /// Finds out whether a live row or its record is damaged.
  private func missingRecord(of row: IndexEntry) throws(FileError) -> NeedleError {
    var records = scan()
    while let found = try records.next() {
      guard found.isIntact, found.row.isLive, found.row.id == row.id,
        found.row.offset == row.offset || found.row.size == row.size
      else { continue }
      return fault(
        "the row of needle \(row.id) does not match its intact record at \(found.row.offset)", Self.rebuild)
    }
    return fault(
      "the record of needle \(row.id) at \(row.offset) is damaged",
      "delete that needle (BatchDelete with skip_cookie_check), then restore it from a backup; do not remove the .idx"
    )
  }

  /// Describes the first intact record that is newer than what the index knows of its needle.
  private func unindexedRecord(
    _ needles: NeedleMapEntries, _ disputed: [Int: NeedleID]
  ) throws(FileError) -> NeedleError? {
    var records = scan()
    while let found = try records.next() {
      let record = found.row
      if !record.isLive, let lost = lostDeletion(of: record.id, at: record.offset, needles) { return lost }
      guard found.isIntact, record.isLive, (needles.recent.find(record.id)?.offset ?? 0) < record.offset
      else {
        continue
      }
      if let other = disputed[record.offset] { return dispute(at: record.offset, other, record.id) }
      return fault("the intact record of needle \(record.id) at \(record.offset) has no row", Self.rebuild)
    }
    return nil
  }

  private func scan() -> RecordScan {
    let superblock = content.superblock
    return RecordScan(
      content.data, version: superblock.version, from: superblock.firstRecordOffset, to: dataBytes)
  }

  // MARK: Advice

  private static let rebuild =
    "rebuild the index: unmount the volume, run `varve volumes reindex` and mount it (empty needles are lost)"

  /// Only the owner of the files can tell which of two IDs is the damaged one.
  private func dispute(at offset: Int, _ indexed: NeedleID, _ recorded: NeedleID) -> NeedleError {
    fault(
      "the record at \(offset) is needle \(indexed) in the index and needle \(recorded) in the data",
      "read both needles; if they are as they should be, delete both and write them again (write and delete "
        + "one that should not exist); only if not, \(Self.rebuild)")
  }

  private func fault(_ fault: String, _ remedy: String) -> NeedleError {
    .unaccountedData(id, fault: fault, remedy: remedy)
  }
}
