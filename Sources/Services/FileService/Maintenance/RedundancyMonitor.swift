import Chunks
import CommandLine
import Core
import Damage
import Database
import Disk
import EventLog
import FileInterface
import Namespace
import Observability
import Projections
import Runtime

/// Tracks the number of disk failures that the stripes would survive, and logs changes of that number.
///
/// The monitor does not wait for a scrub. The tables count the stripes by their disks, and the states of the
/// disks and the list of damage decide the rest. Only a disk that has lost its chunks without failing is not
/// visible there; a sample of the chunk files finds such a disk.
public struct RedundancyMonitor: Sendable {
  /// The stripes that share a layout. The layout's `contentBytes` is their average size.
  struct Group: Sendable {
    let layout: StripeLayout
    var stripes: Int
    var bytes: Int
  }

  /// The states of the disks, on which the redundancy of every stripe depends.
  struct Conditions: Hashable, Sendable {
    var states: [DiskNumber: DiskState] = [:]
    var sites: [DiskSite] = []
    var emptied: Set<DiskNumber> = []
    var dead: Set<DiskNumber> = []
  }

  /// The stripes in the list of damage.
  struct Damaged: Sendable {
    var entries: [DamageList.Place: DamageList.Entry] = [:]
    var layouts: [DamageList.Place: StripeLayout] = [:]
    /// The position of the tables and the time when `layouts` were read.
    var read: (position: LogOffset?, time: MonotonicInstant)?

    /// Moves each damaged stripe from its group into a group of its own, whose layout lacks the damaged
    /// chunks.
    func applied(to groups: [Group]) -> [Group] {
      if layouts.isEmpty { return groups }
      func shape(_ layout: StripeLayout) -> StripeLayout {
        var shape = layout
        shape.contentBytes = 0
        return shape
      }
      let indices = Dictionary(groups.enumerated().map { (shape($1.layout), $0) }) { first, _ in first }
      var groups = groups
      for (place, var layout) in layouts {
        if let index = indices[shape(layout)] {
          groups[index].stripes -= 1
          groups[index].bytes = max(0, groups[index].bytes - layout.contentBytes)
        }
        for chunk in layout.disks.indices where entries[place]?.faults[chunk] != nil {
          layout.disks[chunk] = nil
        }
        groups.append(Group(layout: layout, stripes: 1, bytes: layout.contentBytes))
      }
      return groups.filter { $0.stripes > 0 }
    }
  }

  struct State: Sendable {
    var groups: [Group] = []
    var stripes = 0
    /// The position of the tables and the time when `groups` were read.
    var read: (position: LogOffset?, time: MonotonicInstant)?
    /// The conditions for which `redundancy` was computed.
    var conditions = Conditions()
    var redundancy = FileRedundancy()
    var byNodes = NodeRedundancy()
    /// Disks that work but lack chunks, until the chunks are rebuilt.
    var emptied: Set<DiskNumber> = []
    /// The number of disk arrivals at the last sample; nil if a new sample is due anyway.
    var sampledArrivals: Int?
    var damaged = Damaged()
  }

  /// While the disks stay as they are, this many groups add one second to the interval between queries. That keeps their cost
  /// at about a hundredth of a core.
  private static let groupsPerSecond = 2000
  /// Like `groupsPerSecond`, for the stripes in the list of damage, each of which takes a separate query.
  private static let damagedStripesPerSecond = 200
  private static let sample = (places: 8, stripesEach: 32)

  private let service: FileService
  private var state: LockedValue<State> { service.maintenance.redundancy }

  public init(_ service: FileService) { self.service = service }

  /// The result of the last `refresh`.
  var redundancy: FileRedundancy { state.withLock { $0.redundancy } }

  /// The number of stripes that cannot be read, as of the last `refresh`.
  public var lostStripes: Int { redundancy.lostStripes }

  /// One line about the losses that the files of a cluster would survive, as of the last `refresh`.
  public var summary: String {
    guard let byNodes = state.withLock({ $0.read == nil ? nil : $0.byNodes }) else {
      return "are being examined"
    }
    if stripes == 0 && service.chunks.disks.allSatisfy({ $0.state == .offline }) {
      return "cannot be stored, because no disk works; see `varve status` on each node"
    }
    if hasUnlistedDamage { return "have more damage than the list holds, and are being scrubbed" }
    return byNodes.summary(redundancy, service.maintenance.progress.withLock { $0 })
  }

  /// The number of stripes of a cluster that the loss of one node may make unreadable.
  var exposedStripes: Int { state.withLock { $0.byNodes.exposedStripes } }

  /// True if stripes are lost, if no disk works, or if several nodes have disks and the files are not known to survive the
  /// loss of each.
  public var isAtRisk: Bool {
    if lostStripes > 0 || hasUnlistedDamage { return true }
    if service.chunks.disks.allSatisfy({ $0.state == .offline }) { return true }
    return state.withLock { $0.read == nil || $0.byNodes.exposedStripes > 0 }
      && Set(service.chunks.disks.map(\.node)).count > 1
  }

  var groups: [Group] { state.withLock { $0.groups } }

  /// Like `groups`, without the chunks that are known to be damaged.
  var intactGroups: [Group] { state.withLock { $0.damaged.applied(to: $0.groups) } }

  private var hasUnlistedDamage: Bool { service.knownDamage.list[.unlistedStripes] != nil }

  var stripes: Int { state.withLock { $0.stripes } }

  /// The conditions at the last `refresh`.
  var refreshedConditions: Conditions { state.withLock { $0.conditions } }

  var conditions: Conditions {
    Conditions(
      states: Dictionary(service.chunks.disks.map { ($0.number, $0.state) }) { first, _ in first },
      sites: service.chunks.disks.compactMap(\.configuration.site),
      emptied: state.withLock { $0.emptied }, dead: service.deadDisks)
  }

  var rules: RedundancyRules {
    RedundancyRules(
      service.chunks.placement, disks: service.chunks.disks, emptied: state.withLock { $0.emptied },
      dead: service.deadDisks)
  }

  /// Returns the reasons why files are less safe than their policies demand, or cannot be stored.
  public func problems() async -> [String] {
    var problems: [String] = []
    if let cause = service.logCopies?.logStop.map(EngineError.log) ?? service.namespace.refusal {
      problems.append("files cannot be changed, see `varve status`: \(cause)")
    }
    do { try await refresh(isExact: false) } catch {
      problems.append("the redundancy of the files is not known: \(error)")
    }
    let disks = service.chunks.disks
    let redundancy = redundancy
    let coding = service.policies.standard
    for state in [DiskState.offline, .suspect] {
      let count = disks.count { $0.state == state }
      if count > 0 {
        problems.append(
          "\(count.counted("disk is", "disks are")) \(state.rawValue), see `varve files disk list`")
      }
    }
    if case let count = service.chunks.failedStripes.count, count > 0 {
      problems.append("\(count.counted("small stripe waits", "small stripes wait")) in the journal for disks")
    }
    if redundancy.lostStripes > 0 {
      problems.append(
        "\(redundancy.lostStripes.counted("stripe is", "stripes are")) lost, see `varve files verify`")
    }
    if redundancy.degradedStripes > 0 {
      problems.append(
        "\(redundancy.degradedStripes.counted("stripe lacks", "stripes lack")) chunks and \(redundancy.unprotected.stripes) may not survive "
          + "the loss of another disk, see `varve files stats`")
    }
    if hasUnlistedDamage {
      problems.append(
        "more stripes are damaged than the list of damage holds, see `varve scrub status files`")
    }
    if exposedStripes > 0 && isAtRisk {
      problems.append(
        "\(exposedStripes.counted("stripe")) may not survive the loss of a node, see `varve cluster status`")
    }
    let width = service.chunks.placement.dataChunks(
      upTo: coding.dataChunks, parityChunks: coding.parityChunks, contentBytes: coding.stripeBytes, on: disks)
    let nodes = Set(disks.filter(\.takesWrites).map(\.node)).count
    let needed = service.chunks.placement.nodesMinimum
    if nodes < needed {
      problems.append("new content needs \(needed.counted("node")), and too many are away or draining")
    } else if width == nil {
      problems.append(
        "too few disks have space for new files with their parity, beyond the `min_free` of each disk, see `varve files disk list`"
      )
    }
    if let shortage = service.logCopies?.shortage {
      problems.append("\(shortage), see `varve files verify --quick`")
    }
    if let divergence = service.logCopies?.divergence { problems.append(divergence) }
    return problems
  }

  /// Brings `redundancy` up to date with the disks.
  ///
  /// - Parameter isExact: also counts the latest writes, however many stripes there are.
  func refresh(isExact: Bool) async throws(FileOperationError) {
    await service.maintenance.refreshing.lock()
    defer { service.maintenance.refreshing.unlock() }
    service.recordFailedDisks()
    try await findEmptiedDisks()
    let before = state.withLock { $0 }
    let conditions = conditions
    let position = LogOffset(service.checkpointer.end)
    let now = service.time.monotonic
    let interval = Duration.seconds(max(1, before.groups.count / Self.groupsPerSecond))
    let reads =
      before.read.map { read in
        read.position != position
          && (isExact || conditions != before.conditions || now.since(read.time) >= interval)
      } ?? true
    let damaged = try await readDamaged(after: before.damaged, at: position, isExact: isExact)
    guard reads || damaged != nil || conditions != before.conditions else { return }
    let groups = reads ? try await readGroups() : before.groups
    let intact = (damaged ?? before.damaged).applied(to: groups)
    let redundancy = FileRedundancy(of: intact, rules)
    let byNodes = service.chunks.isInCluster ? NodeRedundancy(of: intact, rules) : NodeRedundancy()
    state.withLock { state in
      state.groups = groups
      state.stripes = groups.reduce(0) { $0 + $1.stripes }
      state.conditions = conditions
      state.redundancy = redundancy
      state.byNodes = byNodes
      if let damaged { state.damaged = damaged }
      if reads { state.read = (position, now) }
    }
    service.logCopies?.follow(storedParity: groups.map(\.layout.parityChunks).max() ?? 0)
    for disk in service.chunks.disks
    where conditions.dead.subtracting(before.conditions.dead).contains(disk.number) {
      service.logger.warning(
        "disk has not returned", ["disk": .string(disk.id), "effect": "its chunks are rebuilt on the others"])
    }
    logChange(from: before.redundancy, to: redundancy)
  }

  /// Reads the layouts of the stripes in the list of damage. Returns nil if the last result is still good
  /// enough.
  private func readDamaged(after last: Damaged, at position: LogOffset?, isExact: Bool)
    async throws(FileOperationError) -> Damaged?
  {
    let entries = service.knownDamage.list.all(.stripe)
    let now = service.time.monotonic
    if entries == last.entries && (entries.isEmpty || last.read?.position == position) { return nil }
    let interval = Duration.seconds(min(entries.count, last.entries.count) / Self.damagedStripesPerSecond)
    if !isExact, let read = last.read, now.since(read.time) < interval { return nil }
    let layouts = try await service.stripes(at: Array(entries.keys)).mapValues { StripeLayout($0.stripe) }
    return Damaged(entries: entries, layouts: layouts, read: (position, now))
  }

  private func readGroups() async throws(FileOperationError) -> [Group] {
    try await service.read(isBrief: false) { queries throws(DatabaseError) in
      try await queries.stripeGroups()
    }.map { group in
      let layout = StripeLayout(
        dataChunks: group.dataChunks, parityChunks: group.parityChunks,
        policyDataChunks: group.policyDataChunks, disks: group.disks.map(DiskNumber.init(stored:)),
        contentBytes: group.contentBytes / group.stripes)
      return Group(layout: layout, stripes: group.stripes, bytes: group.contentBytes)
    }
  }

  private func logChange(from old: FileRedundancy, to new: FileRedundancy) {
    func severity(_ redundancy: FileRedundancy) -> Int {
      if redundancy.lostStripes > 0 { return 3 }
      return redundancy.degradedStripes == 0 ? 0 : redundancy.unprotected.stripes == 0 ? 1 : 2
    }
    if severity(new) > severity(old) {
      service.logger.warning(
        "redundancy reduced",
        [
          "degraded_stripes": .int(new.degradedStripes), "unprotected_stripes": .int(new.unprotected.stripes),
          "unprotected_bytes": .int(new.unprotected.bytes), "lost_stripes": .int(new.lostStripes),
          "hint": "varve files stats",
        ])
    } else if severity(new) == 0 && severity(old) > 0 {
      service.logger.info("redundancy restored")
    }
    if new.narrowStripes > 0 && old.narrowStripes == 0 {
      service.logger.warning(
        "stripes are narrower than their policy",
        [
          "stripes": .int(new.narrowStripes), "effect": "they have all their parity, but take more space",
          "hint": "varve files disk list shows the disks that are full or offline",
        ])
    }
  }

  // MARK: Emptied disks

  /// Makes the next `refresh` take a sample, since a disk may have been replaced or emptied.
  func suspectEmptiedDisk() { state.withLock { $0.sampledArrivals = nil } }

  func record(rebuilt disks: Set<DiskNumber>) { state.withLock { $0.emptied.subtract(disks) } }

  private func findEmptiedDisks() async throws(FileOperationError) {
    let arrivals = service.chunks.diskArrivals
    let isDue = state.withLock { state in
      defer { state.sampledArrivals = arrivals }
      return state.sampledArrivals != arrivals
    }
    guard isDue else { return }
    do {
      let sample = try await service.read(isBrief: false) { queries throws(DatabaseError) in
        try await queries.sampleOfStripes(places: Self.sample.places, stripesEach: Self.sample.stripesEach)
      }
      let found = try await service.map(sample) { listed throws(FileOperationError) in
        try await disksMissingChunks(of: listed)
      }
      state.withLock { $0.emptied.formUnion(found.joined()) }
    } catch {
      suspectEmptiedDisk()
      throw error
    }
  }

  private func disksMissingChunks(of listed: ListedStripe) async throws(FileOperationError) -> [DiskNumber] {
    let damage = try await service.damage(of: service.location(of: listed.stripe, in: listed.file), .quick)
    let disks = damage.filter { $0.kind == .missing }.compactMap(\.disk)
    // Nothing is missing if the stripe was replaced or removed meanwhile.
    if disks.isEmpty { return [] }
    return try await service.stripe(listed.id)?.stripe == listed.stripe ? disks : []
  }
}

extension FileRedundancy {
  fileprivate init(of groups: [RedundancyMonitor.Group], _ rules: RedundancyRules) {
    self.init()
    for group in groups {
      guard let spare = rules.spareDisks(of: group.layout) else {
        lostStripes += group.stripes
        continue
      }
      bySpareDisks[spare, default: Amount()].stripes += group.stripes
      bySpareDisks[spare, default: Amount()].bytes += group.bytes
      if rules.isDegraded(group.layout) { degradedStripes += group.stripes }
      if group.layout.isNarrow { narrowStripes += group.stripes }
    }
  }
}

extension DiskNumber {
  /// Converts a disk number from the tables. Returns nil for 0, which stands for a lost chunk.
  init?(stored number: UInt32) {
    if number == 0 { return nil }
    self.init(number)
  }
}
