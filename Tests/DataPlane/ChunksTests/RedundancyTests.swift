import Chunks
import Disk
import Runtime
import Testing

/// The rules for the width of stripes, the capacity, the redundancy and the balance of disks.
struct RedundancyTests {
  /// A disk of 1000 MiB.
  enum Disk: Sendable, ExpressibleByIntegerLiteral {
    case online(freeMiB: UInt64, inodes: UInt64? = nil, device: UInt64? = nil)
    case suspect
    case offline
    case draining

    init(integerLiteral freeMiB: UInt64) { self = .online(freeMiB: freeMiB) }
  }

  /// The disks have the numbers 1, 2 and so on.
  private static func disks(_ disks: [Disk], minFreeMiB: UInt64 = 0) throws -> [DiskInfo] {
    let numbers = disks.indices.map { DiskNumber(UInt32($0 + 1)) }
    var monitor = try DiskMonitor(
      numbers.map {
        DiskConfiguration(number: $0, id: "\($0)", path: FilePath("/\($0)"), minFreeBytes: minFreeMiB << 20)
      })
    for (number, disk) in zip(numbers, disks) {
      var free = UInt64(1000)
      var inodes = UInt64?.none
      var device = UInt64?.none
      if case .offline = disk { continue }
      if case .online(let freeMiB, let ownInodes, let ownDevice) = disk {
        free = freeMiB
        inodes = ownInodes
        device = ownDevice
      }
      _ = monitor.checkSucceeded(
        number, totalBytes: 1000 << 20, availableBytes: free << 20, availableInodes: inodes, device: device,
        at: Timestamp(nanoseconds: 0))
      if case .suspect = disk { _ = monitor.accessFailed(number, reason: "it failed") }
      if case .draining = disk { monitor.setDraining(number, true) }
    }
    return monitor.disks
  }

  /// A stripe of 4 MiB; the disk 0 stands for a lost chunk.
  private static func stripe(_ data: Int, of policy: Int = 0, on disks: [UInt32]) -> StripeLayout {
    StripeLayout(
      dataChunks: data, parityChunks: disks.count - data, policyDataChunks: policy,
      disks: disks.map { $0 == 0 ? nil : DiskNumber($0) }, contentBytes: 4 << 20)
  }

  // MARK: Width

  @Test(
    arguments: [
      ([9, 9, 9, 9, 9, 9, 9], 4), ([9, 9, 9, 9, 9, 0], 3), ([9, 9, 9, 9], 2),
      ([9, 9, 9, .offline, .suspect, .draining], 1), ([9, 9, 0, 0, .offline, .offline], nil),
      ([9, 9, 9, 9, 9, .online(freeMiB: 9, inodes: 0)], 3),
      // Narrower stripes have longer chunks.
      ([2, 2, 2, 2, 2, 0], 3), ([2, 2, 2, 2, 0, 0], nil),
    ] as [([Disk], Int?)])
  func `a stripe of 4+2 keeps its parity and gets as many data chunks as fit`(
    disks: [Disk], dataChunks: Int?
  ) throws {
    let found = PlacementPolicy().dataChunks(
      upTo: 4, parityChunks: 2, contentBytes: 4 << 20, on: try Self.disks(disks))
    #expect(found == dataChunks)
  }

  // MARK: Capacity

  private static let oneFileSystem = [Disk](repeating: .online(freeMiB: 300, device: 7), count: 3)

  @Test(
    arguments: [
      ([300, 300, 300], 600), ([300, 300, 300, 300], 800), ([900, 100, 100, 100], 300),
      // 200 MiB are stored 2+1, and the rest 1+1.
      ([100, 300, 300], 400), ([100, 200, 900], 300), ([300, 300], 300),
      ([0, 0, 900], 0), ([300, 300, .offline], 300), ([300, .suspect, .draining], 0),
      ([300, 300, .online(freeMiB: 300, inodes: 0)], 300), (oneFileSystem, 200),
    ] as [([Disk], UInt64)])
  func `the free space of 2+1 is what can be stored with parity`(disks: [Disk], freeMiB: UInt64) throws {
    let coding = try StripeCoding(dataChunks: 2, parityChunks: 1, stripeBytes: 1 << 20)
    let capacity = PlacementPolicy().capacity(for: coding, on: try Self.disks(disks))
    #expect(capacity.freeBytes == freeMiB << 20 && capacity.totalBytes >= capacity.freeBytes)
  }

  @Test func `the capacity leaves out reserved space, and counts a small file as one chunk with its parity`()
    throws
  {
    let disks = [116, 116, 116, 116, 116, 116].map { Disk.online(freeMiB: 300, inodes: $0) }
    let capacity = PlacementPolicy().capacity(for: .fourPlusTwo, on: try Self.disks(disks, minFreeMiB: 100))
    #expect(
      [capacity.totalBytes >> 20, capacity.freeBytes >> 20, capacity.freeFiles] == [
        3600, 800, (400 << 20) / 4608,
      ])
  }

  // MARK: Redundancy

  @Test(
    arguments: [
      (stripe(2, on: [1, 2, 3, 4]), [9, 9, 9, 9], 2, nil),
      (stripe(2, on: [1, 2, 3, 4]), [9, 9, 9, .offline, 9], 1, nil),
      (stripe(2, on: [1, 2, 3]), [9, .offline, .offline], nil, nil),
      (stripe(2, on: [1, 2, 3]), [9, .suspect, .suspect], 0, nil),
      // Chunks that are lost, or on a retired disk.
      (stripe(2, on: [1, 2, 0]), [9, 9, 9], 0, .repair), (stripe(2, on: [1, 2, 7]), [9, 9, 9], 0, .repair),
      (stripe(2, on: [1, 2, 0]), [9, 9, 0], 0, .narrow), (stripe(2, on: [1, 2, 0]), [9, 0, 0], 0, nil),
      (stripe(2, on: [1, 2, 0, 0]), [0, 0, 9], 0, .repair), (stripe(2, on: [1, 0, 0]), [9, 9, 9], nil, nil),
      // Only a stripe that was narrowed is widened.
      (stripe(1, of: 2, on: [1, 2]), [9, 9, 9], 1, .widen),
      (stripe(1, of: 2, on: [1, 2]), [9, 9, 0], 1, nil),
      (stripe(1, on: [1, 2]), [9, 9, 9], 1, nil),
      // Chunks that share disks.
      (stripe(4, on: [1, 1, 2, 2, 3, 3]), [9, 9, 9], 1, nil),
      (stripe(2, on: [1, 1, 2]), [9, 9, 9], 0, .spread),
    ] as [(StripeLayout, [Disk], Int?, RedundancyRules.Remedy?)])
  func `the disks that a stripe can lose, and what improves it`(
    stripe: StripeLayout, disks: [Disk], spareDisks: Int?, remedy: RedundancyRules.Remedy?
  ) throws {
    let rules = RedundancyRules(PlacementPolicy(), disks: try Self.disks(disks))
    #expect(rules.spareDisks(of: stripe) == spareDisks)
    #expect(rules.remedy(for: stripe) == remedy)
  }

  @Test func `chunks of an emptied disk do not count, and are repaired`() throws {
    let rules = RedundancyRules(
      PlacementPolicy(), disks: try Self.disks([9, 9, 9, 9]), emptied: [DiskNumber(4)])
    let affected = Self.stripe(2, on: [1, 2, 4])
    let other = Self.stripe(2, on: [1, 2, 3])
    #expect(rules.spareDisks(of: affected) == 0 && rules.isDegraded(affected))
    #expect(rules.remedy(for: affected) == .repair)
    #expect(rules.spareDisks(of: other) == 1 && !rules.isDegraded(other) && rules.remedy(for: other) == nil)
  }

  @Test(
    arguments: [
      ([.offline, 500, 500, 50], .repair), ([.suspect, 500, 500], .narrow), ([.offline, 500, 50], nil),
      ([.offline, .offline, 500, 500], nil),
    ] as [([Disk], RedundancyRules.Remedy?)])
  func `chunks of a dead disk are rebuilt, unless that takes the last space`(
    disks: [Disk], remedy: RedundancyRules.Remedy?
  ) throws {
    let rules = RedundancyRules(PlacementPolicy(), disks: try Self.disks(disks), dead: [DiskNumber(1)])
    #expect(rules.remedy(for: Self.stripe(2, on: [1, 2, 3])) == remedy)
  }

  // MARK: Balance

  @Test(
    arguments: [
      ([500, 500, 500, 560], false, true), ([500, 500, 500, 620], false, false),
      ([500, 500, 500, 640], true, false),
      ([500, 500, 500, .offline, .draining], false, true), (oneFileSystem + [300], false, true),
    ] as [([Disk], Bool, Bool)])
  func `balancing begins at 10 points from the mean, and ends below 5`(
    disks: [Disk], isUneven: Bool, isEven: Bool
  ) throws {
    let balance = DiskBalance(try Self.disks(disks))
    #expect(balance.isUneven == isUneven && balance.isEven == isEven)
  }

  @Test func `chunks move from the fullest disks to a new one, until all are even`() throws {
    var balance = DiskBalance(try Self.disks([200, 300, 300, 1000]))
    #expect(balance.move(of: Self.stripe(2, on: [1, 2, 4])) == nil)
    var moved = [0, 0, 0]
    while let move = balance.move(of: Self.stripe(2, on: [1, 2, 3])), moved[move.chunk] < 1000 {
      #expect(move.target == DiskNumber(4))
      moved[move.chunk] += 1
    }
    #expect(balance.isEven && moved[0] > moved[1] && abs(moved[1] - moved[2]) <= 1)
    // The new disk needs a little more than 500 MiB, in chunks of 2 MiB.
    #expect(moved.reduce(0, +) == 250)
  }
}
