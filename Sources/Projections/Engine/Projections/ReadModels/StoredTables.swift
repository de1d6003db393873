package import Database
import EventLog
package import Runtime

/// Access to tables for the time of one job, apart from a running projection. It serves built-in and declared projections alike.
extension ReadModels {
  /// Runs a query on a snapshot of a generation, with a connection of its own.
  ///
  /// - Parameter schema: the schema whose migrations the tables must have, since a reader cannot run them.
  package func read<Output: Sendable>(
    _ generation: Generation, requiring schema: Schema? = nil, on loop: EventLoop,
    allowsLongQueries: Bool = false,
    _ body: @escaping @Sendable (TableReader) async throws -> Output
  ) async throws -> Output {
    let store = try await openForReading(generation, on: loop, allowsLongQueries: allowsLongQueries)
    return try await store.closing {
      if let schema { try await store.requireTables(of: schema) }
      return try await store.query(body)
    }
  }

  /// Runs a query on the current tables of a projection; nil if there are none yet.
  ///
  /// - Parameter source: the projection's log, which may seem to lag the tables of a running node. With a log, the call
  ///   returns the positions too, once the log has synced them.
  package func readCurrent<Output: Sendable>(
    _ projection: some Projection, of source: (any EventSource)? = nil, on loop: EventLoop,
    _ body: @escaping @Sendable (TableReader) async throws -> Output
  ) async throws -> (output: Output, positions: Positions)? {
    guard let generation = try await current(of: projection.name) else { return nil }
    let partitions = try await source?.partitionList(of: projection.topic) ?? []
    let (output, positions) = try await read(generation, requiring: projection.schema, on: loop) { tables in
      let output = try await body(tables)
      let positions = try await EngineTables.positions(of: partitions, tables)
      return (output, positions)
    }
    if let source { try await awaitSync(of: positions, in: source, for: projection.name) }
    return (output, positions)
  }

  /// Like `withScratch`, for work with errors of any type.
  package func withScratchTables<Output: Sendable>(
    of projection: ProjectionName, on loop: EventLoop, _ body: (Store) async throws -> Output
  ) async throws -> Output {
    try await withScratch(of: projection, on: loop) { store in
      await Result<Output, any Error> { try await body(store) }
    }.get()
  }
}

extension ReadOnlyStore {
  /// Runs `body`, and closes the store in any case.
  func closing<Output: Sendable>(after body: () async throws -> Output) async throws -> Output {
    do { return try await withCleanup(body, cleanup: close) } catch let error as DatabaseError {
      throw EngineError.database(error)
    }
  }

  /// Like `read`, for a query with errors of any type.
  func query<Output: Sendable>(_ body: @escaping @Sendable (TableReader) async throws -> Output) async throws
    -> Output
  {
    try await read { tables throws(DatabaseError) in
      let outcome = await Result<Output, any Error> { try await body(tables) }
      // The store has to learn that its transaction has failed.
      if case .failure(let error as DatabaseError) = outcome { throw error }
      return outcome
    }.get()
  }

  func requireTables(of schema: Schema) async throws(EngineError) {
    do { try await requireMigrated([EngineTables.schema, schema]) } catch { throw .migration(error) }
  }
}

extension Store {
  /// Runs `body`, and closes the store in any case.
  func closing<Output: Sendable>(after body: () async throws -> Output) async throws(EngineError) -> Output {
    try await withEngineErrors(body, cleanup: close)
  }

  /// Runs a write transaction from any thread.
  package func change<Output: Sendable>(_ body: @escaping @Sendable (Tables) async throws -> Output)
    async throws
    -> Output
  {
    try await loop.run { [self] in try await write(orThrow: { $0 as any Error }, body) }
  }

  /// Runs the migrations of the engine and those of a projection, from any thread.
  package func migrateTables(of schema: Schema) async throws(EngineError) {
    try await withEngineErrors {
      _ = try await loop.run { try await self.migrate([EngineTables.schema, schema]) }
    }
  }

  /// Runs `replay` to build point-in-time tables in a SQLite file, which a dedicated thread writes.
  package static func buildMoment<Output: Sendable>(
    of name: ProjectionName, in file: String, pool: BlockingPool, isDurable: Bool = false,
    _ replay: (Store) async throws -> Output
  ) async throws -> Output {
    try await EventLoop.with(name: "past-\(name)", pool: pool) { loop in
      var settings = SQLiteSettings()
      settings.isDurable = isDurable
      let store = try await openSQLite(file, settings, on: loop)
      return try await withCleanup {
        do { return try await replay(store) } catch let error where error is EngineError || error is LogError
        {
          throw error.engineError.inMoment
        }
      } cleanup: {
        try await loop.runUncancelled { try await store.close() }
      }
    }
  }
}

extension EventLoop {
  /// Runs `body` with a new loop, and ends the loop in any case.
  package static func with<Output: Sendable>(
    name: String, pool: BlockingPool, time: any TimeSource = SystemTime(),
    _ body: (EventLoop) async throws -> Output
  ) async throws -> Output {
    let loop = try start(name: name, pool: pool, time: time)
    return try await withCleanup({ try await body(loop) }, cleanup: loop.shutdown)
  }
}
