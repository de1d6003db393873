import CommandLine
package import Configuration
import Core
import LogReplication
import Runtime

/// The settings of a node in a cluster. `init` and `join` store its name and address; on a Kafka cluster they are set here.
package struct ClusterConfiguration: ConfigurationSection {
  var nodeName: String?
  private var advertise: String?
  var listen: String?
  var catchUpRate = 0
  var electionTimeout = ReplicationTiming().electionTimeout
  var etcd = EtcdConfiguration()
  var bootstrap = BootstrapConfiguration()

  package init() {}

  var advertised: String? { advertise ?? nodeName.flatMap { bootstrap.nodes[$0] } }

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "node", \.nodeName, .string(bytes: 1...63),
      "Name of this node in cluster.bootstrap.nodes. With the engine kafka: the name under which an empty data directory joins, in place of a stopped node of that name; default: the machine's name."
    )
    section.key(
      "advertise", \.advertise, .string(bytes: 1...300).placeholder("HOST[:PORT]"),
      "With the engine kafka: the address at which other nodes reach this one, on this port and the next; default: the address that reaches the brokers, port 4001."
    )
    section.key(
      "listen", \.listen, .string(bytes: 1...64).placeholder("IP"),
      "IP address of the ports for other nodes, such as 0.0.0.0 behind NAT; default: that of the advertised host."
    )
    section.key(
      "catch_up_rate", \.catchUpRate, .bytes(0...1 << 40),
      "Bytes per second that a leader sends to a node outside the in-sync set; at least 1 MiB, or 0 for no limit. It must exceed the rate of writes."
    )
    section.key(
      "election_timeout", \.electionTimeout, .duration(.seconds(1) ... .seconds(120)),
      "Silence of the leader after which another node takes over. A follower leaves the in-sync set after half of it. Use the same value on all nodes."
    )
    section.section("etcd", \.etcd, "The etcd in which the cluster elects its leader.")
    section.section(
      "bootstrap", \.bootstrap,
      "Forming a cluster at the first start, without `varve cluster init` and `join`.")
    section.constraint(
      "the secret and two or more nodes are set together, and this node is one of them", \.nodeName,
      \.bootstrap.nodes, \.bootstrap.secret
    ) { cluster in
      let nodes = cluster.bootstrap.nodes
      guard cluster.bootstrap.secret != nil else { return nodes.isEmpty }
      return nodes.count >= 2 && nodes.keys.contains { $0 == cluster.nodeName }
    }
  }

  /// The address on which a node with the given advertised address listens.
  func listenAddress(for advertised: HostPort, on loop: EventLoop) async throws -> IPAddress {
    if let listen {
      guard let address = IPAddress(listen) else {
        throw CommandFailure(.configuration, "cluster.listen must be an IP address without a port")
      }
      return address
    }
    let problem: String
    do {
      let found = try await loop.run { try await loop.resolve(advertised.host, port: advertised.port) }
      if case .ip(let address, _)? = found.first { return address }
      problem = "it has no IP address"
    } catch {
      problem = "\(error)"
    }
    throw CommandFailure(
      .unavailable, "the advertised host \(advertised.host) cannot be resolved: \(problem)",
      hint: "cluster.listen names the address to listen on")
  }
}

struct BootstrapConfiguration: ConfigurationSection {
  var name = "varve"
  var nodes: [String: String] = [:]
  var secret: Secret?

  static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key("name", \.name, .string(bytes: 1...63), "Name of a new cluster.")
    section.map(
      "nodes", \.nodes, of: .string(bytes: 1...300), count: 0...32,
      "HOST or HOST:PORT of all nodes, by name. Each uses five ports, by default 4001 to 4005.")
    section.key(
      "secret", \.secret, .secret(bytes: 32...4096),
      "Random text that all nodes share. Its holder can join, and gets all data and keys.")
  }
}

struct EtcdConfiguration: ConfigurationSection {
  var program: String?
  var endpoints: [HostPort] = []
  var authoritiesFile: String?
  var certificateFile: String?
  var keyFile: String?

  /// True if the nodes run the members themselves.
  var isSupervised: Bool { endpoints.isEmpty }

  static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key("program", \.program, .path, "The program that the node runs; default: etcd on PATH.")
    section.list(
      "endpoints", \.endpoints, of: .hostPort, count: 0...16,
      "Client addresses of an existing etcd. The nodes then run none. Set it on all nodes, from `varve cluster init` on."
    )
    section.key(
      "ca_file", \.authoritiesFile, .path,
      "CA certificates (PEM) of the existing etcd. Without them the connections are not encrypted.")
    section.key(
      "certificate_file", \.certificateFile, .path, "Client certificate (PEM) for the existing etcd.")
    section.key("key_file", \.keyFile, .path, "Key of the client certificate; default: in the same file.")
    section.constraint("certificate_file needs ca_file", \.certificateFile, \.authoritiesFile) {
      $0.certificateFile == nil || $0.authoritiesFile != nil
    }
  }
}
