import Core
public import Database
public import Declarations
public import EventLog
import Publishing
public import Runtime
import SQLSubset

/// Runs the tests of a declaration on tables that exist only for the run.
public struct TestRunner: Sendable {
  private let declaration: Declaration
  private let postgres: PostgresSettings?
  private let loop: EventLoop

  /// - Parameter postgres: a database in which the tests run too, each time in a schema of their own.
  public init(_ declaration: Declaration, postgres: PostgresSettings?, on loop: EventLoop) {
    self.declaration = declaration
    self.postgres = postgres
    self.loop = loop
  }

  /// Runs a test on each store twice: with as few transactions as its queries allow, and with one for each event. The events that a
  /// guard has accepted are also replayed.
  ///
  /// - Returns: the outcome of the first run, and a description of how a later run differs from it.
  public func run(_ test: TestFile.Test) async throws -> (outcome: TestFile.Outcome, difference: String?) {
    let (outcome, tables, accepted) = try await run(test, in: nil, isOneByOne: false)
    var repetitions: [(String, PostgresSettings?, Bool)] = [("with a transaction for each event", nil, true)]
    if let postgres {
      repetitions += [("on PostgreSQL", postgres, false), ("on PostgreSQL", postgres, true)]
    }
    for (label, postgres, isOneByOne) in repetitions {
      let other = try await run(test, in: postgres, isOneByOne: isOneByOne)
      if other.outcome.rejections.keys.sorted() != outcome.rejections.keys.sorted() {
        return (outcome, "other events are rejected \(label)")
      }
      if let table = tables.keys.filter({ tables[$0] != other.tables[$0] }).min() {
        return (outcome, "the table \(table) has other rows \(label)")
      }
      for (index, query) in test.queries.enumerated()
      where !query.isSame(outcome.rows[index], other.outcome.rows[index]) {
        return (outcome, "query \(index + 1) returns other rows, or another order, \(label)")
      }
    }
    if accepted.isEmpty { return (outcome, nil) }
    if let difference = try await replay(accepted, in: nil, expecting: tables) {
      return (outcome, difference)
    }
    guard let postgres else { return (outcome, nil) }
    return (
      outcome, try await replay(accepted, in: postgres, expecting: tables).map { $0 + " on PostgreSQL" }
    )
  }

  /// Returns a description of how a replay of accepted events differs from the tables of the guard.
  private func replay(
    _ accepted: [(PartitionID, StoredRecord)], in postgres: PostgresSettings?,
    expecting expected: [String: [[SQLValue]]]
  ) async throws -> String? {
    try await Store.withTemporary(in: postgres, on: loop) { store in
      let result = try await TrialTables(declaration, in: store).apply(records: accepted)
      if let event = result.rejected.first {
        return "the accepted event \(event.offset + 1) is rejected, because \(event.cause), in a replay"
      }
      let tables = try await contents(of: store)
      return expected.keys.filter { expected[$0] != tables[$0] }.min().map {
        "the table \($0) has other rows in a replay"
      }
    }
  }

  private func contents(of store: Store) async throws -> [String: [[SQLValue]]] {
    var tables: [String: [[SQLValue]]] = [:]
    for table in declaration.schema.relations where table.query == nil {
      tables[table.name] = try await store.contents(of: table, limit: .max).rows
    }
    return tables
  }

  private func run(_ test: TestFile.Test, in postgres: PostgresSettings?, isOneByOne: Bool) async throws -> (
    outcome: TestFile.Outcome, tables: [String: [[SQLValue]]], accepted: [(PartitionID, StoredRecord)]
  ) {
    try await Store.withTemporary(in: postgres, on: loop) { store in
      let trial = try await TrialTables(declaration, in: store)
      let trialGuard = declaration.guardedTopic.map { TrialGuard(declaration, of: $0, in: store) }
      var outcome = TestFile.Outcome()
      var applied = 0
      for (index, end) in (test.queries.map(\.events) + [test.events.count]).enumerated() {
        while applied < end {
          let events = test.events[applied..<(isOneByOne ? applied + 1 : end)]
          applied = events.endIndex
          if let trialGuard {
            for (number, cause) in zip(events.indices, try await trialGuard.take(events)) {
              outcome.rejections[number] = cause
            }
            continue
          }
          let result = try await trial.apply(records: events.map { (PartitionID($0.topic, 0), $0.record) })
          for (number, event) in zip(events.indices, events) {
            outcome.rejections[number] =
              result.rejected.first { $0.partition.topic == event.topic && $0.offset == event.record.offset }?
              .cause
          }
        }
        if index < test.queries.count {
          outcome.rows.append(try await store.rows(test.queries[index].statement))
        }
      }
      let tables = try await contents(of: store)
      let accepted = (trialGuard?.accepted ?? []).map { (PartitionID(declaration.topics[0], 0), $0) }
      return (outcome, tables, accepted)
    }
  }
}

extension Store {
  /// Runs `body` on an empty store in memory, or in a new schema of a PostgreSQL database, and then deletes the store.
  public static func withTemporary<Output: Sendable>(
    in postgres: PostgresSettings? = nil, on loop: EventLoop, _ body: (Store) async throws -> Output
  ) async throws -> Output {
    var settings = postgres
    settings?.schema = "varve_test_" + String(UInt64.random(in: 0 ... .max), radix: 36)
    let store =
      if let settings { try await openPostgres(settings, on: loop) } else { try await openInMemory(on: loop) }
    return try await withCleanup {
      try await body(store)
    } cleanup: { [settings] in
      try await store.close()
      if let settings { try await dropPostgres(settings, on: loop) }
    }
  }

  /// Returns the first rows of a declared table in the order of its key, and the number of all its rows.
  public func contents(of table: Relation, limit: Int32) async throws -> (rows: [[SQLValue]], count: Int) {
    let checker = SQLChecker([table])
    let name = DynamicSQL.quoted(table.name)
    let key = table.key.map(DynamicSQL.quoted).joined(separator: ", ")
    let first = try await rows(checker.query("select * from \(name) order by \(key) limit \(limit)"))
    let count = try await rows(checker.query("select count(*) from \(name)"))
    return (first, count.first?.first.flatMap(Int.init(sqlValue:)) ?? first.count)
  }

  fileprivate func rows(_ query: CheckedStatement) async throws(DatabaseError) -> [[SQLValue]] {
    try await read { tables throws(DatabaseError) in try await tables.rows(query) }
  }
}

extension TrialTables {
  /// Applies single records in one transaction.
  public func apply(records: [(PartitionID, StoredRecord)]) async throws -> TrialResult {
    try await apply(records.map { ($0, try RecordBatch(read: [$1], before: $1.offset + 1)) })
  }
}
