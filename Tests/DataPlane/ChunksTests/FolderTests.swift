import Chunks
import Core
import Disk
import JSON
import Runtime
import SimulatedDisk
import Testing

/// Folder hashes, folders and index files.
struct FolderTests {
  // MARK: Hashes

  @Test(arguments: [
    ("/test/file1.txt", "00010knz3p"), ("/test/file2.txt", "0001ii6vmt"),
    ("/home/user/documents/file.txt", "00017rtfsb"), ("", "0000000000"),
  ])
  func `hashes of version 1, all in one directory`(path: String, hash: String) {
    #expect(FolderHash(ofPath: path, layout: .version1).folder() == "430/\(hash)")
  }

  @Test(arguments: [
    ("/test/file1.txt", "286/9nq0j57n2z"), ("/test/file2.txt", "053/lo8xhjvxk1"), ("/a", "434/by5eb58eil"),
  ])
  func `hashes of version 2`(path: String, folder: String) {
    let hash = FolderHash(ofPath: path)
    #expect(hash.folder() == folder)
    #expect(hash.folder(collision: 2) == folder + "-2")
  }

  @Test func `the prefix of a file without a folder`() {
    let prefix = FolderHash.prefix(for: UUID(high: 1, low: 2))
    #expect(prefix.hasSuffix("/00000000000000010000000000000002."))
    #expect(1...1000 ~= Int(prefix.prefix { $0 != "/" }) ?? 0)
  }

  @Test(arguments: [FolderLayout.version1, .version2])
  func `hashes depend on the path alone, and differ`(layout: FolderLayout) {
    let paths = ["/a", "/b", "/a/b", "/test/file.txt", "/test/file2.txt", "/ä", "/a ", "/A"]
    let hashes = paths.map { FolderHash(ofPath: $0, layout: layout) }
    #expect(hashes == paths.map { FolderHash(ofPath: $0, layout: layout) })
    #expect(Set(hashes).count == paths.count)
    #expect(hashes.allSatisfy { $0.text.utf8.count == 10 && 1...1000 ~= $0.topDirectory })
  }

  @Test func `no collisions in families of similar paths`() {
    func padded(_ number: Int, _ digits: Int) -> String {
      String(String(repeating: "0", count: digits).dropFirst("\(number)".count)) + "\(number)"
    }
    let families = [
      (0..<1000).map { "/data/file_\(padded($0, 4)).txt" },
      (1...31).map { "/logs/2024-01-\(padded($0, 2)).log" },
      (0..<100).map { "/backup/db_backup_\($0).sql" }, (0..<100).map { "/photos/IMG_\(padded($0, 4)).jpg" },
    ]
    for layout in [FolderLayout.version1, .version2] {
      for family in families {
        #expect(Set(family.map { FolderHash(ofPath: $0, layout: layout).text }).count == family.count)
      }
    }
  }

  @Test func `100 000 paths fill all 1000 directories`() {
    var counts = [Int](repeating: 0, count: 1001)
    for number in 0..<100_000 { counts[FolderHash(ofPath: "/d\(number % 317)/f\(number)").topDirectory] += 1 }
    #expect(counts[0] == 0)
    // Five standard deviations around 100.
    #expect(counts.dropFirst().allSatisfy { 50...150 ~= $0 })
  }

  @Test func `digits of base 36`() {
    for (number, digits) in [(0, "0"), (1, "1"), (35, "z"), (36, "10"), (1295, "zz")] {
      #expect(String(number, radix: 36) == digits)
    }
    #expect(FolderHash(ofPath: "", layout: .version1).text == "0000000000")
  }

  // MARK: Indexes

  private static let now = Timestamp(nanoseconds: 1_700_000_000_000_000_005)

  private static func entry(_ bytes: UInt64, _ name: String = "chunk.dat") -> ChunkIndex.Entry {
    ChunkIndex.Entry(fileBytes: bytes, checksum: 7, fileName: name, created: now)
  }

  private static func index(_ path: String = "/a", chunks: [UInt64] = []) -> ChunkIndex {
    var index = ChunkIndex(fileID: UUID(high: 1, low: 2), path: path, fileBytes: 10, now: now)
    for (number, bytes) in chunks.enumerated() {
      index.add(entry(bytes), as: .init(stripe: UInt64(number / 6), chunk: number % 6), now: now)
    }
    return index
  }

  @Test func `entries of an index`() throws {
    var index = Self.index(chunks: [256])
    let id = ChunkIndex.ChunkID(stripe: 0, chunk: 0)
    #expect(index.statistics.chunks == 1 && index.entries[id] == Self.entry(256))
    #expect(index.remove(id, now: Self.now) == Self.entry(256))
    #expect(index.entries.isEmpty && index.statistics.bytes == 0)
    #expect(index.remove(id, now: Self.now) == nil)
  }

  @Test func `totals do not fall below zero`() {
    var statistics = ChunkIndex.Statistics(updated: Self.now)
    for bytes in [100, 200] as [UInt64] { statistics.add(bytes) }
    statistics.remove(100)
    #expect(statistics.chunks == 1 && statistics.bytes == 200)
    statistics.remove(300)
    #expect(statistics.chunks == 0 && statistics.bytes == 0)
  }

  @Test func `an index is equal when read`() throws {
    var index = Self.index("/a \"quoted\" ü", chunks: [512, 512, 1, 2, 3, 4, 5, 6])
    var verified = Self.entry(9, "other name")
    verified.lastVerified = Timestamp(nanoseconds: 1)
    index.add(verified, as: .init(stripe: 0, chunk: 0), now: Self.now)
    let read = try ChunkIndex(parsing: index.encoded())
    #expect(read == index)
    #expect(read.statistics.chunks == 8 && read.statistics.bytes == 9 + 512 + 21)
  }

  @Test func `an index has the members that WormFS writes`() throws {
    let json = try JSONValue(parsing: Self.index(chunks: [92]).encoded().readable)
    let id = "00000000-0000-0001-0000-000000000002"
    let time: JSONValue = ["secs_since_epoch": 1_700_000_000, "nanos_since_epoch": 5]
    #expect(json["file_id"]?.string == id && json["created_at"] == time && json["modified_at"] == time)
    #expect(json["folder_stats"] == ["chunk_count": 1, "total_size": 92, "last_updated": time])
    #expect(
      json["chunks"] == [
        "\(id):0:0": [
          "chunk_id": ["file_id": .string(id), "stripe_index": 0, "chunk_index": 0],
          "stripe_id": ["file_id": .string(id), "stripe_index": 0], "size": 92, "checksum": 7,
          "chunk_filename": "chunk.dat", "created_at": time, "last_verified": nil,
        ]
      ])
  }

  @Test(arguments: [
    "", "[]", "{}", #"{"file_id": "x", "file_path": "", "file_size": 0}"#,
    #"{"file_id": "00000000-0000-0001-0000-000000000002", "file_path": "", "file_size": -1}"#,
    #"{"file_id": "00000000-0000-0001-0000-000000000002", "file_path": "", "file_size": 1, "chunks": {"a": {}}}"#,
    #"{"file_id": "00000000-0000-0001-0000-000000000002", "file_path": "", "file_size": 1} x"#,
  ])
  func `a malformed index is refused`(text: String) {
    #expect(throws: ChunkIndexError.self) { try ChunkIndex(parsing: ByteBuffer(text)) }
  }

  @Test func `an index cannot name files outside of its folder`() {
    var index = Self.index()
    index.add(Self.entry(1, "../../other"), as: .init(stripe: 0, chunk: 0), now: Self.now)
    #expect(throws: ChunkIndexError.self) { try ChunkIndex(parsing: index.encoded()) }
  }

  // MARK: Folders

  /// Each stripe has one chunk on each of two disks, of which the first is examined.
  private struct Disk {
    let fixture: StoreFixture
    let folders: WormFSDirectory

    init() async throws {
      fixture = try await StoreFixture(disks: 2)
      folders = WormFSDirectory("/disks/1", in: fixture.files)
    }

    @discardableResult
    func store(_ path: String, stripes count: UInt64) async throws -> [StoredStripe] {
      let coding = try StripeCoding(dataChunks: 1, parityChunks: 1, stripeBytes: 512)
      var stripes: [StoredStripe] = []
      for index in 0..<count {
        stripes.append(try await fixture.write(content(512), coding, index: index, path: path))
      }
      try await writeIndex(stripes)
      return stripes
    }

    func writeIndex(_ stripes: [StoredStripe]) async throws {
      try await fixture.store.writeIndex(of: stripes[0].fileID, fileBytes: 0, stripes: stripes)
    }

    func index(_ folder: String) throws -> ChunkIndex { try #require(try folders.folder(folder).index) }
  }

  @Test func `the life of a folder`() async throws {
    let disk = try await Disk()
    var stripes = try await disk.store("/a", stripes: 6)
    let folder = stripes[0].folder
    let bytes = try disk.fixture.files.status(of: try disk.fixture.path(0, of: stripes[0])).bytes
    #expect(try disk.index(folder).statistics.chunks == 6 && disk.index(folder).statistics.bytes == 6 * bytes)
    await disk.fixture.store.remove([stripes.remove(at: 3)])
    try await disk.writeIndex(stripes)
    #expect(try disk.index(folder).statistics.chunks == 5)
    await disk.fixture.store.remove(stripes)
    #expect(try disk.folders.folders() == [])
    #expect(try disk.fixture.files.exists(disk.folders.root / FilePath(folder).parent.string))
  }

  @Test func `folders and totals of a disk`() async throws {
    let disk = try await Disk()
    #expect(try disk.folders.folders() == [])
    let files: [String: UInt64] = ["/1": 3, "/2": 2, "/3/4": 5]
    for (path, stripes) in files { try await disk.store(path, stripes: stripes) }
    #expect(try disk.folders.folders() == files.keys.map { FolderHash(ofPath: $0).folder() }.sorted())
    let indexes = try disk.folders.folders().map(disk.index)
    #expect(indexes.map(\.statistics.chunks).sorted() == files.values.sorted())
    #expect(disk.fixture.store.diskStatistics.availableBytes > 0)
  }

  @Test func `an index keeps any file names`() throws {
    var index = Self.index(chunks: [])
    let names = ["chunk_0_0.dat", "data.bin", "a b", "x.tmp"]
    for (number, name) in names.enumerated() {
      index.add(Self.entry(512, name), as: .init(stripe: 0, chunk: number), now: Self.now)
    }
    #expect(Set(try ChunkIndex(parsing: index.encoded()).entries.values.map(\.fileName)) == Set(names))
  }

  @Test func `a missing folder has no index, and its removal is no error`() async throws {
    let disk = try await Disk()
    let stripes = try await disk.store("/a", stripes: 1)
    for _ in 0..<2 { await disk.fixture.store.remove(stripes) }
    let folder = try disk.folders.folder(stripes[0].folder)
    #expect(folder.index == nil && folder.stripes.isEmpty)
    #expect(disk.fixture.store.diskStatistics.online == 2)
  }

  @Test func `a folder that is written twice stays one`() async throws {
    let disk = try await Disk()
    for _ in 0..<2 { try await disk.store("/a", stripes: 1) }
    #expect(try disk.folders.folders() == ["434/by5eb58eil"])
    #expect(try disk.index("434/by5eb58eil").statistics.chunks == 1)
  }

  @Test func `files with equal hashes have different folders`() async throws {
    let disk = try await Disk()
    try await disk.store("/a", stripes: 1)
    #expect(try await disk.fixture.store.unusedFolder(for: "/a", except: []) == "434/by5eb58eil-1")
    #expect(
      try await disk.fixture.store.unusedFolder(for: "/a", except: ["434/by5eb58eil-1"]) == "434/by5eb58eil-2"
    )
  }

  @Test func `the root and the top directories`() async throws {
    let files = SimulatedFileSystem()
    #expect(try await StoreFixture(disks: 1, files: files, isNew: false).store.diskStatistics.online == 0)
    #expect(try !files.exists("/disks/1"))
    _ = try await StoreFixture(disks: 1, files: files)
    let names = try files.list("/disks/1").filter { $0.kind == .directory }.map(\.name)
    #expect(names.first == "001" && names.contains("010") && names.contains("1000") && names.count == 1000)
  }
}
