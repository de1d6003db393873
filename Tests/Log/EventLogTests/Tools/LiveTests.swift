import Core
import Disk
import EventLog
import Foundation
import Runtime
import TestKit
import Testing

@Suite("Tools beside a running log")
struct LiveTests {
  @Test func readersAndVerificationWorkDuringAppends() async throws {
    let temporary = try TemporaryLog()
    let count = 1500
    try await temporary.withLog { log in
      let partition = try await log.createTopic(temporary.id.topic, ToolsFixture.settings).partitions[0]
      let inspector = try LogDirectory(path: temporary.path, files: LocalFileSystem()).partition(temporary.id)
      #expect(try inspector.holder()?.processID == ProcessInfo.processInfo.processIdentifier)
      let isDone = LockedValue(false)
      try await withThrowingTaskGroup(of: Void.self) { group in
        for _ in 0..<2 {
          group.addTask {
            try await temporary.pool.perform {
              () throws(LogError) in try Self.tail(inspector, count)
            }
          }
        }
        group.addTask {
          try await temporary.pool.perform {
            () throws(LogError) in try Self.verify(inspector) { isDone.withLock { $0 } }
          }
        }
        group.addTask {
          for index in 0..<count {
            let options: AppendOptions = index % 3 == 0 ? .durable : .written
            try await partition.append(
              Record(key: nil, value: ByteBuffer("value \(index)"), headers: []), options)
          }
          try await partition.sync()
          isDone.withLock { $0 = true }
        }
        try await group.waitForAll()
      }
      let statistics = try PartitionStatistics.collect(inspector)
      #expect(statistics.total.records == count && statistics.damage == nil)
    }
    let inspector = try LogDirectory(path: temporary.path, files: LocalFileSystem()).partition(temporary.id)
    #expect(try inspector.holder() == nil)
    #expect(try PartitionVerification(inspector).run().issues.isEmpty)
  }

  private static func tail(_ inspector: PartitionInspector, _ count: Int) throws(LogError) {
    var reader = try inspector.reader(from: .beginning)
    var next: Int64 = 0
    while next < Int64(count) {
      while let batch = try reader.next() {
        #expect(batch.header.baseOffset == next)
        next = batch.header.nextOffset
      }
      if next < Int64(count) {
        _ = try inspector.waitForMore(from: reader.nextOffset, timeout: .seconds(60))
      }
    }
  }

  private static func verify(_ inspector: PartitionInspector, until isDone: () -> Bool) throws(LogError) {
    var records = 0
    repeat {
      let report = try PartitionVerification(inspector).run()
      #expect(report.issues.isEmpty, "\(report.issues)")
      #expect(report.records >= records && report.wasLive)
      records = report.records
    } while !isDone()
  }

  @Test func waitsForRecordsOrTimeout() async throws {
    let temporary = try TemporaryLog()
    try await temporary.withLog { log in
      let partition = try await log.createTopic(temporary.id.topic, ToolsFixture.settings).partitions[0]
      let inspector = try LogDirectory(path: temporary.path, files: LocalFileSystem()).partition(temporary.id)
      #expect(try !inspector.waitForMore(from: 0, timeout: .milliseconds(1)))
      try await partition.append(Record(key: nil, value: ByteBuffer("x"), headers: []))
      #expect(try inspector.waitForMore(from: 0, timeout: .zero))
      #expect(try !inspector.waitForMore(from: 1, timeout: .zero))
    }
  }

  @Test func followsSegmentsWithoutHighWatermark() async throws {
    let temporary = try TemporaryLog()
    try await temporary.withLog { log in
      let partition = try await log.createTopic(temporary.id.topic).partitions[0]
      for index in 0..<5 {
        try await partition.append(Record(key: nil, value: ByteBuffer("\(index)"), headers: []))
      }
    }
    let files = LocalFileSystem()
    let directory = temporary.path / temporary.id.directoryName
    try files.remove(directory / SegmentDirectory.durableEndName)
    try files.remove(directory / SegmentDirectory.cleanShutdownName)
    let inspector = try PartitionInspector(path: directory, files: files)
    let name = SegmentFileName.name(0, .log)
    let whole = try files.contents(of: directory / name, bytesMaximum: 1 << 20)
    #expect(try inspector.extent().end == 5)
    // Another writer appends the same batches with the next offsets.
    var more = ByteBuffer()
    var scanner = BatchScanner(expectedOffset: nil, batchBytesMaximum: 1 << 20)
    var rest = whole
    while case .batch(let header, let count) = rest.withReadableBytes({ scanner.next($0, atEnd: true) }) {
      var batch = rest.split(count)
      batch.withMutableReadableBytes { $0.storeBytes(of: (header.baseOffset + 5).bigEndian, as: Int64.self) }
      more.append(batch)
    }
    let appended = more
    try await withThrowingTaskGroup(of: Bool.self) { group in
      group.addTask {
        try await temporary.pool.perform {
          () throws(LogError) in try inspector.waitForMore(from: 5, timeout: .seconds(60))
        }
      }
      let file = try files.open(directory / name, [.read, .write])
      try file.write(appended, at: whole.count)
      try file.close()
      for try await isMore in group { #expect(isMore) }
    }
    #expect(try inspector.extent().end == 10)
    #expect(try inspector.count() == 10)
  }
}

/// A log in a temporary directory, which is removed at the end.
final class TemporaryLog: Sendable {
  let path: FilePath
  let id: PartitionID
  let pool: BlockingPool

  init() throws {
    let temporary = FileManager.default.temporaryDirectory.appendingPathComponent("log-\(UUID().uuidString)")
    path = FilePath(temporary.path)
    id = PartitionID(try TopicName("events"), 0)
    pool = try BlockingPool(name: "live", threads: 4, queueLimit: 64)
  }

  deinit {
    do { try LocalFileSystem().removeTree(path) } catch { Issue.record("\(path) is left: \(error)") }
  }

  func withLog(_ body: (EventLog) async throws -> Void) async throws {
    let log = try await EventLog.open(
      EventLog.Configuration(path: path), files: LocalFileSystem(), pool: pool)
    try await TestKit.withLog(log, body)
  }
}

extension PartitionInspector {
  /// The number of records.
  func count() throws -> Int {
    var reader = try reader(from: .beginning)
    var count = 0
    while let batch = try reader.next() { count += Int(batch.header.recordCount) }
    return count
  }
}
