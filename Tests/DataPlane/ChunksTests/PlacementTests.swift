import Chunks
import Disk
import Runtime
import Testing

/// Placement over disks.
struct PlacementTests {
  /// Disks with some free space of 1000 bytes each.
  private static func disks(_ free: [UInt64], minFree: UInt64 = 0, nodes: Int = 0) throws -> [DiskInfo] {
    var monitor = try DiskMonitor(
      free.indices.map {
        var disk = DiskConfiguration(
          number: DiskNumber(UInt32($0 + 1)), id: "disk\($0 + 1)", path: FilePath("/\($0)"),
          minFreeBytes: minFree)
        if nodes > 0 { disk.site = DiskSite(node: "\($0 * nodes / free.count)") }
        return disk
      })
    for (index, free) in free.enumerated() {
      _ = monitor.checkSucceeded(
        DiskNumber(UInt32(index + 1)), totalBytes: 1000, availableBytes: free,
        at: Timestamp(nanoseconds: 0))
    }
    return monitor.disks
  }

  private static func numbers(_ numbers: UInt32...) -> [DiskNumber] { numbers.map { DiskNumber($0) } }

  @Test func `4 chunks on 6 disks have one each`() throws {
    var strategy = PlacementStrategy()
    let placement = try strategy.place(chunks: 4, on: Self.disks([100, 600, 300, 500, 200, 400]))
    #expect(placement == Self.numbers(2, 4, 6, 3))
  }

  @Test func `too few disks are an error`() throws {
    var strategy = PlacementStrategy()
    #expect(throws: PlacementError.tooFewDisks(needed: 3, available: 2)) {
      try strategy.place(chunks: 3, on: Self.disks([100, 100]))
    }
  }

  @Test func `disks that hold a chunk of the stripe get no other`() throws {
    var strategy = PlacementStrategy()
    let disks = try Self.disks([900, 100, 100])
    let placement = try strategy.place(chunks: 2, on: disks, occupied: [DiskNumber(1)])
    #expect(Set(placement) == Set(Self.numbers(2, 3)))
    #expect(throws: PlacementError.noDisks) {
      try strategy.place(chunks: 1, on: disks, occupied: Set(Self.numbers(1, 2, 3)))
    }
  }

  // MARK: Order and free space

  @Test func `each attempt has another order`() throws {
    var strategy = PlacementStrategy()
    let disks = try Self.disks([300, 500, 400])
    let orders = try (1..<6).map { try strategy.place(chunks: 3, on: disks, attempt: $0) }
    #expect(
      orders == [
        Self.numbers(2, 3, 1), Self.numbers(1, 2, 3), Self.numbers(1, 3, 2), Self.numbers(1, 3, 2),
        Self.numbers(3, 2, 1),
      ])
    #expect(throws: PlacementError.attemptsExceeded(10)) {
      try strategy.place(chunks: 1, on: disks, attempt: 10)
    }
  }

  @Test func `chunks leave the reserved space free`() throws {
    var strategy = PlacementStrategy()
    let disks = try Self.disks([100, 150, 200], minFree: 100)
    #expect(try strategy.place(chunks: 2, chunkBytes: 50, on: disks) == Self.numbers(3, 2))
    #expect(try strategy.place(chunks: 1, chunkBytes: 51, on: disks) == Self.numbers(3))
    #expect(throws: PlacementError.noDisks) { try strategy.place(chunks: 1, chunkBytes: 101, on: disks) }
  }

  @Test(
    arguments: [
      (6, [900, 900, 900, 300, 300, 300, 600, 600, 600, 900, 900, 900]), (3, [100, 200, 300, 400, 500, 600]),
      (1, [1, 999]), (4, [500, 500, 500, 500]),
    ] as [(Int, [UInt64])])
  func `after 1000 stripes each disk has its share of the free space`(chunks: Int, free: [UInt64]) throws {
    var strategy = PlacementStrategy()
    let disks = try Self.disks(free)
    var counts: [DiskNumber: Int] = [:]
    var first: [DiskNumber: Int] = [:]
    for _ in 0..<1000 {
      let placement = try strategy.place(chunks: chunks, on: disks)
      #expect(Set(placement).count == chunks)
      for disk in placement { counts[disk, default: 0] += 1 }
      first[placement[0], default: 0] += 1
    }
    let total = Double(free.reduce(0, +))
    for (disk, free) in zip(disks, free) {
      let share = Double(counts[disk.number] ?? 0) / Double(1000 * chunks)
      #expect(abs(share - Double(free) / total) < 0.05, "\(disk.id)")
    }
    // Data chunks, which are read more often than parity, are on all disks.
    #expect(first.count == free.count)
  }

  @Test(arguments: [0, 3, 4])
  func `the sets of 24 disks do not grow with the stripes, and each disk has its share`(nodes: Int) throws {
    var strategy = PlacementStrategy()
    let disks = try Self.disks((0..<UInt64(24)).map { 500 + $0 * 7919 % 401 }, nodes: nodes)
    let placements = try (0..<2000).map { _ in Set(try strategy.place(chunks: 6, on: disks, stripe: ([], 2)))
    }
    #expect(Set(placements).count < 400)
    let total = Double(disks.reduce(0) { $0 + $1.availableBytes })
    for disk in disks {
      let share = Double(placements.count { $0.contains(disk.number) }) / 12_000
      #expect(abs(share * total / Double(disk.availableBytes) - 1) < 0.1, "\(disk.id)")
    }
  }
}
