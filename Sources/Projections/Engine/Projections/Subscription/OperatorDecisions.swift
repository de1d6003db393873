import Core
public import EventLog
import Protobuf
import Runtime

/// The events of operators' decisions about projections.
enum OperatorEvent: DomainEvent {
  case skipped(Varve_Projections_V1_EventSkipped)
  case lossAccepted(Varve_Projections_V1_LossAccepted)

  static let types = EventTypes(
    .init(Varve_Projections_V1_EventSkipped.self) { OperatorEvent.skipped($0) },
    .init(Varve_Projections_V1_LossAccepted.self) { OperatorEvent.lossAccepted($0) })

  var message: any Message {
    switch self {
    case .skipped(let message): message
    case .lossAccepted(let message): message
    }
  }
}

/// An operator's decision to skip an event that a projection cannot apply.
public struct OperatorDecision: Hashable, Sendable {
  public var projection: ProjectionName
  public var partition: PartitionID
  public var offset: LogOffset
  /// The operator's reason.
  public var reason: String
  /// The projection's error at the event.
  public var cause: String
  /// The id of the event's topic; empty unless the projection is declared.
  public var topicID = ""
  /// A fingerprint of the declaration, set if the event has exceeded a time or memory limit. Declarations
  /// with this fingerprint reject the event without trying to apply it.
  public var rowsFingerprint = ""

  public init(
    projection: ProjectionName, partition: PartitionID, offset: LogOffset, reason: String, cause: String
  ) {
    self.projection = projection
    self.partition = partition
    self.offset = offset
    self.reason = reason
    self.cause = cause
  }

  public init(skipping stop: ProjectionFailure, in projection: ProjectionName, reason: String) {
    self.init(
      projection: projection, partition: stop.partition, offset: stop.offset, reason: reason,
      cause: stop.cause)
  }

  /// The topic of the decisions.
  public static let topic: TopicName = {
    do throws(LogError) {
      return try TopicName("varve.projections")
    } catch {
      preconditionFailure("invalid topic name: \(error)")
    }
  }()

  var event: Varve_Projections_V1_EventSkipped {
    var event = Varve_Projections_V1_EventSkipped()
    event.projection = projection.text
    event.topic = partition.topic.text
    event.partition = UInt32(partition.index)
    event.offset = offset.value
    event.reason = reason
    event.cause = cause
    event.topicID = topicID
    event.rowsFingerprint = rowsFingerprint
    return event
  }

  fileprivate init?(_ event: Varve_Projections_V1_EventSkipped) throws(LogError) {
    guard let projection = ProjectionName(event.projection) else { return nil }
    self.init(
      projection: projection, partition: PartitionID(try TopicName(event.topic), Int(event.partition)),
      offset: LogOffset(event.offset), reason: event.reason, cause: event.cause)
    topicID = event.topicID
    rowsFingerprint = event.rowsFingerprint
  }
}

/// The decisions of operators about one projection.
struct ProjectionDecisions: Sendable {
  var skips: [OperatorDecision] = []
  var losses: [PartitionID: AcceptedLoss] = [:]

  func acceptedGaps(in partition: PartitionID, ofTopic id: UUID?) -> KnownGaps {
    guard let loss = losses[partition], loss.topicID == id?.description else { return .none }
    return loss.gaps
  }

  /// All decisions in a log.
  static func all(in source: any EventSource) async throws(EngineError) -> [ProjectionName: Self] {
    let partitions: [PartitionID]
    do {
      partitions = try await source.partitionList(of: OperatorDecision.topic)
    } catch .log(.unknownTopic) {
      // The topic is created with the first decision.
      return [:]
    }
    var decisions: [ProjectionName: Self] = [:]
    var failure: EventError?
    for partition in partitions {
      do {
        var events = EventBatch<OperatorEvent>(from: try await source.extent(of: partition).first.value)
        var reader = EventBatchReader<OperatorEvent>(partition, of: source, gaps: .passAll)
        try await reader.read(into: &events, maximum: .max, waiting: false)
        failure = failure ?? events.failure
        for case .skipped(let event) in events.events {
          if let decision = try OperatorDecision(event) {
            decisions[decision.projection, default: Self()].skips.append(decision)
          }
        }
        for case .lossAccepted(let event) in events.events {
          if let loss = try AcceptedLoss(event) {
            decisions[loss.projection, default: Self()].losses[loss.partition] = loss
          }
        }
      } catch {
        throw .log(error)
      }
    }
    if let failure { throw .event(failure) }
    return decisions
  }
}

/// The decisions that a running node has read from its log, for all kinds of projections.
package final class OperatorDecisions: Sendable {
  private let known = LockedValue<(end: LogOffset, decisions: [ProjectionName: ProjectionDecisions])>(
    (.zero, [:]))
  private let updating = AsyncMutex()

  subscript(projection: ProjectionName) -> ProjectionDecisions {
    known.withLock { $0.decisions[projection] ?? ProjectionDecisions() }
  }

  package func skips(of projection: ProjectionName) -> [OperatorDecision] { self[projection].skips }

  /// Reads the decisions again if their topic has changed.
  package func update(from log: EventLog) async throws(EngineError) {
    var newEnd: LogOffset? {
      log.durableEnd(of: PartitionID(OperatorDecision.topic, 0)).flatMap { end in
        known.withLock { $0.end == end ? nil : end }
      }
    }
    // Check before locking: every read of a declared table in a cluster calls this, and should not wait for
    // other reads.
    if newEnd == nil { return }
    await updating.lock()
    defer { updating.unlock() }
    guard let end = newEnd else { return }
    let decisions = try await ProjectionDecisions.all(in: log.events)
    known.withLock { $0 = (end, decisions) }
  }
}

/// The events that a projection skips by an operator's decision. Each decision is an event in its own topic,
/// so that rebuilds skip the same events.
final class SkippedEvents: Sendable {
  private let skipped = LockedValue<[PartitionID: Set<Int64>]>([:])

  func contains(_ partition: PartitionID, _ offset: Int64) -> Bool {
    skipped.withLock { $0[partition]?.contains(offset) ?? false }
  }

  /// Returns the skipped offsets of a partition.
  func offsets(of partition: PartitionID) -> Set<Int64> { skipped.withLock { $0[partition] ?? [] } }

  func add(_ partition: PartitionID, _ offset: Int64) {
    skipped.withLock { _ = $0[partition, default: []].insert(offset) }
  }

  /// Reads the skipped events of a projection from the log.
  static func load(
    of projection: ProjectionName, from source: any EventSource
  ) async throws(EngineError) -> SkippedEvents {
    let list = SkippedEvents()
    for decision in try await ProjectionDecisions.all(in: source)[projection]?.skips ?? [] {
      list.add(decision.partition, decision.offset.value)
    }
    return list
  }
}
