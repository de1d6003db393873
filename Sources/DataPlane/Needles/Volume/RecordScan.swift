import Core
import Disk

/// Reads and verifies the records of a data file that may be damaged anywhere. A header has no checksum, so
/// the size of an invalid record cannot be trusted: the scan searches for the next intact one. Blocks.
struct RecordScan {
  /// A record, as a row of an index describes it.
  struct Found {
    let row: IndexEntry
    let isIntact: Bool
  }

  private let file: File
  private let version: NeedleVersion
  private let end: Int
  private var offset: Int
  /// Result of the last search; `end` if it found nothing.
  private var nextIntact = 0
  private var window = ByteBuffer()
  private var windowStart = 0

  private static let windowBytes = 1 << 20
  /// Bytes of a body besides its data: the data's length, and all fields with theirs.
  private static let overheadBytes = 4...(16 + 2 * Needle.nameBytesMaximum + Needle.pairsBytesMaximum)
  /// Append times from 2006 to 2116.
  private static let plausibleTimes: Range<UInt64> = (1 << 60)..<(1 << 62)

  init(_ file: File, version: NeedleVersion, from offset: Int, to end: Int) {
    self.file = file
    self.version = version
    self.offset = offset
    self.end = end
  }

  /// The next record; nil when only bytes that are no record are left. Records without data count as
  /// tombstones, which look the same.
  mutating func next() throws(FileError) -> Found? {
    while let head = try head(at: offset) {
      let start = offset
      var size: Int32? = head.header.size
      let limit = start < nextIntact ? nextIntact : end
      let isIntact = try intactNeedle(head, before: limit) != nil
      if !isIntact {
        if nextIntact <= start { nextIntact = try search(after: head) }
        size = sizeOfDamagedRecord(head)
      }
      guard let size else {
        offset = nextIntact
        continue
      }
      offset += version.recordBytes(size: size)
      let row = IndexEntry(
        id: head.header.id, offset: start, size: size > 0 ? size : IndexEntry.tombstoneSize)
      return Found(row: row, isIntact: isIntact)
    }
    return nil
  }

  /// The bytes at `offset`, read as the beginning of a record.
  private struct Head {
    let offset: Int
    let header: NeedleHeader
    /// Length of the data; 0 in version 1, which has no such field.
    let dataBytes: Int

    /// True when a body of `size` bytes can have this much data. Random bytes hardly ever pass.
    func agrees(with size: Int32) -> Bool {
      dataBytes > 0 && RecordScan.overheadBytes.contains(Int(size) - dataBytes)
    }
  }

  private mutating func head(at offset: Int) throws(FileError) -> Head? {
    let count = NeedleVersion.headerBytes + 4
    guard offset + count <= end else { return nil }
    let bytes = try read(at: offset, count: count)
    guard bytes.count == count, let header = NeedleHeader(bytes.readable) else { return nil }
    let dataBytes = version == .one ? 0 : Int(Needle.load32(bytes, at: NeedleVersion.headerBytes))
    return Head(offset: offset, header: header, dataBytes: dataBytes)
  }

  /// Nil for zeros, for remains of other data, and for a record that does not end by `limit`.
  private mutating func intactNeedle(_ head: Head, before limit: Int) throws(FileError) -> Needle? {
    let length = version.recordBytes(size: head.header.size)
    guard head.offset + length <= limit, head.header.size > 0 || head.header.id != 0 else { return nil }
    let record = try read(at: head.offset, count: length)
    do {
      return try Needle(record: record, version: version)
    } catch {
      // Invalid bytes are an expected result.
      return nil
    }
  }

  /// Offset of the first intact record after an invalid one; `end` without one.
  private mutating func search(after invalid: Head) throws(FileError) -> Int {
    let step = NeedleVersion.alignmentBytes
    // An upload may contain anything, records too, so data whose length is confirmed is not searched.
    let skipped = invalid.agrees(with: invalid.header.size) ? invalid.dataBytes : 0
    var position = (invalid.offset + NeedleVersion.headerBytes + skipped) / step * step
    while let head = try head(at: position) {
      if isCandidate(head), let needle = try intactNeedle(head, before: end),
        needle.size > 0 || Self.plausibleTimes.contains(needle.appendedAt)
      {
        return position
      }
      position += step
    }
    return end
  }

  /// Rules out nearly all positions without computing a checksum.
  private func isCandidate(_ head: Head) -> Bool {
    // A lost sector can end within a header, and take the cookie and half of the ID with it.
    if head.header.cookie == 0, (head.offset + 8) % PartialIndexRows.sectorBytes == 0 { return false }
    // A tombstone has no checksum, and can only be recognized by its append time.
    if head.header.size == 0 { return version == .three }
    return version == .one ? head.header.size <= Self.windowBytes : head.agrees(with: head.header.size)
  }

  /// The size for the row of an invalid record; nil if the bytes do not look like a whole record. With a row,
  /// reading the needle fails, and neither reports it as missing nor returns an older version.
  private func sizeOfDamagedRecord(_ head: Head) -> Int32? {
    let size = head.header.size
    let gap = nextIntact - head.offset
    let length = version.recordBytes(size: size)
    if size > 0, length == gap || (length < gap && head.agrees(with: size)) { return size }
    guard nextIntact < end,
      let filling = Int32(exactly: gap - NeedleVersion.headerBytes - version.tailBytes - 1),
      head.agrees(with: filling)
    else { return nil }
    return filling
  }

  /// Up to `count` bytes, fewer at the end of the file, where padding may be missing.
  private mutating func read(at offset: Int, count: Int) throws(FileError) -> ByteBuffer {
    if offset < windowStart || offset + count > windowStart + window.count {
      window.clear()
      windowStart = offset
      try file.read(into: &window, count: min(max(count, Self.windowBytes), end - offset), at: offset)
    }
    return window.slice(from: offset - windowStart, count: min(count, windowStart + window.count - offset))
  }
}
