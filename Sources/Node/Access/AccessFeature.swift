import AdminGateway
import CommandLine
import Core
import KafkaBridge
import KafkaGateway
package import Log
import Observability
import Runtime

/// The access rules that the gRPC port and the Kafka port share. At its start it warns of ports that are open to the network.
struct AccessFeature: NodeFeature {
  static let name = "access"

  private var rules: LogAccess
  private let exposures: [Exposure]

  init(_ configuration: NodeConfiguration, _ context: NodeContext) throws {
    rules = try configuration.access.access()
    rules.reserved = configuration.reservedNames
    rules.owners = ResourceOwners(time: context.time, logger: context.logger(Self.name))
    exposures = configuration.exposures
  }

  func start(_ scope: FeatureScope) async throws -> LogAccess {
    let log = try await scope.need(LogFeature.self)
    for exposure in exposures {
      scope.logger.warning(
        exposure.message, ["address": .describing(exposure.address), "setting": .string(exposure.setting)])
    }
    do { try await rules.owners.open(in: log) } catch {
      // Clients claim their names again as they use them, so the loss of this topic need not stop the node.
      scope.logger.error("reading owners of groups and positions failed", ["cause": .error(error)])
    }
    return rules
  }
}

/// A port through which other machines can change data without credentials, or on which they can overhear credentials.
private struct Exposure {
  let message: String
  let address: ListenAddress
  /// The key that closes it.
  let setting: String
}

extension NodeConfiguration {
  fileprivate var exposures: [Exposure] {
    let anonymous = "clients on the network can delete topics without a token"
    let plain = "clients on the network send their credentials without TLS"
    let ports = [
      (kafka.anonymousPermission(access) >= .manage, kafka.addresses, anonymous, "kafka.anonymous"),
      (access.anonymous >= .manage, grpc.addresses, anonymous, "access.anonymous"),
      (!access.tokens.isEmpty && !grpc.tls.isEnabled, grpc.addresses, plain, "grpc.tls"),
      (!files.http.tls.isEnabled, files.http.addresses, plain, "files.http.tls"),
    ]
    return ports.compactMap { isExposed, addresses, message, setting in
      guard isExposed, let address = addresses.first(where: \.isOnNetwork) else { return nil }
      return Exposure(message: message, address: address, setting: setting)
    }
  }

  /// The topics and positions of the node itself. `timeline` is not among them, because Bangumi's other programs append to it.
  package var reservedNames: ReservedNames {
    var reserved = ReservedNames()
    reserved.topics = Features.completeTopics.union([
      ResourceOwners.topicName, AuditTopic.text, BangumiConfiguration.canalDeadLetterTopic,
      BangumiConfiguration.timelineDeadLetterTopic,
    ])
    if let prefix = canal.debeziumPrefix { reserved.topicPrefixes = ["\(prefix)."] }
    reserved.internalTopics.formUnion(KafkaBroker.internalTopics)
    reserved.consumerPrefixes = ["canal:", "bangumi:", "bridge:", "snapshot."]
    reserved.positionTopics = [BridgeNames.positions, BridgeNames.offsets]
    return reserved
  }
}
