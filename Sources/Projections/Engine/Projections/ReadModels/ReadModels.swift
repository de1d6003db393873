public import Database
public import EventLog
public import Runtime

/// The storage of a node's read models: SQLite files or PostgreSQL schemas. It manages the generations of
/// each projection.
public protocol ReadModels: Sendable {
  /// Returns the projections with tables, sorted.
  func projections() async throws(EngineError) -> [ProjectionName]
  /// Returns the generations of a projection, oldest first.
  func generations(of projection: ProjectionName) async throws(EngineError) -> [Generation]
  /// Returns the generation that serves queries; nil if the projection has no tables yet.
  func current(of projection: ProjectionName) async throws(EngineError) -> Generation?
  /// Returns a new generation without tables, which no other node gets.
  func newGeneration(of projection: ProjectionName, version: Int) async throws(EngineError) -> Generation
  /// Returns the first generation of a projection. Two nodes that call this at once get the same generation.
  func firstGeneration(of projection: ProjectionName, version: Int) async throws(EngineError) -> Generation
  /// Opens a generation's store, and creates it if it is missing.
  func open(_ generation: Generation, on loop: EventLoop) async throws(EngineError) -> Store
  /// Opens a generation's store read-only; nothing is created.
  ///
  /// - Parameter allowsLongQueries: true if queries may run for hours, as a comparison of all rows does.
  func openForReading(
    _ generation: Generation, on loop: EventLoop, allowsLongQueries: Bool
  ) async throws(EngineError) -> ReadOnlyStore
  /// Makes the generation serve queries from now on.
  func makeCurrent(_ generation: Generation) async throws(EngineError)
  /// Leaves a projection without a current generation, so that all generations can be dropped.
  func clearCurrent(of projection: ProjectionName) async throws(EngineError)
  /// Replaces the views of a generation, and points the projection's stable address to it. Repeating it changes nothing.
  ///
  /// In PostgreSQL, it throws `.busy` while a reader's transaction holds a view, and `.dependents` while a user's view is in the way.
  ///
  /// - Parameter store: the generation's store.
  func publish(_ generation: Generation, _ relations: [Relation], in store: Store, at time: Timestamp)
    async throws(EngineError)
  /// Removes the stable address of a projection.
  func unpublish(_ projection: ProjectionName) async throws(EngineError)
  /// Returns the same storage with another size of each store's page caches.
  func withCache(bytes: Int) -> any ReadModels
  /// Deletes a generation that is not open. Throws `inUse` if it is current.
  func drop(_ generation: Generation) async throws(EngineError)
  /// Runs `body` with a temporary store, and deletes it afterwards. The next call also deletes the remains of
  /// a killed process.
  func withScratch<Output: Sendable>(
    of projection: ProjectionName, on loop: EventLoop, _ body: (Store) async throws(EngineError) -> Output
  ) async throws(EngineError) -> Output
  /// Returns the recorded range of applied events; nil if there is no valid record.
  func appliedRange(of projection: ProjectionName, in partition: PartitionID) throws(EngineError)
    -> AppliedRange?
  func record(_ range: AppliedRange, of projection: ProjectionName, in partition: PartitionID)
    throws(EngineError)
  /// Locks the former leaders of a cluster out of tables that its nodes share. It can be repeated.
  func takeOver(asLeaderOf log: EventLog) async throws(EngineError)
  /// The node's connections for reading; nil for tables in files.
  var readers: PostgresReaders? { get }
  /// The location for logs, without a password.
  var location: String { get }
  /// Closes the connections to the table of generations.
  func close() async throws(EngineError)
}

extension ReadModelDirectory {
  /// No takeover is needed, because no other node uses these files.
  public func takeOver(asLeaderOf log: EventLog) {}

  public var readers: PostgresReaders? { nil }
}

/// One build of a projection's tables. The current generation serves queries, a newer generation may be under
/// construction, and older generations are kept until they are dropped.
public struct Generation: Hashable, Sendable {
  public let projection: ProjectionName
  /// The generation's number, which increases with each build.
  public let number: Int
  /// The version of the projection that built the tables.
  public let version: Int

  init(_ projection: ProjectionName, number: Int, version: Int) {
    self.projection = projection
    self.number = number
    self.version = version
  }
}

extension Generation: CustomStringConvertible {
  /// `cluster generation 3 (version 1)`.
  public var description: String { "\(projection) generation \(number) (version \(version))" }
}
