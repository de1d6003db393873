package import AdminGateway
import CommandLine
import Core
import Crypto
import Database
import Features
import HTTP
import Node
import Projections
import Runtime
import Sync
import SyncGateway

/// The operations on the spaces and signing keys of a sync server.
package enum SyncOperations {
  static let all: [AnyNodeOperation] = [
    migrate, setHome, listKeys, generateKey, retireKey, importDatabase, exportDatabase,
  ]

  // MARK: Spaces

  package struct Home: Codable, Sendable {
    let space: String
    /// Null for this server.
    let server: String?
    /// Creates a missing space, or unlocks one whose creation is lost: a compressed P-256 point in hexadecimal.
    let rootKey: String?
    let client: String?

    package init(space: String, server: String?, rootKey: String? = nil, client: String? = nil) {
      self.space = space
      self.server = server
      self.rootKey = rootKey
      self.client = client
    }
  }

  package static let defaultClient = "federation"

  package static let migrate = NodeOperation(
    "sync migrate", .post, "/sync/migration", right: .manage,
    "Create or upgrade the log and the tables of a sync server, as its start does.", example: Nothing()
  ) { _, call in
    try await call.spaces.service(call, mayCreate: true)
    return Nothing()
  }

  /// Names the shared spaces that a loss of events has locked.
  static func warnOfOrphans(in tables: TableReader, _ call: NodeCall) async throws {
    var page = try await SyncQueries(tables).spaces(after: nil)
    while let last = page.last {
      for space in page where space.isOrphaned && !space.id.isDerived { warn(ofOrphan: space, call) }
      page = try await SyncQueries(tables).spaces(after: last.id)
    }
  }

  private static func warn(ofOrphan space: StoredSpace, _ call: NodeCall) {
    guard call.caller.seesPrivateData else {
      return call.warn(
        "a shared space is locked because its creation is lost; the permission node shows its ID")
    }
    let arguments = "\(space.id.uuid)" + (space.homeServer.map { " \($0)" } ?? "")
    call.warn(
      "the shared space \(space.id.uuid) is locked because its creation is lost; unlock it with its original root key: "
        + "`varve sync home \(arguments) --root-key KEY --client CLIENT`")
  }

  package static let setHome = NodeOperation(
    "sync home", .put, "/sync/spaces/{space}/home", right: .node, "Set the home server of a space.",
    example: Home(space: "6b1f0c2e-2f0f-4b6c-9d58-0a7c52d6b7a1", server: "sync.example.com")
  ) { (request, call) -> Nothing in
    let id = try spaceID(request.space)
    if let server = request.server, PeerAddress(server) == nil {
      throw CommandFailure(.usage, "the home server is neither a domain nor a URL")
    }
    if let key = try request.rootKey.map(rootKey) {
      do {
        try await call.spaces.submit(
          .adoptSpace(id, client: request.client ?? defaultClient, rootKey: key), call, mayCreate: true)
      } catch CommandError<SyncError>.refused(.spaceExists) {
        // The request may be repeated.
      }
    }
    try await call.spaces.submit(.setHomeServer(id, request.server), call)
    return Nothing()
  }

  static func spaceID(_ text: String) throws -> SpaceID {
    do { return try SpaceID(parsing: text) } catch {
      throw CommandFailure(.usage, "the id of the space is invalid: \(error)")
    }
  }

  private static func rootKey(_ text: String) throws -> FixedBytes<33> {
    do {
      let bytes = try Hex.decode(text)
      return try P256.PublicKey(bytes.readable).compressed
    } catch {
      throw CommandFailure(.usage, "the root key is not a compressed P-256 point in hexadecimal: \(error)")
    }
  }

  // MARK: Signing keys

  package struct Keys: Codable, Sendable {
    package struct Key: Codable, Sendable {
      package enum State: String, Codable, CaseIterable, Sendable {
        case signs, published, retired
      }

      package let id: String
      package let state: State
    }

    /// The oldest first.
    package let keys: [Key]
  }

  package struct NewKey: Codable, Sendable {
    package var domain: String
    /// Null for one that is derived from the time. The name of an existing key promotes that key.
    package var name: String?
    package var keepsPrimary = false
    package var onlyIfMissing = false
    package var showsPrivateKey = false

    package init(domain: String) { self.domain = domain }
  }

  package struct Generation: Codable, Sendable {
    package struct Key: Codable, Sendable {
      package let id, publicKey: String
      package let privateKey: String?
      package let signs: Bool
    }

    /// Null if the server had a signing key, and no other was wanted.
    package let key: Key?
  }

  package struct KeyName: Codable, Sendable {
    let id: String

    package init(id: String) { self.id = id }
  }

  private static let privateKeysRefusal = CommandFailure(
    .permission, "only the owner of the data directory may see or export a private signing key",
    hint: "run the command on the node's machine, with --data")

  package static let listKeys = NodeOperation(
    "sync federation-keys", .get, "/sync/keys", right: .describe, "List the signing keys for federation.",
    example: Nothing()
  ) { (_, call) -> Keys in
    let keys = try await call.spaces.read(call) { tables throws(DatabaseError) in
      try await SyncQueries(tables).federationKeys(includingInactive: true)
    }
    return Keys(
      keys: keys.map {
        Keys.Key(id: $0.id, state: $0.isPrimary ? .signs : $0.isActive ? .published : .retired)
      })
  }

  package static let generateKey = NodeOperation(
    "sync federation-keygen", .post, "/sync/keys", right: .manage, "Generate a signing key for federation.",
    example: NewKey(domain: "sync.example.com"), subject: ["domain", "name"]
  ) { (request, call) -> Generation in
    guard let domain = PeerDomain(canonicalizing: request.domain) else {
      throw CommandFailure(.usage, "\(Quoting.quoted(request.domain)) is not a domain")
    }
    if request.showsPrivateKey && call.caller.rights != nil { throw privateKeysRefusal }
    let now = SystemTime().wall.nanoseconds
    let id = PeerKeyID(
      domain: domain, fragment: request.name ?? "fed-\(now / 1_000_000_000)-\(now % 1_000_000_000)")
    let spaces = try await call.spaces.service(call, mayCreate: true)
    func storedKeys() async throws -> [StoredFederationKey] {
      try await spaces.read { tables throws(DatabaseError) in try await SyncQueries(tables).federationKeys() }
    }
    let keys = try await storedKeys()
    if request.onlyIfMissing, keys.contains(where: \.isPrimary) { return Generation(key: nil) }
    let kek = try await call.keyEncryptionKey()
    let key: Ed25519.PrivateKey
    if let existing = keys.first(where: { $0.id == id.text }) {
      do { key = try kek.open(existing.sealedPrivateKey, named: id) } catch {
        throw CommandFailure(
          .configuration, "the key \(id) cannot be decrypted",
          hint: "sync.federation.key_encryption_key_file must be the key that was used to generate it")
      }
    } else {
      key = try Ed25519.PrivateKey()
      let sealed = try kek.seal(key, named: id)
      try await spaces.submit(
        .addFederationKey(
          NewFederationKey(id.text, publicKey: key.publicKey.encoded, sealedPrivateKey: sealed)))
    }
    if !request.keepsPrimary { try await spaces.submit(.promoteFederationKey(id.text)) }
    let signs = try await storedKeys().contains { $0.id == id.text && $0.isPrimary }
    return Generation(
      key: Generation.Key(
        id: id.text, publicKey: key.publicKey.encoded.withBytes { Base64.url.encode($0) },
        privateKey: request.showsPrivateKey ? key.seed.withBytes { Base64.url.encode($0) } : nil, signs: signs
      ))
  }

  package static let retireKey = NodeOperation(
    "sync federation-retire", .post, "/sync/keys/retirement", right: .manage,
    "Retire a signing key for federation.",
    example: KeyName(id: "https://sync.example.com/.well-known/jwks.json#fed-1"), audit: .attempted,
    subject: ["id"]
  ) { request, call in
    try await call.spaces.submit(.deactivateFederationKey(request.id), call)
    return Nothing()
  }

  // MARK: Databases of betterbase-sync

  package struct Database: Codable, Sendable {
    let url: String

    package init(url: String) { self.url = url }

    /// Has long timeouts, because much work may be done between two statements.
    fileprivate func settings(for call: NodeCall) throws -> PostgresSettings {
      let isOwner = call.caller.rights == nil
      var settings: PostgresSettings
      do { settings = isOwner ? try PostgresSettings(url) : try PostgresSettings(untrusted: url) } catch {
        let form = "postgres://USER:PASSWORD@HOST[:PORT]/DATABASE[?sslmode=MODE]"
        throw CommandFailure(
          .usage, "the URL of the database is invalid: \(error)",
          hint: isOwner ? nil : "with --node it is \(form); other forms need --data, on the node's machine")
      }
      settings.idleTransactionTimeout = .seconds(3600)
      settings.statementTimeout = .seconds(600)
      settings.answerTimeout = .seconds(615)
      return settings
    }
  }

  package struct Transfer: Codable, Sendable {
    /// The numbers of spaces, records and so on, for people.
    package let summary: String
    package let rows: Int
    /// The spaces that an import has left as they were.
    package let skippedSpaces: Int
  }

  private static let transferLimit = ConcurrencyLimit.exclusive(
    "sync transfers",
    refusal: CommandFailure(
      .temporary, "another import or export of the spaces is running", hint: "`varve jobs list` lists it",
      reason: "running"))

  /// Runs one transfer at a time, on a loop of its own: a server can keep libpq computing for seconds while it signs in.
  private static func transfer(
    with settings: PostgresSettings, for access: PostgresSession.Access, _ call: NodeCall,
    _ body: @escaping @Sendable (PostgresSession) async throws -> Transfer
  ) async throws -> Transfer {
    try await call.withPlace(in: transferLimit) {
      try await TemporaryEventLoop.with { loop in
        try await PostgresSession.with(settings, on: loop, for: access, body)
      }
    }
  }

  package static let importDatabase = NodeOperation(
    "sync import", .post, "/sync/import", right: .node, "Import the database of a betterbase-sync server.",
    example: Database(url: "postgres://sync:password@db/sync"), kind: .job
  ) { (request, call) -> Transfer in
    let settings = try request.settings(for: call)
    let spaces = try await call.spaces.service(call, mayCreate: true)
    let kek = try await call.keyEncryptionKey()
    return try await transfer(with: settings, for: .reading, call) { session in
      let tables = try await BetterbaseDatabase(session)
      let size: Int
      do { size = try await tables.size() } catch DatabaseError.statement(_, let reason) {
        throw CommandFailure(
          .data, "the tables of betterbase-sync cannot be read in \(settings.target): \(reason)",
          hint: "nothing was imported; name the database that its DATABASE_URL names")
      }
      let progress = call.progress(ProgressState("import", unit: .items("rows"), total: size))
      var importer = BetterbaseImporter(of: tables, into: spaces, under: kek) {
        progress.advance(to: $0.total)
      }
      let (imported, skipped) = try await importer.run()
      return Transfer(summary: imported.description, rows: imported.total, skippedSpaces: skipped)
    }
  }

  package static let exportDatabase = NodeOperation(
    "sync export", .post, "/sync/export", right: .node, "Export all data to a database of betterbase-sync.",
    example: Database(url: "postgres://sync:password@db/sync"), kind: .job
  ) { (request, call) -> Transfer in
    let settings = try request.settings(for: call)
    let spaces = try await call.spaces.service(call)
    let file = call.kekFile
    let isOwner = call.caller.rights == nil
    let keys = try await spaces.read { tables throws(DatabaseError) in
      try await SyncQueries(tables).federationKeys()
    }
    if !isOwner && !keys.isEmpty { throw privateKeysRefusal }
    let kek = isOwner ? try await call.node.blocking { try file.load() } : nil
    return try await transfer(with: settings, for: .writing, call) { session in
      let progress = call.progress(ProgressState("export", unit: .items("rows"), total: nil))
      let tables = try await BetterbaseDatabase(session)
      var exporter = BetterbaseExporter(of: spaces, into: tables, under: kek) {
        progress.advance(to: $0.total)
      }
      let (before, exported): ([ConsistencyToken], MigrationCounters)
      before = spaces.positions
      do {
        exported = try await exporter.run(at: SystemTime().wall.milliseconds)
      } catch let error as BetterbaseExporter.InterruptedImportError {
        throw CommandFailure(.data, error.description, hint: "repeat `varve sync import`")
      } catch let error as BetterbaseExporter.OutdatedTablesError {
        throw CommandFailure(
          .data, error.description,
          hint: "nothing was exported; create the tables with a current betterbase-sync")
      }
      // The export reads in many steps, so a change between them would leave cursors that do not match the records.
      guard spaces.positions == before else {
        throw CommandFailure(
          .temporary, "nothing was exported, because the spaces have changed meanwhile",
          hint: "keep the clients away, or stop the node, and repeat the export")
      }
      return Transfer(summary: exported.description, rows: exported.total, skippedSpaces: 0)
    }
  }
}

extension NodeCall {
  var spaces: DomainAccess<SyncDomain> {
    get async throws {
      // Only the feature knows whether other nodes write to the topic too, so nobody else opens it in a running node.
      if let features = node.serving { _ = try await features.running(SyncFeature.self) }
      return DomainAccess(
        domain: try node.configuration.sync.domain, name: "the tables of the spaces",
        creation: "`varve sync migrate` prepares a sync server in it",
        updater: "a sync server at start, or `varve sync migrate`,",
        missing: CommandFailure(
          .data, "the log has no topic sync", hint: "name the sync server's data directory with --data"))
    }
  }

  fileprivate var kekFile: KEKFile { KEKFile(node.configuration.sync.federation, data: node.dataPath) }

  /// Returns the key for storing signing keys, which is generated at its first use.
  fileprivate func keyEncryptionKey() async throws -> KeyEncryptionKey {
    let file = kekFile
    return try await node.blocking { try file.loadOrGenerate() }
  }
}
