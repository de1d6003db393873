import CommandLine
package import Configuration
package import Core
import Crypto
package import Identity
import Runtime
package import Sync
package import SyncGateway
import SyncProtocol

/// Settings of the sync server.
package struct SyncConfiguration: ConfigurationSection {
  /// The authorization of claims to personal spaces.
  package enum PersonalSpaces: String, CaseIterable, Sendable {
    case verify, claim
  }

  package var http = ListenerConfiguration()
  package var issuers: [TrustedIssuer] = []
  package var hasTrialAccounts = false
  package var audiences: [String] = []
  package var identityKey: Secret?
  package var spaceDomain = "betterbase.dev"
  package var personalSpaces = PersonalSpaces.verify
  package var enforcesKeyGenerations = true
  package var refusesPeriodicRotation = true
  package var requiresRewrappedKeys = false
  package var epochConflictTag = BeginEpochCall.Result.conflictTag
  package var connectionsPerMailboxMaximum = SyncLimits.connectionsPerMailboxMaximum
  package var partitions = 1
  package var disabledWorkarounds: [Workaround] = []
  package var blobs = BlobsConfiguration()
  package var federation = SyncFederationConfiguration()

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.section(
      "http", \.http,
      "The port for clients, HTTP and WebSocket. Disabled unless an address is set.")
    section.list(
      "issuers", \.issuers, of: .trustedIssuer({ TrustedIssuer(url: $0) }), count: 1...64,
      "Trusted token issuers: each by its URL, followed by = and the URL of its JWKS when that is not at /.well-known/jwks.json."
    )
    section.key(
      "trial_accounts", \.hasTrialAccounts, .bool,
      "Let everybody log in with a user name only, for trying apps on this computer. Requires loopback addresses."
    )
    section.list(
      "audiences", \.audiences, of: .string(bytes: 1...256), count: 1...64,
      "Accepted audiences of tokens; not set: any.")
    section.key(
      "identity_key", \.identityKey, .secret(bytes: 64...64),
      "Key for the pseudonyms of users in rate limits, 32 bytes in hexadecimal. With it, each user may send \(SyncLimits.invitationsPerHourMaximum) invitations and write \(SyncLimits.membershipEntriesPerHourMaximum) entries of member lists per hour."
    )
    section.key(
      "space_domain", \.spaceDomain, .string(bytes: 1...253),
      "Domain that the ids of personal spaces are derived from; clients from before the protocol was renamed use less.so."
    )
    section.key(
      "personal_spaces", \.personalSpaces, .choice,
      "verify: accept a token's claim to a personal space if the space's id is derived from the user; claim: accept all claims, for issuers that check them."
    )
    section.key(
      "enforces_key_generations", \.enforcesKeyGenerations, .bool,
      "Reject pushes to shared spaces with keys of an outdated generation.")
    section.key(
      "refuses_periodic_rotation", \.refusesPeriodicRotation, .bool,
      "Change the key of a shared space only when a member is removed. Apps also change it every 30 days, after which those with betterbase's client of February 2026 may be unable to read the space. Spaces with only current clients are exempt."
    )
    section.key(
      "requires_rewrapped_keys", \.requiresRewrappedKeys, .bool,
      "Complete a key rotation only when all keys of older generations have been rewrapped.")
    section.key(
      "epoch_conflict_tag", \.epochConflictTag, .string(bytes: 1...64),
      "Error tag for clients that begin a key rotation during another one.")
    section.key(
      "connections_per_mailbox_maximum", \.connectionsPerMailboxMaximum, .integer(1...100_000),
      "Maximum number of connections per user. Apps open many after an interruption.")
    section.list(
      "disabled_workarounds", \.disabledWorkarounds, of: .choice, count: 0...Workaround.allCases.count,
      "Workarounds for betterbase's client of February 2026 to switch off, if no app needs them. With that client, changes are then delayed or lost."
    )
    section.key(
      "partitions", \.partitions, .integer(1...256),
      "Partitions of the topic sync, among which the spaces are divided. With the log on Kafka and the tables in PostgreSQL, different nodes lead them. It cannot be changed once the topic exists."
    )
    section.section("blobs", \.blobs, "Storage of file contents.")
    section.section("federation", \.federation, "Federation with other sync servers.")
    section.constraint("the sync server requires issuers", \.http.addresses, \.issuers) {
      $0.http.addresses.isEmpty || !$0.issuers.isEmpty || $0.hasTrialAccounts
    }
    section.constraint(
      "trial accounts have no passwords, so every address must be a loopback address such as 127.0.0.1:5379",
      \.hasTrialAccounts, \.http.addresses
    ) { !$0.hasTrialAccounts || $0.http.addresses.allSatisfy(\.isLoopback) }
  }

  package var isEnabled: Bool { !http.addresses.isEmpty }

  /// The logins of trial accounts, and the subscriptions and limits of other servers, are in the memory of one node.
  var needsOneNode: Bool { hasTrialAccounts || !federation.trusted.isEmpty }

  package var domain: SyncDomain { get throws { try SyncDomain(policy, partitions: partitions) } }

  package var policy: SyncPolicy {
    var policy = SyncPolicy()
    policy.enforcesKeyGenerations = enforcesKeyGenerations
    policy.refusesPeriodicRotation = refusesPeriodicRotation
    policy.requiresRewrappedKeys = requiresRewrappedKeys
    return policy
  }

  package var access: AccessPolicy {
    let namespaces = [SpaceNamespace(domain: spaceDomain)]
    return AccessPolicy(
      issuers: issuers + (hasTrialAccounts ? [TrialAccounts.issuer] : []), audiences: audiences,
      personalSpaces: personalSpaces == .claim ? .claim : .verify(namespaces))
  }

  package var trialAccounts: TrialAccounts.Options {
    var options = TrialAccounts.Options()
    options.namespace = SpaceNamespace(domain: spaceDomain)
    options.audiences = audiences
    return options
  }

  package func options() throws -> SyncService.Options {
    var options = SyncService.Options()
    options.epochConflictTag = epochConflictTag
    if let identityKey {
      do {
        let bytes = try Hex.decode(identityKey.reveal())
        options.actors = ActorPseudonyms(key: SecretBytes(copying: bytes.readable))
      } catch {
        throw CommandFailure(
          .configuration, "sync.identity_key is not hexadecimal",
          hint: "`openssl rand -hex 32` generates one")
      }
    }
    return options
  }
}

/// Storage of the sync server's files.
package struct BlobsConfiguration: ConfigurationSection {
  package enum Store: String, CaseIterable, Sendable {
    case none, disk, cluster, s3
  }

  /// Nil for the default, see `NodeConfiguration.blobStore`.
  package var store: Store?
  package var path: String?
  package var endpoint: String?
  package var region = "us-east-1"
  package var bucket: String?
  package var accessKey: Secret?
  package var secretKey: Secret?

  package init() {}

  package static func declare(_ section: inout SectionDeclaration<Self>) {
    section.key(
      "store", \.store, .choice,
      "none: no files; disk: a directory; cluster: the disks of all nodes; s3: a bucket, which several servers may share. Default: disk, or cluster in a cluster."
    )
    section.key("path", \.path, .directory, "Directory; default: `files` in the data directory.")
    section.key(
      "endpoint", \.endpoint, .string(bytes: 1...1024), "URL of the S3 service.")
    section.key("region", \.region, .string(bytes: 1...64), "Region of the bucket, for request signatures.")
    section.key("bucket", \.bucket, .string(bytes: 1...63), "Name of the bucket.")
    section.key("access_key", \.accessKey, .secret(bytes: 1...256), "Access key id.")
    section.key("secret_key", \.secretKey, .secret(bytes: 1...1024), "Secret access key.")
    section.constraint(
      "s3 requires an endpoint and a bucket", \.store, \.endpoint, \.bucket
    ) { $0.store != .s3 || ($0.endpoint != nil && $0.bucket != nil) }
    section.constraint("an access key and its secret must be set together", \.accessKey, \.secretKey) {
      ($0.accessKey == nil) == ($0.secretKey == nil)
    }
  }
}

extension NodeConfiguration {
  package var blobStore: BlobsConfiguration.Store { sync.blobs.store ?? (isInCluster ? .cluster : .disk) }
}

extension ValueFormat where Value == TrustedIssuer {
  /// `https://accounts.example.com`, or with `=` and the URL of its keys.
  ///
  /// - Parameter plain: makes the issuer of a single URL.
  package static func trustedIssuer(_ plain: @escaping @Sendable (String) -> TrustedIssuer) -> ValueFormat {
    ValueFormat(
      name: "issuer", accepted: "an http or https URL, or two with = between them", placeholder: "URL",
      read: { text throws(ValueFormatError) in
        let parts = text.split(separator: "=", maxSplits: 1, omittingEmptySubsequences: false).map(
          String.init)
        for part in parts where !part.hasPrefix("https://") && !part.hasPrefix("http://") {
          throw .malformed("is not an http or https URL")
        }
        if text.contains("#") { throw .malformed("has a fragment") }
        return parts.count == 2 ? TrustedIssuer(url: parts[0], keysURL: parts[1]) : plain(parts[0])
      },
      write: { issuer in
        guard let keys = issuer.keysURL, issuer != plain(issuer.url) else { return issuer.url }
        return "\(issuer.url)=\(keys)"
      })
  }
}
