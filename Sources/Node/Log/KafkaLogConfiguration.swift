package import Configuration
package import KafkaLog
package import Observability

/// The Kafka cluster with the event log.
package struct KafkaLogConfiguration: ConfigurationSection {
  package var cluster = KafkaClusterConfiguration()
  package var topicPrefix = ""
  /// 0: the cluster's default.
  package var replicas = 0

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.keys(of: \.cluster)
    section.key(
      "topic_prefix", \.topicPrefix, .string(bytes: 0...100),
      "Precedes the names of the topics, so that several installations can use one cluster.")
    section.key(
      "replicas", \.replicas, .integer(0...100), "Replicas of new topics; 0: the cluster's default.")
  }

  package func log(logger: Logger) -> KafkaLog.Configuration {
    var log = KafkaLog.Configuration(client: cluster.client(name: "log", logger: logger))
    log.topicPrefix = topicPrefix
    log.replicas = replicas > 0 ? replicas : nil
    return log
  }
}
