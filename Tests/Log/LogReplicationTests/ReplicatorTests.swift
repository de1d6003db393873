import Core
import Disk
import EventLog
import LogReplication
import Runtime
import SimulatedDisk
import TestKit
import Testing

@Suite struct ReplicatorTests {
  let name: TopicName
  let first: PartitionID

  init() throws {
    name = try TopicName("events")
    first = PartitionID(name, 0)
  }

  @Test func followersHaveEveryAcknowledgedRecordAndRefuseAppends() async throws {
    try await TestCluster.with(3) { cluster in
      let log = cluster[0].log
      var settings = TopicSettings()
      settings.partitions = 3
      settings.segmentBytes = TopicSettings.segmentBytesMinimum
      let topic = try await log.createTopic(name, settings)
      try await withThrowingDiscardingTaskGroup { group in
        for writer in 0..<12 {
          group.addTask {
            for number in 0..<10 {
              let value =
                "\(writer).\(number)" + String(repeating: " ", count: TopicSettings.segmentBytesMinimum / 15)
              try await topic.partitions[writer % 3].append(record(value))
            }
          }
        }
      }
      for index in 1...2 { #expect(try cluster[index].log.partition(first).progress.end == 40) }
      try await cluster.waitUntilEqual()
      await #expect(throws: LogError.notLeader) {
        try await cluster[1].log.partition(first).append(record("x"))
      }
      await #expect(throws: LogError.notLeader) { try await cluster[1].log.deleteTopic(name) }
    }
  }

  /// The records fill their segments, and a message begins only a few segments of a topic.
  @Test func aWriteToMorePartitionsThanOneMessageTakesIsCommittedInAll() async throws {
    try await TestCluster.with(2) { cluster in
      var settings = TopicSettings()
      settings.partitions = 50
      settings.segmentBytes = TopicSettings.segmentBytesMinimum
      let topic = try await cluster[0].log.createTopic(name, settings)
      for _ in 0..<2 {
        try await cluster[0].log.appendInOneRound(
          String(repeating: "x", count: settings.segmentBytes), to: topic.partitions)
      }
      try await cluster.waitUntilEqual()
    }
  }

  @Test func aRoundTo100PartitionsTakesOneSyncOnEachNode() async throws {
    try await TestCluster.with(3, isTimeless: true) { cluster in
      var settings = TopicSettings()
      settings.partitions = 100
      let topic = try await cluster[0].log.createTopic(name, settings)
      // The first round creates files, and a stall of the machine may divide a round.
      try await waitUntil {
        let before = cluster.disks.map(\.faults.calls)
        try await cluster[0].log.appendInOneRound("x", to: topic.partitions)
        return zip(cluster.disks, before).map { $0.faults.syncs(after: $1) } == [1, 1, 1]
      }
      try await cluster.waitUntilEqual()
    }
  }

  @Test func otherTopicsCommitWhileAFollowerCreatesPartitions() async throws {
    try await TestCluster.with(2) { cluster in
      let log = cluster[0].log
      let time = ManualTime()
      let bystander = try await log.createTopic(TopicName("other")).partitions[0]
      try await cluster.kill(1)
      cluster.disks[1] = SimulatedFileSystem(time: time)
      try await cluster.settle()
      let isHeld = LockedValue(false)
      let gate = ThreadSemaphore()
      time.onMove {
        isHeld.withLock { $0 = true }
        gate.wait()
      }
      defer { gate.signal() }
      cluster.disks[1].faults.add(FaultRule(.slow(.seconds(1)), on: [.createDirectory], of: .suffix("-9")))
      var settings = TopicSettings()
      settings.partitions = 10
      let creation = Task { [name, settings] in try await log.createTopic(name, settings) }
      try await waitUntil { isHeld.withLock { $0 } }
      try await bystander.append([record("x")], .written)
      try await waitUntil { bystander.extent().end == 1 }
      gate.signal()
      try await log.appendInOneRound("x", to: creation.value.partitions)
      try await cluster.waitUntilEqual()
    }
  }

  @Test func aFollowerReadsEveryAcknowledgedWriteAfterTheBarrier() async throws {
    try await TestCluster.with(3) { cluster in
      let partition = try await cluster[0].log.createTopic(name).partitions[0]
      for number in 0..<30 {
        let end = try await partition.append(record("\(number)")).next
        let follower = cluster[1 + number % 2].log
        try await follower.passBarrier()
        #expect(try follower.partition(first).extent().end == end)
      }
    }
  }

  @Test(arguments: [true, false])
  func anotherMemberTakesOverAndTheFormerLeaderRejoins(isGraceful: Bool) async throws {
    try await TestCluster.with(3) { cluster in
      try await cluster[0].log.createTopic(name).partitions[0].append(record("old"))
      if isGraceful { try await cluster.stop(0, successor: 2) } else { try await cluster.kill(0) }
      let leader = try await cluster.leader()
      #expect(!isGraceful || leader == 2)
      try await cluster[leader].log.partition(first).append(record("new"))
      try await cluster.start(0)
      try await cluster.waitUntilInSync(3)
      try await cluster.waitUntilEqual()
      #expect(try values(cluster[0].log.partition(first)) == ["0:old", "1:new"])
    }
  }

  @Test func aNodeThatHasJustEnteredTheSetTakesOver() async throws {
    try await TestCluster.with(3) { cluster in
      let former = cluster[0].replicator
      try await cluster.kill(2)
      try await cluster.waitUntilInSync(2)
      try await cluster.start(2)
      try await cluster.waitUntilInSync(3)
      try await waitUntil { former.status.leadership.inSync.count == 3 }
      try await cluster.stop(0, successor: 2)
      let leader = try await cluster.leader()
      #expect(leader == 2)
    }
  }

  @Test func aRecordThatOnlyTheFormerLeaderHasIsTakenBack() async throws {
    try await TestCluster.with(3) { cluster in
      let partition = try await cluster[0].log.createTopic(name).partitions[0]
      try await partition.append(record("kept"))
      cluster.store.hasQuorum.withLock { $0 = false }
      for index in 1...2 { try await cluster.kill(index) }
      async let lost = Result { () async throws(LogError) in try await partition.append(record("lost")) }
      try await waitUntil { partition.progress.end == 2 }
      #expect(try values(partition) == ["0:kept"])
      try await cluster.kill(0)
      #expect(await lost == .failure(.closed))

      cluster.store.hasQuorum.withLock { $0 = true }
      for index in 1...2 { try await cluster.start(index) }
      try await cluster[cluster.leader()].log.partition(first).append(record("new"))
      try await cluster.start(0)
      try await cluster.waitUntilEqual()
      #expect(try values(cluster[0].log.partition(first)) == ["0:kept", "1:new"])
    }
  }

  @Test func aNodeThatWasAwayOrEmptiedCatchesUpWithChangedTopics() async throws {
    try await TestCluster.with(3) { cluster in
      let log = cluster[0].log
      let other = try TopicName("other")
      try await log.createTopic(other).partitions[0].append(record("of the deleted topic"))
      let partition = try await log.createTopic(name).partitions[0]
      try await partition.append(record("deleted"))
      try await cluster.kill(2)
      try await log.deleteTopic(other)
      try await log.createTopic(other).partitions[0].append(record("of the new topic"))
      try await partition.append((1..<5).map { record("\($0)") })
      try await partition.append(record("5"))
      try await log.deleteRecords(in: first, before: 3)
      #expect(try cluster[1].log.partition(first).extent().first == 3)
      try await log.alterTopic(name) { $0.partitions = 2 }.partitions[1].append(record("added"))
      try await cluster.start(2)
      try await cluster.waitUntilInSync(3)
      try await cluster.waitUntilEqual()

      try await cluster.kill(1)
      cluster.disks[1] = SimulatedFileSystem()
      try await cluster.start(1)
      try await cluster.waitUntilInSync(3)
      try await cluster.waitUntilEqual()
      #expect(try values(cluster[1].log.partition(first)) == ["3:3", "4:4", "5:5"])
    }
  }

  @Test func aMemberThatWasRolledBackTakesANewID() async throws {
    try await TestCluster.with(3) { cluster in
      let partition = try await cluster[0].log.createTopic(name).partitions[0]
      try await cluster.kill(1)
      try await cluster.waitUntilInSync(2)
      try await cluster.kill(2)
      let backup = cluster.disks[2].afterCrash(.everything)
      try await cluster.start(2)
      try await partition.append(record("not in the backup"))
      let id = cluster[2].log.replica?.replica
      try await cluster.kill(2)
      cluster.disks[2] = backup
      try await cluster.start(2)
      try await partition.append(record("later"))
      #expect(cluster[2].log.replica?.replica != id)
      try await cluster.waitUntilEqual()
    }
  }

  @Test func aLeaderThatSeesALaterEpochAsksForARestartAndPassesNoBarrier() async throws {
    try await TestCluster.with(2) { cluster in
      cluster.store.value.withLock {
        $0.version = $0.version + 1
        $0.epoch = $0.epoch + 1
        $0.leader = $0.inSync[1]
      }
      try await waitUntil { cluster[0].restart.withLock { $0 != nil } }
      await #expect(throws: LogError.notLeader) { try await cluster[0].log.passBarrier() }
    }
  }
}
