public import Core
import KafkaProtocol
public import Observability
public import Runtime
public import TLS

/// A server of the Kafka protocol on all event loops of a group.
public final class KafkaServer: Sendable {
  public struct Configuration: Sendable {
    public var addresses: [SocketAddress]
    /// Enables TLS, which clients must then use.
    public var tls: TLSServerContext?
    /// The address that clients are told to connect to; nil for the one that they have used.
    public var advertised: HostPort?
    public var connections = SocketServer.Limits()
    /// Time without requests after which a connection is closed. Clients close theirs after 9 minutes.
    public var idleTimeout = Duration.seconds(600)
    /// Time without further bytes of a request, which keeps others from the memory for requests.
    public var stallTimeout = Duration.seconds(30)
    /// Time for a client to receive a response.
    public var responseTimeout = Duration.seconds(300)
    public var requestBytesMaximum = 100 << 20
    /// Limit of the bytes of all requests in memory, and of all responses. Each direction has the whole limit, so that slow
    /// consumers never stop producers.
    public var requestMemoryMaximum = 512 << 20
    /// Sends recent batches from the page cache, without verifying their checksums.
    public var sendsFiles = false
    /// Appends of one connection that may wait for the disk.
    public var pendingProducesMaximum = 64

    public init(addresses: [SocketAddress]) { self.addresses = addresses }
  }

  private let server: SocketServer

  public init(
    _ configuration: Configuration, _ broker: KafkaBroker, on group: EventLoopGroup, metrics: MetricRegistry,
    logger: Logger
  ) throws(NetworkError) {
    let shared = ConnectionDependencies(configuration, broker, metrics: metrics, logger: logger)
    server = try SocketServer(
      listeningAt: configuration.addresses, on: group, name: "kafka", limits: configuration.connections
    ) { connection in
      connection.activity.markIdle()
      guard let tls = configuration.tls else {
        return await KafkaConnection.serve(Transport(connection), shared)
      }
      let transport: Transport
      do throws(NetworkError) {
        transport = try await Transport.accept(connection, tls)
      } catch {
        shared.metrics.closed("handshake")
        logger.debug("TLS handshake failed", ["cause": .error(error)])
        return
      }
      await KafkaConnection.serve(transport, shared)
    }
  }

  /// The bound addresses in the order of the configuration, with the ports that the kernel chose.
  public var addresses: [SocketAddress] { server.addresses }

  /// Stops accepting connections, waits for requests in progress, then aborts the remaining connections.
  ///
  /// - Returns: the number of aborted connections.
  @discardableResult
  public func drain(within timeout: Duration) async -> Int { await server.drain(within: timeout) }
}

/// Shared by all connections of a server.
struct ConnectionDependencies: Sendable {
  let configuration: KafkaServer.Configuration
  let broker: KafkaBroker
  let metrics: KafkaMetrics
  let logger: Logger
  let requestMemory: RequestMemory
  let responseMemory: MemoryBudget
  let fetchSessionMemory = MemoryBudget(bytesMaximum: FetchSessionSlot.memoryMaximum, uncountedBytes: 0)

  init(
    _ configuration: KafkaServer.Configuration, _ broker: KafkaBroker, metrics: MetricRegistry, logger: Logger
  ) {
    self.configuration = configuration
    self.broker = broker
    self.metrics = KafkaMetrics(metrics)
    self.logger = logger
    requestMemory = RequestMemory(bytesMaximum: configuration.requestMemoryMaximum)
    responseMemory = MemoryBudget(bytesMaximum: configuration.requestMemoryMaximum)
  }
}

struct KafkaMetrics: Sendable {
  let connections: Gauge
  private let requests: MetricFamily<Counter>
  private let closedConnections: MetricFamily<Counter>
  private let seconds: MetricFamily<Histogram>

  init(_ registry: MetricRegistry) {
    connections = registry.gauge("varve_kafka_connections", help: "Open connections of Kafka clients.")
    requests = registry.counter(
      "varve_kafka_requests_total", help: "Requests of Kafka clients, by call.", labels: ["call"])
    closedConnections = registry.counter(
      "varve_kafka_connections_closed_total",
      help: "Connections of Kafka clients that the server closed, by reason.", labels: ["reason"])
    seconds = registry.histogram(
      "varve_kafka_request_seconds",
      help: "Time from a request to its response, by call. Fetch and JoinGroup wait for data and members.",
      labels: ["call"], buckets: .seconds)
  }

  func handled(_ call: KafkaCall, in duration: Duration) {
    requests.with(call.name).increment()
    seconds.with(call.name).observe(duration)
  }

  func closed(_ reason: String) { closedConnections.with(reason).increment() }
}
