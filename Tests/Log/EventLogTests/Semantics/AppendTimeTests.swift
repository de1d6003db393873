import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog

@Suite("Records with the time of their append")
struct AppendTimeTests {
  @Test(arguments: [Compression.none, .zstd])
  func producersTimesAreReplaced(_ compression: Compression) async throws {
    let fixture = try MaintenanceFixture()
    let time = fixture.time
    let log = try await fixture.open()
    var settings = smallSegments()
    settings.timestampType = .appendTime
    settings.compression = compression
    let partition = try await log.createTopic(.test("events"), settings).partitions[0]
    let text = String(repeating: "text ", count: 50)
    let first = time.wall.milliseconds
    try await partition.append([
      Record(text, timestamp: 5), Record(text, timestamp: first + 1000), Record(text),
    ])
    time.advance(by: .seconds(60))
    try await partition.append(Record(text, timestamp: 5))
    #expect(try partition.contents().map(\.timestamp) == [first, first, first, first + 60_000])
    #expect(try await partition.firstRecord(at: first + 1)?.offset == 3)
    try await log.alterTopic(.test("events")) { $0.timestampType = .createTime }
    try await partition.append(Record(text, timestamp: 5))
    #expect(try partition.contents().last?.timestamp == 5)
    try await log.close()
  }

  @Test func stampedBatchKeepsRecordsAndHasRightChecksum() throws {
    let first = String(repeating: "a", count: 200)
    let second = String(repeating: "b", count: 200)
    let batch = try makeBatch(
      [Record(first, timestamp: 10), Record(second, timestamp: 20)], compression: .lz4)
    let stamped = try RecordBatch(validating: batch.stamped(at: 99).bytes)
    #expect(stamped.header.attributes.isLogAppendTime)
    #expect(stamped.header.attributes.compression == batch.header.attributes.compression)
    #expect(try stamped.records().map(\.timestamp) == [99, 99])
    #expect(try stamped.records().map(\.text) == [first, second])
    #expect(try batch.records().map(\.timestamp) == [10, 20])
  }
}
