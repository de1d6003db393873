public import Core
public import Crypto
public import Database
public import EventLog
public import Projections

/// The access domain: the principals that operators add, change and revoke while nodes run.
public struct AccessDomain: Domain {
  public typealias Event = AccessEvent
  public typealias Command = AccessCommand
  public typealias Reply = Varve_Access_Api_V1_AccessReply
  public typealias DomainError = AccessError

  public static let topicText = "varve.access"

  public let name: ProjectionName = "access"
  public let version = 1
  public let topic: TopicName
  public let schema = Schema("access", AccessMigrations.migrations)
  private let principalsMaximum: Int

  /// - Parameter principalsMaximum: a node with a Kafka port derives SCRAM's keys for each principal when it starts.
  public init(principalsMaximum: Int = 1000) throws(LogError) {
    topic = try TopicName(Self.topicText)
    self.principalsMaximum = principalsMaximum
  }

  public func key(of command: AccessCommand) -> ByteBuffer {
    switch command {
    case .add(let principal, _, _): ByteBuffer(principal.name)
    case .change(let name, _, _), .rotate(let name, _, _, _), .revoke(let name, _): ByteBuffer(name)
    }
  }

  public func decide(
    _ command: AccessCommand, in context: DecisionContext, reading tables: TableReader
  ) async throws(DatabaseError) -> Decision<AccessDomain> {
    let stored = try await StoredPrincipal.all(in: tables)
    do {
      return .accepted([try event(for: command, among: stored)], reply: Reply())
    } catch {
      return .refused(error)
    }
  }

  private func event(for command: AccessCommand, among stored: [StoredPrincipal]) throws(AccessError)
    -> NewEvent<AccessEvent>
  {
    let existing = stored.map(\.principal)
    switch command {
    case .add(let principal, let salt, let grantor):
      let event = try Self.grant(principal, salt: salt, replacing: nil, among: stored, by: grantor)
      if existing.contains(where: { $0.name == principal.name }) { throw .exists(principal.name) }
      if existing.count >= principalsMaximum { throw .full(maximum: principalsMaximum) }
      return event
    case .change(let name, let grantor, let edit):
      let old = stored[try Self.index(of: name, among: existing, for: grantor)]
      var principal = old.principal
      edit(&principal)
      return try Self.grant(principal, salt: old.salt, replacing: old, among: stored, by: grantor)
    case .rotate(let name, let digest, let salt, let grantor):
      let old = stored[try Self.index(of: name, among: existing, for: grantor)]
      var principal = old.principal
      principal.digest = digest
      return try Self.grant(principal, salt: salt, replacing: old, among: stored, by: grantor)
    case .revoke(let name, let grantor): return try Self.revocation(of: name, among: existing, by: grantor)
    }
  }

  private static func grant(
    _ principal: Principal, salt: ByteBuffer, replacing old: StoredPrincipal?,
    among stored: [StoredPrincipal],
    by grantor: Grantor
  ) throws(AccessError) -> NewEvent<AccessEvent> {
    if let reason = principal.invalidity { throw .invalid(reason) }
    precondition(principal.digest != nil, "`AccessKey` has given the principal a secret")
    if let excess = grantor.excess(of: principal) { throw .exceedsGrantor(excess) }
    for other in stored.map(\.principal)
    where other.name != principal.name && principal.sharesSignIn(with: other) {
      throw .signInTaken(by: other.name)
    }
    // A grantor who only leaves a topic in the list does not vouch for that topic.
    let unvouched = Set(old?.principal.topics ?? []).subtracting(old?.vouchedTopics ?? [])
    let vouched = grantor.vouchedTopics(of: principal, among: stored).filter { !unvouched.contains($0) }
    let event = Varve_Access_V1_PrincipalAdded(
      principal, vouchedTopics: vouched, salt: salt, actor: grantor.name)
    return NewEvent(.added(event), about: principal.name)
  }

  /// Finds a principal that the grantor may change or revoke.
  private static func index(of name: String, among existing: [Principal], for grantor: Grantor)
    throws(AccessError) -> Int
  {
    // As bytes, like the tables: a name that is only equivalent would be acknowledged, and remove no row.
    guard let index = existing.firstIndex(where: { $0.name.utf8.elementsEqual(name.utf8) }) else {
      throw .unknown(name)
    }
    if let excess = grantor.excess(of: existing[index]) { throw .exceedsGrantor(excess) }
    return index
  }

  /// Decides a revocation on all events so far, for the time in which the tables cannot be written.
  ///
  /// - Parameter baseline: the state before these events, if the history is limited.
  public static func revocation(
    of name: String, after baseline: Baseline?, _ events: [AccessEvent], by grantor: Grantor
  ) async throws -> NewEvent<AccessEvent> {
    var existing: [String: Principal] = [:]
    if let baseline {
      for stored in try await StoredPrincipal.all(in: baseline) {
        existing[stored.principal.name] = stored.principal
      }
    }
    for event in events {
      switch event {
      case .added(let added): existing[added.name] = Principal(rightsOf: added)
      case .revoked(let revoked): existing[revoked.name] = nil
      }
    }
    return try revocation(of: name, among: Array(existing.values), by: grantor)
  }

  private static func revocation(of name: String, among existing: [Principal], by grantor: Grantor)
    throws(AccessError) -> NewEvent<AccessEvent>
  {
    _ = try index(of: name, among: existing, for: grantor)
    var event = Varve_Access_V1_PrincipalRevoked()
    event.name = name
    event.actor = grantor.name
    return NewEvent(.revoked(event), about: name)
  }
}

public enum AccessCommand: Sendable {
  /// The principal has the digest of its secret, and `salt` is what `AccessKey` has derived the secret from.
  case add(Principal, salt: ByteBuffer, by: Grantor)
  /// The edit gets the principal as it is at the decision, so a concurrent change is never undone. It keeps the name and the digest.
  case change(name: String, by: Grantor, edit: @Sendable (inout Principal) -> Void)
  case rotate(name: String, digest: Digest<SHA256>, salt: ByteBuffer, by: Grantor)
  case revoke(name: String, by: Grantor)
}

public enum AccessError: Error, Equatable, Sendable, CustomStringConvertible {
  case invalid(String)
  case exists(String)
  case unknown(String)
  /// Another principal has the same certificate or subject.
  case signInTaken(by: String)
  /// The principal has something that the caller lacks.
  case exceedsGrantor(String)
  case full(maximum: Int)

  public var description: String {
    switch self {
    case .invalid(let reason): reason
    case .exists(let name): "the principal \(name) already exists"
    case .unknown(let name): "there is no principal \(name)"
    case .signInTaken(let other): "the principal \(other) has the same certificate or subject"
    case .exceedsGrantor(let excess):
      "you can add, change and revoke only principals that have no more rights than you, and you lack \(excess)"
    case .full(let maximum): "there are already \(maximum) principals, which is the limit"
    }
  }
}

extension Principal {
  /// The limit of each list. Together with those of its items it keeps an event well below the size of a record.
  private static let listMaximum = 256
  private static let itemBytes = 1...250

  /// A name appears in Basic credentials, in SASL messages and in TLS handshakes, and none of them has to escape these characters.
  private static func isValid(name: String) -> Bool {
    (1...64).contains(name.utf8.count)
      && name.allSatisfy { $0.isASCII && ($0.isLetter || $0.isNumber || $0 == "-" || $0 == "_") }
  }

  fileprivate func sharesSignIn(with other: Principal) -> Bool {
    certificate != nil && certificate == other.certificate
      || subject != nil && subject == other.subject && !isEveryUser
  }

  /// The reason why it cannot be added; nil if it can.
  public var invalidity: String? {
    guard Self.isValid(name: name) else {
      return "the name of a principal must have 1 to 64 letters, digits, dashes and underscores"
    }
    let lists = [
      ("topics", topics), ("groups", groups), ("transactional IDs", transactionalIDs), ("servers", servers),
    ]
    for case (let kind, let list?) in lists {
      guard (1...Self.listMaximum).contains(list.count) else {
        return "a list of \(kind) must have 1 to \(Self.listMaximum) names"
      }
      guard list.allSatisfy({ $0.isPrintable(bytes: Self.itemBytes) }) else {
        return "the names of \(kind) must have 1 to 250 bytes, and no control characters"
      }
    }
    guard [certificate, subject].allSatisfy({ $0?.isPrintable(bytes: 1...1000) ?? true }) else {
      return "a certificate or a subject must have 1 to 1000 bytes, and no control characters"
    }
    if let reason = projections.invalidity ?? excessForEveryUser { return reason }
    if servers != nil && permission != .report { return "a list of servers needs the right report" }
    if permission == .none {
      if files == nil && projections.isEmpty {
        return "a principal needs a right on the log or on files, or on a projection"
      }
      if lists.contains(where: { $0.1 != nil }) || certificate != nil || subject != nil && projections.isEmpty
      {
        return "topics, groups, transactional IDs, a certificate and a subject need a right on the log"
      }
    }
    if let files {
      guard (.read ... .manage).contains(files.permission) else {
        return "the right on files must be read, append or manage"
      }
      // 2^32 - 1 means "unchanged" in chown(2).
      if ([files.user, files.group] + files.groups).contains(.max) {
        return "\(UInt32.max) is not a valid user or group number"
      }
      if files.groups.count > Self.listMaximum {
        return "a user may have \(Self.listMaximum) supplementary groups"
      }
    }
    return nil
  }
}

extension String {
  fileprivate func isPrintable(bytes: ClosedRange<Int>) -> Bool {
    bytes.contains(utf8.count) && utf8.allSatisfy { $0 >= 0x20 && $0 != 0x7f }
  }
}
