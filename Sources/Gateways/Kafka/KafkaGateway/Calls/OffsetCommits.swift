import EventLog
import KafkaProtocol
import Runtime

/// A topic in an OffsetCommit or TxnOffsetCommit request.
protocol OffsetCommitTopic {
  associatedtype Partition: OffsetCommitPartition
  var name: String { get }
  var partitions: [Partition] { get }
}

protocol OffsetCommitPartition {
  var partition: Int32 { get }
  var committedOffset: Int64 { get }
  var committedLeaderEpoch: Int32 { get }
  var committedMetadata: String? { get }
}

extension OffsetCommitRequest.Topic: OffsetCommitTopic {}
extension OffsetCommitRequest.Topic.Partition: OffsetCommitPartition {}
extension TxnOffsetCommitRequest.Topic: OffsetCommitTopic {}
extension TxnOffsetCommitRequest.Topic.Partition: OffsetCommitPartition {}

extension Array where Element: OffsetCommitTopic {
  var partitions: [TopicPartition] {
    flatMap { topic in topic.partitions.map { TopicPartition(topic: topic.name, partition: $0.partition) } }
  }
}

/// The errors of a request that commits offsets.
struct OffsetCommitOutcome {
  fileprivate var refused: [TopicPartition: KafkaError] = [:]
  /// The error of all other partitions.
  fileprivate var common: KafkaError

  fileprivate init(_ common: KafkaError) { self.common = common }

  func error(of partition: Int32, in topic: String) -> KafkaError {
    refused[TopicPartition(topic: topic, partition: partition)] ?? common
  }
}

extension KafkaBroker {
  /// Checks the offsets of a request, and passes the valid ones to `store`.
  ///
  /// - Parameter error: the error of the whole request, or `none`.
  func commit(
    _ topics: [some OffsetCommitTopic], of group: String, unless error: KafkaError, _ context: CallContext,
    store: ([GroupCoordinator.Commit]) async -> KafkaError
  ) async -> OffsetCommitOutcome {
    var outcome = OffsetCommitOutcome(error)
    if error != .none { return outcome }
    var commits: [GroupCoordinator.Commit] = []
    for topic in topics {
      let found = self.topic(topic.name, context)
      for partition in topic.partitions {
        do { commits.append(try check(partition, of: found)) } catch {
          outcome.refused[TopicPartition(topic: topic.name, partition: partition.partition)] = error.error
        }
      }
    }
    outcome.common = await store(commits)
    if outcome.common == .none && !commits.isEmpty { await context.rights.claim(.group(group)) }
    return outcome
  }

  private func check(
    _ requested: some OffsetCommitPartition, of found: Result<Topic, CallFailure>
  ) throws(CallFailure) -> GroupCoordinator.Commit {
    let topic = try found.get()
    _ = try partition(requested.partition, of: found).get()
    let metadata = requested.committedMetadata ?? ""
    if metadata.utf8.count > GroupCoordinator.metadataBytesMaximum {
      throw CallFailure(.offsetMetadataTooLarge)
    }
    let value = OffsetCommitValue {
      $0.offset = requested.committedOffset
      $0.leaderEpoch = requested.committedLeaderEpoch
      $0.metadata = metadata
      $0.commitTimestamp = time.wall.milliseconds
      $0.topicID = topic.id
      $0.timeline = Int64(topic.timeline.id.value)
    }
    return GroupCoordinator.Commit(
      partition: TopicPartition(topic: topic.name.text, partition: requested.partition), value: value)
  }
}
