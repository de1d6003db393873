import Capture
import CommandLine
import GRPC
import HTTPServer
import Log
import LogGateway
import Observability
import Runtime

/// The gRPC port: the event log for other processes, health and reflection.
struct GRPCFeature: NodeFeature {
  static let name = "grpc"
  static let listener: ListenerStatus? = ListenerStatus("grpc")

  static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.grpc.addresses.isEmpty ? "grpc.listen" : nil
  }

  private let http: HTTPServer.Configuration
  private let isCapturing: Bool

  init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    http = try context.server(configuration.grpc, key: "grpc", relayedAs: Self.listener)
    isCapturing = configuration.capturesBangumi
    try configuration.requireClients(
      of: "grpc", anonymous: configuration.access.anonymous, key: "access.anonymous")
  }

  func start(_ scope: FeatureScope) async throws {
    try scope.requireLeadership()
    let log = try await scope.need(LogFeature.self)
    var logService = LogRPCService.Configuration()
    logService.access = try await scope.need(AccessFeature.self).rules
    if isCapturing {
      logService.readOnlyForGateways[CaptureProjection.topicText] =
        "the node with the log captures these tables from another database, so changes must go through that node"
    }
    let health = GRPCHealth(.serving)
    var services = [LogRPCService(logService) { log }.service, health.service]
    services += try GRPCReflection(of: services).services
    var router = GRPCRouter.Configuration(name: "grpc")
    // The largest batch and its envelope.
    router.limits.receivedMessageBytesMaximum = 64 << 20
    // A record or a header takes two bytes in a request, and about 200 while it is appended.
    router.limits.requestElementsMaximum = 250_000
    try await scope.listen(
      http, as: Self.listener,
      handler: GRPCRouter(services, router, metrics: scope.metrics, logger: scope.logger))
    // Clients that watch the health service switch to another node before the port closes.
    scope.onStop { _ in health.shutDown() }
  }
}
