/// The SQL dialect of schemas and queries: what SQLite and PostgreSQL share, in SQLite's spelling.
///
/// Type names are translated for PostgreSQL. Words that only one database knows, or that each understands
/// differently, are rejected, so that a domain tested on one database runs on the other.
/// docs/internals/databases.md lists the rules.
enum SQLDialect {
  /// Translates one or several statements to PostgreSQL's SQL.
  static func postgres(_ sql: String) throws(DialectError) -> String {
    var output = ""
    var statement = StatementKind.other
    var isAtStart = true
    /// The previous word in upper case, for rules about two words.
    var previous = ""
    var isDropped = false
    for token in SQLTokenizer(sql) {
      switch token.kind {
      case .unfinished: throw .unfinished(sql: sql)
      case .space, .comment:
        if !isDropped { output += token.text }
        isDropped = false
      case .parameter:
        guard token.text.hasPrefix("?"), let number = Int(token.text.dropFirst()), number > 0 else {
          throw .parameter(String(token.text.prefix(1)), sql: sql)
        }
        output += "$\(number)"
      case .blob: output += "'\\x\(token.text.dropFirst(2).dropLast())'::bytea"
      case .word:
        let word = token.text.uppercased()
        if let instead = replacements[word] { throw .word(token.text, instead: instead, sql: sql) }
        if let instead = replacementsAfter[previous]?[word] {
          throw .word("\(previous) \(word)", instead: instead, sql: sql)
        }
        if isAtStart { statement = StatementKind(word) }
        isAtStart = false
        switch (statement, word) {
        case (.definition, "TEXT"): output += "TEXT COLLATE \"C\""
        // PostgreSQL's tables are always strict, and it has no equivalent of WITHOUT ROWID.
        case (.definition, "STRICT"), (.definition, "ROWID"):
          isDropped = true
          trimComma(&output)
        case (.definition, "WITHOUT"): isDropped = true
        default: output += equivalents[word] ?? token.text
        }
        previous = word
      case .string, .quotedName, .number, .symbol:
        output += token.text
        isDropped = false
        if token.text == ";" {
          isAtStart = true
          statement = .other
        }
        previous = ""
      }
    }
    return output
  }

  /// Replaces the types `DECIMAL` and `DECIMAL(digits, scale)`, which SQLite's strict tables do not have.
  static func sqlite(_ sql: String) -> String {
    var output = ""
    var followsDecimal = false
    var isInParameters = false
    for token in SQLTokenizer(sql) {
      if isInParameters || followsDecimal && token.text == "(" {
        followsDecimal = false
        isInParameters = token.text != ")"
        continue
      }
      followsDecimal = token.text == "DECIMAL"
      output += followsDecimal ? "REAL" : token.text
    }
    return output
  }

  private enum StatementKind {
    case definition, other

    init(_ word: String) { self = word == "CREATE" || word == "ALTER" ? .definition : .other }
  }

  /// Removes the comma that `) STRICT, WITHOUT ROWID` leaves behind.
  private static func trimComma(_ output: inout String) {
    guard let last = output.lastIndex(where: { !$0.isWhitespace }), output[last] == "," else { return }
    output.removeSubrange(last...)
  }

  /// Words with another spelling in PostgreSQL.
  private static let equivalents = [
    "INTEGER": "BIGINT", "BLOB": "BYTEA", "REAL": "DOUBLE PRECISION", "INSTR": "strpos",
  ]

  /// Rejected words, each with its portable replacement.
  private static let replacements = [
    "AUTOINCREMENT": "give the key a value that the event carries",
    "BIGINT": "INTEGER", "BYTEA": "BLOB", "BOOLEAN": "INTEGER, 0 or 1", "SERIAL": "INTEGER",
    "VARCHAR": "TEXT", "DATETIME": "INTEGER, milliseconds since 1970",
    "TIMESTAMP": "INTEGER, milliseconds since 1970", "CURRENT_TIMESTAMP": "a time that the event carries",
    "NOW": "a time that the event carries", "RANDOM": "a value that the event carries",
    "RANDOMBLOB": "a value that the event carries", "GEN_RANDOM_UUID": "a value that the event carries",
    "GLOB": "a range of keys", "LIKE": "a range of keys, or instr", "ILIKE": "a range of keys",
    "REGEXP": "a precomputed column", "IFNULL": "coalesce", "IIF": "CASE",
    "PRAGMA": "nothing: the store sets these",
    "ATTACH": "nothing: one store, one projection", "VACUUM": "nothing: the store does this",
    "JSONB": "TEXT or BLOB", "NOCASE": "a column in lower case", "TRIGGER": "apply",
    "BEGIN": "nothing: the engine manages transactions", "COMMIT": "nothing: the engine manages transactions",
    "ROLLBACK": "nothing: the engine manages transactions",
  ]

  private static let replacementsAfter = [
    "INSERT": ["OR": "ON CONFLICT"], "REPLACE": ["INTO": "INSERT with ON CONFLICT"],
    "UPDATE": ["OR": "ON CONFLICT"],
  ]
}

/// An error for SQL outside the common dialect.
public enum DialectError: Error, Equatable, Sendable {
  /// An unterminated quote or comment.
  case unfinished(sql: String)
  /// A parameter in another form than `?1`, `?2` and so on.
  case parameter(String, sql: String)
  /// A word that SQLite and PostgreSQL do not share.
  case word(String, instead: String, sql: String)
}

extension DialectError: CustomStringConvertible {
  public var description: String {
    switch self {
    case .unfinished(let sql): "unterminated quote or comment, in: \(sql)"
    case .parameter(let text, let sql): "parameters are written ?1, ?2 and so on, not \(text), in: \(sql)"
    case .word(let word, let instead, let sql):
      "\(word) is not portable between SQLite and PostgreSQL; use instead: \(instead). In: \(sql)"
    }
  }
}
