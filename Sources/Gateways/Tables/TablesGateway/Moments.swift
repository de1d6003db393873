import Database
import Disk
import EventLog
import HTTP
import Observability
import Projections
import Publishing
import Runtime

/// The tables of past moments. They are built on request, one at a time, and kept for a while in SQLite files.
final class Moments: Sendable {
  struct Tables: Sendable {
    let store: ReadOnlyStore
    let built: BuiltMoment
    let version: TablesVersion

    var schema: PublishedSchema { built.schema }
  }

  private struct Key: Hashable {
    let projection: ProjectionName
    let build: String
    let end: ReplayEnd
    /// A moment has no events that the tables in use lacked, so the moment of tables that were behind must not pass for a complete one.
    let isCurrent: Bool
  }

  private struct Entry {
    let key: Key
    var lastUse: MonotonicInstant
    var progress: ReplayProgress?
    var outcome: Result<Tables, any Error>?
  }

  private struct State {
    var serial = 0
    var entries: [Int: Entry] = [:]
    /// A task outlasts its entry while it removes the files.
    var tasks: [Int: Task<Void, Never>] = [:]
    var isStopped = false
  }

  private static let countMaximum = 4
  private static let lifetime = Duration.seconds(3600)
  /// Long enough for a client that polls to learn of the failure.
  private static let failureLifetime = Duration.seconds(5)
  private static let buildCheckInterval = Duration.seconds(5)
  private static let pollInterval = Duration.milliseconds(20)

  private let directory: FilePath
  private let loop: EventLoop
  private let logger: Logger
  private let state = LockedValue(State())
  private let builds = AsyncSemaphore(permits: 1)

  init(in directory: FilePath, on loop: EventLoop, logger: Logger) {
    self.directory = directory
    self.loop = loop
    self.logger = logger
  }

  /// Returns the tables of a moment, or throws the progress if they are not built within `wait`.
  func tables(
    of projection: any PublishedTables, _ current: ReachedVersion, asOf end: ReplayEnd,
    for client: TablesClient,
    wait: Duration
  )
    async throws -> Tables
  {
    switch end {
    case .time(let time) where time > loop.time.wall.milliseconds:
      throw TablesError.invalid("the moment is in the future")
    case .positions(let positions):
      if let other = positions.keys.first(where: { !projection.topics.contains($0.topic) }) {
        throw TablesError.invalid(
          "the moment names the topic \(other.topic), which \(projection.name) does not read")
      }
    default: break
    }
    let key = Key(
      projection: projection.name, build: current.version.build, end: end, isCurrent: current.isCurrent)
    let began = loop.time.monotonic
    let deadline = began.advanced(by: wait)
    while true {
      let entry = try use(key, of: projection)
      if let outcome = entry.outcome {
        let tables = try outcome.get()
        // A declaration with other topics may have come into use while the request waited.
        try client.requireEvents(of: tables.version.positions.map(\.partition.topic))
        return tables
      }
      guard loop.time.monotonic < deadline else {
        let progress = entry.progress.map { ": \($0.done) of \($0.done + $0.left) events" } ?? ""
        throw TablesError(
          202, "building", "the tables of that moment are being built\(progress)", hint: "repeat the request")
      }
      try await loop.time.sleep(
        for: min(Self.pollInterval, .milliseconds(1) + loop.time.monotonic.since(began) / 10))
    }
  }

  func stop() async {
    let tasks = state.withLock { state in
      state.isStopped = true
      return Array(state.tasks.values)
    }
    for task in tasks { task.cancel() }
    for task in tasks { await task.value }
  }

  /// Finds the entry of a moment, or begins to build it in place of the least recently used one.
  private func use(_ key: Key, of projection: any PublishedTables) throws -> Entry {
    let now = loop.time.monotonic
    return try state.withLock { state in
      if state.isStopped { throw DatabaseError.closed }
      if let (serial, entry) = state.entries.first(where: { $0.value.key == key }) {
        state.entries[serial]?.lastUse = now
        return entry
      }
      if state.entries.count >= Self.countMaximum {
        let built = state.entries.filter { $0.value.outcome != nil }
        guard let oldest = built.min(by: { $0.value.lastUse < $1.value.lastUse })?.key else {
          throw TablesError.busy("the tables of \(Self.countMaximum) other moments are being built")
        }
        state.entries[oldest] = nil
        state.tasks[oldest]?.cancel()
      }
      state.serial += 1
      let serial = state.serial
      let entry = Entry(key: key, lastUse: now)
      state.entries[serial] = entry
      state.tasks[serial] = loop.spawn { await self.keep(key, of: projection, serial: serial) }
      return entry
    }
  }

  /// No request finds a moment after a rebuild, and a limit of history rebuilds the tables so that deleted rows leave the disk.
  private func waitWhileCurrent(_ key: Key, of projection: any PublishedTables, atMost lifetime: Duration)
    async throws
  {
    let deadline = loop.time.monotonic.advanced(by: lifetime)
    while loop.time.monotonic < deadline {
      try await loop.sleep(for: Self.buildCheckInterval)
      if try await projection.version(atLeast: [], timeout: .zero).version.build != key.build { return }
    }
  }

  /// The life of one moment, from its build to the removal of its files.
  private func keep(_ key: Key, of projection: any PublishedTables, serial: Int) async {
    let folder = directory / "moment-\(serial)"
    let files = AsyncFileSystem(LocalFileSystem(), pool: loop.pool, whenFull: .wait)
    let outcome = await Result<Tables, any Error> { () async throws in
      try await builds.acquire()
      defer { builds.release() }
      try await files.createDirectories(folder)
      let file = (folder / "tables.sqlite").string
      let earlier = state.withLock { $0.entries }.values.filter { $0.key.projection == key.projection }
        .compactMap { try? $0.outcome?.get().built }
      let built = try await projection.build(asOf: key.end, into: file, from: earlier) { progress in
        self.state.withLock { $0.entries[serial]?.progress = progress }
      }
      return Tables(
        store: try await ReadOnlyStore(sqlite: file, pool: loop.pool), built: built,
        version: TablesVersion(build: "\(key.build) as of \(key.end)", positions: built.version.positions))
    }
    state.withLock { $0.entries[serial]?.outcome = outcome }
    let store = try? outcome.get().store
    // Cancellation only ends the wait, and so does a projection that has lost its tables.
    try? await waitWhileCurrent(
      key, of: projection, atMost: store == nil ? Self.failureLifetime : Self.lifetime)
    state.withLock { $0.entries[serial] = nil }
    do {
      try await loop.runUncancelled {
        try await store?.close()
        try await files.perform(.remove, folder) { files throws(FileError) in
          if try files.exists(folder) { try files.removeTree(folder) }
        }
      }
    } catch {
      logger.warning("removing the tables of a moment failed", ["cause": .error(error)])
    }
    state.withLock { $0.tasks[serial] = nil }
  }
}
