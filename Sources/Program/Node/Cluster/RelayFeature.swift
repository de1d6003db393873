import Core
package import Features
import HTTPServer
import LogReplication
import Observability
package import RelayGateway
import Runtime

/// Lets every node of a cluster serve every HTTP and gRPC port, so that a load balancer need not know the leader.
package struct RelayFeature: NodeFeature {
  package static let name = "relay"

  private let timing: ReplicationTiming

  package init(_ configuration: NodeConfiguration, _ context: NodeContext) {
    timing = configuration.cluster.timing
  }

  /// Returns nil on a single node.
  package func start(_ scope: FeatureScope) async throws -> Relay? {
    guard let replication = try await scope.need(ReplicationFeature.self) else { return nil }
    let relay = Relay(over: PeerNetwork(replication.replicator, calls: scope.context.calls), scope)
    try relay.network.start(
      as: replication.key, at: .ip(replication.listenAddress, port: replication.node.relayAddress.port),
      offering: [relay.peerProtocol] + scope.context.provided(PeerProtocol.self), timing: timing, scope)
    scope.onStop { _ in await relay.stop() }
    for port in scope.context.provided(RelayedPort.self) {
      let addresses = try relay.open(port.server)
      for address in addresses {
        scope.logger.info("relaying", ["port": .string(port.listener.name), "address": .describing(address)])
      }
      scope.provide(
        port.listener.at(addresses, isEncrypted: port.listener.isEncrypted || port.server.tls != nil))
    }
    return relay
  }
}

/// A port whose server runs on the leader only.
struct RelayedPort: Sendable {
  let listener: ListenerStatus
  let server: HTTPServer.Configuration
}
