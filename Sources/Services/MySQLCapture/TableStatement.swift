/// A name of a table in a statement.
package struct TableReference: Hashable {
  /// Nil: the selected database.
  package var database: String?
  package var name: String
}

/// The effect of a statement in the binlog on tables, as far as their rows have no events of their own. Only what is known to leave rows
/// alone counts as harmless: a statement that is missed makes a mirror wrong for good, while one too many costs a snapshot.
package enum TableStatement: Equatable {
  case create(TableReference)
  /// - Parameters:
  ///   - keepsRows: true if all clauses are known to leave the rows as they are, apart from the `added` columns.
  ///   - partner: a table that is exchanged with a partition, or is made from one or into one.
  case alter(
    TableReference, renamedTo: TableReference? = nil, keepsRows: Bool, added: [AddedColumn] = [],
    partner: TableReference? = nil)
  case repair([TableReference])
  case rename([Renaming])
  case drop([TableReference])
  case truncate(TableReference)
  case dropDatabase(String)
  /// Rows were changed without events for them, because the session had another binlog_format. Through triggers, views and functions,
  /// they may be those of any table.
  case changeRows
  case beginTransaction
  case commit
  case savepoint(String)
  /// The transaction goes on after a rollback to a savepoint.
  case rollback(to: String?)
  /// Follows the last change of an XA transaction.
  case endXA
  /// Ends an XA transaction that was prepared before.
  case finishXA(isCommitted: Bool)
  case harmless
  /// An unknown statement without a query, which can only reach the tables and databases that it names.
  case other(MentionedNames)
  /// Any table may have been created, changed or dropped.
  case unknown

  package struct Renaming: Equatable {
    let old: TableReference
    let new: TableReference
  }

  /// The tables that the statement empties or renames, with their new names.
  var emptiedOrRenamed: [TableReference] {
    switch self {
    case .truncate(let table): [table]
    case .rename(let renamings): renamings.flatMap { [$0.old, $0.new] }
    case .alter(let table, let renamed?, _, _, _): [table, renamed]
    default: []
    }
  }

  /// - Parameter isUTF8: false if the text was converted. Then only names in ASCII are certain to be the server's.
  package init(_ sql: String, isUTF8: Bool = true, hasBackslashEscapes: Bool = true) {
    var parser = StatementParser(sql, hasBackslashEscapes: hasBackslashEscapes)
    let statement = parser.parse()
    let isCertain = parser.isComplete && (isUTF8 || !parser.hasNamesBeyondASCII)
    if statement == .changeRows || isCertain && statement != .unknown {
      self = statement
    } else {
      self = parser.mentionedNames.map { .other($0) } ?? .unknown
    }
  }
}

/// The words of a statement that may be names of tables or databases.
package struct MentionedNames: Equatable {
  private let names: Set<String>

  init(_ names: [String]) { self.names = Set(names.map(Self.folded)) }

  func contains(_ name: String) -> Bool { names.contains(Self.folded(name)) }

  /// All names beyond ASCII count as the same, because the server may convert them differently.
  private static func folded(_ name: String) -> String { name.allSatisfy(\.isASCII) ? name.lowercased() : "" }
}

/// A parser of the statements that concern whole tables. It knows only as much of the grammar as it needs to find their names.
private struct StatementParser {
  /// Tokens take many times the memory of their text. A longer statement inserts values, and has named its tables before.
  private static let tokensMaximum = 1 << 18

  /// The objects of CREATE, ALTER and DROP that have no rows, and the words that precede only such objects.
  private static let objectsWithoutRows: Set<String> = [
    "AGGREGATE", "ALGORITHM", "DATABASE", "DEFINER", "EVENT", "FUNCTION", "INSTANCE", "LIBRARY", "LOGFILE",
    "PACKAGE", "PROCEDURE",
    "ROLE", "SCHEMA", "SEQUENCE", "SERVER", "SPATIAL", "SQL", "TABLESPACE", "TRIGGER", "UNDO", "USER", "VIEW",
  ]
  /// The parts that ALTER TABLE adds, drops or renames without an effect on rows.
  private static let partsWithoutRows: Set<String> = [
    "CHECK", "CONSTRAINT", "FOREIGN", "FULLTEXT", "INDEX", "KEY", "SPATIAL", "UNIQUE",
  ]
  /// The first words of the other clauses of ALTER TABLE that have none.
  private static let clausesWithoutRows: Set<String> = [
    "ALGORITHM", "ALTER", "ANALYZE", "AUTO_INCREMENT", "CHARACTER", "CHARSET", "CHECK", "COALESCE", "COLLATE",
    "COMMENT",
    "COMPRESSION", "DEFAULT", "DISABLE", "ENABLE", "ENCRYPTION", "ENGINE", "FORCE", "KEY_BLOCK_SIZE", "LOCK",
    "OPTIMIZE",
    "REBUILD", "REMOVE", "ROW_FORMAT", "STATS_AUTO_RECALC", "STATS_PERSISTENT", "STATS_SAMPLE_PAGES",
  ]

  /// The words with which a statement may reach other tables through triggers, views and routines.
  private static let queryWords: Set<String> = [
    "AS", "CALL", "DELETE", "EXECUTE", "INSERT", "INTO", "LOAD", "SELECT", "UPDATE", "VALUES",
  ]

  private var tokens: [Token] = []
  private var index = 0
  /// False if the tokens end before the statement does, or within quotes.
  private(set) var isComplete = true
  /// True if a name that was parsed has such characters.
  private(set) var hasNamesBeyondASCII = false
  /// True if a part of the statement may give an added column another default on some servers.
  private var hasUncertainDefaults = false

  private enum Token: Equatable {
    /// A keyword or an unquoted name.
    case word(String)
    /// A name in backquotes, or in double quotes.
    case name(String)
    /// A string with its backslashes.
    case text(String)
    case symbol(Unicode.Scalar)

    var identifier: String? {
      switch self {
      case .word(let text), .name(let text): text
      default: nil
      }
    }
  }

  // MARK: Tokens

  /// Scalars, because a character may include a quote or the end of a line.
  private typealias Text = Substring.UnicodeScalarView

  init(_ sql: String, hasBackslashEscapes: Bool) {
    var rest = sql[...].unicodeScalars
    func skip(_ prefix: String) -> Bool {
      guard rest.starts(with: prefix.unicodeScalars) else { return false }
      rest = rest.dropFirst(prefix.utf8.count)
      return true
    }
    while let first = rest.first, tokens.count < Self.tokensMaximum {
      if first <= " " {
        rest = rest.dropFirst()
      } else if Self.isNamePart(first) {
        let word = rest.prefix(while: Self.isNamePart)
        rest = rest[word.endIndex...]
        tokens.append(.word(String(word)))
      } else if first == "`" || first == "\"" || first == "'" {
        let text = quoted(&rest, by: first, hasEscapes: hasBackslashEscapes && first != "`")
        tokens.append(first == "'" ? .text(text) : .name(text))
      } else if first == "#" || (rest.dropFirst(2).first ?? " ") <= " " && skip("--") {
        rest = rest.drop { $0 != "\n" }
      } else if skip("/*!") || skip("/*M!") {
        // Comments that some servers execute; the digits of a version may follow.
        hasUncertainDefaults = true
        rest = rest.drop { ("0"..."9").contains($0) }
      } else if skip("/*") {
        while !rest.isEmpty && !skip("*/") { rest = rest.dropFirst() }
      } else if !skip("*/") {
        tokens.append(.symbol(first))
        rest = rest.dropFirst()
      }
    }
    if !rest.isEmpty { isComplete = false }
  }

  private static func isNamePart(_ scalar: Unicode.Scalar) -> Bool {
    switch scalar {
    case "a"..."z", "A"..."Z", "0"..."9", "_", "$": true
    default: !scalar.isASCII
    }
  }

  private mutating func quoted(_ rest: inout Text, by quote: Unicode.Scalar, hasEscapes: Bool) -> String {
    rest = rest.dropFirst()
    var text = ""
    while var scalar = rest.popFirst() {
      if scalar == quote {
        // A doubled quote stands for itself.
        guard rest.first == quote else { return text }
        rest = rest.dropFirst()
      } else if scalar == "\\" && hasEscapes {
        if quote == "'" { text.unicodeScalars.append(scalar) }
        scalar = rest.popFirst() ?? scalar
      }
      text.unicodeScalars.append(scalar)
    }
    isComplete = false
    return text
  }

  /// Nil if the statement may change a table that it does not name.
  var mentionedNames: MentionedNames? {
    guard isComplete else { return nil }
    var names: [String] = []
    for (index, token) in tokens.enumerated() {
      if case .word(let word) = token, Self.queryWords.contains(word.uppercased()) { return nil }
      let isQualifier =
        index + 2 < tokens.count && tokens[index + 1] == .symbol(".") && tokens[index + 2].identifier != nil
      if !isQualifier, let name = token.identifier { names.append(name) }
    }
    return MentionedNames(names)
  }

  // MARK: Grammar

  private var current: Token? { index < tokens.count ? tokens[index] : nil }

  /// The next token in capitals; empty unless it is a word.
  private var keyword: String { if case .word(let word)? = current { word.uppercased() } else { "" } }

  /// Skips one of the keywords if it is next.
  private mutating func accept(_ keywords: String...) -> Bool {
    guard keywords.contains(keyword) else { return false }
    index += 1
    return true
  }

  private mutating func accept(symbol: Unicode.Scalar) -> Bool {
    guard current == .symbol(symbol) else { return false }
    index += 1
    return true
  }

  /// Skips a token, or everything in parentheses.
  private mutating func skip() {
    var depth = 0
    repeat {
      if current == .symbol("(") { depth += 1 } else if current == .symbol(")") { depth -= 1 }
      index += 1
    } while depth > 0 && current != nil
  }

  private mutating func skip(past keyword: String) {
    while current != nil && !accept(keyword) { skip() }
  }

  private mutating func skipIfExists() {
    guard accept("IF") else { return }
    _ = accept("NOT")
    _ = accept("EXISTS")
  }

  /// MariaDB allows a time to wait for the lock.
  private mutating func skipWait() {
    if accept("WAIT") { index += 1 } else { _ = accept("NOWAIT") }
  }

  private mutating func identifier() -> String? {
    guard let text = current?.identifier else { return nil }
    index += 1
    if !text.allSatisfy(\.isASCII) { hasNamesBeyondASCII = true }
    return text
  }

  private mutating func table() -> TableReference? {
    guard let first = identifier() else { return nil }
    guard accept(symbol: "."), let second = identifier() else {
      return TableReference(database: nil, name: first)
    }
    return TableReference(database: first, name: second)
  }

  private mutating func tables() -> [TableReference]? {
    var tables: [TableReference] = []
    repeat {
      guard let table = table() else { return nil }
      tables.append(table)
    } while accept(symbol: ",")
    return tables
  }

  mutating func parse() -> TableStatement {
    while accept("SET") {
      if accept("PASSWORD", "DEFAULT") { return .harmless }
      guard accept("STATEMENT") else { return .unknown }
      skip(past: "FOR")
    }
    // MariaDB replaces events that a replica does not know by comments.
    if tokens.isEmpty { return .harmless }
    let first = keyword
    index += 1
    switch first {
    case "BEGIN": return .beginTransaction
    case "START": return accept("TRANSACTION") ? .beginTransaction : .unknown
    case "COMMIT": return .commit
    case "ROLLBACK":
      _ = accept("WORK")
      guard accept("TO") else { return .rollback(to: nil) }
      _ = accept("SAVEPOINT")
      return .rollback(to: current?.identifier ?? "")
    case "SAVEPOINT": return .savepoint(current?.identifier ?? "")
    case "XA":
      if accept("START", "BEGIN") { return .beginTransaction }
      if accept("END") { return .endXA }
      if accept("COMMIT") { return .finishXA(isCommitted: true) }
      return accept("ROLLBACK") ? .finishXA(isCommitted: false) : .harmless
    case "CREATE": return create()
    case "ALTER": return alter()
    case "RENAME": return rename()
    case "DROP": return drop()
    case "TRUNCATE":
      _ = accept("TABLE")
      return table().map { .truncate($0) } ?? .unknown
    case "ANALYZE", "REPAIR":
      // MariaDB's ANALYZE also runs statements.
      guard accept("TABLE", "TABLES", "VIEW") else { return .unknown }
      return first == "ANALYZE" ? .harmless : tables().map { .repair($0) } ?? .unknown
    case "INSERT", "REPLACE", "DELETE":
      // Hosted servers write heartbeats like this into their own tables, which cannot have triggers.
      return accept("INTO", "FROM") && tables()?.map(\.database) == ["mysql"] ? .harmless : .changeRows
    case "UPDATE", "LOAD", "WITH", "SELECT", "DO": return .changeRows
    case "FLUSH", "GRANT", "OPTIMIZE", "RELEASE", "REVOKE": return .harmless
    default: return .unknown
    }
  }

  private func otherObject() -> TableStatement {
    Self.objectsWithoutRows.contains(keyword) ? .harmless : .unknown
  }

  private mutating func create() -> TableStatement {
    if accept("OR") && accept("REPLACE") {
      if accept("DATABASE", "SCHEMA") { return identifier().map { .dropDatabase($0) } ?? .unknown }
      // A sequence takes the place of a table.
      if accept("SEQUENCE") { return .unknown }
    }
    let isTemporary = accept("TEMPORARY")
    _ = accept("UNIQUE", "FULLTEXT", "SPATIAL", "VECTOR")
    if accept("INDEX") { return indexedTable() }
    if accept("REFERENCE") { return .harmless }
    guard accept("TABLE") else { return otherObject() }
    skipIfExists()
    guard let created = table() else { return .unknown }
    // If the rows of a query have events, the binlog has the statement without the query.
    while current != nil {
      if accept("SELECT", "TABLE") { return .unknown }
      guard accept("VALUES") else {
        index += 1
        continue
      }
      if !accept("LESS", "IN") { return .unknown }
    }
    return isTemporary ? .harmless : .create(created)
  }

  /// The rest of a statement that creates or drops an index.
  private mutating func indexedTable() -> TableStatement {
    skip(past: "ON")
    return table().map { .alter($0, keepsRows: true) } ?? .unknown
  }

  private mutating func alter() -> TableStatement {
    var keepsRows = true
    while ["ONLINE", "IGNORE"].contains(keyword) {
      // Rows that violate a new constraint are deleted.
      if keyword == "IGNORE" { keepsRows = false }
      index += 1
    }
    guard accept("TABLE") else { return otherObject() }
    skipIfExists()
    guard let altered = table() else { return .unknown }
    skipWait()
    var renamed: TableReference?
    var partner: TableReference?
    var added: [AddedColumn] = []
    while current != nil {
      if keyword == "ALTER" { hasUncertainDefaults = true }
      if accept("RENAME") {
        if keyword == "COLUMN" {
          keepsRows = false
        } else if !Self.partsWithoutRows.contains(keyword) {
          _ = accept("TO", "AS") || accept(symbol: "=")
          renamed = table()
        }
      } else if accept("ADD") {
        if !Self.partsWithoutRows.contains(keyword) && keyword != "PARTITION" {
          if let column = addedColumn() { added.append(column) } else { keepsRows = false }
        }
      } else if !clauseKeepsRows() {
        keepsRows = false
      }
      while current != nil && !accept(symbol: ",") {
        if accept("TABLE") {
          partner = table()
        } else if accept("ENGINE") {
          // Other engines may drop rows, or read them from another source.
          _ = accept(symbol: "=")
          if !accept("INNODB") { keepsRows = false }
        } else {
          skip()
        }
      }
    }
    if hasUncertainDefaults && !added.isEmpty { keepsRows = false }
    return .alter(
      altered, renamedTo: renamed, keepsRows: keepsRows, added: keepsRows ? added : [], partner: partner)
  }

  /// The definition of a column; nil unless all of its attributes are known to give every row the same value.
  private mutating func addedColumn() -> AddedColumn? {
    _ = accept("COLUMN")
    skipIfExists()
    guard let name = current?.identifier else { return nil }
    index += 1
    if ["", "SERIAL", "KEY", "VERSIONING"].contains(keyword) { return nil }
    index += 1
    if current == .symbol("(") { skip() }
    var column = AddedColumn(name: name)
    while current != nil && current != .symbol(",") && current != .symbol(";") {
      if accept("DEFAULT") {
        guard let value = constant() else { return nil }
        column.initial = value
      } else if accept("AFTER", "CHARSET", "COLLATE", "COMMENT", "SET") {
        index += 1
      } else if !accept(
        "BINARY", "CHARACTER", "FIRST", "NOT", "NULL", "PRECISION", "SIGNED", "UNSIGNED", "ZEROFILL")
      {
        return nil
      }
    }
    return column
  }

  private mutating func constant() -> AddedColumn.Default? {
    if accept("NULL") { return .absent }
    if accept("TRUE") { return .number("1") }
    if accept("FALSE") { return .number("0") }
    if case .text(let text)? = current {
      index += 1
      // Other strings depend on character sets, escapes and padding.
      let isPlain = text.unicodeScalars.allSatisfy { (" "..."}").contains($0) && $0 != "\\" }
      return isPlain && !text.hasSuffix(" ") ? .text(text) : nil
    }
    let sign = accept(symbol: "-") ? "-" : ""
    var parts: [String] = []
    repeat {
      guard UInt64(keyword) != nil else { return nil }
      parts.append(keyword)
      index += 1
    } while accept(symbol: ".")
    return .number(sign + parts.joined(separator: "."))
  }

  private mutating func clauseKeepsRows() -> Bool {
    if accept("DROP") { return Self.partsWithoutRows.contains(keyword) }
    return Self.clausesWithoutRows.contains(keyword)
  }

  private mutating func rename() -> TableStatement {
    guard accept("TABLE", "TABLES") else { return accept("USER") ? .harmless : .unknown }
    var renamings: [TableStatement.Renaming] = []
    skipIfExists()
    repeat {
      guard let old = table() else { return .unknown }
      skipWait()
      guard accept("TO"), let new = table() else { return .unknown }
      renamings.append(TableStatement.Renaming(old: old, new: new))
    } while accept(symbol: ",")
    return .rename(renamings)
  }

  private mutating func drop() -> TableStatement {
    if accept("DATABASE", "SCHEMA") {
      skipIfExists()
      return identifier().map { .dropDatabase($0) } ?? .unknown
    }
    if accept("INDEX") { return indexedTable() }
    if accept("TEMPORARY") { return .harmless }
    guard accept("TABLE", "TABLES") else { return otherObject() }
    skipIfExists()
    return tables().map { .drop($0) } ?? .unknown
  }
}
