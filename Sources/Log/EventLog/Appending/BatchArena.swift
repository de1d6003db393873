import Core

/// A batch in an arena whose records are encoded and whose header is not yet stored.
struct BatchDraft {
  /// Position of the header in the arena.
  let start: Int
  /// The header, which is complete except for the length and the checksum.
  var header: RecordBatchHeader
  var recordBytes = 0
  /// False for the batches of idempotent producers, and for batches that a client has encoded.
  let takesMoreAppends: Bool
  /// True if a client has encoded the batch: it is stored as it is.
  var isEncoded = false

  var end: Int { start + RecordBatchHeader.byteCount + recordBytes }
}

/// Memory in which appends are encoded as batches.
///
/// Appends of several callers share a batch while it is small. The records of one append are never split,
/// because recovery truncates between batches and an append is atomic. Callers fill one arena while the
/// writer thread writes another.
///
/// The raw memory has one owner at a time: the append queue under its lock, or the writer thread.
struct BatchArena: ~Copyable {
  private(set) var memory: UnsafeMutableRawPointer
  private(set) var capacity: Int
  private(set) var drafts: ContiguousArray<BatchDraft> = []

  /// The size at which a batch takes no further appends. Readers decode whole batches, so small batches let
  /// them seek more precisely, while large batches cost less per record.
  static let sharedBatchBytes = 64 << 10

  init(capacity: Int) {
    memory = .allocate(byteCount: capacity, alignment: 64)
    self.capacity = capacity
  }

  deinit { memory.deallocate() }

  /// The size of all batches in the arena, including their headers.
  var usedBytes: Int { drafts.last?.end ?? 0 }
  var isEmpty: Bool { drafts.isEmpty }

  /// The position and size of an append in the arena.
  struct Placement {
    let recordBytes: Int
    let sharesBatch: Bool
    var addedBytes: Int { recordBytes + (sharesBatch ? 0 : RecordBatchHeader.byteCount) }
    var batchBytes: Int { recordBytes + RecordBatchHeader.byteCount }
  }

  /// Decides whether an append joins the last batch, and computes its size.
  borrowing func placement(
    of records: UnsafeBufferPointer<Record>, now: Int64, beginsBatch: Bool, batchBytesMaximum: Int
  ) -> Placement {
    if !beginsBatch, let last = drafts.last, last.takesMoreAppends {
      let count = Int(last.header.recordCount)
      let bytes = Self.byteCount(
        of: records, now: now, baseTimestamp: last.header.baseTimestamp, firstDelta: count)
      if last.recordBytes + bytes <= Swift.min(Self.sharedBatchBytes, batchBytesMaximum)
        - RecordBatchHeader.byteCount
      {
        return Placement(recordBytes: bytes, sharesBatch: true)
      }
    }
    let base = records[0].timestamp ?? now
    return Placement(
      recordBytes: Self.byteCount(of: records, now: now, baseTimestamp: base, firstDelta: 0),
      sharesBatch: false)
  }

  /// Encodes an append as `placement(of:)` decided.
  mutating func add(
    _ records: UnsafeBufferPointer<Record>, placement: Placement, at offset: Int64, now: Int64,
    producer: ProducerSequence?, leaderEpoch: Int32, timestampType: TopicSettings.TimestampType = .createTime
  ) {
    grow(toHold: usedBytes + placement.addedBytes)
    if !placement.sharesBatch {
      let base = records[0].timestamp ?? now
      var header = RecordBatchHeader(
        baseOffset: offset, leaderEpoch: leaderEpoch, lastOffsetDelta: -1, baseTimestamp: base,
        maxTimestamp: base, recordCount: 0)
      header.attributes.isLogAppendTime = timestampType == .appendTime
      if let producer {
        header.producerID = producer.id
        header.producerEpoch = producer.epoch
        header.baseSequence = producer.sequence
      }
      drafts.append(BatchDraft(start: usedBytes, header: header, takesMoreAppends: producer == nil))
    }
    let index = drafts.count - 1
    var draft = drafts[index]
    precondition(!draft.isEncoded, "a batch that a client has encoded gets no further records")
    precondition(draft.header.nextOffset == offset, "the records of a batch have consecutive offsets")
    var target = memory + draft.end
    var delta = draft.header.recordCount
    var latest = draft.header.maxTimestamp
    // Iterating by index avoids copying each record, which would retain and release its buffers.
    for index in records.indices {
      let timestamp = records[index].timestamp ?? now
      latest = Swift.max(latest, timestamp)
      target += RecordEncoding.encode(
        records[index], timestampDelta: timestamp &- draft.header.baseTimestamp, offsetDelta: delta,
        to: target)
      delta += 1
    }
    draft.recordBytes += placement.recordBytes
    precondition(memory + draft.end == target, "records take the bytes that were counted")
    draft.header.maxTimestamp = draft.header.attributes.isLogAppendTime ? now : latest
    draft.header.recordCount = delta
    draft.header.lastOffsetDelta = delta - 1
    drafts[index] = draft
  }

  /// Adds a batch that a client has encoded, and sets its offset and leader epoch. The checksum covers
  /// neither field.
  mutating func add(_ batch: RecordBatch, at offset: Int64, leaderEpoch: Int32) {
    var header = batch.header
    header.baseOffset = offset
    header.leaderEpoch = leaderEpoch
    precondition(
      drafts.last?.header.nextOffset ?? offset == offset, "queued batches have consecutive offsets")
    let start = usedBytes
    grow(toHold: start + header.totalBytes)
    batch.bytes.withReadableBytes { bytes in
      UnsafeMutableRawBufferPointer(start: memory + start, count: bytes.count).copyMemory(from: bytes)
    }
    header.store(to: memory + start)
    drafts.append(
      BatchDraft(
        start: start, header: header, recordBytes: header.totalBytes - RecordBatchHeader.byteCount,
        takesMoreAppends: false, isEncoded: true))
  }

  /// Removes the batches, and shrinks memory that was mostly unused.
  mutating func clear() {
    let used = usedBytes
    drafts.removeAll(keepingCapacity: drafts.capacity <= 4096)
    if capacity > Self.idleCapacity && used < capacity / 8 { replaceMemory(capacity / 2) }
  }

  /// Memory that an idle partition keeps.
  static let idleCapacity = 64 << 10

  private mutating func grow(toHold bytes: Int) {
    if bytes <= capacity { return }
    replaceMemory(Swift.max(bytes, capacity * 2))
  }

  private mutating func replaceMemory(_ bytes: Int) {
    precondition(bytes >= usedBytes, "the new memory holds all queued batches")
    let newMemory = UnsafeMutableRawPointer.allocate(byteCount: bytes, alignment: 64)
    newMemory.copyMemory(from: memory, byteCount: usedBytes)
    memory.deallocate()
    memory = newMemory
    capacity = bytes
  }

  private static func byteCount(
    of records: UnsafeBufferPointer<Record>, now: Int64, baseTimestamp: Int64, firstDelta: Int
  ) -> Int {
    var bytes = 0
    var delta = Int32(truncatingIfNeeded: firstDelta)
    for index in records.indices {
      bytes += RecordEncoding.byteCount(
        records[index], timestampDelta: (records[index].timestamp ?? now) &- baseTimestamp, offsetDelta: delta
      )
      delta += 1
    }
    return bytes
  }
}
