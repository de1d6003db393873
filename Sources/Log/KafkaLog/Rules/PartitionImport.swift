import Core
import EventLog
import LogReplication

/// A state machine that continues a node's partition with the committed records that a consumer reads from
/// Kafka. It does no I/O.
///
/// A node stores no Kafka offsets. It guesses where its end lies, from the number of records that it lacks,
/// and goes further back until it meets a record that it has.
struct PartitionImport {
  enum Start {
    case read(PartitionImport)
    /// The node empties the partition, lets it begin at this offset, and starts again.
    case reset(to: Int64)
    /// The node has records beyond the bounds. The marker of the bounds' last change may be late, or else
    /// Kafka has lost records.
    case wait
  }

  struct Batch {
    let batch: RecordBatch
    let startsSegment: Bool
    /// The offsets before the batch that a repair has given up.
    let gap: Range<Int64>?
  }

  /// The leader has deleted the next records while the node was reading. The node starts again, after those
  /// records.
  struct Overtaken: Error, CustomStringConvertible {
    let partition: PartitionID

    var description: String { "the leader has deleted the next records of \(partition)" }
  }

  let partition: PartitionID
  let topicID: UUID
  /// The Kafka offset of the next record.
  private(set) var position: Int64
  /// True if `position` has moved back. Records are ignored until the consumer has followed it.
  var needsSeek = false
  /// The offset after the last complete batch.
  private(set) var end: Int64
  /// Complete batches, for the caller to take.
  var batches: [Batch] = []
  /// The number of records that other programs have written.
  var foreignRecords = 0

  /// The offset and epoch of the node's last record at the start, if Kafka must have the same record.
  private let lastKnown: (offset: Int64, epoch: Int32)?
  /// The distance of the guess from Kafka's end; nil once the consumer is known to be early enough.
  private var guess: Int64?
  private var pending: [StoredRecord] = []
  private var firstStamp: RecordStamp?
  private var joiner = RecordJoiner()

  private var next: Int64 { pending.last.map { $0.offset + 1 } ?? end }

  /// - Parameters:
  ///   - local: the state of the node's partition, which has only committed records.
  ///   - isOutdated: true if Kafka may have removed tombstones that the node has not seen.
  static func start(
    _ partition: PartitionID, from local: ReplicaProgress, to bounds: PartitionBounds, isOutdated: Bool
  ) throws -> Start {
    if local.end > bounds.end { return .wait }
    let missesTombstones = local.end < bounds.purgedEnd || isOutdated && bounds.isCompacted
    if local.end < bounds.first || missesTombstones && local.end > bounds.first && local.end < bounds.end {
      return .reset(to: bounds.first)
    }
    let isComparable = local.end > max(local.first, bounds.sparseEnd)
    var started = PartitionImport(
      partition: partition, topicID: bounds.topicID, position: bounds.kafkaFirst, end: local.end,
      lastKnown: isComparable ? (local.end - 1, local.lastEpoch) : nil)
    if local.end == bounds.end {
      try started.compare(offset: bounds.end - 1, epoch: bounds.epoch)
      started.position = bounds.kafkaEnd
    } else if local.end > bounds.first {
      // A record takes two offsets if it is alone in its transaction.
      started.place(2 * (bounds.end - local.end) + 16, before: bounds)
    }
    return .read(started)
  }

  /// Returns an import that reads the records from an offset within the bounds.
  ///
  /// - Parameter position: the Kafka offset after the earlier records; nil to guess it.
  static func reading(
    _ partition: PartitionID, from offset: Int64, at position: Int64?, _ bounds: PartitionBounds
  ) -> PartitionImport {
    var started = PartitionImport(
      partition: partition, topicID: bounds.topicID, position: position ?? bounds.kafkaFirst, end: offset,
      lastKnown: nil)
    if position == nil && offset > bounds.first {
      started.place(2 * (bounds.end - offset) + 16, before: bounds)
    }
    return started
  }

  /// Removes and returns the batches that end at or before `limit`. Later batches stay for the next call.
  mutating func takeWholeBatches(upTo limit: Int64) -> [Batch] {
    let taken = Array(batches.prefix { $0.batch.header.nextOffset <= limit })
    batches.removeFirst(taken.count)
    return taken
  }

  /// Takes the complete batches, cut off at an offset.
  mutating func takeBatches(before limit: Int64) throws -> [RecordBatch] {
    try exchange(&batches, with: []).map(\.batch).filter { $0.header.baseOffset < limit }.map { batch in
      guard batch.header.nextOffset > limit else { return batch }
      let offsets = batch.header.baseOffset..<limit
      let epoch = batch.header.leaderEpoch
      let records = batch.header.attributes.isControl ? [] : try batch.records().filter { $0.offset < limit }
      let cut =
        records.isEmpty && batch.header.recordCount > 0
        ? try Self.marker(covering: offsets, epoch: epoch)
        : try RecordBatch(read: records, covering: offsets, leaderEpoch: epoch)
      return batch.header.attributes.hasErasedRecords ? cut.markedAsIntact : cut
    }
  }

  private mutating func place(_ distance: Int64, before bounds: PartitionBounds) {
    position = max(bounds.kafkaFirst, bounds.kafkaEnd - distance)
    guess = position == bounds.kafkaFirst ? nil : distance
  }

  /// Moves further back if the position was a guess. Returns false if it was not.
  mutating func guessAgain(_ bounds: PartitionBounds) -> Bool {
    guard let guess else { return false }
    place(guess * 4, before: bounds)
    needsSeek = true
    return true
  }

  /// Handles a record from Kafka.
  ///
  /// - Parameter stored: the record, with its offset in Kafka.
  mutating func take(_ stored: StoredRecord, _ bounds: PartitionBounds) throws {
    if needsSeek || stored.offset < position { return }
    position = stored.offset + 1
    guard let stamp = RecordStamp(of: stored.record) else { return foreignRecords += 1 }
    // Skip a record that belongs to a later topic of the same name.
    guard stamp.topicID == topicID else { return }
    if stamp.offset < next {
      guess = nil
      return try compare(offset: stamp.offset, epoch: stamp.epoch)
    }
    guard !guessAgain(bounds), var record = try original(of: stored.record, stamp, bounds) else { return }
    if stamp.offset > next {
      try requireSparse(before: stamp.offset, bounds)
      try endBatch(by: nil)
    }
    record.timestamp = stamp.timestamp
    pending.append(StoredRecord(offset: stamp.offset, timestamp: stamp.timestamp, record: record))
    firstStamp = firstStamp ?? stamp
    if stamp.endsBatch { try endBatch(by: stamp.producer) }
  }

  /// Returns the log's record for a record from Kafka. The result is nil for a part, and for a record whose
  /// parts compaction has begun to remove, which a later record has replaced.
  private mutating func original(of record: Record, _ stamp: RecordStamp, _ bounds: PartitionBounds) throws
    -> Record?
  {
    guard let part = stamp.part else { return stamp.original(of: record) }
    if part.number > 0 {
      joiner.add(record.value, number: part.number, of: stamp.offset)
      return nil
    }
    let joined = try joiner.close(count: part.count, of: stamp.offset)
    if joined == nil && !bounds.isCompacted { throw loss(before: stamp.offset + 1, bounds) }
    return joined
  }

  /// Records that the consumer has read everything before a Kafka offset.
  mutating func noteEnd(_ offset: Int64) {
    if !needsSeek { position = max(position, offset) }
  }

  /// Extends the partition to the end of the bounds if the consumer has passed them. Compaction may have
  /// removed the last records, and their offsets must not be given out again.
  mutating func complete(_ bounds: PartitionBounds) throws {
    guard !needsSeek, position >= bounds.kafkaEnd, next <= bounds.end, end < bounds.end,
      !guessAgain(bounds)
    else { return }
    if next < bounds.end { try requireSparse(before: bounds.end, bounds) }
    try endBatch(by: nil)
    for (limit, isOmitted) in [(bounds.end - bounds.omitted, false), (bounds.end, true)] where end < limit {
      let offsets = max(end, limit - Int64(Int32.max))..<limit
      // Readers take a batch without records for a loss, and skip a marker.
      let filler =
        bounds.endsInGap && !isOmitted
        ? try RecordBatch(read: [], covering: offsets, leaderEpoch: bounds.epoch)
        : try Self.marker(covering: offsets, epoch: bounds.epoch)
      batches.append(Batch(batch: isOmitted ? filler.markedAsIntact : filler, startsSegment: false, gap: nil))
      end = limit
    }
  }

  /// The end of a transaction without records.
  private static func marker(covering offsets: Range<Int64>, epoch: Int32) throws -> RecordBatch {
    let marker = try RecordBatch(
      ending: .commit, producerID: .max, producerEpoch: 0, coordinatorEpoch: 0, timestamp: 0)
    var header = marker.header
    header.baseOffset = offsets.lowerBound
    header.lastOffsetDelta = Int32(offsets.count - 1)
    header.leaderEpoch = epoch
    return marker.replacingHeader(with: header)
  }

  private func requireSparse(before offset: Int64, _ bounds: PartitionBounds) throws {
    if offset > bounds.sparseEnd { throw loss(before: offset, bounds) }
  }

  private func loss(before offset: Int64, _ bounds: PartitionBounds) -> any Error {
    if next < bounds.first { return Overtaken(partition: partition) }
    return ReplicationError(
      "the Kafka cluster has lost the records of \(partition) from offset \(next) to \(offset - 1)")
  }

  private func compare(offset: Int64, epoch: Int32) throws {
    guard let lastKnown, lastKnown.offset == offset, lastKnown.epoch != epoch else { return }
    throw ReplicationError(
      "this node's \(partition) differs from the Kafka cluster's at offset \(offset), although it was committed"
    )
  }

  /// Completes the pending batch. A batch also covers the offsets before its records, because readers take a
  /// gap between two batches for a loss.
  private mutating func endBatch(by producer: RecordStamp.Producer?) throws {
    guard let first = firstStamp.take() else { return }
    let intact = max(end, first.offset - first.omitted)
    let offsets = max(first.followsGap ? intact : end, next - Int64(Int32.max))..<next
    let isWhole =
      producer.map { Int($0.recordCount) == offsets.count && offsets.count == pending.count } == true
    var batch = try RecordBatch(
      read: exchange(&pending, with: []), covering: offsets, leaderEpoch: first.epoch,
      producer: isWhole ? producer?.sequence : nil)
    if intact <= offsets.lowerBound && offsets.lowerBound < first.offset { batch = batch.markedAsIntact }
    let gap = first.followsGap && intact > end ? end..<intact : nil
    batches.append(Batch(batch: batch, startsSegment: first.startsSegment, gap: gap))
    end = offsets.upperBound
  }
}

extension RecordBatch {
  /// A copy whose offsets without records count as neither lost nor compacted.
  fileprivate var markedAsIntact: RecordBatch {
    var changed = header
    changed.attributes.hasErasedRecords = true
    return replacingHeader(with: changed)
  }
}
