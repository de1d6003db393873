import AdminGateway
import CommandLine
import Core
package import EventLog

/// An import that has begun to append, and has not ended. It is marked by a consumer's position in the topic's first partition, so
/// the mark survives a crash, is listed with the consumers, and is deleted with the topic.
package struct UnfinishedImport {
  package static let consumerPrefix = "varve.import:"

  package let topic: TopicName
  private let consumer: ConsumerName

  package init(of export: ExportHeader, into topic: TopicName) throws {
    self.topic = topic
    consumer = try ConsumerName(Self.consumerPrefix + export.id.description)
  }

  /// Nil for the position of another consumer.
  package init?(_ position: ConsumerPosition) {
    guard position.name.text.hasPrefix(Self.consumerPrefix) else { return nil }
    topic = position.partition.topic
    consumer = position.name
  }

  package var text: String {
    "the import of the export \(consumer.text.dropFirst(Self.consumerPrefix.count)) into \(topic) is not finished"
  }

  package var remedy: String {
    "if it was interrupted, repeat `varve log import` with the same file; to do without its other records, run "
      + "`varve log consumers remove \(consumer) --topic \(topic) --force`"
  }

  /// Keeps the mark while `body` appends, and after an error.
  package func marking(in log: EventLog, _ body: () async throws -> Void) async throws {
    // A new export of the same topic has another ID, and would append the records of the interrupted import again.
    if let other = log.consumers.compactMap(Self.init).first(where: {
      $0.topic == topic && $0.consumer != consumer
    }) {
      throw CommandFailure(.data, other.text, hint: other.remedy)
    }
    let first = try log.partition(PartitionID(topic, 0))
    if log.position(of: consumer, in: first.id) == nil {
      try await log.commit(consumer, first.id, position: first.extent().end)
    }
    try await body()
    // A second run of the same import may have finished first.
    if log.position(of: consumer, in: first.id) != nil { try await log.removeConsumer(consumer, first.id) }
  }

  /// Throws if the node would use a part of its events as if they were all. Once it has appended others, the import cannot go on.
  package static func requireNone(in log: EventLog, reserved: ReservedNames) throws {
    guard let found = log.consumers.compactMap(Self.init).first(where: { reserved.isWrittenByNode($0.topic) })
    else { return }
    throw CommandFailure(.data, "\(found.text), and the node needs all of its events", hint: found.remedy)
  }

}
