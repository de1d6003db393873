import Disk
import ErasureCoding
import Runtime

/// The shards of a volume on all disks of a server, open for reading.
struct ShardSet: Sendable {
  struct Entry: Sendable {
    let path: FilePath
    /// Nil for an empty file, which a failed copy leaves.
    let file: File?
    let bytes: Int
  }

  let id: VolumeID
  let counts: ShardCounts
  let entries: [Int: Entry]

  /// Finds a volume's shards beside its description, and then in other directories. Blocks.
  init(
    _ paths: VolumePaths, _ counts: ShardCounts, otherDirectories: [FilePath], _ files: any FileSystem
  ) throws(FileError) {
    id = paths.id
    self.counts = counts
    var entries: [Int: Entry] = [:]
    for directory in [paths.directory] + otherDirectories {
      for shard in 0..<counts.all where entries[shard]?.file == nil {
        let path = directory / paths.shardPath(shard).name
        guard let bytes = try files.sizeIfExists(path) else { continue }
        if bytes == 0, entries[shard] != nil { continue }
        entries[shard] = Entry(path: path, file: bytes > 0 ? try files.open(path, .read) : nil, bytes: bytes)
      }
    }
    self.entries = entries
  }

  /// The length of most shards, for volumes that do not specify it.
  var majorityBytes: Int? {
    var counts: [Int: Int] = [:]
    for entry in entries.values where entry.file != nil { counts[entry.bytes, default: 0] += 1 }
    return counts.max { ($0.value, $0.key) < ($1.value, $1.key) }?.key
  }

  /// The shards of the right length, data shards first.
  func present(_ shardBytes: Int) -> [Int] {
    entries.filter { $0.value.file != nil && $0.value.bytes == shardBytes }.keys.sorted()
  }

  /// Reads enough shards to reconstruct others, range by range.
  ///
  /// - Parameters:
  ///   - requested: shards that `work` needs, whether they are read or reconstructed.
  ///   - present: shards that may be read.
  ///   - work: receives each range, a buffer, and the position of each shard in the buffer.
  /// - Returns: the checksums of all shards that were read or reconstructed.
  func reconstruct(
    _ requested: [Int], from present: [Int], _ layout: ShardLayout, on pool: BlockingPool,
    _ work: @escaping @Sendable (Range<Int>, StripeBuffer, [Int: Int]) throws(FileError) -> Void
  ) async throws(ErasureError) -> [Int: ShardChecksums.Row] {
    let missing = requested.filter { !present.contains($0) }
    let recovery: ReedSolomon.Recovery
    do {
      recovery = try ReedSolomon(counts).recovery(of: missing, from: present)
    } catch {
      throw .tooFewShards(
        id, found: present.count, needed: counts.data,
        missing: (0..<counts.all).filter { !present.contains($0) })
    }
    // Requested shards that are present but no sources are only read.
    let read = recovery.sources + requested.filter { present.contains($0) && !recovery.sources.contains($0) }
    let positions = Dictionary(uniqueKeysWithValues: (read + missing).enumerated().map { ($1, $0) })
    let rangeBytes = layout.rangeBytes(preferred: CodingJob.defaultRangeBytes)
    let checksums = ChecksumCollector(
      count: positions.count, shardBytes: layout.shardBytes, rangeBytes: rangeBytes)
    try await CodingJob(shardBytes: layout.shardBytes, shards: positions.count, rangeBytes: rangeBytes).run(
      on: pool, refusal: { ErasureError.notRun($0) }
    ) { range, buffer throws(ErasureError) in
      try ErasureError.wrapFileErrors { () throws(FileError) in
        for (position, shard) in read.enumerated() {
          let target = buffer.bytes(of: position, count: range.count)
          try entries[shard]?.file?.read(exactly: target, at: range.lowerBound)
        }
        if !missing.isEmpty {
          buffer.apply(
            recovery.codingPlan, from: Array(0..<counts.data), to: Array(read.count..<positions.count),
            count: range.count)
        }
        for position in 0..<positions.count {
          checksums.add(
            buffer.bytes(of: position, count: range.count), of: position, at: range.lowerBound)
        }
        try work(range, buffer, positions)
      }
    }
    return positions.mapValues { checksums.row(of: $0) }
  }
}

/// New files, identified by numbers such as those of shards. They have temporary names until all are complete
/// and durable, so that a crash leaves nothing that looks like a shard or a volume.
final class TemporaryFileSet: Sendable {
  private struct Entry {
    let file: File
    let temporary: FilePath
    let target: FilePath
  }

  private let files: any FileSystem
  private let entries: [Int: Entry]
  private let isPublished = LockedValue(false)

  /// Creates temporary files beside `targets`.
  init(_ files: any FileSystem, at targets: [Int: FilePath]) throws(FileError) {
    self.files = files
    var entries: [Int: Entry] = [:]
    do {
      for (number, target) in targets {
        let (file, path) = try files.createTemporaryFile(in: target.parent, for: target.name)
        entries[number] = Entry(file: file, temporary: path, target: target)
      }
    } catch {
      Self.remove(entries, files)
      throw error
    }
    self.entries = entries
  }

  deinit {
    if !isPublished.withLock({ $0 }) { Self.remove(entries, files) }
  }

  private static func remove(_ entries: [Int: Entry], _ files: any FileSystem) {
    for entry in entries.values {
      do {
        try files.removeIfExists(entry.temporary)
      } catch {
        // A deinitializer cannot report errors. The next start removes temporary files.
      }
    }
  }

  func file(_ number: Int) -> File {
    guard let entry = entries[number] else { preconditionFailure("no file \(number)") }
    return entry.file
  }

  /// Writes a range of a file.
  func write(_ bytes: UnsafeMutableRawBufferPointer, of number: Int, at offset: Int) throws(FileError) {
    let file = file(number)
    try file.write(UnsafeRawBufferPointer(bytes), at: offset)
    // Start writing to the disk now, since `publish` waits for it.
    try file.startWriteBack(at: offset, length: bytes.count)
  }

  /// Syncs all files, and renames them to their targets.
  func publish(bytesEach: Int) throws(FileError) {
    for entry in entries.values {
      // Ranges that were not written read as zeros.
      try entry.file.truncate(to: bytesEach)
      try entry.file.sync()
    }
    for entry in entries.values { try files.rename(entry.temporary, to: entry.target) }
    isPublished.withLock { $0 = true }
    for directory in Set(entries.values.map(\.target.parent)) { try files.syncDirectory(directory) }
  }
}
