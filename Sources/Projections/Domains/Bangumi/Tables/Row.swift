public import Core
public import Database

/// A row of a query. NULL is read as zero or as an empty string, as Bangumi's own server reads it.
public struct Row: Sendable {
  /// Stands for a joined row that is missing.
  public static let missing = Row(ColumnNames([]), [])

  private let columns: ColumnNames
  private let values: [SQLValue]

  public init(_ columns: ColumnNames, _ values: [SQLValue]) {
    self.columns = columns
    self.values = values
  }

  private subscript(name: String) -> SQLValue {
    columns[name].map { values[$0] } ?? .null
  }

  public func text(_ column: TextColumn) -> String { Self.text(self[column.rawValue]) }

  private static func text(_ value: SQLValue) -> String {
    switch value {
    case .text(let text): text
    case .integer(let number): "\(number)"
    case .real(let number): "\(number)"
    case .null, .bytes: ""
    }
  }

  public func number(_ column: NumberColumn) -> Int64 {
    switch self[column.rawValue] {
    case .integer(let number): number
    case .text(let text): Int64(text) ?? 0
    case .real(let number): Int64(exactly: number) ?? 0
    case .null, .bytes: 0
    }
  }

  /// A counter, limited to the range of Bangumi's own columns so that sums cannot overflow.
  public func count(_ column: NumberColumn) -> Int64 { Int64(UInt32(clamping: number(column))) }

  public func flag(_ column: NumberColumn) -> Bool { number(column) != 0 }

  public func float(_ column: NumberColumn) -> Float {
    switch self[column.rawValue] {
    case .real(let number): Float(number)
    case .integer(let number): Float(number)
    case .text(let text): Float(text) ?? 0
    case .null, .bytes: 0
    }
  }

  /// A column that the query selects by `TableQuery.bytes`. Empty if it has something else.
  public func bytes(_ column: TextColumn) -> ByteBuffer {
    switch self[column.rawValue] {
    case .bytes(let bytes): bytes
    case .text(let text): (try? Hex.decode(text)) ?? ByteBuffer()
    case .null, .integer, .real: ByteBuffer()
    }
  }

  /// All values that are not NULL, as strings.
  public var texts: [String: String] {
    var texts: [String: String] = [:]
    for (name, value) in zip(columns.names, values) where value != .null { texts[name] = Self.text(value) }
    return texts
  }
}
