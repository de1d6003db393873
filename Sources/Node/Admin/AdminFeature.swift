import AdminGateway
import CommandLine
import HTTPServer
import Observability
import Runtime

/// The admin port: health, metrics and version.
struct AdminFeature: NodeFeature {
  static let name = "admin"
  static let listener: ListenerStatus? = ListenerStatus("admin")

  private let http: HTTPServer.Configuration

  init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    if configuration.admin.addresses.isEmpty {
      throw CommandFailure(
        .configuration, "admin.listen has no address", hint: "a Unix socket is possible: unix:/run/varve.sock"
      )
    }
    http = try context.server(configuration.admin, key: "admin")
  }

  /// The admin port of a process that is not a node.
  init(_ http: HTTPServer.Configuration) { self.http = http }

  func start(_ scope: FeatureScope) async throws {
    try scope.serveStatusPages(http, as: Self.listener, share: 0.9)
  }
}

extension FeatureScope {
  /// Opens a port with the pages for health, metrics and version.
  func serveStatusPages(_ http: HTTPServer.Configuration, as listener: ListenerStatus? = nil, share: Double)
    throws
  {
    var http = http
    http.connections.isAdmin = true
    let responder = AdminResponder(
      for: http, health: context.health, metrics: metrics,
      version: BuildVersion(release: VarveVersion.text, swift: VarveVersion.swift), time: time,
      certificates: { [context] in context.provided(ListenerTLS.self).flatMap(\.report) })
    try listen(http, as: listener, share: share, handler: responder)
  }
}
