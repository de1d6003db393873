/// The header of a record batch in Kafka's format version 2: 61 bytes, listed in docs/reference/formats/segment.md.
@frozen public struct RecordBatchHeader: Equatable, Sendable {
  /// The offset of the first record when the batch was appended.
  public var baseOffset: Int64
  /// Bytes that follow the length field, as stored.
  public var batchLength: Int32
  /// The epoch of the leader that appended the batch; -1 if unknown.
  public var leaderEpoch: Int32
  /// CRC-32C from the attributes to the end of the batch.
  public var crc: UInt32
  public var attributes: BatchAttributes
  /// The offset of the last record when the batch was appended, relative to `baseOffset`. Compaction
  /// preserves it.
  public var lastOffsetDelta: Int32
  /// The timestamp to which the timestamps of the records are relative, in milliseconds since 1970.
  public var baseTimestamp: Int64
  /// The latest timestamp of the records, or the time of the append.
  public var maxTimestamp: Int64
  /// The ID of the idempotent producer; -1 without a producer.
  public var producerID: Int64
  /// The producer's epoch; -1 without a producer.
  public var producerEpoch: Int16
  /// The sequence number of the first record; -1 if none.
  public var baseSequence: Int32
  /// The number of records. Compaction may leave fewer records than offsets, or no records at all.
  public var recordCount: Int32

  @inlinable public static var byteCount: Int { 61 }
  /// The length field of a batch without records.
  @inlinable public static var batchLengthMinimum: Int32 { 49 }
  /// Start of the checksummed part.
  @inlinable public static var checksummedFrom: Int { 21 }

  /// Creates a header. `BatchFinalizer.seal` sets `batchLength` and `crc` later.
  @inlinable
  public init(
    baseOffset: Int64, batchLength: Int32 = RecordBatchHeader.batchLengthMinimum, leaderEpoch: Int32 = -1,
    crc: UInt32 = 0, attributes: BatchAttributes = BatchAttributes(), lastOffsetDelta: Int32,
    baseTimestamp: Int64, maxTimestamp: Int64, producerID: Int64 = -1, producerEpoch: Int16 = -1,
    baseSequence: Int32 = -1, recordCount: Int32
  ) {
    self.baseOffset = baseOffset
    self.batchLength = batchLength
    self.leaderEpoch = leaderEpoch
    self.crc = crc
    self.attributes = attributes
    self.lastOffsetDelta = lastOffsetDelta
    self.baseTimestamp = baseTimestamp
    self.maxTimestamp = maxTimestamp
    self.producerID = producerID
    self.producerEpoch = producerEpoch
    self.baseSequence = baseSequence
    self.recordCount = recordCount
  }

  /// True if an offset from `start` to the end of the batch has no record, for any reason other than an
  /// erasure.
  public func lacksRecords(from start: Int64) -> Bool {
    start < baseOffset || recordCount <= lastOffsetDelta && !attributes.hasErasedRecords
  }

  // MARK: Bytes

  /// Parses and validates the header at the beginning of `bytes`, except for the checksum, which needs the
  /// whole batch.
  @inlinable
  public init(parsing bytes: UnsafeRawBufferPointer) throws(RecordError) {
    guard bytes.count >= Self.byteCount, let base = bytes.baseAddress else {
      throw .truncated(needed: Self.byteCount, got: bytes.count)
    }
    let magic: UInt8 = base.bigEndian(at: 16)
    if magic != 2 { throw .wrongMagic(magic) }
    self.init(
      baseOffset: base.bigEndian(at: 0), batchLength: base.bigEndian(at: 8),
      leaderEpoch: base.bigEndian(at: 12), crc: base.bigEndian(at: 17),
      attributes: BatchAttributes(rawValue: base.bigEndian(at: 21)), lastOffsetDelta: base.bigEndian(at: 23),
      baseTimestamp: base.bigEndian(at: 27), maxTimestamp: base.bigEndian(at: 35),
      producerID: base.bigEndian(at: 43), producerEpoch: base.bigEndian(at: 51),
      baseSequence: base.bigEndian(at: 53), recordCount: base.bigEndian(at: 57))
    try check()
  }

  @inlinable
  public init(parsing bytes: RawSpan) throws(RecordError) {
    self = try bytes.withUnsafeBytes { bytes throws(RecordError) in
      try RecordBatchHeader(parsing: bytes)
    }
  }

  /// Writes the 61 bytes without computing the checksum.
  @inlinable
  public func store(to memory: UnsafeMutableRawPointer) {
    memory.store(bigEndian: baseOffset, at: 0)
    memory.store(bigEndian: batchLength, at: 8)
    memory.store(bigEndian: leaderEpoch, at: 12)
    memory.store(bigEndian: 2 as UInt8, at: 16)
    memory.store(bigEndian: crc, at: 17)
    memory.store(bigEndian: attributes.rawValue, at: 21)
    memory.store(bigEndian: lastOffsetDelta, at: 23)
    memory.store(bigEndian: baseTimestamp, at: 27)
    memory.store(bigEndian: maxTimestamp, at: 35)
    memory.store(bigEndian: producerID, at: 43)
    memory.store(bigEndian: producerEpoch, at: 51)
    memory.store(bigEndian: baseSequence, at: 53)
    memory.store(bigEndian: recordCount, at: 57)
  }

  @inlinable
  func check() throws(RecordError) {
    let length = Int(batchLength)
    if batchLength < Self.batchLengthMinimum || length > RecordLimits.batchBytesMaximum - 12 {
      throw .lengthOutOfRange(batchLength)
    }
    let ids = producerID < -1 || producerEpoch < -1 || baseSequence < -1
    let counts = recordCount < 0 || Int64(recordCount) > Int64(lastOffsetDelta) + 1
    // A record takes at least 7 bytes; the uncompressed size of compressed records is unknown.
    let hasTooManyRecords =
      attributes.compressionCode == 0
      && Int(recordCount) * RecordEncoding.byteCountMinimum > length - Int(Self.batchLengthMinimum)
    if baseOffset < 0 || lastOffsetDelta < 0 || ids || counts || hasTooManyRecords { throw contradiction }
    if baseOffset > .max - Int64(lastOffsetDelta) - 1 { throw contradiction }
  }

  /// The error for an invalid header. It is separate from `check`, so that a valid header is checked in few
  /// instructions.
  @usableFromInline
  var contradiction: RecordError {
    if baseOffset < 0 { return .malformedHeader("base offset \(baseOffset)") }
    if lastOffsetDelta < 0 { return .malformedHeader("last offset delta \(lastOffsetDelta)") }
    if producerID < -1 { return .malformedHeader("producer id \(producerID)") }
    if producerEpoch < -1 { return .malformedHeader("producer epoch \(producerEpoch)") }
    if baseSequence < -1 { return .malformedHeader("base sequence \(baseSequence)") }
    if baseOffset > .max - Int64(lastOffsetDelta) - 1 {
      return .malformedHeader("base offset \(baseOffset) plus last offset delta \(lastOffsetDelta) overflows")
    }
    return .malformedHeader(
      "\(recordCount) records in \(batchLength) bytes with a last offset delta of \(lastOffsetDelta)")
  }

  // MARK: Derived values

  /// Size of the whole batch.
  @inlinable public var totalBytes: Int { 12 + Int(batchLength) }

  /// The offset of the last record when the batch was appended.
  @inlinable public var lastOffset: Int64 { baseOffset + Int64(lastOffsetDelta) }

  @inlinable public var nextOffset: Int64 { lastOffset + 1 }

  /// The producer's ID, epoch and sequence; nil unless an idempotent producer has appended the batch.
  var producerSequence: ProducerSequence? {
    if producerID < 0 || producerEpoch < 0 || baseSequence < 0 { return nil }
    return ProducerSequence(id: producerID, epoch: producerEpoch, sequence: baseSequence)
  }

  /// The sequence number of the last record, which wraps from `Int32.max` to 0; -1 without sequence numbers.
  @inlinable
  public var lastSequence: Int32 {
    if baseSequence < 0 { return -1 }
    return Int32(truncatingIfNeeded: (Int64(baseSequence) + Int64(lastOffsetDelta)) & 0x7fff_ffff)
  }
}

/// The 16 attribute bits of a batch. Bits 7 to 15 are unused and preserved.
@frozen public struct BatchAttributes: RawRepresentable, Hashable, Sendable {
  public var rawValue: UInt16

  @inlinable
  public init(rawValue: UInt16) { self.rawValue = rawValue }

  @inlinable
  public init(
    compression: Compression = .none, isLogAppendTime: Bool = false, isTransactional: Bool = false,
    isControl: Bool = false
  ) {
    rawValue =
      UInt16(compression.rawValue) | (isLogAppendTime ? 0x08 : 0) | (isTransactional ? 0x10 : 0)
      | (isControl ? 0x20 : 0)
  }

  /// The type of compression, 0 to 7.
  @inlinable public var compressionCode: UInt8 { UInt8(truncatingIfNeeded: rawValue & 7) }

  /// The compression; nil for an unsupported type. Setting nil is a programming error.
  @inlinable
  public var compression: Compression? {
    get { Compression(rawValue: compressionCode) }
    set {
      guard let newValue else { preconditionFailure("a batch needs a supported compression") }
      rawValue = rawValue & ~7 | UInt16(newValue.rawValue)
    }
  }

  /// True if every record has the time of the append, which is `maxTimestamp`.
  @inlinable
  public var isLogAppendTime: Bool {
    get { rawValue & 0x08 != 0 }
    set { set(0x08, newValue) }
  }

  @inlinable
  public var isTransactional: Bool {
    get { rawValue & 0x10 != 0 }
    set { set(0x10, newValue) }
  }

  /// True for a batch of control records, which are not delivered to consumers.
  @inlinable
  public var isControl: Bool {
    get { rawValue & 0x20 != 0 }
    set { set(0x20, newValue) }
  }

  /// True if `baseTimestamp` is the time from which compaction may delete the batch's tombstones. The
  /// timestamps of records are still relative to `baseTimestamp`.
  @inlinable
  public var hasDeleteHorizon: Bool {
    get { rawValue & 0x40 != 0 }
    set { set(0x40, newValue) }
  }

  /// True if the records that the batch lacks were erased on request, and are not lost. Kafka does not use
  /// this bit.
  @inlinable
  public var hasErasedRecords: Bool {
    get { rawValue & 0x4000 != 0 }
    set { set(0x4000, newValue) }
  }

  @inlinable
  mutating func set(_ bit: UInt16, _ isOn: Bool) {
    rawValue = isOn ? rawValue | bit : rawValue & ~bit
  }
}
