import Core
import Database
import DomainTestKit
import Projections
import Sync
import Testing

@Suite("Members and revocations") struct MemberTests {
  private func members(
    _ sync: SyncDomainService, after sequence: Int = 0, limit: PageLimit = PageLimit()
  ) async throws -> [StoredMember] {
    try await sync.view { view throws(DatabaseError) in
      try await view.members(of: .one, after: sequence, limit: limit)
    }
  }

  @Test(arguments: StoreKind.tested)
  func membershipLogIsHashChain(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one)
      #expect(try await members(sync).isEmpty)
      for number in 1...3 {
        let reply = try await sync.change(.member(number))
        #expect(reply.sequence == Int32(number) && reply.cursor == Int64(number))
      }
      let all = try await members(sync)
      let hashes = (1...3).map { SpaceChange.hash(of: $0) }
      #expect(all.map(\.sequence) == [1, 2, 3])
      #expect(all.map(\.payload) == [ByteBuffer("m1"), ByteBuffer("m2"), ByteBuffer("m3")])
      #expect(all.map(\.previousHash) == [nil, hashes[0], hashes[1]])
      #expect(all.map(\.entryHash) == hashes)
      #expect(try await members(sync, after: 2).map(\.sequence) == [3])
      #expect(try await members(sync, limit: PageLimit(count: 2, bytes: 100)).map(\.sequence) == [1, 2])
      #expect(try await members(sync, limit: PageLimit(count: 9, bytes: 5)).map(\.sequence) == [1, 2])
      #expect(try await members(sync, limit: PageLimit(count: 9, bytes: 0)).map(\.sequence) == [1])
      #expect(try await sync.space().members == 3)
    }
  }

  @Test func rejectsEntryThatDoesNotFollowLast() async throws {
    let wrong = SpaceChange.hash(of: 9)
    try await SyncFixture().withSync { sync in
      try await sync.create(.one)
      #expect(try await sync.refusal(of: .member(1, after: 1)) == .versionConflict(current: 0))
      #expect(try await sync.refusal(of: .member(1, previous: wrong)) == .brokenChain)
      try await sync.change(.member(1))
      #expect(try await sync.refusal(of: .member(1)) == .versionConflict(current: 1))
      #expect(try await sync.refusal(of: .member(2, previous: wrong)) == .brokenChain)
      let without = SpaceChange.appendMember(NewMember(after: 1, nil, ByteBuffer("m2")), by: nil)
      #expect(try await sync.refusal(of: without) == .brokenChain)
      #expect(try await sync.refusal(of: .member(2)) == nil)
    }
  }

  @Test(arguments: StoreKind.tested)
  func revocationIsPermanentPerSpace(_ kind: StoreKind) async throws {
    let tokens = (0..<32).map { UCANIdentifier(of: "token \($0)") }
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one, .two)
      func isRevoked(_ some: [UCANIdentifier], _ space: SpaceID = .one) async throws -> Bool {
        try await sync.view { view throws(DatabaseError) in try await view.isRevoked(anyOf: some, in: space) }
      }
      #expect(try await !isRevoked(tokens))
      #expect(try await !sync.change(.revoke(tokens[31])).unchanged)
      #expect(try await isRevoked(tokens))
      #expect(try await isRevoked([tokens[31]]))
      #expect(try await !isRevoked(Array(tokens.dropLast())))
      #expect(try await !isRevoked([]))
      #expect(try await !isRevoked(tokens, .two))
      #expect(try await sync.change(.revoke(tokens[31])).unchanged)
      #expect(try await sync.space().cursor == 0)
    }
  }

  @Test(
    arguments: StoreKind.tested)
  func limitsMembershipChangesPerHour(_ kind: StoreKind) async throws {
    let time = ShiftedTime()
    let actor = RateLimitKey("user", actionsPerHour: 10)
    try await SyncFixture(kind, time: time).withSync { sync in
      try await sync.create(.one)
      for number in 1...10 {
        #expect(
          try await sync.refusal(of: .member(number, after: 77, by: actor))
            == .versionConflict(current: number - 1))
        try await sync.change(.member(number, by: actor))
      }
      #expect(try await sync.refusal(of: .member(11, by: actor)) == .tooOften(maximum: 10))
      // Other users, other actions and calls without a rate-limit key are not limited.
      try await sync.submit(.invite(mailbox: "m", payload: "p", by: actor))
      try await sync.change(.member(11, by: RateLimitKey("other")))
      try await sync.change(.member(12))
      try await sync.change(.member(13, by: RateLimitKey("user", actionsPerHour: 11)))
      time.advance(by: .seconds(3601))
      try await sync.change(.member(14, by: actor))
    }
  }
}
