/// A value that its column cannot hold.
public struct ColumnViolation: Error, Equatable, Sendable, CustomStringConvertible {
  public enum Limit: Equatable, Sendable {
    case range(ClosedRange<Int64>)
    case characters(Int)
    case bytes(Int)
    /// The column's character set does not have this character.
    case characterSet(lacking: Unicode.Scalar)
  }

  public let column: String
  public let limit: Limit

  public var description: String {
    switch limit {
    case .range(let range):
      "the column \(column) holds numbers from \(range.lowerBound) to \(range.upperBound)"
    case .characters(let count): "the column \(column) holds at most \(count) characters"
    case .bytes(let count): "the column \(column) holds at most \(count) bytes"
    case .characterSet(let scalar): "the column \(column) cannot hold the character \(scalar)"
    }
  }
}

/// The values that a MySQL column holds without changing them.
///
/// Transactions are checked against these limits wherever they are stored. The log has no limits of its own, and a server
/// finds a violation too late to undo the earlier changes of a MyISAM table.
public struct ColumnLimits: Sendable {
  private static let integerBits = ["tinyint": 8, "smallint": 16, "mediumint": 24, "int": 32, "bigint": 64]
  private static let textBytes = ["tinytext": 255, "text": 65_535, "mediumtext": 16_777_215]
  /// MySQL's latin1 has these characters in the place of most control characters from 0x80 to 0x9f.
  private static let latin1Additions = Set(
    "€\u{81}‚ƒ„…†‡ˆ‰Š‹Œ\u{8d}Ž\u{8f}\u{90}‘’“”•–—˜™š›œ\u{9d}žŸ".unicodeScalars)

  let name: String
  private let type: String
  private let isUnsigned: Bool
  private let length: Int
  private let characterSet: String

  /// - Parameter length: the characters of a `char` or `varchar`; 0 if they are not known.
  public init(name: String, type: String, isUnsigned: Bool, length: Int, characterSet: String) {
    self.name = name
    self.type = type
    self.isUnsigned = isUnsigned
    self.length = length
    self.characterSet = characterSet
  }

  init(_ column: Varve_Canal_V1_Column) {
    self.init(
      name: column.name, type: column.type, isUnsigned: column.isUnsigned, length: Int(column.length),
      characterSet: column.characterSet)
  }

  /// The values of an integer column; nil for other types.
  var range: ClosedRange<Int64>? {
    guard let bits = Self.integerBits[type] else { return nil }
    if isUnsigned { return 0...Int64(clamping: UInt64.max >> (64 - bits)) }
    return (Int64.min >> (64 - bits))...(Int64.max >> (64 - bits))
  }

  /// Nil if the column holds the value.
  public func violation(by value: RowWrites.Value) -> ColumnViolation? {
    let limit: ColumnViolation.Limit? =
      switch value {
      case .number(let number): range.flatMap { $0.contains(number) ? nil : .range($0) }
      case .text(let text): self.limit(exceededBy: text)
      // The table that gives out the number checks it.
      case .id: nil
      }
    return limit.map { ColumnViolation(column: name, limit: $0) }
  }

  private func limit(exceededBy text: String) -> ColumnViolation.Limit? {
    if length > 0 && text.unicodeScalars.count > length { return .characters(length) }
    if let bytes = Self.textBytes[type],
      (characterSet.hasPrefix("utf8") ? text.utf8.count : text.unicodeScalars.count) > bytes
    {
      return .bytes(bytes)
    }
    let lacking: Unicode.Scalar? =
      switch characterSet {
      case "utf8", "utf8mb3", "ucs2": text.unicodeScalars.first { $0.value > 0xffff }
      case "ascii": text.unicodeScalars.first { !$0.isASCII }
      case "latin1":
        text.unicodeScalars.first {
          !$0.isASCII && !(0xa0...0xff).contains($0.value) && !Self.latin1Additions.contains($0)
        }
      default: nil
      }
    return lacking.map { .characterSet(lacking: $0) }
  }
}

extension RowWrites.Change {
  public var table: String {
    switch self {
    case .insert(let table, _, _), .update(let table, _, _), .delete(let table, _): table
    }
  }

  /// The first value, in the order of the columns, that its column cannot hold; nil if all fit.
  public func violation(of columns: [ColumnLimits]) -> ColumnViolation? {
    switch self {
    case .insert(_, _, let values), .update(_, _, let values):
      columns.lazy.compactMap { column in values[column.name].flatMap { column.violation(by: $0) } }.first
    case .delete: nil
    }
  }
}
