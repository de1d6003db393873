import Chunks
import Core
import Disk
import DomainTestKit
import EventLog
import FileInterface
import FilesTestKit
import Namespace
import Runtime
import SimulatedDisk
import Testing

@testable import FileService
@testable import Projections

@Suite("Content is durable no later than its event") struct DurabilityTests {
  private static let client = UUID(high: 0, low: 1)
  private static let old = ByteBuffer("old")
  private static let new = ByteBuffer([UInt8](repeating: 7, count: 20_500))

  private func write(_ name: String, with client: LocalFileOperations) async throws -> FileHandle {
    let handle = try await client.createAndOpen(
      NewNode(.file, mode: 0o600), as: ByteBuffer(name), in: .root, [.write, .truncate], as: .root
    ).handle
    try await client.write(Self.new, to: handle, at: 0)
    return handle
  }

  @Test(arguments: [false, true])
  func `all stripes of a commit take one round of syncs, and only fsync syncs the log`(syncs: Bool)
    async throws
  {
    try await FileServiceFixture().withService { service in
      let client = service.connect(as: Self.client)
      let rounds = service.chunks.syncRounds
      let handle = try await write("file", with: client)
      if syncs { try await client.sync(handle) }
      try await client.close(handle)
      try await client.rename(
        ByteBuffer("file"), in: .root, to: ByteBuffer("other"), in: .root, .replace, as: .root)
      #expect(service.chunks.syncRounds == rounds + 1)
      #expect((service.checkpointer.syncedOffset == service.checkpointer.end - 1) == syncs)
    }
  }

  @Test(arguments: [1, 2])
  func `a failed sync costs the chunks on its disks, or fails only that commit`(failing: Int) async throws {
    let fixture = try FileServiceFixture(disks: 3)
    try await fixture.withService { service in
      let client = service.connect(as: Self.client)
      try await client.write(Self.old, as: "file")
      let handle = try await write("file", with: client)
      for disk in 1...failing {
        fixture.files.faults.add(
          FaultRule(.fail(.inputOutput), on: [.syncFileSystem], of: .path(FilePath(fixture.disk(disk)))))
      }
      // The writer has to learn of a failure that a checkpoint has met.
      await service.checkpoint()
      fixture.files.faults.removeAll()
      await service.chunks.checkDisks()
      if failing == 1 {
        try await client.close(handle)
        #expect(try await service.batch(after: .start).allSatisfy { !$0.stripe.disks.contains(1) })
        try await Rebuilder(service).improve(balances: false)
      } else {
        await #expect(throws: FileOperationError.self) { try await client.close(handle) }
      }
      try await client.sync(try await write("other", with: client))
      let report = try await service.check(FileCheckOptions(.deep)) { _ in }
      #expect(report.issues.isEmpty)
    }
    try await fixture.expect(failing == 1 ? Self.new : Self.old, in: "file")
  }

  private func packingFixture(_ kind: StoreKind = .sqlite, disks: Int) throws -> FileServiceFixture {
    let fixture = try FileServiceFixture(stripeBytes: 1 << 20, disks: disks, kind)
    fixture.configureStore = { $0.packsChunks = true }
    return fixture
  }

  @Test(arguments: StoreKind.tested)
  func `small files share one write to each disk, and their content leaves the log`(kind: StoreKind)
    async throws
  {
    let fixture = try packingFixture(kind, disks: 3)
    try await fixture.withService { service in
      let client = service.connect(as: Self.client)
      let journal = try service.checkpointer.journal.partition
      for number in 0..<20 { try await client.write(Self.new, as: "\(number)") }
      #expect(service.chunks.transfers.values.map(\.writes) == [0, 0, 0])
      await service.checkpoint()
      #expect(service.chunks.transfers.values.map(\.writes) == [1, 1, 1])
      #expect(journal.extent().first == journal.nextOffset)
      #expect(service.checkpointer.journal.topic.storedBytes < Self.new.count)
    }
    try await fixture.expect(Self.new, in: "19")
  }

  @Test func `a cancelled caller stores the small content of all writers`() async throws {
    let fixture = try packingFixture(disks: 3)
    try await fixture.withService { service in
      let client = service.connect(as: Self.client)
      let chunks = service.chunks
      // That is too much content to be encoded on the caller's thread.
      for number in 0..<5 { try await client.write(Self.new, as: "\(number)") }
      await service.group.next().spawn {
        withUnsafeCurrentTask { task in if let task { task.cancel() } }
        await chunks.storeDeferred()
      }.value
      #expect(chunks.transfers.values.map(\.writes) == [1, 1, 1] && chunks.failedStripes.isEmpty)
    }
  }

  @Test(arguments: [1, 3])
  func `small content outlasts the failure of its disks, also across a restart`(failing: Int) async throws {
    let fixture = try packingFixture(disks: 3)
    try await fixture.withService { service in
      let client = service.connect(as: Self.client)
      let handle = try await write("file", with: client)
      try await service.commit(#require(service.openFiles.all.first))
      for disk in 1...failing {
        fixture.files.faults.add(
          FaultRule(.fail(.inputOutput), on: [.write], of: .inside(FilePath(fixture.disk(disk)))))
      }
      #expect(await ((try? client.sync(handle)) != nil) == (failing == 1))
      await service.checkpoint()
      #expect(
        await RedundancyMonitor(service).problems().contains { $0.contains("in the journal") }
          == (failing == 3))
    }
    fixture.files.faults.removeAll()
    // The first start empties the journal.
    for _ in 1...2 { try await fixture.expect(Self.new, in: "file") }
  }

  @Test func `a backup does not keep fsync waiting for content that other disks have taken`() async throws {
    let fixture = try packingFixture(disks: 5)
    try await fixture.withService { service in
      let client = service.connect(as: Self.client)
      let handle = try await write("file", with: client)
      try await service.commit(#require(service.openFiles.all.first))
      let stripe = try #require(await service.batch(after: .start).first).stripe
      for disk in stripe.disks.prefix(2) {
        fixture.files.faults.add(
          FaultRule(.fail(.inputOutput), on: [.write], of: .inside(FilePath(fixture.disk(Int(disk))))))
      }
      try await Hold.during([service.garbage.hold]) { try await client.sync(handle) }
    }
    try await fixture.expect(Self.new, in: "file")
  }

  /// A follower looks for the last entry at the offset before the end, also in a journal that has no entry yet.
  @Test func `a read of the journal may begin before its first offset`() async throws {
    try await FileServiceFixture().withService { service in
      await service.checkpoint()
      var entries = 0
      try await service.checkpointer.journal.read(from: -1) { _, _ in entries += 1 }
      #expect(entries == 0)
    }
  }

  /// Each entry has two events, and is named by its first offset. The tables end at 2, and the topic at 4.
  @Test(
    arguments: [
      ([0, 2, 4, 6], [2, 4, 6]), ([6, 8], []), ([4, 8, 10], [4]), ([6, 4], [4]), ([4, 6, 8, 6], [4, 6]),
      ([8, 4, 6, 8], [4, 6, 8]),
    ] as [([Int64], [Int64])])
  func `a start takes the entries that continue the log`(journal: [Int64], taken: [Int64]) throws {
    var pending = PendingEntries()
    for (offset, first) in zip(Int64(0)..., journal) {
      let entry = try JournalEntry(
        [Record(value: Self.old), Record(value: Self.old)], at: first, attachments: [])
      pending.adopt(entry, at: offset, tablesEnd: 2, topicEnd: 4)
    }
    #expect(pending.all.map(\.entry.first) == taken)
  }
}
