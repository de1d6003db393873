import Core
public import Disk
import Runtime

/// The volumes of a server, in several directories. Every request looks up a volume by ID, which takes one
/// access to a table.
public final class VolumeStore: Sendable {
  public struct Configuration: Sendable {
    /// Directories, in the order in which masters number them.
    public var locations: [DiskLocationSettings]
    /// Directory for index files; nil to store them beside the data.
    public var indexDirectory: FilePath?
    /// Reserves the disk space of new volumes when they are created.
    public var isPreallocating: Bool
    /// Receives all changes in order, on the thread that makes them.
    public var onChange: @Sendable (VolumeChange) -> Void

    public init(
      locations: [DiskLocationSettings], indexDirectory: FilePath? = nil, isPreallocating: Bool = false,
      onChange: @escaping @Sendable (VolumeChange) -> Void = { _ in }
    ) {
      self.locations = locations
      self.indexDirectory = indexDirectory
      self.isPreallocating = isPreallocating
      self.onChange = onChange
    }
  }

  /// A volume that could not be opened.
  public struct Failure: Sendable {
    /// The files, which are unchanged.
    public let paths: VolumePaths
    public let error: NeedleError
  }

  public let parts: VolumeDependencies
  public let configuration: Configuration
  public let locations: [DiskLocation]
  /// Volumes that could not be opened at the start.
  public let failures: [Failure]

  let table = LockedValue<[VolumeID: NeedleVolume]>([:])
  private let limits = LockedValue(Limits())
  /// Volumes whose remote storage did not respond at the start.
  private let unreachable: LockedValue<[VolumePaths]>
  /// Held while volumes are added or removed.
  let mutex = AsyncMutex()

  struct Limits {
    /// Maximum size of volumes in the cluster; nil before a master has sent it.
    var volumeBytes: Int?
    var checkedAt: MonotonicInstant?
  }

  private init(
    _ configuration: Configuration, _ parts: VolumeDependencies, _ locations: [DiskLocation],
    _ failures: [Failure]
  ) {
    self.configuration = configuration
    self.parts = parts
    self.locations = locations
    self.failures = failures
    unreachable = LockedValue(Self.unreachable(failures))
    refreshTable()
  }

  /// Opens all volumes in the directories, several at a time.
  ///
  /// - Throws: when a directory is unusable, or has volumes of another offset width. Other volumes that
  ///   cannot be opened are in `failures`.
  public static func open(
    _ configuration: Configuration, _ parts: VolumeDependencies
  ) async throws(NeedleError) -> VolumeStore {
    let (locations, found, scanFailures) = try await parts.pool.perform(
      whenFull: .wait, refusal: { NeedleError.notRun($0) },
      { () throws(NeedleError) in
        var locations: [DiskLocation] = []
        var found: [(DiskLocation, VolumePaths)] = []
        var failures: [Failure] = []
        for (index, settings) in configuration.locations.enumerated() {
          let location = try NeedleError.wrapFileErrors { () throws(FileError) in
            try DiskLocation(
              index: index, settings: settings, indexPath: configuration.indexDirectory ?? settings.path,
              files: parts.files)
          }
          locations.append(location)
          let scan = DirectoryScan(location: location, parts: parts)
          try parts.orphanedObjects.recover(scan)
          let scanned = try NeedleError.wrapFileErrors { () throws(FileError) in try scan.run() }
          found += scanned.found.map { (location, $0) }
          failures += scanned.failures
        }
        return (locations, found, failures)
      })
    var failures = scanFailures
    for (location, paths, outcome) in await openAll(found, parts) {
      switch outcome {
      case .success(let volume):
        volume.setDiskSpaceLow(location.isSpaceLow)
        location.state.withLock { $0.volumes[volume.id] = volume }
      case .failure(.offsetWidth(let path, let found)): throw .offsetWidth(path: path, found: found)
      case .failure(let error): failures.append(Failure(paths: paths, error: error))
      }
    }
    return VolumeStore(configuration, parts, locations, failures)
  }

  private static func openAll(
    _ found: [(DiskLocation, VolumePaths)], _ parts: VolumeDependencies
  ) async -> [(DiskLocation, VolumePaths, Result<NeedleVolume, NeedleError>)] {
    // The threads of the pool limit how many are opened at a time.
    await withTaskGroup { group in
      for (location, paths) in found {
        group.addTask {
          let volume = await Result { () async throws(NeedleError) in
            try await parts.pool.perform(
              whenFull: .wait, refusal: { NeedleError.notRun($0) },
              { () throws(NeedleError) in try NeedleVolume.open(paths, parts) })
          }
          return (location, paths, volume)
        }
      }
      var outcomes: [(DiskLocation, VolumePaths, Result<NeedleVolume, NeedleError>)] = []
      for await outcome in group { outcomes.append(outcome) }
      return outcomes
    }
  }

  // MARK: Lookup

  public func volume(_ id: VolumeID) -> NeedleVolume? { table.withLock { $0[id] } }

  /// Like `volume(_:)`, but throws when there is no such volume.
  public func existingVolume(_ id: VolumeID) throws(NeedleError) -> NeedleVolume {
    guard let volume = volume(id) else { throw .volumeNotFound(id) }
    return volume
  }

  /// All volumes, by directory and ID.
  public var volumes: [NeedleVolume] { locations.flatMap(\.volumes) }

  /// Summaries of all volumes, by directory and ID.
  public var summaries: [VolumeSummary] {
    locations.flatMap { location in location.volumes.map { VolumeSummary($0, in: location) } }
  }

  /// Updates the lookup table. Of several copies of a volume, the one in the first directory is used.
  private func refreshTable() {
    var table: [VolumeID: NeedleVolume] = [:]
    for location in locations {
      table.merge(location.state.withLock { $0.volumes }) { first, _ in first }
    }
    self.table.withLock { $0 = table }
  }

  /// Closes all volumes, after finishing their accepted changes.
  ///
  /// - Returns: volumes whose last data may not be durable.
  @discardableResult
  public func close() async -> [Failure] {
    await mutex.lock()
    defer { mutex.unlock() }
    return await withTaskGroup { group in
      for volume in volumes {
        group.addTask { () -> Failure? in
          do throws(NeedleError) {
            try await volume.close()
            return nil
          } catch {
            return Failure(paths: volume.paths, error: error)
          }
        }
      }
      var failures: [Failure] = []
      for await failure in group { if let failure { failures.append(failure) } }
      return failures
    }
  }
}

/// Properties of a volume for heartbeats and shells.
public struct VolumeSummary: Hashable, Sendable {
  public var id: VolumeID
  public var collection: String
  public var placement: ReplicaPlacement
  public var ttl: TimeToLive
  public var version: NeedleVersion
  /// Disk type of the directory.
  public var diskType: String
  /// Index of the directory.
  public var locationIndex: Int
  public var statistics: VolumeStatistics
  /// Remote storage that has the data; empty for none.
  public var remoteStorage: String
  /// Object key on the remote storage.
  public var remoteKey: String
}

extension VolumeSummary {
  init(_ volume: NeedleVolume, in location: DiskLocation) {
    let remote = volume.info.files.first
    self.init(
      id: volume.id, collection: volume.collection, placement: volume.placement, ttl: volume.ttl,
      version: volume.version, diskType: location.settings.diskType, locationIndex: location.index,
      statistics: volume.statistics,
      remoteStorage: remote.map {
        $0.backendID.isEmpty ? $0.backendType : "\($0.backendType).\($0.backendID)"
      } ?? "",
      remoteKey: remote?.key ?? "")
  }
}

/// Origin of a volume on a server.
public enum VolumeOrigin: Hashable, Sendable {
  /// It was created on this server.
  case created
  /// Its files were on this server.
  case found
  /// It was copied from the named server.
  case copied(from: String)
}

/// A change of a volume, or of the set of volumes.
public enum VolumeChange: Hashable, Sendable {
  /// The volume is readable from now on.
  case mounted(VolumeSummary, VolumeOrigin)
  /// The volume is not readable any more.
  case unmounted(VolumeSummary)
  /// The volume was marked, vacuumed or scrubbed.
  case changed(VolumeID)
}

/// The volumes on a server's disks.
public struct VolumeInventory: Sendable {
  /// Open volumes in order of IDs. Of several copies it has the one that is read.
  public var open: [VolumeSummary]
  /// Volumes that have files but are not open.
  public var closed: Set<VolumeID>
}

extension VolumeStore {
  /// Reports that a volume was marked, vacuumed or scrubbed, which the store does not notice by itself.
  public func recordChange(of id: VolumeID) { configuration.onChange(.changed(id)) }

  /// Lists the volumes on disk, which takes too long for requests. It waits for running operations, so that
  /// no volume is half deleted, or closed only while it is configured.
  public func inventory() async throws(NeedleError) -> VolumeInventory {
    await mutex.lock()
    defer { mutex.unlock() }
    var open: [VolumeID: VolumeSummary] = [:]
    // Summaries are ordered by directory, and the first copy is the one that is read.
    for summary in summaries where open[summary.id] == nil { open[summary.id] = summary }
    let closed = try await volumesOnDisk().subtracting(open.keys)
    return VolumeInventory(open: open.values.sorted { $0.id < $1.id }, closed: closed)
  }

  /// Volumes with an index, except those whose copy from another server is incomplete.
  private func volumesOnDisk() async throws(NeedleError) -> Set<VolumeID> {
    let paths = try await onPool { [self] () throws(NeedleError) in try listFiles() }
    return Self.volumes(with: .index, among: paths).subtracting(Self.volumes(with: .incomplete, among: paths))
  }

  /// The volumes that have a file of one of these kinds, whether they are open or not.
  public func volumes(with kinds: [VolumeFile]) async throws(NeedleError) -> Set<VolumeID> {
    let paths = try await onPool { [self] () throws(NeedleError) in try listFiles() }
    return Set(kinds.flatMap { Self.volumes(with: $0, among: paths) })
  }

  private static func volumes(with kind: VolumeFile, among paths: [FilePath]) -> Set<VolumeID> {
    Set(paths.compactMap { VolumePaths.id(ofFile: $0.name, kind) })
  }

  /// The files in all directories for data and for indexes. Blocks.
  func listFiles() throws(NeedleError) -> [FilePath] {
    try NeedleError.wrapFileErrors { () throws(FileError) in
      var paths: [FilePath] = []
      for directory in Set(locations.flatMap { [$0.settings.path, $0.indexPath] }) {
        paths += try parts.files.list(directory).map { directory / $0.name }
      }
      return paths
    }
  }

  // MARK: Maintenance

  /// Interval between checks of the disks and the data files.
  private static let checkInterval = Duration.seconds(30)

  /// Maximum size of volumes in the cluster; nil before a master has sent it.
  public var volumeBytesLimit: Int? {
    get { limits.withLock { $0.volumeBytes } }
    set { limits.withLock { $0.volumeBytes = newValue } }
  }

  /// The state of a volume after the TTL in its superblock.
  public enum ExpiryStep: Hashable, Sendable {
    case deleted(TimeToLive)
    /// It is kept, for this reason.
    case disputed(String)
  }

  /// Runs the maintenance that is due. Called at every heartbeat.
  public func runMaintenance(onExpiry: (NeedleVolume, ExpiryStep) -> Void = { _, _ in })
    async throws(NeedleError)
  {
    let now = parts.time.monotonic
    let isDue = limits.withLock { limits in
      if let last = limits.checkedAt, now.since(last) < Self.checkInterval { return false }
      limits.checkedAt = now
      return true
    }
    if isDue {
      try await onPool { [self] () throws(NeedleError) in
        for location in locations {
          location.refreshSpace(parts.files)
          for volume in location.volumes { volume.checkDataFile() }
        }
      }
    }
    try await sweepExpired(onExpiry)
  }

  /// Deletes volumes some time after their TTL is over.
  private func sweepExpired(_ report: (NeedleVolume, ExpiryStep) -> Void) async throws(NeedleError) {
    guard let limit = volumeBytesLimit, limit > 0 else { return }
    let now = nowSeconds
    let start = parts.time.monotonic
    for location in locations {
      for volume in location.volumes where volume.seemsExpired(at: now) && !volume.isCompacting {
        if volume.expiry == nil {
          guard let expiry = try await VolumeExpiry.read(volume, since: start) else { continue }
          let former = volume.state.withLock { exchange(&$0.expiry, with: expiry) }
          if let conflict = expiry.conflict, former?.conflict == nil { report(volume, .disputed(conflict)) }
        }
        let ttl = volume.ttl
        guard volume.expiry?.allowsDeletion(at: now, ttl: ttl) == true else { continue }
        try await withLock { [self] () async throws(NeedleError) in try await destroy(volume, in: location) }
        report(volume, .deleted(ttl))
      }
    }
  }

  /// False for volumes that masters must not know: they have expired, their disk failed, or their data file
  /// was unlinked.
  public func isAnnounced(_ volume: NeedleVolume) -> Bool {
    if volume.state.withLock({ $0.isUnlinked || $0.readOnly.contains(.quarantined) }) { return false }
    guard volumeBytesLimit ?? 0 > 0, let end = volume.expiry?.end else { return true }
    return nowSeconds <= end
  }

  private var nowSeconds: UInt64 { UInt64(max(0, parts.time.wall.seconds)) }
}

extension NeedleVolume {
  /// Detects an unlinked data file. Blocks.
  func checkDataFile() {
    if isRemote { return }
    let exists: Bool
    do {
      exists = try parts.files.exists(paths.path(.data))
    } catch {
      // An unavailable disk does not mean that the file was unlinked.
      exists = true
    }
    state.withLock { $0.isUnlinked = !exists }
  }
}

// MARK: Lifecycle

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

  private func destroy(
    _ volume: NeedleVolume, in location: DiskLocation, keepsRemoteData: Bool = false
  ) async throws(NeedleError) {
    if volume.isCompacting { throw .compacting(volume.id) }
    remove(volume, from: location)
    let paths = volume.paths
    let files = parts.files
    let orphans = parts.orphanedObjects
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
      let path = volume.paths.path(.info)
      let files = parts.files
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
      let parts = parts
      let old = volume.paths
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
  private static func unreachable(_ failures: [Failure]) -> [VolumePaths] {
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
