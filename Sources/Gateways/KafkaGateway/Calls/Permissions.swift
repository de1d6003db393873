import Core
import KafkaProtocol
import Log

/// Operations of Kafka's access control, which responses list as bits.
enum ACLOperation: Int32 {
  case read = 3
  case write, create, delete, alter, describe
  case describeConfigs = 10
  case alterConfigs, idempotentWrite

  private static func bits(_ operations: [ACLOperation]) -> Int32 {
    operations.reduce(0) { $0 | 1 << $1.rawValue }
  }

  static func bits(ofTopic permission: LogAccess.Permission) -> Int32 {
    var operations: [ACLOperation] = []
    if permission >= .read { operations += [.read, .describe, .describeConfigs] }
    if permission >= .append { operations.append(.write) }
    if permission >= .manage { operations += [.create, .delete, .alter, .alterConfigs] }
    return bits(operations)
  }

  static func bits(ofCluster permission: LogAccess.Permission) -> Int32 {
    var operations: [ACLOperation] = []
    if permission >= .read { operations += [.describe, .describeConfigs] }
    if permission >= .append { operations.append(.idempotentWrite) }
    if permission >= .manage { operations += [.create, .alter, .alterConfigs] }
    return bits(operations)
  }

  static func bits(ofGroup permission: LogAccess.Permission) -> Int32 {
    permission >= .read ? bits([.read, .describe, .delete]) : 0
  }
}

extension KafkaBroker {
  /// Topics that only the coordinators write.
  public static let internalTopics: Set<String> = [GroupStorage.topicName, TransactionCoordinator.topicName]

  /// The permission of a user on a topic. Only a domain writes its topic, since its tables are computed from the
  /// events; and only users that are known may read it.
  func permission(_ rights: LogAccess.Rights, on topic: String) -> LogAccess.Permission {
    let permission = rights.permission(on: topic)
    if configuration.domainTopics.contains(topic) {
      return rights.name == nil ? .none : min(permission, .read)
    }
    return permission
  }

  /// Finds a topic that the user may use.
  ///
  /// - Parameter id: used instead of the name if it is not zero.
  func topic(
    _ name: String, id: UUID = .zero, _ rights: LogAccess.Rights, _ needed: LogAccess.Permission
  ) -> Result<Topic, CallFailure> {
    if id != .zero {
      guard let topic = log.topic(id: id), permission(rights, on: topic.name.text) >= needed else {
        return .failure(CallFailure(.unknownTopicID))
      }
      return .success(topic)
    }
    guard permission(rights, on: name) >= needed else {
      return .failure(CallFailure(.topicAuthorizationFailed))
    }
    do throws(LogError) {
      return .success(try log.topic(TopicName(name)))
    } catch {
      return .failure(CallFailure(error))
    }
  }

  func partition(
    _ index: Int32, of topic: Result<Topic, CallFailure>
  ) -> Result<Partition, CallFailure> {
    topic.flatMap { topic in
      guard topic.partitions.indices.contains(Int(index)) else {
        return .failure(CallFailure(.unknownTopicOrPartition))
      }
      return .success(topic.partitions[Int(index)])
    }
  }
}

/// An error code with a text for the user.
struct CallFailure: Error, Hashable {
  let error: KafkaError
  var message: String?

  init(_ error: KafkaError, _ message: String? = nil) {
    self.error = error
    self.message = message
  }

  init(_ error: LogError) { self.init(KafkaError(error), error.description) }
}

extension KafkaError {
  init(_ error: LogError) {
    self =
      switch error {
      case .invalidTopicName, .internalTopic: .invalidTopic
      case .invalidSetting: .invalidConfig
      case .topicExists: .topicAlreadyExists
      case .unknownTopic, .unknownPartition: .unknownTopicOrPartition
      case .noRecords, .keyRequired: .invalidRecord
      case .recordTooLarge, .batchTooLarge: .messageTooLarge
      case .overloaded, .cancelled: .requestTimedOut
      case .producerFenced: .invalidProducerEpoch
      case .sequenceGap: .outOfOrderSequenceNumber
      case .sequenceTooOld: .duplicateSequenceNumber
      // The client refreshes its metadata and tries again, until the partition accepts appends.
      case .stopped, .damaged, .readOnly: .storageError
      case .closed: .notLeaderOrFollower
      case .offsetOutOfRange: .offsetOutOfRange
      case .record: .corruptMessage
      case .notAllowed: .topicAuthorizationFailed
      case .conflict, .unknownConsumer, .invalidConsumerName, .remote, .file,
        .malformedFile, .notRun, .thread:
        .unknownServerError
      }
  }
}
