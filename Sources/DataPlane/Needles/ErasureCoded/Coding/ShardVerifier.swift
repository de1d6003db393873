import Core
public import Disk
import ErasureCoding
import Runtime

/// Verifies the shards of a volume on a server by their checksums. Shards without checksums are compared with
/// each other.
public struct ShardVerifier: Sendable {
  /// An issue of a shard.
  public enum Issue: Hashable, Sendable {
    /// The length is wrong.
    case length(Int, expected: Int)
    /// Blocks with wrong checksums, and the offset of the first.
    case blocks([Int], firstOffset: Int)
    /// The shard is inconsistent with the others. The offset is that of the first range.
    case inconsistent(firstOffset: Int)
    case unreadable(String)
  }

  /// Waits after a number of bytes was read, so that requests have priority.
  public typealias Throttle = (Int) async throws(ErasureError) -> Void

  /// Number of bytes between two calls of `Throttle`: a multiple of every range.
  private static let sliceBytes = 16 << 20

  let parts: VolumeDependencies

  public init(_ parts: VolumeDependencies) { self.parts = parts }

  /// Verifies every shard on this server.
  ///
  /// - Parameters:
  ///   - paths: paths of the volume.
  ///   - otherDirectories: other directories that may have shards.
  ///   - throttle: called between reads, which continue when it returns.
  /// - Returns: issues by shard. Without checksums, nothing is detected unless there are more shards than
  ///   data shards.
  public func run(
    _ paths: VolumePaths, otherDirectories: [FilePath] = [], throttle: Throttle = { _ in }
  ) async throws(ErasureError) -> [Int: Issue] {
    let files = parts.files
    let (info, shards, checksums) = try await parts.pool.onShards { () throws(ErasureError) in
      let info = try withNeedles { () throws(NeedleError) in try paths.shardInfo(files) } ?? VolumeInfo()
      let counts = ShardCounts(info.shards)
      let shards = try ErasureError.wrapFileErrors { () throws(FileError) in
        try ShardSet(paths, counts, otherDirectories: otherDirectories, files)
      }
      return (info, shards, try ShardChecksums.load(paths, counts, files))
    }
    if let checksums { return try await run(shards, checksums, throttle: throttle) }
    guard let majorityBytes = shards.majorityBytes else { return [:] }
    let layout = try ShardLayout(info, shards.counts, paths.id, shardBytes: majorityBytes)
    let faults = try await compare(shards, layout)
    try await throttle(shards.entries.values.reduce(0) { $0 + $1.bytes })
    return faults
  }

  /// Verifies shards by their checksums. If more are wrong than there are parity shards, the checksums are
  /// stale: shards do not all fail at once.
  func run(
    _ shards: ShardSet, _ checksums: ShardChecksums, throttle: Throttle = { _ in }
  ) async throws(ErasureError) -> [Int: Issue] {
    var faults: [Int: Issue] = [:]
    for (shard, entry) in shards.entries {
      guard let file = entry.file else { continue }
      faults[shard] = try await fault(
        of: file, entry.bytes, checksums.rows[shard], checksums.coveredBytes, throttle)
    }
    guard faults.count <= shards.counts.parity else {
      throw .staleChecksums(shards.id, shards: faults.keys.sorted())
    }
    return faults
  }

  private func fault(
    of file: File, _ bytes: Int, _ row: ShardChecksums.Row, _ coveredBytes: Int, _ throttle: Throttle
  ) async throws(ErasureError) -> Issue? {
    guard bytes == row.shardBytes else { return .length(bytes, expected: row.shardBytes) }
    let rangeBytes = min(CodingJob.defaultRangeBytes, coveredBytes)
    let collector = ChecksumCollector(count: 1, shardBytes: bytes, rangeBytes: rangeBytes)
    let unreadable = LockedValue<FileError?>(nil)
    for start in stride(from: 0, to: bytes, by: Self.sliceBytes) {
      let sliceBytes = min(Self.sliceBytes, bytes - start)
      try await CodingJob(shardBytes: sliceBytes, shards: 1, rangeBytes: rangeBytes).run(
        on: parts.pool, refusal: { ErasureError.notRun($0) }
      ) { range, buffer throws(ErasureError) in
        let target = buffer.bytes(of: 0, count: range.count)
        do throws(FileError) {
          try file.read(exactly: target, at: start + range.lowerBound)
          collector.add(target, of: 0, at: start + range.lowerBound)
        } catch {
          // An unreadable shard is a result of the verification.
          unreadable.withLock { $0 = error }
        }
      }
      if let error = unreadable.withLock({ $0 }) { return .unreadable("\(error)") }
      try await throttle(sliceBytes)
    }
    let computed = collector.row(of: 0, coveredBytes: coveredBytes).checksums
    let wrong = computed.indices.filter { computed[$0] != row.checksums[$0] }
    return wrong.first.map { .blocks(wrong, firstOffset: $0 * coveredBytes) }
  }

  // MARK: Shards without checksums

  /// Finds corrupt shards by comparing them with each other, for volumes without checksums. With one
  /// shard more than there are data shards an inconsistency is detected, with two the corrupt shard is
  /// identified. Shards of another length are ignored.
  func compare(_ shards: ShardSet, _ layout: ShardLayout) async throws(ErasureError) -> [Int: Issue] {
    let present = shards.present(layout.shardBytes)
    let spare = Array(present.dropFirst(layout.dataShards))
    guard !spare.isEmpty else { return [:] }
    let code = ReedSolomon(shards.counts)
    let expected = try code.codingPlan(for: spare, from: present)
    let rangeBytes = layout.rangeBytes(preferred: CodingJob.defaultRangeBytes)
    let firstOffsets = LockedValue<[Int: Int]>([:])
    let job = CodingJob(
      shardBytes: layout.shardBytes, shards: present.count + spare.count, rangeBytes: rangeBytes)
    try await job.run(on: parts.pool, refusal: { ErasureError.notRun($0) }) {
      range, buffer throws(ErasureError) in
      for (position, shard) in present.enumerated() {
        let target = buffer.bytes(of: position, count: range.count)
        try ErasureError.wrapFileErrors { () throws(FileError) in
          try shards.entries[shard]?.file?.read(exactly: target, at: range.lowerBound)
        }
      }
      buffer.apply(
        expected, from: Array(0..<layout.dataShards),
        to: Array(present.count..<(present.count + spare.count)), count: range.count)
      let fits = spare.indices.allSatisfy { index in
        buffer.hasSame(layout.dataShards + index, as: present.count + index, count: range.count)
      }
      if fits { return }
      var ranges = [ByteBuffer?](repeating: nil, count: shards.counts.all)
      for (position, shard) in present.enumerated() {
        ranges[shard] = ByteBuffer(
          copying: UnsafeRawBufferPointer(buffer.bytes(of: position, count: range.count)))
      }
      guard let corrupt = code.corruptShards(among: ranges) else {
        throw .inconsistentShards(shards.id, offset: range.lowerBound)
      }
      firstOffsets.withLock { firstOffsets in
        for shard in corrupt { firstOffsets[shard] = min(firstOffsets[shard] ?? .max, range.lowerBound) }
      }
    }
    let faults = firstOffsets.withLock { $0 }.mapValues { Issue.inconsistent(firstOffset: $0) }
    guard present.count - faults.count >= layout.dataShards else {
      throw .inconsistentShards(shards.id, offset: 0)
    }
    return faults
  }
}

extension ReedSolomon {
  /// The plan to reconstruct `targets` from `present`, which has to be enough.
  fileprivate func codingPlan(for targets: [Int], from present: [Int]) throws(ErasureError) -> CodingPlan {
    do {
      return try recovery(of: targets, from: present).codingPlan
    } catch {
      preconditionFailure("the number of shards was checked: \(error)")
    }
  }

  /// The corrupt shards; nil when they cannot be identified.
  fileprivate func corruptShards(among shards: [ByteBuffer?]) -> [Int]? {
    do {
      return try wrongShards(among: shards)
    } catch {
      preconditionFailure("the number of shards was checked: \(error)")
    }
  }
}
