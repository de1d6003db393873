import Core
import Crypto
import Database
public import HTTP
public import HTTPServer
import Identity
import JSON
import Projections
import Runtime
import Sync
public import SyncProtocol

/// The HTTP handler of a sync server. Only authenticated clients learn which paths exist.
public struct SyncHTTPHandler: HTTPHandler {
  let service: SyncService
  /// Nil disables files.
  let files: (any BlobStore)?
  /// Held from storing a content until its file is recorded, so that content and key come from the same upload.
  let uploads = KeyedMutex<BlobName>()
  /// Nil disables the identity provider.
  private let accounts: TrialAccountsHandler?

  /// The header fields of every response.
  private static let fields: HTTPFields = [
    "X-Protocol-Version": "1",
    "Access-Control-Allow-Origin": "*",
    "Access-Control-Allow-Methods": "GET, PUT, HEAD, POST, OPTIONS",
    "Access-Control-Allow-Headers":
      "Content-Type, Content-Length, Authorization, X-UCAN, X-Wrapped-DEK, X-Record-ID",
    "Access-Control-Expose-Headers": "X-Wrapped-DEK, ETag, Content-Length",
    "Access-Control-Max-Age": "86400",
  ]

  public init(_ service: SyncService, files: (any BlobStore)?, accounts: TrialAccountsHandler? = nil) {
    self.service = service
    self.files = files
    self.accounts = accounts
  }

  public func respond(to exchange: inout Exchange) async throws(HTTPError) {
    // Other websites may neither read the login page nor send its form.
    if let accounts, exchange.request.path == TrialAccounts.loginPath {
      return try await accounts.respond(to: &exchange)
    }
    exchange.fields.append(Self.fields)
    do {
      try await route(&exchange)
    } catch {
      // Without these fields browsers hide the response from their pages.
      var response = error
      response.fields.append(Self.fields)
      throw response
    }
  }

  private func route(_ exchange: inout Exchange) async throws(HTTPError) {
    if exchange.request.method == .options { return try await exchange.respond(HTTPResponse(204)) }
    if let accounts, TrialAccounts.serves(exchange.request.path) {
      return try await accounts.respond(to: &exchange)
    }
    switch exchange.request.path {
    case "/health": try await respondWithHealth(&exchange)
    case "/.well-known/jwks.json": try await respondWithKeys(&exchange)
    case "/api/v1/ws": try await service.hub.serveClient(&exchange, service)
    case "/api/v1/federation/ws": try await servePeer(&exchange)
    default:
      let credentials = try await credentials(exchange.request, on: exchange.loop)
      if exchange.request.path.hasPrefix(Self.federationPath) {
        return try await respondAboutPeers(to: &exchange)
      }
      guard let files, let file = FileReference(path: exchange.request.path) else {
        throw .refused(404, "not found")
      }
      try await respond(to: &exchange, about: file, in: files, credentials)
    }
  }

  // MARK: Without authentication

  private func respondWithHealth(_ exchange: inout Exchange) async throws(HTTPError) {
    do {
      // Any query will do.
      _ = try await service.spaces.read { tables throws(DatabaseError) in
        try await SyncQueries(tables).space(SpaceID(.zero))
      }
    } catch {
      var response = HTTPError(503, code: "unavailable", "database unavailable", cause: error)
      response.representation = .init(
        contentType: "application/json",
        body: ByteBuffer(#"{"status":"unhealthy","error":"database unavailable"}"#))
      throw response
    }
    var writer = JSONWriter()
    writer.beginObject()
    writer.key("status")
    writer.string("healthy")
    if service.federation.isEnabled || !service.federation.trust.domains.isEmpty {
      writer.key("federation")
      writer.beginObject()
      writer.key("enabled")
      writer.bool(true)
      writer.key("peer_count")
      writer.integer(service.federation.trust.domains.count)
      writer.key("connections")
      writer.integer(service.hub.peerConnections)
      writer.endObject()
    }
    writer.endObject()
    try await exchange.respond(HTTPResponse(contentType: "application/json", body: writer.finish()))
  }

  /// Responds with the JWKS of this server's federation keys.
  private func respondWithKeys(_ exchange: inout Exchange) async throws(HTTPError) {
    let keys: [StoredFederationKey]
    do {
      keys = try await service.spaces.read { tables throws(DatabaseError) in
        try await SyncQueries(tables).federationKeys()
      }
    } catch {
      throw .refused(500, "internal error", cause: error)
    }
    var published: [(id: PeerKeyID, key: Ed25519.PublicKey)] = []
    for key in keys {
      do {
        published.append((PeerKeyID(key.id), try Ed25519.PublicKey(key.publicKey.readable)))
      } catch {
        throw .refused(500, "internal error", cause: error)
      }
    }
    var response = HTTPResponse(contentType: "application/json", body: PeerKeyDocument.json(published))
    response.fields.append("Cache-Control", "public, max-age=3600, stale-while-revalidate=86400")
    try await exchange.respond(response)
  }

  // MARK: Authentication

  private func credentials(
    _ request: HTTPRequestHead, on loop: EventLoop
  ) async throws(HTTPError) -> SpaceAuthorizer.Credentials {
    let identity: Identity
    let token = try Self.wrapProblems { () throws(HTTPProblem) in
      try Authorization.token(in: request.fields["authorization"])
    }
    do {
      identity = try await service.identity(of: token)
    } catch {
      // Clients end the session of the user after 401.
      throw .refused(error == .unavailable ? 503 : 401, error.httpText)
    }
    let ucan = try Self.wrapProblems { () throws(HTTPProblem) in
      try Authorization.ucan(in: request.fields["x-ucan"])
    }
    return SpaceAuthorizer.Credentials(identity: identity, ucan: ucan, loop: loop)
  }

  private static func wrapProblems<Output>(
    _ parse: () throws(HTTPProblem) -> Output
  ) throws(HTTPError) -> Output {
    do { return try parse() } catch { throw .refused(401, error.error) }
  }
}

extension HTTPError {
  /// An error response in the form that clients of the protocol expect.
  static func refused(_ status: HTTPStatus, _ message: String, cause: (any Error)? = nil) -> HTTPError {
    var error = HTTPError(status, code: "refused", message, cause: cause)
    error.representation = Representation(
      contentType: "application/json", body: HTTPProblem(message).json)
    return error
  }
}

extension SyncHTTPHandler {
  static let federationPath = "/api/v1/federation/"

  /// Upgrades the connection of another server, which has to sign its request.
  func servePeer(_ exchange: inout Exchange) async throws(HTTPError) {
    try ConnectionHub.checkSubprotocol(of: exchange.request)
    guard service.federation.isEnabled else { return try await exchange.respond(HTTPResponse(404)) }
    let now = exchange.loop.time.wall.seconds
    let peer: PeerDomain
    do {
      peer = try service.federation.peer(sending: exchange.request, now: now)
    } catch {
      var response = HTTPError(HTTPStatus(error.status), code: "peer", error.text, cause: error)
      response.representation = .init(contentType: "text/plain", body: ByteBuffer(error.text))
      throw response
    }
    try await service.hub.servePeer(&exchange, peer, service)
  }

  /// Responds with the trusted servers, or with the usage of one of them.
  func respondAboutPeers(to exchange: inout Exchange) async throws(HTTPError) {
    guard service.federation.isEnabled else { return try await exchange.respond(HTTPResponse(404)) }
    guard [.get, .head].contains(exchange.request.method) else { throw .methodNotAllowed([.get, .head]) }
    let segments = try exchange.request.pathSegments().dropFirst(3)
    let domains = service.federation.trust.domains
    switch (segments.first, segments.count) {
    case ("trusted", 1):
      var writer = JSONWriter()
      writer.beginObject()
      writer.key("domains")
      writer.beginArray()
      for domain in domains { writer.string(domain.name) }
      writer.endArray()
      writer.endObject()
      try await exchange.respond(HTTPResponse(contentType: "application/json", body: writer.finish()))
    case ("status", 2):
      guard let peer = segments.last.flatMap({ PeerDomain(canonicalizing: $0) }), domains.contains(peer)
      else {
        throw .refused(404, "not found")
      }
      let status = try await status(of: peer, at: exchange.loop.time.wall.milliseconds)
      try await exchange.respond(HTTPResponse(contentType: "application/json", body: status))
    default: throw .refused(404, "not found")
    }
  }

  private func status(of peer: PeerDomain, at now: Int64) async throws(HTTPError) -> ByteBuffer {
    // Connecting servers are identified by their host, without a port.
    let (host, current) = (peer.host, service.hub.usage(of: peer.host))
    let hourly = try await read { view throws(DatabaseError) in
      try await view.usage(of: host.name, at: now)?.usage ?? PeerUsage(of: host.name)
    }
    var writer = JSONWriter()
    writer.beginObject()
    writer.key("domain")
    writer.string(peer.name)
    let numbers = [
      ("connections", current.connections), ("spaces", current.spaces),
      ("records_this_hour", hourly.records),
      ("bytes_this_hour", hourly.bytes), ("invitations_this_hour", hourly.invitations),
    ]
    for (name, number) in numbers {
      writer.key(name)
      writer.integer(number)
    }
    writer.endObject()
    return writer.finish()
  }
}

/// Extracts credentials from the header fields of an HTTP request.
public enum Authorization {
  /// The access token in the `Authorization` field.
  ///
  /// - Throws: the body of the response, with status 401.
  public static func token(in field: String?) throws(HTTPProblem) -> String {
    guard let field else { throw HTTPProblem("missing authorization") }
    guard field.hasPrefix("Bearer "), field.utf8.allSatisfy({ $0 < 0x80 }) else {
      throw HTTPProblem("invalid authorization header format")
    }
    let token = field.dropFirst(7)
    if token.isEmpty { throw HTTPProblem("missing authorization token") }
    return String(token)
  }

  /// The UCAN in the `X-UCAN` field; nil when there is none. To be called after the access token is verified.
  ///
  /// - Throws: the body of the response, with status 401.
  public static func ucan(in field: String?) throws(HTTPProblem) -> String? {
    guard let field, !field.isEmpty else { return nil }
    guard field.utf8.count <= UCAN.bytesMaximum else { throw HTTPProblem("X-UCAN header too large") }
    return field
  }
}
