import Core
import EventLog
import KafkaProtocol
import Observability

/// Operations of Kafka's access control, which responses list as bits.
enum ACLOperation: Int32 {
  case read = 3
  case write, create, delete, alter, describe
  case describeConfigs = 10
  case alterConfigs, idempotentWrite

  private static func bits(_ operations: [ACLOperation]) -> Int32 {
    operations.reduce(0) { $0 | 1 << $1.rawValue }
  }

  static func bits(ofTopic name: String, _ rights: LogAccess.Rights) -> Int32 {
    var operations: [ACLOperation] = []
    if rights.allows(.read, on: .topic(name)) { operations.append(.read) }
    if rights.allows(rights.topicVisibility, on: .topic(name)) {
      operations += [.describe, .describeConfigs]
    }
    if rights.allows(.append, on: .topic(name)) { operations.append(.write) }
    if rights.allows(.manage, on: .topic(name)) { operations += [.create, .delete, .alter, .alterConfigs] }
    return bits(operations)
  }

  static func bits(ofCluster rights: LogAccess.Rights) -> Int32 {
    var operations: [ACLOperation] = []
    if rights.allows(.describe, on: .cluster) { operations += [.describe, .describeConfigs] }
    if rights.allows(.append, on: .cluster) { operations.append(.idempotentWrite) }
    if rights.allows(.manage, on: .cluster) { operations += [.create, .alter, .alterConfigs] }
    return bits(operations)
  }

  static func bits(ofGroup id: String, _ rights: LogAccess.Rights) -> Int32 {
    var operations: [ACLOperation] = []
    if rights.allows(.describe, on: .group(id)) { operations.append(.describe) }
    if rights.allows(.read, on: .group(id)) { operations.append(.read) }
    if rights.allows(.manage, on: .group(id)) { operations.append(.delete) }
    return bits(operations)
  }
}

/// The operation that a call performs on each kind of resource. Resources of a kind that the call does not declare are refused.
struct CallOperations: Sendable {
  /// Nil for the calls that authenticate a client. All others need at least the right to describe the cluster.
  var cluster: LogOperation? = .describe
  var topic: LogOperation?
  var group: LogOperation?
  var transactionalID: LogOperation?

  func operation(on resource: LogResource) -> LogOperation? {
    switch resource {
    case .cluster: cluster
    case .topic: topic
    case .group: group
    case .transactionalID: transactionalID
    case .position: nil
    }
  }
}

extension LogAccess.Rights {
  /// The operation that makes a topic visible. Consumers subscribe by pattern to the topics that they see, so a client that may read
  /// at all sees only those that it may read.
  fileprivate var topicVisibility: LogOperation { onlyObserves ? .describe : .read }
}

extension KafkaBroker {
  /// Topics that only the coordinators write.
  public static let internalTopics: Set<String> = [GroupStorage.topicName, TransactionCoordinator.topicName]

  /// The error for a resource on which the client may not perform the operation of its call; nil if it may.
  func denial(_ resource: LogResource, _ context: CallContext) -> CallFailure? {
    let error: KafkaError =
      switch resource {
      case .cluster, .position: .clusterAuthorizationFailed
      case .topic: .topicAuthorizationFailed
      case .group: .groupAuthorizationFailed
      case .transactionalID: .transactionalIDAuthorizationFailed
      }
    guard var operation = context.operations.operation(on: resource) else { return CallFailure(error) }
    if case .topic = resource, operation == .describe { operation = context.rights.topicVisibility }
    let denial = context.rights.denial(of: operation, on: resource) {
      switch resource {
      case .group(let id): Set(groups.offsets(of: id).keys.map(\.topic))
      case .transactionalID(let id): transactions.topics(of: id).subtracting(Self.internalTopics)
      case .cluster, .topic, .position: []
      }
    }
    return denial.map {
      CallFailure($0.reason == .ownersUnknown ? .coordinatorNotAvailable : error, $0.description)
    }
  }

  func allows(_ resource: LogResource, _ context: CallContext) -> Bool { denial(resource, context) == nil }

  /// The error of a node whose coordinators do not run. It comes before all denials, which depend on what they have loaded.
  var coordinatorAbsence: KafkaError? {
    hasCoordinators ? nil : isFollower ? .notCoordinator : .coordinatorLoadInProgress
  }

  /// The error for a list of all groups or transactions; nil if this node can make it. Clients ask all brokers and merge the lists,
  /// so a follower's is empty, unless there is no leader to tell the rest.
  func listRefusal(of kind: (String) -> LogResource, _ context: CallContext) -> KafkaError? {
    if isFollower { return brokers(context).leader == nil ? .coordinatorNotAvailable : nil }
    if !hasCoordinators { return .coordinatorLoadInProgress }
    // It cannot be told which resources the client may see, so the list would be incomplete.
    return denial(kind(""), context)?.error == .coordinatorNotAvailable ? .coordinatorNotAvailable : nil
  }

  /// The error for a group that the client may not use, or that is unavailable.
  func refusal(_ group: String, _ context: CallContext) -> KafkaError? {
    if let coordinatorAbsence { return coordinatorAbsence }
    if group.isEmpty || !group.isNormalized { return .invalidGroupID }
    return loggedDenial(.group(group), context) ?? groups.failure.map { _ in .coordinatorNotAvailable }
  }

  /// The same for a request with names that clients have chosen for members.
  func refusal(_ group: String, members: [String?], _ context: CallContext) -> KafkaError? {
    members.allSatisfy { $0?.isNormalized ?? true } ? refusal(group, context) : .invalidRequest
  }

  /// The error for a transactional ID that the client may not use, or that is unavailable.
  func refusal(transactionalID id: String, _ context: CallContext) -> KafkaError? {
    if let coordinatorAbsence { return coordinatorAbsence }
    if !id.isNormalized { return .invalidRequest }
    return loggedDenial(.transactionalID(id), context)
      ?? transactions.failure.map { _ in .coordinatorNotAvailable }
  }

  /// Most responses about groups and transactions have no field for a message, so the reason is logged, once for each connection.
  private func loggedDenial(_ resource: LogResource, _ context: CallContext) -> KafkaError? {
    guard let failure = denial(resource, context) else { return nil }
    if !context.session.hasLoggedDenial {
      context.session.hasLoggedDenial = true
      logger.info(
        "Kafka request denied",
        ["cause": .string(failure.message ?? ""), "address": .string(context.session.host)])
    }
    return failure.error
  }

  /// Finds a topic on which the client may perform the operation of its call.
  ///
  /// - Parameter id: used instead of the name if it is not zero.
  func topic(_ name: String, id: UUID = .zero, _ context: CallContext) -> Result<Topic, CallFailure> {
    if id != .zero {
      guard let topic = log.topic(id: id),
        context.rights.allows(context.rights.topicVisibility, on: .topic(topic.name.text))
      else {
        return .failure(CallFailure(.unknownTopicID))
      }
      return denial(.topic(topic.name.text), context).map { .failure($0) } ?? .success(topic)
    }
    if let failure = denial(.topic(name), context) { return .failure(failure) }
    do {
      return .success(try log.topic(TopicName(name)))
    } catch {
      return .failure(CallFailure(error))
    }
  }

  /// Finds a partition that this node leads.
  func partition(
    _ index: Int32, of topic: Result<Topic, CallFailure>
  ) -> Result<Partition, CallFailure> {
    // A follower may not know a topic or a principal's new rights yet.
    if isFollower { return .failure(CallFailure(LogError.notLeader)) }
    return topic.flatMap { topic in
      guard topic.partitions.indices.contains(Int(index)) else {
        return .failure(CallFailure(.unknownTopicOrPartition))
      }
      let partition = topic.partitions[Int(index)]
      return partition.openingFailure.map { .failure(CallFailure($0)) } ?? .success(partition)
    }
  }
}

extension String {
  /// True for Unicode's normalization form C. Swift takes all spellings of a text for the same key, while clients and the compaction of
  /// the log compare bytes. So names that are keys are accepted in this one spelling.
  var isNormalized: Bool {
    var span = utf8Span
    return span.checkForNFC(quickCheck: false)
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
      case .recordTooLarge, .tooManyHeaders, .batchTooLarge: .messageTooLarge
      case .overloaded, .cancelled: .requestTimedOut
      case .producerFenced: .invalidProducerEpoch
      case .sequenceGap: .outOfOrderSequenceNumber
      case .sequenceTooOld: .duplicateSequenceNumber
      // The client refreshes its metadata and tries again, until the partition accepts appends.
      case .stopped, .damaged, .readOnly: .storageError
      case .closed, .notLeader: .notLeaderOrFollower
      case .offsetOutOfRange: .offsetOutOfRange
      case .record: .corruptMessage
      case .notAllowed: .topicAuthorizationFailed
      case .conflict, .unknownConsumer, .invalidConsumerName, .remote, .file,
        .malformedFile, .notRun, .thread:
        .unknownServerError
      }
  }
}
