import Core
import Disk
import Observability
import Runtime
import SimulatedDisk
import TestKit
import Testing

@testable import Chunks

@Suite("Packs") struct PackTests {
  private static let root = FilePath("/disk")

  private static func disk(capacityBytes: Int = 64 << 20) throws -> SimulatedFileSystem {
    let files = SimulatedFileSystem(capacityBytes: capacityBytes)
    try files.createDirectories(root / "001")
    try files.replace(atomically: root / DiskMarker.fileName, with: ByteBuffer("{}"))
    return files
  }

  private static func open(_ files: any FileSystem, locatorsFrom chunks: Int = 8192) -> ChunkPacks {
    ChunkPacks(
      onDisk: root, files: files, unsynced: UnsyncedFiles(), locatorChunksMinimum: chunks, time: ManualTime(),
      random: SeededRandom(seed: 1),
      log: .disabled)
  }

  private static func name(_ number: Int) -> ChunkFileName {
    ChunkFileName(
      folder: "001/\(UUID(high: 1, low: UInt64(number)).text(form: .compact)).",
      name: ChunkName(stripe: 0, chunk: 0))
  }

  private static func chunk(_ number: Int, bytes: Int = 1500, version: UInt64 = 0) throws -> ByteBuffer {
    let header = try ChunkHeader(
      chunkID: .max, stripeID: .max, fileID: UUID(high: 1, low: UInt64(number)), startOffset: 0,
      endOffset: UInt64(bytes),
      chunkIndex: 0, dataChunks: 1, parityChunks: 1, stripeChecksum: 0)
    return try ChunkFile(header: header, data: content(bytes, seed: UInt64(number) + version << 32)).encoded()
  }

  private static func write(_ bytes: ByteBuffer, as number: Int, to packs: ChunkPacks) throws {
    let name = try #require(PackedName(name(number)))
    _ = try packs.write(
      PackedChunk(name: name, bytes: bytes, modified: Timestamp(nanoseconds: 7)))
    try packs.unsynced.sync(try packs.files.open(root, [.read, .directory]), in: packs.files) {}
  }

  private static func maintain(_ packs: ChunkPacks, isShortOfSpace: Bool = false) throws {
    repeat { try packs.maintain(isShortOfSpace: isShortOfSpace) } while packs.needsMaintenance
  }

  private static func paths(_ suffix: String, in files: any FileSystem) throws -> [FilePath] {
    try files.list(root / "packs-v2").map(\.name).filter { $0.hasSuffix(suffix) }.sorted().map {
      root / "packs-v2" / $0
    }
  }

  private static func packBytes(in files: any FileSystem) throws -> Int {
    try paths(".pack", in: files).reduce(0) { $0 + (try files.status(of: $1).bytes) }
  }

  private static func flip(_ offset: Int, of path: FilePath, in files: any FileSystem) throws {
    let file = try files.open(path, [.read, .write])
    var byte = ByteBuffer()
    try file.read(exactly: 1, into: &byte, at: offset)
    try file.write(ByteBuffer([byte[0] ^ 4]), at: offset)
  }

  @Test("A power cut while writing, sealing or reclaiming loses no chunk, and shows no torn one")
  func powerCut() throws {
    // It takes several steps to reclaim the first pack.
    let chunks = try (0..<18).map { try Self.chunk($0, bytes: 60_000) }
    let removed = Array(stride(from: 0, to: 14, by: 2))
    let start = try Self.disk()
    let earlier = Self.open(start)
    for number in 0..<17 { try Self.write(chunks[number], as: number, to: earlier) }
    for run in CrashExplorer(of: start) {
      var written = 17
      try run.attempt {
        let packs = Self.open(run.files)
        try Self.write(chunks[17], as: 17, to: packs)
        written += 1
        try packs.punchHoles(for: try packs.remove(removed.map(Self.name)))
        try Self.maintain(packs)
        #expect(try Self.packBytes(in: run.files) == 11 * (chunks[0].count + Pack.recordHeaderBytes))
      }
      for survivor in run.survivors(random: 2) {
        try Self.maintain(Self.open(survivor.files))
        let packs = Self.open(survivor.files.afterCrash(.nothing))
        for (number, chunk) in chunks.enumerated() {
          let found = try packs.read(Self.name(number))?.bytes
          let isTorn = found == nil && number >= written
          // The index may still name a record that is a hole by now. Nothing refers to that chunk.
          #expect(found == chunk || isTorn || removed.contains(number), "chunk \(number), \(survivor)")
        }
      }
    }
  }

  @Test("A flipped bit costs at most one chunk", arguments: [".pack", ".index", ".removed"], [false, true])
  func flippedBit(suffix: String, losesIndex: Bool) throws {
    let start = try Self.disk()
    let chunks = try (0..<5).map { try Self.chunk($0, bytes: 10) }
    let earlier = Self.open(start)
    for (number, chunk) in chunks.enumerated() { try Self.write(chunk, as: number, to: earlier) }
    try earlier.remove([Self.name(4)])
    try Self.maintain(Self.open(start))
    let path = try #require(try Self.paths(suffix, in: start).first)
    for offset in 0..<(try start.status(of: path).bytes) {
      let files = start.copy()
      try Self.flip(offset, of: path, in: files)
      if losesIndex { for index in try Self.paths(".index", in: files) { try files.remove(index) } }
      let packs = Self.open(files)
      let intact = try (0..<4).count { try packs.read(Self.name($0))?.bytes == chunks[$0] }
      #expect(intact >= (suffix == ".pack" ? 3 : 4), "at \(offset)")
    }
  }

  @Test("A chunk that a read finds intact is still there after a start", arguments: [false, true])
  func damagedRecord(isSealed: Bool) throws {
    let start = try Self.disk()
    let chunk = try Self.chunk(0, bytes: 10)
    try Self.write(chunk, as: 0, to: Self.open(start))
    if isSealed { try Self.maintain(Self.open(start)) }
    let path = try Self.paths(".pack", in: start)[0]
    for offset in 0..<Pack.recordHeaderBytes + chunk.count {
      let files = start.copy()
      let packs = Self.open(files)
      try packs.check {}
      try Self.flip(offset, of: path, in: files)
      let found = try #require(try packs.read(Self.name(0))).bytes
      #expect((found == chunk) == (offset < Pack.recordHeaderBytes))
      guard case .success = Result(catching: { try ChunkFile(parsing: found) }) else { continue }
      let later = files.afterCrash(.nothing)
      for index in try Self.paths(".index", in: later) { try later.remove(index) }
      #expect(try Self.open(later).read(Self.name(0))?.bytes == found, "at \(offset)")
    }
  }

  @Test("A damaged record counts as missing while its disk cannot take a new one")
  func damagedRecordOnFullDisk() throws {
    let files = try Self.disk(capacityBytes: 1 << 20)
    let chunk = try Self.chunk(0, bytes: 60_000)
    let packs = Self.open(files)
    try Self.write(chunk, as: 0, to: packs)
    try Self.flip(8, of: try Self.paths(".pack", in: files)[0], in: files)
    let filler = content(Int(try files.space(at: Self.root).availableBytes) - 20_000, seed: 1)
    try files.replace(atomically: Self.root / "filler", with: filler)
    #expect(try packs.read(Self.name(0)) == nil)
    try files.remove(Self.root / "filler")
    #expect(try packs.read(Self.name(0))?.bytes == chunk)
  }

  @Test("A damaged record does not hide an intact file") func damagedRecordAndFile() throws {
    let files = try Self.disk()
    let chunk = try Self.chunk(0)
    let packs = Self.open(files)
    try Self.write(chunk, as: 0, to: packs)
    try Self.flip(1000, of: try Self.paths(".pack", in: files)[0], in: files)
    try files.replace(atomically: Self.root / Self.name(0).path, with: chunk)
    #expect(try packs.read(Self.name(0)) == nil)
  }

  @Test("Content that looks like a record is not taken for one") func recordInContent() throws {
    let files = try Self.disk()
    var forged = ByteBuffer()
    let victim = PackedChunk(
      name: try #require(PackedName(Self.name(0))), bytes: ByteBuffer("forged"),
      modified: Timestamp(nanoseconds: 0))
    Pack(number: 1, salt: 0).append(victim, to: &forged)
    let packs = Self.open(files)
    try Self.write(try Self.chunk(0), as: 0, to: packs)
    let start = try Self.packBytes(in: files)
    try Self.write(forged, as: 1, to: packs)
    try Self.flip(start, of: try Self.paths(".pack", in: files)[0], in: files)
    #expect(try Self.open(files).read(Self.name(0))?.bytes == Self.chunk(0))
  }

  private static let id = "0123456789abcdef0123456789abcdef"

  @Test(arguments: [
    ("001/\(id).", true), ("1000/\(id).", true), ("000/\(id).", false), ("0001/\(id).", false),
    ("1001/\(id).", false),
    ("01/\(id).", false), ("+01/\(id).", false), ("00a/\(id).", false), ("001/\(id)", false),
    ("001.\(id).", false),
    ("001/\(id.uppercased()).", false), ("001/\(id.dropLast())g.", false), ("001/\(id)0.", false),
    ("", false),
  ]) func `a name is packed only if it comes back the same`(folder: String, isPacked: Bool) {
    let name = ChunkFileName(folder: folder, name: ChunkName(stripe: 3, chunk: 1))
    #expect(PackedName(name)?.fileName == (isPacked ? name : nil))
  }

  @Test("The packs of release 0.1.0 move out of its sight", arguments: [false, true])
  func formerDirectory(hasBothDirectories: Bool) throws {
    let files = try Self.disk()
    let former = Self.root / PackDirectory.formerName
    let packs = Self.open(files)
    for number in 0..<2 {
      try Self.write(try Self.chunk(number), as: number, to: packs)
      packs.closeOpenPack()
    }
    if hasBothDirectories {
      let pack = try Self.paths(".pack", in: files)[0]
      try files.createDirectory(former)
      try files.rename(pack, to: former / pack.name)
    } else {
      try files.rename(packs.directory, to: former)
    }
    let upgraded = Self.open(files)
    for number in 0..<2 { #expect(try upgraded.read(Self.name(number))?.bytes == Self.chunk(number)) }
    #expect(try !files.exists(former))
  }

  @Test("A pack that was renamed is kept") func renamedPack() throws {
    let files = try Self.disk()
    let packs = Self.open(files)
    for number in 0..<4 { try Self.write(try Self.chunk(number, bytes: 60_000), as: number, to: packs) }
    let bytes = try Self.packBytes(in: files)
    try files.rename(try Self.paths(".pack", in: files)[0], to: Self.root / "packs-v2/1-1.pack")
    try Self.maintain(Self.open(files))
    #expect(try Self.packBytes(in: files) == bytes)
  }

  @Test("A disk without a free block reclaims the space of removed chunks", arguments: [8192, 8])
  func fullDisk(locatorsFrom chunks: Int) throws {
    let files = try Self.disk(capacityBytes: 6 << 20)
    let packs = Self.open(files, locatorsFrom: chunks)
    try Self.write(try Self.chunk(0, bytes: 20_000), as: 0, to: packs)
    try Self.maintain(packs)
    var count = 1
    let failure = #expect(throws: FileError.self) {
      while true {
        try Self.write(try Self.chunk(count, bytes: 20_000), as: count, to: packs)
        count += 1
        if count == 100 { try Self.seal(packs) }
      }
    }
    #expect(failure?.isOutOfSpace == true)
    let filler = try files.open(Self.root / "filler", [.write, .create])
    try filler.write(content(Int(try files.space(at: Self.root).availableBytes)), at: 0)
    let before = try Self.packBytes(in: files)
    try packs.remove(stride(from: 0, to: count, by: 10).map(Self.name))
    try Self.maintain(packs, isShortOfSpace: true)
    #expect(try Self.packBytes(in: files) <= before / 10 * 9 + 1000)
    let reopened = Self.open(files)
    for number in 0..<count {
      let expected = number.isMultiple(of: 10) ? nil : try Self.chunk(number, bytes: 20_000)
      #expect(try reopened.read(Self.name(number))?.bytes == expected)
    }
  }

  @Test(
    "Random changes and restarts agree with a dictionary",
    arguments: [(1, 8192), (2, 1), (3, 4), (4, 16)] as [(UInt64, Int)]) func model(
      seed: UInt64, locatorsFrom chunks: Int
    )
    throws
  {
    let files = try Self.disk()
    let random = SeededRandom(seed: seed)
    var packs = Self.open(files, locatorsFrom: chunks)
    var expected = [Int: ByteBuffer]()
    for step in UInt64(0)..<(TestLength.isLong ? 5000 : 750) {
      let number = Int(random.next(below: 60))
      switch random.next(below: 20) {
      case 0: packs = Self.open(files, locatorsFrom: chunks)
      case 1...3: try packs.maintain(isShortOfSpace: step.isMultiple(of: 2))
      case 4: try Self.maintain(packs)
      case 5...10:
        try packs.remove([Self.name(number)])
        expected[number] = nil
      default:
        let chunk = try Self.chunk(number, bytes: Int(random.next(below: 30_000)) + 1, version: step)
        try Self.write(chunk, as: number, to: packs)
        expected[number] = chunk
      }
      #expect(try packs.read(Self.name(number))?.bytes == expected[number])
      #expect(try Set(packs.names(inTopDirectory: 1)) == Set(expected.keys.map(Self.name)))
    }
    try packs.remove(expected.keys.map(Self.name))
    try Self.maintain(packs)
    #expect(try files.list(Self.root / "packs-v2").map(\.name) == ["reserve"])
  }

  // MARK: Locators

  private static func seal(_ packs: ChunkPacks, with numbers: Range<Int> = 0..<0) throws {
    for number in numbers { try write(try chunk(number, bytes: 10), as: number, to: packs) }
    packs.closeOpenPack()
    try maintain(packs)
  }

  private static func chunksInMemory(of packs: ChunkPacks) -> Int {
    packs.state.withLock { $0.table.records(of: PackedName.all(inTopDirectory: 1)).count }
  }

  private static func intact(_ numbers: Range<Int>, in packs: ChunkPacks) throws -> [Int] {
    try numbers.filter { try packs.read(name($0))?.bytes == chunk($0, bytes: 10) }
  }

  @Test("A start reads and keeps no more for 30 times as many chunks, and a lookup reads one more page")
  func growth() throws {
    let costs = try [160, 4800].map { count in
      let start = try Self.disk()
      let earlier = Self.open(start, locatorsFrom: 100)
      for numbers in [0..<count, count..<2 * count] { try Self.seal(earlier, with: numbers) }
      try earlier.remove((0..<count / 4).map(Self.name))
      let files = start.copy()
      func bytesRead() -> Int {
        files.faults.record.filter { $0.operation == .read }.compactMap(\.length).reduce(0, +)
      }
      let packs = Self.open(files)
      try packs.check {}
      let atStart = bytesRead()
      #expect(try packs.read(Self.name(count + 1)) != nil)
      let cost = (start: atStart, lookup: bytesRead() - atStart)
      #expect(Self.chunksInMemory(of: earlier) == 0 && Self.chunksInMemory(of: packs) == 0)
      #expect(try packs.names(inTopDirectory: 1) == (count / 4..<2 * count).map(Self.name))
      // The removals from before the start count towards the third.
      let bytes = try Self.packBytes(in: files)
      try packs.remove((count / 4..<count / 5 * 2).map(Self.name))
      #expect(packs.state.withLock { $0.table.nextToReclaim(isShortOfSpace: false) } != nil)
      #expect(packs.state.withLock { $0.table.packs.values.reduce(0) { $0 + $1.liveBytes } } == bytes / 5 * 4)
      return cost
    }
    #expect(costs[1].start == costs[0].start && costs[1].lookup == costs[0].lookup + PackLocator.pageBytes)
  }

  @Test(
    "A power cut while locators are merged or their packs are reclaimed loses no chunk, and leaves none that cannot be removed"
  )
  func powerCutWithLocators() throws {
    let start = try Self.disk()
    let earlier = Self.open(start, locatorsFrom: 4)
    try Self.seal(earlier, with: 0..<12)
    for number in 12..<20 { try Self.write(try Self.chunk(number, bytes: 10), as: number, to: earlier) }
    for run in CrashExplorer(of: start) {
      try run.attempt {
        let packs = Self.open(run.files, locatorsFrom: 4)
        try Self.maintain(packs)
        #expect(try Self.paths(".locator", in: run.files).count == 1 && Self.chunksInMemory(of: packs) == 0)
        try packs.remove((0..<6).map(Self.name))
        try Self.maintain(packs)
      }
      for survivor in run.survivors(random: 2) {
        let packs = Self.open(survivor.files, locatorsFrom: 4)
        #expect(try Self.intact(6..<20, in: packs).count == 14, "\(survivor)")
        try Self.maintain(packs)
        #expect(
          try Self.intact(6..<20, in: Self.open(survivor.files.afterCrash(.nothing))).count == 14,
          "\(survivor)")
        try packs.remove((0..<20).map(Self.name))
        #expect(try packs.names(inTopDirectory: 1).isEmpty, "\(survivor)")
        try Self.maintain(packs)
        #expect(
          try [".pack", ".locator", ".new"].flatMap { try Self.paths($0, in: survivor.files) } == [],
          "\(survivor)")
      }
    }
  }

  @Test(
    "A damaged or missing locator costs no chunk, and is made again",
    arguments: ["start", "read", "removal", "merge"])
  func damagedLocator(foundBy finder: String) throws {
    let start = try Self.disk()
    for numbers in [0..<70, 70..<110] { try Self.seal(Self.open(start, locatorsFrom: 2), with: numbers) }
    let path = try #require(try Self.paths(".locator", in: start).first)
    let end = try start.status(of: path).bytes
    for offset in [nil, 5, 5000, 8200] + (finder == "start" ? [end - 40, end - 8] : []) as [Int?] {
      let files = start.copy()
      let packs = Self.open(files, locatorsFrom: 2)
      if finder != "start" { try packs.check {} }
      if let offset { try Self.flip(offset, of: path, in: files) } else { try files.remove(path) }
      if finder == "removal" { try packs.remove([Self.name(0)]) }
      if finder == "merge" {
        for version in UInt64(2)..<70 {
          let name = ChunkFileName(
            folder: Self.name(0).folder, name: ChunkName(stripe: 0, chunk: 0, version: version))
          _ = try packs.write(
            PackedChunk(
              name: try #require(PackedName(name)), bytes: ByteBuffer("new"),
              modified: Timestamp(nanoseconds: 7)))
        }
        try Self.seal(packs)
      }
      let expected = Array((finder == "removal" ? 1 : 0)..<110)
      #expect(try Self.intact(0..<110, in: packs) == expected)
      // The first pack has got a locator during the load.
      #expect(Self.chunksInMemory(of: packs) <= 40)
      try Self.maintain(packs)
      let later = Self.open(files)
      #expect(try Self.intact(0..<110, in: later) == expected && Self.chunksInMemory(of: later) == 0)
      #expect(try Self.paths(".locator", in: files).count == 1)
    }
  }

  @Test("A store reads, repairs and scans packed chunks") func store() async throws {
    let files = SimulatedFileSystem()
    let coding = try StripeCoding(dataChunks: 2, parityChunks: 1, stripeBytes: 6000)
    func write(_ number: UInt64, to store: ChunkStore) async throws -> StoredStripe {
      let file = UUID(high: 1, low: number)
      let stripe = NewStripe(
        fileID: file, folder: FolderHash.prefix(for: file), index: 0, offset: 0, coding: coding)
      return try await store.write([content(6000, seed: number)], of: stripe)
    }
    let fixture = try await StoreFixture(disks: 3, files: files)
    let stripes = [try await write(0, to: fixture.store), try await write(1, to: fixture.store)]
    #expect(try stripes.allSatisfy { try !files.exists(fixture.path(0, of: $0)) })

    try files.removeTree("/disks/1/packs-v2")
    for (number, stripe) in stripes.enumerated() {
      #expect(try await fixture.store.check(stripe, .deep).count == 1)
      let repaired = try await fixture.store.repair(stripe)
      #expect(try await fixture.store.check(repaired, .deep).isEmpty)
      #expect(try await fixture.store.read(repaired).content == content(6000, seed: UInt64(number)))
    }
    await fixture.store.remove([stripes[0]])
    var found: [String] = []
    for try await batch in fixture.store.scan(DiskNumber(1)) { found += batch.map(\.folder) }
    #expect(found == [stripes[1].folder])
  }
}
