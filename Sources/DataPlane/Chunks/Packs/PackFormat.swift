import Core
import Runtime

// The files of a pack. docs/reference/formats/packs.md describes their layout.

/// A `ChunkFileName` of a file without a folder, in the fixed size that packs store.
struct PackedName: Hashable, Sendable {
  static let byteCount = 31
  /// The stripe index from which the file system numbers patches.
  private static let firstPatch: UInt64 = 1 << 52
  private static let patchBit: UInt16 = 1 << 15

  private let fileID: UUID
  let version: UInt64
  private let stripe: UInt32
  let topDirectory: UInt16
  private let chunk: UInt8
  /// True if `stripe` counts from `firstPatch` on. It is stored as the highest bit of the directory.
  private let isPatch: Bool

  /// Returns nil for a chunk that can only be a file.
  init?(_ name: ChunkFileName) {
    var folder = name.folder
    guard let (directory, id) = folder.withUTF8(Self.parse),
      let stripe = UInt32(exactly: name.name.stripe & ~Self.firstPatch),
      let chunk = UInt8(exactly: name.name.chunk)
    else { return nil }
    fileID = id
    version = name.name.version
    self.stripe = stripe
    topDirectory = directory
    self.chunk = chunk
    isPatch = name.name.stripe >= Self.firstPatch
  }

  /// Accepts exactly the folders that `fileName` returns. It creates no strings, since it runs for every read
  /// and write of a small chunk.
  private static func parse(_ folder: UnsafeBufferPointer<UInt8>) -> (directory: UInt16, id: UUID)? {
    func number(_ range: Range<Int>, radix: UInt64) -> UInt64? {
      var number: UInt64 = 0
      for byte in folder[range] {
        let digit = byte <= UInt8(ascii: "9") ? byte &- UInt8(ascii: "0") : byte &- UInt8(ascii: "a") &+ 10
        guard FolderHash.isDigit(byte), digit < radix else { return nil }
        number = number * radix + UInt64(digit)
      }
      return number
    }
    let slash = folder.count - 34
    guard 3...4 ~= slash, folder[slash] == UInt8(ascii: "/"), folder.last == UInt8(ascii: "."),
      let directory = number(0..<slash, radix: 10), 1...FolderHash.topDirectories ~= Int(directory),
      slash == (directory < 1000 ? 3 : 4), let high = number(slash + 1..<slash + 17, radix: 16),
      let low = number(slash + 17..<slash + 33, radix: 16)
    else { return nil }
    return (UInt16(directory), UUID(high: high, low: low))
  }

  var fileName: ChunkFileName {
    ChunkFileName(
      folder: "\(FolderHash.directoryName(Int(topDirectory)))/\(fileID.text(form: .compact)).",
      name: ChunkName(
        stripe: UInt64(stripe) | (isPatch ? Self.firstPatch : 0), chunk: Int(chunk), version: version))
  }

  fileprivate init?(in bytes: UnsafeRawBufferPointer, at start: Int) {
    fileID = UUID(
      high: bytes.number(at: start, UInt64.self).byteSwapped,
      low: bytes.number(at: start + 8, UInt64.self).byteSwapped)
    version = bytes.number(at: start + 16)
    stripe = bytes.number(at: start + 24)
    let directory: UInt16 = bytes.number(at: start + 28)
    topDirectory = directory & ~Self.patchBit
    isPatch = directory & Self.patchBit != 0
    chunk = bytes[start + 30]
    guard 1...FolderHash.topDirectories ~= Int(topDirectory) else { return nil }
  }

  fileprivate func append(to bytes: inout ByteBuffer) {
    fileID.append(to: &bytes)
    bytes.append(littleEndian: version)
    bytes.append(littleEndian: stripe)
    bytes.append(littleEndian: topDirectory | (isPatch ? Self.patchBit : 0))
    bytes.append(chunk)
  }
}

/// The order of the names in a locator.
extension PackedName: Comparable {
  static func < (left: Self, right: Self) -> Bool {
    if left.topDirectory != right.topDirectory { return left.topDirectory < right.topDirectory }
    if left.version != right.version { return left.version < right.version }
    return (left.fileID, left.isPatch ? 1 : 0, left.stripe, left.chunk)
      < (right.fileID, right.isPatch ? 1 : 0, right.stripe, right.chunk)
  }

  static func all(inTopDirectory number: Int) -> ClosedRange<Self> {
    Self(inTopDirectory: number, bits: 0)...Self(inTopDirectory: number, bits: .max)
  }

  private init(inTopDirectory number: Int, bits: UInt64) {
    topDirectory = UInt16(number)
    version = bits
    fileID = UUID(high: bits, low: bits)
    isPatch = bits != 0
    stripe = UInt32(clamping: bits)
    chunk = UInt8(clamping: bits)
  }
}

/// A chunk in a pack, with the name, bytes and time that a chunk file would have.
struct PackedChunk: Sendable {
  let name: PackedName
  /// The chunk's header and data.
  let bytes: ByteBuffer
  let modified: Timestamp
  /// True if the chunk was read from a record that a scan of its pack would skip.
  var hasDamagedRecord = false

  /// True if the chunk matches its own checksums.
  var isIntact: Bool { (try? ChunkFile(parsing: bytes)) != nil }
}

/// The place of a chunk in its pack.
struct PackEntry: Hashable, Sendable {
  let name: PackedName
  /// The offset of the chunk's record in the pack.
  let offset: Int
  let chunkBytes: Int

  var end: Int { offset + Pack.recordHeaderBytes + chunkBytes }
}

/// The name of a pack, and the encoding of its three files.
///
/// All checksums begin with the random `salt`. So no content that a user stores can pass for a record, and no
/// index can pass for the index of another pack. The salt is in the file name, where a flipped bit of the
/// file cannot reach it.
struct Pack: Hashable, Comparable, Sendable {
  /// A pack takes no further chunks from this length on.
  static let bytesGoal = 64 << 20
  /// A pack also ends with this many chunks, since a start has to scan the pack that was open.
  static let chunksGoal = 16_384
  static let bytesMaximum = bytesGoal + (8 << 20)
  /// The maximum size of one append, which may begin just before `bytesGoal`.
  static let appendBytesMaximum = 4 << 20
  /// The largest chunk in a pack: 1 MiB of data with the longest header.
  static let chunkBytesMaximum = (1 << 20) + ChunkHeader.bytesMaximum
  static let smallChunkBytesMaximum = (64 << 10) + ChunkHeader.bytesMaximum
  /// The stripes at the beginning of a file whose chunks are packed even if they are not small.
  private static let leadingStripes = 16
  static let recordHeaderBytes = 55
  static let removalBytes = 12

  /// The bytes `VPK1` in little-endian order.
  private static let magic: UInt32 = 0x314B_5056
  static let indexEntryBytes = PackedName.byteCount + 8

  /// True if a chunk belongs into a pack, where it shares the sync with the other chunks of its commit. The bulk of a large file gets
  /// files of its own, so that the number of packs does not grow with it, and its space is freed without copying.
  static func takes(chunkOf bytes: Int, inStripe index: UInt64) -> Bool {
    bytes <= (index < leadingStripes ? chunkBytesMaximum : smallChunkBytesMaximum)
  }

  /// Later packs have higher numbers.
  let number: UInt64
  let salt: UInt32

  init(number: UInt64, salt: UInt32) {
    self.number = number
    self.salt = salt
  }

  /// Returns nil unless the string is exactly the `fileName` of a pack.
  init?(fileName: String, suffix: String = ".pack") {
    let parts = fileName.dropLast(suffix.count).split(separator: "-")
    guard parts.count == 2, let number = UInt64(parts[0]), number < 1 << 62,
      let salt = UInt32(parts[1], radix: 16)
    else { return nil }
    self.init(number: number, salt: salt)
    guard stem + suffix == fileName else { return nil }
  }

  var stem: String { "\(number)-\(String(salt, radix: 16))" }
  var fileName: String { stem + ".pack" }
  var indexName: String { stem + ".index" }
  var removalsName: String { stem + ".removed" }

  static func < (left: Self, right: Self) -> Bool { (left.number, left.salt) < (right.number, right.salt) }

  private func checksum(of bytes: UnsafeRawBufferPointer, _ range: Range<Int>) -> UInt32 {
    var checksum = CRC32C(resuming: salt)
    checksum.update(UnsafeRawBufferPointer(rebasing: bytes[range]))
    return checksum.value
  }

  func appendChecksum(to bytes: inout ByteBuffer, from start: Int = 0) {
    bytes.append(littleEndian: bytes.withReadableBytes { checksum(of: $0, start..<$0.count) })
  }

  /// True if the last four bytes of a range are the checksum of the bytes before them.
  func isIntact(_ bytes: UnsafeRawBufferPointer, _ range: Range<Int>) -> Bool {
    bytes.number(at: range.upperBound - 4) == checksum(of: bytes, range.dropLast(4))
  }

  // MARK: Records

  func append(_ chunk: PackedChunk, to bytes: inout ByteBuffer) {
    let start = bytes.count
    bytes.append(littleEndian: Self.magic)
    chunk.name.append(to: &bytes)
    bytes.append(littleEndian: UInt32(chunk.bytes.count))
    bytes.append(littleEndian: chunk.modified.nanoseconds)
    bytes.append(littleEndian: chunk.bytes.withReadableBytes { checksum(of: $0, 0..<$0.count) })
    appendChecksum(to: &bytes, from: start)
    bytes.append(chunk.bytes)
  }

  /// Returns the chunk in a record. The chunk has its own checksums, so damage to the record's header loses
  /// only the modification time.
  func chunk(named name: PackedName, in record: ByteBuffer, otherwiseModified: Timestamp) -> PackedChunk {
    let modified = record.withReadableBytes {
      self.record(in: $0, at: 0) == nil ? nil : Timestamp(nanoseconds: $0.number(at: 39))
    }
    let bytes = record.slice(from: Self.recordHeaderBytes, count: record.count - Self.recordHeaderBytes)
    return PackedChunk(
      name: name, bytes: bytes, modified: modified ?? otherwiseModified, hasDamagedRecord: modified == nil)
  }

  /// Finds the intact records in the content of a pack, whatever is between them.
  func scan(_ content: ByteBuffer) -> [PackEntry] {
    content.withReadableBytes { bytes in
      var entries: [PackEntry] = []
      var offset: Int = 0
      while offset + Self.recordHeaderBytes <= bytes.count {
        guard let entry = record(in: bytes, at: offset) else {
          offset += 1
          continue
        }
        entries.append(entry)
        offset = entry.end
      }
      return entries
    }
  }

  /// True if a pack begins with the intact header of one of its own records, whose chunk may be torn.
  func beginsWithRecord(_ content: ByteBuffer) -> Bool {
    content.count >= Self.recordHeaderBytes
      && content.withReadableBytes { isIntact($0, 0..<Self.recordHeaderBytes) }
  }

  private func record(in bytes: UnsafeRawBufferPointer, at offset: Int) -> PackEntry? {
    let start = offset + Self.recordHeaderBytes
    guard bytes.number(at: offset) == Self.magic, isIntact(bytes, offset..<start),
      let entry = PackEntry(in: bytes, at: offset + 4, offset: offset), entry.end <= bytes.count,
      bytes.number(at: offset + 47) == checksum(of: bytes, start..<entry.end)
    else { return nil }
    return entry
  }

  // MARK: The index

  func index(of entries: [PackEntry]) -> ByteBuffer {
    var bytes = ByteBuffer(capacity: 8 + entries.count * Self.indexEntryBytes)
    bytes.append(littleEndian: Self.magic)
    for entry in entries { entry.append(to: &bytes) }
    appendChecksum(to: &bytes)
    return bytes
  }

  /// Returns nil if the index is damaged.
  func entries(inIndex index: ByteBuffer) -> [PackEntry]? {
    index.withReadableBytes { bytes in
      guard bytes.count >= 8, (bytes.count - 8).isMultiple(of: Self.indexEntryBytes),
        bytes.number(at: 0) == Self.magic,
        isIntact(bytes, 0..<bytes.count)
      else { return nil }
      var entries: [PackEntry] = []
      for start in stride(from: 4, to: bytes.count - 4, by: Self.indexEntryBytes) {
        guard let entry = PackEntry(in: bytes, at: start), entry.offset >= entries.last?.end ?? 0
        else { return nil }
        entries.append(entry)
      }
      return entries
    }
  }

  // MARK: Removals

  func removals(of offsets: [Int], leaving liveBytes: Int) -> ByteBuffer {
    var bytes = ByteBuffer(capacity: offsets.count * Self.removalBytes)
    for offset in offsets {
      // The offset is inverted, since with a salt of 0 an entry of zeros would be valid and remove the first
      // record.
      bytes.append(littleEndian: ~UInt32(offset))
      bytes.append(littleEndian: UInt32(clamping: liveBytes))
      appendChecksum(to: &bytes, from: bytes.count - 8)
    }
    return bytes
  }

  /// Returns the offsets of the entries that a list of removals does not name. Damaged removals are skipped,
  /// so their chunks reappear as orphans.
  func offsets(of entries: [PackEntry], notInRemovals removals: ByteBuffer) -> Set<Int> {
    var offsets = Set(entries.map(\.offset))
    guard let lowest = offsets.min(), let highest = offsets.max() else { return [] }
    removals.withReadableBytes { bytes in
      for start in stride(from: 0, through: bytes.count - Self.removalBytes, by: Self.removalBytes) {
        let offset = Int(~bytes.number(at: start, UInt32.self))
        // The range check keeps the search for a single chunk cheap.
        guard offset >= lowest, offset <= highest, offsets.contains(offset) else { continue }
        if isIntact(bytes, start..<start + Self.removalBytes) { offsets.remove(offset) }
      }
    }
    return offsets
  }

  /// Returns the live bytes that the last intact removal records, or nil if no removal is intact.
  func liveBytes(inRemovals removals: ByteBuffer) -> Int? {
    removals.withReadableBytes { bytes in
      stride(from: 0, through: bytes.count - Self.removalBytes, by: Self.removalBytes).reversed()
        .first { isIntact(bytes, $0..<$0 + Self.removalBytes) }.map {
          Int(bytes.number(at: $0 + 4, UInt32.self))
        }
    }
  }
}

extension PackEntry {
  /// Reads an entry of an index or a locator.
  init?(in bytes: UnsafeRawBufferPointer, at start: Int) {
    self.init(
      in: bytes, at: start, offset: Int(bytes.number(at: start + PackedName.byteCount + 4, UInt32.self)))
  }

  func append(to bytes: inout ByteBuffer) {
    name.append(to: &bytes)
    bytes.append(littleEndian: UInt32(chunkBytes))
    bytes.append(littleEndian: UInt32(offset))
  }

  /// Reads a name and the length after it.
  fileprivate init?(in bytes: UnsafeRawBufferPointer, at start: Int, offset: Int) {
    let count = Int(bytes.number(at: start + PackedName.byteCount, UInt32.self))
    guard let name = PackedName(in: bytes, at: start), count <= Pack.chunkBytesMaximum else { return nil }
    self.init(name: name, offset: offset, chunkBytes: count)
  }
}

extension UnsafeRawBufferPointer {
  func number<Value: FixedWidthInteger & BitwiseCopyable>(
    at offset: Int, _: Value.Type = Value.self
  ) -> Value {
    Value(littleEndian: loadUnaligned(fromByteOffset: offset, as: Value.self))
  }
}
