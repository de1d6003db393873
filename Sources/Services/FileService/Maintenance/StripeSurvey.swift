import Chunks
import Core
import Database
import Disk
public import FileInterface
public import Namespace
import Runtime

/// An operator's view of all stripes. It relies on the tables and the states of the disks, and reads no
/// chunks.
public struct StripeSurvey: Sendable {
  public enum Health: String, Codable, CaseIterable, Sendable {
    /// The stripe cannot be read.
    case lost
    /// The stripe lacks chunks, and may not survive the loss of another disk.
    case endangered
    /// The stripe lacks chunks, but can lose another disk.
    case degraded
    case whole
  }

  /// The consequences of taking some disks out of service.
  public struct Departure: Codable, Sendable {
    /// The number of stripes with chunks on these disks, and the size of those chunks.
    public var stripes = 0, bytes = 0
    /// An estimate of the space that the other disks need for these chunks, and the space that they have.
    public var neededBytes = 0, freeBytes = 0
    /// The stripes that would be encoded again with fewer data chunks.
    public var narrowedStripes = 0
    /// The stripes for which the other disks are too few or too full.
    public var stuckStripes = 0
    /// The stripes that could not be read, or could lose no further disk, if these disks went without being drained.
    public var lostStripes = 0, endangeredStripes = 0

    public var fits: Bool { stuckStripes == 0 && neededBytes <= freeBytes }
  }

  /// One search reads at most this many stripes from the tables.
  private static let examinedMaximum = 10_000
  /// The limit on groups that a query filters by. If more groups match, their stripes are so frequent that
  /// filtering does not pay.
  private static let queriedGroupsMaximum = 256

  private let service: FileService
  private let groups: [RedundancyMonitor.Group]
  private let rules: RedundancyRules
  private let disks: [DiskInfo]
  public let redundancy: FileRedundancy
  public let progress: RepairProgress?

  /// - Parameter isExact: also counts the latest writes, which reads every stripe.
  public init(_ service: FileService, isExact: Bool = false) async throws(FileOperationError) {
    let monitor = RedundancyMonitor(service)
    try await monitor.refresh(isExact: isExact)
    self.service = service
    groups = monitor.groups
    rules = monitor.rules
    disks = service.chunks.disks
    redundancy = monitor.redundancy
    progress = service.maintenance.progress.withLock { $0 }
  }

  /// The number of stripes in each state of health.
  public var counts: [Health: Int] {
    groups.reduce(into: [:]) { $0[health(of: $1.layout), default: 0] += $1.stripes }
  }

  public func health(of stripe: FileStripe) -> Health { health(of: StripeLayout(stripe)) }

  private func health(of layout: StripeLayout) -> Health {
    guard let spare = rules.spareDisks(of: layout) else { return .lost }
    guard rules.isDegraded(layout) else { return .whole }
    return spare == 0 ? .endangered : .degraded
  }

  /// The disk of that name, or in a cluster the disks of the node of that name.
  private func disks(at place: String) -> Set<DiskNumber?> {
    Set(disks.filter { $0.id == place || $0.node == place }.map(\.number))
  }

  /// Finds stripes in the order of their files.
  ///
  /// - Returns: the stripes, the position from which the search continues (nil at its end), and the total
  ///   number of matches.
  public func stripes(
    _ wanted: Health?, at place: String?, after start: StripeID, maximum: Int
  ) async throws(FileOperationError) -> (found: [ListedStripe], last: StripeID?, total: Int) {
    let chosen = place.map(disks(at:))
    func matches(_ layout: StripeLayout) -> Bool {
      (wanted == nil || health(of: layout) == wanted) && chosen?.isDisjoint(with: layout.disks) != true
    }
    let matching = groups.filter { matches($0.layout) }
    if matching.isEmpty { return ([], nil, 0) }
    let total = matching.reduce(0) { $0 + $1.stripes }
    let isRare = matching.count < min(groups.count, Self.queriedGroupsMaximum)
    let placements = isRare ? matching.map { $0.layout.disks.map { $0?.rawValue ?? 0 } } : nil
    var found = [ListedStripe]()
    var last = start
    var examined = 0
    while examined < Self.examinedMaximum {
      let after = last
      let page = try await service.scan { queries throws(DatabaseError) in
        try await queries.stripes(after: after, placedOn: placements, maximum: maximum + 1)
      }
      for listed in page {
        if matches(StripeLayout(listed.stripe)) {
          if found.count == maximum { return (found, last, total) }
          found.append(listed)
        }
        last = listed.id
      }
      if page.count <= maximum { return (found, nil, total) }
      examined += page.count
    }
    return (found, last, total)
  }

  /// - Parameter place: the name of a disk, or of a node of a cluster.
  /// - Returns: nil if there is no disk at that place.
  public func departure(of place: String) -> Departure? {
    let leaving = disks(at: place)
    let placement = service.chunks.placement
    if leaving.isEmpty { return nil }
    let others = disks.filter { !leaving.contains($0.number) }
    var departure = Departure(freeBytes: Self.freeBytes(of: others))
    for group in groups where !leaving.isDisjoint(with: group.layout.disks) {
      var rest = group.layout
      rest.disks = rest.disks.map { leaving.contains($0) ? nil : $0 }
      let moved = group.bytes / rest.dataChunks * group.layout.disks.count(where: leaving.contains)
      departure.stripes += group.stripes
      departure.bytes += moved
      departure.neededBytes += moved
      switch health(of: rest) {
      case .lost: departure.lostStripes += group.stripes
      case .endangered: departure.endangeredStripes += group.stripes
      case .degraded, .whole: break
      }
      let width = placement.dataChunks(
        upTo: rest.dataChunks, parityChunks: rest.parityChunks, contentBytes: rest.contentBytes, on: others)
      if width == rest.dataChunks { continue }
      // Only a cluster narrows stripes in order to drain a disk.
      if let width, service.chunks.isInCluster {
        departure.narrowedStripes += group.stripes
        departure.neededBytes += rest.parityChunks * (group.bytes / width - group.bytes / rest.dataChunks)
      } else {
        departure.stuckStripes += group.stripes
      }
    }
    return departure
  }

  private static func freeBytes(of disks: [DiskInfo]) -> Int {
    var counted: [DiskInfo] = []
    for disk in disks where disk.takesWrites && !counted.contains(where: disk.sharesFileSystem) {
      counted.append(disk)
    }
    // Other nodes report their sizes, so the sum must not overflow.
    return Int(min(counted.reduce(0.0) { $0 + Double($1.usableBytes(of: $1.availableBytes)) }, 0x1p62))
  }
}
