import Core
import Database

/// A row of a query, by the names of its columns.
struct Row: Sendable {
  /// Stands for a joined row that is missing.
  static let missing = Row(ColumnNames([]), [])

  private let columns: ColumnNames
  private let values: [SQLValue]

  init(_ columns: ColumnNames, _ values: [SQLValue]) {
    self.columns = columns
    self.values = values
  }

  private subscript(name: String) -> SQLValue {
    columns[name].map { values[$0] } ?? .null
  }

  /// Empty for NULL, and for a column that the row does not have.
  func text(_ name: String) -> String {
    switch self[name] {
    case .text(let text): text
    case .integer(let number): "\(number)"
    case .real(let number): "\(number)"
    case .null, .bytes: ""
    }
  }

  func number(_ name: String) -> Int64 {
    switch self[name] {
    case .integer(let number): number
    case .text(let text): Int64(text) ?? 0
    case .real(let number): Int64(exactly: number) ?? 0
    case .null, .bytes: 0
    }
  }

  /// A counter, limited to the range of Bangumi's own columns so that sums cannot overflow.
  func count(_ name: String) -> Int64 { Int64(UInt32(clamping: number(name))) }

  func flag(_ name: String) -> Bool { number(name) != 0 }

  func float(_ name: String) -> Float {
    switch self[name] {
    case .real(let number): Float(number)
    case .integer(let number): Float(number)
    case .text(let text): Float(text) ?? 0
    case .null, .bytes: 0
    }
  }

  /// A column that the query selects by `TableQuery.bytes`. Empty if it has something else.
  func bytes(_ name: String) -> ByteBuffer {
    switch self[name] {
    case .bytes(let bytes): bytes
    case .text(let text): (try? Hex.decode(text)) ?? ByteBuffer()
    case .null, .integer, .real: ByteBuffer()
    }
  }

  /// All values that are not NULL, as texts.
  var texts: [String: String] {
    var texts: [String: String] = [:]
    for (name, value) in zip(columns.names, values) where value != .null { texts[name] = text(name) }
    return texts
  }
}
