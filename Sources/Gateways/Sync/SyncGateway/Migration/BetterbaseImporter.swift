import Core
import Crypto
import Database
public import Projections
public import Sync

/// Imports all spaces from a database of betterbase-sync.
///
/// Clients notice nothing, because ids and cursors stay the same. An interrupted import can be repeated: it
/// skips the spaces that are complete.
public struct BetterbaseImporter {
  private let source: BetterbaseDatabase
  private let spaces: DomainService<SyncDomain>
  private let keyEncryptionKey: KeyEncryptionKey
  private let report: @Sendable (MigrationCounters) -> Void
  private var count = MigrationCounters()

  /// - Parameters:
  ///   - source: a database, read in one snapshot.
  ///   - keyEncryptionKey: the key-encryption key for signing keys.
  ///   - report: called with the progress.
  public init(
    of source: BetterbaseDatabase, into spaces: DomainService<SyncDomain>,
    under keyEncryptionKey: KeyEncryptionKey,
    _ report: @escaping @Sendable (MigrationCounters) -> Void
  ) {
    self.source = source
    self.spaces = spaces
    self.keyEncryptionKey = keyEncryptionKey
    self.report = report
  }

  /// - Returns: the imported items, and the number of spaces that were complete before.
  public mutating func run() async throws -> (imported: MigrationCounters, skipped: Int) {
    var last: SpaceID? = nil
    var skipped: Int = 0
    while true {
      let page = try await source.spaces(after: last)
      guard let end = page.last else { break }
      for space in page {
        if try await begin(space) { try await importContent(of: space) } else { skipped += 1 }
      }
      last = end.id
    }
    try await importInvitations()
    try await importSigningKeys()
    return (count, skipped)
  }

  private func begin(_ space: BetterbaseDatabase.Space) async throws -> Bool {
    do throws(CommandError<SyncError>) {
      try await spaces.submit(.importPart(space.id, .beginning(client: space.client, rootKey: space.rootKey)))
      return true
    } catch .refused(.spaceExists) {
      return false
    }
  }

  private mutating func importContent(of space: BetterbaseDatabase.Space) async throws {
    var record: StoredRecord?
    while true {
      let page = try await source.records(of: space.id, after: record)
      if page.isEmpty { break }
      record = page.last
      try await submit(.records(page), of: space.id) { $0.records += page.count }
    }
    var member = 0
    while true {
      let page = try await source.members(of: space.id, after: member)
      guard let last = page.last else { break }
      member = last.sequence
      try await submit(.members(page), of: space.id) { $0.members += page.count }
    }
    var file: UUID?
    while true {
      let page = try await source.files(of: space.id, after: file)
      if page.isEmpty { break }
      file = page.last?.id
      try await submit(.files(page), of: space.id) { $0.files += page.count }
    }
    let tokens = try await source.revocations(of: space.id)
    for start in stride(from: 0, to: tokens.count, by: 1000) {
      let page = Array(tokens[start...].prefix(1000))
      try await submit(.revocations(page), of: space.id) { $0.revocations += page.count }
    }
    var epoch = 0
    while let page = try await source.keyShares(of: space, after: epoch) {
      epoch = page.epoch
      try await submit(.keyShares(epoch: epoch, page.shares), of: space.id) {
        $0.keyShares += page.shares.count
      }
    }
    try await submit(.end(space.state), of: space.id) { $0.spaces += 1 }
  }

  private mutating func submit(
    _ part: ImportedSpacePart, of space: SpaceID, _ updateCount: (inout MigrationCounters) -> Void
  ) async throws {
    try await spaces.submit(.importPart(space, part))
    updateCount(&count)
    report(count)
  }

  private mutating func importInvitations() async throws {
    var last: UUID?
    while true {
      let page = try await source.invitations(after: last)
      if page.isEmpty { return }
      for invitation in page { try await spaces.submit(.importInvitation(invitation)) }
      last = page.last?.id
      count.invitations += page.count
      report(count)
    }
  }

  private mutating func importSigningKeys() async throws {
    for stored in try await source.signingKeys() {
      let id = PeerKeyID(stored.id)
      let key = try Ed25519.PrivateKey(seed: SecretBytes(copying: stored.seed.readable))
      let sealed = try keyEncryptionKey.seal(key, named: id)
      try await spaces.submit(
        .addFederationKey(
          NewFederationKey(id.text, publicKey: key.publicKey.encoded, sealedPrivateKey: sealed)))
      if stored.isPrimary { try await spaces.submit(.promoteFederationKey(id.text)) }
      count.keys += 1
    }
  }
}

/// Numbers of imported or exported items.
public struct MigrationCounters: Hashable, Sendable {
  public var spaces = 0
  /// Including deleted ones.
  public var records = 0
  /// Entries of membership logs.
  public var members = 0
  /// Without their contents.
  public var files = 0
  /// Revoked UCANs.
  public var revocations = 0
  /// Keys of epochs, once for each member.
  public var keyShares = 0
  public var invitations = 0
  /// Signing keys of the server.
  public var keys = 0

  public init() {}

  public var total: Int { spaces + records + members + files + revocations + keyShares + invitations + keys }
}

extension MigrationCounters: CustomStringConvertible {
  public var description: String {
    """
    \(spaces) spaces, \(records) records, \(members) members' entries, \(files) files, \(revocations) revocations, \
    \(keyShares) key shares, \(invitations) invitations, \(keys) keys
    """
  }
}
