import Disk
import GRPC
import Needles
import Observability
import Runtime
import VolumeProtocol

extension VolumeServer {
  /// Opens the shards in the directories of `store`.
  static func openShards(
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
  func logDamagedShards() {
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
  func sweepExpiredShards() async {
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
      (single.needles, single.deletedNeedles) = (0, 0)
      return Self(single)
    }
  }
}
