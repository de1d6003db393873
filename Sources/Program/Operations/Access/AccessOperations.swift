import Access
import AccessService
package import AdminGateway
import CommandLine
import Database
import Disk
package import EventLog
import Features
import FilesGateway
import HTTP
import Identity
import Node
import Observability
import Projections
package import Runtime

/// The operations on principals.
package enum AccessOperations {
  static let all: [AnyNodeOperation] = [list, add, change, rotate, revoke]

  /// A right as requests and responses write it.
  package enum Right: String, Codable, CaseIterable, Sendable {
    case none, report, observe, read, append, manage, node

    init(_ permission: LogAccess.Permission) { self = Self(rawValue: permission.rawValue) ?? .none }

    var permission: LogAccess.Permission { LogAccess.Permission(rawValue: rawValue) ?? .none }
  }

  package struct FileRights: Codable, Sendable {
    package let right: Right
    package let uid: UInt32
    /// By default the number of the user.
    package let gid: UInt32?
    /// The supplementary groups.
    package let gids: [UInt32]

    package init(right: Right, uid: UInt32, gid: UInt32?, gids: [UInt32]) {
      self.right = right
      self.uid = uid
      self.gid = gid
      self.gids = gids
    }
  }

  /// A part of a principal that a change can remove.
  package enum Part: String, Codable, CaseIterable, Sendable {
    case topics, groups, servers, projections, files, certificate, subject
    case transactionalIDs = "transactional-ids"
  }

  /// The rights of a new principal, or the parts of a principal that change. An empty list is the same as a missing list.
  package struct Grant: Codable, Sendable {
    package var name: String
    /// By default `read`, or `none` for a user of files or of projections alone.
    package var right: Right?
    package var topics: [String] = []
    package var groups: [String] = []
    package var transactionalIds: [String] = []
    package var servers: [String] = []
    package var projections: [String: ProjectionRight] = [:]
    package var files: FileRights?
    package var certificate: String?
    package var subject: String?
    package var clear: [Part] = []

    package init(name: String) { self.name = name }
  }

  package struct Credentials: Codable, Sendable {
    package let name, secret: String
  }

  package struct Name: Codable, Sendable {
    package let name: String

    package init(name: String) { self.name = name }
  }

  package struct Entry: Codable, Sendable {
    package enum Source: String, Codable, CaseIterable, Sendable {
      case configuration
      case keyFile = "key file"
      case log
    }

    package let name: String
    package let source: Source
    package let right: Right
    package let topics, groups, transactionalIds, servers: [String]
    package let projections: [String: ProjectionRight]
    package let files: FileRights?
    package let certificate, subject: String?
    /// Only for principals of the log.
    package let addedBy: String?
    package let addedAt: Timestamp?
  }

  package static let list = NodeOperation(
    "access list", .get, "/access", right: .manage, "List the principals, without their secrets.",
    example: ListRequest()
  ) { request, call in
    let table = try await call.principalsOutsideLog()
    let entries =
      table.map { Entry($0) } + (try await call.storedPrincipals()).map { Entry($0.principal, stored: $0) }
    return try Page(entries, request) { "\($0.name) \($0.source.rawValue)" }
  }

  package static let add = NodeOperation(
    "access add", .post, "/access", right: .manage, scope: .checkedByWork,
    "Add a principal with no more rights than the caller's. Only this response has its secret.",
    example: Grant(name: "reports"), subject: ["name"]
  ) { request, call in
    let principal = Principal(request)
    if let reason = principal.invalidity { throw AccessError.invalid(reason) }
    try call.requireLastingAccess()
    try request.checkSubject()
    // The first is the actor of commands on the node's machine, and the second has the key file that the node creates.
    if [OperationRight.owner.rawValue, FileIdentities.localUser].contains(request.name) {
      throw CommandFailure(.usage, "the name \(request.name) is reserved for the node")
    }
    if let other = try await call.principalsOutsideLog().first(where: { $0.name == request.name }) {
      throw CommandFailure(
        .data, "the principal \(other.name) already exists, in \(other.origin)", reason: "exists")
    }
    _ = try await call.node.log(mayCreate: true)
    let principals = try await call.node.running(AccessFeature.self)
    let secret = try await principals.add(principal, by: call.grantor(principals))
    return Credentials(name: request.name, secret: secret)
  }

  package static let change = NodeOperation(
    "access change", .patch, "/access/{name}", right: .manage, scope: .checkedByWork,
    "Change the rights of a principal, within those of the caller. The principal keeps its secret.",
    example: Grant(name: "reports")
  ) { (request, call) -> Name in
    try request.checkSubject()
    let principals = try await call.principals(toChange: request.name)
    let former = principals.rules.principals.all.first { $0.name == request.name }.map { Entry($0) }
    try await principals.change(request.name, by: call.grantor(principals)) { $0.apply(request) }
    for (option, old, new) in [
      ("topic", former?.topics ?? [], request.topics),
      ("projection", former?.projections.keys.sorted() ?? [], Array(request.projections.keys)),
    ] where !new.isEmpty {
      let dropped = old.filter { !new.contains($0) }
      if dropped.isEmpty { continue }
      call.warn("--\(option) replaces the whole list, which no longer has \(dropped.joined(separator: ", "))")
    }
    return Name(name: request.name)
  }

  package static let rotate = NodeOperation(
    "access rotate", .post, "/access/{name}/secret", right: .manage, scope: .checkedByWork,
    "Replace the secret of a principal that has no more rights than the caller. Only this response has the new secret.",
    example: Name(name: "reports")
  ) { (request, call) -> Credentials in
    let principals = try await call.principals(toChange: request.name)
    let secret = try await principals.rotate(request.name, by: call.grantor(principals))
    // The holder of a leaked secret may have added them.
    for principal in principals.rules.principals.all where principal.name == request.name {
      for (part, value) in [(Part.subject, principal.subject), (.certificate, principal.certificate)] {
        guard let value else { continue }
        call.warn(
          "the \(part) \(value) still signs in as \(request.name); `varve access change \(request.name) --clear \(part)` ends that"
        )
      }
    }
    return Credentials(name: request.name, secret: secret)
  }

  package static let revoke = NodeOperation(
    "access revoke", .delete, "/access/{name}", right: .manage, scope: .checkedByWork,
    "Revoke a principal that has no more rights than the caller, and end its connections.",
    example: Name(name: "reports"), audit: .attempted
  ) { request, call in
    let other = try await call.principalsOutsideLog().first { $0.name == request.name }
    let hint = other.map {
      $0.source == .keyFile ? "delete that file" : "remove that entry, and send the node SIGHUP"
    }
    let principals = try await call.node.running(AccessFeature.self)
    do { try await principals.revoke(request.name, by: call.grantor(principals)) } catch AccessError.unknown {
      guard let other else { throw AccessError.unknown(request.name) }
      throw CommandFailure(
        .data, "\(other.name) is defined in \(other.origin), which commands do not change", hint: hint)
    }
    if let other, let hint {
      call.warn("\(other.origin) has another principal of this name; to end that one, \(hint)")
    }
    return request
  }
}

/// The log has never had a principal.
private struct NoTopic: Error {}

extension AccessOperations.Grant {
  fileprivate func checkSubject() throws {
    if let subject, ProviderUser.issuer(ofSubject: subject) == nil {
      throw AccessError.invalid("a subject must be \(ProviderUser.subjectForm)")
    }
  }
}

extension NodeCall {
  /// Refuses a guest, whose grants would outlast the guest's session.
  fileprivate func requireLastingAccess() throws {
    guard (caller.session as? ActiveSession)?.session.grant.method == .link else { return }
    throw CommandFailure(
      .permission, "a guest whom a link has signed in cannot add or change principals",
      hint: "sign in with a token, or run `varve console link --owner` on the node's machine")
  }

  fileprivate func principals(toChange name: String) async throws -> Principals {
    try requireLastingAccess()
    if let other = try await principalsOutsideLog().first(where: { $0.name == name }) {
      throw CommandFailure(.data, "\(name) is defined in \(other.origin), which commands do not change")
    }
    return try await node.running(AccessFeature.self)
  }

  fileprivate func grantor(_ principals: Principals) -> Grantor {
    guard let rights = caller.rights else { return Grantor(owner: caller.name) }
    var own = rights.principal ?? Principal(.none, name: caller.name)
    own.projections = effectiveProjectionGrants
    return Grantor(own, reserved: principals.rules.reserved)
  }

  /// The principals of the configuration and of the key files.
  fileprivate func principalsOutsideLog() async throws -> [Principal] {
    let configuration = node.configuration
    // Reloads and the edits on other nodes change the principals in use, but not the configuration with which the node has started.
    let inUse = node.serving?.context.provided(PrincipalTable.self).first?.all.filter { $0.source != .log }
    if let inUse, configuration.isInCluster { return inUse }
    let table = try configuration.access.access().principals
    if let inUse { table.replace(.configuration, with: inUse.filter { $0.source == .configuration }) }
    let path = configuration.files.identitiesPath(data: configuration.dataPath)
    try await node.blocking {
      if try LocalFileSystem().exists(path) {
        try IdentityDirectory(path, into: table, logger: .disabled).reload()
      }
    }
    return table.all
  }

  /// The principals of the log. Without a running node this takes no lock.
  fileprivate func storedPrincipals() async throws -> [StoredPrincipal] {
    if node.serving != nil { return try await node.running(AccessFeature.self).refresh() }
    let access = DomainAccess(
      domain: try AccessDomain(), name: "the tables of principals",
      creation: "`varve access add` creates a log in it",
      updater: "a node at start", missing: NoTopic())
    do {
      return try await access.read(self) { tables throws(DatabaseError) in
        try await StoredPrincipal.all(in: tables)
      }
    } catch is NoTopic {
      return []
    }
  }
}

extension Principal {
  fileprivate init(_ request: AccessOperations.Grant) {
    let usesLog = request.files == nil && (request.projections.isEmpty || !request.topics.isEmpty)
    self.init(usesLog ? .read : .none, name: request.name)
    apply(request)
  }

  fileprivate mutating func apply(_ request: AccessOperations.Grant) {
    for part in request.clear {
      switch part {
      case .topics: topics = nil
      case .groups: groups = nil
      case .transactionalIDs: transactionalIDs = nil
      case .servers: servers = nil
      case .projections: projections = ProjectionGrants()
      case .files: files = nil
      case .certificate: certificate = nil
      case .subject: subject = nil
      }
    }
    if let right = request.right { permission = right.permission }
    if !request.topics.isEmpty { topics = request.topics }
    if !request.groups.isEmpty { groups = request.groups }
    if !request.transactionalIds.isEmpty { transactionalIDs = request.transactionalIds }
    if !request.servers.isEmpty { servers = request.servers }
    if !request.projections.isEmpty { projections = ProjectionGrants(request.projections) }
    if let user = request.files {
      files = Files(user.right.permission, user: user.uid, group: user.gid ?? user.uid, groups: user.gids)
    }
    certificate = request.certificate ?? certificate
    subject = request.subject ?? subject
  }

  /// The place of a principal that is not in the log.
  fileprivate var origin: String { source == .keyFile ? "the key file \(name).psk" : "access.tokens.\(name)" }
}

extension AccessOperations.Entry {
  fileprivate init(_ principal: Principal, stored: StoredPrincipal? = nil) {
    name = principal.name
    source =
      switch principal.source {
      case .configuration: .configuration
      case .keyFile: .keyFile
      case .log: .log
      }
    right = AccessOperations.Right(principal.permission)
    topics = principal.topics ?? []
    groups = principal.groups ?? []
    projections = principal.projections.rights
    transactionalIds = principal.transactionalIDs ?? []
    servers = principal.servers ?? []
    files = principal.files.map {
      AccessOperations.FileRights(
        right: AccessOperations.Right($0.permission), uid: $0.user, gid: $0.group, gids: $0.groups)
    }
    certificate = principal.certificate
    subject = principal.subject
    addedBy = stored?.addedBy
    addedAt = stored.flatMap {
      Timestamp(seconds: $0.addedAt / 1000, nanoseconds: $0.addedAt % 1000 * 1_000_000)
    }
  }
}
