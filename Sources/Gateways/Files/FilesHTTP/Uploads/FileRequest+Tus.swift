import Core
import Disk
import FileInterface
import FilesProtocol
import HTTP
import HTTPServer
import Namespace
import Runtime

/// The stored record of a resumable upload: lines of text, as none of the values can have a line feed.
struct Upload: Sendable {
  static let version = "1.0.0"
  static let attribute = ByteBuffer("trusted.upload")
  /// Has the inode number of the content, until that is known to be at its destination.
  static let pendingAttribute = ByteBuffer("trusted.upload.pending")
  /// Fields of the creating request that are evaluated again when the file gets its name.
  private static let conditionFields: [StaticString] = [
    "if", "if-match", "if-none-match", "if-unmodified-since",
  ]

  let length: UInt64
  /// The escaped name of the user.
  let user: String
  let metadata: String
  /// The request that the upload stands for.
  let put: HTTPRequestHead

  init(length: UInt64, to path: ResourcePath, metadata: String, for request: FileRequest) {
    self.length = length
    self.metadata = metadata
    user = PercentEncoding.encode(request.user.name)
    let conditions = Self.conditionFields.map { request.head.fields[$0] ?? "" }
    put = Self.put(path.href(), authority: request.head.authority ?? "", conditions)
  }

  init?(parsing record: ByteBuffer) {
    let lines = record.lossyText.split(separator: "\n", omittingEmptySubsequences: false).map { String($0) }
    guard lines.count == 5 + Self.conditionFields.count, let length = UInt64(lines[0]),
      let path = try? ResourcePath(parsing: lines[3])
    else { return nil }
    self.length = length
    user = lines[1]
    metadata = lines[2]
    put = Self.put(path.href(), authority: lines[4], Array(lines[5...]))
  }

  private static func put(_ href: String, authority: String, _ conditions: [String]) -> HTTPRequestHead {
    var fields = HTTPFields()
    for (name, value) in zip(conditionFields, conditions) where !value.isEmpty { fields.append(name, value) }
    return HTTPRequestHead(.put, href, authority: authority, fields: fields)
  }

  var record: ByteBuffer {
    let lines = ["\(length)", user, metadata, put.path, put.authority ?? ""]
    return ByteBuffer((lines + Self.conditionFields.map { put.fields[$0] ?? "" }).joined(separator: "\n"))
  }
}

/// Resumable uploads: tus 1.0 with the extensions creation, termination and expiration.
extension FileRequest {
  private struct UploadState {
    let upload: Upload
    let record: FileAttributes
    /// Nil once the upload is finished.
    let content: FileAttributes?
  }

  private var staging: StagingDirectory { server.staging }

  /// POST to a file, or to a directory with the metadata `filename`.
  func createUpload() async throws -> HTTPResponse {
    try checkTusVersion()
    let length = try number("Upload-Length")
    if length > server.configuration.fileBytesMaximum {
      throw HTTPError(413, code: "upload_too_large", "Upload-Length exceeds Tus-Max-Size")
    }
    let metadata = head.fields["upload-metadata"] ?? ""
    let name = try UploadMetadata(parsing: metadata).values["filename"]
    var destination = path
    if try await find(path)?.isDirectory == true || head.path.hasSuffix("/") {
      guard let name else {
        throw HTTPError.badRequest(
          code: "no_filename", "an upload to a directory needs the metadata filename")
      }
      destination = try path.appending(checking: name)
    }
    let upload = Upload(length: length, to: destination, metadata: metadata, for: self)
    let entry = try await request(of: upload).writableEntry()
    let staged = try await staging.name()
    let file = try await staging.create(staged, for: entry, access(of: entry))
    do {
      try await files.closing(file) { try await files.checkSpace(forUploadOf: length, to: file.handle) }
      let record = try await files.create(
        NewNode(.file, mode: 0o600), as: staged.recordName, in: staged.directory, as: .root)
      try await files.setExtendedAttribute(
        Upload.attribute, to: upload.record, .create, of: record.inode, as: .root)
      try await files.setExtendedAttribute(
        Upload.pendingAttribute, to: ByteBuffer("\(file.attributes.inode.rawValue)"), .create,
        of: record.inode, as: .root)
      var response = try await progress(of: staged, status: 201)
      response.fields.append("Location", staged.path.href())
      return response
    } catch {
      await staging.abandon(staged)
      throw error
    }
  }

  /// A request to the URL of an upload.
  func continueUpload(_ bodyLength: HTTPBodyLength, body: () async throws -> ByteBuffer?) async throws
    -> HTTPResponse
  {
    guard path.names.count == 2, let id = UUID(path.name.lossyText), let directory = try await staging.find()
    else { throw HTTPError.forbidden("the name is reserved for uploads") }
    try checkTusVersion()
    let staged = StagedFile(id: id, directory: directory)
    switch head.fields["x-http-method-override"] ?? head.method.name {
    case "HEAD": return try await progress(of: staged, status: 200)
    case "PATCH":
      try await append(to: staged, announcedLength ?? bodyLength, body)
      return try await progress(of: staged, status: 204)
    case "DELETE":
      try await withState(of: staged) { _ in try await staging.remove(staged) }
      return HTTPResponse(204)
    default: throw HTTPError.methodNotAllowed([.options, .head, .patch, .delete])
    }
  }

  private func checkTusVersion() throws(HTTPError) {
    if head.fields["tus-resumable"] == Upload.version { return }
    throw HTTPError(
      412, code: "tus_version", "uploads need Tus-Resumable: \(Upload.version)",
      fields: ["Tus-Version": Upload.version])
  }

  private func number(_ name: StaticString) throws(HTTPError) -> UInt64 {
    guard let text = head.fields[name], text.utf8.allSatisfy(HTTPByte.isDigit), let number = UInt64(text)
    else {
      throw .badRequest(code: "malformed_number", "\(name) must be a number")
    }
    return number
  }

  private func request(of upload: Upload) throws(HTTPError) -> FileRequest {
    try FileRequest(upload.put, path: try ResourcePath(parsing: upload.put.path), user: user, server: server)
  }

  /// Runs `body` while no other request uses the upload. Those of other users do not exist.
  private func withState<Output>(
    of staged: StagedFile, _ body: (UploadState) async throws -> Output
  ) async throws -> Output {
    try await server.paths.withLock(staged.path) {
      guard let record = try await files.find(staged.recordName, in: staged.directory, as: .root),
        let stored = try await files.findAttribute(Upload.attribute, of: record.inode),
        let upload = Upload(parsing: stored), upload.user == PercentEncoding.encode(user.name)
      else { throw HTTPError.notFound("no such upload") }
      let content = try await files.find(staged.contentName, in: staged.directory, as: .root)
      if staging.expiry(of: content ?? record) <= server.time.earliest {
        throw HTTPError.notFound("the upload has expired")
      }
      if content == nil,
        let pending = try await files.findAttribute(Upload.pendingAttribute, of: record.inode)
      {
        // Either the node stopped right after the rename, or the content has been deleted.
        guard let file = try await find(try request(of: upload).path),
          pending == ByteBuffer("\(file.inode.rawValue)")
        else { throw HTTPError.notFound("the content of the upload was deleted") }
      }
      return try await body(UploadState(upload: upload, record: record, content: content))
    }
  }

  /// The mutex is not held while the body is awaited, so that a dead connection does not keep its client from resuming.
  /// Instead each batch is appended only if the content still ends where it begins.
  private func append(
    to staged: StagedFile, _ bodyLength: HTTPBodyLength, _ body: () async throws -> ByteBuffer?
  ) async throws {
    guard head.fields["content-type"].flatMap({ MediaType($0) })?.essence == "application/offset+octet-stream"
    else {
      throw HTTPError(415, code: "unsupported_media_type", "the body must be application/offset+octet-stream")
    }
    let start = try number("Upload-Offset")
    let mismatch = HTTPError(409, code: "offset_mismatch", "Upload-Offset is not the end of the upload")
    let (length, file) = try await withState(of: staged) { state -> (UInt64, OpenedFile?) in
      let length = state.upload.length
      if state.content?.size ?? length != start { throw mismatch }
      try checkBody(bodyLength, maximum: length - min(start, length))
      guard let content = state.content else { return (length, nil) }
      let file = try await files.open(content.inode, .write, as: .root)
      return (length, file)
    }
    guard let file else { return }
    try await files.closing(file) {
      try await receive(at: start, end: length, from: body) { bytes, offset in
        if bytes.isEmpty { return }
        try await withState(of: staged) { state in
          if state.content?.size != offset { throw mismatch }
          try await files.write(bytes, to: file.handle, at: offset)
        }
      }
      // Failures of the disks are reported to handles that were open then.
      try await files.sync(file.handle)
    }
  }

  /// Reports the durable offset. An upload with all its bytes is finished first, also by HEAD after a crash or a refusal,
  /// because clients take that offset for success.
  private func progress(of staged: StagedFile, status: HTTPStatus) async throws -> HTTPResponse {
    try await withState(of: staged) { state in
      let upload = state.upload
      var fields: HTTPFields = [
        "Upload-Offset": "\(state.content?.size ?? upload.length)", "Upload-Length": "\(upload.length)",
        "Cache-Control": "no-store",
      ]
      if !upload.metadata.isEmpty { fields.append("Upload-Metadata", upload.metadata) }
      guard let content = state.content else { return HTTPResponse(status, fields: fields) }
      let file = try await files.open(content.inode, .read, as: .root)
      try await files.closing(file) { try await files.sync(file.handle) }
      if content.size < upload.length {
        fields.append("Upload-Expires", HTTPDate.text(seconds: staging.expiry(of: content).seconds))
      } else {
        // The record stays for clients that miss this response.
        _ = try await files.setAttributes(
          AttributeChange(modified: .now), of: state.record.inode, through: nil, as: .root)
        let put = try request(of: upload)
        _ = try await server.paths.withLock(put.path) {
          try await put.replaceContent(with: staged, content.inode)
        }
        if try await files.findAttribute(Upload.pendingAttribute, of: state.record.inode) != nil {
          try await files.removeExtendedAttribute(Upload.pendingAttribute, of: state.record.inode, as: .root)
        }
      }
      return HTTPResponse(status, fields: fields)
    }
  }
}
