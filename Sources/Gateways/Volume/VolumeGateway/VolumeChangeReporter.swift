import Disk
public import Needles
public import Projections
public import Runtime
public import Volumes

/// The volumes domain, in this process or on a node.
public protocol VolumeMap: Sendable {
  func record(_ report: VolumeReport) async throws -> VolumesDomain.Reply
}

extension DomainService: VolumeMap where Decider == VolumesDomain {
  public func record(_ report: VolumeReport) async throws -> VolumesDomain.Reply {
    try await submit(.report(report)).reply
  }
}

/// A reporter of a volume server's state to the volumes domain, whenever something has changed.
///
/// Changes of the store only leave a note, and never wait. One report covers any number of notes, because it
/// has the whole state.
public final class VolumeChangeReporter: Sendable {
  private struct PendingChanges {
    /// The origins of volumes that were not reported yet, at most one for each open volume.
    var origins: [VolumeID: VolumeOrigin] = [:]
    /// The origins of shards that were not reported yet, at most one for each volume.
    var shardOrigins: [VolumeID: ShardOrigin] = [:]
    /// The number of operations that are creating shards, for each volume that has any.
    var making: [VolumeID: Int] = [:]
    /// Volumes whose shards were being created at any time since the latest report began.
    var unsettled: Set<VolumeID> = []
    /// Volumes that were decoded from shards since the last report.
    var decoded: Set<VolumeID> = []
    /// The number of changes since the start.
    var count = 0
    /// The time of the first change that was not reported.
    var waitingSince: MonotonicInstant?

    /// An encoding is reported even if shards were copied or rebuilt after it.
    static func origin(_ earlier: ShardOrigin?, _ later: ShardOrigin) -> ShardOrigin {
      earlier == .encoded ? .encoded : later
    }

    mutating func add(at time: MonotonicInstant) {
      count += 1
      waitingSince = waitingSince ?? time
    }
  }

  /// An element for each time that a report may be due.
  public let turns: AsyncStream<Void>
  private let continuation: AsyncStream<Void>.Continuation
  private let server: String
  private let time: any TimeSource
  private let pending = LockedValue(PendingChanges())
  /// The shards of the last report; nil before the first.
  private let lastShards = LockedValue<[ShardInventory]?>(nil)

  /// - Parameter server: the name of the server in its cluster.
  public init(of server: String, time: any TimeSource = SystemTime()) {
    self.server = server
    self.time = time
    (turns, continuation) = AsyncStream.makeStream(bufferingPolicy: .bufferingNewest(1))
  }

  /// The time since the first change that was not reported; nil when there is none.
  public var waiting: Duration? { pending.withLock { $0.waitingSince }.map { time.monotonic.since($0) } }

  /// Records a change of the store. May be called by any thread, and never waits.
  public func note(_ change: VolumeChange) {
    pending.withLock { pending in
      switch change {
      case .mounted(let volume, let origin): pending.origins[volume.id] = origin
      case .unmounted(let volume): pending.origins[volume.id] = nil
      case .changed: break
      }
      pending.add(at: time.monotonic)
    }
    call()
  }

  /// Records a change of shards. May be called by any thread, and never waits.
  public func note(_ change: ShardChange) {
    pending.withLock { pending in
      switch change {
      case .making(let id):
        pending.making[id, default: 0] += 1
        pending.unsettled.insert(id)
      case .made(let id, let origin):
        pending.making[id] = pending.making[id].flatMap { $0 > 1 ? $0 - 1 : nil }
        if let origin { pending.shardOrigins[id] = PendingChanges.origin(pending.shardOrigins[id], origin) }
      case .decoded(let id): pending.decoded.insert(id)
      case .mounted, .unmounted, .removed: break
      }
      pending.add(at: time.monotonic)
    }
    call()
  }

  /// Requests a report, even without a change.
  public func call() { continuation.yield() }

  /// Reports the current state. The volumes domain has it, durably, when this returns. Reports must not overlap.
  ///
  /// - Returns: the number of events.
  @discardableResult
  public func report(
    _ store: VolumeStore, _ shards: ErasureStore? = nil, to map: some VolumeMap
  ) async throws -> Int {
    let start = time.monotonic
    let count = pending.withLock { pending in
      pending.unsettled = Set(pending.making.keys)
      return pending.count
    }
    let inventory = try await store.inventory()
    var shardInventory = try await shards?.inventory() ?? []
    // The notes are read after the inventories, so that they have the origin of everything in these.
    let reported = pending.withLock { pending in
      var taken = pending
      taken.shardOrigins = taken.shardOrigins.filter { [pending] in !pending.unsettled.contains($0.key) }
      for id in taken.shardOrigins.keys { pending.shardOrigins[id] = nil }
      return taken
    }
    // Shards appear on disk before their origin is known. Once the domain had them, their origin would cause no event.
    if let last = lastShards.withLock({ $0 }) {
      shardInventory.removeAll { reported.unsettled.contains($0.id) }
      shardInventory += last.filter { reported.unsettled.contains($0.id) }
    }
    let directories = store.locations.map(\.settings.path.string)
    var report = VolumeReport(
      server: server, inventory, directories: directories, origins: reported.origins,
      decoded: reported.decoded)
    report.shards = shardInventory.map { found in
      ReportedShards(found, directory: directories[found.locationIndex], reported.shardOrigins[found.id])
    }
    var events = 0
    do {
      while true {
        let reply = try await map.record(report)
        events += Int(reply.events)
        if !reply.isPartial { break }
      }
    } catch {
      pending.withLock { $0.shardOrigins.merge(reported.shardOrigins) { PendingChanges.origin($1, $0) } }
      throw error
    }
    lastShards.withLock { [shardInventory] in $0 = shardInventory }
    // Changes during the report are left for the next one.
    pending.withLock { pending in
      for volume in inventory.open {
        if pending.origins[volume.id] == reported.origins[volume.id] { pending.origins[volume.id] = nil }
        if reported.decoded.contains(volume.id) { pending.decoded.remove(volume.id) }
      }
      pending.waitingSince = pending.count == count ? nil : start
    }
    return events
  }
}

extension VolumeReport {
  /// - Parameters:
  ///   - directories: the directories of the server, in the order of their index.
  ///   - origins: the origins of new volumes; `found` for all others.
  ///   - decoded: volumes that were decoded from shards.
  init(
    server: String, _ inventory: VolumeInventory, directories: [String], origins: [VolumeID: VolumeOrigin],
    decoded: Set<VolumeID>
  ) {
    self.init(
      server: server,
      volumes: inventory.open.map { volume in
        ReportedVolume(
          VolumeNumber(rawValue: volume.id.rawValue),
          VolumeDescription(
            collection: volume.collection, replication: volume.placement.description,
            ttl: volume.ttl.description, diskType: volume.diskType,
            directory: directories[volume.locationIndex], needleVersion: Int(volume.version.rawValue)),
          VolumeCondition(volume.statistics), faults: volume.statistics.faults,
          origin: decoded.contains(volume.id)
            ? .decoded : ReportedVolume.Origin(origins[volume.id] ?? .found))
      },
      unmounted: Set(inventory.closed.map { VolumeNumber(rawValue: $0.rawValue) }))
  }
}

extension ReportedVolume.Origin {
  fileprivate init(_ origin: VolumeOrigin) {
    self =
      switch origin {
      case .found: .found
      case .created: .created
      case .copied(let source): .received(from: source)
      }
  }
}

extension VolumeCondition {
  fileprivate init(_ statistics: VolumeStatistics) {
    self.init(
      seals: VolumeReadOnlyReasons(statistics.readOnly), dataBytes: statistics.dataBytes,
      needles: Int(clamping: statistics.counts.stored),
      deletedNeedles: Int(clamping: statistics.counts.deleted),
      deletedBytes: Int(clamping: statistics.counts.deletedBytes), vacuums: Int(statistics.compactionRevision)
    )
  }
}

extension VolumeReadOnlyReasons {
  private static let ofStore: [(ReadOnlyReasons, VolumeReadOnlyReasons)] = [
    (.unwritable, .unwritable), (.damaged, .damaged), (.marked, .marked),
    (.markedDeletable, .markedDeletable),
    (.tiered, .tiered), (.diskSpaceLow, .diskFull), (.quarantined, .diskFailing),
  ]

  fileprivate init(_ reasons: ReadOnlyReasons) {
    self.init(Self.ofStore.filter { reasons.contains($0.0) }.map(\.1))
  }
}

extension ReportedShards {
  /// - Parameter origin: nil for shards that were found on disk.
  init(_ found: ShardInventory, directory: String, _ origin: ShardOrigin?) {
    self.init(
      ShardDescription(
        of: VolumeNumber(rawValue: found.id.rawValue), collection: found.collection, diskType: found.diskType,
        directory: directory, dataShards: found.counts.data, parityShards: found.counts.parity,
        cutAt: Int(found.encodedAt), mounted: ShardNumbers(found.open), unmounted: ShardNumbers(found.closed)),
      origin: Origin(origin ?? .found))
  }
}

extension ReportedShards.Origin {
  fileprivate init(_ origin: ShardOrigin) {
    self =
      switch origin {
      case .found: .found
      case .encoded: .encoded
      case .rebuilt: .rebuilt
      case .copied(let source): .received(from: source)
      }
  }
}
