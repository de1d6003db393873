import Testing

@testable import Features
@testable import Node

/// Times are in seconds, and the right one is 1000.
@Suite struct ClusterTimeTests {
  struct Scenario: Sendable, CustomTestStringConvertible {
    let testDescription: String
    /// The clocks of each comparison, beginning with the node's own.
    let rounds: [[Int64]]
    let nodes: Int
    let stored, storedByOthers, wall, earliest: Int64?

    init(
      _ name: String, _ rounds: [Int64]..., nodes: Int = 3, stored: Int64? = 900,
      storedByOthers: Int64? = nil,
      wall: Int64 = 1000, earliest: Int64? = 1000
    ) {
      testDescription = name
      self.rounds = rounds
      self.nodes = nodes
      self.stored = stored
      self.storedByOthers = storedByOthers
      self.wall = wall
      self.earliest = earliest
    }
  }

  private static let scenarios = [
    Scenario("the own clock is ahead", [5000, 1000, 1000]),
    Scenario("the own clock is behind", [10, 1000, 1000]),
    Scenario("another clock is wrong", [1000, 1001, 5000]),
    Scenario("two of five are wrong", [5000, 5000, 1000, 1000, 1000], nodes: 5),
    Scenario("two agree", [1000, 999]),
    Scenario("the only node has the last word", [5000], [1000], nodes: 1),
    Scenario("all clocks are corrected", [5000, 5000, 5000], [1000, 1000, 1000]),
    Scenario("a stored time in the future is replaced", [1000, 1000], stored: 5000),
    Scenario("noise moves nothing", [5000, 1000, 1000], [5000, 999, 999]),
    Scenario("a clock jumps while a node is down", [1000, 1000], [5000, 1000]),
    Scenario("a clock jumps on a node that is cut off", [1000, 1000], [5000]),
    Scenario("a start beside one node, ahead", [5000, 1000], earliest: 900),
    Scenario("a start beside one node, behind", [10, 1000], earliest: 900),
    Scenario("a new node is behind", [10, 1000], stored: nil, storedByOthers: 1001, earliest: nil),
    Scenario(
      "one node's word deletes nothing", [1000, 5000], storedByOthers: 5000, wall: 5000, earliest: 900),
    Scenario("a start alone, ahead", [5000], wall: 5000, earliest: 900),
    Scenario("a start alone, behind", [10], wall: 900, earliest: 900),
  ]

  @Test(arguments: scenarios) func oneWrongClockAgesNothing(_ scenario: Scenario) {
    func offset(_ seconds: Int64) -> Int64 { seconds * 1_000_000_000 }
    var time = ClusterTime(own: offset(scenario.rounds[0][0]), stored: scenario.stored.map(offset))
    for clocks in scenario.rounds {
      let others = clocks.dropFirst().map {
        ClusterTime.Reading(clock: offset($0), earliest: scenario.storedByOthers.map(offset))
      }
      time.compare(own: offset(clocks[0]), with: others, nodes: scenario.nodes)
    }
    #expect(time.wall == scenario.wall.map(offset))
    #expect(time.earliest == scenario.earliest.map(offset))
  }
}
