public import Database
public import EventFields
public import Log
public import Projections

/// The tables of a running projection as other services see them, whether it is compiled or declared.
public protocol PublishedTables: Sendable {
  var name: ProjectionName { get }
  /// The topics from which the tables are computed.
  var topics: [TopicName] { get }
  /// The schema of the tables in use. It changes with a declaration, or when a table is captured.
  var schema: PublishedSchema { get }

  /// Waits until the tables have the events before `positions` and, in a cluster, all that another node may have shown. Positions
  /// of other topics are ignored. It runs no query.
  func version(atLeast positions: [ConsistencyToken], timeout: Duration) async throws(QueryError)
    -> TablesVersion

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
  func build(asOf end: ReplayEnd, into file: String, progress: @escaping @Sendable (ReplayProgress) -> Void)
    async throws
    -> (schema: PublishedSchema, positions: [ConsistencyToken])
}

/// The tables, views and queries that a projection offers to its readers.
public struct PublishedSchema: Sendable {
  /// A query that is called by its name.
  public struct Query: Sendable {
    public var name: String
    public var signature: Signature
    public var statement: CheckedStatement

    public init(_ name: String, _ signature: Signature, _ statement: CheckedStatement) {
      (self.name, self.signature, self.statement) = (name, signature, statement)
    }
  }

  public var relations: [Relation]
  public var queries: [Query]
  /// The relations that have a change topic, each with the columns besides its key by which a stream may be filtered.
  public var changes: [String: [String]]

  public init(_ relations: [Relation], queries: [Query] = [], changes: [String: [String]] = [:]) {
    (self.relations, self.queries, self.changes) = (relations, queries, changes)
  }
}

/// A state of a projection's tables. Equal versions have equal rows.
public struct TablesVersion: Hashable, Sendable {
  /// It differs after a rebuild, and after any change of the schema.
  public var build: String
  public var positions: [ConsistencyToken]

  public init(build: String, positions: [ConsistencyToken]) {
    (self.build, self.positions) = (build, positions)
  }
}

/// A set of published projections, which may change while the node runs.
public protocol TableRegistry: Sendable {
  var all: [any PublishedTables] { get }
  func tables(named name: ProjectionName) -> (any PublishedTables)?
}
