public import Core
import Disk
import ErasureCoding
import Runtime

/// An open erasure-coded volume: its index, and its shards in one directory. A server with several disks has
/// one for each that has shards. Any thread and event loop may use it. docs/internals/erasure-coding.md describes the
/// design.
public final class ErasureVolume: Sendable {
  public let id: VolumeID
  /// Empty for the default collection.
  public let collection: String
  public let paths: VolumePaths
  /// The description, with the erasure coding parameters.
  public let info: VolumeInfo
  /// Number of shards on all servers.
  public let counts: ShardCounts
  public let version: NeedleVersion

  let parts: VolumeDependencies
  let code: ReedSolomon
  let reconstructor: ShardReconstructor
  /// Locations of needles, and deletions.
  let shardIndex: ShardIndex
  let state = LockedValue(State())

  struct State {
    var isClosed = false
    var shards: [Int: ShardFile] = [:]
    var failed: Set<Int> = []
  }

  /// Opens a volume by its index. Its shards have to be mounted. Blocks.
  ///
  /// - Parameters:
  ///   - paths: directories of the shards and of the index.
  ///   - siblings: the same volume in other directories of this server. Those with the same index file share
  ///     it, and so know of all deletions.
  public static func open(
    _ paths: VolumePaths, _ parts: VolumeDependencies, besides siblings: [ErasureVolume] = []
  ) throws(ErasureError) -> ErasureVolume {
    let files = parts.files
    guard
      let paths = try ErasureError.wrapFileErrors({ () throws(FileError) in try paths.withShardIndex(files) })
    else {
      throw .noIndex(paths.id)
    }
    let info = try withNeedles { () throws(NeedleError) in try paths.shardInfo(files) } ?? VolumeInfo()
    guard let version = NeedleVersion(rawValue: UInt8(clamping: info.version == 0 ? 3 : info.version)) else {
      throw .needle(.unsupportedVersion(info.version))
    }
    let index = paths.path(.shardIndex)
    let shared = siblings.map(\.shardIndex).first { $0.paths.path(.shardIndex) == index }
    let shardIndex = try ErasureError.wrapFileErrors { () throws(FileError) in
      if let shared { return shared }
      return try ShardIndex(paths, parts)
    }
    return ErasureVolume(paths, parts, info, version, shardIndex)
  }

  private init(
    _ paths: VolumePaths, _ parts: VolumeDependencies, _ info: VolumeInfo, _ version: NeedleVersion,
    _ shardIndex: ShardIndex
  ) {
    id = paths.id
    collection = paths.collection
    self.paths = paths
    self.parts = parts
    self.info = info
    self.version = version
    counts = ShardCounts(info.shards)
    code = ReedSolomon(counts)
    reconstructor = ShardReconstructor(code)
    self.shardIndex = shardIndex
  }

  /// Encoding time in nanoseconds since 1970, which distinguishes shards of different encodings; 0 if
  /// unknown.
  public var encodedAt: Int64 { info.shards?.encodedAt ?? 0 }

  /// True when the description has an expiry before the encoding. The expiry is counted from the encoding, so
  /// the description, which has no checksum, is damaged.
  private var hasInvalidExpiry: Bool {
    info.expiresAt > 0 && info.expiresAt < UInt64(max(encodedAt / 1_000_000_000, Self.earliestEncoding))
  }

  /// Expiry in seconds since 1970; 0 for none, and for an invalid one.
  var expiresAt: UInt64 { hasInvalidExpiry ? 0 : info.expiresAt }

  /// A time before all encodings, in seconds since 1970, for descriptions that do not have theirs.
  private static let earliestEncoding: Int64 = 1_000_000_000

  /// False for a volume that was empty when it was encoded, and so has an empty index.
  var hadRecords: Bool { info.dataFileBytes != Superblock.bytes }

  /// The damage that shows in the description and in the lengths of the files, and its remedy; nil if there is none.
  public var evidentDamage: String? {
    if hasInvalidExpiry { return "ignoring an expiry before the encoding: correct expireAtSec in the .vif" }
    if shardIndex.rows.count == 0 && hadRecords || shardIndex.rows.hasPartialRow {
      return "the .ecx is empty or truncated: copy the .ecx from another server"
    }
    do {
      let bytes = try layout().shardBytes
      let wrong = shards.filter { $0.bytes != bytes }.map(\.shard)
      return wrong.isEmpty
        ? nil : "shards \(wrong) do not have \(bytes) bytes: run ec.scrub, and rebuild the damaged shards"
    } catch {
      return "\(error)"
    }
  }

  /// True when shards with this encoding time may belong to the volume. If a time is unknown (0), only the
  /// checksums of needles can tell.
  public func matches(encodedAt time: Int64) -> Bool {
    time == encodedAt || time == 0 || encodedAt == 0
  }

  /// Closes the volume. Running reads finish, later calls fail.
  public func close() {
    state.withLock { state in
      state.isClosed = true
      state.shards = [:]
    }
  }

  // MARK: Shards

  /// Mounted shards and their lengths, in order of their numbers.
  public var shards: [(shard: Int, bytes: Int)] {
    state.withLock { $0.shards.map { ($0.key, $0.value.bytes) } }.sorted { $0.shard < $1.shard }
  }

  /// Mounted shards that were unreadable or corrupt since they were mounted, and have to be rebuilt.
  public var failedShards: [Int] { state.withLock { $0.failed.sorted() } }

  /// Mounts a shard. If it is mounted already, its current file is opened. Blocks.
  public func mount(_ shard: Int) throws(ErasureError) {
    let file: File
    do {
      file = try parts.files.open(paths.shardPath(shard), .read)
    } catch {
      throw error.isNotFound ? .shardNotFound(id, shard: shard) : .file(error)
    }
    let bytes = try ErasureError.wrapFileErrors { () throws(FileError) in try file.status().bytes }
    // A failed copy leaves an empty file.
    guard shard >= 0, shard < counts.all, bytes > 0 else { throw .shardNotFound(id, shard: shard) }
    let isOpen = state.withLock { state in
      if state.isClosed { return false }
      state.shards[shard] = ShardFile(file: file, bytes: bytes)
      state.failed.remove(shard)
      return true
    }
    guard isOpen else { throw .stopped(id) }
  }

  /// Unmounts a shard and keeps its file.
  ///
  /// - Returns: true if it was mounted.
  @discardableResult
  public func unmount(_ shard: Int) -> Bool {
    state.withLock { state in
      state.failed.remove(shard)
      return state.shards.removeValue(forKey: shard) != nil
    }
  }

  /// The layout of the data. A shard has to be mounted if the description lacks the length of the data.
  public func layout() throws(ErasureError) -> ShardLayout {
    try ShardLayout(info, counts, id, shardBytes: state.withLock { $0.shards.values.first?.bytes })
  }

  /// Reads a range of a mounted shard for another server; fewer bytes at its end.
  public func readShard(_ piece: ShardRange) async throws(ErasureError) -> ByteBuffer {
    guard let shard = state.withLock({ $0.shards[piece.shard] }) else {
      throw .shardNotFound(id, shard: piece.shard)
    }
    return try await parts.pool.onShards { () throws(ErasureError) in
      try ErasureError.wrapFileErrors { () throws(FileError) in
        var bytes = ByteBuffer()
        let count = max(0, min(piece.count, shard.bytes - piece.offset))
        try shard.file.read(into: &bytes, count: count, at: piece.offset)
        return bytes
      }
    }
  }

  // MARK: Needles

  /// The index row of a live needle. May block for a page of the index.
  public func locate(_ needle: NeedleID) throws(ErasureError) -> IndexEntry {
    if state.withLock({ $0.isClosed }) { throw .stopped(id) }
    let (found, isDeleted) = shardIndex.find(needle)
    guard let row = found, row.offset != 0 else { throw .needle(.notFound(needle)) }
    if isDeleted || row.size < 0 { throw .needle(.alreadyDeleted(needle)) }
    return row
  }

  /// Like `locate`, without blocking the caller's thread.
  public func find(_ needle: NeedleID) async throws(ErasureError) -> IndexEntry {
    if shardIndex.rows.isInMemory(for: needle) { return try locate(needle) }
    return try await parts.pool.onShards { [self] () throws(ErasureError) in try locate(needle) }
  }

  /// The whole index, without the deletions that are still in the journal; nil when the volume is closed.
  public var index: SortedIndexFile? { state.withLock { $0.isClosed } ? nil : shardIndex.rows }

  /// Number of needles in the index, including deleted ones.
  public var needleCount: Int { index?.count ?? 0 }

  /// Number of deletions in the journal.
  public var deletedCount: Int { shardIndex.deletedCount }
}

extension VolumePaths {
  /// The description of an erasure-coded volume, which is beside the shards or beside the index.
  func shardInfo(_ files: any FileSystem) throws(NeedleError) -> VolumeInfo? {
    var info = try VolumeInfo.load(files, from: path(.info))
    if info == nil { info = try VolumeInfo.load(files, from: indexDirectory / path(.info).name) }
    if let described = info, let counts = correctedCounts(of: described, files) {
      info?.shards?.dataShards = UInt32(counts.data)
      info?.shards?.parityShards = UInt32(counts.parity)
    }
    return info
  }

  /// The counts in the file of checksums, if one count is all that the description disagrees on. That file has a checksum of its
  /// own, and the description has none. Any further difference means that the file is left from another encoding.
  private func correctedCounts(of info: VolumeInfo, _ files: any FileSystem) -> ShardCounts? {
    do {
      let file = try files.contents(of: shardChecksumsPath, bytesMaximum: ShardChecksums.fileBytesMaximum)
      guard let shards = info.shards, let checksums = try ShardChecksums.parse(file) else { return nil }
      let counts = checksums.counts
      guard (Int(shards.dataShards) == counts.data) != (Int(shards.parityShards) == counts.parity),
        shards.blockBytes == checksums.blockBytes,
        try ShardLayout(info, counts, id, shardBytes: nil).shardBytes == checksums.rows.first?.shardBytes
      else { return nil }
      return counts
    } catch {
      // The checksums are optional, and the operations that use them report a file that cannot be read.
      return nil
    }
  }
}

extension ShardLayout {
  /// Upper limit of all volumes.
  private static let volumeBytesMaximum = OffsetWidth.five.volumeBytesMaximum

  /// The layout given by a volume's description, and by the length of a shard if the description lacks that
  /// of the data.
  init(_ info: VolumeInfo, _ counts: ShardCounts, _ id: VolumeID, shardBytes: Int?) throws(ErasureError) {
    let blockBytes = Int(info.shards?.blockBytes ?? 0)
    guard 0...Self.volumeBytesMaximum ~= blockBytes, blockBytes % ShardBlocks.unit == 0,
      info.dataFileBytes <= Self.volumeBytesMaximum
    else { throw .unknownLayout(id, "\(info.dataFileBytes) bytes in blocks of \(blockBytes)") }
    let blocks = blockBytes == 0 ? ShardBlocks.striped : .uniform(blockBytes)
    if info.dataFileBytes > 0 {
      self.init(dataShards: counts.data, dataBytes: Int(info.dataFileBytes), blocks: blocks)
    } else if let shardBytes {
      self.init(dataShards: counts.data, shardBytes: shardBytes, blocks: blocks)
    } else {
      throw .unknownLayout(id, "neither the description nor a shard gives the length of the data")
    }
  }
}

extension ErasureVolume {
  /// Deletes a needle durably. Does nothing if it is deleted already.
  ///
  /// Shards are immutable, so the deletion is recorded in a journal beside the index. This server then
  /// reports it to others that read its shards.
  public func delete(_ needle: NeedleID) async throws(ErasureError) {
    try await shardIndex.delete { [self] () throws(ErasureError) in try isLive(needle) ? [needle] : [] }
  }

  /// Applies deletions that another server has recorded.
  public func applyDeletions(_ needles: [NeedleID]) async throws(ErasureError) {
    try await shardIndex.delete { [self] () throws(ErasureError) in
      var live: Set<NeedleID> = []
      for needle in needles {
        do throws(ErasureError) {
          if try isLive(needle) { live.insert(needle) }
        } catch {
          guard case .needle(.notFound) = error else { throw error }
        }
      }
      return live.sorted()
    }
  }

  private func isLive(_ needle: NeedleID) throws(ErasureError) -> Bool {
    do {
      _ = try locate(needle)
      return true
    } catch {
      if case .needle(.alreadyDeleted) = error { return false }
      throw error
    }
  }

  /// True when this server knows that the needle was deleted. Does not block the caller's thread.
  public func hasDeletion(of needle: NeedleID) async throws(ErasureError) -> Bool {
    do {
      _ = try await find(needle)
      return false
    } catch {
      switch error {
      case .needle(.alreadyDeleted): return true
      case .needle(.notFound): return false
      default: throw error
      }
    }
  }

  /// Like `hasDeletion(of:)`, but may block for a page of the index.
  public func isDeleted(_ needle: NeedleID) -> Bool {
    let (row, isDeleted) = shardIndex.find(needle)
    return isDeleted || row.map { $0.size < 0 } == true
  }

}

// MARK: Reading

extension ErasureVolume {

  /// Reads the needle of an index row. Missing shards are reconstructed from others. If the needle is
  /// corrupt, `NeedleRepair` looks for correct shards.
  public func read(
    _ row: IndexEntry, from others: some ShardSource = EmptyShardSource()
  ) async throws(ErasureError) -> Needle {
    let length = version.recordBytes(size: row.size)
    let layout = try layout()
    guard row.offset + length <= layout.dataShards * layout.shardBytes else {
      throw .needle(.malformed("needle \(row.id) is beyond the end of the volume"))
    }
    let pieces = layout.pieces(of: row.offset..<(row.offset + length))
    let ranges = ShardRangeReader(volume: self, needle: row.id, others: others)
    let local = try await readLocally(pieces)
    let record: ByteBuffer
    if let whole = local.whole {
      record = whole
    } else {
      var found = local.found(of: pieces)
      for (index, piece) in pieces.enumerated() where found[index] == nil {
        found[index] = try await ranges.read(piece)
      }
      record = ByteBuffer(joining: found.compactMap(\.self))
    }
    do {
      return try decode(record, row)
    } catch {
      guard error.isCorruption else { throw .needle(error) }
      return try await NeedleRepair(row: row, pieces: pieces, ranges: ranges, failure: error).run()
    }
  }

  /// Decodes a record, and checks that it is that of the row's needle.
  func decode(_ record: ByteBuffer, _ row: IndexEntry) throws(NeedleError) -> Needle {
    let needle = try Needle(record: record, version: version, expectedSize: row.size)
    guard needle.id == row.id else { throw .malformed("a record of needle \(needle.id), not \(row.id)") }
    if let end = needle.expiresAt, UInt64(max(0, parts.time.wall.nanoseconds)) >= end {
      throw .expired(row.id)
    }
    return needle
  }

  // MARK: Mounted shards

  /// Limit for reads from the page cache on the caller's thread.
  private static let cachedBytesMaximum = 256 << 10

  /// Reads ranges of mounted shards; nil for shards that are not mounted or unreadable.
  func readLocal(_ pieces: [ShardRange]) async throws(ErasureError) -> [ByteBuffer?] {
    let files = state.withLock { state in
      pieces.map { piece in
        // A truncated shard does not have all ranges.
        state.shards[piece.shard].flatMap { $0.bytes - piece.offset >= piece.count ? $0.file : nil }
      }
    }
    if files.allSatisfy({ $0 == nil }) { return [ByteBuffer?](repeating: nil, count: pieces.count) }
    var found: [ByteBuffer?] = []
    if pieces.reduce(0, { $0 + $1.count }) <= Self.cachedBytesMaximum {
      found = zip(pieces, files).map { piece, file in file.flatMap { readCached(piece, $0) } }
      if zip(found, files).allSatisfy({ $0 != nil || $1 == nil }) { return found }
    }
    return try await parts.pool.onShards { [self] () throws(ErasureError) in
      zip(pieces, files).map { piece, file in file.flatMap { readBlocking(piece, $0) } }
    }
  }

  private func readCached(_ piece: ShardRange, _ file: File) -> ByteBuffer? {
    var bytes = ByteBuffer(capacity: piece.count)
    do {
      try bytes.withWritableBytes(minimum: piece.count) { memory throws(FileError) in
        try file.readCached(
          into: UnsafeMutableRawBufferPointer(rebasing: memory[..<piece.count]), at: piece.offset)
          ?? 0
      }
    } catch {
      // The pool reads again and detects the error.
      return nil
    }
    return bytes.count == piece.count ? bytes : nil
  }

  /// An unreadable shard counts as missing, and is recorded as failed.
  private func readBlocking(_ piece: ShardRange, _ file: File) -> ByteBuffer? {
    var bytes = ByteBuffer(capacity: piece.count)
    do {
      try file.read(exactly: piece.count, into: &bytes, at: piece.offset)
      return bytes
    } catch {
      recordFailed([piece.shard])
      return nil
    }
  }

  /// Records mounted shards that are unreadable or corrupt.
  func recordFailed(_ shards: some Sequence<Int>) {
    state.withLock { state in
      for shard in shards where state.shards[shard] != nil { state.failed.insert(shard) }
    }
  }
}

extension NeedleError {
  /// True when the data is not what was written.
  fileprivate var isCorruption: Bool {
    switch self {
    case .checksum, .sizeMismatch, .malformed: true
    default: false
    }
  }
}

extension ByteBuffer {
  /// Joins buffers. A single one is not copied.
  init(joining buffers: [ByteBuffer]) {
    if buffers.count == 1 {
      self = buffers[0]
      return
    }
    self.init(capacity: buffers.reduce(0) { $0 + $1.count })
    for buffer in buffers { append(buffer) }
  }
}

/// A record, as far as the shards of one directory have it.
struct LocalRecord: Sendable {
  /// As long as the record. The bytes of missing pieces are undefined.
  private let bytes: ByteBuffer
  /// For each piece of the record, true when it is in `bytes`.
  fileprivate let isRead: [Bool]

  fileprivate init(bytes: ByteBuffer, isRead: [Bool]) {
    self.bytes = bytes
    self.isRead = isRead
  }

  /// The complete record; nil when a piece is missing.
  var whole: ByteBuffer? { isRead.allSatisfy(\.self) ? bytes : nil }

  /// The pieces; nil for missing ones.
  func found(of pieces: [ShardRange]) -> [ByteBuffer?] {
    var offset = 0
    return zip(pieces, isRead).map { piece, isRead in
      defer { offset += piece.count }
      return isRead ? bytes.slice(from: offset, count: piece.count) : nil
    }
  }
}

extension ErasureVolume {
  /// Source of a piece of a record.
  private enum PieceSource {
    case file(File)
    /// As many other shards as the code needs.
    case others([ShardReconstructor.Source])
    case none
  }

  /// Reads a record from mounted shards. Pieces of lost shards are reconstructed only from data in memory:
  /// another server may have the shard, and one read over the network is faster than many from the disk.
  private func readLocally(_ pieces: [ShardRange]) async throws(ErasureError) -> LocalRecord {
    let sources = state.withLock { state in pieces.map { source(of: $0, in: state) } }
    let readBytes = zip(pieces, sources).reduce(0) { sum, next in
      switch next.1 {
      case .file: sum + next.0.count
      case .others: sum + next.0.count * counts.data
      case .none: sum
      }
    }
    if readBytes <= Self.cachedBytesMaximum {
      let record = try read(pieces, from: sources, mayWait: false)
      let needsDisk = zip(record.isRead, sources).contains { isRead, source in
        if case .file = source { !isRead } else { false }
      }
      if !needsDisk { return record }
    }
    return try await parts.pool.onShards { [self] () throws(ErasureError) in
      try read(pieces, from: sources, mayWait: true)
    }
  }

  private func source(of piece: ShardRange, in state: State) -> PieceSource {
    // A truncated shard does not have all ranges.
    if let shard = state.shards[piece.shard], shard.bytes - piece.offset >= piece.count {
      return .file(shard.file)
    }
    let others = reconstructionSources(of: piece, in: state)
    return others.isEmpty ? .none : .others(others)
  }

  /// - Parameter mayWait: allows reading mounted shards from the disk.
  private func read(
    _ pieces: [ShardRange], from sources: [PieceSource], mayWait: Bool
  ) throws(ErasureError) -> LocalRecord {
    let length = pieces.reduce(0) { $0 + $1.count }
    var bytes = ByteBuffer(capacity: length)
    var isRead: [Bool] = []
    isRead.reserveCapacity(pieces.count)
    try bytes.withWritableBytes(minimum: length) { memory throws(ErasureError) in
      var offset = 0
      for (piece, source) in zip(pieces, sources) {
        let target = UnsafeMutableRawBufferPointer(rebasing: memory[offset..<(offset + piece.count)])
        offset += piece.count
        switch source {
        case .file(let file): isRead.append(read(piece, of: file, into: target, mayWait: mayWait))
        case .others(let others):
          isRead.append(
            try reconstruct(piece, from: others, into: target, cachedOnly: true, mayBlock: mayWait))
        case .none: isRead.append(false)
        }
      }
      return length
    }
    return LocalRecord(bytes: bytes, isRead: isRead)
  }

  /// An unreadable shard counts as missing, and is recorded as failed.
  private func read(
    _ piece: ShardRange, of file: File, into target: UnsafeMutableRawBufferPointer, mayWait: Bool
  ) -> Bool {
    do {
      if try file.readCached(into: target, at: piece.offset) == target.count { return true }
      guard mayWait else { return false }
      try file.read(exactly: target, at: piece.offset)
      return true
    } catch {
      // After a read without waiting, the pool reads again and detects the error.
      if mayWait { recordFailed([piece.shard]) }
      return false
    }
  }
}
