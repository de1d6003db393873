import CPgQuery
import Database
import JSON

/// One statement, parsed by PostgreSQL's own grammar (libpg_query).
///
/// The parser is given the tokens, separated by spaces, instead of the user's text. So it cannot disagree with `SQLToken` about
/// where a string or a comment ends, and parameters can have names.
final class SyntaxTree {
  static let bytesMaximum = 32 << 10
  /// libpg_query writes its tree recursively and without a limit of its own. A level takes at least one token, so this bounds
  /// the stack that it uses to less than 2 MiB.
  static let tokensMaximum = 8192

  let tokens: [SQLToken]
  /// The index of the token at each offset in the parser's input.
  fileprivate var tokenAt: [Int: Int] = [:]
  private var statement = JSONValue.null

  var root: SyntaxNode { SyntaxNode(statement, in: self, near: 0) }

  /// - Parameter verbs: the words with which the statement may begin.
  init(_ text: String, verbs: Set<String>, expected: String) throws(SourceError) {
    guard text.utf8.count <= Self.bytesMaximum else {
      throw SourceError(at: 0, "the statement is longer than 32 KiB")
    }
    tokens = try Self.statement(in: SQLToken.scan(text))
    guard let first = tokens.first else { throw SourceError(at: 0, "expected \(expected)") }
    guard verbs.contains(first.text) else { throw first.error("expected \(expected), not \(first.excerpt)") }
    var input = ""
    for (index, token) in tokens.enumerated() {
      tokenAt[input.utf8.count] = index
      input += try Self.spelling(of: token) + " "
    }
    let result = pg_query_parse(input)
    defer { pg_query_free_parse_result(result) }
    if let error = result.error?.pointee {
      // The position counts characters from 1.
      let offset = input.unicodeScalars.prefix(max(0, Int(error.cursorpos) - 1)).reduce(0) {
        $0 + UTF8.width($1)
      }
      throw syntaxError(String(cString: error.message), at: tokenAt[offset])
    }
    do {
      let limits = JSONLimits(depthMaximum: JSONLimits.deepestPossible)
      let tree = try JSONValue(
        parsing: String(cString: result.parse_tree), limits: limits, duplicateKeys: .keepEvery)
      statement = tree["stmts"]?[0]?["stmt"] ?? .null
    } catch {
      throw error.reason == .tooDeep ? root.tooDeep : first.error("the statement cannot be parsed: \(error)")
    }
  }

  /// Removes comments, the final semicolon and SQLite's table options, which every table gets anyway.
  private static func statement(in all: [SQLToken]) throws(SourceError) -> [SQLToken] {
    var tokens = all.filter { $0.kind != .comment }
    while tokens.last?.text == ";" { tokens.removeLast() }
    if let end = tokens.firstIndex(where: { $0.text == ";" }) {
      throw tokens[end + 1].error("only one statement is allowed")
    }
    guard tokens.count <= tokensMaximum else {
      throw tokens[tokensMaximum].error("the statement has more than \(tokensMaximum) tokens")
    }
    if tokens.prefix(2).map(\.text) == ["create", "table"],
      let end = tokens.lastIndex(where: { $0.text == ")" })
    {
      let options = tokens[(end + 1)...].map(\.text).split(separator: ",")
      if options.allSatisfy({ $0 == ["strict"] || $0 == ["without", "rowid"] }) {
        tokens.removeSubrange((end + 1)...)
      }
    }
    return tokens
  }

  private static func spelling(of token: SQLToken) throws(SourceError) -> String {
    switch token.kind {
    case .parameter:
      guard token.text.hasPrefix(":"), token.text != ":" else {
        throw token.error("\(token.excerpt) is not a valid parameter", hint: "parameters are written :name")
      }
      return "$1"
    case .word where token.text.utf8.count > 63, .quotedName where token.text.utf8.count > 65:
      throw token.error("a name can have at most 63 bytes")
    case .number where Double(token.text) == nil || token.text.lowercased().hasPrefix("0x"):
      throw token.error("\(token.excerpt) is not a decimal number")
    case .symbol where token.text == "`": throw token.error("names are quoted with \", not with `")
    case .symbol where token.text == "->":
      throw token.error(
        "JSON operators are not supported", hint: "name the field by its path in the signature")
    default: return token.text == "==" ? "=" : token.text
    }
  }

  private func syntaxError(_ message: String, at index: Int?) -> SourceError {
    guard let index else {
      return SourceError(at: tokens.last?.range.upperBound ?? 0, "syntax error: the statement is incomplete")
    }
    let token = tokens[index]
    guard message.hasPrefix("syntax error") else { return token.error(String(message.prefix(200))) }
    let hint: String? =
      switch (index > 0 ? tokens[index - 1].text : "", token.text) {
      case ("insert", "or"): "write insert ... on conflict (key) do nothing, or do update set ..."
      case (_, "autoincrement"), (_, "auto_increment"): "take the key from the event, or use :_id"
      case (_, "glob"), (_, "regexp"): "use like or ~"
      case (",", ")"), (",", "from"), (",", "where"): "remove the comma before it"
      case (_, "insert"), (_, "update"), (_, "delete"), (_, "create"): "is a ; missing before it?"
      case (_, ".") where index > 0 && tokens[index - 1].kind == .parameter: "a parameter is a single name"
      case (_, let word) where SQLChecker.isReserved(word):
        "\(word) is a key word, and cannot be used as a name"
      default: nil
      }
    return token.error("syntax error at \(token.excerpt)", hint: hint)
  }
}

/// A node of the parse tree. Its kinds and fields are those of PostgreSQL's `parsenodes.h`; fields that are false or empty are
/// absent.
struct SyntaxNode {
  /// Empty where the parent's field can hold only one kind.
  let kind: String
  private let fields: JSONValue
  private let tree: SyntaxTree
  /// The index of the node's token, or of its parent's if the parser recorded none.
  private var index: Int

  fileprivate init(_ value: JSONValue, in tree: SyntaxTree, near index: Int) {
    if let member = value.object?.members.first, member.key.first?.isUppercase == true {
      kind = member.key
      fields = member.value
    } else {
      kind = ""
      fields = value
    }
    self.tree = tree
    self.index = fields["location"]?.number?.int64.flatMap { tree.tokenAt[Int($0)] } ?? index
  }

  var token: SQLToken { tree.tokens[index] }
  /// The tokens from this node to the end of the statement.
  var tokens: ArraySlice<SQLToken> { tree.tokens[index...] }

  subscript(field: String) -> SyntaxNode? { fields[field].map { SyntaxNode($0, in: tree, near: index) } }
  func has(_ field: String) -> Bool { fields[field] != nil }
  func string(_ field: String) -> String { fields[field]?.string ?? "" }
  func integer(_ field: String) -> Int64 { fields[field]?.number?.int64 ?? 0 }
  func list(_ field: String) -> [SyntaxNode] {
    (fields[field]?.array ?? []).map { SyntaxNode($0, in: tree, near: index) }
  }
  func names(_ field: String) -> [String] { list(field).map { $0.string("sval") } }

  func child(_ field: String) throws(SourceError) -> SyntaxNode {
    guard let child = self[field] else { throw unsupported }
    return child
  }

  /// The name of a function, a type or an operator.
  func builtinName(_ field: String) -> String {
    names(field).drop { $0 == "pg_catalog" }.joined(separator: ".")
  }

  /// The node with its errors placed at the next occurrence of `word`, for the parts that have no place of their own.
  func at(_ word: String) -> SyntaxNode {
    var node = self
    node.index = tokens.firstIndex { $0.text == word } ?? index
    return node
  }

  /// Refuses all other fields, because a clause that the translator does not look at would be dropped silently.
  func allow(_ known: String...) throws(SourceError) {
    for member in fields.object?.members ?? [] where member.key != "location" && !known.contains(member.key) {
      guard let clause = Self.clauses[member.key] else { throw unsupported }
      throw at(clause.word).error("\(clause.name) is not supported", hint: clause.hint)
    }
  }

  private static let clauses: [String: (word: String, name: String, hint: String?)] = [
    "fromClause": (
      "from", "update ... from", "it is undefined which of several matching rows wins; use a subquery"
    ),
    "usingClause": ("using", "delete ... using", "write where exists (select ...)"),
    "returningList": ("returning", "returning", nil),
    "withClause": ("with", "with before insert, update or delete", "put it before the select that needs it"),
    "intoClause": ("into", "select into", nil),
    "lockingClause": ("for", "locking rows", nil),
    "schemaname": ("", "a schema name", "only the tables of this projection can be used"),
    "isNatural": ("natural", "natural join", "write join ... using (column)"),
    "lateral": ("lateral", "lateral", nil),
    "collClause": ("collate", "collate", "text is compared by its bytes; use lower() to ignore case"),
    "agg_order": (
      "order", "order by in an aggregate", "use it as a window function: over (partition by ... order by ...)"
    ),
  ]

  func error(_ message: String, hint: String? = nil) -> SourceError { token.error(message, hint: hint) }

  var unsupported: SourceError {
    error(
      "this use of \(token.excerpt) is not supported",
      hint: "docs/reference/sql.md describes the supported SQL")
  }

  var tooDeep: SourceError { error("the statement is nested too deeply") }
}

extension SQLToken {
  var excerpt: String { String(text.unicodeScalars.prefix(40).map { $0.value < 0x20 ? " " : Character($0) }) }

  func error(_ message: String, hint: String? = nil) -> SourceError {
    SourceError(at: range.lowerBound, message, hint: hint)
  }
}
