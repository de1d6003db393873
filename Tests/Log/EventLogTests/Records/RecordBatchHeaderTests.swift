import Core
import EventLog
import Testing

@Suite struct RecordBatchHeaderTests {
  static let sample = RecordBatchHeader(
    baseOffset: 0x0102_0304_0506_0708, batchLength: 0x0010_1112, leaderEpoch: 0x2122_2324, crc: 0x3132_3334,
    attributes: BatchAttributes(rawValue: 0x0041), lastOffsetDelta: 0x5152_5354,
    baseTimestamp: 0x6162_6364_6566_6768, maxTimestamp: 0x7172_7374_7576_7778,
    producerID: 0x0182_8384_8586_8788, producerEpoch: 0x0192, baseSequence: 0x01a2_a3a4,
    recordCount: 0x01b2_b3b4)

  @Test func storesFieldsAtSpecifiedPositions() throws {
    #expect(
      Self.sample.bytes.hex
        == """
        0102030405060708 00101112 21222324 02 31323334 0041 51525354 6162636465666768 7172737475767778
        0182838485868788 0192 01a2a3a4 01b2b3b4
        """.filter { !$0.isWhitespace })
  }

  @Test func roundTrip() throws {
    #expect(try RecordBatchHeader(parsing: Self.sample.bytes) == Self.sample)
  }

  @Test(arguments: 0..<61)
  func rejectsShortHeaders(count: Int) {
    #expect(throws: RecordError.truncated(needed: 61, got: count)) {
      try RecordBatchHeader(parsing: Self.sample.bytes.slice(from: 0, count: count))
    }
  }

  @Test(arguments: [0, 1, 3, 255] as [UInt8])
  func rejectsOtherFormatVersions(magic: UInt8) {
    var bytes = Self.sample.bytes
    bytes.withMutableReadableBytes { $0[16] = magic }
    #expect(throws: RecordError.wrongMagic(magic)) { try RecordBatchHeader(parsing: bytes) }
  }

  @Test(
    arguments: [Int32.min, -1, 0, 48, Int32(RecordLimits.batchBytesMaximum - 11), .max])
  func rejectsLengthOutOfRange(length: Int32) {
    var header = Self.sample
    header.batchLength = length
    #expect(throws: RecordError.lengthOutOfRange(length)) {
      try RecordBatchHeader(parsing: header.bytes)
    }
  }

  @Test func acceptsMaximumLength() throws {
    var header = Self.sample
    header.batchLength = Int32(RecordLimits.batchBytesMaximum - 12)
    #expect(
      try RecordBatchHeader(parsing: header.bytes).totalBytes == RecordLimits.batchBytesMaximum)
  }

  /// A header with an invalid field, and a phrase of the expected error.
  struct InvalidHeader: Sendable, CustomTestStringConvertible {
    let testDescription: String
    let phrase: String
    let change: @Sendable (inout RecordBatchHeader) -> Void

    init(_ name: String, phrase: String, _ change: @escaping @Sendable (inout RecordBatchHeader) -> Void) {
      testDescription = name
      self.phrase = phrase
      self.change = change
    }
  }

  static let invalidHeaders = [
    InvalidHeader("negative offset", phrase: "base offset -1") { $0.baseOffset = -1 },
    InvalidHeader("negative delta", phrase: "last offset delta -1") { $0.lastOffsetDelta = -1 },
    InvalidHeader("last offset overflows", phrase: "overflows") { $0.baseOffset = .max - 1_000 },
    InvalidHeader("next offset overflows", phrase: "overflows") {
      $0.baseOffset = .max
      $0.lastOffsetDelta = 0
      $0.recordCount = 0
    },
    InvalidHeader("producer id", phrase: "producer id -2") { $0.producerID = -2 },
    InvalidHeader("producer epoch", phrase: "producer epoch -2") { $0.producerEpoch = -2 },
    InvalidHeader("sequence", phrase: "base sequence -2") { $0.baseSequence = -2 },
    InvalidHeader("negative count", phrase: "-1 records") { $0.recordCount = -1 },
    InvalidHeader("more records than offsets", phrase: "4 records") {
      $0.recordCount = 4
      $0.lastOffsetDelta = 2
    },
    InvalidHeader("more records than fit", phrase: "8 records in 104 bytes") {
      $0.recordCount = 8
      $0.batchLength = 49 + 55
      $0.attributes = BatchAttributes()
    },
  ]

  @Test(arguments: invalidHeaders)
  func rejectsInvalidFields(invalid: InvalidHeader) throws {
    var header = Self.sample
    invalid.change(&header)
    let error = #expect(throws: RecordError.self) { try RecordBatchHeader(parsing: header.bytes) }
    guard case .malformedHeader(let reason)? = error else {
      Issue.record("not a malformed header: \(String(describing: error))")
      return
    }
    #expect(reason.contains(invalid.phrase))
  }

  @Test func acceptsAsManyRecordsAsFit() throws {
    var header = Self.sample
    header.recordCount = 8
    header.batchLength = 49 + 56
    header.attributes = BatchAttributes()
    #expect(try RecordBatchHeader(parsing: header.bytes) == header)
  }

  @Test func acceptsBatchEmptiedByCompaction() throws {
    let header = RecordBatchHeader(
      baseOffset: 7, lastOffsetDelta: 9, baseTimestamp: 0, maxTimestamp: -1, recordCount: 0)
    #expect(try RecordBatchHeader(parsing: header.bytes) == header)
    #expect(header.nextOffset == 17)
  }

  @Test func derivesOffsetsAndLength() {
    let header = RecordBatchHeader(
      baseOffset: 100, batchLength: 60, lastOffsetDelta: 4, baseTimestamp: 0, maxTimestamp: 0, recordCount: 5)
    #expect(header.totalBytes == 72)
    #expect(header.lastOffset == 104)
    #expect(header.nextOffset == 105)
  }

  @Test(
    arguments: [
      (0, 0, 0), (5, 3, 8), (Int32.max, 0, Int32.max), (.max, 1, 0), (.max, 2, 1), (.max - 1, 5, 3),
      (.max, .max, .max - 1), (-1, 3, -1),
    ] as [(Int32, Int32, Int32)])
  func sequenceWrapsToZero(base: Int32, delta: Int32, last: Int32) {
    let header = RecordBatchHeader(
      baseOffset: 0, lastOffsetDelta: delta, baseTimestamp: 0, maxTimestamp: 0, baseSequence: base,
      recordCount: 0)
    #expect(header.lastSequence == last)
  }

  @Test func attributeBitsMatchKafka() {
    #expect(BatchAttributes().rawValue == 0)
    #expect(BatchAttributes(compression: .lz4).rawValue == 3)
    #expect(BatchAttributes(compression: .zstd).rawValue == 4)
    #expect(BatchAttributes(isLogAppendTime: true).rawValue == 8)
    #expect(BatchAttributes(isTransactional: true, isControl: true).rawValue == 0x30)
    var attributes = BatchAttributes(rawValue: 0xff80)
    attributes.hasDeleteHorizon = true
    attributes.compression = .zstd
    #expect(attributes.rawValue == 0xffc4)
    #expect(!attributes.isControl && !attributes.isTransactional && !attributes.isLogAppendTime)
    attributes.isControl = true
    attributes.isTransactional = true
    attributes.isLogAppendTime = true
    attributes.hasDeleteHorizon = false
    attributes.compression = Compression.none
    #expect(attributes.rawValue == 0xffb8)
  }

  @Test(arguments: [5, 6, 7] as [UInt16])
  func keepsCodeOfUnsupportedCompression(code: UInt16) {
    #expect(BatchAttributes(rawValue: code).compression == nil)
    #expect(BatchAttributes(rawValue: code).compressionCode == UInt8(code))
  }
}
