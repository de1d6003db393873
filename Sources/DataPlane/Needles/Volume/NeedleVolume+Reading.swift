import Core
import Disk
import Runtime

extension NeedleVolume {
  /// Looks a needle up in the map, which blocks only if the map is on disk.
  ///
  /// - Parameter includingDeleted: also finds deleted needles that no vacuum has removed.
  public func locate(
    _ id: NeedleID, includingDeleted: Bool = false
  ) throws(NeedleError) -> NeedleLocation {
    let (row, content) = state.withLock { ($0.map.find(id), $0.content) }
    guard let content else { throw .stopped(self.id) }
    guard let row, row.offset != 0 else { throw .notFound(id) }
    if row.size >= 0 {
      return NeedleLocation(id: id, offset: row.offset, size: row.size, isDeleted: false, content: content)
    }
    // A size of -1 marks a deletion whose row does not refer to the deleted record.
    guard includingDeleted, row.size != IndexEntry.tombstoneSize else { throw .alreadyDeleted(id) }
    return NeedleLocation(id: id, offset: row.offset, size: -row.size, isDeleted: true, content: content)
  }

  /// Reads a needle, on the caller's thread if it is in the page cache.
  public func read(
    _ id: NeedleID, includingDeleted: Bool = false
  ) async throws(NeedleError) -> Needle {
    try await read(at: try locate(id, includingDeleted: includingDeleted))
  }

  /// The same for a needle that was located before.
  public func read(at location: NeedleLocation) async throws(NeedleError) -> Needle {
    if let needle = try readCached(location) { return needle }
    return try await onPool { [self] () throws(NeedleError) in try read(location) }
  }

  /// Reads a needle from the page cache; nil when that would block, or when the record is so long that
  /// copying it would delay the event loop.
  ///
  /// A location of size 0 gives a needle that has only its ID and its cookie.
  public func readCached(_ location: NeedleLocation) throws(NeedleError) -> Needle? {
    let bytes = location.recordBytes
    guard bytes <= VolumeLimits.cachedReadBytesMaximum, !location.content.isRemote else { return nil }
    guard let record = try readCached(location.content.data, at: location.offset, count: bytes) else {
      return nil
    }
    do {
      return try decode(record, location)
    } catch {
      if wrappedOffset(of: location, after: error) != nil { return nil }
      throw error
    }
  }

  /// Reads a needle. Blocks.
  public func read(_ location: NeedleLocation) throws(NeedleError) -> Needle {
    do {
      return try decode(readRecord(location, at: location.offset), location)
    } catch {
      guard let wrappedOffset = wrappedOffset(of: location, after: error) else { throw error }
      return try decode(readRecord(location, at: wrappedOffset), location)
    }
  }

  func readRecord(_ location: NeedleLocation, at offset: Int) throws(NeedleError) -> ByteBuffer {
    try read(location.content.data, at: offset, count: location.recordBytes)
  }

  /// Exactly `count` bytes of the data file; nil when they are not in the page cache.
  func readCached(_ file: File, at offset: Int, count: Int) throws(NeedleError) -> ByteBuffer? {
    do {
      let bytes = try file.readCached(exactly: count, at: offset)
      if bytes != nil { recordDiskResult(nil) }
      return bytes
    } catch {
      recordDiskResult(error)
      throw .file(error)
    }
  }

  /// Exactly `count` bytes of the data file. Blocks.
  func read(_ file: File, at offset: Int, count: Int) throws(NeedleError) -> ByteBuffer {
    var bytes = ByteBuffer(capacity: count)
    do {
      try file.read(exactly: count, into: &bytes, at: offset)
      recordDiskResult(nil)
      return bytes
    } catch {
      recordDiskResult(error)
      throw .file(error)
    }
  }

  private func decode(_ record: ByteBuffer, _ location: NeedleLocation) throws(NeedleError) -> Needle {
    let needle = try Needle(
      record: record, version: location.content.superblock.version, expectedSize: location.size)
    if location.size == 0 {
      // After a power failure there may be zeros instead of a record, or a row without its size.
      guard needle.id == location.id else { throw .malformed("no record of needle \(location.id)") }
      return Needle(header: NeedleHeader(cookie: needle.cookie, id: location.id, size: 0))
    }
    try checkExpiry(of: needle)
    return needle
  }

  func checkExpiry(of needle: Needle) throws(NeedleError) {
    guard let end = needle.expiresAt else { return }
    if UInt64(max(0, parts.time.wall.nanoseconds)) >= end { throw .expired(needle.id) }
  }

  /// The actual offset of a record in a volume with four-byte offsets that grew past 32 GiB, where they
  /// wrapped around; nil when `error` has another cause.
  func wrappedOffset(of location: NeedleLocation, after error: NeedleError) -> Int? {
    guard parts.offsetWidth == .four, location.offset < OffsetWidth.four.volumeBytesMaximum,
      case .sizeMismatch = error
    else { return nil }
    let offset = location.offset + OffsetWidth.four.volumeBytesMaximum
    return offset < state.withLock({ $0.dataBytes }) ? offset : nil
  }

  /// Runs blocking work on the threads that read the volume's data.
  public func onPool<Output: Sendable>(
    _ work: @escaping @Sendable () throws(NeedleError) -> Output
  ) async throws(NeedleError) -> Output {
    let readers = state.withLock { $0.content?.readers } ?? parts.pool
    return try await readers.perform(whenFull: .wait, refusal: { NeedleError.notRun($0) }, work)
  }
}

/// The location of a needle's record. It remains valid when the volume is changed, vacuumed or closed,
/// because it keeps the data file open.
public struct NeedleLocation: Sendable {
  public let id: NeedleID
  /// Start of the record in bytes.
  public let offset: Int
  /// Length of the record's body; 0 for a needle without data.
  public let size: Int32
  public let isDeleted: Bool
  let content: VolumeFiles

  /// True when the data is on remote storage, where every read takes long.
  public var isRemote: Bool { content.isRemote }

  /// Length of the whole record.
  public var recordBytes: Int { content.superblock.version.recordBytes(size: size) }
}
