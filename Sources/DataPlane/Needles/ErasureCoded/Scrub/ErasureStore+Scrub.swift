import Core
import Disk
import Runtime

extension ErasureStore {
  /// Checks an erasure-coded volume for corruption while it remains in use, and changes nothing.
  ///
  /// - Parameters:
  ///   - volume: the result of `volume(_:)`.
  ///   - includesDeleted: also reads needles that were deleted since the encoding.
  ///   - others: source of the shards that are not on this server.
  public func scrub(
    _ volume: ErasureVolume, _ depth: ShardScrubDepth, includesDeleted: Bool = false,
    from others: some ShardSource,
    _ limiter: inout BackgroundRateLimiter
  ) async throws(ErasureError) -> ShardScrub {
    let open = shards(of: volume.id).map(\.volume)
    // Shards of another encoding have other bytes at the same offsets.
    let siblings = open.filter { $0 !== volume && volume.matches(encodedAt: $0.encodedAt) }
    if depth == .shards { return try await scrubShards([volume] + siblings, &limiter) }
    var scrub = try await scrubIndex(of: volume)
    if depth == .index || scrub.needleCount == 0 { return scrub }
    do {
      let needles = try NeedleScrub([volume] + siblings, includesDeleted: includesDeleted)
      try await self.scrub(needles, depth, from: others, &limiter, into: &scrub)
      // Corrupt data could look like needles without a row.
      if scrub.isSound { try await checkEnd(of: needles, depth, from: others, &limiter) }
    } catch .incompleteIndex(let id, let why) {
      scrub.add(.volume(.incompleteIndex(id, why)))
    } catch .unknownLayout(let id, let why) {
      scrub.add(.volume(.unknownLayout(id, why)))
    }
    return scrub
  }

  private func scrubIndex(of volume: ErasureVolume) async throws(ErasureError) -> ShardScrub {
    let files = parts.files
    let path = volume.paths.path(.shardIndex)
    let width = parts.offsetWidth
    return try await lowPriorityParts.pool.onShards { () throws(ErasureError) in
      var scrub = ShardScrub()
      do throws(FileError) {
        let file = try files.open(path, .read)
        let bytes = try file.status().bytes
        let check = try IndexCheck(file, bytes: bytes, version: volume.version, width: width)
        scrub.needleCount = check.rowCount
        scrub.faults.add(check.faults) { .index($0) }
        if bytes == 0 && volume.hadRecords { scrub.add(.emptyIndex(volume.id)) }
      } catch {
        scrub.add(.volume(.file(error)))
      }
      return scrub
    }
  }

  // MARK: Needles

  private func scrub(
    _ needles: NeedleScrub, _ depth: ShardScrubDepth, from others: some ShardSource,
    _ limiter: inout BackgroundRateLimiter,
    into scrub: inout ShardScrub
  ) async throws(ErasureError) {
    let volume = needles.volumes[0]
    var needles = needles
    while true {
      let start = needles
      let (next, batch) = try await lowPriorityParts.pool.onShards { () throws(ErasureError) in
        var needles = start
        let batch = needles.readNextBatch()
        return (needles, batch)
      }
      needles = next
      guard let batch else { return }
      for needle in batch.unfinished {
        for fault in try await faults(of: needle, in: volume, depth, from: others, &scrub) {
          scrub.add(fault)
        }
      }
      try await pause(after: batch.bytes, &limiter)
      if volume.index == nil { throw .stopped(volume.id) }
    }
  }

  /// Reads the headers behind the last record of the index, and throws if they show that it has lost rows.
  /// Finds nothing if a shard is unavailable.
  private func checkEnd(
    of needles: NeedleScrub, _ depth: ShardScrubDepth, from others: some ShardSource,
    _ limiter: inout BackgroundRateLimiter
  ) async throws(ErasureError) {
    let volume = needles.volumes[0]
    let layout = needles.layout
    let rows = needles.index
    var (lost, offset) = try await lowPriorityParts.pool.onShards { () throws(ErasureError) in
      (try LostShardRows(rows, of: volume.id), (0..<rows.count).reduce(0) { max($0, rows[$1].offset) })
    }
    guard offset > 0 else { return }
    while offset + NeedleVersion.headerBytes <= layout.certainBytes {
      var found: [ByteBuffer] = []
      for piece in layout.pieces(of: offset..<min(offset + (64 << 10), layout.certainBytes)) {
        let local = try await lowPriorityParts.pool.onShards { () throws(ErasureError) in needles.read(piece)
        }
        if case .bytes(let bytes) = local {
          found.append(bytes)
        } else {
          guard depth != .localNeedles, let bytes = try await others.read(piece, of: 0) else { return }
          found.append(bytes)
        }
      }
      let window = ByteBuffer(joining: found)
      let start = offset
      while offset + NeedleVersion.headerBytes <= start + window.count {
        let bytes = window.slice(from: offset - start, count: NeedleVersion.headerBytes)
        guard let header = NeedleHeader(bytes.readable), header.size >= 0 else { return }
        offset += volume.version.recordBytes(size: header.size)
        if offset <= layout.certainBytes { lost.note(header) }
      }
      try await pause(after: window.count, &limiter)
    }
    try lost.check(deleted: volume.shardIndex.deleted)
  }

  /// Issues of a needle that is incomplete or corrupt on this server.
  private func faults(
    of needle: ScrubbedNeedle, in volume: ErasureVolume, _ depth: ShardScrubDepth,
    from others: some ShardSource,
    _ scrub: inout ShardScrub
  ) async throws(ErasureError) -> [ShardIssue] {
    var needle = needle
    do {
      if depth != .localNeedles {
        for (index, piece) in needle.pieces.enumerated() {
          guard case .remote = needle.results[index] else { continue }
          let bytes = try await others.read(piece, of: needle.row.id)
          needle.results[index] = bytes.map { .bytes($0) } ?? .missing
        }
      }
      let complete = needle
      let faults = try await lowPriorityParts.pool.onShards { () throws(ErasureError) in
        complete.faults(in: volume)
      }
      if depth != .reads || faults.isEmpty { return faults }
      _ = try await read(needle.row.id, of: volume, from: others)
      // Reading identifies the corrupt shard, if it is on this server.
      let broken = faults.compactMap(\.brokenShard) + shards(of: volume.id).flatMap(\.volume.failedShards)
      scrub.brokenShards.formUnion(broken)
      return broken.isEmpty ? faults : []
    } catch {
      switch error {
      // The needle was deleted on another server, or has expired meanwhile.
      case .needle(.alreadyDeleted), .needle(.expired): return []
      case .needle(let error): return [.needle(volume.id, needle.row.id, shards: [], error)]
      case .tooFewShards: return [.volume(error)]
      default: throw error
      }
    }
  }

  // MARK: Shards

  private func scrubShards(
    _ volumes: [ErasureVolume], _ limiter: inout BackgroundRateLimiter
  ) async throws(ErasureError) -> ShardScrub {
    var scrub = ShardScrub()
    let volume = volumes[0]
    do {
      let faults = try await ShardVerifier(lowPriorityParts).run(
        volume.paths, otherDirectories: volumes.dropFirst().map(\.paths.directory)
      ) { bytes throws(ErasureError) in try await pause(after: bytes, &limiter) }
      for (shard, fault) in faults.sorted(by: { $0.key < $1.key }) {
        scrub.add(.shard(volume.id, shard, fault))
      }
    } catch {
      switch error {
      case .staleChecksums, .unusableChecksums, .inconsistentShards, .unknownLayout, .file:
        scrub.add(.volume(error))
      default: throw error
      }
    }
    return scrub
  }

  private func pause(after bytes: Int, _ limiter: inout BackgroundRateLimiter) async throws(ErasureError) {
    do {
      try await limiter.pause(after: bytes, on: parts.pool)
    } catch {
      throw .notRun(.cancelled)
    }
  }
}
