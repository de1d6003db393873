public import Core

public struct RecordHeader: Hashable, Sendable {
  /// The header's name, which need not be unique in its record.
  public var key: String
  /// The header's value. Nil is distinct from an empty value.
  public var value: ByteBuffer?

  public init(key: String, value: ByteBuffer?) {
    self.key = key
    self.value = value
  }
}

/// A record to be appended.
public struct Record: Equatable, Sendable {
  public var key: ByteBuffer?
  /// The value; nil for a tombstone, which makes compaction delete the key.
  public var value: ByteBuffer?
  public var headers: [RecordHeader]
  /// The timestamp in milliseconds since 1970; nil for the time of the append.
  public var timestamp: Int64?

  public init(
    key: ByteBuffer? = nil, value: ByteBuffer?, headers: [RecordHeader] = [], timestamp: Int64? = nil
  ) {
    self.key = key
    self.value = value
    self.headers = headers
    self.timestamp = timestamp
  }

  /// Bytes of the key and the value.
  public var contentBytes: Int { (key?.count ?? 0) + (value?.count ?? 0) }
}

/// A record with its offset.
public struct StoredRecord: Equatable, Sendable {
  public let offset: Int64
  /// Milliseconds since 1970: the producer's time or the time of the append, depending on the topic.
  public let timestamp: Int64
  /// The record, whose own timestamp equals `timestamp`.
  public let record: Record

  public init(offset: Int64, timestamp: Int64, record: Record) {
    self.offset = offset
    self.timestamp = timestamp
    self.record = record
  }
}

/// The record of a control batch: the end marker of a transaction, or a record of a consensus protocol.
public struct ControlRecord: Equatable, Sendable {
  public enum Kind: Equatable, Sendable {
    /// Aborts the producer's transaction.
    case abort
    /// Commits the producer's transaction.
    case commit
    case other(Int16)

    public init(code: Int16) {
      self =
        switch code {
        case 0: .abort
        case 1: .commit
        default: .other(code)
        }
    }

    public var code: Int16 {
      switch self {
      case .abort: 0
      case .commit: 1
      case .other(let code): code
      }
    }
  }

  /// Version of the key's layout.
  public var version: Int16
  public var kind: Kind
  /// Epoch of the transaction coordinator; nil for kinds other than abort and commit.
  public var coordinatorEpoch: Int32?

  public init(_ kind: Kind, coordinatorEpoch: Int32?, version: Int16 = 0) {
    self.version = version
    self.kind = kind
    self.coordinatorEpoch = coordinatorEpoch
  }

  /// Parses the key and value of a control record. Later versions may append fields, which are ignored.
  public init(parsing key: RawSpan?, value: RawSpan?) throws(RecordError) {
    guard let key else { throw .malformedControlRecord("it has no key") }
    var reader = ByteReader(key)
    do {
      version = try reader.readBigEndian()
      kind = Kind(code: try reader.readBigEndian())
    } catch { throw .malformedControlRecord("its key has \(key.byteCount) bytes, of at least 4") }
    if version < 0 { throw .malformedControlRecord("its key has version \(version)") }
    guard kind == .abort || kind == .commit else { return }
    guard let value else { throw .malformedControlRecord("it ends a transaction and has no value") }
    var content = ByteReader(value)
    let valueVersion: Int16
    do {
      valueVersion = try content.readBigEndian()
      coordinatorEpoch = try content.readBigEndian()
    } catch { throw .malformedControlRecord("its value has \(value.byteCount) bytes, of at least 6") }
    if valueVersion < 0 { throw .malformedControlRecord("its value has version \(valueVersion)") }
  }

  /// True if the bytes are a control batch that aborts a transaction.
  package static func isAbort(_ batch: UnsafeRawBufferPointer) -> Bool {
    do throws(RecordError) {
      let header = try RecordBatchHeader(parsing: batch)
      let payload = RawSpan(_unsafeBytes: batch).extracting(
        RecordBatchHeader.byteCount..<min(batch.count, header.totalBytes))
      var records = RecordIterator(header, payload: payload)
      guard let record = try records.next() else { return false }
      return try ControlRecord(parsing: record.key, value: record.value).kind == .abort
    } catch {
      return false
    }
  }

  /// Encodes the control record. The value is nil for kinds other than abort and commit.
  public func record(timestamp: Int64? = nil) -> Record {
    var key = ByteBuffer(capacity: 4)
    key.append(bigEndian: version)
    key.append(bigEndian: kind.code)
    var record = Record(key: key, value: nil, timestamp: timestamp)
    if let coordinatorEpoch {
      var value = ByteBuffer(capacity: 6)
      value.append(bigEndian: 0 as Int16)
      value.append(bigEndian: coordinatorEpoch)
      record.value = value
    }
    return record
  }
}
