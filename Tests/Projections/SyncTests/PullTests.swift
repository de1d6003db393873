import Core
import Database
import DomainTestKit
import Projections
import Sync
import Testing

@Suite("Pulls") struct PullTests {
  @Test(arguments: StoreKind.tested)
  func emptySpaceHasNoEntries(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one)
      #expect(try await sync.pull().isEmpty)
      #expect(try await sync.pull(since: SpaceCursor(.max)).isEmpty)
      #expect(try await sync.pull(since: SpaceCursor(.min)).isEmpty)
    }
  }

  @Test(
    arguments: StoreKind.tested)
  func returnsLatestStateAndDeletionsAfterCursor(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one)
      try await sync.push(.put(1, "a", key: .test(1)))
      try await sync.push(.put(1, at: 1, "b", key: .test(1, 2)))
      let record = StoredRecord(.test(1), at: 2, ByteBuffer("b"), key: WrappedKey.test(1, 2).bytes)
      #expect(try await sync.pull() == [.record(record)])
      try await sync.push(.put(1, at: 2, nil))
      #expect(try await sync.pull(since: 1).map(\.word) == ["-r1@3"])
      #expect(try await sync.pull().isEmpty)
      // Empty content is content. A push without a key removes the key.
      try await sync.push(.put(1, at: 3, ""))
      #expect(try await sync.pull() == [.record(StoredRecord(.test(1), at: 4, ByteBuffer(), key: nil))])
    }
  }

  @Test(arguments: StoreKind.tested)
  func sortsRecordsOfOneChangeByID(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one)
      try await sync.push(.put(3), .put(1), .put(2), .put(0xff00))
      #expect(try await sync.pull().map(\.word) == ["r1@1", "r2@1", "r3@1", "r65280@1"])
    }
  }

  @Test(arguments: StoreKind.tested)
  func ordersEntriesByChange(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one)
      try await sync.push(.put(1))
      try await sync.change(.member(1))
      try await sync.change(.file(1, of: 1))
      #expect(try await sync.pull().map(\.word) == ["r1@1", "m1@2", "f1@3"])
      let space = try await sync.space()
      #expect(space.keyGeneration == 1 && space.rewrapEpoch == nil && space.cursor == 3)
      // A deleted record deletes its file in the same change.
      try await sync.push(.put(1, at: 1, nil), .put(2))
      #expect(try await sync.pull(since: 1).map(\.word) == ["m1@2", "-r1@4", "r2@4", "-f1@4"])
      #expect(try await sync.pull().map(\.word) == ["m1@2", "r2@4"])
    }
  }

  @Test(arguments: StoreKind.tested)
  func pagesOfAnySizeHaveSameEntries(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one)
      for change in 0..<12 {
        let first = UInt64(change * 10)
        let records = (first..<first + UInt64(change % 4) + 1).map { number in
          RecordChange.put(number, String(repeating: "x", count: Int(number) * 3))
        }
        try await sync.change(.push(records))
        try await sync.change(.member(change + 1))
        try await sync.change(.file(first, of: first))
        if change % 5 == 4 {
          try await sync.push(.put(first, at: SpaceCursor(Int64(change / 5 * 16 + 13)), nil))
        }
      }
      for since in [0, 1, 7, 30] as [SpaceCursor] {
        let all = try await sync.pull(since: since)
        #expect(all.count > 3)
        for (count, bytes) in [(1, 1 << 20), (2, 1 << 20), (5, 100), (512, 0), (512, 700)] {
          let pages = try await sync.pull(since: since, page: PageLimit(count: count, bytes: bytes))
          #expect(pages == all, "since \(since), \(count) entries or \(bytes) bytes")
        }
      }
    }
  }

  @Test(arguments: StoreKind.tested)
  func pullIsSnapshotDuringPushes(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one)
      try await sync.push(.put(1, "0"), .put(2, "0"))
      try await withThrowingTaskGroup(of: Void.self) { group in
        group.addTask {
          for change in 1...60 as ClosedRange<Int64> {
            let cursor = SpaceCursor(change)
            try await sync.push(.put(1, at: cursor, "\(change)"), .put(2, at: cursor, "\(change)"))
          }
        }
        group.addTask {
          for _ in 0..<60 {
            let (cursor, entries) = try await sync.view { view throws(DatabaseError) in
              let cursor = try await view.space(.one)?.cursor
              return (cursor, try await view.pull(.one, page: PageLimit(count: 1, bytes: 0)))
            }
            let contents = entries.map { entry in
              guard case .record(let record) = entry else { return ByteBuffer("none") }
              return record.content ?? ByteBuffer("deleted")
            }
            // Both records of the last push, and none of a later one.
            #expect(contents.count == 2 && contents[0] == contents[1])
            #expect(entries.map(\.cursor) == [cursor, cursor])
          }
        }
        try await group.waitForAll()
      }
    }
  }
}

extension SpaceEntry {
  /// The cursor of the entry's last change.
  fileprivate var cursor: SpaceCursor? {
    switch self {
    case .record(let record): record.cursor
    case .member(let member): member.cursor
    case .file(let file): file.cursor
    }
  }
}

@Suite("Change feeds of the sync domain") struct FanOutTests {
  @Test(arguments: StoreKind.tested)
  func feedDeliversPushWithAllFields(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one)
      try await sync.push(.put(1, "a"))
      try await sync.change(.file(7, of: 1))
      try await sync.change(.beginEpoch(2, raisesMinimum: false))
      let start = try #require(sync.positions.first)
      var feed = try sync.events(from: start)
      let push = SpaceChange.push([.put(1, at: 1, nil), .put(2, "", key: .test(2))])
      let accepted = try await sync.submit(.change(.one, push, by: SyncCaller(connection: .test(99))))
      let delivered = try #require(try await feed.next().first)
      guard case .pushed(let event) = delivered.event else {
        Issue.record("another event than the push: \(delivered.event)")
        return
      }
      #expect(delivered.position == accepted.position && sync.positions == [accepted.position])
      #expect(event.spaceID == SpaceID.one.uuid.bytes && event.cursor == 3)
      #expect(event.keyGeneration == 2 && event.rewrapEpoch == 2)
      #expect(event.connectionID == UUID.test(99).bytes)
      #expect(
        event.records.map(\.hasContent) == [false, true] && event.records.map(\.previousCursor) == [1, 0])
      #expect(event.deletedFiles.map(\.fileID) == [UUID.test(7).bytes])
      #expect(event.deletedFiles.map(\.recordID) == [UUID.test(1).bytes])
    }
  }
}
