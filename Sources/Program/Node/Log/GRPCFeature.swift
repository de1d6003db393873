import AccessService
import ClusterCalls
import EventLog
import Features
import GRPC
import HTTPServer
import LogGateway

/// The gRPC port: the event log for other processes, health and reflection.
struct GRPCFeature: NodeFeature {
  static let name = "grpc"
  static let listener: ListenerStatus? = ListenerStatus("grpc")

  static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.grpc.addresses.isEmpty ? "grpc.listen" : nil
  }

  private let http: HTTPServer.Configuration
  /// Nil outside a cluster.
  private let calls: PeerMethod<ForwardedCall, ForwardedCall.Outcome>?

  init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    http = try context.server(of: .grpc, in: configuration, relayedAs: Self.listener)
    calls = configuration.isInCluster ? PeerMethod("log-call", context.calls) : nil
  }

  func start(_ scope: FeatureScope) async throws {
    // A node that is still copying the log leaves its clients to the relay.
    try await scope.standBy { scope.features.hasCaughtUp || scope.mayLead }
    let log = try await scope.need(LogFeature.self)
    let principals = try await scope.need(AccessFeature.self)
    var logService = LogRPCService.Configuration()
    logService.access = principals.rules
    logService.providerRights = { try await principals.lookup(ofToken: $0)(principals.rules) }
    logService.leader = calls.map { ClusterLeader(calls: $0, confirm: principals.confirm) }
    let health = GRPCHealth(.serving)
    let service = LogRPCService(logService) { log }.service
    try await calls?.start(scope) { call, source in await call.perform(by: service, on: source.loop) }
    var services = [service, health.service]
    services += try GRPCReflection(of: services, payloads: EventRegistry.base64).services
    var router = GRPCRouter.Configuration(name: "grpc")
    // The largest batch and its envelope.
    router.limits.receivedMessageBytesMaximum = 64 << 20
    // A record or a header takes two bytes in a request, and about 200 while it is appended.
    router.limits.requestElementsMaximum = 250_000
    router.limits.requestsWithContent = LogRPCService.requestsWithContent
    try await scope.listen(
      http, as: Self.listener,
      handler: GRPCRouter(services, router, metrics: scope.metrics, logger: scope.logger))
    // Clients that watch the health service switch to another node before the port closes.
    scope.onStop { _ in health.shutDown() }
  }
}
