import AccountsDomain
import Database
import Disk
import EventLog
import Projections
import Runtime

/// The log and the tables of a crash test, opened by the process that crashes and by the one that checks
/// them.
struct AccountsNode {
  let directory: String
  let store: Options.StoreKind
  let postgres: String
  let schema: String
  let pool: BlockingPool
  let accounts: Accounts

  init(_ options: Options, directory: String, schema: String) throws {
    self.directory = directory
    store = options.store
    postgres = options.postgres
    self.schema = schema
    pool = try BlockingPool(name: "crash", threads: 2, queueLimit: 64)
    accounts = Accounts(topic: try TopicName("accounts"))
  }

  /// Opens the log.
  ///
  /// - Parameter settings: the topic's settings when it is created.
  func openLog(_ files: some FileSystem, _ settings: TopicSettings) async throws -> EventLog {
    let log = try await EventLog.open(
      EventLog.Configuration(path: FilePath(directory) / "log"), files: files, pool: pool)
    if !log.topics.contains(where: { $0.name == accounts.topic }) {
      _ = try await log.createTopic(accounts.topic, settings)
    }
    return log
  }

  /// Opens the read models, runs `body`, and closes them.
  func withReadModels<Result>(_ body: (any ReadModels) async throws -> Result) async throws -> Result {
    guard store == .postgres else {
      // Small limits, so that processes also crash in checkpoints and while the writer waits for one.
      var settings = SQLiteSettings()
      settings.checkpointPages = 16
      settings.journalBytesMaximum = 256 << 10
      return try await body(
        ReadModelDirectory(FilePath(directory) / "projections", files: LocalFileSystem(), settings: settings))
    }
    let loop = try EventLoop.start(name: "generations", pool: pool)
    let schemas = try await ReadModelSchemas(try settings(schema: schema), on: loop)
    let result: Result
    do {
      result = try await body(schemas)
    } catch {
      try await schemas.close()
      await loop.shutdown()
      throw error
    }
    try await schemas.close()
    await loop.shutdown()
    return result
  }

  private func settings(schema: String) throws -> PostgresSettings {
    var settings = try PostgresSettings(postgres)
    settings.schema = schema
    return settings
  }

  /// Drops the run's schemas.
  func dropSchemas() async throws {
    guard store == .postgres else { return }
    let generations = try await withReadModels { try await $0.generations(of: accounts.name) }
    let loop = try EventLoop.start(name: "drop", pool: pool)
    for generation in generations {
      try await Store.dropPostgres(
        try settings(schema: "\(schema)_\(accounts.name)_\(generation.number)"), on: loop)
    }
    try await Store.dropPostgres(try settings(schema: schema), on: loop)
    await loop.shutdown()
  }
}
