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
  let lateDeletions = LockedValue<[VolumeID: Set<NeedleID>]>([:])
  /// The shards that the last scan of the directories found and could not mount.
  let unmountable = LockedValue<[VolumeID: Set<Int>]>([:])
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
    (self.volumes, self.layout, self.onChange) = (volumes, layout, onChange)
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
  func put(_ entry: MountedShards) {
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
  func countShards(in location: DiskLocation) {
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
