import Core
import Database
import HTTP
import Publishing

/// One page of the differences between two states of a table, found by merging their rows in the order of the key.
struct RowDifferences {
  /// Consecutive rows of one state.
  struct Run: Sendable {
    static let rowsMaximum = 10_000
    static let bytesMaximum = 4 << 20

    private(set) var rows: ArraySlice<[SQLValue]> = []
    /// True if the table has further rows.
    private(set) var isCut = false
    private var bytes = 0

    /// Returns false once the run is full.
    mutating func append(_ batch: [[SQLValue]]) -> Bool {
      for row in batch {
        isCut = rows.count == Self.rowsMaximum || bytes >= Self.bytesMaximum
        if isCut { return false }
        rows.append(row)
        for value in row { bytes += MemoryLayout<SQLValue>.stride + value.contentBytes }
      }
      return true
    }
  }

  private var encoder: RowEncoder
  private let paging: Paging
  private let key: [Int]
  private let limit: Int
  private var count = 0
  /// The cursor of the rows that have yet to be compared; nil at the end of the table.
  private(set) var next: String?

  init(_ request: RowsRequest, columns: [Relation.Column], paging: Paging) throws(TablesError) {
    guard case .keyed(let key, _) = paging else {
      throw .invalid(
        "_since needs a table or view with a key", hint: "compare the tables that the view reads")
    }
    // An update has two rows, which a page must not separate.
    var unlimited = request
    unlimited.limit = .max
    encoder = RowEncoder(
      unlimited, columns: [Relation.Column("_change", .text)] + columns, paging: .counted(from: 0))
    self.paging = paging
    self.key = key
    limit = request.rowsMaximum
  }

  var isFull: Bool { count >= limit || encoder.output.count >= Run.bytesMaximum }

  /// Compares two runs that begin at the same key, as far as both are known.
  mutating func merge(_ earlier: Run, _ later: Run) throws(TablesError) {
    var old = earlier.rows
    var new = later.rows
    while let least = least(old.first, new.first) {
      let before = old.first.map { hasSameKey($0, least) } == true ? old.popFirst() : nil
      let after = new.first.map { hasSameKey($0, least) } == true ? new.popFirst() : nil
      if before != after {
        count += 1
        if let before { try add(after == nil ? "deleted" : "before", before) }
        if let after { try add(before == nil ? "inserted" : "after", after) }
      }
      let isUnknown = (old.isEmpty && earlier.isCut) || (new.isEmpty && later.isCut)
      if isUnknown || (isFull && old.count + new.count > 0) {
        next = paging.cursor(after: least, count: 0)
        return
      }
    }
    next = nil
  }

  func finished(at positions: [String], _ condition: TablesCondition) -> RowEncoder {
    var encoder = encoder
    encoder.next = next
    encoder.finish(at: positions, condition)
    return encoder
  }

  private mutating func add(_ change: String, _ row: [SQLValue]) throws(TablesError) {
    if try encoder.append([[.text(change)] + row]) { return }
    throw TablesError(
      422, "too_large", "a changed row does not fit into a page", hint: "select fewer columns")
  }

  private func hasSameKey(_ left: [SQLValue], _ right: [SQLValue]) -> Bool {
    key.allSatisfy { left[$0] == right[$0] }
  }

  private func least(_ left: [SQLValue]?, _ right: [SQLValue]?) -> [SQLValue]? {
    guard let left, let right, let column = key.first(where: { left[$0] != right[$0] }) else {
      return left ?? right
    }
    return left[column].precedes(right[column]) ? left : right
  }
}
