import Core
import Needles
import Testing

/// Records, superblocks and index entries byte by byte, compared with those of SeaweedFS 4.48.
@Suite("Volume format") struct FormatTests {
  /// `hello`, uploaded raw to `/3,01637037d6?ts=1700000000` as the first needle of a volume.
  static let hello = """
    637037d6 0000000000000001 00000035 00000005 68656c6c6f 0e 0c 332c30313633373033376436
    18 6170706c69636174696f6e2f6f637465742d73747265616d 006553f100
    9a71bb4c 18e9f2f42e0ffb8f 00000035 000000
    """

  static func bytes(_ hex: String) -> ByteBuffer {
    do throws(TextError) {
      return try Hex.decode(String(hex.filter { !$0.isWhitespace }))
    } catch {
      preconditionFailure("\(error) in \(hex)")
    }
  }

  static var helloNeedle: Needle {
    var needle = Needle(
      id: 1, cookie: 0x6370_37d6, data: ByteBuffer("hello"), name: ByteBuffer("3,01637037d6"),
      mime: ByteBuffer("application/octet-stream"), lastModified: 1_700_000_000)
    needle.appendedAt = 0x18e9_f2f4_2e0f_fb8f
    return needle
  }

  @Test func encodesRecordLikeSeaweedFS() throws {
    var needle = Self.helloNeedle
    #expect(try needle.record(version: .three) == Self.bytes(Self.hello))
    #expect(needle.size == 0x35)
    var deletion = Needle(id: 1, cookie: 0x6370_37d6)
    deletion.checksum = 0x9a71_bb4c
    deletion.appendedAt = 7
    #expect(
      try deletion.record(version: .three)
        == Self.bytes("637037d6 0000000000000001 00000000 9a71bb4c 0000000000000007 00000000"))
  }

  @Test func encodesPaddingOfOldVersionsLikeSeaweedFS() throws {
    var needle = Needle(id: 0x0011_2233_4455_6677, cookie: 1, data: ByteBuffer("hello"))
    let one = try needle.record(version: .one)
    #expect(one.slice(from: 21, count: 11) == Self.bytes("9a71bb4c 00112233445566"))
    needle.lastModified = 0x6553_f100
    needle.flags.insert(.hasLastModified)
    let two = try needle.record(version: .two)
    // 16 + 15 + 4 is 35: five bytes of padding.
    #expect(two.slice(from: two.count - 5, count: 5) == Self.bytes("6553f100 44"))
    needle.flags.remove(.hasLastModified)
    let plain = try needle.record(version: .two)
    #expect(plain.slice(from: plain.count - 2, count: 2) == Self.bytes("0011"))
  }

  @Test func decodesAllFields() throws {
    let needle = try Needle(record: Self.bytes(Self.hello), version: .three, expectedSize: 0x35)
    #expect(needle.id == 1)
    #expect(needle.cookie == 0x6370_37d6)
    #expect(needle.data == ByteBuffer("hello"))
    #expect(needle.flags == [.hasName, .hasMime, .hasLastModified])
    #expect(needle.name == ByteBuffer("3,01637037d6"))
    #expect(needle.mime == ByteBuffer("application/octet-stream"))
    #expect(needle.lastModified == 1_700_000_000)
    #expect(needle.checksum == 0x9a71_bb4c)
    #expect(needle.appendedAt == 0x18e9_f2f4_2e0f_fb8f)
  }

  @Test func acceptsMaskedChecksums() throws {
    #expect(Needle.maskedChecksum(0x9a71_bb4c) == 0x191c_1fbb)
    var needle = Self.helloNeedle
    needle.checksum = 0x191c_1fbb
    #expect(try Needle(record: needle.record(version: .three), version: .three).data == ByteBuffer("hello"))
  }

  @Test(arguments: NeedleVersion.allCases)
  func roundTrip(version: NeedleVersion) throws {
    for length in [0, 1, 7, 8, 9, 300] {
      var needle = Needle(
        id: 77, cookie: 5, data: ByteBuffer((0..<length).map { UInt8(truncatingIfNeeded: $0) }),
        flags: [.isCompressed, .isChunkManifest], name: ByteBuffer(String(repeating: "n", count: 300)),
        mime: ByteBuffer("m"), pairs: ByteBuffer("{}"), lastModified: 0xff_ffff_ffff,
        ttl: TimeToLive(parsing: "3d"))
      let record = try needle.record(version: version)
      #expect(record.count == version.recordBytes(size: needle.size))
      #expect(record.count % 8 == 0)
      let read = try Needle(record: record, version: version, expectedSize: needle.size)
      #expect(read.data == needle.data)
      if version == .one || length == 0 {
        #expect(read.flags.isEmpty)
        continue
      }
      #expect(read.flags == needle.flags)
      #expect(read.name.count == 255)
      #expect(read.pairs == ByteBuffer("{}"))
      #expect(read.ttl.description == "3d")
      #expect(read.lastModified == 0xff_ffff_ffff)
    }
  }

  @Test func omitsOversizedPairs() throws {
    var needle = Needle(
      id: 1, cookie: 1, data: ByteBuffer("x"), pairs: ByteBuffer(String(repeating: " ", count: 65536)))
    let read = try Needle(record: needle.record(version: .three), version: .three)
    #expect(read.flags.isEmpty)
    #expect(read.pairs.isEmpty)
  }

  @Test(
    arguments: [(0, 32, 24, 24), (1, 32, 24, 24), (4, 40, 32, 32), (0x35, 88, 80, 80), (-1, 32, 24, 24)]
      as [(Int32, Int, Int, Int)])
  func paddingHasOneToEightBytes(size: Int32, three: Int, two: Int, one: Int) {
    #expect(NeedleVersion.three.recordBytes(size: size) == three)
    #expect(NeedleVersion.two.recordBytes(size: size) == two)
    #expect(NeedleVersion.one.recordBytes(size: size) == one)
  }

  @Test(
    arguments: [
      ("", "nothing"), ("637037d6", "half a header"),
      ("637037d6 0000000000000001 ffffffff 00000000 0000000000000000 00000000", "a negative size"),
      ("637037d6 0000000000000001 00000035 00000005", "no body"),
      ("637037d6 0000000000000001 00000004 00000000 00000000 0000000000000000", "a body without flags"),
      ("637037d6 0000000000000001 00000006 00000009 6100 00000000 0000000000000000", "too much data"),
      ("637037d6 0000000000000001 00000006 00000000 0000 00000000 0000000000000000", "zeros"),
      ("637037d6 0000000000000001 00000008 00000001 61 02 05 6e 00000000 0000000000000000", "half a name"),
      ("637037d6 0000000000000001 00000008 00000001 61 08 00 00 00000000 0000000000000000", "half a time"),
      (
        "637037d6 0000000000000001 00000007 00000001 61 10 01 00000000 0000000000000000",
        "an incomplete TTL"
      ),
      (
        "637037d6 0000000000000001 00000009 00000001 61 20 0009 7b 00000000 0000000000000000",
        "incomplete pairs"
      ),
      ("637037d6 0000000000000001 00000006 00000001 61 00 00000000 0000000000000000", "another checksum"),
    ])
  func rejectsMalformedRecords(hex: String, what: String) throws {
    let bytes = Self.bytes(hex)
    #expect(throws: NeedleError.self, "\(what)") { try Needle(record: bytes, version: .three) }
  }

  @Test func bodyMayEndBeforeFlaggedFields() throws {
    let checksum = CRC32C.checksum(of: ByteBuffer("a").readable)
    var record = Self.bytes("637037d6 0000000000000001 00000006 00000001 61 3e")
    record.append(bigEndian: checksum)
    record.append(bigEndian: UInt64(9))
    let needle = try Needle(record: record, version: .three)
    #expect(needle.data == ByteBuffer("a"))
    #expect(needle.name.isEmpty)
  }

  @Test func encodesSuperblocks() throws {
    #expect(Superblock().encoded == Self.bytes("0300000000000000"))
    let timed = Superblock(
      placement: ReplicaPlacement(rawByte: 1), ttl: TimeToLive(parsing: "5m"), compactionRevision: 258)
    #expect(timed.encoded == Self.bytes("0301050101020000"))
    #expect(try Superblock(parsing: timed.encoded.readable) == timed)
    #expect(throws: NeedleError.unsupportedVersion(4)) {
      try Superblock(parsing: Self.bytes("0400000000000000").readable)
    }
    #expect(throws: NeedleError.self) { try Superblock(parsing: Self.bytes("030000").readable) }
    #expect(try Superblock(parsing: Self.bytes("0300000000000010").readable).firstRecordOffset == 8)
  }

  @Test func encodesIndexEntries() throws {
    var buffer = ByteBuffer()
    let entry = IndexEntry(id: 1, offset: 0x01_0203_0405 * 8, size: 0x35)
    entry.append(to: &buffer, width: .five)
    #expect(buffer == Self.bytes("0000000000000001 02030405 01 00000035"))
    #expect(buffer.withReadableBytes { IndexEntry($0, at: 0, width: .five) } == entry)
    buffer.clear()
    IndexEntry(id: 1, offset: 0x60, size: -1).append(to: &buffer, width: .four)
    #expect(buffer == Self.bytes("0000000000000001 0000000c ffffffff"))
    #expect(OffsetWidth.four.volumeBytesMaximum == 34_359_738_368)
    #expect(OffsetWidth.five.volumeBytesMaximum == 8_796_093_022_208)
  }
}

@Suite("Volume info files") struct VolumeInfoTests {
  @Test func encodesLikeSeaweedFS() {
    var info = VolumeInfo()
    info.version = 3
    info.offsetBytes = 5
    #expect(
      String(validating: info.json) == """
        {
          "files": [],
          "version": 3,
          "replication": "",
          "bytesOffset": 5,
          "datFileSize": "0",
          "expireAtSec": "0",
          "readOnly": false,
          "ecShardConfig": null,
          "readOnlyCanDelete": false
        }
        """)
  }

  @Test(
    arguments: [
      #"{"version":3,"bytesOffset":5,"datFileSize":"12","expireAtSec":"34","readOnly":true}"#,
      #"{"version":"3","bytes_offset":5,"dat_file_size":12,"expire_at_sec":34,"read_only":true,"ecShardConfig":null}"#,
      #"{"version":3,"BytesOffset":5,"datFileSize":"12","DestroyTime":"34","readOnly":true,"files":null,"new":[1]}"#,
    ])
  func acceptsAllKeyAndNumberFormats(text: String) throws {
    let info = try VolumeInfo(json: ByteBuffer(text).readable)
    #expect(info.version == 3)
    #expect(info.offsetBytes == 5)
    #expect(info.dataFileBytes == 12)
    #expect(info.expiresAt == 34)
    #expect(info.isReadOnly)
    #expect(info.shards == nil)
  }

  @Test func roundTrip() throws {
    var info = VolumeInfo()
    var file = VolumeInfo.RemoteFile()
    file.backendType = "s3"
    file.backendID = "default"
    file.key = "a\"b"
    file.offset = 1
    file.fileBytes = .max
    file.modifiedAt = 3
    file.fileExtension = ".dat"
    info.files = [file, file]
    info.replication = "001"
    var shards = VolumeInfo.ShardConfiguration()
    shards.dataShards = 10
    shards.parityShards = 4
    shards.encodedAt = -1
    info.shards = shards
    info.canDelete = true
    #expect(String(validating: info.json)?.contains("blockSize") == false)
    #expect(try VolumeInfo(json: info.json.readable) == info)
    info.shards?.blockBytes = 1 << 20
    #expect(String(validating: info.json)?.contains("blockSize") == true)
    #expect(try VolumeInfo(json: info.json.readable) == info)
  }

  @Test(
    arguments: [
      "", "x", "[]", "{", #"{"version":-1}"#, #"{"version":"x"}"#, #"{"version":1.5}"#, #"{"files":[1]}"#,
      #"{"readOnly":1}"#,
      #"{"ecShardConfig":7}"#, #"{} {}"#, #"{"replication":7}"#,
    ])
  func rejectsMalformedFiles(text: String) {
    #expect(throws: NeedleError.self) { try VolumeInfo(json: ByteBuffer(text).readable) }
  }
}
