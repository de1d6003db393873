public import EventLog
public import KafkaClient

/// The reason why a bridge does not copy a partition.
public enum BridgeError: Error, Equatable, Sendable {
  case kafka(KafkaClientError)
  case log(LogError)
  /// The target has records, and the bridge does not know which of the source's records are among them.
  case positionUnknown(topic: String, partition: Int)
  /// The records after the position were deleted, or the source lost its last records.
  case offsetsMissing(topic: String, partition: Int, position: Int64, first: Int64, end: Int64)
  /// The source lost its last records, and new records have their offsets.
  case sourceOverwritten(topic: String, partition: Int, offset: Int64)
  /// The topic was deleted and created again.
  case topicReplaced(String)
  /// The target topic existed and is gone.
  case targetDeleted(String)
  /// The target has fewer records than were copied.
  case targetTruncated(topic: String, partition: Int, copied: Int64, end: Int64)
  /// The target does not accept the record.
  case refused(topic: String, partition: Int, offset: Int64, reason: String)
  /// The target is a domain's topic, which only the domain's command processor may write.
  case domainTopic(String)

  /// True if the operator has to act; otherwise the bridge recovers by itself.
  public var needsOperator: Bool {
    switch self {
    case .kafka, .log: false
    default: true
    }
  }
}

extension BridgeError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .kafka(let error): error.description
    case .log(let error): error.description
    case .positionUnknown(let topic, let partition):
      "the target of \(topic)-\(partition) has records, but no position of this bridge is stored; "
        + "`varve bridge seek` sets where to begin"
    case .offsetsMissing(let topic, let partition, let position, let first, let end):
      position < first
        ? "\(topic)-\(partition) no longer has the records from \(position) to \(first - 1); "
          + "`varve bridge seek` skips them"
        : "\(topic)-\(partition) ends at \(end), before the position \(position): the source lost records; "
          + "`varve bridge seek` sets where to continue"
    case .sourceOverwritten(let topic, let partition, let offset):
      "\(topic)-\(partition) has another record at offset \(offset) than the one that was copied: the source lost records; "
        + "`varve bridge seek` to the first record after the loss, or an earlier one, copies the new ones"
    case .topicReplaced(let topic):
      "\(topic) was deleted and created again; `varve bridge seek` begins with the new topic"
    case .targetDeleted(let topic):
      "the target topic \(topic) was deleted; `varve bridge seek` copies it again from the beginning"
    case .targetTruncated(let topic, let partition, let copied, let end):
      "the target \(topic)-\(partition) ends at \(end), but the bridge copied up to \(copied): it was deleted or "
        + "lost records; `varve bridge seek` sets where to continue"
    case .refused(let topic, let partition, let offset, let reason):
      "the target refuses the record of \(topic)-\(partition) at offset \(offset): \(reason); "
        + "raise the limit, or skip the record with `varve bridge seek`"
    case .domainTopic(let topic): "\(topic) is reserved for the node and can only be copied to Kafka"
    }
  }
}

/// Throws a Kafka client's error as a `BridgeError`.
func kafka<Result>(
  _ body: () async throws(KafkaClientError) -> Result
) async throws(BridgeError) -> Result {
  do { return try await body() } catch { throw .kafka(error) }
}

/// Throws an error of the log as a `BridgeError`.
func local<Result>(_ body: () async throws(LogError) -> Result) async throws(BridgeError) -> Result {
  do { return try await body() } catch { throw .log(error) }
}
