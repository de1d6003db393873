import Core
public import Crypto
import Runtime
import Synchronization

/// A person or program that may sign in, with its rights.
///
/// In a principal's lists, a name that ends in `*` matches all names with that prefix.
public struct Principal: Equatable, Sendable {
  /// The place where a principal is defined. If two principals have the same name, the source that is listed
  /// first here wins.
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

  /// The principal's name, which is empty for anonymous clients.
  public var name: String
  public var source = Source.configuration
  /// The permission on the event log and the admin API.
  public var permission: LogAccess.Permission
  /// The topics to which the permission is limited; nil for all topics that are not reserved.
  public var topics: [String]?
  /// The consumer groups, and the consumers with positions, that the client may use; nil to allow any name
  /// that does not belong to another client.
  public var groups: [String]?
  /// The transactional IDs that the client may use; nil to allow any ID that does not belong to another
  /// client.
  public var transactionalIDs: [String]?
  /// The volume servers for which the permission `report` holds; nil for the server that has the principal's name.
  public var servers: [String]?
  /// The rights on projections that were granted by name, in addition to the rights that follow from reading
  /// a projection's topics.
  public var projections = ProjectionGrants()
  /// The identity on the file system; nil if the principal may not use the file system.
  public var files: Files?
  /// The name that identifies the client's certificate: its subject, one of its host names or one of its
  /// URIs.
  public var certificate: String?
  /// The user of an identity provider, as `ISSUER#SUB`, or `ISSUER#*` for all its users.
  public var subject: String?
  /// The digest of the principal's token, which is enough to recognize a token that a client sends.
  public var digest: Digest<SHA256>?
  /// The token itself, for protocols in which a client proves that it has the token without sending it; nil
  /// if this node does not know the token.
  public var token: SecretBytes?
  /// The time of the principal's last change in the log. It keeps a principal whose former rights were
  /// restored from comparing equal to its former version.
  public var changedAtMs: Int64?

  public init(_ permission: LogAccess.Permission, name: String, token: String? = nil) {
    self.name = name
    self.permission = permission
    self.token = token.map { SecretBytes(utf8: $0) }
    digest = token.map { Self.digest(ofToken: $0) }
  }

  /// The principal as a client of the log. A principal that only has rights on projections may sign in and
  /// join groups, but may not read other topics.
  public var onLog: Principal {
    guard permission == .none, !projections.isEmpty else { return self }
    var reader = self
    reader.permission = .read
    reader.topics = []
    return reader
  }

  /// True if the principal stands for all users of an identity provider.
  public var isEveryUser: Bool { subject.map { $0 == Self.everyUser(like: $0) } ?? false }

  /// The subject that stands for all users of the provider of one subject.
  static func everyUser(like subject: String) -> String {
    String(decoding: subject.utf8.prefix { $0 != UInt8(ascii: "#") }, as: UTF8.self) + "#*"
  }

  /// The reason why the principal cannot stand for all users of a provider; nil if it can, or if it does not.
  public var excessForEveryUser: String? {
    let isLimited =
      permission == .none && files == nil && certificate == nil
      && projections.rights.allSatisfy { $0.key != "*" && ($0.value == .append || $0.value == .queries) }
    return isLimited || !isEveryUser
      ? nil
      : "all users of a provider can have only the rights append and queries, on projections that you name"
  }

  public static func digest(ofToken token: String) -> Digest<SHA256> { SHA256.hash(ByteBuffer(token)) }
}

/// The principals of a node, in memory. All ports of the node share one table, so that a change applies to
/// all ports at once.
public final class PrincipalTable: Sendable {
  /// One version of a principal. A connection keeps its entry, and so notices a revocation without a lookup
  /// or a lock.
  public final class Entry: Sendable {
    public let principal: Principal
    fileprivate let revoked = Atomic(false)

    fileprivate init(_ principal: Principal) { self.principal = principal }

    /// True once the principal has been removed or changed.
    public var isRevoked: Bool { revoked.load(ordering: .relaxed) }
  }

  /// The lookup tables for principals. A token and a key file with the same name are different principals, so
  /// clients of the log and users of the file system have separate namespaces.
  private struct Index {
    var entries: [Entry] = []
    var clients: [Entry] = []
    var clientsByName: [String: Entry] = [:]
    var clientsByDigest: [Digest<SHA256>: Entry] = [:]
    /// Subjects are compared byte by byte, as their issuers do.
    var clientsBySubject: [[UInt8]: Entry] = [:]
    /// The principals that stand for all users of a provider, by their subject.
    var groups: [[UInt8]: [Entry]] = [:]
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
        guard let subject = principal.subject.map({ Array($0.utf8) }) else { continue }
        if !principal.isEveryUser {
          clientsBySubject[subject] = clientsBySubject[subject] ?? entry
        } else if principal.excessForEveryUser == nil {
          groups[subject, default: []].append(entry)
        }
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
  /// The state for changes, under a lock of its own so that lookups never wait for an observer.
  private let changes = LockedValue(Changes())
  private let clientCount = Atomic(0)

  public init() {}

  // MARK: Changes

  /// Replaces the principals of one source. Principals that were removed or changed are revoked before this
  /// method returns.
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

  /// Calls `observer` now, and as part of each change. The observer may look up principals, but must not
  /// change them.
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

  func client(withSubject subject: String) -> Entry? {
    index.withLock { $0.clientsBySubject[Array(subject.utf8)] }
  }

  func groups(ofSubject subject: String) -> [Entry] {
    index.withLock { $0.groups[Array(Principal.everyUser(like: subject).utf8)] } ?? []
  }

  /// Looks up a client by its token. The duration of the lookup depends only on the digest, so it reveals
  /// nothing about a token.
  func client(withToken token: String) -> Entry? {
    let digest = Principal.digest(ofToken: token)
    return index.withLock { $0.clientsByDigest[digest] }
  }

  public func fileUser(named name: String) -> Entry? { index.withLock { $0.fileUsers[name] } }
}
