public import Database
public import Log
public import Runtime

/// The storage of a node's read models: SQLite files or PostgreSQL schemas. It manages the generations of
/// each projection.
public protocol ReadModels: Sendable {
  /// Returns the projections with tables, sorted.
  func projections() async throws(EngineError) -> [ProjectionName]
  /// Returns the generations of a projection, oldest first.
  func generations(of projection: ProjectionName) async throws(EngineError) -> [Generation]
  /// Returns the generation that serves queries; nil if there is none yet.
  func current(of projection: ProjectionName) async throws(EngineError) -> Generation?
  /// Returns a new generation without tables, which no other node gets.
  func newGeneration(of projection: ProjectionName, version: Int) async throws(EngineError) -> Generation
  /// Returns the first generation of a projection. Two nodes that call this at once get the same.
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
  /// Leaves a projection without a current generation, so that all of them can be dropped.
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
  /// Deletes a generation that is not open. Throws `inUse` if it is the current one.
  func drop(_ generation: Generation) async throws(EngineError)
  /// Runs `body` with a temporary store, and deletes it afterwards. The next call also deletes the remains of
  /// a killed process.
  func withScratch<Output>(
    of projection: ProjectionName, on loop: EventLoop, _ body: (Store) async throws(EngineError) -> Output
  ) async throws(EngineError) -> Output
  /// Returns the recorded range of applied events; nil if there is no valid record.
  func appliedRange(of projection: ProjectionName, in partition: PartitionID) throws(EngineError)
    -> AppliedRange?
  func record(_ range: AppliedRange, of projection: ProjectionName, in partition: PartitionID)
    throws(EngineError)
  /// Locks the former leaders of a cluster out of tables that its nodes share. It can be repeated.
  func takeOver(asLeaderOf log: EventLog) async throws(EngineError)
  /// The store of snapshots; nil for PostgreSQL, which has its own backups.
  var snapshotStore: (any SnapshotStore)? { get }
  /// The location for logs, without a password.
  var location: String { get }
  /// Closes the connections to the table of generations.
  func close() async throws(EngineError)
}

extension ReadModelDirectory {
  /// No other node uses these files.
  public func takeOver(asLeaderOf log: EventLog) {}
}

/// A store of snapshots, which are copies of projections' tables.
public protocol SnapshotStore: Sendable {
  /// Copies the tables while writes continue. On return the copy is durable.
  ///
  /// - Parameter awaitDurable: waits until the log has synced the copy's content. If it throws, the snapshot
  /// is discarded.
  func takeSnapshot(
    of generation: Generation, from store: Store, at time: Timestamp,
    whenCopied awaitDurable: () async throws(EngineError) -> Void
  ) async throws(EngineError) -> Snapshot
  /// Returns a projection's snapshots, oldest first.
  func snapshotList(of projection: ProjectionName) throws(EngineError) -> [Snapshot]
  /// Deletes all but the newest `keep` snapshots of the newest version.
  ///
  /// - Returns: the remaining snapshots, oldest first.
  func prune(_ projection: ProjectionName, keep: Int) throws(EngineError) -> [Snapshot]
  /// Restores a generation's tables from the newest snapshot of its version; false if there is none.
  func restore(_ generation: Generation) throws(EngineError) -> Bool
  /// Deletes all snapshots, also those that were set aside, and the temporary tables of processes that were killed.
  func removeCopies(of projection: ProjectionName) throws(EngineError)
  /// Keeps the snapshots that were taken before a generation from being restored.
  func setAsideSnapshots(before generation: Generation) throws(EngineError)
}

extension Store {
  /// Runs `body`, and closes the store in any case.
  func closing<Output>(
    after body: () async throws(EngineError) -> Output
  ) async throws(EngineError) -> Output {
    try await finish(await outcome(body)) { () throws(DatabaseError) in try await close() }
  }
}

extension ReadOnlyStore {
  /// Runs `body`, and closes the store in any case.
  func closing<Output>(
    after body: () async throws(EngineError) -> Output
  ) async throws(EngineError) -> Output {
    try await finish(await outcome(body)) { () throws(DatabaseError) in try await close() }
  }
}

private func outcome<Output>(
  _ body: () async throws(EngineError) -> Output
) async -> Result<Output, EngineError> {
  do { return .success(try await body()) } catch { return .failure(error) }
}

private func finish<Output>(
  _ outcome: Result<Output, EngineError>, _ close: () async throws(DatabaseError) -> Void
) async throws(EngineError) -> Output {
  let closed: Result<Void, EngineError>
  do {
    closed = .success(try await close())
  } catch {
    closed = .failure(.database(error))
  }
  // An error of `body` is more relevant than one of closing.
  let output = try outcome.get()
  try closed.get()
  return output
}

/// One build of a projection's tables. The current generation serves queries, a newer one may be under
/// construction, and older ones are kept until they are dropped.
public struct Generation: Hashable, Sendable {
  public let projection: ProjectionName
  /// Increases with each build.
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

/// A read-only view of a projection's current tables, for a process other than the node that writes them. It
/// neither migrates the tables nor applies events.
public final class ReadOnlyModel: Sendable {
  public let generation: Generation
  private let models: any ReadModels
  private let store: ReadOnlyStore
  private let source: (any EventSource)?
  private let partitions: [PartitionID]

  fileprivate init(
    _ generation: Generation, of models: any ReadModels, _ store: ReadOnlyStore, _ source: (any EventSource)?,
    _ partitions: [PartitionID]
  ) {
    self.generation = generation
    self.models = models
    self.store = store
    self.source = source
    self.partitions = partitions
  }

  /// Runs a query on a snapshot of the tables. If the log is known, this returns once it has synced the
  /// snapshot's content.
  public func read<Output: Sendable>(
    _ body: @escaping @Sendable (TableReader) async throws(DatabaseError) -> Output
  ) async throws(EngineError) -> Output {
    let partitions = partitions
    let (output, positions): (Output, [PartitionID: LogOffset])
    do {
      (output, positions) = try await store.read { tables throws(DatabaseError) in
        (try await body(tables), try await EngineTables.positions(of: partitions, tables))
      }
    } catch {
      throw .database(error)
    }
    if let source { try await models.awaitSync(of: positions, in: source, for: generation.projection) }
    return output
  }

  /// Returns the next offset of a partition.
  public func position(in partition: PartitionID) async throws(EngineError) -> LogOffset {
    LogOffset(
      try await read { tables throws(DatabaseError) in
        try await EngineTables.position(partition, tables) ?? 0
      })
  }

  public func close() async throws(EngineError) {
    do { try await store.close() } catch { throw .database(error) }
  }
}

extension ReadModels {
  /// Opens the current tables of a projection read-only; nil if there are none yet.
  ///
  /// - Parameters:
  ///   - source: the projection's log, which the tables of a running node may be ahead of by one sync.
  ///   - loop: the event loop of the connections.
  public func openForReading(
    _ projection: some Projection, of source: (any EventSource)? = nil, on loop: EventLoop
  ) async throws(EngineError) -> ReadOnlyModel? {
    guard let generation = try await current(of: projection.name) else { return nil }
    let partitions = try await source?.partitionList(of: projection.topic) ?? []
    let store = try await openForReading(generation, on: loop, allowsLongQueries: false)
    do {
      try await store.requireMigrated([Schema("varve", EngineMigrations.migrations), projection.schema])
      return ReadOnlyModel(generation, of: self, store, source, partitions)
    } catch {
      do { try await store.close() } catch { throw .database(error) }
      throw .migration(error)
    }
  }
}
