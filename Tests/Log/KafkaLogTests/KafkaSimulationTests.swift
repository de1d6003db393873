import TestKit
import Testing

@Suite struct KafkaSimulationTests {
  private static let steps = 2000
  private static let sharedSteps = 6000

  @Test func randomFaultsViolateNoInvariant() throws {
    var acknowledged: Int64 = 0
    for seed: UInt64 in 0..<(TestLength.isLong ? 2000 : 20) {
      let simulation = try KafkaSimulation(seed: seed, steps: Self.steps)
      #expect(simulation.violation == nil, "seed \(seed)")
      acknowledged += simulation.acknowledged.reduce(0, +)
    }
    #expect(acknowledged > 1000)
  }

  @Test func writersOfSharedPartitionsViolateNoInvariant() throws {
    var committed = 0
    for seed: UInt64 in 0..<(TestLength.isLong ? 2000 : 20) {
      let simulation = try SharedSimulation(seed: seed, steps: Self.sharedSteps)
      #expect(simulation.violation == nil, "seed \(seed)")
      committed += simulation.committed.joined().count
    }
    #expect(committed > 50)
  }

  @Test(arguments: PlantedSharedBug.allCases) func aPlantedBugOfSharedPartitionsIsFound(bug: PlantedSharedBug)
    throws
  {
    let seeds: Range<UInt64> = 0..<500
    #expect(
      try seeds.contains {
        try SharedSimulation(seed: $0, steps: Self.sharedSteps, bug: bug).violation != nil
      })
  }

  @Test(arguments: PlantedKafkaBug.allCases) func aPlantedBugIsFound(bug: PlantedKafkaBug) throws {
    let seeds: Range<UInt64> = 0..<200
    #expect(
      try seeds.contains { try KafkaSimulation(seed: $0, steps: Self.steps, bug: bug).violation != nil })
  }
}
