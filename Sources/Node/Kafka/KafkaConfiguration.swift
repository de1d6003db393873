import CommandLine
package import Configuration
package import Core
package import Identity
package import KafkaGateway
package import Log
package import Runtime

/// The Kafka port. Disabled without an address.
package struct KafkaConfiguration: ConfigurationSection {
  package var addresses: [ListenAddress] = []
  package var advertised: HostPort?
  package var isRequired = true
  package var anonymous: LogAccess.Permission?
  package var issuers: [TrustedIssuer] = []
  package var audiences: [String] = []
  package var createsTopics = true
  package var defaultPartitions: Int?
  package var requestBytesMaximum = 100 << 20
  package var requestMemoryMaximum = 512 << 20
  package var coordinatorMemoryMaximum = 256 << 20
  package var sendsFiles = false
  package var tls = ListenerTLSConfiguration()
  package var connections = SocketServer.Limits()

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.list(
      "listen", \.addresses, of: .listenAddress, count: 0...16,
      "Addresses for Kafka clients. Disabled unless one is set; Kafka's port is 9092.")
    section.key(
      "advertise", \.advertised, .hostPort,
      "Address that clients are told to connect to, if it is not the one they used first: behind a port mapping or a load balancer."
    )
    section.key(
      "required", \.isRequired, .bool,
      "Fail to start if an address is in use. Otherwise the node logs a warning and runs without the Kafka port."
    )
    section.key(
      "anonymous", \.anonymous, .choice,
      "Permission of clients without authentication. Not set: manage if all addresses are on the loopback interface, else the value of access.anonymous."
    )
    section.list(
      "issuers", \.issuers, of: .trustedIssuer, count: 1...64,
      "Issuers of tokens for the mechanism OAUTHBEARER: each by its URL, followed by = and the URL of its JWKS when that is not at /.well-known/jwks.json."
    )
    section.list(
      "audiences", \.audiences, of: .string(bytes: 1...256), count: 1...64,
      "Accepted audiences of these tokens; not set: any.")
    section.key(
      "create_topics", \.createsTopics, .bool, "Create topics that clients name and that do not exist.")
    section.key(
      "default_partitions", \.defaultPartitions, .integer(1...PartitionID.partitionsMaximum),
      "Partitions of topics that clients create without a number. Not set: topic_defaults.partitions.")
    section.key(
      "request_bytes_maximum", \.requestBytesMaximum, .bytes(1 << 20...1 << 30), "Maximum size of a request.")
    section.key(
      "request_memory_maximum", \.requestMemoryMaximum, .bytes(1 << 20...1 << 40),
      "Maximum size of all requests in memory, and of all responses.")
    section.key(
      "sendfile", \.sendsFiles, .bool,
      "Send records of the last minute without verifying their checksums, which halves the CPU time of large fetches."
    )
    section.key(
      "coordinator_memory_maximum", \.coordinatorMemoryMaximum, .bytes(1 << 20...1 << 40),
      "Maximum memory for consumer groups, their offsets and transactional IDs.")
    section.section("tls", \.tls, "TLS. Enabled when a certificate or a file of pre-shared keys is set.")
    section.section("connections", \.connections, "Limits on concurrent connections.")
  }
}

extension KafkaConfiguration {
  package func server(tls: ListenerTLS?) throws -> KafkaServer.Configuration {
    var resolved: [SocketAddress] = []
    for address in addresses { resolved.append(try SocketAddress(resolving: address, key: "kafka.listen")) }
    var server = KafkaServer.Configuration(addresses: resolved)
    server.tls = tls?.context
    server.advertised = advertised
    server.connections = connections
    server.requestBytesMaximum = requestBytesMaximum
    server.requestMemoryMaximum = requestMemoryMaximum
    server.sendsFiles = sendsFiles
    return server
  }

  /// The permission of clients without authentication.
  func anonymousPermission(_ access: AccessConfiguration) -> LogAccess.Permission {
    anonymous ?? (addresses.contains(where: \.isOnNetwork) ? access.anonymous : .manage)
  }
}
