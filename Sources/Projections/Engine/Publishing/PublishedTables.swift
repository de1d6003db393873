public import Database
import Disk
public import EventFields
public import EventLog
public import Projections
package import Runtime

/// The tables of a running projection as other services see them, whether the projection is compiled or
/// declared.
public protocol PublishedTables: Sendable {
  var name: ProjectionName { get }
  /// The topics from which the tables are computed.
  var topics: [TopicName] { get }
  /// The schema of the tables in use. It changes with a declaration, or when a table is captured.
  var schema: PublishedSchema { get }

  /// The condition of the tables in use, and also of a table's change topic if one is named. It runs no query.
  func condition(following table: String?) -> TablesCondition

  /// Begins to watch for commits that can change the result of a query. The query has to run afterwards.
  ///
  /// - Parameters:
  ///   - arguments: the values of the statement's parameters.
  ///   - version: the version for whose schema the statement was checked.
  func watch(_ statement: CheckedStatement, with arguments: [SQLValue], from version: TablesVersion)
    -> any ResultWatch

  /// Prepares to join later snapshots of a table with its change topic.
  func locator(of table: String, in changes: Partition) async throws -> SnapshotLocator

  /// Waits until the tables have the events before `positions`, and for a short time until they have all acknowledged events.
  /// Positions of other topics are ignored. It runs no query, and with a timeout of zero it needs no other server.
  func version(atLeast positions: [ConsistencyToken], timeout: Duration) async throws(QueryError)
    -> ReachedVersion

  /// Runs `body` on a snapshot of the tables, with connections that the projection's own gateways do not need.
  ///
  /// - Parameter isBrief: true for a lookup by key, which may run on the caller's thread.
  func read<Output: Sendable>(
    isBrief: Bool,
    _ body:
      @escaping @Sendable (TableReader, PublishedSchema, TablesVersion) async throws(DatabaseError) -> Output
  ) async throws(QueryError) -> Output

  /// Builds the tables of a past moment, with their views, in a new SQLite file. Throws `EngineError.momentGone` if the log lacks
  /// its events.
  ///
  /// - Parameter earlier: moments from which the build may continue.
  func build(
    asOf end: ReplayEnd, into file: String, from earlier: [BuiltMoment],
    progress: @escaping @Sendable (ReplayProgress) -> Void
  ) async throws -> BuiltMoment
}

/// Tells whether the result of a query can have changed since the query ran.
public protocol ResultWatch: Sendable {
  /// False if the result is the same at a version that the tables have reached.
  func isOutdated(at version: TablesVersion) -> Bool

  /// Returns when the result may have changed, or after the timeout.
  func waitForChange(timeout: Duration) async
}

/// The tables of a past moment, in a temporary SQLite file that no longer changes.
public struct BuiltMoment: Sendable {
  let file: String
  public let schema: PublishedSchema
  public let version: TablesVersion
  /// The partitions whose further events cannot be added, since those events precede events that the tables
  /// have; nil if events were left out.
  package let overtaken: Set<PartitionID>?

  package init(
    file: String, _ schema: PublishedSchema, _ version: TablesVersion, overtaken: Set<PartitionID>?
  ) {
    self.file = file
    self.schema = schema
    self.version = version
    self.overtaken = overtaken
  }

  package var positions: Positions {
    Positions(version.positions.map { ($0.partition, $0.next.value) }, uniquingKeysWith: max)
  }

  /// True if further events can turn these tables into the tables at some positions.
  package func leads(to goal: Positions, of build: String) -> Bool {
    let positions = positions
    return version.build == build && goal.reaches(positions)
      && overtaken?.allSatisfy { goal[$0, default: 0] == positions[$0, default: 0] } == true
  }

  /// Copies the file to `target`. Returns false if the file has been removed meanwhile.
  package func copy(to target: String, on pool: BlockingPool) async throws -> Bool {
    try await pool.perform(whenFull: .wait, refusal: { $0 as any Error }) { () throws(any Error) in
      let files = LocalFileSystem()
      let source: File
      do { source = try files.open(FilePath(file), .read) } catch {
        if try files.exists(FilePath(file)) { throw error }
        return false
      }
      let copy = try files.open(FilePath(target), [.write, .create, .exclusive])
      try source.copy(at: 0, length: try source.status().bytes, to: copy, at: 0)
      try copy.close()
      return true
    }
  }
}

extension [BuiltMoment] {
  package func nearest(to goal: Positions, of build: String) -> BuiltMoment? {
    filter { $0.leads(to: goal, of: build) }.min {
      $0.positions.distance(to: goal) < $1.positions.distance(to: goal)
    }
  }
}

/// Returns the offset of a change topic whose preceding records give exactly the rows of a snapshot; nil if no such offset is known.
public typealias SnapshotLocator = @Sendable (TableReader, TablesVersion) async throws -> LogOffset?

/// The extent to which tables keep up with the log. It is shown to every reader, so it omits the cause, which
/// could quote an event.
public enum TablesCondition: String, CaseIterable, Sendable {
  case running, behind, stopped

  private static let lagMaximum = (time: Duration.seconds(5), events: 100_000 as Int64)

  public init(_ partitions: [ProjectionPartitionStatus]) {
    let isBehind = partitions.compactMap(\.lag).contains {
      $0.time > Self.lagMaximum.time || $0.events > Self.lagMaximum.events
    }
    self = partitions.contains { $0.lastError != nil } ? .stopped : isBehind ? .behind : .running
  }

  /// Returns the condition for a response, which is never `running` if the response may lack acknowledged events.
  public func forResponse(isCurrent: Bool) -> TablesCondition {
    self == .running && !isCurrent ? .behind : self
  }
}

/// The tables, views and queries that a projection offers to its readers.
public struct PublishedSchema: Sendable {
  /// A query that is called by its name.
  public struct Query: Sendable {
    public var name: String
    public var signature: Signature
    public var statement: CheckedStatement

    /// The parameters whose values come from the caller's token.
    public var callerFields: [Signature.Field] {
      let listed = signature.fields.filter(\.path.isOfCaller)
      let isImplied = statement.parameters.contains { $0.name == Signature.Field.caller.name }
      return isImplied && !listed.contains { $0.name == Signature.Field.caller.name }
        ? listed + [.caller] : listed
    }

    public init(_ name: String, _ signature: Signature, _ statement: CheckedStatement) {
      self.name = name
      self.signature = signature
      self.statement = statement
    }
  }

  public var relations: [Relation]
  public var queries: [Query]
  /// The relations that have a change topic, each with the columns besides its key by which a stream may be filtered.
  public var changes: [String: [String]]
  /// The topics of a declared projection, to which clients may append, and the events that its handlers take.
  public var inputs: [EventInput] = []
  public var selectors: [EventSelector] = []
  /// The values that the handlers of a guarded topic decide.
  public var decidedFields: [DecidedField] = []
  /// The offsets of a guarded topic from times without a guard, when any writer could forge callers and decided values.
  public var foreignOffsets: [Range<Int64>] = []

  public init(_ relations: [Relation], queries: [Query] = [], changes: [String: [String]] = [:]) {
    self.relations = relations
    self.queries = queries
    self.changes = changes
  }
}

/// A state of a projection's tables. Equal versions have equal rows.
public struct TablesVersion: Hashable, Sendable {
  /// An identifier of the build, which changes after a rebuild and after any change of the schema.
  public var build: String
  public var positions: [ConsistencyToken]

  public init(build: String, positions: [ConsistencyToken]) {
    self.build = build
    self.positions = positions
  }
}

/// The version of tables after a request has waited for them.
public struct ReachedVersion: Sendable {
  public let version: TablesVersion
  /// True if the tables are known to have all events that were acknowledged before the request.
  public let isCurrent: Bool

  public init(_ version: TablesVersion, isCurrent: Bool) {
    self.version = version
    self.isCurrent = isCurrent
  }
}

extension PublishedTables {
  /// The condition that a response reports with the rows of a version.
  public func condition(at reached: ReachedVersion) -> TablesCondition {
    condition(following: nil).forResponse(isCurrent: reached.isCurrent)
  }
}

/// A set of published projections, which may change while the node runs.
public protocol TableRegistry: Sendable {
  var all: [any PublishedTables] { get }
  func tables(named name: ProjectionName) -> (any PublishedTables)?
}
