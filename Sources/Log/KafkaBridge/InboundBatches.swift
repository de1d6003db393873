import Core
import EventLog

/// A batcher that divides the records of a source partition into batches for the local log.
///
/// The position travels in the last record of each batch, so that both are appended or neither. Producer
/// sequences count the appended records; source offsets have gaps.
struct InboundBatches: Sendable {
  struct Batch: Sendable {
    var records: [Record]
    let producer: ProducerSequence
    /// The source offsets of the records.
    var sources: [Int64] = []
    /// The position after the batch. Its target offset is known after the append.
    var position: BridgePosition
  }

  static let recordsMaximum = 500
  static let bytesMaximum = 1 << 20
  /// An estimate of a record's offset, timestamp and lengths.
  private static let recordOverhead = 32
  /// Space for the header with the position.
  private static let positionBytes = 640

  let key: BridgeKey
  /// The ids of the two clusters.
  let localID: String
  let sourceID: String
  private(set) var position: BridgePosition

  init(_ key: BridgeKey, localID: String, sourceID: String, from position: BridgePosition) {
    self.key = key
    self.localID = localID
    self.sourceID = sourceID
    self.position = position
  }

  /// Takes the next records of the partition.
  ///
  /// - Parameter bytesMaximum: the batch limit of the local topic.
  mutating func add(_ stored: [StoredRecord], bytesMaximum: Int) -> [Batch] {
    let limit = max(1, min(Self.bytesMaximum, bytesMaximum) - Self.positionBytes)
    var batches: [Batch] = []
    var bytes = 0
    var lastRecords: [StoredRecord] = []
    for stored in stored where stored.offset >= position.source {
      position.source = stored.offset + 1
      guard let record = local(stored) else {
        // Move the position past a dropped record, so that the record is not read again.
        if !batches.isEmpty { batches[batches.count - 1].position.source = position.source }
        continue
      }
      let size = Self.bytes(of: record)
      let producer = position.producer ?? ProducerSequence(id: 0, sequence: 0)
      if batches.isEmpty || bytes + size > limit
        || batches[batches.count - 1].records.count == Self.recordsMaximum
      {
        batches.append(Batch(records: [], producer: producer, position: position))
        lastRecords.append(stored)
        bytes = 0
      }
      lastRecords[batches.count - 1] = stored
      bytes += size
      position.producer = producer.advanced(by: 1)
      batches[batches.count - 1].records.append(record)
      batches[batches.count - 1].sources.append(stored.offset)
      batches[batches.count - 1].position = position
    }
    for index in batches.indices {
      position.last = RecordFingerprint(lastRecords[index])
      batches[index].position.last = position.last
      let header = RecordHeader(key: BridgeNames.position, value: batches[index].position.header(for: key))
      batches[index].records[batches[index].records.count - 1].headers.append(header)
    }
    return batches
  }

  /// Sets the position after an appended batch.
  mutating func advance(to position: BridgePosition) { self.position = position }

  /// Sets the offset after the last appended record.
  mutating func noteTarget(_ target: Int64) { position.target = target }

  mutating func replaceProducer(with producer: ProducerSequence) { position.producer = producer }

  /// Continues after a position that was read to without a record, such as the end of a transaction.
  mutating func skip(to source: Int64) { position.source = max(position.source, source) }

  /// True if the record was first appended to the local log.
  func isFromTarget(_ stored: StoredRecord) -> Bool {
    guard let origin = stored.record.headers.first(where: { $0.key.hasSameBytes(as: BridgeNames.origin) })
    else {
      return false
    }
    return origin.value == ByteBuffer(localID)
  }

  /// Converts a record for the local log; nil if the record originally came from the local log.
  private func local(_ stored: StoredRecord) -> Record? {
    if isFromTarget(stored) { return nil }
    var record = stored.record
    record.timestamp = stored.timestamp
    record.headers.removeAll { $0.key.hasSameBytes(as: BridgeNames.position) }
    if record.headers.contains(where: { $0.key.hasSameBytes(as: BridgeNames.origin) }) { return record }
    record.headers.append(RecordHeader(key: BridgeNames.origin, value: ByteBuffer(sourceID)))
    return record
  }

  private static func bytes(of record: Record) -> Int {
    record.headers.reduce(recordOverhead + (record.key?.count ?? 0) + (record.value?.count ?? 0)) {
      $0 + $1.key.utf8.count + ($1.value?.count ?? 0) + 4
    }
  }
}

extension ProducerSequence {
  /// Advances the sequence number, which has 31 bits and wraps around to 0.
  func advanced(by count: Int) -> ProducerSequence {
    let next = (Int64(sequence) + Int64(count)) & Int64(Int32.max)
    return ProducerSequence(id: id, epoch: epoch, sequence: Int32(truncatingIfNeeded: next))
  }
}
