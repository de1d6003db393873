public import Core
public import JSON

/// A document that a search engine would get, prepared for a `DocumentIndex`. Preparing takes most of the time of adding it, and
/// needs no access to the index.
public struct IndexedDocument: Sendable {
  /// Follows each name. No name has this character.
  static let end: UInt8 = 1
  private static let wordBytes = 5...40
  /// Aliases and tags come from columns of any length. Only this much of each is indexed.
  private static let charactersMaximum = 512

  let id: Int64
  /// The normalized names, each followed by `end`.
  private(set) var names: [UInt8] = []
  private(set) var pairs: Set<UInt64> = []
  private(set) var words: Set<String> = []
  private(set) var numbers: [String: Double] = [:]
  private(set) var texts: [String: Set<String>] = [:]

  /// - Parameter index: has the attributes for filters and sorting.
  public init(_ document: ByteBuffer, in index: SearchIndex) throws(JSONError) {
    let json = try JSONValue(parsing: document.readable)
    id = json["id"]?.number?.int64 ?? 0
    let aliases = json["aliases"]?.array ?? []
    for name in [json["name"]?.string ?? ""] + aliases.compactMap(\.string) { add(Self.normalized(name)) }
    for attribute in index.filterableAttributes + index.sortableAttributes {
      switch json[attribute] {
      case .number(let number)?: numbers[attribute] = Double(number.text)
      case .bool(let flag)?: numbers[attribute] = flag ? 1 : 0
      case .array(let values)?: texts[attribute] = Set(values.compactMap(\.string).map(Self.normalized))
      default: break
      }
    }
  }

  private mutating func add(_ name: String) {
    names.append(contentsOf: name.utf8)
    names.append(Self.end)
    for (first, second) in zip(name.unicodeScalars, name.unicodeScalars.dropFirst()) {
      pairs.insert(Self.pair(first, second))
    }
    for word in name.split(whereSeparator: { !($0.isASCII && ($0.isLetter || $0.isNumber)) })
    where Self.wordBytes.contains(word.utf8.count) { words.insert(String(word)) }
  }

  /// A hash of everything but the numbers. The seed is random, so that nobody can construct a change that goes unnoticed.
  var fingerprint: Int {
    var hasher = Hasher()
    hasher.combine(names.count)
    names.withUnsafeBytes { hasher.combine(bytes: $0) }
    hasher.combine(texts)
    return hasher.finalize()
  }

  /// The text for comparisons: without case, and without differences that only concern the looks.
  static func normalized(_ text: String) -> String {
    UserText.compatible(shortened(text)).lowercased().split { $0.isWhitespace || $0 == "\u{1}" }
      .joined(separator: " ")
  }

  private static func shortened(_ text: String) -> String {
    text.utf8.count <= charactersMaximum ? text : String(text.unicodeScalars.prefix(charactersMaximum))
  }

  static func pair(_ first: Unicode.Scalar, _ second: Unicode.Scalar) -> UInt64 {
    UInt64(first.value) << 32 | UInt64(second.value)
  }
}
