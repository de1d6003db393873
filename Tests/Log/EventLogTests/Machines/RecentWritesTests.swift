import Core
import Disk
import Foundation
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog

@Suite("Batches that are sent from their files") struct RecentWritesTests {
  private static func second(_ number: Int) -> MonotonicInstant {
    MonotonicInstant(nanoseconds: UInt64(number) * 1_000_000_000)
  }

  @Test func runsBeginAtABoundaryAndEndAtTheLastOneWithinAllLimits() {
    var writes = RecentWrites()
    let boundaries: [(offset: Int64, segment: Int64, position: Int, second: Int)] = [
      (0, 0, 0, 0), (10, 0, 100, 30), (20, 0, 200, 30), (30, 0, 300, 30), (30, 30, 0, 30), (40, 30, 100, 30),
    ]
    for (offset, segment, position, second) in boundaries {
      writes.add(.init(offset: offset, segment: segment, position: position, time: Self.second(second)))
    }
    let cases: [(from: Int64, before: Int64, bytes: ClosedRange<Int>, second: Int, end: Int64?)] = [
      (0, 40, 1...999, 60, 30), (0, 40, 1...999, 61, nil), (10, 40, 1...999, 61, 30),
      (5, 40, 1...999, 60, nil),
      (0, 29, 1...999, 60, 20), (0, 9, 1...999, 60, nil), (0, 40, 1...200, 60, 20), (0, 40, 1...99, 60, nil),
      (20, 40, 101...999, 60, nil), (30, 40, 1...999, 60, 40), (40, 40, 1...999, 60, nil),
      (-1, 40, 1...999, 60, nil),
    ]
    for (from, before, bytes, second, end) in cases {
      let run = writes.run(from: from, before: before, bytes: bytes, now: Self.second(second))
      #expect(run?.end.offset == end, "from \(from) before \(before), \(bytes) bytes at second \(second)")
    }
  }

  @Test func theOldestBoundariesAreForgottenAtTheLimit() {
    var writes = RecentWrites()
    let limit = Int64(RecentWrites.boundariesMaximum)
    let now = Self.second(0)
    for offset in 0...limit {
      #expect(offset < 2 || writes.run(from: 0, before: limit, bytes: 1...1, now: now) != nil)
      writes.add(.init(offset: offset, segment: 0, position: Int(offset), time: now))
    }
    #expect(writes.run(from: 0, before: limit, bytes: 1...1, now: now) == nil)
    #expect(writes.run(from: limit - 1, before: limit, bytes: 1...1, now: now) != nil)
  }

  @Test func largeWritesEndThePreallocation() async throws {
    let files = SimulatedFileSystem()
    try await LogFixture(files).withLog { log in
      let partition = try await log.createTopic(TopicName("t"), TopicSettings()).partitions[0]
      func unusedBytes() throws -> Int {
        try files.status(of: partition.table.directory.log(0)).bytes - partition.table.storedBytes
      }
      try await partition.append(Record("small"))
      #expect(try unusedBytes() > 0)
      for _ in 0..<12 { try await partition.append(Record(String(repeating: "x", count: 900_000))) }
      #expect(try unusedBytes() == 0)
    }
  }

  /// A sync of megabytes of zeros would delay the appends of its round, and those of other partitions on the disk.
  @Test func smallWritesPreallocateInSmallSteps() async throws {
    let files = SimulatedFileSystem()
    try await LogFixture(files).withLog { log in
      var settings = TopicSettings()
      settings.segmentBytes = 4 << 20
      let partition = try await log.createTopic(TopicName("t"), settings).partitions[0]
      var sizes = [0]
      for _ in 0..<200 {
        try await partition.append(Record(String(repeating: "x", count: 10_000)))
        let size = try files.status(of: partition.table.directory.log(0)).bytes
        if size != sizes.last { sizes.append(size) }
      }
      #expect(sizes.count < 16)
      #expect(zip(sizes, sizes.dropFirst()).allSatisfy { $1 - $0 < 280 << 10 })
    }
  }
}
