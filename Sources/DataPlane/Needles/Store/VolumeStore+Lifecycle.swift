import Core
import Disk
import Runtime

/// Condition for the deletion of a volume.
public enum DeletionCondition: Hashable, Sendable {
  case always
  /// The volume never had a needle, or has none since a vacuum.
  case ifEmpty
  /// The volume has data, but no live needle.
  case ifGarbage
}

extension VolumeStore {
  /// Creates a volume, in the directory of the disk type that has the fewest.
  public func allocate(
    _ id: VolumeID, collection: String = "", placement: ReplicaPlacement = .single,
    ttl: TimeToLive = .none, version: UInt32 = 3, diskType: String = "", preallocatedBytes: Int = 0
  ) async throws(NeedleError) {
    guard let version = UInt8(exactly: version).flatMap(NeedleVersion.init) else {
      throw .unsupportedVersion(version)
    }
    try await withLock { [self] () async throws(NeedleError) in
      if locations.contains(where: { $0.state.withLock { $0.volumes[id] != nil } }) {
        throw .volumeExists(id)
      }
      guard let location = location(forNew: DiskLocationSettings.normalizedDiskType(diskType)) else {
        throw .noFreeSpace
      }
      let paths = VolumePaths(
        id: id, collection: collection, directory: location.settings.path,
        indexDirectory: location.indexPath)
      let superblock = Superblock(version: version, placement: placement, ttl: ttl)
      let volume = try await onPool { [self] () throws(NeedleError) in
        if try hasData(of: id) { throw .volumeExists(id) }
        return try NeedleVolume.create(paths, parts, superblock, preallocatedBytes: preallocatedBytes)
      }
      add(volume, to: location, .created)
    }
  }

  /// True if any directory has records, rows or shards of a volume. The master does not know a volume that could not be
  /// mounted, and may give out its ID again. A new volume would overwrite such files, or later pass for their successor. Blocks.
  private func hasData(of id: VolumeID) throws(NeedleError) -> Bool {
    for path in try listFiles() {
      let kind = [VolumeFile.data, .index, .shardIndex].first { VolumePaths.id(ofFile: path.name, $0) == id }
      let isShard = ShardScan.parse(path.name).flatMap { VolumePaths.parse(name: $0.name) }?.id == id
      guard kind != nil || isShard else { continue }
      let bytes = try NeedleError.wrapFileErrors { () throws(FileError) in try parts.files.sizeIfExists(path)
      }
      // A failed creation leaves files without records. A link may lead to a disk that is not mounted.
      guard let bytes, bytes <= (kind == .data ? Superblock.bytes : 0) else { return true }
    }
    return false
  }

  /// The directory for a new volume of a disk type; nil when none has a free slot.
  public func location(forNew diskType: String) -> DiskLocation? {
    let limit = volumeBytesLimit
    let candidates = locations.filter { location in
      guard location.settings.diskType == diskType, !location.isSpaceLow, !location.isUnavailable else {
        return false
      }
      let maximum = location.volumesMaximum(
        volumeBytesLimit: limit, isPreallocating: configuration.isPreallocating)
      return maximum == 0 || location.volumes.count < maximum
    }
    return candidates.min { untieredCount($0) < untieredCount($1) }
  }

  private func untieredCount(_ location: DiskLocation) -> Int {
    location.volumes.count { !$0.statistics.readOnly.contains(.tiered) }
  }

  /// Opens a volume whose files are in one of the directories. For an open volume it only repeats the
  /// notification.
  ///
  /// - Parameter origin: origin of its files.
  public func mount(_ id: VolumeID, _ origin: VolumeOrigin = .found) async throws(NeedleError) {
    try await withLock { [self] () async throws(NeedleError) in
      if let (location, volume) = copies(of: id).first {
        configuration.onChange(.mounted(VolumeSummary(volume, in: location), origin))
        return
      }
      try await mountLocked(id, origin)
    }
  }

  private func mountLocked(_ id: VolumeID, _ origin: VolumeOrigin = .found) async throws(NeedleError) {
    let parts = parts
    for location in locations {
      let volume = try await onPool { () throws(NeedleError) -> NeedleVolume? in
        let scan = DirectoryScan(location: location, parts: parts)
        let paths = try NeedleError.wrapFileErrors { () throws(FileError) in try scan.find(id) }
        return try paths.map { (paths) throws(NeedleError) in try NeedleVolume.open(paths, parts) }
      }
      if let volume { return add(volume, to: location, origin) }
    }
    throw .volumeNotFound(id)
  }

  /// Closes all copies of a volume and keeps their files. Does nothing when there are none.
  public func unmount(_ id: VolumeID) async throws(NeedleError) {
    for (_, volume) in copies(of: id) { await volume.waitForCompaction() }
    try await withLock { [self] () async throws(NeedleError) in try await unmountLocked(id) }
  }

  private func unmountLocked(_ id: VolumeID) async throws(NeedleError) {
    for (location, volume) in copies(of: id) {
      remove(volume, from: location)
      try await volume.close()
    }
  }

  /// Deletes all copies of a volume with their files.
  ///
  /// - Parameter keepsRemoteData: keeps remote objects, for another server that has the volume as well.
  ///   Otherwise `removeOrphanedObjects` removes them.
  public func delete(
    _ id: VolumeID, if condition: DeletionCondition = .always, keepsRemoteData: Bool = false
  ) async throws(NeedleError) {
    try await withLock { [self] () async throws(NeedleError) in
      let copies = copies(of: id)
      if copies.isEmpty { throw .volumeNotFound(id) }
      for (location, volume) in copies {
        guard volume.meets(condition) else { throw .volumeNotEmpty(id) }
        try await destroy(volume, in: location, keepsRemoteData: keepsRemoteData)
      }
    }
  }

  /// Deletes all volumes of a collection, except those that are being vacuumed. Does nothing when there are
  /// none.
  public func deleteCollection(_ collection: String) async throws(NeedleError) {
    try await withLock { [self] () async throws(NeedleError) in
      for location in locations {
        for volume in location.volumes
        where volume.collection.utf8.elementsEqual(collection.utf8) && !volume.isCompacting {
          try await destroy(volume, in: location)
        }
      }
    }
  }

  func destroy(
    _ volume: NeedleVolume, in location: DiskLocation, keepsRemoteData: Bool = false
  ) async throws(NeedleError) {
    if volume.isCompacting { throw .compacting(volume.id) }
    remove(volume, from: location)
    let (paths, files, orphans) = (volume.paths, parts.files, parts.orphanedObjects)
    let hasObjects = !volume.info.files.isEmpty
    let objects = keepsRemoteData ? [] : volume.info.files
    try await volume.close()
    try await onPool { () throws(NeedleError) in
      // Without the description, nothing else refers to the objects.
      try orphans.orphaning(objects, of: paths, files) { () throws(NeedleError) in
        let isShared = try NeedleError.wrapFileErrors { () throws(FileError) in
          try paths.hasUsedShardIndex(files)
        }
        if isShared, hasObjects, var info = try VolumeInfo.load(files, from: paths.path(.info)) {
          // Shards are never on remote storage.
          info.files = []
          try info.store(files, at: paths.path(.info))
        }
        try NeedleError.wrapFileErrors { () throws(FileError) in
          try paths.removeAll(files, keepsInfo: isShared)
        }
      }
    }
  }

  /// Changes the replica placement of a volume, which is closed and opened again.
  public func configure(_ id: VolumeID, placement: ReplicaPlacement) async throws(NeedleError) {
    try await withLock { [self] () async throws(NeedleError) in
      guard let (_, volume) = copies(of: id).first else { throw .volumeNotFound(id) }
      let (path, files) = (volume.paths.path(.info), parts.files)
      var info = volume.info
      info.replication = placement.description
      try await unmountLocked(id)
      let changed = info
      // Open the volume again even if storing the description failed.
      let outcome = await store(changed, files, path)
      try await mountLocked(id)
      if let outcome { throw outcome }
    }
  }

  private func store(_ info: VolumeInfo, _ files: any FileSystem, _ path: FilePath) async -> NeedleError? {
    do {
      try await onPool { () throws(NeedleError) in try info.store(files, at: path) }
      return nil
    } catch {
      return error
    }
  }

  /// Moves an index that lies beside the data to the index directory. The volume is closed and opened again.
  public func consolidateIndex(_ id: VolumeID) async throws(NeedleError) {
    try await withLock { [self] () async throws(NeedleError) in
      guard let (location, volume) = copies(of: id).first else { throw .volumeNotFound(id) }
      if volume.paths.indexDirectory == location.indexPath { return }
      await volume.waitForCompaction()
      try await volume.close()
      let (parts, old) = (parts, volume.paths)
      let moved = try await onPool { () throws(NeedleError) in
        var paths = old
        paths.indexDirectory = location.indexPath
        let outcome = paths.moveIndex(from: old, parts.files)
        // Open the volume again even if moving the index failed.
        return (try NeedleVolume.open(paths, parts), outcome)
      }
      location.state.withLock { $0.volumes[id] = moved.0 }
      refreshTable()
      if let failure = moved.1 { throw .file(failure) }
    }
  }

  // MARK: Common steps

  private func copies(of id: VolumeID) -> [(DiskLocation, NeedleVolume)] {
    locations.compactMap { location in location.state.withLock { $0.volumes[id] }.map { (location, $0) } }
  }

  func add(_ volume: NeedleVolume, to location: DiskLocation, _ origin: VolumeOrigin) {
    volume.setDiskSpaceLow(location.isSpaceLow)
    location.state.withLock { $0.volumes[volume.id] = volume }
    refreshTable()
    configuration.onChange(.mounted(VolumeSummary(volume, in: location), origin))
  }

  private func remove(_ volume: NeedleVolume, from location: DiskLocation) {
    let summary = VolumeSummary(volume, in: location)
    location.state.withLock { _ = $0.volumes.removeValue(forKey: volume.id) }
    refreshTable()
    configuration.onChange(.unmounted(summary))
  }

  func withLock(_ work: () async throws(NeedleError) -> Void) async throws(NeedleError) {
    await mutex.lock()
    defer { mutex.unlock() }
    try await work()
  }

  func onPool<Output: Sendable>(
    _ work: @escaping @Sendable () throws(NeedleError) -> Output
  ) async throws(NeedleError) -> Output {
    try await parts.pool.perform(whenFull: .wait, refusal: { NeedleError.notRun($0) }, work)
  }
}

extension NeedleVolume {
  func meets(_ condition: DeletionCondition) -> Bool {
    let statistics = statistics
    let live =
      statistics.counts.storedBytes - min(statistics.counts.storedBytes, statistics.counts.deletedBytes)
    return switch condition {
    case .always: true
    case .ifEmpty: statistics.dataBytes <= Superblock.bytes && statistics.counts.storedBytes == 0
    case .ifGarbage: statistics.dataBytes > Superblock.bytes && live == 0
    }
  }
}

extension VolumeStore {
  /// Volumes that are still closed because their remote storage did not respond at the start.
  public var unreachableVolumes: [VolumePaths] {
    unreachable.withLock { waiting in
      waiting.removeAll { volume($0.id) != nil }
      return waiting
    }
  }

  /// Volumes that could not be opened because of their remote storage.
  static func unreachable(_ failures: [Failure]) -> [VolumePaths] {
    failures.filter { isRetryable($0.error) }.map(\.paths)
  }

  private static func isRetryable(_ error: NeedleError) -> Bool {
    switch error {
    case .file(let error): error.number == .remoteFailure
    default: false
    }
  }

  /// Opens a tiered volume if its storage responds now. Operations on other volumes do not wait for that.
  public func mountRemote(_ paths: VolumePaths) async throws(NeedleError) {
    let parts = parts
    let info = try await onPool { () throws(NeedleError) in
      try VolumeInfo.load(parts.files, from: paths.path(.info))
    }
    if let object = info?.files.first {
      guard let storage = parts.remotes[object.storage] else { throw .tiered(paths.id) }
      try await (parts.remotes.readers ?? parts.pool).perform(
        whenFull: .wait, refusal: { NeedleError.notRun($0) }
      ) { () throws(NeedleError) in
        var bytes = ByteBuffer()
        try NeedleError.wrapFileErrors { () throws(FileError) in
          try RemoteData(object: object, storage: storage).file.read(
            exactly: Superblock.bytes, into: &bytes, at: 0)
        }
      }
    }
    try await mount(paths.id)
    unreachable.withLock { $0.removeAll { $0 == paths } }
  }
}
