import CommandLine
import Core
import Disk
package import KafkaLog
package import LibP2P
package import LogReplication
package import Membership
import Observability
package import Runtime

extension NodeConfiguration {
  /// Kafka has only the keys that nodes have made. A node without the operator's keys must not join, since it might lead.
  func requireKeyFiles() throws {
    let named = [
      ("files.identities", files.identities),
      ("sync.federation.key_encryption_key_file", sync.federation.keyEncryptionKeyFile),
    ]
    for case (let key, let path?) in named where try !LocalFileSystem().exists(FilePath(path)) {
      throw CommandFailure(
        .configuration, "\(key): \(path) does not exist",
        hint:
          "nodes on a Kafka cluster neither create nor exchange these keys, so give all nodes the same files")
    }
  }

  package func sealedKeys() throws -> SealedKeys {
    try SealedKeys(secrets: cluster.bootstrap.secret?.reveal() ?? "")
  }

  /// Creating the client contacts no broker, so it fails for its settings only.
  func connectToKafka(logger: Logger) throws -> KafkaLog {
    do { return try KafkaLog(eventLog.kafka.log(logger: logger)) } catch {
      throw CommandFailure(
        .configuration, "the Kafka client cannot be used: \(error)", hint: "see event_log.kafka")
    }
  }

  package func withKafka<Output: Sendable>(_ body: (KafkaLog) async throws -> Output) async throws -> Output {
    let kafka = try connectToKafka(logger: .disabled)
    return try await withCleanup({ try await body(kafka) }, cleanup: { await kafka.close() })
  }

  /// The name and the address of a node that is about to use a Kafka cluster. Defaults avoid those of the others.
  package func newNode(_ id: PeerID, in roster: Roster?, on loop: EventLoop) async throws -> Roster.Node {
    if let known = roster?[id] { return known }
    let others = roster?.nodes.filter { $0.name != cluster.nodeName } ?? []
    var advertised = cluster.advertised
    if advertised == nil {
      guard let host = await addressTowardsKafka(on: loop) else {
        throw ReplicationError("no broker of event_log.kafka.brokers can be reached")
      }
      // The file system's API has the second of the default ports on the loopback address.
      let first = Roster.Node.defaultPort + (host.isLoopback ? 100 : 0)
      let port = stride(from: first, to: first + 1000, by: Int(Roster.Node.portCount)).first { port in
        !others.contains { $0.address == HostPort(host: host.description, port: port) }
          && [port, port + 1].allSatisfy { (try? ListeningSocket(.ip(host, port: $0))) != nil }
      }
      advertised = HostPort(host: host.description, port: port ?? first).description
    }
    let machine = String(LockHolder.current(time: loop.time).host.prefix(50))
    let names = (1...).lazy.map { $0 == 1 ? machine : "\(machine)-\($0)" }
    return try Roster.Node(
      id: id, name: cluster.nodeName ?? names.first { name in !others.contains { $0.name == name } },
      advertised: advertised ?? "", isWitness: false)
  }

  /// A node with the address that it has now. That of a container may change with every start.
  func relocated(_ node: Roster.Node, on loop: EventLoop) async throws -> Roster.Node {
    var advertised = cluster.advertised
    if advertised == nil, let stored = IPAddress(node.address.host), cluster.listen == nil,
      (try? ListeningSocket(.ip(stored, port: 0))) == nil, let host = await addressTowardsKafka(on: loop)
    {
      advertised = HostPort(host: host.description, port: node.address.port).description
    }
    guard let advertised else { return node }
    return try Roster.Node(id: node.id, name: node.name, advertised: advertised, isWitness: false)
  }

  /// The address from which this machine reaches a broker.
  private func addressTowardsKafka(on loop: EventLoop) async -> IPAddress? {
    for broker in eventLog.kafka.cluster.brokers {
      let found = try? await loop.run {
        try await loop.connect(toHost: broker.host, port: broker.port, until: loop.deadline(in: .seconds(2)))
          .localAddress?.ip
      }
      if let found { return found }
    }
    return nil
  }
}
