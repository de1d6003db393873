import CSQLite
import Core
import Glibc

/// A connection to a SQLite file.
///
/// `@unchecked Sendable`: SQLite is opened without mutexes, so a connection may move between threads but
/// never be used by two at once. The owner ensures that; `SQLiteReaderPool` lends it to one caller at a time.
final class SQLiteConnection: @unchecked Sendable {
  /// The access mode of a connection. A file has one writer at a time.
  enum Mode: Sendable {
    /// Reads and writes; creates a missing file.
    case writer
    /// Reads an existing file.
    case reader
  }

  /// The application id in the file header: "Varv".
  static let applicationID: Int32 = 0x5661_7276

  /// The path of a private database in memory.
  static let memoryPath = ":memory:"

  let path: String
  let mode: Mode
  let settings: SQLiteSettings

  private var openHandle: SQLiteHandle?
  private let cache: SQLiteStatementCache
  private var isSizeLimited = false

  /// Configures the library once per process, so that readers and writers do not contend for its allocator's
  /// lock, and statements have a memory budget. This must be the first use of the library to take effect.
  private static let isLibraryReady: Bool = {
    _ = csqlite_uncount_memory()
    _ = csqlite_install_budgets()
    return sqlite3_threadsafe() != 0 && SQLitePageChecksums.register()
  }()

  /// Opens the file; a writer creates the file if it is missing.
  init(path: String, mode: Mode, settings: SQLiteSettings = SQLiteSettings()) throws(DatabaseError) {
    self.path = path
    self.mode = mode
    self.settings = settings
    cache = SQLiteStatementCache(limit: settings.statementsMaximum)
    if mode == .writer && path != Self.memoryPath { try Self.makeFile(path) }
    let handle = try Self.open(path, mode: mode)
    openHandle = handle
    sqlite3_busy_timeout(handle.pointer, settings.busyTimeoutMilliseconds)
    let isNew = try readApplicationID() == 0
    try configure(handle)
    if mode == .writer && isNew { try run(script: "PRAGMA application_id = \(Self.applicationID)") }
  }

  /// Creates an empty file, readable by the group. SQLite gives its companion files the same permissions.
  private static func makeFile(_ path: String) throws(DatabaseError) {
    // O_EXCL avoids opening an existing file: closing any descriptor of it would release all locks of this
    // process on it, including SQLite's (POSIX advisory locks).
    let descriptor = Glibc.open(path, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
    if descriptor >= 0 {
      Glibc.close(descriptor)
    } else if errno != EEXIST {
      throw .cannotOpen(target: path, reason: String(cString: strerror(errno)))
    }
  }

  static func open(_ path: String, mode: Mode) throws(DatabaseError) -> SQLiteHandle {
    precondition(isLibraryReady, "SQLite was built without thread support")
    var pointer: OpaquePointer?
    let access = mode == .writer ? SQLITE_OPEN_READWRITE : SQLITE_OPEN_READONLY
    let flags = access | SQLITE_OPEN_NOMUTEX | SQLITE_OPEN_EXRESCODE
    let code = sqlite3_open_v2(path, &pointer, flags, SQLitePageChecksums.name)
    guard let pointer else { throw .cannotOpen(target: path, reason: "out of memory") }
    let handle = SQLiteHandle(pointer: pointer, target: path)
    guard code == SQLITE_OK else { throw handle.error(code, sql: "") }
    return handle
  }

  /// Returns the application id, and rejects files of other applications.
  private func readApplicationID() throws(DatabaseError) -> Int64 {
    let id = try integer("PRAGMA application_id")
    guard id == 0 || id == Int64(Self.applicationID) else {
      throw .cannotOpen(
        target: path, reason: "it belongs to another application (application id \(id))")
    }
    return id
  }

  private func configure(_ handle: SQLiteHandle) throws(DatabaseError) {
    // Disallows string literals in double quotes, as PostgreSQL does, and writes to SQLite's internal tables.
    for (option, value) in [
      (SQLITE_DBCONFIG_DQS_DML, Int32(0)), (SQLITE_DBCONFIG_DQS_DDL, 0), (SQLITE_DBCONFIG_DEFENSIVE, 1),
    ] {
      let code = csqlite_set(handle.pointer, option, value)
      guard code == SQLITE_OK else { throw handle.error(code, sql: "") }
    }
    if mode == .writer {
      // Bytes for page checksums can be reserved only in an empty file, so this must precede the change of
      // the journal mode, which writes the first page.
      var reservedBytes = Int32(SQLitePageChecksums.reservedBytes)
      let code = sqlite3_file_control(handle.pointer, "main", SQLITE_FCNTL_RESERVE_BYTES, &reservedBytes)
      guard code == SQLITE_OK else { throw handle.error(code, sql: "") }
      let journal = try text("PRAGMA journal_mode = WAL")
      guard journal == "wal" || path == Self.memoryPath else {
        throw .cannotOpen(target: path, reason: "WAL mode is not possible, only \(journal)")
      }
      try run(
        script: """
          PRAGMA synchronous = \(settings.isDurable ? "NORMAL" : "OFF");
          PRAGMA foreign_keys = ON;
          PRAGMA wal_autocheckpoint = \(settings.checkpointPages);
          PRAGMA journal_size_limit = \(settings.journalBytesMaximum);
          PRAGMA analysis_limit = 400;
          """)
    } else {
      try run(script: "PRAGMA query_only = ON")
    }
    try run(
      script: """
        PRAGMA trusted_schema = OFF;
        PRAGMA temp_store = MEMORY;
        PRAGMA cache_size = \(-((mode == .writer ? settings.cacheBytes : settings.readerCacheBytes) / 1024));
        """)
  }

  /// Closes the connection and rolls back an open transaction. Fails if a statement is still referenced, and
  /// the connection stays open.
  func close() throws(DatabaseError) {
    guard let handle = openHandle else { return }
    cache.removeAll()
    try handle.close()
    openHandle = nil
  }

  var handle: SQLiteHandle {
    get throws(DatabaseError) {
      guard let openHandle else { throw .closed }
      return openHandle
    }
  }

  // MARK: Statements

  /// Returns the cached prepared statement of a string literal.
  @inline(__always)
  func statement(_ sql: StaticString) throws(DatabaseError) -> SQLiteStatement {
    // A closed connection has an empty cache.
    if sql.hasPointerRepresentation, let cached = cache.literal(at: UInt(bitPattern: sql.utf8Start)) {
      return cached
    }
    return try prepare(sql)
  }

  private func prepare(_ sql: StaticString) throws(DatabaseError) -> SQLiteStatement {
    guard sql.hasPointerRepresentation else { return try statement(dynamic: sql.description) }
    let text = UnsafeBufferPointer(start: sql.utf8Start, count: sql.utf8CodeUnitCount)
    let prepared = try SQLiteStatement(preparing: text, on: try handle, isKept: true)
    cache.insert(prepared, literalAt: UInt(bitPattern: sql.utf8Start))
    return prepared
  }

  /// Returns the cached prepared statement of SQL built at run time.
  func statement(dynamic sql: String) throws(DatabaseError) -> SQLiteStatement {
    if let cached = cache.text(sql) { return cached }
    let prepared = try prepare(sql, isKept: true)
    cache.insert(prepared, text: sql)
    return prepared
  }

  /// Returns the cached prepared statement of a user.
  func statement(_ checked: CheckedStatement) throws(DatabaseError) -> SQLiteStatement {
    let sql = checked.sql.sqlite
    if let cached = cache.text(sql), let known = cached.authorized,
      known.reads == checked.reads, known.write == checked.write, known.sql.sqlite.hasSameBytes(as: sql)
    {
      return cached
    }
    let prepared = try fence().prepare(checked, on: self)
    prepared.authorized = checked
    // A short statement can expand to a large program, and users could fill the cache with such programs.
    if prepared.programBytes < 256 << 10 {
      cache.insert(prepared, text: sql)
    }
    return prepared
  }

  /// Returns the fence, which is installed for the first statement of a user.
  func fence() throws(DatabaseError) -> SQLiteFence {
    let handle = try handle
    if let fence = handle.fence { return fence }
    let fence = try SQLiteFence(
      of: handle, cacheBytes: mode == .writer ? settings.cacheBytes : settings.readerCacheBytes)
    handle.fence = fence
    return fence
  }

  /// Keeps the file from growing beyond a size in this transaction; nil lifts the limit.
  func limitSize(to bytes: Int?) throws(DatabaseError) {
    var pages = Int64(Int32.max)
    if let bytes { pages = min(pages, max(1, Int64(bytes) / (try integer("PRAGMA page_size")))) }
    try run(script: "PRAGMA max_page_count = \(pages)")
    isSizeLimited = bytes != nil
  }

  /// True if the disk is nearly full. SQLite reports a full disk and the size limit with the same error, so
  /// the free space has to decide.
  var isDiskFull: Bool {
    var status = statvfs()
    return statvfs(path, &status) == 0 && status.f_bavail * status.f_frsize < 16 << 20
  }

  func prepare(_ sql: String, isKept: Bool) throws(DatabaseError) -> SQLiteStatement {
    let handle = try handle
    return try Array(sql.utf8).withUnsafeBufferPointer { text throws(DatabaseError) in
      try SQLiteStatement(preparing: text, on: handle, isKept: isKept)
    }
  }

  /// The number of cached prepared statements.
  var statementCount: Int { cache.count }

  /// Runs several statements without parameters; their rows are dropped.
  func run(script: String) throws(DatabaseError) {
    let handle = try handle
    try Array(script.utf8).withUnsafeBufferPointer { script throws(DatabaseError) in
      var remaining = UnsafeRawBufferPointer(script)
      while !remaining.isEmpty {
        let next = try handle.prepare(remaining, flags: 0)
        if let statement = next.statement {
          defer { sqlite3_finalize(statement) }
          try handle.checkTransaction()
          var code = SQLITE_ROW
          while code == SQLITE_ROW { code = sqlite3_step(statement) }
          guard code == SQLITE_DONE else {
            let error = handle.error(code, sql: sqlite3_sql(statement).map { String(cString: $0) } ?? "")
            handle.recordFailure(error)
            throw error
          }
        }
        remaining = next.remaining
      }
    }
  }

  /// Returns the integer of a query with one row and one column.
  func integer(_ sql: String) throws(DatabaseError) -> Int64 {
    guard case .integer(let value) = try first(sql) else {
      throw .statement(sql: DatabaseError.quoted(sql), reason: "the result is not an integer")
    }
    return value
  }

  /// Like `integer`, for a frequent query.
  func integer(cached sql: StaticString) throws(DatabaseError) -> Int64 {
    var result = SQLValue.null
    try statement(sql).query([]) { row throws(DatabaseError) in result = try row.value(at: 0) }
    guard case .integer(let value) = result else {
      throw .statement(sql: sql.description, reason: "the result is not an integer")
    }
    return value
  }

  /// Returns the text of a query with one row and one column.
  private func text(_ sql: String) throws(DatabaseError) -> String {
    guard case .text(let value) = try first(sql) else {
      throw .statement(sql: DatabaseError.quoted(sql), reason: "the result is not a string")
    }
    return value
  }

  private func first(_ sql: String) throws(DatabaseError) -> SQLValue {
    // Not cached, as these queries are rare.
    let statement = try prepare(sql, isKept: false)
    var value = SQLValue.null
    try statement.query([]) { row throws(DatabaseError) in value = try row.value(at: 0) }
    return value
  }
}

extension SQLiteSettings {
  var busyTimeoutMilliseconds: Int32 {
    let (seconds, attoseconds) = busyTimeout.components
    let milliseconds = Double(seconds) * 1000 + Double(attoseconds / 1_000_000_000_000_000)
    return Int32(min(max(milliseconds, 0), Double(Int32.max)))
  }
}

/// Transactions. SQLite rolls back by itself after some errors. Statements then fail until the owner has ended
/// the transaction as well, because they would run outside of it, in autocommit mode.
extension SQLiteConnection {
  /// The access mode of a transaction.
  enum Access: Sendable {
    /// A snapshot taken at the beginning.
    case read
    /// An exclusive write lock, taken at the beginning.
    case write
  }

  var isInTransaction: Bool {
    get throws(DatabaseError) {
      let handle = try handle
      return handle.isInTransaction || sqlite3_get_autocommit(handle.pointer) == 0
    }
  }

  /// Begins a transaction. A writer waits for the lock up to the busy timeout.
  func begin(_ access: Access) throws(DatabaseError) {
    let handle = try handle
    guard try !isInTransaction else {
      throw .statement(sql: "BEGIN", reason: "a transaction is open already")
    }
    switch access {
    case .write:
      if isSizeLimited { try limitSize(to: nil) }
      try statement("BEGIN IMMEDIATE").execute()
    case .read:
      try statement("BEGIN").execute()
      // Only the first read takes the snapshot.
      do throws(DatabaseError) {
        try statement("SELECT 1 FROM sqlite_schema LIMIT 1").execute()
      } catch {
        try rollback()
        throw error
      }
    }
    handle.isInTransaction = true
  }

  /// Commits the transaction, or rolls it back if that fails.
  func commit() throws(DatabaseError) {
    let handle = try handle
    let abortError = handle.abortError
    handle.clearTransaction()
    if let abortError { throw abortError }
    do throws(DatabaseError) {
      try statement("COMMIT").execute()
    } catch {
      try rollback()
      throw error
    }
  }

  /// Rolls back the transaction, if one is open.
  func rollback() throws(DatabaseError) {
    let handle = try handle
    handle.clearTransaction()
    if sqlite3_get_autocommit(handle.pointer) == 0 { try statement("ROLLBACK").execute() }
  }
}

/// The settings of the connections to one SQLite file. docs/internals/databases.md explains the values.
public struct SQLiteSettings: Hashable, Sendable {
  /// The maximum wait for a lock, after which calls fail with `.busy`.
  public var busyTimeout = Duration.seconds(5)
  /// The page cache of the writing connection.
  public var cacheBytes = 32 << 20
  /// The page cache of each reading connection. Pages that do not fit are still in the system's cache.
  public var readerCacheBytes = 8 << 20
  /// The number of new pages in the write-ahead log that starts a checkpoint.
  public var checkpointPages = 4000
  /// The size to which the write-ahead log is truncated when it is reset.
  public var journalBytesMaximum = 64 << 20
  /// The maximum number of cached prepared statements per connection.
  public var statementsMaximum = 256
  /// False for a file that is deleted after a crash, and therefore needs no syncs.
  public var isDurable = true
  /// The number of reading connections.
  public var readers = 2
  /// The number of reading connections for tables that several clients share, whose queries may be slow.
  public static let publishedReaders = 4
  /// The maximum number of callers waiting for a reader. Waiting costs little, and after a restart all
  /// clients of a gateway call at once.
  public var readersQueueMaximum = 65_536

  public init() {}
}

/// An owner of a `sqlite3 *`, shared by a connection and its statements, so that it outlives both. It tracks
/// the state of the transaction.
final class SQLiteHandle {
  /// Valid until `close` succeeds.
  let pointer: OpaquePointer
  /// The path, for errors.
  let target: String
  /// True from `SQLiteConnection.begin` until the owner ends the transaction.
  var isInTransaction = false
  /// The error after which SQLite rolled the transaction back, until the owner has ended it too. Statements
  /// fail meanwhile, as they would run in autocommit mode.
  private(set) var abortError: DatabaseError?
  /// `abortError != nil`, in a single load.
  private(set) var isAborted = false
  private var isClosed = false
  var fence: SQLiteFence?
  /// Pages in the write-ahead log after the last commit; SQLite's WAL hook writes it.
  let journalPages = UnsafeMutablePointer<Int32>.allocate(capacity: 1)

  init(pointer: OpaquePointer, target: String) {
    self.pointer = pointer
    self.target = target
    journalPages.initialize(to: 0)
  }

  deinit {
    // The result of closing is ignored here. A caller that needs the result calls `close`.
    if !isClosed { sqlite3_close_v2(pointer) }
    journalPages.deallocate()
  }

  /// Closes the connection. Fails if a statement is still referenced, and the connection stays open.
  func close() throws(DatabaseError) {
    let code = sqlite3_close(pointer)
    guard code == SQLITE_OK else {
      guard let held = sqlite3_next_stmt(pointer, nil) else { throw error(code, sql: "") }
      let sql = sqlite3_sql(held).map { String(cString: $0) } ?? ""
      throw .statement(
        sql: DatabaseError.quoted(sql), reason: "the statement is still in use while its connection is closed"
      )
    }
    isClosed = true
  }

  /// Throws if SQLite has rolled back the current transaction.
  @inline(__always)
  func checkTransaction() throws(DatabaseError) {
    if isAborted, let abortError { throw abortError }
  }

  /// Records `error` if it made SQLite roll the transaction back.
  func recordFailure(_ error: DatabaseError) {
    guard isInTransaction, !isAborted, sqlite3_get_autocommit(pointer) != 0 else { return }
    abortError = error
    isAborted = true
  }

  /// Resets the state when the owner ends the transaction.
  func clearTransaction() {
    isInTransaction = false
    isAborted = false
    abortError = nil
  }

  // MARK: Errors

  /// Returns the error of the last call on this connection, whose result was `code`.
  func error(_ code: Int32, sql: String) -> DatabaseError {
    let message = sqlite3_errmsg(pointer).map { String(cString: $0) } ?? "out of memory"
    return DatabaseError(
      sqliteCode: code, message: message, systemError: sqlite3_system_errno(pointer), target: target, sql: sql
    )
  }
}

extension DatabaseError {
  private enum Limit {
    /// The maximum length of a quoted statement, in bytes.
    static let quotedBytes = 200
  }

  /// SQLITE_BUSY_SNAPSHOT, a nested macro that Swift does not import.
  private static let busySnapshot = SQLITE_BUSY | 2 << 8

  /// Maps an extended result code of SQLite.
  ///
  /// - Parameters:
  ///   - message: SQLite's error message.
  ///   - systemError: the errno of the failed system call, or 0.
  ///   - target: the path of the file.
  ///   - sql: the statement; it is truncated here.
  init(sqliteCode code: Int32, message: String, systemError: Int32, target: String, sql: String) {
    var reason: String { "\(message) (\(Self.name(ofCode: code)))" }
    var diskReason: String {
      systemError == 0 ? reason : "\(reason): \(strerror(systemError).map { String(cString: $0) } ?? "")"
    }
    if code == Self.busySnapshot {
      self = .conflict(reason: "the rows read have changed since")
      return
    }
    if code == SQLitePageChecksums.mismatch {
      self = .damaged(target: target, findings: ["a page does not match its checksum"])
      return
    }
    switch code & 0xff {
    case SQLITE_BUSY, SQLITE_LOCKED, SQLITE_PROTOCOL: self = .busy(target: target)
    case SQLITE_CONSTRAINT: self = .constraint(sql: Self.quoted(sql), reason: message)
    case SQLITE_CORRUPT, SQLITE_NOTADB: self = .damaged(target: target, findings: [reason])
    case SQLITE_FULL, SQLITE_IOERR, SQLITE_READONLY: self = .storage(target: target, reason: diskReason)
    // Transient: the statement itself is valid.
    case SQLITE_NOMEM: self = .overloaded(target: target, reason: reason)
    case SQLITE_CANTOPEN: self = .cannotOpen(target: target, reason: diskReason)
    default: self = .statement(sql: Self.quoted(sql), reason: reason)
    }
  }

  /// Returns a result code's name and number.
  private static func name(ofCode code: Int32) -> String {
    "SQLite \(code): \(sqlite3_errstr(code).map { String(cString: $0) } ?? "unknown")"
  }

  /// Returns a statement on one line, truncated.
  static func quoted(_ sql: String) -> String {
    // Each rejected event of a replay comes here, so this works on bytes. SQL has no white space outside ASCII.
    var bytes: [UInt8] = []
    bytes.reserveCapacity(Limit.quotedBytes)
    var isAfterSpace = false
    for byte in sql.utf8 {
      if byte > 0x20 {
        if isAfterSpace && !bytes.isEmpty { bytes.append(0x20) }
        bytes.append(byte)
      }
      isAfterSpace = byte <= 0x20
    }
    let line = String(decoding: bytes, as: UTF8.self)
    guard line.utf8.count > Limit.quotedBytes else { return line }
    // The view yields no string if it ends inside a character.
    var kept = Limit.quotedBytes - "…".utf8.count
    while kept > 0 {
      if let head = String(line.utf8.prefix(kept)) { return head + "…" }
      kept -= 1
    }
    return "…"
  }
}

// MARK: Maintenance

extension SQLiteConnection {
  /// The thoroughness of an integrity check.
  enum CheckDepth: Sendable {
    /// Checks pages and rows.
    case quick
    /// Also checks indexes against their tables, and foreign keys.
    case full
  }

  struct Sizes: Hashable, Sendable {
    var pageBytes: Int
    var pageCount: Int
    /// Unused pages, available for new data.
    var freePages: Int
    /// The size of the write-ahead log's file.
    var journalBytes: Int
  }

  /// The mode of a checkpoint, as in SQLite.
  enum CheckpointMode: Sendable {
    /// Copies as much as possible without waiting.
    case passive
    /// Waits for readers and copies everything, so that the next commit resets the log.
    case restart
    /// Like `restart`, and truncates the log file.
    case truncate
  }

  /// The result of a checkpoint.
  struct Checkpoint: Hashable, Sendable {
    /// Pages in the write-ahead log.
    var journalPages: Int
    /// Pages copied into the database file.
    var copiedPages: Int
  }

  private enum Limit {
    /// The maximum number of reported findings.
    static let findings = 10
    /// Pages copied between two progress reports.
    static let pagesPerStep: Int32 = 1024
  }

  /// Checks the integrity of the whole file, and throws `.damaged` with the first findings.
  func check(_ depth: CheckDepth) throws(DatabaseError) {
    var findings: [String] = []
    let pragma = depth == .quick ? "quick_check" : "integrity_check"
    // SQLite 3.40 reports a NULL in each row of some intact tables without row ids, whose keys are not their
    // first columns. Such findings are left out and must not use up SQLite's limit on findings. A real NULL
    // differs from a replay, as any other changed value does.
    try statement(dynamic: "PRAGMA \(pragma)(\(Int32.max))").query([]) { row throws(DatabaseError) in
      guard case .text(let finding) = try row.value(at: 0), finding != "ok" else { return }
      if finding.hasPrefix("NULL value in ") || findings.count == Limit.findings { return }
      // All faults of the pages are lines of one finding.
      findings.append(finding.split(separator: "\n").prefix(Limit.findings + 1).joined(separator: "\n"))
    }
    if depth == .full && findings.isEmpty {
      try statement("SELECT \"table\", rowid, parent FROM pragma_foreign_key_check LIMIT 10").query([]) {
        row throws(DatabaseError) in
        guard case .text(let table) = try row.value(at: 0), case .text(let parent) = try row.value(at: 2)
        else {
          return
        }
        if case .integer(let id) = try row.value(at: 1) {
          findings.append("row \(id) of \(table) has no row in \(parent)")
        } else {
          findings.append("a row of \(table) has no row in \(parent)")
        }
      }
    }
    guard findings.isEmpty else {
      throw .damaged(target: path, findings: Array(findings.prefix(Limit.findings)))
    }
  }

  /// Copies pages of the write-ahead log into the database file.
  @discardableResult
  func checkpoint(_ mode: CheckpointMode) throws(DatabaseError) -> Checkpoint {
    let handle = try handle
    guard try !isInTransaction else {
      throw .statement(sql: "PRAGMA wal_checkpoint", reason: "a transaction is open")
    }
    let flag =
      switch mode {
      case .passive: SQLITE_CHECKPOINT_PASSIVE
      case .restart: SQLITE_CHECKPOINT_RESTART
      case .truncate: SQLITE_CHECKPOINT_TRUNCATE
      }
    var journal = Int32(0)
    var copied = Int32(0)
    let code = sqlite3_wal_checkpoint_v2(handle.pointer, nil, flag, &journal, &copied)
    guard code == SQLITE_OK else { throw handle.error(code, sql: "PRAGMA wal_checkpoint") }
    return Checkpoint(journalPages: Int(max(journal, 0)), copiedPages: Int(max(copied, 0)))
  }

  /// Disables automatic checkpoints; `takeJournalPages` counts the log's pages instead.
  func disableAutomaticCheckpoints() throws(DatabaseError) {
    let handle = try handle
    // Replaces the hook of SQLite's automatic checkpoints.
    sqlite3_wal_hook(
      handle.pointer,
      { counter, _, _, pages in
        counter?.assumingMemoryBound(to: Int32.self).pointee = pages
        return SQLITE_OK
      }, handle.journalPages)
  }

  /// Returns the number of pages in the write-ahead log if there was a commit since the last call.
  func takeJournalPages() throws(DatabaseError) -> Int? {
    let counter = try handle.journalPages
    defer { counter.pointee = 0 }
    return counter.pointee > 0 ? Int(counter.pointee) : nil
  }

  func sizes() throws(DatabaseError) -> Sizes {
    var status = stat()
    let journalBytes: Int
    if stat("\(path)-wal", &status) == 0 {
      journalBytes = Int(status.st_size)
    } else if errno == ENOENT {
      journalBytes = 0
    } else {
      throw .storage(target: "\(path)-wal", reason: String(cString: strerror(errno)))
    }
    return Sizes(
      pageBytes: Int(try integer("PRAGMA page_size")), pageCount: Int(try integer("PRAGMA page_count")),
      freePages: Int(try integer("PRAGMA freelist_count")), journalBytes: journalBytes)
  }
}

/// Online backup within one read transaction. Outside a transaction SQLite's backup restarts at every commit,
/// and VACUUM INTO, the other consistent way, rebuilds all tables and indexes, which is several times slower
/// and reports no progress.
extension SQLiteConnection {
  /// Copies a snapshot of the database to a new file while other connections write; the write-ahead log grows
  /// meanwhile. On return the copy and its directory entry are synced; on failure the copy is removed. To
  /// replace a file, copy to a temporary name and rename.
  ///
  /// - Parameter progress: receives the copied and the total number of pages; may throw to cancel.
  func copy(
    to target: String,
    progress: (_ copied: Int, _ total: Int) throws(DatabaseError) -> Void = { _, _ in }
  ) throws(DatabaseError) {
    let source = try handle
    let descriptor = Glibc.open(target, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0o600)
    guard descriptor >= 0 else { throw .cannotOpen(target: target, reason: String(cString: strerror(errno))) }
    defer { Glibc.close(descriptor) }
    do throws(DatabaseError) {
      try begin(.read)
      do {
        try Self.copyPages(of: source, to: target, progress: progress)
      } catch {
        try rollback()
        throw error
      }
      try commit()
      try Self.makeDurable(descriptor, target)
    } catch {
      guard unlink(target) == 0 || errno == ENOENT else {
        throw .storage(target: target, reason: "\(error), and removing the partial copy failed")
      }
      throw error
    }
  }

  private static func copyPages(
    of source: SQLiteHandle, to target: String,
    progress: (_ copied: Int, _ total: Int) throws(DatabaseError) -> Void
  ) throws(DatabaseError) {
    let copy = try open(target, mode: .writer)
    // No journal is needed: a failed copy is removed, and a complete copy is synced at the end.
    var code = sqlite3_exec(
      copy.pointer, "PRAGMA journal_mode = OFF; PRAGMA synchronous = OFF", nil, nil, nil)
    guard code == SQLITE_OK else { throw copy.error(code, sql: "PRAGMA journal_mode") }
    guard let backup = sqlite3_backup_init(copy.pointer, "main", source.pointer, "main") else {
      throw copy.error(sqlite3_extended_errcode(copy.pointer), sql: "")
    }
    do {
      repeat {
        code = sqlite3_backup_step(backup, Limit.pagesPerStep)
        let total = Int(sqlite3_backup_pagecount(backup))
        try progress(total - Int(sqlite3_backup_remaining(backup)), total)
      } while code == SQLITE_OK
    } catch {
      // The result is ignored, because it only says that the copy is incomplete.
      sqlite3_backup_finish(backup)
      throw error
    }
    // The result is ignored, because it repeats the error of the last step.
    sqlite3_backup_finish(backup)
    guard code == SQLITE_DONE else {
      throw (code == SQLitePageChecksums.mismatch ? source : copy).error(code, sql: "")
    }
    try copy.close()
  }

  /// Syncs a file and its directory.
  private static func makeDurable(_ descriptor: Int32, _ path: String) throws(DatabaseError) {
    guard fsync(descriptor) == 0 else {
      throw .storage(target: path, reason: "fsync: \(String(cString: strerror(errno)))")
    }
    let end = path.lastIndex(of: "/")
    let folder = end.map { $0 == path.startIndex ? "/" : String(path[..<$0]) } ?? "."
    let directory = Glibc.open(folder, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    guard directory >= 0 else { throw .storage(target: folder, reason: String(cString: strerror(errno))) }
    defer { Glibc.close(directory) }
    guard fsync(directory) == 0 else {
      throw .storage(target: folder, reason: "fsync: \(String(cString: strerror(errno)))")
    }
  }
}
