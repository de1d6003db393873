import CommandLine
package import Configuration
package import Core
package import EventLog
import KafkaGateway
import Runtime

/// The Kafka port. Disabled without an address.
package struct KafkaConfiguration: ConfigurationSection {
  package var addresses: [ListenAddress] = []
  package var advertised: HostPort?
  package var anonymous: LogAccess.Permission?
  package var createsTopics = true
  package var requestMemoryMaximum = 512 << 20
  package var sendsFiles = false

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.list(
      "listen", \.addresses, of: .listenAddress, count: 0...16,
      "Addresses for Kafka clients. Disabled unless one is set; Kafka's port is 9092.")
    section.key(
      "advertise", \.advertised, .hostPort,
      "Address that clients are told to connect to, if it differs from the address that they first used, as behind a port mapping or a load balancer."
    )
    section.key(
      "anonymous", \.anonymous, .choice,
      "Permission of clients without authentication. Not set: the value of access.anonymous.")
    section.key(
      "create_topics", \.createsTopics, .bool, "Create topics that clients name and that do not exist.")
    section.key(
      "request_memory_maximum", \.requestMemoryMaximum, .bytes(1 << 20...1 << 40),
      "Maximum size of all requests in memory, and of all responses. Consumer groups, their offsets and transactional IDs may take half as much in addition."
    )
    section.key(
      "sendfile", \.sendsFiles, .bool,
      "Send records of the last minute without verifying their checksums, which halves the CPU time of large fetches."
    )
  }
}

extension NodeConfiguration {
  func kafkaServer(tls: ListenerTLS?) throws -> KafkaServer.Configuration {
    var server = KafkaServer.Configuration(addresses: try socketAddresses(of: .kafka))
    server.tls = tls?.context
    server.advertised = kafka.advertised
    server.connections = listeners.connections(of: .kafka)
    server.requestMemoryMaximum = kafka.requestMemoryMaximum
    server.sendsFiles = kafka.sendsFiles
    return server
  }
}

extension KafkaConfiguration {
  /// The permission of clients without authentication.
  func anonymousPermission(_ access: AccessConfiguration) -> LogAccess.Permission {
    anonymous ?? access.anonymous
  }
}
