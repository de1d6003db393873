package import CommandLine
import Core
import Crypto
package import Disk
import Etcd
import KafkaLog
import LibP2P
import Log
import LogReplication
import Observability
import Runtime
import TLS

/// The directory `cluster`, whose presence makes a data directory that of a node in a cluster. All calls block.
///
/// docs/reference/formats/cluster.md describes the files.
struct ClusterDirectory: Sendable {
  enum File: String {
    case id, key, secret, node, leadership
    case chunkEpoch = "chunk-epoch"
    case authority = "authority.crt"
    case authorityKey = "authority.key"
    case certificate = "etcd.crt"
    case certificateKey = "etcd.key"
    case existingEtcd = "existing-etcd"
    case kafka
    case unstamped = "kafka-unstamped"
  }

  static let name = "cluster"
  private static let fileBytesMaximum = 1 << 20

  let data: FilePath
  let path: FilePath
  private let files = LocalFileSystem()

  init(in data: FilePath) { (self.data, path) = (data, data / Self.name) }

  /// The directory that `init` and `join` fill, and rename as their last step.
  init(unfinishedIn data: FilePath) { (self.data, path) = (data, data / "\(Self.name).new") }

  var exists: Bool { get throws { try files.exists(path) } }
  var etcd: FilePath { data / "etcd" }
  var log: FilePath { data / DataDirectory.logDirectoryName }

  subscript(file: File) -> FilePath { path / file.rawValue }

  func contents(of file: File) throws -> ByteBuffer {
    try files.contents(of: self[file], bytesMaximum: Self.fileBytesMaximum)
  }

  func store(_ content: ByteBuffer, as file: File) throws {
    try files.replace(atomically: self[file], with: content)
  }

  func finish() throws { try files.renameDurably(path, to: ClusterDirectory(in: data).path) }

  private func read<Value>(_ file: File, _ parse: (String) throws -> Value?) throws -> Value {
    let text = String(validating: try contents(of: file))
    guard let text, let value = try? parse(text) else { throw damage(of: file) }
    return value
  }

  private func damage(of file: File) -> CommandFailure {
    CommandFailure(
      .data, "\(self[file]) is damaged",
      hint: "remove this node with `varve cluster node remove`, and let it join with an empty data directory")
  }

  // MARK: Identity

  func clusterID() throws -> UUID { try read(.id) { UUID($0.filter { !$0.isNewline }) } }

  func key() throws -> Ed25519.PrivateKey {
    try read(.key) { text in
      let seed = try Hex.decode(text.filter { !$0.isNewline })
      return try Ed25519.PrivateKey(seed: SecretBytes(copying: seed.readable))
    }
  }

  /// Derives a key that all data nodes of the cluster share.
  func sharedKey(for purpose: String) throws -> SecretBytes {
    let secret = try read(.secret) { text -> SecretBytes? in
      let bytes = try Hex.decode(text.filter { !$0.isNewline })
      return bytes.isEmpty ? nil : SecretBytes(copying: bytes.readable)
    }
    return HMAC<SHA256>.code(of: ByteBuffer(purpose).readable, key: secret).withBytes {
      SecretBytes(copying: $0)
    }
  }

  func store(_ secret: SecretBytes, as file: File) throws {
    try store(ByteBuffer(secret.withBytes { Hex.encode($0) } + "\n"), as: file)
  }

  func node() throws -> Roster.Node {
    let id = PeerID(try key().publicKey)
    return try read(.node) { text in
      let words = text.split(whereSeparator: \.isWhitespace).map(String.init)
      guard words.count == 3, ["data", "witness"].contains(words[2]) else { return nil }
      return Roster.Node(
        id: id, name: words[0], address: try HostPort(parsing: words[1]), isWitness: words[2] == "witness")
    }
  }

  func store(_ node: Roster.Node, of cluster: UUID) throws {
    try store(ByteBuffer("\(cluster)\n"), as: .id)
    try store(ByteBuffer("\(node.name) \(node.address) \(node.isWitness ? "witness" : "data")\n"), as: .node)
  }

  /// The newest value of etcd's that the node has stored.
  func leadership() throws -> Leadership {
    do {
      return try Leadership(encoded: contents(of: .leadership))
    } catch let error as ReplicationError where error == .newerRelease {
      throw CommandFailure(.data, "\(self[.leadership]): \(error)")
    } catch {
      throw damage(of: .leadership)
    }
  }

  func store(_ leadership: Leadership) throws { try store(try leadership.encoded(), as: .leadership) }

  /// True if the cluster is known to keep its key in an etcd that its nodes do not run.
  var usesExistingEtcd: Bool { get throws { try files.exists(self[.existingEtcd]) } }

  // MARK: Kafka

  /// True if the cluster's log is in a Kafka cluster.
  var isOnKafka: Bool { get throws { try files.exists(self[.kafka]) } }

  /// True if an earlier release has begun that log.
  var beganUnstamped: Bool { get throws { try files.exists(self[.unstamped]) } }

  func moveToKafka(_ installation: Installation) throws {
    if installation.hasUnstampedTopics { try store(ByteBuffer(), as: .unstamped) }
    try store(installation.leadership)
    try store(ByteBuffer(), as: .kafka)
  }

  /// The last time at which the log was known to have all that Kafka has; nil if it has not followed Kafka yet.
  func kafkaTime() throws -> Timestamp? {
    let text = String(validating: try contents(of: .kafka))?.filter { !$0.isNewline }
    return text.flatMap { Int64($0) }.flatMap { Timestamp(seconds: $0, nanoseconds: 0) }
  }

  func storeKafkaTime(_ time: Timestamp) throws { try store(ByteBuffer("\(time.seconds)\n"), as: .kafka) }

  // MARK: Certificates

  var identity: TLSIdentity {
    TLSIdentity(certificateFile: self[.certificate].string, keyFile: self[.certificateKey].string)
  }

  /// Creates an authority for etcd, and the certificate of this node.
  func createAuthority(named name: String, for node: Roster.Node, now: Timestamp) throws {
    let authority = try CertificateAuthority(name: name, now: now)
    try store(ByteBuffer(authority.root.certificate), as: .authority)
    try store(ByteBuffer(authority.root.key.reveal()), as: .authorityKey)
    for (file, content) in try issueCertificate(for: node, now: now) { try store(content, as: file) }
  }

  func issueCertificate(for node: Roster.Node, now: Timestamp) throws -> [File: ByteBuffer] {
    let root = CertifiedKey(
      certificate: try read(.authority) { $0 }, key: try read(.authorityKey) { Secret($0) })
    let issued = try CertificateAuthority(root).issue(name: node.name, hosts: [node.address.host], now: now)
    return [.certificate: ByteBuffer(issued.certificate), .certificateKey: ByteBuffer(issued.key.reveal())]
  }

  // MARK: The log

  /// True if, as far as this node knows, another one or a Kafka cluster has all committed records.
  func hasOtherCopy() throws -> Bool {
    let own = try node().id
    return try isOnKafka || leadership().inSync.contains { $0.node != own }
  }

  func hasPartitions() throws -> Bool {
    try files.exists(log) && files.list(log).contains { $0.kind == .directory }
  }

  /// Writes the file `replica` if it is missing or damaged. An empty log takes a new id, and any other one goes on as a claim.
  func prepareLog(logger: Logger) throws {
    do throws(LogError) {
      if try ReplicaRecord.read(in: log, files: files) != nil { return }
    } catch {
      guard case .malformedFile = error else { throw error }
      logger.warning("rewriting damaged file", ["path": .string((log / ReplicaRecord.fileName).string)])
    }
    if try hasPartitions() {
      let (known, own) = (try leadership(), try node().id)
      return try ReplicaRecord.replaceLost(
        in: log, cluster: clusterID(), generation: known.generation,
        replica: known.inSync.last { $0.node == own }?.replica ?? ClusterFounding.randomID(),
        epoch: known.epoch, files: files)
    }
    try files.createDirectories(log)
    try ReplicaRecord(adopting: log, cluster: clusterID(), generation: leadership().generation, files: files)
      .store(in: log, files: files)
  }

  /// False if an entry of the data directory is missing, or is an empty directory such as the mount point of a new disk.
  func hasContent(_ name: String) throws -> Bool {
    guard try files.exists(data / name) else { return false }
    return try files.status(of: data / name).kind != .directory
      || files.list(data / name).contains { $0.name != "lost+found" }
  }

  /// Moves those of the named entries of the data directory that exist, in their order, to a new directory, and returns that.
  func moveAside(_ names: [String]) throws -> FilePath {
    var number = 1
    while try files.exists(data / "aside-\(number)") { number += 1 }
    let aside = data / "aside-\(number)"
    try files.createDirectories(aside)
    for name in names where try files.exists(data / name) {
      try files.renameDurably(data / name, to: aside / name)
    }
    return aside
  }
}

extension CommandFailure {
  /// Throws if other nodes have copies of a log. A repair would leave a gap that no leader fills, in a node that counts as in sync.
  package static func requireOnlyCopy(
    ofLog path: FilePath, otherwise problem: String = "the repair has not been made"
  ) throws {
    let directory = ClusterDirectory(in: path.parent)
    guard path.name == directory.log.name, try directory.exists,
      try directory.hasOtherCopy()
    else {
      return
    }
    throw CommandFailure(
      .data, "\(problem); other nodes of the cluster have copies of this log",
      hint:
        "start this node, which fetches what is damaged from the others; "
        + "if no intact copy is left, run `varve cluster recover` here before and after `varve log repair`")
  }
}

extension NodeConfiguration {
  /// True if the data directory belongs to a cluster, or will from its first start on.
  package var isInCluster: Bool {
    // If the directory cannot be searched, opening it reports that.
    isOnKafka || (try? ClusterDirectory(in: dataPath).exists) == true
  }

  /// Throws if the configuration lacks the system in which the cluster elects its leader.
  func requireEngineOfCluster() throws {
    let directory = ClusterDirectory(in: dataPath)
    guard isInCluster, !isOnKafka else { return }
    if try directory.isOnKafka {
      throw CommandFailure(
        .configuration, "the events of this node are in a Kafka cluster",
        hint: "set event_log.engine to kafka, or move the events back with `varve log migrate from-kafka`")
    }
    // Such a node would follow and count as in sync, but could never be elected.
    guard cluster.etcd.isSupervised, try directory.usesExistingEtcd else { return }
    throw CommandFailure(
      .configuration, "this node's cluster uses an existing etcd, but cluster.etcd.endpoints is not set",
      hint: "set it as it was for `varve cluster init`")
  }

  /// True if the data directory is that of a node that keeps no log, and only takes part in etcd.
  var isWitness: Bool { get throws { try isInCluster && ClusterDirectory(in: dataPath).node().isWitness } }
}
