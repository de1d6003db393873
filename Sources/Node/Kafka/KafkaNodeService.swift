import CommandLine
package import KafkaGateway
import Log
package import Observability
package import Runtime

/// The Kafka port of the node: its event log for Kafka clients. Disabled without an address.
package final class KafkaNodeService: Service {
  package let name = "kafka"
  private let configuration: KafkaServer.Configuration
  private let broker: KafkaBroker.Configuration
  private let authenticator: KafkaAuthenticator?
  private let tokens: KafkaTokens?
  private let isRequired: Bool
  private let log: EventLogService
  private let group: EventLoopGroup
  private let metrics: MetricRegistry
  private let logger: Logger
  private let time: any TimeSource
  private let running = LockedValue<(server: KafkaServer, broker: KafkaBroker)?>(nil)

  /// - Parameters:
  ///   - log: must be open when this service starts.
  ///   - authenticator: nil if the port is disabled.
  ///   - tokens: what the authenticator verifies tokens with; nil without identity providers.
  package init(
    _ settings: KafkaConfiguration, _ configuration: KafkaServer.Configuration,
    _ authenticator: KafkaAuthenticator?, tokens: KafkaTokens?, log: EventLogService,
    on group: EventLoopGroup,
    metrics: MetricRegistry, logger: Logger, time: some TimeSource
  ) {
    self.configuration = configuration
    self.authenticator = authenticator
    self.tokens = tokens
    self.log = log
    self.group = group
    self.metrics = metrics
    self.logger = logger
    self.time = time
    isRequired = settings.isRequired
    var broker = KafkaBroker.Configuration()
    broker.createsTopics = settings.createsTopics
    broker.defaultPartitions = settings.defaultPartitions
    broker.coordinatorMemoryMaximum = settings.coordinatorMemoryMaximum
    self.broker = broker
  }

  /// Empty before the start, and when the port is disabled.
  package var addresses: [SocketAddress] { running.withLock { $0?.server.addresses ?? [] } }

  package func start() async throws {
    guard let authenticator else { return }
    guard let log = log.log else { preconditionFailure("the event log must start first") }
    await tokens?.start()
    let broker = try await KafkaBroker(
      broker, log: log, authenticator: authenticator, on: group, time: time, logger: logger)
    do throws(NetworkError) {
      let server = try KafkaServer(configuration, broker, on: group, metrics: metrics, logger: logger)
      broker.start()
      running.withLock { $0 = (server, broker) }
    } catch {
      guard case .addressInUse(let address) = error, !isRequired else { throw error }
      return logger.warning(
        "address in use, running without the Kafka port",
        ["address": .describing(address), "setting": .string("kafka.listen")])
    }
    for address in addresses {
      logger.info(
        "listening", ["address": .describing(address), "tls": .bool(configuration.tls != nil)])
    }
  }

  package func stop(deadline: MonotonicInstant) async {
    if let (server, broker) = running.withLock({ $0 }) {
      let cut = await server.drain(within: deadline.since(time.monotonic) * 6 / 10)
      broker.stop()
      if cut > 0 { logger.warning("connections cut at the deadline", ["count": .int(cut)]) }
    }
    await tokens?.stop()
  }
}
