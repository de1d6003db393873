import Core
import Glibc
import HTTP
import HTTPServer
import Needles
import Runtime

/// A file as it is sent to a client.
struct ReadFile {
  /// Empty when unknown.
  var name: ByteBuffer
  /// Empty to derive the type from the name.
  var mime: ByteBuffer
  var body: ResponseBody
  /// The memory that decompression and image transformation have taken for the body.
  var addedBytes = 0
  /// To be kept until the file is sent.
  private(set) var reservations: [MemoryBudget.Reservation] = []

  /// - Parameter mime: the stored type. `application/octet-stream` counts as unknown.
  init(name: ByteBuffer, mime: ByteBuffer, body: ResponseBody) {
    self.name = name
    self.body = body
    self.mime = Self.isKnown(mime) ? mime : ByteBuffer()
  }

  /// Counts memory that the file holds besides its needle.
  ///
  /// - Returns: false when others have used up the budget.
  mutating func reserve(_ bytes: Int, in budget: MemoryBudget) -> Bool {
    if bytes <= MemoryBudget.smallMessageBytes { return true }
    let reservation = MemoryBudget.Reservation(budget, user: nil)
    guard reservation.hasCapacity else { return false }
    reservation.resize(to: bytes)
    reservations.append(reservation)
    return true
  }

  /// - Returns: false when others have used up the budget. The body then remains.
  mutating func replaceBody(with bytes: ByteBuffer, in budget: MemoryBudget) -> Bool {
    guard reserve(bytes.capacity, in: budget) else { return false }
    body = .bytes(bytes)
    addedBytes = bytes.count
    return true
  }

  /// Returns false for an empty type and for `application/octet-stream`.
  static func isKnown(_ mime: ByteBuffer) -> Bool {
    let unknown = "application/octet-stream" as StaticString
    return mime.withReadableBytes { mime in
      if mime.count < unknown.utf8CodeUnitCount { return !mime.isEmpty }
      return memcmp(mime.baseAddress!, unknown.utf8Start, unknown.utf8CodeUnitCount) != 0
    }
  }
}

extension VolumeHTTPHandler {
  func respond(
    _ exchange: inout Exchange, _ request: ReadRequest, _ address: NeedleAddress, _ needle: Needle,
    _ body: ResponseBody
  ) async throws(HTTPError) {
    if !needle.accepts(address.cookie, needsToken: server.readKey != nil) {
      context.metrics.count(.notFound)
      return try await exchange.respond(HTTPResponse(404))
    }
    if needle.lastModified != 0 {
      exchange.fields.append("Last-Modified") {
        HTTPDate.append(seconds: Int64(clamping: needle.lastModified), to: &$0)
      }
    }
    if request.isCurrent(needle, exchange.request.fields) {
      return try await exchange.respond(HTTPResponse(304))
    }
    exchange.fields.append("ETag") { needle.appendETag(to: &$0) }
    if !needle.pairs.isEmpty { addPairs(needle.pairs, to: &exchange.fields) }
    if needle.flags.contains(.isChunkManifest) {
      if request.query["chunk"] == "true" {
        return try await respondWithText(&exchange, 409, "a chunk manifest cannot be a chunk")
      }
      if request.query["cm"] != "false", let chunked = await ChunkedFile(needle, context) {
        return try await respond(&exchange, request, address, chunked)
      }
    }
    var file = ReadFile(name: needle.name, mime: needle.mime, body: body)
    if address.namesFile { file.name = ByteBuffer(exchange.request.pathText { $0.fileName } ?? "") }
    if needle.flags.contains(.isCompressed), !(await expand(&file, request, address, &exchange)) {
      return try await refuseForMemory(&exchange)
    }
    if !request.query.parameters.isEmpty, !(await resize(&file, request, address, exchange.request)) {
      return try await refuseForMemory(&exchange)
    }
    try await respond(&exchange, request, file)
  }

  @inline(never)
  private func respond(
    _ exchange: inout Exchange, _ request: ReadRequest, _ address: NeedleAddress, _ chunked: ChunkedFile
  ) async throws(HTTPError) {
    exchange.fields.append("X-File-Store", "chunked")
    let name = address.namesFile ? exchange.request.pathText { $0.fileName } ?? "" : chunked.manifest.name
    var file = ReadFile(
      name: ByteBuffer(name), mime: ByteBuffer(chunked.manifest.mime), body: .chunks(chunked))
    guard file.reserve(chunked.memoryBytes, in: context.derivedMemory) else {
      return try await refuseForMemory(&exchange)
    }
    if chunked.count <= ImageLimits.chunkedBytesMaximum,
      let imageRequest = imageRequest(request, address, exchange.request, file.name)
    {
      // The chunks are fetched with the permit, so that waiting requests hold none of them.
      let image = await context.withImagePermit { () async -> ByteBuffer? in
        guard let data = await chunked.collect() else { return nil }
        return await context.onPool { imageRequest.apply(to: data) }
      }
      if let image, !file.replaceBody(with: image, in: context.derivedMemory) {
        return try await refuseForMemory(&exchange)
      }
    }
    try await respond(&exchange, request, file)
  }

  private func respond(
    _ exchange: inout Exchange, _ request: ReadRequest, _ file: ReadFile
  ) async throws(HTTPError) {
    var mime = file.mime
    if mime.isEmpty, let type = MediaTypes.type(ofFileNamed: file.name) { mime = ByteBuffer(type) }
    // The type was uploaded and may have any bytes: this form of `append` validates them.
    if !mime.isEmpty { mime.withReadableBytes { exchange.fields.replace("Content-Type", with: $0) } }
    exchange.fields.append("Accept-Ranges") { $0.append("bytes") }
    if !request.query.parameters.isEmpty { ResponseOverrides.apply(request.query, to: &exchange.fields) }
    if !file.name.isEmpty, !exchange.fields.contains("content-disposition") {
      let isAttachment = request.query.isTrue("dl")
      exchange.fields.append("Content-Disposition") { buffer in
        file.name.withReadableBytes { ContentDisposition.append($0, isAttachment: isAttachment, to: &buffer) }
      }
    }
    if file.addedBytes > 0 { context.downloads.enter(file.addedBytes) }
    defer { if file.addedBytes > 0 { context.downloads.leave(file.addedBytes) } }
    defer { withExtendedLifetime(file.reservations) {} }
    try await send(file.body, mime, &exchange, request)
  }

  private func addPairs(_ json: ByteBuffer, to fields: inout HTTPFields) {
    guard let pairs = NeedleHeaders.decode(json) else {
      context.metrics.count(.pairs)
      return
    }
    for (name, value) in pairs { fields.set(name, value) }
  }

  // MARK: Decompression and images

  /// Files that decompress to more than this are decompressed twice instead of being kept in memory: first
  /// to learn their length, then while they are sent. So are shorter ones when memory is scarce.
  private static let keptBytesMaximum = 8 << 20

  /// Decompresses a file, unless the client accepts gzip.
  ///
  /// - Returns: false when there is no memory for an image that is to be changed.
  @inline(never)
  private func expand(
    _ file: inout ReadFile, _ request: ReadRequest, _ address: NeedleAddress, _ exchange: inout Exchange
  ) async -> Bool {
    guard case .bytes(let data) = file.body, GzipContent.isGzip(data) else { return true }
    let isImage = imageRequest(request, address, exchange.request, file.name) != nil
    if request.conditionalHeaders.contains(.gzip), !isImage {
      exchange.fields.append("Content-Encoding", "gzip")
      return true
    }
    let expanded = await context.work(on: data) { data -> (kept: ByteBuffer?, count: Int)? in
      var kept: ByteBuffer? = ByteBuffer(capacity: min(data.count * 4, Self.keptBytesMaximum))
      let length = GzipContent.scan(data, bytesMaximum: GzipContent.expandedBytesMaximum) { piece in
        if (kept?.count ?? 0) + piece.count > Self.keptBytesMaximum { kept = nil }
        kept?.append(piece)
      }
      guard case .success(let count) = length else { return nil }
      return (kept, count)
    }
    // The body of corrupt data is empty.
    let (kept, count) = expanded ?? (ByteBuffer(), 0)
    if let kept {
      if file.replaceBody(with: kept, in: context.derivedMemory) { return true }
      if isImage { return false }
    }
    file.body = .gzip(data, count: count)
    return true
  }

  /// - Returns: false when there is no memory for the changed image.
  @inline(never)
  private func resize(
    _ file: inout ReadFile, _ request: ReadRequest, _ address: NeedleAddress, _ head: HTTPRequestHead
  ) async -> Bool {
    guard case .bytes(let data) = file.body,
      let imageRequest = imageRequest(request, address, head, file.name)
    else {
      return true
    }
    let image = await context.withImagePermit { await context.onPool { imageRequest.apply(to: data) } }
    guard let image else { return true }
    return file.replaceBody(with: image, in: context.derivedMemory)
  }

  /// The transformation to apply if the file is an image, by the extension in the path or else in the file's
  /// own name.
  private func imageRequest(
    _ request: ReadRequest, _ address: NeedleAddress, _ head: HTTPRequestHead, _ name: ByteBuffer
  ) -> ImageRequest? {
    guard request.mayTransformImage else { return nil }
    var fileExtension = head.pathText { $0.fileExtension } ?? ""
    if fileExtension.isEmpty && !address.namesFile {
      fileExtension = String(
        MediaTypes.fileExtension(of: name.withReadableBytes { String(decoding: $0, as: UTF8.self) }))
    }
    return ImageRequest(request.query, fileExtension: fileExtension)
  }
}

/// The query parameters `response-…`, with which clients of S3 override header fields of the response.
enum ResponseOverrides {
  private static let names: [(parameter: String, field: StaticString)] = [
    ("response-cache-control", "Cache-Control"), ("response-content-disposition", "Content-Disposition"),
    ("response-content-encoding", "Content-Encoding"), ("response-content-language", "Content-Language"),
    ("response-content-type", "Content-Type"), ("response-expires", "Expires"),
  ]

  static func apply(_ query: RequestQuery, to fields: inout HTTPFields) {
    var seen: Set<String> = []
    for (name, value) in query.parameters where name.utf8.count > 9 {
      let name = name.lowercased()
      guard let override = names.first(where: { $0.parameter == name }), seen.insert(name).inserted else {
        continue
      }
      fields.set(override.field, value)
    }
  }
}

extension HTTPFields {
  /// Replaces all fields named `name` with one. Usually there is none.
  mutating func replace(_ name: StaticString, with value: UnsafeRawBufferPointer) {
    if contains(name) { remove(name) }
    append(name: UnsafeRawBufferPointer(start: name.utf8Start, count: name.utf8CodeUnitCount), value: value)
  }
}
