import Core
import Crypto
import Disk
import HTTP
import HTTPServer
import Identity
import JSON
import Runtime
import SimulatedDisk
import SyncProtocol
import Testing

@testable import SyncGateway

/// An app that logs in, with the requests of the original client.
private final class App {
  static let authorize = "/accounts/oauth/authorize"
  static let challenge = Base64.url.encode(SHA256.hash(ByteBuffer(verifier)))
  static let verifier = String(repeating: "v", count: 43)

  var accounts: TrialAccounts
  var now: Int64 = 1000
  var login = [
    "client_id": "notes", "redirect_uri": "http://localhost:5173/", "response_type": "code", "state": "s&t",
    "scope": "sync files", "code_challenge": challenge, "code_challenge_method": "S256",
  ]

  init(_ options: TrialAccounts.Options = .init()) throws { accounts = try TrialAccounts(options) }

  static func form(_ values: [String: String]) -> String {
    values.sorted { $0.key < $1.key }.map { "\($0.key)=\(PercentEncoding.encode($0.value))" }
      .joined(separator: "&")
  }

  func send(
    _ method: HTTPMethod, _ target: String, _ body: String = "", to authority: String = "localhost:5379",
    fields: HTTPFields = HTTPFields()
  ) -> (status: Int, fields: HTTPFields, text: String) {
    let request = HTTPRequestHead(method, target, authority: authority, fields: fields)
    let response: HTTPResponse
    do throws(HTTPError) {
      response = try accounts.respond(to: request, body: ByteBuffer(body), now: now)
    } catch {
      response = HTTPResponse(error: error)
    }
    guard case .bytes(let bytes) = response.body else { return (response.status.code, response.fields, "") }
    return (response.status.code, response.fields, String(decoding: [UInt8](bytes), as: UTF8.self))
  }

  /// Sends the login form and returns the address to which the user is sent back.
  func logIn(_ user: String, origin: String? = nil) -> String? {
    var fields = HTTPFields()
    if let origin { fields.append("Origin", origin) }
    let page = "\(Self.authorize)?\(Self.form(login))"
    return send(.post, page, "user=\(PercentEncoding.encode(user))", fields: fields).fields["location"]
  }

  func code(_ user: String) throws -> String {
    let location = try #require(logIn(user))
    return try String(#require(location.firstMatch(of: /[?&]code=([\w-]{43})&state=s%26t$/)?.1))
  }

  func tokens(_ parameters: [String: String]) throws -> (status: Int, json: JSONValue) {
    let values = [
      "client_id": "notes", "redirect_uri": "http://localhost:5173/", "code_verifier": Self.verifier,
    ]
    let form = Self.form(values.merging(parameters) { $1 })
    let response = send(.post, "/accounts/oauth/token", form)
    return (response.status, try JSONValue(parsing: response.text))
  }

  func tokens(of user: String) throws -> JSONValue {
    try tokens(["grant_type": "authorization_code", "code": code(user)]).json
  }

  func call(_ method: HTTPMethod, _ target: String, _ body: String = "", token: JSONValue?) -> (
    status: Int, text: String
  ) {
    let response = send(method, target, body, fields: ["Authorization": "Bearer \(token?.string ?? "")"])
    return (response.status, response.text)
  }
}

extension Base64 {
  fileprivate func encode(_ digest: Digest<SHA256>) -> String { digest.withBytes { encode($0) } }
}

@Suite struct TrialAccountsTests {
  private let mailbox = String(repeating: "a1", count: 32)

  @Test func accessTokensSatisfyThePolicy() throws {
    var options = TrialAccounts.Options()
    options.audiences = ["sync"]
    let app = try App(options)
    let tokens = try app.tokens(of: "Anna")
    #expect(tokens["handle"] == "anna@localhost" && tokens["expires_in"] == 3600 && tokens["keys_jwe"] == nil)
    let token = try AccessToken(parsing: #require(tokens["access_token"]?.string))
    let policy = AccessPolicy(issuers: [TrialAccounts.issuer], audiences: ["sync"])
    let key = try app.accounts.issuerKeys()[token.keyID]
    let identity = try policy.identity(in: token, key: key, now: app.now)
    #expect(identity.user == "anna" && identity.client == "notes" && identity.scopes == [.sync, .files])
    #expect(
      identity.personalSpace != nil && identity.did.hasPrefix("did:key:zDna") && identity.mailbox == nil)
    #expect(throws: AccessTokenError.expired) {
      try policy.identity(in: token, key: key, now: app.now + 3601)
    }
  }

  @Test func endpointsAreThoseOfTheHostField() throws {
    let app = try App()
    for host in ["localhost:5379", "127.0.0.1:5379", "[::1]:80", "localhost"] {
      let response = app.send(.get, "/.well-known/betterbase", to: host)
      let endpoint = try JSONValue(parsing: response.text)["accounts_endpoint"]?.string
      #expect(endpoint == "http://\(host == "[::1]:80" ? "[::1]" : host)/accounts")
    }
    for host in ["evil.example.com", "localhost.example.com:5379", "192.168.0.1:5379", "[::]:1"] {
      #expect(app.send(.get, "/.well-known/betterbase", to: host).status == 403)
    }
  }

  @Test func codesAreForOneUseByTheAppThatAsked() throws {
    let app = try App()
    let wrong = [
      ["client_id": "other"], ["redirect_uri": "http://localhost:5173/x"], ["code_verifier": "w"],
      ["code": "x"],
    ]
    for change in wrong {
      let code = try app.code("anna")
      let grant = ["grant_type": "authorization_code", "code": code]
      let refused = try app.tokens(grant.merging(change) { $1 })
      #expect(refused.status == 400 && refused.json["error"] == "invalid_grant")
      #expect(try app.tokens(grant).status == (change["code"] == nil ? 400 : 200))
      #expect(try app.tokens(grant).status == 400)
    }
    let late = try app.code("anna")
    app.now += TrialAccounts.codeSeconds + 1
    #expect(try app.tokens(["grant_type": "authorization_code", "code": late]).status == 400)
  }

  @Test func keysAreTheSameAtEachLogin() throws {
    let app = try App()
    let ephemeral = try P256.PrivateKey()
    let jwk = JWK(.publicKey(.p256(ephemeral.publicKey)))
    app.login["keys_jwk"] = Base64.url.encode(ByteBuffer(jwk.json.text()).readable)
    // Without the thumbprint the challenge is that of another key.
    #expect(try app.tokens(of: "anna")["error"] == "invalid_grant")
    app.login["code_challenge"] = Base64.url.encode(
      SHA256.hash(ByteBuffer(App.verifier + (jwk.thumbprint ?? ""))))
    let first = try app.tokens(of: "anna")
    app.accounts = try TrialAccounts(parsing: app.accounts.document.readable)
    let second = try app.tokens(of: "anna")
    #expect(first["keys_jwe"]?.string != nil && first["keys_jwe"] != second["keys_jwe"])
    func did(_ tokens: JSONValue) throws -> JSONValue? {
      let parts = try #require(tokens["access_token"]?.string).split(separator: ".").map(String.init)
      let claims = try Base64.url.decode(parts[1])
      return try JSONValue(parsing: claims.readable)["did"]
    }
    #expect(try did(first) == did(second))
    #expect(try did(first) != did(app.tokens(of: "ben")))
  }

  @Test func refreshTokensSurviveARestart() throws {
    let app = try App()
    let tokens = try app.tokens(of: "anna")
    let grant = ["grant_type": "refresh_token", "refresh_token": tokens["refresh_token"]?.string ?? ""]
    app.accounts = try TrialAccounts(parsing: app.accounts.document.readable)
    #expect(try app.tokens(grant).json["handle"] == "anna@localhost")
    #expect(try app.tokens(grant.merging(["client_id": "other"]) { $1 }).json["error"] == "invalid_grant")
    let access = ["grant_type": "refresh_token", "refresh_token": tokens["access_token"]?.string ?? ""]
    #expect(try app.tokens(access).status == 400)
    app.now += TrialAccounts.refreshTokenSeconds
    #expect(try app.tokens(grant).status == 400)
  }

  @Test func usersAreFoundOnceTheyHaveAMailbox() throws {
    let app = try App()
    let keys = "/accounts/v1/users/anna/keys/notes"
    let token = try app.tokens(of: "anna")["access_token"]
    #expect(app.call(.get, keys, token: token).status == 404)
    let body = #"{"mailbox_id":"\#(mailbox)"}"#
    #expect(app.call(.post, "/accounts/oauth/mailbox", body, token: token).status == 204)
    let found = try JSONValue(parsing: app.call(.get, keys, token: token).text)
    #expect(found["handle"] == "anna@localhost" && found["mailbox_id"]?.string == mailbox)
    #expect(found["public_key"]?["crv"] == "P-256" && found["public_key"]?["d"] == nil)
    let renewed = try AccessToken(parsing: #require(app.tokens(of: "anna")["access_token"]?.string))
    let key = try app.accounts.issuerKeys()[renewed.keyID]
    let identity = try AccessPolicy(issuers: [TrialAccounts.issuer]).identity(
      in: renewed, key: key, now: app.now)
    #expect(identity.mailbox == mailbox)
    #expect(app.call(.get, keys, token: "x").status == 401 && app.send(.get, keys).status == 401)
    for body in ["", "{}", #"{"mailbox_id":"\#(mailbox.uppercased())"}"#, #"{"mailbox_id":"a1"}"#] {
      #expect(app.call(.post, "/accounts/oauth/mailbox", body, token: token).status == 400)
    }
  }

  @Test func redirectsStayOnThisMachine() throws {
    for url in [
      "", "/", "https://evil.example.com/", "http://localhost@evil.example.com/",
      "http://localhost:1\\@evil/",
      "//localhost/", "javascript:alert(1)", "http://localhost.evil.example.com/", "http://localhost/#x",
      "http://localhost/\r\nX: y", "http://192.168.0.1/",
    ] {
      let app = try App()
      app.login["redirect_uri"] = url
      let page = app.send(.get, "\(App.authorize)?\(App.form(app.login))")
      #expect(page.status == 400 && page.fields["location"] == nil, "\(url)")
      #expect(app.logIn("anna") == nil && app.accounts.users.isEmpty)
    }
  }

  @Test func appsLearnWhatIsWrongWithTheirRequest() throws {
    let wrong = [
      ("response_type", "token", "unsupported_response_type"), ("code_challenge", "", "invalid_request"),
      ("code_challenge_method", "plain", "invalid_request"), ("keys_jwk", "x", "invalid_request"),
      ("keys_jwk", "e30", "invalid_request"), ("scope", String(repeating: "s", count: 1025), "invalid_scope"),
    ]
    for (name, value, error) in wrong {
      let app = try App()
      app.login[name] = value
      #expect(try #require(app.logIn("anna")).contains("?error=\(error)&"), "\(name)")
      #expect(app.accounts.users.isEmpty)
    }
  }

  @Test func otherWebsitesCannotLogIn() throws {
    let app = try App()
    #expect(app.logIn("anna", origin: "https://evil.example.com") == nil)
    #expect(app.logIn("anna", origin: "null") == nil && app.accounts.users.isEmpty)
    #expect(app.logIn("anna", origin: "http://localhost:5379") != nil)
  }

  @Test func pageShowsTextsOfOthersAsText() throws {
    let app = try App()
    app.login["client_id"] = "<script>"
    _ = app.logIn("anna")
    let page = app.send(.get, "\(App.authorize)?\(App.form(app.login))").text
    #expect(page.contains("&lt;script&gt;") && !page.contains("<script") && page.contains(#"value="anna""#))
    for name in ["", "..", "a b", "é", "<b>", String(repeating: "a", count: 33)] {
      #expect(app.logIn(name) == nil, "\(name)")
    }
    #expect(app.accounts.users.count == 1)
  }

  @Test func limitsHold() throws {
    let app = try App()
    for index in 0..<TrialAccounts.usersMaximum {
      #expect(app.logIn("user\(index)") != nil)
    }
    #expect(app.logIn("another") == nil)
    #expect(try #require(app.logIn("user0")).contains("error=temporarily_unavailable"))
    app.now += TrialAccounts.codeSeconds + 1
    for index in 0...TrialAccounts.appsPerUserMaximum {
      app.login["client_id"] = "app\(index)"
      let grant = [
        "grant_type": "authorization_code", "code": try app.code("user0"), "client_id": "app\(index)",
      ]
      let token = try app.tokens(grant).json["access_token"]
      let body = #"{"mailbox_id":"\#(mailbox)"}"#
      let status = app.call(.post, "/accounts/oauth/mailbox", body, token: token).status
      #expect(status == (index < TrialAccounts.appsPerUserMaximum ? 204 : 400))
    }
    #expect(app.accounts.document.count < TrialAccounts.documentBytesMaximum)
  }

  @Test func refusesOtherRequests() throws {
    let app = try App()
    for (method, path, status) in [
      (HTTPMethod.get, "/accounts/oauth/token", 405), (.post, "/accounts/.well-known/jwks.json", 405),
      (.delete, App.authorize, 400), (.get, "/accounts/", 404), (.get, "/accounts/v1/users/%ff/keys/x", 400),
    ] {
      #expect(app.send(method, path).status == status, "\(method) \(path)")
    }
    for body in [
      "", "grant_type=password", "grant_type=%zz", "a=1&a=1" + String(repeating: "&a=1", count: 40),
    ] {
      #expect(app.send(.post, "/accounts/oauth/token", body).status == 400)
    }
  }

  @Test func usersAndKeysSurvivePowerCuts() async throws {
    let login = "\(App.authorize)?\(App.form(try App().login))"
    func open(_ files: any FileSystem) async throws -> TrialAccountsHandler {
      let files = AsyncFileSystem(files, pool: DiskBlobStoreTests.pool, whenFull: .wait)
      return try await TrialAccountsHandler.open("/trial-accounts.json", files: files, .init())
    }
    func page(_ handler: TrialAccountsHandler, _ target: String) async throws -> String {
      let request = HTTPRequestHead(.get, target, authority: "localhost")
      let response = try await handler.response(to: request, ByteBuffer(), now: 1000)
      guard case .bytes(let bytes) = response.body else { return "" }
      return String(decoding: [UInt8](bytes), as: UTF8.self)
    }
    for run in CrashExplorer(of: SimulatedFileSystem(model: .hostile)) {
      var users: [String] = []
      var keys: String? = nil
      try await run.attempt {
        let handler = try await open(run.files)
        keys = try await page(handler, "/accounts/.well-known/jwks.json")
        for user in ["anna", "ben"] {
          let request = HTTPRequestHead(.post, login, authority: "localhost")
          _ = try await handler.response(to: request, ByteBuffer("user=\(user)"), now: 1000)
          users.append(user)
        }
      }
      for survivor in run.survivors() {
        let handler = try await open(survivor.files)
        let text = try await page(handler, login)
        #expect(users.allSatisfy { text.contains("value=\"\($0)\"") }, "\(survivor)")
        let survived = try await page(handler, "/accounts/.well-known/jwks.json")
        #expect(keys == nil || survived == keys, "\(survivor)")
      }
    }
  }

  @Test func refusesMalformedFiles() throws {
    let secret = String(repeating: "A", count: 43)
    let valid = #"{"version":1,"secret":"\#(secret)","users":{"anna":{"notes":"\#(mailbox)"}}}"#
    let accounts = try TrialAccounts(parsing: ByteBuffer(valid).readable)
    #expect(accounts.users == ["anna": ["notes": mailbox]])
    for (part, other) in [
      ("1", "2"), (secret, "AAAA"), (secret, "?"), ("anna", "Anna"), (mailbox, "a1"),
      ("{\"notes", "[{\"notes"),
      (#""secret""#, #""Secret""#), ("}}}", "}}"),
    ] {
      let document = ByteBuffer(String(valid.replacing(part, with: other, maxReplacements: 1)))
      #expect(throws: CryptoError.self, "\(other)") { try TrialAccounts(parsing: document.readable) }
    }
  }
}
