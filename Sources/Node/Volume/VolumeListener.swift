import AdminGateway
import GRPC
package import HTTP
package import HTTPClient
package import HTTPServer
package import Observability
package import Runtime
package import TLS
package import VolumeGateway

/// A port of a volume server. Its handler is created at start, because it needs the opened volumes.
package final class VolumeListener: Service {
  package let name: String
  private let configuration: HTTPServer.Configuration
  private let core: VolumeCoreService
  private let group: EventLoopGroup
  private let metrics: MetricRegistry
  private let logger: Logger
  private let handler: @Sendable (VolumeServer) throws -> any HTTPHandler
  private let listening = LockedValue<HTTPServer?>(nil)

  package init(
    _ configuration: HTTPServer.Configuration, _ core: VolumeCoreService, on group: EventLoopGroup,
    metrics: MetricRegistry, logger: Logger,
    handler: @escaping @Sendable (VolumeServer) throws -> any HTTPHandler
  ) {
    name = configuration.name
    (self.configuration, self.core, self.group) = (configuration, core, group)
    (self.metrics, self.logger, self.handler) = (metrics, logger, handler)
  }

  package func start() async throws {
    guard let server = core.server else { preconditionFailure("the volumes must be opened first") }
    let started = try HTTPServer(
      configuration, on: group, time: SystemTime(), metrics: metrics, logger: logger,
      handler: try handler(server))
    listening.withLock { $0 = started }
    for address in started.addresses {
      logger.info("listening", ["address": .describing(address), "tls": .bool(configuration.tls != nil)])
    }
  }

  package func stop(deadline: MonotonicInstant) async {
    let time = SystemTime()
    // Leave half of the time for the services that stop after this one.
    let timeout = deadline.since(time.monotonic) / 2
    let cut = await listening.withLock { $0 }?.drain(within: timeout) ?? 0
    if cut > 0 { logger.warning("connections cut at the deadline", ["count": .int(cut)]) }
  }

  // MARK: gRPC

  /// The gRPC port for masters, `weed shell` and other volume servers.
  package static func grpc(
    _ core: VolumeCoreService, _ options: VolumeOptions, tls: TLSServerContext?,
    fetcher: RemoteObjectFetcher, on group: EventLoopGroup, metrics: MetricRegistry, logger: Logger
  ) -> VolumeListener {
    var configuration = HTTPServer.Configuration(
      name: "volume-grpc", address: .ip(options.bindAddress, port: options.identity.grpcPort))
    configuration.tls = tls
    // The limits of SeaweedFS's servers.
    var limits = HTTP2Limits()
    limits.concurrentStreamsMaximum = 1000
    limits.headerListBytesMaximum = 8 << 20
    limits.streamWindowBytes = 16 << 20
    limits.connectionWindowBytes = 16 << 20
    configuration.http2 = limits
    // Masters and filers keep connections that are idle for minutes.
    configuration.timeouts.idle = .seconds(600)
    configuration.timeouts.body = .seconds(60)
    return VolumeListener(configuration, core, on: group, metrics: metrics, logger: logger) { server in
      var router = GRPCRouter.Configuration(name: "volume-grpc")
      router.limits.receivedMessageBytesMaximum = MasterChannels.messageBytesMaximum
      router.interceptors = [AmzRequestIDInterceptor()]
      let services = [VolumeService(server, fetching: fetcher, metrics: metrics).service]
      return GRPCRouter(
        services + (try GRPCReflection(of: services).services), router, metrics: metrics, logger: logger)
    }
  }

  // MARK: Metrics

  package static func metrics(
    _ core: VolumeCoreService, _ address: SocketAddress, on group: EventLoopGroup, metrics: MetricRegistry,
    logger: Logger, health: Health
  ) -> VolumeListener {
    var configuration = HTTPServer.Configuration(name: "volume-metrics", address: address)
    configuration.connections.isAdmin = true
    return VolumeListener(configuration, core, on: group, metrics: metrics, logger: logger) {
      [configuration] _ in
      AdminResponder(
        for: configuration, health: health, metrics: metrics,
        version: BuildVersion(release: VarveVersion.text, swift: VarveVersion.swift), time: SystemTime())
    }
  }
}

// MARK: HTTP

extension VolumeListener {
  /// The limit of SeaweedFS.
  private static let headBytesMaximum = 1 << 20

  /// The HTTP port, and the read-only one if it is configured.
  ///
  /// - Parameters:
  ///   - peers: the client for requests to other volume servers.
  ///   - scheme: the scheme of those requests.
  package static func http(
    _ core: VolumeCoreService, _ options: VolumeOptions, tls: TLSServerContext?, peers: HTTPClient,
    _ scheme: HTTPScheme, on group: EventLoopGroup, metrics: MetricRegistry, logger: Logger
  ) -> [VolumeListener] {
    // Both ports share the context with its limits on concurrent requests. It is created by the first to start.
    let shared = LockedValue<VolumeHTTPContext?>(nil)
    let context = { @Sendable (server: VolumeServer) in
      shared.withLock { shared in
        if let context = shared { return context }
        let context = VolumeHTTPContext(
          server, client: peers, scheme: scheme, metrics: metrics)
        shared = context
        return context
      }
    }
    var configuration = httpConfiguration("volume-http", options, port: options.identity.port)
    configuration.tls = tls
    var listeners = [
      VolumeListener(configuration, core, on: group, metrics: metrics, logger: logger) { context($0).admin }
    ]
    if let port = options.publicPort {
      listeners.append(
        VolumeListener(
          Self.httpConfiguration("volume-public", options, port: port), core, on: group, metrics: metrics,
          logger: logger
        ) { context($0).reading })
    }
    return listeners
  }

  /// The HTTP client for requests to other volume servers.
  package static func client(
    tls: TLSClientContext?, on group: EventLoopGroup, metrics: MetricRegistry
  ) -> HTTPClient {
    var client = HTTPClient.Configuration(name: "volume")
    client.tls = tls
    client.limits.bodyBytesMaximum = .max
    client.limits.fieldBytesMaximum = headBytesMaximum
    // Longer than the timeout of the client whose request is forwarded.
    client.timeouts.head = .seconds(60)
    return HTTPClient(client, on: group, metrics: metrics)
  }

  private static func httpConfiguration(
    _ name: String, _ options: VolumeOptions, port: UInt16
  ) -> HTTPServer.Configuration {
    var configuration = HTTPServer.Configuration(name: name, address: .ip(options.bindAddress, port: port))
    configuration.limits.lineBytesMaximum = headBytesMaximum
    configuration.limits.fieldBytesMaximum = headBytesMaximum
    configuration.limits.fieldsMaximum = 1000
    // The handler limits uploads and responds with SeaweedFS's message.
    configuration.limits.bodyBytesMaximum = .max
    configuration.unreadBodyBytesMaximum = 256 << 10
    configuration.timeouts.idle = options.idleTimeout
    configuration.timeouts.head = options.idleTimeout
    configuration.timeouts.body = options.idleTimeout
    configuration.timeouts.response = options.idleTimeout
    // Filers and gateways open many connections from one address.
    configuration.connections.connectionsPerAddressMaximum = configuration.connections.connectionsMaximum
    return configuration
  }
}
