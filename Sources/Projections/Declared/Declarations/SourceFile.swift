import Core
import Database

/// An SQL file, split into statements and the directives in its comments. Declarations and their tests share this form.
struct SourceFile {
  /// A piece of the file with its offset in bytes.
  struct Fragment {
    var text: String
    var offset: Int

    /// Runs a parser on the text, and moves its error to the place in the file.
    func parse<Output>(_ parser: (String) throws(SourceError) -> Output) throws(SourceError) -> Output {
      do { return try parser(text) } catch {
        throw SourceError(at: offset + error.offset, error.message, hint: error.hint)
      }
    }

    func error(_ message: String, hint: String? = nil) -> SourceError {
      SourceError(at: offset, message, hint: hint)
    }
  }

  struct Directive {
    /// The word after `@`, in lower case.
    let name: String
    /// The place of `@`.
    let offset: Int
    let line: Int
    /// The rest, including continuation lines, whose `--` is replaced by spaces.
    let arguments: Fragment
  }

  struct Statement {
    let source: Fragment
    /// At least one; without comments and the final semicolon.
    let tokens: [SQLToken]
    /// The comment lines directly below it, which hold the expected rows in a test.
    var commentsBelow: [SQLToken] = []
    /// Their place, including the line break before the first.
    var rangeBelow = 0..<0
  }

  /// A directive and the statements below it. `create` begins a section without a directive.
  struct Section {
    var directive: Directive?
    var statements: [Statement] = []

    var offset: Int { directive?.offset ?? statements.first?.source.offset ?? 0 }
  }

  private(set) var sections = [Section()]
  /// The errors after which the rest of the file can still be checked.
  private(set) var errors: [SourceError] = []
  private var bytes: [UInt8]
  private var tokens: ArraySlice<SQLToken>
  /// A place whose line is known, so that lines are counted only once.
  private var counted = (offset: 0, line: 1)

  init(_ text: String, name: String) throws(DeclarationError) {
    guard text.utf8.count <= Declaration.bytesMaximum else {
      let error = SourceError(at: 0, "the file is larger than \(Declaration.bytesMaximum >> 10) KiB")
      throw DeclarationError(name, [error], in: "")
    }
    bytes = Array(text.utf8)
    if bytes.starts(with: "\u{FEFF}".utf8) { bytes.replaceSubrange(0..<3, with: "   ".utf8) }
    do { tokens = try SQLToken.scan(String(decoding: bytes, as: UTF8.self))[...] } catch {
      throw DeclarationError(name, [error], in: text)
    }
    while let token = tokens.first {
      if token.isDirective {
        readDirective()
      } else if token.resemblesHandler {
        // Its statements would silently join the handler above.
        let offset = tokens.removeFirst().range.lowerBound
        errors.append(
          SourceError(
            at: offset, "the comment looks like a directive without its @",
            hint: "write -- @on, or reword the comment"))
      } else if token.kind == .comment || token.text == ";" {
        tokens.removeFirst()
      } else {
        readStatement(from: token)
      }
    }
  }

  private mutating func readStatement(from first: SQLToken) {
    let all = tokens.prefix { $0.text != ";" && !$0.isDirective }
    tokens.removeFirst(all.count)
    let words = all.filter { $0.kind != .comment }
    var end = (words.last ?? first).range.upperBound
    if tokens.first?.text == ";" {
      end = tokens.removeFirst().range.upperBound
    } else {
      // A file that is read while it is being written may end in the middle of `delete from t where …`.
      errors.append(SourceError(at: end, "the statement does not end with a semicolon"))
    }
    var statement = Statement(source: fragment(first.range.lowerBound..<end), tokens: words)
    if let remark = takeComment(lines: 0, after: end) { end = remark.range.upperBound }
    statement.rangeBelow = end..<end
    while let comment = takeComment(lines: 1, after: statement.rangeBelow.upperBound) {
      statement.commentsBelow.append(comment)
      statement.rangeBelow = end..<comment.range.upperBound
    }
    if first.text == "create" { sections.append(Section()) }
    sections[sections.count - 1].statements.append(statement)
  }

  private mutating func readDirective() {
    let comment = tokens.removeFirst().range
    let sign = bytes[comment].dropFirst(2).drop(while: \.isSpace).startIndex
    let name = bytes[sign + 1..<comment.upperBound].prefix(while: \.isWordPart).indices
    if let previous = bytes[..<comment.lowerBound].last(where: { $0 == .lineFeed || !$0.isSpace }),
      previous != .lineFeed
    {
      errors.append(SourceError(at: sign, "a directive must be on a line of its own"))
    }
    let isJSON = fragment(name).text.lowercased() == "given"
    var end = comment.upperBound
    var depth = openBrackets(in: comment, isJSON: isJSON)
    while depth > 0, let next = takeComment(lines: 1, after: end)?.range {
      bytes.replaceSubrange(next.prefix(2), with: "  ".utf8)
      end = next.upperBound
      depth = depth + openBrackets(in: next, isJSON: isJSON)
    }
    counted = (sign, counted.line + bytes[counted.offset..<sign].count { $0 == .lineFeed })
    let directive = Directive(
      name: fragment(name).text.lowercased(), offset: sign, line: counted.line,
      arguments: fragment(name.upperBound..<end))
    sections.append(Section(directive: directive))
  }

  /// Takes the next token if it is an ordinary `--` comment that many lines below `offset`.
  private mutating func takeComment(lines: Int, after offset: Int) -> SQLToken? {
    guard let next = tokens.first, next.isLineComment, !next.isDirective, !next.resemblesHandler,
      bytes[offset..<next.range.lowerBound].count(where: { $0 == .lineFeed }) == lines
    else { return nil }
    return tokens.removeFirst()
  }

  /// Returns the number of brackets that a line opens, less those that it closes, outside of quotes.
  private func openBrackets(in line: Range<Int>, isJSON: Bool) -> Int {
    var rest = bytes[line]
    var depth = 0
    var quote = Unicode.Scalar?.none
    while let byte = rest.popFirst() {
      switch (Unicode.Scalar(byte), quote) {
      case ("\\", "\"") where isJSON: rest = rest.dropFirst()
      case (let scalar, let open?): if scalar == open { quote = nil }
      case ("\"", _), ("'", _): quote = Unicode.Scalar(byte)
      case ("(", _), ("[", _), ("{", _): depth += 1
      case (")", _), ("]", _), ("}", _): depth -= 1
      default: break
      }
    }
    return depth
  }

  private func fragment(_ range: Range<Int>) -> Fragment {
    Fragment(text: String(decoding: bytes[range], as: UTF8.self), offset: range.lowerBound)
  }
}

extension SourceFile.Directive {
  func error(_ message: String, hint: String? = nil) -> SourceError {
    SourceError(at: offset, message, hint: hint)
  }

  func unknown(among names: [String]) -> SourceError {
    let known = names.map { "@" + $0 }
    return error(
      "there is no directive @\(name.prefix(64))",
      hint: suggestion(for: "@" + name, among: known) ?? "the directives are \(known.joined(separator: ", "))"
    )
  }
}

/// A reader of the words of a directive.
struct ArgumentReader {
  private var bytes: ArraySlice<UInt8>
  private let base: Int
  private let usage: String

  /// - Parameter usage: the form of the directive, for hints.
  init(_ directive: SourceFile.Directive, usage: String) {
    bytes = Array(directive.arguments.text.utf8).drop(while: \.isSpace)
    base = directive.arguments.offset
    self.usage = usage
  }

  private var next: Unicode.Scalar? { bytes.first.map { Unicode.Scalar($0) } }

  var rest: SourceFile.Fragment { fragment(bytes.trimmed) }

  /// The next word in lower case, or a comma; empty before a bracket and at the end.
  var keyword: String { next == "," ? "," : fragment(nextWord).text.lowercased() }

  mutating func take(_ expected: String) -> Bool {
    guard keyword == expected else { return false }
    skip(expected.utf8.count)
    return true
  }

  /// Takes a word, or any text in single or double quotes.
  mutating func word(_ meaning: String) throws(SourceError) -> SourceFile.Fragment {
    let isQuoted = next == "\"" || next == "'"
    let word = isQuoted ? bytes.dropFirst().prefix { $0 != bytes.first } : nextWord
    guard isQuoted ? word.endIndex < bytes.endIndex : !word.isEmpty else { throw expected(meaning) }
    skip(word.count + (isQuoted ? 2 : 0))
    return fragment(word)
  }

  func finish() throws(SourceError) {
    if !bytes.isEmpty { throw expected("the end of the line") }
  }

  func expected(_ meaning: String) -> SourceError {
    rest.error("expected \(meaning)", hint: "write: -- \(usage)")
  }

  private var nextWord: ArraySlice<UInt8> { bytes.prefix { !$0.isSpace && !",({[".utf8.contains($0) } }

  private mutating func skip(_ count: Int) { bytes = bytes.dropFirst(count).drop(while: \.isSpace) }

  private func fragment(_ part: ArraySlice<UInt8>) -> SourceFile.Fragment {
    SourceFile.Fragment(text: String(decoding: part, as: UTF8.self), offset: base + part.startIndex)
  }
}

extension SQLToken {
  fileprivate var isLineComment: Bool { kind == .comment && text.utf8.starts(with: "--".utf8) }

  /// True for a comment such as `-- on OrderPlaced (id text)`.
  fileprivate var resemblesHandler: Bool {
    guard isLineComment, text.hasSuffix(")") else { return false }
    let words = text.dropFirst(2).split(separator: " ")
    return words.count > 3 && words[0] == "on" && words[1] != "conflict" && words[2].hasPrefix("(")
  }

  fileprivate var isDirective: Bool {
    isLineComment && text.utf8.dropFirst(2).first { !$0.isSpace } == UInt8(ascii: "@")
  }
}

extension UInt8 {
  static let lineFeed = UInt8(ascii: "\n")
  static let carriageReturn = UInt8(ascii: "\r")

  var isSpace: Bool {
    self == UInt8(ascii: " ") || self == UInt8(ascii: "\t") || self == .lineFeed || self == .carriageReturn
  }

  var isWordPart: Bool {
    switch Unicode.Scalar(self) {
    case "a"..."z", "A"..."Z", "0"..."9", "_": true
    default: false
    }
  }
}

extension ArraySlice<UInt8> {
  var trimmed: Self { dropLast(reversed().prefix(while: \.isSpace).count).drop(while: \.isSpace) }
}
