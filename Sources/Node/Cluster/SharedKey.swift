package import Core
import AccessService
import Crypto
import FilesProtocol
import JSON
import Membership
import SyncGateway

/// A file with a key that all nodes of a cluster share. Operators may replace it, so it has no checksum. The node keeps a copy instead,
/// and compares the two.
package enum SharedKey: CaseIterable, KeyFile {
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
    return zip(old, new).count { $0 == $1 } >= old.count / 4 ? copy : found
  }

  private func key(in content: ByteBuffer) -> [UInt8]? {
    switch self {
    case .access, .federation:
      guard let text = String(validating: content),
        let key = try? Hex.decode(text.filter { !$0.isWhitespace })
      else { return nil }
      return key.count == Self.keyBytes ? [UInt8](key) : nil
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
