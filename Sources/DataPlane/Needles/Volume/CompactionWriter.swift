import Core
import Disk
import Runtime

/// Writes the copy of a vacuum: live needles in order of IDs. It works in slices, so that no thread of the
/// pool is occupied for long.
///
/// `@unchecked Sendable`: a volume has one vacuum at a time, which copies one slice after the other and reads
/// the progress in between.
final class CompactionWriter: @unchecked Sendable {
  let checkpoint: CompactionCheckpoint
  private(set) var doneBytes = 0

  private let volume: NeedleVolume
  private let content: VolumeFiles
  private let needles: NeedleMapEntries
  private var cursor = NeedleTable.Cursor()
  private let data: File
  private let index: File
  private let version: NeedleVersion
  private let width: OffsetWidth
  private var report = CompactionReport()
  private var dataBytes: Int
  private var indexBytes = 0
  private var records = ByteBuffer()
  private var rows = ByteBuffer()
  private var window: RecordWindow

  private static let sliceBytes = 8 << 20

  /// Starts a copy of the needles that the index has now. Writes continue meanwhile.
  init(_ volume: NeedleVolume, minimumFreeBytes: Int) throws(NeedleError) {
    self.volume = volume
    let content = try volume.openContent()
    let files = volume.parts.files
    self.content = content
    window = RecordWindow(content.data)
    width = volume.parts.offsetWidth
    version = content.superblock.version
    let statistics = volume.statistics
    let audit = try IndexAudit(
      volume, content, dataBytes: statistics.dataBytes, indexBytes: statistics.indexBytes)
    let needed = max(minimumFreeBytes, statistics.dataBytes + statistics.indexBytes)
    let free = try NeedleError.wrapFileErrors { () throws(FileError) in
      try files.space(at: volume.paths.directory)
    }
    guard Int(clamping: free.availableBytes) >= needed else {
      throw .insufficientSpace(volume.id, neededBytes: needed, freeBytes: Int(clamping: free.availableBytes))
    }
    checkpoint = CompactionCheckpoint(
      indexBytes: statistics.indexBytes, revision: content.superblock.compactionRevision)
    var superblock = content.superblock
    superblock.compactionRevision &+= 1
    superblock.placement = volume.placement
    dataBytes = Superblock.bytes
    needles = try audit.run()
    (data, index) = try NeedleError.wrapFileErrors { () throws(FileError) in
      if content.data.options.contains(.write) {
        try content.data.syncData()
        try content.index.syncData()
      }
      let data = try files.open(volume.paths.path(.compactedData), [.read, .write, .create, .truncate])
      let index = try files.open(volume.paths.path(.compactedIndex), [.read, .write, .create, .truncate])
      try data.write(superblock.encoded, at: 0)
      return (data, index)
    }
  }

  /// Copies the next slice. Returns false when all needles are copied.
  func copyNextSlice() throws(NeedleError) -> Bool {
    let end = doneBytes + Self.sliceBytes
    let now = UInt64(max(0, volume.parts.time.wall.nanoseconds))
    while doneBytes < end {
      guard let row = needles.recent.next(&cursor) else { return false }
      guard row.isLive else { continue }
      try copy(row, now)
      doneBytes += version.recordBytes(size: row.size)
    }
    return true
  }

  private func copy(_ row: IndexEntry, _ now: UInt64) throws(NeedleError) {
    let length = version.recordBytes(size: row.size)
    let record = try window.read(row.offset, length)
    do {
      let needle = try Needle(record: record, version: version, expectedSize: row.size)
      if let end = needle.expiresAt, end <= now {
        report.expired += 1
        return
      }
    } catch {
      // The header matches the row, so these are the needle's bytes, and most of them may be intact.
      report.corrupt.append(row.id)
    }
    records.append(record)
    IndexEntry(id: row.id, offset: dataBytes, size: row.size).append(to: &rows, width: width)
    dataBytes += length
    report.copied += 1
    if records.count >= RecordWindow.bytes {
      try NeedleError.wrapFileErrors { () throws(FileError) in try flush() }
    }
  }

  private func flush() throws(FileError) {
    try data.write(records, at: dataBytes - records.count)
    try index.write(rows, at: indexBytes)
    indexBytes += rows.count
    records.clear()
    rows.clear()
  }

  func finish() throws(NeedleError) -> CompactionReport {
    try NeedleError.wrapFileErrors { () throws(FileError) in
      try flush()
      try data.sync()
      try index.sync()
      try data.close()
      try index.close()
    }
    report.copiedBytes = dataBytes
    return report
  }
}

/// Applies the changes since the start of a vacuum to the finished copy. Needs exclusive access to the
/// volume.
struct CompactionCatchUp {
  private let volume: NeedleVolume
  private let checkpoint: CompactionCheckpoint
  /// Cookie of all tombstones in the copy. Reading the original ones is not worth the time.
  private static let deletionCookie: NeedleCookie = 0x1234_5678

  init(_ volume: NeedleVolume, _ checkpoint: CompactionCheckpoint) {
    self.volume = volume
    self.checkpoint = checkpoint
  }

  func run() throws(NeedleError) {
    let content = try volume.openContent()
    let paths = volume.paths
    let files = volume.parts.files
    let width = volume.parts.offsetWidth
    guard content.superblock.compactionRevision == checkpoint.revision else {
      throw .compactionFailed(volume.id, "the volume was vacuumed meanwhile")
    }
    let rows = try NeedleError.wrapFileErrors { () throws(FileError) in try newestRows(content.index, width) }
    let (data, index) = try NeedleError.wrapFileErrors { () throws(FileError) in
      (
        try files.open(paths.path(.compactedData), [.read, .write]),
        try files.open(paths.path(.compactedIndex), [.read, .write])
      )
    }
    var head = ByteBuffer()
    _ = try NeedleError.wrapFileErrors { () throws(FileError) in
      try data.read(into: &head, count: Superblock.bytes, at: 0)
    }
    guard try Superblock(parsing: head.readable).compactionRevision == checkpoint.revision &+ 1 else {
      throw .compactionFailed(volume.id, "the copy has another revision")
    }
    let version = content.superblock.version
    var (dataBytes, indexBytes) = try NeedleError.wrapFileErrors { () throws(FileError) in
      (try data.status().bytes, try index.status().bytes)
    }
    for row in rows {
      let record: ByteBuffer
      if row.isLive {
        record = try volume.read(content.data, at: row.offset, count: version.recordBytes(size: row.size))
      } else {
        var deletion = Needle(id: row.id, cookie: Self.deletionCookie)
        deletion.appendedAt = UInt64(max(0, volume.parts.time.wall.nanoseconds))
        record = try deletion.record(version: version)
      }
      var bytes = ByteBuffer()
      IndexEntry(id: row.id, offset: dataBytes, size: row.size).append(to: &bytes, width: width)
      try NeedleError.wrapFileErrors { () throws(FileError) in
        try data.write(record, at: dataBytes)
        try index.write(bytes, at: indexBytes)
      }
      dataBytes += record.count
      indexBytes += bytes.count
    }
    try NeedleError.wrapFileErrors { () throws(FileError) in
      try data.sync()
      try index.sync()
    }
  }

  /// The last row of each needle since the start of the vacuum, in order of record offsets.
  private func newestRows(_ index: File, _ width: OffsetWidth) throws(FileError) -> [IndexEntry] {
    let end = volume.statistics.indexBytes
    var newest: [NeedleID: IndexEntry] = [:]
    var bytes = ByteBuffer()
    var offset = checkpoint.indexBytes
    while offset < end {
      bytes.clear()
      let count = min(end - offset, width.rowBytes << 14)
      try index.read(exactly: count, into: &bytes, at: offset)
      bytes.withReadableBytes { bytes in
        for rowOffset in stride(from: 0, to: count, by: width.rowBytes) {
          let row = IndexEntry(bytes, at: rowOffset, width: width)
          newest[row.id] = row
        }
      }
      offset += count
    }
    return newest.values.sorted { $0.offset < $1.offset }
  }
}
