import Runtime

/// A background checkpointer of a SQLite write-ahead log, so that no commit copies or syncs pages. It runs on
/// the blocking pool with its own connection.
///
/// SQLite before 3.51.3 can corrupt a file if a checkpoint starts when the whole log is already copied and a
/// commit resets the log at the same moment (https://sqlite.org/wal.html#walresetbug). That cannot happen
/// here: a checkpoint starts right after a commit, whose pages are not copied yet, or while the writer waits.
final class SQLiteCheckpointer: Sendable {
  private struct State: ~Copyable {
    /// Pages in the write-ahead log after the last commit.
    var journalPages = 0
    /// Pages known to be copied into the database file.
    var copiedPages = 0
    /// The log size at which the writer waits.
    var pagesMaximum: Int
    var isRunning = false
    /// Callers waiting for the running checkpoint.
    var waiting: ContiguousArray<Waiter<Void>> = []
    var failure: DatabaseError?
  }

  /// The time for which the writer waits for readers once the write-ahead log has reached its limit. After
  /// that, the log may grow to twice its size.
  static let readersTimeout = Duration.milliseconds(100)

  /// The checkpointer's own connection, used by one checkpoint at a time.
  private let connection: SQLiteConnection
  private let pool: BlockingPool
  private let state: LockedValue<State>
  private let pagesMaximum: Int

  /// - Parameters:
  ///   - writer: the file's writer, whose automatic checkpoints are disabled. Call this on its thread.
  ///   - pool: runs the checkpoints.
  init(of writer: SQLiteConnection, pool: BlockingPool) throws(DatabaseError) {
    var settings = writer.settings
    settings.busyTimeout = Self.readersTimeout
    connection = try SQLiteConnection(path: writer.path, mode: .writer, settings: settings)
    self.pool = pool
    let pageBytes = Int(try writer.integer("PRAGMA page_size")) + Self.frameHeaderBytes
    pagesMaximum = max(1, settings.journalBytesMaximum / pageBytes)
    state = LockedValue(State(pagesMaximum: pagesMaximum))
    try writer.disableAutomaticCheckpoints()
  }

  /// The frame header of each page in the write-ahead log.
  private static let frameHeaderBytes = 24

  /// The error of the last checkpoint, if it failed. The pages stay in the write-ahead log, and the next
  /// checkpoint tries again.
  var failure: DatabaseError? { state.withLock { $0.failure } }

  // MARK: Writer

  /// Starts a checkpoint if enough pages have gathered. Call it on the writer's thread, right after a commit.
  func recordCommit(journalPages: Int) {
    let isDue = state.withLock { state in
      if journalPages < state.journalPages {
        // The commit has reset the write-ahead log.
        state.copiedPages = 0
        state.pagesMaximum = pagesMaximum
      }
      state.journalPages = journalPages
      if state.isRunning || journalPages - state.copiedPages < connection.settings.checkpointPages {
        return false
      }
      state.isRunning = true
      return true
    }
    if isDue { start(.passive) }
  }

  /// Runs a full checkpoint if the write-ahead log has reached its limit, so that the next commit resets the
  /// log. Call it on the writer's thread, outside a transaction.
  func awaitCapacity() async {
    while state.withLock({ $0.journalPages >= $0.pagesMaximum }) {
      await awaitIdle()
      state.withLock { $0.isRunning = true }
      start(.restart)
      await awaitIdle()
    }
  }

  // MARK: Checkpoints

  private func start(_ mode: SQLiteConnection.CheckpointMode) {
    do {
      try pool.start { [self] in run(mode) }
    } catch {
      // The pool was shut down before the file was closed.
      run(mode)
    }
  }

  private func run(_ mode: SQLiteConnection.CheckpointMode) {
    let outcome: Result<SQLiteConnection.Checkpoint, DatabaseError>
    do {
      outcome = .success(try checkpoint(mode))
    } catch {
      outcome = .failure(error)
    }
    let waiting = state.withLock { state in
      switch outcome {
      case .success(let checkpoint):
        state.failure = nil
        if mode == .restart {
          // The next commit resets the write-ahead log.
          state.journalPages = 0
          state.pagesMaximum = pagesMaximum
        }
        state.copiedPages = min(checkpoint.copiedPages, state.journalPages)
      case .failure(let error):
        state.failure = error
        // A reader keeps its snapshot, or the disk is full. The limit is raised, so that the writer is not
        // blocked in either case.
        if mode == .restart { state.pagesMaximum = 2 * state.journalPages }
      }
      state.isRunning = false
      defer { state.waiting = [] }
      return state.waiting
    }
    for waiter in waiting { waiter.resume() }
  }

  /// Runs a checkpoint, and records whether it has left the database file incomplete.
  private func checkpoint(_ mode: SQLiteConnection.CheckpointMode) throws(DatabaseError)
    -> SQLiteConnection.Checkpoint
  {
    guard connection.settings.isDurable else { return try connection.checkpoint(mode) }
    let partial = SQLitePartialCheckpoint(of: connection.path)
    let result: SQLiteConnection.Checkpoint
    do { result = try connection.checkpoint(mode) } catch {
      // A checkpoint that gives up waiting for readers has copied the pages that they allow.
      if case .busy = error { try partial.write(try connection.commitStamp) }
      throw error
    }
    if result.copiedPages == result.journalPages {
      try partial.remove()
    } else if result.copiedPages != state.withLock({ $0.copiedPages }) {
      try partial.write(try connection.commitStamp)
    }
    return result
  }

  private func awaitIdle() async {
    await suspend { (waiter: Waiter<Void>) in
      let isIdle = state.withLock { state in
        if state.isRunning { state.waiting.append(waiter) }
        return !state.isRunning
      }
      if isIdle { waiter.resume() }
    }
  }

  /// Closes the connection. The writer must have ended its last transaction; closing the writer copies the
  /// remaining pages.
  func close() async throws(DatabaseError) {
    await awaitIdle()
    try connection.close()
  }
}
