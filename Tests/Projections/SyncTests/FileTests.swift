import Core
import Database
import DomainTestKit
import Projections
import Sync
import Testing

@Suite("Files of records") struct FileTests {
  private func file(
    _ number: UInt64, of sync: SyncDomainService, in space: SpaceID = .one
  ) async throws -> StoredFile? {
    try await sync.view { view throws(DatabaseError) in try await view.file(.test(number), in: space) }
  }

  @Test(arguments: StoreKind.tested)
  func storesFileOnceInItsSpace(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one, .two)
      try await sync.push(.put(1))
      let reply = try await sync.change(.file(1, of: 1, size: 9))
      let stored = try #require(try await file(1, of: sync))
      #expect(reply.cursor == 2 && stored.cursor == 2 && stored.size == 9 && stored.record == .test(1))
      #expect(stored.key == WrappedKey.test(1).bytes)
      // A second upload changes nothing, even with other values.
      let again = try await sync.change(.file(1, of: 1, size: 10, key: .test(1, 7)))
      #expect(again.unchanged && again.cursor == 2)
      #expect(try await file(1, of: sync) == stored)
      #expect(try await file(2, of: sync) == nil)
      #expect(try await file(1, of: sync, in: .two) == nil)
    }
  }

  @Test func rejectsInvalidFiles() async throws {
    #expect(WrappedKey(WrappedKey.test(1).bytes.slice(from: 0, count: 43)) == nil)
    try await SyncFixture().withSync { sync in
      try await sync.create(.one, .two)
      try await sync.push(.put(1))
      #expect(try await sync.refusal(of: .file(1, of: 1, size: -1)) == .invalidSize(-1))
      #expect(try await sync.refusal(of: .file(1, of: 2)) == .noRecord(.test(2)))
      #expect(try await sync.refusal(of: .file(1, of: 1), in: .two) == .noRecord(.test(1)))
      #expect(try await sync.refusal(of: .file(1, of: 1, size: 0)) == nil)
    }
  }

  @Test(arguments: StoreKind.tested)
  func deletingRecordDeletesItsFiles(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one)
      try await sync.push(.put(1), .put(2), .put(3))
      for (file, record) in [(3, 1), (1, 1), (2, 2)] as [(UInt64, UInt64)] {
        try await sync.change(.file(file, of: record))
      }
      #expect(try await sync.change(.push([.put(3, at: 1, nil)])).deletedFileIds.isEmpty)
      let reply = try await sync.change(.push([.put(1, at: 1, nil), .put(3, at: 5)]))
      #expect(reply.deletedFileIds == [UUID.test(1).bytes, UUID.test(3).bytes])
      #expect(try await file(1, of: sync)?.isDeleted == true)
      #expect(try await file(2, of: sync)?.isDeleted == false)
      // A second deletion finds no files.
      #expect(try await sync.change(.push([.put(1, at: 6, nil)])).deletedFileIds.isEmpty)
    }
  }

  @Test(arguments: StoreKind.tested)
  func onlyTheUploadWithTheClaimRecordsItsKey(_ kind: StoreKind) async throws {
    let time = ShiftedTime()
    try await SyncFixture(kind, time: time).withSync { sync in
      try await sync.create(.one)
      try await sync.push(.put(1))
      let second = NewFile(.test(1), of: .test(1), size: 5, key: .test(1, 2))
      #expect(try await sync.refusal(of: .recordClaimedFile(second)) == .beingPurged(.test(1)))
      #expect(try await !sync.change(.claimFile(second)).unchanged)
      #expect(try await sync.refusal(of: .file(1, of: 1)) == .beingPurged(.test(1)))
      #expect(try await sync.refusal(of: .claimFile(second)) == .beingPurged(.test(1)))
      // An upload that has failed does not block the file for long.
      time.advance(by: .seconds(121))
      #expect(try await sync.refusal(of: .recordClaimedFile(second)) == .beingPurged(.test(1)))
      #expect(try await !sync.change(.claimFile(second)).unchanged)
      try await sync.change(.recordClaimedFile(second))
      #expect(try await sync.change(.file(1, of: 1)).unchanged)
      #expect(try await sync.change(.claimFile(second)).unchanged)
      #expect(try await file(1, of: sync)?.key == second.key.bytes)
      #expect(try await sync.view { view throws(DatabaseError) in try await view.purges().isEmpty })
    }
  }

  @Test func abandonedFilesBlockTheirIDsUntilPurged() async throws {
    try await SyncFixture().withSync { sync in
      try await sync.create(.one)
      try await sync.push(.put(1))
      try await sync.change(.file(1, of: 1))
      let abandon = SyncCommand.abandonFiles(.one, [.test(1), .test(2)])
      #expect(try await sync.submit(abandon).reply.count == 1)
      #expect(try await sync.submit(abandon).reply.unchanged)
      #expect(try await sync.refusal(of: .file(2, of: 1)) == .beingPurged(.test(2)))
      try await sync.submit(.recordPurged(.one, files: [.test(2)]))
      #expect(try await sync.refusal(of: .file(2, of: 1)) == nil)
    }
  }

  @Test(arguments: StoreKind.tested)
  func deletedFilesBlockTheirIDsUntilPurged(_ kind: StoreKind) async throws {
    try await SyncFixture(kind).withSync { sync in
      try await sync.create(.one, .two)
      for space in [SpaceID.one, .two] {
        try await sync.push(.put(1), to: space)
        for file in 1...3 as ClosedRange<UInt64> { try await sync.change(.file(file, of: 1), in: space) }
        try await sync.push(.put(1, at: 1, nil), to: space)
      }
      let waiting = try await sync.view { view throws(DatabaseError) in
        var all: [PendingPurge] = []
        var last: PendingPurge? = nil
        repeat {
          let page = try await view.purges(after: last, limit: 2)
          all += page
          last = page.last
        } while last != nil
        return all
      }
      #expect(waiting.map(\.space) == [.one, .one, .one, .two, .two, .two])
      #expect(waiting.map(\.file.low) == [1, 2, 3, 1, 2, 3])
      #expect(waiting[0].deleted > 0)
      #expect(try await sync.refusal(of: .file(1, of: 1)) == .beingPurged(.test(1)))
      let purged = SyncCommand.recordPurged(.one, files: [.test(1), .test(2), .test(9), .test(1)])
      #expect(try await sync.submit(purged).reply.count == 2)
      #expect(try await sync.submit(purged).reply.unchanged)
      #expect(try await sync.view { view throws(DatabaseError) in try await view.purges().count } == 4)
      // The id can be used again, for a new file.
      #expect(try await sync.change(.file(1, of: 1, size: 77)).cursor == 6)
      #expect(try await sync.pull().map(\.word) == ["f1@6"])
    }
  }
}
