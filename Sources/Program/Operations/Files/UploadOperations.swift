import AdminGateway
import CommandLine
import Core
import FileInterface
import FilesHTTP
import HTTP
import Node
import Observability
import Runtime

/// Uploads in several requests, which outlast a lost connection, a restart and a failover.
package enum UploadOperations {
  static let all: [AnyNodeOperation] = [create, append, cancel]

  package struct NewUpload: Codable, Sendable {
    let path: String
    let size: UInt64
    let replaces: Bool
  }

  package struct Piece: Codable, Sendable {
    let upload: String
    /// Null to find out the offset, without content.
    let offset: UInt64?

    package init(upload: String, offset: UInt64?) {
      self.upload = upload
      self.offset = offset
    }
  }

  struct UploadName: Codable, Sendable {
    let upload: String
  }

  package struct Progress: Codable, Sendable {
    let upload: String
    /// The bytes that are durable. Once this equals `size`, the file is at its path.
    let offset: UInt64
    let size: UInt64

    fileprivate init(_ progress: ResumableUploads.Progress) {
      upload = "\(progress.id)"
      offset = progress.offset
      size = progress.length
    }
  }

  private static let exampleID = "6b1f0c2e-2f0f-4b6c-9d58-0a7c52d6b7a1"
  private static let unknown = CommandFailure.notFound(
    "the upload does not exist, or has expired", hint: "begin it again")

  package static let create = NodeOperation(
    "files upload begin", .post, "/files/uploads", right: .node,
    "Begin a resumable upload into an existing directory.",
    example: NewUpload(path: "/holiday.mp4", size: 4096, replaces: false), subject: ["path"]
  ) { (request, call) -> Progress in
    try await withUploads(call, about: request.path) { uploads in
      let names = try PathResolver.names(of: request.path)
      return Progress(try await uploads.create(names, length: request.size, replaces: request.replaces))
    }
  }

  package static let append = NodeOperation(
    "files upload append", .patch, "/files/uploads/{upload}", right: .node,
    "Append to an upload, or find out where it continues.", example: Piece(upload: exampleID, offset: 0),
    kind: .readsLines, audit: .never
  ) { (request, call) -> Progress in
    guard let id = UUID(request.upload) else { throw unknown }
    return try await withUploads(call, about: "the file") { uploads in
      if let offset = request.offset {
        return Progress(
          try await uploads.append(to: id, at: offset) { try await call.read().map(ContentLines.decode) })
      }
      if try await call.read() != nil { throw CommandFailure(.usage, "content needs an offset") }
      return Progress(try await uploads.progress(of: id))
    }
  }

  static let cancel = NodeOperation(
    "files upload cancel", .delete, "/files/uploads/{upload}", right: .node, "Remove an unfinished upload.",
    example: UploadName(upload: exampleID), audit: .attempted
  ) { (request, call) -> Nothing in
    guard let id = UUID(request.upload) else { throw unknown }
    try await withUploads(call, about: "the upload") { try await $0.remove(id) }
    return Nothing()
  }

  private static func withUploads<Output: Sendable>(
    _ call: NodeCall, about subject: String,
    _ body: @escaping @Sendable (ResumableUploads) async throws -> Output
  ) async throws -> Output {
    do {
      return try await call.withFiles(about: subject) { files in
        try await call.node.loop.run { [provenance = Provenance.current] in
          try await provenance.bind { try await body(files.uploads) }
        }
      }
    } catch let error as HTTPError {
      throw failure(error, about: subject)
    }
  }

  /// Puts a refusal of the tus protocol into the words of this API.
  private static func failure(_ error: HTTPError, about subject: String) -> CommandFailure {
    if error.status == 404 { return unknown }
    if error.status == 405 || error.code == "no_filename" {
      return CommandFailure(.data, "a directory has this name")
    }
    if error.status == 423 { return CommandFailure(.data, "\(subject) is locked through WebDAV") }
    return switch error.code {
    case "precondition_failed": CommandFailure(.data, "\(subject) exists", reason: "exists")
    case "upload_too_large": CommandFailure(.data, "\(subject) is larger than files.file_size_maximum")
    case "offset_mismatch":
      CommandFailure(
        .temporary, "the upload does not end at this offset", hint: "a request without an offset returns it",
        reason: "running")
    default: CommandFailure(.data, error.explanation)
    }
  }
}
