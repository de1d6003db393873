import Capture
import Core
import EventLog
import MySQL
import Observability
import Runtime

extension CaptureSession {
  /// Reads the tables that are due, as they are at one position of the binlog. The binlog is read up to that position first, so that
  /// no older change follows the rows.
  func readTables() async throws(CaptureError) {
    try await server.checkSettings()
    var connection = try await server.connect()
    let view: SourceServer.Position
    let due = try await dueTables()
    let unprotected = due.first(where: \.needsLock)
    // Nil if the view holds for all tables.
    let lockedTable: Name?
    if let unprotected {
      lockedTable = Name(unprotected.database, unprotected.name)
      view = try await server.lock(unprotected, &connection)
    } else {
      (view, lockedTable) = try await server.beginView(
        of: due.map { Name($0.database, $0.name) }, &connection)
    }
    logger.info(
      "reading tables",
      ["tables": .int(lockedTable == nil ? snapshots.count : 1), "position": .describing(view.binlog)])
    if position == nil {
      position = try await server.checked(view, replicaID: source.serverID)
      // The binlog before the first position is never read, and may have created or dropped tables since they were listed.
      try await readAgain { !hasFailed($0) }
    } else if var reached = position, reached.server == view.server, reached.binlog == view.binlog {
      if !isPositionChecked { reached = try await server.checked(reached, replicaID: source.serverID) }
      // The first view may have lacked the ids of transactions that were just being committed to other tables. This view includes their rows.
      if !reached.gtids.isEmpty { reached.gtids.formUnion(view.gtids) }
      (position, skippedRows) = (reached, 0)
    } else {
      try await stream(until: view)
    }
    isPositionChecked = true
    while let next = snapshots.first(where: {
      lockedTable == nil || Name($0.database, $0.name) == lockedTable
    }) {
      if let cause = try await server.refusal(toRead: Name(next.database, next.name)) {
        fail(Name(next.database, next.name), cause: cause)
        continue
      }
      do {
        guard let table = try await server.table(next.database, next.name) else {
          // It was dropped or renamed, and the binlog will say so.
          try await finish(Name(next.database, next.name))
          continue
        }
        // The table has become due while the binlog was read up to the view. The next round locks it.
        if table.needsLock && unprotected == nil || due.isEmpty {
          // The catalogue may spell the name in another case.
          let spelled = Name(table.database, table.name)
          if spelled != Name(next.database, next.name) {
            forget(Name(next.database, next.name))
            requestSnapshot(of: spelled)
          }
          break
        }
        try await read(table, next, in: view, &connection)
      } catch {
        guard let cause = error.tableFailure else { throw error }
        fail(Name(next.database, next.name), cause: cause)
        // The server may still be sending rows, so the other tables are read on another connection.
        return try await flush()
      }
      if lockedTable != nil { break }
    }
    try await flush()
    await connection.quit()
  }

  /// The tables that are due, and that the server has.
  private func dueTables() async throws(CaptureError) -> [MySQLTable] {
    let due = Set(snapshots.map { Name($0.database, $0.name) })
    return try await server.tables(configuration.tables).filter { due.contains(Name($0.database, $0.name)) }
  }

  private func read(
    _ table: MySQLTable, _ pending: Varve_Canal_V1_PendingSnapshot, in view: SourceServer.Position,
    _ connection: inout MySQLConnection
  ) async throws(CaptureError) {
    let name = Name(pending.database, pending.name)
    guard let id = try describe(table) else { return }
    let reader: TextRowReader
    do { reader = try TextRowReader(matchingBinlog: table.columns) } catch {
      return fail(name, cause: error.description)
    }
    for index in prepared.indices
    where prepared[index].tables.contains(where: { captured.name(of: $0) == name }) {
      prepared[index].precedesSnapshot = true
    }
    var query =
      "SELECT \(reader.selection) FROM \(MySQLConnection.quoted(name.database)).\(MySQLConnection.quoted(name.table))"
    var state = pending
    if pending.table == id, let condition = Self.condition(after: pending.lastKey, table.key, connection) {
      query += " WHERE \(condition)"
    } else {
      state = Varve_Canal_V1_PendingSnapshot()
      (state.database, state.name, state.table) = (name.database, name.table, id)
      var event = Varve_Canal_V1_TableSnapshotBegan()
      event.table = id
      try writer.append(event, at: time.wall.milliseconds)
      captured.apply(.tableSnapshotBegan(event))
    }
    if !table.key.isEmpty {
      query += " ORDER BY " + table.key.map { MySQLConnection.quoted($0.name) }.joined(separator: ", ")
    }
    state = try await copy(query, reader, table, state, in: view, &connection)
    var event = Varve_Canal_V1_TableSnapshotEnded()
    event.table = id
    event.rows = state.rows
    try writer.append(event, at: time.wall.milliseconds)
    try await finish(name)
    try await flush()
    logger.info(
      "table read", ["table": .string("\(name.database).\(name.table)"), "rows": .int(Int(state.rows))])
  }

  /// Ends the turn of a table that was read, or was not found.
  private func finish(_ name: Name) async throws(CaptureError) {
    lastLookup = try await server.binlogEnd()
    forget(name)
  }

  /// Appends the rows of a query.
  private func copy(
    _ query: String, _ reader: TextRowReader, _ table: MySQLTable, _ start: Varve_Canal_V1_PendingSnapshot,
    in view: SourceServer.Position, _ connection: inout MySQLConnection
  ) async throws(CaptureError) -> Varve_Canal_V1_PendingSnapshot {
    var state = start
    let now = time.wall.milliseconds
    var transaction = Varve_Canal_V1_TransactionBegan()
    transaction.file = view.binlog.file
    transaction.offset = view.binlog.offset
    transaction.isSnapshot = true
    try writer.append(transaction, at: now)
    var image = ByteSink(capacity: 64 << 10)
    let row = ChangeWriter.Row(table: start.table, offset: view.binlog.offset, destination: .snapshot)
    var failure: CaptureError?
    do throws(MySQLError) {
      let isComplete = try await connection.query(query) { (values: MySQLRow) throws(MySQLError) in
        image.truncate(to: 0)
        try reader.convert(values, to: &image)
        do throws(CaptureError) {
          try self.writer.append(row, image: image.bytes, at: now)
          state.rows += 1
          if self.writer.isFull {
            state.lastKey = Self.key(of: ByteBuffer(copying: image.bytes), table)
            self.update(state, table)
            try await self.flush()
          }
          return true
        } catch {
          failure = error
          return false
        }
      }
      if isComplete { return state }
    } catch {
      // The table was altered after the view began, or the server ended the query.
      throw .mysql(error)
    }
    throw failure ?? .cancelled
  }

  private func update(_ state: Varve_Canal_V1_PendingSnapshot, _ table: MySQLTable) {
    if let index = snapshots.firstIndex(where: {
      Name($0.database, $0.name) == Name(state.database, state.name)
    }) {
      snapshots[index] = state
    }
    progress.update {
      $0.phase = .snapshot(
        table: "\(table.database).\(table.name)", rows: Int(clamping: state.rows), estimate: table.rows)
    }
  }

  // MARK: Keys

  /// Columns whose values compare in a condition as they are sorted. In other character sets, the server may take the text of a value for
  /// other bytes.
  private static func isComparable(_ column: MySQLColumn) -> Bool {
    ["tinyint", "smallint", "mediumint", "int", "bigint", "char", "varchar", "date"].contains(column.type)
      && (["", "ascii", "latin1"].contains(column.characterSet) || column.characterSet.hasPrefix("utf"))
  }

  /// The key of a row, for continuing after it; empty if that is not possible.
  private static func key(of image: ByteBuffer, _ table: MySQLTable) -> ByteBuffer {
    guard !table.key.isEmpty, table.key.allSatisfy(isComparable), let values = try? RowImage.values(image)
    else {
      return ByteBuffer()
    }
    return RowImage.encode(
      table.key.compactMap { column in table.columns.firstIndex(of: column).map { values[$0] } })
  }

  /// The condition for the rows after a key; nil if it cannot be expressed.
  private static func condition(
    after key: ByteBuffer, _ columns: [MySQLColumn], _ connection: borrowing MySQLConnection
  ) -> String? {
    guard !key.isEmpty, let values = try? RowImage.values(key), values.count == columns.count else {
      return nil
    }
    var literals: [String] = []
    for value in values {
      switch value {
      case .integer(let number): literals.append("\(number)")
      case .unsigned(let number): literals.append("\(number)")
      case .text(let text): literals.append(connection.literal(text))
      default: return nil
      }
    }
    // Servers use an index for this form, but not for a comparison of rows.
    let names = columns.map { MySQLConnection.quoted($0.name) }
    let alternatives = names.indices.map { index in
      let equal = names[..<index].enumerated().map { "\($1) = \(literals[$0])" }
      return (equal + ["\(names[index]) > \(literals[index])"]).joined(separator: " AND ")
    }
    return alternatives.map { "(\($0))" }.joined(separator: " OR ")
  }
}

extension MySQLTable {
  /// Without transactions, a snapshot may contain changes that the binlog brings again. Without a key, these would add rows.
  fileprivate var needsLock: Bool { !isTransactional && key.isEmpty }
}
