import Core
import Disk
import ErasureCoding
import Runtime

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
  func readLocally(_ pieces: [ShardRange]) async throws(ErasureError) -> LocalRecord {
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
