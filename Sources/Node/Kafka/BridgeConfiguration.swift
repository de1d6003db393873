import CommandLine
package import Configuration
package import KafkaBridge
import KafkaClient
package import Log
package import Observability

/// A bridge between the event log and a Kafka cluster.
package struct BridgeConfiguration: ConfigurationSection {
  package static let bridgesMaximum = 100

  package var direction = KafkaBridge.Direction.out
  package var cluster = KafkaClusterConfiguration()
  package var topics: [String] = []
  package var prefix = ""
  package var copiesSettings = true

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.required(
      "direction", \.direction, .choice, "out copies from the event log to Kafka, in from Kafka.")
    section.keys(of: \.cluster)
    section.list(
      "topics", \.topics, of: .string(bytes: 1...249), count: 1...1000,
      "Topics to copy, by the source's names. A final * stands for any ending.")
    section.key(
      "prefix", \.prefix, .string(bytes: 0...200),
      "Is put before the names of the topics in the target.")
    section.key(
      "copy_settings", \.copiesSettings, .bool,
      "Copy changes of cleanup, retention and maximum sizes. New topics always get the source's settings.")
  }

  /// - Parameter reserved: the topics that cannot be written.
  package func bridge(
    name: EntryName, reserved: ReservedNames, logger: Logger
  ) -> KafkaBridge.Configuration {
    let client = cluster.client(name: name.text, logger: logger.with(["bridge": .string(name.text)]))
    var bridge = KafkaBridge.Configuration(
      name: name.text, direction: direction, client: client, topics: TopicSelection(topics, prefix: prefix))
    bridge.copiesSettings = copiesSettings
    bridge.reserved = reserved
    return bridge
  }
}
