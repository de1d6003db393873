/// A name of a table in a statement.
package struct TableReference: Hashable {
  /// Nil: the selected database.
  package var database: String?
  package var name: String
}

/// The effect of a statement in the binlog on tables, as far as their rows have no events of their own.
package enum TableStatement: Equatable {
  case create(TableReference)
  /// - Parameter replacesRows: true if whole partitions or the table's file are removed or replaced.
  case alter(TableReference, renamedTo: TableReference?, replacesRows: Bool)
  case rename([Renaming])
  case drop([TableReference])
  case truncate(TableReference)
  case dropDatabase(String)
  /// Rows that were changed without events for them, because the session had another binlog_format. The names are all that occur in
  /// the statement.
  case changeRows(names: [TableReference])
  case beginTransaction
  case commit
  case rollback
  /// The transaction goes on after it.
  case rollbackToSavepoint
  /// Ends an XA transaction that was prepared before.
  case finishXA(isCommitted: Bool)
  case other

  package struct Renaming: Equatable {
    let old: TableReference
    let new: TableReference
  }

  package init(_ sql: String) {
    var parser = StatementParser(sql)
    self = parser.parse()
  }
}

/// A parser of the statements that concern whole tables. It knows only as much of the grammar as it needs to find their names.
private struct StatementParser {
  /// Tokens take many times the memory of their text. A longer statement inserts values, and has named its tables before.
  private static let tokensMaximum = 1 << 18

  private var tokens: [Token]
  private var index = 0

  private enum Token: Equatable {
    /// A keyword or an unquoted name.
    case word(String)
    /// A name in backquotes, or in double quotes.
    case name(String)
    case text
    case symbol(Character)
  }

  init(_ sql: String) { tokens = Self.tokens(in: sql) }

  // MARK: Tokens

  private static func tokens(in sql: String) -> [Token] {
    var tokens: [Token] = []
    var rest = Substring(sql)
    while let first = rest.first, tokens.count < tokensMaximum {
      if first.isWhitespace {
        rest.removeFirst()
      } else if first == "#" || rest.hasPrefix("-- ") {
        rest = rest[(rest.firstIndex(of: "\n") ?? rest.endIndex)...]
      } else if rest.hasPrefix("/*!") || rest.hasPrefix("/*M!") {
        // Comments that MySQL executes; the digits of a version may follow.
        rest = rest.dropFirst(rest.hasPrefix("/*M!") ? 4 : 3).drop { $0.isNumber }
      } else if rest.hasPrefix("*/") {
        rest = rest.dropFirst(2)
      } else if rest.hasPrefix("/*") {
        rest = rest.dropFirst(2)
        while !rest.isEmpty && !rest.hasPrefix("*/") { rest.removeFirst() }
        rest = rest.dropFirst(2)
      } else if first == "`" || first == "\"" || first == "'" {
        let text = quoted(&rest, by: first)
        tokens.append(first == "'" ? .text : .name(text))
      } else if isNamePart(first) {
        let word = rest.prefix(while: isNamePart)
        rest = rest[word.endIndex...]
        tokens.append(.word(String(word)))
      } else {
        tokens.append(.symbol(first))
        rest.removeFirst()
      }
    }
    return tokens
  }

  private static func isNamePart(_ character: Character) -> Bool {
    character.isLetter || character.isNumber || character == "_" || character == "$" || !character.isASCII
  }

  private static func quoted(_ rest: inout Substring, by quote: Character) -> String {
    rest.removeFirst()
    var text = ""
    while let character = rest.popFirst() {
      if character == quote {
        // A doubled quote stands for itself.
        guard rest.first == quote else { break }
        rest.removeFirst()
      } else if character == "\\" && quote != "`" {
        if let escaped = rest.popFirst() { text.append(escaped) }
        continue
      }
      text.append(character)
    }
    return text
  }

  // MARK: Grammar

  private var current: Token? { index < tokens.count ? tokens[index] : nil }

  /// Skips a keyword if it is next.
  private mutating func accept(_ keyword: String) -> Bool {
    guard case .word(let word)? = current, word.uppercased() == keyword else { return false }
    index += 1
    return true
  }

  private mutating func accept(symbol: Character) -> Bool {
    guard current == .symbol(symbol) else { return false }
    index += 1
    return true
  }

  private mutating func identifier() -> String? {
    switch current {
    case .word(let text)?, .name(let text)?:
      index += 1
      return text
    default: return nil
    }
  }

  private mutating func table() -> TableReference? {
    guard let first = identifier() else { return nil }
    guard accept(symbol: "."), let second = identifier() else {
      return TableReference(database: nil, name: first)
    }
    return TableReference(database: first, name: second)
  }

  mutating func parse() -> TableStatement {
    guard case .word(let first)? = current else { return .other }
    index += 1
    switch first.uppercased() {
    case "BEGIN": return .beginTransaction
    case "START": return accept("TRANSACTION") ? .beginTransaction : .other
    case "COMMIT": return .commit
    case "ROLLBACK":
      _ = accept("WORK")
      return accept("TO") ? .rollbackToSavepoint : .rollback
    case "XA":
      if accept("START") || accept("BEGIN") { return .beginTransaction }
      if accept("COMMIT") { return .finishXA(isCommitted: true) }
      return accept("ROLLBACK") ? .finishXA(isCommitted: false) : .other
    case "CREATE": return create()
    case "ALTER": return alter()
    case "RENAME": return accept("TABLE") || accept("TABLES") ? rename() : .other
    case "DROP": return drop()
    case "TRUNCATE":
      _ = accept("TABLE")
      return table().map { .truncate($0) } ?? .other
    case "INSERT", "UPDATE", "DELETE", "REPLACE", "LOAD": return .changeRows(names: allNames())
    default: return .other
    }
  }

  private mutating func create() -> TableStatement {
    if accept("OR") { _ = accept("REPLACE") }
    _ = accept("UNIQUE")
    if accept("INDEX") { return indexedTable() }
    guard accept("TABLE") else { return .other }
    if accept("IF") { _ = accept("NOT") && accept("EXISTS") }
    return table().map { .create($0) } ?? .other
  }

  /// The rest of a statement that creates or drops an index.
  private mutating func indexedTable() -> TableStatement {
    while current != nil && !accept("ON") { index += 1 }
    return table().map { .alter($0, renamedTo: nil, replacesRows: false) } ?? .other
  }

  private mutating func alter() -> TableStatement {
    while accept("ONLINE") || accept("IGNORE") {}
    guard accept("TABLE") else { return .other }
    if accept("IF") { _ = accept("EXISTS") }
    guard let altered = table() else { return .other }
    var renamed: TableReference?
    var replacesRows = false
    var depth = 0
    while let token = current {
      switch token {
      case .symbol("("): depth += 1
      case .symbol(")"): depth -= 1
      case .word(let word) where depth == 0:
        index += 1
        switch word.uppercased() {
        case "RENAME":
          if accept("COLUMN") || accept("INDEX") || accept("KEY") { continue }
          _ = accept("TO") || accept("AS") || accept(symbol: "=")
          renamed = table()
        case "TRUNCATE", "EXCHANGE", "IMPORT": replacesRows = true
        case "DROP": if accept("PARTITION") { replacesRows = true }
        default: break
        }
        continue
      default: break
      }
      index += 1
    }
    return .alter(altered, renamedTo: renamed, replacesRows: replacesRows)
  }

  private mutating func rename() -> TableStatement {
    var renamings: [TableStatement.Renaming] = []
    if accept("IF") { _ = accept("EXISTS") }
    repeat {
      guard let old = table() else { break }
      // MariaDB allows a time to wait for the lock.
      if accept("WAIT") { index += 1 } else { _ = accept("NOWAIT") }
      guard accept("TO"), let new = table() else { break }
      renamings.append(TableStatement.Renaming(old: old, new: new))
    } while accept(symbol: ",")
    return .rename(renamings)
  }

  private mutating func drop() -> TableStatement {
    if accept("DATABASE") || accept("SCHEMA") {
      if accept("IF") { _ = accept("EXISTS") }
      return identifier().map { .dropDatabase($0) } ?? .other
    }
    if accept("INDEX") { return indexedTable() }
    guard accept("TABLE") || accept("TABLES") else { return .other }
    if accept("IF") { _ = accept("EXISTS") }
    var tables: [TableReference] = []
    repeat {
      if let table = table() { tables.append(table) }
    } while accept(symbol: ",")
    return tables.isEmpty ? .other : .drop(tables)
  }

  private mutating func allNames() -> [TableReference] {
    var names: [TableReference] = []
    while current != nil {
      if let name = table() { names.append(name) } else { index += 1 }
    }
    return names
  }
}
