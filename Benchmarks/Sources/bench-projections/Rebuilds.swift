import CProjectionPeer
import CommandLine
import Database
import Disk
import EventLog
import Glibc
import Measure
import Projections
import Runtime
import TestKit

/// Time and rows of one rebuild, or of a baseline's inserts.
struct RowLoad {
  let seconds: Double
  let processorSeconds: Double

  init(_ load: projection_load) {
    seconds = load.seconds
    processorSeconds = load.processor_seconds
  }

  init(_ body: () async throws -> Void) async throws {
    let wall = ContinuousClock.now
    let processor = processCPUNanoseconds()
    try await body()
    let took = (ContinuousClock.now - wall).components
    seconds = Double(took.seconds) + Double(took.attoseconds) / 1e18
    processorSeconds = Double(processCPUNanoseconds() - processor) / 1e9
  }
}

struct RowSeries {
  let name: String
  var loads: [RowLoad] = []

  func rate(_ rows: Int) -> Double { median(loads.map { Double(rows) / $0.seconds }) }
  func processorNanoseconds(_ rows: Int) -> Double {
    median(loads.map { $0.processorSeconds * 1e9 / Double(rows) })
  }

  /// The median ratio of our throughput to the peer's.
  static func ratio(_ ours: RowSeries, _ peer: RowSeries) -> Double {
    median(zip(ours.loads, peer.loads).map { $1.seconds / $0.seconds })
  }

  static func show(_ rows: Int, _ ours: RowSeries, _ peer: RowSeries) {
    var table = TextTable(
      .text(""), .number("rows/s"), .number("CPU ns a row"), .number("ours beside it"))
    table.append(ours.name, grouped(ours.rate(rows)), grouped(ours.processorNanoseconds(rows)), "")
    let ratio = ratio(ours, peer)
    table.append(
      peer.name, grouped(peer.rate(rows)), grouped(peer.processorNanoseconds(rows)), times(ratio))
    print(table.text(), terminator: "")
  }
}

/// Measures rebuilds into SQLite, compared with C code that inserts the same rows by prepared statements in
/// transactions of the same size.
struct Rebuilds {
  let options: Options
  let directory: FilePath

  /// The engine's batch size.
  static let rowsPerTransaction = 16_384

  init(_ options: Options, _ directory: FilePath) {
    self.options = options
    self.directory = directory
  }

  func run() async throws {
    print(
      "\nRebuild of \(grouped(Double(options.events))) events into SQLite, medians of \(options.runs) runs, in turns."
    )
    let path = directory / "rebuild"
    let tested = try await LedgerLog(at: path)
    try await tested.fill(options.events)
    var ours = RowSeries(name: "varve: read, decode, apply")
    var peer = RowSeries(name: "C: prepared inserts")
    for run in 0..<options.runs {
      let models = ReadModelDirectory(directory / "models-\(run)", files: LocalFileSystem())
      ours.loads.append(try await Self.rebuild(tested, models))
      let file = directory / "peer-\(run).sqlite"
      var load = projection_load()
      let outcome = projection_peer_sqlite(
        file.string, Ledger.table, Ledger.insert.description, Int64(options.events),
        Int64(Self.rowsPerTransaction), &load)
      guard outcome == 0 else { throw BenchmarkFailure(String(cString: projection_peer_error())) }
      peer.loads.append(RowLoad(load))
      try LocalFileSystem().removeTree(models.path)
      try LocalFileSystem().remove(file)
    }
    RowSeries.show(options.events, ours, peer)
    try await tested.close()
    try LocalFileSystem().removeTree(path)
  }

  /// Measures a rebuild from the log's directory, as `varve replay` performs it.
  static func rebuild(
    _ tested: LedgerLog, _ models: ReadModelDirectory,
    progress: @escaping @Sendable (ReplayProgress) -> Void = { _ in }
  ) async throws -> RowLoad {
    let loop = try EventLoop.start(name: "rebuild", pool: tested.group.pool)
    let load = try await RowLoad {
      _ = try await models.rebuild(
        tested.ledger, from: LocalEventSource(tested.log), on: loop, progress: progress)
    }
    await loop.shutdown()
    return load
  }
}

/// Measures rebuilds into PostgreSQL, compared with C code that inserts the same rows through a pipeline of libpq.
struct PostgresRebuilds {
  let options: Options
  let directory: FilePath

  private static let insert = """
    INSERT INTO peer_entries (partition, at_offset, account, cents, memo, time) VALUES ($1, $2, $3, $4, $5, $6)
    """
  private static let table = """
    SET client_min_messages = warning;
    DROP TABLE IF EXISTS peer_entries;
    CREATE TABLE peer_entries (
      partition BIGINT NOT NULL, at_offset BIGINT NOT NULL, account TEXT COLLATE "C" NOT NULL, cents BIGINT NOT NULL,
      memo TEXT COLLATE "C" NOT NULL, time BIGINT NOT NULL,
      PRIMARY KEY (partition, at_offset)
    )
    """

  init(_ options: Options, _ directory: FilePath) {
    self.options = options
    self.directory = directory
  }

  func run() async throws {
    let rows = options.eventsForPostgres
    print(
      "\nRebuild of \(grouped(Double(rows))) events into PostgreSQL, medians of \(options.runs) runs, in turns."
    )
    let server = try PostgresServer()
    let path = directory / "postgres"
    let tested = try await LedgerLog(at: path)
    try await tested.fill(rows)
    var ours = RowSeries(name: "varve: read, decode, apply")
    var peer = RowSeries(name: "C: libpq pipeline")
    let loop = try EventLoop.start(name: "rebuild", pool: tested.group.pool)
    for run in 0..<options.runs {
      var settings = try PostgresSettings(server.address())
      settings.schema = "ours_\(run)"
      let store = try await Store.openPostgres(settings, on: loop)
      ours.loads.append(
        try await RowLoad {
          _ = try await Replay(tested.ledger, from: LocalEventSource(tested.log)).run(into: store)
        })
      try await store.close()
      try await Store.dropPostgres(settings, on: loop)
      var load = projection_load()
      let outcome = projection_peer_postgres(
        server.address(), Self.table, Self.insert, Int64(rows), Int64(Rebuilds.rowsPerTransaction), &load)
      guard outcome == 0 else { throw BenchmarkFailure(String(cString: projection_peer_error())) }
      peer.loads.append(RowLoad(load))
    }
    RowSeries.show(rows, ours, peer)
    await loop.shutdown()
    try await tested.close()
    try LocalFileSystem().removeTree(path)
    withExtendedLifetime(server) {}
  }
}

/// Checks that memory does not grow with the length of a rebuild.
struct RebuildMemory {
  let options: Options
  let directory: FilePath

  init(_ options: Options, _ directory: FilePath) {
    self.options = options
    self.directory = directory
  }

  func run() async throws {
    print("\nMemory during a rebuild of \(grouped(Double(options.eventsForMemory))) events.")
    let path = directory / "memory"
    let tested = try await LedgerLog(at: path)
    try await tested.fill(options.eventsForMemory)
    let models = ReadModelDirectory(directory / "memory-models", files: LocalFileSystem())
    let samples = LockedValue<[(done: Int, bytes: Int)]>([])
    _ = try await Rebuilds.rebuild(tested, models) { progress in
      samples.withLock { $0.append((progress.done, Self.residentBytes())) }
    }
    let seen = samples.withLock { $0 }
    func resident(after share: Double) -> Int {
      seen.first { Double($0.done) >= share * Double(options.eventsForMemory) }?.bytes ?? 0
    }
    let early = resident(after: 0.1)
    let late = seen.last?.bytes ?? 0
    for share in [0.1, 0.25, 0.5, 0.75, 1.0] {
      print("  at \(Int(share * 100)) %: \(grouped(Double(resident(after: share) >> 10))) KiB")
    }
    print("  grown by \(grouped(Double((late - early) >> 10))) KiB")
    try await tested.close()
    try LocalFileSystem().removeTree(path)
    try LocalFileSystem().removeTree(models.path)
  }

  private static func residentBytes() -> Int {
    guard let file = fopen("/proc/self/statm", "r") else { return 0 }
    defer { fclose(file) }
    var total = 0
    var resident = 0
    guard
      withVaList(
        [withUnsafeMutablePointer(to: &total) { $0 }, withUnsafeMutablePointer(to: &resident) { $0 }],
        { vfscanf(file, "%ld %ld", $0) }) == 2
    else { return 0 }
    return resident * Int(sysconf(Int32(_SC_PAGESIZE)))
  }
}
