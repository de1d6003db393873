import Core
import Disk
import Needles
import Runtime
import SimulatedDisk
import TestKit
import Testing

/// A volume written by SeaweedFS 4.48: a raw upload, a compressed one, one with a TTL, a deleted one, an
/// overwritten one, one without data, and a chunk manifest.
@Suite("Volume written by SeaweedFS") struct CapturedVolumeTests {
  static let data = """
    0300000000000000000000aa0000000000000001000000350000000568656c6c6f0e0c372c30313030303030306161186170
    706c69636174696f6e2f6f637465742d73747265616d006553f1009a71bb4c18f23c6b049e6e2e00000035000000000000aa
    000000000000000200000063000000311f8b08000000000004ff4a542849ad285128c9482c5148cecf2d284a2d2e4e2d5618
    151e82c2800100c796c783cc0100002f0c372c303230303030303061610a746578742f706c61696e006553f100000e7b224f
    776e6572223a226d65227df2ecb9d918f23c6b04ae522900000000aa000000000000000300000029000000066d6f7274616c
    1e0c372c3033303030303030616109696d6167652f706e67006553f1000906fd9735ff18f23c6b04b7e9f9000000000000aa
    0000000000000004000000290000000764656c657465640e0c372c303430303030303061610a746578742f706c61696e006b
    24acbfef8dfa0118f23c6b04c09cf6000000000000aa000000000000000400000000ef8dfa0118f23c6b04c82cfa00000000
    000000aa0000000000000005000000270000000566697273740e0c372c303530303030303061610a746578742f706c61696e
    006b24acbf8a3ea15018f23c6b04d16cd00000002700000000aa000000000000000500000028000000067365636f6e640e0c
    372c303530303030303061610a746578742f706c61696e006b24acbf7afd942818f23c6b04d99b3600000028000000aa0000
    000000000006000000000000000018f23c6b04e0993f00000000000000aa00000000000000070000002a000000025b5d8e0c
    372c30373030303030306161106170706c69636174696f6e2f6a736f6e006b24acbf764dbd7618f23c6b04ea88060000
    """
  static let index = """
    000000000000000100000001000000003500000000000000020000000c000000006300000000000000030000001c00000000
    29000000000000000400000025000000002900000000000000040000002e00ffffffff000000000000000500000032000000
    002700000000000000050000003b000000002800000000000000060000004400000000000000000000000007000000480000
    00002a
    """

  static func bytes(_ lines: String) throws -> ByteBuffer {
    try Hex.decode(String(lines.filter { !$0.isWhitespace }))
  }

  private func fixture() throws -> VolumeFixture {
    // The time at which the volume was written, so that the needle with a TTL of years has not expired.
    let time = ManualTime(wall: Timestamp(nanoseconds: 1_797_565_800_000_000_000))
    let fixture = try VolumeFixture(SimulatedFileSystem(time: time), time: time)
    try fixture.files.replace(atomically: fixture.paths.path(.data), with: Self.bytes(Self.data))
    try fixture.files.replace(atomically: fixture.paths.path(.index), with: Self.bytes(Self.index))
    return fixture
  }

  @Test func readsAndWrites() async throws {
    let volume = try fixture().open()
    #expect(volume.statistics.isWritable)
    #expect(volume.statistics.counts.stored == 8)
    #expect(volume.statistics.counts.deleted == 2)
    let raw = try await volume.read(1)
    #expect(raw.text == "hello")
    #expect(raw.cookie == 0xaa)
    #expect(raw.mime == ByteBuffer("application/octet-stream"))
    #expect(raw.lastModified == 1_700_000_000)
    let packed = try await volume.read(2)
    #expect(packed.flags.contains(.isCompressed))
    #expect(packed.pairs == ByteBuffer(#"{"Owner":"me"}"#))
    #expect(try await volume.read(3).ttl.description == "9y")
    await #expect(throws: NeedleError.alreadyDeleted(4)) { try await volume.read(4) }
    #expect(try await volume.read(4, includingDeleted: true).text == "deleted")
    #expect(try await volume.read(5).text == "second")
    #expect(try await volume.read(6).data.isEmpty)
    #expect(try await volume.read(7).flags.contains(.isChunkManifest))
    _ = try await volume.write(needle(8, "ours"))
    #expect(try await volume.read(8).text == "ours")
  }

  @Test func encodesSameRecords() async throws {
    let volume = try fixture().open()
    var records = try volume.records()
    var count = 0
    while let record = try records.next() {
      var needle = try records.needle(of: record)
      #expect(try needle.record(version: .three) == records.bytes(of: record))
      count += 1
    }
    #expect(count == 9)
  }
}

/// A part of a volume written in 2019 by a SeaweedFS with four-byte offsets: one picture of 298 files, with
/// its index entry. Its checksum is masked.
@Suite("Volume with four-byte offsets written by SeaweedFS") struct FourByteVolumeTests {
  static let offset = 2_351_664
  static let superblock = "0300000000000000"
  static let entry = "00000000000000c600047c4600000066"
  static let record = """
    eb2fb30200000000000000c6000000660000005047494638396114001700800000000000ffffff21f90401000001002c0000
    0000140017000002278c8fa9cbed0fa39c54818bef038c7797851e2596e63869954aa2129bba11fcca103ddbdbc90305003b
    0e0a666f6c6465722e67696600005cd9c50bd07be33e159e54ae1fe4d358000000660000
    """

  private func fixture() throws -> VolumeFixture {
    let fixture = try VolumeFixture(width: .four)
    let data = try fixture.files.open(fixture.paths.path(.data), [.write, .create])
    try data.write(CapturedVolumeTests.bytes(Self.superblock), at: 0)
    try data.write(CapturedVolumeTests.bytes(Self.record), at: Self.offset)
    try data.close()
    try fixture.files.replace(
      atomically: fixture.paths.path(.index), with: CapturedVolumeTests.bytes(Self.entry))
    return fixture
  }

  @Test func readsNeedle() async throws {
    let volume = try fixture().open()
    #expect(volume.statistics.isWritable && volume.statistics.counts.stored == 1)
    let picture = try await volume.read(198)
    #expect(picture.cookie == 0xeb2f_b302 && picture.name == ByteBuffer("folder.gif"))
    #expect(picture.data.count == 80 && picture.text.hasPrefix("GIF89a"))
    #expect(picture.lastModified == 1_557_775_627)
  }

  @Test func appendsEntriesOf16Bytes() async throws {
    let fixture = try fixture()
    let volume = try fixture.open()
    _ = try await volume.write(needle(199, "ours"))
    try await volume.close()
    var index = ByteBuffer()
    let file = try fixture.files.open(fixture.paths.path(.index), [.read])
    _ = try file.read(into: &index, count: 64, at: 0)
    try file.close()
    #expect(index.count == 32)
    let entry = index.withReadableBytes { IndexEntry($0, at: 16, width: .four) }
    // The record has 136 bytes.
    #expect(entry.id == 199 && entry.offset == Self.offset + 136)
    #expect(try await fixture.open().read(199).text == "ours")
  }
}
