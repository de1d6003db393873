import CommandLine
import KafkaGateway
import Log
import Observability
import Runtime

/// The Kafka port: the event log for Kafka clients. In a cluster every node opens it, and sends its clients to the leader.
struct KafkaFeature: NodeFeature {
  static let name = "kafka"
  static let listener: ListenerStatus? = ListenerStatus("kafka", path: nil)

  static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.kafka.addresses.isEmpty ? "kafka.listen" : nil
  }

  private let configuration: KafkaConfiguration
  private let anonymous: LogAccess.Permission
  private let server: KafkaServer.Configuration
  private let peers: KafkaPeers

  init(_ node: NodeConfiguration, _ context: NodeContext) throws {
    (configuration, anonymous) = (node.kafka, node.kafka.anonymousPermission(node.access))
    server = try node.kafkaServer(tls: try context.tls(of: .kafka, in: node, applicationProtocols: []))
    try node.requireClients(of: "kafka", anonymous: anonymous, key: "kafka.anonymous")
    peers = KafkaPeers(context)
  }

  func start(_ scope: FeatureScope) async throws -> KafkaBroker {
    let log = try await scope.need(LogFeature.self)
    let relay = try await scope.need(RelayFeature.self)
    let principals = try await scope.need(AccessFeature.self)
    var rules = principals.rules
    rules.anonymous = anonymous
    let tokens = configuration.issuers.isEmpty ? nil : try await KafkaTokens(configuration, scope)
    var settings = KafkaBroker.Configuration()
    settings.createsTopics = configuration.createsTopics
    settings.coordinatorMemoryMaximum = configuration.requestMemoryMaximum / 2
    let broker = KafkaBroker(
      settings, log: log, cluster: relay.map { peers.cluster($0, principals) },
      authenticator: KafkaAuthenticator(rules, verifyToken: tokens?.verify),
      on: scope.loops, time: scope.time, logger: scope.logger)
    try await scope.whenLeading { try await broker.loadCoordinators() }
    let port = try KafkaServer(server, broker, on: scope.loops, metrics: scope.metrics, logger: scope.logger)
    scope.onStop { _ in broker.stop() }
    scope.opened(Self.listener, at: port.addresses, isEncrypted: server.tls != nil) {
      await port.drain(within: $0)
    }
    try await scope.whenLeading { broker.start() }
    if let relay { peers.announce(broker, at: server.advertised, listening: port.addresses, relay, scope) }
    return broker
  }
}
