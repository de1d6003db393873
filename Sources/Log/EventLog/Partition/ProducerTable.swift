/// The recent appends of a partition's idempotent producers, by which duplicates and lost appends are
/// detected. It is restored from a snapshot and the headers of the batches after it.
struct ProducerTable {
  struct Stored: Equatable {
    let firstSequence: Int32
    let lastSequence: Int32
    let lastOffset: Int64

    /// The number of records, taking into account that sequence numbers wrap around to 0.
    var count: Int { Int((lastSequence &- firstSequence) & .max) + 1 }
    var firstOffset: Int64 { lastOffset - Int64(count) + 1 }
  }

  struct Entry {
    var epoch: Int16
    /// The producer's last appends, oldest first.
    var stored: [Stored]
    var latestTimestamp: Int64
    var latestOffset: Int64
    /// The first offset of the open transaction.
    var transactionStart: Int64?
  }

  /// The number of appends that are remembered for each producer. It equals the maximum number of requests
  /// that a Kafka producer has in flight.
  static let storedMaximum = 5

  private(set) var entries: [Int64: Entry] = [:]
  /// The first offsets of open transactions, by producer.
  private(set) var openTransactions: [Int64: Int64] = [:]
  private let entriesMaximum: Int

  init(entriesMaximum: Int) { self.entriesMaximum = entriesMaximum }

  enum SequenceCheck: Equatable {
    case new
    case duplicate(firstOffset: Int64)
    case refused(LogError)
  }

  /// Checks a sequence without recording it.
  ///
  /// - Parameter acceptsUnknown: a producer that the table does not know may begin with any sequence, as with
  ///   Kafka: its earlier appends may have been deleted, or its entry evicted.
  func evaluate(_ producer: ProducerSequence, count: Int, acceptsUnknown: Bool = false) -> SequenceCheck {
    guard let entry = entries[producer.id] else {
      return acceptsUnknown ? .new : checkFirst(producer, count)
    }
    if producer.epoch < entry.epoch {
      return .refused(
        .producerFenced(id: producer.id, epoch: producer.epoch, currentEpoch: entry.epoch))
    }
    if producer.epoch > entry.epoch { return checkFirst(producer, count) }
    let lastSequence = Self.sequence(producer.sequence, plus: count - 1)
    if let same = entry.stored.first(where: {
      $0.firstSequence == producer.sequence && $0.lastSequence == lastSequence
    }) {
      return .duplicate(firstOffset: same.firstOffset)
    }
    guard let last = entry.stored.last else { return checkFirst(producer, count) }
    let expected = Self.sequence(last.lastSequence, plus: 1)
    if producer.sequence == expected { return .new }
    // A sequence that is behind by less than half of all sequence numbers is an old duplicate.
    let behind = (expected &- producer.sequence) & .max
    if behind < 1 << 30 {
      return .refused(.sequenceTooOld(producer: producer.id, sequence: producer.sequence))
    }
    return .refused(.sequenceGap(producer: producer.id, expected: expected, got: producer.sequence))
  }

  private func checkFirst(_ producer: ProducerSequence, _ count: Int) -> SequenceCheck {
    if producer.sequence == 0 { return .new }
    return .refused(.sequenceGap(producer: producer.id, expected: 0, got: producer.sequence))
  }

  /// Records a batch that was accepted, or read from the log.
  mutating func note(_ header: RecordBatchHeader) {
    if header.producerID < 0 { return }
    var entry =
      entries[header.producerID]
      ?? Entry(epoch: header.producerEpoch, stored: [], latestTimestamp: 0, latestOffset: 0)
    if header.producerEpoch > entry.epoch { entry.stored.removeAll() }
    if header.attributes.isControl {
      entry.transactionStart = nil
      openTransactions[header.producerID] = nil
    } else if header.attributes.isTransactional && entry.transactionStart == nil {
      entry.transactionStart = header.baseOffset
      openTransactions[header.producerID] = header.baseOffset
    }
    entry.epoch = header.producerEpoch
    entry.latestTimestamp = header.maxTimestamp
    entry.latestOffset = header.lastOffset
    // Control batches carry a producer and an epoch, but no sequence.
    if header.baseSequence >= 0 {
      if entry.stored.count == Self.storedMaximum { entry.stored.removeFirst() }
      entry.stored.append(
        Stored(
          firstSequence: header.baseSequence, lastSequence: header.lastSequence,
          lastOffset: header.lastOffset))
    }
    entries[header.producerID] = entry
    if entries.count > entriesMaximum { evictLeastRecent() }
  }

  private mutating func evictLeastRecent() {
    // Evicts a tenth at once, to amortize the sorting.
    let oldest = entries.filter { $0.value.transactionStart == nil }.sorted {
      $0.value.latestOffset < $1.value.latestOffset
    }
    .prefix(Swift.max(1, entriesMaximum / 10))
    for (id, _) in oldest { entries[id] = nil }
  }

  /// The transaction that a control batch aborts; nil if the batch commits, or if the producer has no open
  /// transaction.
  ///
  /// - Parameter batch: the bytes of the batch.
  func abortedTransaction(
    endedBy header: RecordBatchHeader, _ batch: UnsafeRawBufferPointer
  ) -> AbortedTransaction? {
    guard let start = openTransactions[header.producerID], ControlRecord.isAbort(batch) else { return nil }
    let others = openTransactions.filter { $0.key != header.producerID }.values.min()
    return AbortedTransaction(
      producerID: header.producerID, firstOffset: start, lastOffset: header.lastOffset,
      lastStableOffset: others ?? header.nextOffset)
  }

  /// The end of the transaction that a control batch ends; nil if the producer has no open transaction.
  func transactionEnd(at header: RecordBatchHeader, _ batch: UnsafeRawBufferPointer) -> TransactionEnd? {
    openTransactions[header.producerID].map {
      TransactionEnd(
        first: $0, marker: header.lastOffset, aborted: abortedTransaction(endedBy: header, batch))
    }
  }

  /// The first offset of the oldest transaction that is open for readers. A transaction stays open for
  /// readers until its end marker is committed.
  func firstOpenTransaction(despite uncommitted: [TransactionEnd]) -> Int64? {
    uncommitted.reduce(openTransactions.values.min()) { min($0 ?? .max, $1.first) }
  }

  /// Adds to a sequence number, which has 31 bits.
  static func sequence(_ sequence: Int32, plus count: Int) -> Int32 {
    Int32(truncatingIfNeeded: (Int64(sequence) + Int64(count)) & Int64(Int32.max))
  }

  // MARK: Snapshots

  /// The entries of a snapshot. Kafka's format has space only for the last append of each producer.
  var snapshot: [ProducerSnapshot.Entry] {
    entries.sorted { $0.key < $1.key }.map { id, entry in
      let last = entry.stored.last
      return ProducerSnapshot.Entry(
        producerID: id, epoch: entry.epoch, lastSequence: last?.lastSequence ?? -1,
        lastOffset: last?.lastOffset ?? -1, offsetDelta: Int32(truncatingIfNeeded: (last?.count ?? 1) - 1),
        timestamp: entry.latestTimestamp, coordinatorEpoch: -1,
        currentTransactionFirstOffset: entry.transactionStart ?? -1)
    }
  }

  init(_ snapshot: ProducerSnapshot, entriesMaximum: Int) {
    self.init(entriesMaximum: entriesMaximum)
    for entry in snapshot.entries {
      var stored: [Stored] = []
      if entry.lastSequence >= 0 {
        stored.append(
          Stored(
            firstSequence: Self.sequence(entry.lastSequence, plus: -Int(entry.offsetDelta)),
            lastSequence: entry.lastSequence, lastOffset: entry.lastOffset))
      }
      let start = entry.currentTransactionFirstOffset >= 0 ? entry.currentTransactionFirstOffset : nil
      openTransactions[entry.producerID] = start
      entries[entry.producerID] = Entry(
        epoch: entry.epoch, stored: stored, latestTimestamp: entry.timestamp, latestOffset: entry.lastOffset,
        transactionStart: start)
    }
  }
}
