import AdminGateway
import CommandLine
import Core
import HTTP
import HTTPServer
import JSON
import Node
import Operations
import Runtime

/// Downloads and uploads, which translate between the plain bytes of a browser and the lines of the operations.
enum FileTransfers {
  static let routes: [Route] = [
    .raw(.get, "/files/content", download), .raw(.get, "/files/archive", archive),
    .raw(.post, "/files/uploads", receiveForm), .raw(.patch, "/files/uploads/{upload}", receivePiece),
  ]

  // MARK: Downloads

  private static func download(_ request: PageCall, _ exchange: inout Exchange) async throws {
    let path = try request.required("path")
    let details = try await request.call(TreeOperations.show, TreeAPI.Path(path))
    let file = details.entry
    guard file.kind == .file else { throw CommandFailure(.data, "\(file.name) is not a file") }
    let size = Int64(clamping: file.size)
    let tag = EntityTag("\(file.inode)-\(file.modified.nanoseconds)-\(size)")
    let validators = HTTPValidators(entityTag: tag)
    let now = request.now.seconds
    var fields: HTTPFields = ["Accept-Ranges": "bytes", "ETag": tag.description]
    let conditions = HTTPConditions(request.head, validators, now: now)
    guard conditions == .hold else {
      return try await exchange.respond(HTTPResponse(conditions == .failed ? 412 : 304, fields: fields))
    }
    let wanted =
      HTTPConditions.honorsRange(request.head, validators, now: now) ? request.head.fields["range"] : nil
    var status: HTTPStatus = 200
    var range: Range<Int64> = 0..<size
    switch ByteRangeSelection(wanted, length: size, partsMaximum: 1) {
    case .whole, .parts: break
    case .part(let part):
      status = 206
      range = part
      fields.append("Content-Range", ContentRange.part(part, of: size))
    case .unsatisfiable:
      return try await exchange.respond(
        HTTPResponse(416, fields: ["Content-Range": ContentRange.unsatisfied(length: size)]))
    }
    // By now the path may belong to another file, unless it is in a snapshot, whose files cannot be found by their IDs.
    var content = FilesAPI.FileRange(file: details.isInSnapshot ? path : file.fileId)
    content.offset = UInt64(range.lowerBound)
    content.length = UInt64(range.count)
    let sent = try await request.download(
      ContentOperations.retrieve, content, to: &exchange, convert: ContentLines.decode
    ) { exchange in
      try await exchange.startDownload(name: file.name, length: range.count, status: status, fields: fields)
    }
    if request.head.method == .get && sent < range.count {
      throw CommandFailure(.temporary, "the file was truncated during its download")
    }
  }

  private static func archive(_ request: PageCall, _ exchange: inout Exchange) async throws {
    let path = BrowsedPath(try request.required("path"))
    try await request.download(
      ContentOperations.archive, TreeAPI.Path(path.text), to: &exchange, convert: ContentLines.decode
    ) { exchange in
      try await exchange.startDownload(name: "\(path.name).tar", type: "application/x-tar")
    }
  }

  // MARK: Uploads

  /// upload.js takes this form over, and sends each file in pieces.
  static func form(for folder: BrowsedPath, _ request: PageCall) -> Markup {
    """
    <form id='upload' class='upload' method='post' enctype='multipart/form-data' data-keep \
    action='\(Link("files", "uploads").with("path", folder.text))'>\(request.tokenField)\
    <div class='row needs-script'><button type='button' class='button primary'>\(Markup.icon("upload")) Upload files</button>\
    <span class='muted'>or drop files and folders on this page</span></div>\
    <div class='row without-script'><label><input type='checkbox' name='replaces' value='true'> Replace existing files</label>\
    <input type='file' name='file' aria-label='Files to upload' multiple required>\
    <button class='button primary'>Upload</button></div><ul aria-label='Uploads'></ul></form>
    """
  }

  private static func receivePiece(_ request: PageCall, _ exchange: inout Exchange) async throws {
    let offset = try request.integer("offset").map { UInt64(clamping: $0) }
    let piece = UploadOperations.Piece(upload: try request.required("upload"), offset: offset)
    var (status, json): (Int, JSONValue)
    do {
      let progress = try await request.call(UploadOperations.append, piece) {
        try await exchange.nextChunk().map { ContentLines.encode($0) }
      }
      status = 200
      json = try JSONValue(encoding: progress)
    } catch let problem as Problem {
      status = problem.status
      json = try JSONValue(encoding: problem)
    }
    try await exchange.respond(
      HTTPResponse(HTTPStatus(status), contentType: "application/json", body: ByteBuffer(json.text())))
  }

  private static func receiveForm(_ request: PageCall, _ exchange: inout Exchange) async throws {
    let folder = BrowsedPath(try request.required("path"))
    var form = try MultipartForm(contentType: request.head.fields["content-type"] ?? "")
    let hasToken = try await form.nextPart(&exchange)?.name == "csrf"
    let token = hasToken ? try await form.text(&exchange) : nil
    try request.verify(token: token, exchange)
    var count = 0
    var replaces = false
    while let part = try await form.nextPart(&exchange) {
      if part.name == "replaces" { replaces = true }
      guard let name = BrowsedPath(part.fileName ?? "").names.last else { continue }
      var file = FilesAPI.NewFile(path: folder.appending(name).text)
      file.replaces = replaces
      try await request.call(ContentOperations.store, file) {
        try await form.nextBytes(&exchange).map { ContentLines.encode($0) }
      }
      count += 1
    }
    throw Redirect(folder.link, message: "\(count.counted("file was", "files were")) uploaded.")
  }
}

/// Reads the parts of a form as they arrive. A body that breaks off is an error, so a part never ends early.
private struct MultipartForm {
  private static let textBytesMaximum = 1024

  private var parser: MultipartParser
  private var input = ByteBuffer()

  init(contentType: String) throws {
    var limits = MultipartLimits()
    // The file system limits the size of files.
    limits.partsMaximum = 1000
    limits.partBytesMaximum = 1 << 40
    parser = try MultipartParser(contentType: contentType, limits: limits)
  }

  mutating func nextPart(_ exchange: inout Exchange) async throws -> MultipartPart? {
    while let event = try await next(&exchange) {
      if case .part(let part) = event { return part }
    }
    return nil
  }

  /// Nil at the end of the part.
  mutating func nextBytes(_ exchange: inout Exchange) async throws -> ByteBuffer? {
    guard case .data(let bytes)? = try await next(&exchange) else { return nil }
    return bytes
  }

  /// Nil if the part is not a short text.
  mutating func text(_ exchange: inout Exchange) async throws -> String? {
    var text = ByteBuffer()
    while let bytes = try await nextBytes(&exchange) {
      text.append(bytes)
      if text.count > Self.textBytesMaximum { return nil }
    }
    return String(validating: text)
  }

  private mutating func next(_ exchange: inout Exchange) async throws -> MultipartEvent? {
    while true {
      if let event = try parser.next(from: &input) { return event }
      guard let chunk = try await exchange.nextChunk() else { break }
      input.append(chunk)
    }
    try parser.finish()
    return nil
  }
}
