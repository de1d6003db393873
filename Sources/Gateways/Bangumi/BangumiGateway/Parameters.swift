import Bangumi
import HTTP

extension HTTPError {
  /// An entity that does not exist, or that the caller may not see.
  static func missing(
    _ explanation: String = "the requested entry does not exist"
  ) -> HTTPError {
    HTTPError(404, code: "missing", explanation)
  }
}

/// Values of paths and queries, with the errors of Bangumi's API.
enum Parameter {
  /// The id of an entity.
  static func id(_ text: String) throws(HTTPError) -> Int64 {
    if text.isEmpty { throw .badRequest("an ID is required") }
    guard let id = UInt32(digits: text), id > 0 else {
      throw .badRequest("\(quoted(text)) is not a valid ID")
    }
    return Int64(id)
  }

  static func quoted(_ text: String) -> String { "\"\(text)\"" }

  /// The kinds of subjects: books, anime, music, games and real life.
  static let subjectTypes: Set<Int64> = [1, 2, 3, 4, 6]

  /// Nil: all types.
  static func subjectType(_ text: String?) throws(HTTPError) -> Int64? {
    guard let text, !text.isEmpty else { return nil }
    guard let type = Int64(text), subjectTypes.contains(type) else {
      throw .badRequest("\(quoted(text)) is not a type of subjects")
    }
    return type
  }

  /// Nil: all types.
  static func collectionType(_ text: String?) throws(HTTPError) -> Int64? {
    guard let text, !text.isEmpty else { return nil }
    guard let type = Int64(text), (0...5).contains(type) else {
      throw .badRequest("\(quoted(text)) is not a type of collections")
    }
    return type == 0 ? nil : type
  }

  /// Nil: all types.
  static func episodeType(_ text: String?) throws(HTTPError) -> Int64? {
    guard let text, !text.isEmpty else { return nil }
    guard let type = Int64(text), [0, 1, 2, 3, 4, 6].contains(type) else {
      throw .badRequest("\(quoted(text)) is not a type of episodes")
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
        throw .badRequest("\(name) must be an integer, not \(Parameter.quoted(text))")
      }
      return number
    }
    let limit = try number("limit") ?? standard
    if limit <= 0 { throw .badRequest("limit must be at least 1") }
    if limit > maximum && !isClamped { throw .badRequest("limit must be at most \(maximum)") }
    self.limit = min(limit, maximum)
    offset = try number("offset") ?? 0
    if offset < 0 { throw .badRequest("offset must not be negative") }
    if offset > Self.offsetMaximum {
      throw .badRequest("offset must be at most \(Self.offsetMaximum)")
    }
  }

  func check(total: Int64) throws(HTTPError) {
    if total > 0 && Int64(offset) > total {
      throw .badRequest("offset must be at most \(total)")
    }
  }

  var sql: TableQuery { " LIMIT \(limit) OFFSET \(offset)" }
}
