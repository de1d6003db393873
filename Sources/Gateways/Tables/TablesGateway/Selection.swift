import Core
public import Database
import HTTP
import JSON

/// The query for some rows of a table or view. It is written in the subset of SQL, so the checker translates it like any other.
public struct Selection: Sendable {
  private struct SortKey {
    let column: Relation.Column
    let isDescending: Bool
  }

  private static let filtersMaximum = 32
  private static let valuesMaximum = 500
  private static let sortKeysMaximum = 8
  private static let comparisons = ["eq": "=", "ne": "<>", "lt": "<", "lte": "<=", "gt": ">", "gte": ">="]

  /// It contains no value of the request.
  public private(set) var sql = ""
  public private(set) var parameters: [Relation.Column] = []
  /// The values of `parameters`.
  private(set) var values: [SQLValue] = []
  /// The columns of the response. The query has further ones after them if the cursor needs those.
  private(set) var columns: [Relation.Column]
  private(set) var paging = Paging.counted(from: 0)
  private var conditions: [String] = []
  /// The columns that have a single value in the result.
  private var constants: [String] = []

  public init(_ request: RowsRequest, from relation: Relation) throws(TablesError) {
    columns = request.columns.isEmpty ? relation.columns : []
    for name in request.columns where !columns.contains(where: { $0.name == name }) {
      columns.append(try relation.column(requested: name))
    }
    guard request.arguments.count <= Self.filtersMaximum else {
      throw .invalid("a request may have \(Self.filtersMaximum) filters")
    }
    if case .row(_, let key) = request.source {
      for (column, text) in zip(try relation.keyColumns(for: key), key) { try filter(column, "eq", text) }
    }
    for (name, text) in request.arguments {
      if relation.column(name) == nil, let dot = name.lastIndex(of: ".") {
        try filter(relation.column(requested: String(name[..<dot])), String(name[dot...].dropFirst()), text)
      } else {
        try filter(relation.column(requested: name), "eq", text)
      }
    }

    let order = try sortKeys(request.order, of: relation)
    let ordering = order.map { $0.column.quotedName + ($0.isDescending ? " desc" : "") }.joined(
      separator: ", ")
    var selected = columns
    if relation.key.isEmpty {
      paging = try Paging(countedFrom: request.cursor)
    } else {
      selected += order.map(\.column).filter { !columns.contains($0) }
      let scope = "\(relation.name) \(ordering)"
      paging = .keyed(columns: order.compactMap { selected.firstIndex(of: $0.column) }, scope: scope)
      if let cursor = request.cursor {
        begin(after: try Paging.values(of: cursor, order.map(\.column), scope: scope), in: order)
      }
    }

    sql =
      "select \(selected.map(\.quotedName).joined(separator: ", ")) from \(DynamicSQL.quoted(relation.name))"
    if !conditions.isEmpty { sql += " where " + conditions.joined(separator: " and ") }
    if order.isEmpty { return }
    sql += " order by " + ordering
    if request.rowsMaximum < .max {
      // One more row shows whether there is another page.
      let limit = bind(.integer(Int64(paging.skipped + request.rowsMaximum + 1)), .integer)
      sql += " limit " + limit
    }
  }

  /// Puts the values of a selection into the order in which its checked statement takes them.
  static func arrange(_ values: [SQLValue], for statement: CheckedStatement) -> [SQLValue] {
    values.count == 1
      ? values : statement.parameters.compactMap { Int($0.name.dropFirst()) }.map { values[$0] }
  }

  private mutating func bind(_ value: SQLValue, _ type: ColumnType) -> String {
    let name = "p\(values.count)"
    parameters.append(Relation.Column(name, type))
    values.append(value)
    return ":" + name
  }

  private mutating func filter(_ column: Relation.Column, _ comparison: String, _ text: String)
    throws(TablesError)
  {
    let test: String
    switch comparison {
    case "null":
      guard let isNull = Bool(text) else { throw .invalid("\(column.name).null must be true or false") }
      test = isNull ? "is null" : "is not null"
    case "in":
      var list: [String] = []
      for item in text.commaSeparated {
        guard values.count < Self.valuesMaximum else {
          throw .invalid("filters may have \(Self.valuesMaximum) values")
        }
        list.append(bind(try column.value(of: item), column.type))
      }
      test = "in (\(list.joined(separator: ", ")))"
    default:
      guard let symbol = Self.comparisons[comparison] else {
        throw .unknown(
          "comparison", comparison, among: Self.comparisons.keys.sorted() + ["in", "null"], status: 400)
      }
      test = "\(symbol) \(bind(try column.value(of: text), column.type))"
      if comparison == "eq" { constants.append(column.name) }
    }
    conditions.append("\(column.quotedName) \(test)")
  }

  /// Completes the requested order with the key, so that no two rows are equal in it.
  private func sortKeys(_ requested: [String], of relation: Relation) throws(TablesError) -> [SortKey] {
    guard requested.count <= Self.sortKeysMaximum else {
      throw .invalid("_order may have \(Self.sortKeysMaximum) columns")
    }
    var terms = requested.map { $0.hasPrefix("-") ? (String($0.dropFirst()), true) : ($0, false) }
    // An index ends with the key, and can be read in either direction, but not in a mixed one.
    let isDescending = terms.last?.1 ?? false
    terms += (relation.key.isEmpty ? relation.columns.map(\.name) : relation.key).map { ($0, isDescending) }
    var order: [SortKey] = []
    // Without the constant columns, the cursor's condition continues in an index where the filters end.
    for (name, isDescending) in terms
    where !constants.contains(name) && !order.contains(where: { $0.column.name == name }) {
      order.append(SortKey(column: try relation.column(requested: name), isDescending: isDescending))
    }
    return order
  }

  /// Adds the condition for the rows that follow a row. NULL precedes all other values.
  private mutating func begin(after row: [SQLValue], in order: [SortKey]) {
    let names = order.map(\.column.quotedName)
    let bounds = zip(row, order).map { $0 == .null ? nil : bind($0, $1.column.type) }
    let isAscending = order.allSatisfy { !$0.isDescending }
    if !row.contains(.null), isAscending || order.allSatisfy({ $0.isDescending && !$0.column.isNullable }) {
      // Both stores turn this form into the range of an index.
      let bound = bounds.compactMap { $0 }.joined(separator: ", ")
      conditions.append("(\(names.joined(separator: ", "))) \(isAscending ? ">" : "<") (\(bound))")
      return
    }
    var condition = "0 = 1"
    for index in order.indices.reversed() {
      let name = names[index]
      condition =
        switch (bounds[index], order[index].isDescending) {
        case (nil, false): "(\(name) is not null or \(condition))"
        case (nil, true): "(\(name) is null and \(condition))"
        case (let bound?, false): "(\(name) > \(bound) or \(name) = \(bound) and \(condition))"
        case (let bound?, true):
          "(\(name) < \(bound) or \(name) is null or \(name) = \(bound) and \(condition))"
        }
    }
    conditions.append(condition)
  }
}

/// The way in which a page finds its first row.
///
/// A cursor is a checksum and a JSON array of stored values, in base64. It needs no signature, because its values are only compared
/// like filters.
enum Paging: Equatable, Sendable {
  /// By the values that the previous row has in these columns of the query. A cursor is valid only in the same scope.
  case keyed(columns: [Int], scope: String)
  /// By the number of previous rows, for results without a key.
  case counted(from: Int)

  private static let invalid = TablesError(
    400, "invalid_cursor", "the cursor is damaged, or belongs to another table or order",
    hint: "repeat the request unchanged, with `next` of its response as _cursor")

  init(countedFrom cursor: String?) throws(TablesError) {
    self = .counted(from: 0)
    guard let cursor else { return }
    guard
      case .integer(let count) = try Self.values(of: cursor, [Relation.Column("count", .integer)], scope: "")[
        0],
      (0..<1 << 40).contains(count)
    else { throw Self.invalid }
    self = .counted(from: Int(count))
  }

  /// The number of the query's rows that precede the page.
  var skipped: Int { if case .counted(let count) = self { count } else { 0 } }

  /// The cursor of the page after one that has `count` rows and ends with `row`.
  func cursor(after row: [SQLValue], count: Int) -> String {
    let (values, scope): ([SQLValue], String) =
      switch self {
      case .keyed(let columns, let scope): (columns.map { row[$0] }, scope)
      case .counted(let first): ([.integer(Int64(first + count))], "")
      }
    let payload = ByteBuffer(
      JSONValue.array(values.map { ColumnType.integer.plainText(of: $0).map(JSONValue.string) ?? .null })
        .text())
    var cursor = Self.checksum(of: payload, scope)
    cursor.append(payload)
    return Base64.url.encode(cursor.readable)
  }

  static func values(of cursor: String, _ columns: [Relation.Column], scope: String) throws(TablesError)
    -> [SQLValue]
  {
    guard var payload = try? Base64.url.decode(cursor), payload.count > 4 else { throw invalid }
    let stated = payload.split(4)
    guard stated == checksum(of: payload, scope),
      let items = (try? JSONValue(parsing: payload.readable))?.array,
      items.count == columns.count, !items.isEmpty
    else { throw invalid }
    return try zip(items, columns).map { item, column throws(TablesError) in
      guard let text = item.string else { return .null }
      let isInteger = !column.type.hasLength && column.type != .real
      return try (isInteger ? Relation.Column(column.name, .integer) : column).value(of: text)
    }
  }

  private static func checksum(of payload: ByteBuffer, _ scope: String) -> ByteBuffer {
    var covered = ByteBuffer(scope)
    var checksum = ByteBuffer()
    covered.append(payload)
    checksum.append(bigEndian: CRC32C.checksum(of: covered.readable))
    return checksum
  }
}

extension Relation {
  /// The columns of the key, for a request that has one part for each of them.
  func keyColumns(for parts: [String]) throws(TablesError) -> [Column] {
    if key.isEmpty { throw .invalid("\(name) has no key", hint: "select its rows with filters") }
    guard parts.count == key.count else {
      throw .invalid(
        "the key of \(name) is \(key.joined(separator: ","))",
        hint: "separate its parts by commas, and write a comma in a part as %2C")
    }
    return key.compactMap(column)
  }
}

extension Relation.Column {
  fileprivate var quotedName: String { DynamicSQL.quoted(name) }
}
