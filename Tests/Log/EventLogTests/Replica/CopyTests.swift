import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog

@Suite("Copies of a replicated log")
struct ReplicaCopyTests {
  private static let name = ReplicaNode.events.topic

  @Test(arguments: [0, 7])
  func copiesACompactedPartition(after known: Int) async throws {
    try await withReplicas(compactedSegments()) { leader, follower in
      try await leader.fill(known, keys: 100)
      try await follower.copy(from: leader)
      for producer: Int64 in [1, 2] {
        try await leader.events.append("of \(producer)", by: producer)
        try await leader.events.end(producer == 1 ? .abort : .commit, by: producer)
      }
      // These replace none of the records that the follower has.
      for index in 0..<40 {
        try await leader.events.append(Record(String(repeating: "v", count: 200), key: "\(index % 3)"))
      }
      try await leader.compact(leader.events, purging: false)
      try await follower.copy(from: leader)
      #expect(try follower.texts.count == known + 4)
      try await follower.expectLasting(as: leader)
      try await follower.lead(epoch: 2)
      try await follower.fill(20)
      try await follower.compact(follower.events, purging: true)
      try await follower.restart {
        let findings = try follower.findings()
        #expect(findings == [])
      }
    }
  }

  @Test(arguments: [false, true])
  func followerThatMissedAPurgeIsReset(ofMarker: Bool) async throws {
    try await withReplicas(compactedSegments()) { leader, follower in
      if ofMarker {
        try await leader.events.append("a", by: 7)
        try await follower.copy(from: leader)
        try await leader.events.end(.commit, by: 7)
        // Compaction keeps the last batch of a producer.
        try await leader.events.append("b", by: 7)
        try await leader.events.end(.commit, by: 7)
      } else {
        try await leader.events.append(Record("a", key: "gone"))
        try await follower.copy(from: leader)
        try await leader.events.append(Record(key: ByteBuffer("gone"), value: nil, headers: []))
      }
      try await leader.fill(3)
      try await leader.compact(leader.events, purging: true)
      try await leader.crash(.nothing)
      #expect(try leader.events.progress.purgedEnd == 2)
      await #expect(throws: LogError.self) {
        try await FollowerCursor(leader.events, at: 1, purgedEnd: 0).next()
      }
      try await follower.copy(from: leader)
      try await follower.expectLasting(as: leader)
      #expect(try follower.resets == 1 && follower.events.progress.purgedEnd == 2)
    }
  }

  @Test func maintenanceSparesWhatAConnectedFollowerLacks() async throws {
    try await withReplicas(compactedSegments()) { leader, _ in
      let cursor = FollowerCursor(try leader.events, at: 0, purgedEnd: 0)
      try await leader.fill(20)
      try await leader.compact(leader.events, purging: true)
      try await leader.log.alterTopic(Self.name) {
        $0.cleanup = .delete
        $0.retentionBytes = 0
      }
      try await leader.log.applyRetention()
      #expect(try leader.texts.count == 20 && cursor.position == 0)
    }
  }

  @Test func copiesFromALogStartInsideABatch() async throws {
    try await withReplicas { leader, follower in
      try await leader.fill(2)
      try await follower.copy(from: leader)
      try await leader.fill(20)
      try await leader.events.append(["a", "b", "c"].map { Record($0) })
      try await leader.log.deleteRecords(in: ReplicaNode.events, before: 23)
      try await follower.copy(from: leader)
      #expect(try follower.events.extent() == OffsetRange(first: 23, end: 25))
      try await follower.expectLasting(as: leader)
      try await leader.log.deleteRecords(in: ReplicaNode.events)
      try await follower.copy(from: leader)
      try await follower.expectLasting(as: leader)
      #expect(follower.resets == 1)
    }
  }

  @Test func copiesAcceptedGapsWhileAReaderFollows() async throws {
    try await withReplicas(on: diskWithGaps()) { leader, follower in
      var reader: BatchReader? = nil
      var offsets: [Int64] = []
      try await follower.copy(from: leader) {
        if reader == nil && follower.log.hasTopic(Self.name) {
          reader = try follower.events.reader(from: .beginning)
        }
        while let batch = try reader?.next() { offsets.append(batch.header.baseOffset) }
      }
      #expect(try offsets == leader.events.contents().map(\.offset))
      try await follower.expectLasting(as: leader)
    }
  }

  // MARK: Topics

  enum TopicChange: CaseIterable { case creation, alteration, deletion }

  @Test(arguments: TopicChange.allCases, [false, true])
  func topicChangesOnlyWithItsCommit(_ change: TopicChange, isCommitted: Bool) async throws {
    try await withReplicas { old, other in
      try await old.events.append(Record("a"))
      try await old.log.commit(ConsumerName("search"), ReplicaNode.events, position: 1)
      try await other.copy(from: old)
      old.holdCommits()
      let log = old.log
      let end = old.log.topicList.progress.end
      let request = Task {
        switch change {
        case .creation: try await log.createTopic(.test("other"))
        case .alteration: try await log.alterTopic(Self.name) { $0.partitions = 2 }
        case .deletion: try await log.deleteTopic(Self.name)
        }
      }
      try await waitUntil { log.topicList.progress.end > end }
      await log.topicList.settle()
      if isCommitted { try await other.copy(from: old) }
      for isReopened in [false, true] {
        for node in [old, other] {
          if isReopened { try await node.crash(.everything) }
          try await node.log.applyCommitted()
          #expect(node.log.topics.map(\.partitions.count) == [1] && node.log.consumers.count == 1)
          #expect(try node.texts == ["a"])
          #expect(try node.directory.topics().map(\.partitionCount) == [1])
          try node.directory.checkDirectories()
        }
      }
      await #expect(throws: LogError.closed) { try await request.value }
      try await other.lead(epoch: 2)
      try await old.copy(from: other)
      let changed: [TopicChange: [Int]] = [.creation: [1, 1], .alteration: [2], .deletion: []]
      #expect(old.log.topics.map(\.partitions.count) == (isCommitted ? changed[change] : [1]))
      try await old.expectLasting(as: other)
      guard isCommitted && change == .deletion else { return }
      try await other.log.createTopic(Self.name)
      #expect(other.log.consumers == [])
    }
  }

  @Test func topicIsReplacedAlthoughCompactionHasRemovedItsTombstone() async throws {
    try await withReplicas { leader, follower in
      try await leader.fill(3)
      try await leader.log.commit(ConsumerName("search"), ReplicaNode.events, position: 2)
      try await follower.copy(from: leader)
      try await leader.replaceTopic()
      try await follower.copy(from: leader)
      #expect(try follower.texts == ["new"] && follower.log.consumers == [] && follower.resets == 0)
      try await follower.expectLasting(as: leader)
    }
  }

  @Test func wholeLogIsResetAfterAPurgedDeletion() async throws {
    try await withReplicas { leader, follower in
      try await leader.fill(3)
      try await follower.copy(from: leader)
      try await leader.purgeTopic()
      try await follower.copy(from: leader)
      #expect(try follower.directory.partitionDirectories().map(\.topic.text) == ["__varve", "other"])
      try await follower.expectLasting(as: leader)
      #expect(follower.resets == 1)
    }
  }

  // MARK: Positions

  @Test func snapshotPositionsAreLocal() async throws {
    var settings = smallSegments()
    settings.retentionBytes = 0
    try await withReplicas(settings) { leader, follower in
      let tables = try ConsumerName("tables")
      try await leader.fill(40)
      try await follower.copy(from: leader)
      try await follower.log.commit(tables, ReplicaNode.events, position: 3, kind: .snapshot)
      try await leader.log.commit(tables, ReplicaNode.events, position: 40, kind: .snapshot)
      try await follower.copy(from: leader)
      try await follower.crash(.nothing)
      #expect(follower.log.consumers.map(\.position) == [3])
      #expect(try await follower.log.applyRetention().segments == 0)
      #expect(try await leader.log.applyRetention().segments > 0)
      try await follower.log.removeConsumer(tables)
      #expect(try await follower.log.applyRetention().segments > 0)
      try await leader.log.deleteTopic(Self.name)
      #expect(leader.log.consumers == [])
    }
  }

  @Test func leaderRewindsPositionsBeyondItsRecords() async throws {
    try await withReplicas { leader, survivor in
      try await leader.fill(3)
      try await leader.log.commit(ConsumerName("search"), ReplicaNode.events, position: 3)
      let list = survivor.log.topicList
      let cursor = FollowerCursor(leader.log.topicList, at: list.progress.end, purgedEnd: 0)
      while let update = try await cursor.next() { _ = try await list.append(update) }
      try await survivor.lead(epoch: 1001)
      #expect(survivor.log.consumers.map(\.position) == [0])
    }
  }
}

extension ReplicaNode {
  /// Deletes `events` and creates it again, so that compaction leaves only the second creation.
  func replaceTopic() async throws {
    try await log.deleteTopic(Self.events.topic)
    var settings = smallSegments()
    settings.partitions = 2
    try await log.createTopic(Self.events.topic, settings)
    try await events.append(Record("new"))
    try await compact(log.topicList, purging: false)
  }

  /// Deletes `events` without a trace in the topic list, and creates `other`.
  func purgeTopic() async throws {
    try await log.deleteTopic(Self.events.topic)
    try await log.createTopic(.test("other"), smallSegments()).partitions[0].append(Record("a"))
    try await compact(log.topicList, purging: true)
  }
}

/// A cleanly closed log outside a cluster, whose repair has given up a segment and a batch.
func diskWithGaps() async throws -> SimulatedFileSystem {
  let fixture = try await ToolsFixture().filled(50, valueBytes: 200)
  let bases = try fixture.bases()
  try fixture.remove(segmentName(bases[1]))
  try fixture.flip(segmentName(bases[2]), at: fixture.batches(of: bases[2])[3].position + 100)
  #expect(try fixture.repair(salvage: true).lost.count == 2)
  try await fixture.withLog { _ in }
  return fixture.files
}
