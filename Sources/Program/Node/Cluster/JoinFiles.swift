import AccessService
import CommandLine
package import Core
import Crypto
import Disk
import Features
import LogReplication
package import Membership
import SyncGateway

/// The files that a new node gets from the leader, or from Kafka. All calls block.
package struct JoinFiles {
  /// The entries of a data directory that all nodes need, and that are not in the log.
  package static let shared = keys + [SyncFeature.trialAccountsFileName, identities]
  private static let keys = [Principals.keyFileName, KEKFile.name]
  static let identities = "identities"
  private static let given: [ClusterDirectory.File] = [.secret, .replacedKeys, .existingEtcd]
  private static let fileBytesMaximum = 32 << 20

  private let directory: ClusterDirectory
  private let files = LocalFileSystem()

  package init(_ directory: ClusterDirectory) { self.directory = directory }

  /// Creates the keys that a single node creates at their first use. In a cluster each leader would then have its own, and what one
  /// has issued or encrypted would be useless after a failover.
  package func createKeys(for configuration: NodeConfiguration) throws {
    if configuration.sync.federation.keyEncryptionKeyFile == nil {
      _ = try KEKFile(configuration.sync.federation, data: directory.data).loadOrGenerate()
    }
    try Principals.createKey(in: directory.data)
    let accounts = directory.data / SyncFeature.trialAccountsFileName
    if try !files.exists(accounts) { try files.replace(atomically: accounts, with: TrialAccounts().document) }
  }

  /// Short digests of the keys by the names of their files, by which nodes can tell whether they have the same ones.
  func keyDigests(for configuration: NodeConfiguration) throws -> [String: String] {
    func digest(of path: FilePath) throws -> String {
      let content = try files.contents(of: path, bytesMaximum: Self.fileBytesMaximum)
      return String(SHA256.hash(content).withBytes { Hex.encode($0) }.prefix(16))
    }
    var digests: [String: String] = [:]
    for name in Self.keys where try files.exists(directory.data / name) {
      digests[name] = try digest(of: directory.data / name)
    }
    if let path = configuration.sync.federation.keyEncryptionKeyFile {
      // The sync server reports a file that cannot be read.
      digests["sync.federation.key_encryption_key_file"] = try? digest(of: FilePath(path))
    }
    return digests
  }

  /// A witness never leads, so it gets no secret.
  func collect(for node: Roster.Node) throws -> [JoinResponse.File] {
    let contents = try node.isWitness ? entries([.existingEtcd]) : entries(Self.given) + sharedFiles()
    return contents.map { JoinResponse.File($0, $1) }
  }

  /// The keys that nodes have made. The key files of users belong to the operator's configuration.
  package func collectForKafka() throws -> [JoinResponse.File] {
    let made = try sharedFiles().filter { path, _ in SharedKey.allCases.contains { $0.path == path } }
    return try (entries([.secret, .replacedKeys]) + made).map { JoinResponse.File($0, $1) }
  }

  /// Other keys, such as those of an interrupted attempt to begin the log, are set aside.
  package func storeFromKafka(_ received: [JoinResponse.File]) throws {
    let others = try sharedFiles().filter { path, content in
      Self.shared.contains(path) && !received.contains { $0.path == path && $0.content == content }
    }
    if !others.isEmpty { _ = try directory.moveAside(others.map { $0.0 }) }
    try files.createDirectories(directory.path)
    try store(received)
    try directory.store(ByteBuffer(), as: .kafka)
  }

  private func entries(_ wanted: [ClusterDirectory.File]) throws -> [(String, ByteBuffer)] {
    try wanted.filter(directory.has).map {
      ("\(ClusterDirectory.name)/\($0.rawValue)", try directory.contents(of: $0))
    }
  }

  /// The contents of the files in `shared`, with their paths in the data directory.
  package func sharedFiles() throws -> [(String, ByteBuffer)] {
    var contents: [(String, ByteBuffer)] = []
    for name in Self.shared where try files.exists(directory.data / name) {
      let paths =
        name == Self.identities
        ? try files.list(directory.data / name).filter { $0.kind == .file }.map { "\(name)/\($0.name)" }
        : [name]
      for path in paths {
        contents.append(
          (path, try files.contents(of: directory.data / path, bytesMaximum: Self.fileBytesMaximum)))
      }
    }
    return contents
  }

  package func store(_ received: [JoinResponse.File]) throws {
    for file in received {
      if let entry = Self.given.first(where: { file.path == "\(ClusterDirectory.name)/\($0.rawValue)" }) {
        try directory.store(file.content, as: entry)
        continue
      }
      let path = try place(of: file.path)
      try files.createDirectories(path.parent)
      try files.replace(atomically: path, with: file.content)
    }
  }

  /// Throws for any path that `sharedFiles` does not produce.
  func place(of path: String) throws -> FilePath {
    let names = path.pathNames
    if names.count == 1, names[0] != Self.identities, Self.shared.contains(names[0]) {
      return directory.data / names[0]
    }
    if names.count == 2, names[0] == Self.identities, names[1] != "..", !names[1].utf8.contains(0) {
      return directory.data / names[0] / names[1]
    }
    throw CommandFailure(
      .data, "the leader has sent the unknown file \(Quoting.quoted(path))",
      hint: "use the program of the leader's version")
  }
}
