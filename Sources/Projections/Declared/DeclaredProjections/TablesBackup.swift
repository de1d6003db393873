import Core
import Database
import Declarations
import Disk
package import EventLog
import Observability
package import Projections
import Publishing
package import Runtime

/// Carries the tables of declared projections between their store and a backup, in which they are snapshots in SQLite.
package struct TablesBackup: Sendable {
  private let log: EventLog
  private let history: DeclarationHistory
  private let loop: EventLoop

  package init(of log: EventLog, on loop: EventLoop) async throws {
    self.log = log
    self.loop = loop
    history = try await DeclarationHistory(in: log.events)
    // A backup needs no external topic. Tables whose topics are unknown count as irreplaceable.
    for revision in history.declared { try? await revision.refreshSources(in: log, isFull: true) }
  }

  /// The projections whose tables can contain events that the log no longer has.
  package var irreplaceable: [ProjectionName] {
    history.declared.map(\.name).filter { name in
      revisionsInUse(of: name).contains { log.removesEvents(of: $0) || lacksEvents(of: $0) }
    }
  }

  package func canCompute(_ name: ProjectionName) -> Bool {
    !revisionsInUse(of: name).allSatisfy(lacksEvents)
  }

  /// True if a restore needs a snapshot of the tables, now or as soon as a compacted topic has sealed a segment.
  package func needsSnapshot(_ name: ProjectionName) -> Bool {
    !canCompute(name) || revisionsInUse(of: name).contains(where: log.compactsEvents)
  }

  package func hasLostTopic(_ name: ProjectionName) -> Bool {
    revisionsInUse(of: name).contains(where: lacksTopic)
  }

  /// False if the tables in use are missing or damaged.
  package func hasTables(_ name: ProjectionName, in models: any ReadModels) async throws -> Bool {
    guard let generation = try await models.current(of: name) else { return false }
    do {
      return try await models.read(generation, on: loop, allowsLongQueries: true) {
        try await TablesState.read(from: $0) != nil
      }
    } catch let error where error.showsDamage {
      return false
    }
  }

  /// The active revision, and the later ones that may replace it at any time.
  private func revisionsInUse(of name: ProjectionName) -> [Revision] {
    history.entries[name].map { entry in entry.revisions.filter { $0.number >= entry.activated } } ?? []
  }

  private func lacksEvents(of revision: Revision) -> Bool {
    log.hasDeleted(from: revision.start, of: revision) || log.hasCompactedAway(eventsOf: revision)
      || lacksTopic(of: revision)
  }

  private func lacksTopic(of revision: Revision) -> Bool { (try? revision.partitions(in: log)) == nil }

  /// Adds a snapshot of the tables in use to a directory; nil if the projection has no tables.
  package func export(
    _ name: ProjectionName, from models: any ReadModels, to directory: ReadModelDirectory,
    onPage: @escaping @Sendable () -> Void
  ) async throws -> Snapshot? {
    guard let generation = try await models.current(of: name) else { return nil }
    return try await directory.addSnapshot(of: name, version: generation.version, at: loop.time.wall) {
      path in
      // The rows are decoded on this loop, so it must not be one that serves clients.
      try await EventLoop.with(name: "backup-\(name)", pool: loop.pool) { reading in
        try await Store.buildMoment(of: name, in: path.string, pool: loop.pool, isDurable: true) { store in
          try await models.read(generation, on: reading, allowsLongQueries: true) {
            try await store.fill(from: $0, onPage: onPage)
          }
        }
      }
    }
  }

  /// Makes tables of a restored snapshot. With SQLite, the start of the node does so, unless the tables have no topic to continue with.
  ///
  /// - Returns: the reason why the projection cannot go on; nil if it can.
  package func restore(
    _ name: ProjectionName, from directory: ReadModelDirectory, into models: any ReadModels
  ) async throws -> String? {
    let found = try await directory.newestSnapshot(of: name, on: loop.pool, .disabled) { _, tables in
      try await TablesState.read(from: tables).flatMap { isInPastOfLog($0) ? $0 : nil }
    }
    let hasGap = found.map { log.hasDeleted(from: $0.state.positions, of: $0.state.revision) } ?? false
    guard let found, !hasGap || (models.snapshotStore == nil && !canCompute(name)) else {
      return canCompute(name) ? nil : "the log lacks their events, and no snapshot fits the log"
    }
    if models.snapshotStore != nil && !hasLostTopic(name) { return nil }
    let generation = try await models.newGeneration(of: name, version: found.state.revision.number)
    let store = try await models.open(generation, on: loop)
    try await withCleanup {
      _ = try await directory.inspectSnapshot(
        at: directory.file(of: found.snapshot), checksPages: false, on: loop.pool
      ) { tables -> Bool? in
        try await store.fill(from: tables)
        return true
      }
    } cleanup: {
      try await loop.runUncancelled { try await store.close() }
    }
    try await models.makeCurrent(generation)
    // A node with a database server would never prune them.
    if models.snapshotStore == nil { try directory.removeCopies(of: name) }
    if !hasGap, log.hasCompactedAway(eventsOf: found.state.revision), try await isSparse(after: found.state) {
      return
        "they lack the effects of events that were written after the backup, and that compaction has removed"
    }
    return hasGap
      ? "only their rows of the backup are left, and they stay stopped, since retention has deleted the next events"
      : nil
  }

  /// True if an offset that the tables have yet to read has no record.
  private func isSparse(after state: TablesState) async throws -> Bool {
    let partitions = try state.revision.localPartitions(in: log)
    return try await loop.pool.perform(whenFull: .wait, refusal: { $0 as any Error }) {
      () throws(any Error) in
      try partitions.contains { partition in
        var next = state.positions[partition.id, default: 0]
        var reader = try partition.reader(from: .offset(LogOffset(next)))
        while let header = try reader.next()?.header {
          if header.lacksRecords(from: next) { return true }
          next = header.nextOffset
        }
        return false
      }
    }
  }

  private func isInPastOfLog(_ state: TablesState) -> Bool {
    // Tables outlast the deletion of their topics.
    let partitions = (try? state.revision.localPartitions(in: log)) ?? []
    return history.entries[state.revision.name]?.revisions.contains(state.revision) == true
      && partitions.allSatisfy { state.positions[$0.id, default: 0] <= $0.extent().end.value }
  }
}

extension DeclarationHistory {
  /// The projections that need records of a compacted topic which later records replace.
  package func readersOfCompactedHistory(in log: EventLog) -> [ProjectionName] {
    declared.filter(log.compactsEvents).map(\.name)
  }
}

extension Store {
  /// Copies the tables of a declared projection, with their state, into an empty store of either database.
  func fill(from source: TableReader, onPage: () -> Void = {}) async throws {
    guard let state = try await TablesState.read(from: source) else {
      throw DatabaseError.damaged(target: "varve_state", findings: ["the declaration is missing"])
    }
    let declaration = try state.revision.parse()
    try await prepare(creating: nil)
    try await change { try await $0.create(declaration) }
    try await source.copyRows(of: declaration) { write in
      try await change(write)
      onPage()
    }
    try await change { tables in
      try tables.writer.setPositions(state.positions)
      // The topics of changes are ahead of this copy, so its rows have to be compared with them.
      for table in declaration.schema.changes.keys {
        try tables.writer.setState(TablesState.Key.changes(of: table), ByteBuffer())
      }
    }
  }
}

extension TableReader {
  /// Passes the writes that replace the rows of another store by these rows, a page at a time. Positions are not included.
  func copyRows(
    of declaration: Declaration,
    to perform: (@escaping @Sendable (Tables) async throws -> Void) async throws -> Void
  ) async throws {
    let receipts = try SchemaShape(of: [EngineTables.schema]).tables.filter { $0.name == "varve_answers" }
    for shape in try receipts + SchemaShape(of: [TablesState.schema]).tables + declaration.shapes {
      let name = DynamicSQL.quoted(shape.name)
      let columns = shape.columns.map(DynamicSQL.quoted).joined(separator: ", ")
      let values = shape.columns.indices.map { "?\($0 + 1)" }.joined(separator: ", ")
      let insert = try DynamicSQL("INSERT INTO \(name) (\(columns)) VALUES (\(values))")
      try await perform { try $0.writer.write(try DynamicSQL("DELETE FROM \(name)")) }
      var encoder = RowEncoder(shape)
      var decoder = RowDecoder(columns: shape.columns.count)
      while let page = try await encoder.nextPage(in: self) {
        try Task.checkCancellation()
        let rows = try decoder.add(page)
        try await perform { tables in
          for row in rows {
            try tables.writer.write(insert, row)
            try await tables.flushIfFull()
          }
        }
      }
    }
  }
}
