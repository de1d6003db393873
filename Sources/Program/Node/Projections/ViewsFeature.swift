import CommandLine
import Core
import EventLog
import Features
import NodeTables
import Observability
import Projections
import Publishing
import Runtime

/// The views of the compiled projections for other services, and their change topics.
struct ViewsFeature: NodeFeature {
  static let name = "views"
  static let loggingModule = "projections"

  private let changes: Set<ViewName>

  init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    changes = Set(configuration.projections.changes.compactMap { ViewName($0) })
    let known = try Features.projections.filter { $0 is any PublishedProjection }.map(\.name.text)
    if let unknown = changes.first(where: { !known.contains($0.projection.text) }) {
      throw CommandFailure(
        .configuration,
        "projections.changes names \(unknown), but \(unknown.projection) is not a built-in projection with views",
        hint:
          "use one of \(known.joined(separator: ", ")); a declared projection has `-- @changes TABLE` in its file"
      )
    }
  }

  func start(_ scope: FeatureScope) async throws {
    let log = try await scope.need(LogFeature.self)
    let engine = try await scope.need(ProjectionsFeature.self).engine
    let logger = scope.logger
    let publishers = changes.map { ViewPublisher($0, in: engine, log: log, time: scope.time, logger: logger) }
    let catalogue = CompiledRegistry(engine, changes: publishers, on: scope.loops.next()) {
      try Features.projections
    }
    scope.onStop { _ in
      do { try await catalogue.close() } catch {
        logger.error("closing views failed", ["cause": .error(error)])
      }
    }
    // One projection that cannot be read must not keep the others from being served.
    do { try await catalogue.refresh() } catch {
      logger.warning("reading views failed", ["cause": .error(error)])
    }
    scope.provide(catalogue as any TableRegistry)
    guard scope.isServing else { return }
    scope.every(.seconds(1), "views") { try await catalogue.refresh() }
    if changes.isEmpty { return }

    try await scope.whenLeading {
      let loop = try EventLoop.start(name: "view-changes", pool: scope.loops.pool, time: scope.time)
      scope.onStop { _ in await loop.shutdown() }
      for publisher in publishers { scope.spawn(on: loop) { await publisher.run(on: loop) } }
    }
    scope.reportHealth {
      let reasons = publishers.compactMap { publisher in
        publisher.failure.map { "changes of \(publisher.name): \($0)" }
      }
      return reasons.isEmpty ? .ready : .degraded(reason: reasons.sorted().joined(separator: "; "))
    }
  }
}
