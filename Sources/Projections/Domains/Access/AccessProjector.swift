import Core
import Crypto
public import Database
public import EventLog
import JSON
public import Projections
public import Protobuf

/// The events of the topic `varve.access`.
public enum AccessEvent: DomainEvent {
  case added(Varve_Access_V1_PrincipalAdded)
  case revoked(Varve_Access_V1_PrincipalRevoked)

  public static let types = EventTypes(
    .init(Varve_Access_V1_PrincipalAdded.self) { AccessEvent.added($0) },
    .init(Varve_Access_V1_PrincipalRevoked.self) { AccessEvent.revoked($0) })

  public var message: any Message {
    switch self {
    case .added(let message): message
    case .revoked(let message): message
    }
  }
}

extension Varve_Access_V1_PrincipalAdded {
  /// Leaves out the token and the key.
  init(_ principal: Principal, vouchedTopics: [String], salt: ByteBuffer, actor: String) {
    self.init()
    name = principal.name
    right = Varve_Access_V1_Right(principal.permission)
    topics = principal.topics ?? []
    self.vouchedTopics = vouchedTopics
    groups = principal.groups ?? []
    transactionalIds = principal.transactionalIDs ?? []
    servers = principal.servers ?? []
    for (name, right) in principal.projections.rights.sorted(by: { $0.key < $1.key }) {
      var grant = Varve_Access_V1_ProjectionGrant()
      grant.name = name
      grant.right = right.rawValue
      projections.append(grant)
    }
    if let user = principal.files {
      files.right = Varve_Access_V1_Right(user.permission)
      files.uid = user.user
      files.gid = user.group
      files.gids = user.groups
    }
    certificate = principal.certificate ?? ""
    subject = principal.subject ?? ""
    if let hash = principal.digest { digest.append(hash) }
    self.salt = salt
    self.actor = actor
  }
}

extension Principal {
  /// Leaves out the secret. Only the highest right may revoke a right that this version does not know.
  init(rightsOf event: Varve_Access_V1_PrincipalAdded) {
    self.init(event.right.permission ?? .node, name: event.name)
    topics = event.topics.isEmpty ? nil : event.topics
    groups = event.groups.isEmpty ? nil : event.groups
    transactionalIDs = event.transactionalIds.isEmpty ? nil : event.transactionalIds
    servers = event.servers.isEmpty ? nil : event.servers
    certificate = event.certificate.isEmpty ? nil : event.certificate
    subject = event.subject.isEmpty ? nil : event.subject
    for grant in event.projections {
      projections.rights[grant.name] = ProjectionRight(rawValue: grant.right) ?? .sql
    }
    let user = event.files
    let right = user.right.permission ?? .manage
    if right != .none { files = Files(right, user: user.uid, group: user.gid, groups: user.gids) }
  }

  /// Everything but the secret, as text for other nodes; nil if the rights are too large for a message.
  public var encodedRights: String? {
    var event = Varve_Access_V1_PrincipalAdded(self, vouchedTopics: [], salt: ByteBuffer(), actor: "")
    event.digest = ByteBuffer()
    guard let bytes = try? event.serializedBytes() else { return nil }
    return Base64.standard.encode(bytes.readable)
  }

  /// The principal with its own secret and other rights; nil unless this version understands all of these rights.
  public func with(encodedRights text: String) -> Principal? {
    guard let bytes = try? Base64.standard.decode(text),
      let event = try? Varve_Access_V1_PrincipalAdded(serializedBytes: bytes), event.name == name
    else { return nil }
    var other = Principal(rightsOf: event)
    other.digest = digest
    other.token = token
    other.files?.key = files?.key
    return other.encodedRights == text ? other : nil
  }
}

extension Varve_Access_V1_Right {
  /// The permissions by their numbers in events and tables.
  fileprivate static let permissions: [LogAccess.Permission] = [
    .none, .read, .append, .manage, .node, .observe, .report,
  ]

  fileprivate var permission: LogAccess.Permission? {
    Self.permissions.indices.contains(Int(number)) ? Self.permissions[Int(number)] : nil
  }

  fileprivate init(_ permission: LogAccess.Permission) {
    self.init(number: Int32(Self.permissions.firstIndex(of: permission) ?? 0))
  }
}

extension AccessDomain {
  /// The table's checks refuse a right that this version does not know, so that it is never mistaken for another.
  public func apply(_ event: AccessEvent, at position: EventPosition, to tables: TableWriter)
    throws(DatabaseError)
  {
    switch event {
    case .added(let event):
      let lists = [event.topics, event.groups, event.transactionalIds, event.vouchedTopics, event.servers].map
      {
        JSONValue.array($0.map { .string($0) }).text()
      }
      let files = event.files
      var projections = JSONObject()
      for grant in event.projections { projections[grant.name] = .string(grant.right) }
      try tables.write("DELETE FROM principals WHERE name = ?1", event.name)
      try tables.write(
        """
        INSERT INTO principals (name, log_right, topics, consumer_groups, transactional_ids, files_right, uid, gid, gids,
          certificate, subject, digest, salt, added_by, added_ms, vouched_topics)
        VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ?12, ?13, ?14, ?15, ?16)
        """, event.name, event.right.number, lists[0], lists[1], lists[2], files.right.number,
        files.uid,
        files.gid, JSONValue.array(files.gids.map { .integer($0) }).text(), event.certificate, event.subject,
        event.digest, event.salt, event.actor, position.time, lists[3])
      try tables.write(
        "UPDATE principals SET projections = ?2, servers = ?3 WHERE name = ?1", event.name,
        JSONValue.object(projections).text(), lists[4])
    case .revoked(let event): try tables.write("DELETE FROM principals WHERE name = ?1", event.name)
    }
  }
}

/// A row of the table `principals`.
public struct StoredPrincipal: Equatable, Sendable {
  /// Without its token and its key, which `AccessKey` derives.
  public let principal: Principal
  let salt: ByteBuffer
  public let addedBy: String
  /// In milliseconds since 1970.
  public let addedAt: Int64
  /// Those of its topics that may open reserved topics.
  let vouchedTopics: [String]

  /// The entries of its list of topics that are not in force, because they name topics that have become reserved since the grant.
  public func suspendedTopics(under reserved: ReservedNames) -> [String] {
    // This right includes the reserved topics.
    if principal.permission == .node { return [] }
    return (principal.topics ?? []).filter { reserved.isOpened(by: $0) && !vouchedTopics.contains($0) }
  }
}

extension StoredPrincipal {
  private static let columns = [
    "name", "log_right", "topics", "consumer_groups", "transactional_ids", "files_right", "uid",
    "gid", "gids", "certificate", "subject", "digest", "salt", "added_by", "added_ms", "vouched_topics",
    "projections", "servers",
  ]

  /// Sorted by name. The table is small and rarely changes, so it is always read as a whole.
  public static func all(in tables: TableReader) async throws(DatabaseError) -> [StoredPrincipal] {
    let query = "SELECT \(columns.joined(separator: ", ")) FROM principals"
    return try await tables.rows(dynamic: query, []).rows.map(read).sorted {
      $0.principal.name < $1.principal.name
    }
  }

  public static func all(in baseline: Baseline) async throws -> [StoredPrincipal] {
    try await baseline.rows(of: "principals", in: AccessDomain().name).map { row in
      try read(columns.map { row[$0] ?? .null })
    }
  }

  private static func read(_ values: [SQLValue]) throws(DatabaseError) -> StoredPrincipal {
    var row = SQLRow(values, of: "principals")
    let name: String = try row.take()
    let right: Int = try row.take()
    var principal = Principal(Varve_Access_V1_Right.permissions[right], name: name)
    principal.source = .log
    principal.topics = try list(row.take(), \.string)
    principal.groups = try list(row.take(), \.string)
    principal.transactionalIDs = try list(row.take(), \.string)
    let files = Principal.Files(
      Varve_Access_V1_Right.permissions[try row.take() as Int], user: try row.take(), group: try row.take(),
      groups: try list(row.take()) { UInt32($0.text()) } ?? [])
    if files.permission != .none { principal.files = files }
    let certificate: String = try row.take()
    let subject: String = try row.take()
    principal.certificate = certificate.isEmpty ? nil : certificate
    principal.subject = subject.isEmpty ? nil : subject
    let digest: ByteBuffer = try row.take()
    principal.digest = Digest(digest.readable)
    let salt: ByteBuffer = try row.take()
    let addedBy: String = try row.take()
    let addedAt: Int64 = try row.take()
    let vouched = try list(row.take(), \.string)
    let projections: String = try row.take()
    guard let grants = (try? JSONValue(parsing: projections))?.object else {
      throw .inconsistent(reason: "the column projections of the table principals is malformed")
    }
    // A right that this version does not know grants nothing.
    for grant in grants.members {
      principal.projections.rights[grant.key] = grant.value.string.flatMap(ProjectionRight.init)
    }
    principal.servers = try list(row.take(), \.string)
    return StoredPrincipal(
      principal: principal, salt: salt, addedBy: addedBy, addedAt: addedAt, vouchedTopics: vouched ?? [])
  }

  /// Nil for an empty list.
  private static func list<Item>(_ text: String, _ item: (JSONValue) -> Item?) throws(DatabaseError)
    -> [Item]?
  {
    guard let values = (try? JSONValue(parsing: text))?.array, case let items = values.compactMap(item),
      items.count == values.count
    else { throw .inconsistent(reason: "a list in the table principals is malformed") }
    return items.isEmpty ? nil : items
  }
}
