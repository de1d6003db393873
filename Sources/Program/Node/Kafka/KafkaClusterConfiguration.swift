package import Configuration
package import Core
import Features
package import KafkaClient
package import Observability

/// The connection to a Kafka cluster.
package struct KafkaClusterConfiguration: ConfigurationSection {
  package var brokers: [HostPort] = []
  package var user: String?
  package var password: Secret?
  package var isEncrypted = false
  package var client: [String: String] = [:]

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.list(
      "brokers", \.brokers, of: .hostPort, count: 1...100, "Addresses of some of the cluster's brokers.")
    section.key("user", \.user, .string(bytes: 1...1024), "User name for the cluster.")
    section.key("password", \.password, .secret(bytes: 1...4096), "Password for the cluster.")
    section.key("tls", \.isEncrypted, .bool, "Connect with TLS.")
    section.map(
      "client", \.client, of: .string(bytes: 0...4096), count: 0...100,
      "Further settings of the client library, by librdkafka's names, such as sasl.mechanism (default: SCRAM-SHA-256) and ssl.ca.location (implies TLS)."
    )
    section.constraint("user and password are set together", \.user, \.password) {
      ($0.user == nil) == ($0.password == nil)
    }
  }

  /// - Parameter name: for the cluster's logs and metrics.
  package func client(name: String, logger: Logger) -> KafkaClientSettings {
    let encrypts = isEncrypted || client["ssl.ca.location"] != nil
    var properties: [(name: String, value: String)] = []
    if let user, let password {
      properties += [
        ("security.protocol", encrypts ? "sasl_ssl" : "sasl_plaintext"),
        ("sasl.mechanism", "SCRAM-SHA-256"), ("sasl.username", user),
        ("sasl.password", password.reveal()),
      ]
    } else if encrypts {
      properties.append(("security.protocol", "ssl"))
    }
    properties += client.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
    var settings = KafkaClientSettings(
      brokers: brokers.map(\.description).joined(separator: ","),
      client: "varve/\(VarveVersion.text)/\(name)", logger: logger
    ).with(properties)
    if let user, let password, client["sasl.password"] == nil { settings.account = (user, password) }
    return settings
  }
}
