import Core
package import Database
package import Disk
package import Log
package import Projections
package import Runtime

/// The location of the read models: a directory of SQLite files, or schemas in a PostgreSQL database.
package enum ReadModelStorage: Sendable {
  package static let directoryName = "projections"

  case directory(FilePath)
  case schemas(PostgresSettings)

  /// - Parameter loop: runs the connections to the catalogue of read models.
  package func open(
    _ access: ReadModelSchemas.Access, on loop: EventLoop
  ) async throws(EngineError) -> any ReadModels {
    switch self {
    case .directory(let path): ReadModelDirectory(path, files: LocalFileSystem())
    case .schemas(let settings): try await ReadModelSchemas(settings, on: loop, access: access)
    }
  }

  /// Locks the former leaders of a cluster out of tables in PostgreSQL, and returns the storage for this one.
  package func takenOver(byLeaderOf log: EventLog, on loop: EventLoop) async throws -> ReadModelStorage {
    guard case .schemas(var settings) = self, let fence = try fence(ofLeaderOf: log) else { return self }
    do { try await fence.raise(in: settings, on: loop) } catch { throw EngineError.database(error) }
    settings.fence = fence
    return .schemas(settings)
  }

  /// The same for read models that the node has opened as a follower.
  package func takeOver(_ models: any ReadModels, asLeaderOf log: EventLog) async throws {
    if let fence = try fence(ofLeaderOf: log) { try await (models as? ReadModelSchemas)?.raise(fence) }
  }

  private func fence(ofLeaderOf log: EventLog) throws -> PostgresFence? {
    guard case .schemas(let settings) = self, let schema = settings.schema, let replica = log.replica else {
      return nil
    }
    guard let epoch = log.topicList.leaderEpoch else { throw LogError.notLeader }
    return PostgresFence(schema: schema, cluster: replica.cluster.description, epoch: epoch)
  }

  /// Opens the read models, runs `body`, and closes them.
  package func with<Result: Sendable>(
    _ access: ReadModelSchemas.Access, on loop: EventLoop, _ body: (any ReadModels) async throws -> Result
  ) async throws -> Result {
    let models = try await open(access, on: loop)
    return try await withCleanup {
      try await body(models)
    } cleanup: {
      try await models.close()
    }
  }
}
