import Core
import Disk
public import Runtime

/// An open erasure-coded volume, with the shards of one directory.
public struct MountedShards: Sendable {
  public let volume: ErasureVolume
  public let location: DiskLocation
  /// Disk type that is reported to masters: that of the directory, unless the shards were mounted with
  /// another.
  public let diskType: String
}

/// The erasure-coded volumes of a server. A volume with shards on several disks is open once for each.
public final class ErasureStore: Sendable {
  /// Shards that could not be mounted.
  public struct Failure: Sendable {
    /// The files, which are unchanged.
    public let paths: VolumePaths
    public let shards: [Int]
    public let error: ErasureError
  }

  /// Layout of new shards.
  public let layout: VolumeEncoder.Layout
  let volumes: VolumeStore
  /// Like `parts`, but with the threads for long background work.
  let lowPriorityParts: VolumeDependencies
  let onChange: @Sendable (ShardChange) -> Void
  let locks = KeyedMutex<VolumeID>()
  /// The deletions that shards have taken since their decoding began, and that the decoded volume still lacks. They need not be
  /// durable: after a restart the shards serve the volume, and are decoded again.
  private let lateDeletions = LockedValue<[VolumeID: Set<NeedleID>]>([:])
  /// The shards that the last scan of the directories found and could not mount.
  private let unmountable = LockedValue<[VolumeID: Set<Int>]>([:])
  /// The entries of a volume are in the order of their directories.
  private let table = LockedValue<[VolumeID: [MountedShards]]>([:])

  /// Threads for long background work.
  public var lowPriorityPool: BlockingPool { lowPriorityParts.pool }

  var parts: VolumeDependencies { volumes.parts }
  var locations: [DiskLocation] { volumes.locations }

  init(
    _ volumes: VolumeStore, _ layout: VolumeEncoder.Layout, _ lowPriorityPool: BlockingPool?,
    _ onChange: @escaping @Sendable (ShardChange) -> Void
  ) {
    self.volumes = volumes
    self.layout = layout
    self.onChange = onChange
    var parts = volumes.parts
    if let lowPriorityPool { parts.pool = lowPriorityPool }
    lowPriorityParts = parts
  }

  // MARK: Lookup

  /// All open volumes, by ID and directory.
  public var open: [MountedShards] {
    table.withLock { table in table.sorted { $0.key < $1.key }.flatMap(\.value) }
  }

  /// A volume as it is open in each directory with shards of it.
  public func shards(of id: VolumeID) -> [MountedShards] { table.withLock { $0[id] ?? [] } }

  /// A volume as it is open in the directory with the latest encoding; nil when none of its shards is
  /// mounted.
  public func volume(_ id: VolumeID) -> ErasureVolume? {
    let open = shards(of: id)
    return open.dropFirst().reduce(open.first) { best, next in
      next.volume.encodedAt > best?.volume.encodedAt ?? 0 ? next : best
    }?.volume
  }

  /// Summaries of all mounted shards, by volume ID and directory.
  public var summaries: [ShardSummary] {
    var summaries = open.map(\.summary)
    for index in summaries.indices.dropFirst() where summaries[index].id == summaries[index - 1].id {
      // Every directory records every deletion, but masters add up the numbers.
      summaries[index].deletedNeedles = 0
    }
    return summaries
  }

  // MARK: Changes

  /// Adds an open volume, and replaces the entry that it has for the directory.
  private func put(_ entry: MountedShards) {
    table.withLock { table in
      var open = table[entry.volume.id, default: []].filter { $0.location !== entry.location }
      open.append(entry)
      table[entry.volume.id] = open.sorted { $0.location.index < $1.location.index }
    }
    countShards(in: entry.location)
  }

  /// Closes a volume in one directory.
  func drop(_ entry: MountedShards) {
    table.withLock { table in
      let remaining = table[entry.volume.id, default: []].filter { $0.location !== entry.location }
      table[entry.volume.id] = remaining.isEmpty ? nil : remaining
    }
    if shards(of: entry.volume.id).isEmpty { lateDeletions.withLock { $0[entry.volume.id] = nil } }
    entry.volume.close()
    countShards(in: entry.location)
  }

  /// Updates the number of mounted shards, which occupy slots of volumes.
  private func countShards(in location: DiskLocation) {
    location.shardCount = open.reduce(0) { $0 + ($1.location === location ? $1.volume.shards.count : 0) }
  }

  func paths(_ id: VolumeID, _ collection: String, in location: DiskLocation) -> VolumePaths {
    VolumePaths(
      id: id, collection: collection, directory: location.settings.path, indexDirectory: location.indexPath)
  }

  /// Closes all volumes. Running reads finish.
  public func close() {
    let open = table.withLock { table in
      defer { table = [:] }
      return table.values.flatMap(\.self)
    }
    for entry in open { entry.volume.close() }
  }
}

extension MountedShards {
  public var summary: ShardSummary { summary(of: volume.shards) }

  /// A summary of some of the shards.
  func summary(of shards: [(shard: Int, bytes: Int)]) -> ShardSummary {
    ShardSummary(
      id: volume.id, collection: volume.collection, diskType: diskType, locationIndex: location.index,
      shards: shards.map { ShardSummary.Shard(number: $0.shard, bytes: $0.bytes) }, counts: volume.counts,
      encodedAt: volume.encodedAt, expiresAt: volume.expiresAt, needles: volume.needleCount,
      deletedNeedles: volume.deletedCount)
  }
}

extension ErasureStore {
  /// Reads a needle from shards on any disk of this server, or on other servers.
  ///
  /// - Parameters:
  ///   - row: the needle's row, found by `volume`.
  ///   - volume: the result of `volume(_:)`.
  ///   - others: source of the shards that are not on this server.
  public func read(
    _ row: IndexEntry, of volume: ErasureVolume, from others: some ShardSource
  ) async throws(ErasureError) -> Needle {
    let siblings = shards(of: volume.id).map(\.volume).filter { $0 !== volume }
    if siblings.isEmpty { return try await volume.read(row, from: others) }
    for sibling in siblings where try await sibling.hasDeletion(of: row.id) {
      throw .needle(.alreadyDeleted(row.id))
    }
    let local = siblings.filter { volume.matches(encodedAt: $0.encodedAt) }
    return try await volume.read(row, from: LocalShardSource(volumes: local, others: others))
  }

  public func read(
    _ needle: NeedleID, of volume: ErasureVolume, from others: some ShardSource
  ) async throws(ErasureError) -> Needle {
    try await read(volume.find(needle), of: volume, from: others)
  }

  /// Deletes a needle durably. Does nothing if it is deleted already, or if the volume is not open.
  public func delete(_ needle: NeedleID, from id: VolumeID) async throws(ErasureError) {
    guard let volume = volume(id) else { return }
    try await volume.delete(needle)
    // Every directory has a journal, so that the deletion survives the loss of another disk.
    try await applyDeletions([needle], to: id)
    lateDeletions.withLock { _ = $0[id]?.insert(needle) }
    do { try await applyLateDeletions(to: id) } catch { throw .needle(error) }
  }

  /// Deletes those needles from a decoded volume that were deleted from its shards too late for the decoding. Does nothing
  /// unless the volume is mounted.
  public func applyLateDeletions(to id: VolumeID) async throws(NeedleError) {
    guard let needles = lateDeletions.withLock({ $0[id] }), !needles.isEmpty, let volume = volumes.volume(id)
    else { return }
    for needle in needles.sorted() { _ = try await volume.delete(needle) }
    try await volume.sync()
    lateDeletions.withLock { $0[id]?.subtract(needles) }
  }

  /// Applies deletions that another server has recorded.
  public func applyDeletions(_ needles: [NeedleID], to id: VolumeID) async throws(ErasureError) {
    for entry in shards(of: id) { try await entry.volume.applyDeletions(needles) }
  }
}

/// Shards on other disks of this server, then those of other servers.
private struct LocalShardSource<Others: ShardSource>: ShardSource {
  let volumes: [ErasureVolume]
  let others: Others

  func read(_ piece: ShardRange, of needle: NeedleID) async throws(ErasureError) -> ByteBuffer? {
    for volume in volumes where volume.shards.contains(where: { $0.shard == piece.shard }) {
      if let bytes = try await volume.readLocal([piece])[0] { return bytes }
    }
    return try await others.read(piece, of: needle)
  }
}

/// The mounted shards of a volume in one directory, for heartbeats and shells.
public struct ShardSummary: Hashable, Sendable {
  public struct Shard: Hashable, Sendable {
    public var number: Int
    public var bytes: Int
  }

  public var id: VolumeID
  public var collection: String
  /// Disk type that is reported for the shards.
  public var diskType: String
  /// Index of the directory.
  public var locationIndex: Int
  /// In order of their numbers.
  public var shards: [Shard]
  public var counts: ShardCounts
  /// Encoding time in nanoseconds since 1970; 0 if unknown.
  public var encodedAt: Int64
  /// Expiry in seconds since 1970; 0 for none.
  public var expiresAt: UInt64
  /// Number of needles in the index.
  public var needles: Int
  /// Number of deletions in the journal. Only the first of several directories reports it.
  public var deletedNeedles: Int
}

/// Origin of shards on a server.
public enum ShardOrigin: Hashable, Sendable {
  /// Their files were on this server.
  case found
  /// A volume was encoded on this server.
  case encoded
  /// They were rebuilt from other shards.
  case rebuilt
  /// They were copied from the named server.
  case copied(from: String)
}

/// A change of the shards on a server.
public enum ShardChange: Hashable, Sendable {
  /// The shards are readable from now on.
  case mounted(ShardSummary)
  /// The shards are not readable any more.
  case unmounted(ShardSummary)
  /// New files of shards may appear from now on, until `made` follows.
  case making(VolumeID)
  /// The work that `making` announced has ended. The origin is nil if it has failed or created no shards.
  case made(VolumeID, ShardOrigin?)
  /// Files of shards were removed.
  case removed(VolumeID)
  /// The shards were decoded to a volume.
  case decoded(VolumeID)
}

/// The shards of a volume in one directory, mounted or not.
public struct ShardInventory: Hashable, Sendable {
  public var id: VolumeID
  public var collection: String
  /// Disk type that is reported for the shards.
  public var diskType: String
  /// Index of the directory.
  public var locationIndex: Int
  public var counts: ShardCounts
  /// Encoding time in nanoseconds since 1970; 0 if unknown.
  public var encodedAt: Int64
  /// Mounted shards.
  public var open: [Int]
  /// Shards that have files but are not mounted.
  public var closed: [Int]
}

extension ErasureStore {
  /// Lists the shards on disk by directory and volume, which takes too long for requests.
  public func inventory() async throws(ErasureError) -> [ShardInventory] {
    try await parts.pool.onShards { [self] () throws(ErasureError) in
      try ErasureError.wrapFileErrors { () throws(FileError) in
        var inventory: [ShardInventory] = []
        for location in locations {
          var present: [String: [Int]] = [:]
          for entry in try parts.files.list(location.settings.path) {
            if let (name, shard) = ShardScan.parse(entry.name) {
              present[String(name), default: []].append(shard)
            }
          }
          for (name, shards) in present.sorted(by: { $0.key < $1.key }) {
            if let found = entry(name[...], shards, in: location) { inventory.append(found) }
          }
        }
        return inventory
      }
    }
  }

  private func entry(_ name: Substring, _ present: [Int], in location: DiskLocation) -> ShardInventory? {
    guard let volume = VolumePaths.parse(name: name) else { return nil }
    let open = shards(of: volume.id).first { $0.location === location }
    let info = open?.volume.info ?? info(of: paths(volume.id, volume.collection, in: location))
    let readable = open?.volume.shards.map(\.shard) ?? []
    return ShardInventory(
      id: volume.id, collection: volume.collection,
      diskType: open?.diskType ?? location.settings.diskType, locationIndex: location.index,
      counts: ShardCounts(info?.shards), encodedAt: info?.shards?.encodedAt ?? 0, open: readable,
      closed: present.filter { !readable.contains($0) })
  }

  private func info(of paths: VolumePaths) -> VolumeInfo? {
    do {
      return try paths.shardInfo(parts.files)
    } catch {
      // The shards are listed even if their description is unreadable.
      return nil
    }
  }
}

// MARK: Opening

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
    let paths = group.paths
    let files = parts.files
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
      paths.directory = location.settings.path
      paths.indexDirectory = location.indexPath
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
      let original = owner.path(file)
      let copy = path(file)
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

// MARK: Mounting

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
      let paths = paths(id, collection, in: location)
      let files = parts.files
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

  private func deleteAllLocked(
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

// MARK: Placing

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

// MARK: Coding

// Encoding, rebuilding and decoding may take minutes. They run on low-priority threads, and block only other
// operations on the same volume.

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
        var best = VolumePaths?.none
        var most = -1
        for paths in allPaths where try paths.withShardIndex(files) != nil {
          let count = try (0..<ShardCounts.shardsMaximum).count { (shard) throws(FileError) in
            try files.sizeIfExists(paths.shardPath(shard)) ?? 0 > 0
          }
          if count > most {
            best = paths
            most = count
          }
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
