import AccessService
import ClusterSettings
package import Configuration
import Disk
package import Features
import HTTPServer
import Publishing
import Runtime
package import TablesGateway

/// Queries on the published projections, both built-in and declared.
package struct QueriesFeature: NodeFeature {
  package static let name = "queries"

  private var limits: QueryService.Limits

  package init(_ configuration: NodeConfiguration, _ context: NodeContext) {
    limits = configuration.projections.http.limits
    // Streams can stay open indefinitely, so a fifth of the connections is reserved for queries.
    limits.streamsMaximum = max(
      2, configuration.listeners.connections(of: .tables).connectionsMaximum * 4 / 5)
    if configuration.projections.store == .postgres {
      limits.connections = configuration.projections.postgres.connectionsMaximum
    }
  }

  package func start(_ scope: FeatureScope) async throws -> QueryService {
    _ = try await scope.need(ViewsFeature.self)
    _ = try await scope.need(DeclaredFeature.self)
    // A crash leaves the files of moments behind.
    let directory = scope.data / ".tmp-queries"
    try await scope.context.fileSystem.perform(.remove, directory) { files throws(FileError) in
      if try files.exists(directory) { try files.removeTree(directory) }
    }
    let service = QueryService(
      scope.context.provided((any TableRegistry).self), log: try await scope.need(LogFeature.self),
      limits: limits, directory: directory,
      on: scope.loops.next(),
      logger: scope.logger)
    scope.onStop { _ in await service.stop() }
    return service
  }
}

/// The HTTP port of the tables.
struct TablesHTTPFeature: NodeFeature {
  static let name = "tables-http"
  static let listener: ListenerStatus? = ListenerStatus("tables", path: "/projections")

  static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.projections.http.listener.addresses.isEmpty ? "projections.http.listen" : nil
  }

  private let http: HTTPServer.Configuration
  private let origins: [String]

  init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    let section = configuration.projections.http
    http = try context.server(
      of: .tables, in: configuration, reportsHealth: true, relayedAs: Self.listener)
    origins = section.origins
  }

  func start(_ scope: FeatureScope) async throws {
    // A node that is still copying the log leaves its clients to the relay.
    try await scope.standBy { scope.features.hasCaughtUp || scope.mayLead }
    let service = try await scope.need(QueriesFeature.self)
    let log = try await scope.need(LogFeature.self)
    let principals = try await scope.need(AccessFeature.self)
    let handler = TablesHandler(
      service, log: log, origins: origins, pages: try await scope.need(SettingsFeature.self).folder.path,
      server: http.name, metrics: scope.metrics, logger: scope.logger,
      append: try await scope.need(DeclaredFeature.self).append, authenticate: principals.rightsOnTables,
      confirm: principals.confirm)
    try await scope.listen(http, as: Self.listener, share: 0.3, handler: handler)
  }
}

package struct TablesHTTPConfiguration: ConfigurationSection {
  var listener = ListenerConfiguration()
  var origins: [String] = []
  var limits = QueryService.Limits()

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    let origin = ValueFormat<String>.string(
      bytes: 1...300, accepted: "an origin such as https://shop.example, without a path, or *"
    ) {
      $0 == "*"
        || $0.contains("://") && $0.count { $0 == "/" } == 2
          && $0.utf8.allSatisfy { (0x21..<0x7f).contains($0) }
    }
    section.keys(of: \.listener)
    section.list(
      "origins", \.origins, of: origin, count: 0...100,
      "Sites whose pages may use this port (CORS). With `*`, any page can do what clients without a token may do."
    )
    section.key(
      "query_timeout", \.limits.queryTimeout, .duration(.milliseconds(10) ... .seconds(3600)),
      "Time limit of the query for one page, also in `varve query`.")
  }
}
