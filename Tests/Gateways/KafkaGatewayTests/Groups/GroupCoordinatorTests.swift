import Core
import Disk
import EventLog
import KafkaProtocol
import Observability
import Runtime
import TestKit
import Testing

@testable import KafkaGateway

/// Committed offsets, and the time for which they are kept.
@Suite struct GroupCoordinatorTests {
  private static let partition = TopicPartition(topic: "t", partition: 0)

  /// Runs `body` with a coordinator on the log of a folder.
  private func withCoordinator(
    in folder: TemporaryFolder, _ time: ManualTime, memory: Int = 256 << 20,
    _ body: (GroupCoordinator) async throws -> Void
  ) async throws {
    let group = try EventLoopGroup(EventLoopGroup.Configuration(loops: 1))
    do {
      let log = try await EventLog.open(
        EventLog.Configuration(path: FilePath(folder.path("log"))), files: LocalFileSystem(), pool: group.pool
      )
      let coordinator = GroupCoordinator(
        log, ClassicGroup.Limits(), CoordinatorMemory(bytesMaximum: memory, logger: .disabled),
        ResourceOwners(), on: group, time: time, logger: .disabled)
      try await coordinator.open()
      try await body(coordinator)
      try await log.close()
    } catch {
      await group.shutdown()
      throw error
    }
    await group.shutdown()
  }

  private func commit(
    _ offset: Int64, to groups: [String], _ coordinator: GroupCoordinator, _ time: ManualTime
  ) async {
    let value = OffsetCommitValue {
      $0.offset = offset
      $0.commitTimestamp = time.wall.milliseconds
    }
    for id in groups {
      let error = await coordinator.commit(
        [.init(partition: Self.partition, value: value)], of: id, user: nil)
      #expect(error == .none)
    }
  }

  private func ids(_ coordinator: GroupCoordinator) -> [String] { coordinator.descriptions().map(\.groupID) }

  @Test func offsetsExpireAfterAWeekWithoutMembersAndCommits() async throws {
    let folder = try TemporaryFolder(onDisk: true)
    let time = ManualTime()
    try await withCoordinator(in: folder, time) { coordinator in
      await commit(1, to: ["old", "active"], coordinator, time)
      time.advance(by: .seconds(4 * 86_400))
      await commit(2, to: ["active"], coordinator, time)
      time.advance(by: .seconds(2 * 86_400))
      await coordinator.deleteExpiredOffsets()
      #expect(ids(coordinator) == ["active", "old"])
    }
    // A restart does not prolong it.
    try await withCoordinator(in: folder, time) { coordinator in
      time.advance(by: .seconds(2 * 86_400))
      await coordinator.deleteExpiredOffsets()
      #expect(ids(coordinator) == ["active"])
      #expect(coordinator.offsets(of: "old").isEmpty)
      #expect(coordinator.offsets(of: "active")[Self.partition]?.offset == 2)
      await commit(3, to: ["new"], coordinator, time)
      time.advance(by: .seconds(5 * 86_400))
      await coordinator.deleteExpiredOffsets()
      #expect(ids(coordinator) == ["new"])
      time.advance(by: .seconds(3 * 86_400))
      await coordinator.deleteExpiredOffsets()
      #expect(ids(coordinator).isEmpty)
    }
    try await withCoordinator(in: folder, time) { #expect(ids($0).isEmpty) }
  }

  /// A record of a generation has the subscriptions and assignments of all members.
  @Test func largeGenerationsAreStored() async throws {
    let folder = try TemporaryFolder(onDisk: true)
    let time = ManualTime()
    let assignment = ByteBuffer(repeatElement(7, count: 10 << 20))
    try await withCoordinator(in: folder, time) { coordinator in
      coordinator.start()
      let join = ClassicGroup.JoinRequest(
        memberID: "", instanceID: nil, clientID: "c", clientHost: "/", sessionTimeout: .seconds(10),
        rebalanceTimeout: .seconds(10), protocolType: "consumer", protocols: [.init()],
        requiresMemberID: false, canSkipAssignment: false)
      let joined = await withCheckedContinuation { continuation in
        _ = coordinator.join(join, group: "g", user: nil) { continuation.resume(returning: $0) }
        time.advance(by: .milliseconds(100))
      }
      let request = SyncGroupRequest {
        $0.groupID = "g"
        $0.memberID = joined.memberID
        $0.generationID = joined.generationID
        $0.assignments = [
          .init {
            $0.memberID = joined.memberID
            $0.assignment = assignment
          }
        ]
      }
      let synced = await withCheckedContinuation { continuation in
        _ = coordinator.sync(request, user: nil) { continuation.resume(returning: $0) }
      }
      #expect(synced.errorCode == .none && synced.assignment == assignment)
      coordinator.stop()
    }
    try await withCoordinator(in: folder, time) { coordinator in
      #expect(coordinator.description(of: "g").members.map(\.memberAssignment) == [assignment])
    }
  }

  @Test func expiredGroupsReturnTheirMemoryAndStoredOnesAreLoadedAboveTheLimit() async throws {
    let folder = try TemporaryFolder(onDisk: true)
    let time = ManualTime()
    try await withCoordinator(in: folder, time) { await commit(1, to: ["a", "b", "c"], $0, time) }
    try await withCoordinator(in: folder, time, memory: 5000) { coordinator in
      await commit(2, to: ["a", "b", "c"], coordinator, time)
      let commits = [GroupCoordinator.Commit(partition: Self.partition, value: OffsetCommitValue())]
      #expect(await coordinator.commit(commits, of: "d", user: nil) == .invalidCommitOffsetSize)
      time.advance(by: .seconds(8 * 86_400))
      await coordinator.deleteExpiredOffsets()
      await commit(1, to: ["d", "e"], coordinator, time)
      #expect(await coordinator.commit(commits, of: "f", user: nil) == .invalidCommitOffsetSize)
    }
  }

  @Test func offsetsOfTransactionsCountUntilTheyEnd() {
    var offsets = CommittedOffsets()
    for (index, committing) in [false, true, true].enumerated() {
      let entry = CommittedOffsets.Entry(OffsetCommitValue(), position: Int64(index))
      let before = offsets.bytes(of: "g")
      for _ in 0..<3 { offsets.stage(entry, of: "g", Self.partition, producerID: 1) }
      #expect(offsets.bytes(of: "g") == before + 193)
      #expect(offsets.endTransaction(1, committing: committing) == ["g"])
      #expect(offsets.bytes(of: "g") == (committing ? 193 : 0))
    }
  }

  @Test func groupsThatNobodyHasJoinedAreForgotten() async throws {
    try await withCoordinator(in: try TemporaryFolder(onDisk: true), ManualTime()) { coordinator in
      for id in ["a", "b"] {
        #expect(coordinator.leave(id, [.init { $0.memberID = "m" }]) == [.unknownMemberID])
        _ = coordinator.sync(SyncGroupRequest { $0.groupID = id }, user: nil) {
          #expect($0.errorCode == .unknownMemberID)
        }
      }
      #expect(ids(coordinator).isEmpty)
    }
  }

  /// Kafka's tools find the partition of a group in the same way.
  @Test func hashCodesAreThoseOfJava() {
    for (text, code) in [("", Int32(0)), ("a", 97), ("hello", 99_162_322), ("polygenelubricants", .min)] {
      #expect(text.javaHashCode == code, "\(text)")
    }
  }
}
