public import Database
public import EventLog

/// A read model of one topic: tables, and how each event changes them.
///
/// `apply` must be deterministic: no clock, randomness or network, and no reads except of its own tables.
/// Times and ids come from the event.
public protocol Projection: Sendable {
  associatedtype Event: DomainEvent

  var name: ProjectionName { get }
  /// The version of the tables' content. A new version makes the engine rebuild the tables next to the old
  /// tables.
  var version: Int { get }
  /// The oldest version whose rows the migrations turn into rows of this version. Where history is limited, a
  /// new version is built from such rows, since their events are gone.
  var oldestBaselineVersion: Int { get }
  var topic: TopicName { get }
  /// The settings with which a missing topic is created.
  var topicSettings: TopicSettings { get }
  /// True if the topic must keep all events unchanged, because the tables are rebuilt from it. The engine refuses to open the
  /// projection on any other topic.
  var needsCompleteTopic: Bool { get }
  /// True if a complete topic may have several partitions. Events of different partitions must then change different rows.
  var allowsPartitions: Bool { get }
  var schema: Schema { get }

  /// Loads the state that `apply` needs from earlier events. It is called before events are applied to these
  /// tables.
  func prepare(reading tables: TableReader) async throws(DatabaseError)

  /// Refreshes the state that `prepare` has loaded, while another node applies the events. It runs often, so
  /// it has to be cheap.
  func observe(reading tables: TableReader) async throws(DatabaseError)

  /// The tables that events have created, in addition to those of the schema.
  func dynamicTables(reading tables: TableReader) async throws(DatabaseError) -> [SchemaShape.Table]

  /// The tables that events may have created, including tables that are still being filled. A baseline
  /// contains each of these tables that exists.
  func restorableTables(reading tables: TableReader) async throws(DatabaseError) -> [RestorableTable]

  /// The views that other programs may read; a relation without a query stands for the table of that name. The engine calls this
  /// every second, and replaces the views that differ.
  func views(reading tables: TableReader) async throws(DatabaseError) -> [Relation]

  /// Applies an event to the tables. An error stops the projection at this event, unless it is isolated.
  func apply(_ event: Event, at position: EventPosition, to tables: TableWriter) throws(DatabaseError)

  /// Replaces `apply` for an event that the store has refused. It marks the affected part of the tables as
  /// failed, so that the other parts can go on. Returns false if the projection has to stop.
  func isolate(_ event: Event, at position: EventPosition, cause: String, in tables: TableWriter)
    throws(DatabaseError) -> Bool

  /// Applies events of a batch until the pipeline of writes is full, and returns the index of the next event.
  /// Only the engine needs it; as a protocol requirement it is compiled with the projection's code, which
  /// specializes the loop.
  func apply(_ batch: borrowing EventBatch<Event>, _ events: Range<Int>, to tables: TableWriter)
    throws(DatabaseError) -> Int

  /// Starts to follow the topic. Only the engine calls it. It is a protocol requirement so that it is
  /// compiled with the projection's code: the callers of the engine are not optimized, so they would not
  /// specialize the service.
  func start(_ tables: OpenTables) async -> ProjectionService<Self>
}

extension Projection {
  /// One partition with unlimited retention.
  public var topicSettings: TopicSettings { TopicSettings() }

  public var needsCompleteTopic: Bool { true }

  public var allowsPartitions: Bool { false }

  public var oldestBaselineVersion: Int { version }

  public func restorableTables(reading tables: TableReader) async throws(DatabaseError) -> [RestorableTable] {
    []
  }

  public func prepare(reading tables: TableReader) async throws(DatabaseError) {}

  public func observe(reading tables: TableReader) async throws(DatabaseError) {}

  public func dynamicTables(reading tables: TableReader) async throws(DatabaseError) -> [SchemaShape.Table] {
    []
  }

  public func views(reading tables: TableReader) async throws(DatabaseError) -> [Relation] { [] }

  /// By default no event is isolated, so the projection stops.
  public func isolate(_ event: Event, at position: EventPosition, cause: String, in tables: TableWriter)
    throws(DatabaseError) -> Bool
  { false }

  @inlinable
  public func apply(_ batch: borrowing EventBatch<Event>, _ events: Range<Int>, to tables: TableWriter)
    throws(DatabaseError) -> Int
  {
    // Pointers avoid copying the elements.
    try batch.events.withUnsafeBufferPointer { (contents) throws(DatabaseError) in
      try batch.positions.withUnsafeBufferPointer { (positions) throws(DatabaseError) in
        for index in events {
          try apply(contents[index], at: positions[index], to: tables)
          if tables.isFull { return index + 1 }
        }
        return events.upperBound
      }
    }
  }
}

/// The name of a projection: `a` to `z`, digits and `_`, starting with a letter. It is part of file names,
/// PostgreSQL schemas and consumer names.
public struct ProjectionName: Hashable, Comparable, Sendable, CustomStringConvertible {
  public let text: String

  /// PostgreSQL identifiers have 63 bytes, which must also hold prefixes and the generation.
  public static let bytesMaximum = 40

  /// Returns nil if `text` is not a valid name.
  public init?(_ text: String) {
    guard let first = text.utf8.first, Self.letters.contains(first), text.utf8.count <= Self.bytesMaximum,
      text.utf8.allSatisfy({
        Self.letters.contains($0) || Self.digits.contains($0) || $0 == UInt8(ascii: "_")
      })
    else { return nil }
    self.text = text
  }

  private static let letters = UInt8(ascii: "a")...UInt8(ascii: "z")
  private static let digits = UInt8(ascii: "0")...UInt8(ascii: "9")

  public var description: String { text }

  public static func < (left: Self, right: Self) -> Bool { left.text < right.text }
}

extension ProjectionName: ExpressibleByStringLiteral {
  public init(stringLiteral text: String) {
    guard let name = ProjectionName(text) else {
      preconditionFailure("\(text) is not a valid projection name")
    }
    self = name
  }
}
