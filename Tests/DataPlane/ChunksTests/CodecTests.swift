import Chunks
import Core
import ErasureCoding
import Testing

/// Erasure coding.
struct CodecTests {
  /// Encodes and decodes content with some chunks missing.
  private static func roundTrip(
    _ content: ByteBuffer, _ coding: StripeCoding, losing lost: [Int] = []
  ) throws -> ByteBuffer {
    let codec = StripeCodec(coding)
    let encoded = try codec.encode([content])
    #expect(encoded.shards.count == coding.chunks)
    #expect(encoded.contentBytes == content.count)
    #expect(encoded.checksum == CRC32.checksum(of: content.readable))
    #expect(encoded.shardChecksums == encoded.shards.map { CRC32.checksum(of: $0.readable) })
    var shards = encoded.shards.map { Optional($0) }
    for chunk in lost { shards[chunk] = nil }
    return try codec.decode(shards, contentBytes: content.count)
  }

  private static func coding(_ data: Int, _ parity: Int, _ bytes: Int) throws -> StripeCoding {
    try StripeCoding(dataChunks: data, parityChunks: parity, stripeBytes: bytes)
  }

  // MARK: Vectors

  @Test(arguments: [
    (2, 1, "0302"), (3, 2, "0101010f0806"), (4, 2, "1b1c12141c1b1412"),
    (6, 3, "070605040302060704050203a0dfdfb7fee8"),
    (8, 4, "1a84ba33e710c627841a33ba10e727c6ba331a84c627e71033ba841a27c610e7"),
  ])
  func `the matrix is that of WormFS`(data: Int, parity: Int, rows: String) throws {
    let matrix = try CodingMatrix.vandermonde(dataShards: data, parityShards: parity)
    let bytes = (data..<(data + parity)).flatMap { matrix.row(of: $0) }
    #expect(Hex.encode(ByteBuffer(bytes).readable) == rows)
  }

  @Test(arguments: [
    (
      4, 2, "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f",
      ["2021222324252627", "28292a2b2c2d2e2f"]
    ),
    (3, 2, "576f726d465321", ["1b2921", "b34556"]),
    (5, 5, "00010405020306070809", ["0c0d", "0a0b", "0e0f", "5a5b", "5e5f"]),
  ])
  func `parity of the vectors`(data: Int, parity: Int, content: String, expected: [String]) throws {
    let encoded = try StripeCodec(Self.coding(data, parity, 32)).encode([try Hex.decode(content)])
    #expect(encoded.shards.suffix(parity).map { Hex.encode($0.readable) } == expected)
  }

  @Test(arguments: [(2, 1), (3, 2), (4, 2)])
  func `any chunks as many as there is data restore the content`(data: Int, parity: Int) throws {
    let content = content(1001)
    var survivors = ShardCombinations(data, of: Array(0..<(data + parity)))
    var count = 0
    while let chunks = survivors.next() {
      let lost = (0..<(data + parity)).filter { !chunks.contains($0) }
      #expect(
        try Self.roundTrip(content, Self.coding(data, parity, 1001), losing: lost) == content, "\(chunks)")
      count += 1
    }
    #expect(count == [3: 3, 5: 10, 6: 15][data + parity])
  }

  // MARK: Scenarios

  @Test func `content goes through chunk files and back`() throws {
    let text = ByteBuffer("This is a test of erasure coding together with chunk files.")
    let codec = StripeCodec(try Self.coding(4, 2, 1024))
    let encoded = try codec.encode([text])
    let shards = try encoded.shards.enumerated().map { index, shard in
      let header = try ChunkHeader(
        chunkID: .zero, stripeID: .zero, fileID: .max, startOffset: 0, endOffset: UInt64(text.count),
        chunkIndex: index, dataChunks: 4, parityChunks: 2, stripeChecksum: encoded.checksum)
      let read = try ChunkFile(parsing: ChunkFile(header: header, data: shard).encoded())
      #expect(read.header.chunkIndex == index && read.header.stripeChecksum == encoded.checksum)
      return Optional(read.data)
    }
    #expect(text.count == 59)
    #expect(try codec.decode(shards, contentBytes: text.count) == text)
  }

  @Test(arguments: [1, 15, 256, 512, 1024, 1500, 4096, 10000])
  func `content of various lengths is equal after decoding`(count: Int) throws {
    let content = content(count)
    #expect(try Self.roundTrip(content, Self.coding(4, 2, max((count + 3) / 4 * 4, 1024))) == content)
  }

  @Test(arguments: [[0], [4], [0, 4], [1, 2], [4, 5], [1, 4]])
  func `up to two lost chunks of 4+2 are restored`(lost: [Int]) throws {
    let content = content(1000)
    #expect(try Self.roundTrip(content, Self.coding(4, 2, 1024), losing: lost) == content)
  }

  @Test(arguments: [[0, 1, 4], [0, 1, 2], [0, 1, 2, 3]])
  func `more lost chunks are an error`(lost: [Int]) throws {
    #expect(throws: StripeCodecError.insufficientChunks(needed: 4, available: 6 - lost.count)) {
      try Self.roundTrip(content(1000), Self.coding(4, 2, 1024), losing: lost)
    }
  }

  @Test(arguments: [(2, 1, 1024), (3, 2, 1500), (4, 2, 2048), (6, 3, 2048), (8, 4, 4096), (10, 2, 2048)])
  func `each coding decodes from the data chunks alone`(data: Int, parity: Int, bytes: Int) throws {
    let content = content(bytes)
    let lost = Array(data..<(data + parity))
    #expect(try Self.roundTrip(content, Self.coding(data, parity, bytes), losing: lost) == content)
  }

  @Test(arguments: [
    (0, 2, 1024, InvalidStripeCoding.noDataChunks), (4, 0, 1024, .noParityChunks), (4, 2, 0, .emptyStripe),
    (200, 200, 1024, .tooManyChunks(dataChunks: 200, parityChunks: 200)),
    (.max, .max, 1024, .tooManyChunks(dataChunks: .max, parityChunks: .max)),
  ])
  func `invalid codings are refused`(
    data: Int, parity: Int, bytes: Int, error: InvalidStripeCoding
  ) {
    #expect(throws: error) { try Self.coding(data, parity, bytes) }
  }

  @Test func `invalid data is refused`() throws {
    let codec = StripeCodec(try Self.coding(4, 2, 1024))
    #expect(throws: StripeCodecError.self) { try codec.encode([]) }
    #expect(throws: StripeCodecError.self) { try codec.encode([ByteBuffer()]) }
    #expect(throws: StripeCodecError.self) { try codec.encode([content(9)], shardBytes: 2) }
    var shards = try codec.encode([content(1000)]).shards.map { Optional($0) }
    #expect(throws: StripeCodecError.invalidData("5 shards, not 6")) {
      try codec.decode(Array(shards.dropLast()))
    }
    #expect(throws: StripeCodecError.self) { try codec.decode(shards, contentBytes: 1001) }
    shards[3]?.append(0)
    #expect(throws: StripeCodecError.chunkSizeMismatch(expected: 250, actual: 251)) {
      try codec.decode(shards)
    }
  }

  @Test func `the default coding`() throws {
    #expect(try StripeCoding.fourPlusTwo == Self.coding(4, 2, 1 << 20))
  }

  @Test(arguments: [(4, 2), (6, 3), (8, 4)])
  func `common codings`(data: Int, parity: Int) throws {
    let coding = try Self.coding(data, parity, 1 << 20)
    #expect(try Self.roundTrip(content(1000), coding, losing: [0]) == content(1000))
  }

  @Test func `100 KiB with 6+3 and three lost chunks`() throws {
    let content = content(100 << 10)
    #expect(try Self.roundTrip(content, Self.coding(6, 3, 100 << 10), losing: [1, 7, 8]) == content)
  }

  @Test(arguments: [1024, 1023, 1025])
  func `content that does not fill its chunks`(count: Int) throws {
    #expect(try Self.roundTrip(content(count), Self.coding(4, 2, 1025), losing: [3]) == content(count))
  }

  @Test func `a corrupt shard decodes to wrong content`() throws {
    let codec = StripeCodec(try Self.coding(4, 2, 1024))
    var content = content(1000)
    content.withMutableReadableBytes { $0[10] = 0 }
    var shards = try codec.encode([content]).shards.map { Optional($0) }
    shards[0]?.withMutableReadableBytes { $0[10] = 0xff }
    shards[4] = nil
    shards[5] = nil
    #expect(try codec.decode(shards, contentBytes: 1000) != content)
  }

  @Test(arguments: 0...4)
  func `random losses of 8+4`(count: Int) throws {
    let content = content(3000)
    for pattern in 0..<5 {
      let lost = (0..<count).map { ($0 * 5 + pattern) % 12 }
      #expect(try Self.roundTrip(content, Self.coding(8, 4, 4096), losing: lost) == content, "\(lost)")
    }
  }

  @Test func `a coding of 4+2 and 1024 bytes`() throws {
    let coding = try Self.coding(4, 2, 1024)
    #expect(coding.chunks == 6 && coding.shardBytes == 256)
  }

  // MARK: Pieces

  @Test func `content in pieces gives the same shards, and whole ones are not copied`() throws {
    let codec = StripeCodec(try Self.coding(4, 2, 1024))
    let content = content(1001)
    let whole = try codec.encode([content])
    for cuts in [[0], [1], [251, 502], [250, 500, 750], [1, 2, 3, 1000], [1001]] {
      let ends = cuts + [1001]
      let pieces = zip([0] + cuts, ends).map { content.slice(from: $0, count: $1 - $0) }
      let encoded = try codec.encode(pieces)
      #expect(encoded.shards == whole.shards && encoded.checksum == whole.checksum, "\(cuts)")
    }
    // Buffers that follow each other in one storage can be joined.
    #expect(whole.shards[0].joined(with: whole.shards[1]) != nil)
  }

  @Test func `chunks may be longer than the content needs, as in version 1`() throws {
    let codec = StripeCodec(try Self.coding(4, 2, 1024))
    let encoded = try codec.encode([content(10)], shardBytes: 256)
    #expect(encoded.shardBytes == 256 && encoded.shards[1] == ByteBuffer([UInt8](repeating: 0, count: 256)))
    #expect(try codec.decode(encoded.shards.map { Optional($0) }, contentBytes: 10) == content(10))
  }

  @Test func `one chunk without parity`() throws {
    let coding = try StripeCoding.unprotected(stripeBytes: 100)
    #expect(try Self.roundTrip(content(100), coding) == content(100))
    #expect(throws: StripeCodecError.insufficientChunks(needed: 1, available: 0)) {
      try Self.roundTrip(content(100), coding, losing: [0])
    }
  }
}
