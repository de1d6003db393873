import EventLog
import KafkaClient
import Runtime

/// A copier that appends the records of a source partition to the local partition with the same number.
struct InboundPartition: Sendable {
  /// Batches between two pairs of offsets.
  private static let batchesPerPair = 100

  let id: BridgeProgress.Partition
  let key: BridgeKey
  let partition: Partition
  private let offsets: Partition
  private var batches: InboundBatches
  private var batchesSincePair = batchesPerPair
  /// Records and bytes that were appended since the last report.
  var copied = 0
  var bytes = 0
  /// Records that were left out since the last report, because they came from the local log.
  var skipped = 0

  /// The fingerprint of the last record that an earlier run copied, until that record has been read again.
  var unconfirmed: RecordFingerprint?

  var position: BridgePosition { batches.position }
  /// The source offset to read from.
  var start: Int64 { unconfirmed?.offset ?? position.source }

  /// - Parameters:
  ///   - offsets: the partition for pairs of offsets.
  ///   - position: the result of an earlier run, or a new position.
  init(
    _ key: BridgeKey, in partition: Partition, offsets: Partition, clusters: BridgedClusters,
    from position: BridgePosition
  ) {
    id = BridgeProgress.Partition(topic: key.topic, index: key.partition)
    self.key = key
    self.partition = partition
    self.offsets = offsets
    var position = position
    position.producer = position.producer ?? Self.newProducer()
    batches = InboundBatches(
      key, localID: clusters.localID, sourceID: clusters.remoteID, from: position)
  }

  private static func newProducer() -> ProducerSequence {
    ProducerSequence(id: Int64.random(in: ReservedNames.producerIDs), sequence: 0)
  }

  /// Appends the records that follow the position.
  mutating func append(_ records: [StoredRecord]) async throws(BridgeError) {
    try unconfirmed?.require(among: records, of: id)
    unconfirmed = nil
    let returning = records.count { $0.offset >= position.source && batches.isFromTarget($0) }
    while true {
      var next = batches
      let pending = next.add(records, bytesMaximum: partition.settings.batchBytesMaximum)
      if try await append(pending) {
        next.noteTarget(batches.position.target)
        batches = next
        skipped += returning
        return
      }
      // The log has forgotten the producer, because many others were active since. A new producer begins at
      // sequence 0.
      batches.replaceProducer(with: Self.newProducer())
    }
  }

  /// Continues after offsets without records.
  mutating func skip(to source: Int64) {
    unconfirmed = nil
    batches.skip(to: source)
  }

  /// Appends batches. Returns false if the log does not know the producer. The position is then after the
  /// appended batches.
  private mutating func append(_ pending: [InboundBatches.Batch]) async throws(BridgeError) -> Bool {
    for batch in pending {
      let receipt: AppendReceipt?
      do {
        receipt = try await partition.append(batch.records, AppendOptions(producer: batch.producer))
      } catch {
        switch error {
        case .sequenceGap(_, expected: 0, _): return false
        // The batch was appended by a run whose position was lost, in part or as a whole; or one of its
        // records is refused, and the other records are not.
        case .sequenceTooOld, .batchTooLarge, .recordTooLarge, .tooManyHeaders, .keyRequired:
          receipt = try await appendSingly(batch)
        default: throw .log(error)
        }
      }
      copied += batch.records.count
      bytes += batch.records.reduce(0) { $0 + $1.contentBytes }
      var position = batch.position
      if let receipt { position.target = receipt.next.value }
      batches.advance(to: position)
      if let receipt, !receipt.isDuplicate { try await pair(batch, receipt) }
    }
    return true
  }

  /// Appends the records one by one. Records that were appended before are recognized by their sequence.
  private func appendSingly(_ batch: InboundBatches.Batch) async throws(BridgeError) -> AppendReceipt? {
    var last: AppendReceipt?
    for (index, record) in batch.records.enumerated() {
      do {
        last = try await partition.append(
          [record], AppendOptions(producer: batch.producer.advanced(by: index)))
      } catch {
        switch error {
        case .sequenceTooOld: continue
        case .batchTooLarge, .recordTooLarge, .tooManyHeaders, .keyRequired:
          throw .refused(
            topic: key.topic, partition: key.partition, offset: batch.sources[index],
            reason: error.description)
        default: throw .log(error)
        }
      }
    }
    return last
  }

  private mutating func pair(
    _ batch: InboundBatches.Batch, _ receipt: AppendReceipt
  ) async throws(BridgeError) {
    batchesSincePair += 1
    guard batchesSincePair >= Self.batchesPerPair, batch.records.count == receipt.count else { return }
    batchesSincePair = 0
    let record = OffsetPair(source: batch.sources[0], target: receipt.first.value).record(for: key)
    _ = try await local { () throws(LogError) in try await offsets.append(record, .written) }
  }
}
