public import Core

/// A record batch as it is stored and sent: header and records in one buffer.
public struct RecordBatch: Sendable {
  public let header: RecordBatchHeader
  /// The encoded batch, including its header.
  public let bytes: ByteBuffer

  /// Validates the header, the length and the checksum, but not the records.
  public init(validating bytes: ByteBuffer) throws(RecordError) {
    header = try RecordBatchHeader(parsing: bytes.readable)
    if bytes.count < header.totalBytes { throw .truncated(needed: header.totalBytes, got: bytes.count) }
    if bytes.count > header.totalBytes {
      throw .malformedHeader("\(bytes.count - header.totalBytes) bytes follow the batch")
    }
    self.bytes = bytes
    let header = header
    try bytes.withReadableBytes { bytes throws(RecordError) in try Self.check(header, bytes) }
  }

  /// A batch that was validated before.
  public init(trusted header: RecordBatchHeader, bytes: ByteBuffer) {
    precondition(bytes.count == header.totalBytes, "the header and the batch differ in length")
    self.header = header
    self.bytes = bytes
  }

  public static func checksumIsRight(_ header: RecordBatchHeader, _ bytes: UnsafeRawBufferPointer) -> Bool {
    checksum(header, bytes) == header.crc
  }

  static func check(_ header: RecordBatchHeader, _ bytes: UnsafeRawBufferPointer) throws(RecordError) {
    let computed = checksum(header, bytes)
    if computed != header.crc { throw .checksumMismatch(expected: header.crc, computed: computed) }
  }

  private static func checksum(_ header: RecordBatchHeader, _ bytes: UnsafeRawBufferPointer) -> UInt32 {
    precondition(bytes.count >= header.totalBytes, "a checksum needs the whole batch")
    return CRC32C.checksum(
      of: UnsafeRawBufferPointer(rebasing: bytes[RecordBatchHeader.checksummedFrom..<header.totalBytes]))
  }

  /// Returns the batch with the time of its append in place of its records' timestamps. Only the header
  /// changes.
  public func stamped(at time: Int64) -> RecordBatch {
    var header = header
    header.attributes.isLogAppendTime = true
    header.maxTimestamp = time
    return replacingHeader(with: header)
  }

  /// A copy with another header and a new checksum.
  package func replacingHeader(with header: RecordBatchHeader) -> RecordBatch {
    var header = header
    var changed = bytes
    changed.withMutableReadableBytes { memory in
      guard let start = memory.baseAddress else { preconditionFailure("a batch has a header") }
      BatchFinalizer.seal(&header, recordBytes: memory.count - RecordBatchHeader.byteCount, at: start)
    }
    return RecordBatch(trusted: header, bytes: changed)
  }

  /// The uncompressed records: a slice of `bytes` if they are not compressed.
  public func payload(
    bytesMaximum: Int = RecordLimits.payloadBytesMaximum
  ) throws(RecordError) -> ByteBuffer {
    try payload(bytesMaximum: bytesMaximum, isStrict: false)
  }

  func payload(bytesMaximum: Int, isStrict: Bool) throws(RecordError) -> ByteBuffer {
    let stored = bytes.slice(
      from: RecordBatchHeader.byteCount, count: header.totalBytes - RecordBatchHeader.byteCount)
    guard let compression = header.attributes.compression else {
      throw .unsupportedCompression(header.attributes.compressionCode)
    }
    if compression == .none { return stored }
    return try stored.withReadableBytes { source throws(RecordError) in
      try Decompression.records(compression, source, bytesMaximum: bytesMaximum, isStrict: isStrict)
    }
  }

  /// All records, as slices of one buffer. Control batches return their control records.
  public func records() throws(RecordError) -> [StoredRecord] {
    let payload = try payload()
    var records: [StoredRecord] = []
    // The record count is trusted only as far as the payload's size allows.
    records.reserveCapacity(
      Swift.min(Int(header.recordCount), payload.count / RecordEncoding.byteCountMinimum))
    var iterator = RecordIterator(header, payload: payload.readable)
    while let view = try iterator.next() { records.append(view.owned(slicing: payload)) }
    return records
  }
}

/// A position in the records of a batch. The cursor decodes one record at a time, because all records
/// together may take many times the memory of the batch.
public struct RecordCursor: Sendable {
  private let header: RecordBatchHeader
  private let payload: ByteBuffer
  private var position = (bytes: 0, index: 0, previousDelta: -1)

  public init(_ batch: RecordBatch) throws(RecordError) {
    header = batch.header
    payload = try batch.payload()
  }

  /// The size of all records of the batch, uncompressed.
  public var byteCount: Int { payload.count }

  /// The next record; nil after the last.
  public mutating func next() throws(RecordError) -> StoredRecord? {
    let payload = payload
    var records = RecordIterator(header, payload: payload.readable)
    records.cursor += position.bytes
    records.index = position.index
    records.previousDelta = position.previousDelta
    guard let view = try records.next() else { return nil }
    let record = view.owned(slicing: payload)
    position = (records.byteCount, records.index, records.previousDelta)
    return record
  }
}

/// Compresses encoded records and completes their batch header, in memory owned by the caller.
public enum BatchFinalizer {
  /// Sets `batchLength` and `crc`, and stores the header at `memory`. The `recordBytes` bytes of records
  /// follow it already.
  @inlinable
  public static func seal(
    _ header: inout RecordBatchHeader, recordBytes: Int, at memory: UnsafeMutableRawPointer
  ) {
    let total = RecordBatchHeader.byteCount + recordBytes
    precondition(
      recordBytes >= 0 && total <= RecordLimits.batchBytesMaximum, "the batch exceeds the size limit")
    header.batchLength = Int32(truncatingIfNeeded: total - 12)
    header.crc = 0
    header.store(to: memory)
    header.crc = CRC32C.checksum(
      of: UnsafeRawBufferPointer(
        start: memory + RecordBatchHeader.checksummedFrom, count: total - RecordBatchHeader.checksummedFrom))
    memory.store(bigEndian: header.crc, at: 17)
  }

  /// The output capacity that `compress` needs.
  public static func bound(_ compression: Compression, recordBytes: Int) -> Int {
    switch compression {
    case .none: recordBytes
    case .gzip: Gzip.bound(recordBytes)
    case .snappy: Snappy.bound(recordBytes)
    case .lz4: CompressionContext.lz4Bound(recordBytes)
    case .zstd: CompressionContext.zstdBound(recordBytes)
    }
  }

  /// Compresses encoded records into `target`, which has at least `bound` bytes.
  ///
  /// - Returns: the compressed size; nil if it is not smaller, so that the batch is better stored
  ///   uncompressed. The content of `target` is then undefined.
  public static func compress(
    _ compression: Compression, records: UnsafeRawBufferPointer, into target: UnsafeMutableRawBufferPointer,
    context: CompressionContext
  ) throws(RecordError) -> Int? {
    precondition(
      target.count >= bound(compression, recordBytes: records.count), "the output buffer is too small")
    let written: Int
    switch compression {
    case .none: return nil
    case .gzip: written = try Gzip.compress(records, into: target)
    case .snappy: written = try Snappy.compress(records, into: target)
    case .lz4: written = try context.lz4(records, into: target)
    case .zstd: written = try context.zstd(records, into: target)
    }
    return written < records.count ? written : nil
  }
}

// MARK: Encoding

extension RecordBatch {
  /// A batch of a transaction, for appends to another partition by its coordinator.
  public init(
    transactional records: [Record], producerID: Int64, producerEpoch: Int16, timestamp: Int64
  ) throws(LogError) {
    let header = RecordBatchHeader(
      baseOffset: 0, attributes: BatchAttributes(isTransactional: true), lastOffsetDelta: 0,
      baseTimestamp: timestamp, maxTimestamp: timestamp, producerID: producerID, producerEpoch: producerEpoch,
      recordCount: 0)
    self = try Self.encoded(records, header)
  }

  /// A batch of an idempotent producer, whose records have timestamps.
  init(_ records: [Record], by producer: ProducerSequence) throws(LogError) {
    let timestamp = records.first?.timestamp ?? 0
    let header = RecordBatchHeader(
      baseOffset: 0, lastOffsetDelta: 0, baseTimestamp: timestamp, maxTimestamp: timestamp,
      producerID: producer.id, producerEpoch: producer.epoch, baseSequence: producer.sequence, recordCount: 0)
    self = try Self.encoded(records, header)
  }

  /// The end marker of a transaction.
  public init(
    ending kind: ControlRecord.Kind, producerID: Int64, producerEpoch: Int16, coordinatorEpoch: Int32,
    timestamp: Int64
  ) throws(LogError) {
    let header = RecordBatchHeader(
      baseOffset: 0, attributes: BatchAttributes(isTransactional: true, isControl: true), lastOffsetDelta: 0,
      baseTimestamp: timestamp, maxTimestamp: timestamp, producerID: producerID, producerEpoch: producerEpoch,
      recordCount: 0)
    self = try Self.encoded([ControlRecord(kind, coordinatorEpoch: coordinatorEpoch).record()], header)
  }

  /// Returns the batch with compressed records, or unchanged if compression does not make it smaller.
  public func compressed(_ compression: Compression) throws(RecordError) -> RecordBatch {
    let bound = BatchFinalizer.bound(compression, recordBytes: bytes.count - RecordBatchHeader.byteCount)
    var output = ByteBuffer()
    var header = header
    var isSmaller = false
    try output.withWritableBytes(minimum: RecordBatchHeader.byteCount + bound) { memory throws(RecordError) in
      guard let start = memory.baseAddress else { return 0 }
      let target = UnsafeMutableRawBufferPointer(start: start + RecordBatchHeader.byteCount, count: bound)
      let count = try bytes.withReadableBytes { bytes throws(RecordError) in
        try BatchFinalizer.compress(
          compression,
          records: UnsafeRawBufferPointer(rebasing: bytes.dropFirst(RecordBatchHeader.byteCount)),
          into: target, context: CompressionContext())
      }
      guard let count else { return 0 }
      isSmaller = true
      header.attributes.compression = compression
      BatchFinalizer.seal(&header, recordBytes: count, at: start)
      return RecordBatchHeader.byteCount + count
    }
    return isSmaller ? RecordBatch(trusted: header, bytes: output) : self
  }

  private static func encoded(
    _ records: [Record], _ header: RecordBatchHeader
  ) throws(LogError) -> RecordBatch {
    if records.isEmpty { throw .noRecords }
    return try encoded(
      records.enumerated().map { (Int32($0), $1) }, through: Int32(records.count - 1), header)
  }

  /// A batch of records that were read from another log. Their offsets may have gaps.
  ///
  /// - Parameter next: the offset after the batch, which may follow a gap.
  public init(read records: [StoredRecord], before next: Int64) throws(LogError) {
    try self.init(read: records, covering: (records.first?.offset ?? next - 1)..<next, leaderEpoch: -1)
  }

  /// A batch of records from another log that covers exactly `offsets`. The range has at most `Int32.max`
  /// offsets, and includes the offsets of all records.
  package init(
    read records: [StoredRecord], covering offsets: Range<Int64>, leaderEpoch: Int32,
    producer: ProducerSequence? = nil
  ) throws(LogError) {
    let base = offsets.lowerBound
    let timestamp = records.first?.timestamp ?? 0
    let header = RecordBatchHeader(
      baseOffset: base, leaderEpoch: leaderEpoch, lastOffsetDelta: 0, baseTimestamp: timestamp,
      maxTimestamp: timestamp, producerID: producer?.id ?? -1, producerEpoch: producer?.epoch ?? -1,
      baseSequence: producer?.sequence ?? -1, recordCount: 0)
    self = try Self.encoded(
      records.map { (Int32($0.offset - base), $0.record) }, through: Int32(offsets.count - 1), header)
  }

  /// - Parameters:
  ///   - records: the records with their offsets, relative to the base offset.
  ///   - last: the last offset in the batch.
  ///   - header: the header, whose counts, latest timestamp, length and checksum are filled in.
  private static func encoded(
    _ records: [(delta: Int32, record: Record)], through last: Int32, _ header: RecordBatchHeader
  ) throws(LogError) -> RecordBatch {
    var header = header
    func timestampDelta(_ record: Record) -> Int64 {
      (record.timestamp ?? header.baseTimestamp) &- header.baseTimestamp
    }
    let count = records.reduce(0) {
      $0
        + RecordEncoding.byteCount(
          $1.record, timestampDelta: timestampDelta($1.record), offsetDelta: $1.delta)
    }
    let total = RecordBatchHeader.byteCount + count
    if total > RecordLimits.batchBytesMaximum {
      throw .batchTooLarge(bytes: total, bytesMaximum: RecordLimits.batchBytesMaximum)
    }
    header.lastOffsetDelta = last
    header.recordCount = Int32(records.count)
    header.maxTimestamp =
      records.compactMap(\.record.timestamp).max().map { max($0, header.baseTimestamp) }
      ?? header.baseTimestamp
    var bytes = ByteBuffer(capacity: total)
    bytes.withWritableBytes(minimum: total) { memory in
      guard let start = memory.baseAddress else { return 0 }
      var target = start + RecordBatchHeader.byteCount
      for (delta, record) in records {
        target += RecordEncoding.encode(
          record, timestampDelta: timestampDelta(record), offsetDelta: delta, to: target)
      }
      BatchFinalizer.seal(&header, recordBytes: count, at: start)
      return total
    }
    return RecordBatch(trusted: header, bytes: bytes)
  }
}
