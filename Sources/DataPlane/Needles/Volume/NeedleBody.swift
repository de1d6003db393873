public import Core
public import Disk
public import Runtime

/// A needle whose data remains in the data file, to be sent in parts or by the kernel.
public struct NeedleBody: Sendable {
  /// The needle without its data, whose checksum may not have been verified.
  public let needle: Needle
  /// Length of the data.
  public let count: Int
  /// Offset of the data in `file`.
  public let offset: Int
  /// The data file, which stays open as long as this value exists.
  public let file: File
  let readers: BlockingPool

  /// A part of the data for the kernel to send; nil when the file has no kernel descriptor. Keep the body
  /// until it is sent.
  public func range(_ part: Range<Int>) -> FileRange? {
    precondition(part.lowerBound >= 0 && part.upperBound <= count, "part outside the data")
    return file.kernelDescriptor.map {
      FileRange(descriptor: $0, offset: Int64(offset + part.lowerBound), count: part.count)
    }
  }

  /// Reads a part of the data from the page cache; nil when that would block.
  public func readCached(_ part: Range<Int>) throws(NeedleError) -> ByteBuffer? {
    precondition(part.lowerBound >= 0 && part.upperBound <= count, "part outside the data")
    return try NeedleError.wrapFileErrors { () throws(FileError) in
      try file.readCached(exactly: part.count, at: offset + part.lowerBound)
    }
  }

  /// Reads a part of the data, on the caller's thread if it is in the page cache.
  public func load(_ part: Range<Int>) async throws(NeedleError) -> ByteBuffer {
    if let bytes = try readCached(part) { return bytes }
    return try await readers.perform(whenFull: .wait, refusal: { NeedleError.notRun($0) }) {
      () throws(NeedleError) in try read(part)
    }
  }

  /// Reads a part of the data. Blocks.
  public func read(_ part: Range<Int>) throws(NeedleError) -> ByteBuffer {
    precondition(part.lowerBound >= 0 && part.upperBound <= count, "part outside the data")
    var bytes = ByteBuffer(capacity: part.count)
    try NeedleError.wrapFileErrors { () throws(FileError) in
      try file.read(exactly: part.count, into: &bytes, at: offset + part.lowerBound)
    }
    return bytes
  }

  /// Verifies the checksum of the data in chunks. Blocks.
  func check() throws(NeedleError) {
    var checksum = CRC32C()
    for start in stride(from: 0, to: count, by: Self.chunkBytes) {
      let chunk = try read(start..<min(start + Self.chunkBytes, count))
      checksum.update(chunk.readable)
    }
    try needle.compareChecksum(with: checksum.value)
  }

  private static let chunkBytes = 256 << 10
}

extension NeedleVolume {
  /// Opens a needle whose data is sent in parts. Reads only the other fields of the record, on the caller's
  /// thread if they are in the page cache.
  ///
  /// - Parameter isChecked: also verifies the checksum of the data, unless the data is longer than 16 MiB or
  ///   was verified within the last hour.
  public func openBody(
    _ location: NeedleLocation, isChecked: Bool = false
  ) async throws(NeedleError) -> NeedleBody {
    let file = location.content.data
    let verifiedChecksums = location.content.verifiedChecksums
    do {
      let cached = try frame(location, at: location.offset) { offset, count throws(NeedleError) in
        try readCached(file, at: offset, count: count)
      }
      if let cached, !isChecked || verifiedChecksums.contains(cached, now: parts.time.monotonic) {
        try checkExpiry(of: cached.needle)
        return cached
      }
    } catch {
      if wrappedOffset(of: location, after: error) == nil { throw error }
    }
    return try await onPool { [self] () throws(NeedleError) in
      let body = try openBodyBlocking(location)
      if isChecked { try verifiedChecksums.check(body, now: parts.time.monotonic) }
      return body
    }
  }

  /// Like `openBody`, on a thread that may block.
  public func openBodyBlocking(_ location: NeedleLocation) throws(NeedleError) -> NeedleBody {
    do {
      return try openUnexpired(location, at: location.offset)
    } catch {
      guard let wrappedOffset = wrappedOffset(of: location, after: error) else { throw error }
      return try openUnexpired(location, at: wrappedOffset)
    }
  }

  private func openUnexpired(_ location: NeedleLocation, at offset: Int) throws(NeedleError) -> NeedleBody {
    let body = try openFrame(location, at: offset)
    try checkExpiry(of: body.needle)
    return body
  }

  /// Reads the fields of a record without its data, even if the needle has expired.
  func openFrame(_ location: NeedleLocation, at offset: Int) throws(NeedleError) -> NeedleBody {
    let file = location.content.data
    let body = try frame(location, at: offset) { offset, count throws(NeedleError) in
      try read(file, at: offset, count: count)
    }
    guard let body else { preconditionFailure("blocking reads return data") }
    return body
  }

  /// Decodes the fields of a record without its data.
  ///
  /// - Parameter read: reads a number of bytes at an offset. When it returns nil, so does this function.
  private func frame(
    _ location: NeedleLocation, at offset: Int, reading read: (Int, Int) throws(NeedleError) -> ByteBuffer?
  ) throws(NeedleError) -> NeedleBody? {
    let version = location.content.superblock.version
    let size = Int(location.size)
    // The length of the data follows the header, except in version 1, whose body is only data.
    guard let head = try read(offset, NeedleVersion.headerBytes + (size > 4 ? 4 : 0)) else { return nil }
    guard let header = NeedleHeader(head.readable) else { throw .malformed("truncated header") }
    guard header.size == location.size else {
      throw .sizeMismatch(id: header.id, stored: header.size, indexed: location.size)
    }
    var needle = Needle(header: header)
    let isDataOnly = version == .one || size == 0
    let count = isDataOnly ? size : size > 4 ? Int(Needle.load32(head, at: NeedleVersion.headerBytes)) : size
    let prefixBytes = isDataOnly ? 0 : 4
    guard count > 0 || size == 0, count <= size - prefixBytes else {
      throw .malformed("data of \(count) bytes in a body of \(size)")
    }
    let dataStart = offset + NeedleVersion.headerBytes + prefixBytes
    let fieldBytes = size - prefixBytes - count
    guard let tail = try read(dataStart + count, fieldBytes + version.tailBytes) else { return nil }
    try needle.decodeFields(tail, from: 0, to: fieldBytes)
    needle.decodeTail(tail, at: fieldBytes, version: version)
    return NeedleBody(
      needle: needle, count: count, offset: dataStart, file: location.content.data,
      readers: location.content.readers)
  }
}

/// Remembers for an hour which needles of a data file had a correct checksum. The kernel sends long needles
/// without verifying them, so their data is read once before. Later it may have left the page cache, and be
/// read again from a faulty disk.
final class VerifiedChecksumCache: Sendable {
  static let countMaximum = 4096
  static let lifetime = Duration.seconds(3600)
  /// Longer data is not verified, because its reader would wait too long for the first byte.
  static let dataBytesMaximum = 16 << 20

  private let verifiedAt = LockedValue(BoundedCache<Int, MonotonicInstant>(capacity: countMaximum))

  /// True when the data was verified recently, or is too long to verify.
  func contains(_ body: NeedleBody, now: MonotonicInstant) -> Bool {
    if body.count > Self.dataBytesMaximum { return true }
    return verifiedAt.withLock { verifiedAt in
      verifiedAt[body.offset].map { now.since($0) < Self.lifetime } ?? false
    }
  }

  /// Verifies the checksum of a needle's data if necessary. Blocks.
  func check(_ body: NeedleBody, now: MonotonicInstant) throws(NeedleError) {
    if contains(body, now: now) { return }
    try body.check()
    verifiedAt.withLock { $0[body.offset] = now }
  }
}
