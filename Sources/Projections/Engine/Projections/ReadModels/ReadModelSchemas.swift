import Core
public import Database
public import EventLog
public import Runtime

/// Read model storage in a PostgreSQL database: one schema per generation, and one schema for the table of
/// generations. Nodes with the same database share the tables, so each event is applied once.
public final class ReadModelSchemas: ReadModels, Sendable {
  public enum Access: Sendable {
    /// Reads and writes.
    case full
    /// Reads only and creates nothing; calling a method that writes is a programming error.
    case reading
  }

  private enum Catalogue: Sendable {
    case full(Store)
    /// The store is nil if no read model was ever created.
    case reading(ReadOnlyStore?)
  }

  /// Attempts to get a generation number that another node may take first.
  private static let attemptsMaximum = 64
  /// The maximum length of the prefix: PostgreSQL identifiers have 63 bytes, which must also hold a
  /// projection name and a number.
  public static let prefixBytesMaximum = 14
  /// The timeout of queries to the table of generations. They are short, so a slow reply means that the
  /// server is unavailable.
  private static let catalogueTimeout = Duration.seconds(5)
  /// The timeout of queries that read whole tables: the server sends nothing while it sorts. A dead host is
  /// detected by TCP_USER_TIMEOUT instead.
  private static let idleTimeout = Duration.seconds(12 * 3600)
  private static let scratchWait = Duration.seconds(30)

  private let connecting: LockedValue<PostgresSettings>
  private var settings: PostgresSettings { connecting.withLock { $0 } }
  private let prefix: String
  /// The connections with which all generations are read.
  public let readers: PostgresReaders?
  /// The table of generations.
  private let catalogue: Catalogue
  /// A connection to the table of generations that is fenced by the leader's epoch. The leader of a cluster
  /// makes its changes through it.
  private let fencedCatalogue = LockedValue<Store?>(nil)
  let attaching = AsyncMutex()
  let attachment = LockedValue<Attachment?>(nil)
  /// True once a follower has verified that the tables were built from its log.
  let isObservable = LockedValue(false)

  /// - Parameters:
  ///   - settings: the server and database. Their schema, `varve` by default, contains the table of
  /// generations, and prefixes the schemas of generations.
  ///   - loop: the event loop of the connections to the table of generations.
  ///   - access: with `full`, a missing table is created.
  public init(
    _ settings: PostgresSettings, on loop: EventLoop, access: Access = .full
  ) async throws(EngineError) {
    var settings = settings
    prefix = settings.schema ?? "varve"
    settings.schema = prefix
    guard (1...Self.prefixBytesMaximum).contains(prefix.utf8.count) else {
      throw .database(
        .cannotOpen(
          target: settings.target,
          reason: "the schema name \(prefix) must have 1 to \(Self.prefixBytesMaximum) bytes"))
    }
    connecting = LockedValue(settings)
    readers = PostgresReaders(settings, on: loop)
    settings = Self.withCatalogueTimeouts(settings)
    switch access {
    case .full:
      try await Self.createCatalogue(settings, on: loop)
      catalogue = .full(Store(postgres: settings, on: loop, readers: readers))
    case .reading: catalogue = .reading(try await Self.openedForReading(settings, on: loop))
    }
  }

  private static func withCatalogueTimeouts(_ settings: PostgresSettings) -> PostgresSettings {
    var settings = settings
    settings.statementTimeout = catalogueTimeout
    settings.answerTimeout = catalogueTimeout * 2
    return settings
  }

  private static let schemas = [Schema("generations", GenerationMigrations.migrations)]

  private static func createCatalogue(_ settings: PostgresSettings, on loop: EventLoop)
    async throws(EngineError)
  {
    try await withEngineErrors {
      let store = try await Store.openPostgres(settings, on: loop)
      try await store.closing { _ = try await loop.run { try await store.migrate(schemas) } }
    }
  }

  /// Creates the fence and the table of generations in a database that has lost them.
  func createCatalogue() async throws(EngineError) {
    let settings = Self.withCatalogueTimeouts(settings)
    let loop = writableCatalogue.loop
    try await withEngineErrors {
      try await settings.fence?.raise(in: settings, on: loop)
      try await Self.createCatalogue(settings, on: loop)
    }
  }

  private static func openedForReading(
    _ settings: PostgresSettings, on loop: EventLoop
  ) async throws(EngineError) -> ReadOnlyStore? {
    let store: ReadOnlyStore
    do {
      store = try await ReadOnlyStore(postgres: settings, on: loop)
    } catch {
      throw .database(error)
    }
    let failure: MigrationError
    do {
      try await store.requireMigrated(schemas)
      return store
    } catch {
      failure = error
    }
    do { try await store.close() } catch { throw .database(error) }
    switch failure {
    case .older(_, store: 0, _): return nil
    case .database(let error): throw .database(error)
    default: throw .migration(failure)
    }
  }

  public func close() async throws(EngineError) {
    do {
      try await fencedCatalogue.withLock { $0 }?.close()
      switch catalogue {
      case .full(let store): try await store.close()
      case .reading(let store): try await store?.close()
      }
      await readers?.close()
    } catch {
      throw .database(error)
    }
  }

  /// Raises a fence that locks out former leaders. From now on, changes of generations and newly opened
  /// tables check that fence.
  public func takeOver(asLeaderOf log: EventLog) async throws(EngineError) {
    guard let replica = log.replica else { return }
    guard let epoch = log.topicList.leaderEpoch else { throw .log(.notLeader) }
    let fence = PostgresFence(schema: prefix, cluster: replica.cluster.description, epoch: epoch)
    do throws(DatabaseError) {
      try await fence.raise(in: settings, on: writableCatalogue.loop)
      connecting.withLock { $0.fence = fence }
      let store = Store(
        postgres: Self.withCatalogueTimeouts(settings), on: writableCatalogue.loop, readers: readers)
      fencedCatalogue.withLock { $0 = $0 ?? store }
    } catch {
      throw .database(error)
    }
  }

  var isTakenOver: Bool { fencedCatalogue.withLock { $0 != nil } }

  public var location: String { "\(settings.target), schema \(prefix)" }

  /// Always returns nil: these tables are committed after the log's sync, so their own positions are the
  /// applied ranges.
  public func appliedRange(of projection: ProjectionName, in partition: PartitionID) -> AppliedRange? { nil }

  public func record(_ range: AppliedRange, of projection: ProjectionName, in partition: PartitionID) {}

  /// Returns the projections with tables, sorted.
  public func projections() async throws(EngineError) -> [ProjectionName] {
    try await read(orIfNone: []) { tables throws(DatabaseError) in
      try await tables.rows("SELECT DISTINCT projection FROM generations ORDER BY projection") {
        row throws(DatabaseError) in try row.take(String.self)
      }
    }.compactMap { ProjectionName($0) }
  }

  /// Returns the generations of a projection, oldest first.
  public func generations(of projection: ProjectionName) async throws(EngineError) -> [Generation] {
    try await read(orIfNone: []) { tables throws(DatabaseError) in
      try await tables.rows(
        "SELECT number, version FROM generations WHERE projection = ?1 ORDER BY number", projection.text
      ) { row throws(DatabaseError) in
        Generation(projection, number: try row.take(), version: try row.take())
      }
    }
  }

  /// Returns the generation that serves queries; nil if the projection has no tables yet.
  public func current(of projection: ProjectionName) async throws(EngineError) -> Generation? {
    try await read(orIfNone: nil) { tables throws(DatabaseError) in
      try await tables.first(
        "SELECT number, version FROM generations WHERE projection = ?1 AND is_current = 1", projection.text
      ) { row throws(DatabaseError) in
        Generation(projection, number: try row.take(), version: try row.take())
      }
    }
  }

  /// Returns a new generation, which no other node gets.
  public func newGeneration(
    of projection: ProjectionName, version: Int
  ) async throws(EngineError) -> Generation {
    var attempts = 0
    while true {
      attempts += 1
      do {
        return try await add(projection, version: version, isCurrent: false)
      } catch {
        // Another node took the number at the same time.
        guard case .database(.constraint) = error, attempts < Self.attemptsMaximum else { throw error }
      }
    }
  }

  /// Returns the first generation, which is current from the start. Two nodes that call this at once get the
  /// same generation.
  public func firstGeneration(
    of projection: ProjectionName, version: Int
  ) async throws(EngineError) -> Generation {
    do {
      return try await add(projection, version: version, isCurrent: true)
    } catch {
      guard case .database(.constraint) = error, let current = try await current(of: projection) else {
        throw error
      }
      return current
    }
  }

  private func add(
    _ projection: ProjectionName, version: Int, isCurrent: Bool
  ) async throws(EngineError) -> Generation {
    try await write { tables throws(DatabaseError) in
      let numbers = try await tables.reader.rows(
        """
        INSERT INTO generations (projection, number, version, is_current)
        SELECT ?1, coalesce(max(number), 0) + 1, ?2, ?3 FROM generations WHERE projection = ?1
        RETURNING number
        """, projection.text, version, isCurrent
      ) { row throws(DatabaseError) in try row.take(Int.self) }
      guard let number = numbers.first else {
        throw .inconsistent(reason: "a new generation got no number")
      }
      return Generation(projection, number: number, version: version)
    }
  }

  /// Opens a generation's schema, and creates it if it is missing.
  public func open(_ generation: Generation, on loop: EventLoop) async throws(EngineError) -> Store {
    do {
      return try await Store.openPostgres(settings(of: generation), on: loop, readers: readers)
    } catch {
      throw .database(error)
    }
  }

  /// Opens a generation's schema read-only.
  public func openForReading(
    _ generation: Generation, on loop: EventLoop, allowsLongQueries: Bool
  ) async throws(EngineError) -> ReadOnlyStore {
    let settings = settings(of: generation)
    do {
      return try await ReadOnlyStore(
        postgres: allowsLongQueries ? Self.withoutTimeouts(settings) : settings, on: loop)
    } catch {
      throw .database(error)
    }
  }

  /// Runs `body` with a temporary schema. A projection has only one such schema, which verifications share
  /// with the baselines that the node writes by itself. So a call waits for its turn, and fails with `.busy`
  /// after `scratchWait`.
  public func withScratch<Output: Sendable>(
    of projection: ProjectionName, on loop: EventLoop, _ body: (Store) async throws(EngineError) -> Output
  ) async throws(EngineError) -> Output {
    let settings = Self.withoutTimeouts(self.settings(of: projection, "verify"))
    let name = settings.schema ?? prefix
    let taken = try await withEngineErrors { () async throws -> PostgresLock? in
      let start = loop.time.monotonic
      repeat {
        if let lock = try await PostgresLock.take("scratch \(name)", settings, on: loop) { return lock }
        try await loop.time.sleep(for: .milliseconds(250))
      } while loop.time.monotonic.since(start) < Self.scratchWait
      return nil
    }
    guard let lock = taken else { throw .database(.busy(target: "the schema \(name) of \(settings.target)")) }
    return try await withEngineErrors {
      // Drops the schema of a process that was killed.
      try await Store.dropPostgres(settings, on: loop)
      let store = try await Store.openPostgres(settings, on: loop)
      return try await withCleanup {
        try await store.closing { try await body(store) }
      } cleanup: {
        try await Store.dropPostgres(settings, on: loop)
      }
    } cleanup: {
      await lock.release()
    }
  }

  /// Returns settings without timeouts, for statements that may run for hours.
  private static func withoutTimeouts(_ settings: PostgresSettings) -> PostgresSettings {
    var settings = settings
    settings.statementTimeout = .zero
    settings.idleTransactionTimeout = .zero
    settings.answerTimeout = idleTimeout
    return settings
  }

  /// Makes the generation serve queries from now on.
  public func makeCurrent(_ generation: Generation) async throws(EngineError) {
    try await write { tables throws(DatabaseError) in
      try tables.writer.write(
        "UPDATE generations SET is_current = 0 WHERE projection = ?1 AND is_current = 1",
        generation.projection.text)
      try tables.writer.write(
        "UPDATE generations SET is_current = 1 WHERE projection = ?1 AND number = ?2",
        generation.projection.text, generation.number)
    }
  }

  public func clearCurrent(of projection: ProjectionName) async throws(EngineError) {
    try await write { tables throws(DatabaseError) in
      try tables.writer.write("UPDATE generations SET is_current = 0 WHERE projection = ?1", projection.text)
    }
  }

  /// Publishes the views over the catalogue's connection, so that events are still applied while this call
  /// waits for readers.
  public func publish(_ generation: Generation, _ relations: [Relation], in store: Store, at time: Timestamp)
    async throws(EngineError)
  {
    let schema = schema(of: generation.projection)
    let role = settings.readerRole
    try await changeViews(in: schema) { tables throws(DatabaseError) in
      try await tables.publish(relations, of: "\(schema)_\(generation.number)", in: schema, to: role)
    }
  }

  private func changeViews(
    in schema: String, _ body: @escaping @Sendable (Tables) async throws(DatabaseError) -> Void
  )
    async throws(EngineError)
  {
    do { try await write(body) } catch .database(.busy) {
      let sessions = try await sessions(reading: schema).joined(separator: ", ")
      let readers = sessions.isEmpty ? "" : ", which an open transaction has read (\(sessions)),"
      throw .database(.busy(target: "a view in the schema \(schema)\(readers)"))
    }
  }

  /// Describes the first sessions that hold locks in a schema.
  private func sessions(reading schema: String) async throws(EngineError) -> [String] {
    let sql = """
      SELECT DISTINCT concat('process ', pid, ' of ', usename, ' in ' || nullif(application_name, ''))
      FROM pg_locks JOIN pg_class ON pg_class.oid = relation JOIN pg_namespace ON pg_namespace.oid = relnamespace
      JOIN pg_stat_activity USING (pid) WHERE granted AND database = datid AND datname = current_database() AND nspname = $1
      ORDER BY 1 LIMIT 3
      """
    return try await read(orIfNone: []) { tables throws(DatabaseError) in
      var sessions: [String] = []
      try await tables.stream(DialectSQL(sqlite: "", postgres: sql), [.text(schema)]) {
        sessions += $0.compactMap(String.init(sqlValue:))
      }
      return sessions
    }
  }

  public func unpublish(_ projection: ProjectionName) async throws(EngineError) {
    let schema = schema(of: projection)
    // The schema remains, as it may contain objects that users have created.
    try await changeViews(in: schema) { tables throws(DatabaseError) in
      try await tables.publish([], of: schema, in: schema, to: nil)
    }
  }

  /// Returns `self`, because the PostgreSQL server manages the cache.
  public func withCache(bytes: Int) -> any ReadModels { self }

  /// The schema with a projection's published views, whose name is also the prefix of the schemas with its
  /// tables.
  private func schema(of projection: ProjectionName) -> String { "\(prefix)_\(projection)" }

  public func drop(_ generation: Generation) async throws(EngineError) {
    if try await current(of: generation.projection) == generation { throw .inUse(generation) }
    do {
      try await Store.dropPostgres(settings(of: generation), on: writableCatalogue.loop)
    } catch {
      throw .database(error)
    }
    try await write { tables throws(DatabaseError) in
      try tables.writer.write(
        "DELETE FROM generations WHERE projection = ?1 AND number = ?2", generation.projection.text,
        generation.number)
    }
  }

  private func settings(of generation: Generation) -> PostgresSettings {
    settings(of: generation.projection, String(generation.number))
  }

  private func settings(of projection: ProjectionName, _ suffix: String) -> PostgresSettings {
    var settings = settings
    settings.schema = "\(schema(of: projection))_\(suffix)"
    return settings
  }

  var writableCatalogue: Store {
    guard case .full(let store) = catalogue else {
      preconditionFailure("read models opened read-only cannot be changed")
    }
    return fencedCatalogue.withLock { $0 } ?? store
  }

  func read<Output: Sendable>(
    orIfNone nothing: Output, _ body: @escaping @Sendable (TableReader) async throws(DatabaseError) -> Output
  ) async throws(EngineError) -> Output {
    do {
      switch catalogue {
      case .full(let store): return try await store.inspect(body)
      case .reading(let store): return try await store?.read(body) ?? nothing
      }
    } catch {
      throw .database(error)
    }
  }

  func write<Output: Sendable>(
    _ body: @escaping @Sendable (Tables) async throws(DatabaseError) -> Output
  ) async throws(EngineError) -> Output {
    let store = writableCatalogue
    return try await withEngineErrors {
      try await withCleanup {
        try await store.change(body)
      } cleanup: {
        // Changes are rare, so the catalogue keeps no connection.
        await store.loop.run { await store.disconnectWriter() }
      }
    }
  }
}
