import Core
import Disk
import Needles
import Testing

@Suite("Files of erasure-coded volumes") struct ShardFormatTests {
  /// The checksums that SeaweedFS 4.48 wrote for a volume of 5 MB.
  private static let captured = """
    454353550001000000e5d6851c83080110808080082208080a1004208080402a0a108080401a04e08cb4042a0c0801108080401a
    045c9ce0282a0c0802108080401a04d049b1392a0c0803108080401a049bb30bbc2a0c0804108080401a044980b4892a0c080510
    8080401a04a7a97ce72a0c0806108080401a04128c29142a0c0807108080401a04128c29142a0c0808108080401a04128c29142a
    0c0809108080401a04128c29142a0c080a108080401a0433da4b8d2a0c080b108080401a047f1d7fea2a0c080c108080401a0425
    7f9ec32a0c080d108080401a04129b02cc321075a1cff1b3ddb8340d1bdda65b6a0505
    """

  /// A checksum file with a valid header for any content.
  private func file(_ content: ByteBuffer, version: UInt16 = 1) -> ByteBuffer {
    var file = ByteBuffer("ECSU")
    file.append(bigEndian: version)
    file.append(bigEndian: UInt32(content.count))
    file.append(bigEndian: CRC32C.checksum(of: content.readable))
    file.append(content)
    return file
  }

  private func checksums(_ counts: ShardCounts) -> ShardChecksums {
    ShardChecksums(
      counts: counts, blockBytes: 1 << 20,
      rows: (0..<counts.all).map { .init(shardBytes: 20 << 20, checksums: [UInt32($0), 0xffff_ffff]) },
      encodingID: ByteBuffer("0123456789abcdef"))
  }

  @Test func readsAndWritesChecksumsOfSeaweedFS() throws {
    let captured = try Hex.decode(String(Self.captured.filter { !$0.isWhitespace }))
    let checksums = try #require(try ShardChecksums.parse(captured))
    #expect(checksums.counts == .usual && checksums.blockBytes == 1 << 20)
    #expect(checksums.coveredBytes == 16 << 20 && checksums.encodingID.count == 16)
    #expect(checksums.rows[1] == .init(shardBytes: 1 << 20, checksums: [0x28e0_9c5c]))
    #expect(checksums.file == captured)
  }

  @Test func roundTrip() throws {
    for (data, parity) in [(10, 4), (1, 1), (28, 4), (1, 31)] {
      let written = checksums(try #require(ShardCounts(data: data, parity: parity)))
      #expect(try ShardChecksums.parse(written.file) == written)
    }
  }

  @Test func rejectsTruncatedAndChangedFiles() throws {
    let good = checksums(.usual).file
    for length in 0..<good.count {
      #expect(throws: NeedleError.self, "\(length) bytes") {
        try ShardChecksums.parse(good.slice(from: 0, count: length))
      }
    }
    for position in 0..<good.count {
      var bytes = ByteBuffer(copying: good.readable)
      bytes.withMutableReadableBytes { $0[position] ^= 1 }
      #expect(throws: NeedleError.self, "byte \(position)") { try ShardChecksums.parse(bytes) }
    }
    #expect(throws: NeedleError.self) { try ShardChecksums.parse(file(ByteBuffer(), version: 2)) }
  }

  /// Contents by field and value, as in `protoc --decode_raw`; all have a valid header.
  @Test(
    arguments: [
      ("nothing", ""), ("an unknown kind", "080210808080 08"), ("blocks of no length", "0801"),
      ("blocks of 3 MiB", "08011080 80c001"), ("no counts", "0801108080800 8"),
      ("too few shards", "080110808080082204 08011001 2a0a10808040 1a0400000000"),
      ("a shard twice", "080110808080082204 08011001 2a0a10808040 1a0400000000 2a0a10808040 1a0400000000"),
      ("a shard of no length", "080110808080082204 08011001 2a06 1a0400000000 2a08 0801 1a0400000000"),
      (
        "a checksum too many",
        "080110808080082204 08011001 2a0a10808040 1a0400000000 2a100801 10808040 1a08 0000000000000000"
      ),
      ("half a message", "08011080808008 22ff"),
    ])
  func rejectsInvalidChecksums(what: String, digits: String) throws {
    let content = try Hex.decode(String(digits.filter { !$0.isWhitespace }))
    #expect(throws: NeedleError.self, "\(what)") { try ShardChecksums.parse(file(content)) }
  }

  @Test func ignoresChecksumsOfLaterGeneration() throws {
    #expect(try ShardChecksums.parse(file(Hex.decode("1805"))) == nil)
  }

  @Test func journalIsListOfNeedleIDs() throws {
    for (digits, needles) in [
      ("", []), ("00000000000000", []), ("0000000000000001", [1]), ("000000000000000100", [1]),
      ("0000000000000001ffffffffffffffff000000000000", [1, UInt64.max]),
    ] {
      #expect(try ShardJournal.needles(in: Hex.decode(digits)).map(\.rawValue) == needles)
    }
  }

  @Test(
    arguments: [(0, 4), (10, 0), (-1, 4), (30, 3), (32, 0), (.max, 1), (1, .max)])
  func rejectsInvalidShardCounts(data: Int, parity: Int) {
    #expect(ShardCounts(data: data, parity: parity) == nil)
    var configuration = VolumeInfo.ShardConfiguration()
    configuration.dataShards = UInt32(truncatingIfNeeded: data)
    configuration.parityShards = UInt32(truncatingIfNeeded: parity)
    #expect(ShardCounts(configuration) == .usual)
  }

  @Test(
    arguments: [
      #""ecShardConfig":{"blockSize":"5"}"#, #""ecShardConfig":{"blockSize":"-1048576"}"#,
      #""ecShardConfig":{"blockSize":"4611686018427387904"}"#, #""datFileSize":"9223372036854775807""#,
    ])
  func rejectsInvalidLayoutOnRead(field: String) async throws {
    let fixture = try ErasureFixture()
    try await fixture.createShards([10])
    try fixture.files.replace(
      atomically: fixture.paths.path(.info), with: ByteBuffer(#"{"version":3,\#(field)}"#))
    let volume = try fixture.open()
    await #expect(throws: ErasureError.self) { _ = try await volume.read(1) }
  }
}

@Suite("Shard layouts") struct LayoutTests {
  /// Splits `count` numbered bytes into shards: rows of large blocks while they can be filled, then rows of
  /// small ones.
  private func split(_ count: Int, _ shards: Int, _ blocks: ShardBlocks) -> [[Int]] {
    var result = [[Int]](repeating: [], count: shards)
    var next = 0
    while next < count {
      let block = count - next >= shards * blocks.large ? blocks.large : blocks.small
      for shard in 0..<shards {
        result[shard] += next..<(next + block)
        next += block
      }
    }
    return result
  }

  @Test(
    arguments: [ShardBlocks(large: 12, small: 3), ShardBlocks.uniform(4), ShardBlocks.uniform(40)],
    [1, 7, 8, 24, 35, 36, 37, 71, 72, 73, 100])
  func mapsEveryByte(blocks: ShardBlocks, dataBytes: Int) {
    let shards = split(dataBytes, 3, blocks)
    let layout = ShardLayout(dataShards: 3, dataBytes: dataBytes, blocks: blocks)
    #expect(layout.shardBytes == shards[0].count)
    for (shard, bytes) in shards.enumerated() {
      for (offset, byte) in bytes.enumerated() {
        #expect(layout.dataOffset(shard: shard, offset: offset) == byte)
      }
    }
    for start in 0..<dataBytes {
      for end in [start + 1, start + 5, dataBytes] where end <= dataBytes && end > start {
        let ranges = layout.pieces(of: start..<end)
        #expect(
          ranges.flatMap { shards[$0.shard][$0.offset..<($0.offset + $0.count)] } == Array(start..<end))
      }
    }
  }

  @Test(
    arguments: [(15_248, 1), (14_407_552, 2), (25_002_008, 3), (0, 1), (10 << 20, 1), ((10 << 20) + 1, 2)])
  func oneRowUsesSmallestBlock(dataBytes: Int, mebibytes: Int) {
    let blocks = ShardBlocks.oneRow(dataBytes: dataBytes, dataShards: 10)
    #expect(blocks == .uniform(mebibytes << 20))
  }

  @Test(
    arguments: [8, 1 << 20, 10 << 30, (10 << 30) + 1, 30 << 30, 31_234_567_890])
  func bothLayoutsGiveEqualShardLengths(dataBytes: Int) {
    for dataShards in [10, 9, 4, 1] {
      let row = ShardLayout(
        dataShards: dataShards, dataBytes: dataBytes,
        blocks: .oneRow(dataBytes: dataBytes, dataShards: dataShards))
      let striped = ShardLayout(dataShards: dataShards, dataBytes: dataBytes, blocks: .striped)
      #expect(row.shardBytes == striped.shardBytes)
    }
  }

  @Test func unknownDataLengthIsAmbiguousOnlyAtLargeBlocks() {
    for dataBytes in [1, 35, 36, 37, 71, 73, 107] {
      let blocks = ShardBlocks(large: 12, small: 3)
      let known = ShardLayout(dataShards: 3, dataBytes: dataBytes, blocks: blocks)
      let guessed = ShardLayout(dataShards: 3, shardBytes: known.shardBytes, blocks: blocks)
      for byte in 0..<min(dataBytes, guessed.certainBytes) {
        #expect(guessed.pieces(of: byte..<(byte + 1)) == known.pieces(of: byte..<(byte + 1)), "\(dataBytes)")
      }
      #expect(guessed.certainBytes >= dataBytes || known.shardBytes % 12 == 0)
    }
  }
}
