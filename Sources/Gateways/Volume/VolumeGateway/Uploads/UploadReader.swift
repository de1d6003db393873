import Core
import HTTP
import HTTPServer
import Runtime

/// The reason why an upload failed before anything was stored.
enum UploadError: Error {
  /// The upload is invalid.
  case refused(RequestError)
  /// The client has no valid token.
  case unauthorized
  /// Other uploads hold all the memory for uploads.
  case outOfMemory
  /// The connection failed, or the request violated HTTP.
  case request(HTTPError)
}

/// A reader of upload bodies: raw files and multipart forms.
struct UploadReader {
  /// The maximum length of a file as it is sent.
  let bytesMaximum: Int
  /// Counts what has arrived, not what was announced, so that silent clients take nothing from others.
  let memory: MemoryBudget.Reservation

  private var tooLong: UploadError { .refused(RequestError("file over the limited \(bytesMaximum) bytes")) }

  func read(_ exchange: inout Exchange, _ type: MediaTypeField) async throws(UploadError) -> UploadedFile {
    var file: UploadedFile
    if exchange.request.method == .post && type.isForm {
      file = try await readForm(&exchange, type)
    } else {
      file = UploadedFile()
      file.data = try await readBody(&exchange)
      file.declaredType = type.text
      file.isCompressed = exchange.request.fields["content-encoding"] == "gzip"
      file.name = Self.name(exchange.request)
    }
    if let digest = exchange.request.fields["content-md5"], !digest.isEmpty { file.expectedDigest = digest }
    return file
  }

  /// The name of a raw upload: that in Content-Disposition, or else the last segment of the path.
  private static func name(_ request: HTTPRequestHead) -> String {
    if let disposition = request.fields["content-disposition"], disposition.contains("name="),
      let name = ContentDisposition.name(in: disposition), !name.isEmpty
    {
      return ContentDisposition.lastSegment(of: name)
    }
    return request.withDecodedPath(ContentDisposition.lastSegment)
  }

  // MARK: Bodies

  private func readBody(_ exchange: inout Exchange) async throws(UploadError) -> ByteBuffer {
    var body = ByteBuffer()
    let length = exchange.bodyLength
    while let piece = try await Self.nextPiece(of: &exchange) {
      let count = body.count + piece.count
      guard count <= bytesMaximum, hold(count) else {
        body = ByteBuffer()
        try await refuse(&exchange, count > bytesMaximum ? tooLong : .outOfMemory)
      }
      Self.append(piece, to: &body, expecting: length)
    }
    return body
  }

  private func hold(_ bytes: Int) -> Bool {
    if bytes <= MemoryBudget.smallMessageBytes { return true }
    if !memory.hasCapacity { return false }
    memory.resize(to: bytes)
    return true
  }

  /// Fails after the rest of the body. The caller has dropped what it had read.
  private func refuse(_ exchange: inout Exchange, _ error: UploadError) async throws(UploadError) -> Never {
    memory.resize(to: 0)
    try await skipBody(&exchange)
    throw error
  }

  private static func nextPiece(of exchange: inout Exchange) async throws(UploadError) -> ByteBuffer? {
    do {
      return try await exchange.nextChunk()
    } catch {
      throw .request(error)
    }
  }

  /// The most that is allocated on the word of a client. The chunks of a filer fit.
  private static let announcedBytesMaximum = 8 << 20

  /// Most bodies come in one piece, which is not copied. For most others the buffer is allocated once.
  private static func append(_ piece: ByteBuffer, to body: inout ByteBuffer, expecting length: HTTPBodyLength)
  {
    if body.isEmpty {
      guard case .exactly(let count) = length, piece.count < count else {
        body = piece
        return
      }
      body = ByteBuffer(capacity: min(count, announcedBytesMaximum))
    }
    body.append(piece)
  }

  /// The maximum length of the ignored rest of a body.
  private static let skippedBytesMaximum = 1 << 30

  /// Reads and ignores the rest of a body. Otherwise the client might not receive the response.
  private func skipBody(_ exchange: inout Exchange) async throws(UploadError) {
    var skipped = 0
    while let piece = try await Self.nextPiece(of: &exchange) {
      skipped += piece.count
      guard skipped <= Self.skippedBytesMaximum else { throw .request(.bodyTooLarge(limit: bytesMaximum)) }
    }
  }

  // MARK: Forms

  private func readForm(_ exchange: inout Exchange, _ type: MediaTypeField) async throws(UploadError)
    -> UploadedFile
  {
    let file: UploadedFile
    do throws(UploadError) {
      var form = try UploadForm(type, bytesMaximum: bytesMaximum)
      var count = 0
      while try form.needsMore(), let piece = try await Self.nextPiece(of: &exchange) {
        count += piece.count
        guard hold(count) else { throw .outOfMemory }
        form.append(piece)
      }
      file = try form.file()
    } catch .request(let error) {
      throw .request(error)
    } catch {
      try await refuse(&exchange, error)
    }
    try await skipBody(&exchange)
    return file
  }
}

/// An uploaded file as it was sent, in the body of a request or as a part of a form.
struct UploadedFile: Sendable {
  /// Compressed if the client has compressed it.
  var data = ByteBuffer()
  /// The file name without directories; empty when unknown.
  var name = ""
  /// The media type according to the client; empty when missing.
  var declaredType = ""
  /// True for a part of a form.
  var isPart = false
  var isCompressed = false
  /// The MD5 that the client expects, in Base64; empty for none.
  var expectedDigest = ""
  /// The form fields before the file. They replace missing query parameters.
  var formFields: [(name: String, value: String)] = []

  /// Sets name, type and encoding from the header of a form part.
  mutating func describe(by part: MultipartPart) {
    name = part.fileName.map { $0.isEmpty ? "" : ContentDisposition.lastSegment(of: $0) } ?? ""
    declaredType = part.contentType ?? ""
    isCompressed = part.fields["content-encoding"] == "gzip"
    expectedDigest = part.fields["content-md5"] ?? ""
  }
}
