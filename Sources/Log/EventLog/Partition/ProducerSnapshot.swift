public import Core
import Disk

/// The idempotent producers of a partition at one offset: an `<offset>.snapshot` file in Kafka's layout,
/// version 1. Recovery reads the log only from that offset on.
public struct ProducerSnapshot: Equatable, Sendable {
  /// The last batch of one producer.
  public struct Entry: Equatable, Sendable {
    public var producerID: Int64
    public var epoch: Int16
    /// The last sequence number of the batch; -1 if the producer has only a control batch.
    public var lastSequence: Int32
    /// The last offset of the batch; -1 if the producer has no batch with records.
    public var lastOffset: Int64
    /// The last offset of the batch, relative to its first offset.
    public var offsetDelta: Int32
    /// The latest timestamp of the last batch, in milliseconds since 1970.
    public var timestamp: Int64
    /// The epoch of the coordinator that last ended a transaction of this producer, or -1.
    public var coordinatorEpoch: Int32
    /// The first offset of the producer's open transaction; -1 if no transaction is open.
    public var currentTransactionFirstOffset: Int64

    public init(
      producerID: Int64, epoch: Int16, lastSequence: Int32, lastOffset: Int64, offsetDelta: Int32,
      timestamp: Int64, coordinatorEpoch: Int32 = -1, currentTransactionFirstOffset: Int64 = -1
    ) {
      self.producerID = producerID
      self.epoch = epoch
      self.lastSequence = lastSequence
      self.lastOffset = lastOffset
      self.offsetDelta = offsetDelta
      self.timestamp = timestamp
      self.coordinatorEpoch = coordinatorEpoch
      self.currentTransactionFirstOffset = currentTransactionFirstOffset
    }

    static let byteCount = 46
  }

  /// One entry for each producer.
  public var entries: [Entry]

  public init(entries: [Entry] = []) { self.entries = entries }

  /// The size of the version, the checksum and the number of entries.
  private static let prefixBytes = 10
  private static let version: Int16 = 1

  public static func parse(_ bytes: RawSpan) throws(RecordError) -> ProducerSnapshot {
    if bytes.byteCount < prefixBytes { throw .truncated(needed: prefixBytes, got: bytes.byteCount) }
    return try bytes.withUnsafeBytes { bytes throws(RecordError) in try parse(bytes) }
  }

  /// Parses the snapshot of the records before `offset`. A snapshot that names later records is refused: it
  /// belongs to another log, and would make new batches look like duplicates.
  static func parse(_ bytes: RawSpan, before offset: Int64) throws(RecordError) -> ProducerSnapshot {
    let snapshot = try parse(bytes)
    if snapshot.entries.contains(where: { max($0.lastOffset, $0.currentTransactionFirstOffset) >= offset }) {
      throw malformed("it names records from offset \(offset) on")
    }
    return snapshot
  }

  private static func parse(_ bytes: UnsafeRawBufferPointer) throws(RecordError) -> ProducerSnapshot {
    guard let base = bytes.baseAddress else { throw .truncated(needed: prefixBytes, got: 0) }
    let version: Int16 = base.bigEndian(at: 0)
    if version != Self.version { throw malformed("its version is \(version), not 1") }
    let stored: UInt32 = base.bigEndian(at: 2)
    let computed = CRC32C.checksum(of: UnsafeRawBufferPointer(rebasing: bytes[6...]))
    if stored != computed { throw .checksumMismatch(expected: stored, computed: computed) }
    let count: Int32 = base.bigEndian(at: 6)
    guard count >= 0, count <= RecordLimits.producersMaximum else {
      throw malformed("it declares \(count) entries")
    }
    let needed = prefixBytes + Int(count) * Entry.byteCount
    if bytes.count < needed { throw .truncated(needed: needed, got: bytes.count) }
    if bytes.count > needed { throw malformed("\(bytes.count - needed) bytes follow the last entry") }
    var entries: [Entry] = []
    entries.reserveCapacity(Int(count))
    var seen: Set<Int64> = []
    for index in 0..<Int(count) {
      let entry = Entry(at: base + (prefixBytes + index * Entry.byteCount))
      if let field = entry.invalidField { throw malformed("entry \(index) has invalid \(field)") }
      if !seen.insert(entry.producerID).inserted {
        throw malformed("producer \(entry.producerID) is listed twice")
      }
      entries.append(entry)
    }
    return ProducerSnapshot(entries: entries)
  }

  private static func malformed(_ reason: String) -> RecordError {
    .malformedSideFile(file: "producer snapshot", reason: reason)
  }

  public func encoded() -> ByteBuffer {
    precondition(entries.count <= RecordLimits.producersMaximum, "too many producers for a snapshot")
    var body = ByteBuffer(capacity: 4 + entries.count * Entry.byteCount)
    body.append(bigEndian: Int32(entries.count))
    for entry in entries { entry.append(to: &body) }
    var file = ByteBuffer(capacity: 6 + body.count)
    file.append(bigEndian: Self.version)
    file.append(bigEndian: CRC32C.checksum(of: body.readable))
    file.append(body)
    return file
  }
}

extension ProducerSnapshot.Entry {
  fileprivate init(at base: UnsafeRawPointer) {
    self.init(
      producerID: base.bigEndian(at: 0), epoch: base.bigEndian(at: 8), lastSequence: base.bigEndian(at: 10),
      lastOffset: base.bigEndian(at: 14), offsetDelta: base.bigEndian(at: 22),
      timestamp: base.bigEndian(at: 26), coordinatorEpoch: base.bigEndian(at: 34),
      currentTransactionFirstOffset: base.bigEndian(at: 38))
  }

  /// The name and value of the first field that is out of range. Optional fields use -1 for no value.
  fileprivate var invalidField: String? {
    if producerID < 0 { return "producer id \(producerID)" }
    if epoch < -1 { return "epoch \(epoch)" }
    if lastSequence < -1 { return "sequence \(lastSequence)" }
    if lastOffset < -1 { return "last offset \(lastOffset)" }
    if offsetDelta < 0 { return "offset delta \(offsetDelta)" }
    if coordinatorEpoch < -1 { return "coordinator epoch \(coordinatorEpoch)" }
    if currentTransactionFirstOffset < -1 {
      return "transaction's first offset \(currentTransactionFirstOffset)"
    }
    return nil
  }

  fileprivate func append(to buffer: inout ByteBuffer) {
    buffer.append(bigEndian: producerID)
    buffer.append(bigEndian: epoch)
    buffer.append(bigEndian: lastSequence)
    buffer.append(bigEndian: lastOffset)
    buffer.append(bigEndian: offsetDelta)
    buffer.append(bigEndian: timestamp)
    buffer.append(bigEndian: coordinatorEpoch)
    buffer.append(bigEndian: currentTransactionFirstOffset)
  }
}

/// The producer snapshots of a partition. A snapshot is written when a segment is sealed, and at a clean
/// shutdown. The last two snapshots are kept.
struct ProducerSnapshots {
  let directory: SegmentDirectory

  /// A read limit above the size of the largest snapshot.
  static let bytesMaximum = 64 << 20
  private static let keptCount = 2

  /// The offsets of the snapshots, in ascending order.
  func offsets() throws(FileError) -> [Int64] {
    try directory.files.list(directory.path).compactMap { entry in
      SegmentFileName.parse(entry.name).flatMap { $0.kind == .snapshot ? $0.base : nil }
    }
  }

  /// The latest snapshot that is valid.
  func latest() throws(FileError) -> (offset: Int64, snapshot: ProducerSnapshot)? {
    for offset in try offsets().reversed() {
      // A writer in another process may have removed the file meanwhile.
      let bytes = try FileError.nilIfNotFound { () throws(FileError) in
        try directory.files.contents(of: directory.snapshot(offset), bytesMaximum: Self.bytesMaximum)
      }
      guard let bytes else { continue }
      do throws(RecordError) {
        return (offset, try ProducerSnapshot.parse(bytes.readable, before: offset))
      } catch {
        continue
      }
    }
    return nil
  }

  /// Writes a snapshot of the producers before `offset` and removes outdated snapshots.
  func write(_ table: ProducerTable, at offset: Int64) throws(FileError) {
    let bytes = ProducerSnapshot(entries: table.snapshot).encoded()
    try Fingerprints.add(to: directory) { Fingerprints.entry(ofSnapshot: bytes, at: offset) }
    try directory.files.replace(atomically: directory.snapshot(offset), with: bytes)
    let older = try offsets().filter { $0 != offset }
    for stale in older.dropLast(Self.keptCount - 1) { try directory.files.remove(directory.snapshot(stale)) }
  }
}
