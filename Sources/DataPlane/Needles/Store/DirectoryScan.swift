import Disk
import Runtime

/// Finds the volumes in a directory, and cleans up after interrupted vacuums, copies and encodings. Files
/// that are certainly useless are removed, doubtful ones remain.
struct DirectoryScan {
  let location: DiskLocation
  let parts: VolumeDependencies

  var files: any FileSystem { parts.files }

  /// Recovers interrupted vacuums, and returns the volumes to open, and those whose files cannot be examined.
  func run() throws(FileError) -> (found: [VolumePaths], failures: [VolumeStore.Failure]) {
    try recoverCompactions()
    var seen: Set<String> = []
    var found: [VolumePaths] = []
    var failures: [VolumeStore.Failure] = []
    for entry in try files.list(location.settings.path) {
      guard let kind = [VolumeFile.index, .info].first(where: { entry.name.hasSuffix($0.rawValue) }) else {
        continue
      }
      let name = entry.name.dropLast(kind.rawValue.count)
      guard let paths = paths(name), !seen.contains(String(name)) else {
        continue
      }
      do {
        guard try isVolume(paths, foundBy: kind) else { continue }
        found.append(paths)
      } catch {
        failures.append(VolumeStore.Failure(paths: paths, error: .file(error)))
      }
      seen.insert(String(name))
    }
    return (found, failures)
  }

  /// Finds a volume by ID. Ignores shards beside it, because the caller requested the volume.
  func find(_ id: VolumeID) throws(FileError) -> VolumePaths? {
    for entry in try files.list(location.settings.path) {
      guard let kind = [VolumeFile.index, .info].first(where: { entry.name.hasSuffix($0.rawValue) }),
        let paths = paths(entry.name.dropLast(kind.rawValue.count)), paths.id == id, try isWhole(paths)
      else { continue }
      return paths
    }
    return nil
  }

  /// The paths of the volume whose file names begin with `name`.
  func paths(_ name: Substring) -> VolumePaths? {
    VolumePaths.parse(name: name).map {
      VolumePaths(
        id: $0.id, collection: $0.collection, directory: location.settings.path,
        indexDirectory: location.indexPath)
    }
  }

  private func recoverCompactions() throws(FileError) {
    let kinds = [VolumeFile.compactionCommit, .compactedData, .compactedIndex]
    var directories = [location.settings.path]
    if location.indexPath != location.settings.path { directories.append(location.indexPath) }
    for directory in directories {
      for entry in try files.list(directory) {
        guard let kind = kinds.first(where: { entry.name.hasSuffix($0.rawValue) }) else { continue }
        let name = entry.name.dropLast(kind.rawValue.count)
        let isOpen = location.state.withLock { state in
          state.volumes.values.contains { $0.paths.name == name }
        }
        // One file of a vacuum is enough to recover it, and the others are then gone.
        if !isOpen, let paths = paths(name) { try paths.recoverCompaction(files) }
      }
    }
  }

  /// True when a name belongs to a volume that can be opened. Removes files that certainly do not.
  func isVolume(_ paths: VolumePaths, foundBy kind: VolumeFile) throws(FileError) -> Bool {
    let info = try info(of: paths)
    let shards = ShardPresence(paths: paths, files: files)
    let dataBytes = try files.sizeIfExists(paths.path(.data))
    let indexed = try paths.withShardIndex(files)
    if let indexed, try ShardComparison(shards: indexed, parts: parts).isNewer(paths) {
      if try !shards.mayCoverVolume(info) { try shards.removeIndexIfAlone() }
      return try isWhole(paths)
    }
    if let dataBytes, dataBytes <= Superblock.bytes, info?.shards != nil {
      // A placeholder of a volume that was erasure coded.
      try files.removeIfExists(paths.path(.data))
      try files.removeIfExists(paths.path(.index))
      return false
    }
    if indexed != nil {
      if kind == .info { return false }
      if try shards.mayCoverVolume(info) { return false }
      try shards.removeIndexIfAlone()
    }
    return try isWhole(paths)
  }

  /// True when a volume has its data, locally or on remote storage. Removes a volume whose copy is
  /// incomplete.
  private func isWhole(_ paths: VolumePaths) throws(FileError) -> Bool {
    let hasShards = try paths.withShardIndex(files) != nil
    if try files.exists(paths.path(.incomplete)) {
      try paths.removeAll(files, keepsInfo: hasShards)
      return false
    }
    if try files.exists(paths.path(.data)) { return true }
    if hasShards { return false }
    return try info(of: paths)?.files.isEmpty == false
  }

  private func info(of paths: VolumePaths) throws(FileError) -> VolumeInfo? {
    do {
      return try VolumeInfo.load(files, from: paths.path(.info))
    } catch {
      // An unreadable description has no influence here. Opening the volume reports it.
      if case .file(let error) = error { throw error }
      return nil
    }
  }
}

/// The shards beside a volume.
struct ShardPresence {
  let paths: VolumePaths
  let files: any FileSystem

  /// False if the shards are missing, or all too short for the data file. Otherwise the data file is opened only if it is newer.
  func mayCoverVolume(_ info: VolumeInfo?) throws(FileError) -> Bool {
    guard let dataBytes = try files.sizeIfExists(paths.path(.data)), dataBytes > Superblock.bytes else {
      return true
    }
    var shardBytes: Int?
    for shard in shardPaths {
      guard let bytes = try files.sizeIfExists(shard), bytes > 0 else { continue }
      if let shardBytes, shardBytes != bytes { return true }
      shardBytes = bytes
    }
    guard let shardBytes else { return false }
    // In both layouts a shard consists of whole blocks.
    let dataShards = Int(info?.shards?.dataShards ?? 0)
    let rowBytes = (dataShards > 0 ? dataShards : ShardCounts.usual.data) * ShardBlocks.unit
    return shardBytes >= (dataBytes + rowBytes - 1) / rowBytes * ShardBlocks.unit
  }

  /// Removes an index that has no shards beside it. An index in a shared directory may belong to the shards of another disk.
  func removeIndexIfAlone() throws(FileError) {
    for path in shardPaths where try files.sizeIfExists(path) ?? 0 > 0 { return }
    var beside = paths
    beside.indexDirectory = paths.directory
    try beside.removeShardIndex(files)
  }

  private var shardPaths: [FilePath] {
    (0..<ShardCounts.shardsMaximum).map { paths.shardPath($0) }
  }
}
