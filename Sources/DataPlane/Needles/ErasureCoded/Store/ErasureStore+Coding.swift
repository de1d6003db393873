// Encoding, rebuilding and decoding may take minutes. They run on low-priority threads, and block only other
// operations on the same volume.

import Disk
import Runtime

extension ErasureStore {
  /// Encodes a volume into shards beside it, and replaces existing ones. The new shards are not mounted.
  public func encode(_ volume: NeedleVolume) async throws(ErasureError) {
    try await locks.withLock(volume.id) { () async throws(ErasureError) in
      // Existing shards may be the only intact copy of a damaged volume.
      if volume.statistics.readOnly.contains(.damaged) { throw .needle(.damaged(volume.id)) }
      try await deleteAllLocked(volume.id, volume.collection)
      var origin: ShardOrigin?
      onChange(.making(volume.id))
      defer { onChange(.made(volume.id, origin)) }
      try await VolumeEncoder(lowPriorityParts, layout: layout).run(volume)
      origin = .encoded
    }
  }

  /// Rebuilds missing and corrupt shards from the others on this server. Mounted shards are mounted again,
  /// others are not mounted.
  ///
  /// - Returns: the rebuilt shards, missing ones first; none without an index on this server.
  public func rebuild(
    _ id: VolumeID, collection: String, ignoresChecksums: Bool = false
  ) async throws(ErasureError) -> [Int] {
    try await locks.withLock(id) { () async throws(ErasureError) in
      guard let directories = try await directories(of: id, collection) else { return [] }
      var origin: ShardOrigin?
      onChange(.making(id))
      defer { onChange(.made(id, origin)) }
      let rebuilt = try await ShardRebuilder(lowPriorityParts, ignoresChecksums: ignoresChecksums).run(
        directories.paths, otherDirectories: directories.others)
      let open = shards(of: id)
      try await parts.pool.onShards { () throws(ErasureError) in
        for entry in open {
          for (shard, _) in entry.volume.shards where rebuilt.contains(shard) {
            try entry.volume.mount(shard)
          }
        }
      }
      if !rebuilt.isEmpty { origin = .rebuilt }
      return rebuilt
    }
  }

  /// Decodes a volume, whose data shards have to be mounted. The shards remain, and the volume is not opened.
  /// Deleted needles are vacuumed. A volume that is newer than the shards is not replaced.
  ///
  /// - Returns: the error of the vacuum. The data of deleted needles remains if it failed.
  @discardableResult
  public func decode(_ id: VolumeID, collection: String) async throws(ErasureError) -> NeedleError? {
    try await locks.withLock(id) { () async throws(ErasureError) in
      guard let volume = volume(id), let directories = try await directories(of: id, collection) else {
        throw .noIndex(id)
      }
      let open = shards(of: id).map(\.volume).filter { volume.matches(encodedAt: $0.encodedAt) }
      let present = Set(open.flatMap(\.shards).map(\.shard))
      if let missing = (0..<volume.counts.data).first(where: { !present.contains($0) }) {
        throw .shardNotFound(id, shard: missing)
      }
      try await lowPriorityParts.pool.onShards { [self] () throws(ErasureError) in
        try requireCurrent(directories.paths)
      }
      let earlier = lateDeletions.withLock { $0.updateValue([], forKey: id) }
      let outcome: VolumeDecoder.Outcome
      do throws(ErasureError) {
        outcome = try await VolumeDecoder(lowPriorityParts).run(
          directories.paths, otherDirectories: directories.others,
          without: open.reduce(into: []) { $0.formUnion($1.shardIndex.deleted) })
      } catch {
        // The volume of an earlier decoding may still be mounted later.
        lateDeletions.withLock { $0[id] = earlier?.union($0[id] ?? []) }
        throw error
      }
      let failure = outcome.liveBytes < outcome.dataBytes ? await vacuum(directories.paths) : nil
      onChange(.decoded(id))
      return failure
    }
  }

  /// Vacuums a volume that is not open.
  private func vacuum(_ paths: VolumePaths) async -> NeedleError? {
    do throws(NeedleError) {
      let volume = try await lowPriorityParts.pool.perform(
        whenFull: .wait, refusal: { NeedleError.notRun($0) },
        { [lowPriorityParts] () throws(NeedleError) in try NeedleVolume.open(paths, lowPriorityParts) })
      do {
        try await volume.compact()
        try await volume.commitCompaction()
      } catch {
        try await volume.close()
        throw error
      }
      try await volume.close()
      return nil
    } catch {
      return error
    }
  }

  /// The directory that has an index and the most shards of a volume, and others with shards of the same
  /// encoding; nil without an index.
  private func directories(
    of id: VolumeID, _ collection: String
  ) async throws(ErasureError) -> (paths: VolumePaths, others: [FilePath])? {
    let files = parts.files
    let allPaths = locations.map { paths(id, collection, in: $0) }
    return try await parts.pool.onShards { () throws(ErasureError) in
      let best = try ErasureError.wrapFileErrors { () throws(FileError) -> VolumePaths? in
        var (best, most) = (VolumePaths?.none, -1)
        for paths in allPaths where try paths.withShardIndex(files) != nil {
          let count = try (0..<ShardCounts.shardsMaximum).count { (shard) throws(FileError) in
            try files.sizeIfExists(paths.shardPath(shard)) ?? 0 > 0
          }
          if count > most { (best, most) = (paths, count) }
        }
        return best
      }
      guard let best else { return nil }
      let own = try best.encodingTime(files)
      var others: [FilePath] = []
      for paths in allPaths where paths.directory != best.directory {
        // Shards without an encoding time may have been moved there by hand.
        if try [0, own].contains(paths.encodingTime(files)) { others.append(paths.directory) }
      }
      return (best, others)
    }
  }
}
