import Capture
import Core
import MySQL
import Observability
import Runtime

/// The session's knowledge of each table: its description, its turn to be read, and its failure.
extension CaptureSession {
  /// The most characters in an entry of a mirror's index. PostgreSQL refuses entries of more than 2,704 bytes.
  private static let indexedCharactersMaximum = 640

  /// The tables that were described, or have failed before that.
  var knownTables: [Name] {
    Set(captured.tables.keys).union(failures.map { Name($0.database, $0.name) }).sorted()
  }

  /// Compares the known tables with the server's and the configuration, at the start of a session. It finds the tables to read: all
  /// for the first time, or those that an operator asked for, or that are selected since.
  func compareTables() async throws(CaptureError) {
    let requested = captured.requests.flatMap(\.event.tables)
    let selected = try await server.tables(configuration.tables)
    let names = Set(selected.map { Name($0.database, $0.name) })
    // A table that the server lacks stays due, because the binlog may give it another name.
    snapshots.removeAll { !configuration.tables.contains(database: $0.database, table: $0.name) }
    progress.update { $0.pendingTables = snapshots.count }
    for name in knownTables where !names.contains(name) {
      let isExcluded = !configuration.tables.contains(database: name.database, table: name.table)
      if position == nil {
        try drop(
          name, because: isExcluded ? "canal.tables does not select it" : "the source does not have it")
      } else if isExcluded && (hasFailed(name) || captured.tables[name]?.mirrorFailure != "") {
        try drop(name, because: "it has failed, and canal.tables does not select it")
      }
    }
    let wasExcluded = Set(captured.position?.excludedTables ?? [])
    excludedTables = captured.tables.filter { !isCaptured($0.key) }.map(\.value.table).sorted()
    for table in selected {
      let name = Name(table.database, table.name)
      let known = captured.tables[name]
      if let cause = obstacle(to: table) {
        fail(name, cause: cause)
      } else if position == nil || known == nil && !hasFailed(name) || requested.contains("\(name)") {
        requestSnapshot(of: name)
      } else if let known, wasExcluded.contains(known.table) {
        requestSnapshot(of: name)
      } else if known?.keepsRows(with: table.columns.map { Varve_Canal_V1_Column($0) }) == true {
        // The configuration may have given the mirror another layout.
        try describe(table)
      }
    }
    for name in requested where !names.contains(where: { "\($0)" == name }) {
      logger.warning(
        "snapshot request ignored",
        [
          "table": .string(name),
          "cause": "the source does not have the table, or canal.tables does not select it",
        ])
    }
  }

  /// True for a table that was described, and is still selected.
  func isCaptured(_ name: Name) -> Bool {
    captured.tables[name] != nil && configuration.tables.contains(database: name.database, table: name.table)
  }

  /// Reads all selected tables again, or some of them, after something that may also have created or dropped them.
  func readAgain(where isAffected: (Name) -> Bool = { _ in true }) async throws(CaptureError) {
    let present = Set(try await server.tables(configuration.tables).map { Name($0.database, $0.name) })
    for name in present.union(knownTables).sorted() where isAffected(name) {
      if present.contains(name) {
        requestSnapshot(of: name)
      } else if configuration.tables.contains(database: name.database, table: name.table) {
        try drop(name, because: "the source no longer has it")
      }
    }
  }

  func readAgain(only name: Name) async throws(CaptureError) { try await readAgain { $0 == name } }

  func requestSnapshot(of name: Name) {
    forget(name)
    var snapshot = Varve_Canal_V1_PendingSnapshot()
    (snapshot.database, snapshot.name) = (name.database, name.table)
    snapshots.append(snapshot)
    progress.update { $0.pendingTables = snapshots.count }
  }

  /// Removes a table from those that are to be read, and from those that have failed.
  func forget(_ name: Name) {
    snapshots.removeAll { Name($0.database, $0.name) == name }
    if hasFailed(name) { failures.removeAll { Name($0.database, $0.name) == name } }
    progress.update { $0.pendingTables = snapshots.count }
  }

  func isPending(_ name: Name) -> Bool { snapshots.contains { Name($0.database, $0.name) == name } }

  // MARK: Failures

  func hasFailed(_ name: Name) -> Bool { failures.contains { Name($0.database, $0.name) == name } }

  func fail(_ name: Name, cause: String) {
    forget(name)
    var failure = Varve_Canal_V1_FailedTable()
    (failure.database, failure.name, failure.cause) = (name.database, name.table, cause)
    failures.append(failure)
  }

  func reportFailures() {
    let reported = failures.map { TableFailure(Name($0.database, $0.name), at: .source, cause: $0.cause) }
    progress.update { $0.failures = reported }
  }

  /// Handles changes in the binlog that cannot become events.
  func leaveOut(_ name: Name, _ error: CaptureError) {
    if isPending(name) {
      // The snapshot includes these changes, if it starts from the first row.
      requestSnapshot(of: name)
    } else if case .mysql(.incompleteRows) = error {
      logger.warning(
        "binlog has incomplete rows, table will be read again",
        ["table": .describing(name), "cause": .error(error)])
      requestSnapshot(of: name)
    } else if !hasFailed(name) {
      fail(name, cause: error.description)
    }
  }

  /// Warns of each foreign key with an action: the server does not write the rows that it changes to the binlog.
  ///
  /// - Parameter name: nil for all tables.
  func warnOfForeignKeys(of name: Name? = nil) async throws(CaptureError) {
    for key in try await server.foreignKeys(configuration.tables, in: name?.database, named: name?.table)
    where foreignKeys.insert(key).inserted {
      let table = Name(key.database, key.table)
      logger.warning(
        "rows changed by a foreign key action are not captured",
        [
          "table": .describing(table), "constraint": .string(key.definition),
          "remedy": .string(
            "after such a change, `\(CaptureError.snapshotCommand) \(table)` reads the table again"),
        ])
    }
  }

  // MARK: Descriptions

  /// Describes a table as the server has it now. It may have been changed again meanwhile; then its rows describe it until the
  /// events of those changes follow.
  func refresh(_ name: Name, isNew: Bool = false) async throws(CaptureError) {
    guard configuration.tables.contains(database: name.database, table: name.table),
      let table = try await server.table(name.database, name.table)
    else { return }
    // The statement may have removed the cause.
    if hasFailed(name) { requestSnapshot(of: name) }
    try describe(table, isNew: isNew)
    try await warnOfForeignKeys(of: name)
  }

  /// Describes a table after a statement that has at most added columns. Returns false unless its rows are known without reading them.
  func extend(_ name: Name, by added: [AddedColumn]) async throws(CaptureError) -> Bool {
    guard isCaptured(name), !hasFailed(name), !isPending(name), let known = captured.tables[name],
      var table = try await server.table(name.database, name.table)
    else { return false }
    let old = Set(known.columns.map(\.name))
    // The catalogue may already have the columns of later statements.
    table.columns.removeAll { column in
      !old.contains(column.name) && !added.contains { $0.name == column.name }
    }
    let kept = table.columns.filter { old.contains($0.name) }.map { Varve_Canal_V1_Column($0) }
    let values = table.columns.compactMap { column -> ColumnValue? in
      old.contains(column.name) ? .null : added.first { $0.name == column.name }?.value(as: column)
    }
    guard known.keepsRows(with: kept), values.count == table.columns.count,
      values.count == kept.count + added.count
    else { return false }
    try describe(table, addedValues: added.isEmpty ? nil : values)
    try await warnOfForeignKeys(of: name)
    return true
  }

  /// Describes a table of the server's catalogue. Returns the number of the description; nil if the table cannot be captured.
  @discardableResult
  func describe(_ table: MySQLTable, isNew: Bool = false, addedValues: [ColumnValue]? = nil)
    throws(CaptureError) -> UInt32?
  {
    let name = Name(table.database, table.name)
    if let cause = obstacle(to: table) {
      fail(name, cause: cause)
      return nil
    }
    let indexes = table.indexes.map { index in
      var remaining = Self.indexedCharactersMaximum
      return index.parts.prefix { part in
        // No value of another type takes more space than ten characters.
        remaining -= min(max(part.length, 10), remaining + 1)
        return remaining >= 0
      }.map(\.column)
    }
    return try describe(
      name, table.columns, indexes: indexes, virtualColumns: table.key.isEmpty ? table.virtualColumns : [],
      isNew: isNew, addedValues: addedValues)
  }

  /// The reason for which a table cannot be captured, whatever its rows are.
  private func obstacle(to table: MySQLTable) -> String? {
    if server.filter.omits(table.database) {
      return "the server's binlog-do-db or binlog-ignore-db keeps its database out of the binlog"
    }
    if table.isVersioned { return "system versioning is not supported" }
    if table.isMerged {
      return
        "MERGE tables are not supported, and the mirrors of their parts miss the changes that are made through them"
    }
    if Set(table.columns.map(\.name)).count < table.columns.count {
      return "two of its columns have names that Unicode regards as equivalent: rename one"
    }
    if table.hasShortYears { return "the type YEAR(2) is not supported: change it to YEAR" }
    // Events have the text of such values, which is also empty for an invalid value and for the empty set.
    if let column = table.key.first(where: { $0.labels.contains("") }) {
      return "the key column \(column.name) has '' among its values, so different keys can have the same text"
    }
    return table.columns.isEmpty ? "the account sees none of its columns" : nil
  }

  /// The number of the table's description with these columns, which is appended if it is new.
  ///
  /// - Parameter indexes: nil if they are not known.
  func describe(
    _ name: Name, _ columns: [MySQLColumn], indexes: [[String]]? = nil, virtualColumns: [String]? = nil,
    isNew: Bool = false, addedValues: [ColumnValue]? = nil
  ) throws(CaptureError) -> UInt32 {
    let columns = columns.map { Varve_Canal_V1_Column($0) }
    let known = captured.tables[name]
    guard
      var event = captured.describing(
        name, columns: columns, indexes: indexes, virtualColumns: virtualColumns,
        mirror: configuration.mirror(name))
    else { return known?.table ?? 0 }
    if let addedValues { event.addedValues = RowImage.encode(addedValues) }
    let hasRows = known.map { !$0.mirror.isEmpty && $0.mirrorFailure.isEmpty } ?? false
    if hasRows && event.mirror.isEmpty {
      logger.warning("mirror dropped", ["table": .describing(name), "cause": "canal.mirror is false"])
    }
    try append(event)
    // With other columns, the rows that existed before may have got other values, without events.
    let keepsRows = addedValues != nil || known?.keepsRows(with: columns) == true
    if !isNew && (!keepsRows || !hasRows && !event.mirror.isEmpty) {
      requestSnapshot(of: name)
    }
    return event.table
  }

  func rename(_ old: Name, to new: Name) throws(CaptureError) {
    if old == new { return }
    guard configuration.tables.contains(database: new.database, table: new.table) else {
      return try drop(old, because: "its new name \(new) is not selected")
    }
    // A table that was waiting to be read still has to be, and so does one that has missed changes.
    let hasMissedChanges = captured.tables[old].map { excludedTables.contains($0.table) } ?? false
    let isIncomplete = isPending(old) || hasFailed(old) || hasMissedChanges || precedesLookup
    forget(old)
    if let columns = captured.tables[old]?.columns {
      try drop(new, because: "\(old) has got its name")
      if let event = captured.describing(
        new, renamedFrom: old, columns: columns, mirror: configuration.mirror(new))
      {
        try append(event)
      }
    }
    if isIncomplete { requestSnapshot(of: new) }
  }

  func drop(_ name: Name, because cause: String) throws(CaptureError) {
    forget(name)
    guard let description = captured.tables[name] else { return }
    var event = Varve_Canal_V1_TableDropped()
    event.table = description.table
    try writer.append(event, at: time.wall.milliseconds)
    captured.apply(.tableDropped(event))
    logger.warning("table dropped", ["table": .describing(name), "cause": .string(cause)])
  }

  private func append(_ event: Varve_Canal_V1_TableDescribed) throws(CaptureError) {
    try writer.append(event, at: eventTime)
    captured.apply(.tableDescribed(event))
    if event.mirror != configuration.mirror(Name(event.database, event.name)) {
      logger.info(
        "mirror has another name than its table",
        ["table": .describing(Name(event.database, event.name)), "mirror": .string(event.mirror)])
    }
  }
}

extension Varve_Canal_V1_Column {
  init(_ column: MySQLColumn) {
    self.init()
    name = column.name
    type = column.type
    isUnsigned = column.isUnsigned
    isNullable = column.isNullable
    size = UInt32(clamping: column.size)
    decimals = UInt32(clamping: column.decimals)
    characterSet = column.characterSet
    labels = column.labels
    keyPosition = UInt32(clamping: column.keyPosition)
    length = UInt32(clamping: column.length)
  }
}

extension Varve_Canal_V1_TableDescribed {
  /// True if the rows are the same with these columns. Another length alone changes no row.
  fileprivate func keepsRows(with others: [Varve_Canal_V1_Column]) -> Bool {
    columns.elementsEqual(others) { column, other in
      var column = column
      column.length = other.length
      return column == other
    }
  }
}
