import Core
import Disk
import FileInterface
import HTTP
import HTTPServer
import JSON
import Namespace
import Runtime

/// GET and HEAD.
extension ReadingRequest {
  /// Attempts to open a file that is replaced again and again.
  private static var openAttemptsMaximum: Int { 16 }
  private static var listedStandard: Int { 1000 }
  private static var listedMaximum: Int { 10_000 }

  func get(_ exchange: inout Exchange) async throws {
    for _ in 0..<Self.openAttemptsMaximum {
      let resource = try await resource()
      if resource.isDirectory { return try await exchange.respond(try await listing(of: resource)) }
      let file: OpenedFile
      do { file = try await reader.open(resource.inode, .read, as: caller) } catch {
        if error.number == .stale { continue }
        throw error
      }
      return try await reader.closing(file) { try await send(file, &exchange) }
    }
    throw HTTPError.unavailable("the file is being replaced")
  }

  static func contentType(of path: ResourcePath) -> String {
    MediaTypes.type(ofFileNamed: path.name) ?? MediaTypes.unknown
  }

  private func send(_ file: OpenedFile, _ exchange: inout Exchange) async throws {
    let now = server.time.wall
    let size = Int64(file.attributes.size)
    let type = Self.contentType(of: path)
    let validators = file.attributes.validators(at: now)
    var fields: HTTPFields = ["Accept-Ranges": "bytes"]
    if let tag = validators.entityTag { fields.append("ETag", tag.description) }
    if let date = validators.lastModified { fields.append("Last-Modified", HTTPDate.text(seconds: date)) }
    guard try await checkConditions(file.attributes) else {
      return try await exchange.respond(HTTPResponse(304, fields: fields))
    }
    let usesRange = head.method == .get && HTTPConditions.honorsRange(head, validators, now: now.seconds)
    let ranges = usesRange ? head.fields.values(of: "range") : []
    var status: HTTPStatus = 206
    var parts: [Range<Int64>] = []
    var framing: MultipartByteRanges? = nil
    switch ByteRangeSelection(ranges.count == 1 ? ranges[0] : nil, length: size) {
    case .whole:
      status = 200
      parts = [0..<size]
    case .part(let part):
      parts = [part]
      fields.append("Content-Range", ContentRange.part(part, of: size))
    case .parts(let several):
      parts = several
      framing = MultipartByteRanges(
        parts, of: size, contentType: type, boundary: MultipartByteRanges.randomBoundary())
    case .unsatisfiable:
      throw HTTPError(
        416, code: "range_not_satisfiable", "the range is outside the file, which has \(size) bytes",
        fields: ["Content-Range": ContentRange.unsatisfied(length: size)])
    }
    fields.append("Content-Type", framing?.contentType ?? type)
    try await exchange.start(
      HTTPResponseHead(status, fields: fields), length: .exactly(framing?.count ?? parts[0].count))
    if head.method == .head { return }
    for (index, part) in parts.enumerated() {
      if let framing { try await exchange.write(framing.head(of: index)) }
      try await reader.read(part, of: file, into: contentMemory()) { bytes, _ in
        try server.checkNotRevoked(user)
        try await exchange.write(bytes)
      }
    }
    if let framing { try await exchange.write(framing.tail) }
  }

  // MARK: Listings

  private func listing(of directory: FileAttributes) async throws -> HTTPResponse {
    let query = try head.queryParameters()
    guard let cookie = UInt64(query["after"] ?? "0"),
      let limit = Int(query["limit"] ?? "\(Self.listedStandard)"), (1...Self.listedMaximum).contains(limit)
    else {
      throw HTTPError.badRequest(
        code: "invalid_page", "after is the next of a listing, and limit is 1 to \(Self.listedMaximum)")
    }
    try Permissions.check([.read, .execute], of: directory, for: caller)
    guard try await checkConditions(directory) else { return HTTPResponse(304) }
    let page = try await reader.entries(of: directory.inode, after: cookie, maximum: limit + 1, as: caller)
    let next = page.count > limit ? page[limit - 1].cookie : nil
    let entries = page.prefix(limit).filter { isListed($0.name) }
    let accepted = head.fields.list(of: "accept")?.split(separator: ",") ?? []
    let isJSON =
      query["format"] == "json" || accepted.contains { MediaType(String($0))?.essence == "application/json" }
    var response = isJSON ? json(entries, next: next) : html(entries, next: next, limit: limit)
    response.fields.append("Vary", "Accept")
    return response
  }

  private func json(_ entries: [FileInterface.DirectoryEntry], next: UInt64?) -> HTTPResponse {
    .json { writer in
      writer.beginObject()
      writer.key("entries")
      writer.beginArray()
      for entry in entries {
        let attributes = entry.attributes
        writer.beginObject()
        writer.key("name")
        writer.string(entry.name.lossyText)
        writer.key("type")
        writer.string(attributes.isDirectory ? "directory" : attributes.kind == .file ? "file" : "other")
        writer.key("size")
        writer.integer(attributes.size)
        writer.key("modified")
        writer.string(attributes.modified.description)
        writer.key("etag")
        if let tag = attributes.entityTag { writer.string(tag.description) } else { writer.null() }
        writer.endObject()
      }
      writer.endArray()
      writer.key("next")
      if let next { writer.quotedInteger(next) } else { writer.null() }
      writer.endObject()
    }
  }

  private func html(_ entries: [FileInterface.DirectoryEntry], next: UInt64?, limit: Int) -> HTTPResponse {
    let title = ("/" + path.names.map { $0.lossyText + "/" }.joined()).escapedForHTML
    var page = ByteBuffer(
      """
      <!doctype html>
      <html lang="en"><meta charset="utf-8"><meta name="viewport" content="width=device-width">
      <title>\(title)</title>
      <style>:root{color-scheme:light dark;font-family:sans-serif}td,th{padding:.2em 2em .2em 0;text-align:left}
      td+td,th+th{text-align:right}</style>
      <h1>\(title)</h1>
      <table><tr><th>Name<th>Bytes<th>Modified

      """)
    if !path.isRoot { page.append("<tr><td><a href=\"\(path.parent.href(isDirectory: true))\">../</a>\n") }
    let named = entries.filter(\.attributes.isServed).map { ($0.name.lossyText, $0) }
    for (name, entry) in named.sorted(by: { $0.0 < $1.0 }) {
      let isDirectory = entry.attributes.isDirectory
      let href = path.appending(entry.name).href(isDirectory: isDirectory)
      page.append("<tr><td><a href=\"\(href)\">\(name.escapedForHTML)\(isDirectory ? "/" : "")</a>")
      page.append("<td>\(isDirectory ? "" : "\(entry.attributes.size)")")
      page.append("<td>\(HTTPDate.text(seconds: entry.attributes.modified.seconds))\n")
    }
    page.append("</table>\n")
    if let next {
      page.append("<p><a rel=\"next\" href=\"?after=\(next)&amp;limit=\(limit)\">Next page</a>\n")
    }
    return HTTPResponse(contentType: "text/html; charset=utf-8", body: page)
  }
}
