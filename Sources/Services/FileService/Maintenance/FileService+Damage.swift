import Chunks
import Core
import Damage
import Database
import FileInterface
import Namespace
import Observability
import Runtime

/// The file system's entries in the list of damage, and the repairs that follow from them.
///
/// The list has only the damage that the tables and the states of the disks do not show: chunks that are wrong or missing on a disk
/// that works, and the time since which a disk has not worked.
extension FileService {
  private static let markerInterval = Duration.seconds(5)
  private static let firstRepairRetry = Duration.seconds(10)

  /// Repairs the listed stripes and the markers of the disks, until the task is cancelled.
  public func heal() async {
    await withDiscardingTaskGroup { group in
      group.addTask { await self.keepRepairing() }
      group.addTask { await self.keepRestoringMarkers() }
    }
  }

  // MARK: Stripes

  /// Records the damage that a read or a check has found in a stripe, which may be none.
  ///
  /// - Parameters:
  ///   - depth: the depth to which all chunks were checked; nil after a read, which has seen only some
  ///     chunks.
  ///   - isUnreadable: true if the content is lost. This can happen although no single chunk is to blame.
  ///   - replaced: the chunks that a repair has just written to other disks. Their known faults were those of
  ///     the former files.
  /// - Returns: false if the list is full.
  @discardableResult
  func record(
    _ found: [ChunkDamage], of stripe: StoredStripe, checked depth: CheckDepth?, isUnreadable: Bool = false,
    replaced: [Int] = []
  ) -> Bool {
    let place = DamageList.Place.stripe(origin: stripe.fileID, index: stripe.index, version: stripe.version)
    var faults = DamageList.Faults()
    for damage in found { faults[damage.chunk] = damage.kind.visibleFrom?.rawValue }
    if isUnreadable && found.isEmpty {
      for chunk in stripe.disks.indices { faults[chunk] = CheckDepth.deep.rawValue }
    }
    var fits = true
    knownDamage.change { list in
      // An entry without faults comes from another node, and waits for a deep check.
      if list[place]?.faults.isEmpty == true && faults.isEmpty && depth != .deep { return }
      fits = list.record(faults, at: place, now: time.wall.seconds, isLost: isUnreadable) { chunk, needed in
        if replaced.contains(chunk) { return true }
        guard let depth, depth.rawValue >= needed else { return false }
        return !found.contains { $0.chunk == chunk && $0.kind == .diskOffline }
      }
    }
    return fits
  }

  /// Notes that the list of damage has overflowed, which makes the scrubber read all chunks.
  func recordUnlistedStripes() {
    knownDamage.change { $0.set(DamageList.Entry(since: time.wall.seconds), at: .unlistedStripes) }
  }

  /// Clears the overflow entry. Call it after all stripes have been read and repaired, with the entry that
  /// the list had before, so that a newer overflow is kept.
  func dismissUnlistedStripes(_ entry: DamageList.Entry?) {
    knownDamage.change { if $0[.unlistedStripes] == entry { $0.remove(.unlistedStripes) } }
  }

  /// Returns the stripes at the given places, and removes the entries of stripes that no file or snapshot
  /// refers to any more.
  func stripes(at places: [DamageList.Place]) async throws(FileOperationError) -> [DamageList.Place:
    ListedStripe]
  {
    if places.isEmpty { return [:] }
    let found = try await read(isBrief: places.count == 1) { queries throws(DatabaseError) in
      var found: [DamageList.Place: ListedStripe] = [:]
      for place in places {
        guard case .stripe(let origin, let index, let version) = place else { continue }
        found[place] = try await queries.stripe(of: origin, index: index, version: version)
      }
      return found
    }
    knownDamage.change { list in for place in places where found[place] == nil { list.remove(place) } }
    return found
  }

  /// Repairs the stripes in the list of damage. A stripe that stays damaged is retried when a disk arrives,
  /// and otherwise with exponential backoff.
  private func keepRepairing() async {
    var backoff = Backoff(
      Self.firstRepairRetry, upTo: max(Self.firstRepairRetry, configuration.scrub.quickInterval))
    var failed = Set<DamageList.Place>()
    var arrivals = chunks.diskArrivals
    var retry = time.monotonic
    await PeriodicJob("files-repair", every: configuration.checkpointInterval, time: time).run(logger: logger)
    {
      let listed = Set(knownDamage.list.all(.stripe).keys)
      failed.formIntersection(listed)
      if failed.isEmpty { backoff.reset() }
      let hasArrival = exchange(&arrivals, with: chunks.diskArrivals) != arrivals
      let triesAll = failed.isEmpty || hasArrival || time.monotonic >= retry
      // The same disk may lack many more chunks.
      if listed != failed { RedundancyMonitor(self).suspectEmptiedDisk() }
      failed.formUnion(try await repair(at: triesAll ? listed : listed.subtracting(failed)))
      if triesAll { retry = time.monotonic.advanced(by: backoff.next()) }
    }
  }

  /// Examines listed stripes again, repairs them, and returns the places that are still damaged.
  func repair(at places: Set<DamageList.Place>) async throws(FileOperationError) -> Set<DamageList.Place> {
    for place in places where knownDamage.list[place] != nil && !Task.isCancelled {
      guard let listed = try await stripes(at: [place])[place] else { continue }
      _ = try await issues(of: [listed], .deep, repairs: true, replacesOffline: false)
    }
    return places.intersection(knownDamage.list.all(.stripe).keys)
  }

  // MARK: Disks

  func recordFailedDisks() {
    let failed = chunks.disks.filter { $0.state != .online }.map { DamageList.Place.disk($0.number.rawValue) }
    knownDamage.change { $0.replace(.disk, with: failed, now: time.wall.seconds) }
  }

  /// The disks that have not worked for so long that their chunks are rebuilt on other disks.
  var deadDisks: Set<DiskNumber> {
    let list = knownDamage.list
    let now = time.wall.seconds
    let dead = chunks.disks.filter { disk in
      guard disk.state != .online, let entry = list[.disk(disk.number.rawValue)] else { return false }
      return .seconds(now - entry.since) >= configuration.rebuildDelay
    }
    return Set(dead.map(\.number))
  }

  /// Rewrites lost disk markers. A disk has to fail in two consecutive runs, because a directory that is
  /// being deleted also lacks its marker for a moment.
  private func keepRestoringMarkers() async {
    var failed: Set<DiskNumber> = []
    await PeriodicJob("files-markers", every: Self.markerInterval, time: time).run(logger: logger) {
      let before = exchange(&failed, with: Set(chunks.disks.filter { $0.state != .online }.map(\.number)))
      _ = try await chunks.restoreMarkers {
        before.contains($0.number) && $0.state != .online && !$0.isStalled
      }
    }
  }
}

extension ChunkDamage.Kind {
  /// The least depth of a check that finds this damage; nil if the tables or the state of the disk show it.
  fileprivate var visibleFrom: CheckDepth? {
    switch self {
    case .lost, .diskOffline: nil
    case .missing: .quick
    case .unreadable, .wrongLength, .corrupt, .foreign: .shallow
    case .inconsistent: .deep
    }
  }
}
