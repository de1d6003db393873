import Core
import Crypto
import Database
import DomainTestKit
import Projections
import Runtime
import Sync
import Testing

@Suite("Invitations, rate limits and federation keys") struct InvitationTests {
  private let mine = String(repeating: "a", count: 64)
  private let other = String(repeating: "b", count: 64)

  private func invite(_ sync: SyncDomainService, _ payload: String, to mailbox: String) async throws -> UUID {
    let reply = try await sync.submit(.invite(mailbox: mailbox, payload: payload, by: nil)).reply
    #expect(reply.expiresMs - reply.createdMs == 7 * 86_400_000)
    let id = UUID(bytes: reply.invitationID.readable)
    return try #require(id)
  }

  @Test(arguments: StoreKind.tested)
  func invitationIsVisibleInItsMailboxOnly(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      let id = try await invite(sync, "hello", to: mine)
      let now = SystemTime().wall.milliseconds
      let mine = mine
      let other = other
      let found = try await sync.view { view throws(DatabaseError) in
        let listed = try await view.invitations(in: mine, limit: 50, at: now)
        let foreign = try await view.invitation(id, in: other, at: now)
        return (listed, try await view.invitation(id, in: mine, at: now), foreign)
      }
      #expect(found.0.map(\.payload) == ["hello"] && found.1 == found.0.first && found.2 == nil)
      #expect(try await sync.refusal(of: .deleteInvitation(id, mailbox: other)) == .noInvitation(id))
      #expect(try await sync.refusal(of: .deleteInvitation(id, mailbox: mine)) == nil)
      #expect(try await sync.refusal(of: .deleteInvitation(id, mailbox: mine)) == .noInvitation(id))
    }
  }

  @Test(arguments: StoreKind.tested)
  func invitationsExpireAndAreListedInPages(_ kind: StoreKind) async throws {
    let time = ShiftedTime()
    try await SyncFixture(kind, time: time).withSync { sync in
      let expired = try await invite(sync, "0", to: mine)
      time.advance(by: .seconds(7 * 86_400 + 1))
      let first = try await invite(sync, "1", to: mine)
      let foreign = try await invite(sync, "x", to: other)
      // Invitations of the same millisecond have no order.
      time.advance(by: .seconds(1))
      _ = try await invite(sync, "2", to: mine)
      let mine = mine
      let now = time.wall.milliseconds
      func list(after last: UUID? = nil, limit: Int = 50) async throws -> [String] {
        try await sync.view { view throws(DatabaseError) in
          try await view.invitations(in: mine, after: last, limit: limit, at: now).map(\.payload)
        }
      }
      #expect(try await list() == ["1", "2"])
      #expect(try await list(limit: 1) == ["1"])
      #expect(try await list(after: first, limit: 1) == ["2"])
      #expect(try await list(after: foreign).isEmpty)
      #expect(try await list(after: .test(1)).isEmpty)
      #expect(try await list(limit: 0).isEmpty)
      let gone = try await sync.view { view throws(DatabaseError) in
        try await view.invitation(expired, in: mine, at: now)
      }
      #expect(gone == nil)
      #expect(try await sync.submit(.purgeInvitations).reply.count == 1)
      #expect(try await sync.submit(.purgeInvitations).reply.unchanged)
      #expect(try await list() == ["1", "2"])
    }
  }

  @Test(
    arguments: StoreKind.tested)
  func countsActionsPerUserUntilTheyExpire(_ kind: StoreKind) async throws {
    let time = ShiftedTime()
    try await SyncFixture(kind, time: time).withSync { sync in
      let mailbox = mine
      func count(_ actor: String) async throws -> Int {
        try await sync.view { view throws(DatabaseError) in
          try await view.count(of: .invitation, by: actor, since: 0)
        }
      }
      #expect(try await count("a") == 0)
      for _ in 0..<2 {
        try await sync.submit(.invite(mailbox: mailbox, payload: "p", by: RateLimitKey("a")))
      }
      let first = try await count("a")
      let second = try await count("b")
      #expect(first == 2 && second == 0)
      // A sweep keeps the actions that still count.
      #expect(try await sync.submit(.sweepActions(olderThan: .zero)).reply.unchanged)
      time.advance(by: .seconds(7201))
      #expect(try await !sync.submit(.sweepActions()).reply.unchanged)
      #expect(try await count("a") == 0)
    }
  }

  @Test func rejectsInvalidInvitations() async throws {
    let long = String(repeating: "x", count: SyncLimits.invitationBytesMaximum)
    try await SyncFixture().withSync { sync in
      for payload in ["", long + "x", "a\0"] {
        let refusal = try await sync.refusal(of: .invite(mailbox: mine, payload: payload, by: nil))
        #expect(
          refusal == .unfitText(what: "payload", bytes: payload.utf8.count, maximum: long.utf8.count))
      }
      try await sync.submit(.invite(mailbox: mine, payload: long, by: nil))
    }
  }

  // MARK: Federation

  @Test(arguments: StoreKind.tested)
  func oneFederationKeySigns(_ kind: StoreKind) async throws {
    func key(_ id: String, _ byte: UInt8) -> SyncCommand {
      let publicKey = FixedBytes<32>([UInt8](repeating: byte, count: 32)) ?? FixedBytes<32>()
      return .addFederationKey(
        NewFederationKey(id, publicKey: publicKey, sealedPrivateKey: ByteBuffer(repeating: byte, count: 60)))
    }
    try await SyncFixture(kind).withSync { sync in
      func listed() async throws -> [String] {
        try await sync.view { view throws(DatabaseError) in
          try await view.federationKeys().map { "\($0.id) \($0.publicKey[0])\($0.isPrimary ? " signs" : "")" }
        }
      }
      #expect(try await sync.refusal(of: .promoteFederationKey("k")) == .noFederationKey("k"))
      #expect(try await sync.refusal(of: .deactivateFederationKey("k")) == .noFederationKey("k"))
      try await sync.submit(key("z", 1))
      #expect(try await sync.submit(key("z", 9)).reply.unchanged)
      try await sync.submit(key("a", 2))
      #expect(try await listed() == ["z 1 signs", "a 2"])
      try await sync.submit(.promoteFederationKey("a"))
      #expect(try await sync.submit(.promoteFederationKey("a")).reply.unchanged)
      #expect(try await listed() == ["z 1", "a 2 signs"])
      try await sync.submit(.deactivateFederationKey("z"))
      #expect(try await sync.submit(.deactivateFederationKey("z")).reply.unchanged)
      #expect(try await listed() == ["a 2 signs"])
      // Without a signing key the next key signs. A deactivated key can be added again.
      try await sync.submit(.deactivateFederationKey("a"))
      try await sync.submit(key("c", 3))
      #expect(try await listed() == ["c 3 signs"])
      try await sync.submit(.promoteFederationKey("z"))
      #expect(try await listed() == ["z 1 signs", "c 3"])
    }
  }

  @Test(arguments: StoreKind.tested)
  func limitsPeerUsagePerHour(_ kind: StoreKind) async throws {
    let time = ShiftedTime()
    var quota = PeerQuota()
    quota.records = 3
    quota.bytes = 100
    quota.invitations = 1
    let small = quota
    func sendRequest(_ records: Int, _ bytes: Int = 0, _ invitations: Int = 0, of domain: String = "a")
      -> SyncCommand
    {
      .countUsage(
        PeerUsage(of: domain, records: records, bytes: bytes, invitations: invitations), within: small)
    }
    let fixture = try SyncFixture(kind, time: time)
    try await fixture.withSync { sync in
      try await sync.submit(sendRequest(2, 50))
      for tooMuch in [sendRequest(2), sendRequest(0, 51), sendRequest(0, 0, 2), sendRequest(.max)] {
        #expect(try await sync.refusal(of: tooMuch) == .quotaExceeded(domain: "a"))
      }
      try await sync.submit(sendRequest(1, 50, 1))
      try await sync.submit(sendRequest(3, of: "b"))
    }
    // The usage survives a restart.
    try await fixture.withSync { sync in
      #expect(try await sync.refusal(of: sendRequest(1)) == .quotaExceeded(domain: "a"))
      let now = time.wall.milliseconds
      let usage = try await sync.view { view throws(DatabaseError) in
        try await view.usage(of: "a", at: now)?.usage
      }
      #expect(usage == PeerUsage(of: "a", records: 3, bytes: 100, invitations: 1))
      time.advance(by: .seconds(3601))
      #expect(try await sync.refusal(of: sendRequest(3)) == nil)
    }
  }
}
