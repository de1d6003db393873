import AccessService
package import AdminGateway
import ClusterCalls
import CommandLine
import Crypto
package import EventLog
package import Features
import Glibc
package import HTTP
package import HTTPServer
import Identity
import Node
import Observability
import Runtime

/// The node's side of the console: it signs browsers in, and hands their requests to the pages. docs/operating/access.md
/// has the rules.
package final class ConsoleGate: AdminConsole {
  package typealias Pages = @Sendable (ConsoleGate) -> any HTTPHandler

  /// The number of sessions that one principal may begin in a day. They stay in memory for a month.
  private static let dailySessionsMaximum = 500

  package let node: OperatedNode
  package let context: NodeContext
  package let tokens: TokenCheck
  let api: AdminAPI
  let sessions: SessionStore
  let withdrawnTokens: WithdrawnTokens
  let operations: OperationForwarding
  let features: Features
  let logger: Logger
  private let makePages: Pages?
  private let pages = LockedValue<(any HTTPHandler)?>(nil)
  private let knownKey = LockedValue<ConsoleKey?>(nil)
  /// The number of times that the key has been replaced.
  private let replacements = LockedValue(0)
  private let loadingKey = AsyncMutex()
  private let ownerLinks = LockedValue(OwnerLinks())

  init(_ node: OperatedNode, _ api: AdminAPI, _ features: Features) {
    self.node = node
    self.api = api
    self.features = features
    context = features.context
    logger = context.logger("admin")
    tokens = TokenCheck(time: context.time, logger: logger)
    sessions = SessionStore(features, logger: logger)
    withdrawnTokens = WithdrawnTokens(in: node.configuration.dataPath, time: context.time, logger: logger)
    operations = OperationForwarding(node, features)
    makePages = node.configuration.console.isEnabled ? context.provided(Pages.self).first : nil
  }

  var isEnabled: Bool { makePages != nil }
  var now: Int64 { context.time.wall.seconds }
  private var configuration: ConsoleConfiguration { node.configuration.console }
  private var listener: ListenerStatus? {
    context.provided(ListenerStatus.self).first { $0.name == AdminFeature.name }
  }

  /// The address of the start page; nil if the console is off, or has only a Unix socket.
  package var url: String? {
    guard isEnabled, var listener, let address = listener.addresses.first(where: { $0.ip != nil }),
      let port = address.port
    else { return nil }
    listener.addresses = [
      address.ip == .v4(0) || address.ip == .anyV6
        ? .ip(address.ip == .anyV6 ? .loopbackV6 : .loopbackV4, port: port) : address
    ]
    return listener.locations.first
  }

  /// The key is read at its first use, so a node whose console nobody opens has no such file.
  func key() async -> ConsoleKey {
    await loadingKey.lock()
    defer { loadingKey.unlock() }
    if let key = knownKey.withLock({ $0 }) { return key }
    var key = ConsoleKey(SecretBytes(randomCount: ConsoleKey.byteCount))
    do {
      key = try await node.loop.runUncancelled { [node] in
        try await node.blocking { try ConsoleKey(of: node.configuration) }
      }
    } catch {
      logger.warning("console key not available, so sessions end with this process", ["cause": .error(error)])
    }
    knownKey.withLock { [key] in $0 = key }
    return key
  }

  // MARK: The admin port

  package func respond(to exchange: inout Exchange) async throws(HTTPError) {
    try exchange.requireKnownHost()
    let handler = pages.withLock { pages in
      pages = pages ?? makePages?(self)
      return pages
    }
    guard let handler else { preconditionFailure("the port has no console that is off") }
    try await handler.respond(to: &exchange)
  }

  package func caller(of exchange: inout Exchange) async throws -> AdminGateway.Caller? {
    guard let visitor = try await visitor(of: &exchange) else { return nil }
    try exchange.requireKnownHost()
    if ![.get, .head].contains(exchange.request.method) {
      try visitor.requireOwnPage(exchange.request, token: nil)
    }
    return visitor.caller
  }

  /// True if the network can overhear the cookie.
  package func isInsecure(_ exchange: borrowing Exchange) -> Bool {
    let address = exchange.clientAddress
    return exchange.scheme != .https && address?.isLoopback == false
  }

  // MARK: Visitors

  /// The user behind a request for a page; nil if the browser has to sign in.
  package func visitor(of exchange: inout Exchange) async throws -> Visitor? {
    if let grant = proxyGrant(exchange.request, from: exchange.peer) {
      return try await visitor(
        of: Session(id: grant.actor, grant: grant, address: exchange.clientName, startedAt: now, usedAt: now))
    }
    guard exchange.request.fields.contains("cookie") else { return nil }
    let key = await key()
    guard let cookie = try HTTPCookies(exchange.request.fields)[key.cookieName],
      var session = key.verify(cookie, as: Session.self, for: .cookie), session.isOpen(at: now)
    else { return nil }
    if sessions.needsLog(session) {
      try await requireCurrentSessions()
    } else {
      // If the log can be read, an end on another node counts here too.
      try? await sessions.catchUp()
    }
    let due = now - Session.renewalSeconds
    let isCookieDue = session.usedAt <= due
    session.usedAt = now
    session.address = exchange.clientName
    guard let visitor = try await visitor(of: session), !visitor.hasEnded else { return nil }
    if isCookieDue { try await setCookie(session, &exchange) }
    if canRecord && sessions[session.id]?.usedAt ?? 0 <= due {
      sessions.remember(session)
      node.loop.spawn { [self] in await recordUse(of: visitor.session) }
    }
    return visitor
  }

  func requireCurrentSessions() async throws {
    if api.isStarting { throw CommandFailure.nodeIsStarting }
    do { try await sessions.catchUp() } catch {
      logger.warning("reading sessions failed", ["cause": .error(error)])
      throw CommandFailure(
        .temporary, "the node cannot check sessions, because it cannot read \(SessionStore.topicText)",
        hint: SessionStore.outageHint)
    }
  }

  private func visitor(of session: Session) async throws -> Visitor? {
    guard let caller = try await caller(of: session) else { return nil }
    let key = await key()
    return Visitor(
      caller: caller, csrfToken: key.csrfToken(of: session), key: key, session: session, gate: self)
  }

  /// Returns nil if the principal behind the session has been revoked or changed.
  func caller(of session: Session) async throws -> AdminGateway.Caller? {
    let grant = session.grant
    var entry: PrincipalTable.Entry?
    if let name = grant.principal {
      entry = try await principal(named: name)
      guard let entry, await key().fingerprint(of: entry.principal) == grant.fingerprint else { return nil }
      if grant.method == .provider, entry.principal.subject.flatMap(ProviderUser.issuer) != providerURL {
        return nil
      }
      guard let issuedAtMs = grant.issuedAtMs, issuedAtMs >= withdrawnTokens.validSinceMs(entry.principal)
      else { return nil }
    }
    let before = replacements.withLock { $0 }
    let active = ActiveSession(session: session, store: sessions, principal: entry, time: context.time) {
      [replacements] in
      replacements.withLock { $0 != before }
    }
    if let right = grant.right {
      var principal = Principal(right.permission, name: grant.actor)
      principal.groups = entry?.principal.groups
      principal.transactionalIDs = entry?.principal.transactionalIDs
      if right == .node {
        principal.projections = ProjectionGrants(["*": .sql])
        if entry == nil { principal.files = Principal.Files(.manage, user: geteuid(), group: getegid()) }
      }
      // It has a table of its own, since the other ports must not know it.
      let table = PrincipalTable()
      table.replace(.configuration, with: [principal])
      entry = table.clients.first
    }
    return entry.map { AdminGateway.Caller(rules.rights(of: $0), address: session.address, session: active) }
  }

  /// The proof of a caller for another node of the cluster.
  func credential(of caller: AdminGateway.Caller) async -> ForwardedOperation.Credential {
    if let active = caller.session as? ActiveSession { return .session(active.session) }
    return caller.rights == nil
      ? .owner(address: caller.address) : .token(await grant(of: caller), address: caller.address)
  }

  /// Returns nil if this node does not have the same principal as the node that has seen the proof.
  func caller(with credential: ForwardedOperation.Credential) async throws -> AdminGateway.Caller? {
    switch credential {
    case .owner(let address): return .owner(at: address)
    case .session(let session): return try await caller(of: session)
    case .token(let grant, let address):
      guard let entry = try await principal(named: grant.actor),
        await key().fingerprint(of: entry.principal) == grant.fingerprint
      else { return nil }
      return AdminGateway.Caller(rules.rights(of: entry), address: address)
    }
  }

  private var rules: LogAccess {
    if let principals = features.started(AccessFeature.self) { return principals.rules.onAdminPort }
    var rules = LogAccess().onAdminPort
    rules.reserved = node.configuration.reservedNames
    return rules
  }

  private func principal(named name: String) async throws -> PrincipalTable.Entry? {
    @Sendable func entry(in rules: LogAccess) -> PrincipalTable.Entry? {
      rules.principals.clients.first { $0.principal.name == name }
    }
    return entry(in: try await features.running(AccessFeature.self).rules { entry(in: $0) != nil })
  }

  private func proxyGrant(_ request: HTTPRequestHead, from peer: SocketAddress?) -> SessionGrant? {
    guard let field = configuration.identityField.flatMap({ HTTPFieldName($0) }), isTrustedProxy(peer) else {
      return nil
    }
    // With two values, the proxy has added its own to the client's.
    let names = request.fields.values(of: field)
    guard names.count == 1, (1...256).contains(names[0].utf8.count),
      let right = configuration.right(ofUser: names[0])
    else { return nil }
    return SessionGrant(method: .proxy, actor: "proxy:\(names[0])", right: right)
  }

  private func isTrustedProxy(_ peer: SocketAddress?) -> Bool {
    guard let ip = peer?.ip else { return false }
    return node.configuration.admin.proxies.trusted.contains { $0.contains(ip) }
  }

  // MARK: The node's own user

  /// Makes a link for the owner, and returns its address relative to the start page.
  package func makeOwnerLink(validSeconds: Int64) -> String {
    "sign-in#" + ownerLinks.withLock { $0.issue(expiringAt: now + validSeconds) }
  }

  private func signInOwner(with secret: String, _ exchange: inout Exchange) async throws {
    if ownerLinks.withLock({ $0.use(secret, at: now) }) { return try await begin(.owner, &exchange) }
    // People return to the console by the link in their terminal.
    if try await visitor(of: &exchange)?.session.grant == .owner { return }
    throw Self.refusal(
      "the link has been used already, has expired, or is from another node or an earlier start")
  }

  // MARK: Signing in and out

  /// Begins a session for a token, or for the secret of a link.
  package func signIn(with secret: String, _ exchange: inout Exchange) async throws {
    do {
      if secret.hasPrefix(OwnerLinks.prefix) { return try await signInOwner(with: secret, &exchange) }
      if api.isStarting { throw CommandFailure.nodeIsStarting }
      let grant = try await grant(of: secret, from: exchange.clientAddress)
      try await requireCurrentSessions()
      try await begin(grant, &exchange)
    } catch let failure as CommandFailure where failure.reason == "unauthenticated" {
      await recordRefusal(&exchange)
      throw failure
    }
  }

  func recordRefusal(_ exchange: inout Exchange) async {
    let stranger = AdminGateway.Caller(LogAccess().anonymousRights, address: exchange.clientName)
    await api.record(
      .refused, of: "console sign-in", subject: "", from: RequestOrigin(stranger, id: exchange.id.description)
    )
  }

  /// - Parameter token: the session's token from the form.
  package func signOut(_ exchange: inout Exchange, token: String?) async throws {
    guard let visitor = try await visitor(of: &exchange) else { return }
    try visitor.requireOwnPage(exchange.request, token: token)
    guard visitor.canSignOut else {
      throw CommandFailure(.usage, "a proxy has signed you in, so sign out there")
    }
    try await setCookie(nil, &exchange)
    try await sessions.end(visitor.session)
    await api.record(
      .succeeded, of: "console sign-out", subject: visitor.sessionID,
      from: RequestOrigin(visitor.caller, id: exchange.id.description))
  }

  private func grant(of secret: String, from address: IPAddress?) async throws -> SessionGrant {
    let key = await key()
    if let link = key.verify(secret, as: SignInLink.self, for: .link) {
      guard now <= link.expiresAt else { throw Self.refusal("the link has expired") }
      return link.grant
    }
    let caller = try await tokens.caller(with: secret, from: address) { [features] token in
      // A provider's token is not accepted here, because the session would outlast the token.
      try await features.running(AccessFeature.self).rightsOnAdminPort { $0.rights(ofToken: token) }
    }
    if caller.rights?.principal?.permission == .report {
      throw Self.refusal("this token may only report volumes")
    }
    return await grant(of: caller)
  }

  /// The grant of a caller that has shown a token, or is the owner.
  func grant(of caller: AdminGateway.Caller) async -> SessionGrant {
    guard let rights = caller.rights else { return .owner }
    var grant = SessionGrant(method: .token, actor: caller.name, principal: caller.name)
    if let principal = rights.principal { await tie(&grant, to: principal) }
    return grant
  }

  /// Makes a grant end with the next change of a principal.
  func tie(_ grant: inout SessionGrant, to principal: Principal) async {
    grant.principal = principal.name
    // The clock may have been set back since the last change.
    grant.issuedAtMs = max(context.time.wall.milliseconds, withdrawnTokens.validSinceMs(principal))
    grant.fingerprint = await key().fingerprint(of: principal)
  }

  func begin(_ grant: SessionGrant, _ exchange: inout Exchange) async throws {
    let session = Session(grant: grant, address: exchange.clientName, startedAt: now, usedAt: now)
    guard let visitor = try await visitor(of: session) else {
      throw Self.refusal("the access behind this sign-in has been revoked")
    }
    if let name = grant.principal {
      let recent = sessions.all.count {
        $0.grant.principal == name && $0.startedAt > session.startedAt - 86_400
      }
      guard recent < Self.dailySessionsMaximum else {
        throw CommandFailure(
          .temporary, "\(name) has signed in \(recent) times within a day",
          hint: "programs should send their token to the admin API",
          reason: "too_many_requests")
      }
    }
    if grant.method == .owner { sessions.noteOwnerSignIn(session) }
    if grant.method == .link {
      guard try await sessions.save(session) else { throw Self.refusal("the link has been used already") }
    } else if canRecord {
      sessions.remember(session)
      await recordUse(of: session)
    }
    try await setCookie(session, &exchange)
    logger.info(
      "signed in",
      ["actor": .string(grant.actor), "session": .string(session.id), "client": .string(session.address)])
    let maker = grant.method == .link ? grant.principal.map { " of \($0)" } : nil
    await api.record(
      .succeeded, of: "console sign-in", subject: "\(session.id) \(grant.method.rawValue)\(maker ?? "")",
      from: RequestOrigin(visitor.caller, id: exchange.id.description))
  }

  private static func refusal(_ message: String) -> CommandFailure {
    CommandFailure(
      .permission, message, hint: "`varve console link` makes a new link", reason: "unauthenticated")
  }

  /// False if a record would keep the browser waiting in vain.
  private var canRecord: Bool {
    !api.isStarting && (features.isLeading || context.calls.leader != nil)
  }

  private func recordUse(of session: Session) async {
    // The store logs the error. The cookie is valid without the record, and its next renewal tries again.
    _ = try? await sessions.save(session)
  }

  /// - Parameter session: nil deletes the cookie.
  private func setCookie(_ session: Session?, _ exchange: inout Exchange) async throws {
    let key = await key()
    let value = try session.map { try key.sign($0, for: .cookie) }
    exchange.setSignedCookie(key.cookieName, value, seconds: Session.idleSeconds)
  }
}

extension Exchange {
  /// - Parameter value: nil deletes the cookie.
  mutating func setSignedCookie(_ name: String, _ value: String?, seconds: Int64) {
    let age = value == nil ? 0 : seconds
    let secure = scheme == .https ? "; Secure" : ""
    fields.append(
      "Set-Cookie", "\(name)=\(value ?? ""); Path=/; Max-Age=\(age); HttpOnly; SameSite=Lax\(secure)")
  }

  /// The client's address for the audit. Only a proxy connects to a Unix socket.
  fileprivate var clientName: String { clientAddress?.description ?? "proxy" }
}

extension ConsoleGate: SessionKeeper {
  package func replaceKey() async throws {
    await loadingKey.lock()
    defer { loadingKey.unlock() }
    let key = try await context.loops.pool.perform { [node] in
      try ConsoleKey(of: node.configuration, isReplaced: true)
    }
    knownKey.withLock { $0 = key }
    replacements.withLock { $0 += 1 }
    ownerLinks.withLock { $0 = OwnerLinks() }
  }

  package func followTokens(of table: PrincipalTable) { withdrawnTokens.update(from: table) }

  package func start(_ scope: FeatureScope) async throws { try await sessions.start(scope) }
}
