import Core
import Disk
import Runtime
import SimulatedDisk
import Testing

@testable import EventLog

/// Readers in another process while segments are deleted and compacted: the file operations are done one by
/// one.
@Suite("Reading during deletion and compaction")
struct ChangingDirectoryTests {
  /// A closed log of 300 records, opened as by another process.
  private func makeLog() async throws -> (PartitionInspector, SegmentDirectory, [Int64]) {
    try open(await makeFiles())
  }

  private func makeFiles() async throws -> SimulatedFileSystem {
    let files = SimulatedFileSystem()
    let fixture = try LogFixture(files)
    let name = try TopicName("events")
    try await fixture.withLog { log in
      let partition = try await log.createTopic(name, smallSegments()).partitions[0]
      for index in 0..<300 { try await partition.append(Record("value \(index)")) }
    }
    return files
  }

  private func open(_ files: SimulatedFileSystem) throws -> (PartitionInspector, SegmentDirectory, [Int64]) {
    let inspector = try LogDirectory(path: "/log", files: files)
      .partition(PartitionID(try TopicName("events"), 0))
    return (inspector, inspector.directory, try inspector.segmentFiles().map(\.base))
  }

  private func contents(_ directory: SegmentDirectory, _ base: Int64) throws -> ByteBuffer {
    try directory.files.contents(of: directory.log(base), bytesMaximum: 1 << 20)
  }

  /// Writes the second and third segment with every other record, as compaction does before the swap.
  private func writeSwap(_ directory: SegmentDirectory, _ bases: [Int64]) throws -> FilePath {
    var merged = ByteBuffer()
    for base in bases[1...2] {
      var rest = try contents(directory, base)
      var scanner = BatchScanner(expectedOffset: nil, batchBytesMaximum: 1 << 20)
      while case .batch(let header, let count) = rest.withReadableBytes({ scanner.next($0, atEnd: true) }) {
        let batch = rest.split(count)
        if header.baseOffset % 2 == 0 || header.nextOffset == bases[3] { merged.append(batch) }
      }
    }
    let swap = directory.path / (SegmentFileName.name(bases[1], .log) + InterruptedCompactions.swapSuffix)
    try directory.files.replace(atomically: swap, with: merged)
    return swap
  }

  private func expected(_ bases: [Int64]) -> [Int64] {
    (0..<300).filter { $0 < bases[1] || $0 >= bases[3] || $0 % 2 == 0 || $0 == bases[3] - 1 }
  }

  @Test func readerDoesNotListTheDirectoryForEachSegment() throws {
    let listings = try [5, 50].map { (count: Int) throws -> Int in
      let segment = [BarePartition.Append(records: [Record("value")])]
      let files = try BarePartition(Array(repeating: segment, count: count)).files
      let source = DirectorySource(
        BarePartition.directory(on: files), lockPath: nil, hasAdjacentSegments: true)
      var reader = try BatchReader(source, from: ReadStart.beginning, options: .init())
      var batches = 0
      while try reader.next() != nil { batches += 1 }
      #expect(batches == count + 1)
      return files.faults.record.count { $0.operation == .list }
    }
    #expect(listings[0] == listings[1])
  }

  @Test func readerSurvivesCompaction() async throws {
    let files = try await makeFiles()
    for stop in stride(from: 0, to: 300, by: 17) {
      for step in 0..<3 {
        let (inspector, directory, bases) = try open(files.copy())
        var reader = try inspector.reader(from: .beginning)
        var offsets: [Int64] = []
        while offsets.count < stop, let batch = try reader.next() { offsets.append(batch.header.baseOffset) }
        _ = try writeSwap(directory, bases)
        if step == 1 { try directory.files.remove(directory.log(bases[2])) }
        if step == 2 { try InterruptedCompactions(directory: directory).finish() }
        while let batch = try reader.next() { offsets.append(batch.header.baseOffset) }
        // Removed records may have been read before. No other record is missing, and none is repeated.
        #expect(Set(offsets).isSuperset(of: expected(bases)), "after \(stop), step \(step)")
        #expect(offsets == offsets.sorted() && Set(offsets).count == offsets.count)
        let fresh = try inspector.contents().map(\.offset)
        #expect(fresh == expected(bases), "step \(step)")
        if stop > 0 { continue }
        let description = try inspector.segments()
        #expect(description.map(\.base) == bases.filter { $0 != bases[2] })
      }
    }
  }

  @Test func readerOfDeletedSegmentEndsWithOffsetOutOfRange() async throws {
    let (inspector, directory, bases) = try await makeLog()
    var within = try inspector.reader(from: .beginning, options: .small)
    _ = try within.next()
    var waiting = try inspector.reader(from: .beginning)
    for base in bases[0...1] { try directory.files.remove(directory.log(base)) }
    var offsets: [Int64] = []
    while within.nextOffset.value < bases[1], let batch = try within.next() {
      offsets.append(batch.header.baseOffset)
    }
    #expect(offsets == (1..<bases[1]).map { $0 })
    // Records of the next segment, which is deleted, are not skipped silently.
    let next = LogOffset(bases[1])
    #expect(
      throws: LogError.offsetOutOfRange(inspector.id, requested: next, first: LogOffset(bases[2]), end: 300)
    ) { try within.next() }
    #expect(
      throws: LogError.offsetOutOfRange(inspector.id, requested: 0, first: LogOffset(bases[2]), end: 300)
    ) {
      try waiting.next()
    }
    #expect(try inspector.extent() == OffsetRange(first: LogOffset(bases[2]), end: 300))
    #expect(throws: LogError.self) { try inspector.reader(from: .offset(0)) }
  }

  @Test func cleanShutdownOverridesStaleHighWatermark() async throws {
    let (inspector, directory, _) = try await makeLog()
    for content in [ByteBuffer(), ByteBuffer("rubbish"), ByteBuffer(String(repeating: "long", count: 2000))] {
      try directory.files.replace(atomically: directory.highWatermark, with: content)
      #expect(try inspector.extent().end == 300)
    }
    // Without a writer, the high watermark would not be the end in any case.
    let lock = try FileLock(directory.files, at: inspector.lockPath, as: .current(time: SystemTime()))
    try HighWatermark.replace(with: 17, in: directory)
    #expect(try inspector.extent().end == 300)
    try directory.files.remove(directory.cleanShutdown)
    #expect(try inspector.extent().end == 17)
    try directory.files.remove(directory.highWatermark)
    #expect(try inspector.extent().end == 300)
    try lock.release()
  }
}

extension BatchReader.Options {
  /// Reads small blocks, so that a file is read only when its batches are needed.
  fileprivate static var small: BatchReader.Options {
    var options = BatchReader.Options()
    options.blockBytes = 128
    return options
  }
}
