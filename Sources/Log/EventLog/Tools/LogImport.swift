import Core
import Disk

/// Imports an export into a topic. An interrupted import can be repeated from the beginning without
/// duplicates.
///
/// To this end every append is idempotent, with a producer ID derived from the export's id. That requires the
/// same batches in each run, so their limits are fixed and depend only on the export.
///
/// The records were in a topic once, perhaps under other settings or compressed, so the topic's rules for new records do not
/// apply: its limits of size, its need for keys, and the time of the append.
public struct LogImport {
  /// The rule that chooses the partition of an imported record.
  public enum Placement: Hashable, Sendable {
    /// The partition that the record was exported from.
    case samePartition
    /// The partition of the record's key in the topic as it is now. Records without a key keep their
    /// partition, modulo the number of partitions.
    case byKey
  }

  public struct Summary: Hashable, Sendable {
    public var appended = 0
    /// The number of records that an earlier run of the same import appended.
    public var duplicates = 0
  }

  /// Maximum number of records in a batch.
  static let batchRecordsMaximum = 500
  /// Maximum number of bytes of keys, values and headers in a batch.
  static let batchBytesMaximum = 256 << 10

  public private(set) var summary = Summary()

  private let topic: Topic
  private let placement: Placement
  public let producer: Int64
  private var pending: [Int: Pending] = [:]

  private struct Pending {
    var records: [Record] = []
    var bytes = 0
    /// The sequence number of the first pending record.
    var sequence: Int32 = 0
  }

  /// Begins the import of the export with this header.
  public init(
    of header: ExportHeader, into topic: Topic, placement: Placement = .samePartition
  ) throws(ExportError) {
    if placement == .samePartition, topic.partitions.count < header.partitions {
      throw .fewerPartitions(
        topic: topic.name, partitions: topic.partitions.count, needed: header.partitions)
    }
    self.topic = topic
    self.placement = placement
    var id = ByteBuffer(capacity: 16)
    header.id.append(to: &id)
    producer = id.withReadableBytes {
      Int64(truncatingIfNeeded: $0.loadUnaligned(fromByteOffset: 8, as: UInt64.self).bigEndian >> 1)
    }
  }

  public mutating func add(_ exported: ExportedRecord) async throws(LogError) {
    let record = exported.stored.record
    let index = try partition(for: exported)
    let bytes = Self.bytes(of: record)
    if let open = pending[index], !open.records.isEmpty,
      open.records.count == Self.batchRecordsMaximum || open.bytes + bytes > Self.batchBytesMaximum
    {
      try await append(index)
    }
    pending[index, default: Pending()].records.append(record)
    pending[index, default: Pending()].bytes += bytes
  }

  /// Appends the pending records.
  public mutating func finish() async throws(LogError) {
    for index in pending.keys.sorted() { try await append(index) }
  }

  private mutating func append(_ index: Int) async throws(LogError) {
    guard var batch = pending[index], !batch.records.isEmpty else { return }
    let sequence = ProducerSequence(id: producer, sequence: batch.sequence)
    do throws(LogError) {
      let partition = topic.partitions[index]
      let receipt = try await partition.append(Self.encode(batch.records, by: sequence, for: partition))
      if receipt.isDuplicate {
        summary.duplicates += receipt.count
      } else {
        summary.appended += receipt.count
      }
    } catch .sequenceTooOld {
      // The batch is a duplicate that is too old for the partition to know its offsets.
      summary.duplicates += batch.records.count
    }
    batch.sequence = Int32(
      truncatingIfNeeded: (Int64(batch.sequence) + Int64(batch.records.count)) & Int64(Int32.max))
    batch.records.removeAll(keepingCapacity: true)
    batch.bytes = 0
    pending[index] = batch
  }

  private static func encode(
    _ records: [Record], by producer: ProducerSequence, for partition: Partition
  ) throws(LogError) -> AdmittedBatch {
    let batch = try RecordBatch(records, by: producer)
    do throws(RecordError) {
      var admitted = try AdmittedBatch(
        batch, needsKeys: false, payloadBytesMaximum: RecordLimits.payloadBytesMaximum)
      admitted.isImported = true
      return try admitted.compressed(partition.settings.compression)
    } catch {
      throw .record(partition.id, partition.nextOffset, error)
    }
  }

  private func partition(for exported: ExportedRecord) throws(LogError) -> Int {
    let count = topic.partitions.count
    switch placement {
    case .samePartition:
      guard exported.partition < count else {
        throw .unknownPartition(PartitionID(topic.name, exported.partition))
      }
      return exported.partition
    case .byKey:
      guard let key = exported.stored.record.key else { return exported.partition % count }
      return KeyPartitioning.index(of: key, partitions: count)
    }
  }

  private static func bytes(of record: Record) -> Int {
    record.headers.reduce((record.key?.count ?? 0) + (record.value?.count ?? 0)) {
      $0 + $1.key.utf8.count + ($1.value?.count ?? 0)
    }
  }
}

extension Partition {
  /// False if the partition still has every record that was appended, as far as its side files show. It blocks.
  public func mayHaveRemovedRecords() throws(LogError) -> Bool {
    if extent().first > .zero || damage != nil { return true }
    return try LogError.wrapFileErrors { () throws(FileError) in
      let loaded = try KnownGaps.load(directory)
      if loaded == .malformed || !loaded.gaps.ranges.isEmpty { return true }
      return try PartitionManifest.read(directory)?.compactedEnd != 0
    }
  }
}
