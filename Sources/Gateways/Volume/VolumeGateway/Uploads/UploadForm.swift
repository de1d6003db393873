import Core
import HTTP

/// An incremental parser for the file in a multipart form: the first part with a file name, or else the first
/// part. Everything after the file is ignored.
struct UploadForm {
  private let bytesMaximum: Int
  private var parser: MultipartParser
  private var input = ByteBuffer()
  private var found = UploadedFile()
  /// True when `found` has a file name, so that no later part replaces it.
  private var hasFile = false
  private var isFirst = true
  /// True when the part with the file name is complete.
  private var isComplete = false
  private var fieldName = ""
  private var value = ByteBuffer()

  /// The maximum length of other form fields, such as `ts` and `ttl`.
  private static let fieldBytesMaximum = 64

  init(_ type: MediaTypeField, bytesMaximum: Int) throws(UploadError) {
    guard type.essence == "multipart/form-data" else {
      throw .refused(RequestError("request Content-Type isn't multipart/form-data"))
    }
    guard type.boundary != nil else {
      throw .refused(RequestError("no multipart boundary param in Content-Type"))
    }
    var limits = MultipartLimits()
    limits.acceptsUnnamedParts = true
    // Counted here, so that the refusal has the words that clients know.
    limits.partBytesMaximum = .max
    do {
      parser = try MultipartParser(boundary: type.boundary, limits: limits)
    } catch {
      throw .refused(RequestError(error.explanation))
    }
    self.bytesMaximum = bytesMaximum
  }

  mutating func append(_ piece: ByteBuffer) {
    if input.isEmpty { input = piece } else { input.append(piece) }
  }

  /// Parses the data that was appended.
  ///
  /// - Returns: true when the file is not complete yet.
  mutating func needsMore() throws(UploadError) -> Bool {
    do {
      while let event = try parser.next(from: &input) {
        if try take(event) { return false }
      }
      return true
    } catch {
      // After a complete first part, errors matter only inside a file.
      if !isFirst && !hasFile { return false }
      throw .refused(RequestError(error.explanation))
    }
  }

  /// - Returns: true when the rest of the form is not needed.
  private mutating func take(_ event: MultipartEvent) throws(HTTPError) -> Bool {
    switch event {
    case .part(let part):
      fieldName = part.name
      value = ByteBuffer()
      hasFile = part.fileName?.isEmpty == false
      if hasFile || isFirst { found.describe(by: part) }
    case .data(let piece):
      guard value.count + piece.count <= bytesMaximum else {
        throw HTTPError(413, code: "part_too_large", "file over the limited \(bytesMaximum) bytes")
      }
      if value.isEmpty { value = piece } else { value.append(piece) }
    case .partEnd:
      if hasFile || isFirst { found.data = value }
      isFirst = false
      if hasFile {
        isComplete = true
        return true
      }
      if value.count <= Self.fieldBytesMaximum, let text = String(validating: value),
        !CombiningMarks.exceedLimit(in: text)
      {
        found.formFields.append((fieldName, text))
      }
    case .end: return true
    }
    return false
  }

  /// The file. To be called when the body has ended, or `needsMore` has returned false.
  func file() throws(UploadError) -> UploadedFile {
    if hasFile && !isComplete { throw .refused(RequestError("unexpected EOF")) }
    if isFirst { throw .refused(RequestError("multipart: NextPart: EOF")) }
    var file = found
    file.isPart = true
    return file
  }
}
