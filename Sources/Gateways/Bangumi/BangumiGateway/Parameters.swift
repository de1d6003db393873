import HTTP

extension HTTPError {
  /// An entity that does not exist, or that the caller may not see.
  static func missing(
    _ explanation: String = "resource can't be found in the database or has been removed"
  ) -> HTTPError {
    HTTPError(404, code: "missing", explanation)
  }
}

/// Values of paths and queries, with the errors of Bangumi's API.
enum Parameter {
  /// The id of an entity.
  static func id(_ text: String) throws(HTTPError) -> Int64 {
    if text.isEmpty { throw .badRequest("character ID is required") }
    guard let id = UInt32(digits: text), id > 0 else { throw .badRequest("\(quoted(text)) is not valid ID") }
    return Int64(id)
  }

  /// The id of a revision. The original quotes it in the errors of all kinds but persons.
  static func revisionID(_ text: String, isQuoted: Bool = true) throws(HTTPError) -> Int64 {
    guard let id = UInt32(digits: text), id > 0 else {
      throw .badRequest("bad param id: \(isQuoted ? quoted(text) : text)")
    }
    return Int64(id)
  }

  static func quoted(_ text: String) -> String { "\"\(text)\"" }

  /// The kinds of subjects: books, anime, music, games and real life.
  static let subjectTypes: Set<Int64> = [1, 2, 3, 4, 6]

  /// Nil: all types.
  static func subjectType(_ text: String?) throws(HTTPError) -> Int64? {
    guard let text, !text.isEmpty else { return nil }
    guard let type = Int64(text) else { throw .badRequest("bad subject type: \(quoted(text))") }
    guard subjectTypes.contains(type) else {
      throw .badRequest("\(quoted(text)) is not a valid subject type")
    }
    return type
  }

  /// Nil: all types.
  static func collectionType(_ text: String?) throws(HTTPError) -> Int64? {
    guard let text, !text.isEmpty else { return nil }
    guard let type = Int64(text) else { throw .badRequest("bad collection type: \(quoted(text))") }
    guard (0...5).contains(type) else { throw .badRequest("\(quoted(text))is not a valid collection type") }
    return type == 0 ? nil : type
  }

  /// Nil: all types.
  static func episodeType(_ text: String?) throws(HTTPError) -> Int64? {
    guard let text, !text.isEmpty else { return nil }
    guard let type = Int64(text) else { throw .badRequest("wrong value for query `type`") }
    guard [0, 1, 2, 3, 4, 6].contains(type) else {
      throw .badRequest("\(quoted(text)) is not valid episode type")
    }
    return type
  }
}

extension UInt32 {
  /// Reads digits only: no sign.
  init?(digits text: String) {
    guard text.utf8.allSatisfy({ (0x30...0x39).contains($0) }) else { return nil }
    self.init(text)
  }
}

/// The part of a list that a caller asks for.
struct Page: Sendable {
  private static let offsetMaximum = Int(Int32.max)

  let limit: Int
  let offset: Int

  /// - Parameter isClamped: a larger limit becomes the maximum, instead of an error.
  init(
    _ query: HTTPQuery, limit standard: Int = 30, maximum: Int = 100, isClamped: Bool = false
  ) throws(HTTPError) {
    func number(_ name: String) throws(HTTPError) -> Int? {
      guard let text = query[name], !text.isEmpty else { return nil }
      guard let number = Int(text) else {
        throw .badRequest("can't parse query args \(name) as int: \(Parameter.quoted(text))")
      }
      return number
    }
    let limit = try number("limit") ?? standard
    if limit <= 0 { throw .badRequest("limit should be greater than zero") }
    if limit > maximum && !isClamped { throw .badRequest("limit should less equal than \(maximum)") }
    self.limit = min(limit, maximum)
    offset = try number("offset") ?? 0
    if offset < 0 { throw .badRequest("offset should be greater than or equal to 0") }
    if offset > Self.offsetMaximum {
      throw .badRequest("offset should be less than or equal to \(Self.offsetMaximum)")
    }
  }

  func check(total: Int64) throws(HTTPError) {
    if total > 0 && Int64(offset) > total {
      throw .badRequest("offset should be less than or equal to \(total)")
    }
  }

  var sql: TableQuery { " LIMIT \(limit) OFFSET \(offset)" }
}
