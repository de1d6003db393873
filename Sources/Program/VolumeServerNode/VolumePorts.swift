import Features
import GRPC
import HTTP
import HTTPClient
import HTTPServer
import Node
import Observability
import Operations
import Runtime
import TLS
import VolumeGateway

/// The gRPC port of a volume server, for masters, `weed shell` and other volume servers.
struct VolumeGRPCFeature: Feature {
  static let name = "volume-grpc"
  static let loggingModule = "grpc"

  let options: VolumeOptions
  let tls: TLSServerContext?
  let fetcher: RemoteObjectFetcher

  func start(_ scope: FeatureScope) async throws {
    let server = try await scope.need(VolumesFeature.self)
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
    var router = GRPCRouter.Configuration(name: "volume-grpc")
    router.limits.receivedMessageBytesMaximum = MasterChannels.messageBytesMaximum
    router.interceptors = [AmzRequestIDInterceptor()]
    let services = [VolumeService(server, fetching: fetcher, metrics: scope.metrics).service]
    let handler = GRPCRouter(
      services + (try GRPCReflection(of: services).services), router, metrics: scope.metrics,
      logger: scope.logger)
    try await scope.listen(configuration, share: 0.5, handler: handler)
  }
}

/// The HTTP port of a volume server, and the read-only one if it is configured.
struct VolumeHTTPFeature: Feature {
  static let name = "volume-http"
  static let loggingModule = "http"
  /// The limit of SeaweedFS.
  private static let headBytesMaximum = 1 << 20

  let options: VolumeOptions
  let tls: TLSServerContext?
  /// The client for requests to other volume servers, and the scheme of those.
  let peers: HTTPClient
  let scheme: HTTPScheme

  func start(_ scope: FeatureScope) async throws {
    // Both ports share it, with its limits on concurrent requests.
    let shared = VolumeHTTPContext(
      try await scope.need(VolumesFeature.self), client: peers, scheme: scheme, metrics: scope.metrics)
    var configuration = Self.httpConfiguration("volume-http", options, port: options.identity.port)
    configuration.tls = tls
    try await scope.listen(configuration, share: 0.5, handler: shared.admin)
    guard let port = options.publicPort else { return }
    try await scope.listen(
      Self.httpConfiguration("volume-public", options, port: port), share: 0.5, handler: shared.reading)
  }

  /// The HTTP client for requests to other volume servers.
  static func client(tls: TLSClientContext?, _ context: NodeContext) -> HTTPClient {
    var client = HTTPClient.Configuration(name: "volume")
    client.usesProxy = false
    client.tls = tls
    client.limits.bodyBytesMaximum = .max
    client.limits.fieldBytesMaximum = headBytesMaximum
    // Longer than the timeout of the client whose request is forwarded.
    client.timeouts.head = .seconds(60)
    return HTTPClient(client, on: context.loops, metrics: context.metrics)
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

/// The port for metrics and health, which has the pages of a node's admin port.
struct VolumeMetricsFeature: Feature {
  static let name = "volume-metrics"
  static let loggingModule = "metrics"
  let address: SocketAddress
  let api: VolumeMapAPI?

  func start(_ scope: FeatureScope) async throws {
    try await scope.serveStatusPages(
      HTTPServer.Configuration(name: Self.name, address: address), share: 0.5, api: api?.responder)
  }
}
