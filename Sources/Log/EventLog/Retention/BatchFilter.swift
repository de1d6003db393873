import Core

/// Removes records from the batches of one partition during a compaction pass.
///
/// Offsets, timestamps, compression, producer ID and sequence are preserved, as is the last offset of each
/// batch. As in Kafka, the first pass that finds a tombstone sets the delete horizon of its batch: the base
/// timestamp becomes the time from which the batch's tombstones may be deleted.
struct BatchFilter {
  /// The latest offset of each key that has records after the last pass and before `end`.
  let keys: CompactionKeys
  let end: Int64
  /// The current time, in milliseconds since 1970.
  let now: Int64
  let tombstoneMilliseconds: Int64
  /// Tombstones at or after this offset are retained for consumers that have not read them.
  let lowestPosition: Int64
  /// The partition's producers. The batches that the table remembers are retained for duplicate detection, if
  /// necessary without records.
  let producers: ProducerTable
  /// The aborted transactions, whose records are removed.
  let aborted: AbortedTransactions
  /// Number of tombstones retained only because of `lowestPosition`.
  private(set) var heldBack = 0
  /// The earliest time at which another pass could remove a tombstone that this pass has kept.
  private(set) var nextHorizon: Int64?

  /// The offset after the last removed record whose absence a reader of earlier records would not notice: an expired
  /// tombstone, or a commit marker.
  private(set) var purgedEnd: Int64 = 0

  /// Tombstones before this offset are removed, however young they are.
  var erasedEnd: Int64 = 0
  /// The predicate of an erasure. If it is set, the filter removes the matching records and changes nothing
  /// else.
  private(set) var isErased: RecordErasure.Predicate?

  private let context = CompressionContext()

  init(
    keys: CompactionKeys, end: Int64, now: Int64, tombstoneMilliseconds: Int64, lowestPosition: Int64,
    producers: ProducerTable, aborted: AbortedTransactions = AbortedTransactions()
  ) {
    self.keys = keys
    self.end = end
    self.now = now
    self.tombstoneMilliseconds = tombstoneMilliseconds
    self.lowestPosition = lowestPosition
    self.producers = producers
    self.aborted = aborted
  }

  init(erasing isErased: @escaping RecordErasure.Predicate) {
    self.init(
      keys: CompactionKeys(keysMaximum: 1), end: 0, now: 0, tombstoneMilliseconds: 0, lowestPosition: 0,
      producers: ProducerTable(entriesMaximum: 1))
    self.isErased = isErased
  }

  enum BatchAction {
    case unchanged
    case gone
    case changed(RecordBatch)
  }

  /// Filters a batch.
  ///
  /// - Parameters:
  ///   - mustStay: true for the batch that marks the end of the segment.
  ///   - bytesMaximum: the maximum size of the result.
  mutating func evaluate(
    _ batch: RecordBatch, mustStay: Bool, bytesMaximum: Int
  ) throws(RecordError) -> BatchAction {
    if isErased != nil { return try erase(from: batch, bytesMaximum: bytesMaximum) }
    var header = batch.header
    let mustStay = mustStay || isRemembered(header)
    if header.attributes.isControl {
      // Readers need the ends of aborted transactions, which the partition lists.
      let isAbort = batch.bytes.withReadableBytes { ControlRecord.isAbort($0) }
      if mustStay || isAbort { return .unchanged }
      purgedEnd = header.nextOffset
      return .gone
    }
    if header.recordCount == 0 { return mustStay ? .unchanged : .gone }
    if aborted.contains(header) { return mustStay ? .changed(try empty(header)) : .gone }
    let payload = try batch.payload()
    let selection = try select(header, payload)
    if selection.count < header.recordCount { header.attributes.hasErasedRecords = false }
    if selection.tombstones > 0 {
      let isPending = header.attributes.hasDeleteHorizon && header.baseTimestamp > now
      nextHorizon = min(nextHorizon ?? .max, isPending ? header.baseTimestamp : now + tombstoneMilliseconds)
    }
    if header.attributes.isTransactional {
      // Without its end marker, a committed batch must not look like a batch of an open transaction.
      header.attributes.isTransactional = false
      if selection.count == header.recordCount { return .changed(try sealed(header, payload: payload)) }
    }
    let setsHorizon =
      selection.tombstones > 0 && !header.attributes.hasDeleteHorizon && header.lastOffset < end
    if selection.count == header.recordCount && !setsHorizon { return .unchanged }
    if selection.count == 0 { return mustStay ? .changed(try empty(header)) : .gone }
    if setsHorizon {
      let changed = try withHorizon(header, payload, selection)
      if changed.bytes.count <= bytesMaximum { return .changed(changed) }
      // The segment's 32-bit positions are exhausted: the next pass sets the delete horizon.
      if selection.count == header.recordCount { return .unchanged }
    }
    let changed = try sealed(header, selection, payload: selection.copied(from: payload))
    if changed.bytes.count > bytesMaximum { throw .lengthOutOfRange(changed.header.batchLength) }
    return .changed(changed)
  }

  private mutating func erase(from batch: RecordBatch, bytesMaximum: Int) throws(RecordError) -> BatchAction {
    var header = batch.header
    if header.attributes.isControl || header.recordCount == 0 { return .unchanged }
    let payload = try batch.payload()
    let selection = try select(header, payload)
    if selection.count == header.recordCount { return .unchanged }
    header.attributes.hasErasedRecords = true
    if selection.count == 0 { return .changed(try empty(header)) }
    let changed = try sealed(header, selection, payload: selection.copied(from: payload))
    if changed.bytes.count > bytesMaximum { throw .lengthOutOfRange(changed.header.batchLength) }
    return .changed(changed)
  }

  private func isRemembered(_ header: RecordBatchHeader) -> Bool {
    guard header.producerID >= 0, let entry = producers.entries[header.producerID] else { return false }
    return entry.latestOffset == header.lastOffset
      || entry.stored.contains { $0.lastOffset == header.lastOffset }
  }

  // MARK: Selecting records

  /// The records to keep.
  private struct Selection {
    /// Ranges in the payload; adjacent ranges are merged.
    var ranges: [Range<Int>] = []
    var count: Int32 = 0
    var tombstones = 0
    var latest = Int64.min

    mutating func keep(_ range: Range<Int>, isTombstone: Bool, timestamp: Int64) {
      if let last = ranges.last, last.upperBound == range.lowerBound {
        ranges[ranges.count - 1] = last.lowerBound..<range.upperBound
      } else {
        ranges.append(range)
      }
      count += 1
      if isTombstone { tombstones += 1 }
      latest = max(latest, timestamp)
    }

    func contains(_ position: Int) -> Bool {
      let index = ranges.partitionPoint { $0.upperBound <= position }
      return index < ranges.count && ranges[index].contains(position)
    }

    func copied(from payload: ByteBuffer) -> ByteBuffer {
      var bytes = ByteBuffer(capacity: ranges.reduce(0) { $0 + $1.count })
      for range in ranges { bytes.append(payload.slice(from: range.lowerBound, count: range.count)) }
      return bytes
    }
  }

  private mutating func select(
    _ header: RecordBatchHeader, _ payload: ByteBuffer
  ) throws(RecordError) -> Selection {
    // An earlier pass set the delete horizon.
    let isPastHorizon = header.attributes.hasDeleteHorizon && header.baseTimestamp <= now
    var selection = Selection()
    var start = 0
    var records = RecordIterator(header, payload: payload.readable)
    while let record = try records.next() {
      let range = start..<records.byteCount
      start = range.upperBound
      var stays = true
      if let isErased {
        stays = !isErased(record)
      } else if let key = record.key {
        // Records without a key were appended before the topic was compacted, and are kept.
        if let latest = keys.latest(of: key), latest > record.offset {
          stays = false
        } else if record.value == nil && record.offset < min(end, erasedEnd) {
          stays = false
          purgedEnd = record.offset + 1
        } else if record.value == nil && isPastHorizon && record.offset < end {
          stays = record.offset >= lowestPosition
          if stays { heldBack += 1 } else { purgedEnd = record.offset + 1 }
        }
      }
      if stays {
        selection.keep(
          range, isTombstone: record.value == nil && record.key != nil, timestamp: record.timestamp)
      }
    }
    return selection
  }

  // MARK: Writing

  /// A batch without records, which preserves the producer's state and the end of the segment.
  private func empty(_ header: RecordBatchHeader) throws(RecordError) -> RecordBatch {
    var header = header
    header.recordCount = 0
    return try sealed(header, payload: ByteBuffer())
  }

  private func sealed(
    _ header: RecordBatchHeader, _ selection: Selection, payload: ByteBuffer
  ) throws(RecordError) -> RecordBatch {
    var header = header
    header.recordCount = selection.count
    // The time of the append holds for all records, whichever remain.
    if !header.attributes.isLogAppendTime { header.maxTimestamp = selection.latest }
    return try sealed(header, payload: payload)
  }

  private func withHorizon(
    _ header: RecordBatchHeader, _ payload: ByteBuffer, _ selection: Selection
  ) throws(RecordError) -> RecordBatch {
    var changed = header
    changed.baseTimestamp = now + tombstoneMilliseconds
    changed.attributes.hasDeleteHorizon = true
    var bytes = ByteBuffer(capacity: payload.count + Int(selection.count) * 5)
    var start = 0
    var records = RecordIterator(header, payload: payload.readable)
    while let record = try records.next() {
      let end = records.byteCount
      if selection.contains(start) {
        let encoded = payload.slice(from: start, count: end - start)
        let delta = record.timestamp &- changed.baseTimestamp
        try encoded.withReadableBytes { encoded throws(RecordError) in
          try RecordEncoding.append(encoded, timestampDelta: delta, to: &bytes)
        }
      }
      start = end
    }
    return try sealed(changed, selection, payload: bytes)
  }

  private func sealed(_ header: RecordBatchHeader, payload: ByteBuffer) throws(RecordError) -> RecordBatch {
    guard let compression = header.attributes.compression else {
      throw .unsupportedCompression(header.attributes.compressionCode)
    }
    var header = header
    let headerBytes = RecordBatchHeader.byteCount
    let capacity =
      headerBytes + max(payload.count, BatchFinalizer.bound(compression, recordBytes: payload.count))
    var bytes = ByteBuffer(capacity: capacity)
    let context = context
    try bytes.withWritableBytes(minimum: capacity) { memory throws(RecordError) in
      guard let start = memory.baseAddress else { return 0 }
      let body = UnsafeMutableRawBufferPointer(rebasing: memory[headerBytes..<capacity])
      let count = try payload.withReadableBytes { records throws(RecordError) in
        if !records.isEmpty,
          let count = try BatchFinalizer.compress(compression, records: records, into: body, context: context)
        {
          return count
        }
        header.attributes.compression = Compression.none
        body.copyMemory(from: records)
        return records.count
      }
      BatchFinalizer.seal(&header, recordBytes: count, at: start)
      return headerBytes + count
    }
    return RecordBatch(trusted: header, bytes: bytes)
  }
}
