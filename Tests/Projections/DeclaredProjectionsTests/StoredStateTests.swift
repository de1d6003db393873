import Core
import EventLog
import Testing

@testable import DeclaredProjections

@Suite struct StoredStateTests {
  private func mark(_ header: String, _ value: String) -> ChangeMark {
    ChangeMark(after: Record(value: nil, headers: [RecordHeader(key: header, value: ByteBuffer(value))]))
  }

  @Test(arguments: [
    ("varve_mark", "1.ab;a-0@5+2,b-1@0+0", "1.ab;a-0@5+2,b-1@0+0"),
    ("varve_at", "b-1@7,a-0@5", ";a-0@5+0,b-1@7+0"),
    ("varve_mark", "1.ab;a-0@5+x", ";"), ("varve_mark", "1.ab;a-0@-1+0", ";"), ("varve_mark", "+", ";"),
    ("varve_mark", "", ";"),
  ])
  func aMarkIsReadFromTheLastRecord(header: String, value: String, expected: String) {
    #expect(mark(header, value).description == expected)
  }

  @Test func aMarkCanEndWithinTheChangesOfAnEvent() throws {
    let mark = mark("varve_mark", "s;a-0@5+2")
    let topic = try TopicName("a")
    let places: [(Int, Int64, Int)] = [(0, 4, 9), (0, 5, 2), (0, 5, 3), (0, 6, 1), (1, 0, 1)]
    let covered = places.map { mark.covers(.init(offset: $1, count: $2), of: PartitionID(topic, $0)) }
    #expect(covered == [true, true, false, false, false])
  }

  @Test func malformedDeclarationsAreRefused() throws {
    var valid = ProjectionDeclared()
    var source = Varve_Declarations_V1_Source()
    source.topic = "orders"
    source.firstOffsets = [3]
    source.endOffsets = [5]
    valid.projection = "shop"
    valid.revision = 2
    valid.orderRevision = 1
    valid.sources = [source]
    #expect(try Revision(valid).orderTopic.text == "varve.order.shop.1")
    let changes: [(inout ProjectionDeclared) -> Void] = [
      { $0.projection = "../shop" }, { $0.revision = .max }, { $0.sources[0].firstOffsets = [-1] },
      { $0.sources[0].endOffsets = [] },
      { $0.sources[0].topic = "" },
    ]
    for change in changes {
      var event = valid
      change(&event)
      #expect(throws: (any Error).self) { try Revision(event) }
    }
  }
}
