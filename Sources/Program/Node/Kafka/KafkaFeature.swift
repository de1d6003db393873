import AccessService
import EventLog
package import Features
import Identity
package import KafkaGateway
import KafkaOnCluster
import RelayGateway

/// The Kafka port: the event log for Kafka clients. In a cluster every node opens it, and sends its clients to the leader.
package struct KafkaFeature: NodeFeature {
  package static let name = "kafka"
  package static let listener: ListenerStatus? = ListenerStatus("kafka", path: nil)

  package static func keyToEnable(in configuration: NodeConfiguration) -> String? {
    configuration.kafka.addresses.isEmpty ? "kafka.listen" : nil
  }

  private let configuration: KafkaConfiguration
  private let anonymous: LogAccess.Permission
  private let server: KafkaServer.Configuration
  private let peers: KafkaPeers

  package init(_ node: NodeConfiguration, _ context: NodeContext) throws {
    configuration = node.kafka
    anonymous = node.kafka.anonymousPermission(node.access)
    server = try node.kafkaServer(tls: try context.tls(of: .kafka, in: node, applicationProtocols: []))
    peers = KafkaPeers(context)
  }

  package func start(_ scope: FeatureScope) async throws -> KafkaBroker {
    let log = try await scope.need(LogFeature.self)
    let network = try await scope.need(RelayFeature.self)?.network
    let principals = try await scope.need(AccessFeature.self)
    var rules = principals.rules
    rules.anonymous = anonymous
    let verifyToken = principals.providers.map { providers -> KafkaAuthenticator.TokenVerifier in
      { try await providers.user(withToken: $0) }
    }
    var settings = KafkaBroker.Configuration()
    settings.createsTopics = configuration.createsTopics
    settings.coordinatorMemoryMaximum = configuration.requestMemoryMaximum / 2
    let broker = KafkaBroker(
      settings, log: log, cluster: network.map { peers.cluster($0, principals) },
      authenticator: KafkaAuthenticator(rules, verifyToken: verifyToken),
      on: scope.loops, time: scope.time, logger: scope.logger)
    try await scope.whenLeading { try await broker.loadCoordinators() }
    let port = try KafkaServer(server, broker, on: scope.loops, metrics: scope.metrics, logger: scope.logger)
    scope.onStop { _ in broker.stop() }
    scope.opened(Self.listener, at: port.addresses, isEncrypted: server.tls != nil) {
      await port.drain(within: $0)
    }
    try await scope.whenLeading { broker.start() }
    if let network {
      peers.announce(broker, at: server.advertised, listening: port.addresses, network, scope)
    }
    return broker
  }
}
