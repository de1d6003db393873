import Damage
import Disk
import GRPC
import Images
public import Needles
public import Observability
public import Runtime
import VolumeProtocol

/// The volumes, settings and master of a volume server, which its HTTP and gRPC ports share.
public final class VolumeServer: Sendable {
  public let configuration: VolumeServerConfiguration
  public var identity: VolumeServerIdentity { master.server }
  public let store: VolumeStore
  /// The erasure-coded volumes with shards on this server.
  public let shards: ErasureStore
  public let master: MasterClient
  public let logger: Logger
  let state: ServerState

  private let currentAccess: LockedValue<VolumeServerAccess>
  private let stopping = LockedValue(false)
  /// Volumes that a scan of the directories found and could not mount.
  private let unmounted = LockedValue<Set<VolumeID>>([])
  /// The faults of a volume are the modes in which its last scrubs have found damage.
  private let damage: DamageStore
  private let scrubObservers = LockedValue<[@Sendable (VolumeServer) -> Void]>([])

  /// Call it at the start. Without the library, images would be served in their full size, and no client would be told.
  public static func loadImageLibrary() throws { try Image.loadLibrary() }

  /// Opens the volumes and reads the persistent state. A master must have responded before.
  ///
  /// - Parameters:
  ///   - volumes: the configuration of the store. Its `onChange` is called before the master is notified.
  ///   - onShardChange: called for each change of shards, before the master is notified.
  ///   - lowPriorityPool: threads for long work on shards; nil for those of `parts`.
  public static func open(
    _ configuration: VolumeServerConfiguration, access: VolumeServerAccess,
    volumes: VolumeStore.Configuration,
    onShardChange: @escaping @Sendable (ShardChange) -> Void = { _ in },
    parts: VolumeDependencies, lowPriorityPool: BlockingPool? = nil, master: MasterClient, logger: Logger
  ) async throws(NeedleError) -> VolumeServer {
    var volumes = volumes
    volumes.isPreallocating = master.rules.preallocates
    let damage = await DamageStore(
      at: volumes.locations[0].path / DamageList.volumeServerFileName,
      in: AsyncFileSystem(parts.files, pool: parts.pool, whenFull: .wait), logger: logger)
    let onChange = volumes.onChange
    volumes.onChange = { change in
      // New files have taken the place of the damaged ones.
      if case .mounted(let volume, let origin) = change, origin != .found {
        damage.change { $0.remove(.volume(volume.id.rawValue)) }
      }
      onChange(change)
      if let storeChange = StoreChange(change) { master.announce(storeChange) }
    }
    let store = try await VolumeStore.open(volumes, parts)
    for failure in store.failures {
      logger.error(
        "mounting volume failed",
        [
          "volume": .describing(failure.paths.id), "directory": .string(failure.paths.directory.string),
          "cause": .error(failure.error),
        ])
    }
    let shards = try await openShards(
      beside: store, configuration, lowPriorityPool, onShardChange, master, logger)
    let state = try await ServerState.load(store, logger: logger)
    let server = VolumeServer(
      configuration, access: access, store: store, shards: shards, state: state, damage: damage,
      master: master,
      logger: logger)
    try await server.noteDamage()
    return server
  }

  private init(
    _ configuration: VolumeServerConfiguration, access: VolumeServerAccess, store: VolumeStore,
    shards: ErasureStore, state: ServerState, damage: DamageStore, master: MasterClient, logger: Logger
  ) {
    self.configuration = configuration
    self.store = store
    self.shards = shards
    self.state = state
    self.damage = damage
    self.master = master
    self.logger = logger
    currentAccess = LockedValue(access)
  }

  /// The access rules. They may change at any time: read them once for each request.
  public var access: VolumeServerAccess {
    get { currentAccess.withLock { $0 } }
    set { currentAccess.withLock { $0 = newValue } }
  }

  /// The key for tokens of reads; nil when they need none. Every read needs only this part of `access`.
  var readKey: JWTSigningKey? { currentAccess.withLock { $0.readKey } }

  /// The result of health checks. It is false while the server stops, and after it has left its master.
  public var isHealthy: Bool { !stopping.withLock { $0 } && !master.hasLeft }

  /// Makes health checks fail while requests are still served.
  public func beginStopping() { stopping.withLock { $0 = true } }

  /// True while changes are refused.
  public var isUnderMaintenance: Bool { state.current.maintenance }
}

extension VolumeServer {
  /// Mounts volumes that were added to the directories since the start.
  public func discoverVolumes() async throws(NeedleError) {
    for id in try await store.volumes(with: [.index]).sorted() where store.volume(id) == nil {
      do {
        try await store.mount(id)
        logger.info("mounted new volume", ["volume": .describing(id)])
      } catch {
        logger.error("mounting volume failed", ["volume": .describing(id), "cause": .error(error)])
        unmounted.withLock { _ = $0.insert(id) }
      }
    }
    await discoverShards()
  }

  /// The volumes that need an operator: damaged ones, and those with files that could not be mounted.
  public func damagedVolumes() -> [VolumeID] {
    var ids = unmounted.withLock { $0 }.filter { !isMounted($0) }.union(shards.damagedVolumes)
    for case .volume(let id) in damage.list.all(.volume).keys where isMounted(VolumeID(rawValue: id)) {
      ids.insert(VolumeID(rawValue: id))
    }
    ids.formUnion(store.volumes.filter { $0.statistics.readOnly.contains(.damaged) }.map(\.id))
    ids.formUnion(store.volumes.filter { $0.expiry?.conflict != nil }.map(\.id))
    return ids.sorted()
  }

  /// Forgets the volumes and shards that could not be mounted, if they have been mounted or deleted since.
  public func forgetResolvedFailures() async {
    do {
      try await shards.forgetResolvedFailures()
      let failed = unmounted.withLock { $0 }
      if failed.isEmpty { return }
      let present = try await store.volumes(with: [.index, .data, .info])
      let resolved = failed.filter { isMounted($0) || !present.contains($0) }
      unmounted.withLock { $0.subtract(resolved) }
    } catch {
      logger.error("listing volumes failed", ["cause": .error(error)])
    }
  }

  /// Calls `body` whenever a scrub has changed what is known about damage.
  public func onScrubFinding(_ body: @escaping @Sendable (VolumeServer) -> Void) {
    scrubObservers.withLock { $0.append(body) }
  }

  /// A scrub without findings clears only those that it would have repeated.
  func recordScrub(of id: VolumeID, _ mode: VolumeServerPb_VolumeScrubMode, isSound: Bool) async {
    let coversAll = mode != .index && shards.volume(id) == nil
    let place = DamageList.Place.volume(id.rawValue)
    let part = Int(mode.number)
    let before = damage.list[place]
    damage.change { list in
      list.record(isSound ? [:] : [part: 0], at: place, now: store.parts.time.wall.seconds) { known, _ in
        isSound && (coversAll || known == part)
      }
    }
    if damage.list[place] == before { return }
    await saveDamage()
    for observer in scrubObservers.withLock({ $0 }) { observer(self) }
  }

  /// Stores the list of damage if it has changed.
  public func saveDamage() async { await damage.save() }

  private func isMounted(_ id: VolumeID) -> Bool { store.volume(id) != nil || shards.volume(id) != nil }

  /// Notes the volumes that the start could not mount, and logs the damage that did not make a mount fail.
  private func noteDamage() async throws(NeedleError) {
    for volume in store.volumes where volume.statistics.readOnly.contains(.damaged) {
      logger.error(
        "volume is read-only",
        ["volume": .describing(volume.id), "cause": .error(NeedleError.damaged(volume.id))])
    }
    logDamagedShards()
    let failed = store.failures.map(\.paths.id)
    let withoutData = try await store.volumes(with: [.index]).subtracting(failed).filter { !isMounted($0) }
    unmounted.withLock { $0 = withoutData.union(failed) }
    for id in withoutData.sorted() {
      logger.error(
        "volume has an index but no data: restore its .dat, or copy a replica", ["volume": .describing(id)])
    }
  }

  private func logExpiry(of volume: NeedleVolume, _ step: VolumeStore.ExpiryStep) {
    switch step {
    case .deleted(let ttl):
      logger.info("deleted expired volume", ["volume": .describing(volume.id), "ttl": .describing(ttl)])
    case .disputed(let conflict):
      logger.error(
        "keeping a volume beyond the TTL in its superblock",
        [
          "volume": .describing(volume.id), "ttl": .describing(volume.ttl), "cause": .string(conflict),
          "hint": .string(
            "if that TTL is wrong, unmount the volume and correct bytes 2 and 3 of its .dat, or replace it by a replica"
          ),
        ])
    }
  }
}

extension VolumeServer: HeartbeatSource {
  /// The current state. Maintenance of the disks is part of this call, because it has to happen regularly.
  public func report() async -> HeartbeatContent {
    do {
      try await store.runMaintenance(onExpiry: logExpiry)
    } catch {
      logger.error("disk maintenance failed", ["cause": .error(error)])
    }
    await sweepExpiredShards()
    var report = HeartbeatContent()
    report.state = state.current
    report.disks = store.locations.map { location in
      let space = location.space
      return HeartbeatContent.Disk(
        type: location.settings.diskType, tags: location.settings.tags,
        volumesMaximum: volumesMaximum(location),
        uuid: location.uuid,
        space: location.isUnavailable ? nil : .init(total: space.totalBytes, free: space.availableBytes))
    }
    let hidden = store.locations.map { location in
      Set(location.volumes.filter { location.isUnavailable || !store.isAnnounced($0) }.map(\.id))
    }
    report.shards = shards.summaries.map { MasterPb_VolumeEcShardInformationMessage($0) }
    for summary in store.summaries where !hidden[summary.locationIndex].contains(summary.id) {
      report.volumes.append(MasterPb_VolumeInformationMessage(summary))
    }
    report.maxNeedleID = store.volumes.map(\.statistics.counts.highestID.rawValue).max() ?? 0
    return report
  }

  private func volumesMaximum(_ location: DiskLocation) -> Int {
    location.isUnavailable
      ? 0
      : location.volumesMaximum(
        volumeBytesLimit: store.volumeBytesLimit, isPreallocating: master.rules.preallocates)
  }

  public func adopt(_ rules: MasterConfiguration) async -> Bool {
    let before = store.locations.map(volumesMaximum)
    store.volumeBytesLimit = rules.volumeBytesMaximum == 0 ? nil : Int(clamping: rules.volumeBytesMaximum)
    return store.locations.map(volumesMaximum) != before
  }
}

extension StoreChange {
  /// The change as reported to the master; nil when the next heartbeat suffices.
  init?(_ change: VolumeChange) {
    switch change {
    case .mounted(let summary, _): self = .volumeMounted(MasterPb_VolumeInformationMessage(summary).short)
    case .unmounted(let summary): self = .volumeUnmounted(MasterPb_VolumeInformationMessage(summary).short)
    case .changed: return nil
    }
  }
}

extension MasterPb_VolumeInformationMessage {
  init(_ summary: VolumeSummary) {
    self.init()
    let statistics = summary.statistics
    id = summary.id.rawValue
    size = UInt64(statistics.dataBytes)
    collection = summary.collection
    fileCount = statistics.counts.stored
    deleteCount = statistics.counts.deleted
    deletedByteCount = statistics.counts.deletedBytes
    readOnly = !statistics.isWritable
    readOnlyCanDelete =
      statistics.readOnly.allowsDeletions
      && !statistics.readOnly.isDisjoint(with: [.markedDeletable, .tiered])
    replicaPlacement = UInt32(summary.placement.rawByte)
    version = UInt32(summary.version.rawValue)
    ttl = summary.ttl.wireValue
    compactRevision = UInt32(statistics.compactionRevision)
    modifiedAtSecond = Int64(clamping: statistics.lastModified)
    diskType = summary.diskType
    diskID = UInt32(summary.locationIndex)
    remoteStorageName = summary.remoteStorage
    remoteStorageKey = summary.remoteKey
  }
}

extension VolumeServer {
  /// The interval at which `maintainRemoteStorages` is to be called.
  public static let remoteMaintenanceInterval = Duration.seconds(30)

  /// Deletes objects on remote storages that no volume refers to any more. Failures are retried later.
  ///
  /// - Parameter id: the volume that had the objects; nil for all.
  func removeOrphanedObjects(of id: VolumeID? = nil) async {
    for failure in await store.removeOrphanedObjects(of: id) {
      logger.warning(
        "deleting orphaned remote object failed, will retry",
        ["object": .string(failure.object), "cause": .error(failure.error)])
    }
  }

  /// Deletes orphaned objects, and mounts volumes whose remote data was unreachable.
  public func maintainRemoteStorages() async {
    await removeOrphanedObjects()
    for paths in store.unreachableVolumes {
      do {
        try await store.mountRemote(paths)
        logger.info("mounted volume from remote storage", ["volume": .describing(paths.id)])
      } catch {
        logger.warning(
          "mounting volume from remote storage failed",
          ["volume": .describing(paths.id), "cause": .error(error)])
      }
    }
  }
}

/// The response to reads of volumes on other servers.
public enum VolumeReadMode: String, CaseIterable, Sendable {
  /// Such volumes are not found.
  case local
  case proxy
  case redirect
}

/// A limit on the bytes in flight.
public struct InFlightLimit: Hashable, Sendable {
  /// Nil for no limit.
  public var bytesMaximum: Int?
  /// The time that a request waits for others to end.
  public var timeout: Duration

  public init(bytesMaximum: Int? = nil, timeout: Duration = .seconds(60)) {
    self.bytesMaximum = bytesMaximum
    self.timeout = timeout
  }
}

/// The settings of a volume server that do not change while it runs.
public struct VolumeServerConfiguration: Sendable {
  /// The release of SeaweedFS that this server replaces.
  public var version = "4.48"
  public var readMode = VolumeReadMode.proxy
  public var uploadBytesMaximum = 256 << 20
  public var uploads = InFlightLimit()
  public var downloads = InFlightLimit()
  /// True to rotate uploaded photos upright, according to their EXIF orientation.
  public var fixesOrientation = false
  /// The layout of data in new shards.
  public var shardLayout = VolumeEncoder.Layout.striped
  /// The limit on the write rate of vacuums; nil for none.
  public var compactionBytesPerSecond: Int?
  /// The limit on the rate of scrubs and of copies between servers; nil for none.
  public var maintenanceBytesPerSecond: Int?

  /// True to let callers name remote storages and replicas on this machine and in its network.
  public var allowsAnyEndpoint = false

  public init() {}
}

// MARK: Shards

extension VolumeServer {
  /// Opens the shards in the directories of `store`.
  private static func openShards(
    beside store: VolumeStore, _ configuration: VolumeServerConfiguration, _ lowPriorityPool: BlockingPool?,
    _ onChange: @escaping @Sendable (ShardChange) -> Void, _ master: MasterClient, _ logger: Logger
  ) async throws(NeedleError) -> ErasureStore {
    let found: (store: ErasureStore, failures: [ErasureStore.Failure])
    do {
      found = try await ErasureStore.open(
        beside: store, layout: configuration.shardLayout, lowPriorityPool: lowPriorityPool
      ) {
        change in
        onChange(change)
        master.announce(change)
      }
    } catch {
      throw NeedleError(error)
    }
    log(found.failures, to: logger)
    return found.store
  }

  private static func log(_ failures: [ErasureStore.Failure], to logger: Logger) {
    for failure in failures {
      logger.error(
        failure.error == .noIndex(failure.paths.id)
          ? "volume has shards but no index: check -dir.idx, or copy its .ecx from another server"
          : "mounting shards failed",
        [
          "volume": .describing(failure.paths.id), "directory": .string(failure.paths.directory.string),
          "shards": .describing(failure.shards), "cause": .error(failure.error),
        ])
    }
  }

  /// Logs the damage that did not keep shards from being mounted.
  private func logDamagedShards() {
    for volume in shards.open.map(\.volume) {
      guard let damage = volume.evidentDamage else { continue }
      logger.error(
        "erasure-coded volume is damaged",
        [
          "volume": .describing(volume.id), "directory": .string(volume.paths.directory.string),
          "cause": .string(damage),
        ])
    }
  }

  /// Mounts shards that were added to the directories since the start.
  func discoverShards() async {
    do {
      Self.log(try await shards.discoverShards(), to: logger)
      logDamagedShards()
    } catch {
      logger.error("searching shards failed", ["cause": .error(error)])
    }
  }

  /// Deletes erasure-coded volumes whose TTL has expired.
  private func sweepExpiredShards() async {
    do {
      try await shards.sweepExpired { volume in
        logger.info(
          "deleted expired shards",
          ["volume": .describing(volume.id), "expiry": .describing(volume.info.expiresAt)])
      }
    } catch {
      logger.error("deleting expired shards failed", ["cause": .error(error)])
    }
  }

  // MARK: Needles

  /// Reads a needle of an erasure-coded volume, from this server and others.
  func read(_ entry: IndexEntry, of volume: ErasureVolume) async throws(ErasureError) -> Needle {
    try await shards.read(entry, of: volume, from: RemoteShardSource(server: self, volume: volume))
  }

  func read(_ needle: NeedleID, of volume: ErasureVolume) async throws(ErasureError) -> Needle {
    try await read(volume.find(needle), of: volume)
  }

  /// The shards that take deletions for a volume; nil when there are none here, or the volume itself is here
  /// and takes deletions.
  func shards(forDeletionFrom id: VolumeID) -> ErasureVolume? {
    if let volume = store.volume(id), volume.statistics.readOnly.allowsDeletions { return nil }
    return shards.volume(id)
  }

  /// Deletes a needle on a server with the shard in which it begins, because readers look for deletions
  /// there. Without such a server any other shard is used.
  func delete(_ needle: NeedleID, of volume: ErasureVolume) async throws(RequestError) {
    let first: Int
    do {
      let start = try await volume.find(needle).offset
      first = try volume.layout().pieces(of: start..<(start + 1))[0].shard
    } catch {
      throw RequestError("\(error)")
    }
    let local = Set(shards.shards(of: volume.id).flatMap { $0.volume.shards.map(\.shard) })
    if local.contains(first) { return try await deleteLocally(needle, of: volume) }
    // A server that has lost the shard would confirm the deletion without effect, so the locations must be
    // current.
    master.invalidateShards(of: volume.id.rawValue)
    let locations = await RemoteShardSource(server: self, volume: volume).locations
    for shard in [first] + (0..<volume.counts.all).filter({ $0 != first }) {
      if let holders = locations[shard], !holders.isEmpty {
        return try await delete(needle, of: volume, atOneOf: holders)
      }
      if local.contains(shard) { return try await deleteLocally(needle, of: volume) }
    }
    throw RequestError("no server has a shard of volume \(volume.id)")
  }

  private func deleteLocally(_ needle: NeedleID, of volume: ErasureVolume) async throws(RequestError) {
    do {
      try await shards.delete(needle, from: volume.id)
    } catch {
      throw RequestError("\(error)")
    }
  }

  private func delete(
    _ needle: NeedleID, of volume: ErasureVolume, atOneOf locations: [VolumeAddress]
  ) async throws(RequestError) {
    var request = VolumeServerPb_VolumeEcBlobDeleteRequest()
    request.volumeID = volume.id.rawValue
    request.collection = volume.collection
    request.fileKey = needle.rawValue
    request.version = UInt32(volume.version.rawValue)
    var failures: [String] = []
    for location in locations {
      guard let address = location.address else { continue }
      do {
        _ = try await master.channels.volumeServer(address).volumeEcBlobDelete(
          request, .betweenServers(.seconds(30)))
        return
      } catch {
        failures.append("\(location.url): \(error.message)")
      }
    }
    throw RequestError(failures.joined(separator: "; "))
  }
}

extension NeedleError {
  /// The error for code that handles only needles.
  init(_ error: ErasureError) {
    switch error {
    case .needle(let error): self = error
    case .file(let error): self = .file(error)
    case .notRun(let error): self = .notRun(error)
    default: self = .malformed("\(error)")
    }
  }
}

extension MasterClient {
  /// Notifies the master of mounted and unmounted shards.
  fileprivate func announce(_ change: ShardChange) {
    switch change {
    case .mounted(let summary):
      invalidateShards(of: summary.id.rawValue)
      for shard in MasterPb_VolumeEcShardInformationMessage.each(of: summary) {
        announce(.shardMounted(shard))
      }
    case .unmounted(let summary):
      invalidateShards(of: summary.id.rawValue)
      for var shard in MasterPb_VolumeEcShardInformationMessage.each(of: summary) {
        shard.shardSizes = [0]
        announce(.shardUnmounted(shard))
      }
    case .making, .made, .removed, .decoded: break
    }
  }
}

extension MasterPb_VolumeEcShardInformationMessage {
  /// The shards of a volume in one directory.
  init(_ summary: ShardSummary) {
    self.init()
    id = summary.id.rawValue
    collection = summary.collection
    ecIndexBits = summary.shards.reduce(0) { $0 | 1 << UInt32($1.number) }
    shardSizes = summary.shards.map { Int64($0.bytes) }
    diskType = summary.diskType
    diskID = UInt32(summary.locationIndex)
    expireAtSec = summary.expiresAt
    encodeTsNs = summary.encodedAt
    fileCount = UInt64(summary.needles)
    deleteCount = UInt64(summary.deletedNeedles)
  }

  /// A message for each shard, as single changes are reported.
  fileprivate static func each(of summary: ShardSummary) -> [Self] {
    summary.shards.map { shard in
      var single = summary
      single.shards = [shard]
      single.needles = 0
      single.deletedNeedles = 0
      return Self(single)
    }
  }
}
