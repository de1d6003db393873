import Core
import EventLog
import Projections
import Testing

@testable import DeclaredProjections

struct SnapshotSearchTests {
  private static let cases: [(changes: [String], mark: String, first: Int64, expected: Int64?)] = [
    (["a-0@4", "a-0@5", "a-0@5"], "s;a-0@4+2", 10, 13),
    (["a-0@5", "a-1@2", "a-0@6"], "s;a-0@5+1", 10, 12),
    (["a-2@1"], "s;a-2@0+1", 10, 10),
    // Another order, other tables, a comparison, and a missing record.
    (["a-0@6", "a-1@2"], "s;a-1@1+1", 10, nil),
    (["a-0@5"], "t;a-0@4+1", 10, nil),
    (["a-0@9"], "s;a-0@9+0", 10, nil),
    (["a-0@5"], "s;a-0@4+1", 11, nil),
  ]

  @Test func aSnapshotJoinsOnlyATopicThatHasPassedThroughItsRows() {
    let positions = Positions(of: ["a-0@5", "a-1@2"].compactMap { ConsistencyToken($0) })
    for (changes, mark, first, expected) in Self.cases {
      let records = changes.map { at in
        let headers = ["varve_at": at, "varve_generation": "1", "varve_mark": mark]
        return Record(
          key: ByteBuffer("{}"), value: nil,
          headers: headers.map { RecordHeader(key: $0, value: ByteBuffer($1)) })
      }
      var search = SnapshotSearch(from: LogOffset(10), stamp: "s", positions: positions)
      let found = search.pass(zip(first..., records).map { ($0, $1) }) ? search.offset.value : nil
      #expect(found == expected, "\(changes) \(mark)")
    }
  }
}
