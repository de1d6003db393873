public import Core

/// An error in a SQL dump.
public struct DumpError: Error, Equatable, Sendable, CustomStringConvertible {
  /// An error without its place.
  struct Reason: Error {
    let text: String

    init(_ text: String) { self.text = text }
  }

  public let line: Int
  public let reason: String

  public var description: String { "line \(line): \(reason)" }
}

enum DumpToken: Equatable {
  /// A keyword, an unquoted name or a number.
  case word(String)
  /// A name in backquotes.
  case name(String)
  case text(String)
  case symbol(Character)
}

/// Reads the tables and rows of a SQL dump, as mysqldump and mariadb-dump write it.
///
/// The other statements of dumps are skipped. Any other text is an error: skipping it could drop rows, and so empty a table.
public struct DumpReader {
  public enum Item: Sendable {
    case table(DumpedTable)
    /// A row with the values of all columns, in their order.
    case row(MySQLRow, of: DumpedTable)
  }

  private static let keptBytesMaximum = 1 << 20
  private static let valueBytesMaximum = 64 << 20
  private static let skippedKeywords: Set = [
    "ALTER", "ANALYZE", "BEGIN", "CALL", "CHANGE", "COMMIT", "DEALLOCATE", "DELETE", "DO", "DROP", "EXECUTE",
    "FLUSH", "GRANT", "INSTALL", "LOCK", "PREPARE", "RESET", "SELECT", "START", "STOP", "TRUNCATE",
    "UNLOCK", "UPDATE",
  ]

  private var read: () throws -> ByteBuffer? = { nil }
  private let now: String
  private var bytes: [UInt8] = []
  private var position = 0
  /// The line of the file in which the last item ends.
  public private(set) var line = 1
  /// The line of the `/*!` whose end has not been read.
  private var versionCommentLine: Int?
  private var database: String
  private var tables: [String: DumpedTable] = [:]
  /// The next numbers of the tables whose rows are counted.
  private var counters: [String: Int] = [:]
  private var insertion: Insertion?

  /// An INSERT statement whose rows are being read.
  private struct Insertion {
    let table: DumpedTable
    /// The index of each column in the rows of the statement; nil if it is left out.
    let places: [Int?]
    let valuesCount: Int
  }

  /// - Parameters:
  ///   - database: the name of the database, unless the dump selects one.
  ///   - now: the current time as MySQL shows it, for columns with this default.
  public init(database: String, now: String) {
    self.database = database
    self.now = now
  }

  /// Begins a file. Its rows may belong to tables of earlier files.
  ///
  /// - Parameter read: returns the next bytes; nil at the end.
  public mutating func begin(_ read: @escaping () throws -> ByteBuffer?) {
    self.read = read
    bytes = []
    position = 0
    line = 1
    insertion = nil
    versionCommentLine = nil
  }

  private func failure(_ reason: String) -> DumpError { DumpError(line: line, reason: reason) }

  private var unknownStatement: DumpError { failure("text that is not a statement of a dump") }

  private static func unclosedComment(at line: Int) -> DumpError {
    DumpError(line: line, reason: "a comment without an end")
  }

  // MARK: Statements

  /// The next table or row; nil at the end.
  public mutating func next() throws -> Item? {
    while true {
      if let insertion {
        if let row = try nextRow(insertion) { return .row(row, of: insertion.table) }
        continue
      }
      // Editors may begin a file with a byte order mark.
      if try peek() == 0xef && peek(1) == 0xbb && peek(2) == 0xbf { position += 3 }
      guard let token = try token() else {
        if let versionCommentLine { throw Self.unclosedComment(at: versionCommentLine) }
        return nil
      }
      if token == .symbol(";") { continue }
      guard case .word(let word) = token else { throw unknownStatement }
      switch word.uppercased() {
      case "CREATE":
        if try accept("TABLE") { return .table(try tableDefinition()) }
        try skipStatement()
      case "INSERT", "REPLACE": try beginInsertion()
      case "USE":
        if let name = try identifier() { database = name }
        try skipStatement()
      case "SET":
        if try accept("NAMES") { try checkCharacterSet() }
        try skipStatement()
      case "DELIMITER": try skipRoutines()
      case let keyword where Self.skippedKeywords.contains(keyword): try skipStatement()
      default: throw unknownStatement
      }
    }
  }

  private mutating func checkCharacterSet() throws {
    switch try token() {
    case .word(let name)?, .name(let name)?, .text(let name)?:
      // With `binary`, text is dumped as it is stored.
      if ["utf8", "utf8mb3", "utf8mb4", "ascii", "binary"].contains(name.lowercased()) { return }
      throw failure("a dump in the character set \(name): make it with --default-character-set=utf8mb4")
    default: throw unknownStatement
    }
  }

  private mutating func skipStatement() throws {
    while try tokenOfStatement() != nil {}
  }

  /// The next token of a statement without rows; nil at its end. Throws if that end is lost, so that it would swallow rows.
  private mutating func tokenOfStatement() throws -> DumpToken? {
    if try skipSpaceToNewLine() {
      // INSERT and REPLACE are also the names of functions.
      let beginsRows = try (accept("INSERT") || accept("REPLACE")) && peek() != UInt8(ascii: "(")
      if try beginsRows || accept("DELIMITER") || (accept("CREATE") && accept("TABLE")) {
        throw failure("the statement before this line lacks its semicolon")
      }
    }
    let token = try token()
    return token == .symbol(";") ? nil : token
  }

  /// Triggers and procedures have another delimiter, because they contain semicolons. It may be set again for each of them.
  private mutating func skipRoutines() throws {
    let start = line
    while try !accept(symbol: ";") || peek() == UInt8(ascii: ";") {
      repeat {
        guard try token() != nil else {
          throw DumpError(line: start, reason: "a DELIMITER that is not set back to the semicolon")
        }
      } while try !(skipSpaceToNewLine() && accept("DELIMITER"))
    }
  }

  /// Skips spaces and comments. True if the next token is the first of its line.
  private mutating func skipSpaceToNewLine() throws -> Bool {
    let previous = line
    try skipSpace()
    return line > previous
  }

  private mutating func accept(symbol: Character) throws -> Bool {
    try skipSpace()
    guard try peek() == symbol.asciiValue else { return false }
    position += 1
    return true
  }

  private mutating func identifier() throws -> String? {
    switch try token() {
    case .name(let name)?, .word(let name)?: name
    default: nil
    }
  }

  /// A name of a table, which may follow that of its database.
  private mutating func tableName() throws -> (database: String, name: String) {
    guard let first = try identifier() else { throw failure("a table without a name") }
    guard try accept(symbol: ".") else { return (database, first) }
    guard let second = try identifier() else { throw failure("a table without a name") }
    return (first, second)
  }

  private mutating func tableDefinition() throws -> DumpedTable {
    try skipSpace()
    if try peek() != UInt8(ascii: "`"), try accept("IF") {
      _ = try accept("NOT")
      _ = try accept("EXISTS")
    }
    let (database, name) = try tableName()
    guard try accept(symbol: "(") else { throw failure("the table \(name) has no columns") }
    var parser = TableDefinitionParser(database, name, now: now)
    var part: [DumpToken] = []
    var depth = 0
    while true {
      guard let token = try token() else { throw failure("the dump ends within the table \(name)") }
      if depth == 0 && (token == .symbol(",") || token == .symbol(")")) {
        do throws(DumpError.Reason) { try parser.add(part) } catch { throw failure(error.text) }
        part = []
        if token == .symbol(")") { break }
        continue
      }
      if token == .symbol("(") { depth += 1 }
      if token == .symbol(")") { depth -= 1 }
      part.append(token)
    }
    var options: [DumpToken] = []
    while let token = try tokenOfStatement() { options.append(token) }
    let table = parser.finish(options: options)
    tables["\(database).\(name)"] = table
    return table
  }

  /// Skips a keyword if it is next.
  private mutating func accept(_ keyword: String) throws -> Bool {
    try skipSpace()
    for (index, byte) in keyword.utf8.enumerated() {
      guard let found = try peek(index), found & 0xdf == byte else { return false }
    }
    if let after = try peek(keyword.utf8.count), Self.isWordPart(after) { return false }
    position += keyword.utf8.count
    return true
  }

  private mutating func beginInsertion() throws {
    _ = try accept("IGNORE")
    _ = try accept("INTO")
    let (database, name) = try tableName()
    guard let table = tables["\(database).\(name)"] else {
      throw failure(
        "rows of \(database).\(name), whose CREATE TABLE is missing: dump the tables with their definitions")
    }
    var places = Array(table.columns.indices) as [Int?]
    var count = places.count
    if try accept(symbol: "(") {
      var names: [String] = []
      while let name = try identifier() {
        names.append(name)
        guard try accept(symbol: ",") else { break }
      }
      guard try accept(symbol: ")") else { throw failure("a list of columns without an end") }
      if let unknown = names.first(where: { name in !table.columns.contains { $0.name == name } }) {
        throw failure("the table \(name) has no column \(unknown)")
      }
      places = table.columns.map { column in names.firstIndex(of: column.name) }
      count = names.count
    }
    guard try accept("VALUES") || accept("VALUE") else {
      throw failure("an INSERT without VALUES")
    }
    insertion = Insertion(table: table, places: places, valuesCount: count)
  }

  // MARK: Rows

  /// The next row of a statement; nil at its end.
  private mutating func nextRow(_ insertion: Insertion) throws -> MySQLRow? {
    _ = try accept(symbol: ",")
    guard try accept(symbol: "(") else {
      guard try accept(symbol: ";") || peek() == nil else {
        throw failure("unexpected text after a row of \(insertion.table.name)")
      }
      self.insertion = nil
      return nil
    }
    var values: [[UInt8]?] = []
    values.reserveCapacity(insertion.valuesCount)
    repeat {
      guard values.count < insertion.valuesCount else { break }
      values.append(try value(of: values.count, in: insertion))
    } while try accept(symbol: ",")
    guard try accept(symbol: ")"), values.count == insertion.valuesCount else {
      throw failure(
        "a row of \(insertion.table.name) has not the \(insertion.valuesCount) values of its columns")
    }
    var row = ByteBuffer(capacity: values.reduce(9) { $0 + 9 + ($1?.count ?? 0) })
    for (index, place) in insertion.places.enumerated() {
      guard let place else {
        row.append(nullable: try missingValue(index, in: insertion.table))
        continue
      }
      row.append(nullable: values[place])
    }
    return MySQLRow(row, names: [])
  }

  private mutating func missingValue(_ index: Int, in table: DumpedTable) throws -> [UInt8]? {
    guard table.counter == index else { return table.defaults[index] }
    let next = counters["\(table.database).\(table.name)", default: 0] + 1
    counters["\(table.database).\(table.name)"] = next
    return Array("\(next)".utf8)
  }

  private mutating func value(of index: Int, in insertion: Insertion) throws -> [UInt8]? {
    try skipSpace()
    guard let first = try peek() else { throw failure("the dump ends within a row") }
    switch first {
    case UInt8(ascii: "'"), UInt8(ascii: "\""): return try quoted(by: first)
    case UInt8(ascii: "0") where try peek(1) == UInt8(ascii: "x"):
      position += 2
      return try Self.hex(try word()) ?? { throw failure("a malformed hexadecimal value") }()
    case UInt8(ascii: "-"), UInt8(ascii: "+"), UInt8(ascii: "."), UInt8(ascii: "0")...UInt8(ascii: "9"):
      return try number()
    case UInt8(ascii: "_"):
      // The character set of the text that follows, such as _binary.
      _ = try word()
      return try value(of: index, in: insertion)
    default: break
    }
    let word = String(decoding: try word(), as: UTF8.self)
    switch word.uppercased() {
    case "NULL": return nil
    case "TRUE": return [UInt8(ascii: "1")]
    case "FALSE": return [UInt8(ascii: "0")]
    case "DEFAULT":
      guard let column = insertion.places.firstIndex(of: index) else { return nil }
      return try missingValue(column, in: insertion.table)
    case "X" where try peek() == UInt8(ascii: "'"):
      return try Self.hex(try quoted(by: UInt8(ascii: "'")))
        ?? { throw failure("a malformed hexadecimal value") }()
    case "B" where try peek() == UInt8(ascii: "'"):
      let bits = try quoted(by: UInt8(ascii: "'")).reduce(0 as UInt64) { $0 << 1 | UInt64($1 & 1) }
      return withUnsafeBytes(of: bits.bigEndian) { Array($0) }
    default:
      throw failure(
        "\(word.isEmpty ? "a value" : word) that is neither a text, a number nor NULL in a row of \(insertion.table.name)"
      )
    }
  }

  private static func hex(_ digits: [UInt8]) throws -> [UInt8]? {
    (try? Hex.decode(String(decoding: digits, as: UTF8.self)))?.withReadableBytes { Array($0) }
  }

  private mutating func number() throws -> [UInt8] {
    var digits: [UInt8] = []
    while let byte = try peek(), Self.isWordPart(byte) || [0x2b, 0x2d, 0x2e].contains(byte) {
      digits.append(byte)
      position += 1
    }
    return digits
  }

  // MARK: Bytes

  private mutating func peek(_ ahead: Int = 0) throws -> UInt8? {
    while position + ahead >= bytes.count {
      guard let more = try read() else { return nil }
      if position > Self.keptBytesMaximum {
        bytes.removeFirst(position)
        position = 0
      }
      more.withReadableBytes { bytes.append(contentsOf: $0) }
      // Dumps escape this byte, also in binary values. Within a comment or a text, a zeroed sector would swallow rows unnoticed.
      if let zero = bytes.suffix(more.count).firstIndex(of: 0) {
        throw DumpError(
          line: line + bytes[position..<zero].count { $0 == UInt8(ascii: "\n") },
          reason: "a zero byte, which dumps write as \\0: the file is damaged, or is not SQL in UTF-8")
      }
    }
    return bytes[position + ahead]
  }

  /// Skips spaces and comments. What is in comments for certain versions of the server counts.
  private mutating func skipSpace() throws {
    while let byte = try peek() {
      switch byte {
      case UInt8(ascii: "\n"):
        line += 1
        position += 1
      case UInt8(ascii: " "), UInt8(ascii: "\t"), UInt8(ascii: "\r"): position += 1
      case UInt8(ascii: "#"): try skipLine()
      case UInt8(ascii: "-"):
        guard try peek(1) == UInt8(ascii: "-"), try peek(2).map({ $0 <= 0x20 }) ?? true else { return }
        try skipLine()
      case UInt8(ascii: "*"):
        guard try peek(1) == UInt8(ascii: "/") else { return }
        position += 2
        versionCommentLine = nil
      case UInt8(ascii: "/"):
        guard try peek(1) == UInt8(ascii: "*") else { return }
        position += 2
        if try peek() == UInt8(ascii: "M") && peek(1) == UInt8(ascii: "!") { position += 1 }
        guard try peek() == UInt8(ascii: "!") else {
          try skipComment()
          continue
        }
        position += 1
        while let digit = try peek(), (0x30...0x39).contains(digit) { position += 1 }
        // mariadb-dump begins with a command for the client, which has no semicolon.
        if try peek() == UInt8(ascii: "\\") { try skipComment() } else { versionCommentLine = line }
      default: return
      }
    }
  }

  private mutating func skipLine() throws {
    while let byte = try peek(), byte != UInt8(ascii: "\n") { position += 1 }
  }

  private mutating func skipComment() throws {
    let start = line
    while let byte = try peek() {
      if byte == UInt8(ascii: "\n") { line += 1 }
      position += 1
      if byte == UInt8(ascii: "*"), try peek() == UInt8(ascii: "/") {
        position += 1
        return
      }
    }
    throw Self.unclosedComment(at: start)
  }

  private static func isWordPart(_ byte: UInt8) -> Bool {
    switch byte {
    case 0x30...0x39, 0x41...0x5a, 0x61...0x7a, UInt8(ascii: "_"), UInt8(ascii: "$"), 0x80...: true
    default: false
    }
  }

  private mutating func word() throws -> [UInt8] {
    var word: [UInt8] = []
    while let byte = try peek(), Self.isWordPart(byte) {
      word.append(byte)
      position += 1
    }
    return word
  }

  private mutating func token() throws -> DumpToken? {
    try skipSpace()
    guard let first = try peek() else { return nil }
    if first == UInt8(ascii: "`") { return .name(String(decoding: try quoted(by: first), as: UTF8.self)) }
    if first == UInt8(ascii: "'") || first == UInt8(ascii: "\"") {
      return .text(String(decoding: try quoted(by: first), as: UTF8.self))
    }
    if Self.isWordPart(first) { return .word(String(decoding: try word(), as: UTF8.self)) }
    position += 1
    return .symbol(Character(Unicode.Scalar(first)))
  }

  private mutating func quoted(by quote: UInt8) throws -> [UInt8] {
    let start = line
    position += 1
    var text: [UInt8] = []
    while let byte = try peek() {
      position += 1
      if byte == quote {
        // A doubled quote stands for itself.
        guard try peek() == quote else { return text }
        position += 1
      } else if byte == UInt8(ascii: "\\"), quote != UInt8(ascii: "`"), let escaped = try peek() {
        position += 1
        if escaped == UInt8(ascii: "\n") { line += 1 }
        text.append(Self.unescaped(escaped))
        continue
      }
      if byte == UInt8(ascii: "\n") { line += 1 }
      text.append(byte)
      if text.count > Self.valueBytesMaximum {
        throw DumpError(line: start, reason: "a text of more than \(Self.valueBytesMaximum) bytes")
      }
    }
    throw DumpError(line: start, reason: "a text without an end")
  }

  private static func unescaped(_ byte: UInt8) -> UInt8 {
    switch byte {
    case UInt8(ascii: "0"): 0
    case UInt8(ascii: "n"): 0x0a
    case UInt8(ascii: "r"): 0x0d
    case UInt8(ascii: "t"): 0x09
    case UInt8(ascii: "b"): 0x08
    case UInt8(ascii: "Z"): 0x1a
    default: byte
    }
  }
}

extension ByteBuffer {
  /// Appends a value as the server sends it in a row.
  fileprivate mutating func append(nullable value: [UInt8]?) {
    guard let value else { return append(UInt8(0xfb)) }
    switch value.count {
    case ..<251: append(UInt8(value.count))
    case ..<65536:
      append(UInt8(0xfc))
      append(littleEndian: UInt16(value.count))
    default:
      append(UInt8(0xfe))
      append(littleEndian: UInt64(value.count))
    }
    append(contentsOf: value)
  }
}
