public import Core
public import EventLog

/// A batch as producers encode it.
///
/// - Parameter change: changes the header before the checksum is computed.
public func encodedBatch(
  _ records: [Record], _ change: (inout RecordBatchHeader) -> Void = { _ in }
) -> ByteBuffer {
  let baseTimestamp = records.first?.timestamp ?? 1_700_000_000_000
  var payload = ByteBuffer()
  for (index, record) in records.enumerated() {
    let delta = (record.timestamp ?? baseTimestamp) - baseTimestamp
    let count = RecordEncoding.byteCount(record, timestampDelta: delta, offsetDelta: Int32(index))
    payload.withWritableBytes(minimum: count) { memory in
      guard let start = memory.baseAddress else { return 0 }
      return RecordEncoding.encode(record, timestampDelta: delta, offsetDelta: Int32(index), to: start)
    }
  }
  var header = RecordBatchHeader(
    baseOffset: 0, lastOffsetDelta: Int32(records.count - 1), baseTimestamp: baseTimestamp,
    maxTimestamp: records.map { $0.timestamp ?? baseTimestamp }.max() ?? baseTimestamp,
    recordCount: Int32(records.count))
  change(&header)
  var batch = ByteBuffer()
  batch.append(repeating: 0, count: RecordBatchHeader.byteCount)
  batch.append(payload)
  batch.withMutableReadableBytes { bytes in
    if let start = bytes.baseAddress { BatchFinalizer.seal(&header, recordBytes: payload.count, at: start) }
  }
  return batch
}

/// A batch of an idempotent producer.
public func encodedBatch(
  _ values: [String], producer: Int64, epoch: Int16 = 0, sequence: Int32
) -> ByteBuffer {
  encodedBatch(values.map { Record(value: ByteBuffer($0)) }) {
    $0.producerID = producer
    $0.producerEpoch = epoch
    $0.baseSequence = sequence
  }
}
