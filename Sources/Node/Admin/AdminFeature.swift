import AdminGateway
import CommandLine
import Disk
import HTTP
import HTTPServer
import Log
import Observability
import Runtime

/// The admin port, and the socket for commands in the data directory.
struct AdminFeature: NodeFeature {
  static let name = "admin"
  static let listener: ListenerStatus? = ListenerStatus("admin")
  static var operations: [AnyNodeOperation] { NodeOperations.all }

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

  /// Returns nil in a process that is not a node, which has no operations.
  func start(_ scope: FeatureScope) async throws -> AdminAPI? {
    let features = scope.features
    guard let configuration = features.configuration else {
      try scope.serveStatusPages(http, as: Self.listener, share: 0.9)
      return nil
    }
    let node = OperatedNode(configuration, on: scope.loops.loops[0], serving: features)
    let api = AdminAPI(for: node, logger: scope.logger)
    func responder(_ authentication: APIResponder.Authentication) -> APIResponder {
      APIResponder(api, authentication, time: scope.time, logger: scope.logger) {
        Features.all.flatMap { $0.operations }.map { $0.bound(to: node) }
      }
    }
    openSocket(scope, handler: responder(.owner))
    try scope.serveStatusPages(
      http, as: Self.listener, share: 0.9,
      api: responder(.tokens { try await features.running(AccessFeature.self).rules(for: $0) }),
      servicesOff: Features.all.filter { !$0.isEnabled(in: configuration) }.map { $0.name })
    // After a start that has failed, commands are still waiting for it.
    scope.onStop { _ in await api.close() }
    return api
  }

  private func openSocket(_ scope: FeatureScope, handler: APIResponder) {
    let socket = CommandSocket(in: scope.data)
    var http = HTTPServer.Configuration(name: "admin-socket", address: socket.address)
    http.socketMode = 0o600
    http.connections.isAdmin = true
    http.http2 = nil
    http.limits.bodyBytesMaximum = 1 << 60
    // A command is as slow as the programs in its pipeline, of which one may be a pager.
    (http.timeouts.body, http.timeouts.response) = (.seconds(365 * 86_400), .seconds(365 * 86_400))
    do {
      let server = try HTTPServer(
        http, on: scope.loops, time: scope.time, metrics: MetricRegistry(), logger: scope.logger,
        handler: handler)
      scope.onStop { [time = scope.time] deadline in
        await server.drain(within: min(.seconds(1), deadline.since(time.monotonic) / 2))
        // The next start replaces a file that is left.
        try? LocalFileSystem().remove(socket.path)
      }
    } catch {
      // Some file systems have no sockets, and a full one has no space for it. The node's data is served all the same.
      scope.logger.warning(
        "opening command socket failed",
        [
          "path": .string(socket.path.string), "cause": .error(error),
          "hint": .string("commands that change something need --node, or the node stopped"),
        ])
    }
  }
}

/// Admits operations when all other features have started, and ends them before the first one stops.
struct OperationsFeature: NodeFeature {
  static let name = "operations"

  init(_ configuration: NodeConfiguration, _ context: NodeContext) {}

  func start(_ scope: FeatureScope) async throws {
    let api = try await scope.need(AdminFeature.self)
    api?.open()
    scope.onStop { _ in await api?.close() }
  }
}

extension FeatureScope {
  /// Opens a port with the pages for health, metrics and version.
  func serveStatusPages(
    _ http: HTTPServer.Configuration, as listener: ListenerStatus? = nil, share: Double,
    api: APIResponder? = nil, servicesOff: [String] = []
  )
    throws
  {
    var http = http
    http.connections.isAdmin = true
    let responder = AdminResponder(
      for: http, health: context.health, metrics: metrics,
      version: BuildVersion(release: VarveVersion.text, swift: VarveVersion.swift), time: time,
      api: api, servicesOff: servicesOff,
      certificates: { [context] in context.provided(ListenerTLS.self).flatMap(\.report) })
    try listen(http, as: listener, share: share, handler: responder)
  }
}
