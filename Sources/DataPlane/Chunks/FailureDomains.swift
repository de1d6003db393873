/// The location of a disk in a cluster.
public struct DiskSite: Hashable, Sendable {
  public var node: String
  /// The label of the nodes that may fail together, such as a rack; empty if the node has none.
  public var label: String
  /// True while the chunks of the node are moved to other nodes.
  public var isDraining: Bool

  public init(node: String, label: String = "", isDraining: Bool = false) {
    self.node = node
    self.label = label
    self.isDraining = isDraining
  }
}

/// The groups of disks that may fail together. No group gets more chunks of a stripe than the stripe has
/// parity, so that the stripe survives the loss of any one group. It does no I/O.
///
/// The limit needs at least two groups. So labels count only while disks with different labels accept writes,
/// and otherwise each node is a group. The disks of a single node have no such limit.
struct FailureDomains: Sendable {
  enum Level: Comparable, Sendable {
    case disk, node, label
  }

  enum Domain: Hashable {
    case node(String)
    case label(String)
  }

  let level: Level
  /// The number of nodes that have usable disks; 0 outside a cluster.
  let nodes: Int
  /// The domain of each disk. It is empty if `level` is `.disk`.
  private var domains: [DiskNumber: Domain] = [:]

  /// - Parameter isUsable: selects the disks that decide the level.
  init(_ disks: [DiskInfo], where isUsable: (DiskInfo) -> Bool = \.takesWrites) {
    let sites = disks.compactMap { isUsable($0) ? $0.configuration.site : nil }
    nodes = Set(sites.map(\.node)).count
    level = Set(sites.map(Self.labelled)).count > 1 ? .label : nodes > 1 ? .node : .disk
    for disk in disks where level != .disk {
      domains[disk.number] = disk.configuration.site.map {
        level == .label ? Self.labelled($0) : .node($0.node)
      }
    }
  }

  /// Creates the domains that apply when all disks work.
  init(ofAll disks: [DiskInfo]) { self.init(disks) { !$0.isDraining } }

  static func labelled(_ site: DiskSite) -> Domain {
    site.label.isEmpty ? .node(site.node) : .label(site.label)
  }

  func groups(of disks: [DiskInfo]) -> [[DiskInfo]] {
    level == .disk ? disks.map { [$0] } : Array(Dictionary(grouping: disks) { domains[$0.number] }.values)
  }

  /// Returns the groups if `choose` gives each the same number of chunks, whatever their space.
  func groups(of disks: [DiskInfo], withEqualPartsOf chunks: Int) -> [[DiskInfo]]? {
    let groups = groups(of: disks)
    return chunks.isMultiple(of: groups.count) && groups.allSatisfy { $0.count >= chunks / groups.count }
      ? groups : nil
  }

  /// Returns the number of chunks in the domain of a disk.
  func count(_ chunks: [DiskNumber], near disk: DiskNumber) -> Int {
    domains[disk].map { domain in chunks.count { domains[$0] == domain } } ?? 0
  }

  /// True if the domain of a disk can take another chunk of a stripe.
  func admits(_ disk: DiskNumber, beside chunks: [DiskNumber], parity: Int) -> Bool {
    count(chunks, near: disk) < max(1, parity)
  }

  /// True if a domain has more chunks of a stripe than the limit.
  func isCrowded(_ chunks: [DiskNumber], parity: Int) -> Bool {
    chunks.contains { count(chunks, near: $0) > max(1, parity) }
  }

  /// Chooses disks for as many further chunks of a stripe as the limit allows, from the domains with the fewest chunks first.
  ///
  /// - Parameter candidates: in the order of preference.
  func choose(_ wanted: Int = .max, of candidates: [DiskNumber], beside chunks: [DiskNumber], parity: Int)
    -> [DiskNumber]
  {
    if level == .disk { return Array(candidates.prefix(wanted)) }
    var counts = Dictionary(chunks.map { (domains[$0], 1) }, uniquingKeysWith: +)
    let ranked = candidates.map { disk in
      counts[domains[disk], default: 0] += 1
      return (disk: disk, count: counts[domains[disk], default: 0])
    }
    return ranked.filter { $0.count <= max(1, parity) }.sorted { $0.count < $1.count }.prefix(wanted).map(
      \.disk)
  }
}
