import Core
import Disk
import Observability
import SimulatedDisk

@testable import EventLog

/// A partition without threads on a simulated disk. Maintenance runs synchronously, so that a seed always
/// gives the same run.
struct BarePartition {
  /// One append: its records share a batch.
  struct Append {
    var records: [Record]
    var compression = Compression.none
    var producer: ProducerSequence?
  }

  static let id: PartitionID = {
    do throws(LogError) {
      return PartitionID(try TopicName("events"), 0)
    } catch {
      preconditionFailure("\(error)")
    }
  }()

  var settings = TopicSettings()
  private(set) var segments: ContiguousArray<SegmentInfo> = []
  private(set) var end: Int64 = 0
  /// All written records.
  private(set) var records: [StoredRecord] = []
  private(set) var files = SimulatedFileSystem()

  /// Writes sealed segments and an active one after them, all durable.
  init(
    _ sealed: [[Append]], active: [Append] = [Append(records: [Record("active", key: "active")])],
    settings: TopicSettings = TopicSettings(), model: CrashModel = .hostile, now: Int64 = 1_000_000
  ) throws {
    let disk = SimulatedFileSystem(model: model)
    self.settings = settings
    let directory = Self.directory(on: disk)
    try disk.createDirectories(directory.path)
    for appends in sealed + [active] {
      let writer = try SegmentWriter.begin(directory, base: end, preallocated: nil)
      for append in appends { try write(append, with: writer, now: now) }
      try writer.close()
      segments.append(SegmentInfo(base: writer.base, bytes: writer.bytes))
    }
    try HighWatermark(directory).write(end)
    try PartitionManifest(
      partition: 0, firstSegment: 0, compactedEnd: 0, abortedChecksum: AbortedTransactions().checksum(from: 0)
    ).store(in: directory)
    files = disk.afterCrash(.everything)
  }

  private mutating func write(_ append: Append, with writer: SegmentWriter, now: Int64) throws {
    var arena = BatchArena(capacity: BatchArena.idleCapacity)
    let first = end
    append.records.withUnsafeBufferPointer { records in
      let placement = arena.placement(of: records, now: now, beginsBatch: true, batchBytesMaximum: 4 << 20)
      arena.add(
        records, placement: placement, at: first, now: now, producer: append.producer, leaderEpoch: 0)
    }
    var compressor = BatchCompressor()
    let sealed = compressor.seal(&arena, compression: append.compression)
    try writer.write(sealed.batches, sealed.bytes(of: sealed.batches.indices), preallocationBytes: 0)
    for record in append.records {
      let timestamp = record.timestamp ?? now
      var stored = record
      stored.timestamp = timestamp
      records.append(StoredRecord(offset: end, timestamp: timestamp, record: stored))
      end += 1
    }
  }

  static func directory(on files: any FileSystem) -> SegmentDirectory {
    SegmentDirectory(files: files, path: "/log/events-0", partition: id)
  }

  /// The segment table of the running process.
  func table(on files: any FileSystem) -> SegmentTable {
    SegmentTable(
      Self.directory(on: files), settings: settings, segments: segments,
      active: ActiveIndex(IndexBuilder(base: segments[segments.count - 1].base)), first: segments[0].base,
      end: end, onDamage: { _ in })
  }

  /// Recovers the partition after a crash.
  func recover(_ files: any FileSystem) throws -> RecoveredPartition {
    try PartitionRecovery(
      directory: Self.directory(on: files), settings: settings, logger: .disabled
    ).run()
  }

  /// All records of a recovered partition.
  func contents(_ recovered: RecoveredPartition, on files: any FileSystem) throws -> [StoredRecord] {
    let table = SegmentTable(
      Self.directory(on: files), settings: settings, segments: recovered.segments,
      active: recovered.writer?.index, first: recovered.first, end: recovered.end, onDamage: { _ in })
    return try table.contents()
  }
}

extension SegmentTable {
  /// All records from an offset on.
  func contents(from start: LogOffset? = nil) throws -> [StoredRecord] {
    var reader = try BatchReader(self, from: start ?? extent(.written).first, options: .init())
    var found: [StoredRecord] = []
    while let batch = try reader.next() { found += try batch.records() }
    return found
  }
}

/// The power-cut models that tests cover.
let crashModels: [CrashModel] = [.hostile, .tornAnywhere, .journaled]

/// A consumer's position in the partition.
func position(_ name: String, _ offset: Int64, kind: ConsumerKind = .consumer) throws -> ConsumerPosition {
  ConsumerPosition(
    name: try ConsumerName(name), kind: kind, partition: BarePartition.id, position: LogOffset(offset),
    committedAt: 0)
}
