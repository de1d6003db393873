import Core
import Database
import DomainTestKit
import Projections
import Sync
import Testing

@Suite("Pushes") struct PushTests {
  /// A push after others into a new space, and the expected result.
  struct Case: Sendable, CustomTestStringConvertible {
    var testDescription: String
    var history: [[RecordChange]]
    var push: [RecordChange]
    /// The new cursor; nil when the push is refused.
    var cursor: Int64?
    var refusal: SyncError?

    init(_ name: String, after history: [[RecordChange]], _ push: [RecordChange], is cursor: Int64) {
      testDescription = name
      self.history = history
      self.push = push
      self.cursor = cursor
    }

    init(_ name: String, after history: [[RecordChange]], _ push: [RecordChange], refused: SyncError) {
      testDescription = name
      self.history = history
      self.push = push
      refusal = refused
    }
  }

  private static let one: [[RecordChange]] = [[.put(1)]]
  private static let deleted: [[RecordChange]] = one + [[.put(1, at: 1, nil)]]

  static let cases: [Case] = [
    Case("push to a fresh space", after: [], [.put(1)], is: 1),
    Case("expected 0 on an existing record", after: one, [.put(1)], refused: .conflict(.test(1), at: 1)),
    Case("update with the expected cursor", after: one, [.put(1, at: 1, "y")], is: 2),
    Case("deletion", after: one, [.put(1, at: 1, nil)], is: 2),
    Case("an empty push takes no number", after: one, [], is: 1),
    Case("an empty push to a fresh space", after: [], [], is: 0),
    Case(
      "a stale cursor", after: one + [[.put(1, at: 1)]], [.put(1, at: 1)],
      refused: .conflict(.test(1), at: 2)),
    Case(
      "expected 5 on a missing record", after: one, [.put(2, at: 5)], refused: .conflict(.test(2), at: 0)),
    Case(
      "expected 0 on a deleted record", after: deleted, [.put(1)], refused: .conflict(.test(1), at: 2)),
    Case("a deleted record comes back for who knows of it", after: deleted, [.put(1, at: 2)], is: 3),
    Case("a record that never was is deleted", after: one, [.put(2, nil)], is: 2),
    Case(
      "one good and one bad change", after: one, [.put(2), .put(1)], refused: .conflict(.test(1), at: 1)),
    Case("three records in one push", after: [], [.put(1), .put(2), .put(3)], is: 1),
    Case("a negative cursor is no cursor", after: [], [.put(1, at: -1)], refused: .conflict(.test(1), at: 0)),
    Case("the same record twice", after: [], [.put(1), .put(1)], refused: .duplicateRecord(.test(1))),
  ]

  @Test(arguments: StoreKind.tested)
  func detectsConflictsByCursor(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      for (number, test) in Self.cases.enumerated() {
        let space = SpaceID(.test(UInt64(number)))
        try await sync.create(space)
        for push in test.history { try await sync.change(.push(push), in: space) }
        let before = try await sync.pull(space, since: 0)
        if let cursor = test.cursor {
          #expect(
            try await sync.change(.push(test.push), in: space).cursor == cursor, "\(test.testDescription)")
          #expect(try await sync.space(space).cursor == SpaceCursor(cursor), "\(test.testDescription)")
        } else {
          #expect(
            try await sync.refusal(of: .push(test.push), in: space) == test.refusal, "\(test.testDescription)"
          )
          #expect(try await sync.pull(space, since: 0) == before, "\(test.testDescription)")
          #expect(
            try await sync.space(space).cursor == SpaceCursor(Int64(test.history.count)),
            "\(test.testDescription)")
        }
      }
    }
  }

  @Test func recordIDsAreUUIDs() {
    #expect(UUID("invalid-id") == nil && UUID("019400e8-7b5d-7000-8000-000000000001") != nil)
  }

  @Test(arguments: StoreKind.tested)
  func limitsContentAndPushSize(_ kind: StoreKind) async throws {
    let maximum = SyncLimits.blobBytesMaximum
    func record(_ number: UInt64, _ bytes: Int) -> RecordChange {
      RecordChange(.test(number), expecting: 0, ByteBuffer(repeating: 7, count: bytes))
    }
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one)
      #expect(
        try await sync.refusal(of: .push([record(1, maximum + 1)]))
          == .contentTooLarge(.test(1), bytes: maximum + 1, maximum: maximum))
      try await sync.push(record(1, maximum))
      // Together the records exceed the size of a frame.
      let many = (2...18).map { record($0, maximum) }
      #expect(
        try await sync.refusal(of: .push(many))
          == .pushTooLarge(bytes: 17 * (maximum + 84), maximum: SyncDomain.pushBytesMaximum))
      let entries = try await sync.pull()
      guard case .record(let stored)? = entries.first, entries.count == 1 else {
        Issue.record("there is another than the record: \(entries.map(\.word))")
        return
      }
      #expect(stored.content == ByteBuffer(repeating: 7, count: maximum))
    }
  }

  @Test(arguments: StoreKind.tested)
  func pushesThousandsOfRecords(_ kind: StoreKind) async throws {
    let all = (1...8000).map { RecordChange.put($0, "", key: .test(1)) }
    let tooMany = Array(repeating: RecordChange.put(1), count: SyncLimits.pushedRecordsMaximum + 1)
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one)
      #expect(try await sync.change(.push(all)).cursor == 1)
      let again = all.map { change in RecordChange(change.id, expecting: 1, nil) }
      #expect(try await sync.change(.push(again)).cursor == 2)
      #expect(try await sync.refusal(of: .push(again)) == .conflict(.test(1), at: 2))
      #expect(
        try await sync.refusal(of: .push(tooMany))
          == .tooManyRecords(tooMany.count, maximum: SyncLimits.pushedRecordsMaximum))
      #expect(try await sync.pull().isEmpty)
      #expect(try await sync.pull(since: 1).count == 8000)
    }
  }

  @Test(arguments: StoreKind.tested)
  func recordExistsAfterFirstPushEvenIfDeleted(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one, .two)
      func exists(_ space: SpaceID = .one) async throws -> Bool {
        try await sync.view { view throws(DatabaseError) in try await view.hasRecord(.test(1), in: space) }
      }
      #expect(try await !exists())
      try await sync.push(.put(1))
      #expect(try await exists())
      try await sync.push(.put(1, at: 1, nil))
      #expect(try await exists())
      #expect(try await !exists(.two))
    }
  }

  @Test(arguments: StoreKind.tested)
  func renewedCursorsMakeClientsPullAnew(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one)
      try await sync.push(.put(1, "a"))
      try await sync.push(.put(2, "b"))
      #expect(try await sync.refusal(of: .push([.put(3, at: 7, "c")])) == .conflict(.test(3), at: 0))
      // A client has the change 7, which the log lost.
      try await sync.change(.renewCursors(after: 7))
      #expect(try await sync.change(.renewCursors(after: 7)).unchanged)
      #expect(try await sync.pull().map(\.word) == ["r1@8", "r2@8"])
      #expect(try await sync.refusal(of: .push([.put(1, at: 1, "c")])) == .conflict(.test(1), at: 8))
      // It also has a record that the log lost, but none of the future.
      #expect(try await sync.refusal(of: .push([.put(3, at: 9, "c")])) == .conflict(.test(3), at: 0))
      try await sync.push(.put(3, at: 7, "c"))
      #expect(try await sync.pull().map(\.word) == ["r1@8", "r2@8", "r3@9"])
    }
  }

  @Test(arguments: StoreKind.tested)
  func spacesHaveSeparateRecords(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one, .two)
      try await sync.push(.put(1, "a"))
      try await sync.push(.put(1, "b"), to: .two)
      try await sync.push(.put(2, "b"), to: .two)
      #expect(try await sync.pull().map(\.word) == ["r1@1"])
      #expect(try await sync.pull(.two).map(\.word) == ["r1@1", "r2@2"])
    }
  }

  @Test func sharedSpaceRequiresCurrentKeyEpoch() async throws {
    func put(_ epoch: Int32, _ number: UInt64) -> SpaceChange { .push([.put(number, key: .test(epoch))]) }
    func stale(_ epoch: Int, _ id: UInt64) -> SyncError { .staleKey(.test(id), epoch: epoch, minimum: 3) }
    try await SyncFixture().withSync { sync in
      try await sync.create(.one)
      try await sync.change(.beginEpoch(2, raisesMinimum: true))
      try await sync.change(.completeEpoch(2))
      try await sync.change(.beginEpoch(3, raisesMinimum: false))
      for epoch in [2, 1, 0, -1] {
        #expect(try await sync.refusal(of: put(Int32(epoch), 1)) == stale(epoch, 1))
      }
      #expect(try await sync.refusal(of: put(4, 1)) == .wrongEpoch(.test(1), epoch: 4, current: 3))
      #expect(try await sync.refusal(of: put(3, 1)) == nil)
      #expect(try await sync.refusal(of: .push([.put(3)])) == nil)
      #expect(try await sync.refusal(of: .file(1, of: 1, key: .test(1))) == stale(1, 1))
      #expect(try await sync.refusal(of: .file(1, of: 1, key: .test(3))) == nil)
      // A personal space has no other members, so any epoch is accepted.
      let mine = SyncCaller(personalClient: "app")
      #expect(try await sync.refusal(of: .change(.two, put(9, 1), by: mine)) == nil)
    }
    var lax = SyncPolicy()
    lax.enforcesKeyGenerations = false
    try await SyncFixture(.sqlite, lax).withSync { sync in
      try await sync.create(.one)
      #expect(try await sync.refusal(of: put(9, 1)) == nil)
    }
  }

  @Test(arguments: StoreKind.tested)
  func repeatedPushReturnsSameReply(_ kind: StoreKind) async throws {
    let push = SyncCommand.change(.one, .push([.put(1)]), by: SyncCaller())
    let fixture = try SyncFixture(kind)
    try await fixture.withSync { sync in
      try await sync.create(.one, .two)
      let first = try await sync.submit(push, id: push.identifier(of: .test(5)))
      #expect(first.reply.cursor == 1 && !first.isRepeated)
    }
    try await fixture.withSync { sync in
      let again = try await sync.submit(push, id: push.identifier(of: .test(5)))
      #expect(again.reply.cursor == 1 && again.isRepeated)
      #expect(try await sync.refusal(of: push) == .conflict(.test(1), at: 1))
      // The same id is another operation in another space.
      let other = SyncCommand.change(.two, .push([.put(1), .put(2)]), by: SyncCaller())
      #expect(try await !sync.submit(other, id: other.identifier(of: .test(5))).isRepeated)
    }
  }
}

@Suite("Concurrent pushes") struct ConcurrencyTests {
  /// The outcome of a push.
  private struct Outcome {
    var contested: UInt64
    /// Nil after a conflict.
    var cursor: Int64?
  }

  @Test(arguments: StoreKind.tested)
  func onePushWinsEachRecord(_ kind: StoreKind) async throws {
    let pushers = 24
    let records = 12
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one)
      let outcomes = try await withThrowingTaskGroup(of: [Outcome].self) { group in
        for pusher in 0..<pushers {
          group.addTask {
            var outcomes: [Outcome] = []
            for step in 0..<records {
              // Every client pushes all contested records in another order, each with a record of its own.
              let contested = UInt64((step + pusher) % records)
              let own = UInt64(1000 + pusher * records + step)
              do throws(CommandError<SyncError>) {
                let push = SpaceChange.push([.put(contested, "\(pusher)"), .put(own)])
                let reply = try await sync.submit(.change(.one, push, by: SyncCaller())).reply
                outcomes.append(Outcome(contested: contested, cursor: reply.cursor))
              } catch .refused(.conflict) {
                outcomes.append(Outcome(contested: contested, cursor: nil))
              }
            }
            return outcomes
          }
        }
        return try await group.reduce(into: []) { $0 += $1 }
      }
      #expect(outcomes.count == pushers * records)
      let won = outcomes.filter { $0.cursor != nil }
      #expect(won.map(\.contested).sorted() == Array(0..<UInt64(records)))
      #expect(won.compactMap(\.cursor).sorted() == Array(1...Int64(records)))
      #expect(try await sync.space().cursor == SpaceCursor(Int64(records)))
      // Failed pushes leave no records.
      #expect(try await sync.pull().count == 2 * records)
    }
  }
}
