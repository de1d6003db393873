import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog

@Suite("Tools on a replicated log")
struct ReplicaToolsTests {
  private static let events = ReplicaNode.events

  @Test func uncommittedRecordsAreNeitherShownNorDamage() async throws {
    try await withReplicas { leader, _ in
      try await leader.fill(20)
      leader.holdCommits()
      try await leader.events.begin(Record("uncommitted"))
      try await leader.close()
      let partition = try leader.directory.partition(Self.events)
      #expect(try partition.count() == 20)
      #expect(try PartitionStatistics.collect(partition).total.records == 20)
      #expect(try leader.findings() == [])
      try leader.files.removeDurably(partition.directory.highWatermark)
      #expect(try leader.directory.partition(Self.events).count() < 20)
    }
  }

  @Test func topicsAreThoseOfTheDirectories() async throws {
    try await withReplicas { leader, follower in
      try await leader.fill(20)
      try await leader.log.createTopic(.test("other"))
      let list = follower.log.topicList
      let cursor = FollowerCursor(leader.log.topicList, at: list.progress.end, purgedEnd: 0)
      while let update = try await cursor.next() { _ = try await list.append(update) }
      try await follower.close()
      #expect(try follower.directory.topics().count == 1 && follower.findings() == [])
      // The high watermark of the list is lost with the power.
      let directory = try LogDirectory(path: ReplicaNode.path, files: leader.files.afterCrash(.nothing))
      #expect(try directory.topics().count == 2)
      try directory.checkDirectories()
    }
  }

  @Test func interruptedResetIsNoDamage() async throws {
    try await withReplicas { leader, _ in
      try await leader.fill(20)
      let directory = try leader.events.directory
      try await leader.restart {
        try PartitionReset(start: 30, purgedEnd: 5, epochs: LeaderEpochCheckpoint()).store(in: directory)
        try leader.files.removeDurably(directory.log(0))
        let partition = try leader.directory.partition(Self.events)
        #expect(try leader.findings().map(\.severity) == [.leftover])
        #expect(throws: LogError.self) { try partition.count() }
        #expect(throws: LogError.self) { try PartitionRepair(partition).run() }
      }
      #expect(try leader.events.extent() == OffsetRange(first: 30, end: 30))
      var lines: [String] = []
      let dump = PartitionDump(leader.files)
      for file in try dump.contents(of: directory.path) {
        try dump.run(file) { if case .text(let line) = $0 { lines.append(line) } }
      }
      #expect(lines.contains("purged end 5"))
      try await leader.restart {
        try leader.files.flipBit(in: directory.purgedEnd, at: 11)
        _ = try PartitionRepair(leader.directory.partition(Self.events)).run()
        #expect(try leader.findings().map(\.file) == [directory.purgedEnd])
      }
      #expect(try leader.events.progress.purgedEnd == 30 && leader.findings() == [])
    }
  }

  @Test func damagedReplicaFileIsReportedAndHidesNoRecords() async throws {
    try await withReplicas { leader, _ in
      try await leader.fill(2)
      try await leader.close()
      try leader.files.flipBit(in: ReplicaNode.path / ReplicaRecord.fileName, at: 30)
      #expect(throws: LogError.self) { try leader.findings() }
      #expect(try leader.directory.partition(Self.events).count() == 2)
    }
  }

  @Test func repairGivesANewIDAndCommitsNothing() async throws {
    try await withReplicas { leader, _ in
      try await leader.fill(20)
      leader.holdCommits()
      try await leader.events.begin(Record("uncommitted"))
      let directory = try leader.events.directory
      let before = try leader.events.progress
      let id = leader.log.replica?.replica
      try await leader.restart { () async throws in
        #expect(try PartitionRepair(leader.directory.partition(Self.events)).run().isEmpty)
        #expect(
          try await TopicListRepair(leader.directory, hasLostRecords: false).run(pool: leader.pool) == [])
      }
      #expect(leader.log.replica?.replica == id)
      try await leader.restart {
        try leader.files.flipBit(
          in: directory.log(0), at: leader.files.batchPositions(in: directory.log(0))[2] + 100)
        try leader.files.flipBit(6, in: ReplicaNode.path / LogEpochs.fileName, at: 0)
        let plan = try PartitionRepair(leader.directory.partition(Self.events)).run()
        #expect(plan.lost.count == 1 && plan.doubts.contains { $0.contains("fetches the damaged records") })
      }
      #expect(leader.log.replica?.replica != id)
      #expect(try leader.events.status == .open && leader.events.progress == before)
    }
  }

  @Test func replacementOfALostPartitionGivesANewID() async throws {
    try await withReplicas { leader, follower in
      try await leader.fill(20)
      try await follower.copy(from: leader)
      let path = try follower.events.directory.path
      let id = follower.log.replica?.replica
      try await follower.restart {
        try follower.files.removeTree(path)
        try follower.directory.createMissing([Self.events])
      }
      #expect(follower.log.replica?.replica != id)
      try await follower.copy(from: leader)
      try await follower.expectLasting(as: leader)
    }
  }

  @Test func onlyACleanlyClosedLogIsAdopted() async throws {
    let fixture = try await ToolsFixture().filled(3)
    let crashed = try await fixture.withLog { log in
      try await log.partition(fixture.id).append(Record("acknowledged"))
      return fixture.files.afterCrash(.nothing)
    }
    #expect(throws: LogError.self) {
      try ReplicaRecord(adopting: fixture.path, cluster: .zero, generation: .zero, files: crashed)
    }
    try await fixture.on(crashed).withLog { _ in }
    let node = try await ReplicaNode(
      crashed.afterCrash(.nothing), time: ManualTime(), pool: LogFixture().pool)
    #expect(try node.texts.count == 4)
    try await node.close()
    await #expect(throws: LogError.self) { try await fixture.on(node.files).open() }
  }
}
