import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import Needles

@Suite struct NeedleTableTests {
  enum Order: CaseIterable, Sendable {
    case ascending, descending, nearlyAscending, anywhere, sparse, crowded

    func id(_ index: Int, _ random: SeededRandom) -> UInt64 {
      switch self {
      case .ascending: UInt64(index * 3)
      case .descending: UInt64(100_000 - index)
      case .nearlyAscending: UInt64(max(0, index - Int(random.next(below: 20))))
      case .anywhere: random.next()
      case .sparse: UInt64(index) << 40 | random.next(below: 1 << 30)
      case .crowded: random.next(below: 700)
      }
    }
  }

  @Test(arguments: Order.allCases, [OffsetWidth.four, .five])
  func matchesDictionary(order: Order, width: OffsetWidth) {
    let random = SeededRandom(seed: 7)
    var table = NeedleTable(width: width)
    var model: [NeedleID: IndexEntry] = [:]
    for index in 0..<6000 {
      let row = IndexEntry(
        id: NeedleID(rawValue: order.id(index, random)),
        offset: Int(random.next(below: 1 << (8 * UInt64(width.rawValue)))) * 8,
        size: Int32(truncatingIfNeeded: random.next()))
      #expect(table.set(row) == model.updateValue(row, forKey: row.id))
    }
    #expect(table.count == model.count)
    for row in model.values { #expect(table.find(row.id) == row) }
    for _ in 0..<1000 {
      let id = NeedleID(rawValue: order.id(Int(random.next(below: 12000)), random))
      #expect(table.find(id) == model[id])
    }
    var rows: [IndexEntry] = []
    table.forEach { rows.append($0) }
    #expect(rows == model.values.sorted { $0.id < $1.id })
  }

  @Test func denseIDsTakeElevenBytesPerNeedle() {
    for (width, most) in [(OffsetWidth.four, 10.2), (.five, 11.2)] {
      var table = NeedleTable(width: width)
      for id in 0..<100_000 { table.set(IndexEntry(id: NeedleID(rawValue: UInt64(id)), offset: 8, size: 1)) }
      #expect(Double(table.memoryBytes) / 100_000 < most)
    }
  }

  @Test func timeBasedIDsTakeSixteenBytesPerNeedle() {
    var table = NeedleTable(width: .five)
    // One needle per second, with milliseconds in the upper bits of its id.
    for id in 0..<100_000 {
      table.set(IndexEntry(id: NeedleID(rawValue: UInt64(id) * 1000 << 22), offset: 8, size: 1))
    }
    #expect(Double(table.memoryBytes) / 100_000 < 16)
  }
}

@Suite("Needle maps on disk") struct DiskMapTests {
  @Test func findsReplacesAndDeletesNeedles() async throws {
    let fixture = try VolumeFixture(map: .disk)
    var volume = try fixture.create()
    for id in 1...50 { _ = try await volume.write(needle(NeedleID(rawValue: UInt64(id)), "\(id)")) }
    _ = try await volume.delete(9)
    try await volume.close()
    volume = try fixture.open()
    #expect(volume.state.withLock { $0.map.recentCount } == 0)
    #expect(try await volume.read(50).text == "50")
    await #expect(throws: NeedleError.alreadyDeleted(9)) { try await volume.read(9) }
    #expect(try await volume.read(9, includingDeleted: true).text == "9")
    _ = try await volume.write(needle(3, "new"))
    _ = try await volume.write(needle(51, "51"))
    #expect(try await volume.delete(4) > 0)
    #expect(volume.statistics.counts.stored == 52)
    #expect(volume.statistics.counts.deleted == 3)
    volume.spillMapToDisk()
    #expect(volume.state.withLock { $0.map.recentCount } == 0)
    #expect(try await volume.read(3).text == "new")
    #expect(try await volume.read(51).text == "51")
    await #expect(throws: NeedleError.alreadyDeleted(4)) { try await volume.read(4) }
    let names = try fixture.files.list("/data").map(\.name)
    #expect(names == ["c_7.dat", "c_7.idx", "c_7.vif"])
    try await volume.compact()
    try await volume.commitCompaction()
    #expect(try await volume.read(51).text == "51")
  }
}

@Suite("Sorted index files") struct SortedIndexFileTests {
  /// A page has 256 entries of 16 bytes, or 240 of 17 and a part of one.
  @Test(
    arguments: [OffsetWidth.four, .five], [0, 1, 2, 240, 241, 242, 256, 257, 5000])
  func findsExactMatchesOnly(width: OffsetWidth, count: Int) throws {
    let files = SimulatedFileSystem()
    let path: FilePath = "/rows"
    var bytes = ByteBuffer()
    // Ids 0, 3, 6, and so on.
    let entries = (0..<count).map {
      IndexEntry(id: NeedleID(rawValue: UInt64($0 * 3)), offset: ($0 + 1) * 8, size: Int32($0))
    }
    for entry in entries { entry.append(to: &bytes, width: width) }
    // An incomplete entry at the end is ignored.
    bytes.append(0xff)
    let file = try files.open(path, [.read, .write, .create])
    try file.write(bytes, at: 0)
    let sorted = try SortedIndexFile(file, width: width)
    #expect(sorted.count == count)
    // In the second round the first keys of all pages are in memory.
    for _ in 0..<2 {
      for entry in entries {
        #expect(sorted.isInMemory(for: entry.id) && sorted.find(entry.id) == entry)
        for other in [entry.id.rawValue + 1, entry.id.rawValue + 2] {
          #expect(sorted.find(NeedleID(rawValue: other)) == nil)
        }
      }
      #expect(sorted.find(NeedleID(rawValue: .max)) == nil)
      #expect(sorted.isInMemory(for: NeedleID(rawValue: .max)))
    }
  }

  @Test func doesNotFindNeedleBeforeFirst() throws {
    var bytes = ByteBuffer()
    for id in 10..<600 {
      IndexEntry(id: NeedleID(rawValue: UInt64(id)), offset: 8, size: 1).append(to: &bytes, width: .five)
    }
    let file = try SimulatedFileSystem().open("/rows", [.read, .write, .create])
    try file.write(bytes, at: 0)
    let sorted = try SortedIndexFile(file, width: .five)
    for id in 0..<10 { #expect(sorted.find(NeedleID(rawValue: UInt64(id))) == nil) }
    #expect(sorted.find(10)?.id == 10 && sorted.find(599)?.id == 599)
  }
}
