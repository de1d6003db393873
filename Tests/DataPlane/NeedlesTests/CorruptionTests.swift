import Core
import Disk
import Needles
import Runtime
import SimulatedDisk
import Testing

/// Volumes after crashes, with a full disk or changed by hand. The cases were compared with SeaweedFS 4.48;
/// comments name the differences.
@Suite("Corrupt volumes") struct CorruptionTests {
  struct Case: CustomTestStringConvertible, Sendable {
    var testDescription: String
    var isWritable: Bool
    /// True when the last needle can be read.
    var hasLast = true
    var corrupt: @Sendable (VolumeFixture) throws -> Void

    init(
      _ name: String, isWritable: Bool, hasLast: Bool = true,
      _ corrupt: @escaping @Sendable (VolumeFixture) throws -> Void
    ) {
      testDescription = name
      self.isWritable = isWritable
      self.hasLast = hasLast
      self.corrupt = corrupt
    }
  }

  static func append(_ count: Int, to file: VolumeFile) -> @Sendable (VolumeFixture) throws -> Void {
    { fixture in
      try fixture.edit(file) { file, bytes in
        try file.write(ByteBuffer([UInt8](repeating: 0, count: count)), at: bytes)
      }
    }
  }

  static let cases = [
    // SeaweedFS does not load such a volume, although needles exist.
    Case("extra bytes at the end of the index", isWritable: false, append(2, to: .index)),
    Case("zeros at the end of the data", isWritable: false, append(16, to: .data)),
    Case("extra bytes at the end of the data", isWritable: false, append(3, to: .data)),
    Case("an incomplete last record", isWritable: false, hasLast: false) {
      try $0.edit(.data) { file, bytes in try file.truncate(to: bytes - 20) }
    },
    Case("a missing last index entry", isWritable: false, hasLast: false) {
      try $0.edit(.index) { file, bytes in try file.truncate(to: bytes - 17) }
    },
    Case("no volume info", isWritable: true) { try $0.files.remove($0.paths.path(.info)) },
    Case("an empty volume info", isWritable: true) {
      try $0.edit(.info) { file, _ in try file.truncate(to: 0) }
    },
    // SeaweedFS's behaviour is unknown.
    Case("an incomplete volume info", isWritable: false) {
      try $0.edit(.info) { file, _ in try file.truncate(to: 20) }
    },
    Case("a read-only volume info", isWritable: false) {
      var info = VolumeInfo()
      info.isReadOnly = true
      try info.store($0.files, at: $0.paths.path(.info))
    },
    Case("no index", isWritable: true) { try $0.files.remove($0.paths.path(.index)) },
    // SeaweedFS loads an empty volume.
    Case("an empty index", isWritable: true) { try $0.edit(.index) { file, _ in try file.truncate(to: 0) } },
  ]

  private func prepare() async throws -> VolumeFixture {
    let fixture = try VolumeFixture()
    let volume = try fixture.create()
    _ = try await volume.write(needle(1, "first"))
    _ = try await volume.write(needle(2, "second"))
    _ = try await volume.delete(2)
    _ = try await volume.write(needle(3, "last"))
    try await volume.close()
    return fixture
  }

  @Test(
    arguments: cases)
  func opensCorruptVolume(example: Case) async throws {
    let fixture = try await prepare()
    try example.corrupt(fixture)
    let volume = try fixture.open()
    #expect(volume.statistics.isWritable == example.isWritable)
    #expect(try await volume.read(1).text == "first")
    if example.hasLast {
      #expect(try await volume.read(3).text == "last")
    } else {
      await #expect(throws: NeedleError.self) { try await volume.read(3) }
    }
    if example.isWritable {
      _ = try await volume.write(needle(9, "new"))
      #expect(try fixture.exists(.info))
    } else {
      await #expect(throws: NeedleError.readOnly(7)) { try await volume.write(needle(9, "new")) }
      await #expect(throws: NeedleError.readOnly(7)) { try await volume.delete(1) }
      #expect(try fixture.exists(.sortedIndex))
    }
  }

  @Test(arguments: cases)
  func markingWritableRepairsVolume(example: Case) async throws {
    let fixture = try await prepare()
    try example.corrupt(fixture)
    var volume = try fixture.open()
    try await volume.markWritable()
    for _ in 0..<2 {
      #expect(volume.statistics.isWritable)
      #expect(try await volume.read(1).text == "first")
      await #expect(throws: NeedleError.self) { try await volume.read(2) }
      _ = try await volume.write(needle(9, "new"))
      #expect(try await volume.read(9).text == "new")
      // A lost index entry is restored, an incomplete record is not.
      if example.hasLast || example.testDescription == "a missing last index entry" {
        #expect(try await volume.read(3).text == "last")
      }
      try await volume.close()
      volume = try fixture.open()
    }
  }

  @Test(arguments: cases)
  func repairsTailOnOpen(example: Case) async throws {
    var fixture = try await prepare()
    fixture.parts.repairsTails = true
    try example.corrupt(fixture)
    let volume = try fixture.open()
    let isMarked = example.testDescription.contains("volume info") && !example.isWritable
    #expect(volume.statistics.isWritable == !isMarked)
    #expect(try await volume.read(1).text == "first")
  }

  @Test func superblockAloneIsEmptyVolume() async throws {
    let fixture = try VolumeFixture()
    try await fixture.create().close()
    try fixture.files.remove(fixture.paths.path(.index))
    let volume = try fixture.open()
    #expect(volume.statistics.isWritable)
    _ = try await volume.write(needle(1, "x"))
  }

  @Test func failedOpenLeavesFilesUnchanged() async throws {
    let fixture = try await prepare()
    var narrow = fixture
    narrow.parts.offsetWidth = .four
    #expect(throws: NeedleError.offsetWidth(path: fixture.paths.path(.info), found: 5)) { try narrow.open() }
    try fixture.edit(.data) { file, _ in try file.write(ByteBuffer([9]), at: 0) }
    #expect(throws: NeedleError.unsupportedVersion(9)) { try fixture.open() }
    try fixture.edit(.data) { file, _ in try file.write(ByteBuffer([3]), at: 0) }
    #expect(try await fixture.open().read(3).text == "last")
    #expect(throws: NeedleError.volumeExists(7)) { try fixture.create() }
  }

  @Test func restoresOverwrittenStartOfIndex() async throws {
    let fixture = try await prepare()
    try fixture.edit(.index) { file, _ in
      var entries = ByteBuffer()
      IndexEntry(id: 77, offset: 0, size: -1).append(to: &entries, width: .five)
      try file.write(entries, at: 0)
    }
    for _ in 0..<2 {
      let volume = try fixture.open()
      #expect(volume.statistics.isWritable)
      #expect(try await volume.read(1).text == "first")
      await #expect(throws: NeedleError.alreadyDeleted(2)) { try await volume.read(2) }
      try await volume.close()
    }
  }

  @Test func quarantinesVolumeAfterThreeConsecutiveFailures() async throws {
    let files = SimulatedFileSystem()
    let fixture = try VolumeFixture(files)
    let volume = try fixture.create()
    _ = try await volume.write(needle(1, "x"))
    let location = try volume.locate(1)
    func fail(_ times: Int) throws {
      files.faults.add(FaultRule(.fail(.inputOutput), on: [.read]))
      for _ in 0..<times { #expect(throws: NeedleError.self) { try volume.read(location) } }
      files.faults.removeAll()
    }
    try fail(2)
    #expect(try volume.read(location).text == "x")
    try fail(2)
    #expect(volume.statistics.isWritable)
    #expect(try volume.read(location).text == "x")
    try fail(3)
    #expect(volume.statistics.readOnly == .quarantined)
    #expect(try volume.read(location).text == "x")
    await #expect(throws: NeedleError.readOnly(7)) { try await volume.write(needle(2, "y")) }
    try await volume.markWritable()
    _ = try await volume.write(needle(2, "y"))
  }
}
