import Core
import Database
import Declarations
import EventLog
import Projections
import Runtime
import TestKit
import Testing

@testable import DeclaredProjections

@Suite struct DivergenceTests {
  private static let text = """
    -- @from t guarded
    create table t (k integer primary key, v integer, r real check (r * 2 < 99), s text);
    -- @on Put (k integer, v integer, s text default 'more than eight bytes')
    insert into t values (:k, :v, 2, :s);
    -- @on Add
    update t set v = v + 1, r = r + 1 where v + 1 > 0;
    -- @on Clear
    delete from t;
    """

  /// Applies events, and returns the sum of the row hashes of the last one.
  private func hashes(of events: [(type: String, json: String)], asGuard: Bool) async throws -> UInt64 {
    let declaration = try Declaration(name: "p", text: Self.text)
    return try await withLoops { loops in
      try await Store.withTemporary(on: loops.next()) { store in
        try await store.change { tables in
          try await tables.create(declaration)
          let runner = HandlerRunner(declaration)
          for (index, event) in events.enumerated() {
            let type = RecordHeader(key: "ce_type", value: ByteBuffer(event.type))
            let record = Record(value: ByteBuffer(event.json), headers: [type], timestamp: 0)
            let batch = try RecordBatch(
              read: [StoredRecord(offset: 0, timestamp: 0, record: record)], before: 1)
            var decoded = DecodedEvents()
            _ = try HandlerDecoder(declaration, isForGuard: asGuard).decode(
              batch, 0..<1, of: PartitionID(declaration.topics[0], 0), into: &decoded)
            // As after a build, the statements have been prepared without the hook.
            runner.writer.hashesRows = index == events.count - 1
            if asGuard {
              try await runner.writer.write(to: tables) { () throws(DatabaseError) in
                try await runner.decide(decoded, 0..<1, within: DecisionRoom(), in: tables) { _ in true }
              }
            } else {
              _ = try await runner.apply(&decoded, 0..<1, endingAt: nil, in: tables)
            }
          }
          return runner.writer.rowHashes
        }
      }
    }
  }

  @Test(arguments: ["Add", "Clear"])
  func theHashesDependOnTheChangedRowsAlone(last: String) async throws {
    let first = ("Put", #"{"k": 1, "v": 5}"#)
    let second = ("Put", #"{"k": 2, "v": 6}"#)
    let expected = try await hashes(of: [first, second, (last, "{}")], asGuard: true)
    #expect(try await hashes(of: [(last, "{}"), second, first, (last, "{}")], asGuard: false) == expected)
    for other in [
      #"{"k": 2, "v": 7}"#, #"{"k": 3, "v": 6}"#, #"{"k": 2, "v": 6, "s": "more than eight byte"}"#,
    ] {
      #expect(try await hashes(of: [first, ("Put", other), (last, "{}")], asGuard: false) != expected)
    }
  }

  @Test func aNodeRebuildsOnceAndThenReportsToTheLeader() {
    let start = SystemTime().monotonic
    var policy = DivergencePolicy()
    var steps = [policy.condemns(1, at: 50, now: start), policy.condemns(1, at: 50, now: start)]
    // The build passes an old round, the suspected round, and the next round.
    steps += [policy.reports(49, now: start), policy.reports(50, now: start), policy.reports(51, now: start)]
    #expect(steps == [true, true, false, true, false])

    policy.recordUse(of: 1)
    #expect(policy.suspectedOffset == 50)
    policy.recordUse(of: 2)
    #expect(policy.suspectedOffset == nil)
    let soon = start.advanced(by: DivergencePolicy.reportInterval)
    let later = start.advanced(by: DivergencePolicy.rebuildInterval)
    steps = [
      policy.condemns(2, at: 60, now: soon), policy.reports(60, now: soon),
      policy.condemns(2, at: 70, now: later),
    ]
    #expect(steps == [false, true, true])
  }

  @Test func aDivergenceIsAKindOfDamage() {
    let error = DatabaseError.divergence("other rows")
    #expect(error.showsDamage && error.showsDivergence && error.engineError.showsDivergence)
    #expect(!DatabaseError.damaged(target: "a file", findings: []).showsDivergence)
  }
}
