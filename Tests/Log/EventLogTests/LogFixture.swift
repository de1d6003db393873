import Core
import Disk
import Observability
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog

/// A log on a given file system.
struct LogFixture {
  let files: any FileSystem
  let path: FilePath
  let pool: BlockingPool

  init(_ files: any FileSystem = SimulatedFileSystem(), path: FilePath = "/log", pool: BlockingPool? = nil)
    throws
  {
    self.files = files
    self.path = path
    self.pool = try pool ?? BlockingPool(name: "test", threads: 2, queueLimit: 64)
  }

  func open(registry: MetricRegistry = MetricRegistry(), completeTopics: Set<String> = []) async throws
    -> EventLog
  {
    var configuration = EventLog.Configuration(path: path)
    configuration.completeTopics = completeTopics
    // Otherwise a slow test would have its segments rolled in the middle. Tests of maintenance have a manual clock.
    configuration.maintenanceInterval = .seconds(86_400)
    return try await EventLog.open(configuration, files: files, pool: pool, registry: registry)
  }

  /// Opens the log, runs `body`, and closes it.
  @discardableResult
  func withLog<Result>(_ body: (EventLog) async throws -> Result) async throws -> Result {
    try await TestKit.withLog(open(), body)
  }
}

extension Record {
  /// A record with text in it.
  init(_ value: String, key: String? = nil, timestamp: Int64? = nil) {
    self.init(key: key.map { ByteBuffer($0) }, value: ByteBuffer(value), headers: [], timestamp: timestamp)
  }
}

extension StoredRecord {
  var text: String { record.value.flatMap { String(validating: $0) } ?? "-" }
}

extension Partition {
  /// Checks an encoded batch and appends it.
  @discardableResult
  func append(_ batch: RecordBatch) async throws(LogError) -> AppendReceipt { try await append(admit(batch)) }

  /// All records from `start`.
  func contents(from start: ReadStart = .beginning) throws -> [StoredRecord] {
    var reader = try reader(from: start)
    var found: [StoredRecord] = []
    while let batch = try reader.next() { found += try batch.records() }
    return found
  }
}

/// Settings with small segments, which are rolled often.
func smallSegments(_ bytes: Int = 4096) -> TopicSettings {
  var settings = TopicSettings()
  settings.segmentBytes = bytes
  settings.recordBytesMaximum = 1024
  settings.batchBytesMaximum = 2048
  settings.queueBytesMaximum = 64 << 10
  settings.flushBytes = 4096
  return settings
}

extension FileSystem {
  func flipBit(_ bit: Int = 0, in path: FilePath, at position: Int) throws {
    let file = try open(path, [.read, .write])
    var bytes = ByteBuffer()
    try file.read(exactly: 1, into: &bytes, at: position)
    try file.write(ByteBuffer([bytes.withReadableBytes { $0[0] } ^ (1 << bit)]), at: position)
    try file.sync()
    try file.close()
  }

  /// The positions of the valid batches at the beginning of a segment.
  func batchPositions(in segment: FilePath) throws -> [Int] {
    var positions: [Int] = []
    let base = try #require(SegmentFileName.parse(segment.name)).base
    _ = try SegmentScanner(isContiguous: false).run(try open(segment, .read), offset: base) {
      positions.append($1)
    }
    return positions
  }
}
