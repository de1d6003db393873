import Core
import Crypto
import Database
import Disk
public import HTTP
public import HTTPServer
import Identity
import JSON
import Observability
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
    "Access-Control-Allow-Methods": "GET, PUT, HEAD, POST, DELETE, OPTIONS",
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
  private static let federationPath = "/api/v1/federation/"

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
  private func respondAboutPeers(to exchange: inout Exchange) async throws(HTTPError) {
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
    let host = peer.host
    let current = service.hub.usage(of: peer.host)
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

// MARK: Files

extension SyncHTTPHandler {
  /// Handles a request about a file.
  ///
  /// An upload first stores the content durably, and then records the file in the log. When the server stops
  /// in between, a repeated upload replaces the content, because it may be encrypted with another key. The first upload may
  /// still be running on another node, so the repeated upload claims the file in the log before it replaces anything.
  func respond(
    to exchange: inout Exchange, about reference: FileReference, in files: any BlobStore,
    _ credentials: SpaceAuthorizer.Credentials
  ) async throws(HTTPError) {
    let method = exchange.request.method
    guard [.get, .head, .put, .delete].contains(method) else {
      throw .methodNotAllowed([.get, .head, .put, .delete])
    }
    guard credentials.identity.scopes.contains(.files) else { throw .refused(403, "files scope required") }
    guard let space = SpaceID(named: reference.space) else { throw .refused(400, "invalid space ID") }
    guard let file = UUID(reference.file) else { throw .refused(400, "invalid file ID") }
    let blob = BlobName(space: space.uuid, file: file)
    if method == .get || method == .head {
      return try await send(blob, of: space, files, &exchange, credentials)
    }
    let caller: SyncCaller
    do {
      caller = try await service.authorizer.open(space, toChange: credentials)
    } catch {
      throw .refused(error, missing: "space not found")
    }
    if method == .put { return try await store(blob, in: space, files, &exchange, by: caller) }
    _ = try await submit(.deleteFile(file), in: space, by: caller)
    try await exchange.respond(HTTPResponse(204))
  }

  // MARK: Reading

  private func send(
    _ blob: BlobName, of space: SpaceID, _ files: any BlobStore, _ exchange: inout Exchange,
    _ credentials: SpaceAuthorizer.Credentials
  ) async throws(HTTPError) {
    do {
      _ = try await service.authorizer.open(space, toRead: credentials)
    } catch {
      throw .refused(error, missing: "file not found")
    }
    guard let file = try await find(blob.file, in: space), let key = file.key else {
      throw .refused(404, "file not found")
    }
    guard let content = try await intactContent(of: blob, bytes: file.size, in: files) else {
      throw .refused(500, "the content of the file is missing or damaged: upload it again")
    }
    let tag = EntityTag(file.id.text())
    let fields: HTTPFields = ["X-Wrapped-DEK": Base64.standard.encode(key.readable)]
    if exchange.request.method == .head {
      var head = HTTPResponseHead(200, fields: fields)
      head.fields.append("Content-Type", Self.contentType)
      head.fields.append("ETag", "\(tag)")
      try await exchange.start(head, length: .exactly(file.size))
      return try await exchange.finish()
    }
    switch content {
    case .file(let open, let bytes):
      guard let descriptor = open.kernelDescriptor else { preconditionFailure("contents are in real files") }
      var response = FileResponse(
        descriptor: descriptor, size: Int64(bytes), contentType: Self.contentType,
        validators: HTTPValidators(entityTag: tag))
      response.fields = fields
      try await exchange.respond(file: response)
      // The descriptor is closed with the last reference to the file.
      withExtendedLifetime(open) {}
    case .remote(let bytes, let read):
      try await send(bytes, read, tag, fields, &exchange)
    }
  }

  /// Opens the content of a recorded file. Logs it and returns nil if it is missing or has another size.
  private func intactContent(
    of blob: BlobName, bytes: Int, in files: any BlobStore
  ) async throws(HTTPError) -> BlobContent? {
    let content = try await Self.wrapErrors { () async throws(BlobError) in try await files.content(of: blob)
    }
    if content?.bytes == bytes { return content }
    service.logger.error(
      "the content of a file is missing or damaged: restore it from a backup, or upload it again",
      [
        "path": .string(blob.path), "expected": .string("\(bytes) bytes"),
        "found": .string(content.map { "\($0.bytes) bytes" } ?? "nothing"),
      ])
    return nil
  }

  private static let contentType = "application/octet-stream"
  /// Bytes of a remote content that are in memory at a time.
  private static let pieceBytes = 1 << 20

  /// Sends a remote content, or a range of it.
  private func send(
    _ bytes: Int, _ read: @Sendable (Range<Int>) async throws(BlobError) -> ByteBuffer, _ tag: EntityTag,
    _ fields: HTTPFields, _ exchange: inout Exchange
  ) async throws(HTTPError) {
    let validators = HTTPValidators(entityTag: tag)
    let now = exchange.loop.time.wall.seconds
    var head = HTTPResponseHead(200, fields: fields)
    head.fields.append("ETag", "\(tag)")
    switch HTTPConditions(exchange.request, validators, now: now) {
    case .hold: break
    case .notModified: return try await exchange.respond(HTTPResponse(304, fields: head.fields))
    case .failed: throw .refused(412, "precondition failed")
    }
    head.fields.append("Content-Type", Self.contentType)
    head.fields.append("Accept-Ranges", "bytes")
    var part = 0..<Int64(bytes)
    let counts = HTTPConditions.honorsRange(exchange.request, validators, now: now)
    switch ByteRangeSelection(counts ? exchange.request.fields["range"] : nil, length: Int64(bytes)) {
    // Several ranges are not worth several requests: the whole content is sent.
    case .whole, .parts: break
    case .part(let range):
      part = range
      head.status = 206
      head.fields.append("Content-Range", "bytes \(part.lowerBound)-\(part.upperBound - 1)/\(bytes)")
    case .unsatisfiable:
      var error = HTTPError.refused(416, "the file has no such part")
      error.fields.append("Content-Range", "bytes */\(bytes)")
      throw error
    }
    try await exchange.start(head, length: .exactly(part.count))
    for start in stride(from: Int(part.lowerBound), to: Int(part.upperBound), by: Self.pieceBytes) {
      let piece = start..<min(start + Self.pieceBytes, Int(part.upperBound))
      try await exchange.write(
        try await Self.wrapErrors { () async throws(BlobError) in try await read(piece) })
    }
    try await exchange.finish()
  }

  // MARK: Writing

  private func store(
    _ blob: BlobName, in space: SpaceID, _ files: any BlobStore, _ exchange: inout Exchange,
    by caller: SyncCaller
  ) async throws(HTTPError) {
    let fields = exchange.request.fields
    let upload: FileUpload
    do {
      upload = try FileUpload(
        recordID: fields["x-record-id"], wrappedKey: fields["x-wrapped-dek"],
        contentLength: fields["content-length"])
    } catch {
      throw .refused(HTTPStatus(error.status), error.problem.error)
    }
    if let existing = try await find(blob.file, in: space), !existing.isDeleted {
      guard existing.size == upload.size else { throw .refused(409, "the file exists with another size") }
      if try await intactContent(of: blob, bytes: existing.size, in: files) == nil {
        // A content that was encrypted again could not be read with the recorded key.
        guard existing.key == upload.key.bytes else {
          throw .refused(409, "the file exists with another key")
        }
        let writer = try await Self.wrapErrors { () async throws(BlobError) in try await files.replace(blob) }
        _ = try await finish(try await copy(upload, from: &exchange, to: writer))
        service.logger.info("the content of a file was repaired", ["path": .string(blob.path)])
      }
      return try await exchange.respond(HTTPResponse(204))
    }
    let hasRecord = try await read { view throws(DatabaseError) in
      try await view.hasRecord(upload.recordID, in: space)
    }
    guard hasRecord else { throw .refused(400, "record not found in this space") }
    var replaces = false
    let writer = try await Self.wrapErrors { () async throws(BlobError) -> any BlobWriter in
      if let writer = try await files.begin(blob, bytes: upload.size) { return writer }
      replaces = true
      return try await files.replace(blob)
    }
    let written = try await copy(upload, from: &exchange, to: writer)
    let file = NewFile(blob.file, of: upload.recordID, size: upload.size, key: upload.key)
    let isNew = try await uploads.withLock(blob) { [replaces] () async throws(HTTPError) in
      try await complete(written, as: file, replaces: replaces, in: space, by: caller)
    }
    try await exchange.respond(HTTPResponse(isNew ? 201 : 204))
  }

  /// Stores the content and records the file, unless a concurrent upload has done so.
  ///
  /// - Returns: false when the file was recorded before.
  private func complete(
    _ writer: any BlobWriter, as file: NewFile, replaces: Bool, in space: SpaceID, by caller: SyncCaller
  ) async throws(HTTPError) -> Bool {
    var writer = writer
    let existing: StoredFile?
    var mayStore = true
    do {
      if replaces { mayStore = try await submit(.claimFile(file), in: space, by: caller) }
      existing = try await find(file.id, in: space)
    } catch {
      await writer.abandon()
      throw error
    }
    if let existing, !existing.isDeleted {
      await writer.abandon()
      guard existing.size == file.size else { throw .refused(409, "the file exists with another size") }
      return false
    }
    if !mayStore { await writer.abandon() }
    guard mayStore, try await finish(writer) else {
      throw .refused(409, "another upload of the file has interfered: try again")
    }
    return try await submit(replaces ? .recordClaimedFile(file) : .recordFile(file), in: space, by: caller)
  }

  /// Claims, records or deletes a file in the log.
  ///
  /// - Returns: false when the file was recorded before.
  private func submit(
    _ change: SpaceChange, in space: SpaceID, by caller: SyncCaller
  ) async throws(HTTPError) -> Bool {
    do throws(CommandError<SyncError>) {
      return try await !service.spaces.submit(.change(space, change, by: caller)).reply.unchanged
    } catch {
      switch error {
      case .refused(.noRecord): throw .refused(400, "record not found in this space")
      case .refused(.noFile): throw .refused(404, "file not found")
      case .refused(.noSpace), .refused(.notPersonal): throw .refused(404, "space not found")
      case .refused(.staleKey), .refused(.wrongEpoch): throw .refused(409, "key generation stale")
      case .refused(.beingPurged):
        throw .refused(409, "an earlier file of this id is still being removed: try again")
      default: throw .refused(500, "internal error", cause: error)
      }
    }
  }

  /// Stores a content. Returns false when another upload has finished first.
  private func finish(_ writer: any BlobWriter) async throws(HTTPError) -> Bool {
    var writer = writer
    do {
      return try await writer.finish()
    } catch {
      await writer.abandon()
      throw .refused(500, "internal error", cause: error)
    }
  }

  /// Writes the body of a request, and returns the writer, which the caller finishes or abandons.
  private func copy(
    _ upload: FileUpload, from exchange: inout Exchange, to writer: any BlobWriter
  ) async throws(HTTPError) -> any BlobWriter {
    var writer = writer
    do throws(HTTPError) {
      var count = 0
      while let piece = try await exchange.nextChunk() {
        count += piece.count
        if count > upload.size { break }
        try await Self.wrapErrors { () async throws(BlobError) in try await writer.write(piece) }
      }
      guard count == upload.size else {
        throw HTTPError.refused(400, "Content-Length does not match request body length")
      }
      return writer
    } catch {
      await writer.abandon()
      throw error
    }
  }
}

extension SyncHTTPHandler {
  private func find(_ file: UUID, in space: SpaceID) async throws(HTTPError) -> StoredFile? {
    try await read { view throws(DatabaseError) in try await view.file(file, in: space) }
  }

  /// Reads from one snapshot of the tables.
  func read<Output: Sendable>(
    _ body: @escaping @Sendable (SyncQueries) async throws(DatabaseError) -> Output
  ) async throws(HTTPError) -> Output {
    do {
      return try await service.spaces.read { tables throws(DatabaseError) in
        try await body(SyncQueries(tables))
      }
    } catch {
      throw .refused(500, "internal error", cause: error)
    }
  }

  fileprivate static func wrapErrors<Output>(
    _ work: () async throws(BlobError) -> Output
  ) async throws(HTTPError) -> Output {
    do {
      return try await work()
    } catch {
      throw .refused(500, "internal error", cause: error)
    }
  }
}

extension HTTPError {
  /// - Parameter message: the text for a space that does not exist.
  fileprivate static func refused(_ error: AuthorizationError, missing message: String) -> HTTPError {
    switch error {
    case .noSpace: refused(404, message)
    case .missingUCAN: refused(401, "authorization required")
    case .denied: refused(403, "access denied")
    case .otherServer(let server): refused(421, "the space is on \(server)")
    case .unavailable: refused(500, "internal error")
    }
  }
}

/// The ids in the path of a file, which may be invalid.
struct FileReference {
  let space: String
  let file: String

  /// Parses `/api/v1/spaces/{space}/files/{file}`; nil for other paths.
  init?(path: String) {
    let parts = path.split(separator: "/", omittingEmptySubsequences: false)
    guard parts.count == 7, parts[0].isEmpty, parts[1...3] == ["api", "v1", "spaces"], parts[5] == "files"
    else { return nil }
    space = String(parts[4])
    file = String(parts[6])
  }
}
