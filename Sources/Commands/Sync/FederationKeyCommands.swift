import CommandLine
import Configuration
import Core
import Crypto
import Database
import Disk
import Node
import Projections
import Runtime
import Sync
import SyncGateway

struct FederationKeygenCommand: SpacesCommand {
  static let about = CommandDescription(
    "federation-keygen", "Generate a signing key for federation.",
    purpose: """
      The public key is published at /.well-known/jwks.json; operators of other servers add the printed \
      `trusted_keys_entry` to their trusted keys. The key signs from the next connection on. To rotate keys, \
      generate one with --no-promote, distribute it, and promote it by repeating the command with the same \
      --kid. Needs the data directory's lock, so no node may be running on it.
      """,
    examples: [
      CommandExample(
        "varve sync federation-keygen --domain sync.example.com --data /srv/sync", "Generate a key."),
      CommandExample(
        "varve sync federation-keygen --domain sync.example.com --if-missing",
        "Generate a key once, in a script that runs at every start."),
    ],
    exitCodes: ExitCodes.projections)

  var options = ConfigurationOptions()
  var domain = ""
  var name: String?
  var databaseURL: String?
  var printsPrivate = false
  var keepsPrimary = false
  var onlyIfMissing = false
  var mayCreate: Bool { true }

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.requiredOption(
      "domain", \.domain, .string(bytes: 1...253), "Domain of this server.")
    arguments.option(
      "kid", \.name, .string(bytes: 1...255), "Key id; default: derived from the time.")
    arguments.option(
      "database-url", \.databaseURL, .string(bytes: 1...4096),
      "PostgreSQL database with the read models; default: DATABASE_URL.")
    arguments.flag("print-private", \.printsPrivate, "Print the private key too.")
    arguments.flag("no-promote", \.keepsPrimary, "Keep signing with the previous key, if there is one.")
    arguments.flag("if-missing", \.onlyIfMissing, "Do nothing if the server has a signing key.")
  }

  func execute(_ console: Console) async throws {
    guard let domain = PeerDomain(canonicalizing: domain) else {
      throw CommandFailure(.usage, "--domain is not a domain")
    }
    let now = SystemTime().wall.nanoseconds
    let name = name ?? "fed-\(now / 1_000_000_000)-\(now % 1_000_000_000)"
    let id = PeerKeyID(domain: domain, fragment: name)
    let generated = try await withSpaces(console) { spaces, configuration in
      let keys = try await spaces.read { tables throws(DatabaseError) in
        try await SyncQueries(tables).federationKeys()
      }
      if onlyIfMissing, keys.contains(where: \.isPrimary) { return GeneratedKey?.none }
      let file = KEKFile(configuration.sync.federation, data: FilePath(configuration.data))
      let kek = try file.loadOrGenerate()
      let key: Ed25519.PrivateKey
      if let existing = keys.first(where: { $0.id == id.text }) {
        key = try kek.open(existing.sealedPrivateKey, named: id)
      } else {
        key = try Ed25519.PrivateKey()
        try await spaces.submit(
          .addFederationKey(
            NewFederationKey(
              id.text, publicKey: key.publicKey.encoded, sealedPrivateKey: try kek.seal(key, named: id))))
      }
      if !keepsPrimary { try await spaces.submit(.promoteFederationKey(id.text)) }
      let isPrimary = try await spaces.read { tables throws(DatabaseError) in
        try await SyncQueries(tables).federationKeys().contains { $0.id == id.text && $0.isPrimary }
      }
      return GeneratedKey(key: key, isPrimary: isPrimary)
    }
    guard let generated else { return try console.print("the server already has a signing key") }
    let key = generated.key.publicKey.encoded.withBytes { Base64.url.encode($0) }
    let seed =
      printsPrivate ? generated.key.seed.withBytes { Base64.url.encode($0) } : "(hidden; see --print-private)"
    try console.print(
      """
      federation signing key
      key_id=\(id)
      public_key_base64url=\(key)
      trusted_keys_entry=\(id)=\(key)
      private_seed_base64url=\(seed)
      stored_in_database=true
      promoted_for_signing=\(generated.isPrimary)
      """)
  }

  private struct GeneratedKey: Sendable {
    let key: Ed25519.PrivateKey
    let isPrimary: Bool
  }
}

struct FederationKeysCommand: SpacesCommand {
  static let about = CommandDescription(
    "federation-keys", "List the signing keys for federation.",
    purpose:
      "Needs the data directory's lock. A running node publishes its keys at /.well-known/jwks.json.",
    examples: [
      CommandExample("varve sync federation-keys --data /srv/sync", "List the keys, the oldest first.")
    ],
    exitCodes: ExitCodes.projections)

  var options = ConfigurationOptions()

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) { arguments.group(\.options) }

  func execute(_ console: Console) async throws {
    let keys = try await withSpaces(console) { spaces, _ in
      try await spaces.read { tables throws(DatabaseError) in
        try await SyncQueries(tables).federationKeys(includingInactive: true)
      }
    }
    for key in keys {
      try console.print("\(key.id) \(key.isPrimary ? "signs" : key.isActive ? "published" : "retired")")
    }
  }
}

struct FederationRetireCommand: SpacesCommand {
  static let about = CommandDescription(
    "federation-retire", "Retire a signing key for federation.",
    purpose: """
      The key is no longer published or used for signing. Promote another key first. Needs the data \
      directory's lock, so no node may be running on it.
      """,
    examples: [
      CommandExample(
        "varve sync federation-retire https://sync.example.com/.well-known/jwks.json#fed-1 --data /srv/sync",
        "Retire a key by its full id.")
    ],
    exitCodes: ExitCodes.projections)

  var options = ConfigurationOptions()
  var key = ""

  static func declare(_ arguments: inout ArgumentDeclaration<Self>) {
    arguments.group(\.options)
    arguments.argument("KEY", \.key, .string(bytes: 1...1023), "Full id of the key.")
  }

  func execute(_ console: Console) async throws {
    try await withSpaces(console) { spaces, _ in _ = try await spaces.submit(.deactivateFederationKey(key)) }
    try console.print("\(key) retired")
  }
}
