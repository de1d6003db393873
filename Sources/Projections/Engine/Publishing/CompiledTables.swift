import Core
import Crypto
import Database
import Disk
import EventFields
import EventLog
public import Projections
public import Runtime

/// The compiled projections that are open on a node and have views.
public final class CompiledRegistry: TableRegistry {
  private let engine: ProjectionEngine
  private let loop: EventLoop
  private let changes: [ViewPublisher]
  private let projections: @Sendable () throws -> [any Projection]
  private let entries = LockedValue<[ProjectionName: CompiledTables]>([:])

  /// - Parameters:
  ///   - changes: the publishers of the views that have a change topic.
  ///   - loop: the event loop of connections to PostgreSQL.
  ///   - projections: returns new instances of all projections. A running instance may hold state that a
  ///     replay of the past would disturb.
  public init(
    _ engine: ProjectionEngine, changes: [ViewPublisher], on loop: EventLoop,
    projections: @escaping @Sendable () throws -> [any Projection]
  ) {
    self.engine = engine
    self.changes = changes
    self.loop = loop
    self.projections = projections
  }

  public var all: [any PublishedTables] { entries.withLock { $0 }.values.sorted { $0.name < $1.name } }

  public func tables(named name: ProjectionName) -> (any PublishedTables)? { entries.withLock { $0[name] } }

  /// Picks up newly opened projections and changed views. Call it regularly, from one task.
  public func refresh() async throws {
    var failure: (any Error)?
    for name in engine.statuses.map(\.projection) {
      do {
        guard let tables = try entries.withLock({ $0[name] }) ?? open(name) else { continue }
        try await tables.followViews()
        entries.withLock { $0[name] = tables }
        try await tables.reader.releaseReplacedTables()
      } catch {
        failure = failure ?? error
      }
    }
    if let failure { throw failure }
  }

  private func open(_ name: ProjectionName) throws -> CompiledTables? {
    guard let reader = ViewReader(name, in: engine, on: loop),
      let projection = reader.projection as? any PublishedProjection
    else { return nil }
    return try CompiledTables(
      projection, reader, changes: changes, engine: engine, pool: loop.pool,
      projections: projections)
  }

  public func close() async throws {
    for tables in entries.withLock({ $0 }).values { try await tables.reader.close() }
  }
}

/// The views of one running projection.
private final class CompiledTables: PublishedTables {
  struct Layout {
    var schema = PublishedSchema([])
    /// A digest of the view definitions, which reveals a change of the views, for example by a new release.
    var digest = ""

    func version(_ snapshot: ViewReader.Snapshot) -> TablesVersion {
      TablesVersion(build: "\(snapshot.generation.number).\(digest)", positions: snapshot.positions)
    }
  }

  let name: ProjectionName
  let topics: [TopicName]
  let reader: ViewReader
  private let projection: any PublishedProjection
  private let queries: [PublishedSchema.Query]
  private let changes: [ViewPublisher]
  private let engine: ProjectionEngine
  private let pool: BlockingPool
  private let projections: @Sendable () throws -> [any Projection]
  private let latest = LockedValue(Layout())
  /// The state of the tables before `followViews` last read them.
  private let followed = LockedValue<ViewReader.Snapshot?>(nil)

  init(
    _ projection: any PublishedProjection, _ reader: ViewReader, changes: [ViewPublisher],
    engine: ProjectionEngine,
    pool: BlockingPool, projections: @escaping @Sendable () throws -> [any Projection]
  ) throws {
    name = projection.name
    topics = [projection.topic]
    self.projection = projection
    self.reader = reader
    self.engine = engine
    self.pool = pool
    self.projections = projections
    self.changes = changes.filter { $0.name.projection == projection.name }
    queries = try projection.queries.map { query in
      let fields = query.statement.parameters.map { "\($0.name) \($0.type)" }.joined(separator: ", ")
      return PublishedSchema.Query(query.name, try Signature(parsingQuery: "(\(fields))"), query.statement)
    }
  }

  var schema: PublishedSchema { latest.withLock { $0.schema } }

  /// Reads the views again, which only an event or a rebuild can have changed.
  func followViews() async throws(DatabaseError) {
    let current = reader.current
    if followed.withLock({ $0 }) == current { return }
    _ = layout(of: try await reader.views())
    followed.withLock { $0 = current }
  }

  func layout(of views: [Relation]) -> Layout {
    let known = latest.withLock { $0 }
    if known.schema.relations == views { return known }
    var schema = PublishedSchema(views, queries: queries)
    for view in views where publisher(of: view.name) != nil {
      schema.changes[view.name] = projection.filters(of: view)
    }
    let digest = SHA256.hash(ByteBuffer(views.map { $0.query?.sqlite ?? $0.selectAll }.joined()))
    let layout = Layout(schema: schema, digest: String(digest.description.prefix(12)))
    latest.withLock { $0 = layout }
    return layout
  }

  func version(atLeast positions: [ConsistencyToken], timeout: Duration) async throws(QueryError)
    -> ReachedVersion
  {
    let isCurrent = try await reader.catchUp(with: positions, timeout: timeout)
    return ReachedVersion(latest.withLock { $0 }.version(reader.current), isCurrent: isCurrent)
  }

  private func publisher(of view: String?) -> ViewPublisher? { changes.first { $0.name.view == view } }

  func condition(following table: String?) -> TablesCondition {
    let condition = TablesCondition(engine.statuses.filter { $0.projection == name })
    return condition == .running ? publisher(of: table)?.condition ?? condition : condition
  }

  /// A built-in projection does not say which rows it writes, so every event counts.
  private struct EventWatch: ResultWatch {
    let reader: ViewReader
    let start: TablesVersion

    func isOutdated(at version: TablesVersion) -> Bool { version != start }

    func waitForChange(timeout: Duration) async {
      _ = await reader.waitForChange(after: start.positions, timeout: timeout)
    }
  }

  func watch(_ statement: CheckedStatement, with arguments: [SQLValue], from version: TablesVersion)
    -> any ResultWatch
  {
    EventWatch(reader: reader, start: version)
  }

  /// Returns a locator that accepts only a snapshot at the positions of the last published round. The topic
  /// has only the states that its publisher has seen. A snapshot between two such states may have a row that
  /// the topic never gets, and therefore never deletes.
  func locator(of table: String, in changes: Partition) -> SnapshotLocator {
    { _, version in
      if let round = self.publisher(of: table)?.lastRound.withLock({ $0 }) {
        return round.positions == version.positions ? round.end : nil
      }
      let end = changes.extent().end
      let last = try await changes.record(before: end).flatMap { PublishedChange($0) }
      return last?.commit == version.positions ? end : nil
    }
  }

  /// Runs `body` on a snapshot. `isBrief` is ignored, because the key of a view is computed and may have no
  /// index.
  func read<Output: Sendable>(
    isBrief: Bool,
    _ body:
      @escaping @Sendable (TableReader, PublishedSchema, TablesVersion) async throws(DatabaseError) -> Output
  ) async throws(QueryError) -> Output {
    try await reader.read(acceptsOutdated: true) { tables, snapshot throws(DatabaseError) in
      let layout = self.layout(of: try await self.projection.views(reading: tables))
      return try await body(tables, layout.schema, layout.version(snapshot))
    }
  }

  func build(
    asOf end: ReplayEnd, into file: String, from earlier: [BuiltMoment],
    progress: @escaping @Sendable (ReplayProgress) -> Void
  ) async throws -> BuiltMoment {
    let build = latest.withLock { $0 }.version(reader.current).build
    func replay(_ projection: some Projection, into store: Store) async throws -> BuiltMoment {
      // The `files` domain shows changes before it syncs them, and a replay reads only what is synced.
      try await engine.log.events.sync(PartitionID(projection.topic, 0))
      let positions = try await Replay(projection, from: engine.log.events).run(
        into: store, to: end, progress: progress)
      let views = try await store.createViews(of: projection)
      let version = TablesVersion(build: build, positions: positions.mapValues(\.value).tokens)
      return BuiltMoment(file: file, PublishedSchema(views, queries: queries), version, overtaken: [])
    }
    guard let projection = try projections().first(where: { $0.name == name }) else {
      throw EngineError.unknown(kind: "projection", name: name.text)
    }
    if case .positions(let goal) = end, let base = earlier.nearest(to: goal.mapValues(\.value), of: build),
      try await base.positions.reaches(engine.log.events.boundedStart(of: projection.topic) ?? [:])
    {
      _ = try await base.copy(to: file, on: pool)
    }
    return try await Store.buildMoment(of: name, in: file, pool: pool) {
      try await replay(projection, into: $0)
    }
  }
}

extension PublishedProjection {
  fileprivate func filters(of view: Relation) -> [String] { changeRule(of: view).filters }
}
