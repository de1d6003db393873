/// The infobox of a wiki page: `{{Infobox type` and a line for each field, `|key= value`.
public struct WikiText: Hashable, Sendable {
  public struct Item: Hashable, Sendable {
    /// Empty for an item without a key.
    public let key: String
    public let value: String

    public init(key: String = "", value: String) {
      self.key = key
      self.value = value
    }
  }

  public enum Value: Hashable, Sendable {
    case none
    case text(String)
    case list([Item])
  }

  public struct Field: Hashable, Sendable {
    public let key: String
    public let value: Value

    public init(_ key: String, _ value: Value) {
      self.key = key
      self.value = value
    }
  }

  public var type = ""
  /// In order; a key may occur several times.
  public var fields: [Field] = []

  public init() {}

  /// The infobox in a column of Bangumi's tables; one with errors counts as empty.
  public init(stored text: String) {
    self = (try? WikiText(parsing: HTMLText.unescape(text))) ?? WikiText()
  }

  /// The texts of all fields with a key: a text, or each item of a list.
  public func values(of key: String) -> [String] {
    fields.filter { $0.key == key }.flatMap { field -> [String] in
      switch field.value {
      case .none: []
      case .text(let text): [text]
      case .list(let items): items.map(\.value)
      }
    }
  }
}

/// An error in the syntax of an infobox.
public struct WikiTextError: Error, Equatable, Sendable {
  public enum Cause: String, Sendable {
    case noPrefix = "missing prefix `{{Infobox` at the start"
    case noSuffix = "missing '}}' at the end"
    case openList = "array should be closed by '}'"
    case itemWithoutBrackets = "array item should be wrapped by '[]'"
    case noBar = "missing '|' to start a new field"
    case noEqualsSign = "missing '=' to separate field name and value"
  }

  public let cause: Cause
  /// Counted from 1 in the original text; nil if the error concerns all of it.
  public let line: Int?
  /// The text of the line.
  public let text: String
}

extension WikiTextError: CustomStringConvertible {
  public var description: String {
    line.map { "\(cause.rawValue), line \($0): \(text)" } ?? cause.rawValue
  }
}

/// The parser works on bytes: in text, a combining character after `=` would hide it.
extension WikiText {
  private static let prefix = Array("{{Infobox".utf8)
  private static let suffix = Array("}}".utf8)

  public init(parsing text: String) throws(WikiTextError) {
    let lines = text.utf8.split(separator: UInt8(ascii: "\n"), omittingEmptySubsequences: false).map { line in
      line.last == UInt8(ascii: "\r") ? Array(line.dropLast())[...] : Array(line)[...]
    }
    guard let first = lines.firstIndex(where: { !$0.trimmed.isEmpty }),
      let last = lines.lastIndex(where: { !$0.trimmed.isEmpty })
    else { return }
    let start = lines[first].trimmed
    guard start.starts(with: Self.prefix) else { throw WikiTextError(cause: .noPrefix, line: nil, text: "") }
    guard lines[last].trimmed.suffix(2).elementsEqual(Self.suffix) else {
      throw WikiTextError(cause: .noSuffix, line: nil, text: "")
    }
    let type = start.dropFirst(Self.prefix.count)
    self.type = String(first == last ? type.prefix { $0 != UInt8(ascii: "}") } : type)
    // The last line is the end, whatever else it has.
    var parser = LineParser()
    for index in lines.indices[first..<last].dropFirst() { try parser.parse(lines[index], number: index + 1) }
    if parser.isInList { throw WikiTextError(cause: .openList, line: last + 1, text: String(lines[last])) }
    fields = parser.fields
  }

  private struct LineParser {
    var fields: [Field] = []
    private var list: (key: String, items: [Item])?

    var isInList: Bool { list != nil }

    mutating func parse(_ original: ArraySlice<UInt8>, number: Int) throws(WikiTextError) {
      let line = original.trimmed
      func error(_ cause: WikiTextError.Cause) -> WikiTextError {
        WikiTextError(cause: cause, line: number, text: String(original))
      }
      guard let first = line.first else { return }
      if first == UInt8(ascii: "|") {
        if list != nil { throw error(.openList) }
        guard let (key, value) = line.dropFirst().cut(at: UInt8(ascii: "=")) else {
          throw error(.noEqualsSign)
        }
        switch String(value) {
        case "": fields.append(Field(String(key), .none))
        case "{": list = (String(key), [])
        case let text: fields.append(Field(String(key), .text(text)))
        }
      } else if let current = list {
        if line.elementsEqual([UInt8(ascii: "}")]) {
          fields.append(Field(current.key, .list(current.items)))
          list = nil
        } else if first == UInt8(ascii: "["), line.last == UInt8(ascii: "]") {
          let content = line.dropFirst().dropLast()
          let item = content.cut(at: UInt8(ascii: "|")) ?? ([], content)
          list?.items.append(Item(key: String(item.0), value: String(item.1)))
        } else {
          throw error(.itemWithoutBrackets)
        }
      } else {
        throw error(.noBar)
      }
    }
  }
}

extension ArraySlice<UInt8> {
  /// Without spaces and tabs at both ends.
  fileprivate var trimmed: ArraySlice<UInt8> {
    func isSpace(_ byte: UInt8) -> Bool { byte == 0x20 || byte == 0x09 }
    guard let first = firstIndex(where: { !isSpace($0) }), let last = lastIndex(where: { !isSpace($0) })
    else {
      return []
    }
    return self[first...last]
  }

  /// The parts before and after the first separator; nil if there is none.
  fileprivate func cut(at separator: UInt8) -> (ArraySlice<UInt8>, ArraySlice<UInt8>)? {
    firstIndex(of: separator).map { (self[..<$0], self[index(after: $0)...]) }
  }
}

extension String {
  /// The text without spaces at both ends.
  fileprivate init(_ bytes: ArraySlice<UInt8>) { self = String(decoding: bytes.trimmed, as: UTF8.self) }
}
