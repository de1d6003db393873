import AdminGateway
import CommandLine
package import GRPC
package import HTTPServer
package import LogGateway
package import Observability
package import Runtime

/// The gRPC port of the node: event log, health and reflection. Disabled without an address.
package final class GRPCNodeService: Service {
  package let name = "grpc"
  private let configuration: HTTPServer.Configuration
  private let group: EventLoopGroup
  private let handler: GRPCRouter
  private let health: GRPCHealth
  private let metrics: MetricRegistry
  private let logger: Logger
  private let time: any TimeSource
  private let server = LockedValue<HTTPServer?>(nil)

  /// - Parameter log: must be open when this service starts.
  package init(
    _ configuration: HTTPServer.Configuration, log: LogRPCService, on group: EventLoopGroup,
    metrics: MetricRegistry, logger: Logger, time: some TimeSource
  ) throws(GRPCReflectionError) {
    self.configuration = configuration
    self.group = group
    self.metrics = metrics
    self.logger = logger
    self.time = time
    health = GRPCHealth(.serving)
    var services = [log.service, health.service]
    services += try GRPCReflection(of: services).services
    var router = GRPCRouter.Configuration(name: "grpc")
    // The largest batch and its envelope.
    router.limits.receivedMessageBytesMaximum = 64 << 20
    // A record or a header takes two bytes in a request, and about 200 while it is appended.
    router.limits.requestElementsMaximum = 250_000
    handler = GRPCRouter(services, router, metrics: metrics, logger: logger)
  }

  /// Empty before the start, and when the port is disabled.
  package var addresses: [SocketAddress] { server.withLock { $0?.addresses ?? [] } }

  package func start() async throws {
    if configuration.addresses.isEmpty { return }
    let started = try HTTPServer(
      configuration, on: group, time: time, metrics: metrics, logger: logger, handler: handler)
    server.withLock { $0 = started }
    for address in started.addresses {
      logger.info(
        "listening", ["address": .describing(address), "tls": .bool(configuration.tls != nil)])
    }
  }

  package func stop(deadline: MonotonicInstant) async {
    guard let server = server.withLock({ $0 }) else { return }
    // Clients that watch the health service switch to another node first.
    health.shutDown()
    let cut = await server.drain(within: deadline.since(time.monotonic) * 6 / 10)
    if cut > 0 { logger.warning("connections cut at the deadline", ["count": .int(cut)]) }
  }
}
