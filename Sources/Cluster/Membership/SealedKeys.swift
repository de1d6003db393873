import CommandLine
package import Core
import Crypto
import Protobuf

/// The key files of a cluster whose log is in Kafka. Kafka keeps them encrypted, so that they outlast all data directories.
package struct SealedKeys: Sendable {
  private static let secretBytesMinimum = 32

  /// The encryption keys. The first key encrypts, and the other keys still decrypt while the secret is being
  /// changed.
  private let keys: [AEADKey]

  /// - Parameter secrets: the text of `cluster.bootstrap.secret`, with one secret on each line.
  package init(secrets: String) throws {
    let lines = secrets.split(whereSeparator: \.isNewline)
    guard !lines.isEmpty, lines.allSatisfy({ $0.utf8.count >= Self.secretBytesMinimum }) else {
      throw CommandFailure(
        .configuration,
        "nodes on a Kafka cluster need cluster.bootstrap.secret, with at least \(Self.secretBytesMinimum) bytes on each line",
        hint: "give all nodes the same output of `openssl rand -hex 32`, and keep a copy")
    }
    keys = try lines.map {
      try AEADKey(.aes256GCM, ClusterDirectory.key(for: "sealed keys", from: ByteBuffer(String($0))))
    }
  }

  package func seal(_ files: [JoinResponse.File], of cluster: UUID) throws -> ByteBuffer {
    var content = Varve_Membership_V1_StoredIdentity()
    content.entries = files
    let plain = try content.serializedBytes()
    let context = ByteBuffer("\(cluster)")
    var sealed = SecureRandom.bytes(count: AEADNonce.byteCount)
    let nonce = try AEADNonce(sealed.readable)
    let encrypted = try keys[0].seal(plain.readable, nonce: nonce, associatedData: context.readable)
    sealed.append(encrypted.readable)
    return sealed
  }

  package func open(_ sealed: ByteBuffer, of cluster: UUID) throws -> [JoinResponse.File] {
    var encrypted = sealed
    let nonce = encrypted.split(min(sealed.count, AEADNonce.byteCount))
    let context = ByteBuffer("\(cluster)")
    for key in keys {
      let plain = try? key.open(
        encrypted.readable, nonce: AEADNonce(nonce.readable), associatedData: context.readable)
      if let plain { return try Varve_Membership_V1_StoredIdentity(serializedBytes: plain).entries }
    }
    throw CommandFailure(
      .configuration, "cluster.bootstrap.secret does not decrypt the keys in the Kafka cluster",
      hint: "use the secret of the other nodes, or check event_log.kafka.topic_prefix")
  }
}

extension SharedKeys {
  private static let versionPath = "\(ClusterDirectory.name)/\(ClusterDirectory.File.replacedKeys.rawValue)"

  /// - Parameter paths: the paths of the files that are key rings.
  init(in files: [JoinResponse.File], rings paths: [String]) throws {
    try self.init(serializedBytes: files.first { $0.path == Self.versionPath }?.content ?? ByteBuffer())
    rings = try files.filter { paths.contains($0.path) }.map { file in
      guard let ring = String(validating: file.content).flatMap({ Ring(path: file.path, text: $0) }) else {
        throw CommandFailure(.data, "the copy of \(file.path) in the Kafka cluster is damaged")
      }
      return ring
    }
  }

  /// Returns the files with these keys in place of the keys that the files had.
  func stored(in files: [JoinResponse.File]) throws -> [JoinResponse.File] {
    var entry = self
    entry.rings = []
    var changed = rings.map { JoinResponse.File($0.path, ByteBuffer($0.text)) }
    changed.append(JoinResponse.File(Self.versionPath, try entry.serializedBytes()))
    return files.filter { file in !changed.contains { $0.path == file.path } } + changed
  }
}
