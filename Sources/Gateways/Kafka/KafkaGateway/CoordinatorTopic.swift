import Core
import EventLog
import Runtime

/// The topic in which a coordinator keeps its state. Only a leader can create it, so a follower's coordinator exists without it.
final class CoordinatorTopic: Sendable {
  private let name: String
  private let log: EventLog
  private let opened = LockedValue<Topic?>(nil)

  init(_ name: String, in log: EventLog) {
    self.name = name
    self.log = log
  }

  /// Creates the topic if it is missing.
  func open() async throws(LogError) {
    let topic = try await log.openCoordinatorTopic(name)
    opened.withLock { $0 = topic }
  }

  /// Nil while the log lacks the topic.
  var id: UUID? { (opened.withLock { $0 } ?? log.topics.first { $0.name.text == name })?.id }

  var partitions: [Partition] {
    guard let topic = opened.withLock({ $0 }) else {
      preconditionFailure("a coordinator gets no requests before it has loaded")
    }
    return topic.partitions
  }
}

extension EventLog {
  fileprivate func openCoordinatorTopic(_ name: String) async throws(LogError) -> Topic {
    let name = try TopicName(name)
    var settings = TopicSettings()
    settings.cleanup = .compact
    settings.segmentBytes = 100 << 20
    // A consumer group is one record, with the subscriptions and assignments of all members.
    settings.recordBytesMaximum = 16 << 20
    settings.batchBytesMaximum = 17 << 20
    settings.queueBytesMaximum = 64 << 20
    guard let topic = topics.first(where: { $0.name == name }) else {
      return try await createTopic(name, settings)
    }
    if topic.settings.cleanup.compacts { return topic }
    // A repair of the topic list has restored the topic without its settings.
    settings.partitions = topic.partitions.count
    return try await alterTopic(name) { [settings] in $0 = settings }
  }
}

extension Partition {
  /// Reads all records, except those of aborted transactions.
  ///
  /// - Parameter body: receives each record, and the producer whose open transaction it belongs to, if any.
  func forEachRecord(
    _ body: (StoredRecord, _ openTransactionOf: Int64?) -> Void
  ) async throws(LogError) {
    if let damage { throw damage }
    let aborted = abortedTransactions(in: extent().first..<extent().end)
    var open: [Int64: Int64] = [:]
    for producer in producers where producer.currentTransactionFirstOffset >= 0 {
      open[producer.producerID] = producer.currentTransactionFirstOffset
    }
    var subscription = try await subscribe(from: .beginning)
    while let batch = try await subscription.nextIfAny() {
      let header = batch.header
      var openProducer: Int64?
      if header.attributes.isTransactional {
        let isAborted = aborted.contains {
          $0.producerID == header.producerID && ($0.firstOffset...$0.lastOffset).contains(header.baseOffset)
        }
        if isAborted { continue }
        if header.baseOffset >= open[header.producerID] ?? .max { openProducer = header.producerID }
      }
      do {
        for record in try batch.records() { body(record, openProducer) }
      } catch {
        throw .record(id, LogOffset(header.baseOffset), error)
      }
    }
  }
}
