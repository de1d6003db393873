import CommandLine
import Core
import KafkaBridge
import KafkaGateway
package import Log
import Observability
import Runtime

/// The access rules that the gRPC port and the Kafka port share. At its start it warns of ports that are open to the network.
final class AccessService: Service {
  let name = "access"
  let rules: LogAccess
  private let exposures: [Exposure]
  private let log: EventLogService
  private let logger: Logger

  /// - Parameter log: must be open when this service starts.
  init(
    _ configuration: NodeConfiguration, log: EventLogService, logger: Logger, time: some TimeSource
  ) throws(CommandFailure) {
    var rules = try configuration.access.access()
    rules.reserved = configuration.reservedNames
    rules.owners = ResourceOwners(time: time, logger: logger)
    self.rules = rules
    exposures = configuration.exposures
    self.log = log
    self.logger = logger
  }

  func start() async throws {
    for exposure in exposures {
      logger.warning(
        exposure.message, ["address": .describing(exposure.address), "setting": .string(exposure.setting)])
    }
    guard let log = log.log else { preconditionFailure("the event log must start first") }
    do throws(LogError) { try await rules.owners.open(in: log) } catch {
      // Clients claim their names again as they use them, so the loss of this topic need not stop the node.
      logger.error("reading owners of groups and positions failed", ["cause": .error(error)])
    }
  }

  func stop(deadline: MonotonicInstant) async {}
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
    reserved.topics = TopicBootstrap.topics.union([
      ResourceOwners.topicName, BangumiConfiguration.canalDeadLetterTopic,
      BangumiConfiguration.timelineDeadLetterTopic,
    ])
    if let prefix = canal.debeziumPrefix { reserved.topicPrefixes = ["\(prefix)."] }
    reserved.internalTopics.formUnion(KafkaBroker.internalTopics)
    reserved.consumerPrefixes = ["canal:", "bangumi:", "bridge:", "snapshot."]
    reserved.positionTopics = [BridgeNames.positions, BridgeNames.offsets]
    return reserved
  }
}
