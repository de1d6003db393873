import AccessService
package import Core
import Crypto
import Disk
import Features
import FilesProtocol
import JSON
import Membership
import Observability
import Runtime
import SyncGateway

/// A file with a key that all nodes of a cluster share. Operators may replace it, so it has no checksum. The node keeps a copy instead,
/// and compares the two.
package enum SharedKey: CaseIterable, KeyFile, Sendable {
  case access, federation, trialAccounts, localUser

  private static let keyBytes = 32

  package var path: String {
    switch self {
    case .access: Principals.keyFileName
    case .federation: KEKFile.name
    case .trialAccounts: SyncFeature.trialAccountsFileName
    case .localUser: "\(JoinFiles.identities)/\(FileIdentities.localUser)\(FileUser.fileExtension)"
    }
  }

  /// Two random keys have hardly a byte in common. A key that shares a quarter of them with the former one is therefore no replacement,
  /// but a damaged form of it.
  package func choose(found: ByteBuffer?, copy: ByteBuffer?) -> ByteBuffer? {
    guard let new = found.flatMap(key) else { return copy }
    guard let old = copy.flatMap(key), old != new else { return found }
    return zip(old, new).count { $0 == $1 } >= min(old.count, new.count) / 4 ? copy : found
  }

  private func key(in content: ByteBuffer) -> [UInt8]? {
    switch self {
    case .access, .federation:
      guard let text = String(validating: content),
        let key = try? Hex.decode(text.filter { !$0.isWhitespace })
      else { return nil }
      return !key.isEmpty && key.count.isMultiple(of: Self.keyBytes) ? [UInt8](key) : nil
    case .trialAccounts:
      guard (try? TrialAccounts(parsing: content.readable)) != nil,
        let secret = (try? JSONValue(parsing: content.readable))?["secret"]?.string
      else { return nil }
      return Array(secret.utf8)
    case .localUser:
      // A file that was cut after a line is still valid, but has lost the role.
      guard let user = try? FileUser(name: FileIdentities.localUser, parsing: content),
        let lines = String(validating: content)?.split(whereSeparator: \.isNewline),
        lines.contains(where: { $0.hasPrefix("role") })
      else { return nil }
      return (try? Hex.decode(user.key.withBytes { Hex.encode($0) })).map { [UInt8]($0) }
    }
  }
}

extension FeatureScope {
  /// Connects the keys that can be replaced with the services that use them.
  ///
  /// - Parameter onChange: it may block.
  func openSharedKeys(
    _ configuration: NodeConfiguration, onChange: @escaping @Sendable () throws -> Void = {}
  )
    async throws -> SharedKeyStore
  {
    let context = context
    let logger = logger
    let pool = loops.pool
    let rings: [SharedKey] =
      configuration.sync.federation.keyEncryptionKeyFile == nil ? [.access, .federation] : [.access]
    let localUser = FileIdentities.file(
      of: FileIdentities.localUser, in: configuration.files.identitiesPath(data: data))
    return try await pool.perform {
      try SharedKeyStore(in: context.data, rings: rings, localUser: localUser, pool: pool) { hasNewSecret in
        try await pool.perform(onChange)
        if hasNewSecret { try await context.provided((any SessionKeeper).self).first?.replaceKey() }
        try await context.provided(Principals.self).last?.reloadKey()
        logger.info("keys replaced")
      }
    }
  }
}
