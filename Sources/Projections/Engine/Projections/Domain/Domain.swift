public import Core
public import Database
import EventLog
public import Protobuf
import Runtime

/// A projection that also decides commands (the decider pattern).
///
/// A command is decided on the current tables. In one transaction, the resulting events are appended to the
/// topic and applied to the tables.
public protocol Domain: Projection {
  associatedtype Command: Sendable
  /// The reply to an accepted command; a message, because it is stored for retries.
  associatedtype Reply: Message
  associatedtype DomainError: Error, Sendable, Equatable

  /// True if commands pass through a `Journal`, and the tables commit in groups. On a single node a power failure may then lose the last
  /// commands; a crash of the process does not. Such a domain has one partition, and no other writer.
  var hasJournal: Bool { get }

  /// Returns bytes that the journal makes durable together with the events of a command, and that never enter
  /// the topic.
  func attachments(of command: Command) -> [ByteBuffer]

  /// Returns the ordering key of a command. Commands with the same key are decided in order, and keys are
  /// served fairly.
  func key(of command: Command) -> ByteBuffer

  /// Returns the partition that decides a command, and gets its events. By default the key selects it, as in Kafka.
  func partition(of command: Command, among count: Int) -> Int

  /// True if only events of commands with the same key can change the decision. Such a command is decided
  /// while the log commits the previous batch, so `DecisionContext.now` may be a little earlier than the time
  /// of its events.
  func dependsOnKeyAlone(_ command: Command) -> Bool

  /// Decides a command. It may only read its own tables; time and randomness come from `context`.
  func decide(
    _ command: Command, in context: DecisionContext, reading tables: TableReader
  ) async throws(DatabaseError) -> Decision<Self>

  /// Starts to decide commands. Only the engine calls it; as a protocol requirement it is compiled with the domain's
  /// code, which specializes the whole path of a command.
  func start(_ tables: OpenTables, appendingTo appenders: [any PartitionAppender]) async -> DomainService<
    Self
  >
}

extension Domain {
  public var hasJournal: Bool { false }

  public func attachments(of command: Command) -> [ByteBuffer] { [] }

  public func dependsOnKeyAlone(_ command: Command) -> Bool { false }

  public func partition(of command: Command, among count: Int) -> Int {
    KeyPartitioning.index(of: key(of: command), partitions: count)
  }
}

/// The result of deciding a command.
public enum Decision<Decider: Domain>: Sendable {
  /// The events to append, in order, and the reply. Without events, the requested state was already reached.
  case accepted([NewEvent<Decider.Event>], reply: Decider.Reply)
  case refused(Decider.DomainError)
}

/// An event with its record key.
public struct NewEvent<Event: Sendable>: Sendable {
  /// The record key, for partitioning and compaction.
  public let key: ByteBuffer
  public let event: Event

  public init(_ event: Event, about key: ByteBuffer) {
    self.key = key
    self.event = event
  }

  public init(_ event: Event, about key: String) { self.init(event, about: ByteBuffer(key)) }
}

/// The clock and random source of a decision.
public struct DecisionContext: Sendable {
  /// The current time in milliseconds since 1970, never before that of the newest event.
  public let now: Int64
  /// The time at which the domain's topic last lost events (`TopicTimeline.beganAt`). Clients may know of
  /// events that were lost then.
  public let lastLoss: Int64
  let random: any RandomSource

  /// Returns a new UUID that sorts by time.
  public func newIdentifier() -> UUID { UUID(version7: now, random: (random.next(), random.next())) }
}
