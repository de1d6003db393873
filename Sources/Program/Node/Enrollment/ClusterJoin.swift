import CommandLine
import Crypto
package import Disk
import LibP2P
import LogReplication
import Membership
import NodeTables
package import Runtime

/// Makes a data directory that of a new node in an existing cluster.
///
/// The node's key is stored before the request is sent. So if the response is lost, the next attempt connects with that key,
/// and needs the invitation no more.
package struct ClusterJoin: Sendable {
  package struct Outcome: Sendable {
    package let clusterName: String
    package let nodeName: String
    /// The directory with the data that the node had before.
    package let aside: FilePath?
  }

  /// Long enough for a failover.
  private static let patience = Duration.seconds(15)
  /// The entries of a data directory that has a history of its own.
  private static let history = [DataDirectory.logDirectoryName, ReadModelStorage.directoryName, "etcd"]

  private let configuration: NodeConfiguration
  private let token: JoinToken
  private let current, unfinished: ClusterDirectory
  private let files = LocalFileSystem()
  private let time = SystemTime()

  package init(_ configuration: NodeConfiguration, token: String) throws {
    self.configuration = configuration
    self.token = try JoinToken(parsing: token)
    current = ClusterDirectory(in: configuration.dataPath)
    unfinished = ClusterDirectory(unfinishedIn: configuration.dataPath)
  }

  /// It blocks between its requests, which does no harm in a command.
  ///
  /// - Parameter replaces: true to take the place of an unreachable node with the same name.
  package func run(
    as name: String?, advertised: String, isWitness: Bool = false, replaces: Bool, on loop: EventLoop
  ) async throws -> Outcome {
    let isRepeated = try unfinished.has(.key)
    let key = isRepeated ? try unfinished.key() : try Ed25519.PrivateKey()
    let node = try Roster.Node(
      id: PeerID(key.publicKey), name: name, advertised: advertised, isWitness: isWitness)
    guard isRepeated || token.expires > time.wall else {
      throw CommandFailure(
        .data, "the token has expired at \(token.expires)", hint: "`varve cluster token` prints a new one")
    }
    let address = try await configuration.checkForCluster(as: node, on: loop)

    return try await DataDirectory.withLock(of: configuration.dataPath) {
      var message = JoinRequest()
      message.replaces = replaces
      message.node = node.entry
      message.formerID = try formerID()?.description ?? ""
      try files.createDirectories(unfinished.path)
      try unfinished.store(key.seed, as: .key)
      let response = try await ask(message, as: isRepeated ? [key, token.key] : [token.key], from: address)
      if response.hasRefusal {
        if !isRepeated && response.refusal.kind != .unknownOutcome { try files.removeTree(unfinished.path) }
        throw response.refusal.failure
      }
      let leadership = try Leadership(encoded: response.leadership)
      try JoinFiles(unfinished).store(response.files)
      try unfinished.store(node, of: token.cluster)
      try unfinished.store(leadership)
      if try !unfinished.isOnKafka {
        try unfinished.createCertificates(for: node, key: key, among: leadership.roster)
      }
      let aside = try current.exists ? try current.moveAside(Self.history + [ClusterDirectory.name]) : nil
      try unfinished.finish(keys: SharedKey.allCases)
      return Outcome(clusterName: leadership.roster.name, nodeName: node.name, aside: aside)
    }
  }

  /// The id of a node that has belonged to this cluster; nil for a directory without data. Throws for any other.
  private func formerID() throws -> PeerID? {
    if try current.exists, try current.clusterID() == token.cluster { return try current.node().id }
    try Self.requireNoData(in: current.data, mayHaveKeys: configuration.isOnKafka)
    return nil
  }

  static func requireNoData(in data: FilePath, mayHaveKeys: Bool = false) throws {
    let isRepeated = try ClusterDirectory(unfinishedIn: data).has(.key)
    let names = [ClusterDirectory.name] + Self.history + (isRepeated || mayHaveKeys ? [] : JoinFiles.shared)
    guard let found = try names.first(where: ClusterDirectory(in: data).hasContent) else { return }
    throw CommandFailure(
      .data, "\(data) has data already: \(found)",
      hint:
        "if you have just restored this directory, keep it, and see \"A lost cluster\" in docs/operating/recovery.md; "
        + "otherwise join with an empty data directory, and with empty disks if the cluster was restored from a backup"
    )
  }

  /// Asks the token's nodes until one gives a final response. Without one, it returns a refusal.
  ///
  /// - Parameter keys: the identities to connect with, the preferred one first.
  private func ask(_ request: JoinRequest, as keys: [Ed25519.PrivateKey], from address: IPAddress)
    async throws
    -> JoinResponse
  {
    let group = try EventLoopGroup(EventLoopGroup.Configuration(loops: 1))
    var hosts: [PeerHost] = []
    return try await withCleanup {
      for key in keys {
        let host = try PeerHost(key: key, on: group) { _ in }
        hosts.append(host)
        _ = try host.start(listeningAt: .ip(address, port: 0))
        host.setPeers(token.nodes.map { KnownPeer($0.id, addresses: [$0.address]) })
      }
      return try await ask(request, through: hosts)
    } cleanup: {
      for host in hosts { await host.stop() }
      await group.shutdown()
    }
  }

  private func ask(_ request: JoinRequest, through hosts: [PeerHost]) async throws -> JoinResponse {
    let deadline = time.monotonic.advanced(by: Self.patience)
    var response = JoinResponse()
    let addresses = token.nodes.map(\.address.description).joined(separator: ", ")
    response.refusal.kind = .unavailable
    response.refusal.text =
      "no node accepts the token: it has been used or withdrawn, or is that of another cluster, or \(addresses) cannot be reached"
    // Once a request may have had its effect, no refusal is final: that request may be the one that has used the token.
    var isInDoubt = hosts.count > 1
    while time.monotonic < deadline {
      for node in token.nodes {
        guard let host = hosts.first(where: { $0.connectedPeers.contains(node.id) }) else { continue }
        do {
          response = try await host.call(
            node.id, MembershipProtocol.join, request, within: MembershipProtocol.timeout)
        } catch {
          response.refusal = Refusal(ReplicationError("\(node.name) has not responded: \(error)"))
        }
        if !response.hasRefusal || response.refusal.kind == .denied && !isInDoubt { return response }
        if response.refusal.kind == .unknownOutcome { isInDoubt = true }
      }
      try await time.sleep(for: .milliseconds(100))
    }
    if isInDoubt {
      response.refusal.kind = .unknownOutcome
      response.refusal.text += "; the node may have joined, so repeat the command"
    }
    return response
  }
}
