import Core
import Disk
import Runtime

/// A batch of changes. All records go to the data file in one write, and all rows to the index in another.
/// Both files are then synced if a change is durable, readers see the needles, and the callers get their
/// results. A failure before readers see them rolls the batch back.
///
/// Changes are decided by the current state of the volume, so a batch has at most one change per needle.
struct ChangeBatch {
  let volume: NeedleVolume
  /// The open files; nil when the volume is closed.
  let content: VolumeFiles?
  private let readOnly: ReadOnlyReasons
  private let dataStart: Int
  private let indexStart: Int
  private var lastAppendedAt: UInt64
  private var lastModified: UInt64
  private let now: UInt64

  private var scratch: BatchScratch
  /// Buffers that precede `scratch.records` in the write.
  private var buffers: [ByteBuffer] = []
  private var dataEnd: Int
  private var changeCount = 0
  private var bytes = 0
  private var isDurable = false

  init(_ volume: NeedleVolume, _ scratch: BatchScratch) {
    self.volume = volume
    self.scratch = scratch
    (content, readOnly, dataStart, indexStart, lastAppendedAt, lastModified) = volume.state.withLock {
      ($0.content, $0.readOnly, $0.dataBytes, $0.indexBytes, $0.lastAppendedAt, $0.lastModified)
    }
    dataEnd = dataStart
    now = UInt64(max(0, volume.parts.time.wall.nanoseconds))
  }

  /// False when the batch is full, or has a change of the same needle.
  func accepts(_ change: Change) -> Bool {
    if changeCount == 0 { return true }
    guard changeCount < VolumeLimits.batchChangesMaximum,
      bytes + change.bytes <= VolumeLimits.batchBytesMaximum
    else { return false }
    let id: NeedleID
    switch change {
    case .write(let needle, _, _): id = needle.id
    case .writeRecord(_, let other, _), .delete(let other, _, _, _): id = other
    case .exclusive: return false
    }
    return !scratch.planned.contains { $0.row?.id == id }
  }

  /// Decides the outcome of a change, and encodes its record.
  mutating func add(_ pending: PendingChange) {
    changeCount += 1
    bytes += pending.change.bytes
    do throws(NeedleError) {
      guard let content else { throw .stopped(volume.id) }
      let (row, outcome) =
        switch pending.change {
        case .write(let needle, _, let checksCookie):
          try plan(needle, checksCookie: checksCookie, content)
        case .writeRecord(let record, let id, let size): try plan(record, as: id, size: size, content)
        case .delete(let id, let cookie, let checksum, _):
          try planDeletion(of: id, cookie: cookie, checksum: checksum, content)
        case .exclusive: preconditionFailure("exclusive changes are not batched")
        }
      if let row {
        row.append(to: &scratch.rows, width: volume.parts.offsetWidth)
      } else if !pending.change.isDurable {
        scratch.results.append(ChangeResult(waiter: pending.waiter, outcome: .success(outcome)))
        return
      }
      if pending.change.isDurable { isDurable = true }
      scratch.planned.append(PlannedChange(row: row, outcome: outcome, waiter: pending.waiter))
    } catch {
      scratch.results.append(ChangeResult(waiter: pending.waiter, outcome: .failure(error)))
    }
  }

  // MARK: Planning

  private mutating func plan(
    _ given: Needle, checksCookie: Bool, _ content: VolumeFiles
  ) throws(NeedleError) -> (IndexEntry?, ChangeOutcome) {
    guard readOnly.isEmpty else { throw .readOnly(volume.id) }
    var needle = given
    let superblock = content.superblock
    if needle.ttl.isNone, !superblock.ttl.isNone {
      needle.ttl = superblock.ttl
      needle.flags.insert(.hasTTL)
    }
    if let old = volume.state.withLock({ $0.map.find(needle.id) }), old.offset != 0 {
      let stored = StoredNeedle(row: old, content: content)
      let cookie = try stored.header().cookie
      if old.size > 0, cookie == needle.cookie, try stored.isSame(as: needle, now: now) {
        return (nil, .unchanged(size: old.size))
      }
      if !checksCookie, needle.cookie == 0 { needle.cookie = cookie }
      if checksCookie, cookie != needle.cookie {
        throw .cookieMismatch(id: needle.id, given: needle.cookie)
      }
    }
    let row = try append(&needle, superblock.version)
    lastModified = max(lastModified, needle.lastModified)
    return (row, .written(size: needle.size))
  }

  private mutating func plan(
    _ record: ByteBuffer, as id: NeedleID, size: Int32, _ content: VolumeFiles
  ) throws(NeedleError) -> (IndexEntry?, ChangeOutcome) {
    guard readOnly.isEmpty else { throw .readOnly(volume.id) }
    let version = content.superblock.version
    guard let header = NeedleHeader(record.readable) else {
      throw .malformed("a record of \(record.count) bytes is shorter than a header")
    }
    guard header.size == size else { throw .sizeMismatch(id: id, stored: header.size, indexed: size) }
    let length = version.recordBytes(size: size)
    guard size >= 0, record.count >= length else {
      throw .malformed("a record of size \(size) in \(record.count) bytes")
    }
    if let old = volume.state.withLock({ $0.map.find(id) }), old.size == size, size > 0 {
      let needle = try Needle(record: record, version: version)
      let stored = StoredNeedle(row: old, content: content)
      if try stored.header().cookie == needle.cookie, try stored.isSame(as: needle, now: now) {
        return (nil, .unchanged(size: size))
      }
    }
    let offset = try nextOffset()
    var stamped = ByteBuffer(copying: record.slice(from: 0, count: length).readable)
    if version == .three {
      let timeOffset = NeedleVersion.headerBytes + Int(size) + 4
      let time = nextTime().bigEndian
      stamped.withMutableReadableBytes { $0.storeBytes(of: time, toByteOffset: timeOffset, as: UInt64.self) }
    }
    scratch.records.append(stamped)
    dataEnd += length
    return (IndexEntry(id: id, offset: offset, size: size), .written(size: size))
  }

  private mutating func planDeletion(
    of id: NeedleID, cookie: NeedleCookie, checksum: UInt32, _ content: VolumeFiles
  ) throws(NeedleError) -> (IndexEntry?, ChangeOutcome) {
    guard readOnly.allowsDeletions else { throw .readOnly(volume.id) }
    guard let old = volume.state.withLock({ $0.map.find(id) }), old.isLive else {
      return (nil, .deleted(size: 0))
    }
    // Nothing can be appended to a remote object, so the deletion has a row but no record.
    if readOnly.contains(.tiered) {
      return (IndexEntry(id: id, offset: 0, size: IndexEntry.tombstoneSize), .deleted(size: old.size))
    }
    var tombstone = Needle(id: id, cookie: cookie)
    tombstone.checksum = checksum
    var row = try append(&tombstone, content.superblock.version)
    row.size = IndexEntry.tombstoneSize
    return (row, .deleted(size: old.size))
  }

  // MARK: Encoding

  private mutating func append(
    _ needle: inout Needle, _ version: NeedleVersion
  ) throws(NeedleError) -> IndexEntry {
    try needle.setSize(version: version)
    let offset = try nextOffset()
    needle.appendedAt = nextTime()
    needle.appendHead(to: &scratch.records, version: version)
    if needle.data.count <= VolumeLimits.copiedBytesMaximum {
      scratch.records.append(needle.data)
    } else {
      buffers.append(scratch.records)
      buffers.append(needle.data)
      scratch.records = ByteBuffer()
    }
    needle.appendTail(to: &scratch.records, version: version)
    dataEnd += version.recordBytes(size: needle.size)
    return IndexEntry(id: needle.id, offset: offset, size: needle.size)
  }

  private func nextOffset() throws(NeedleError) -> Int {
    let maximum = volume.parts.offsetWidth.volumeBytesMaximum
    guard dataEnd < maximum else {
      throw .volumeTooLarge(volume.id, bytes: dataEnd, bytesMaximum: maximum)
    }
    return dataEnd
  }

  /// An append time later than that of all previous records, even if the clock went back.
  private mutating func nextTime() -> UInt64 {
    lastAppendedAt = max(now, lastAppendedAt &+ 1)
    return lastAppendedAt
  }

  // MARK: Writing

  /// Writes the batch, resumes the callers, and returns the buffers for reuse.
  mutating func finish() -> BatchScratch {
    if let content, !scratch.planned.isEmpty {
      let failure = write(content)
      for planned in scratch.planned {
        scratch.results.append(
          ChangeResult(
            waiter: planned.waiter,
            outcome: failure.map { .failure(.file($0)) } ?? .success(planned.outcome)))
      }
    }
    EventLoop.coalescingWakeups {
      for result in scratch.results { result.waiter?.resume(returning: result.outcome) }
    }
    scratch.planned.removeAll(keepingCapacity: true)
    scratch.results.removeAll(keepingCapacity: true)
    if scratch.records.capacity > VolumeLimits.keptBytesMaximum { scratch.records = ByteBuffer() }
    scratch.records.clear()
    scratch.rows.clear()
    return scratch
  }

  private mutating func write(_ content: VolumeFiles) -> FileError? {
    buffers.append(scratch.records)
    var isSyncing = false
    do {
      if !scratch.rows.isEmpty {
        try content.data.write(gathering: buffers, at: dataStart)
        try content.index.write(scratch.rows, at: indexStart)
      }
      if isDurable {
        isSyncing = true
        try content.sync()
      }
      volume.recordDiskResult(nil)
    } catch {
      volume.recordDiskResult(error)
      // After a failed sync the state of the disk is unknown, and the next sync would not report the error.
      if isSyncing { volume.quarantine() }
      if !scratch.rows.isEmpty { rollBack(content) }
      return error
    }
    buffers.removeAll()
    volume.state.withLock { state in
      for planned in scratch.planned { if let row = planned.row { state.map.apply(row) } }
      state.dataBytes = dataEnd
      state.indexBytes = indexStart + scratch.rows.count
      state.lastAppendedAt = lastAppendedAt
      state.lastModified = lastModified
      state.writtenAt = now / 1_000_000_000
    }
    return nil
  }

  /// Truncates both files after a failed batch.
  private func rollBack(_ content: VolumeFiles) {
    do {
      try content.index.truncate(to: indexStart)
      if dataEnd > dataStart { try content.data.truncate(to: dataStart) }
    } catch {
      // Records of failed changes may remain behind the end, so no record may follow.
      volume.quarantine()
    }
  }
}

/// The stored record of a needle, which is compared with a new one before it is replaced.
struct StoredNeedle {
  let row: IndexEntry
  let content: VolumeFiles

  /// Allows for the duration of an upload, and for the clock of the server that replicates it.
  private static let recentSeconds: Int64 = 60

  func header() throws(NeedleError) -> NeedleHeader {
    let bytes = try read(at: row.offset, count: NeedleVersion.headerBytes)
    guard let header = NeedleHeader(bytes.readable) else { throw .malformed("truncated header") }
    return header
  }

  /// True if storing `needle` would change nothing that matters. Lengths and checksums are compared first, so that hardly any
  /// different data is read.
  ///
  /// - Parameter now: in nanoseconds since 1970.
  func isSame(as needle: Needle, now: UInt64) throws(NeedleError) -> Bool {
    let size = Int(row.size)
    let version = content.superblock.version
    // A TTL begins again with each write.
    guard needle.ttl.isNone, needle.bodyBytes(version: version) == size else { return false }
    let checksum = try read(at: row.offset + NeedleVersion.headerBytes + size, count: 4)
    guard Needle.load32(checksum, at: 0) == needle.checksum else { return false }
    let record = try read(at: row.offset, count: version.recordBytes(size: row.size))
    // A damaged record is replaced.
    guard let old = try? Needle(record: record, version: version), old.data == needle.data else {
      return false
    }
    if version == .one { return true }
    // An upload that names no modification time gets the current one, which is no reason to store it again.
    let isRecent =
      abs(Int64(clamping: needle.lastModified) - Int64(now / 1_000_000_000)) <= Self.recentSeconds
    return old.flags == needle.flags && old.ttl.isNone && old.name == needle.name && old.mime == needle.mime
      && old.pairs == needle.pairs && (old.lastModified == needle.lastModified || isRecent)
  }

  private func read(at offset: Int, count: Int) throws(NeedleError) -> ByteBuffer {
    var bytes = ByteBuffer(capacity: count)
    try NeedleError.wrapFileErrors { () throws(FileError) in
      try content.data.read(exactly: count, into: &bytes, at: offset)
    }
    return bytes
  }
}
