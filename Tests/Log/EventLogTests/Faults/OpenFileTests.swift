import Core
import Disk
import Observability
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog

/// A log with more partitions and readers than it may keep files open for.
@Suite("Open files of the log") struct OpenFileTests {
  /// Two written partitions and four readers.
  private static let filesMaximum = 8
  private static let partitions = 12

  private let files = SimulatedFileSystem()

  private func withTopic(_ body: (EventLog, [Partition]) async throws -> Void) async throws {
    var configuration = EventLog.Configuration(path: "/log")
    configuration.openFilesMaximum = Self.filesMaximum
    var settings = smallSegments()
    settings.partitions = Self.partitions
    settings.flushInterval = .seconds(3600)
    try await withPool { pool in
      try await withLog(EventLog.open(configuration, files: files, pool: pool)) { log in
        try await body(log, log.createTopic(TopicName("events"), settings).partitions)
      }
    }
  }

  /// The open files besides the log's lock.
  private var openFiles: Int { files.openDescriptors - 1 }

  /// A reader that needs its file for every batch.
  private func reader(of partition: Partition) throws -> BatchReader {
    var options = BatchReader.Options()
    options.blockBytes = 1
    return try partition.reader(from: .beginning, options: options)
  }

  @Test func writersAndReadersShareFewFiles() async throws {
    try await withTopic { log, partitions in
      // They fill several segments.
      let texts = (0..<20).map { "\($0)" + String(repeating: ".", count: 500) }
      for text in texts {
        for partition in partitions { try await partition.append(Record(text)) }
      }
      var readers = try partitions.map(reader)
      for text in texts {
        for index in readers.indices { #expect(try readers[index].next()?.records().map(\.text) == [text]) }
      }
      try await waitUntil {
        openFiles == Self.filesMaximum && log.shared.metrics.openFiles.value == Self.filesMaximum
      }
      try await waitUntil {
        log.runMaintenance()
        return openFiles == 0 && log.shared.metrics.openFiles.value == 0
      }
      try await partitions[0].append(Record("later"))
      #expect(try readers[0].next()?.records().map(\.text) == ["later"])
    }
  }

  @Test func recordsAreDurableBeforeTheirFileIsClosed() async throws {
    try await withTopic { _, partitions in
      for partition in partitions {
        try await partition.append([Record("unsynced")], waitsForSync: false)
      }
      try await LogFixture(files.afterCrash(.nothing)).withLog { survivor in
        // The last two have their files open, and the one before may be closing them.
        for partition in partitions.dropLast(3) {
          let found = try survivor.partition(partition.id).contents()
          #expect(found.map(\.text) == ["unsynced"])
        }
      }
    }
  }

  @Test func failedSyncBeforeClosingStopsOnlyThatPartition() async throws {
    try await withTopic { _, partitions in
      try await partitions[0].append([Record("unsynced")], waitsForSync: false)
      files.faults.add(FaultRule(.fail(.inputOutput), on: [.syncData], of: .inside("/log/events-0")))
      for partition in partitions.dropFirst() { try await partition.append(Record("synced")) }
      #expect(partitions.filter { $0.status != .open }.map(\.id.index) == [0])
      #expect(partitions[0].extent().end == 0)
    }
  }

  @Test(arguments: [ErrorNumber.tooManyOpenFiles, .tooManyOpenFilesInSystem], 1...4)
  func partitionResumesAfterLackOfDescriptors(_ number: ErrorNumber, open: Int) async throws {
    try await withTopic { log, partitions in
      let partition = partitions[0]
      files.faults.add(FaultRule(.fail(number), on: [.open], at: .calls(from: open, count: 1000)))
      await #expect(throws: LogError.self) { try await partition.append(Record("refused")) }
      files.faults.removeAll()
      log.runMaintenance()
      await becomesOpen(partition)
      try await partition.append(Record("accepted"))
      #expect(try partition.contents().map(\.text) == ["accepted"])
    }
  }

  @Test func readerOfDeletedTopicDoesNotOpenItsSuccessor() async throws {
    try await withTopic { log, partitions in
      let name = partitions[0].id.topic
      for text in ["old 0", "old 1"] { try await partitions[0].append(Record(text)) }
      var reader = try reader(of: partitions[0])
      _ = try reader.next()
      try await log.deleteTopic(name)
      let successor = try await log.createTopic(name).partitions[0]
      for text in ["new 0", "new 1"] { try await successor.append(Record(text)) }
      for _ in 0..<2 { log.runMaintenance() }
      #expect(throws: LogError.unknownTopic(name)) { try reader.next() }
    }
  }

  @Test(arguments: [(10, 4096), (3000, 8192), (100_000, 200_704)])
  func preallocationGrowsWithTheSegment(recordBytes: Int, fileBytes: Int) async throws {
    try await LogFixture(files).withLog { log in
      let partition = try await log.createTopic(TopicName("events")).partitions[0]
      try await partition.append(Record(String(repeating: ".", count: recordBytes)))
      #expect(try files.status(of: partition.directory.log(0)).bytes == fileBytes)
    }
  }
}
