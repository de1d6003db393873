import AccessService
package import AdminGateway
import CommandLine
import EventLog
package import Features
package import HTTPServer
package import Node
import Runtime

/// The admin port, and the socket for commands in the data directory.
package struct AdminFeature: NodeFeature {
  package static let name = "admin"
  package static let roles = Set(NodeRole.allCases)
  package static let listener: ListenerStatus? = ListenerStatus("admin")

  private let http: HTTPServer.Configuration

  package init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    if configuration.admin.addresses.isEmpty {
      throw CommandFailure(
        .configuration, "admin.listen has no address", hint: "a Unix socket is possible: unix:/run/varve.sock"
      )
    }
    try configuration.console.check(proxies: configuration.admin.proxies, access: configuration.access)
    http = try context.server(of: .admin, in: configuration)
  }

  /// The admin port of a process that is not a node.
  package init(_ http: HTTPServer.Configuration) { self.http = http }

  /// Returns nil in a process that is not a node, which has no operations.
  package func start(_ scope: FeatureScope) async throws -> AdminAPI? {
    let features = scope.features
    guard let configuration = features.configuration else {
      try await scope.serveStatusPages(http, as: Self.listener, share: 0.9)
      return nil
    }
    let node = OperatedNode(configuration, on: scope.loops.loops[0], serving: features)
    if let servers = try VolumeServers(configuration.volumeServers, on: scope.loops) {
      scope.context.provide(servers)
    }
    try Monitor.start(for: node, scope)
    let api = AdminAPI(for: node, logger: scope.logger, health: scope.health)
    await JobHistory.start(api.jobs, of: node, scope)
    let gate = ConsoleGate(node, api, features)
    scope.provide(gate)
    func responder(_ authentication: APIResponder.Authentication) -> APIResponder {
      APIResponder(
        api, authentication, time: scope.time, logger: scope.logger, console: gate.isEnabled ? gate : nil
      ) {
        OperatedNode.operations.map(gate.operations.bind)
      }
    }
    let closeSocket = CommandSocket(in: scope.data).serve(responder(.owner), scope)
    scope.onStop { [time = scope.time] in await closeSocket(min(.seconds(1), $0.since(time.monotonic) / 2)) }
    let remote = responder(
      .tokens { token in
        let principals = try await features.running(AccessFeature.self)
        return await principals.rightsOnAdminPort(try await principals.lookup(ofToken: token))
      })
    try await scope.serveStatusPages(
      http, as: Self.listener, share: 0.9, api: remote,
      servicesOff: Features.all.filter { !$0.isEnabled(in: configuration) }.map { $0.name })
    // After a start that has failed, commands are still waiting for it.
    scope.onStop { _ in await api.close() }
    return api
  }
}

/// Admits operations when all other features have started, and ends them before the first one stops.
struct OperationsFeature: NodeFeature {
  static let name = "operations"
  static let roles = Set(NodeRole.allCases)

  init(_ configuration: NodeConfiguration, _ context: NodeContext) {}

  func start(_ scope: FeatureScope) async throws {
    let api = try await scope.need(AdminFeature.self)
    api?.open()
    scope.onStop { _ in await api?.close() }
  }
}

extension Principals {
  func rightsOnAdminPort(_ find: @Sendable (LogAccess) -> LogAccess.Rights?) async -> LogAccess.Rights? {
    find(await rules { find($0) != nil }.onAdminPort)
  }
}

extension FeatureScope {
  /// Opens a port with the pages for health, metrics and version.
  package func serveStatusPages(
    _ http: HTTPServer.Configuration, as listener: ListenerStatus? = nil, share: Double,
    api: @autoclosure @escaping @Sendable () -> APIResponder? = nil, servicesOff: [String] = []
  ) async throws {
    var http = http
    http.pageGuard = http.pageGuard ?? PageGuard { _ in true }
    http.connections.isAdmin = true
    // The reserve for probes is a part of the connections that the port really gets.
    http.connections.connectionsMaximum = min(http.connections.connectionsMaximum, loops.descriptors.admin)
    let responder = AdminResponder(
      for: http, health: context.health, metrics: metrics,
      version: BuildVersion(release: VarveVersion.text, swift: VarveVersion.swift), time: time,
      api: api(), servicesOff: servicesOff,
      certificates: { [context] in context.provided(ListenerTLS.self).flatMap(\.report) })
    try await listen(http, as: listener, share: share, handler: responder)
  }
}
