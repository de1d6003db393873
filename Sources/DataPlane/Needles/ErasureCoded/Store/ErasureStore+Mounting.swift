import Disk
import Runtime

extension ErasureStore {
  /// Mounts a shard whose file is in one of the directories. A mounted shard is opened again, and the
  /// notification is repeated. Shards that are older than the volume, or than another encoding on this server, are refused.
  ///
  /// - Parameter diskType: overrides the disk type that is reported for the volume's shards in the directory,
  ///   unless it is empty.
  public func mount(
    _ id: VolumeID, collection: String, _ shard: Int, diskType: String = ""
  ) async throws(ErasureError) {
    try await locks.withLock(id) { () async throws(ErasureError) in
      try await parts.pool.onShards { [self] () throws(ErasureError) in
        try mountLocked(id, collection, shard, diskType: diskType)
      }
    }
  }

  /// Mounts a shard from the first directory where that succeeds.
  func mountLocked(
    _ id: VolumeID, _ collection: String, _ shard: Int, diskType: String = ""
  ) throws(ErasureError) {
    var failure = ErasureError.shardNotFound(id, shard: shard)
    for location in locations {
      let paths = paths(id, collection, in: location)
      let exists = try ErasureError.wrapFileErrors { () throws(FileError) in
        try parts.files.sizeIfExists(paths.shardPath(shard)) ?? 0 > 0
      }
      guard exists else { continue }
      do {
        try requireLatestEncoding(paths)
        // Comparing needles takes too long to repeat it for each shard.
        if !shards(of: id).contains(where: { $0.location === location }) {
          try requireCurrent(paths, mayBeReplica: true)
        }
        var entry = try entry(in: location, paths)
        try entry.volume.mount(shard)
        if !diskType.isEmpty {
          let type = DiskLocationSettings.normalizedDiskType(diskType)
          entry = MountedShards(volume: entry.volume, location: location, diskType: type)
        }
        put(entry)
        countShards(in: location)
        return onChange(.mounted(entry.summary(of: entry.volume.shards.filter { $0.shard == shard })))
      } catch {
        failure = error
      }
    }
    throw failure
  }

  /// Throws if another directory has the description of a later encoding. Blocks.
  private func requireLatestEncoding(_ shards: VolumePaths) throws(ErasureError) {
    // Opening the shards reports a description that cannot be read, and that of another directory proves nothing.
    guard let own = try? shards.encodingTime(parts.files), own > 0 else { return }
    for location in locations {
      let other = paths(shards.id, shards.collection, in: location)
      if let time = try? other.encodingTime(parts.files), time > own {
        throw .supersededShards(shards.id, directory: shards.directory)
      }
    }
  }

  /// The volume as it is open in a directory. Opens it if necessary.
  func entry(in location: DiskLocation, _ paths: VolumePaths) throws(ErasureError) -> MountedShards {
    let open = shards(of: paths.id)
    if let entry = open.first(where: { $0.location === location && $0.volume.collection == paths.collection })
    {
      return entry
    }
    let owner = try ErasureError.wrapFileErrors { () throws(FileError) -> VolumePaths? in
      if try paths.hasUsedShardIndex(parts.files) { return try paths.withShardIndex(parts.files) }
      return try paths.ownerOfShardIndex(locations, parts.files)
    }
    guard let owner else { throw .noIndex(paths.id) }
    var indexed = paths
    indexed.indexDirectory = owner.indexDirectory
    return MountedShards(
      volume: try ErasureVolume.open(indexed, parts, besides: open.map(\.volume)), location: location,
      diskType: location.settings.diskType)
  }

  /// Unmounts shards and keeps their files. Ignores shards that are not mounted.
  ///
  /// - Parameter time: if not 0, only shards that are known to have been encoded earlier.
  public func unmount(_ id: VolumeID, _ shards: [Int], encodedBefore time: Int64 = 0) async {
    await locks.withLock(id) { unmountLocked(id, shards, encodedBefore: time) }
  }

  func unmountLocked(_ id: VolumeID, _ shards: [Int], encodedBefore time: Int64 = 0) {
    for entry in self.shards(of: id) where time == 0 || entry.volume.wasEncoded(before: time) {
      let summary = entry.summary(of: entry.volume.shards.filter { shards.contains($0.shard) })
      if summary.shards.isEmpty { continue }
      for shard in summary.shards { entry.volume.unmount(shard.number) }
      if entry.volume.shards.isEmpty { drop(entry) }
      countShards(in: entry.location)
      onChange(.unmounted(summary))
    }
  }

  // MARK: Deleting

  /// Deletes shards in all directories, mounted or not. The other files of the volume are deleted with the
  /// last shard.
  public func delete(_ id: VolumeID, collection: String, _ shards: [Int]) async throws(ErasureError) {
    try await locks.withLock(id) { () async throws(ErasureError) in
      unmountLocked(id, shards)
      let allPaths = locations.map { paths(id, collection, in: $0) }
      let files = parts.files
      try await parts.pool.onShards { () throws(ErasureError) in
        try ErasureError.wrapFileErrors { () throws(FileError) in
          var areShardsLeft = false
          for paths in allPaths where try paths.removeShards(shards, files) { areShardsLeft = true }
          if areShardsLeft { return }
          // Directories may share an index directory.
          var hadIndex = false
          for paths in allPaths where try paths.removeShardIndex(files) { hadIndex = true }
          if hadIndex { for paths in allPaths { try paths.removeShardInfo(files) } }
        }
      }
      onChange(.removed(id))
    }
  }

  /// Prepares a directory for shards that were encoded at `time`. Shards of earlier encodings are unmounted, and those in that directory
  /// are deleted: beside the new description, nothing would tell them from the new ones.
  ///
  /// - Returns: true if the directory has the description of an earlier encoding.
  public func discardShards(
    of id: VolumeID, collection: String, in location: DiskLocation, encodedBefore time: Int64
  ) async throws(ErasureError) -> Bool {
    try await locks.withLock(id) { () async throws(ErasureError) in
      let all = Array(0..<ShardCounts.shardsMaximum)
      unmountLocked(id, all, encodedBefore: time)
      let (paths, files) = (paths(id, collection, in: location), parts.files)
      let isEarlier = try await parts.pool.onShards { () throws(ErasureError) in
        // A copy may be meant to replace a description that cannot be read.
        guard let own = try? paths.encodingTime(files), own > 0, own < time else { return false }
        _ = try ErasureError.wrapFileErrors { () throws(FileError) in try paths.removeShards(all, files) }
        return true
      }
      if isEarlier { onChange(.removed(id)) }
      return isEarlier
    }
  }

  /// Deletes all files of an erasure-coded volume.
  ///
  /// - Parameter time: if not 0, only in directories whose shards are known to have been encoded earlier.
  public func deleteAll(
    _ id: VolumeID, collection: String, encodedBefore time: Int64 = 0
  ) async throws(ErasureError) {
    try await locks.withLock(id) { () async throws(ErasureError) in
      try await deleteAllLocked(id, collection, encodedBefore: time)
    }
  }

  func deleteAllLocked(
    _ id: VolumeID, _ collection: String, encodedBefore time: Int64 = 0
  ) async throws(ErasureError) {
    unmountLocked(id, Array(0..<ShardCounts.shardsMaximum), encodedBefore: time)
    let allPaths = locations.map { paths(id, collection, in: $0) }
    let files = parts.files
    let isChanged = try await parts.pool.onShards { () throws(ErasureError) in
      var isChanged = false
      for paths in allPaths {
        if time != 0 {
          let encodedAt = try paths.encodingTime(files)
          guard encodedAt > 0, encodedAt < time else { continue }
        }
        try ErasureError.wrapFileErrors { () throws(FileError) in
          guard try paths.removeShards(files) else { return }
          try paths.removeShardInfo(files)
          isChanged = true
        }
      }
      return isChanged
    }
    if isChanged { onChange(.removed(id)) }
  }

  /// Deletes the shards of all volumes of a collection. Does nothing when there are none.
  public func deleteCollection(_ collection: String) async throws(ErasureError) {
    let found = try await parts.pool.onShards { [self] () throws(ErasureError) in
      try ErasureError.wrapFileErrors { () throws(FileError) in
        var found: Set<VolumeID> = []
        for location in locations {
          for entry in try parts.files.list(location.settings.path) {
            guard let (name, _) = ShardScan.parse(entry.name), let volume = VolumePaths.parse(name: name),
              volume.collection.utf8.elementsEqual(collection.utf8)
            else { continue }
            found.insert(volume.id)
          }
        }
        return found
      }
    }
    for id in found.sorted() { try await deleteAll(id, collection: collection) }
  }

  /// Deletes volumes whose TTL is over. Called at every heartbeat.
  ///
  /// - Parameter onDeletion: receives each volume that was deleted.
  public func sweepExpired(onDeletion: (ErasureVolume) -> Void = { _ in }) async throws(ErasureError) {
    let now = UInt64(max(0, parts.time.wall.seconds))
    for volume in open.map(\.volume) where volume.expiresAt > 0 && volume.expiresAt < now {
      try await deleteAll(volume.id, collection: volume.collection)
      onDeletion(volume)
    }
  }
}

extension ErasureVolume {
  fileprivate func wasEncoded(before time: Int64) -> Bool { encodedAt > 0 && encodedAt < time }
}

extension VolumePaths {
  /// The encoding time in the description, in nanoseconds since 1970; 0 if unknown.
  func encodingTime(_ files: any FileSystem) throws(ErasureError) -> Int64 {
    try withNeedles { () throws(NeedleError) in try shardInfo(files) }?.shards?.encodedAt ?? 0
  }

  /// Removes the description, unless the volume itself is here and needs it.
  fileprivate func removeShardInfo(_ files: any FileSystem) throws(FileError) {
    for path in [path(.index), directory / path(.index).name, path(.data)] where try files.exists(path) {
      return
    }
    if try files.removeIfExists(path(.info)) { try files.syncDirectory(directory) }
  }
}
