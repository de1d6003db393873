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
  let limits = LockedValue(Limits())
  /// Volumes whose remote storage did not respond at the start.
  let unreachable: LockedValue<[VolumePaths]>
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
  func refreshTable() {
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
  static let checkInterval = Duration.seconds(30)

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
    let (now, start) = (nowSeconds, parts.time.monotonic)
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
