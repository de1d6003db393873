import Core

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
    let (base, timestamp) = (offsets.lowerBound, records.first?.timestamp ?? 0)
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
