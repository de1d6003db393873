import Core
public import Crypto
import Runtime
import Synchronization

/// A person or program that may sign in, with its rights.
///
/// In its lists, a name that ends in `*` stands for all names that begin like it.
public struct Principal: Equatable, Sendable {
  /// The place where a principal is defined. If two have the same name, the one from the earlier place counts.
  public enum Source: CaseIterable, Sendable {
    case configuration
    case keyFile
    case log
  }

  /// A principal as a user of the file system.
  public struct Files: Equatable, Sendable {
    public var permission: LogAccess.Permission
    public var user: UInt32
    public var group: UInt32
    /// The supplementary groups.
    public var groups: [UInt32]
    /// The pre-shared key; nil if this node does not know it.
    public var key: SecretBytes?

    public init(
      _ permission: LogAccess.Permission, user: UInt32, group: UInt32, groups: [UInt32] = [],
      key: SecretBytes? = nil
    ) {
      self.permission = permission
      self.user = user
      self.group = group
      self.groups = groups
      self.key = key
    }
  }

  /// Empty for anonymous clients.
  public var name: String
  public var source = Source.configuration
  /// The permission on the event log and the admin API.
  public var permission: LogAccess.Permission
  /// The topics to which the permission is limited; nil for all that are not reserved.
  public var topics: [String]?
  /// The consumer groups, and the consumers with positions, that the client may use; nil for all that are not another client's.
  public var groups: [String]?
  /// The transactional IDs that the client may use; nil for all that are not another client's.
  public var transactionalIDs: [String]?
  /// The volume servers for which the permission `report` holds; nil for the server that has the principal's name.
  public var servers: [String]?
  /// Its rights on projections, besides those that follow from reading their topics.
  public var projections = ProjectionGrants()
  /// Nil if it may not use the file system.
  public var files: Files?
  /// The subject of a client's certificate, one of its host names or one of its URIs.
  public var certificate: String?
  /// The user of an identity provider, as `ISSUER#SUB`.
  public var subject: String?
  /// The digest of its token, which is enough to recognize a token that a client sends.
  public var digest: Digest<SHA256>?
  /// The text of its token, for protocols in which clients only prove that they have it; nil if this node does not know it.
  public var token: SecretBytes?
  /// The time of the last change in the log. A principal that gets its former rights back still differs from the former principal.
  public var changedAtMs: Int64?

  public init(_ permission: LogAccess.Permission, name: String, token: String? = nil) {
    self.name = name
    self.permission = permission
    self.token = token.map { SecretBytes(utf8: $0) }
    digest = token.map { Self.digest(ofToken: $0) }
  }

  /// The principal as a client of the log. Rights on projections alone let it sign in and join groups, but open no other topics.
  public var onLog: Principal {
    guard permission == .none, !projections.isEmpty else { return self }
    var reader = self
    (reader.permission, reader.topics) = (.read, [])
    return reader
  }

  public static func digest(ofToken token: String) -> Digest<SHA256> { SHA256.hash(ByteBuffer(token)) }
}

/// The principals of a node, in memory. All of its ports share one table, so that a change holds for all of them at once.
public final class PrincipalTable: Sendable {
  /// A principal for as long as it stays the same. Connections keep theirs, and so notice a revocation without a lookup or a lock.
  public final class Entry: Sendable {
    public let principal: Principal
    fileprivate let revoked = Atomic(false)

    fileprivate init(_ principal: Principal) { self.principal = principal }

    /// True once the principal has been removed or changed.
    public var isRevoked: Bool { revoked.load(ordering: .relaxed) }
  }

  /// A token and a key file may have the same name, and then are different principals. Each side therefore has its own names.
  private struct Index {
    var entries: [Entry] = []
    var clients: [Entry] = []
    var clientsByName: [String: Entry] = [:]
    var clientsByDigest: [Digest<SHA256>: Entry] = [:]
    var fileUsers: [String: Entry] = [:]

    init(_ sources: [Principal.Source: [Entry]]) {
      entries = Principal.Source.allCases.flatMap { sources[$0] ?? [] }
      for entry in entries {
        let principal = entry.principal
        if principal.files != nil && fileUsers[principal.name] == nil { fileUsers[principal.name] = entry }
        if principal.files != nil && principal.onLog.permission == .none { continue }
        guard clientsByName[principal.name] == nil else { continue }
        clients.append(entry)
        clientsByName[principal.name] = entry
        if let digest = principal.digest { clientsByDigest[digest] = entry }
      }
    }
  }

  /// Turns the principals that a source defines into the principals that are in force.
  public typealias Correction = @Sendable ([Principal]) -> [Principal]

  private struct Changes {
    var sources: [Principal.Source: [Entry]] = [:]
    var defined: [Principal.Source: [Principal]] = [:]
    var corrections: [Principal.Source: Correction] = [:]
    var observers: [@Sendable (PrincipalTable) -> Void] = []
  }

  private let index = LockedValue(Index([:]))
  /// Has a lock of its own, so that lookups never wait for an observer.
  private let changes = LockedValue(Changes())
  private let clientCount = Atomic(0)

  public init() {}

  // MARK: Changes

  /// Replaces the principals of one source. When it returns, those that are gone or have changed are revoked.
  public func replace(_ source: Principal.Source, with principals: [Principal]) {
    changes.withLock { changes in
      if changes.defined.updateValue(principals, forKey: source) != principals { update(source, &changes) }
    }
  }

  /// Applies a correction to the present and all later principals of a source, in place of the previous correction.
  public func correct(_ source: Principal.Source, by correction: @escaping Correction) {
    changes.withLock { changes in
      changes.corrections[source] = correction
      update(source, &changes)
    }
  }

  private func update(_ source: Principal.Source, _ changes: inout Changes) {
    let defined = changes.defined[source] ?? []
    let principals = changes.corrections[source]?(defined) ?? defined
    var old = Dictionary((changes.sources[source] ?? []).map { ($0.principal.name, $0) }) { first, _ in
      first
    }
    var hasNew = false
    changes.sources[source] = principals.map { principal in
      var principal = principal
      principal.source = source
      if old[principal.name]?.principal == principal, let kept = old.removeValue(forKey: principal.name) {
        return kept
      }
      hasNew = true
      return Entry(principal)
    }
    guard hasNew || !old.isEmpty else { return }
    let next = Index(changes.sources)
    index.withLock { $0 = next }
    clientCount.store(next.clients.count, ordering: .relaxed)
    for entry in old.values { entry.revoked.store(true, ordering: .sequentiallyConsistent) }
    for observer in changes.observers { observer(self) }
  }

  /// Calls `observer` now, and as part of each change. It may look principals up, but not change them.
  public func observe(_ observer: @escaping @Sendable (PrincipalTable) -> Void) {
    changes.withLock { changes in
      changes.observers.append(observer)
      observer(self)
    }
  }

  // MARK: Lookups

  /// The principals of all sources.
  public var all: [Principal] { index.withLock { $0.entries }.map(\.principal) }

  /// The principals that may sign in to the event log and the admin API.
  public var clients: [Entry] { index.withLock { $0.clients } }

  var hasClients: Bool { clientCount.load(ordering: .relaxed) > 0 }

  func client(named name: String) -> Entry? { index.withLock { $0.clientsByName[name] } }

  /// The duration of the lookup depends only on the digest, so it reveals nothing about a token.
  func client(withToken token: String) -> Entry? {
    let digest = Principal.digest(ofToken: token)
    return index.withLock { $0.clientsByDigest[digest] }
  }

  /// The user of the file system with a name.
  public func fileUser(named name: String) -> Entry? { index.withLock { $0.fileUsers[name] } }
}
