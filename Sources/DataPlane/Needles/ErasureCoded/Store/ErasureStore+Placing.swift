import Disk
import Runtime

extension ErasureStore {
  /// The directory for more shards of a volume: one where others are mounted, else one that has the index,
  /// else one on a hard disk. Among equals it is the one with the most free slots; nil when there is none.
  public func location(
    forMoreOf id: VolumeID, collection: String
  ) async throws(ErasureError) -> DiskLocation? {
    let free = locations.filter { !$0.isSpaceLow && !$0.isUnavailable && $0.freeShardSlots > 0 }
    let candidates = free.map { ($0, paths(id, collection, in: $0)) }
    let files = parts.files
    let indexed = try await parts.pool.onShards { () throws(ErasureError) in
      try ErasureError.wrapFileErrors { () throws(FileError) in
        var indexed: Set<Int> = []
        for (location, paths) in candidates where try paths.hasUsedShardIndex(files) {
          indexed.insert(location.index)
        }
        return indexed
      }
    }
    let used = Set(shards(of: id).map(\.location.index))
    func rank(_ location: DiskLocation) -> Int {
      if used.contains(location.index) { return 3 }
      if indexed.contains(location.index) { return 2 }
      return location.settings.diskType.isEmpty ? 1 : 0
    }
    return free.max { (rank($0), $0.freeShardSlots) < (rank($1), $1.freeShardSlots) }
  }

  /// Reports that shards are being copied to this server, which the store does not notice by itself. `endCopy` must follow.
  public func beginCopy(of id: VolumeID) { onChange(.making(id)) }

  /// - Parameter server: the source; nil if the copy has failed or had no shards.
  public func endCopy(of id: VolumeID, from server: String?) {
    onChange(.made(id, server.map { .copied(from: $0) }))
  }

  /// Applies deletions that another server has recorded, even if the volume is not open.
  ///
  /// - Parameter location: directory that has shards of the volume, or will have some.
  public func applyDeletions(
    _ deletions: [NeedleID], to id: VolumeID, collection: String, in location: DiskLocation
  ) async throws(ErasureError) {
    try await locks.withLock(id) { () async throws(ErasureError) in
      let open = shards(of: id)
      if !open.isEmpty { try await applyDeletions(deletions, to: id) }
      let path = paths(id, collection, in: location).path(.shardJournal)
      // The open volume has written to this journal already.
      if open.contains(where: { $0.volume.shardIndex.paths.path(.shardJournal) == path }) { return }
      let files = parts.files
      try await parts.pool.onShards { () throws(ErasureError) in
        try ErasureError.wrapFileErrors { () throws(FileError) in
          var (journal, known) = try ShardJournal.open(files, at: path)
          let new = deletions.filter { known.insert($0).inserted }
          if !new.isEmpty { try journal.append(new.sorted()) }
        }
      }
    }
  }

  /// Volumes that have shards on this server, but no index.
  ///
  /// - Parameter id: only this volume; nil for all.
  public func volumesWithoutIndex(
    _ id: VolumeID? = nil
  ) async throws(ErasureError) -> [(id: VolumeID, collection: String, location: DiskLocation)] {
    try await parts.pool.onShards { [self] () throws(ErasureError) in
      try ErasureError.wrapFileErrors { () throws(FileError) in
        var result: [(id: VolumeID, collection: String, location: DiskLocation)] = []
        for group in try scan() where id == nil || group[0].paths.id == id {
          let paths = group[0].paths
          let owner = try paths.ownerOfShardIndex(locations, parts.files)
          if try owner?.hasUsedShardIndex(parts.files) == true { continue }
          result.append((paths.id, paths.collection, group[0].location))
        }
        return result
      }
    }
  }
}

extension DiskLocation {
  /// Number of shards that may still be added.
  fileprivate var freeShardSlots: Int {
    let maximum = settings.volumesMaximum
    return maximum == 0 ? .max : (maximum - volumes.count) * Self.shardsPerSlot - shardCount
  }
}
