package import CommandLine
import Core
package import Crypto
package import Disk
import Etcd
import EventLog
package import KafkaLog
import LibP2P
package import LogReplication
package import Observability
import Protobuf
package import Runtime
import TLS

/// The directory `cluster`, whose presence marks a data directory as belonging to a node in a cluster. All
/// calls block.
///
/// docs/reference/formats/cluster.md describes the files.
package struct ClusterDirectory: Sendable {
  /// An entry of the file `identity`.
  package enum File: String {
    case id, key, secret, node
    case trusted
    case replacedKeys = "replaced-keys"
    case anchors = "trusted.crt"
    case certificate = "etcd.crt"
    case certificateKey = "etcd.key"
    case existingEtcd = "existing-etcd"
    case kafka

    /// The entries that are also files of their own, for etcd and OpenSSL.
    static let exported: [File] = [.anchors, .certificate, .certificateKey]
  }

  package static let name = "cluster"
  package static let logName = "log"
  private static let keyFileBytesMaximum = 8 << 20

  package let data: FilePath
  package let path: FilePath
  private let files = LocalFileSystem()

  package init(in data: FilePath) {
    self.data = data
    path = data / Self.name
  }

  /// The directory that `init` and `join` fill, and rename as their last step.
  package init(unfinishedIn data: FilePath) {
    self.data = data
    path = data / "\(Self.name).new"
  }

  package var exists: Bool { get throws { try files.exists(path) } }
  package var etcd: FilePath { data / "etcd" }
  package var log: FilePath { data / Self.logName }
  package var chunkEpoch: FilePath { path / "chunk-epoch" }
  private var identityFile: MirroredFile { MirroredFile(path / "identity") }
  private var leadershipFile: MirroredFile { MirroredFile(path / "leadership") }

  /// The path of an entry that is also stored as a file of its own.
  subscript(file: File) -> FilePath { path / file.rawValue }

  package func has(_ file: File) throws -> Bool { try entries()[file.rawValue] != nil }

  package func contents(of file: File) throws -> ByteBuffer {
    guard let content = try entries()[file.rawValue] else { throw damage(of: identityFile) }
    return content
  }

  /// - Parameter content: nil removes the entry.
  package func store(_ content: ByteBuffer?, as file: File) throws {
    try changeEntries { $0[file.rawValue] = content }
    if let content, File.exported.contains(file) { try files.replace(atomically: self[file], with: content) }
  }

  package func finish(keys: [some KeyFile]) throws {
    try repair(keys: keys, logger: .disabled)
    try files.renameDurably(path, to: ClusterDirectory(in: data).path)
  }

  /// Rewrites damaged, missing or outdated files, and stores copies of new keys.
  ///
  /// - Parameter moved: a key that the operator keeps outside the data directory, where no copy of it may
  ///   stay.
  package func repair<Key: KeyFile>(keys: [Key], forgetting moved: Key? = nil, logger: Logger) throws {
    func report(_ path: FilePath) {
      logger.warning("file restored from its copy", ["path": .string(path.string)])
    }
    do {
      for file in [identityFile, leadershipFile] { try file.repair().forEach(report) }
      try changeEntries { entries in
        for file in File.exported {
          if let content = entries[file.rawValue], try files.restore(self[file], to: content) {
            report(self[file])
          }
        }
        if let moved { entries[moved.path] = nil }
        for key in keys {
          // A file that cannot be read counts as lost.
          let found = try? files.contents(of: data / key.path, bytesMaximum: Self.keyFileBytesMaximum)
          guard let content = key.choose(found: found, copy: entries[key.path]) else { continue }
          if content != found, try files.restore(data / key.path, to: content) { report(data / key.path) }
          entries[key.path] = content
        }
      }
    } catch let error as FileError where error.isOutOfSpace {
      // A full disk must not prevent the start, because only a running node can delete data.
      logger.warning("repairing the node's files failed", ["cause": .error(error)])
    }
  }

  static func entries(in bytes: ByteBuffer?) throws -> [String: ByteBuffer] {
    let stored = try Varve_Membership_V1_StoredIdentity(serializedBytes: bytes ?? ByteBuffer())
    return Dictionary(stored.entries.map { ($0.path, $0.content) }) { _, last in last }
  }

  private func entries() throws -> [String: ByteBuffer] { try Self.entries(in: read(identityFile)) }

  private func changeEntries(_ change: (inout [String: ByteBuffer]) throws -> Void) throws {
    try identityFile.update { bytes in
      var entries = try Self.entries(in: bytes)
      var stored = Varve_Membership_V1_StoredIdentity()
      try change(&entries)
      stored.entries = entries.sorted { $0.key < $1.key }.map { JoinResponse.File($0.key, $0.value) }
      return try stored.serializedBytes()
    }
  }

  private func read(_ file: MirroredFile) throws -> ByteBuffer? {
    do { return try file.read() } catch is CommandFailure { throw damage(of: file) }
  }

  private func read<Value>(_ file: File, _ parse: (String) throws -> Value?) throws -> Value {
    let text = String(validating: try contents(of: file))
    guard let text, let value = try? parse(text) else { throw damage(of: identityFile) }
    return value
  }

  private func damage(of file: MirroredFile) -> CommandFailure {
    CommandFailure(
      .data, "both copies of \(file.path) are damaged or missing",
      hint: "remove this node with `varve cluster node remove`, and let it join with an empty data directory")
  }

  // MARK: Identity

  package func clusterID() throws -> UUID { try read(.id) { UUID($0.filter { !$0.isNewline }) } }

  package func key() throws -> Ed25519.PrivateKey {
    try read(.key) { text in
      let seed = try Hex.decode(text.filter { !$0.isNewline })
      return try Ed25519.PrivateKey(seed: SecretBytes(copying: seed.readable))
    }
  }

  /// Derives a key that all data nodes of the cluster share.
  ///
  /// - Parameter isPermanent: true for a key that gives no access, and stays the same when the keys are replaced.
  package func sharedKey(for purpose: String, isPermanent: Bool = false) throws -> SecretBytes {
    let replaced = try replacedKeys().secret
    if !isPermanent && !replaced.isEmpty { return Self.key(for: purpose, from: replaced) }
    let secret = try read(.secret) { text -> ByteBuffer? in
      let bytes = try Hex.decode(text.filter { !$0.isNewline })
      return bytes.isEmpty ? nil : bytes
    }
    return Self.key(for: purpose, from: secret)
  }

  static func key(for purpose: String, from secret: ByteBuffer) -> SecretBytes {
    let key = SecretBytes(copying: secret.readable)
    return HMAC<SHA256>.code(of: ByteBuffer(purpose).readable, key: key).withBytes {
      SecretBytes(copying: $0)
    }
  }

  /// Returns the version and the secret of the replaced keys. The rings are left out, because they have their
  /// own files.
  func replacedKeys() throws -> SharedKeys {
    try SharedKeys(serializedBytes: entries()[File.replacedKeys.rawValue] ?? ByteBuffer())
  }

  package func store(_ secret: SecretBytes, as file: File) throws {
    try store(ByteBuffer(secret.withBytes { Hex.encode($0) } + "\n"), as: file)
  }

  package func node() throws -> Roster.Node {
    let id = PeerID(try key().publicKey)
    return try read(.node) { text in
      let words = text.split(whereSeparator: \.isWhitespace).map(String.init)
      guard words.count == 3, ["data", "witness"].contains(words[2]) else { return nil }
      return Roster.Node(
        id: id, name: words[0], address: try HostPort(parsing: words[1]), isWitness: words[2] == "witness")
    }
  }

  package func store(_ node: Roster.Node, of cluster: UUID) throws {
    try store(ByteBuffer("\(cluster)\n"), as: .id)
    try store(ByteBuffer("\(node.name) \(node.address) \(node.isWitness ? "witness" : "data")\n"), as: .node)
  }

  /// Returns the newest `Leadership` from etcd that the node has stored.
  package func leadership() throws -> Leadership {
    guard let bytes = try read(leadershipFile) else { throw damage(of: leadershipFile) }
    do { return try Leadership(encoded: bytes) } catch {
      throw CommandFailure(.data, "\(leadershipFile.path): \(error)")
    }
  }

  package func store(_ leadership: Leadership) throws { try leadershipFile.write(try leadership.encoded()) }

  /// True if the cluster is known to keep its key in an etcd that its nodes do not run.
  package var usesExistingEtcd: Bool { get throws { try has(.existingEtcd) } }

  // MARK: Kafka

  /// True if the cluster's log is in a Kafka cluster.
  package var isOnKafka: Bool { get throws { try has(.kafka) } }

  package func moveToKafka(_ installation: Installation) throws {
    try store(installation.leadership)
    try store(ByteBuffer(), as: .kafka)
  }

  /// The last time at which the log was known to have all records that Kafka has; nil if it has not followed
  /// Kafka yet.
  package func kafkaTime() throws -> Timestamp? {
    let text = String(validating: try contents(of: .kafka))?.filter { !$0.isNewline }
    return text.flatMap { Int64($0) }.flatMap { Timestamp(seconds: $0, nanoseconds: 0) }
  }

  package func storeKafkaTime(_ time: Timestamp) throws {
    try store(ByteBuffer("\(time.seconds)\n"), as: .kafka)
  }

  // MARK: Certificates

  var identity: TLSIdentity {
    TLSIdentity(certificateFile: self[.certificate].string, keyFile: self[.certificateKey].string)
  }

  /// Creates this node's certificate for etcd, and trusts the nodes of a roster.
  package func createCertificates(for node: Roster.Node, key: Ed25519.PrivateKey, among roster: Roster) throws
  {
    let issued = try CertificateAuthority(key).issue(name: node.name, hosts: [node.address.host])
    try store(ByteBuffer(issued.certificate), as: .certificate)
    try store(ByteBuffer(issued.key.reveal()), as: .certificateKey)
    try trust(roster)
  }

  /// The IDs of the nodes that the file of trust anchors accepts.
  func trustedNodes() throws -> [String] { try read(.trusted) { $0.split(separator: " ").map(String.init) } }

  func trust(_ roster: Roster) throws {
    let anchors = try roster.nodes.map { try CertificateAuthority.anchor(for: $0.id.key) }
    try store(ByteBuffer(anchors.joined()), as: .anchors)
    try store(ByteBuffer(roster.nodeIDs.joined(separator: " ")), as: .trusted)
  }

  // MARK: The log

  /// True if, as far as this node knows, another node or a Kafka cluster has all committed records.
  package func hasOtherCopy() throws -> Bool {
    let own = try node().id
    return try isOnKafka || leadership().inSync.contains { $0.node != own }
  }

  package func hasPartitions() throws -> Bool {
    try files.exists(log) && files.list(log).contains { $0.kind == .directory }
  }

  /// Writes the file `replica` if it is missing or damaged. An empty log takes a new id, and any other log
  /// continues with the standing `LogStanding.claim`.
  package func prepareLog(logger: Logger) throws {
    do throws(LogError) {
      if try ReplicaRecord.read(in: log, files: files) != nil { return }
    } catch {
      guard case .malformedFile = error else { throw error }
      logger.warning("rewriting damaged file", ["path": .string((log / ReplicaRecord.fileName).string)])
    }
    if try hasPartitions() {
      let known = try leadership()
      let own = try node().id
      return try ReplicaRecord.replaceLost(
        in: log, cluster: clusterID(), generation: known.generation,
        replica: known.inSync.last { $0.node == own }?.replica ?? UUID.random(),
        epoch: known.epoch, files: files)
    }
    try files.createDirectories(log)
    try ReplicaRecord(adopting: log, cluster: clusterID(), generation: leadership().generation, files: files)
      .store(in: log, files: files)
  }

  /// False if an entry of the data directory is missing, or is an empty directory such as the mount point of a new disk.
  package func hasContent(_ name: String) throws -> Bool {
    guard try files.exists(data / name) else { return false }
    return try files.status(of: data / name).kind != .directory
      || files.list(data / name).contains { $0.name != "lost+found" }
  }

  /// Moves the named entries of the data directory, in order, to a new directory, and returns that directory.
  /// Missing entries are skipped.
  package func moveAside(_ names: [String]) throws -> FilePath {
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

/// A file in the data directory with a key of which `cluster/identity` keeps a copy.
package protocol KeyFile {
  /// The file's path, relative to the data directory.
  var path: String { get }
  /// Returns the content that the file should have; nil if neither the file nor the copy has a key.
  func choose(found: ByteBuffer?, copy: ByteBuffer?) -> ByteBuffer?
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
        + "if no intact copy is left, run `varve recover` here before and after `varve log repair`")
  }
}
