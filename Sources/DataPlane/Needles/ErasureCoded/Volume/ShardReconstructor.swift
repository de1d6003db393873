import Core
import Disk
import ErasureCoding
import Runtime

/// Reconstructs ranges of a lost shard from others that are all mounted here. Each read is short, so that its
/// data is still in the processor's cache when it is used: a megabyte of a lost shard takes ten of others.
final class ShardReconstructor: Sendable {
  /// Length of a read. With ten data shards, the ranges and the result fit into the cache of a core.
  private static let rangeBytes = 32 << 10
  /// Limit of buffers that are kept for reuse.
  private static let freeBuffersMaximum = 4
  /// Limit of cached plans. Each takes some hundred bytes, and computing one takes longer than reconstructing
  /// a small needle.
  private static let recoveriesMaximum = 256

  struct Source: Sendable {
    let shard: Int
    let file: ShardFile
  }

  /// Key of a cached plan.
  private struct PlanKey: Hashable {
    let shard: Int
    let sources: [Int]
  }

  private let code: ReedSolomon
  private let recoveries = LockedValue(
    BoundedCache<PlanKey, ReedSolomon.Recovery>(capacity: recoveriesMaximum))
  private let freeBuffers = LockedValue<[StripeBuffer]>([])

  init(_ code: ReedSolomon) { self.code = code }

  /// Reconstructs a range of a shard.
  ///
  /// - Parameters:
  ///   - sources: as many shards as there are data shards, each with the whole range.
  ///   - target: as long as the range.
  ///   - cachedOnly: reads only what is in memory.
  ///   - mayBlock: the thread may wait for a disk. Then shards are mapped, which takes less than half the
  ///     time of reading them, but a page can leave memory between the check and its use.
  /// - Returns: false when `cachedOnly` prevents a read from the disk.
  /// - Throws: `.shardFailed` for an unreadable shard.
  func reconstruct(
    _ piece: ShardRange, of sources: [Source], into target: UnsafeMutableRawBufferPointer,
    cachedOnly: Bool,
    mayBlock: Bool
  ) throws(ReconstructionError) -> Bool {
    precondition(target.count == piece.count, "the target must be as long as the range")
    let codingPlan = try recovery(of: piece.shard, from: sources.map(\.shard)).codingPlan
    if mayBlock {
      let mappings = sources.compactMap { $0.file.mapped }
      if mappings.count == sources.count {
        return try Self.reconstructMapped(
          piece, of: sources, mappings, codingPlan, into: target, cachedOnly: cachedOnly)
      }
    }
    let buffer =
      freeBuffers.withLock { $0.popLast() }
      ?? StripeBuffer(shards: sources.count, bytesEach: Self.rangeBytes)
    defer { freeBuffers.withLock { if $0.count < Self.freeBuffersMaximum { $0.append(buffer) } } }
    for start in stride(from: 0, to: piece.count, by: Self.rangeBytes) {
      let count = min(Self.rangeBytes, piece.count - start)
      for (index, source) in sources.enumerated() {
        let isRead = try Self.read(
          source, at: piece.offset + start, into: buffer.bytes(of: index, count: count),
          cachedOnly: cachedOnly)
        if !isRead { return false }
      }
      buffer.apply(
        codingPlan, into: UnsafeMutableRawBufferPointer(rebasing: target[start..<(start + count)]))
    }
    return true
  }

  /// Reconstructs a range from mapped shards, without copying them.
  private static func reconstructMapped(
    _ piece: ShardRange, of sources: [Source], _ mappings: [ShardFile.Mapping],
    _ codingPlan: CodingPlan,
    into target: UnsafeMutableRawBufferPointer, cachedOnly: Bool
  ) throws(ReconstructionError) -> Bool {
    let isComplete = try withExtendedLifetime(mappings) { () throws(ReconstructionError) in
      let ranges = mappings.map { $0.range(at: piece.offset, count: piece.count) }
      if cachedOnly, !ranges.allSatisfy(CodingPlan.isResident) { return false }
      if let failed = codingPlan.apply(mapped: ranges, into: target) {
        throw .shardFailed(sources[failed].shard)
      }
      return true
    }
    guard isComplete else { return false }
    for source in sources where !source.file.reaches(piece.offset + piece.count) {
      throw .shardFailed(source.shard)
    }
    return true
  }

  private static func read(
    _ source: Source, at offset: Int, into target: UnsafeMutableRawBufferPointer, cachedOnly: Bool
  ) throws(ReconstructionError) -> Bool {
    do {
      if cachedOnly { return try source.file.file.readCached(into: target, at: offset) == target.count }
      try source.file.file.read(exactly: target, at: offset)
      return true
    } catch {
      throw .shardFailed(source.shard)
    }
  }

  private func recovery(
    of shard: Int, from sources: [Int]
  ) throws(ReconstructionError) -> ReedSolomon.Recovery {
    let key = PlanKey(shard: shard, sources: sources)
    if let known = recoveries.withLock({ $0[key] }) { return known }
    do {
      let recovery = try code.recovery(of: [shard], from: sources)
      recoveries.withLock { $0[key] = recovery }
      return recovery
    } catch {
      throw .unusable(error)
    }
  }
}

/// The reason why a range could not be reconstructed.
enum ReconstructionError: Error {
  /// A shard is unreadable.
  case shardFailed(Int)
  /// The shard cannot be reconstructed from these sources.
  case unusable(ReedSolomonError)
}

extension ErasureVolume {
  /// Reconstructs a range of a lost shard from mounted shards, on a thread that may wait for the disk.
  ///
  /// - Returns: nil when fewer shards are readable than the code needs.
  func reconstructLocally(_ piece: ShardRange) async throws(ErasureError) -> ByteBuffer? {
    if state.withLock({ reconstructionSources(of: piece, in: $0) }).isEmpty { return nil }
    return try await parts.pool.onShards { [self] () throws(ErasureError) in
      var bytes = ByteBuffer(capacity: piece.count)
      // An unreadable shard is recorded as failed, and the next attempt prefers others.
      for _ in 0...counts.parity where bytes.isEmpty {
        let sources = state.withLock { reconstructionSources(of: piece, in: $0) }
        if sources.isEmpty { return nil }
        try bytes.withWritableBytes(minimum: piece.count) { memory throws(ErasureError) in
          let target = UnsafeMutableRawBufferPointer(rebasing: memory[..<piece.count])
          let isComplete = try reconstruct(
            piece, from: sources, into: target, cachedOnly: false, mayBlock: true)
          return isComplete ? piece.count : 0
        }
      }
      return bytes.isEmpty ? nil : bytes
    }
  }

  /// The shards from which a range of a lost one is reconstructed; none when there are too few.
  func reconstructionSources(of piece: ShardRange, in state: State) -> [ShardReconstructor.Source] {
    // Always the same shards, data before parity: what was read for one needle is in memory for the next.
    // Failed shards come last.
    var sources: [ShardReconstructor.Source] = []
    var failed: [ShardReconstructor.Source] = []
    for shard in 0..<counts.all where shard != piece.shard {
      guard let file = state.shards[shard], file.bytes - piece.offset >= piece.count else {
        continue
      }
      let source = ShardReconstructor.Source(shard: shard, file: file)
      if state.failed.contains(shard) { failed.append(source) } else { sources.append(source) }
      if sources.count == counts.data { return sources }
    }
    sources += failed.prefix(counts.data - sources.count)
    return sources.count == counts.data ? sources : []
  }

  /// Reconstructs a range of a lost shard. An unreadable source is recorded as failed.
  ///
  /// - Returns: true when `target` has the range.
  func reconstruct(
    _ piece: ShardRange, from sources: [ShardReconstructor.Source],
    into target: UnsafeMutableRawBufferPointer,
    cachedOnly: Bool, mayBlock: Bool
  ) throws(ErasureError) -> Bool {
    do {
      return try reconstructor.reconstruct(
        piece, of: sources, into: target, cachedOnly: cachedOnly, mayBlock: mayBlock)
    } catch {
      switch error {
      case .shardFailed(let shard):
        recordFailed([shard])
        return false
      case .unusable(let error): throw .needle(.malformed("shards of volume \(id): \(error)"))
      }
    }
  }
}

/// A mounted shard: its open file, and a mapping of it once a lost shard is reconstructed from it.
///
/// `FileMapping` requires that a file is not truncated while it is mapped, which cannot be guaranteed for
/// shards. That is safe here, because only `CodingPlan.apply(mapped:into:)` reads the mapping, and it
/// survives the SIGBUS of an unreadable page.
final class ShardFile: Sendable {
  let file: File
  /// Length of the file when it was mounted.
  let bytes: Int
  private let mapping = LockedValue<Mapping?>(nil)

  /// A mapping that several readers share.
  final class Mapping: Sendable {
    private let mapping: FileMapping

    fileprivate init(_ mapping: consuming FileMapping) { self.mapping = mapping }

    /// A range of the file, valid as long as this object.
    func range(at offset: Int, count: Int) -> UnsafeRawBufferPointer {
      mapping.withBytes { UnsafeRawBufferPointer(rebasing: $0[offset..<(offset + count)]) }
    }
  }

  init(file: File, bytes: Int) {
    self.file = file
    self.bytes = bytes
  }

  /// The mapping of the whole file; nil when it cannot be mapped, and has to be read.
  var mapped: Mapping? {
    guard file.kernelDescriptor != nil else { return nil }
    return mapping.withLock { mapping -> Mapping? in
      if let mapping { return mapping }
      do throws(FileError) {
        mapping = Mapping(try file.map(at: 0, length: bytes))
      } catch {
        // If the file was truncated, reading it detects that.
        return nil
      }
      return mapping
    }
  }

  /// True when the file still reaches `end`. Behind the end of a truncated file, its last mapped page reads
  /// as zeros.
  func reaches(_ end: Int) -> Bool {
    do { return try file.status().bytes >= end } catch { return false }
  }
}
