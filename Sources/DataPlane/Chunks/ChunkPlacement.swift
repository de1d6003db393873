/// The settings that control the choice of disks for new chunks.
public struct PlacementPolicy: Hashable, Sendable {
  /// True to choose disks in proportion to their free space, and false to treat all disks alike.
  public var prefersMoreSpace = true
  /// The least parity with which stripes are still written when too few disks work for one data chunk with
  /// full parity. Nil refuses such writes.
  public var parityChunksMinimum: Int?
  /// The number of nodes that must get chunks of a new stripe; 0 outside a cluster.
  public var nodesMinimum = 0

  public init() {}
}

/// Chooses disks for chunks. It does no I/O.
///
/// Each disk has a share of the chunks in proportion to its free space, but at most one chunk of a stripe.
/// The number of chunks that a disk is owed is its credit, and the disks with the highest credits are chosen
/// next. So after any number of stripes each disk has its share, give or take one chunk.
///
/// With many disks, that would give nearly every stripe a list of disks of its own, and the health check has
/// to examine every distinct list. In that case a stripe takes neighbors in a ring of the disks, as long as
/// these disks are within a few chunks of their shares.
public struct PlacementStrategy: Sendable {
  public internal(set) var policy: PlacementPolicy
  private var credits: [DiskNumber: Double] = [:]
  private var placements: UInt64 = 0

  /// The number of orders of the disks that are tried for a stripe.
  private static let attemptsMaximum = 10

  public init(_ policy: PlacementPolicy = PlacementPolicy()) { self.policy = policy }

  /// Chooses a different disk for each new chunk of a stripe.
  ///
  /// - Parameters:
  ///   - chunkBytes: the length of a chunk's file.
  ///   - disks: all disks.
  ///   - occupied: the disks that must get no chunk, such as disks that hold chunks of the stripe already.
  ///   - stripe: the disks of the chunks that stay, and the parity, by which `FailureDomains` limits the
  ///     choice.
  ///   - attempt: rises when the chosen disks failed, and gives another order.
  public mutating func place(
    chunks: Int, chunkBytes: Int = 0, on disks: [DiskInfo], occupied: Set<DiskNumber> = [],
    stripe: (disks: [DiskNumber], parity: Int) = ([], .max), attempt: Int = 0
  ) throws(PlacementError) -> [DiskNumber] {
    guard attempt < Self.attemptsMaximum else { throw .attemptsExceeded(attempt) }
    let eligible = disks.filter {
      $0.takesWrites && !occupied.contains($0.number) && $0.hasSpace(for: chunkBytes)
    }
    let domains = FailureDomains(disks)
    func choose(from candidates: [DiskNumber]) -> [DiskNumber] {
      domains.choose(chunks, of: candidates, beside: stripe.disks, parity: stripe.parity)
    }
    let places = choose(from: eligible.map(\.number)).count
    guard !eligible.isEmpty, places > 0 || chunks == 0 else { throw .noDisks }
    if places < chunks { throw .tooFewDisks(needed: chunks, available: places) }
    return attempt == 0
      ? takeCredits(chunks, of: eligible, in: stripe.disks.isEmpty ? domains : nil, choose)
      : choose(from: ordered(eligible, attempt: attempt))
  }

  /// Orders the disks for a retry: by free space, by usage or by ID, and in reverse on later attempts.
  private func ordered(_ disks: [DiskInfo], attempt: Int) -> [DiskNumber] {
    let sorted = disks.sorted { left, right in
      switch attempt % 3 {
      case 0 where policy.prefersMoreSpace && left.availableBytes != right.availableBytes:
        left.availableBytes > right.availableBytes
      case 1 where left.usagePercent != right.usagePercent: left.usagePercent < right.usagePercent
      default: left.id < right.id
      }
    }
    return (attempt < 3 ? sorted : sorted.reversed()).map(\.number)
  }

  /// Chooses the disks with the highest credits, and charges each of them one credit.
  ///
  /// - Parameter domains: nil unless the chunks are a whole stripe.
  private mutating func takeCredits(
    _ chunks: Int, of disks: [DiskInfo], in domains: FailureDomains?, _ choose: ([DiskNumber]) -> [DiskNumber]
  ) -> [DiskNumber] {
    let usesRing = disks.count >= Self.ringDisksMinimum
    // A share that the domains do not allow would take its disk out of the ring forever.
    let groups = (usesRing ? domains?.groups(of: disks, withEqualPartsOf: chunks) : nil) ?? [disks]
    for group in groups {
      let weights = group.map { policy.prefersMoreSpace ? Double($0.availableBytes) : 1 }
      for (disk, share) in zip(group, Self.shares(chunks / groups.count, of: weights)) {
        let credit = credits[disk.number, default: 0]
        credits[disk.number] = min(max(credit, -Self.creditMaximum), Self.creditMaximum) + share
      }
    }
    let byCredit = disks.sorted { left, right in
      let first = credits[left.number] ?? 0
      let second = credits[right.number] ?? 0
      if abs(first - second) > Self.equalCredits { return first > second }
      if left.availableBytes != right.availableBytes { return left.availableBytes > right.availableBytes }
      return left.id < right.id
    }.map(\.number)
    let chosen =
      usesRing
      ? choose(inRing(byCredit)).sorted { Self.position(of: $0) < Self.position(of: $1) } : choose(byCredit)
    for disk in chosen { credits[disk, default: 0] -= 1 }
    // The rotation keeps the data chunks, which serve all reads, from always landing on the same disks. The
    // golden ratio spreads the rotation evenly, whatever the period of the credits.
    let first = Int((placements &* 0x9e37_79b9_7f4a_7c15) >> 33) % chunks
    placements &+= 1
    return Array(chosen[first...] + chosen[..<first])
  }

  /// Puts the disks that are near their shares into the order of the ring, from the disk with the highest credit on.
  private func inRing(_ byCredit: [DiskNumber]) -> [DiskNumber] {
    let start = Self.position(of: byCredit[0])
    let first = byCredit.count { credits[$0, default: 0] > Self.toleratedCredit }
    let end = byCredit.count { credits[$0, default: 0] >= -Self.toleratedCredit }
    var order = byCredit
    order[first..<end].sort { Self.position(of: $0) &- start < Self.position(of: $1) &- start }
    return order
  }

  /// Returns a disk's position in the ring. The disks of a node have consecutive numbers, which the golden
  /// ratio spreads over the ring.
  private static func position(of disk: DiskNumber) -> UInt32 { disk.rawValue &* 0x9e37_79b9 }

  /// The number of disks from which the ring is used. Fewer disks have at most 5,040 orders.
  private static let ringDisksMinimum = 8
  private static let toleratedCredit = 4.0

  /// The limit on a disk's credit. Failure domains can keep a disk from its share forever, and without a
  /// limit a new disk would have to make up for that.
  private static let creditMaximum = 16.0

  /// The difference below which credits count as equal, since sums of fractions differ by rounding.
  private static let equalCredits = 1e-6

  /// Returns each disk's average number of chunks per stripe, in proportion to the weights but at most 1.
  private static func shares(_ chunks: Int, of weights: [Double]) -> [Double] {
    var shares = [Double](repeating: 0, count: weights.count)
    var remaining = Double(chunks)
    var weight = weights.reduce(0, +)
    let order = weights.indices.sorted { weights[$0] > weights[$1] }
    for (position, index) in order.enumerated() {
      let share =
        weight > 0 ? remaining * weights[index] / weight : remaining / Double(order.count - position)
      shares[index] = min(1, share)
      remaining -= shares[index]
      weight -= weights[index]
    }
    return shares
  }
}

/// The reason why there are no disks for a stripe.
public enum PlacementError: Error, Hashable, Sendable {
  /// No disk takes writes, has space and holds no chunk of the stripe.
  case noDisks
  case tooFewDisks(needed: Int, available: Int)
  case tooFewNodes(needed: Int, available: Int)
  case severalChunks(on: DiskNumber)
  case attemptsExceeded(Int)
}

extension PlacementError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .noDisks:
      "no disk takes chunks: all are offline, have no more space than their `min_free`, or hold this stripe already"
    case .tooFewDisks(let needed, let available): "\(needed) disks are needed, and \(available) take chunks"
    case .tooFewNodes(let needed, let available):
      "content must be stored on \(needed) nodes, and \(available) can take it, see `varve files disk list`"
    case .severalChunks(let disk): "disk \(disk) would hold several chunks of a stripe"
    case .attemptsExceeded(let attempts): "disks failed in each of \(attempts) attempts to write a stripe"
    }
  }
}
