import Core
import EventLog
import Testing

@Suite struct RecordBatchTests {
  @Test func checksumCoversBytesFromAttributesOn() throws {
    let batch = try makeBatch([Record("k", "v")], baseOffset: 12)
    #expect(
      batch.header.crc
        == batch.bytes.withReadableBytes { CRC32C.checksum(of: UnsafeRawBufferPointer(rebasing: $0[21...])) })
    for index in 0..<batch.bytes.count {
      var bytes = batch.bytes
      bytes.withMutableReadableBytes { $0[index] ^= 1 }
      if index < 8 || (12..<16).contains(index) {
        // A broker sets the base offset and the leader epoch without a new checksum.
        #expect(throws: Never.self) { try RecordBatch(validating: bytes) }
      } else {
        #expect(throws: RecordError.self, "byte \(index)") { try RecordBatch(validating: bytes) }
      }
    }
  }

  @Test func checksumMismatchReportsBothValues() throws {
    let batch = try makeBatch([Record("k", "v")])
    var bytes = batch.bytes
    bytes.withMutableReadableBytes { $0[17] ^= 0xff }
    let expected = RecordError.checksumMismatch(
      expected: batch.header.crc ^ 0xff00_0000, computed: batch.header.crc)
    #expect(throws: expected) { try RecordBatch(validating: bytes) }
    #expect(expected.description.contains(String(batch.header.crc, radix: 16)))
    #expect(batch.bytes.withReadableBytes { RecordBatch.checksumIsRight(batch.header, $0) })
    let damaged = try RecordBatchHeader(parsing: bytes)
    #expect(!bytes.withReadableBytes { RecordBatch.checksumIsRight(damaged, $0) })
  }

  @Test func requiresExactlyOneBatch() throws {
    let bytes = try makeBatch([Record("k", "v")]).bytes
    for count in [61, bytes.count - 1] {
      #expect(throws: RecordError.truncated(needed: bytes.count, got: count)) {
        try RecordBatch(validating: bytes.slice(from: 0, count: count))
      }
    }
    var longer = bytes
    longer.append(0)
    #expect(throws: RecordError.malformedHeader("1 bytes follow the batch")) {
      try RecordBatch(validating: longer)
    }
  }

  @Test func describesErrors() {
    let errors: [(RecordError, String)] = [
      (.truncated(needed: 61, got: 3), "truncated: 61 bytes are needed, 3 are available"),
      (.wrongMagic(1), "the batch has format version 1; only version 2 is supported"),
      (.lengthOutOfRange(-5), "the batch's length field is out of range: -5"),
      (
        .checksumMismatch(expected: 0x1f, computed: 0xdead_beef),
        "the stored checksum is 0000001f, the bytes have deadbeef"
      ),
      (
        .offsetOutOfOrder(expected: 10, found: 9),
        "the batch begins at offset 9, below the expected 10"
      ),
      (.decompressedTooLarge(bytesMaximum: 9), "the records take more than 9 bytes uncompressed"),
      (
        .unsupportedCompression(5),
        "the records have the unknown compression 5"
      ),
      (.malformedSideFile(file: "x", reason: "y"), "the x is malformed: y"),
    ]
    for (error, sentence) in errors { #expect(error.description == sentence) }
  }
}

@Suite struct ControlRecordTests {
  @Test(
    arguments: [
      (ControlRecord.Kind.abort, "00000000"), (.commit, "00000001"),
    ])
  func encodesLikeKafka(kind: ControlRecord.Kind, key: String) throws {
    let record = ControlRecord(kind, coordinatorEpoch: 0x0102_0304).record(timestamp: 5)
    #expect(record.key?.hex == key)
    #expect(record.value?.hex == "000001020304")
    #expect(record.timestamp == 5)
  }

  @Test(
    arguments: [
      ControlRecord(.abort, coordinatorEpoch: 0), ControlRecord(.commit, coordinatorEpoch: -1),
      ControlRecord(.commit, coordinatorEpoch: .max, version: 3),
      ControlRecord(.other(2), coordinatorEpoch: nil), ControlRecord(.other(-7), coordinatorEpoch: nil),
    ])
  func roundTrip(control: ControlRecord) throws {
    let batch = try makeBatch([control.record()]) {
      $0.attributes.isControl = true
      $0.attributes.isTransactional = true
      $0.producerID = 9
      $0.producerEpoch = 1
    }
    let record = try #require(try RecordBatch(validating: batch.bytes).records().first?.record)
    #expect(try parse(record.key, record.value) == control)
  }

  @Test func acceptsLongerFieldsOfLaterVersions() throws {
    let control = try parse(ByteBuffer(hex: "0001 0001 ffff"), ByteBuffer(hex: "0001 00000007 ff"))
    #expect(control == ControlRecord(.commit, coordinatorEpoch: 7, version: 1))
  }

  @Test(
    arguments: [
      (nil, nil, "no key"), ("", nil, "0 bytes"), ("000000", nil, "3 bytes"),
      ("ffff0001", "000000000000", "its key has version -1"), ("00000001", nil, "no value"),
      ("00000000", "0000000000", "5 bytes"), ("00000000", "800000000000", "its value has version -32768"),
    ] as [(String?, String?, String)])
  func rejectsMalformedRecords(key: String?, value: String?, reason: String) throws {
    let key = try key.map { try ByteBuffer(hex: $0) }
    let value = try value.map { try ByteBuffer(hex: $0) }
    let error = #expect(throws: RecordError.self) { try parse(key, value) }
    #expect(error?.description.contains(reason) == true, "\(String(describing: error))")
  }

  private func parse(_ key: ByteBuffer?, _ value: ByteBuffer?) throws -> ControlRecord {
    switch (key, value) {
    case (let key?, let value?): try ControlRecord(parsing: key.readable, value: value.readable)
    case (let key?, nil): try ControlRecord(parsing: key.readable, value: nil)
    case (nil, _): try ControlRecord(parsing: nil, value: nil)
    }
  }
}
