public import Core

/// The end of a read.
public enum ReadEnd: Hashable, Sendable {
  case offset(LogOffset)
  /// Before the first record with this timestamp (milliseconds since 1970) or later.
  case time(Int64)
}

/// Reads the records of a partition one by one, from a start to an end. Records of transactions are returned
/// only if their transaction is committed.
public struct RecordReader: Sendable {
  public let partition: PartitionID
  /// True once the reader has reached one of its ends.
  public private(set) var isFinished = false

  /// The number of records that were left out, because their transaction is aborted, or open at the snapshot.
  public private(set) var uncommitted = 0

  private var batches: BatchReader
  private var outcomes: TransactionOutcomes
  /// A batch that waits for the end of its transaction.
  private var held: RecordBatch?
  private let start: LogOffset
  private let ends: [ReadEnd]
  /// The remaining records of the current batch, with the offset of that batch.
  private var pending: (records: RecordCursor, base: LogOffset)?
  private var isCommitted = true

  /// - Parameters:
  ///   - batches: a reader at the start offset.
  ///   - ends: the reader stops at the first end that it reaches; without an end, reading can always
  ///     continue.
  ///   - snapshot: a further end, which was the end of the partition at some moment. Transactions that were
  ///     open then are left out. Without a snapshot, the reader waits at an open transaction.
  public init(
    _ batches: BatchReader, of partition: PartitionID, ends: [ReadEnd] = [], snapshot: LogOffset? = nil
  ) {
    self.batches = batches
    self.partition = partition
    self.ends = ends + (snapshot.map { [.offset($0)] } ?? [])
    outcomes = TransactionOutcomes(batches.source, snapshot: snapshot)
    start = batches.nextOffset
  }

  /// The offset before which all records were read.
  public var nextOffset: LogOffset {
    held.map { max(start, LogOffset($0.header.baseOffset)) } ?? batches.nextOffset
  }

  /// The offset to wait for after `next` has returned nil. `next` returns more records only once the
  /// partition has this offset.
  public var awaitedOffset: LogOffset { (held == nil ? nil : outcomes.nextOffset) ?? batches.nextOffset }

  /// The next record; nil at the end, or if no record is available at the moment.
  public mutating func next() throws(LogError) -> StoredRecord? {
    while !isFinished {
      guard let record = try nextPending() else {
        if isAtEndOffset(nextOffset.value) {
          isFinished = true
          return nil
        }
        guard let batch = try nextBatch() else { return nil }
        guard let outcome = try outcomes.isCommitted(batch.header) else {
          held = batch
          return nil
        }
        held = nil
        isCommitted = outcome
        let base = LogOffset(batch.header.baseOffset)
        do { pending = (try RecordCursor(batch), base) } catch { throw .record(partition, base, error) }
        continue
      }
      if record.offset < start.value { continue }
      if isAtEndOffset(record.offset) || isAtEndTime(record.timestamp) {
        isFinished = true
        return nil
      }
      if isCommitted { return record }
      uncommitted += 1
    }
    return nil
  }

  private mutating func nextBatch() throws(LogError) -> RecordBatch? {
    if let held { return held }
    return try batches.next()
  }

  /// The next record of the current batch, which is released at its end or at an error.
  private mutating func nextPending() throws(LogError) -> StoredRecord? {
    guard var batch = pending.take() else { return nil }
    let record: StoredRecord?
    do { record = try batch.records.next() } catch { throw .record(partition, batch.base, error) }
    if record != nil { pending = batch }
    return record
  }

  private func isAtEndOffset(_ offset: Int64) -> Bool {
    ends.contains { if case .offset(let end) = $0 { offset >= end.value } else { false } }
  }

  private func isAtEndTime(_ timestamp: Int64) -> Bool {
    ends.contains { if case .time(let end) = $0 { timestamp >= end } else { false } }
  }
}

/// Reads ahead of another reader to the end markers of its transactions. The `.txnindex` files do not cover the active segment.
private struct TransactionOutcomes: Sendable {
  private let source: any BatchSource
  private let snapshot: LogOffset?
  /// The reader that looks for markers. It is nil until the first transaction, so that topics without
  /// transactions are read only once.
  private var ahead: BatchReader?
  /// The markers between the two readers, by producer.
  private var markers: [Int64: ArraySlice<(offset: Int64, isAbort: Bool)>] = [:]

  init(_ source: any BatchSource, snapshot: LogOffset?) {
    self.source = source
    self.snapshot = snapshot
  }

  /// The offset before which all markers are known.
  var nextOffset: LogOffset? { ahead?.nextOffset }

  /// True if a batch is committed or not transactional; nil if its transaction is open, and there is no
  /// snapshot. Batches must be passed in their order.
  mutating func isCommitted(_ header: RecordBatchHeader) throws(LogError) -> Bool? {
    guard header.attributes.isTransactional else { return true }
    if ahead == nil {
      var options = BatchReader.Options()
      options.controlBatches = true
      ahead = try BatchReader(source, from: LogOffset(header.nextOffset), options: options)
    }
    while true {
      if let marker = markers[header.producerID]?.first {
        if marker.offset > header.baseOffset { return !marker.isAbort }
        markers[header.producerID]?.removeFirst()
        continue
      }
      if let snapshot, let nextOffset, nextOffset >= snapshot { return false }
      guard let batch = try ahead?.next() else { return snapshot == nil ? nil : false }
      guard batch.header.attributes.isControl, batch.header.recordCount > 0 else { continue }
      let isAbort = batch.bytes.withReadableBytes { ControlRecord.isAbort($0) }
      markers[batch.header.producerID, default: []].append((batch.header.baseOffset, isAbort))
    }
  }
}

/// Conditions on a record, all of which must hold.
public struct RecordFilter: Sendable {
  /// The required key; nil matches every record, even a record without a key.
  public var key: ByteBuffer?
  public var keyPrefix: ByteBuffer?
  /// The required headers. A record may have further headers.
  public var headers: [RecordHeader] = []
  /// The value of the header `ce_type`.
  public var eventType: EventTypeName?

  /// Matches every record.
  public init() {}

  public func matches(_ record: Record) -> Bool {
    if let key, record.key != key { return false }
    if let keyPrefix {
      guard let key = record.key, key.count >= keyPrefix.count,
        key.slice(from: 0, count: keyPrefix.count) == keyPrefix
      else { return false }
    }
    if !headers.allSatisfy(record.headers.contains) { return false }
    if let eventType {
      let header = RecordHeader(key: EventPayloads.typeHeader, value: ByteBuffer(eventType.description))
      return record.headers.contains(header)
    }
    return true
  }
}
