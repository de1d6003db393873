import Core
import Database
import Declarations
package import DeclaredProjections
import Disk
package import Lifecycle
import NodeTables
import Observability
import Projections
import Publishing
import Runtime

/// The declared projections. With SQLite they run on every node of a cluster, and with PostgreSQL on its leader.
package struct DeclaredFeature: NodeFeature {
  package struct Running: Sendable {
    package let catalogue: DeclarationRegistry
    package let folder: DeclarationFolder?
  }

  package static let name = "declared"
  package static let loggingModule = ProjectionsFeature.name

  private let configuration: ProjectionsConfiguration
  private var settings = DeclaredSettings()

  package init(_ node: NodeConfiguration, _ context: NodeContext) throws {
    configuration = node.projections
    settings.limits.statementTimeout = configuration.statementTimeout
    settings.limits.sizeBytesMaximum = configuration.sizeBytesMaximum
    settings.stopsAtUnknownTypes = configuration.unknownTypes == .stop
    settings.compiledProjections = Set(try Features.projections.map(\.name))
    settings.reserved = node.reservedNames
  }

  package func start(_ scope: FeatureScope) async throws -> Running {
    let (log, engine) = (
      try await scope.need(LogFeature.self), try await scope.need(ProjectionsFeature.self).engine
    )
    try await scope.waitForLog()
    var settings = settings
    if let transfer = try await scope.need(ProjectionsFeature.self).snapshots {
      settings.fetchSnapshot = { revision, check in
        try await transfer.fetch(
          revision.name, version: revision.number, of: revision.topics, for: engine,
          check: check)
      }
    }
    let loop = try EventLoop.start(name: "declarations", pool: scope.loops.pool, time: scope.time)
    let catalogue = DeclarationRegistry(
      settings, log: log, engine: engine, on: loop, logger: scope.logger, registry: scope.metrics)
    scope.onStop { _ in
      await catalogue.close()
      await loop.shutdown()
    }
    await catalogue.start()
    scope.provide(catalogue as any TableRegistry)
    guard scope.isServing else { return Running(catalogue: catalogue, folder: nil) }

    scope.spawn(on: loop) { await catalogue.run() }
    let folder = DeclarationFolder(configuration, catalogue, scope)
    if let folder {
      // Topics that a file creates must not precede those of the configuration, which the leader's earlier steps create.
      try await scope.whenLeading {
        scope.every(.seconds(1), "declaration-folder", after: .zero, on: loop) { try await folder.scan() }
      }
    }
    let running = Running(catalogue: catalogue, folder: folder)
    scope.health.state = health(of: running)
    scope.reportHealth { health(of: running) }
    return running
  }

  /// One user's mistake is no reason to take a node out of service, unless the operator says so.
  private func health(of running: Running) -> HealthState {
    var reasons = running.catalogue.failure.map { ["reading the declarations failed: \($0)"] } ?? []
    var missing = Set(configuration.required)
    for projection in running.catalogue.projections {
      for status in projection.statuses {
        if let failure = status.failure {
          reasons.append("\(status.isBuild ? "the build of " : "")\(projection.name) has stopped: \(failure)")
        } else if !status.isBuild {
          missing.remove(projection.name.text)
        }
      }
      if let warning = projection.warning { reasons.append("\(projection.name): \(warning)") }
    }
    reasons += running.catalogue.losses.values.sorted()
    reasons += (running.folder?.errors ?? [:]).values.sorted()
    reasons += missing.sorted().map { "the required projection \($0) is not running" }
    let reason = reasons.joined(separator: "; ")
    return reasons.isEmpty ? .ready : missing.isEmpty ? .degraded(reason: reason) : .notReady(reason: reason)
  }
}

/// Applies the files of `projections.folder` when they change.
package final class DeclarationFolder: Sendable {
  private struct File {
    let content: Result<ByteBuffer, FileError>
    var isDone = false
    var error: String?
  }

  /// No principal can have this name.
  private static let actor = "(folder)"
  private static let entriesMaximum = 1000

  private let path: FilePath
  private let configuration: ProjectionsConfiguration
  private let catalogue: DeclarationRegistry
  private let pool: BlockingPool
  private let logger: Logger
  /// Nil before the first scan.
  private let files = LockedValue<[String: File]?>(nil)

  init?(_ configuration: ProjectionsConfiguration, _ catalogue: DeclarationRegistry, _ scope: FeatureScope) {
    let file = scope.context.provided(StartedConfiguration.self).first?.sources.filePath
    guard
      let path = configuration.folder.map({ FilePath($0) })
        ?? file.map({ FilePath($0).parent / "projections.d" })
    else { return nil }
    (self.path, self.configuration, self.catalogue) = (path, configuration, catalogue)
    (pool, logger) = (scope.loops.pool, scope.logger)
  }

  /// The reasons why files were not applied, by the name of the projection.
  package var errors: [String: String] { files.withLock { $0?.compactMapValues(\.error) ?? [:] } }

  func scan() async throws {
    let before = files.withLock { $0 }
    var found = before ?? [:]
    if before == nil || configuration.folderChanges == .automatic {
      found = try await pool.perform { [self] in try read() }
    }
    for (name, new) in found.sorted(by: { $0.key < $1.key }) {
      // A file is applied when it has stayed the same between two scans, since an editor may be writing it.
      guard var file = before == nil ? new : before?[name], file.content == new.content else { continue }
      defer { found[name] = file }
      if file.isDone { continue }
      do {
        try await apply(name, try Declaration.text(of: file.content.get(), name: name))
        (file.isDone, file.error) = (true, nil)
      } catch {
        try Task.checkCancellation()
        let first = (error as? DeclarationError)?.diagnostics.first
        if file.error == nil {
          logger.error(
            "applying declaration failed", ["file": .string("\(name).sql"), "cause": .error(error)])
        }
        file.error =
          "\(name).sql was not applied: " + (first.map { "line \($0.line): \($0.message)" } ?? "\(error)")
        // Other errors may pass, as when it reads the changes of a file that comes later.
        file.isDone = error is DeclarationError
      }
    }
    files.withLock { $0 = found }
  }

  private func read() throws -> [String: File] {
    let disk = LocalFileSystem()
    var found: [String: File] = [:]
    if configuration.folder == nil, try !disk.exists(path) { return found }
    for name in try disk.list(path, entriesMaximum: Self.entriesMaximum).map(\.name)
    where name.hasSuffix(".sql") && !name.hasSuffix(TestFile.suffix) && !name.hasPrefix(".") {
      found[String(name.dropLast(4))] = File(
        content: Result { () throws(FileError) in
          try disk.contents(of: path / name, bytesMaximum: Declaration.bytesMaximum)
        })
    }
    return found
  }

  private func apply(_ name: String, _ text: String) async throws {
    try await catalogue.refresh()
    // A restart must not undo what a command has changed or dropped since the file was applied.
    let applied = catalogue.history.entries[try Declaration.checked(name: name)]?.revisions.last {
      $0.actor == Self.actor
    }
    if applied?.text == text { return }
    let declaration = try await pool.perform { [configuration] in
      try Declaration(name: name, text: text, schemas: try configuration.eventSchemas())
    }
    let plan = try await catalogue.plan(declaration, DeclarationPlan.Options())
    let revision = try await catalogue.apply(plan, by: Self.actor)
    logger.info("declaration applied", ["projection": .string(name), "revision": .int(revision.number)])
    for warning in plan.warnings {
      logger.warning("declaration has a warning", ["projection": .string(name), "warning": .string(warning)])
    }
  }
}
