import Core
import Database
import Declarations
import EventFields
import EventLog
import Projections
import Runtime
import TestKit
import Testing

@testable import DeclaredProjections

@Suite struct RejectionCostTests {
  private static let count = "insert into t values (0, 1) on conflict (k) do update set v = t.v + 1;"
  private static let check = "insert into t values (1, :v) on conflict (k) do update set v = :v;"

  @Test(arguments: [(true, 20, 1.06), (false, 100, 1.15), (false, 20, 1.4)])
  func rejectedEventsRepeatFewOthers(checksFirst: Bool, gap: Int, factor: Double) async throws {
    let text = """
      -- @from t
      create table t (k integer primary key, v integer check (v > 0));
      -- @on * (v integer)
      \(checksFirst ? Self.check + Self.count : Self.count + Self.check)
      """
    let records = (0..<4000).map { Record(value: ByteBuffer("{\"v\": \($0 % gap)}")) }
    try await withLoops { loops in
      let store = try await Store.openInMemory(on: loops.next())
      let (runs, faults, applied) = try await store.change { tables in
        let declaration = try Declaration(name: "p", text: text, schemas: .builtIn)
        try await tables.create(declaration)
        let batch = try RecordBatch(transactional: records, producerID: 1, producerEpoch: 0, timestamp: 0)
        var decoded = DecodedEvents()
        _ = try HandlerDecoder(declaration).decode(
          batch, 0..<4000, of: PartitionID(try TopicName("t"), 0), into: &decoded)
        let runner = HandlerRunner(declaration)
        _ = try await runner.apply(&decoded, 0..<4000, endingAt: nil, in: tables)
        let applied = try await tables.reader.first("SELECT v FROM t WHERE k = 0") {
          row throws(DatabaseError) in
          try row.take(Int.self)
        }
        return (runner.eventsRun, decoded.faults.count, applied)
      }
      #expect(faults == 4000 / gap && applied == 4000 - faults)
      #expect(Double(runs) <= 4000 * factor)
      try await store.close()
    }
  }
}
