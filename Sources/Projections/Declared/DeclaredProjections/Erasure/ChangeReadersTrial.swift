import Core
import Database
import Declarations
import EventLog
import Projections
import Publishing
import Runtime

/// Gives the rows of tables without some keys to the projections that read their changes, in temporary tables. After the erasure, a
/// change topic has just these rows.
struct ChangeReadersTrial {
  private static let pageRows = 500

  private let topics: [TopicName]
  private let registry: DeclarationRegistry

  private var context: DeclaredContext { registry.context }

  init(erasingIn topics: [TopicName], _ registry: DeclarationRegistry) {
    self.topics = topics
    self.registry = registry
  }

  /// Throws if a reader would stop at a row of the tables.
  func run(on store: Store, of writer: Declaration) async throws {
    for table in writer.schema.relations {
      guard let filters = writer.schema.changes[table.name] else { continue }
      let changes = try await ChangeTopic(of: table, by: filters, in: writer.name, from: [], log: context.log)
      // A reader of the keys' topic has a candidate of its own.
      for reader in registry.history.declared
      where reader.topics.contains(changes.partition.id.topic)
        && !reader.topics.contains(where: topics.contains)
      {
        let declaration = try reader.parse()
        try await context.models.withScratchTables(of: reader.name, on: store.loop) { target in
          try await apply(table, of: store, as: changes, to: declaration, in: target)
          try await run(on: target, of: declaration)
        }
      }
    }
  }

  private func apply(
    _ table: Relation, of source: Store, as changes: ChangeTopic, to reader: Declaration, in target: Store
  ) async throws {
    let trial = try await TrialTables(reader, in: target)
    let origin = ChangeOrigin(at: [], generation: 0)
    let shape = SchemaShape.Table(name: table.name, columns: table.columns.map(\.name), key: table.key)
    var last: [SQLValue]?
    var offset = Int64(0)
    var rejected = -context.decisions(about: reader.name).count
    while true {
      let start = last.map(shape.orderValues)
      let page = try await source.change {
        try await $0.reader.page(of: shape, after: start, rows: Self.pageRows)
      }
      if page.isEmpty { return }
      last = page.last
      try Task.checkCancellation()
      let records = page.map { row in
        let record = changes.record(RowChange(table: table.name, row: row), origin)
        offset += 1
        return (
          changes.partition.id,
          StoredRecord(offset: offset, timestamp: context.time.wall.milliseconds, record: record)
        )
      }
      rejected += try await trial.apply(records: records).rejected.count
      if rejected <= reader.errorPolicy.rejectsMaximum ?? .max { continue }
      // The cause may quote values, and the node keeps this error with the job.
      throw DeclaredProjectionError(
        "without these events, a rebuild of \(reader.name) would stop at a row of \(changes.partition.id.topic)",
        hint: "change the declaration so that it takes such a row")
    }
  }
}
