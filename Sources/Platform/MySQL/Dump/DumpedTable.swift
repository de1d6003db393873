/// A table of a SQL dump.
public struct DumpedTable: Sendable {
  public let database: String
  public let name: String
  /// The key is the primary key or, without one, the first unique key whose columns always have values.
  public internal(set) var columns: [MySQLColumn] = []
  /// The values of columns that an INSERT leaves out; nil for NULL.
  var defaults: [[UInt8]?] = []
  /// The index of the column that counts the rows.
  var counter: Int?
}

/// Reads what follows the name in CREATE TABLE.
struct TableDefinitionParser {
  /// The first words of parts that are no columns.
  private static let keyWords: Set<String> = [
    "PRIMARY", "UNIQUE", "KEY", "INDEX", "FULLTEXT", "SPATIAL", "CONSTRAINT", "FOREIGN", "CHECK",
  ]
  private static let integerTypes = Set(MySQLColumn.integerTypes)

  private(set) var table: DumpedTable
  private var keys: [(isPrimary: Bool, columns: [String])] = []
  /// For columns whose default is the current time.
  private let now: [UInt8]

  init(_ database: String, _ name: String, now: String) {
    table = DumpedTable(database: database, name: name)
    self.now = Array(now.utf8)
  }

  /// - Parameter tokens: those between two commas.
  mutating func add(_ tokens: [DumpToken]) throws(DumpError.Reason) {
    let name: String
    switch tokens.first {
    case .name(let quoted)?: name = quoted
    case .word(let word)? where !Self.keyWords.contains(word.uppercased()): name = word
    default: return addKey(tokens)
    }
    guard tokens.count > 1, case .word(let word) = tokens[1] else {
      throw DumpError.Reason("the column \(name) has no type")
    }
    let type = word.lowercased()
    var rest = tokens.dropFirst(2)
    var arguments: [DumpToken] = []
    if rest.first == .symbol("(") {
      arguments = Array(rest.dropFirst().prefix { $0 != .symbol(")") })
      rest = rest.dropFirst(arguments.count + 2)
    }
    let attributes = Attributes(rest, now: now)
    let numbers = arguments.compactMap { token -> String? in
      if case .word(let text) = token { text } else { nil }
    }
    let isNumber = ["decimal", "bit"].contains(type)
    let definition = attributes.isUnsigned ? "\(type) unsigned" : type
    var column: MySQLColumn
    do throws(MySQLError) {
      column = try MySQLColumn(catalogue: [
        name, type, definition, attributes.isNullable ? "YES" : "NO", isNumber ? numbers.first : nil,
        isNumber && numbers.count > 1 ? numbers[1] : nil, numbers.first, numbers.first,
        Self.isText(type) ? attributes.characterSet : nil,
      ])
    } catch {
      throw DumpError.Reason("\(error)")
    }
    // Unlike the catalogue, a definition counts characters.
    if column.hasLength { column.length = numbers.first.flatMap { Int($0) } ?? 1 }
    column.labels = arguments.compactMap { if case .text(let text) = $0 { text } else { nil } }
    if attributes.isCounter { table.counter = table.columns.count }
    table.columns.append(column)
    table.defaults.append(attributes.defaultValue ?? (column.isNullable ? nil : Self.zero(of: column)))
  }

  private static func isText(_ type: String) -> Bool {
    type.hasSuffix("char") || type.hasSuffix("text")
  }

  /// The value that a server without strict mode stores for a missing one.
  private static func zero(of column: MySQLColumn) -> [UInt8] {
    switch column.type {
    case "float", "double", "decimal", "year": Array("0".utf8)
    case _ where integerTypes.contains(column.type): Array("0".utf8)
    case "date": Array("0000-00-00".utf8)
    case "datetime", "timestamp": Array("0000-00-00 00:00:00".utf8)
    case "time": Array("00:00:00".utf8)
    case "enum": Array((column.labels.first ?? "").utf8)
    default: []
    }
  }

  /// PRIMARY KEY (`a`), or UNIQUE KEY `name` (`a`,`b`(10)). Other keys do not matter.
  private mutating func addKey(_ tokens: [DumpToken]) {
    guard case .word(let first)? = tokens.first, ["PRIMARY", "UNIQUE"].contains(first.uppercased()),
      let list = tokens.firstIndex(of: .symbol("("))
    else { return }
    // A number in parentheses is the length of a part of the column.
    var columns: [String] = []
    var depth: Int = 0
    for token in tokens[list...] {
      switch token {
      case .symbol("("): depth += 1
      case .symbol(")"): depth -= 1
      case .name(let name), .word(let name): if depth == 1 { columns.append(name) }
      default: break
      }
    }
    keys.append((first.uppercased() == "PRIMARY", columns))
  }

  /// The table with its key.
  ///
  /// - Parameter options: the tokens after the columns, which name the table's character set.
  func finish(options: [DumpToken]) -> DumpedTable {
    var table = table
    let characterSet = Attributes(options.filter { $0 != .symbol("=") }[...], now: now).characterSet
    for (index, column) in table.columns.enumerated()
    where Self.isText(column.type) && column.characterSet.isEmpty {
      table.columns[index].characterSet = characterSet ?? "utf8mb4"
    }
    let usable = keys.filter { key in
      key.columns.allSatisfy { name in table.columns.contains { $0.name == name && !$0.isNullable } }
    }
    let key = usable.first(where: \.isPrimary) ?? usable.first
    for (position, name) in (key?.columns ?? []).enumerated() {
      if let index = table.columns.firstIndex(where: { $0.name == name }) {
        table.columns[index].keyPosition = position + 1
      }
    }
    return table
  }

  /// The attributes after a column's type, or after the columns of a table.
  private struct Attributes {
    var isUnsigned = false
    var isNullable = true
    var isCounter = false
    var characterSet: String?
    var defaultValue: [UInt8]?

    init(_ tokens: ArraySlice<DumpToken>, now: [UInt8]) {
      var rest = tokens
      while let token = rest.popFirst() {
        guard case .word(let word) = token else { continue }
        switch word.uppercased() {
        case "UNSIGNED": isUnsigned = true
        case "NOT": isNullable = rest.first != .word("NULL")
        case "AUTO_INCREMENT": isCounter = true
        // The name of a collation begins with that of its character set.
        case "SET", "CHARSET", "COLLATE":
          if characterSet == nil, case .word(let name)? = rest.first {
            characterSet = name.prefix { $0 != "_" }.lowercased()
          }
        // Its text may have any words.
        case "COMMENT": rest = rest.dropFirst()
        case "DEFAULT":
          switch rest.first {
          case .text(let text)?: defaultValue = Array(text.utf8)
          case .word(let word)? where word.uppercased().hasPrefix("CURRENT_TIMESTAMP"): defaultValue = now
          case .word(let word)? where word.uppercased() != "NULL": defaultValue = Array(word.utf8)
          default: break
          }
        default: break
        }
      }
    }
  }
}
