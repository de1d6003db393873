public import Runtime

/// A store of relational tables: a SQLite file or a PostgreSQL schema. One transaction writes at a time, on
/// one event loop; readers run concurrently on snapshots.
public final class Store: Sendable {
  enum Backend: Sendable {
    case sqlite(SQLiteBackend)
    case postgres(PostgresBackend)
    /// A single connection, which is used on the store's loop.
    case memory(SQLiteConnection)
  }

  /// The event loop of write transactions.
  public let loop: EventLoop
  let backend: Backend
  /// Serializes write transactions.
  private let mutex = AsyncMutex()

  init(_ backend: Backend, loop: EventLoop) {
    self.backend = backend
    self.loop = loop
  }

  /// True for tables in PostgreSQL, which other processes may use too.
  public var isPostgres: Bool { if case .postgres = backend { true } else { false } }

  // MARK: Transactions

  /// Runs `body` in a transaction, and commits it, or rolls it back if `body` throws. Call it on the store's
  /// loop.
  public func write<Output>(
    _ body: (Tables) async throws(DatabaseError) -> Output
  ) async throws(DatabaseError) -> Output {
    try await write(orThrow: { $0 }, body)
  }

  /// Like `write`, for a body with its own error type.
  ///
  /// - Parameter wrap: converts a store's error to that type.
  public func write<Output, Failure: Error>(
    orThrow wrap: (DatabaseError) -> Failure, _ body: (Tables) async throws(Failure) -> Output
  ) async throws(Failure) -> Output {
    let tables: Tables
    do { tables = try await begin() } catch { throw wrap(error) }
    let output: Output
    do { output = try await body(tables) } catch {
      do { try await end(tables, commits: false) } catch let second { throw wrap(second) }
      throw error
    }
    do { try await end(tables, commits: true) } catch { throw wrap(error) }
    return output
  }

  /// Begins a transaction, for which all other writers wait until `end`. Call both on the store's loop.
  public func begin() async throws(DatabaseError) -> Tables {
    precondition(loop.isCurrent, "a store is written on its loop")
    await mutex.lock()
    do {
      switch backend {
      case .sqlite(let backend): return try await backend.begin()
      case .postgres(let backend): return try await backend.begin()
      case .memory(let connection):
        try connection.begin(.write)
        return Tables(.sqlite(connection))
      }
    } catch {
      mutex.unlock()
      throw error
    }
  }

  /// Commits a transaction, or rolls it back. The transaction has ended even if this throws.
  public func end(_ tables: Tables, commits: Bool) async throws(DatabaseError) {
    defer { mutex.unlock() }
    switch tables.reader.session {
    case .sqlite(let connection):
      // After a failed rollback every statement fails, and so does the next transaction.
      guard commits else { return try connection.rollback() }
      guard case .sqlite(let backend) = backend else { return try connection.commit() }
      try backend.commit()
    case .postgres(let connection):
      if commits { return try await connection.commit() }
      // A rollback fails only on a lost connection, which ends the transaction as well.
      do { try await connection.rollback() } catch { connection.close() }
    }
  }

  /// Runs `body` on a snapshot of the tables.
  ///
  /// - Parameter isBrief: true for a few lookups by key. With SQLite, they run on the caller's thread.
  public func read<Output: Sendable>(
    isBrief: Bool = false, _ body: @escaping @Sendable (TableReader) async throws(DatabaseError) -> Output
  ) async throws(DatabaseError) -> Output {
    switch backend {
    case .sqlite(let backend): try await backend.read(isBrief: isBrief, body)
    case .postgres(let backend): try await backend.read(from: \.forClients, body)
    case .memory: try await inspect(body)
    }
  }

  /// Like `read`, for the node's own brief reads, with which the queries of clients do not compete.
  public func inspect<Output: Sendable>(
    _ body: @escaping @Sendable (TableReader) async throws(DatabaseError) -> Output
  ) async throws(DatabaseError) -> Output {
    if case .postgres(let backend) = backend { return try await backend.read(from: \.forNode, body) }
    return try await loop.run { [self] () throws(DatabaseError) in
      try await write { tables throws(DatabaseError) in try await body(tables.reader) }
    }
  }

  // MARK: Several writers

  /// Returns a store of the same tables with its own writing connection, so that its transactions do not wait
  /// for this store's. With SQLite it returns this store. Call `disconnectWriter` instead of closing the
  /// returned store.
  public func withOwnWriter() -> Store {
    guard case .postgres(let backend) = backend else { return self }
    return Store(.postgres(PostgresBackend(sharingReadersOf: backend)), loop: loop)
  }

  /// Closes the connection for writing to PostgreSQL until the next transaction. Call it on the store's loop.
  public func disconnectWriter() async {
    guard case .postgres(let backend) = backend else { return }
    await mutex.lock()
    defer { mutex.unlock() }
    backend.disconnectWriter()
  }

  /// Makes `hasOtherUser` true for other processes, as long as this is repeated every few seconds.
  ///
  /// - Parameter process: a positive number that distinguishes the caller from the other clients of the server.
  public func showUse(by process: Int32) async throws(DatabaseError) {
    _ = try await countRows(
      of: "SELECT 1::bigint FROM pg_advisory_lock_shared(hashtext(current_schema()), $1::int)",
      [.integer(Int64(process))])
  }

  /// True if another process has recently called `showUse` on the schema. A lock alone proves nothing, since
  /// the server may keep the connection of a lost machine for hours.
  public func hasOtherUser(than process: Int32) async throws(DatabaseError) -> Bool {
    try await countRows(
      of: """
        SELECT pid::bigint FROM pg_locks JOIN pg_stat_activity USING (pid)
        WHERE locktype = 'advisory' AND objsubid = 2 AND classid = hashtext(current_schema())::oid AND objid::bigint <> $1
          AND datname = current_database() AND state_change > clock_timestamp() - interval '10 seconds'
        """, [.integer(Int64(process))]) > 0
  }

  /// Ends the connections of processes that have written to a table, and that keep other connections waiting
  /// although they have sent nothing for some time. Returns their number.
  ///
  /// PostgreSQL's own timeout for idle transactions does not run in the middle of a pipeline.
  public func endSilentWriters(of table: String, after silence: Duration) async throws(DatabaseError) -> Int {
    try await countRows(
      of: """
        SELECT pg_terminate_backend(pid)::int::bigint FROM pg_stat_activity
        WHERE datname = current_database() AND backend_xid IS NOT NULL AND wait_event_type = 'Client'
          AND query_start < clock_timestamp() - $2::bigint * interval '1 millisecond'
          AND pid IN (SELECT unnest(pg_blocking_pids(pid)) FROM pg_stat_activity WHERE wait_event_type = 'Lock')
          AND pid IN (SELECT pid FROM pg_locks WHERE relation = $1::text::regclass AND mode = 'RowExclusiveLock')
        """, [.text(table), .integer(Int64(silence / .milliseconds(1)))])
  }

  /// Runs a query about the PostgreSQL server. With SQLite it returns zero.
  private func countRows(of sql: String, _ parameters: [SQLValue]) async throws(DatabaseError) -> Int {
    guard isPostgres else { return 0 }
    return try await inspect { tables throws(DatabaseError) in
      var count = 0
      try await tables.stream(DialectSQL(sqlite: "", postgres: sql), parameters) { _ in count += 1 }
      return count
    }
  }

  /// Waits for running transactions, and closes the connections.
  public func close() async throws(DatabaseError) {
    switch backend {
    case .sqlite(let backend): try await backend.close(on: loop)
    case .postgres(let backend): await backend.close()
    case .memory(let connection): try await loop.run { () throws(DatabaseError) in try connection.close() }
    }
  }
}

extension Store {
  /// Opens the file, creates it if it is missing, and checks that it is a database of ours.
  ///
  /// - Parameters:
  ///   - path: the SQLite file.
  ///   - settings: the settings of its connections.
  ///   - loop: the event loop for writing. SQLite blocks its thread, so the loop should serve nothing else.
  public static func openSQLite(
    _ path: String, _ settings: SQLiteSettings = SQLiteSettings(), on loop: EventLoop
  ) async throws(DatabaseError) -> Store {
    try await loop.run { () throws(DatabaseError) in
      let writer = try SQLiteConnection(path: path, mode: .writer, settings: settings)
      let checkpointer = try SQLiteCheckpointer(of: writer, pool: loop.pool)
      let readers = try await SQLiteReaderPool(path: path, settings: settings, pool: loop.pool)
      return Store(
        .sqlite(SQLiteBackend(writer: writer, readers: readers, checkpointer: checkpointer)), loop: loop)
    }
  }
}

extension Store {
  /// Opens an empty SQLite store in memory. Its reads and writes take turns.
  public static func openInMemory(on loop: EventLoop) async throws(DatabaseError) -> Store {
    Store(.memory(try SQLiteConnection(path: SQLiteConnection.memoryPath, mode: .writer)), loop: loop)
  }

  /// Copies a snapshot of the tables to a new SQLite file while writes continue. The copy is durable on
  /// return.
  public func copy(to path: String) async throws(DatabaseError) {
    guard case .sqlite(let backend) = backend else {
      throw .statement(sql: "", reason: "only SQLite stores can be copied; use pg_dump for PostgreSQL")
    }
    try await backend.copy(to: path)
  }
}

extension Store {
  /// Creates the store of a schema without connecting.
  public convenience init(postgres settings: PostgresSettings, on loop: EventLoop, readers: PostgresReaders?)
  {
    self.init(.postgres(PostgresBackend(settings, on: loop, readers: readers)), loop: loop)
  }

  /// Opens the schema in `settings`, and creates it if it is missing.
  ///
  /// - Parameters:
  ///   - loop: the event loop of the writing connection.
  ///   - readers: the node's connections for reading; nil for a store with connections of its own.
  public static func openPostgres(
    _ settings: PostgresSettings, on loop: EventLoop, readers: PostgresReaders? = nil
  ) async throws(DatabaseError) -> Store {
    guard let schema = settings.schema else {
      throw .cannotOpen(target: settings.target, reason: "the settings have no schema")
    }
    let store = Store(postgres: settings, on: loop, readers: readers)
    let lookup = "SELECT 1::bigint FROM pg_namespace WHERE nspname = $1"
    if readers != nil, try await store.countRows(of: lookup, [.text(schema)]) > 0 { return store }
    try await loop.run { () throws(DatabaseError) in
      let connection = try await PostgresConnection.connect(settings, on: loop)
      defer { connection.close() }
      // CREATE SCHEMA IF NOT EXISTS can fail when two nodes run it at once.
      try await connection.run(
        script: """
          SELECT pg_advisory_xact_lock(hashtext(\(Self.quoted(schema, by: "'"))));
          CREATE SCHEMA IF NOT EXISTS \(Self.quoted(schema, by: "\""))
          """)
    }
    return store
  }

  /// Drops the schema in `settings`, with its tables. Throws `.dependents` if a user's view needs them.
  public static func dropPostgres(_ settings: PostgresSettings, on loop: EventLoop)
    async throws(DatabaseError)
  {
    guard let schema = settings.schema else {
      throw .cannotOpen(target: settings.target, reason: "the settings have no schema")
    }
    try await loop.run { () throws(DatabaseError) in
      let connection = try await PostgresConnection.connect(settings, on: loop)
      defer { connection.close() }
      try await PostgresViews([], in: schema).drop(nil, on: connection)
      try await connection.run(script: "DROP SCHEMA IF EXISTS \(Self.quoted(schema, by: "\"")) CASCADE")
    }
  }

  static func quoted(_ text: String, by quote: Unicode.Scalar) -> String {
    var quoted = String(quote)
    // A quote that is followed by a combining mark is not a character of its own.
    for scalar in text.unicodeScalars {
      if scalar == quote { quoted.unicodeScalars.append(quote) }
      quoted.unicodeScalars.append(scalar)
    }
    return quoted + String(quote)
  }
}

/// A read-only view of a store that another process may be writing. It neither changes nor blocks anything.
public final class ReadOnlyStore: Sendable {
  private enum Backend: Sendable {
    case sqlite(SQLiteReaderPool)
    case postgres(PostgresPool)
  }

  private let backend: Backend

  /// Opens an existing file.
  ///
  /// - Parameters:
  ///   - path: the SQLite file.
  ///   - settings: the settings of its connections.
  ///   - pool: the blocking pool of the readers' event loops.
  public init(
    sqlite path: String, _ settings: SQLiteSettings = SQLiteSettings(), pool: BlockingPool
  ) async throws(DatabaseError) {
    backend = .sqlite(try await SQLiteReaderPool(path: path, settings: settings, pool: pool))
  }

  /// Opens the schema in `settings`, which need not exist.
  ///
  /// - Parameter loop: the event loop of the connections.
  public init(postgres settings: PostgresSettings, on loop: EventLoop) async throws(DatabaseError) {
    if settings.schema == nil {
      throw .cannotOpen(target: settings.target, reason: "the settings have no schema")
    }
    // The pool retries silently, so connect once here to report an unreachable server.
    try await loop.run { () throws(DatabaseError) in
      try await PostgresConnection.connect(settings, on: loop).close()
    }
    backend = .postgres(PostgresPool(of: settings.readersMaximum, readingWith: settings, on: loop))
  }

  /// Runs `body` on a snapshot of the tables, like `Store.read`.
  public func read<Output: Sendable>(
    isBrief: Bool = false, _ body: @escaping @Sendable (TableReader) async throws(DatabaseError) -> Output
  ) async throws(DatabaseError) -> Output {
    switch backend {
    case .sqlite(let readers):
      try await readers.read(isBrief: isBrief) { connection throws(DatabaseError) in
        try await body(TableReader(session: .sqlite(connection)))
      }
    case .postgres(let pool):
      try await pool.withConnection { connection throws(DatabaseError) in
        try await connection.read(with: pool.settings, body)
      }
    }
  }

  /// Throws unless all migrations of the schemas have been run, as a read-only store cannot run them.
  public func requireMigrated(_ schemas: [Schema]) async throws(MigrationError) {
    for schema in schemas {
      let run: [AppliedMigration]
      do {
        run = try await read { tables throws(DatabaseError) in
          guard try await tables.hasTable("varve_migrations") else { return [] }
          return try await AppliedMigration.all(of: schema.name, tables)
        }
      } catch {
        throw .database(error)
      }
      let plan = try MigrationPlan(schema, run: run)
      if !plan.pending.isEmpty {
        throw .older(owner: schema.name, store: run.count, program: schema.migrations.count)
      }
    }
  }

  /// Waits for running reads, and closes the connections.
  public func close() async throws(DatabaseError) {
    switch backend {
    case .sqlite(let readers): try await readers.close()
    case .postgres(let pool): await pool.shutdown()
    }
  }
}

/// The connections of a store in a SQLite file: one for writing, on the store's event loop, and several for
/// reading, each with its own thread.
final class SQLiteBackend: Sendable {
  /// Used on the store's loop, by one transaction at a time.
  private let writer: ThreadConfined<SQLiteConnection>
  private let stamper = LockedValue(SQLiteCommitStamper())
  private let readers: SQLiteReaderPool
  private let checkpointer: SQLiteCheckpointer
  private let settings: SQLiteSettings

  init(writer: SQLiteConnection, readers: SQLiteReaderPool, checkpointer: SQLiteCheckpointer) {
    settings = writer.settings
    self.checkpointer = checkpointer
    self.writer = ThreadConfined(writer)
    self.readers = readers
  }

  func begin() async throws(DatabaseError) -> Tables {
    await checkpointer.awaitCapacity()
    // No checkpoint gets past a damaged page, so the write-ahead log would grow forever.
    if let failure = checkpointer.failure, case .damaged = failure { throw failure }
    let writer = writer.value
    try writer.begin(.write)
    do throws(DatabaseError) {
      let changes = try SQLiteCommitStamper.Changes(of: writer)
      stamper.withLock { $0.changesAtBegin = changes }
    } catch {
      try writer.rollback()
      throw error
    }
    return Tables(.sqlite(writer))
  }

  /// Commits the transaction with its stamp, or rolls it back if that fails.
  func commit() throws(DatabaseError) {
    let writer = writer.value
    do throws(DatabaseError) {
      if settings.isDurable { try stamper.withLock { $0 }.stamp(on: writer) }
    } catch {
      try writer.rollback()
      throw error
    }
    try writer.commit()
    if let pages = try writer.takeJournalPages() { checkpointer.recordCommit(journalPages: pages) }
  }

  func read<Output: Sendable>(
    isBrief: Bool, _ body: @escaping @Sendable (TableReader) async throws(DatabaseError) -> Output
  ) async throws(DatabaseError) -> Output {
    try await readers.read(isBrief: isBrief) { connection throws(DatabaseError) in
      try await body(TableReader(session: .sqlite(connection)))
    }
  }

  /// Copies the file on a reader's thread. It needs its own connection, because a copy is a transaction
  /// itself.
  func copy(to target: String) async throws(DatabaseError) {
    let settings = settings
    try await readers.read { connection throws(DatabaseError) in
      let source = try SQLiteConnection(path: connection.path, mode: .reader, settings: settings)
      do throws(DatabaseError) {
        try source.copy(to: target)
      } catch {
        try source.close()
        throw error
      }
      try source.close()
    }
  }

  func close(on loop: EventLoop) async throws(DatabaseError) {
    try await readers.close()
    try await checkpointer.close()
    let writer = writer
    try await loop.run { () throws(DatabaseError) in
      try writer.value.close()
      try SQLitePartialCheckpoint(of: writer.value.path).removeIfLogIsGone()
    }
  }
}

/// The connections of a store in a PostgreSQL schema. The writing connection is the store's own, and exists from the first transaction
/// on. A lost connection fails its transaction; the next transaction reconnects.
final class PostgresBackend: Sendable {
  /// The writing connection, if connected.
  private final class Slot {
    var connection: PostgresConnection?
  }

  /// The reads of a store, for which `close` waits.
  private final class Reads {
    var count = 0
    var isClosed = false
    var closers: [Waiter<Void>] = []
  }

  private let settings: PostgresSettings
  private let loop: EventLoop
  /// Used on the store's loop, by one transaction at a time.
  private let writer = ThreadConfined(Slot())
  private let readers: PostgresReaders
  private let ownsReaders: Bool
  /// Used on the loop of the readers.
  private let reads: ThreadConfined<Reads>

  init(_ settings: PostgresSettings, on loop: EventLoop, readers: PostgresReaders?) {
    self.settings = settings
    self.loop = loop
    self.readers = readers ?? PostgresReaders(settings, on: loop)
    ownsReaders = readers == nil
    reads = ThreadConfined(Reads())
  }

  init(sharingReadersOf other: PostgresBackend) {
    settings = other.settings
    loop = other.loop
    readers = other.readers
    ownsReaders = false
    reads = other.reads
  }

  func begin() async throws(DatabaseError) -> Tables {
    let connection = try await writingConnection()
    try connection.begin(.write(.readCommitted))
    return Tables(.postgres(connection))
  }

  private func writingConnection() async throws(DatabaseError) -> PostgresConnection {
    let slot = writer.value
    if let connection = slot.connection, connection.isAlive { return connection }
    disconnectWriter()
    let connection = try await PostgresConnection.connect(settings, on: loop)
    slot.connection = connection
    return connection
  }

  func read<Output: Sendable>(
    from pool: KeyPath<PostgresReaders, PostgresPool>,
    _ body: @escaping @Sendable (TableReader) async throws(DatabaseError) -> Output
  ) async throws(DatabaseError) -> Output {
    try await readers[keyPath: pool].withConnection { connection throws(DatabaseError) in
      try await self.read(on: connection, body)
    }
  }

  private func read<Output: Sendable>(
    on connection: PostgresConnection, _ body: (TableReader) async throws(DatabaseError) -> Output
  ) async throws(DatabaseError) -> Output {
    let reads = reads.value
    if reads.isClosed { throw .closed }
    reads.count += 1
    defer {
      reads.count -= 1
      while reads.count == 0, let closer = reads.closers.popLast() { closer.resume() }
    }
    return try await connection.read(with: settings, body)
  }

  func close() async {
    await readers.forNode.loop.run { [reads] in
      reads.value.isClosed = true
      if reads.value.count > 0 { await suspend { reads.value.closers.append($0) } }
    }
    if ownsReaders { await readers.close() }
    await loop.run { [self] in disconnectWriter() }
  }

  func disconnectWriter() { writer.value.connection.take()?.close() }
}

extension TableReader {
  /// Reads all pages and indexes of a SQLite file, and throws `.damaged` if their checksums or their structure are
  /// invalid. PostgreSQL's tables are left to the server.
  public func checkIntegrity() throws(DatabaseError) {
    if case .sqlite(let connection) = session { try connection.check(.full) }
  }
}
