import Core
import JSON

/// Columns of Bangumi's database that have lists and maps, in PHP's serialization or in JSON.
extension PHPValue {
  /// Reads a stored value: PHP if it begins with `a:`, otherwise JSON. Empty text gives an empty array.
  public init(stored text: String) throws(StoredValueError) {
    if text.isEmpty {
      self = .array([])
    } else if text.hasPrefix("a:") {
      do throws(PHPError) { self = try PHPValue(parsing: Array(text.utf8)) } catch { throw .php(error) }
    } else {
      do { self = PHPValue(try JSONValue(parsing: ByteBuffer(text).readable)) } catch {
        throw .json("\(error)")
      }
    }
  }

  private init(_ json: JSONValue) {
    switch json {
    case .null: self = .null
    case .bool(let value): self = .bool(value)
    case .number(let number): self = number.int64.map { .integer($0) } ?? .double(Double(number.text) ?? 0)
    case .string(let text): self = .text(text)
    case .array(let values):
      self = .array(values.enumerated().map { Member(.integer(Int64($0.offset)), PHPValue($0.element)) })
    case .object(let object):
      self = .array(
        object.members.map { Member(Int64($0.key).map { .integer($0) } ?? .text($0.key), PHPValue($0.value)) }
      )
    }
  }
}

public enum StoredValueError: Error, Equatable, Sendable {
  case php(PHPError)
  case json(String)
}

extension StoredValueError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .php(let error): error.description
    case .json(let reason): reason
    }
  }
}

/// The escapes of HTML, in which the database has names and texts.
///
/// Both directions work on Unicode scalars. A `Character` may join `<` or `"` with a mark next to it, which a browser does not.
public enum HTMLText {
  private static let names: [Substring: String] = [
    "amp": "&", "lt": "<", "gt": ">", "quot": "\"", "apos": "'", "nbsp": "\u{a0}", "hellip": "…",
    "middot": "·",
    "ldquo": "“", "rdquo": "”", "lsquo": "‘", "rsquo": "’", "mdash": "—", "ndash": "–", "times": "×",
    "copy": "©",
    "reg": "®", "trade": "™", "hearts": "♥", "eacute": "é", "deg": "°",
  ]

  public static func unescape(_ text: String) -> String {
    guard text.utf8.contains(UInt8(ascii: "&")) else { return text }
    var output = ""
    var rest = text.unicodeScalars[...]
    while let start = rest.firstIndex(of: "&") {
      output.unicodeScalars += rest[..<start]
      rest = rest[start...]
      // The longest reference has ten characters: &#x10ffff;
      guard let end = rest.prefix(12).firstIndex(of: ";"),
        let character = character(Substring(rest[rest.index(after: start)..<end]))
      else {
        output.append("&")
        rest = rest.dropFirst()
        continue
      }
      output += character
      rest = rest[rest.index(after: end)...]
    }
    return output + String(rest)
  }

  private static func character(_ reference: Substring) -> String? {
    guard reference.hasPrefix("#") else { return names[reference] }
    let digits = reference.dropFirst()
    let code = digits.lowercased().hasPrefix("x") ? UInt32(digits.dropFirst(), radix: 16) : UInt32(digits)
    return code.flatMap { Unicode.Scalar($0) }.map { String($0) }
  }

  /// - Parameters:
  ///   - apostrophe: its reference, which differs between the writers of the database.
  ///   - quote: the reference for a double quote.
  public static func escape(_ text: String, apostrophe: String = "&#39;", quote: String = "&quot;") -> String
  {
    var output = ""
    for scalar in text.unicodeScalars {
      switch scalar {
      case "&": output += "&amp;"
      case "<": output += "&lt;"
      case ">": output += "&gt;"
      case "\"": output += quote
      case "'": output += apostrophe
      default: output.unicodeScalars.append(scalar)
      }
    }
    return output
  }
}
