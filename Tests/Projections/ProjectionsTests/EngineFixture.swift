import AccountsDomain
import Core
import Database
import Disk
import DomainTestKit
import EventLog
import Observability
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import Projections

/// A log and a projection engine in a temporary folder, which tests close and reopen.
final class EngineFixture {
  let folder: TemporaryFolder
  let pool: BlockingPool
  let topic: TopicName
  let domain: Accounts
  let time: any TimeSource
  let kind: StoreKind
  private let files: any FileSystem
  private let sqlite: SQLiteSettings
  /// The folder of the tables' files; nil for one beside the log's.
  private let tables: String?
  /// The server of the schemas, if not the shared one.
  private let server: PostgresServer?
  /// The prefix of this test's schemas.
  private let prefix = "test\(UInt32.random(in: 0 ... .max))"

  init(
    _ kind: StoreKind = .sqlite, time: any TimeSource = SystemTime(),
    files: any FileSystem = LocalFileSystem(),
    sqlite: SQLiteSettings = SQLiteSettings(), tables: String? = nil, server: PostgresServer? = nil
  ) throws {
    self.files = files
    self.sqlite = sqlite
    self.tables = tables
    self.server = server
    folder = try TemporaryFolder()
    pool = try BlockingPool(name: "test", threads: 2, queueLimit: 64)
    topic = try TopicName("accounts")
    domain = Accounts(topic: topic)
    self.time = time
    self.kind = kind
  }

  /// The read models in files.
  var directory: ReadModelDirectory {
    ReadModelDirectory(
      FilePath(tables ?? folder.path("projections")), files: LocalFileSystem(), settings: sqlite)
  }

  /// Opens the read models, runs `body`, and closes them.
  func withReadModels<Result>(
    _ access: ReadModelSchemas.Access = .full, _ body: (any ReadModels) async throws -> Result
  ) async throws -> Result {
    guard kind == .postgres else { return try await body(directory) }
    let settings = try postgresSettings()
    let loop = try EventLoop.start(name: "generations", pool: pool)
    let schemas = try await ReadModelSchemas(settings, on: loop, access: access)
    do {
      let result = try await body(schemas)
      try await schemas.close()
      await loop.shutdown()
      return result
    } catch {
      try await schemas.close()
      await loop.shutdown()
      throw error
    }
  }

  /// Runs `body` with an event loop.
  func withLoop<Result>(_ body: (EventLoop) async throws -> Result) async throws -> Result {
    try await TestKit.withLoop(pool: pool, body)
  }

  /// The settings of the schemas' server.
  func postgresSettings() throws -> PostgresSettings {
    var settings = try PostgresSettings(try (server ?? PostgresServer.shared.get()).address())
    settings.schema = prefix
    return settings
  }

  func openLog() async throws -> EventLog {
    let log = try await EventLog.open(
      EventLog.Configuration(path: FilePath(folder.path("log"))), files: files, pool: pool, time: time)
    if !log.topics.contains(where: { $0.name == topic }) {
      _ = try await log.createTopic(topic, TopicSettings())
    }
    return log
  }

  /// Opens log and engine, runs `body`, and closes both.
  @discardableResult
  func withEngine<Result>(_ body: (ProjectionEngine, EventLog) async throws -> Result) async throws -> Result
  {
    let log = try await openLog()
    do {
      let result = try await withReadModels { models in
        let engine = ProjectionEngine(
          ProjectionEngine.Configuration(readModels: models), log: log, pool: pool, time: time)
        do {
          let result = try await body(engine, log)
          try await engine.close()
          return result
        } catch {
          try await engine.close()
          throw error
        }
      }
      try await log.close()
      return result
    } catch {
      try await log.close()
      throw error
    }
  }

  /// Opens log, engine and accounts, runs `body`, and closes them.
  @discardableResult
  func withAccounts<Result>(
    _ body: (DomainService<Accounts>, EventLog) async throws -> Result
  ) async throws -> Result {
    try await withEngine { engine, log in try await body(try await engine.open(domain), log) }
  }

  /// Runs `body` with accounts whose log fails from its `syncs`th sync on, then closes everything and repairs
  /// the disk.
  static func withFailingLog(
    after syncs: Int, _ body: (DomainService<Accounts>) async throws -> Void
  ) async throws -> EngineFixture {
    let files = FaultyFileSystem(wrapping: LocalFileSystem(), random: SeededRandom(seed: 1))
    let fixture = try EngineFixture(files: files)
    try await fixture.withAccounts { accounts, _ in
      files.faults.add(
        FaultRule(
          .fail(.inputOutput), on: [.syncData], of: .containing("accounts"),
          at: .calls(from: syncs, count: .max)))
      try await body(accounts)
    }
    files.faults.removeAll()
    return fixture
  }

  /// Rebuilds a projection's tables, and makes them the current ones.
  func rebuild(_ projection: some Projection) async throws {
    let log = try await openLog()
    try await withReadModels { models in
      let loop = try EventLoop.start(name: "rebuild", pool: pool)
      let generation = try await models.newGeneration(of: projection.name, version: projection.version)
      let store = try await models.open(generation, on: loop)
      try await Replay(projection, from: LocalEventSource(log)).run(into: store)
      try await store.close()
      try await models.makeCurrent(generation)
      await loop.shutdown()
    }
    try await log.close()
  }

  /// Rebuilds the tables from the log, and compares them with the live ones. Log and engine must be closed.
  func verify() async throws -> Verification {
    let log = try await openLog()
    let verification = try await withReadModels { try await domain.verification(of: $0, log, pool: pool) }
    try await log.close()
    return verification
  }
}

extension EventLog {
  /// The types and keys of a topic's events, in order.
  func events(of topic: TopicName) throws -> [(type: String, record: Record)] {
    var found: [(String, Record)] = []
    for partition in try self.topic(topic).partitions {
      var reader = try partition.reader(from: .beginning)
      while let batch = try reader.next() {
        for stored in try batch.records() {
          let type = stored.record.headers.first { $0.key == "ce_type" }?.value?.text ?? ""
          found.append((type, stored.record))
        }
      }
    }
    return found
  }
}
