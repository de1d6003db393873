package import HTTP

/// The If field: conditions on lock tokens and entity tags (RFC 4918 section 10.4).
package struct IfHeader: Equatable, Sendable {
  package static let conditionsMaximum = 256

  package struct Condition: Equatable, Sendable {
    enum Subject: Equatable, Sendable {
      case token(String)
      case entityTag(EntityTag)
    }

    let isNegated: Bool
    let subject: Subject
  }

  /// Conditions that must all hold.
  package struct List: Equatable, Sendable {
    /// The URL of the resource; nil for that of the request.
    let resource: String?
    package var conditions: [Condition] = []
  }

  /// Alternatives; none without the field.
  package private(set) var lists: [List] = []

  /// The lock tokens that the client submits.
  var tokens: [String] {
    lists.flatMap(\.conditions).compactMap { if case .token(let token) = $0.subject { token } else { nil } }
  }

  package init(parsing text: String?) throws(HTTPError) {
    guard let text else { return }
    var scanner = FieldScanner(text)
    var resource: String?
    var count = 0
    scanner.skipBlanks()
    repeat {
      // Either all lists are tagged or none.
      if scanner.next == UInt8(ascii: "<") && (lists.isEmpty || resource != nil) {
        resource = try Self.enclosed(&scanner, "<", ">")
      }
      guard scanner.take("(") else { throw Self.malformed }
      var list = List(resource: resource)
      repeat {
        count += 1
        if count > Self.conditionsMaximum { throw Self.malformed }
        list.conditions.append(try Self.condition(&scanner))
      } while !scanner.take(")")
      lists.append(list)
      scanner.skipBlanks()
    } while !scanner.isAtEnd
  }

  private static var malformed: HTTPError {
    .badRequest(code: "malformed_if", "If is malformed, or has more than \(conditionsMaximum) conditions")
  }

  private static func condition(_ scanner: inout FieldScanner) throws(HTTPError) -> Condition {
    scanner.skipBlanks()
    let word = scanner.token()?.lowercasedASCII
    guard word == nil || word == "not" else { throw malformed }
    scanner.skipBlanks()
    if scanner.next == UInt8(ascii: "<") {
      return Condition(isNegated: word != nil, subject: .token(try enclosed(&scanner, "<", ">")))
    }
    guard let tag = EntityTag(parsing: try enclosed(&scanner, "[", "]")) else { throw malformed }
    return Condition(isNegated: word != nil, subject: .entityTag(tag))
  }

  private static func enclosed(
    _ scanner: inout FieldScanner, _ opening: Unicode.Scalar, _ closing: Unicode.Scalar
  ) throws(HTTPError) -> String {
    guard scanner.take(opening), let text = scanner.take(while: { $0 != UInt8(ascii: closing) }),
      scanner.take(closing)
    else { throw malformed }
    scanner.skipBlanks()
    return text
  }
}
