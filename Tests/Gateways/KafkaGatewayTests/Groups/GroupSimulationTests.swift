import Core
import Foundation
import KafkaProtocol
import Runtime
import TestKit
import Testing

@testable import KafkaGateway

/// Random consumers that come, go and lose their connections, with a node that restarts and a disk that is slow.
@Suite struct GroupSimulationTests {
  private struct Run {
    var fixture = GroupFixture()
    var consumers: [SimulatedConsumer]
    /// Processes that continue although others with their instance ids were started.
    var doubles: [SimulatedConsumer] = []
    var random: SeededGenerator

    init(seed: UInt64) {
      var random = SeededGenerator(seed: seed)
      let isCooperative = Bool.random(using: &random)
      consumers = (0..<Int.random(in: 1...6, using: &random)).map { index in
        SimulatedConsumer(
          instance: Int.random(in: 0..<3, using: &random) == 0 ? "instance-\(index)" : nil,
          isCooperative: isCooperative, version: [3, 4, 9].randomElement(using: &random) ?? 9)
      }
      self.random = random
      fixture.storesAtOnce = false
    }

    mutating func disturb() {
      let index = consumers.indices.randomElement(using: &random) ?? 0
      switch Int.random(in: 0..<40, using: &random) {
      case 0:
        if consumers[index].instance != nil { doubles.append(consumers[index]) }
        consumers[index].end()
      case 1: consumers[index].leave(&fixture)
      case 2...4: if consumers[index].phase == .ended { consumers[index].restart() }
      case 5...7: consumers[index].disconnect(&fixture)
      case 8...10: fixture.advance(by: .milliseconds(Int64.random(in: 1...12_000, using: &random)))
      case 11: if !fixture.unstored.isEmpty { fixture.store(.storageError) }
      case 12...18: if !fixture.unstored.isEmpty { fixture.store() }
      case 19: restart()
      case 20...22:
        if let double = doubles.indices.randomElement(using: &random) { doubles[double].step(&fixture) }
      default: consumers[index].step(&fixture)
      }
    }

    /// Restarts the node. All connections are cut.
    private mutating func restart() {
      for index in consumers.indices { consumers[index].disconnect(&fixture) }
      for index in doubles.indices { doubles[index].disconnect(&fixture) }
      fixture.restart()
    }

    /// Has all consumers behave, until the group is stable.
    mutating func settle() {
      for index in consumers.indices where consumers[index].phase == .ended { consumers[index].restart() }
      for round in 0..<400 {
        // A consumer learns only now that another process had its instance id.
        for index in consumers.indices
        where round < 100 && consumers[index].phase == .ended && !doubles.isEmpty {
          consumers[index].restart()
        }
        for index in consumers.indices { consumers[index].step(&fixture) }
        while !fixture.unstored.isEmpty { fixture.store() }
        fixture.advance(by: .milliseconds(500))
      }
    }

    /// The members of a generation have different partitions.
    func check() {
      var owners: [String: Set<Int32>] = [:]
      for member in fixture.group.members.values where fixture.group.state == .stable {
        owners[member.id] = SimulatedConsumer.partitions(String(validating: member.assignment) ?? "")
      }
      let assigned = owners.values.flatMap { $0 }
      #expect(assigned.count == Set(assigned).count)
      if fixture.group.state == .stable {
        #expect(fixture.group.leader.map { owners[$0] != nil } ?? false, "the leader is a member")
      }
      let current = consumers.filter { $0.phase == .member && $0.generation == fixture.group.generation }
      for consumer in current where owners[consumer.id] != nil {
        #expect(owners[consumer.id] == consumer.partitions)
      }
    }
  }

  private static let seedCount: UInt64 = TestLength.isLong ? 4000 : 400

  @Test(arguments: 0..<8)
  func groupsBecomeStableWhateverHappened(part: UInt64) throws {
    for seed in stride(from: part, to: Self.seedCount, by: 8) {
      var run = Run(seed: seed)
      for _ in 0..<Int.random(in: 50...600, using: &run.random) {
        run.disturb()
        run.check()
      }
      run.settle()
      run.check()
      let group = run.fixture.group
      #expect(group.state == .stable, "seed \(seed)")
      #expect(run.consumers.allSatisfy { $0.phase == .member }, "seed \(seed)")
      #expect(run.consumers.allSatisfy { $0.generation == group.generation }, "seed \(seed)")
      #expect(Set(run.consumers.map(\.id)) == Set(group.members.keys), "seed \(seed)")
      let partitions = run.consumers.flatMap(\.partitions).sorted()
      #expect(partitions == Array(0..<SimulatedConsumer.partitionCount), "seed \(seed)")
      // The stored group equals the live one.
      #expect(run.fixture.stored.last?.text == group.metadata.text, "seed \(seed)")
      run.fixture.restart()
      #expect(run.fixture.group.metadata.text == group.metadata.text, "seed \(seed)")
    }
  }
}
