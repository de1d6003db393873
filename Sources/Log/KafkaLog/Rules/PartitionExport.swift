import Core
import EventLog
import KafkaClient

/// A converter of the batches of a node's partition into records for Kafka. `PartitionImport` turns them
/// back.
struct PartitionExport {
  /// The bounds after the exported records. Their Kafka offsets are still those from before the export.
  private(set) var bounds: PartitionBounds
  private(set) var records: [Record] = []
  var splitter = RecordSplitter()
  private let events: CloudEventSource

  init(_ bounds: PartitionBounds, of partition: PartitionID) {
    self.bounds = bounds
    events = CloudEventSource(partition, topicID: bounds.topicID)
  }

  /// - Parameters:
  ///   - isHidden: true for the batches that readers of committed records skip. They stay out of Kafka, where other programs would
  ///     see them.
  ///   - now: in milliseconds since 1970.
  mutating func add(_ batch: RecordBatch, epoch: Int32, startsSegment: Bool, isHidden: Bool, now: Int64)
    throws(RecordError)
  {
    let header = batch.header
    let from = bounds.end
    // A request to delete records may have put the first offset in the middle of a batch.
    let stored = isHidden ? [] : try batch.records().filter { $0.offset >= from }
    let isIntact = !header.lacksRecords(from: header.baseOffset)
    // A repair puts a batch without records at a lost end.
    if header.baseOffset > from || header.recordCount == 0 && !isIntact {
      bounds.endsInGap = bounds.endsInGap || !bounds.isCompacted
      bounds.omitted = 0
    }
    bounds.end = max(from, header.baseOffset)
    if Int64(stored.count) != header.nextOffset - from {
      bounds.sparseEnd = max(bounds.sparseEnd, header.nextOffset)
    }
    if !stored.isEmpty {
      bounds.totals.add(bytes: header.totalBytes, timestamp: header.maxTimestamp, now: now)
      if Self.producer(of: header) != nil { bounds.producersEnd = header.nextOffset }
    }
    for (index, entry) in stored.enumerated() {
      var stamp = RecordStamp(
        topicID: bounds.topicID, offset: entry.offset, epoch: epoch, timestamp: entry.timestamp,
        endsBatch: index == stored.count - 1, startsSegment: startsSegment && index == 0,
        followsGap: exchange(&bounds.endsInGap, with: false))
      skip(to: entry.offset, isIntact: isIntact)
      bounds.end += 1
      stamp.totals = bounds.totals
      stamp.omitted = exchange(&bounds.omitted, with: 0)
      if stamp.endsBatch { stamp.producer = Self.producer(of: header) }
      var record = entry.record
      record.timestamp = entry.timestamp > 0 ? min(entry.timestamp, now) : now
      splitter.append(record, adding: events.missingAttributes(of: entry), stamp, &bounds, to: &records)
    }
    skip(to: header.nextOffset, isIntact: isIntact)
    bounds.epoch = epoch
  }

  /// Skips offsets that get no record in Kafka.
  ///
  /// - Parameter isIntact: false if their batch has lost records to a compaction or a repair.
  private mutating func skip(to offset: Int64, isIntact: Bool) {
    if offset > bounds.end { bounds.omitted = isIntact ? bounds.omitted + offset - bounds.end : 0 }
    bounds.end = offset
  }

  private static func producer(of header: RecordBatchHeader) -> RecordStamp.Producer? {
    guard header.producerID >= 0, header.producerEpoch >= 0, header.baseSequence >= 0 else { return nil }
    return RecordStamp.Producer(
      sequence: ProducerSequence(
        id: header.producerID, epoch: header.producerEpoch, sequence: header.baseSequence),
      recordCount: header.lastOffsetDelta + 1)
  }
}
