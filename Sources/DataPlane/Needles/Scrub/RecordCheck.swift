import Core
import Disk

/// Verifies every record that an index names, slice by slice, so that no thread of the pool is occupied for
/// long. This includes needles that were deleted or replaced later: they are readable until a vacuum.
struct RecordCheck: Sendable {
  private(set) var faults = IssueSummary<VolumeIssue>()
  private let volume: NeedleVolume
  private let content: VolumeFiles
  private var rows: IndexIterator

  private static let sliceBytes = 4 << 20

  init(_ volume: NeedleVolume, _ content: VolumeFiles, indexBytes: Int) {
    self.volume = volume
    self.content = content
    rows = IndexIterator(content.index, bytes: indexBytes, width: volume.parts.offsetWidth)
  }

  /// Verifies the next slice. Blocks.
  ///
  /// - Returns: the number of bytes read; nil at the end.
  mutating func checkNextSlice() throws(FileError) -> Int? {
    var window = RecordWindow(content.data)
    var bytes = 0
    while bytes < Self.sliceBytes {
      guard let row = try rows.next() else { return bytes == 0 ? nil : bytes }
      guard row.isLive else {
        if let fault = fault(ofDeletion: row, &window) { faults.add(fault) }
        bytes += NeedleVersion.headerBytes
        continue
      }
      let location = NeedleLocation(
        id: row.id, offset: row.offset, size: row.size, isDeleted: false, content: content)
      if let fault = fault(of: location, &window) { faults.add(fault) }
      bytes += location.recordBytes
    }
    return bytes
  }

  private func fault(of location: NeedleLocation, _ window: inout RecordWindow) -> VolumeIssue? {
    do {
      let found = try read(location, &window)
      return found == location.id ? nil : .otherNeedle(volume.id, location.id, found: found)
    } catch {
      return .needle(volume.id, location.id, error)
    }
  }

  /// Not every deletion has a tombstone, but none has that of another needle.
  private func fault(ofDeletion row: IndexEntry, _ window: inout RecordWindow) -> VolumeIssue? {
    guard row.size == IndexEntry.tombstoneSize, row.offset != 0 else { return nil }
    let bytes: ByteBuffer
    do { bytes = try window.read(row.offset, NeedleVersion.headerBytes) } catch {
      if case .file(.unexpectedEnd) = error { return nil }
      return .needle(volume.id, row.id, error)
    }
    guard let header = NeedleHeader(bytes.readable), header.size == 0, header.id != 0, header.id != row.id
    else { return nil }
    return .otherNeedle(volume.id, row.id, found: header.id)
  }

  private func read(_ location: NeedleLocation, _ window: inout RecordWindow) throws(NeedleError) -> NeedleID
  {
    do {
      return try read(location, at: location.offset, &window)
    } catch {
      guard let wrappedOffset = volume.wrappedOffset(of: location, after: error) else { throw error }
      return try read(location, at: wrappedOffset, &window)
    }
  }

  /// Verifies the checksum of a record.
  ///
  /// - Returns: the needle ID in the record.
  private func read(
    _ location: NeedleLocation, at offset: Int, _ window: inout RecordWindow
  ) throws(NeedleError) -> NeedleID {
    guard location.recordBytes > RecordWindow.bytes else {
      let record = try window.read(offset, location.recordBytes)
      return try Needle(
        record: record, version: content.superblock.version, expectedSize: location.size
      ).id
    }
    let body = try volume.openFrame(location, at: offset)
    try body.check()
    return body.needle.id
  }
}

/// Read-ahead for the records of a data file, which are mostly read in sequence.
struct RecordWindow {
  private let file: File
  private var window = ByteBuffer()
  private var windowStart = 0
  private var lastEnd = 0

  /// Length of a read with read-ahead.
  static let bytes = 1 << 20

  init(_ file: File) { self.file = file }

  mutating func read(_ offset: Int, _ length: Int) throws(NeedleError) -> ByteBuffer {
    defer { lastEnd = offset + length }
    if offset < windowStart || offset + length > windowStart + window.count {
      // Read-ahead does not pay off when records are read in another order than they were written.
      let count = offset == lastEnd ? max(length, Self.bytes) : length
      try fill(offset, count, atLeast: length)
    }
    return window.slice(from: offset - windowStart, count: length)
  }

  private mutating func fill(_ offset: Int, _ count: Int, atLeast length: Int) throws(NeedleError) {
    windowStart = offset
    window.clear()
    do {
      try file.read(into: &window, count: count, at: offset)
    } catch {
      // The bytes that cannot be read may lie behind the record.
      window.clear()
      guard count > length else { throw .file(error) }
      _ = try NeedleError.wrapFileErrors { () throws(FileError) in
        try file.read(into: &window, count: length, at: offset)
      }
    }
    guard window.count >= length else {
      defer { window.clear() }
      throw .file(.unexpectedEnd(path: file.path, offset: offset, wanted: length, got: window.count))
    }
  }
}
