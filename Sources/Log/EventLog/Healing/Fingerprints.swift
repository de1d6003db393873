public import Core
import Disk

/// The file `fingerprints`, by which a replicated partition recognizes its own files. All calls block.
///
/// A segment of another topic has valid checksums, and so has a segment from before a compaction. Without
/// this list, a disk that misplaces or forgets a write could change records unnoticed. A segment without an
/// entry is not checked, so an entry is withdrawn before its segment is replaced.
public struct Fingerprints {
  enum Kind: UInt32 {
    /// A segment's size and the checksum of its first batch. The size is 0 for the active segment.
    case segment = 1
    case withdrawnSegment, snapshot, purgedEnd
    /// Retention has deleted the segments before the offset.
    case firstSegment
  }

  struct Entry: Hashable {
    let kind: Kind
    let offset: Int64
    var bytes: Int64 = 0
    var checksum: UInt32 = 0
  }

  enum Verdict { case matches, shorter, foreign }

  static let fileName = "fingerprints"
  /// The size of an entry, chosen so that no entry spans two sectors.
  private static let entryBytes = 32

  private var segments: [Int64: Entry] = [:]
  private var others: Set<Entry> = []
  /// False if entries may have been lost, in which case a missing entry does not prove that a file is
  /// foreign.
  private var isWhole = false

  /// - Parameter owner: a checksum of the topic's ID and the partition's index.
  public init(parsing bytes: ByteBuffer?, owner: UInt32) {
    guard var rest = bytes else { return }
    isWhole = rest.count.isMultiple(of: Self.entryBytes)
    while rest.count >= Self.entryBytes {
      let stored = rest.split(Self.entryBytes)
      // A power cut leaves zeros in place of an entry that was not synced.
      if stored.withReadableBytes({ BatchScanner.leadingZeros($0) }) == Self.entryBytes { continue }
      let entry = stored.withReadableBytes { memory -> Entry? in
        guard let start = memory.baseAddress, let kind = Kind(rawValue: start.bigEndian(at: 0)) else {
          return nil
        }
        return Entry(
          kind: kind, offset: start.bigEndian(at: 4), bytes: start.bigEndian(at: 12),
          checksum: start.bigEndian(at: 20))
      }
      guard let entry, entry.offset >= 0, Self.encode([entry], owner: owner) == stored else {
        // The lost entry may have withdrawn an earlier entry, so the earlier entries of segments cannot be
        // trusted.
        isWhole = false
        segments = [:]
        continue
      }
      switch entry.kind {
      case .segment: segments[entry.offset] = entry
      case .withdrawnSegment: segments[entry.offset] = nil
      case .snapshot, .purgedEnd, .firstSegment: others.insert(entry)
      }
    }
  }

  init(of directory: SegmentDirectory) throws(FileError) {
    self.init(parsing: try directory.contentsIfAny(Self.fileName), owner: try Self.owner(of: directory))
  }

  static func owner(of directory: SegmentDirectory) throws(FileError) -> UInt32 {
    var identity = try directory.contentsIfAny(SegmentDirectory.metadataName) ?? ByteBuffer()
    identity.append(bigEndian: Int64(directory.partition.index))
    return CRC32C.checksum(of: identity.readable)
  }

  private static func encode(_ entries: [Entry], owner: UInt32) -> ByteBuffer {
    var all = ByteBuffer()
    for entry in entries {
      var bytes = ByteBuffer(capacity: entryBytes)
      bytes.append(bigEndian: entry.kind.rawValue)
      for number in [entry.offset, entry.bytes] { bytes.append(bigEndian: number) }
      for number in [entry.checksum, owner] { bytes.append(bigEndian: number) }
      all.append(bytes)
      all.append(bigEndian: CRC32C.checksum(of: bytes.readable))
    }
    return all
  }

  // MARK: Recording

  /// Appends an entry, if the partition has a `fingerprints` file. An entry for the active segment is not
  /// worth a sync.
  static func add(to directory: SegmentDirectory, _ entry: () throws(FileError) -> Entry?) throws(FileError) {
    let path = directory.path / fileName
    guard try directory.files.exists(path), let entry = try entry() else { return }
    do throws(FileError) {
      let file = try directory.files.open(path, [.write, .append])
      let bytes = encode([entry], owner: try owner(of: directory))
      try file.append(bytes.readable)
      if entry.kind != .segment || entry.bytes > 0 { try file.syncData() }
      try file.close()
    } catch {
      // Deleting is the remedy for a full disk, so it must not need space.
      guard error.isOutOfSpace else { throw error }
      try remove(from: directory)
    }
  }

  /// Adds the entry of a segment, whose first batch must be committed.
  static func add(segment base: Int64, isSealed: Bool, to directory: SegmentDirectory) throws(FileError) {
    try add(to: directory) { () throws(FileError) in
      try entry(ofSegment: base, isSealed: isSealed, in: directory)
    }
  }

  /// Completes the entry of the active segment, whose file may have been damaged or replaced since the first commit.
  static func seal(_ segment: SegmentWriter, in directory: SegmentDirectory) throws(FileError) {
    try add(to: directory) { () throws(FileError) in
      var entry = try Fingerprints(of: directory).segments[segment.base]
      if entry == nil { entry = try Self.entry(ofSegment: segment.base, isSealed: true, in: directory) }
      entry?.bytes = Int64(segment.bytes)
      return entry
    }
  }

  static func withdraw(segment base: Int64, from directory: SegmentDirectory) throws(FileError) {
    try add(to: directory) { Entry(kind: .withdrawnSegment, offset: base) }
  }

  /// Removes the `fingerprints` file, so that the next recovery of a replicated partition accepts the other
  /// files as they are.
  static func remove(from directory: SegmentDirectory) throws(FileError) {
    if try directory.files.exists(directory.path / fileName) {
      try directory.files.removeDurably(directory.path / fileName)
    }
  }

  static func entry(ofSnapshot bytes: ByteBuffer, at offset: Int64) -> Entry {
    Entry(kind: .snapshot, offset: offset, checksum: CRC32.checksum(of: bytes.readable))
  }

  /// Computes a segment's entry from its file; nil if the segment is missing, or does not begin with a valid
  /// batch.
  private static func entry(
    ofSegment base: Int64, isSealed: Bool, in directory: SegmentDirectory, trusting known: UInt32? = nil
  )
    throws(FileError) -> Entry?
  {
    guard
      let file = try FileError.nilIfNotFound({ () throws(FileError) in
        try directory.files.open(directory.log(base), .read)
      })
    else { return nil }
    var first = ByteBuffer()
    let bytes = try file.status().bytes
    try file.extend(&first, to: RecordBatchHeader.byteCount, at: 0)
    guard let header = BatchDetector.header(first), header.totalBytes <= bytes else { return nil }
    if header.crc != known {
      try file.extend(&first, to: header.totalBytes, at: 0)
      guard first.count == header.totalBytes,
        first.withReadableBytes({ RecordBatch.checksumIsRight(header, $0) })
      else { return nil }
    }
    return Entry(kind: .segment, offset: base, bytes: isSealed ? Int64(bytes) : 0, checksum: header.crc)
  }

  /// The entries for the producer snapshots and `purged-end`, with the paths of those files.
  private static func sideFiles(of directory: SegmentDirectory) throws(FileError) -> [(
    entry: Entry, path: FilePath
  )] {
    var found: [(entry: Entry, path: FilePath)] = []
    if case .offset(let end) = try ChecksummedOffset.load(
      directory.purgedEnd, magic: PurgedEnd.magic, from: directory.files)
    {
      found.append((Entry(kind: .purgedEnd, offset: end), directory.purgedEnd))
    }
    for offset in try ProducerSnapshots(directory: directory).offsets() {
      let path = directory.snapshot(offset)
      if let bytes = try directory.contentsIfAny(path.name) {
        found.append((entry(ofSnapshot: bytes, at: offset), path))
      }
    }
    return found
  }

  /// Adds the missing entries after a recovery that has found no damage, and drops outdated entries when
  /// there are many.
  func complete(for recovered: RecoveredPartition, in directory: SegmentDirectory) throws(FileError) {
    var entries = try Self.sideFiles(of: directory).map(\.entry)
    if recovered.segments[0].base > 0 {
      entries.append(Entry(kind: .firstSegment, offset: recovered.segments[0].base))
    }
    for base in recovered.segments.map(\.base) where base < recovered.highWatermark {
      let isSealed = base != recovered.segments.last?.base
      if let known = segments[base], known.bytes > 0 && isSealed || known.bytes == 0 && !isSealed {
        entries.append(known)
      } else if let entry = try Self.entry(ofSegment: base, isSealed: isSealed, in: directory) {
        entries.append(entry)
      }
    }
    let known = others.union(segments.values)
    let path = directory.path / Self.fileName
    if isWhole && known.isSuperset(of: entries) && known.count < 2 * entries.count + 100 { return }
    if entries.isEmpty { return try directory.files.open(path, [.write, .create, .truncate]).close() }
    try directory.files.replace(
      atomically: path, with: Self.encode(entries, owner: try Self.owner(of: directory)))
  }

  // MARK: Checking

  /// The base of the first segment that retention has not deleted; nil if entries may have been lost.
  var firstSegment: Int64? {
    isWhole ? others.filter { $0.kind == .firstSegment }.map(\.offset).max() ?? 0 : nil
  }

  func verdict(onSegment base: Int64, in directory: SegmentDirectory) throws(FileError) -> Verdict {
    guard let known = segments[base],
      let found = try Self.entry(
        ofSegment: base, isSealed: known.bytes > 0, in: directory, trusting: known.checksum)
    else { return .matches }
    return found == known
      ? .matches : found.checksum == known.checksum && found.bytes < known.bytes ? .shorter : .foreign
  }

  func damage(ofSegment base: Int64, in directory: SegmentDirectory) throws(FileError) -> Corruption? {
    guard try verdict(onSegment: base, in: directory) == .foreign else { return nil }
    return Corruption(
      partition: directory.partition, segment: directory.log(base), position: 0,
      expected: "the segment that this node has written", found: "another one, or another version")
  }

  /// The paths of producer snapshots and of `purged-end` that have no matching entry, and so do not belong to
  /// these segments.
  func foreignSideFiles(in directory: SegmentDirectory) throws(FileError) -> [FilePath] {
    isWhole ? try Self.sideFiles(of: directory).filter { !others.contains($0.entry) }.map(\.path) : []
  }
}

extension SegmentDirectory {
  fileprivate func contentsIfAny(_ name: String) throws(FileError) -> ByteBuffer? {
    try FileError.nilIfNotFound { () throws(FileError) in
      try files.contents(of: path / name, bytesMaximum: Int(Int32.max))
    }
  }
}
