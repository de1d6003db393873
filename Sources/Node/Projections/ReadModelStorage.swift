import CommandLine
import Configuration
import Core
package import Database
package import Disk
import Log
package import Projections
package import Runtime

/// The location of the read models: a directory of SQLite files, or schemas in a PostgreSQL database.
package enum ReadModelStorage: Sendable {
  package static let directoryName = "projections"
  /// Earlier releases have added it to the names of tables that they computed from a Kafka cluster.
  static let formerKafkaSuffix = "_kafka"

  case directory(FilePath)
  case schemas(PostgresSettings)

  /// Throws if the connection string is invalid.
  package init(_ configuration: NodeConfiguration) throws {
    let projections = configuration.projections
    guard projections.store == .postgres, let connection = projections.postgres.connection else {
      self = .directory(FilePath(configuration.data) / Self.directoryName)
      return
    }
    // Other services read these tables by their names.
    let suffix = try ClusterDirectory(in: configuration.dataPath).beganUnstamped ? Self.formerKafkaSuffix : ""
    do {
      var settings = try projections.postgres.settings(for: connection)
      settings.schema = projections.postgres.schema + suffix
      self = .schemas(settings)
    } catch {
      throw CommandFailure(
        .configuration, error.description, hint: "see the key projections.postgres.connection")
    }
  }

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
  func takenOver(byLeaderOf log: EventLog, on loop: EventLoop) async throws -> ReadModelStorage {
    guard case .schemas(var settings) = self, let schema = settings.schema, let replica = log.replica else {
      return self
    }
    guard let epoch = log.topicList.leaderEpoch else { throw LogError.notLeader }
    let fence = PostgresFence(schema: schema, cluster: replica.cluster.description, epoch: epoch)
    do { try await fence.raise(in: settings, on: loop) } catch { throw EngineError.database(error) }
    settings.fence = fence
    return .schemas(settings)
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

extension NodeConfiguration {
  /// True if the nodes of a cluster have one set of tables, which only the leader writes.
  var sharesTablesInCluster: Bool { projections.store == .postgres && isInCluster }
}
