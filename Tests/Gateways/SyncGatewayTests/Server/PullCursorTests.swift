import Core
import Crypto
import Database
import DomainTestKit
import Projections
import Runtime
import Sync
import SyncProtocol
import Testing

@testable import SyncGateway

@Suite("Pull cursor") struct PullCursorTests {
  private static let space = SpaceID(UUID(high: 1, low: 1))
  private static let name = "a space"

  /// Frames, and the number of those that were read as pages of records.
  private struct Pulled: Equatable {
    var frames: [ByteBuffer] = []
    var scanned = 0
  }

  /// Pulls entries, and returns their frames.
  private func pull(
    _ sync: DomainService<SyncDomain>, since: SpaceCursor, repeating: MissedChanges.Repetition? = nil,
    on loop: EventLoop
  ) async throws -> Pulled {
    let reading = PullCursor(
      Self.space, since: since, repeating: repeating, in: sync, on: loop,
      frames: RecordFrames(call: "7", in: Self.name))
    let pages = reading.begin()
    defer { pages.end() }
    return try await receive(pages)
  }

  private func receive(_ pages: AsyncChannel<PullCursor.Page>) async throws -> Pulled {
    var pulled = Pulled()
    while let page = await pages.receive() {
      switch page {
      case .began: #expect(pulled.frames.isEmpty)
      case .entries(let entries): pulled.frames += entries.map(frame)
      case .records(let frames):
        pulled.frames += (0..<frames.count).map { frames[$0] }
        pulled.scanned += frames.count
      case .failed(let error): throw error
      }
    }
    return pulled
  }

  /// The frame of a record; empty for other entries.
  private func frame(_ entry: SpaceEntry) -> ByteBuffer {
    guard case .record(let record) = entry else { return ByteBuffer() }
    var chunk = PulledRecord()
    chunk.space = Self.name
    chunk.record = SyncRecord(record)
    return .chunk(id: "7", chunk)
  }

  /// The frames of all entries, encoded one by one.
  private func expected(_ sync: DomainService<SyncDomain>, since: SpaceCursor) async throws -> [ByteBuffer] {
    try await sync.read { tables throws(DatabaseError) in
      var entries: [SpaceEntry] = []
      var position: EntryPosition? = .after(since)
      while let from = position {
        let page = try await SyncQueries(tables).entries(
          of: Self.space, from: from, includesDeleted: since != 0)
        entries += page.entries
        position = page.next
      }
      return entries
    }.map(frame)
  }

  private func change(_ sync: DomainService<SyncDomain>, _ change: SpaceChange) async throws {
    _ = try await sync.submit(.change(Self.space, change, by: SyncCaller()))
  }

  private func record(
    _ number: UInt64, at cursor: SpaceCursor = 0, bytes: Int?, hasKey: Bool = false
  ) -> RecordChange {
    var content = bytes.map { ByteBuffer(capacity: $0) }
    content?.append(repeating: UInt8(truncatingIfNeeded: number), count: bytes ?? 0)
    var key = ByteBuffer()
    key.append(bigEndian: Int32(1))
    key.append(repeating: 9, count: 40)
    return RecordChange(
      UUID(high: 7, low: number), expecting: cursor, content,
      key: hasKey ? WrappedKey(key) : nil)
  }

  @Test(arguments: StoreKind.tested)
  func pagesEqualSeparatelyEncodedFrames(_ kind: StoreKind) async throws {
    let fixture = try DomainFixture<SyncDomain>(try SyncDomain(), kind)
    let loop = try EventLoop.start(name: "pull", pool: fixture.pool)
    try await fixture.withDomain { sync, _ in
      let rootKey = try #require(FixedBytes<33>([2] + [UInt8](repeating: 9, count: 32)))
      _ = try await sync.submit(.createSpace(Self.space, client: "app", rootKey: rootKey))
      #expect(try await pull(sync, since: 0, on: loop) == Pulled())
      // More than a page by count and by bytes, with one record larger than a page.
      try await change(
        sync, .push((1...1300).map { record($0, bytes: Int($0 % 40), hasKey: $0 % 3 == 0) }))
      let sizes = [0, 23, 24, 255, 256, 2048, 2049, 65_535, 65_536, 300 << 10, 1 << 20, 1, (2 << 20) + 1]
      for (index, size) in sizes.enumerated() {
        try await change(sync, .push([record(2000 + UInt64(index), bytes: size, hasKey: true)]))
      }
      try await change(sync, .push((1...700).map { record($0, at: 1, bytes: nil) }))
      for since in [0, 1, 2, 9, 14, 15, 16, SpaceCursor(.min), SpaceCursor(.max)] as [SpaceCursor] {
        let pulled = try await pull(sync, since: since, on: loop)
        #expect(try await pulled.frames == expected(sync, since: since), "since \(since)")
        #expect(pulled.scanned == (kind == .sqlite ? pulled.frames.count : 0), "since \(since)")
      }
      // Records before an entry of another kind are read as pages, those after it are not.
      let key = try #require(record(1, bytes: 0, hasKey: true).key)
      let file = NewFile(UUID(high: 8, low: 1), of: UUID(high: 7, low: 1300), size: 5, key: key)
      try await change(sync, .recordFile(file))
      try await change(sync, .push((3000..<3600).map { record($0, bytes: 10) }))
      for since in [0, 1, 15, 16] as [SpaceCursor] {
        let pulled = try await pull(sync, since: since, on: loop)
        #expect(try await pulled.frames == expected(sync, since: since), "since \(since)")
        #expect((pulled.scanned > 0) == (kind == .sqlite), "since \(since)")
      }
    }
    await loop.shutdown()
  }

  @Test(arguments: StoreKind.tested)
  func recordsThatChangeDuringAPullComeWithTheNext(_ kind: StoreKind) async throws {
    let fixture = try DomainFixture<SyncDomain>(try SyncDomain(), kind)
    let loop = try EventLoop.start(name: "pull", pool: fixture.pool)
    try await fixture.withDomain { sync, _ in
      let rootKey = try #require(FixedBytes<33>([2] + [UInt8](repeating: 9, count: 32)))
      _ = try await sync.submit(.createSpace(Self.space, client: "app", rootKey: rootKey))
      // Each record fills a page.
      try await change(sync, .push((1...4).map { record($0, bytes: 600 << 10) }))
      let before = try await expected(sync, since: 0)
      let pages = PullCursor(
        Self.space, since: 0, in: sync, on: loop, frames: RecordFrames(call: "7", in: Self.name)
      ).begin()
      defer { pages.end() }
      guard case .began(let state) = await pages.receive() else {
        Issue.record("the state is not the first page")
        return
      }
      try await change(
        sync, .push([record(1, at: 1, bytes: 1), record(3, at: 1, bytes: nil), record(5, bytes: 1)]))
      let pulled = try await receive(pages)
      #expect(state.cursor == 1)
      #expect(pulled.frames == [before[0], before[1], before[3]])
      #expect(try await pull(sync, since: state.cursor, on: loop).frames.count == 3)
    }
    await loop.shutdown()
  }

  @Test func missedRecordsAreRepeated() async throws {
    let fixture = try DomainFixture<SyncDomain>(try SyncDomain(), .sqlite)
    let loop = try EventLoop.start(name: "pull", pool: fixture.pool)
    try await fixture.withDomain { sync, _ in
      let rootKey = try #require(FixedBytes<33>([2] + [UInt8](repeating: 9, count: 32)))
      _ = try await sync.submit(.createSpace(Self.space, client: "app", rootKey: rootKey))
      for number in 1...4 as ClosedRange<UInt64> { try await change(sync, .push([record(number, bytes: 5)])) }
      try await change(sync, .push([record(2, at: 2, bytes: nil)]))
      // The second record was deleted by the fifth change, and the ninth does not exist.
      let records = [1, 2, 4, 9].map { UUID(high: 7, low: $0) }
      func pull(from start: SpaceCursor, _ records: [UUID]) async throws -> [ByteBuffer] {
        let repetition = MissedChanges.Repetition(since: start, records: records)
        return try await self.pull(sync, since: 4, repeating: repetition, on: loop).frames
      }
      let all = try await expected(sync, since: 0)
      let last = try await expected(sync, since: 4)
      let withConflicts = try await pull(from: 4, records)
      let withPull = try await pull(from: 2, records)
      #expect(all.count == 3 && last.count == 1)
      #expect(withConflicts == [all[0], all[2]] + last)
      #expect(withPull == [all[0], all[1], all[2]] + last)
    }
    await loop.shutdown()
  }
}
