import Core
import HTTP
import JSON

/// The members of an object in a request's body, each read with its type and its limits.
///
/// The rules are those of Go's decoder, on which clients of the original depend: names match in any case, the last of several
/// equal ones counts, null stands for a missing value, and whatever follows the first value is ignored.
struct RequestBody: Sendable {
  static let bytesMaximum = 1 << 20
  private static let limits = JSONLimits(depthMaximum: 32, valuesMaximum: 16_384)
  private static let nameBytesMaximum = 64
  /// Unicode normalization makes one character of four at most.
  private static let composedMaximum = 4
  private static let indexTextCharactersMaximum = 20_000

  private var values: [String: JSONValue] = [:]

  /// - Parameter members: the allowed names; nil to ignore unknown ones.
  init(parsing bytes: ByteBuffer, members: Set<String>? = nil) throws(HTTPError) {
    let json: JSONValue
    do {
      var reader = try JSONReader(bytes.readable, limits: Self.limits)
      json = try reader.readValue()
    } catch {
      guard error.reason == .tooManyValues else { throw .malformedJSON("the body") }
      throw .badRequest("the body has more than \(Self.limits.valuesMaximum) values")
    }
    try self.init(json, "the body", members: members)
  }

  private init(_ json: JSONValue, _ name: String, members: Set<String>?) throws(HTTPError) {
    if case .null = json { return }
    guard let object = json.object else { throw .malformedJSON(name) }
    for member in object.members {
      // Comparing strings normalizes them, which takes quadratic time for a run of combining marks.
      let name = String(decoding: member.key.utf8.prefix(Self.nameBytesMaximum), as: UTF8.self)
      if members?.contains(name.lowercased()) == false { throw .malformedJSON(name) }
      if case .null = member.value { continue }
      values[name.lowercased()] = member.value
    }
  }

  /// An object whose unknown members are ignored. A missing one is empty.
  func object(_ name: String) throws(HTTPError) -> RequestBody {
    try RequestBody(values[name] ?? .null, name, members: nil)
  }

  func flag(_ name: String) throws(HTTPError) -> Bool? {
    guard let value = values[name] else { return nil }
    guard let flag = value.bool else { throw .malformedJSON(name) }
    return flag
  }

  private func list(_ name: String, countMaximum: Int) throws(HTTPError) -> [JSONValue]? {
    guard let value = values[name] else { return nil }
    guard let elements = value.array else { throw .malformedJSON(name) }
    guard elements.count <= countMaximum else {
      throw .badRequest("\(name) has more than \(countMaximum) values")
    }
    return elements
  }

  // MARK: Numbers

  func number(
    _ name: String, in range: ClosedRange<Int64> = 0...Int64(UInt32.max)
  ) throws(HTTPError) -> Int64? {
    try values[name].map { value throws(HTTPError) in try Self.number(value, name, in: range) }
  }

  func numbers(
    _ name: String, countMaximum: Int, in range: ClosedRange<Int64> = 0...Int64(UInt32.max)
  ) throws(HTTPError) -> [Int64] {
    try (list(name, countMaximum: countMaximum) ?? []).map { value throws(HTTPError) in
      try Self.number(value, name, in: range)
    }
  }

  private static func number(
    _ value: JSONValue, _ name: String, in range: ClosedRange<Int64>
  ) throws(HTTPError) -> Int64 {
    guard let number = value.number?.int64, range.contains(number) else { throw .malformedJSON(name) }
    return number
  }

  // MARK: Strings

  /// - Parameter normalize: runs only on a string that may be short enough afterwards, because its time is quadratic.
  func text(
    _ name: String, charactersMaximum: Int, normalize: (String) -> String = { $0 }
  ) throws(HTTPError) -> String? {
    try values[name].map { value throws(HTTPError) in
      try Self.text(value, name, charactersMaximum, normalize)
    }
  }

  func texts(
    _ name: String, countMaximum: Int, charactersMaximum: Int, normalize: (String) -> String = { $0 }
  ) throws(HTTPError) -> [String]? {
    try list(name, countMaximum: countMaximum)?.map { value throws(HTTPError) in
      try Self.text(value, name, charactersMaximum, normalize)
    }
  }

  private static func text(
    _ value: JSONValue, _ name: String, _ charactersMaximum: Int, _ normalize: (String) -> String
  ) throws(HTTPError) -> String {
    guard let text = value.string else { throw .malformedJSON(name) }
    if text.unicodeScalars.count <= charactersMaximum * composedMaximum {
      let normalized = normalize(text)
      if normalized.unicodeScalars.count <= charactersMaximum { return normalized }
    }
    throw .badRequest("\(name) has more than \(charactersMaximum) characters")
  }

  /// The title or description of an index, or a comment in it.
  func indexText(_ name: String) throws(HTTPError) -> String {
    try text(name, charactersMaximum: Self.indexTextCharactersMaximum) ?? ""
  }
}

extension HTTPError {
  /// A body that is not JSON, or in which a member has another type.
  static func malformedJSON(_ member: String) -> HTTPError {
    HTTPError(400, code: "json", "malformed JSON, or an unexpected member or value: \(member)")
  }
}
