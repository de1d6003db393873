public import Core
import Crypto
public import HTTP
public import HTTPServer
import Identity
import JSON
import SyncProtocol

extension TrialAccounts {
  public static let bodyBytesMaximum = 16 << 10

  static let loginPath = "/accounts/oauth/authorize"

  /// True for the paths that `respond` serves.
  static func serves(_ path: String) -> Bool {
    path.hasPrefix("/accounts/") || path == "/.well-known/betterbase" || path == "/.well-known/webfinger"
  }

  /// - Parameter now: seconds since 1970.
  /// - Throws: an error response. The state may have changed nevertheless.
  public mutating func respond(
    to request: HTTPRequestHead, body: ByteBuffer, now: Int64
  ) throws(HTTPError) -> HTTPResponse {
    // A website could have its own name resolve to this machine and then read the responses.
    guard let server = request.authority.flatMap({ LoopbackURL("http://\($0)") }) else {
      throw .oauth("invalid_request", "trial accounts are for localhost only", status: 403)
    }
    switch request.path {
    case Self.loginPath: return try logIn(request, body, at: server.origin, now: now)
    case "/accounts/oauth/token":
      try request.require(.post)
      return try issueTokens(Self.form(body), now: now)
    case "/accounts/oauth/mailbox":
      try request.require(.post)
      return try setMailbox(request, body, now: now)
    default: try request.require(.get)
    }
    return switch request.path {
    case "/.well-known/betterbase": Self.metadata(of: server.origin)
    case "/.well-known/webfinger": try webFinger(request, server.origin)
    case "/accounts/.well-known/jwks.json": .json(200, keySet)
    default: try publicKey(request, now: now)
    }
  }

  private static func form(_ body: ByteBuffer) throws(HTTPError) -> HTTPQuery {
    do {
      return try body.withReadableBytes { bytes throws(HTTPError) in try HTTPQuery(bytes, limit: 32) }
    } catch {
      throw .oauth("invalid_request", error.explanation)
    }
  }

  // MARK: Discovery

  private static func metadata(of origin: String) -> HTTPResponse {
    .json(
      200,
      [
        "version": 1, "federation": false, "accounts_endpoint": .string("\(origin)/accounts"),
        "sync_endpoint": .string("\(origin)/api/v1"), "federation_ws": "",
        "jwks_uri": .string("\(origin)/accounts/.well-known/jwks.json"),
        "webfinger": .string("\(origin)/.well-known/webfinger"),
        "protocols": .array(Frame.subprotocols.prefix(1).map { .string($0) }), "pow_required": false,
      ])
  }

  /// Responds with the sync server of a user (RFC 7033).
  private func webFinger(_ request: HTTPRequestHead, _ origin: String) throws(HTTPError) -> HTTPResponse {
    let resource = try request.queryParameters(limit: 32)["resource"] ?? ""
    guard let user = users.keys.first(where: { resource == "acct:\($0)@\(Self.domain)" }) else {
      throw .oauth("not_found", "there is no such user", status: 404)
    }
    let link: JSONValue = [
      "rel": "https://betterbase.dev/ns/sync", "href": .string("\(origin)/api/v1"),
    ]
    return .json(200, ["subject": .string("acct:\(user)@\(Self.domain)"), "links": [link]])
  }

  // MARK: Login

  private mutating func logIn(
    _ request: HTTPRequestHead, _ body: ByteBuffer, at origin: String, now: Int64
  ) throws(HTTPError) -> HTTPResponse {
    let parameters = try request.queryParameters(limit: 32)
    let login: AuthorizationRequest
    do {
      login = try AuthorizationRequest(parameters)
    } catch {
      switch error {
      case .shown(let text): return LoginPage.response(400, LoginPage.error(text))
      case .redirected(let url): return Self.redirect(to: url)
      }
    }
    if request.method != .post {
      try request.require(.get)
      return page(for: login)
    }
    // Otherwise any website could log in and read the code.
    if let source = request.fields["origin"], source != origin {
      throw .oauth("access_denied", "the form was sent by another website", status: 403)
    }
    guard let user = Self.name(try Self.form(body)["user"] ?? "") else {
      return page(for: login, problem: "A name has 1 to 32 letters, digits, dots, hyphens or underscores.")
    }
    if users[user] == nil {
      if users.count >= Self.usersMaximum {
        return page(for: login, problem: "There can be \(Self.usersMaximum) users at most.")
      }
      users[user] = [:]
    }
    logins = logins.filter { $0.value.expires >= now }
    if logins.count >= Self.codesMaximum {
      return Self.redirect(to: login.callback.url(adding: [("error", "temporarily_unavailable")]))
    }
    let code = Base64.url.encode(SecureRandom.bytes(count: 32).readable)
    logins[code] = Login(user: user, request: login, expires: now + Self.codeSeconds)
    return Self.redirect(to: login.callback.url(adding: [("code", code)]))
  }

  private func page(for login: AuthorizationRequest, problem: String? = nil) -> HTTPResponse {
    LoginPage.response(
      problem == nil ? 200 : 400,
      LoginPage.form(client: login.client, users: users.keys.sorted(), problem: problem))
  }

  private static func redirect(to url: String) -> HTTPResponse {
    HTTPResponse(303, fields: ["Location": url, "Cache-Control": "no-store"])
  }

  // MARK: Tokens

  private mutating func issueTokens(
    _ form: HTTPQuery, now: Int64
  ) throws(HTTPError) -> HTTPResponse {
    switch form["grant_type"] {
    case "authorization_code":
      // A code is valid once, even if the rest of the request is wrong.
      guard let login = logins.removeValue(forKey: form["code"] ?? ""), login.expires >= now else {
        throw .oauth("invalid_grant", "the code is unknown, used or expired")
      }
      let request = login.request
      guard form["client_id"] == request.client, form["redirect_uri"] == request.callback.url else {
        throw .oauth("invalid_grant", "the code was issued for another client_id or redirect_uri")
      }
      guard request.isProven(by: form["code_verifier"] ?? "") else {
        throw .oauth("invalid_grant", "code_verifier does not match code_challenge")
      }
      return try tokens(
        of: login.user, in: request.client, scope: request.scope, keysFor: request.recipient, now: now)
    case "refresh_token":
      guard let grant = grant(in: form["refresh_token"] ?? "", now: now), form["client_id"] == grant.client
      else { throw .oauth("invalid_grant", "the refresh token is invalid or expired") }
      return try tokens(of: grant.user, in: grant.client, scope: grant.scope, keysFor: nil, now: now)
    default:
      throw .oauth("unsupported_grant_type", "grant_type must be authorization_code or refresh_token")
    }
  }

  private func tokens(
    of user: String, in client: String, scope: String, keysFor recipient: P256.PublicKey?, now: Int64
  ) throws(HTTPError) -> HTTPResponse {
    do {
      var members: [JSONObject.Member] = [
        .init(
          key: "access_token",
          value: .string(try accessToken(of: user, in: client, scope: scope, now: now))),
        .init(key: "token_type", value: "Bearer"),
        .init(key: "expires_in", value: .integer(Self.accessTokenSeconds)),
        .init(
          key: "refresh_token", value: .string(refreshToken(of: user, in: client, scope: scope, now: now))),
        .init(key: "scope", value: .string(scope)),
        .init(key: "handle", value: .string("\(user)@\(Self.domain)")),
      ]
      if let recipient {
        let keys = try encryptedKeys(of: user, in: client, for: recipient)
        members.append(.init(key: "keys_jwe", value: .string(keys)))
      }
      var response = HTTPResponse.json(200, .object(JSONObject(members)))
      response.fields.append("Cache-Control", "no-store")
      return response
    } catch {
      throw .internalFailure(error)
    }
  }

  // MARK: Users

  private func identity(_ request: HTTPRequestHead, now: Int64) throws(HTTPError) -> Identity {
    let token: String
    do {
      token = try Authorization.token(in: request.fields["authorization"])
    } catch {
      throw .oauth("invalid_token", error.error, status: 401)
    }
    do {
      let identity = try identity(in: token, now: now)
      if users[identity.user] != nil { return identity }
    } catch {
      throw .oauth("invalid_token", error.httpText, status: 401)
    }
    throw .oauth("invalid_token", "there is no such user", status: 401)
  }

  /// Stores the mailbox that the app has derived from the user's keys.
  private mutating func setMailbox(
    _ request: HTTPRequestHead, _ body: ByteBuffer, now: Int64
  ) throws(HTTPError) -> HTTPResponse {
    let identity = try identity(request, now: now)
    let json: JSONValue
    do {
      json = try JSONValue(parsing: body.readable, limits: JSONLimits(depthMaximum: 8, limitsMarks: true))
    } catch {
      throw .oauth("invalid_request", "the body is not JSON: \(error)")
    }
    guard let mailbox = json["mailbox_id"]?.string, Self.isMailbox(mailbox) else {
      throw .oauth("invalid_request", "mailbox_id must have 64 hexadecimal digits in lower case")
    }
    var mailboxes = users[identity.user] ?? [:]
    mailboxes[identity.client] = mailbox
    guard mailboxes.count <= Self.appsPerUserMaximum else {
      throw .oauth("invalid_request", "a user can have \(Self.appsPerUserMaximum) apps at most")
    }
    users[identity.user] = mailboxes
    return HTTPResponse(204)
  }

  /// Responds to `/accounts/v1/users/{user}/keys/{client}` with what is needed to invite the user.
  private func publicKey(_ request: HTTPRequestHead, now: Int64) throws(HTTPError) -> HTTPResponse {
    let segments = try request.pathSegments()
    guard segments.count == 6, segments[..<3] == ["accounts", "v1", "users"], segments[4] == "keys" else {
      throw .oauth("not_found", "there is no such page", status: 404)
    }
    _ = try identity(request, now: now)
    let client = segments[5]
    guard let user = Self.name(segments[3]), let mailbox = users[user]?[client] else {
      throw .oauth("not_found", "the user has not logged in to this app yet", status: 404)
    }
    do {
      let key = try keypair(of: user, in: client).publicKey
      return .json(
        200,
        [
          "handle": .string("\(user)@\(Self.domain)"), "client_id": .string(client),
          "public_key": JWK(.publicKey(.p256(key))).json, "did": .string("\(DIDKey(key))"),
          "issuer": .string(Self.issuer.url), "user_id": .string(user), "mailbox_id": .string(mailbox),
        ])
    } catch {
      throw .internalFailure(error)
    }
  }
}

extension HTTPRequestHead {
  fileprivate func require(_ method: HTTPMethod) throws(HTTPError) {
    if self.method != method && !(self.method == .head && method == .get) {
      throw .methodNotAllowed([method])
    }
  }
}

extension HTTPError {
  /// An error response of OAuth 2 (RFC 6749, section 5.2).
  static func oauth(_ code: String, _ description: String, status: HTTPStatus = 400) -> HTTPError {
    var error = HTTPError(status, code: code, description)
    let json: JSONValue = ["error": .string(code), "error_description": .string(description)]
    error.representation = Representation(contentType: "application/json", body: ByteBuffer(json.text()))
    return error
  }
}
