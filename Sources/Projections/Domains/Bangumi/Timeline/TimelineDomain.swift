public import Core
public import Database
public import EventLog
public import Projections
public import Protobuf

/// Bangumi's timeline on the log.
///
/// The table cannot be computed from the topic `timeline` itself. That topic belongs to its clients: it may have any number of
/// partitions, with no order between them, and may lose messages to retention. So each message is decided once, and the outcome is
/// an event in a topic that keeps all of them.
public struct TimelineDomain: Domain {
  public typealias Event = TimelineEvent
  /// Messages in the order of their partitions. Those that were processed before have no effect.
  public typealias Command = [ConsumedAction]
  public typealias Reply = Google_Protobuf_Empty
  public typealias DomainError = TimelineRules.Failure

  public static let topicText = "timeline.entries"

  public let name: ProjectionName = "timeline"
  public let version = 1
  public let topic: TopicName
  public let schema = Schema("timeline", TimelineMigrations.migrations, indexes: TimelineMigrations.indexes)

  public init() throws(LogError) { topic = try TopicName(Self.topicText) }

  public func key(of command: Command) -> ByteBuffer { ByteBuffer() }

  public func decide(
    _ command: Command, in context: DecisionContext, reading tables: TableReader
  ) async throws(DatabaseError) -> Decision<TimelineDomain> {
    var decider = try await TimelineDecider(tables)
    for action in command {
      if let failure = try await decider.add(action) { return .refused(failure) }
    }
    return .accepted(decider.finish(), reply: Reply())
  }

  public func apply(
    _ event: TimelineEvent, at position: EventPosition, to tables: TableWriter
  ) throws(DatabaseError) {
    switch event {
    case .added(let entry):
      try tables.write(
        """
        INSERT INTO chii_timeline (tml_id, tml_uid, tml_cat, tml_type, tml_related, tml_memo, tml_batch, tml_source, tml_dateline)
        VALUES (?1, ?2, ?3, ?4, ?5, ?6, 0, ?7, ?8)
        """, entry.id, entry.user, entry.category, entry.type, entry.related, entry.memo, entry.source,
        entry.createdAt)
    case .merged(let merge):
      // PostgreSQL's substr takes integers of 32 bits only.
      try tables.write(
        """
        UPDATE chii_timeline SET tml_source = ?5, tml_batch = ?6,
          tml_memo = substr(tml_memo, 1, CAST(?2 AS INT)) || ?3 || substr(tml_memo, CAST(?4 AS INT) + 1)
        WHERE tml_id = ?1
        """, merge.id, merge.keptBefore, merge.text, merge.resumedAt, merge.source, merge.isBatch ? 1 : 0)
    case .processed(let messages):
      try tables.write(
        """
        INSERT INTO message_positions (partition, next_offset, latest_time, topic_timeline) VALUES (?1, ?2, ?3, ?4)
        ON CONFLICT (partition) DO UPDATE SET next_offset = excluded.next_offset, latest_time = excluded.latest_time,
          topic_timeline = excluded.topic_timeline
        """, messages.partition, messages.nextOffset, messages.latestTime, messages.topicTimeline)
    }
  }
}

/// The events of the topic `timeline.entries`.
public enum TimelineEvent: DomainEvent {
  case added(Varve_Timeline_V1_EntryAdded)
  case merged(Varve_Timeline_V1_EntryMerged)
  case processed(Varve_Timeline_V1_MessagesProcessed)

  public static let types = EventTypes(
    .init(Varve_Timeline_V1_EntryAdded.self) { TimelineEvent.added($0) },
    .init(Varve_Timeline_V1_EntryMerged.self) { TimelineEvent.merged($0) },
    .init(Varve_Timeline_V1_MessagesProcessed.self) { TimelineEvent.processed($0) })

  public var message: any Message {
    switch self {
    case .added(let message): message
    case .merged(let message): message
    case .processed(let message): message
    }
  }
}

/// An action with the place of its message in the topic `timeline`.
public struct ConsumedAction: Sendable {
  public let rules: TimelineRules
  public let partition: Int
  public let offset: Int64
  /// The timestamp of the record, in milliseconds since 1970.
  public let timestamp: Int64
  /// Nil in a Kafka cluster.
  let topicTimeline: TopicTimeline?

  public init(
    _ rules: TimelineRules, partition: Int, offset: Int64, timestamp: Int64,
    topicTimeline: TopicTimeline? = nil
  ) {
    self.rules = rules
    self.partition = partition
    self.offset = offset
    self.timestamp = timestamp
    self.topicTimeline = topicTimeline
  }
}

/// The position up to which the messages of a partition have become entries. It is stored together with the entries, so that a
/// message that is delivered again has no second effect.
public struct TimelinePosition: Hashable, Sendable {
  public private(set) var next: Int64
  /// The latest timestamp of a processed message.
  public private(set) var time: Int64
  /// The value of the `TopicTimeline.ID` to which `next` belongs, or 0.
  public private(set) var topicTimeline: Int64

  public init(next: Int64 = 0, time: Int64 = .min, topicTimeline: Int64 = 0) {
    self.next = next
    self.time = time
    self.topicTimeline = topicTimeline
  }

  /// Moves past a message; false if it was processed before. A message with a lower offset is new if its topic was restored, or
  /// deleted and created again. A Kafka cluster has no timelines, so there only a later timestamp shows such a message.
  public mutating func advance(past action: ConsumedAction) -> Bool {
    var end = next
    if let present = action.topicTimeline, let origin = TopicTimeline.ID(value: topicTimeline) {
      end = present.resumption(of: next, in: action.partition, from: origin)
    }
    if action.offset < end && action.timestamp <= time { return false }
    topicTimeline = Int64(action.topicTimeline?.id.value ?? 0)
    next = action.offset + 1
    time = max(time, action.timestamp)
    return true
  }
}
