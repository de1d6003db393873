public import Core

/// A needle: data with an ID, a cookie and optional fields. docs/reference/formats/needle-volume.md describes its
/// record byte by byte.
///
/// A record without data stores only the ID and the cookie.
public struct Needle: Sendable {
  public var id: NeedleID
  /// Random number that readers have to present.
  public var cookie: NeedleCookie
  /// Data as stored: compressed if the flags say so.
  public var data: ByteBuffer
  /// Kind of the data, and the fields that are present.
  public var flags: NeedleFlags
  /// File name, at most 255 bytes.
  public var name: ByteBuffer
  /// Media type, at most 255 bytes.
  public var mime: ByteBuffer
  /// Additional headers as a JSON object, at most 65 535 bytes.
  public var pairs: ByteBuffer
  /// Last modification in seconds since 1970; 0 if unknown.
  public var lastModified: UInt64
  public var ttl: TimeToLive
  /// CRC-32C of `data`.
  public var checksum: UInt32
  /// Append time in nanoseconds since 1970; 0 in versions 1 and 2.
  public var appendedAt: UInt64
  /// Length of the record's body, as in the index.
  public var size: Int32

  /// Limit of name and media type, whose length fields have one byte.
  public static let nameBytesMaximum = 255
  /// Limit of pairs, whose length field has two bytes.
  public static let pairsBytesMaximum = 65535

  /// Creates a needle to be stored. Computes the checksum, and sets the flags of fields that are not empty.
  /// To store an empty field, set its flag.
  public init(
    id: NeedleID, cookie: NeedleCookie, data: ByteBuffer = ByteBuffer(), flags: NeedleFlags = [],
    name: ByteBuffer = ByteBuffer(), mime: ByteBuffer = ByteBuffer(), pairs: ByteBuffer = ByteBuffer(),
    lastModified: UInt64 = 0, ttl: TimeToLive = .none
  ) {
    self.id = id
    self.cookie = cookie
    self.data = data
    self.flags = flags
    self.name = name
    self.mime = mime
    self.pairs = pairs
    self.lastModified = lastModified
    self.ttl = ttl
    checksum = CRC32C.checksum(of: data.readable)
    appendedAt = 0
    size = 0
    if !name.isEmpty { self.flags.insert(.hasName) }
    if !mime.isEmpty { self.flags.insert(.hasMime) }
    if !pairs.isEmpty { self.flags.insert(.hasPairs) }
    if lastModified > 0 { self.flags.insert(.hasLastModified) }
    if !ttl.isNone { self.flags.insert(.hasTTL) }
  }

  /// Creates a needle that has the header's fields only.
  init(header: NeedleHeader) {
    id = header.id
    cookie = header.cookie
    size = header.size
    data = ByteBuffer()
    flags = []
    name = ByteBuffer()
    mime = ByteBuffer()
    pairs = ByteBuffer()
    lastModified = 0
    ttl = .none
    checksum = 0
    appendedAt = 0
  }

  /// Expiry in nanoseconds since 1970; nil without a TTL. Counted from the append time, or from the last
  /// modification in versions without one.
  public var expiresAt: UInt64? {
    guard flags.contains(.hasTTL), !ttl.isNone, flags.contains(.hasLastModified) else { return nil }
    let start = appendedAt > 0 ? appendedAt : lastModified &* 1_000_000_000
    return start &+ ttl.seconds * 1_000_000_000
  }

  /// The checksum as SeaweedFS stored it before 3.09, and still returns it from some RPCs.
  public static func maskedChecksum(_ checksum: UInt32) -> UInt32 {
    (checksum >> 15 | checksum << 17) &+ 0xa282_ead8
  }
}

/// The flags byte of a record: the kind of its data, and the fields that follow.
public struct NeedleFlags: OptionSet, Hashable, Sendable {
  public var rawValue: UInt8
  /// Preserves unknown bits.
  @inlinable
  public init(rawValue: UInt8) { self.rawValue = rawValue }

  /// The data is compressed with gzip.
  public static let isCompressed = NeedleFlags(rawValue: 0x01)
  public static let hasName = NeedleFlags(rawValue: 0x02)
  public static let hasMime = NeedleFlags(rawValue: 0x04)
  public static let hasLastModified = NeedleFlags(rawValue: 0x08)
  public static let hasTTL = NeedleFlags(rawValue: 0x10)
  /// A JSON object of additional headers is present.
  public static let hasPairs = NeedleFlags(rawValue: 0x20)
  /// The data is a manifest: a list of the needles that make up a large file.
  public static let isChunkManifest = NeedleFlags(rawValue: 0x80)
}

/// The first 16 bytes of every record.
public struct NeedleHeader: Hashable, Sendable {
  public var cookie: NeedleCookie
  public var id: NeedleID
  /// Length of the body; 0 for a needle without data, and for a tombstone.
  public var size: Int32

  public init(cookie: NeedleCookie, id: NeedleID, size: Int32) {
    self.cookie = cookie
    self.id = id
    self.size = size
  }

  /// Decodes the start of `bytes`; nil when it has fewer than 16.
  public init?(_ bytes: RawSpan) {
    guard bytes.byteCount >= NeedleVersion.headerBytes else { return nil }
    self = bytes.withUnsafeBytes { NeedleHeader($0) }
  }

  /// Decodes at least 16 bytes.
  @inline(__always)
  init(_ bytes: UnsafeRawBufferPointer) {
    cookie = NeedleCookie(rawValue: UInt32(bigEndian: bytes.loadUnaligned(as: UInt32.self)))
    id = NeedleID(rawValue: UInt64(bigEndian: bytes.loadUnaligned(fromByteOffset: 4, as: UInt64.self)))
    size = Int32(bigEndian: bytes.loadUnaligned(fromByteOffset: 12, as: Int32.self))
  }
}

/// The record layout of a volume.
public enum NeedleVersion: UInt8, Hashable, Comparable, Sendable, CaseIterable {
  /// Data and checksum only.
  case one = 1
  /// Adds flags, name, media type, last modification, TTL and pairs.
  case two
  /// Adds the append time.
  case three

  /// Default for new volumes.
  public static let current = NeedleVersion.three

  /// Length of cookie, ID and size, with which every record begins.
  public static let headerBytes = 16
  /// Records begin at multiples of this.
  public static let alignmentBytes = 8

  /// Length of the checksum and the append time, which follow the body.
  @inlinable public var tailBytes: Int { self == .three ? 12 : 4 }

  /// Number of padding bytes: 1 to 8, never 0.
  @inlinable
  public func paddingBytes(size: Int32) -> Int {
    8 - (Self.headerBytes + Int(max(size, 0)) + tailBytes) % 8
  }

  /// Length of a whole record. The negative size of a deleted needle counts as 0: its tombstone is an empty
  /// record.
  @inlinable
  public func recordBytes(size: Int32) -> Int {
    Self.headerBytes + Int(max(size, 0)) + tailBytes + paddingBytes(size: size)
  }

  public static func < (left: NeedleVersion, right: NeedleVersion) -> Bool { left.rawValue < right.rawValue }
}

extension Needle {
  /// Pairs that do not fit their length field are omitted.
  private var storesPairs: Bool { flags.contains(.hasPairs) && pairs.count <= Self.pairsBytesMaximum }

  /// Length of the encoded body.
  public func bodyBytes(version: NeedleVersion) -> Int {
    if version == .one { return data.count }
    if data.isEmpty { return 0 }
    var bytes = 4 + data.count + 1
    if flags.contains(.hasName) { bytes += 1 + min(name.count, Self.nameBytesMaximum) }
    if flags.contains(.hasMime) { bytes += 1 + min(mime.count, Self.nameBytesMaximum) }
    if flags.contains(.hasLastModified) { bytes += 5 }
    if flags.contains(.hasTTL) { bytes += 2 }
    if storesPairs { bytes += 2 + pairs.count }
    return bytes
  }

  /// Appends the part before the data, which is written separately to avoid a copy. `size` must be set.
  func appendHead(to buffer: inout ByteBuffer, version: NeedleVersion) {
    buffer.append(bigEndian: cookie.rawValue)
    buffer.append(bigEndian: id.rawValue)
    buffer.append(bigEndian: size)
    if version >= .two, !data.isEmpty { buffer.append(bigEndian: UInt32(data.count)) }
  }

  /// Appends the part after the data: fields, checksum, append time and padding.
  func appendTail(to buffer: inout ByteBuffer, version: NeedleVersion) {
    if version >= .two, !data.isEmpty { appendFields(to: &buffer) }
    buffer.append(bigEndian: checksum)
    if version == .three { buffer.append(bigEndian: appendedAt) }
    // The bytes that SeaweedFS leaves from its buffer's previous use, so that files of both can be compared.
    let padding: UInt64 =
      switch version {
      case .one: id.rawValue
      case .two:
        !data.isEmpty && flags.contains(.hasLastModified)
          ? lastModified << 32 | id.rawValue & 0xffff_ffff : id.rawValue
      case .three: UInt64(UInt32(bitPattern: size)) << 32
      }
    for index in 0..<version.paddingBytes(size: size) {
      buffer.append(UInt8(truncatingIfNeeded: padding >> UInt64(56 - 8 * index)))
    }
  }

  private func appendFields(to buffer: inout ByteBuffer) {
    var flags = flags
    if !storesPairs { flags.remove(.hasPairs) }
    buffer.append(flags.rawValue)
    if flags.contains(.hasName) { Self.append(name, to: &buffer) }
    if flags.contains(.hasMime) { Self.append(mime, to: &buffer) }
    if flags.contains(.hasLastModified) {
      buffer.append(UInt8(truncatingIfNeeded: lastModified >> 32))
      buffer.append(bigEndian: UInt32(truncatingIfNeeded: lastModified))
    }
    if flags.contains(.hasTTL) {
      buffer.append(ttl.count)
      buffer.append(ttl.unitByte)
    }
    if flags.contains(.hasPairs) {
      buffer.append(bigEndian: UInt16(pairs.count))
      buffer.append(pairs)
    }
  }

  private static func append(_ text: ByteBuffer, to buffer: inout ByteBuffer) {
    let count = min(text.count, nameBytesMaximum)
    buffer.append(UInt8(count))
    buffer.append(text.slice(from: 0, count: count))
  }

  /// Encodes the whole record, and sets `size`.
  public mutating func record(version: NeedleVersion) throws(NeedleError) -> ByteBuffer {
    try setSize(version: version)
    var buffer = ByteBuffer(capacity: version.recordBytes(size: size))
    appendHead(to: &buffer, version: version)
    buffer.append(data)
    appendTail(to: &buffer, version: version)
    return buffer
  }

  /// Sets `size` to the length of the encoded body.
  mutating func setSize(version: NeedleVersion) throws(NeedleError) {
    let bytes = bodyBytes(version: version)
    guard let size = Int32(exactly: bytes) else { throw .needleTooLarge(bytes: bytes) }
    self.size = size
  }

  // MARK: Decoding

  /// Decodes a record. The needle holds slices of `record`; nothing is copied.
  ///
  /// - Parameters:
  ///   - record: begins with the record's first byte. Trailing bytes are ignored.
  ///   - version: the volume's record layout.
  ///   - expectedSize: the size in the index; nil to skip the comparison.
  public init(
    record: ByteBuffer, version: NeedleVersion, expectedSize: Int32? = nil
  ) throws(NeedleError) {
    guard let header = NeedleHeader(record.readable) else { throw .malformed("truncated header") }
    if let expectedSize, expectedSize != header.size {
      throw .sizeMismatch(id: header.id, stored: header.size, indexed: expectedSize)
    }
    let size = Int(header.size)
    let bodyEnd = NeedleVersion.headerBytes + size
    guard size >= 0, record.count >= bodyEnd + version.tailBytes else {
      throw .malformed("a record of size \(size) in \(record.count) bytes")
    }
    self.init(header: header)
    if version == .one {
      data = record.slice(from: NeedleVersion.headerBytes, count: size)
    } else if size > 0 {
      guard size > 4 else { throw .malformed("a body of \(size) bytes") }
      let count = Int(Self.load32(record, at: NeedleVersion.headerBytes))
      // A body has data. This also rejects the zeros that a crash can leave, which would look like an empty
      // needle.
      guard count > 0, count <= size - 4 else {
        throw .malformed("data of \(count) bytes in a body of \(size)")
      }
      let dataStart = NeedleVersion.headerBytes + 4
      data = record.slice(from: dataStart, count: count)
      try decodeFields(record, from: dataStart + count, to: bodyEnd)
    }
    decodeTail(record, at: bodyEnd, version: version)
    if size > 0 { try check() }
  }

  /// Decodes the fields between data and checksum.
  mutating func decodeFields(_ buffer: ByteBuffer, from start: Int, to end: Int) throws(NeedleError) {
    var index = start
    guard index < end else { return }
    flags = NeedleFlags(rawValue: buffer[index])
    index += 1
    // A body may end before any field, as in records of old servers, but a field that begins must be
    // complete.
    if flags.contains(.hasName), index < end {
      name = try Self.text(buffer, at: &index, to: end, "name")
    }
    if flags.contains(.hasMime), index < end {
      mime = try Self.text(buffer, at: &index, to: end, "media type")
    }
    if flags.contains(.hasLastModified), index < end {
      guard end - index >= 5 else { throw .malformed("truncated modification time") }
      lastModified = UInt64(buffer[index]) << 32 | UInt64(Self.load32(buffer, at: index + 1))
      index += 5
    }
    if flags.contains(.hasTTL), index < end {
      guard end - index >= 2 else { throw .malformed("truncated TTL") }
      ttl = TimeToLive(count: buffer[index], unitByte: buffer[index + 1])
      index += 2
    }
    if flags.contains(.hasPairs), index < end {
      guard end - index >= 2 else { throw .malformed("truncated length of pairs") }
      let count = Int(buffer[index]) << 8 | Int(buffer[index + 1])
      index += 2
      guard end - index >= count else { throw .malformed("truncated pairs of \(count) bytes") }
      pairs = buffer.slice(from: index, count: count)
    }
  }

  /// Decodes the checksum, and the append time of version 3.
  mutating func decodeTail(_ buffer: ByteBuffer, at index: Int, version: NeedleVersion) {
    checksum = Self.load32(buffer, at: index)
    if version == .three {
      appendedAt =
        UInt64(Self.load32(buffer, at: index + 4)) << 32 | UInt64(Self.load32(buffer, at: index + 8))
    }
  }

  /// Verifies the checksum of the data, in its plain or old masked form.
  func check() throws(NeedleError) { try compareChecksum(with: CRC32C.checksum(of: data.readable)) }

  func compareChecksum(with computed: UInt32) throws(NeedleError) {
    guard computed == checksum || Self.maskedChecksum(computed) == checksum else {
      throw .checksum(id: id, stored: checksum, computed: computed)
    }
  }

  private static func text(
    _ buffer: ByteBuffer, at index: inout Int, to end: Int, _ field: StaticString
  ) throws(NeedleError) -> ByteBuffer {
    let count = Int(buffer[index])
    index += 1
    guard end - index >= count else { throw .malformed("truncated \(field) of \(count) bytes") }
    defer { index += count }
    return buffer.slice(from: index, count: count)
  }

  static func load32(_ buffer: ByteBuffer, at index: Int) -> UInt32 {
    buffer.withReadableBytes { UInt32(bigEndian: $0.loadUnaligned(fromByteOffset: index, as: UInt32.self)) }
  }
}
