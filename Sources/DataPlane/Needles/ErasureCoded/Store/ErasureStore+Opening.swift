import Disk
public import Runtime

extension ErasureStore {
  /// Mounts all shards in the directories of a server, except those that are older than their volume. `volumes` has
  /// already decided which volumes take precedence over their shards.
  ///
  /// - Parameters:
  ///   - volumes: the volumes of the server, which are open.
  ///   - layout: layout of new shards.
  ///   - lowPriorityPool: threads for long background work; nil for those of the volumes.
  ///   - onChange: receives all later changes in order, on the thread that makes them.
  /// - Returns: also the shards that could not be mounted.
  public static func open(
    beside volumes: VolumeStore, layout: VolumeEncoder.Layout = .striped,
    lowPriorityPool: BlockingPool? = nil,
    onChange: @escaping @Sendable (ShardChange) -> Void = { _ in }
  ) async throws(ErasureError) -> (store: ErasureStore, failures: [Failure]) {
    let store = ErasureStore(volumes, layout, lowPriorityPool, onChange)
    let pool = volumes.parts.pool
    let found = try await pool.onShards { () throws(ErasureError) in
      try ErasureError.wrapFileErrors { () throws(FileError) in try store.scan() }
    }
    var failures: [Failure] = []
    for groups in found {
      let kept = await store.removeUselessShards(groups)
      failures += try await pool.onShards { () throws(ErasureError) in store.openAll(kept) }
    }
    for location in volumes.locations { store.countShards(in: location) }
    store.remember(failures)
    return (store, failures)
  }

  /// Mounts shards that were added to the directories since the start.
  ///
  /// - Returns: the shards that could not be mounted.
  public func discoverShards() async throws(ErasureError) -> [Failure] {
    let groups = try await parts.pool.onShards { [self] () throws(ErasureError) in
      try ErasureError.wrapFileErrors { () throws(FileError) in try scan().flatMap(\.self) }
    }
    var failures: [Failure] = []
    for group in groups {
      let open = shards(of: group.paths.id).flatMap { $0.volume.shards.map(\.shard) }
      let new = group.shards.filter { !open.contains($0) }
      if new.isEmpty { continue }
      do {
        try await parts.pool.onShards { [self] () throws(ErasureError) in try requireCurrent(group.paths) }
      } catch {
        failures.append(Failure(paths: group.paths, shards: new, error: error))
        continue
      }
      for shard in new {
        do {
          try await mount(group.paths.id, collection: group.paths.collection, shard)
        } catch {
          failures.append(Failure(paths: group.paths, shards: [shard], error: error))
        }
      }
    }
    remember(failures)
    return failures
  }

  /// Keeps the failures of a scan. Outdated shards are left out, because the volume that replaces them has all data.
  private func remember(_ failures: [Failure]) {
    let missed = failures.filter { $0.error != .outdatedShards($0.paths.id) }
    unmountable.withLock { $0 = Dictionary(missed.map { ($0.paths.id, Set($0.shards)) }) { $0.union($1) } }
  }

  /// Forgets the shards that could not be mounted, if they have been mounted or deleted since.
  public func forgetResolvedFailures() async throws(ErasureError) {
    let before = unmountable.withLock { $0 }
    if before.isEmpty { return }
    let found = Dictionary(grouping: try await inventory(), by: \.id)
    for (id, shards) in before {
      let directories = found[id] ?? []
      let left = shards.intersection(directories.flatMap(\.closed)).subtracting(directories.flatMap(\.open))
      // A scan may have found other failures meanwhile.
      unmountable.withLock { if $0[id] == shards { $0[id] = left.isEmpty ? nil : left } }
    }
  }

  /// The volumes with shards that could not be mounted, or with files that are evidently damaged.
  public var damagedVolumes: Set<VolumeID> {
    Set(unmountable.withLock { $0 }.keys).union(
      open.map(\.volume).filter { $0.evidentDamage != nil }.map(\.id))
  }

  /// The shards in all directories, grouped by volume.
  func scan() throws(FileError) -> [[DiscoveredShards]] {
    var found: [String: [DiscoveredShards]] = [:]
    for location in locations {
      let scan = ShardScan(location: location, files: parts.files)
      for (name, shards) in try scan.run(now: parts.time.wall) { found[name, default: []].append(shards) }
    }
    return found.sorted { $0.key < $1.key }.map(\.value)
  }

  /// Mounts the shards of a volume. A shard that fails does not keep the others from being mounted.
  private func openAll(_ groups: [DiscoveredShards]) -> [Failure] {
    for group in groups {
      do {
        try group.paths.copyShardIndex(among: locations, parts.files)
      } catch {
        // The shards are read with the index of the other directory.
      }
    }
    var failures: [Failure] = []
    for group in groups {
      do {
        try requireCurrent(group.paths)
        let entry = try entry(in: group.location, group.paths)
        for shard in group.shards {
          do { try entry.volume.mount(shard) } catch {
            failures.append(Failure(paths: group.paths, shards: [shard], error: error))
          }
        }
        if !entry.volume.shards.isEmpty { put(entry) }
      } catch {
        failures.append(Failure(paths: group.paths, shards: group.shards, error: error))
      }
    }
    return failures
  }
}

extension ErasureStore {
  /// Removes the shards that cannot be read, but only after a scrub has shown that a volume on this server has all of their
  /// data. No other step of the start removes a shard that has data.
  ///
  /// - Parameter groups: the shards of one volume in all directories.
  /// - Returns: the shards that remain.
  private func removeUselessShards(_ groups: [DiscoveredShards]) async -> [DiscoveredShards] {
    guard volumes.volume(groups[0].paths.id) != nil else { return groups }
    var kept: [DiscoveredShards] = []
    for group in groups {
      do {
        let volume = try await parts.pool.onShards { [self] () throws(ErasureError) in
          try replacement(of: group, among: groups)
        }
        var limiter = BackgroundRateLimiter(bytesPerSecond: nil, parts.time)
        guard let volume, try await volume.scrub(.records, &limiter).faults.count == 0 else {
          kept.append(group)
          continue
        }
        _ = try await parts.pool.onShards { [files = parts.files] () throws(ErasureError) in
          try ErasureError.wrapFileErrors { () throws(FileError) in try group.paths.removeShards(files) }
        }
      } catch {
        // Doubtful shards remain, and mounting them reports what is wrong.
        kept.append(group)
      }
    }
    return kept
  }

  /// The volume that makes the shards in one directory useless if it is sound; nil if the shards are of use. Blocks.
  private func replacement(
    of group: DiscoveredShards, among groups: [DiscoveredShards]
  ) throws(ErasureError) -> NeedleVolume? {
    let (paths, files) = (group.paths, parts.files)
    let info = try withNeedles { () throws(NeedleError) in try paths.shardInfo(files) } ?? VolumeInfo()
    if let beside = volume(of: paths, in: group.location), beside.statistics.dataBytes >= info.dataFileBytes {
      let isIncomplete = try ErasureError.wrapFileErrors { () throws(FileError) in
        // An encoding writes the index last.
        if try paths.ownerOfShardIndex(locations, files) == nil { return true }
        return try !ShardPresence(paths: paths, files: files).mayCoverVolume(info)
      }
      if isIncomplete { return beside }
    }
    guard Set(groups.flatMap(\.shards)).count < ShardCounts(info.shards).data else { return nil }
    let others = locations.filter { $0 !== group.location }.compactMap { volume(of: paths, in: $0) }
    return others.first { $0.statistics.dataBytes == info.dataFileBytes }
  }

  /// The volume of some shards, if it is open in the directory, has local records, and shows no damage.
  private func volume(of shards: VolumePaths, in location: DiskLocation) -> NeedleVolume? {
    guard let volume = location.state.withLock({ $0.volumes[shards.id] }), volume.paths.name == shards.name,
      !volume.isRemote, volume.statistics.dataBytes > Superblock.bytes,
      !volume.statistics.readOnly.contains(.damaged)
    else { return nil }
    return volume
  }
}

extension VolumePaths {
  /// The paths with the directory whose index is used for the shards: one that is not empty, if there is any;
  /// nil without an index.
  func ownerOfShardIndex(
    _ locations: [DiskLocation], _ files: any FileSystem
  ) throws(FileError) -> VolumePaths? {
    var empty: VolumePaths?
    for location in locations {
      var paths = self
      (paths.directory, paths.indexDirectory) = (location.settings.path, location.indexPath)
      guard let indexed = try paths.withShardIndex(files) else { continue }
      if try indexed.hasUsedShardIndex(files) { return indexed }
      empty = empty ?? indexed
    }
    return empty
  }

  /// Copies index, journal and description from another directory, so that the shards are readable without
  /// it. Existing files remain.
  fileprivate func copyShardIndex(among locations: [DiskLocation], _ files: any FileSystem) throws {
    guard let owner = try ownerOfShardIndex(locations, files) else { return }
    // A copy of an invalid description would outlast the repair of the original.
    _ = try VolumeInfo.load(files, from: owner.path(.info))
    var copiedFiles = [VolumeFile.info]
    // Directories may share an index directory. A copied index comes last: with it the shards are complete.
    if try !hasUsedShardIndex(files) { copiedFiles += [.shardJournal, .shardIndex] }
    for file in copiedFiles {
      let (original, copy) = (owner.path(file), path(file))
      guard let bytes = try files.sizeIfExists(original), try files.sizeIfExists(copy) ?? 0 == 0 else {
        continue
      }
      let (target, temporary) = try files.createTemporaryFile(in: copy.parent, for: copy.name)
      try files.open(original, .read).copy(at: 0, length: bytes, to: target, at: 0)
      try target.sync()
      try files.renameDurably(temporary, to: copy)
    }
  }
}

/// The shards of a volume in one directory.
struct DiscoveredShards {
  let paths: VolumePaths
  let location: DiskLocation
  var shards: [Int]
}

/// Finds the shards in a directory by their file names.
struct ShardScan {
  let location: DiskLocation
  let files: any FileSystem

  /// Empty shards are left by failed copies, but also belong to copies that have just started. Older ones are
  /// removed.
  private static let emptyShardLifetimeSeconds: Int64 = 3600

  /// The shards by the name of their volume. Removes old empty ones.
  func run(now: Timestamp) throws(FileError) -> [String: DiscoveredShards] {
    var found: [String: DiscoveredShards] = [:]
    let directory = location.settings.path
    for entry in try files.list(directory) {
      guard let (name, shard) = Self.parse(entry.name),
        let volume = VolumePaths.parse(name: name)
      else { continue }
      // Mounting the shard reports a file that cannot be examined.
      if let status = try? files.status(of: directory / entry.name), status.bytes == 0,
        now.seconds - status.modified.seconds > Self.emptyShardLifetimeSeconds
      {
        try files.removeIfExists(directory / entry.name)
        continue
      }
      let paths = VolumePaths(
        id: volume.id, collection: volume.collection, directory: directory, indexDirectory: location.indexPath
      )
      let empty = DiscoveredShards(paths: paths, location: location, shards: [])
      found[String(name), default: empty].shards.append(shard)
    }
    return found
  }

  /// Splits a file name such as `photos_3.ec07` into the name of the volume and the number of the shard.
  static func parse(_ file: String) -> (name: Substring, shard: Int)? {
    guard let dot = file.utf8.lastIndex(of: UInt8(ascii: ".")), file[dot...].hasPrefix(".ec") else {
      return nil
    }
    let digits = file[dot...].dropFirst(3)
    guard 2...3 ~= digits.utf8.count, digits.utf8.allSatisfy({ (0x30...0x39).contains($0) }),
      let shard = Int(digits), shard < ShardCounts.shardsMaximum
    else { return nil }
    return (file[..<dot], shard)
  }
}
