import Core

/// Iterates over the uncompressed records of a batch without copying them. Every length is validated, and the
/// records must fill the payload exactly.
public struct RecordIterator: ~Escapable {
  @usableFromInline let baseOffset: Int64
  @usableFromInline let baseTimestamp: Int64
  /// The timestamp of all records if the topic uses the time of the append.
  @usableFromInline let appendTime: Int64?
  @usableFromInline let lastOffsetDelta: Int
  @usableFromInline let recordCount: Int
  @usableFromInline let start: UnsafeRawPointer
  @usableFromInline let end: UnsafeRawPointer
  @usableFromInline var cursor: UnsafeRawPointer
  @usableFromInline var index = 0
  @usableFromInline var previousDelta = -1

  /// Creates an iterator. `payload` is the result of `RecordBatch.payload` for the batch with this header.
  @inlinable
  @_lifetime(copy payload)
  public init(_ header: RecordBatchHeader, payload: RawSpan) {
    baseOffset = header.baseOffset
    baseTimestamp = header.baseTimestamp
    appendTime = header.attributes.isLogAppendTime ? header.maxTimestamp : nil
    lastOffsetDelta = Int(header.lastOffsetDelta)
    recordCount = Int(header.recordCount)
    // Safe: the lifetime annotation keeps the iterator within the span's borrow, so the pointers stay valid.
    (start, end) = payload.withUnsafeBytes { bytes in
      let start = bytes.baseAddress ?? UnsafeRawPointer(bitPattern: 16)!
      return (start, start + bytes.count)
    }
    cursor = start
  }

  /// The next record; nil after the last. After an error the iterator has not moved, and the next call throws
  /// the same error.
  @inlinable
  @_lifetime(copy self)
  @_lifetime(self: copy self)
  public mutating func next() throws(RecordError) -> RecordView? {
    guard index < recordCount else {
      if cursor != end { throw malformed("\(end - cursor) bytes follow the last record") }
      return nil
    }
    var at = cursor
    guard let length = Varint.read32(&at, before: end), length >= 6, length <= end - at else {
      throw malformed("its length is missing, too small, or more than the \(end - cursor) bytes left")
    }
    let recordEnd = at + length
    at += 1  // attributes: no bit has a meaning yet
    guard let timestampDelta = Varint.read64(&at, before: recordEnd),
      let offsetDelta = Varint.read32(&at, before: recordEnd)
    else { throw malformed("its timestamp or offset delta is not a valid varint") }
    guard offsetDelta > previousDelta, offsetDelta <= lastOffsetDelta else {
      throw malformed("offset delta \(offsetDelta) after \(previousDelta), of at most \(lastOffsetDelta)")
    }
    // Deltas wrap around, as in Kafka, so that any two timestamps can share a batch.
    let producerTime = baseTimestamp &+ timestampDelta
    guard let key = Self.readField(&at, before: recordEnd) else {
      throw malformed("its key is longer than the record")
    }
    guard let value = Self.readField(&at, before: recordEnd) else {
      throw malformed("its value is longer than the record")
    }
    guard let headerCount = Varint.read32(&at, before: recordEnd), headerCount >= 0 else {
      throw malformed("its number of headers is missing or negative")
    }
    let headers = at
    if headerCount > 0 && !Self.skipHeaders(headerCount, &at, before: recordEnd) {
      throw malformed("its headers are longer than the record")
    }
    if at != recordEnd { throw malformed("\(recordEnd - at) bytes follow its headers") }
    index &+= 1
    previousDelta = offsetDelta
    cursor = recordEnd
    let view = RecordView(
      offset: baseOffset &+ Int64(offsetDelta), timestamp: appendTime ?? producerTime, origin: start,
      keyField: key, valueField: value, headerCount: headerCount, headersStart: headers)
    return _overrideLifetime(view, copying: self)
  }

  /// Size of the records returned so far.
  @inlinable public var byteCount: Int { cursor - start }

  /// Reads a field; its length is -1 for null. Returns nil if it does not fit.
  @inlinable
  @inline(__always)
  static func readField(
    _ cursor: inout UnsafeRawPointer, before end: UnsafeRawPointer
  ) -> RecordField? {
    guard let count = Varint.read32(&cursor, before: end), count >= -1, count <= end - cursor else {
      return nil
    }
    let field = RecordField(start: cursor, count: count)
    cursor += Swift.max(count, 0)
    return field
  }

  @usableFromInline
  static func skipHeaders(
    _ count: Int, _ cursor: inout UnsafeRawPointer, before end: UnsafeRawPointer
  ) -> Bool {
    // A header takes at least two bytes, so an impossible count is rejected before the loop.
    if count > (end - cursor) / 2 { return false }
    for _ in 0..<count {
      guard let key = readField(&cursor, before: end), key.count >= 0,
        readField(&cursor, before: end) != nil
      else { return false }
    }
    return true
  }

  @usableFromInline
  @inline(never)
  func malformed(_ reason: String) -> RecordError { .malformedRecord(index: index, reason: reason) }
}

/// The location of a key or value; `count` is -1 for null.
@usableFromInline
struct RecordField {
  @usableFromInline let start: UnsafeRawPointer
  @usableFromInline let count: Int

  @inlinable
  init(start: UnsafeRawPointer, count: Int) {
    self.start = start
    self.count = count
  }
}

/// A record as a view into its batch's payload.
public struct RecordView: ~Escapable {
  public let offset: Int64
  /// Milliseconds since 1970: the producer's time or the time of the append.
  public let timestamp: Int64
  public let headerCount: Int
  // The payload's first byte, from which slices are computed.
  @usableFromInline let origin: UnsafeRawPointer
  @usableFromInline let keyField: RecordField
  @usableFromInline let valueField: RecordField
  @usableFromInline let headersStart: UnsafeRawPointer

  // The iterator replaces this lifetime with the lifetime of the payload.
  @inlinable
  @_lifetime(immortal)
  init(
    offset: Int64, timestamp: Int64, origin: UnsafeRawPointer, keyField: RecordField,
    valueField: RecordField, headerCount: Int, headersStart: UnsafeRawPointer
  ) {
    self.offset = offset
    self.timestamp = timestamp
    self.origin = origin
    self.keyField = keyField
    self.valueField = valueField
    self.headerCount = headerCount
    self.headersStart = headersStart
  }

  @inlinable
  public var key: RawSpan? {
    @_lifetime(copy self)
    get {
      if keyField.count < 0 { return nil }
      return _overrideLifetime(
        RawSpan(_unsafeStart: keyField.start, byteCount: keyField.count), copying: self)
    }
  }

  /// The record's value; nil for a tombstone.
  @inlinable
  public var value: RawSpan? {
    @_lifetime(copy self)
    get {
      if valueField.count < 0 { return nil }
      return _overrideLifetime(
        RawSpan(_unsafeStart: valueField.start, byteCount: valueField.count), copying: self)
    }
  }

  @inlinable
  public var headers: HeaderIterator {
    @_lifetime(copy self)
    get {
      _overrideLifetime(
        HeaderIterator(start: headersStart, count: headerCount, origin: origin), copying: self)
    }
  }

  /// Copies the record. Invalid UTF-8 in names of headers becomes U+FFFD.
  public func owned() -> StoredRecord {
    stored { ByteBuffer(copying: UnsafeRawBufferPointer(start: $0.start, count: $0.count)) }
  }

  /// The record as slices of `payload`, which the iterator was created for.
  func owned(slicing payload: ByteBuffer) -> StoredRecord {
    let origin = origin
    return stored { payload.slice(from: $0.start - origin, count: $0.count) }
  }

  private func stored(_ bytes: (RecordField) -> ByteBuffer) -> StoredRecord {
    var fields: [RecordHeader] = []
    fields.reserveCapacity(headerCount)
    var headers = headers
    while let header = headers.next() {
      fields.append(
        RecordHeader(key: header.name, value: header.valueField.count < 0 ? nil : bytes(header.valueField)))
    }
    let record = Record(
      key: keyField.count < 0 ? nil : bytes(keyField), value: valueField.count < 0 ? nil : bytes(valueField),
      headers: fields, timestamp: timestamp)
    return StoredRecord(offset: offset, timestamp: timestamp, record: record)
  }
}

/// Iterates over the headers of a record in place. `RecordIterator` has validated all lengths.
public struct HeaderIterator: ~Escapable {
  @usableFromInline var cursor: UnsafeRawPointer
  @usableFromInline var remaining: Int
  @usableFromInline let origin: UnsafeRawPointer

  @inlinable
  @_lifetime(immortal)
  init(start: UnsafeRawPointer, count: Int, origin: UnsafeRawPointer) {
    cursor = start
    remaining = count
    self.origin = origin
  }

  @inlinable
  @_lifetime(copy self)
  @_lifetime(self: copy self)
  public mutating func next() -> HeaderView? {
    if remaining == 0 { return nil }
    remaining &-= 1
    let key = readChecked()
    let value = readChecked()
    return _overrideLifetime(HeaderView(keyField: key, valueField: value), copying: self)
  }

  /// Reads a field whose length was validated before.
  @inlinable
  @_lifetime(self: copy self)
  mutating func readChecked() -> RecordField {
    // A 32-bit varint has at most five significant bytes, and at most ten with padding.
    guard let count = Varint.read32(&cursor, before: cursor + 10) else {
      preconditionFailure("headers changed after they were validated")
    }
    let field = RecordField(start: cursor, count: count)
    cursor += Swift.max(count, 0)
    return field
  }
}

/// A header as a view into the batch's payload.
public struct HeaderView: ~Escapable {
  @usableFromInline let keyField: RecordField
  @usableFromInline let valueField: RecordField

  @inlinable
  @_lifetime(immortal)
  init(keyField: RecordField, valueField: RecordField) {
    self.keyField = keyField
    self.valueField = valueField
  }

  /// The name, which should be UTF-8.
  @inlinable
  public var key: RawSpan {
    @_lifetime(copy self)
    get {
      _overrideLifetime(RawSpan(_unsafeStart: keyField.start, byteCount: keyField.count), copying: self)
    }
  }

  /// The name, with U+FFFD for invalid UTF-8.
  public var name: String {
    String(decoding: UnsafeRawBufferPointer(start: keyField.start, count: keyField.count), as: UTF8.self)
  }

  /// The header's value. Nil is distinct from an empty value.
  @inlinable
  public var value: RawSpan? {
    @_lifetime(copy self)
    get {
      if valueField.count < 0 { return nil }
      return _overrideLifetime(
        RawSpan(_unsafeStart: valueField.start, byteCount: valueField.count), copying: self)
    }
  }
}
