import Capture
import MySQL

/// A column that ALTER TABLE adds with the same value in all rows. The value comes from the statement, because the default in the server's
/// catalogue may have changed since.
package struct AddedColumn: Equatable {
  enum Default: Equatable {
    case absent
    /// Digits, perhaps with a sign and a point.
    case number(String)
    case text(String)
  }

  let name: String
  var initial = Default.absent

  /// The value in the existing rows; nil if the server may have converted it in a way that is not known here.
  func value(as column: MySQLColumn) -> ColumnValue? {
    guard column.keyPosition == 0 else { return nil }
    var literal: String?
    switch initial {
    case .absent: if column.isNullable { return .null }
    case .number(let text), .text(let text): literal = text
    }
    switch (column.type, initial) {
    case ("tinyint", _), ("smallint", _), ("mediumint", _), ("int", _), ("bigint", _):
      return Int64(literal ?? "0").map { .integer($0) }
    case ("decimal", _): return Self.decimal(literal ?? "0", decimals: column.decimals).map { .text($0) }
    case ("float", _), ("double", _): return UInt16(literal ?? "0").map { .real(Double($0)) }
    case ("enum", .text(let text)):
      return column.labels.first { $0.lowercased() == text.lowercased() } == text ? .text(text) : nil
    case ("char", .text(let text)), ("varchar", .text(let text)): return .text(text)
    case (let type, .absent) where type.hasSuffix("char") || type.hasSuffix("text"): return .text("")
    default: return nil
    }
  }

  /// A number as the server shows it; nil if it has to be rounded.
  private static func decimal(_ text: String, decimals: Int) -> String? {
    let parts = text.split(separator: ".", maxSplits: 1, omittingEmptySubsequences: false)
    let fraction = parts.dropFirst().joined()
    guard let whole = Int64(parts[0]), "\(whole)" == parts[0], fraction.allSatisfy(\.isNumber),
      fraction.count <= decimals, decimals <= 65
    else { return nil }
    return decimals == 0
      ? "\(whole)" : "\(whole).\(fraction)" + String(repeating: "0", count: decimals - fraction.count)
  }
}
