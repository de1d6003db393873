import CommandLine
import KafkaGateway
import Log
import Observability
import Runtime

/// The Kafka port: the event log for Kafka clients.
struct KafkaFeature: NodeFeature {
  static let name = "kafka"
  static let listener: ListenerStatus? = ListenerStatus("kafka", path: nil)

  static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.kafka.addresses.isEmpty ? "kafka.listen" : nil
  }

  private let configuration: KafkaConfiguration
  private let anonymous: LogAccess.Permission
  private let server: KafkaServer.Configuration

  init(_ node: NodeConfiguration, _ context: NodeContext) throws {
    (configuration, anonymous) = (node.kafka, node.kafka.anonymousPermission(node.access))
    server = try configuration.server(
      tls: try context.tls(configuration.tls, key: "kafka", applicationProtocols: []))
    try node.requireClients(of: "kafka", anonymous: anonymous, key: "kafka.anonymous")
  }

  /// Returns nil if the port is optional and its address is in use.
  func start(_ scope: FeatureScope) async throws -> KafkaBroker? {
    let log = try await scope.need(LogFeature.self)
    var rules = try await scope.need(AccessFeature.self).rules
    rules.anonymous = anonymous
    let tokens = configuration.issuers.isEmpty ? nil : try await KafkaTokens(configuration, scope)
    var settings = KafkaBroker.Configuration()
    settings.createsTopics = configuration.createsTopics
    settings.defaultPartitions = configuration.defaultPartitions
    settings.coordinatorMemoryMaximum = configuration.coordinatorMemoryMaximum
    let broker = try await KafkaBroker(
      settings, log: log,
      authenticator: KafkaAuthenticator(rules, verifyToken: tokens?.verify),
      on: scope.loops, time: scope.time, logger: scope.logger)
    do {
      let port = try KafkaServer(
        server, broker, on: scope.loops, metrics: scope.metrics, logger: scope.logger)
      broker.start()
      scope.onStop { _ in broker.stop() }
      scope.opened(Self.listener, at: port.addresses, isEncrypted: server.tls != nil) {
        await port.drain(within: $0)
      }
      return broker
    } catch {
      guard case .addressInUse(let address) = error, !configuration.isRequired else { throw error }
      scope.logger.warning(
        "address in use, running without the Kafka port",
        ["address": .describing(address), "setting": .string("kafka.listen")])
      return nil
    }
  }
}
