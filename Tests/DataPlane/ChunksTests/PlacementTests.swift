import Chunks
import Disk
import Runtime
import Testing

/// Placement over disks.
struct PlacementTests {
  /// Disks with some free space of 1000 bytes each.
  private static func disks(_ free: [UInt64], minFree: UInt64 = 0) throws -> [DiskInfo] {
    var monitor = try DiskMonitor(
      free.indices.map {
        DiskConfiguration(
          number: DiskNumber(UInt32($0 + 1)), id: "disk\($0 + 1)", path: FilePath("/\($0)"),
          minFreeBytes: minFree)
      })
    for (index, free) in free.enumerated() {
      _ = monitor.checkSucceeded(
        DiskNumber(UInt32(index + 1)), totalBytes: 1000, availableBytes: free,
        at: Timestamp(nanoseconds: 0))
    }
    return monitor.disks
  }

  private static func strategy(
    _ configure: (inout PlacementPolicy) -> Void = { _ in }
  ) throws -> PlacementStrategy {
    var policy = PlacementPolicy()
    configure(&policy)
    return try PlacementStrategy(policy)
  }

  private static func numbers(_ numbers: UInt32...) -> [DiskNumber] { numbers.map { DiskNumber($0) } }

  @Test func `the policy`() {
    let policy = PlacementPolicy()
    #expect(policy.disksMinimum == 1 && policy.prefersMoreSpace && policy.attemptsMaximum == 10)
    #expect(!policy.allowsDegraded)
    #expect(throws: PlacementError.self) { try Self.strategy { $0.disksMinimum = 0 } }
    #expect(throws: PlacementError.self) { try Self.strategy { $0.attemptsMaximum = 0 } }
  }

  @Test func `4 chunks on 6 disks have one each`() throws {
    var strategy = try Self.strategy()
    let placement = try strategy.place(chunks: 4, on: Self.disks([100, 600, 300, 500, 200, 400]))
    #expect(placement.disks == Self.numbers(2, 4, 6, 3))
    #expect(Set(placement.disks).count == 4)
    #expect(Set(placement.disks).count == placement.disks.count)
  }

  @Test func `4 chunks on 2 disks share them`() throws {
    var strategy = try Self.strategy { $0.allowsDegraded = true }
    let placement = try strategy.place(chunks: 4, on: Self.disks([200, 100]))
    #expect(placement.disks == Self.numbers(1, 1, 2, 2))
    #expect(Set(placement.disks).count == 2)
  }

  @Test func `too few disks are an error`() throws {
    var strategy = try Self.strategy { $0.disksMinimum = 3 }
    #expect(throws: PlacementError.tooFewDisks(needed: 3, available: 1)) {
      try strategy.place(chunks: 1, on: Self.disks([100]))
    }
    strategy = try Self.strategy()
    #expect(throws: PlacementError.tooFewDisks(needed: 3, available: 2)) {
      try strategy.place(chunks: 3, on: Self.disks([100, 100]))
    }
  }

  @Test func `disks that hold a chunk of the stripe get no other`() throws {
    var strategy = try Self.strategy()
    let disks = try Self.disks([900, 100, 100])
    let placement = try strategy.place(chunks: 2, on: disks, occupied: [DiskNumber(1)])
    #expect(Set(placement.disks) == Set(Self.numbers(2, 3)))
    #expect(throws: PlacementError.noDisks) {
      try strategy.place(chunks: 1, on: disks, occupied: Set(Self.numbers(1, 2, 3)))
    }
  }

  // MARK: Order and free space

  @Test func `each attempt has another order`() throws {
    var strategy = try Self.strategy { $0.attemptsMaximum = 6 }
    let disks = try Self.disks([300, 500, 400])
    let orders = try (1..<6).map { try strategy.place(chunks: 3, on: disks, attempt: $0).disks }
    #expect(
      orders == [
        Self.numbers(2, 3, 1), Self.numbers(1, 2, 3), Self.numbers(1, 3, 2), Self.numbers(1, 3, 2),
        Self.numbers(3, 2, 1),
      ])
    #expect(throws: PlacementError.attemptsExceeded(6)) {
      try strategy.place(chunks: 1, on: disks, attempt: 6)
    }
  }

  @Test func `chunks leave the reserved space free`() throws {
    var strategy = try Self.strategy()
    let disks = try Self.disks([100, 150, 200], minFree: 100)
    #expect(try strategy.place(chunks: 2, chunkBytes: 50, on: disks).disks == Self.numbers(3, 2))
    #expect(try strategy.place(chunks: 1, chunkBytes: 51, on: disks).disks == Self.numbers(3))
    #expect(throws: PlacementError.noDisks) { try strategy.place(chunks: 1, chunkBytes: 101, on: disks) }
  }

  @Test(
    arguments: [
      (6, [900, 900, 900, 300, 300, 300, 600, 600, 600, 900, 900, 900]), (3, [100, 200, 300, 400, 500, 600]),
      (1, [1, 999]), (4, [500, 500, 500, 500]),
    ] as [(Int, [UInt64])])
  func `after 1000 stripes each disk has its share of the free space`(chunks: Int, free: [UInt64]) throws {
    var strategy = try Self.strategy()
    let disks = try Self.disks(free)
    var counts: [DiskNumber: Int] = [:]
    var first: [DiskNumber: Int] = [:]
    for _ in 0..<1000 {
      let placement = try strategy.place(chunks: chunks, on: disks)
      #expect(Set(placement.disks).count == placement.disks.count)
      for disk in placement.disks { counts[disk, default: 0] += 1 }
      first[placement.disks[0], default: 0] += 1
    }
    let total = Double(free.reduce(0, +))
    for (disk, free) in zip(disks, free) {
      let share = Double(counts[disk.number] ?? 0) / Double(1000 * chunks)
      #expect(abs(share - Double(free) / total) < 0.05, "\(disk.id)")
    }
    // Data chunks, which are read more often than parity, are on all disks.
    #expect(first.count == free.count)
  }
}
