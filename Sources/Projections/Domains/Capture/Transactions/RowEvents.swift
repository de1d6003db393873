import Core
public import Database
public import Projections

extension CaptureProjection {
  /// The first value of a transaction that its column cannot hold; nil if all fit.
  public func violation(by writes: RowWrites) -> ColumnViolation? {
    for change in writes.changes {
      let columns = current(change.table)?.table.columns.map { ColumnLimits($0) } ?? []
      if let violation = change.violation(of: columns) { return violation }
    }
    return nil
  }
}

/// The events of a transaction on tables that this program has taken over from a MySQL server. They are like those that were captured
/// before.
public struct RowEvents {
  private let projection: CaptureProjection
  private let tables: TableReader
  private let time: Int64
  private var events: [CaptureEvent] = []
  private var ids: [Int64] = []
  /// The last number of each table in which rows were inserted.
  private var lastIDs: [String: Int64] = [:]

  public init(_ projection: CaptureProjection, _ tables: TableReader, at time: Int64) {
    self.projection = projection
    self.tables = tables
    self.time = time
  }

  /// Returns the ids of the inserted rows.
  public mutating func append(_ writes: RowWrites) async throws(DatabaseError) -> [Int64] {
    for change in writes.changes {
      switch change {
      case .insert(let table, let idColumn, let values): try await insert(into: table, idColumn, values)
      case .update(let table, let condition, let values):
        let (id, mirror) = try find(table)
        for row in try await rows(of: mirror, where: condition) {
          var changed = row
          for (name, value) in values { changed[try index(of: name, in: mirror)] = column(value) }
          let columns = row.indices.filter { changed[$0] != row[$0] }
          if !columns.isEmpty { append(id, before: row, after: changed, columns: columns) }
        }
      case .delete(let table, let condition):
        let (id, mirror) = try find(table)
        for row in try await rows(of: mirror, where: condition) { append(id, before: row, after: nil) }
      }
    }
    return ids
  }

  public mutating func append(_ messages: [RowWrites.QueuedMessage]) {
    for message in messages {
      var event = Varve_Canal_V1_MessageQueued()
      event.topic = message.topic
      event.key = message.key
      event.value = message.value
      events.append(.messageQueued(event))
    }
  }

  /// Frames the rows as those of a captured transaction are.
  public func finish() async throws(DatabaseError) -> [NewEvent<CaptureEvent>] {
    if events.isEmpty { return [] }
    var began = Varve_Canal_V1_TransactionBegan()
    began.timeUs = time * 1000
    // The position remains, since it names the source from which the tables came.
    var reached = try await CapturedTables.position(reading: tables) ?? Varve_Canal_V1_PositionReached()
    reached.rows = 0
    reached.hasOwnChanges = true
    return ([.transactionBegan(began)] + events + [.positionReached(reached)]).map {
      NewEvent($0, about: ByteBuffer())
    }
  }

  /// - Parameter columns: those that an update has changed.
  private mutating func append(
    _ table: UInt32, before: [ColumnValue]?, after: [ColumnValue]?, columns: [Int] = []
  ) {
    var event = Varve_Canal_V1_RowChanged()
    event.table = table
    if let before { event.before = RowImage.encode(before) }
    if let after { event.after = RowImage.encode(after) }
    event.row = UInt32(events.count)
    event.changedColumns = columns.map { UInt32($0) }
    events.append(.rowChanged(event))
  }

  // MARK: Rows

  private func find(_ table: String) throws(DatabaseError) -> (id: UInt32, table: MirroredTable) {
    guard let found = projection.current(table) else {
      throw .statement(sql: "", reason: "there is no table \(table)")
    }
    return found
  }

  private func index(of name: String, in table: MirroredTable) throws(DatabaseError) -> Int {
    guard let index = table.columns.firstIndex(where: { $0.name == name }) else {
      throw .statement(sql: "", reason: "the table \(table.name) has no column \(name)")
    }
    return index
  }

  private func column(_ value: RowWrites.Value) -> ColumnValue {
    switch value {
    case .number(let number): .integer(number)
    case .text(let text): .text(text)
    case .id(let index): .integer(ids[index])
    }
  }

  private mutating func insert(
    into name: String, _ idColumn: String, _ values: RowWrites.Values
  ) async throws(DatabaseError) {
    let (table, mirror) = try find(name)
    var row = mirror.columns.map(\.implicitDefault)
    for (name, value) in values { row[try index(of: name, in: mirror)] = column(value) }
    // Rows with the same default would replace each other.
    for column in mirror.key.map({ mirror.columns[$0].name })
    where column != idColumn && values[column] == nil {
      throw .statement(sql: "", reason: "a new row of \(name) has no value for its key \(column)")
    }
    var id: Int64 = 0
    if !idColumn.isEmpty {
      let column = try index(of: idColumn, in: mirror)
      let last = try await lastID(of: mirror, idColumn)
      guard last < ColumnLimits(mirror.columns[column]).range?.upperBound ?? .max else {
        throw .statement(sql: "", reason: "the column \(idColumn) of \(name) has reached its largest value")
      }
      id = last + 1
      lastIDs[name] = id
      row[column] = .integer(id)
    }
    ids.append(id)
    append(table, before: nil, after: row)
  }

  private func lastID(of table: MirroredTable, _ column: String) async throws(DatabaseError) -> Int64 {
    if let last = lastIDs[table.name] { return last }
    let found = try await tables.rows(
      dynamic: "SELECT max(\(MirroredTable.quoted(column))) AS last FROM \(table.quotedName)", [])
    guard case .integer(let last)? = found.rows.first?.first else { return 0 }
    return last
  }

  private func rows(
    of table: MirroredTable, where condition: RowWrites.Values
  ) async throws(DatabaseError) -> [[ColumnValue]] {
    var sql = "SELECT \(table.quotedColumns.joined(separator: ", ")) FROM \(table.quotedName) WHERE 1 = 1"
    var parameters: [SQLValue] = []
    for (name, value) in condition.sorted(by: { $0.key < $1.key }) {
      parameters.append(column(value).sqlValue)
      sql += " AND \(table.quotedColumns[try index(of: name, in: table)]) = ?\(parameters.count)"
    }
    let found = try await tables.rows(dynamic: sql, parameters)
    return found.rows.map { row in
      zip(table.columns, row).map { column, value in ColumnValue(value, of: column) }
    }
  }
}

extension Varve_Canal_V1_Column {
  /// The value that a server without strict mode gives to a column that an INSERT leaves out.
  fileprivate var implicitDefault: ColumnValue {
    if isNullable { return .null }
    switch MirroredTable.type(of: self) {
    case "INTEGER": return .integer(0)
    case "REAL": return .real(0)
    case "BLOB": return .bytes(ByteBuffer())
    default:
      switch type {
      case "date": return .text("0000-00-00")
      case "datetime", "timestamp": return .text("0000-00-00 00:00:00")
      case "time": return .text("00:00:00")
      case "decimal": return .text("0")
      case "enum": return .text(labels.first ?? "")
      default: return .text("")
      }
    }
  }
}
