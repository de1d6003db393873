import Core
public import Database
import Projections

/// Writes captured tables as SQL for a MySQL server.
public struct TableExport {
  private static let statementBytes = 512 << 10
  /// The server refuses a value that it would have to change. It accepts those that a lenient server may have stored.
  private static let sqlMode = "STRICT_ALL_TABLES,ALLOW_INVALID_DATES,NO_AUTO_VALUE_ON_ZERO"
  /// The first statements of a script.
  public static let preamble = "SET NAMES utf8mb4;\nSET time_zone = '+00:00', sql_mode = '\(sqlMode)';\n"

  private let reader: TableReader
  private let selected: Set<String>
  private let write: (String) throws(DatabaseError) -> Void

  /// - Parameter selected: the names of the tables; empty for all.
  public init(
    reader: TableReader, selected: Set<String>, write: @escaping (String) throws(DatabaseError) -> Void
  ) {
    self.reader = reader
    self.selected = selected
    self.write = write
  }

  /// Returns the names of the exported tables.
  public func run() async throws(DatabaseError) -> [String] {
    let captured = try await CapturedTables(reading: reader)
    let names = try await reader.rows(
      "SELECT mirror FROM varve_canal_tables WHERE is_current = 1 AND mirror <> '' ORDER BY mirror"
    ) {
      row throws(DatabaseError) in try row.take(String.self)
    }
    // An empty script would be taken for a backup.
    if names.isEmpty { throw .inconsistent(reason: "there are no tables to export") }
    if let unknown = selected.subtracting(names).min() {
      throw .inconsistent(reason: "there is no table \(unknown)")
    }
    // No capture can complete tables that have changed on the log, so those can still be exported by name.
    if selected.isEmpty || !captured.hasOwnRows {
      try Self.requireComplete(selected.isEmpty ? Set(names) : selected, in: captured)
    }
    if captured.followsSource {
      throw .inconsistent(reason: "an export could delete rows, because \(CapturedTables.takeOverAdvice)")
    }
    try write(Self.preamble)
    var exported: [String] = []
    for name in names where selected.isEmpty || selected.contains(name) {
      guard let table = captured.tables.values.first(where: { $0.name == name }) else { continue }
      try await export(table)
      exported.append(name)
    }
    return exported
  }

  /// The script replaces all rows of a table, so it would delete those that the mirror lacks from the server.
  private static func requireComplete(_ names: Set<String>, in captured: CapturedTables) throws(DatabaseError)
  {
    let advice = "an export would delete them in MySQL: complete its capture, or name the other tables"
    if let failure = captured.failures.first(where: { names.contains($0.table.table) }) {
      throw .inconsistent(reason: "\(failure.table) lacks rows, because its capture has failed; \(advice)")
    }
    if let unread = captured.position?.snapshots.first(where: { names.contains($0.name) }) {
      throw .inconsistent(reason: "\(unread.name) lacks rows that have not been read yet; \(advice)")
    }
  }

  private func export(_ table: Varve_Canal_V1_TableDescribed) async throws(DatabaseError) {
    let columns = table.columns.map { Self.quoted($0.name, by: "`") }.joined(separator: ", ")
    let source = table.columns.map { Self.quoted($0.name, by: "\"") }.joined(separator: ", ")
    let name = Self.quoted(table.name, by: "`")
    try write("DELETE FROM \(name);\n")
    var statement = ""
    try await reader.stream(dynamic: "SELECT \(source) FROM \(Self.quoted(table.name, by: "\""))") {
      row throws(DatabaseError) in
      let values = zip(table.columns, row).map { Self.literal($1, isUnsigned: $0.isUnsigned) }
      // A lenient server stores an empty string for an invalid value of an enum, and a strict one only with IGNORE.
      if zip(table.columns, row).contains(where: { $0.type == "enum" && $1 == .text("") }) {
        return try write(
          "INSERT IGNORE INTO \(name) (\(columns)) VALUES (\(values.joined(separator: ",")));\n")
      }
      statement += statement.isEmpty ? "INSERT INTO \(name) (\(columns)) VALUES\n" : ",\n"
      statement += "(\(values.joined(separator: ",")))"
      if statement.utf8.count >= Self.statementBytes {
        try write(statement + ";\n")
        statement = ""
      }
    }
    if !statement.isEmpty { try write(statement + ";\n") }
  }

  private static func quoted(_ name: String, by quote: Character) -> String {
    "\(quote)\(name.split(separator: quote, omittingEmptySubsequences: false).joined(separator: "\(quote)\(quote)"))\(quote)"
  }

  /// A value in MySQL's syntax.
  public static func literal(_ value: SQLValue, isUnsigned: Bool) -> String {
    switch value {
    case .null: return "NULL"
    case .integer(let number): return isUnsigned ? "\(UInt64(bitPattern: number))" : "\(number)"
    case .real(let number): return "\(number)"
    case .bytes(let bytes): return bytes.isEmpty ? "''" : "0x\(Hex.encode(bytes.readable))"
    case .text(let text):
      // MySQL's client changes line breaks in texts.
      let escapes: [Unicode.Scalar: String] = [
        "'": "\\'", "\\": "\\\\", "\n": "\\n", "\r": "\\r", "\u{1a}": "\\Z",
      ]
      var literal = "'"
      for scalar in text.unicodeScalars {
        if let escaped = escapes[scalar] { literal += escaped } else { literal.unicodeScalars.append(scalar) }
      }
      return literal + "'"
    }
  }
}
