import Chunks
import Core
import Disk
import ErasureCoding
import Runtime
import SimulatedDisk
import Testing

/// Writing, reading, moving and removing stripes.
struct StoreTests {
  @Test(arguments: [1, 5, 4096, 300_000])
  func `a stripe is read as it was written`(bytes: Int) async throws {
    let fixture = try await StoreFixture()
    let content = content(bytes)
    let stripe = try await fixture.write(content, .fourPlusTwo)
    #expect(Set(stripe.disks.compactMap(\.self)).count == 6)
    #expect(stripe.shardBytes == (bytes + 3) / 4 && stripe.checksum == CRC32.checksum(of: content.readable))
    let read = try await fixture.store.read(stripe)
    #expect(read.content == content && read.damage.isEmpty)
    #expect(try await fixture.store.check(stripe, .deep).isEmpty)
  }

  @Test(arguments: [(2, 1), (3, 2), (4, 2)])
  func `any parity as many chunks may be missing or corrupt, and no more`(data: Int, parity: Int) async throws
  {
    let fixture = try await StoreFixture(disks: data + parity)
    let coding = try StripeCoding(dataChunks: data, parityChunks: parity, stripeBytes: 4096)
    let content = content(1001)
    var combinations = ShardCombinations(parity + 1, of: Array(0..<(data + parity)))
    var index: UInt64 = 0
    while let lost = combinations.next() {
      let stripe = try await fixture.write(content, coding, index: index)
      index += 1
      for (position, chunk) in lost.dropLast().enumerated() {
        if position % 2 == 0 {
          try fixture.files.remove(fixture.path(chunk, of: stripe))
        } else {
          try fixture.corrupt(chunk, of: stripe)
        }
      }
      let read = try await fixture.store.read(stripe)
      #expect(read.content == content, "\(lost)")
      // Parity is read only when data chunks are damaged.
      let needed = lost.dropLast().filter { $0 < data }
      #expect(Set(read.damage.map(\.chunk)).isSuperset(of: needed))
      try fixture.corrupt(lost[parity], of: stripe)
      await #expect(throws: ChunkError.self, "\(lost)") { try await fixture.store.read(stripe) }
    }
  }

  @Test func `every range of a stripe is read, also with damage`() async throws {
    let fixture = try await StoreFixture()
    let content = content(41)
    for isDamaged in [false, true] {
      let stripe = try await fixture.write(content, .fourPlusTwo, index: isDamaged ? 1 : 0)
      if isDamaged {
        try fixture.corrupt(1, of: stripe)
        try fixture.files.remove(fixture.path(3, of: stripe))
      }
      for start in stride(from: 0, through: 41, by: 3) {
        for end in stride(from: start, through: 41, by: 4) {
          let read = try await fixture.store.read(stripe, range: start..<end).content
          #expect(read == content.slice(from: start, count: end - start), "\(start)..<\(end)")
        }
      }
      await #expect(throws: ChunkError.self) { try await fixture.store.read(stripe, range: 0..<42) }
      await #expect(throws: ChunkError.self) { try await fixture.store.read(stripe, range: -1..<1) }
    }
  }

  @Test func `a range is read from the chunks that hold it`() async throws {
    let files = SimulatedFileSystem()
    let fixture = try await StoreFixture(files: files)
    let stripe = try await fixture.write(content(4000), .fourPlusTwo)
    let before = files.faults.calls
    _ = try await fixture.store.read(stripe, range: 1500..<1600)
    let opened = files.faults.record.filter { $0.number > before && $0.operation == .open }.map(\.path)
    #expect(try opened == [fixture.path(1, of: stripe)])
  }

  @Test func `content in pieces is written as one stripe, and in parallel if it is long`() async throws {
    let fixture = try await StoreFixture()
    let content = content(1 << 20)
    let pieces = [0..<1, 1..<300_000, 300_000..<1 << 20].map {
      content.slice(from: $0.lowerBound, count: $0.count)
    }
    let stripe = try await fixture.store.write(pieces, of: fixture.newStripe(.fourPlusTwo))
    #expect(try await fixture.store.read(stripe).content == content)
  }

  @Test func `invalid content and metadata are refused`() async throws {
    let fixture = try await StoreFixture()
    await #expect(throws: ChunkError.self) { try await fixture.write(ByteBuffer(), .fourPlusTwo) }
    await #expect(throws: ChunkError.self) { try await fixture.write(content((1 << 20) + 1), .fourPlusTwo) }
    let stripe = try await fixture.write(content(100), .fourPlusTwo)
    let changes: [(inout StoredStripe) -> Void] = [
      { $0.disks.removeLast() }, { $0.contentBytes = 101 }, { $0.contentBytes = -1 }, { $0.shardBytes = 0 },
      { $0.dataChunks = 0 }, { $0.dataChunks = .max }, { $0.parityChunks = -1 },
    ]
    for change in changes {
      var wrong = stripe
      change(&wrong)
      await #expect(throws: ChunkError.self, "\(wrong)") { try await fixture.store.read(wrong) }
      await #expect(throws: ChunkError.self, "\(wrong)") { try await fixture.store.check(wrong, .quick) }
      await #expect(throws: ChunkError.self, "\(wrong)") { try await fixture.store.repair(wrong) }
      await #expect(throws: ChunkError.self, "\(wrong)") { try await fixture.store.read(wrong, range: 0..<1) }
    }
  }

  @Test func `a new version leaves the old one in place`() async throws {
    let fixture = try await StoreFixture()
    let old = try await fixture.write(content(100, seed: 1), .fourPlusTwo)
    let new = try await fixture.write(content(90, seed: 2), .fourPlusTwo, version: 2)
    #expect(old.filePath(ofChunk: 3).hasSuffix("/chunk_0_3.dat"))
    #expect(new.filePath(ofChunk: 3).hasSuffix("/chunk_0_3.2.dat"))
    #expect(try await fixture.store.read(old).content == content(100, seed: 1))
    await fixture.store.remove([old])
    #expect(try await fixture.store.read(new).content == content(90, seed: 2))
    await #expect(throws: ChunkError.self) { try await fixture.store.read(old) }
  }

  @Test func `the metadata of another write does not fit`() async throws {
    let fixture = try await StoreFixture()
    let stripe = try await fixture.write(content(100, seed: 1), .fourPlusTwo)
    let changes: [(inout StoredStripe) -> Void] = [
      { $0.checksum ^= 1 }, { $0.offset = 1 }, { $0.contentBytes = 99 }, { $0.fileID = .max },
    ]
    for change in changes {
      var wrong = stripe
      change(&wrong)
      await #expect(throws: ChunkError.self, "\(wrong)") { try await fixture.store.read(wrong) }
      #expect(try await !fixture.store.check(wrong, .shallow).isEmpty)
    }
  }

  // MARK: Folders

  @Test(arguments: [true, false])
  func `removing a file leaves nothing`(hasFolder: Bool) async throws {
    let fixture = try await StoreFixture()
    var stripes: [StoredStripe] = []
    for index in 0..<100 as Range<UInt64> {
      var stripe = fixture.newStripe(.fourPlusTwo, index: index)
      if !hasFolder { stripe.folder = FolderHash.prefix(for: stripe.fileID) }
      stripes.append(try await fixture.store.write([content(10)], of: stripe))
    }
    #expect(try await fixture.store.read(stripes[7]).content == content(10))
    if hasFolder {
      try await fixture.store.writeIndex(
        of: stripes[0].fileID, fileBytes: 1000, stripes: stripes)
    }
    await fixture.store.remove(stripes)
    let directory = try #require(stripes[0].folder.split(separator: "/").first)
    for number in 1...6 { #expect(try fixture.files.list(FilePath("/disks/\(number)/\(directory)")).isEmpty) }
    // Nothing to remove is no error.
    await fixture.store.remove(stripes)
  }

  @Test func `a folder of another file is refused, and its chunks stay`() async throws {
    let fixture = try await StoreFixture()
    let stripe = try await fixture.write(content(10), .fourPlusTwo)
    var other = fixture.newStripe(.fourPlusTwo)
    other.fileID = .max
    await #expect(throws: ChunkError.folderTaken(stripe.folder, by: stripe.fileID)) {
      try await fixture.store.write([content(20)], of: other)
    }
    #expect(try await fixture.store.check(stripe, .deep).isEmpty)
    other.folder = FolderHash(ofPath: "/a").folder(collision: 1)
    let stored = try await fixture.store.write([content(20)], of: other)
    #expect(try await fixture.store.read(stored).content == content(20))
  }

  @Test func `torn chunks of a crash are replaced`() async throws {
    let fixture = try await StoreFixture()
    let torn = try await fixture.write(content(100), .fourPlusTwo)
    for chunk in 0..<6 {
      let file = try fixture.files.open(fixture.path(chunk, of: torn), .write)
      try file.truncate(to: chunk * 30)
      try file.close()
    }
    await #expect(throws: ChunkError.self) { try await fixture.store.read(torn) }
    let stripe = try await fixture.write(content(100), .fourPlusTwo)
    #expect(try await fixture.store.check(stripe, .deep).isEmpty)
  }

  @Test func `an index lists the chunks of each disk`() async throws {
    let fixture = try await StoreFixture(disks: 7)
    var stripes: [StoredStripe] = []
    for index in 0..<3 as Range<UInt64> {
      stripes.append(try await fixture.write(content(1000), .fourPlusTwo, index: index))
    }
    for stripes in [stripes, [stripes[0], stripes[2]]] {
      try await fixture.store.writeIndex(
        of: stripes[0].fileID, fileBytes: 3000, stripes: stripes)
      for disk in fixture.store.disks {
        let expected = stripes.flatMap { stripe in
          stripe.disks.indices.filter { stripe.disks[$0] == disk.number }.map { (stripe, $0) }
        }
        if expected.isEmpty { continue }
        let index = try #require(
          try WormFSDirectory(disk.configuration.path, in: fixture.files).folder(stripes[0].folder).index)
        #expect(
          index.path == "/\(index.fileID)" && index.fileBytes == 3000 && index.entries.count == expected.count
        )
        for (stripe, chunk) in expected {
          let entry = try #require(index.entries[.init(stripe: stripe.index, chunk: chunk)])
          let path = try fixture.path(chunk, of: stripe)
          let bytes = try fixture.files.contents(of: path, bytesMaximum: 10_000)
          #expect(entry.fileName == path.name && entry.fileBytes == UInt64(bytes.count))
          #expect(try entry.checksum == ChunkFile(parsing: bytes).header.dataChecksum)
        }
      }
    }
  }

  // MARK: Moving

  @Test func `a drained disk is emptied, and gets no new chunks`() async throws {
    let fixture = try await StoreFixture(disks: 7)
    let store = fixture.store
    let drained = DiskNumber(2)
    var stripes: [StoredStripe] = []
    for index in 0..<10 as Range<UInt64> {
      stripes.append(try await fixture.write(content(1000), .fourPlusTwo, index: index))
    }
    #expect(stripes.contains { $0.disks.contains(drained) })
    store.setDraining(drained, true)
    for (index, stripe) in stripes.enumerated() {
      guard let chunk = stripe.disks.firstIndex(of: drained) else { continue }
      let moved = try await store.move(chunk: chunk, of: stripe)
      await store.sync()
      await store.remove(stripe, replacedBy: moved)
      #expect(Set(moved.disks.compactMap(\.self)).count == 6 && !moved.disks.contains(drained))
      stripes[index] = moved
    }
    for stripe in stripes { #expect(try await store.check(stripe, .deep).isEmpty) }
    #expect(try fixture.files.list("/disks/2/434").isEmpty)
    #expect(try await !fixture.write(content(9), .fourPlusTwo, index: 11).disks.contains(drained))
    try store.removeDisk(drained)
    #expect(try await store.read(stripes[0]).content == content(1000))
  }

  @Test func `a chunk does not move to a disk that holds the stripe, or when it is damaged`() async throws {
    let fixture = try await StoreFixture(disks: 7)
    let stripe = try await fixture.write(content(1000), .fourPlusTwo)
    let other = try #require(stripe.disks[1])
    await #expect(throws: ChunkError.placement(.severalChunks(on: other))) {
      try await fixture.store.move(chunk: 0, of: stripe, to: other)
    }
    let free = try #require(fixture.store.disks.map(\.number).first { !stripe.disks.contains($0) })
    try fixture.corrupt(0, of: stripe)
    await #expect(throws: ChunkError.self) { try await fixture.store.move(chunk: 0, of: stripe, to: free) }
    let moved = try await fixture.store.move(chunk: 1, of: stripe, to: free)
    #expect(moved.disks[1] == free)
  }

  @Test func `a disk is added while the store is in use`() async throws {
    let fixture = try await StoreFixture(disks: 6)
    let stripe = try await fixture.write(content(100), .fourPlusTwo)
    try fixture.store.removeDisk(try #require(stripe.disks[5]))
    try await fixture.store.add(
      DiskConfiguration(number: DiskNumber(7), id: "new", path: "/disks/7", minFreeBytes: 0))
    try await fixture.store.initialize(DiskNumber(7))
    let repaired = try await fixture.store.repair(stripe)
    #expect(repaired.lostChunks.isEmpty && repaired.disks[5] == DiskNumber(7))
    #expect(try await fixture.store.check(repaired, .deep).isEmpty)
  }
}
