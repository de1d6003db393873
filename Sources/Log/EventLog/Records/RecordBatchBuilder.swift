public import Core

/// Encodes records without a key one after the other into a batch, for writers of millions of records a second.
public struct RecordBatchBuilder: ~Copyable {
  @usableFromInline var sink: ByteSink
  public private(set) var recordCount: Int32 = 0
  @usableFromInline var baseTimestamp: Int64 = 0
  @usableFromInline var maxTimestamp: Int64 = 0

  public init(capacity: Int) {
    sink = ByteSink(capacity: capacity + RecordBatchHeader.byteCount)
    clear()
  }

  /// The size of the batch so far.
  @inlinable public var byteCount: Int { sink.count }

  @inlinable public var isEmpty: Bool { recordCount == 0 }

  private mutating func clear() {
    sink.truncate(to: 0)
    sink.reserve(RecordBatchHeader.byteCount)
    sink.advance(RecordBatchHeader.byteCount)
    recordCount = 0
  }

  /// Encodes headers in the form that `append` takes.
  public static func encoded(_ headers: [RecordHeader]) -> ByteBuffer {
    var bytes = ByteBuffer()
    bytes.withWritableBytes(minimum: 10 + RecordEncoding.headersByteCount(headers)) { memory in
      guard let start = memory.baseAddress else { return 0 }
      var cursor = start
      Varint.write(Int64(headers.count), to: &cursor)
      RecordEncoding.writeHeaders(headers, to: &cursor)
      return cursor - start
    }
    return bytes
  }

  /// Appends a record.
  ///
  /// - Parameters:
  ///   - valueBytes: the size of the value.
  ///   - headers: from `encoded`.
  ///   - timestamp: milliseconds since 1970.
  ///   - write: writes the value. The space is reserved.
  @inlinable
  public mutating func append(
    valueBytes: Int, headers: UnsafeRawBufferPointer, timestamp: Int64, _ write: (inout ByteSink) -> Void
  ) {
    begin(valueBytes: valueBytes, headerBytes: headers.count, timestamp: timestamp)
    let start = sink.count
    write(&sink)
    precondition(sink.count - start == valueBytes, "the value has another size than announced")
    sink.put(headers)
  }

  @usableFromInline
  mutating func begin(valueBytes: Int, headerBytes: Int, timestamp: Int64) {
    if recordCount == 0 {
      baseTimestamp = timestamp
      maxTimestamp = timestamp
    }
    maxTimestamp = max(maxTimestamp, timestamp)
    let delta = timestamp &- baseTimestamp
    let body =
      1 + Varint.byteCount(delta) + Varint.byteCount(Int64(recordCount)) + 1
      + Varint.byteCount(Int64(valueBytes)) + valueBytes + headerBytes
    sink.reserve(body + 10)
    var cursor = sink.cursorForWriting
    let start = cursor
    Varint.write(Int64(body), to: &cursor)
    cursor.storeBytes(of: 0, as: UInt8.self)
    cursor += 1
    Varint.write(delta, to: &cursor)
    Varint.write(Int64(recordCount), to: &cursor)
    Varint.write(-1, to: &cursor)
    Varint.write(Int64(valueBytes), to: &cursor)
    sink.advance(cursor - start)
    recordCount += 1
  }

  /// Returns the finished batch, and starts a new batch.
  public mutating func finish() -> RecordBatch {
    precondition(recordCount > 0, "a batch has records")
    var header = RecordBatchHeader(
      baseOffset: 0, lastOffsetDelta: recordCount - 1, baseTimestamp: baseTimestamp,
      maxTimestamp: maxTimestamp,
      recordCount: recordCount)
    let count = sink.count
    sink.withWrittenBytes { memory in
      guard let start = memory.baseAddress else { return }
      BatchFinalizer.seal(&header, recordBytes: count - RecordBatchHeader.byteCount, at: start)
    }
    let batch = RecordBatch(trusted: header, bytes: ByteBuffer(copying: sink.bytes))
    clear()
    return batch
  }
}
