import Core
import Runtime

/// An encoded batch that has passed the admission check, the only kind that a partition stores.
///
/// The check reads every record with the code that readers use, so a batch that is acknowledged can be read. Records that
/// the partition encodes itself need no such check.
public struct AdmittedBatch: Sendable {
  public private(set) var batch: RecordBatch
  /// The size of the records without compression.
  public let payloadBytes: Int
  /// The earliest and the latest timestamp; nil if no record has one, which producers write as -1.
  public let timestamps: ClosedRange<Int64>?
  /// The indexes of the first records without a key, if the topic is compacted. The append of such a batch is refused.
  public private(set) var keyless: [Int] = []
  /// True for records that are imported from an export. The topic's size limit does not apply to them.
  var isImported = false

  /// The maximum length of `keyless`, which is limited because the list is sent to the client.
  static let keylessMaximum = 100
  /// The maximum number of headers in a record. A header takes 2 bytes in a batch, but about 50 in the memory
  /// of a reader.
  static let headersMaximum = 65_536

  /// Reads all records, and corrects the fields of the header that the log relies on but that clients need not set.
  init(_ batch: RecordBatch, needsKeys: Bool, payloadBytesMaximum: Int, isFromClient: Bool = false)
    throws(RecordError)
  {
    var header = batch.header
    try Self.check(header)
    let payload = try batch.payload(bytesMaximum: payloadBytesMaximum, isStrict: isFromClient)
    var records = RecordIterator(header, payload: payload.readable)
    var earliest = Int64.max
    var latest = Int64.min
    var keyless: [Int] = []
    var index = 0
    while let record = try records.next() {
      if record.timestamp != -1 { earliest = min(earliest, record.timestamp) }
      latest = max(latest, record.timestamp)
      if needsKeys && record.key == nil && keyless.count < Self.keylessMaximum { keyless.append(index) }
      if record.headerCount > Self.headersMaximum {
        throw .malformedRecord(index: index, reason: "it has more than \(Self.headersMaximum) headers")
      }
      index += 1
    }
    // Retention and the time index use the latest timestamp. Kafka overwrites this field too, so some clients
    // send -1.
    header.maxTimestamp = latest
    // Only compaction decides when tombstones are removed.
    header.attributes.hasDeleteHorizon = false
    header.attributes.hasErasedRecords = false
    self.batch = header == batch.header ? batch : batch.replacingHeader(with: header)
    self.keyless = keyless
    payloadBytes = payload.count
    timestamps = earliest <= latest ? earliest...latest : nil
  }

  private static func check(_ header: RecordBatchHeader) throws(RecordError) {
    try header.check()
    // Only compaction leaves offsets without records.
    guard header.recordCount > 0, header.recordCount - 1 == header.lastOffsetDelta else {
      throw .malformedHeader(
        "it has \(header.recordCount) records and a last offset delta of \(header.lastOffsetDelta)")
    }
    if header.producerID < 0 ? header.attributes.isTransactional : header.producerEpoch < 0 {
      throw .malformedHeader(
        "it needs a producer id and an epoch, but has \(header.producerID) and \(header.producerEpoch)")
    }
  }

  /// Returns the batch with the time of its append in place of its records' timestamps.
  public func stamped(at time: Int64) -> AdmittedBatch {
    var stamped = self
    stamped.batch = batch.stamped(at: time)
    return stamped
  }

  /// Returns the batch with compressed records, or unchanged if compression does not make it smaller.
  public func compressed(_ compression: Compression) throws(RecordError) -> AdmittedBatch {
    var compressed = self
    compressed.batch = try batch.compressed(compression)
    return compressed
  }
}

extension TopicSettings {
  /// The size limit of an encoded batch's records after decompression.
  public var payloadBytesMaximum: Int { max(batchBytesMaximum, 16 << 20) }
}

extension Partition {
  /// Compressed batches up to this size are checked on the caller's thread, which is cheaper than a change of threads.
  private static let inlineBatchBytes = 32 << 10
  /// The limit of decompressed bytes for a check on the caller's thread. A larger batch is checked again on
  /// the blocking pool.
  private static let inlinePayloadBytes = 512 << 10

  /// Checks an encoded batch for an append. Large compressed batches are read on the blocking pool.
  ///
  /// - Parameter isFromClient: also requires compression in a form that all of Kafka's consumers can read.
  ///   Batches that were stored before need not meet this requirement.
  /// - Throws: `LogError.record` with the defect of the batch.
  public func admit(_ batch: RecordBatch, isFromClient: Bool = false) async throws(LogError) -> AdmittedBatch
  {
    let (needsKeys, maximum) = queue.withLock {
      ($0.settings.cleanup.compacts, $0.settings.payloadBytesMaximum)
    }
    if batch.header.attributes.compressionCode == 0 || batch.bytes.count <= Self.inlineBatchBytes {
      do throws(RecordError) {
        return try AdmittedBatch(
          batch, needsKeys: needsKeys, payloadBytesMaximum: Self.inlinePayloadBytes,
          isFromClient: isFromClient)
      } catch {
        guard case .decompressedTooLarge = error else { throw .record(id, nextOffset, error) }
      }
    }
    return try await shared.pool.perform { [self] () throws(LogError) in
      do throws(RecordError) {
        return try AdmittedBatch(
          batch, needsKeys: needsKeys, payloadBytesMaximum: maximum, isFromClient: isFromClient)
      } catch {
        throw .record(id, nextOffset, error)
      }
    }
  }
}
