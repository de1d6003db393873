import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog

/// The power fails at each step of a follower's work. Its log opens again, has all that it acknowledged, and catches up.
@Suite("Power cuts of a follower")
struct ReplicaCrashTests {
  enum Work: CaseIterable {
    case rolls, gaps, truncation, reset, resetOfLog, topics
  }

  @Test(arguments: Work.allCases)
  func followerRecoversAndCatchesUp(from work: Work) async throws {
    let disk = work == .gaps ? try await diskWithGaps() : nil
    try await withReplicas(work == .reset ? compactedSegments() : smallSegments(), on: disk) {
      first, second in
      let (leader, follower) = work == .truncation ? (second, first) : (first, second)
      try await prepare(work, leader, follower)
      // A short run tests a sample of the steps.
      let every = TestLength.isLong ? 1 : TestSeed.number(in: 17...29)
      for run in CrashExplorer(of: follower.files.afterCrash(.everything), every: every) {
        var node: ReplicaNode?
        try await run.attempt {
          node = try await ReplicaNode(run.files, time: leader.time, pool: leader.pool)
          try await node?.copy(from: leader)
        }
        try await run.attempt { try await node?.close() }
        for survivor in run.survivors(random: 1) {
          do {
            try await check(survivor, against: leader, acknowledged: node?.acknowledged ?? [:])
          } catch {
            Issue.record("\(error): \(survivor)")
          }
        }
      }
    }
  }

  private func prepare(_ work: Work, _ leader: ReplicaNode, _ follower: ReplicaNode) async throws {
    switch work {
    case .gaps: break
    case .rolls:
      for producer: Int64 in [1, 2, 3] {
        try await leader.events.append("aborted", by: producer)
        try await leader.events.end(.abort, by: producer)
        if producer > 1 { try await leader.fill(16) }
      }
    case .truncation:
      try await follower.fill(3)
      try await leader.copy(from: follower)
      follower.holdCommits()
      for text in ["lost", "lost too"] { try await follower.events.begin(Record(text)) }
      try await leader.lead(epoch: 2)
      try await leader.fill(3)
    case .reset, .resetOfLog, .topics:
      try await leader.fill(18)
      try await follower.copy(from: leader)
      if work == .topics { return try await leader.replaceTopic() }
      if work == .resetOfLog { return try await leader.purgeTopic() }
      try await leader.events.append(Record(key: ByteBuffer("k0"), value: nil, headers: []))
      try await leader.compact(leader.events, purging: true)
    }
  }

  private func check(
    _ survivor: CrashedDiskImage, against leader: ReplicaNode, acknowledged: [PartitionID: Int64]
  ) async throws {
    let node = try await ReplicaNode(survivor.files, time: leader.time, pool: leader.pool)
    try await closing([node]) {
      #expect(node.log.partitions.allSatisfy { $0.status == .open }, "\(survivor)")
      for (id, end) in acknowledged {
        let own = try node.log.partition(id).progress
        let epochs = try leader.log.partition(id).progress.epochs
        #expect(
          own.end >= end && own.end <= epochs.end(of: own.lastEpoch, before: .max), "\(id): \(survivor)")
      }
      try await node.copy(from: leader)
      try node.expectSame(as: leader, "\(survivor)")
      for source in leader.log.partitions {
        #expect(try node.log.partition(source.id).abortedOffsets == source.abortedOffsets, "\(survivor)")
      }
    }
    #expect(try node.findings() == [], "\(survivor)")
  }
}
