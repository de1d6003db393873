public import Core
import Disk
import Runtime

extension NeedleVolume {
  /// The encoded record at `offset`, whose body has `size` bytes. Blocks.
  public func record(at offset: Int, size: Int32) throws(NeedleError) -> ByteBuffer {
    let content = try openContent()
    return try read(content.data, at: offset, count: content.superblock.version.recordBytes(size: size))
  }

  /// The record at `offset` without its data. A tombstone has a size of 0. Blocks.
  public func frame(at offset: Int, size: Int32) throws(NeedleError) -> Needle {
    let location = NeedleLocation(
      id: 0, offset: offset, size: max(size, 0), isDeleted: size < 0, content: try openContent())
    do {
      return try openFrame(location, at: offset).needle
    } catch {
      guard let wrappedOffset = wrappedOffset(of: location, after: error) else { throw error }
      return try openFrame(location, at: wrappedOffset).needle
    }
  }

  /// Up to `count` bytes of the data file, fewer at its end. Blocks.
  public func dataBytes(at offset: Int, count: Int) throws(NeedleError) -> ByteBuffer {
    let content = try openContent()
    let end = state.withLock { $0.dataBytes }
    return try read(content.data, at: offset, count: max(0, min(count, end - offset)))
  }

  /// The records between `offset`, by default the first, and the current end.
  public func records(from offset: Int? = nil) throws(NeedleError) -> NeedleRecordIterator {
    let content = try openContent()
    let end = state.withLock { $0.dataBytes }
    return NeedleRecordIterator(
      content: content,
      scan: DataFileIterator(
        content.data, version: content.superblock.version,
        from: offset ?? content.superblock.firstRecordOffset, to: end))
  }

  /// True when the record is the current one of its needle.
  public func isCurrent(_ record: ScannedRecord) -> Bool {
    state.withLock { state in
      guard let row = state.map.find(record.header.id) else { return false }
      return row.isLive && row.offset == record.offset
    }
  }

  /// Offset of the first record appended after `time`, in nanoseconds since 1970; nil without one. Blocks.
  ///
  /// This is a binary search: the index has records in the order of their append times.
  public func offset(after time: UInt64) throws(NeedleError) -> Int? {
    let content = try openContent()
    let rowBytes = parts.offsetWidth.rowBytes
    let count = state.withLock { $0.indexBytes } / rowBytes
    var (low, high) = (0, count)
    var found: Int?
    while low < high {
      let middle = (low + high) / 2
      // Deletions on remote storage have no record. The next row that has one stands for them.
      guard let (index, row) = try row(from: middle, to: high, content) else {
        high = middle
        continue
      }
      if try frame(at: row.offset, size: row.size).appendedAt > time {
        found = row.offset
        high = middle
      } else {
        low = index + 1
      }
    }
    return found
  }

  private func row(
    from start: Int, to end: Int, _ content: VolumeFiles
  ) throws(NeedleError) -> (Int, IndexEntry)? {
    let width = parts.offsetWidth
    for index in start..<end {
      let bytes = try read(content.index, at: index * width.rowBytes, count: width.rowBytes)
      let row = bytes.withReadableBytes { IndexEntry($0, at: 0, width: width) }
      if row.offset != 0 { return (index, row) }
    }
    return nil
  }
}

/// Iterates over the records of a volume.
public struct NeedleRecordIterator: Sendable {
  private let content: VolumeFiles
  private var scan: DataFileIterator

  init(content: VolumeFiles, scan: DataFileIterator) {
    self.content = content
    self.scan = scan
  }

  /// Offset of the next record.
  public var offset: Int { scan.offset }

  /// The next record; nil at the end, and at bytes that are no record. Blocks.
  public mutating func next() throws(NeedleError) -> ScannedRecord? {
    try NeedleError.wrapFileErrors { () throws(FileError) in try scan.next() }
  }

  /// The complete needle of a record. Blocks.
  public func needle(of record: ScannedRecord) throws(NeedleError) -> Needle {
    let bytes = try self.bytes(of: record)
    return try Needle(record: bytes, version: content.superblock.version)
  }

  /// The encoded record. Blocks.
  public func bytes(of record: ScannedRecord) throws(NeedleError) -> ByteBuffer {
    let count = content.superblock.version.recordBytes(size: record.header.size)
    var bytes = ByteBuffer(capacity: count)
    try NeedleError.wrapFileErrors { () throws(FileError) in
      try content.data.read(exactly: count, into: &bytes, at: record.offset)
    }
    return bytes
  }
}

/// The offset and the header of a record.
public struct ScannedRecord: Hashable, Sendable {
  public let offset: Int
  public let header: NeedleHeader
}

/// Iterates over the records of a data file by their headers. Headers of short records are read together,
/// long records are skipped.
struct DataFileIterator {
  private let file: File
  private let version: NeedleVersion
  /// Offset of the next record.
  private(set) var offset: Int
  private let end: Int
  private var window = ByteBuffer()
  private var windowStart = 0

  /// Length of a read where records are short.
  private static let windowBytes = 64 << 10

  init(_ file: File, version: NeedleVersion, from offset: Int, to end: Int) {
    self.file = file
    self.version = version
    self.offset = offset
    self.end = end
  }

  /// The next complete record; nil at the end, and at bytes that are no record.
  mutating func next() throws(FileError) -> ScannedRecord? {
    guard let header = try header(), header.size >= 0 else { return nil }
    let length = version.recordBytes(size: header.size)
    guard length <= end - offset else { return nil }
    defer { offset += length }
    return ScannedRecord(offset: offset, header: header)
  }

  private mutating func header() throws(FileError) -> NeedleHeader? {
    let headerBytes = NeedleVersion.headerBytes
    if offset < windowStart || offset + headerBytes > windowStart + window.count {
      // After a long record the next is probably long as well, so its neighbours are not read.
      let isFar = offset > windowStart + window.count + Self.windowBytes
      window.clear()
      windowStart = offset
      let length = min(isFar ? headerBytes : Self.windowBytes, end - offset)
      guard length >= headerBytes, try file.read(into: &window, count: length, at: offset) >= headerBytes
      else {
        return nil
      }
    }
    return window.withReadableBytes {
      NeedleHeader(UnsafeRawBufferPointer(rebasing: $0[(offset - windowStart)...]))
    }
  }
}
