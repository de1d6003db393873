import Database
import Runtime

/// The descriptions of tables by their numbers, and the failures of their mirrors.
final class DescribedTables: Sendable {
  private final class Entry: Sendable {
    let description: Varve_Canal_V1_TableDescribed
    /// Empty for a table that is not mirrored.
    let name: String
    /// An error is thrown when the table is used, so that it concerns no other table and no start.
    let mirror: Result<MirroredTable?, DatabaseError>

    /// - Parameter indexes: those for certain queries, which expect the columns as the source has them; nil for the layout of the
    ///   description.
    init(_ description: Varve_Canal_V1_TableDescribed, name: String, indexes: [IndexedTables.Index]?) {
      self.description = description
      self.name = name
      var layout = description
      if indexes != nil { layout.mirrorColumns = [] }
      let named =
        indexes?.enumerated().map {
          MirroredTable.Index(name: "varve_index_\($0)_\(name)", columns: $1.columns)
        }
        ?? description.mirrorIndexes.enumerated().map { number, index in
          MirroredTable.Index(
            name: "varve_index_\(description.table)_\(number)",
            columns: index.columns.map { IndexedTables.Column(stringLiteral: $0) })
        }
      mirror = Result { () throws(DatabaseError) in
        name.isEmpty
          ? nil
          : try MirroredTable(
            description.columns, name: name, stored: layout.storedColumns,
            virtual: description.virtualColumns, named)
      }
    }
  }

  /// A failure holds for the events between two offsets. A flag would not do: the engine applies events again after a rollback.
  private struct Failure {
    let cause: String
    /// The offset of the event that failed.
    let start: Int64
    /// The offset of the snapshot, the drop or the description that has ended it.
    var end = Int64.max
  }

  private struct State {
    var entries: [UInt32: Entry] = [:]
    /// The number of the latest description of each mirrored table.
    var current: [String: UInt32] = [:]
    var failures: [UInt32: Failure] = [:]
    var observedSizes: [Int] = []

    /// The failure that holds at an event.
    mutating func failure(of id: UInt32, at offset: Int64) -> Failure? {
      guard let failure = failures[id] else { return nil }
      // The event that failed is applied again, so the failure was not committed.
      if offset == failure.start { failures[id] = nil }
      return failure.start < offset && offset <= failure.end ? failure : nil
    }

    func entry(_ id: UInt32) throws(DatabaseError) -> Entry {
      guard let entry = entries[id] else { throw .inconsistent(reason: "table \(id) was never described") }
      return entry
    }
  }

  /// Nil: the tables that the events name.
  private let selected: IndexedTables?
  private let state = LockedValue(State())

  init(_ selected: IndexedTables?) { self.selected = selected }

  /// The sizes of the descriptions that were last loaded from tables which another node writes.
  var observedSizes: [Int] {
    get { state.withLock { $0.observedSizes } }
    set { state.withLock { $0.observedSizes = newValue } }
  }

  func add(_ description: Varve_Canal_V1_TableDescribed) {
    var mirror = description.mirror
    if let selected {
      // Only the first database with a table of that name counts.
      let isForeign = state.withLock { state in
        state.current[description.name].flatMap { state.entries[$0] }
          .map { $0.description.database != description.database } ?? false
      }
      mirror = selected.indexes[description.name] == nil || isForeign ? "" : description.name
    }
    let entry = Entry(description, name: mirror, indexes: selected.map { $0.indexes[mirror] ?? [] })
    state.withLock { state in
      state.entries[description.table] = entry
      if !mirror.isEmpty { state.current[mirror] = max(state.current[mirror] ?? 0, description.table) }
    }
  }

  /// The table to which the event at an offset applies; nil if it is not mirrored, or has failed.
  func mirror(_ id: UInt32, at offset: Int64) throws(DatabaseError) -> MirroredTable? {
    try state.withLock { state throws(DatabaseError) in
      try state.failure(of: id, at: offset) == nil ? state.entry(id).mirror.get() : nil
    }
  }

  /// The table that the store may have for a description, also after a failure.
  func definition(_ id: UInt32) throws(DatabaseError) -> MirroredTable? {
    let entry = try state.withLock { state throws(DatabaseError) in try state.entry(id) }
    if case .success(let table) = entry.mirror { return table }
    return nil
  }

  /// The name of a description's mirror; empty if it has none.
  func name(_ id: UInt32) -> String { state.withLock { $0.entries[id]?.name ?? "" } }

  func current(_ name: String) -> (id: UInt32, table: MirroredTable)? {
    state.withLock { state in
      guard let id = state.current[name], case .success(let table?)? = state.entries[id]?.mirror else {
        return nil
      }
      return (id, table)
    }
  }

  /// Forgets that a dropped table is current.
  func removeCurrent(_ id: UInt32) {
    state.withLock { state in state.current = state.current.filter { $0.value != id } }
  }

  func description(_ id: UInt32) -> Varve_Canal_V1_TableDescribed? {
    state.withLock { $0.entries[id]?.description }
  }

  // MARK: Failures

  /// - Parameter cause: empty if the mirror has not failed.
  func setFailure(of id: UInt32, to cause: String, after offset: Int64) {
    state.withLock { $0.failures[id] = cause.isEmpty ? nil : Failure(cause: cause, start: offset) }
  }

  /// Ends the failure that holds at an event, and returns its cause; nil if there is none.
  func endFailure(of id: UInt32, at offset: Int64) -> String? {
    state.withLock { state in
      guard let failure = state.failure(of: id, at: offset) else { return nil }
      state.failures[id]?.end = offset
      return failure.cause
    }
  }

  /// The failures that have not ended.
  var failures: [TableFailure] {
    state.withLock { state in
      state.failures.compactMap { id, failure in
        guard failure.end == .max, let table = state.entries[id]?.description else { return nil }
        return TableFailure(
          CapturedTables.Name(table.database, table.name), at: .mirror, cause: failure.cause)
      }
    }
  }
}
