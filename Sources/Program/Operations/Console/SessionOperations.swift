package import AdminGateway
import CommandLine
import EventLog
import Features
import HTTP
package import Node
package import Runtime

/// The operations on the console's sessions and sign-in links.
package enum SessionOperations {
  static let all: [AnyNodeOperation] = [link, ownerLink, list, end]

  package static let linkSeconds: Int64 = 900
  package static let linkSecondsMaximum: Int64 = 7 * 86_400

  package struct LinkRequest: Codable, Sendable {
    /// By default the caller's own.
    let right: ConsoleRight?
    let validSeconds: Int64?

    package init(right: ConsoleRight?, validSeconds: Int64?) {
      self.right = right
      self.validSeconds = validSeconds
    }
  }

  package struct OwnerLinkRequest: Codable, Sendable {
    let validSeconds: Int64?

    package init(validSeconds: Int64?) { self.validSeconds = validSeconds }
  }

  package struct Link: Codable, Sendable {
    /// With the node's own address; nil if the admin port is a Unix socket.
    package let url: String?
    /// Relative to the console's start page.
    package let path: String
    /// The name under which the audit will show its user.
    package let actor: String
    package let right: ConsoleRight
    package let expiresAt: Timestamp?
  }

  package struct Name: Codable, Sendable {
    package let id: String

    package init(id: String) { self.id = id }
  }

  package struct Entry: Codable, Sendable {
    package let id, actor, right: String
    package let method: SignInMethod
    package let address: String
    package let startedAt, usedAt: Timestamp?
  }

  package static let link = NodeOperation(
    "console link", .post, "/sign-in-links", right: .manage,
    "Make a link that signs one browser in, with no more rights than the caller's. Only this response has its secret.",
    example: LinkRequest(right: .read, validSeconds: linkSeconds), subject: ["right"]
  ) { request, call in
    let gate = try call.console
    let seconds = try validity(request.validSeconds)
    let active = call.caller.session as? ActiveSession
    // Nothing could end such a link together with the access of its maker.
    if let method = active?.session.grant.method, method == .link || method == .proxy {
      throw CommandFailure(
        .permission, "a user whom a \(method.rawValue) has signed in cannot make links",
        hint: "sign in with a token, or run `varve console link` on the node's machine")
    }
    let own: ConsoleRight = call.caller.seesPrivateData ? .node : .manage
    let right = request.right ?? own
    guard right.permission <= own.permission else {
      throw CommandFailure(
        .permission, "\(call.caller.name) cannot give the right \(right.rawValue) without having it")
    }
    let key = await gate.key()
    var grant = SessionGrant(method: .link, actor: "link:\(Session.newID().prefix(12))", right: right)
    let principal = if let active { active.principal?.principal } else { call.caller.rights?.principal }
    if let principal { await gate.tie(&grant, to: principal) }
    let link = SignInLink(grant: grant, expiresAt: gate.now + seconds)
    let path = "sign-in#\(try key.sign(link, for: .link))"
    return Link(
      url: gate.url.map { $0 + path }, path: path, actor: grant.actor, right: right,
      expiresAt: Timestamp(seconds: link.expiresAt, nanoseconds: 0))
  }

  package static let ownerLink = NodeOperation(
    "console link owner", .post, "/sign-in-links/owner", right: .owner,
    "Make a link that signs one browser in to this process as the owner, even while the log is not available.",
    example: OwnerLinkRequest(validSeconds: linkSeconds), audit: .never, isAlwaysAvailable: true
  ) { request, call in
    let gate = try call.console
    let seconds = try validity(request.validSeconds)
    let path = gate.makeOwnerLink(validSeconds: seconds)
    return Link(
      url: gate.url.map { $0 + path }, path: path, actor: SessionGrant.owner.actor, right: .node,
      expiresAt: Timestamp(seconds: gate.now + seconds, nanoseconds: 0))
  }

  private static func validity(_ seconds: Int64?) throws -> Int64 {
    guard let seconds else { return linkSeconds }
    guard (1...linkSecondsMaximum).contains(seconds) else {
      throw CommandFailure(.usage, "valid_seconds must be from 1 to \(linkSecondsMaximum)")
    }
    return seconds
  }

  package static let list = NodeOperation(
    "console sessions", .get, "/sessions", right: .manage,
    "List the browsers that are signed in to the console.",
    example: ListRequest()
  ) { request, call in
    let gate = try call.console
    try await gate.sessions.catchUp()
    var entries: [Entry] = []
    for session in gate.sessions.all where session.isOpen(at: gate.now) {
      guard let caller = try await gate.caller(of: session) else { continue }
      entries.append(
        Entry(
          id: session.id, actor: caller.name, right: caller.permissionName, method: session.grant.method,
          address: session.address,
          startedAt: Timestamp(seconds: session.startedAt, nanoseconds: 0),
          usedAt: Timestamp(seconds: session.usedAt, nanoseconds: 0)))
    }
    return try Page(entries, request) { "\($0.actor) \($0.id)" }
  }

  package static let end = NodeOperation(
    "console end", .delete, "/sessions/{id}", right: .manage, "End a session of the console, on all nodes.",
    example: Name(id: "5d41402abc4b2a76"), audit: .attempted
  ) { request, call in
    let gate = try call.console
    let sessions = gate.sessions
    try await sessions.catchUp()
    guard let session = sessions[request.id] else {
      throw CommandFailure.notFound(
        "there is no session \(request.id.prefix(64))", hint: "`varve console sessions` lists them")
    }
    if !call.caller.seesPrivateData, try await gate.caller(of: session)?.seesPrivateData == true {
      throw CommandFailure(.permission, "\(call.caller.name) cannot end a session that has the right node")
    }
    try await sessions.end(session)
    return request
  }
}

extension NodeCall {
  fileprivate var console: ConsoleGate {
    get throws {
      guard let gate = try node.requireRunning().context.provided(ConsoleGate.self).first, gate.isEnabled
      else {
        throw CommandFailure(.configuration, "the console is off", hint: "set console.enabled")
      }
      return gate
    }
  }
}
