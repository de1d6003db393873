import Core
import Disk
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog

/// A client's record contains the bytes of a valid batch, and damage points at them.
@Suite("Batches inside records")
struct EmbeddedBatchTests {
  /// The size of the outer batch. Its length has bit 7 set.
  private static let outerBytes = 430
  /// The position of the inner batch in the outer one, which is where that ends without bit 7.
  private static let innerPosition = outerBytes - 128

  private static func batch(_ value: ByteBuffer, at offset: Int64, before next: Int64? = nil) throws
    -> RecordBatch
  {
    let record = Record(key: nil, value: value, headers: [], timestamp: 1)
    return try RecordBatch(
      read: [StoredRecord(offset: offset, timestamp: 1, record: record)], before: next ?? offset + 1)
  }

  /// - Parameter craftsChecksum: gives the part before the inner batch the checksum of the whole.
  private static func outer(around inner: RecordBatch, craftsChecksum: Bool = false) throws -> RecordBatch {
    func build(_ suffix: UInt32) throws -> RecordBatch {
      // The value begins at 69, and one byte follows it.
      var value = ByteBuffer(String(repeating: ".", count: innerPosition - 69))
      value.append(inner.bytes)
      value.append(repeating: 0, count: 123 - inner.bytes.count)
      value.append(bigEndian: suffix)
      return try batch(value, at: 0)
    }
    let plain = try build(0)
    try #require(plain.bytes.count == outerBytes)
    guard craftsChecksum else { return plain }
    // The checksum is linear in the bits of the suffix.
    var basis: [(change: UInt32, suffix: UInt32)] = []
    func reduce(_ row: (change: UInt32, suffix: UInt32)) -> (change: UInt32, suffix: UInt32) {
      basis.reduce(row) {
        $0.change ^ $1.change < $0.change ? ($0.change ^ $1.change, $0.suffix ^ $1.suffix) : $0
      }
    }
    for bit in 0..<32 {
      let suffix = UInt32(1) << bit
      basis.append(reduce((try build(suffix).header.crc ^ plain.header.crc, suffix)))
    }
    let wanted = plain.bytes.slice(from: 21, count: innerPosition - 21).withReadableBytes {
      CRC32C.checksum(of: $0)
    }
    let crafted = try build(reduce((wanted ^ plain.header.crc, 0)).suffix)
    try #require(crafted.header.crc == wanted)
    return crafted
  }

  /// A log with `outer` at offset 1 of 6, and the position of that.
  private func filled(with outer: RecordBatch) async throws -> (
    ToolsFixture, segment: FilePath, position: Int
  ) {
    let fixture = try ToolsFixture()
    try await fixture.withLog { log in
      let partition = try await log.createTopic(fixture.id.topic, ToolsFixture.settings).partitions[0]
      for offset in 0..<6 {
        try await partition.append(offset == 1 ? outer : Self.batch(ByteBuffer("r\(offset)"), at: 0))
      }
    }
    return (fixture, fixture.directory / segmentName(0), try fixture.batches(of: 0)[1].position)
  }

  private func repair(_ fixture: ToolsFixture, allowsLoss: Bool = true) throws -> RepairPlan {
    var options = PartitionRepair.Options()
    options.allowsLoss = allowsLoss
    return try PartitionRepair(fixture.inspector(), options: options, time: ManualTime()).run()
  }

  private static let others = ["r0", "r2", "r3", "r4", "r5"]

  @Test(arguments: [Int64(1), 4, 1000], [false, true])
  func repairLosesOnlyTheOuterBatch(innerOffset: Int64, isCompressed: Bool) async throws {
    let outer = try Self.outer(around: Self.batch(ByteBuffer("FORGED"), at: innerOffset))
    let (intact, segment, position) = try await filled(with: isCompressed ? outer.compressed(.lz4) : outer)
    // The length, the version, the checksum, the number of records, and the length of the record.
    for (byte, bit) in [(8, 7), (10, 0), (10, 1), (11, 0), (11, 7), (16, 0), (18, 0), (60, 1), (61, 1)] {
      let fixture = try intact.on(intact.files.copy())
      let comment: Comment = "bit \(bit) of byte \(byte)"
      try fixture.files.flipBit(bit, in: segment, at: position + byte)
      #expect(try repair(fixture).lost == [OffsetRange(first: 1, end: 2)], comment)
      #expect(try await fixture.openedContents().values == Self.others, comment)
    }
  }

  @Test func repairAsksBeforeItKeepsBatchesThatItHasSearchedFor() async throws {
    let (fixture, segment, position) = try await filled(
      with: Self.outer(around: Self.batch(ByteBuffer("FORGED"), at: 1)))
    for byte in [11, 18] { try fixture.files.flipBit(in: segment, at: position + byte) }
    let plan = try repair(fixture, allowsLoss: false)
    #expect(plan.lost.isEmpty && plan.isUncertain && !plan.isExecuted && plan.doubts.count == 1)
    #expect(plan.issues.contains { $0.found.contains("their end is uncertain") })
  }

  @Test func craftedChecksumMisleadsNeitherRecoveryNorRepair() async throws {
    let inner = try Self.batch(ByteBuffer("FORGED"), at: 2, before: 6)
    let (fixture, segment, position) = try await filled(with: Self.outer(around: inner, craftsChecksum: true))
    try fixture.uncleanly()
    try fixture.files.flipBit(7, in: segment, at: position + 11)
    #expect(try await fixture.withLog { try $0.partition(fixture.id).damage } != nil)
    #expect(try !repair(fixture).isUncertain)
    #expect(try await fixture.openedContents().values == Self.others)
  }

  @Test(arguments: [false, true])
  func indexPositionInsideARecordIsNotFollowed(isSealed: Bool) async throws {
    let fixture = try ToolsFixture()
    var settings = ToolsFixture.settings
    settings.segmentBytes = 16 << 10
    try await fixture.withLog { [settings] log in
      let partition = try await log.createTopic(fixture.id.topic, settings).partitions[0]
      for offset in 0..<Int64(isSealed ? 50 : 35) {
        try await partition.append(Self.outer(around: Self.batch(ByteBuffer("FORGED"), at: offset)))
      }
    }
    // The first three entries, of which the last is that of the segment.
    for (row, offset) in [Int64(10), 20, 30].enumerated() {
      let damaged = try fixture.on(fixture.files.copy())
      let position = Int(offset) * Self.outerBytes + Self.innerPosition
      try damaged.write(
        [0, 0, 0, UInt8(offset), 0, 0, UInt8(position >> 8), UInt8(position & 0xff)],
        to: SegmentFileName.name(0, .index), at: row * OffsetIndexEntry.byteCount)
      var reader = try damaged.inspector().reader(from: .offset(LogOffset(offset)))
      #expect(try reader.next()?.bytes.count == Self.outerBytes)
      let read = try await damaged.withLog {
        try $0.partition(fixture.id).contents(from: .offset(LogOffset(offset)))
      }
      #expect(read.first?.offset == offset && !read.contains { $0.text == "FORGED" })
    }
  }
}
