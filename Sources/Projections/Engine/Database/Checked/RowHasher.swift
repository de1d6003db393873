import CSQLite

/// A fast, non-cryptographic hash of the row that SQLite's preupdate hook reports. Nodes compare sums of these hashes, so the
/// function must not change: docs/reference/formats/declared-projections.md defines it.
struct RowHasher {
  private(set) var value: UInt64 = 0

  init(table: String) {
    var name = table
    name.withUTF8 { add(UnsafeRawBufferPointer($0)) }
  }

  /// Adds the new row, or the old row of a deletion. Returns false if SQLite is out of memory.
  mutating func addRow(of database: OpaquePointer?, isDeletion: Bool) -> Bool {
    add(isDeletion ? 1 : 0)
    for column in 0..<sqlite3_preupdate_count(database) {
      var cell: OpaquePointer?
      let code =
        isDeletion
        ? sqlite3_preupdate_old(database, column, &cell) : sqlite3_preupdate_new(database, column, &cell)
      guard code == SQLITE_OK else { return false }
      switch sqlite3_value_type(cell) {
      case SQLITE_NULL: add(0)
      case SQLITE_INTEGER where !isDeletion:
        add(1)
        add(UInt64(bitPattern: sqlite3_value_int64(cell)))
      case SQLITE_INTEGER, SQLITE_FLOAT:
        // SQLite may report a whole real as an integer, and version 3.40 may report an integer of an old row as a real.
        let number = sqlite3_value_double(cell)
        let whole = Int64(exactly: number)
        add(whole == nil ? 2 : 1)
        add(whole.map(UInt64.init(bitPattern:)) ?? number.bitPattern)
      default:
        guard let bytes = SQLiteFunctions.bytes(of: cell) else { return false }
        add(3)
        add(bytes)
      }
    }
    return true
  }

  private mutating func add(_ bytes: UnsafeRawBufferPointer) {
    add(UInt64(bytes.count))
    var offset = 0
    while offset + 8 <= bytes.count {
      add(UInt64(littleEndian: bytes.loadUnaligned(fromByteOffset: offset, as: UInt64.self)))
      offset += 8
    }
    var rest: UInt64 = 0
    for index in offset..<bytes.count { rest |= UInt64(bytes[index]) << (8 * (index - offset)) }
    add(rest)
  }

  @inline(__always)
  private mutating func add(_ word: UInt64) {
    value = (value &+ word &+ 1) &* 0x9e37_79b9_7f4a_7c15
    value ^= value >> 32
  }
}
