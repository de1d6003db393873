import Core
import Disk
import Runtime

/// Result of a `VolumeCheck`.
struct VolumeCheckResult: ~Copyable {
  var replay: IndexReplay
  /// True when records can be appended.
  var isSound = false
  /// Append time of the last record; 0 if unknown.
  var lastAppendedAt: UInt64 = 0
  /// Offset of the next record.
  var dataBytes: Int
  /// Offset of the next row, which overwrites an incomplete one.
  var indexBytes: Int

  consuming func takeMap() -> NeedleMap { replay.map }
}

/// Checks that the data file and the index of a volume match: the last record of the index must be complete,
/// and the last in the data file.
struct VolumeCheck {
  let content: VolumeFiles
  let dataBytes: Int
  let parts: VolumeDependencies

  init(_ content: VolumeFiles, dataBytes: Int, _ parts: VolumeDependencies) {
    self.content = content
    self.dataBytes = dataBytes
    self.parts = parts
  }

  var version: NeedleVersion { content.superblock.version }

  /// Reads the whole index, and the last record without its data.
  func run() throws(FileError) -> VolumeCheckResult {
    let rowBytes = parts.offsetWidth.rowBytes
    let bytes = try content.index.status().bytes
    let replay = try IndexReplay(
      content.index, of: content.isRemote ? nil : content.data, bytes: bytes / rowBytes * rowBytes,
      version: version,
      width: parts.offsetWidth)
    var report = VolumeCheckResult(
      replay: replay, dataBytes: dataBytes, indexBytes: bytes / rowBytes * rowBytes)
    let isWhole = bytes % rowBytes == 0 && report.replay.torn.isEmpty
    if content.isRemote {
      // Both files were durable before the data was moved, and a remote object does not change.
      report.isSound = isWhole
      report.lastAppendedAt = UInt64(max(0, try content.data.status().modified.nanoseconds))
      return report
    }
    guard var row = report.replay.last else {
      let firstRecord = content.superblock.firstRecordOffset
      report.isSound = isWhole && dataBytes < firstRecord + NeedleVersion.alignmentBytes
      return report
    }
    if end(of: row) != dataBytes, let farthest = report.replay.farthest { row = farthest }
    if let time = try timeOfRecord(row) {
      report.lastAppendedAt = time
      report.isSound =
        isWhole && end(of: row) == dataBytes && report.replay.liveEnd <= dataBytes
    }
    return report
  }

  /// End of the row's record.
  func end(of row: IndexEntry) -> Int { row.offset + version.recordBytes(size: row.size) }

  /// Append time of the row's record, 0 in versions without one; nil when the record is missing or
  /// incomplete.
  func timeOfRecord(_ row: IndexEntry) throws(FileError) -> UInt64? {
    let size = max(row.size, 0)
    var bytes = ByteBuffer(capacity: NeedleVersion.headerBytes)
    try content.data.read(into: &bytes, count: NeedleVersion.headerBytes, at: row.offset)
    guard let header = NeedleHeader(bytes.readable), header.size == size,
      row.size > 0 || header.id == row.id
    else { return nil }
    bytes.clear()
    let tail = row.offset + NeedleVersion.headerBytes + Int(size)
    guard try content.data.read(into: &bytes, count: version.tailBytes, at: tail) == version.tailBytes else {
      return nil
    }
    if version < .three { return 0 }
    return UInt64(Needle.load32(bytes, at: 4)) << 32 | UInt64(Needle.load32(bytes, at: 8))
  }

  // MARK: Repair

  /// Number of rows that are checked, those with the last records. A crash leaves fewer without a record.
  private static let candidatesMaximum = 1 << 16

  /// Makes a volume writable after a crash: adds rows for the last records that lack one, blanks rows without
  /// a record, and truncates the data after the last intact record. All readable needles remain.
  func repair() throws(FileError) -> VolumeCheckResult {
    let rowBytes = parts.offsetWidth.rowBytes
    let indexBytes = try content.index.status().bytes / rowBytes * rowBytes
    let torn = try IndexReplay(
      content.index, of: content.data, bytes: indexBytes, version: version, width: parts.offsetWidth
    ).torn
    let candidates = try lastRows(indexBytes)
    var lastValid: IndexEntry?
    for row in candidates where end(of: row) <= dataBytes {
      if try timeOfRecord(row) == nil, try !restoreSize(of: row) { continue }
      lastValid = row
      break
    }
    // A crash does not leave so many rows without a record: the volume needs an administrator.
    if lastValid == nil, candidates.count == Self.candidatesMaximum { return try run() }

    var recordsEnd = lastValid.map { end(of: $0) } ?? content.superblock.firstRecordOffset
    let isOutside = { [lastValid, recordsEnd] (row: IndexEntry) -> Bool in
      if row.offset == 0 || row == lastValid { return false }
      return row.offset >= lastValid?.offset ?? 0 || end(of: row) > recordsEnd
    }
    try restoreRows(indexBytes, torn: torn, recordsEnd: recordsEnd, where: isOutside)
    try blank(indexBytes) { rowIndex, row in isOutside(row) || torn.contains(rowIndex) }
    var rows = ByteBuffer()
    var scan = RecordScan(content.data, version: version, from: recordsEnd, to: dataBytes)
    while let found = try scan.next() {
      // A write that a crash has torn must not replace the previous version of its needle.
      guard found.isIntact else { continue }
      found.row.append(to: &rows, width: parts.offsetWidth)
      recordsEnd = end(of: found.row)
    }
    try content.index.truncate(to: indexBytes)
    try content.index.write(rows, at: indexBytes)
    try content.data.truncate(to: recordsEnd)
    return try VolumeCheck(content, dataBytes: recordsEnd, parts).run()
  }

  /// Corrects the offset or the size of rows that point outside the data although their record is intact. This
  /// reads all data, but not after a crash, which leaves such rows only at the end of the index.
  private func restoreRows(
    _ indexBytes: Int, torn: [Int], recordsEnd: Int, where isOutside: (IndexEntry) -> Bool
  ) throws(FileError) {
    var outside: [(index: Int, row: IndexEntry)] = []
    var lastInside = 0
    try forEachRow(indexBytes) { index, row throws(FileError) in
      if row.offset == 0 || torn.contains(index) { return }
      if isOutside(row) { outside.append((index, row)) } else { lastInside = index }
    }
    outside.removeAll { $0.index > lastInside }
    if outside.isEmpty { return }

    // The intact records of these needles that no other row refers to.
    var records: [NeedleID: [IndexEntry]] = [:]
    for (_, row) in outside { records[row.id] = [] }
    var scan = RecordScan(
      content.data, version: version, from: content.superblock.firstRecordOffset, to: recordsEnd)
    while let found = try scan.next() {
      if found.isIntact { records[found.row.id]?.append(found.row) }
    }
    try forEachRow(indexBytes) { _, row throws(FileError) in
      if !isOutside(row) { records[row.id]?.removeAll { $0.offset == row.offset } }
    }
    for (index, row) in outside {
      let candidates = records[row.id] ?? []
      var corrected = row
      if let record = candidates.first(where: { $0.offset == row.offset }) {
        // A tombstone and an empty needle have the same record. The size in the row was all ones or all zeros.
        let wasEmpty = !record.isLive && row.size.nonzeroBitCount < Int32.bitWidth / 2
        corrected.size = wasEmpty ? 0 : record.size
      } else if let record = candidates.last(where: { max($0.size, 0) == max(row.size, 0) }) {
        corrected.offset = record.offset
      }
      var bytes = ByteBuffer()
      corrected.append(to: &bytes, width: parts.offsetWidth)
      if corrected != row { try content.index.write(bytes, at: index * bytes.count) }
    }
  }

  /// Writes the row's size into the header of its record, if nothing else is wrong with the record. No crash
  /// damages only that field, so the record must not be cut off as a torn one.
  private func restoreSize(of row: IndexEntry) throws(FileError) -> Bool {
    var stored = ByteBuffer()
    try content.data.read(into: &stored, count: end(of: row) - row.offset, at: row.offset)
    // A record without data has no checksum that could confirm its size.
    guard row.size > 0, NeedleHeader(stored.readable)?.id == row.id else { return false }
    var size = ByteBuffer()
    size.append(bigEndian: row.size)
    let sizeOffset = NeedleVersion.headerBytes - size.count
    var record = stored.split(sizeOffset)
    record.append(size)
    stored.consume(size.count)
    record.append(stored)
    do { _ = try Needle(record: record, version: version) } catch { return false }
    try content.data.write(size, at: row.offset + sizeOffset)
    return true
  }

  /// The rows with the highest record offsets, in descending order.
  private func lastRows(_ indexBytes: Int) throws(FileError) -> [IndexEntry] {
    var rows: [IndexEntry] = []
    func keepLast() {
      rows.sort { $0.offset > $1.offset }
      rows.removeLast(max(0, rows.count - Self.candidatesMaximum))
    }
    try forEachRow(indexBytes) { _, row throws(FileError) in
      if row.offset != 0 { rows.append(row) }
      if rows.count == 2 * Self.candidatesMaximum { keepLast() }
    }
    keepLast()
    return rows
  }

  /// Overwrites rows with zeros, which are ignored.
  private func blank(_ indexBytes: Int, _ shouldBlank: (Int, IndexEntry) -> Bool) throws(FileError) {
    let zeros = ByteBuffer([UInt8](repeating: 0, count: parts.offsetWidth.rowBytes))
    try forEachRow(indexBytes) { rowIndex, row throws(FileError) in
      if shouldBlank(rowIndex, row) { try content.index.write(zeros, at: rowIndex * zeros.count) }
    }
  }

  private func forEachRow(
    _ indexBytes: Int, _ body: (Int, IndexEntry) throws(FileError) -> Void
  ) throws(FileError) {
    let width = parts.offsetWidth
    var bytes = ByteBuffer()
    var offset = 0
    while offset < indexBytes {
      bytes.clear()
      let count = min(indexBytes - offset, width.rowBytes << 16)
      try content.index.read(exactly: count, into: &bytes, at: offset)
      try bytes.withReadableBytes { memory throws(FileError) in
        for rowOffset in stride(from: 0, to: count, by: width.rowBytes) {
          try body((offset + rowOffset) / width.rowBytes, IndexEntry(memory, at: rowOffset, width: width))
        }
      }
      offset += count
    }
  }
}
