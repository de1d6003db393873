import Chunks
import Core
import Disk
import Runtime
import SimulatedDisk
import TestKit
import Testing

/// Damaged chunks and failing disks.
struct DamageTests {
  // MARK: Checks and repair

  @Test func `recovery does not mix two writes of one version`() async throws {
    let fixture = try await StoreFixture(disks: 3)
    let coding = try StripeCoding(dataChunks: 2, parityChunks: 1, stripeBytes: 100)
    let first = try await fixture.write(content(100, seed: 1), coding)
    let path = try fixture.path(0, of: first)
    let leftover = try fixture.files.contents(of: path, bytesMaximum: 1000)
    await fixture.store.remove([first])
    let second = try await fixture.write(content(100, seed: 2), coding)
    try fixture.files.remove(try fixture.path(0, of: second))
    try fixture.files.replace(atomically: path, with: leftover)
    let files = fixture.salvaged.scan(topDirectory: FolderHash(ofPath: "/a").topDirectory).files
    let stripe = try #require(files.first?.stripes.first)
    #expect(stripe.checksum == second.checksum && stripe.lostChunks == [0])
  }

  @Test func `each depth of a check finds its damage`() async throws {
    let fixture = try await StoreFixture()
    let stripe = try await fixture.write(content(1000), .fourPlusTwo)
    func found(_ depth: CheckDepth) async throws -> [Int] {
      try await fixture.store.check(stripe, depth).map(\.chunk).sorted()
    }
    try fixture.files.remove(fixture.path(0, of: stripe))
    try fixture.corrupt(1, of: stripe)
    #expect(try await found(.quick) == [0])
    #expect(try await found(.shallow) == [0, 1])
    #expect(try await found(.deep) == [0, 1])
    let file = try fixture.files.open(fixture.path(2, of: stripe), .write)
    try file.truncate(to: 50)
    try file.close()
    #expect(try await found(.quick) == [0, 2])
    // Content is lost: the error names the damage.
    do {
      _ = try await found(.deep)
      Issue.record("no error")
    } catch ChunkError.tooFewChunks(let needed, let available, let damage) {
      #expect(needed == 4 && available == 3 && damage.map(\.chunk) == [0, 1, 2])
      #expect(damage.map(\.kind).first == .missing && damage.map(\.kind).last == .wrongLength(50))
    }
  }

  @Test(arguments: [[0], [5], [0, 3], [1, 4], [4, 5]])
  func `repair writes only what is damaged`(damaged: [Int]) async throws {
    let files = SimulatedFileSystem()
    let fixture = try await StoreFixture(disks: 8, files: files)
    let stripe = try await fixture.write(content(1000), .fourPlusTwo)
    for chunk in damaged { try fixture.corrupt(chunk, of: stripe, fromEnd: 200) }
    let before = files.faults.calls
    let repaired = try await fixture.store.repair(stripe)
    let written = files.faults.record.filter { $0.number > before && $0.operation == .write }.map(\.path)
    #expect(try written.sorted() == damaged.map { try fixture.path($0, of: repaired) }.sorted())
    #expect(try await fixture.store.check(repaired, .deep).isEmpty)
    #expect(Set(repaired.disks.compactMap(\.self)).count == 6)
    await fixture.store.remove(stripe, replacedBy: repaired)
    #expect(try await fixture.store.read(repaired).content == content(1000))
    // A second repair has nothing to do.
    #expect(try await fixture.store.repair(repaired) == repaired)
    // Repaired chunks describe their file as the others do.
    let header = try ChunkFile(
      parsing: files.contents(of: fixture.path(damaged[0], of: repaired), bytesMaximum: 10_000)
    ).header
    #expect(header.description.fileBytes == 77)
  }

  @Test(arguments: [0, 4])
  func `a chunk that was written wrong is found by a deep check alone`(chunk: Int) async throws {
    let fixture = try await StoreFixture()
    let stripe = try await fixture.write(content(1000), .fourPlusTwo)
    let path = try fixture.path(chunk, of: stripe)
    var file = try ChunkFile(parsing: fixture.files.contents(of: path, bytesMaximum: 10_000))
    file.data.withMutableReadableBytes { $0[7] ^= 1 }
    try fixture.files.replace(
      atomically: path, with: ChunkFile(header: file.header, data: file.data).encoded())
    #expect(try await fixture.store.check(stripe, .shallow).isEmpty)
    #expect(try await fixture.store.check(stripe, .deep).map(\.kind) == [.inconsistent])
    let repaired = try await fixture.store.repair(stripe)
    #expect(try await fixture.store.read(repaired).content == content(1000))
    #expect(try await fixture.store.check(repaired, .deep).isEmpty)
  }

  @Test func `a lost stripe is an error, and stays as it is`() async throws {
    let fixture = try await StoreFixture()
    let stripe = try await fixture.write(content(1000), .fourPlusTwo)
    for chunk in 0...2 { try fixture.corrupt(chunk, of: stripe) }
    await #expect(throws: ChunkError.self) { try await fixture.store.repair(stripe) }
    #expect(try await fixture.store.check(stripe, .quick).isEmpty)
  }

  // MARK: Failing disks

  @Test(arguments: [ErrorNumber.inputOutput, .readOnly, .noSpace, .noDevice, .accessDenied])
  func `a chunk that a disk refuses goes to another disk at once`(error: ErrorNumber) async throws {
    let files = SimulatedFileSystem()
    let fixture = try await StoreFixture(disks: 8, files: files)
    // Both before and after the file is created.
    for operation in [FileOperation.open, .write] {
      let rule = files.faults.add(FaultRule(.fail(error), on: [operation], of: .containing("/disks/3/434")))
      for index in 0..<8 as Range<UInt64> {
        let stripe = try await fixture.write(content(1000), .fourPlusTwo, index: index)
        #expect(stripe.lostChunks.isEmpty && !stripe.disks.contains(DiskNumber(3)))
        #expect(try await fixture.store.check(stripe, .deep).isEmpty)
      }
      files.faults.remove(rule)
      #expect(try files.list("/disks/3/434").isEmpty)
      await fixture.store.checkDisks()
      await fixture.store.checkDisks()
      #expect(fixture.store.disks.allSatisfy { $0.state == .online })
    }
  }

  @Test func `a repair keeps an unreadable chunk that it cannot replace`() async throws {
    let files = SimulatedFileSystem()
    let fixture = try await StoreFixture(disks: 6, files: files)
    let stripe = try await fixture.write(content(1000), .fourPlusTwo)
    files.faults.add(FaultRule(.fail(.inputOutput), on: [.open], of: .inside("/disks/3")))
    #expect(try await fixture.store.repair(stripe).disks == stripe.disks)
  }

  @Test func `a repair without file descriptors removes no chunk`() async throws {
    let files = SimulatedFileSystem()
    let fixture = try await StoreFixture(disks: 6, files: files)
    let stripe = try await fixture.write(content(1000), .fourPlusTwo)
    files.faults.add(
      FaultRule(.fail(.tooManyOpenFiles), on: [.open], of: .path(try fixture.path(0, of: stripe))))
    await #expect(throws: ChunkError.self) { try await fixture.store.repair(stripe) }
    files.faults.removeAll()
    #expect(try await fixture.store.check(stripe, .deep).isEmpty)
  }

  @Test func `a disk whose directories take no files does not come back online`() async throws {
    let files = SimulatedFileSystem()
    let fixture = try await StoreFixture(disks: 6, files: files)
    for directory in ["001", "434"] {
      files.faults.add(
        FaultRule(.fail(.accessDenied), on: [.open], of: .inside(FilePath("/disks/3") / directory)))
    }
    _ = try await fixture.write(content(1000), .fourPlusTwo)
    await fixture.store.checkDisks()
    #expect(fixture.store.disks.count { $0.state == .online } == 5)
  }

  @Test func `too many open files are not the fault of a disk`() async throws {
    let files = SimulatedFileSystem()
    let fixture = try await StoreFixture(files: files)
    files.faults.add(FaultRule(.fail(.tooManyOpenFiles), on: [.open], at: .call(3)))
    await #expect(throws: ChunkError.self) { try await fixture.write(content(1000), .fourPlusTwo) }
    #expect(fixture.store.disks.allSatisfy { $0.state == .online })
    for number in 1...6 { #expect(try files.list(FilePath("/disks/\(number)/434")).isEmpty) }
  }

  @Test(arguments: [ErrorNumber.tooManyOpenFiles, .tooManyOpenFilesInSystem])
  func `disks stay online while no file can be opened`(number: ErrorNumber) async throws {
    let files = SimulatedFileSystem()
    let fixture = try await StoreFixture(disks: 6, files: files)
    let stripe = try await fixture.write(content(1000), .fourPlusTwo)
    files.faults.add(FaultRule(.fail(number), on: [.open]))
    for _ in 0..<5 { await fixture.store.checkDisks() }
    await #expect(throws: ChunkError.self) { try await fixture.store.read(stripe, range: 0..<1000) }
    await #expect(throws: ChunkError.self) { try await fixture.store.check(stripe, .shallow) }
    #expect(fixture.store.disks.allSatisfy { $0.state == .online })
    files.faults.removeAll()
    #expect(try await fixture.store.read(stripe, range: 0..<1000).damage.isEmpty)
  }

  @Test func `T-DM disks deleted during writes are avoided, go offline, and nothing stops`() async throws {
    let fixture = try await StoreFixture(disks: 7)
    let store = fixture.store
    let files = fixture.files
    func delete(_ disk: FilePath) throws(FileError) {
      while try files.exists(disk) {
        do { try files.removeTree(disk) } catch {
          // The writes create and rename files meanwhile.
          guard error.number == .notEmpty || error.number == .notFound else { throw error }
        }
      }
    }
    let stripes = try await withThrowingTaskGroup(of: StoredStripe.self) { group in
      for index in 0..<60 as Range<UInt64> {
        if index == 20 { try delete("/disks/2") }
        if index == 40 { try delete("/disks/5") }
        group.addTask { try await fixture.write(content(1000, seed: index), .fourPlusTwo, index: index) }
      }
      return try await group.reduce(into: []) { $0.append($1) }
    }
    for stripe in stripes {
      #expect(try await store.read(stripe).content == content(1000, seed: stripe.index))
    }
    for _ in 1...3 { await store.checkDisks() }
    #expect(store.disks.filter { $0.state == .offline }.map(\.number) == [DiskNumber(2), DiskNumber(5)])
    #expect(try !files.exists("/disks/2") && !files.exists("/disks/5"))
    await store.sync()
    // Five disks are left: the stripe is narrower.
    let stripe = try await fixture.write(content(1000), .fourPlusTwo, index: 99)
    #expect(stripe.dataChunks == 3 && stripe.spareChunks == 2)
    for stripe in stripes {
      let repaired = try await store.repair(stripe)
      // A stripe from before the deletions still names the offline disk whose chunk has no replacement.
      let online = repaired.disks.compactMap { $0?.rawValue }.filter { $0 != 2 && $0 != 5 }
      #expect(online.sorted() == [1, 3, 4, 6, 7])
      #expect(try await store.read(repaired).content == content(1000, seed: stripe.index))
    }
  }

  @Test func `2+1 on three disks goes on with two, and is made whole again`() async throws {
    let fixture = try await StoreFixture(disks: 3)
    let coding = try StripeCoding(dataChunks: 2, parityChunks: 1, stripeBytes: 4096)
    let before = try await fixture.write(content(100, seed: 1), coding)
    // The disk is unmounted: an empty directory is left.
    try fixture.files.rename("/disks/2", to: "/away")
    try fixture.files.createDirectories("/disks/2")
    let during = try await fixture.write(content(100, seed: 2), coding, index: 1)
    #expect(during.dataChunks == 1 && during.spareChunks == 1 && !during.disks.contains(DiskNumber(2)))
    for _ in 1...3 { await fixture.store.checkDisks() }
    #expect(fixture.store.disks[1].state == .offline)
    #expect(try fixture.files.list("/disks/2").isEmpty)
    #expect(try await fixture.store.read(before).content == content(100, seed: 1))
    #expect(try await fixture.store.check(before, .quick).map(\.kind) == [.diskOffline])
    #expect(try await fixture.store.repair(before, replacesOffline: false) == before)
    try fixture.files.removeDirectory("/disks/2")
    try fixture.files.rename("/away", to: "/disks/2")
    await fixture.store.checkDisks()
    #expect(fixture.store.disks[1].state == .online)
    let repaired = try await fixture.store.recode(during, version: 2, stripeBytes: 4096)
    #expect(repaired.dataChunks == 2 && repaired.spareChunks == 1 && repaired.checksum == during.checksum)
    for stripe in [before, repaired] { #expect(try await fixture.store.check(stripe, .deep).isEmpty) }
  }

  @Test func `a repair does not give up the chunk of a disk that was just unmounted`() async throws {
    let fixture = try await StoreFixture(disks: 6)
    let stripe = try await fixture.write(content(100), .fourPlusTwo)
    try fixture.files.rename("/disks/2", to: "/away")
    try fixture.files.createDirectories("/disks/2")
    #expect(try await fixture.store.repair(stripe, replacesOffline: false) == stripe)
  }

  @Test func `a stripe is refused if not even one data chunk fits with its parity`() async throws {
    let fixture = try await StoreFixture(disks: 2)
    await #expect(throws: ChunkError.placement(.tooFewDisks(needed: 3, available: 2))) {
      try await fixture.write(content(100), .fourPlusTwo)
    }
  }

  @Test(arguments: [false, true])
  func `a full disk does not cost new stripes their parity`(isKnownBefore: Bool) async throws {
    let files = SimulatedFileSystem()
    let fixture = try await StoreFixture(disks: 6, files: files) {
      if isKnownBefore { $0.disks[2].minFreeBytes = 1 << 60 }
    }
    files.faults.add(FaultRule(.fail(.noSpace), on: [.write], of: .inside("/disks/3")))
    let stripe = try await fixture.write(content(100), .fourPlusTwo)
    #expect(stripe.dataChunks == 3 && stripe.policyDataChunks == 4 && stripe.spareChunks == 2)
    #expect(try await fixture.store.check(stripe, .deep).isEmpty)
    #expect(fixture.salvaged.scan(topDirectory: 434).files.flatMap(\.stripes) == [stripe])
    // Nothing is left of the wider attempt.
    await fixture.store.remove([stripe])
    for disk in 1...6 { #expect(try files.list(FilePath("/disks/\(disk)/434")).isEmpty) }
  }

  @Test func `a disk that returns with corrupt chunks takes no writes`() async throws {
    let files = SimulatedFileSystem()
    let fixture = try await StoreFixture(disks: 3, files: files)
    let coding = try StripeCoding(dataChunks: 2, parityChunks: 1, stripeBytes: 4096)
    for number in 0..<500 { _ = try await fixture.write(content(100), coding, path: "/\(number)") }
    let marker = FaultRule(.fail(.inputOutput), of: .path("/disks/1/.wormfs_disk.json"))
    let rule = files.faults.add(marker)
    for _ in 1...3 { await fixture.store.checkDisks() }
    files.faults.remove(rule)
    files.faults.add(
      FaultRule(.flippedBits(150..<200, mask: 1), on: [.read], of: .inside("/disks/1")))
    await fixture.store.checkDisks()
    #expect(fixture.store.disks[0].state == .offline)
    files.faults.removeAll()
    await fixture.store.checkDisks()
    #expect(fixture.store.disks[0].state == .online)
  }

  @Test(arguments: 1...UInt64(TestLength.isLong ? 10 : 3))
  func `random faults never give wrong content`(seed: UInt64) async throws {
    let files = SimulatedFileSystem(seed: seed)
    let fixture = try await StoreFixture(disks: 8, files: files)
    let random = SeededRandom(seed: seed)
    files.faults.add(FaultRule(.fail(.inputOutput), on: [.read, .write, .open], at: .probability(0.03)))
    files.faults.add(FaultRule(.flippedBits(10..<400, mask: 4), on: [.read], at: .probability(0.05)))
    files.faults.add(FaultRule(.shortRandomly, at: .probability(0.2)))
    var stripes: [(StoredStripe, ByteBuffer)] = []
    var reads = 0
    for index in 0..<100 as Range<UInt64> {
      let content = content(1 + Int(random.next(below: 3000)), seed: index)
      do throws(ChunkError) {
        let stripe = try await fixture.store.write(
          [content], of: fixture.newStripe(.fourPlusTwo, index: index))
        stripes.append((stripe, content))
      } catch {
        // Disks may fail in all attempts.
      }
      guard let (stripe, expected) = stripes.last else { continue }
      do throws(ChunkError) {
        #expect(try await fixture.store.read(stripe).content == expected)
        reads += 1
      } catch {
        // Too many chunks may be unreadable at one time.
      }
      if index % 10 == 9 { await fixture.store.checkDisks() }
    }
    #expect(reads > 20)
    files.faults.removeAll()
    for _ in 1...2 { await fixture.store.checkDisks() }
    for (stripe, expected) in stripes {
      #expect(try await fixture.store.read(stripe).content == expected, "seed \(seed)")
    }
  }

  // MARK: Full disks

  @Test(.enabled(if: SmallDisk.isPossible, "needs root and the right to mount"))
  func `a disk that fills up is left out, and its chunks are read`() async throws {
    try await SmallDisk.withMounted(bytes: 1 << 20) { path in
      let folder = try TemporaryFolder()
      let fixture = try await StoreFixture(
        disks: 4, files: LocalFileSystem(), root: FilePath(folder.path)
      ) {
        $0.disks[0].path = FilePath(path)
        $0.placement.prefersMoreSpace = false
      }
      let coding = try StripeCoding(dataChunks: 2, parityChunks: 1, stripeBytes: 128 << 10)
      var stripes: [StoredStripe] = []
      for index in 0..<40 as Range<UInt64> {
        stripes.append(try await fixture.write(content(128 << 10, seed: index), coding, index: index))
      }
      #expect(stripes.allSatisfy { $0.lostChunks.isEmpty })
      #expect(stripes[0].disks.contains(DiskNumber(1)) || stripes[1].disks.contains(DiskNumber(1)))
      #expect(stripes.suffix(5).allSatisfy { !$0.disks.contains(DiskNumber(1)) })
      for stripe in stripes {
        let read = try await fixture.store.read(stripe)
        #expect(read.content == content(128 << 10, seed: stripe.index) && read.damage.isEmpty)
      }
      #expect(fixture.store.disks[0].state == .online)
      // Removed chunks make space.
      await fixture.store.remove(stripes)
      await fixture.store.checkDisks()
      let after = try await fixture.write(content(128 << 10), coding, index: 50)
      #expect(try await fixture.store.check(after, .deep).isEmpty)
    }
  }
}
