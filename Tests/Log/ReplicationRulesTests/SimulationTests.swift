import Foundation
import LogReplication
import TestKit
import Testing

@Suite struct SimulationTests {
  private static func setting(_ name: String) throws -> Int? {
    try ProcessInfo.processInfo.environment[name].map { text in
      guard let number = Int(text), number >= 0 else { throw TestFailure("\(name) must be a number") }
      return number
    }
  }

  private static func cluster(nodes: Int = 3) -> Simulation {
    let simulation = Simulation(nodes: nodes, seed: 1)
    simulation.requireWrite(within: 3000)
    return simulation
  }

  private func expectRecovery(_ simulation: Simulation, _ location: SourceLocation = #_sourceLocation) {
    simulation.finish()
    #expect(simulation.history.violation == nil, "\(simulation.report)", sourceLocation: location)
  }

  /// `SIMULATION_SEED` is the first seed, `SIMULATION_RUNS` the number of seeds, and `SIMULATION_SECONDS` the simulated time for
  /// which each has faults.
  @Test func randomFaultsViolateNoInvariant() throws {
    let first = try Self.setting("SIMULATION_SEED")
    let runs = try Self.setting("SIMULATION_RUNS") ?? (first != nil ? 1 : TestLength.isLong ? 2000 : 30)
    let seconds = try Self.setting("SIMULATION_SECONDS") ?? 30
    for seed in (first ?? 0)..<(first ?? 0) + runs {
      let simulation = Simulation.random(seed: UInt64(seed), seconds: seconds)
      if first != nil && runs == 1 { print(simulation.trace.joined(separator: "\n")) }
      #expect(simulation.history.violation == nil, "SIMULATION_SEED=\(seed)\n\(simulation.report)")
    }
  }

  @Test func aSeedRepeatsItsRun() {
    let traces = [7, 7, 13].map { Simulation.random(seed: $0, seconds: 15).trace }
    #expect(traces[0] == traces[1])
    #expect(traces[0] != traces[2])
  }

  @Test(arguments: PlantedBug.allCases) func aPlantedBugIsFound(bug: PlantedBug) {
    for seed: UInt64 in 0..<(TestLength.isLong ? 20 : 1) {
      for planted in [bug, nil] {
        let simulation = Simulation(nodes: 3, seed: seed, bug: planted)
        simulation.runSchedule(for: bug)
        simulation.finish()
        #expect(simulation.history.violation?.invariant == planted?.invariant, "\(simulation.report)")
      }
    }
  }

  @Test(arguments: [2, 3, 5]) func writesResumeSoonAfterTheLeaderFails(nodes: Int) {
    let simulation = Self.cluster(nodes: nodes)
    simulation.powerOff(simulation.nodes[0])
    simulation.requireWrite(within: 2500)
    expectRecovery(simulation)
  }

  @Test func writesResumeSoonAfterAFollowerHangs() {
    let simulation = Self.cluster()
    simulation.nodes[1].diskHangs = true
    simulation.requireWrite(within: 1400)
    expectRecovery(simulation)
  }

  @Test(arguments: DiskLie.allCases, [true, false])
  func aNodeWhoseDiskLiesHarmsNobodyEvenIfOnlyItCanCampaign(lie: DiskLie, isClean: Bool) {
    for partition in 0..<SimulatedPartition.count {
      let simulation = Self.cluster()
      for key in 0..<9 { simulation.leader?.write(to: partition, key: key) }
      simulation.run(for: 500)
      for node in simulation.nodes {
        if isClean { simulation.restart(node, because: "it was stopped") } else { simulation.powerOff(node) }
        if node.index == 1 {
          simulation.lie(lie, on: node, partition: partition)
        } else {
          node.etcdLink = .losesSwaps
        }
      }
      simulation.nodes.forEach(simulation.start)
      simulation.requireWrite(within: 6000)
      #expect(simulation.leader?.node.index == 1)
      expectRecovery(simulation)
    }
  }

  @Test func aSlowFollowerLeavesTheSetOnceAndReturnsWhenItIsNeeded() {
    let simulation = Self.cluster()
    let changes = simulation.values.count
    simulation.nodes[2].syncDelay = 200
    for round in 0..<400 { simulation.requireWrite(within: round < 20 ? 1000 : 100) }
    #expect(simulation.values.dropFirst(changes).map(\.inSync) == [[member(0), member(1)]])
    simulation.powerOff(simulation.nodes[1])
    simulation.run(for: 3000)
    #expect(simulation.stored.inSync == [member(0), member(2)])
    expectRecovery(simulation)
  }

  @Test func writesContinueWithoutEtcd() {
    let simulation = Self.cluster()
    for node in simulation.nodes { node.etcdLink = .cut }
    simulation.run(for: 10_000)
    simulation.requireWrite(within: 100)
    expectRecovery(simulation)
  }

  @Test func aLeaderIsElectedAlthoughEtcdIsSlowerThanTheFirstTimeout() {
    let simulation = Self.cluster()
    simulation.etcdDelay = 800
    simulation.powerOff(simulation.nodes[0])
    simulation.requireWrite(within: 20_000)
    expectRecovery(simulation)
  }

  @Test func aHandOverTakesNoTimeoutEvenIfTheValueHasJustChanged() {
    let simulation = Self.cluster()
    simulation.leader?.changeRoster { $0.name = "renamed" }
    simulation.run(for: 20)
    simulation.leader?.handOver()
    simulation.requireWrite(within: 300)
    expectRecovery(simulation)
  }

  @Test func aClusterThatCannotRecoverViolatesLiveness() {
    let simulation = Self.cluster()
    for node in simulation.nodes.dropFirst() { simulation.powerOff(node) }
    simulation.requireWrite(within: 5000)
    #expect(simulation.history.violation?.invariant == .liveness)
  }
}
