import Core
import DomainTestKit
import EventLog
import Projections
import Runtime
import Sync
import Testing

@Suite("sync: partitions") struct PartitionTests {
  /// A replay applies one partition after the other, so it gives other rows if an event touches those of a later one.
  @Test(arguments: StoreKind.tested) func actionsAndInvitationsDoNotDependOnTheOrderOfPartitions(
    kind: StoreKind
  ) async throws {
    let time = ShiftedTime()
    let actor = RateLimitKey("user", actionsPerHour: 16)
    let spaces = (1...16).map { SpaceID(UUID(high: 1, low: $0)) }
    try await SyncFixture(try SyncDomain(partitions: 4), kind, time: time).withSync { sync in
      var partitions: Set<Int> = []
      for (number, space) in spaces.enumerated() {
        try await sync.create(space)
        partitions.insert(
          try await sync.submit(.change(space, .member(1, by: actor), by: SyncCaller())).position.partition
            .index)
        #expect(
          try await sync.submit(.invite(mailbox: "m\(number)", payload: "p", by: actor)).position.partition
            .index == 0)
      }
      #expect(partitions.count == 4)
      #expect(try await sync.refusal(of: .member(2, by: actor)) == .tooOften(maximum: 16))

      time.advance(by: .seconds(30 * 86_400))
      #expect(try await sync.submit(.purgeInvitations).reply.count == 16)
      #expect(try await !sync.submit(.sweepActions()).reply.unchanged)
      #expect(try await sync.submit(.sweepActions()).reply.unchanged)
      try await sync.change(.member(2, by: actor))
    }
  }
}
