import Core
import Disk
import Foundation
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import Chunks

/// Disks that hang. Their threads really block, and the time is manual.
struct StallTests {
  private final class Fixture: Sendable {
    let files: FaultyFileSystem
    let store: ChunkStore
    let time: ManualTime
    let coding: StripeCoding
    private let gate = DispatchGroup()
    /// The frozen disks, and the number of threads that are blocked.
    private let state = LockedValue((frozen: Set<DiskNumber>(), blocked: 0))

    init(
      disks: Int, on backing: some FileSystem = SimulatedFileSystem(), root: FilePath = "/disks",
      _ configure: (inout ChunkStoreConfiguration) -> Void = { _ in }
    ) async throws {
      files = FaultyFileSystem(wrapping: backing, random: SeededRandom(seed: 1)) { [gate, state] _ in
        state.withLock { $0.blocked += 1 }
        gate.wait()
        state.withLock { $0.blocked -= 1 }
      }
      let fixture = try await StoreFixture(disks: disks, files: files, root: root, configure)
      store = fixture.store
      time = fixture.time
      coding = try StripeCoding(dataChunks: 2, parityChunks: 1, stripeBytes: 4096)
    }

    var blocked: Int { state.withLock { $0.blocked } }
    var suspects: [DiskNumber] { store.disks.filter { $0.state != .online }.map(\.number) }

    func root(_ disk: DiskNumber) -> FilePath { store.disks[Int(disk.rawValue) - 1].configuration.path }

    /// Blocks the given operations of a disk, or all.
    func freeze(_ disk: DiskNumber, _ operations: Set<FileOperation> = []) {
      if state.withLock({ $0.frozen.insert(disk).inserted }) { gate.enter() }
      for path in [PathPattern.inside(root(disk)), .path(root(disk))] {
        files.faults.add(FaultRule(.slow(.seconds(1)), on: operations, of: path))
      }
    }

    /// Lets the blocked calls continue, and returns when all disks are online.
    func thaw() async throws {
      files.faults.removeAll()
      for _ in state.withLock({ $0.frozen }) { gate.leave() }
      try await waitUntil {
        time.advance(by: .milliseconds(1))
        return store.disks.allSatisfy { isIdle($0.number) && $0.state == .online }
      }
      state.withLock { $0.frozen = [] }
    }

    func isIdle(_ disk: DiskNumber) -> Bool {
      store.state.withLock { $0.disks[disk] as? LocalChunkDisk }?.queue.isIdle == true
    }

    /// Lets time pass once a thread is blocked. It waits for the other disks before each step, so that they are never late.
    func pass(seconds: Int, afterBlocking threads: Int = 1) async throws {
      try await waitUntil { blocked >= threads }
      let frozen = state.withLock { $0.frozen }
      for _ in 0..<seconds * 5 {
        try await waitUntil { store.disks.allSatisfy { frozen.contains($0.number) || isIdle($0.number) } }
        time.advance(by: .milliseconds(200))
      }
    }

    /// Stalls a disk by a check that hangs.
    func stall(_ disk: DiskNumber) async throws {
      let threads = blocked + 1
      freeze(disk)
      async let checked: Void = store.checkDisks()
      try await pass(seconds: 6, afterBlocking: threads)
      await checked
    }

    func write(_ index: UInt64) async throws -> StoredStripe { try await writeUnsynced(index).stripe }

    func writeUnsynced(_ index: UInt64) async throws -> UnsyncedStripe {
      let id = UUID(high: 1, low: 2)
      let stripe = NewStripe(
        fileID: id, folder: FolderHash.prefix(for: id), index: index, offset: index * 4096, coding: coding)
      return try await store.writeUnsynced([content(1000, seed: index)], of: stripe)
    }

    func has(_ chunk: Int, of stripe: StoredStripe, on disk: DiskNumber) throws -> Bool {
      try files.exists(root(disk) / stripe.filePath(ofChunk: chunk))
    }
  }

  @Test func `a late chunk is computed from parity after a second, and later reads do not wait`() async throws
  {
    let fixture = try await Fixture(disks: 3)
    let stripe = try await fixture.write(0)
    let disk = try #require(stripe.disks[0])
    fixture.freeze(disk)
    async let first = fixture.store.read(stripe)
    try await fixture.pass(seconds: 1)
    let read = try await first
    #expect(read.content == content(1000, seed: 0) && read.damage.isEmpty && fixture.suspects.isEmpty)
    for _ in 0..<20 { #expect(try await fixture.store.read(stripe).content == read.content) }
    #expect(fixture.blocked == 1)
    try await fixture.pass(seconds: 5)
    #expect(fixture.suspects == [disk])
    await fixture.store.checkDisks()
    #expect(try await fixture.store.check(stripe, .deep).map(\.kind) == [.diskOffline])
    try await fixture.thaw()
    #expect(try await fixture.store.check(stripe, .deep).isEmpty)
  }

  @Test(arguments: [4, 3], [false, true])
  func `writes go around a disk that hangs, with all their parity, and leave nothing on it`(
    disks: Int, packs: Bool
  )
    async throws
  {
    let fixture = try await Fixture(disks: disks) {
      $0.threadsPerDisk = 2
      $0.packsChunks = packs
    }
    // With packs, the second thread waits for the first.
    let disk = DiskNumber(2)
    let threads = packs ? 1 : 2
    fixture.freeze(disk)
    async let written = withThrowingTaskGroup(of: StoredStripe.self) { group in
      for index in 0..<12 as Range<UInt64> { group.addTask { try await fixture.write(index) } }
      return try await group.reduce(into: [StoredStripe]()) { $0.append($1) }
    }
    try await fixture.pass(seconds: 6, afterBlocking: threads)
    let stripes = try await written + [fixture.write(12)]
    #expect(fixture.suspects == [disk] && fixture.blocked == threads)
    #expect(stripes.allSatisfy { !$0.disks.contains(disk) && $0.spareChunks == 1 })
    await fixture.store.sync()
    try await fixture.thaw()
    for stripe in stripes {
      #expect(try await fixture.store.check(stripe, .deep).isEmpty)
    }
    for try await left in fixture.store.scan(disk) { Issue.record("\(left.map(\.path)) are left") }
  }

  @Test func `without enough other disks, reads and writes wait and do not fail`() async throws {
    let fixture = try await Fixture(disks: 3)
    let stripe = try await fixture.write(0)
    for number in 1...2 as ClosedRange<UInt32> { try await fixture.stall(DiskNumber(number)) }
    async let read = fixture.store.read(stripe)
    let written = LockedValue(StoredStripe?.none)
    async let writing: Void = {
      let stripe = try await fixture.write(1)
      written.withLock { $0 = stripe }
    }()
    try await waitUntil { fixture.time.sleeperCount == 1 }
    try await fixture.pass(seconds: 20, afterBlocking: 3)
    try await fixture.thaw()
    // The write looks at the disks at intervals.
    try await waitUntil {
      if fixture.time.sleeperCount > 0 { fixture.time.advance(by: .milliseconds(200)) }
      return written.withLock { $0 != nil }
    }
    try await writing
    #expect(try await read.content == content(1000, seed: 0))
    #expect(written.withLock { $0?.spareChunks } == 1)
  }

  @Test func `removals wait for a stalled disk, and none hits a chunk that is written again`() async throws {
    let fixture = try await Fixture(disks: 3) { $0.packsChunks = false }
    let stripe = try await fixture.write(0)
    let other = try await fixture.write(1)
    let disk = try #require(stripe.disks[0])
    let name = stripe.fileName(ofChunk: 0)
    let bytes = try fixture.files.contents(of: fixture.root(disk) / name.path, bytesMaximum: 10_000)
    fixture.freeze(disk, [.remove])
    async let removed: Void = fixture.store.remove([stripe])
    try await fixture.pass(seconds: 6)
    await removed
    await fixture.store.remove([other])
    async let written: Void = fixture.store.writeFile(
      [bytes], 0, of: stripe, to: disk, .beyondStall(.seconds(16)))
    try await fixture.pass(seconds: 1)
    try await fixture.thaw()
    try await written
    #expect(try fixture.has(0, of: stripe, on: disk))
    for chunk in 0..<3 { #expect(try !fixture.has(chunk, of: other, on: disk)) }
  }

  @Test func `a sync on which the content depends waits for its disks`() async throws {
    let fixture = try await Fixture(disks: 3)
    let written = try await fixture.writeUnsynced(0)
    for disk in fixture.store.disks { fixture.freeze(disk.number) }
    let isSynced = LockedValue(false)
    async let synced: Void = {
      _ = try await fixture.store.sync([written])
      isSynced.withLock { $0 = true }
    }()
    // Time that passes before a disk's thread has begun does not count against it.
    try await fixture.pass(seconds: 200, afterBlocking: 3)
    #expect(fixture.suspects.count == 3 && !isSynced.withLock { $0 })
    try await fixture.thaw()
    try await synced
    #expect(fixture.store.syncFailures == 0)
  }

  @Test(.enabled(if: SmallDisk.isPossible, "needs root and the right to mount"))
  func `a sync waits for a busy disk, goes around one that hangs, and reports the chunks that it left out`()
    async throws
  {
    try await SmallDisk.withMounted(bytes: 8 << 20) { path in
      let folder = try TemporaryFolder()
      let disk = DiskNumber(1)
      let fixture = try await Fixture(disks: 3, on: LocalFileSystem(), root: FilePath(folder.path)) {
        $0.disks[0].path = FilePath(path)
        // Only the probe that hangs may reach its deadline, however late its thread runs.
        $0.monitoring.probeDelay = .seconds(50)
      }
      let written = try await fixture.writeUnsynced(0)
      fixture.freeze(disk, [.syncFileSystem, .syncData])
      async let synced = fixture.store.sync([written])
      try await fixture.pass(seconds: 50)
      #expect(fixture.suspects.isEmpty)
      try await fixture.pass(seconds: 6, afterBlocking: 2)
      let durable = try await synced
      #expect(fixture.suspects == [disk])
      #expect(durable[0].disks == written.stripe.disks.map { $0 == disk ? nil : $0 })
      try await fixture.thaw()
    }
  }

  @Test func `a pause of the process does not count against a disk`() async throws {
    let fixture = try await Fixture(disks: 1)
    fixture.freeze(DiskNumber(1))
    async let checked: Void = fixture.store.checkDisks()
    try await waitUntil { fixture.blocked == 1 }
    fixture.time.advance(by: .seconds(3600))
    #expect(fixture.suspects.isEmpty)
    try await fixture.thaw()
    await checked
  }
}
