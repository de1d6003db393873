public import Core
public import JSON

/// Builds a `DocumentIndex` from the documents that a search engine would get.
public struct DocumentIndexBuilder: Sendable {
  /// Follows each name. No name has this character.
  static let end: UInt8 = 1
  private static let wordBytes = 5...40
  /// Aliases and tags come from columns of any length. Only this much of each is indexed.
  private static let charactersMaximum = 512

  private let attributes: Set<String>
  private(set) var ids: [Int64] = []
  private(set) var names: [UInt8] = []
  private(set) var starts: [Int] = []
  private(set) var pairs: [UInt64: [UInt32]] = [:]
  private(set) var words: [String: [UInt32]] = [:]
  private(set) var numbers: [String: [Double]] = [:]
  private(set) var texts: [String: [String: [UInt32]]] = [:]

  /// - Parameter index: tells the attributes for filters and sorting.
  public init(_ index: SearchIndex) {
    attributes = Set(index.filterableAttributes + index.sortableAttributes)
    for attribute in attributes { numbers[attribute] = [] }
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

  public mutating func add(_ document: ByteBuffer) throws(JSONError) {
    let json = try JSONValue(parsing: document.readable)
    let number = UInt32(ids.count)
    ids.append(json["id"]?.number?.int64 ?? 0)
    starts.append(names.count)
    var (ownPairs, ownWords): (Set<UInt64>, Set<String>) = ([], [])
    let aliases = json["aliases"]?.array ?? []
    for name in [json["name"]?.string ?? ""] + aliases.compactMap(\.string) {
      let text = Self.normalized(name)
      names.append(contentsOf: text.utf8)
      names.append(Self.end)
      for (first, second) in zip(text.unicodeScalars, text.unicodeScalars.dropFirst()) {
        ownPairs.insert(Self.pair(first, second))
      }
      for word in text.split(whereSeparator: { !($0.isASCII && ($0.isLetter || $0.isNumber)) })
      where Self.wordBytes.contains(word.utf8.count) { ownWords.insert(String(word)) }
    }
    for pair in ownPairs { pairs[pair, default: []].append(number) }
    for word in ownWords { words[word, default: []].append(number) }
    for attribute in attributes {
      let value: Double =
        switch json[attribute] {
        case .number(let number)?: Double(number.text) ?? .nan
        case .bool(let flag)?: flag ? 1 : 0
        default: .nan
        }
      numbers[attribute]?.append(value)
      for text in json[attribute]?.array ?? [] {
        guard let text = text.string else { continue }
        texts[attribute, default: [:]][Self.shortened(text), default: []].append(number)
      }
    }
  }

  public consuming func finish() -> DocumentIndex { DocumentIndex(self) }
}
