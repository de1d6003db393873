import HTTP

/// The parsed Content-Type of an upload.
///
/// As in SeaweedFS a malformed field is an error, although hardly anything depends on its parameters.
struct MediaTypeField {
  /// The field as sent; empty when missing.
  let text: String
  /// Type and subtype in lowercase.
  private(set) var essence = ""
  /// The boundary of a multipart form.
  private(set) var boundary: String?

  /// True for a body of URL-encoded parameters.
  var isQuery: Bool { essence == "application/x-www-form-urlencoded" }
  /// True for a multipart form. A body without Content-Type is taken for one.
  var isForm: Bool { essence.hasSuffix("form-data") || text.isEmpty }

  init(of fields: HTTPFields) throws(RequestError) {
    // The usual value of clients that do not know the type is recognized without creating a string.
    let isUnknown = fields.withValue(of: "content-type") { $0.elementsEqual(MediaTypes.unknown.utf8) }
    if isUnknown == true { self = .unknown } else { try self.init(fields["content-type"]) }
  }

  private static let unknown = MediaTypeField(unknownAs: MediaTypes.unknown)

  private init(unknownAs type: String) {
    text = type
    essence = type
  }

  init(_ text: String?) throws(RequestError) {
    self.text = text ?? ""
    if self.text.isEmpty || parseCommonForm() { return }
    var scanner = FieldScanner(self.text)
    scanner.skipBlanks()
    guard var type = scanner.token() else { throw RequestError("mime: no media type") }
    if scanner.take("/") {
      guard let subtype = scanner.token() else { throw RequestError("mime: expected token after slash") }
      type += "/\(subtype)"
    }
    essence = type.lowercasedASCII
    scanner.skipBlanks()
    if scanner.isAtEnd { return }
    guard scanner.next == UInt8(ascii: ";") else {
      throw RequestError("mime: unexpected content after media subtype")
    }
    guard let parameters = scanner.parameters(escapesAnything: false), scanner.isAtEnd else {
      throw RequestError("mime: invalid media parameter")
    }
    for (index, parameter) in parameters.enumerated() {
      if parameters[..<index].contains(where: { $0.name == parameter.name }) {
        throw RequestError("mime: duplicate parameter name")
      }
      if parameter.name == "boundary" { boundary = parameter.value }
    }
  }

  /// Parses the value that SeaweedFS's own clients send: a form whose boundary is a plain token.
  private mutating func parseCommonForm() -> Bool {
    let prefix = "multipart/form-data; boundary=" as StaticString
    let bytes = text.utf8
    let count = prefix.utf8CodeUnitCount
    guard bytes.count > count, bytes.starts(with: UnsafeBufferPointer(start: prefix.utf8Start, count: count))
    else {
      return false
    }
    let value = bytes.dropFirst(count)
    guard value.allSatisfy(HTTPByte.isToken) else { return false }
    essence = "multipart/form-data"
    boundary = String(Substring(value))
    return true
  }
}
