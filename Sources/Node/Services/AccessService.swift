import Canal
import Cluster
import CommandLine
import KafkaGateway
package import Log
import Namespace
import Observability
import Projections
import Runtime
import Sync
import Volumes

/// The access rules that the gRPC port and the Kafka port share.
final class AccessService: Service {
  let name = "access"
  let rules: LogAccess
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
    self.log = log
    self.logger = logger
  }

  func start() async throws {
    guard let log = log.log else { preconditionFailure("the event log must start first") }
    do throws(LogError) { try await rules.owners.open(in: log) } catch {
      // Clients claim their names again as they use them, so the loss of this topic need not stop the node.
      logger.error("reading owners of groups and positions failed", ["cause": .error(error)])
    }
  }

  func stop(deadline: MonotonicInstant) async {}
}

extension NodeConfiguration {
  /// The topics and positions of the node itself. `timeline` is not among them, because Bangumi's other programs append to it.
  package var reservedNames: ReservedNames {
    var reserved = ReservedNames()
    reserved.topics = [
      CanalProjection.topicText, ClusterDomain.topicText, VolumesDomain.topicText, SyncDomain.topicText,
      NamespaceDomain.topicText, OperatorDecision.topic.text, ResourceOwners.topicName,
      BangumiConfiguration.canalDeadLetterTopic, BangumiConfiguration.timelineDeadLetterTopic,
    ]
    if let prefix = canal.debeziumPrefix { reserved.topicPrefixes = ["\(prefix)."] }
    reserved.internalTopics.formUnion(KafkaBroker.internalTopics)
    reserved.consumerPrefixes = ["canal:", "bangumi:", "bridge:", "snapshot."]
    return reserved
  }
}
