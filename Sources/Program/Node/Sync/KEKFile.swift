import CommandLine
import Core
import Crypto
package import Disk
import Membership
import Runtime
package import SyncGateway

/// The file with the key encryption key of a sync server: 32 bytes in hexadecimal, followed by the former keys. It encrypts the
/// signing keys in the log, so a copy of the log alone cannot be used to sign.
package struct KEKFile: Sendable {
  package static let name = "federation.seal"
  /// Keeps two operations from generating a key each, of which one would be lost.
  private static let generation = LockedValue(())

  private let path: FilePath
  /// Set if the operator has named the file. In a cluster, no other node would get a key that is generated there.
  private let cluster: ClusterDirectory?
  private let files = LocalFileSystem()

  package init(_ configuration: SyncFederationConfiguration, data: FilePath) {
    path = configuration.keyEncryptionKeyFile.map { FilePath($0) } ?? data / Self.name
    cluster = configuration.keyEncryptionKeyFile == nil ? nil : ClusterDirectory(in: data)
  }

  /// nil when the file does not exist, which is so until a signing key is generated.
  package func load() throws -> KeyEncryptionKey? {
    guard try files.exists(path) else {
      guard try cluster?.exists == true else { return nil }
      throw CommandFailure(
        .configuration, "sync.federation.key_encryption_key_file: \(path) does not exist",
        hint:
          "copy it from another node; if no node has it yet, give all nodes the same output of `openssl rand -hex 32`"
      )
    }
    let text = try files.contents(of: path, bytesMaximum: SharedKeyStore.fileBytesMaximum)
    let words = text.withReadableBytes { String(decoding: $0, as: UTF8.self) }.split(
      whereSeparator: \.isWhitespace)
    do {
      let bytes = try Hex.decode(words.joined())
      return try KeyEncryptionKey(SecretBytes(copying: bytes.readable))
    } catch {
      throw CommandFailure(
        .configuration, "\(path) is not a key encryption key: \(error)",
        hint:
          "the file must contain \(KeyEncryptionKey.byteCount) bytes in hexadecimal, as `openssl rand -hex 32` generates"
      )
    }
  }

  /// Loads the key, or generates it if the file does not exist.
  package func loadOrGenerate() throws -> KeyEncryptionKey {
    try Self.generation.withLock { _ in try load() ?? generate() }
  }

  private func generate() throws -> KeyEncryptionKey {
    let secret = SecretBytes(randomCount: KeyEncryptionKey.byteCount)
    let text = secret.withBytes { Hex.encode($0) }
    try files.replace(atomically: path, with: ByteBuffer("\(text)\n"))
    return try KeyEncryptionKey(secret)
  }
}
