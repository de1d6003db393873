/// The coding and the disks of a stripe, which determine the failures that it survives.
public struct StripeLayout: Hashable, Sendable {
  public var dataChunks: Int
  public var parityChunks: Int
  /// See `StoredStripe.policyDataChunks`.
  public var policyDataChunks: Int
  /// The disk of each chunk; nil for a lost chunk.
  public var disks: [DiskNumber?]
  public var contentBytes: Int

  public init(
    dataChunks: Int, parityChunks: Int, policyDataChunks: Int = 0, disks: [DiskNumber?], contentBytes: Int
  ) {
    self.dataChunks = max(1, dataChunks)
    self.parityChunks = parityChunks
    self.policyDataChunks = policyDataChunks
    self.disks = disks
    self.contentBytes = contentBytes
  }

  /// True if the stripe has fewer data chunks than its policy.
  public var isNarrow: Bool { policyDataChunks > dataChunks }

  var chunkFileBytes: Int { PlacementPolicy.fileBytes(ofChunkWith: contentBytes, dataChunks) }
}

/// The rules that rate the safety of a stripe on the disks in their current state, and choose a remedy. They
/// do no I/O.
public struct RedundancyRules: Sendable {
  /// A change that makes a stripe safer or smaller.
  public enum Remedy: Hashable, Sendable {
    /// Reconstructs the chunks that the stripe lacks.
    case repair
    /// Encodes the stripe again with fewer data chunks, since there are no disks for the chunks that it
    /// lacks.
    case narrow
    /// Encodes the stripe again with more data chunks.
    case widen
    /// Separates chunks that share a disk. No write puts them on one disk, but a recovery records chunks
    /// wherever it finds them.
    case spread
    /// Encodes the stripe again, since it would not survive the loss of a node or of another failure domain.
    case disperse
    /// Moves the stripe's chunks off a node that is being drained.
    case drain
  }

  /// The disk usage above which stripes are not narrowed because of a dead disk. Narrow stripes take more
  /// space, and must not use up the last of it while the disk may still return.
  private static let narrowingPercentMaximum = 90.0

  private let policy: PlacementPolicy
  private let disks: [DiskInfo]
  private let states: [DiskNumber: DiskState]
  private let emptied: Set<DiskNumber>
  private let dead: Set<DiskNumber>
  private let sites: [DiskNumber: DiskSite]
  private let domains: FailureDomains
  /// False while so many nodes are unavailable that a new encoding would survive fewer failures than the old
  /// encoding.
  private let hasEnoughDomains: Bool

  /// - Parameters:
  ///   - emptied: disks that work, but lack chunks which they should have.
  ///   - dead: disks that have not worked for so long that their chunks count as lost.
  public init(
    _ policy: PlacementPolicy, disks: [DiskInfo], emptied: Set<DiskNumber> = [], dead: Set<DiskNumber> = []
  ) {
    self.dead = dead
    self.policy = policy
    self.disks = disks
    self.emptied = emptied
    states = Dictionary(disks.map { ($0.number, $0.state) }) { first, _ in first }
    sites = disks.reduce(into: [:]) { $0[$1.number] = $1.configuration.site }
    domains = FailureDomains(ofAll: disks)
    hasEnoughDomains = FailureDomains(disks).level == domains.level
  }

  /// Returns the number of disks that the stripe can lose, whichever they are; nil if it cannot be read.
  ///
  /// Chunks on suspect and emptied disks do not count as spare, but since they may be intact, the stripe
  /// still counts as readable.
  public func spareDisks(of stripe: StripeLayout) -> Int? {
    let reachable = stripe.disks.compactMap(\.self).filter { states[$0] ?? .offline != .offline }
    guard reachable.count >= stripe.dataChunks else { return nil }
    return Self.spare(reachable.filter(isSound), dataChunks: stripe.dataChunks)
  }

  /// Returns the number of nodes of a cluster that the stripe can lose, whichever they are.
  public func spareNodes(of stripe: StripeLayout) -> Int {
    Self.spare(soundDisks(of: stripe).map { sites[$0]?.node }, dataChunks: stripe.dataChunks)
  }

  /// Returns the number of failure domains that the stripe can lose, whichever they are. A node without a label is a domain by itself.
  public func spareDomains(of stripe: StripeLayout) -> Int {
    Self.spare(
      soundDisks(of: stripe).map { sites[$0].map(FailureDomains.labelled) }, dataChunks: stripe.dataChunks)
  }

  /// True if a node with disks has the label of a failure domain.
  public var hasLabels: Bool { sites.values.contains { !$0.label.isEmpty } }

  /// Returns true if a disk is retired or dead, so that its chunks belong on other disks.
  public func isGivenUp(_ disk: DiskNumber) -> Bool { states[disk] == nil || dead.contains(disk) }

  /// Returns true if the stripe could not be read without a node, or would have fewer than `spareChunks` to spare.
  public func depends(_ stripe: StripeLayout, on node: String, spareChunks: Int = 0) -> Bool {
    stripe.disks.contains { $0.flatMap { sites[$0]?.node } == node }
      && soundDisks(of: stripe).count { sites[$0]?.node != node } < stripe.dataChunks + spareChunks
  }

  /// Returns true if the stripe has a chunk on a disk, and too few chunks on the other disks that are known to work.
  public func depends(_ stripe: StripeLayout, onDisk disk: DiskNumber) -> Bool {
    stripe.disks.contains(disk) && soundDisks(of: stripe).count { $0 != disk } < stripe.dataChunks
  }

  /// Returns true if a node that has started with empty disks has to wait for the stripe. That is so if the
  /// stripe is about to get missing chunks back, or would not survive the loss of a node for a reason other
  /// than its policy. Waiting does not help a stripe that is lost for good.
  public func isAwaited(_ stripe: StripeLayout, by node: String) -> Bool {
    guard stripe.disks.count(where: { $0.map(isGivenUp) == false }) >= stripe.dataChunks else { return false }
    let isExposed = spareNodes(of: stripe) == 0
    let isDegraded = isDegraded(stripe)
    guard isExposed || isDegraded else { return false }
    // The remedies ignore the node's disks until these disks work, so no remedy can be judged yet.
    guard disks.contains(where: { $0.node == node && $0.state == .online }) else { return true }
    switch remedy(for: stripe) {
    case .repair, .narrow: return true
    case .disperse: return isExposed
    default: return isExposed && isDegraded
    }
  }

  /// Returns true if the stripe has a chunk on a node that is drained.
  public func isOnDrainingNode(_ stripe: StripeLayout) -> Bool {
    stripe.disks.contains { $0.flatMap { sites[$0]?.isDraining } == true }
  }

  /// Returns true if a new encoding of a stripe is better than the old encoding.
  public func prefers(_ new: StripeLayout, to old: StripeLayout) -> Bool {
    guard !new.disks.contains(nil), !isCrowded(new) else { return false }
    let isComplete = old.disks.allSatisfy { $0.map(isGivenUp) == false }
    return !isComplete || new.dataChunks > old.dataChunks || isCrowded(old)
      || disks.contains { $0.isDraining && old.disks.contains($0.number) }
  }

  private func isCrowded(_ stripe: StripeLayout) -> Bool {
    domains.isCrowded(stripe.disks.compactMap(\.self), parity: stripe.parityChunks)
  }

  private func soundDisks(of stripe: StripeLayout) -> [DiskNumber] {
    stripe.disks.compactMap(\.self).filter(isSound)
  }

  /// Returns the number of disks or nodes that can be lost before fewer than `dataChunks` chunks are left.
  private static func spare(_ chunks: [some Hashable], dataChunks: Int) -> Int {
    var left = chunks.count
    var spare = 0
    for count in Dictionary(chunks.map { ($0, 1) }, uniquingKeysWith: +).values.sorted(by: >) {
      left -= count
      if left < dataChunks { break }
      spare += 1
    }
    return spare
  }

  /// Returns true if one of the stripe's chunks is lost or in doubt.
  public func isDegraded(_ stripe: StripeLayout) -> Bool {
    !stripe.disks.allSatisfy { $0.map(isSound) ?? false }
  }

  private func isSound(_ disk: DiskNumber) -> Bool {
    (states[disk] == .online || states[disk] == .validating) && !emptied.contains(disk)
  }

  /// Returns the remedy that can be applied to a stripe now, if any. Chunks on a disk that is offline are
  /// left alone until it counts as dead.
  public func remedy(for stripe: StripeLayout) -> Remedy? {
    guard spareDisks(of: stripe) != nil else { return nil }
    let used = stripe.disks.compactMap(\.self).filter { !isGivenUp($0) }
    if used.contains(where: { emptied.contains($0) && states[$0] == .online }) { return .repair }
    let lost = stripe.disks.count - used.count
    let shared = used.count - Set(used).count
    let isCrowded = isCrowded(stripe)
    let isDrained = isOnDrainingNode(stripe)
    if lost == 0 && shared == 0 && !stripe.isNarrow && !isCrowded && !isDrained { return nil }
    let free = disks.filter {
      $0.takesWrites && !used.contains($0.number) && $0.hasSpace(for: stripe.chunkFileBytes)
    }
    let unused = domains.choose(of: free.map(\.number), beside: used, parity: stripe.parityChunks).count
    guard hasEnoughDomains else { return lost > 0 && unused > 0 ? .repair : nil }
    let width = policy.dataChunks(
      upTo: max(stripe.dataChunks, stripe.policyDataChunks), parityChunks: stripe.parityChunks,
      contentBytes: stripe.contentBytes, on: disks)
    let mayNarrow =
      dead.isDisjoint(with: stripe.disks.compactMap(\.self))
      || disks.allSatisfy { !$0.takesWrites || $0.usagePercent < Self.narrowingPercentMaximum }
    if lost > unused && width != nil && mayNarrow { return .narrow }
    if lost > 0 { return unused > 0 ? .repair : nil }
    if width != nil && (isCrowded || isDrained) { return isCrowded ? .disperse : .drain }
    if let width, width > stripe.dataChunks { return .widen }
    return shared > 0 && unused >= shared ? .spread : nil
  }
}
