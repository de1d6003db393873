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
    let failures = try await volumes.parts.pool.onShards { () throws(ErasureError) in
      try ErasureError.wrapFileErrors { () throws(FileError) in try store.scan() }.flatMap {
        store.openAll($0)
      }
    }
    for location in volumes.locations { store.countShards(in: location) }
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
        failures.append(Failure(paths: group.paths, error: error))
        continue
      }
      for shard in new {
        do {
          try await mount(group.paths.id, collection: group.paths.collection, shard)
        } catch {
          failures.append(Failure(paths: group.paths, error: error))
        }
      }
    }
    return failures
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

  /// Mounts the shards of a volume.
  private func openAll(_ groups: [DiscoveredShards]) -> [Failure] {
    let kept: [DiscoveredShards]
    do {
      kept = try UnopenedShards(groups, locations, parts.files).cleanedUp()
    } catch {
      return groups.map { Failure(paths: $0.paths, error: .file(error)) }
    }
    var failures: [Failure] = []
    for group in kept {
      do {
        try requireCurrent(group.paths)
        let entry = try entry(in: group.location, group.paths)
        for shard in group.shards { try entry.volume.mount(shard) }
        put(entry)
      } catch {
        failures.append(Failure(paths: group.paths, error: error))
      }
    }
    return failures
  }
}

/// The shards of a volume in all directories, before they are mounted. Shards that are certainly useless are
/// removed, doubtful ones remain.
private struct UnopenedShards {
  private let groups: [DiscoveredShards]
  private let locations: [DiskLocation]
  private let files: any FileSystem

  init(_ groups: [DiscoveredShards], _ locations: [DiskLocation], _ files: any FileSystem) {
    (self.groups, self.locations, self.files) = (groups, locations, files)
  }

  /// Removes useless shards, and returns the others, each with an index beside it if possible.
  func cleanedUp() throws(FileError) -> [DiscoveredShards] {
    let owner = try groups[0].paths.ownerOfShardIndex(locations, files)
    var kept: [DiscoveredShards] = []
    for group in groups {
      if try isUseless(group, hasIndex: owner != nil) {
        _ = try group.paths.removeShards(files)
        continue
      }
      do {
        if let owner { try group.paths.copyShardIndex(from: owner, files) }
      } catch {
        // The shards are read with the index of the other directory.
      }
      kept.append(group)
    }
    return kept
  }

  /// True for shards of an incomplete encoding, and for those of a volume that is complete in another
  /// directory.
  private func isUseless(_ group: DiscoveredShards, hasIndex: Bool) throws(FileError) -> Bool {
    if !hasIndex {
      // The index is written last. Without it, the volume beside the shards takes precedence.
      return try files.sizeIfExists(group.paths.path(.data)) ?? 0 > Superblock.bytes
    }
    guard locations.count > 1, let info = info(of: group.paths), info.dataFileBytes > 0 else { return false }
    let needed = ShardCounts(info.shards).data
    guard Set(groups.flatMap(\.shards)).count < needed else { return false }
    for location in locations where location !== group.location {
      let data = location.settings.path / group.paths.path(.data).name
      if try files.sizeIfExists(data) == Int(info.dataFileBytes) { return true }
    }
    return false
  }

  private func info(of paths: VolumePaths) -> VolumeInfo? {
    do {
      return try VolumeInfo.load(files, from: paths.path(.info))
    } catch {
      // An unreadable description is no reason to remove shards.
      return nil
    }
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
  fileprivate func copyShardIndex(from owner: VolumePaths, _ files: any FileSystem) throws(FileError) {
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

  /// The shards that are not empty, by the name of their volume. Removes old empty ones.
  func run(now: Timestamp) throws(FileError) -> [String: DiscoveredShards] {
    var found: [String: DiscoveredShards] = [:]
    let directory = location.settings.path
    for entry in try files.list(directory) {
      guard let (name, shard) = Self.parse(entry.name),
        let volume = VolumePaths.parse(name: name)
      else { continue }
      let status = try files.status(of: directory / entry.name)
      if status.bytes == 0 {
        let age = (now.nanoseconds - status.modified.nanoseconds) / 1_000_000_000
        if age > Self.emptyShardLifetimeSeconds { try files.removeIfExists(directory / entry.name) }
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
