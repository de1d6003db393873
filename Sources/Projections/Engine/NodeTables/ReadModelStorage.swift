package import Database
package import Disk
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
