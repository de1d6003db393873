/// The names and types that a table gets in the read model.
///
/// The writer of a description chooses them and stores them in the event. So a mirror keeps its names when these rules change, and a
/// replay gives the same tables. The names are distinct in both stores: SQLite ignores the case of ASCII letters, and PostgreSQL
/// everything after 63 bytes.
enum MirrorLayout {
  private static let columnBytesMaximum = 63
  /// Leaves space for the prefix of the copy that a snapshot fills.
  private static let tableBytesMaximum = columnBytesMaximum - MirroredTable.snapshotName("").utf8.count
  /// The beginnings of the tables of the engine and of the stores.
  private static let reservedPrefixes = ["varve_", "sqlite_", "pg_"]
  /// The columns that every table of PostgreSQL has.
  private static let systemColumns: Set<String> = ["tableoid", "xmin", "cmin", "xmax", "cmax", "ctid"]
  /// A floating-point number, which is SQLite's only type for fractions, keeps this many digits.
  private static let exactDigitsMaximum: UInt32 = 15

  // MARK: Tables

  /// The part of a table's name by which both stores tell it from others.
  static func identity(ofTable name: String) -> String { identity(name, bytes: tableBytesMaximum) }

  /// The name of a mirror.
  ///
  /// - Parameters:
  ///   - current: the name so far, which stays if it was chosen for the same `preferred`.
  ///   - others: the names of all other mirrors.
  static func table(_ preferred: String, current: String?, others: some Sequence<String>) -> String {
    let folded = identity(ofTable: preferred)
    // PostgreSQL names the index of a primary key after its table, and a table cannot have the name of an index.
    let isReserved = reservedPrefixes.contains { folded.hasPrefix($0) }
    let isIndex = String(folded.reversed().drop { $0.isNumber }.reversed()).hasSuffix("_pkey")
    let name = (isReserved ? "_" : "") + preferred + (isIndex ? "_" : "")
    if let current {
      let number = current.split(separator: "_").last.flatMap { Int($0) } ?? 0
      if [preferred, name, numbered(name, number, bytes: tableBytesMaximum)].contains(current) {
        return current
      }
    }
    var taken = Set(others.flatMap { spellings($0, bytes: tableBytesMaximum) })
    return take(name, from: &taken, bytes: tableBytesMaximum)
  }

  // MARK: Columns

  /// The columns of a mirror; empty if they are simply those of the table.
  ///
  /// - Parameter current: the description so far, whose columns keep their names.
  static func columns(
    _ columns: [Varve_Canal_V1_Column], current: Varve_Canal_V1_TableDescribed?
  ) -> [Varve_Canal_V1_MirrorColumn] {
    // By the name in the source: the column itself, and that with the exact digits of a decimal.
    var kept: [String: [String]] = [:]
    if let current {
      for column in current.storedColumns where current.columns.indices.contains(Int(column.source)) {
        kept[current.columns[Int(column.source)].name, default: []].append(column.name)
      }
    }
    var taken = systemColumns
    for column in columns {
      for name in kept[column.name] ?? [] { taken.formUnion(spellings(name, bytes: columnBytesMaximum)) }
    }
    var stored = columns.enumerated().map { index, column in
      let name = kept[column.name]?.first ?? take(column.name, from: &taken, bytes: columnBytesMaximum)
      return Varve_Canal_V1_MirrorColumn(name, source: index, isNumber: column.type == "decimal")
    }
    for (index, column) in columns.enumerated() where column.type == "decimal" && !isExactAsNumber(column) {
      let name =
        kept[column.name]?.dropFirst().first
        ?? take("\(column.name)_exact", from: &taken, bytes: columnBytesMaximum)
      stored.append(Varve_Canal_V1_MirrorColumn(name, source: index))
    }
    return stored == plain(columns) ? [] : stored
  }

  /// True if both stores keep all digits of a decimal in a number.
  static func isExactAsNumber(_ column: Varve_Canal_V1_Column) -> Bool {
    (1...exactDigitsMaximum).contains(column.size) && column.decimals <= column.size
  }

  /// The column for the key of rows that have none in the source.
  static func rowColumn(beside names: [String]) -> String {
    var taken = Set(names.map { identity($0, bytes: columnBytesMaximum) })
    return take("varve_row", from: &taken, bytes: columnBytesMaximum)
  }

  fileprivate static func plain(_ columns: [Varve_Canal_V1_Column]) -> [Varve_Canal_V1_MirrorColumn] {
    columns.enumerated().map { Varve_Canal_V1_MirrorColumn($1.name, source: $0) }
  }

  // MARK: Names

  /// The name itself if it is free, otherwise with the lowest number that makes it so.
  private static func take(_ name: String, from taken: inout Set<String>, bytes: Int) -> String {
    var candidate = name
    var number = 1
    while !taken.isDisjoint(with: spellings(candidate, bytes: bytes)) {
      number += 1
      candidate = numbered(name, number, bytes: bytes)
    }
    taken.formUnion(spellings(candidate, bytes: bytes))
    return candidate
  }

  /// The names that a name makes unavailable. It is among them itself, since Swift takes the Kelvin sign for `K`, which the
  /// stores do not.
  private static func spellings(_ name: String, bytes: Int) -> [String] {
    [name, identity(name, bytes: bytes)]
  }

  private static func numbered(_ name: String, _ number: Int, bytes: Int) -> String {
    prefix(name, bytes: bytes - "_\(number)".utf8.count) + "_\(number)"
  }

  private static func identity(_ name: String, bytes: Int) -> String {
    let letters = UInt8(ascii: "A")...UInt8(ascii: "Z")
    return String(
      decoding: prefix(name, bytes: bytes).utf8.map { letters.contains($0) ? $0 | 0x20 : $0 }, as: UTF8.self)
  }

  private static func prefix(_ name: String, bytes: Int) -> String {
    var remaining = bytes
    return String(
      name.unicodeScalars.prefix { scalar in
        remaining -= UTF8.width(scalar)
        return remaining >= 0
      })
  }
}

extension Varve_Canal_V1_MirrorColumn {
  fileprivate init(_ name: String, source: Int, isNumber: Bool = false) {
    self.init()
    self.name = name
    self.source = UInt32(source)
    self.isNumber = isNumber
  }
}

extension Varve_Canal_V1_TableDescribed {
  /// The columns of the mirror.
  var storedColumns: [Varve_Canal_V1_MirrorColumn] {
    mirrorColumns.isEmpty ? MirrorLayout.plain(columns) : mirrorColumns
  }
}
