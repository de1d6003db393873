import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog

@Suite("Commits of a replicated log")
struct ReplicaCommitTests {
  @Test func followerRefusesChanges() async throws {
    try await withReplicas { _, follower in
      await #expect(throws: LogError.notLeader) { try await follower.events.append(Record("a")) }
      await #expect(throws: LogError.notLeader) { try await follower.log.createTopic(.test("other")) }
      await #expect(throws: LogError.notLeader) {
        try await follower.log.deleteRecords(in: ReplicaNode.events)
      }
    }
  }

  @Test func recordIsNeitherAcknowledgedNorVisibleBeforeItsCommit() async throws {
    try await withReplicas { leader, follower in
      leader.holdCommits()
      let first = try await leader.events.begin(Record("a"))
      let second = try await leader.events.begin(Record("b"))
      try await follower.copy(from: leader)
      #expect(follower.acknowledged[ReplicaNode.events] == 2)
      #expect(first.isWaiting && second.isWaiting)
      #expect(try leader.texts + follower.texts == [])
      await #expect(throws: LogError.self) {
        try await leader.log.commit(ConsumerName("early"), ReplicaNode.events, position: 1)
      }
      try leader.events.commit(upTo: 1)
      try await follower.copy(from: leader)
      #expect(try first.receipt?.first == 0 && second.isWaiting)
      #expect(try leader.texts + follower.texts == ["a", "a"])
    }
  }

  @Test func callerThatNeedsNoSyncWaitsForTheCommit() async throws {
    try await withReplicas { leader, _ in
      leader.holdCommits()
      let partition = try leader.events
      let isReported = LockedValue(false)
      let appending = Task {
        defer { isReported.withLock { $0 = true } }
        return try await partition.append([Record("a")], waitsForSync: false)
      }
      try await waitUntil { partition.progress.end == 1 }
      await partition.settle()
      #expect(!isReported.withLock { $0 })
      partition.commit(upTo: 1)
      #expect(try await appending.value.first == 0)
      #expect(isReported.withLock { $0 })
    }
  }

  @Test func leaderCommitsNothingThatItHasNotSynced() async throws {
    try await withReplicas { leader, _ in
      let partition = try leader.events
      try await partition.append(Record("a"), .written)
      leader.time.advance(by: AppendQueue.writeDelay)
      await partition.settle()
      #expect(partition.progress.end == 1 && partition.progress.highWatermark == 0)
      partition.commit(upTo: 2)
      leader.files.faults.add(FaultRule(.fail(.inputOutput), on: [.syncData], of: .suffix(".log")))
      await #expect(throws: LogError.self) { try await partition.append(Record("b")) }
      leader.files.faults.removeAll()
      #expect(try leader.texts == [])
      // Followers may have the records, so their offsets must not be assigned again in this epoch.
      await partition.reopen()
      #expect(partition.status != .open)
    }
  }

  @Test func followerAcknowledgesOnlyWhatItHasSynced() async throws {
    try await withReplicas { leader, follower in
      leader.holdCommits()
      try await leader.events.begin(Record("a"))
      try await follower.copy(from: leader)
      try await follower.crash(.nothing)
      #expect(try follower.events.progress.end == 1)
      try await leader.events.begin(Record("b"))
      follower.files.faults.add(FaultRule(.fail(.inputOutput), on: [.syncData], of: .suffix(".log")))
      await #expect(throws: LogError.self) { try await follower.copy(from: leader) }
      follower.files.faults.removeAll()
      #expect(follower.acknowledged[ReplicaNode.events] == 1)
    }
  }

  @Test(arguments: [false, true])
  func openingCommitsNothing(afterCrash: Bool) async throws {
    try await withReplicas { leader, _ in
      try await leader.events.append(Record("a"))
      leader.holdCommits()
      let pending = try await leader.events.begin(Record("b"))
      for _ in 0..<2 {
        if afterCrash { try await leader.crash(.everything) } else { try await leader.restart() }
        #expect(try leader.texts == ["a"])
        #expect(try leader.events.progress.end == 2)
      }
      #expect(throws: LogError.closed) { try pending.receipt }
    }
  }

  @Test func highWatermarkIsNeverInsideABatch() async throws {
    try await withReplicas { leader, _ in
      try await leader.events.append(["a", "b", "c"].map { Record($0) })
      try await leader.log.deleteRecords(in: ReplicaNode.events, before: 1)
      try await leader.crash(.nothing)
      #expect(try leader.events.extent() == OffsetRange(first: 1, end: 3))
    }
  }

  @Test func closingEndsEveryWait() async throws {
    try await withReplicas { leader, _ in
      leader.holdCommits()
      var appends: [PendingAppend] = []
      // The later ones wait in the queue, for a roll.
      for _ in 0..<8 {
        appends.append(try await leader.events.begin(Record(String(repeating: "v", count: 900))))
      }
      let log = leader.log
      let end = leader.log.topicList.progress.end
      let creation = Task { try await log.createTopic(.test("other")) }
      try await waitUntil { log.topicList.progress.end > end }
      try await leader.close()
      await #expect(throws: LogError.closed) { try await creation.value }
      for append in appends { #expect(throws: LogError.closed) { try append.receipt } }
      await #expect(throws: LogError.closed) { try await log.applyCommitted() }
    }
  }

  // MARK: Truncation

  @Test func formerLeaderLosesItsUncommittedRecordsForGood() async throws {
    try await withReplicas { old, new in
      try await old.events.append(Record("a"))
      try await new.copy(from: old)
      old.holdCommits()
      try await old.events.begin(Record("lost"))
      try await old.crash(.everything)
      var reader = try old.events.reader(from: .beginning)
      #expect(try reader.next() != nil && reader.next() == nil)
      try await new.lead(epoch: 2)
      try await old.copy(from: new)
      try await withLog(ReplicaNode(old.files.afterCrash(.nothing), time: old.time, pool: old.pool).log) {
        log in
        let end = try log.partition(ReplicaNode.events).progress.end
        #expect(end == 1)
      }
      try await new.events.append(Record("b"))
      try await old.copy(from: new)
      #expect(try reader.next()?.records().map(\.text) == ["b"])
      #expect(
        try old.events.progress.epochs.entries.map { [Int64($0.epoch), $0.startOffset] } == [
          [1, 0], [2, 1],
        ])
      try await old.expectLasting(as: new)
    }
  }

  @Test func committedRecordsAreNeverTruncated() async throws {
    try await withReplicas { leader, follower in
      try await leader.fill(2)
      try await follower.copy(from: leader)
      await #expect(throws: LogError.self) { try await follower.events.truncate(to: 1) }
      try await follower.expectLasting(as: leader)
    }
  }

  @Test func lostEpochsAreReadFromTheBatches() async throws {
    try await withReplicas { leader, _ in
      try await leader.fill(20)
      try await leader.restart()
      try await leader.lead(epoch: 4)
      try await leader.fill(2)
      let epochs = try leader.events.progress.epochs
      let path = ReplicaNode.path
      try await leader.restart { try leader.files.removeDurably(path / LogEpochs.fileName) }
      #expect(try leader.events.progress.epochs == epochs && epochs.entries.count == 2)
    }
  }

  // MARK: Rolling

  @Test func rollWaitsForTheCommitAndFollowersRollThere() async throws {
    try await withReplicas(compactedSegments()) { leader, follower in
      leader.holdCommits()
      var appends: [PendingAppend] = []
      for _ in 0..<6 {
        appends.append(try await leader.events.begin(Record(String(repeating: "v", count: 900), key: "k")))
      }
      try await follower.copy(from: leader)
      for node in [leader, follower] {
        try await node.compact(node.events, purging: false)
        #expect(try node.events.table.segments.count == 1 && node.events.progress.end == 4)
      }
      await leader.commitAll()
      try await leader.events.sync()
      try await follower.copy(from: leader)
      #expect(try appends.map { try $0.receipt?.first.value } == [0, 1, 2, 3, 4, 5])
      #expect(try leader.events.table.segments.map(\.base) == [0, 4])
      #expect(try follower.events.table.segments.map(\.base) == [0, 4])
      try await follower.expectLasting(as: leader)
    }
  }

  @Test func followerRollsWhereItsLeaderDidWhateverTheSize() async throws {
    try await withReplicas { leader, follower in
      try await leader.fill(2)
      try await leader.compact(leader.events, purging: false)
      try await leader.fill(1)
      try await follower.copy(from: leader)
      #expect(try follower.events.table.segments.map(\.base) == [0, 2])
    }
  }

  // MARK: Producers

  @Test(arguments: [ControlRecord.Kind.abort, .commit])
  func markerTakesEffectWhenItIsCommitted(_ kind: ControlRecord.Kind) async throws {
    try await withReplicas { leader, follower in
      try await leader.events.append("a", by: 7)
      leader.holdCommits()
      try await leader.events.begin(Record("b"))
      try await leader.events.end(kind, by: 7)
      try leader.events.commit(upTo: 2)
      try await follower.copy(from: leader)
      for isReopened in [false, true] {
        for node in [leader, follower] {
          if isReopened { try await node.crash(.everything) }
          #expect(try node.events.extent().end == 2 && node.events.progress.end == 3)
          #expect(try node.events.lastStableOffset == 0 && node.events.abortedOffsets == [])
        }
      }
      try await leader.lead(epoch: 2)
      try await follower.copy(from: leader)
      #expect(try follower.events.lastStableOffset == 3)
      #expect(try follower.events.abortedOffsets == (kind == .abort ? [0] : []))
      try await follower.expectLasting(as: leader)
    }
  }

  @Test func truncatedMarkerLeavesItsTransactionOpen() async throws {
    try await withReplicas { old, new in
      try await old.events.append("a", by: 7)
      try await new.copy(from: old)
      old.holdCommits()
      try await old.events.end(.abort, by: 7)
      try await old.restart()
      try await new.lead(epoch: 2)
      try await new.events.append(Record("b"))
      try await old.copy(from: new)
      #expect(try old.events.lastStableOffset == 0 && old.events.abortedOffsets == [])
      try await new.events.end(.commit, by: 7)
      try await old.copy(from: new)
      #expect(try old.events.lastStableOffset == 3 && old.events.abortedOffsets == [])
      try await old.expectLasting(as: new)
    }
  }

  @Test func promotedFollowerRecognizesDuplicates() async throws {
    try await withReplicas { old, new in
      func options(_ sequence: Int32) -> AppendOptions {
        AppendOptions(producer: ProducerSequence(id: 7, sequence: sequence))
      }
      old.holdCommits()
      try await old.events.begin(Record("a"), options(0))
      try await new.copy(from: old)
      try await new.lead(epoch: 2)
      let repeated = try await new.events.append(Record("a"), options(0))
      #expect(repeated == AppendReceipt(first: 0, count: 1, isDuplicate: true))
      new.holdCommits()
      try await new.events.begin(Record("b"), options(1))
      let duplicate = try await new.events.begin(Record("b"), options(1))
      #expect(duplicate.isWaiting)
      await new.commitAll()
      #expect(try duplicate.receipt == AppendReceipt(first: 1, count: 1, isDuplicate: true))
      #expect(try new.texts == ["a", "b"])
    }
  }
}
