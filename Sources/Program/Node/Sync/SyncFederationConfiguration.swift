import CommandLine
package import Configuration
package import Core
package import Crypto
import Disk
package import Sync
package import SyncGateway

/// Settings of the federation with other sync servers: trust, quotas and own keys.
package struct SyncFederationConfiguration: ConfigurationSection {
  /// The public signing key of another server.
  package struct TrustedKey: Hashable, Sendable {
    package var id: PeerKeyID
    package var key: Ed25519.PublicKey
  }

  package var servers: [PeerAddress] = []
  package var keys: [TrustedKey] = []
  package var tokenSecret: Secret?
  package var previousTokenSecret: Secret?
  package var connectionsMaximum = PeerResourceUsage.defaultMaximum.connections
  package var spacesMaximum = PeerResourceUsage.defaultMaximum.spaces
  package var recordsPerHourMaximum = PeerQuota().records
  package var bytesPerHourMaximum = ByteSize.bytes(PeerQuota().bytes)
  package var invitationsPerHourMaximum = PeerQuota().invitations
  package var keyEncryptionKeyFile: String?
  package var caFile: String?

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.list(
      "servers", \.servers, of: .peerAddress, count: 0...1000,
      "Trusted servers, each by its domain or by the URL for federation; default: those of the trusted keys."
    )
    section.list(
      "keys", \.keys, of: .trustedKey, count: 0...1000,
      "Trusted signing keys of other servers: id=key with the key in base64url, as printed by `varve sync federation-keygen`. Without keys, no server can connect."
    )
    section.key(
      "token_secret", \.tokenSecret, .secret(bytes: 1...4096),
      "Secret for the tokens with which servers renew subscriptions without a user. All gateways of one log need the same secret."
    )
    section.key(
      "previous_token_secret", \.previousTokenSecret, .secret(bytes: 1...4096),
      "Previous secret; its tokens are accepted while it is set.")
    section.key(
      "connections_maximum", \.connectionsMaximum, .integer(1...1000),
      "Maximum number of connections per server.")
    section.key(
      "spaces_maximum", \.spacesMaximum, .integer(1...1_000_000),
      "Maximum number of subscribed spaces per server.")
    section.key(
      "records_per_hour_maximum", \.recordsPerHourMaximum, .integer(1...1_000_000_000),
      "Maximum number of records pushed per server and hour.")
    section.key(
      "bytes_per_hour_maximum", \.bytesPerHourMaximum, .byteSize(.bytes(1) ... .tebibytes(1024)),
      "Maximum number of bytes pushed per server and hour.")
    section.key(
      "invitations_per_hour_maximum", \.invitationsPerHourMaximum, .integer(1...1_000_000_000),
      "Maximum number of invitations per server and hour.")
    section.key(
      "key_encryption_key_file", \.keyEncryptionKeyFile, .path,
      "File with the key encryption key that protects this server's signing keys in the log; default: `federation.seal` in the data directory. Keep a copy: without it the signing keys are lost."
    )
    section.key(
      "ca_file", \.caFile, .path,
      "CA certificates (PEM) for the certificates of other servers; default: the system's."
    )
    section.constraint("keys must belong to trusted servers", \.servers, \.keys) { federation in
      let hosts = Set(federation.trusted.map(\.domain.host))
      return federation.keys.allSatisfy { key in key.id.domain.map { hosts.contains($0) } ?? false }
    }
  }

  package var trusted: [PeerAddress] {
    // The id of a key starts with the URL of its server.
    servers.isEmpty
      ? keys.compactMap { key in Self.domain(of: key).flatMap { PeerAddress($0.name) } } : servers
  }

  private static func domain(of key: TrustedKey) -> PeerDomain? {
    key.id.domain == nil ? nil : PeerDomain(canonicalizing: key.id.text)
  }

  /// The limits of each server.
  package var limits: PeerResourceUsage {
    PeerResourceUsage(connections: connectionsMaximum, spaces: spacesMaximum)
  }

  /// The hourly quota of each server.
  package var quota: PeerQuota {
    var quota = PeerQuota()
    quota.records = recordsPerHourMaximum
    quota.bytes = bytesPerHourMaximum.bytes
    quota.invitations = invitationsPerHourMaximum
    return quota
  }

  package func policy(_ homes: HomeServers) -> FederationPolicy {
    FederationPolicy(
      keys: Dictionary(keys.map { ($0.id, $0.key) }) { first, _ in first }, trusted: trusted, tokens: tokens,
      quota: quota, homes: homes)
  }

  /// nil without a secret: then no tokens are issued.
  private var tokens: SubscribeTokens? {
    tokenSecret.map { SubscribeTokens(following: $0, previous: previousTokenSecret) }
  }
}

extension ValueFormat where Value == PeerAddress {
  /// `sync.example.com`, or `wss://sync.example.com/path`.
  package static var peerAddress: ValueFormat {
    ValueFormat(
      name: "server", accepted: "a domain, or a ws, wss, http or https URL", placeholder: "SERVER",
      read: { text throws(ValueFormatError) in
        guard let address = PeerAddress(text) else { throw .malformed("is neither a domain nor a URL") }
        return address
      }, write: { $0.url })
  }
}

extension ValueFormat where Value == SyncFederationConfiguration.TrustedKey {
  /// `https://sync.example.com/.well-known/jwks.json#key-1=` and 32 bytes in base64url.
  package static var trustedKey: ValueFormat {
    ValueFormat(
      name: "server key", accepted: "an https URL with a fragment, = and 32 bytes in base64url",
      placeholder: "ID=KEY",
      read: { text throws(ValueFormatError) in
        let parts = text.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false).map(
          String.init)
        guard parts.count == 2 else { throw .malformed("has no =") }
        let id = PeerKeyID(parts[0])
        guard id.domain != nil else { throw .malformed("has an id that is not an http or https URL") }
        let bytes: ByteBuffer
        do throws(TextError) { bytes = try Base64.url.decode(parts[1]) } catch {
          throw .malformed("has a key that is not in base64url")
        }
        do throws(CryptoError) {
          return Value(id: id, key: try Ed25519.PublicKey(bytes.readable))
        } catch {
          throw .malformed("has a key that cannot be used: \(error)")
        }
      },
      write: { trusted in
        let key = trusted.key.encoded.withBytes { Base64.url.encode($0) }
        return "\(trusted.id)=\(key)"
      })
  }
}
