import Core
import EventLog
import Projections
import Publishing

/// The positions up to which a projection has sent dead letters. A consumer can have positions only in the log's own partitions, so
/// those in external topics are the lines of the last record of a topic.
struct LetterPositions {
  private let revision: Revision
  private let log: EventLog
  private let consumer: ConsumerName
  private var external: [String: Int64] = [:]

  static func topic(of projection: ProjectionName) throws -> TopicName {
    try TopicName("\(TopicName.orderPrefix)\(projection).letters")
  }

  /// - Parameter isNew: true if the projection has sent no letters so far, or has stopped sending them.
  init(of revision: Revision, in log: EventLog, isNew: Bool = false) async throws {
    self.revision = revision
    self.log = log
    consumer = try DeadLetterSender.consumer(of: revision.name)
    let topic = try Self.topic(of: revision.name)
    guard !isNew, log.hasTopic(topic) else { return }
    let partition = try log.partition(PartitionID(topic, 0))
    let text = try await partition.record(before: partition.extent().end)?.value?.utf8Text ?? ""
    for words in text.split(separator: "\n").map({ $0.split(separator: " ") }) where words.count == 2 {
      external[String(words[0])] = Int64(words[1])
    }
  }

  private func key(_ partition: PartitionID) -> String {
    "\(revision.id(of: partition.topic) ?? "")/\(partition.index)"
  }

  subscript(partition: PartitionID) -> LogOffset? {
    revision.isExternal(partition.topic)
      ? external[key(partition)].map { LogOffset($0) } : log.position(of: consumer, in: partition)?.position
  }

  mutating func commit(_ positions: Positions) async throws {
    let before = external
    for (partition, position) in positions {
      if revision.isExternal(partition.topic) {
        external[key(partition)] = position
      } else {
        try await log.commit(consumer, partition, position: LogOffset(position))
      }
    }
    if external == before { return }
    let lines = external.map { "\($0.key) \($0.value)\n" }.joined()
    try await log.topic(Self.topic(of: revision.name), creating: TopicSettings()).partitions[0]
      .append(Record(value: ByteBuffer(lines)))
  }
}
