import Chunks
import Core
import Runtime
import Testing

/// The format of chunk files.
struct FormatTests {
  /// The bytes of both vectors before and behind the fields in which they differ.
  private static let version1 =
    "0153002639f4cb101112131415161718191a1b1c1d1e1f202122232425262728292a2b2c2d2e2f303132333435363738393a3b3c3d3e3f"
    + "00100000000000000018000000000000050402efbeadde0000000000313233343536373839"
  private static let version2 =
    "025c002639f4cb101112131415161718191a1b1c1d1e1f202122232425262728292a2b2c2d2e2f303132333435363738393a3b3c3d3e3f"
    + "00100000000000000018000000000000050402efbeadde00010200000000000000deeaea42313233343536373839"

  private static func header(
    _ format: ChunkFormat = .newest, index: Int = 5, data: Int = 4, parity: Int = 2, start: UInt64 = 0x1000,
    end: UInt64 = 0x1800, description: FileDescription = FileDescription()
  ) throws(ChunkFormatError) -> ChunkHeader {
    try ChunkHeader(
      format: format, chunkID: UUID(high: 0x1011_1213_1415_1617, low: 0x1819_1a1b_1c1d_1e1f),
      stripeID: UUID(high: 0x2021_2223_2425_2627, low: 0x2829_2a2b_2c2d_2e2f),
      fileID: UUID(high: 0x3031_3233_3435_3637, low: 0x3839_3a3b_3c3d_3e3f), startOffset: start,
      endOffset: end, chunkIndex: index, dataChunks: data, parityChunks: parity,
      stripeChecksum: 0xdead_beef, stripeIndex: format == .version2 ? 2 : 0, description: description)
  }

  private static func bytes(of header: ChunkHeader) -> ByteBuffer {
    var bytes = ByteBuffer()
    header.append(to: &bytes)
    return bytes
  }

  @Test(arguments: [(ChunkFormat.version1, version1), (.version2, version2)])
  func `the vectors are written and read bit for bit`(format: ChunkFormat, vector: String) throws {
    let file = try ChunkFile(header: Self.header(format), data: ByteBuffer("123456789"))
    #expect(Hex.encode(file.encoded().readable) == vector)
    #expect(try ChunkFile(parsing: file.encoded()) == file)
  }

  // MARK: Scenarios

  @Test func `a header of 4+2 keeps its fields`() throws {
    let header = try Self.header(.version1, index: 0)
    #expect(header.format == .version1 && header.dataChunks == 4 && header.parityChunks == 2)
    #expect(header.chunkID.high == 0x1011_1213_1415_1617 && header.fileID.low == 0x3839_3a3b_3c3d_3e3f)
  }

  @Test(arguments: [(0, 2, 0), (4, 0, 0), (4, 2, 6), (4, 2, -1), (200, 200, 0), (255, 255, 254)])
  func `impossible erasure parameters are refused`(data: Int, parity: Int, index: Int) {
    for format in [ChunkFormat.version1, .version2] {
      #expect(
        throws: ChunkFormatError.invalidErasureParameters(data: data, parity: parity, chunkIndex: index)
      ) {
        try Self.header(format, index: index, data: data, parity: parity)
      }
    }
  }

  @Test(arguments: [ChunkFormat.version1, .version2])
  func `a header is the same when read, and as long as declared`(
    format: ChunkFormat
  ) throws {
    let header = try Self.header(format, index: 2, data: 6, parity: 3, start: 1000, end: 2000)
    let bytes = Self.bytes(of: header)
    #expect(try ChunkHeader(parsing: bytes.readable) == header)
    #expect(bytes.count == (format == .version1 ? 83 : 92))
    #expect(Int(bytes[1]) == bytes.count)
  }

  @Test(arguments: [0, 3, 99, 255] as [UInt8])
  func `an unknown version is refused`(version: UInt8) throws {
    var bytes = Self.bytes(of: try Self.header())
    bytes.withMutableReadableBytes { $0[0] = version }
    #expect(throws: ChunkFormatError.invalidVersion(expected: 2, found: version)) {
      try ChunkHeader(parsing: bytes.readable)
    }
  }

  @Test func `equal data has equal checksums, and other data another`() throws {
    func checksum(_ text: String) throws -> UInt32 {
      try ChunkFile(header: Self.header(), data: ByteBuffer(text)).header.dataChecksum
    }
    #expect(try checksum("some data") == checksum("some data"))
    #expect(try checksum("some data") != checksum("other data"))
    #expect(try checksum("123456789") == 0xcbf4_3926)
  }

  @Test(arguments: [ChunkFormat.version1, .version2])
  func `a chunk file is the same when read`(format: ChunkFormat) throws {
    for (data, parity, count) in [(4, 2, 1), (4, 2, 1000), (8, 4, 64 << 10)] {
      let data = try ChunkFile(header: Self.header(format, data: data, parity: parity), data: content(count))
      let read = try ChunkFile(parsing: data.encoded())
      #expect(read == data)
      #expect(read.header.dataChecksum == CRC32.checksum(of: read.data.readable))
    }
  }

  @Test func `a chunk without data is refused`() throws {
    let header = try Self.header()
    #expect(throws: ChunkFormatError.emptyData) { try ChunkFile(header: header, data: ByteBuffer()) }
    #expect(throws: ChunkFormatError.emptyData) { try ChunkFile.validate(header, ByteBuffer()) }
    #expect(throws: ChunkFormatError.emptyData) { try ChunkFile(parsing: Self.bytes(of: header)) }
  }

  @Test func `data is compared with its checksum`() throws {
    var file = try ChunkFile(header: Self.header(), data: ByteBuffer("123456789"))
    try ChunkFile.validate(file.header, file.data)
    file.header.dataChecksum = 0xdead_beef
    #expect(throws: ChunkFormatError.dataChecksumMismatch(expected: 0xdead_beef, calculated: 0xcbf4_3926)) {
      try ChunkFile.validate(file.header, file.data)
    }
  }

  @Test func `version 1 takes unknown compression for none, and version 2 refuses it`() throws {
    for (number, compression) in [(0, ChunkCompression.none), (255, .none), (1, .lz4), (2, .zstandard)] {
      var bytes = Self.bytes(of: try Self.header(.version1))
      bytes.withMutableReadableBytes { $0[78] = UInt8(number) }
      #expect(try ChunkHeader(parsing: bytes.readable).compression == compression)
    }
    for number in [1, 2, 255] as [UInt8] {
      var bytes = Self.bytes(of: try Self.header())
      Self.change(&bytes, 78, to: number)
      bytes.append("data")
      #expect(throws: ChunkFormatError.invalidCompression(number)) {
        let file = try ChunkFile(parsing: bytes)
        Issue.record("compressed data was returned: \(file)")
      }
    }
  }

  @Test func `the chunks of a stripe share its ids`() throws {
    let headers = try (0..<6).map { try Self.header(index: $0) }
    #expect(Set(headers.map(\.stripeID)).count == 1 && Set(headers.map(\.fileID)).count == 1)
    #expect(headers.map(\.chunkIndex) == [0, 1, 2, 3, 4, 5])
  }

  @Test(arguments: [0, 1, 2, 3, 10, 82, 91])
  func `a header that is cut off is refused`(count: Int) throws {
    for format in [ChunkFormat.version1, .version2] where count < format.headerBytesMinimum {
      let bytes = Self.bytes(of: try Self.header(format)).slice(from: 0, count: count)
      let length = count < 3 ? count : format.headerBytesMinimum
      #expect(throws: ChunkFormatError.invalidHeaderLength(length)) {
        try ChunkHeader(parsing: bytes.readable)
      }
    }
  }

  // MARK: Damaged and unusual headers

  @Test(arguments: [
    (ChunkFormat.version1, 0), (.version1, 2), (.version1, 82), (.version1, 4097), (.version2, 83),
    (.version2, 91), (.version2, 4097), (.version2, 65535),
  ])
  func `an impossible header length is refused`(format: ChunkFormat, length: Int) throws {
    var bytes = Self.bytes(of: try Self.header(format))
    bytes.append(repeating: 0, count: 70_000)
    bytes.withMutableReadableBytes {
      $0[1] = UInt8(length & 255)
      $0[2] = UInt8(length >> 8)
    }
    #expect(throws: ChunkFormatError.invalidHeaderLength(length)) { try ChunkHeader(parsing: bytes.readable) }
  }

  @Test func `a longer header of version 1 is accepted, and its end skipped`() throws {
    var bytes = Self.bytes(of: try Self.header(.version1))
    bytes.append("future")
    bytes.withMutableReadableBytes { $0[1] = 89 }
    bytes.append("123456789")
    // The checksum of the data is that of the vector.
    let checksum = UInt32(0xcbf4_3926)
    bytes.withMutableReadableBytes {
      $0.storeBytes(of: checksum.littleEndian, toByteOffset: 3, as: UInt32.self)
    }
    #expect(try ChunkFile(parsing: bytes).data == ByteBuffer("123456789"))
  }

  @Test func `a change of any byte of a version 2 file is detected`() throws {
    let description = FileDescription(fileBytes: 9, stripeVersion: 3)
    let bytes = try ChunkFile(header: Self.header(description: description), data: ByteBuffer("123456789"))
      .encoded()
    for offset in 0..<bytes.count {
      for mask in 1...UInt8.max {
        var changed = bytes
        changed.withMutableReadableBytes { $0[offset] ^= mask }
        #expect(throws: ChunkFormatError.self, "byte \(offset)") { try ChunkFile(parsing: changed) }
      }
    }
  }

  @Test func `a description is the same when read, and unknown fields are skipped`() throws {
    let descriptions = [
      FileDescription(),
      FileDescription(
        fileBytes: .max, owner: .init(mode: 0o4755, user: 7, group: .max),
        modified: Timestamp(nanoseconds: -5), stripeBytes: 1 << 20, stripeVersion: 9, storedBytes: 3,
        sharesStripes: true, mergedLayers: 5),
    ]
    for description in descriptions {
      let header = try Self.header(description: description)
      #expect(try ChunkHeader(parsing: Self.bytes(of: header).readable) == header)
    }
    #expect(try Self.parse(fields: [200, 2, 0, 1, 2]).description == FileDescription())
  }

  @Test(
    arguments: [
      [1], [1, 5, 0], [1, 5, 0, 97], [2, 4, 0, 1, 2, 3, 4], [3, 0, 0], [200, 1, 0],
    ] as [[UInt8]])
  func `a malformed field is refused`(fields: [UInt8]) {
    #expect(throws: ChunkFormatError.invalidField(type: fields[0])) { try Self.parse(fields: fields) }
  }

  @Test func `offsets in the wrong order are refused`() throws {
    let bytes = Self.bytes(of: try Self.header(start: 2, end: 1))
    #expect(throws: ChunkFormatError.invalidOffsets(start: 2, end: 1)) {
      try ChunkHeader(parsing: bytes.readable)
    }
  }

  @Test func `an unknown erasure code is refused`() throws {
    var bytes = Self.bytes(of: try Self.header())
    Self.change(&bytes, 79, to: 7)
    #expect(throws: ChunkFormatError.invalidErasureAlgorithm(7)) { try ChunkHeader(parsing: bytes.readable) }
  }

  /// Changes a byte of a version 2 header without optional fields, and its checksum.
  private static func change(_ bytes: inout ByteBuffer, _ offset: Int, to value: UInt8) {
    bytes.withMutableReadableBytes { bytes in
      bytes[offset] = value
      let checksum = CRC32.checksum(of: UnsafeRawBufferPointer(rebasing: bytes[..<88]))
      bytes.storeBytes(of: checksum.littleEndian, toByteOffset: 88, as: UInt32.self)
    }
  }

  /// Parses a header with these optional fields.
  private static func parse(fields: [UInt8]) throws -> ChunkHeader {
    var bytes = Self.bytes(of: try Self.header())
    bytes.truncate(to: 88)
    bytes.append(contentsOf: fields)
    bytes.withMutableReadableBytes { $0[1] = UInt8($0.count + 4) }
    bytes.append(littleEndian: CRC32.checksum(of: bytes.readable))
    return try ChunkHeader(parsing: bytes.readable)
  }

  // MARK: Names

  @Test(arguments: [
    ("chunk_0_0.dat", ChunkName(stripe: 0, chunk: 0)),
    ("chunk_12_5.7.dat", ChunkName(stripe: 12, chunk: 5, version: 7)),
    ("chunk_18446744073709551615_254.dat", ChunkName(stripe: .max, chunk: 254)),
  ])
  func `names of chunk files`(text: String, name: ChunkName) {
    #expect(name.text == text)
    #expect(ChunkName(text) == name)
  }

  @Test(arguments: [
    "", "chunk_", "chunk_.dat", "chunk_1.dat", "chunk_01_0.dat", "chunk_+1_0.dat", "chunk_1_256.dat",
    "chunk_1_-1.dat",
    "chunk_1_0.1.dat", "chunk_1_0.0.dat", "chunk_1_0.2.3.dat", "chunk_1_0_0.dat", "chunk_1_0.dat.tmp",
    "Chunk_1_0.dat",
  ])
  func `other names are no chunks`(text: String) { #expect(ChunkName(text) == nil) }
}
