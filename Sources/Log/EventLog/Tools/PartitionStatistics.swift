import Core
import Disk

/// Record counts of a partition, by segment and in total.
public struct PartitionStatistics: Sendable {
  public struct Options: Hashable, Sendable {
    /// True to count distinct keys, which takes about 16 bytes of memory for each key.
    public var countsKeys = false
    /// Counting of keys stops at this number.
    public var keysMaximum = 16_000_000

    public init() {}
  }

  public struct Segment: Sendable {
    public let base: Int64
    public internal(set) var counts: RecordCounts
  }

  public let segments: [Segment]
  public let total: RecordCounts
  /// The corruption at which counting stopped.
  public let damage: Corruption?

  /// Reads all durable records.
  public static func collect(
    _ partition: PartitionInspector, options: Options = Options(),
    progress: (WorkProgress) -> Void = { _ in }
  ) throws(LogError) -> PartitionStatistics {
    var collector = StatisticsCollector(
      try partition.segments(), keys: options.countsKeys ? KeyCount(maximum: options.keysMaximum) : nil)
    var readOptions = BatchReader.Options()
    readOptions.blockBytes = 1 << 20
    readOptions.controlBatches = true
    var damage: Corruption?
    do throws(LogError) {
      let remote = partition.source.remoteOffsets
      var reader = try partition.reader(
        from: remote.isEmpty ? .beginning : .offset(LogOffset(remote.upperBound)), options: readOptions)
      while let batch = try reader.next() { try collector.note(batch, of: partition.id, progress) }
    } catch .damaged(let met) {
      damage = met
    }
    return PartitionStatistics(segments: collector.segments, total: collector.total, damage: damage)
  }
}

private struct StatisticsCollector {
  private(set) var segments: [PartitionStatistics.Segment]
  private(set) var total = RecordCounts()
  private let described: [SegmentDescription]
  private let bytesTotal: Int
  private var current = 0
  private var keys: KeyCount?
  private var bytesReported = 0

  init(_ described: [SegmentDescription], keys: KeyCount?) {
    self.described = described
    self.keys = keys
    segments = described.map { PartitionStatistics.Segment(base: $0.base, counts: RecordCounts()) }
    bytesTotal = described.reduce(0) { $0 + $1.bytes }
  }

  mutating func note(
    _ batch: RecordBatch, of partition: PartitionID, _ progress: (WorkProgress) -> Void
  ) throws(LogError) {
    var counts = RecordCounts()
    do throws(RecordError) {
      try counts.note(batch, keys: &keys)
    } catch {
      throw .record(partition, LogOffset(batch.header.baseOffset), error)
    }
    counts.keys = keys?.count
    total.add(counts)
    while current + 1 < segments.count, segments[current + 1].base <= batch.header.baseOffset { current += 1 }
    if segments.indices.contains(current) { segments[current].counts.add(counts.withoutKeys) }
    if total.bytes >= bytesReported + WorkProgress.intervalBytes, described.indices.contains(current) {
      bytesReported = total.bytes
      progress(
        WorkProgress(
          bytesDone: total.bytes, bytesTotal: max(total.bytes, bytesTotal), file: described[current].path))
    }
  }
}

/// Statistics of some batches.
public struct RecordCounts: Hashable, Sendable {
  /// The number of records, without control records.
  public internal(set) var records = 0
  /// The number of batches, including control batches.
  public internal(set) var batches = 0
  /// Size of the batches.
  public internal(set) var bytes = 0
  /// Size of the records as stored.
  public internal(set) var recordBytesStored = 0
  /// Size of the records after decompression.
  public internal(set) var recordBytes = 0
  public internal(set) var keyed = 0
  public internal(set) var tombstones = 0
  /// Number of distinct keys by a 64-bit hash; nil if they were not counted or are too many.
  public internal(set) var keys: Int?
  /// The base offset of the first batch; nil without batches.
  public internal(set) var firstOffset: Int64?
  /// The last offset of the last batch; nil without batches.
  public internal(set) var lastOffset: Int64?
  /// The earliest timestamp, in milliseconds since 1970.
  public internal(set) var firstTimestamp: Int64?
  /// The latest timestamp, in milliseconds since 1970.
  public internal(set) var lastTimestamp: Int64?

  /// The ratio of the uncompressed size to the stored size; 1 without records.
  public var compressionRatio: Double {
    recordBytesStored == 0 ? 1 : Double(recordBytes) / Double(recordBytesStored)
  }

  init() {}

  var withoutKeys: RecordCounts {
    var copy = self
    copy.keys = nil
    return copy
  }

  mutating func note(_ batch: RecordBatch, keys: inout KeyCount?) throws(RecordError) {
    batches += 1
    bytes += batch.bytes.count
    firstOffset = firstOffset ?? batch.header.baseOffset
    lastOffset = batch.header.lastOffset
    if batch.header.attributes.isControl { return }
    let payload = try batch.payload()
    recordBytesStored += batch.bytes.count - RecordBatchHeader.byteCount
    recordBytes += payload.count
    var iterator = RecordIterator(batch.header, payload: payload.readable)
    while let record = try iterator.next() {
      records += 1
      if let key = record.key {
        keyed += 1
        keys?.note(key)
      }
      if record.value == nil { tombstones += 1 }
      firstTimestamp = min(firstTimestamp ?? .max, record.timestamp)
      lastTimestamp = max(lastTimestamp ?? .min, record.timestamp)
    }
  }

  mutating func add(_ later: RecordCounts) {
    records += later.records
    batches += later.batches
    bytes += later.bytes
    recordBytesStored += later.recordBytesStored
    recordBytes += later.recordBytes
    keyed += later.keyed
    tombstones += later.tombstones
    keys = later.keys
    firstOffset = firstOffset ?? later.firstOffset
    lastOffset = later.lastOffset ?? lastOffset
    firstTimestamp = [firstTimestamp, later.firstTimestamp].compactMap { $0 }.min()
    lastTimestamp = [lastTimestamp, later.lastTimestamp].compactMap { $0 }.max()
  }
}

/// Counts distinct keys.
struct KeyCount {
  private var hashes: Set<UInt64> = []
  private var hasTooManyKeys = false
  private let maximum: Int

  init(maximum: Int) { self.maximum = maximum }

  /// The number of distinct keys; nil if there were too many to count.
  var count: Int? { hasTooManyKeys ? nil : hashes.count }

  mutating func note(_ key: RawSpan) {
    if hasTooManyKeys { return }
    var hasher = Hasher()
    key.withUnsafeBytes { hasher.combine(bytes: $0) }
    hashes.insert(UInt64(bitPattern: Int64(hasher.finalize())))
    if hashes.count > maximum {
      hasTooManyKeys = true
      hashes = []
    }
  }
}
