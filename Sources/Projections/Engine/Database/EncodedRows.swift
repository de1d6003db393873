public import Core

/// An encoder that reads a table in key order and produces bytes that are the same for SQLite and PostgreSQL.
/// docs/reference/formats/baselines.md describes the format.
public struct RowEncoder: Sendable {
  private static let pageBytes = 4 << 20
  private static let pageRowsMaximum = 8192

  private let table: SchemaShape.Table
  private var lastKey: [SQLValue]?
  /// The number of rows to request for the next page. It adapts to the size of the rows, because rows that do
  /// not fit into a page are read again.
  private var pageRows = 16

  public init(_ table: SchemaShape.Table) {
    precondition(!table.key.isEmpty, "a page continues after a unique key")
    self.table = table
  }

  /// Returns the next rows; nil at the end.
  public mutating func nextPage(in tables: TableReader) async throws(DatabaseError) -> ByteBuffer? {
    var page = (bytes: ByteBuffer(), rows: 0, last: [SQLValue]())
    try await tables.stream(table, after: lastKey, rows: pageRows) { row in
      if page.bytes.count >= Self.pageBytes { return }
      Self.append(row, to: &page.bytes)
      page.rows = page.rows + 1
      page.last = row
    }
    if page.rows == 0 { return nil }
    lastKey = table.orderValues(of: page.last)
    pageRows = min(2 * page.rows, Self.pageRowsMaximum)
    return page.bytes
  }

  public static func append(_ row: [SQLValue], to bytes: inout ByteBuffer) {
    for value in row { value.appendCanonically(to: &bytes) }
  }
}

/// A decoder of the bytes of a `RowEncoder`, which may be split anywhere. It does no I/O.
public struct RowDecoder: Sendable {
  /// The maximum size of a value. Neither database stores a larger value.
  private static let valueBytesMaximum: UInt64 = 1 << 30

  private let columns: Int
  private var pending = ByteBuffer()
  private var row: [SQLValue] = []

  public init(columns: Int) { self.columns = columns }

  public var isWithinRow: Bool { !pending.isEmpty || !row.isEmpty }

  /// Returns the rows that these bytes complete.
  public mutating func add(_ bytes: ByteBuffer) throws(DatabaseError) -> [[SQLValue]] {
    pending.append(bytes)
    var rows: [[SQLValue]] = []
    while let value = try nextValue() {
      row.append(value)
      if row.count >= columns { rows.append(exchange(&row, with: [])) }
    }
    return rows
  }

  private mutating func nextValue() throws(DatabaseError) -> SQLValue? {
    guard let type = pending.withReadableBytes({ $0.first }) else { return nil }
    if type == 0 {
      pending.consume(1)
      return .null
    }
    if pending.count < 9 { return nil }
    let number = pending.withReadableBytes { $0.loadUnaligned(fromByteOffset: 1, as: UInt64.self) }.bigEndian
    if type == 1 || type == 2 {
      pending.consume(9)
      return type == 1 ? .integer(Int64(bitPattern: number)) : .real(Double(bitPattern: number))
    }
    guard type <= 4, number <= Self.valueBytesMaximum else {
      throw .inconsistent(reason: "an encoded value has the type \(type) and the length \(number)")
    }
    if pending.count < 9 + Int(number) { return nil }
    pending.consume(9)
    let content = pending.split(Int(number))
    if type == 4 { return .bytes(content) }
    guard let text = String(validating: content) else {
      throw .inconsistent(reason: "an encoded string is not UTF-8")
    }
    return .text(text)
  }
}
