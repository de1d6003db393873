import EventLog
import Publishing
import Testing

@testable import Projections

struct TablesConditionTests {
  @Test(arguments: [
    (0, 0, TablesCondition.running), (100_000, 5, .running), (100_001, 0, .behind), (1, 6, .behind),
  ])
  func anOldOrLongBacklogIsBehind(events: Int, seconds: Int, expected: TablesCondition) throws {
    let status = ProjectionPartitionStatus(
      projection: "shop", at: try #require(ConsistencyToken("orders-0@2")),
      lag: .init(events: Int64(events), time: .seconds(seconds)), lastError: nil)
    #expect(TablesCondition([status]) == expected)
  }

  @Test(arguments: [
    (TablesCondition.running, true, TablesCondition.running), (.running, false, .behind),
    (.behind, true, .behind),
    (.stopped, false, .stopped),
  ])
  func aResponseThatMayLackEventsIsNeverRunning(
    general: TablesCondition, isCurrent: Bool, expected: TablesCondition
  ) {
    #expect(general.forResponse(isCurrent: isCurrent) == expected)
  }
}
