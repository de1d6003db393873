import Core
import Disk
import SimulatedDisk
import Testing

@testable import EventLog

/// Opening a partition with damaged files: it is repaired, or read-only with an error that names the damage.
@Suite("Corrupted partitions")
struct CorruptionTests {
  private static let directory: FilePath = "/log/events-0"

  /// A way to damage a partition, and the expected result.
  struct Case: CustomTestStringConvertible, Sendable {
    let testDescription: String
    /// Set when the log is closed before the damage.
    var isClosed = false
    let corrupt: @Sendable (SimulatedFileSystem, [SegmentInfo]) throws -> Void
    /// Phrases of the expected error; nil when the partition is repaired without loss.
    var damage: (@Sendable ([SegmentInfo]) -> [String])?
    /// The number of segments that remain readable.
    var segmentsReadable: @Sendable (Int) -> Int = { $0 }
  }

  private static func path(_ segment: SegmentInfo, _ kind: SegmentFileName.Kind = .log) -> FilePath {
    directory / SegmentFileName.name(segment.base, kind)
  }

  private static func flip(_ files: SimulatedFileSystem, _ path: FilePath, at position: Int) throws {
    let file = try files.open(path, [.read, .write])
    var bytes = ByteBuffer()
    try file.read(exactly: 1, into: &bytes, at: position)
    let flipped = bytes.withReadableBytes { $0[0] ^ 0x40 }
    try file.write(ByteBuffer([flipped]), at: position)
    try file.close()
  }

  private static func cut(_ files: SimulatedFileSystem, _ path: FilePath, to bytes: Int) throws {
    let file = try files.open(path, [.write])
    try file.truncate(to: bytes)
    try file.close()
  }

  static let unrepairable: [Case] = [
    Case(
      testDescription: "a flipped byte in the last batch of a sealed segment",
      corrupt: { try flip($0, path($1[1]), at: $1[1].bytes - 3) },
      damage: { ["\(path($0[1])) at ", "expected a batch with offset \($0[2].base - 1)"] },
      segmentsReadable: { _ in 1 }),
    Case(
      testDescription: "a sealed segment that ends inside a batch",
      corrupt: { try cut($0, path($1[1]), to: $1[1].bytes - 5) },
      damage: { ["\(path($0[1])) at ", "expected a batch with offset \($0[2].base - 1)"] },
      segmentsReadable: { _ in 1 }),
    Case(
      testDescription: "an empty sealed segment",
      corrupt: { try cut($0, path($1[1]), to: 0) },
      damage: { ["\(path($0[1])) at 0", "records up to offset \($0[2].base)"] },
      segmentsReadable: { _ in 1 }),
    Case(
      testDescription: "a sealed segment that is missing",
      corrupt: { try $0.remove(path($1[1])) },
      damage: { ["\(path($0[0])) at \($0[0].bytes)", "records up to offset \($0[2].base)"] },
      segmentsReadable: { _ in 1 }),
    Case(
      testDescription: "an empty segment with a base offset past the end", isClosed: true,
      corrupt: { files, segments in
        try files.open(directory / SegmentFileName.name(5000, .log), [.write, .create]).close()
      },
      damage: { ["\(path($0[$0.count - 1])) at ", "records up to offset 5000"] }),
    Case(
      testDescription: "a flipped byte in the active segment before the high watermark",
      corrupt: { try flip($0, path($1[$1.count - 1]), at: 70) },
      damage: { ["\(path($0[$0.count - 1])) at 0", "records before 60 were durable"] },
      segmentsReadable: { $0 - 1 }),
    Case(
      testDescription: "an active segment that is missing",
      corrupt: { try $0.remove(path($1[$1.count - 1])) },
      damage: { ["\(path($0[$0.count - 2])) at ", "records before 60 were durable"] },
      segmentsReadable: { $0 - 1 }),
    Case(
      testDescription: "no segment at all",
      corrupt: { files, segments in for segment in segments { try files.remove(path(segment)) } },
      damage: { _ in ["all records before offset 60", "no segment"] },
      segmentsReadable: { _ in 0 }),
    Case(
      testDescription: "a high watermark past the end",
      corrupt: { files, _ in
        let end = try HighWatermark(SegmentDirectory(files: files, path: directory, partition: id()))
        try end.write(70)
      },
      damage: { ["\(path($0[$0.count - 1])) at ", "records before 70 were durable"] }),
  ]

  static let repairable: [Case] = [
    Case(
      testDescription: "garbage after the high watermark",
      corrupt: { files, segments in
        let last = segments[segments.count - 1]
        let file = try files.open(path(last), [.write])
        try file.write(
          ByteBuffer("not a batch, but long enough to have been the header of one or two"), at: last.bytes)
        try file.close()
      }),
    Case(
      testDescription: "an incomplete batch after the high watermark",
      corrupt: { files, segments in
        let last = segments[segments.count - 1]
        let bytes = try files.contents(of: path(last), bytesMaximum: 1 << 20)
        let file = try files.open(path(last), [.write])
        try file.write(bytes.slice(from: 0, count: 100), at: last.bytes)
        try file.close()
      }),
    Case(
      testDescription: "a missing high watermark",
      corrupt: { files, _ in try files.remove(directory / "durable-end") }),
    Case(
      testDescription: "a high watermark file with garbage",
      corrupt: { files, _ in
        try files.replace(atomically: directory / "durable-end", with: ByteBuffer("sixteen bytes 16"))
      }),
    Case(
      testDescription: "a high watermark file of another size",
      corrupt: { files, _ in
        try files.replace(atomically: directory / "durable-end", with: ByteBuffer("VDE1"))
      }
    ),
    Case(
      testDescription: "no index files",
      corrupt: { files, segments in
        for segment in segments.dropLast() {
          try files.remove(path(segment, .index))
          try files.remove(path(segment, .timeindex))
        }
      }),
    Case(
      testDescription: "index files that are garbage",
      corrupt: { files, segments in
        for segment in segments {
          let garbage = ByteBuffer((0..<72).map { UInt8(truncatingIfNeeded: $0 &* 151 &+ 7) })
          try files.replace(atomically: path(segment, .index), with: garbage)
          try files.replace(atomically: path(segment, .timeindex), with: garbage)
        }
      }),
    Case(
      testDescription: "index files of another segment", isClosed: true,
      corrupt: { files, segments in
        for kind in [SegmentFileName.Kind.index, .timeindex] {
          let first = try files.contents(of: path(segments[0], kind), bytesMaximum: 1 << 20)
          for segment in segments { try files.replace(atomically: path(segment, kind), with: first) }
        }
      }),
    Case(
      testDescription: "offset indexes that are garbage, after a clean shutdown", isClosed: true,
      corrupt: { files, segments in
        for segment in segments {
          let garbage = ByteBuffer((0..<72).map { UInt8(truncatingIfNeeded: $0 &* 151 &+ 7) })
          try files.replace(atomically: path(segment, .index), with: garbage)
        }
      }),
    Case(
      testDescription: "a clean-shutdown marker that is garbage", isClosed: true,
      corrupt: { files, _ in
        try files.replace(
          atomically: directory / "clean-shutdown", with: ByteBuffer("varve clean shutdown 1\n"))
      }),
    Case(
      testDescription: "an outdated clean-shutdown marker", isClosed: true,
      corrupt: { files, segments in
        let marker = CleanShutdown(
          firstOffset: 0, nextOffset: 13, segments: segments.count, activeBase: 0, activeBytes: 4000)
        try marker.write(SegmentDirectory(files: files, path: directory, partition: id()))
      }),
    Case(
      testDescription: "a missing producer snapshot, after a clean shutdown", isClosed: true,
      corrupt: { files, _ in
        for entry in try files.list(directory) where entry.name.hasSuffix(".snapshot") {
          try files.remove(directory / entry.name)
        }
      }),
    Case(
      testDescription: "an empty last segment", isClosed: true,
      corrupt: { files, _ in
        try files.open(directory / SegmentFileName.name(60, .log), [.write, .create]).close()
      }),
    Case(
      testDescription: "temporary files left by a crash",
      corrupt: { files, segments in
        let base = SegmentFileName.name(segments[1].base, .log)
        for name in [".tmp-segment.1", base + ".cleaned", base + ".deleted"] {
          try files.replace(atomically: directory / name, with: ByteBuffer("anything"))
        }
      }),
  ]

  private static func id() throws -> PartitionID { PartitionID(try TopicName("events"), 0) }

  /// A partition of 60 records in several segments.
  private func partition(closed: Bool) async throws -> (SimulatedFileSystem, [SegmentInfo]) {
    let files = SimulatedFileSystem()
    let fixture = try LogFixture(files)
    var copy = files
    var segments: [SegmentInfo] = []
    try await fixture.withLog { log in
      let partition = try await log.createTopic(TopicName("events"), smallSegments()).partitions[0]
      for index in 0..<60 {
        try await partition.append(
          Record("\(index)" + String(repeating: ".", count: 300), timestamp: 1000 + Int64(index)))
      }
      segments = partition.table.segments
      copy = files.copy()
    }
    try #require(segments.count >= 4)
    return (closed ? files.copy() : copy, segments)
  }

  @Test(arguments: unrepairable)
  func lossOfDurableRecordsMakesPartitionReadOnly(_ example: Case) async throws {
    let (files, segments) = try await partition(closed: example.isClosed)
    try example.corrupt(files, segments)
    try await LogFixture(files).withLog { log in
      let partition = try log.partition(Self.id())
      guard case .readOnly(.damaged(let damage)) = partition.status else {
        Issue.record("\(partition.status)")
        return
      }
      for words in example.damage?(segments) ?? [] {
        #expect("\(damage)".contains(words), "\(damage)")
      }
      #expect("\(damage)".contains("varve log repair events --partition 0"))
      await #expect(throws: LogError.damaged(damage)) { try await partition.append(Record("more")) }
      let readable = segments.prefix(example.segmentsReadable(segments.count))
      let end = readable.count == segments.count ? 60 : segments[readable.count].base
      var found: [StoredRecord] = []
      do {
        var reader = try partition.reader(from: .beginning)
        while let batch = try reader.next() { found += try batch.records() }
      } catch {
        guard case .damaged = error as? LogError else {
          Issue.record("\(error)")
          return
        }
      }
      #expect(found.map(\.offset).starts(with: 0..<end), "\(found.count) of \(end)")
      #expect(found.map(\.offset) == Array(0..<Int64(found.count)), "what is read has no hole")
    }
  }

  @Test(arguments: repairable)
  func repairsPartitionWithoutLoss(_ example: Case) async throws {
    let (files, segments) = try await partition(closed: example.isClosed)
    try example.corrupt(files, segments)
    for session in 0..<2 {
      try await LogFixture(files).withLog { log in
        let partition = try log.partition(Self.id())
        #expect(partition.status == .open)
        #expect(partition.extent().end == LogOffset(60 + Int64(session)))
        for offset in Int64(0)..<60 {
          var reader = try partition.reader(from: .offset(LogOffset(offset)))
          #expect(try reader.next()?.header.baseOffset == offset)
        }
        try await partition.append(Record("more", timestamp: 5000 + Int64(session)))
      }
    }
    let left = try files.list(Self.directory).map(\.name)
    #expect(
      left.allSatisfy { !$0.hasPrefix(".tmp") && !$0.hasSuffix(".cleaned") && !$0.hasSuffix(".deleted") })
  }

  @Test func rebuildsIdenticalIndexes() async throws {
    let (files, segments) = try await partition(closed: false)
    func indexes() throws -> [ByteBuffer] {
      try segments.dropLast().flatMap { segment in
        try [SegmentFileName.Kind.index, .timeindex].map {
          try files.contents(of: Self.path(segment, $0), bytesMaximum: 1 << 20)
        }
      }
    }
    let before = try indexes()
    for segment in segments.dropLast() {
      try files.remove(Self.path(segment, .index))
      try files.remove(Self.path(segment, .timeindex))
    }
    try await LogFixture(files).withLog { _ in }
    #expect(try indexes() == before)
  }

  @Test func readerReportsCorruptionAndStopsAppends() async throws {
    let (files, segments) = try await partition(closed: true)
    try Self.flip(files, Self.path(segments[1]), at: 80)
    try await LogFixture(files).withLog { log in
      let partition = try log.partition(Self.id())
      #expect(partition.status == .open, "a quick look does not read everything")
      var reader = try partition.reader(from: .beginning)
      var read: Int64 = 0
      var failure: LogError?
      do throws(LogError) {
        while let batch = try reader.next() { read = batch.header.nextOffset }
      } catch {
        failure = error
      }
      #expect(read == segments[1].base)
      guard case .damaged(let damage)? = failure else {
        Issue.record("\(String(describing: failure))")
        return
      }
      #expect(damage.segment == Self.path(segments[1]) && damage.position == 0)
      #expect(partition.status == .readOnly(.damaged(damage)))
      // Later segments remain readable.
      #expect(
        try partition.contents(from: .offset(LogOffset(segments[2].base))).count == 60 - Int(segments[2].base)
      )
    }
  }
}
