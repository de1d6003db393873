import Core
import KafkaProtocol

/// The transactions of one transactional id: the producer that may use it, and its open transaction. A state machine
/// without I/O and clocks. Times are in milliseconds since 1970.
struct ProducerTransaction: Sendable {
  /// Raw values as they are stored, in Kafka's format.
  enum Status: Int8, CaseIterable, Sendable {
    case empty
    case ongoing
    /// The outcome is decided. Markers are being written.
    case prepareCommit, prepareAbort
    case completeCommit, completeAbort

    /// The name that admin clients show.
    var name: String {
      switch self {
      case .empty: "Empty"
      case .ongoing: "Ongoing"
      case .prepareCommit: "PrepareCommit"
      case .prepareAbort: "PrepareAbort"
      case .completeCommit: "CompleteCommit"
      case .completeAbort: "CompleteAbort"
      }
    }
  }

  let id: String
  private(set) var producerID: Int64
  private(set) var epoch: Int16
  private(set) var timeoutMs: Int32
  private(set) var status = Status.empty
  private(set) var partitions: Set<TopicPartition> = []
  private(set) var startedAt: Int64 = -1
  private(set) var updatedAt: Int64
  /// The producer ID of the last transaction, if its end has raised the epoch and no other transaction has begun.
  private var previousProducerID: Int64?
  /// Set if the markers of the decided transaction take the last epoch of the producer ID.
  private var nextProducerID: Int64?

  init(id: String, producerID: Int64, timeoutMs: Int32, now: Int64) {
    self.id = id
    self.producerID = producerID
    self.timeoutMs = timeoutMs
    epoch = 0
    updatedAt = now
  }

  /// An estimate of the memory. The minimum covers the partitions of a small transaction.
  var byteCount: Int {
    max(CoordinatorMemory.entryBytes, partitions.reduce(512) { $0 + 64 + $1.topic.utf8.count }) + 2
      * id.utf8.count
  }

  // MARK: Producers

  /// The highest epoch that a producer gets, which leaves one for markers. Then the producer gets a new id.
  private static let epochMaximum = Int16.max - 1

  /// Gives the transactional id to a new instance of its producer, and fences the former one. No transaction is open.
  mutating func begin(newProducerID: Int64, timeoutMs: Int32, now: Int64) {
    (producerID, epoch) = epoch < Self.epochMaximum ? (producerID, epoch + 1) : (newProducerID, 0)
    previousProducerID = nil
    self.timeoutMs = timeoutMs
    status = .empty
    partitions = []
    startedAt = -1
    updatedAt = now
  }

  /// The error for a request of a producer.
  func validate(producerID: Int64, epoch: Int16) -> KafkaError? {
    if producerID != self.producerID { return .invalidProducerIDMapping }
    return epoch == self.epoch ? nil : .producerFenced
  }

  // MARK: Transactions

  /// True if the outcome holds, and partitions may lack their markers.
  var isDecided: Bool { status == .prepareCommit || status == .prepareAbort }

  /// Adds partitions, and begins a transaction if none is open.
  ///
  /// - Returns: false if there is nothing to store.
  mutating func add(_ added: Set<TopicPartition>, now: Int64) -> Bool {
    if status == .ongoing && partitions.isSuperset(of: added) { return false }
    if status != .ongoing {
      status = .ongoing
      partitions = []
      startedAt = now
      previousProducerID = nil
    }
    partitions.formUnion(added)
    updatedAt = now
    return true
  }

  /// The step that a request to end the transaction needs.
  enum End {
    case decide
    /// The outcome was decided before.
    case done
    case refused(KafkaError)
  }

  /// In version 1 of the protocol, where all transactions of a producer have the same epoch.
  func end(committing: Bool) -> End {
    switch status {
    case .ongoing: .decide
    case .completeCommit, .prepareCommit: committing ? .done : .refused(.invalidTransactionState)
    case .completeAbort, .prepareAbort: committing ? .refused(.invalidTransactionState) : .done
    case .empty: .refused(.invalidTransactionState)
    }
  }

  /// In version 2 of the protocol (KIP-890), where each end raises the epoch. A repeated request has the epoch before, and a late
  /// one is fenced.
  func end(committing: Bool, producerID: Int64, epoch: Int16) -> End {
    let previousEpoch = previousProducerID == self.producerID ? self.epoch - 1 : Self.epochMaximum
    if producerID == previousProducerID && epoch == previousEpoch {
      guard committing == (status == .prepareCommit || status == .completeCommit) else {
        // A producer that commits an aborted transaction has exceeded its timeout.
        return .refused(committing ? .producerFenced : .invalidTransactionState)
      }
      return isDecided ? .refused(.concurrentTransactions) : .done
    }
    if let error = validate(producerID: producerID, epoch: epoch) { return .refused(error) }
    if isDecided { return .refused(.concurrentTransactions) }
    // An abort needs no open transaction: the batch that would have opened it may be on its way, and has to be fenced.
    return status == .ongoing || !committing ? .decide : .refused(.invalidTransactionState)
  }

  /// Raises the epoch for the markers of a transaction, so that all later requests of that transaction are refused.
  mutating func raiseEpoch(newProducerID: Int64) {
    previousProducerID = producerID
    epoch = min(epoch, Self.epochMaximum) + 1
    if epoch > Self.epochMaximum { nextProducerID = newProducerID }
  }

  mutating func decide(committing: Bool, now: Int64) {
    status = committing ? .prepareCommit : .prepareAbort
    updatedAt = now
  }

  /// Fences the producer and aborts its transaction, after records of it were found in partitions that this state does not know. Some
  /// changes of the state are lost then, so a commit would apply only a part. An outcome that was decided holds.
  ///
  /// - Parameter foundEpoch: the highest epoch of those records; the state may have lost that too.
  mutating func abandon(foundIn found: Set<TopicPartition>, foundEpoch: Int16, now: Int64) {
    epoch = min(max(epoch, foundEpoch), Self.epochMaximum) + 1
    previousProducerID = nil
    if status == .prepareCommit { return }
    partitions.formUnion(found)
    decide(committing: false, now: now)
  }

  /// Records that all partitions have their markers.
  mutating func complete(now: Int64) {
    status = status == .prepareCommit ? .completeCommit : .completeAbort
    if let next = nextProducerID.take() {
      producerID = next
      epoch = 0
    }
    partitions = []
    updatedAt = now
  }

  func hasTimedOut(now: Int64) -> Bool { status == .ongoing && startedAt < now - Int64(timeoutMs) }

  /// Time after which an unused transactional id is forgotten: 7 days.
  private static let retentionMs: Int64 = 7 * 86_400_000

  func hasExpired(now: Int64) -> Bool {
    switch status {
    case .empty, .completeCommit, .completeAbort: updatedAt < now - Self.retentionMs
    case .ongoing, .prepareCommit, .prepareAbort: false
    }
  }

  // MARK: Storage

  var stored: TransactionLogValue {
    TransactionLogValue {
      $0.producerID = producerID
      $0.previousProducerID = previousProducerID
      $0.nextProducerID = nextProducerID
      $0.producerEpoch = epoch
      $0.timeoutMs = timeoutMs
      $0.status = status.rawValue
      let topics = Dictionary(grouping: partitions, by: \.topic)
      $0.partitions =
        topics.isEmpty
        ? nil
        : topics.sorted { $0.key < $1.key }.map { topic, partitions in
          TransactionLogValue.Partition {
            $0.topic = topic
            $0.partitionIDs = partitions.map(\.partition).sorted()
          }
        }
      $0.lastUpdateTimestamp = updatedAt
      $0.startTimestamp = startedAt
    }
  }

  /// Nil for a state that this version does not know, or that no coordinator can have written.
  init?(id: String, _ stored: TransactionLogValue) {
    guard let status = Status(rawValue: stored.status), stored.producerID >= 0, stored.producerEpoch >= 0,
      stored.nextProducerID ?? 0 >= 0,
      (stored.partitions ?? []).allSatisfy({ $0.partitionIDs.allSatisfy { $0 >= 0 } })
    else { return nil }
    self.id = id
    self.status = status
    producerID = stored.producerID
    previousProducerID = stored.previousProducerID
    nextProducerID = stored.nextProducerID
    epoch = stored.producerEpoch
    timeoutMs = stored.timeoutMs
    updatedAt = stored.lastUpdateTimestamp
    startedAt = stored.startTimestamp
    for topic in stored.partitions ?? [] {
      for partition in topic.partitionIDs {
        partitions.insert(TopicPartition(topic: topic.topic, partition: partition))
      }
    }
  }
}
