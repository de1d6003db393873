import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import EventLog

@Suite struct LyingDiskTests {
  /// A single node acknowledges 20 records and loses power. Then `harm` changes the sixth batch, of which it gets the position.
  private func afterPowerCut(
    _ harm: (SegmentDirectory, Int) throws -> Void, _ check: (Partition, [VerificationIssue]) throws -> Void
  ) async throws {
    try await withPool(threads: 2, queueLimit: 64) { pool in
      let files = SimulatedFileSystem()
      let configuration = EventLog.Configuration(path: ReplicaNode.path)
      var log = try await EventLog.open(configuration, files: files, pool: pool)
      let partition = try await log.createTopic(ReplicaNode.events.topic).partitions[0]
      for _ in 0..<20 { try await partition.append(Record(String(repeating: "v", count: 700))) }
      let survivor = files.afterCrash(.nothing)
      try await log.close()
      let inspector = try LogDirectory(path: ReplicaNode.path, files: survivor).partition(partition.id)
      try harm(inspector.directory, files.batchPositions(in: inspector.directory.log(0))[5])
      let issues = try PartitionVerification(inspector).run().issues
      log = try await EventLog.open(configuration, files: survivor, pool: pool)
      try check(log.partition(partition.id), issues)
      try await log.close()
    }
  }

  @Test(arguments: [7, 11, 16, 400]) func batchesBehindAChangedByteAreNoTornWrite(byte: Int) async throws {
    try await afterPowerCut { directory, position in
      try directory.files.open(directory.log(0), .write).write(ByteBuffer("!"), at: position + byte)
    } _: { partition, issues in
      #expect(issues.contains { $0.severity == .damage })
      #expect(partition.damage != nil && partition.extent().end == 20)
    }
  }

  @Test func batchesBehindAnUnwrittenSectorAreKeptAsideAndThePartitionGoesOn() async throws {
    try await afterPowerCut { directory, position in
      let zeros = ByteBuffer([UInt8](repeating: 0, count: 512))
      try directory.files.open(directory.log(0), .write).write(zeros, at: (position / 512 + 1) * 512)
    } _: { partition, issues in
      #expect(issues.map(\.severity) == [.unfinishedTail])
      #expect(partition.status == .open && partition.extent().end == 5)
      let directory = partition.directory
      let sizes = try directory.files.list(directory.aside).map {
        try directory.files.status(of: directory.aside / $0.name).bytes
      }
      #expect(sizes == [partition.storedBytes * 3])
    }
  }

  @Test func readersGetTheEpochOfTheHistoryInPlaceOfADamagedOne() async throws {
    try await withReplicas { leader, _ in
      try await leader.fill(3)
      let before = try leader.events.batches()
      let path = try leader.events.directory.log(0)
      try leader.files.flipBit(2, in: path, at: before[0].count + 15)
      #expect(try leader.events.batches() == before)
    }
  }

  @Test func anElectionWritesTheEpochsOnceForAllPartitions() async throws {
    var settings = smallSegments()
    settings.partitions = 20
    try await withReplicas(settings) { leader, _ in
      try await leader.restart()
      let before = try #require(leader.log.replica?.epochsRevision)
      try await leader.lead(epoch: 2)
      for partition in leader.log.topics[0].partitions { try await partition.append(Record("x")) }
      #expect(leader.log.replica?.epochsRevision == before + 1)
      try await leader.crash(.nothing)
      #expect(leader.log.topics[0].partitions.allSatisfy { $0.progress.lastEpoch == 2 })
    }
  }

  @Test func anOutdatedSegmentDoesNotBringBackRecordsThatWereReplaced() async throws {
    try await withReplicas { old, new in
      try await old.fill(2)
      try await new.copy(from: old)
      old.holdCommits()
      try await old.events.begin(Record("taken back"))
      let path = try old.events.directory.log(0)
      let outdated = try old.files.contents(of: path, bytesMaximum: 1 << 20)
      try await old.restart()
      try await new.lead(epoch: 2)
      try await new.events.append(Record("committed"))
      try await old.copy(from: new)
      try await old.restart { try old.files.replace(atomically: path, with: outdated) }
      #expect(try old.events.damage != nil)
    }
  }

  @Test(arguments: [false, true])
  func theLastProcessVouchesForNoPartitionThatHasGoneBackInTime(isKilled: Bool) async throws {
    try await withReplicas { leader, _ in
      if isKilled {
        try await leader.restart { try leader.files.createDirectories(ReplicaNode.memory) }
        try await leader.lead(epoch: 2)
      }
      leader.log.setStanding(.confirmed, asOf: leader.log.doubts)
      leader.log.noteLeadership(version: 5)
      try await leader.log.createTopic(.test("deleted")).partitions[0].append(Record("gone"))
      try await leader.log.deleteTopic(.test("deleted"))
      try await leader.fill(2)
      let older = leader.files.afterCrash(.everything)
      let path = try leader.events.directory.path
      try await leader.fill(2)
      for _ in 1...2 {
        if !isKilled { await leader.log.keepStanding() }
        try await leader.restart()
        #expect(leader.log.standing == .remembered(version: 5))
      }
      if !isKilled { await leader.log.keepStanding() }
      try await leader.restart {
        for entry in try leader.files.list(path) { try leader.files.remove(path / entry.name) }
        for entry in try older.list(path) {
          try leader.files.replace(
            atomically: path / entry.name, with: older.contents(of: path / entry.name, bytesMaximum: 1 << 20))
        }
      }
      #expect(try leader.events.damage == nil && leader.log.standing == .claim)
    }
  }

  @Test func aReaderRefusesAForeignSegmentEvenAfterAPowerCutHasLeftZerosInTheFingerprints() async throws {
    try await withReplicas { leader, _ in
      let other = try await leader.log.createTopic(.test("other"), smallSegments()).partitions[0]
      try await other.append(Record("foreign"))
      try await leader.fill(40)
      let directory = try leader.events.directory
      let file = try leader.files.open(directory.path / Fingerprints.fileName, .write)
      try file.truncate(to: file.status().bytes + 32)
      try leader.files.replace(atomically: directory.log(0), with: other.batches()[0])
      var reader = try leader.events.reader(from: .beginning)
      #expect(throws: LogError.self) { try reader.next() }
    }
  }

  @Test func healingOneBitFetchesOneBatch() async throws {
    try await withReplicas { leader, follower in
      try await leader.fill(40)
      try await follower.copy(from: leader)
      let source = try leader.events
      let partition = try follower.events
      let batches = try source.batches()
      try follower.files.flipBit(in: partition.directory.log(0), at: batches[0].count + 100)
      let rebuild = try SegmentRebuild(segment: 0, of: partition, from: [{ try await source.copy(of: $0) }])
      #expect(try await rebuild.run() == nil)
      try await rebuild.install()
      #expect(rebuild.fetchedBytes == batches[1].count)
      try await follower.expectLasting(as: leader)
    }
  }

  @Test func aCompactedSegmentHealsFromACopyThatIsNotAndTheOtherWayRound() async throws {
    for isOwnCompacted in [true, false] {
      try await withReplicas(compactedSegments()) { leader, follower in
        try await leader.fill(40, keys: 25)
        try await follower.copy(from: leader)
        let source = try leader.events
        let partition = try follower.events
        try await (isOwnCompacted ? follower : leader).compact(
          isOwnCompacted ? partition : source, purging: false)
        for segment in partition.table.segments.dropLast() {
          try follower.files.open(partition.directory.log(segment.base), .write).truncate(
            to: segment.bytes / 2)
          let rebuild = try SegmentRebuild(
            segment: segment.base, of: partition, from: [{ try await source.copy(of: $0) }])
          #expect(try await rebuild.run() == nil)
          try await rebuild.install()
        }
        try await follower.crash(.everything)
        #expect(try follower.events.damage == nil && follower.texts.suffix(25) == leader.texts.suffix(25))
      }
    }
  }

  @Test func aTopicWaitsForOneShareOfAnotherAtMost() {
    final class Item {}
    var turns = TopicTurns<Item>()
    let wide = (0..<20).map { _ in Item() }
    let bystander = Item()
    for item in wide + wide { turns.add(item, of: .test("wide")) }
    turns.add(bystander, of: .test("other"))
    #expect(turns.nextRound().elementsEqual(wide.prefix(8) + [bystander], by: ===))
    #expect([turns.nextRound().count, turns.nextRound().count] == [8, 4] && turns.isEmpty)
  }
}
