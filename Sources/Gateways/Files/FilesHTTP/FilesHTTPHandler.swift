import Core
import Disk
import EventLog
public import FileInterface
public import FilesProtocol
public import HTTP
public import HTTPServer
import Namespace
public import Observability
public import Runtime
import XML

/// The file system over HTTP: downloads, listings, WebDAV (RFC 4918) and resumable uploads (tus 1.0).
public final class FilesHTTPHandler: HTTPHandler, FilesResponder {
  public struct Configuration: Sendable {
    /// Larger uploads are refused before their content is sent.
    public var fileBytesMaximum: UInt64
    /// The time after its last change at which an unfinished upload is removed.
    public var uploadsKept: Duration
    /// Nil on a single node.
    public var content: (any ContentNode)?
    var checksPermissions = true

    public init(fileBytesMaximum: UInt64, uploadsKept: Duration) {
      self.fileBytesMaximum = fileBytesMaximum
      self.uploadsKept = uploadsKept
    }
  }

  private static let readingMethods = ["OPTIONS", "GET", "HEAD", "PROPFIND"]
  private static let changingMethods = [
    "PUT", "POST", "DELETE", "MKCOL", "COPY", "MOVE", "PROPPATCH", "LOCK", "UNLOCK",
  ]

  let configuration: Configuration
  let files: any WebDAVOperations
  let time: any TimeSource
  let staging: StagingDirectory
  /// Held from the evaluation of a request's conditions to its change.
  let paths = KeyedMutex<ResourcePath>()
  let contentMemory = MemoryBudget(bytesMaximum: Batch.totalContentBytes)
  let users: @Sendable (String) -> FileUser?

  /// - Parameter users: returns the user of a name. It is called for each request.
  public init(
    _ configuration: Configuration, files: any WebDAVOperations, time: any TimeSource, logger: Logger,
    users: @escaping @Sendable (_ name: String) -> FileUser?
  ) {
    self.configuration = configuration
    self.files = files
    self.time = time
    self.users = users
    staging = StagingDirectory(
      files: files, paths: paths, time: time, logger: logger, started: time.wall,
      kept: configuration.uploadsKept)
  }

  /// Removes expired uploads, and what a crash left of others. To be called periodically.
  public func removeExpiredUploads() async { await staging.removeExpired() }

  public func respond(to exchange: inout Exchange) async throws(HTTPError) {
    try await RequestBarrier.scope { () async throws(HTTPError) in
      try await answer(&exchange) { try await route(&$0) }
    }
  }

  /// Returns nil if the response was sent.
  private func route(_ exchange: inout Exchange) async throws -> HTTPResponse? {
    let head = exchange.request
    let method = head.method.name
    // Clients send OPTIONS before they have credentials. The response is the same for all paths.
    if head.method == .options { return options }
    let user = try authenticate(head)
    exchange.identify(user: user.name)
    CurrentRequest.attribute(to: user.name)
    let request = try FileRequest(head, path: try ResourcePath(parsing: head.path), user: user, server: self)
    if user.role == .readonly && (Self.changingMethods.contains(method) || request.path.isStaging) {
      throw HTTPError.forbidden("the user may only read")
    }
    if request.path.isStaging {
      let length = exchange.bodyLength
      return try await request.continueUpload(length) { try await exchange.nextChunk() }
    }
    switch method {
    case "GET", "HEAD": try await request.get(&exchange)
    case "PROPFIND": try await request.findProperties(&exchange)
    case "PUT": return try await request.put(&exchange)
    case "POST": return try await request.createUpload()
    case "DELETE": return try await request.delete()
    case "MKCOL": return try await request.makeCollection(&exchange)
    case "COPY": return try await request.copy()
    case "MOVE": return try await request.move()
    case "PROPPATCH": return try await request.patchProperties(try await exchange.xmlBody())
    case "LOCK": return try await request.lock(try await exchange.xmlBody())
    case "UNLOCK": return try await request.unlock()
    default: throw Self.notAllowed(head.method)
    }
    return nil
  }

  private var options: HTTPResponse {
    HTTPResponse(
      fields: [
        "Allow": (Self.readingMethods + Self.changingMethods).joined(separator: ", "), "DAV": "1, 2, 3",
        "MS-Author-Via": "DAV", "Tus-Version": Upload.version,
        "Tus-Extension": "creation,termination,expiration",
        "Tus-Max-Size": "\(configuration.fileBytesMaximum)",
      ])
  }

  static func notAllowed(_ method: HTTPMethod) -> HTTPError {
    .methodNotAllowed(
      (readingMethods + changingMethods).compactMap { HTTPMethod($0) }.filter { $0 != method })
  }
}

/// The part of the port that a follower has too.
protocol FilesResponder: Sendable {
  var time: any TimeSource { get }
  var users: @Sendable (String) -> FileUser? { get }
  /// The content that downloads and copies hold. Beyond it they go on in small parts.
  var contentMemory: MemoryBudget { get }
}

extension FilesResponder {
  /// - Parameter route: returns nil if it has sent the response.
  func answer(_ exchange: inout Exchange, route: (inout Exchange) async throws -> HTTPResponse?)
    async throws(HTTPError)
  {
    // Browsers run no scripts of users' files, and shared caches keep nothing.
    var fields: HTTPFields = [
      "Content-Security-Policy": "sandbox",
      "Cache-Control": "private, no-cache",
    ]
    if exchange.request.fields.contains("tus-resumable") { fields.append("Tus-Resumable", Upload.version) }
    exchange.fields.append(fields)
    do {
      if let response = try await route(&exchange) { try await exchange.respond(response) }
    } catch {
      // Operations of a cancelled request fail, which is not a fault of the server.
      if Task.isCancelled { throw .connectionLost(.cancelled) }
      var failure = HTTPError(mapping: error)
      failure.fields.append(fields)
      throw failure
    }
  }

  func authenticate(_ head: HTTPRequestHead) throws(HTTPError) -> FileUser {
    guard let credentials = head.fields["authorization"].flatMap({ BasicCredentials(parsing: $0) }),
      let user = users(credentials.name), credentials.authenticate(user)
    else { throw Self.unauthorized }
    return user
  }

  /// Ends a transfer whose user has been revoked since it began.
  func checkNotRevoked(_ user: FileUser) throws(HTTPError) {
    if users(user.name)?.key != user.key { throw Self.unauthorized }
  }

  private static var unauthorized: HTTPError {
    HTTPError(
      401, code: "unauthorized", "a user's name and key are required",
      fields: ["WWW-Authenticate": "Basic realm=\"Varve\", charset=\"UTF-8\""])
  }
}

extension Exchange {
  /// Nil for an empty body.
  mutating func xmlBody() async throws(HTTPError) -> XMLNode? {
    let body = try await decodedBody(limit: XMLNode.Limit.bytes)
    return body.isEmpty ? nil : try XMLNode(parsing: body)
  }
}

extension HTTPError {
  static var preconditionFailed: HTTPError {
    HTTPError(412, code: "precondition_failed", "a precondition of the request failed")
  }

  static func forbidden(_ explanation: String) -> HTTPError { HTTPError(403, code: "forbidden", explanation) }

  static func conflict(_ explanation: String) -> HTTPError { HTTPError(409, code: "conflict", explanation) }

  /// An error with one of WebDAV's precondition codes (RFC 4918 section 16).
  init(_ status: HTTPStatus, condition: String, href: String? = nil) {
    self.init(status, code: condition.split(separator: "-").joined(separator: "_"), condition)
    let detail = XMLNode.dav(condition, href.map { [.dav("href", text: $0)] } ?? [])
    representation = Representation(
      contentType: XMLNode.contentType, body: XMLNode.dav("error", [detail]).document)
  }

  init(mapping error: any Error) {
    guard let failure = error as? FileOperationError else {
      self = .response(to: error)
      return
    }
    let status: HTTPStatus =
      switch failure.number {
      case .notFound, .stale: 404
      case .accessDenied, .notPermitted, .readOnly, .notSupported: 403
      case .exists, .notEmpty, .isDirectory, .notDirectory, .invalid, .tooManyLinks: 409
      case .fileTooBig: 413
      case .nameTooLong: 414
      case .busy: 423
      case .tooManyOpenFiles, .interrupted, .wouldBlock: 503
      case .noSpace, .quotaExceeded: 507
      default: 500
      }
    self.init(status, code: failure.number.name.lowercasedASCII, "\(failure.number)", cause: failure)
  }
}
