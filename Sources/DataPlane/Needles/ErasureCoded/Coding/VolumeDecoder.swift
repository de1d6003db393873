import Core
public import Disk
import ErasureCoding
import Runtime

/// Decodes an erasure-coded volume to a data file and an index. The shards remain, and take precedence until
/// they are removed, so a crash loses nothing.
public struct VolumeDecoder: Sendable {
  private let parts: VolumeDependencies

  public init(_ parts: VolumeDependencies) { self.parts = parts }

  /// Result of a decoding.
  public struct Outcome: Hashable, Sendable {
    /// Number of live needles.
    public var needles = 0
    /// Length of the data file.
    public var dataBytes = Superblock.bytes
    /// Bytes of live needles. A vacuum frees the others.
    public var liveBytes = Superblock.bytes
  }

  /// Writes the data file, and an index of the live needles. Neither the volume nor its shards may change
  /// meanwhile. The data of deleted needles remains until a vacuum.
  ///
  /// The caller removes the shards after a success, and after `noLiveNeedles`. So both require that every
  /// live needle is intact, and that the index accounts for the data.
  ///
  /// - Parameters:
  ///   - paths: paths of the shards and of the volume.
  ///   - otherDirectories: other directories with shards.
  ///   - deleted: deleted needles that are not in the journal.
  @discardableResult
  public func run(
    _ paths: VolumePaths, otherDirectories: [FilePath] = [], without deleted: Set<NeedleID> = []
  ) async throws(ErasureError) -> Outcome {
    let parts = parts
    let (info, shards, checksums, needles) = try await parts.pool.onShards { () throws(ErasureError) in
      guard
        let indexed = try ErasureError.wrapFileErrors({ () throws(FileError) in
          try paths.withShardIndex(parts.files)
        })
      else {
        throw .noIndex(paths.id)
      }
      let info =
        try withNeedles { () throws(NeedleError) in try indexed.shardInfo(parts.files) } ?? VolumeInfo()
      let counts = ShardCounts(info.shards)
      let shards = try ErasureError.wrapFileErrors { () throws(FileError) in
        try ShardSet(paths, counts, otherDirectories: otherDirectories, parts.files)
      }
      let needles = try ErasureError.wrapFileErrors { () throws(FileError) in
        try LiveEntries(
          rows: SortedIndexFile(parts.files.open(indexed.path(.shardIndex), .read), width: parts.offsetWidth),
          deleted: ShardJournal.open(parts.files, at: indexed.path(.shardJournal)).1.union(deleted))
      }
      var checksums: ShardChecksums?
      do throws(ErasureError) { checksums = try ShardChecksums.load(paths, counts, parts.files) } catch {
        // Each live needle is verified against its own checksum below.
        guard case .unusableChecksums = error else { throw error }
      }
      return (info, shards, checksums, needles)
    }
    let layout = try ShardLayout(info, shards.counts, paths.id, shardBytes: shards.majorityBytes)
    let version = NeedleVersion(rawValue: UInt8(clamping: info.version)) ?? .three
    let outcome = try await parts.pool.onShards { () throws(ErasureError) in
      try Self.extent(of: needles, version, layout, paths.id)
    }
    let new = try await writeData(paths, shards, checksums, layout)
    try await parts.pool.onShards { () throws(ErasureError) in
      try Self.verify(new.file(0), bytes: layout.certainBytes, needles, version, paths.id)
      guard outcome.needles > 0 else { throw .noLiveNeedles(paths.id) }
      try ErasureError.wrapFileErrors { () throws(FileError) in
        try new.publish(bytesEach: outcome.dataBytes)
        // An old index beside the data would take precedence.
        if paths.directory != paths.indexDirectory {
          try parts.files.removeIfExists(paths.directory / paths.path(.index).name)
        }
        var index = try IndexFile(parts.files, at: paths.path(.index), width: parts.offsetWidth)
        try needles.forEach { row throws(FileError) in try index.append(row) }
        try index.finish()
      }
    }
    return outcome
  }

  /// Number and length of the live needles, and the end of the last one.
  private static func extent(
    of needles: LiveEntries, _ version: NeedleVersion, _ layout: ShardLayout, _ id: VolumeID
  ) throws(ErasureError) -> Outcome {
    var outcome = Outcome()
    needles.forEach { row in
      let length = version.recordBytes(size: row.size)
      outcome.needles += 1
      outcome.liveBytes += length
      outcome.dataBytes = max(outcome.dataBytes, row.offset + length)
    }
    guard outcome.dataBytes <= layout.certainBytes else {
      throw .unknownLayout(
        id, "needles up to \(outcome.dataBytes) bytes, and the layout is certain for \(layout.certainBytes)")
    }
    return outcome
  }

  /// Compares the decoded data with the index. Blocks.
  private static func verify(
    _ data: File, bytes: Int, _ needles: LiveEntries, _ version: NeedleVersion, _ id: VolumeID
  ) throws(ErasureError) {
    var window = RecordWindow(data)
    let superblock = try withNeedles { () throws(NeedleError) in
      let head = try window.read(0, Superblock.bytes)
      return try Superblock(parsing: head.readable)
    }
    guard superblock.version == version else {
      throw .undecodable(id, "it has version \(superblock.version.rawValue), not \(version.rawValue)")
    }
    var lost = try LostShardRows(needles.rows, of: id)
    try needles.forEach { row throws(ErasureError) in
      do throws(NeedleError) {
        let record = try window.read(row.offset, version.recordBytes(size: row.size))
        let found = try Needle(record: record, version: version, expectedSize: row.size).id
        guard found == row.id else { throw .malformed("a record of needle \(found)") }
      } catch {
        if case .file(let cause) = error { throw .file(cause) }
        throw .undecodable(id, "needle \(row.id) at \(row.offset): \(error)")
      }
    }
    var records = DataFileIterator(data, version: version, from: superblock.firstRecordOffset, to: bytes)
    try ErasureError.wrapFileErrors { () throws(FileError) in
      while let record = try records.next() { lost.note(record.header) }
    }
    try lost.check(deleted: needles.deleted)
  }

  /// Writes the blocks of the data shards in order to a temporary file. Missing shards are reconstructed. If
  /// some turn out to be corrupt, it starts again without them.
  private func writeData(
    _ paths: VolumePaths, _ shards: ShardSet, _ checksums: ShardChecksums?, _ layout: ShardLayout
  ) async throws(ErasureError) -> TemporaryFileSet {
    let files = parts.files
    let dataBytes = layout.certainBytes
    var present = shards.present(layout.shardBytes)
    while true {
      let new = try await parts.pool.onShards { () throws(ErasureError) in
        try ErasureError.wrapFileErrors { () throws(FileError) in
          try TemporaryFileSet(files, at: [0: paths.path(.data)])
        }
      }
      let rows = try await shards.reconstruct(
        Array(0..<layout.dataShards), from: present, layout, on: parts.pool
      ) {
        range, buffer, positions throws(FileError) in
        for shard in 0..<layout.dataShards {
          let offset = layout.dataOffset(shard: shard, offset: range.lowerBound)
          guard let position = positions[shard], offset < dataBytes else { continue }
          let count = min(range.count, dataBytes - offset)
          try new.write(buffer.bytes(of: position, count: count), of: 0, at: offset)
        }
      }
      let corrupt = rows.filter { checksums?.matches($0.value, of: $0.key) == false }.keys.filter(
        present.contains)
      if corrupt.isEmpty { return new }
      present.removeAll(where: corrupt.contains)
    }
  }
}

/// Index rows of the needles that were not deleted.
private struct LiveEntries {
  let rows: SortedIndexFile
  let deleted: Set<NeedleID>

  func forEach<Failure: Error>(_ body: (IndexEntry) throws(Failure) -> Void) throws(Failure) {
    for index in 0..<rows.count {
      let row = rows[index]
      if row.isLive, !deleted.contains(row.id) { try body(row) }
    }
  }
}
