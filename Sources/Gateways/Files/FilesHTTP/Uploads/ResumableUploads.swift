public import Core
public import FileInterface
import FilesProtocol
import HTTP
import HTTPServer
public import Namespace
public import Observability
public import Runtime

/// The uploads of the tus protocol for callers within the node, which pass over the permissions of files. Call it on an event loop.
public struct ResumableUploads: Sendable {
  public struct Progress: Sendable {
    public let id: UUID
    /// The bytes that are durable. Once these are all, the file has its name.
    public let offset: UInt64
    public let length: UInt64
  }

  private let handler: FilesHTTPHandler
  private let user: FileUser

  /// - Parameter owner: the owner of new files.
  public init(
    _ configuration: FilesHTTPHandler.Configuration, files: any WebDAVOperations, owner: Caller,
    time: any TimeSource, logger: Logger
  ) {
    // Basic authentication cannot carry a name with a colon, so no client of the HTTP port reaches these uploads.
    let user = FileUser(name: "varve:admin", actingAs: owner)
    var settings = configuration
    settings.checksPermissions = false
    handler = FilesHTTPHandler(settings, files: files, time: time, logger: logger) { _ in user }
    self.user = user
  }

  /// Begins an upload into an existing directory.
  public func create(_ names: [ByteBuffer], length: UInt64, replaces: Bool) async throws -> Progress {
    let path = try names.reduce(ResourcePath()) { try $0.appending(checking: $1) }
    var fields: HTTPFields = ["Upload-Length": "\(length)"]
    if !replaces { fields.append("If-None-Match", "*") }
    let response = try await request(.post, path, fields).createUpload()
    let name = response.fields["location"]?.split(separator: "/").last
    return progress(of: name.flatMap { UUID(String($0)) }, in: response)
  }

  public func progress(of id: UUID) async throws -> Progress {
    progress(of: id, in: try await send(.head, to: id))
  }

  /// Appends the bytes of `content` until it returns nil. If it throws, the bytes before are kept.
  public func append(to id: UUID, at offset: UInt64, content: () async throws -> ByteBuffer?) async throws
    -> Progress
  {
    let fields: HTTPFields = [
      "Upload-Offset": "\(offset)", "Content-Type": "application/offset+octet-stream",
    ]
    return progress(of: id, in: try await send(.patch, to: id, fields, content))
  }

  public func remove(_ id: UUID) async throws { _ = try await send(.delete, to: id) }

  /// Removes expired uploads, including those of the HTTP port. To be called periodically.
  public func removeExpired() async { await handler.removeExpiredUploads() }

  private func send(
    _ method: HTTPMethod, to id: UUID, _ fields: HTTPFields = HTTPFields(),
    _ body: () async throws -> ByteBuffer? = { nil }
  ) async throws -> HTTPResponse {
    guard let directory = try await handler.staging.find() else { throw HTTPError.notFound("no such upload") }
    return try await request(method, StagedFile(id: id, directory: directory).path, fields).continueUpload(
      .unknown, body: body)
  }

  private func request(_ method: HTTPMethod, _ path: ResourcePath, _ fields: HTTPFields) throws -> FileRequest
  {
    var fields = fields
    fields.append("Tus-Resumable", Upload.version)
    let head = HTTPRequestHead(method, path.href(), authority: "localhost", fields: fields)
    return try FileRequest(head, path: path, user: user, server: handler)
  }

  private func progress(of id: UUID?, in response: HTTPResponse) -> Progress {
    guard let id, let offset = UInt64(response.fields["upload-offset"] ?? ""),
      let length = UInt64(response.fields["upload-length"] ?? "")
    else { preconditionFailure("the responses of tus report the progress") }
    return Progress(id: id, offset: offset, length: length)
  }
}
