package import Configuration
package import EventLog
import Features
package import KafkaLog
package import Observability

/// Settings of the event log, without its topics.
package struct EventLogConfiguration: ConfigurationSection {
  package enum Engine: String, CaseIterable, Sendable {
    case segments, kafka
  }

  package var engine = Engine.segments
  package var kafka = KafkaLogConfiguration()
  package var maintenanceInterval = Duration.seconds(30)
  package var scrub = LogScrubConfiguration()

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "engine", \.engine, .choice,
      "Storage of the log: segment files in the data directory, or topics of a Kafka cluster, of which each node keeps a cache."
    )
    section.section("kafka", \.kafka, "The Kafka cluster for the engine kafka.")
    section.constraint("the engine kafka needs brokers", \.engine, \.kafka.cluster.brokers) {
      $0.engine == .segments || !$0.kafka.cluster.brokers.isEmpty
    }
    section.key(
      "maintenance_interval", \.maintenanceInterval, .duration(.seconds(1) ... .seconds(86_400)),
      "Interval of segment rolling, retention and compaction.")
    section.section(
      "scrub", \.scrub, "Reading all segments in the background, in order to find damage early.")
  }
}

package struct LogScrubConfiguration: ConfigurationSection {
  /// In bytes per second.
  package var rate = 8 << 20
  /// From the beginning of one pass to the beginning of the next.
  package let interval = Duration.seconds(7 * 86_400)

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key("rate", \.rate, .bytes(0...1 << 40), "Bytes that are read per second; 0 turns scrubbing off.")
  }
}

/// The Kafka cluster with the event log.
package struct KafkaLogConfiguration: ConfigurationSection {
  package var cluster = KafkaClusterConfiguration()
  package var topicPrefix = ""
  /// 0: the cluster's default.
  package var replicas = 0
  /// In bytes; 0 keeps the whole log.
  package var cache = 1 << 30
  package var externalTopics: [String] = []

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.keys(of: \.cluster)
    section.key(
      "topic_prefix", \.topicPrefix, .string(bytes: 0...100),
      "Prefix for the names of the topics, so that several installations can use one cluster.")
    section.key(
      "replicas", \.replicas, .integer(0...100), "Replicas of new topics; 0: the cluster's default.")
    section.key(
      "cache", \.cache, .bytes(0...1 << 50),
      "Size of the newest records that a node keeps on its disk; older records are read from the brokers. 0 keeps the whole log."
    )
    section.list(
      "external_topics", \.externalTopics, of: .string(bytes: 1...249), count: 0...100,
      "Topics of other programs that declared projections may read in place, by their names in the Kafka cluster."
    )
    section.constraint(
      "external topics need brokers, and full names that belong neither to a log nor to Kafka",
      \.externalTopics, \.cluster.brokers
    ) { kafka in
      kafka.externalTopics.allSatisfy {
        !kafka.cluster.brokers.isEmpty && KafkaLog.canBeExternal($0, beside: kafka.topicPrefix)
      }
    }
  }

  /// Every node writes their partitions itself.
  package static let sharedTopics = Set(Features.partitionedTopics.compactMap { try? TopicName($0) })

  package func log(logger: Logger) -> KafkaLog.Configuration {
    var log = KafkaLog.Configuration(client: cluster.client(name: "log", logger: logger))
    log.topicPrefix = topicPrefix
    log.sharedTopics = Self.sharedTopics
    log.externalTopics = externalTopics
    log.replicas = replicas > 0 ? replicas : nil
    return log
  }
}
