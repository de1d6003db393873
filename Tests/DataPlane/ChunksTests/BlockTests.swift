import Chunks
import Core
import Disk
import SimulatedDisk
import TestKit
import Testing

/// Small reads of long chunks, and the files that a sync covers.
struct BlockTests {
  @Test func `a small read verifies its blocks, and needs no others`() async throws {
    let fixture = try await StoreFixture()
    let bytes = content(1_000_001)
    let stripe = try await fixture.write(bytes, .fourPlusTwo)
    // The last block of the second chunk.
    try fixture.corrupt(1, of: stripe)
    let end = 2 * stripe.shardBytes
    let rows: [(Range<Int>, damaged: [Int])] = [
      (0..<1, []), (end - 100_000..<end - 95_000, []), (999_000..<1_000_001, []), (end - 1..<end, [1]),
      (end - 9..<end + 9, [1]),
    ]
    for (range, damaged) in rows {
      let (found, damage) = try await fixture.store.read(stripe, range: range)
      #expect(
        found == bytes.slice(from: range.lowerBound, count: range.count) && damage.map(\.chunk) == damaged,
        "\(range)")
    }
  }

  @Test(arguments: [(12, true, false), (1, false, false), (2, false, true)])
  func `a sync covers only our files, unless they are many`(stripes: UInt64, packs: Bool, syncsAll: Bool)
    async throws
  {
    let files = SimulatedFileSystem()
    let fixture = try await StoreFixture(files: files) { $0.packsChunks = packs }
    _ = try await fixture.write(content(10), .fourPlusTwo, index: 100, path: nil)
    await fixture.store.sync()
    try files.open("/disks/foreign", [.write, .create]).close()
    var written: [StoredStripe] = []
    for index in 0..<stripes {
      written.append(try await fixture.write(content(1000), .fourPlusTwo, index: index, path: nil))
    }
    await fixture.store.sync()
    let after = files.afterCrash(.nothing)
    #expect(try after.exists("/disks/foreign") == syncsAll)
    let survivor = try await StoreFixture(files: after, isNew: false)
    for stripe in written { #expect(try await survivor.store.check(stripe, .deep).isEmpty) }
  }
}
