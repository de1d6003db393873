import CommandLine
package import Configuration
import Core
package import LibP2P
import LogReplication
package import Membership
package import Runtime
import Topology

/// The settings of a node in a cluster. `init` and `join` store its name and address; on a Kafka cluster they are set here.
package struct ClusterConfiguration: ConfigurationSection {
  package var nodeName: String?
  private var advertise: String?
  var listen: String?
  var catchUpRate = 0
  var electionTimeout = ReplicationTiming().electionTimeout
  package var etcd = EtcdConfiguration()
  package var bootstrap = BootstrapConfiguration()

  var timing: ReplicationTiming { ReplicationTiming(electionTimeout: electionTimeout) }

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
      "Time without a message from the leader after which another node takes over. A silent follower leaves the in-sync set after half of this time. Use the same value on all nodes."
    )
    section.section("etcd", \.etcd, "The etcd in which the cluster elects its leader.")
    section.section(
      "bootstrap", \.bootstrap,
      "Forming a cluster at the first start, without `varve cluster init` and `join`.")
    section.constraint(
      "a list of nodes needs the secret, and has this node and at least one other", \.nodeName,
      \.bootstrap.nodes, \.bootstrap.secret
    ) { cluster in
      let nodes = cluster.bootstrap.nodes
      if nodes.isEmpty { return true }
      return cluster.bootstrap.secret != nil && nodes.count >= 2
        && nodes.keys.contains { $0 == cluster.nodeName }
    }
  }

  /// The address on which a node with the given advertised address listens.
  package func listenAddress(for advertised: HostPort, on loop: EventLoop) async throws -> IPAddress {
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

package struct BootstrapConfiguration: ConfigurationSection {
  package var name = "varve"
  package var nodes: [String: String] = [:]
  package var secret: Secret?
  package init() {}

  /// The node that creates the cluster, and the only one that may begin with data.
  package var founder: String? { nodes.keys.min() }

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key("name", \.name, .string(bytes: 1...63), "Name of a new cluster.")
    section.map(
      "nodes", \.nodes, of: .string(bytes: 1...300), count: 0...32,
      "HOST or HOST:PORT of all nodes, by name. Each uses five ports, by default 4001 to 4005.")
    section.key(
      "secret", \.secret, .secret(bytes: 32...4096),
      "Random text that all nodes share. Anyone who has the secret can join, and gets all data and keys. The engine kafka requires the secret, and uses it to encrypt the cluster's keys."
    )
  }
}

extension NodeConfiguration {
  /// True if the data directory belongs to a cluster, or will from its first start on.
  package var isInCluster: Bool {
    if let fixedRole { return fixedRole != .single }
    // If the directory cannot be searched, opening it reports that.
    return isOnKafka || (try? ClusterDirectory(in: dataPath).exists) == true
  }

  var role: NodeRole {
    get throws {
      guard isInCluster else { return .single }
      return try ClusterDirectory(in: dataPath).node().isWitness ? .witness : .member
    }
  }
}

extension Roster.Node {
  /// Checks what an operator or another node has given.
  ///
  /// - Parameters:
  ///   - name: nil for the host.
  ///   - advertised: a host, with or without a port.
  package init(id: PeerID, name: String?, advertised: String, isWitness: Bool) throws {
    let withPort =
      advertised.hasSuffix("]") || !advertised.contains(":")
      ? "\(advertised):\(Self.defaultPort)" : advertised
    guard let address = try? HostPort(parsing: withPort),
      Self.firstPorts.contains(address.port),
      !["0.0.0.0", "::"].contains(address.host)
    else {
      throw InvalidValue(
        "advertised address", advertised,
        accepted: "HOST or HOST:PORT at which other nodes reach this one; it uses the next three ports too")
    }
    self.init(id: id, name: name ?? address.host, address: address, isWitness: isWitness)
    try TopologyCommand.join(nil, name: self.name).check()
  }
}
