import CommandLine
package import Configuration
package import EventLog
package import KafkaBridge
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
      "Prefix for the names of the topics in the target.")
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

extension NodeConfiguration {
  /// Returns the named bridges, or without names all. Throws if there is none.
  package func bridges(named names: [String], logger: Logger = .disabled) throws
    -> [KafkaBridge.Configuration]
  {
    let known = bridges.keys.sorted().map(\.text)
    if known.isEmpty {
      throw CommandFailure(
        .configuration, "the configuration has no bridges", hint: "see the keys bridges.<bridge>.…")
    }
    return try (names.isEmpty ? known : names).map { text in
      guard let (name, bridge) = bridges.first(where: { $0.key.text == text }) else {
        throw CommandFailure(
          .usage, "there is no bridge \(text.prefix(64))",
          hint: "the configuration has: \(known.joined(separator: ", "))")
      }
      return bridge.bridge(name: name, reserved: reservedNames, logger: logger)
    }
  }
}
