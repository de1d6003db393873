public import Core
public import EventLog

/// A record of a domain's journal: the events of one batch of commands, and the attachments of these commands.
public struct JournalEntry: Sendable {
  private static let attachmentHeader = "a"

  /// The journal record. Its key is the header of a record batch and its value holds the batch's events, with
  /// the offsets that they will get in the domain's topic. If the batch were stored in one piece, a repair
  /// could mistake it for a batch of the journal itself.
  public let record: Record
  public let events: [Record]
  package let batch: RecordBatch

  public var first: Int64 { batch.header.baseOffset }
  public var next: Int64 { batch.header.nextOffset }
  public var attachments: [ByteBuffer] { record.headers.compactMap(\.value) }

  init(_ events: [Record], at first: Int64, attachments: [ByteBuffer]) throws(LogError) {
    self.events = events
    batch = try RecordBatch(events, at: LogOffset(first))
    var records = batch.bytes
    let header = records.split(RecordBatchHeader.byteCount)
    record = Record(
      key: header, value: records,
      headers: attachments.map { RecordHeader(key: Self.attachmentHeader, value: $0) })
  }

  private init(parsing record: Record) throws(RecordError) {
    self.record = record
    var bytes = record.key ?? ByteBuffer()
    bytes.append(record.value ?? ByteBuffer())
    batch = try RecordBatch(validating: bytes)
    events = try batch.records().map(\.record)
    guard first >= 0, next - first == events.count else {
      throw .malformedHeader("an entry of the journal has offsets without events")
    }
  }

  /// Parses a batch of the journal, and returns the entries with their offsets in the journal.
  public static func all(in batch: RecordBatch) throws(RecordError) -> [(offset: Int64, entry: JournalEntry)]
  {
    try batch.records().map { stored throws(RecordError) in
      (stored.offset, try JournalEntry(parsing: stored.record))
    }
  }
}

/// The entries of a journal whose events the committed tables lack, without I/O.
struct PendingEntries {
  /// Limits on the pending entries, which bound the memory and the work after a rollback.
  private static let eventsMaximum = 4096
  private static let bytesMaximum = 8 << 20

  private(set) var all: [(offset: Int64, entry: JournalEntry)] = []
  /// The offset in the journal after the last entry that was written or read.
  var known: Int64 = 0
  private var bytes = 0

  /// The offset in the domain's topic after the last entry.
  var end: Int64? { all.last?.entry.next }

  var isFull: Bool {
    bytes >= Self.bytesMaximum || (end ?? 0) - (all.first?.entry.first ?? 0) >= Self.eventsMaximum
  }

  mutating func add(_ entry: JournalEntry, at offset: Int64) {
    all.append((offset, entry))
    known = offset + 1
    bytes += entry.attachments.reduce(entry.batch.bytes.count) { $0 + $1.count }
  }

  /// Adds an entry written by an earlier run or leader. An entry after a gap was decided on events that a
  /// repair has given up. Such an entry never counts, even if new events fill the gap: a later entry replaces
  /// all entries from its own first event on.
  mutating func adopt(_ entry: JournalEntry, at offset: Int64, tablesEnd: Int64, topicEnd: Int64) {
    while let last = all.last, last.entry.next > entry.first { all.removeLast() }
    if entry.next > tablesEnd && entry.first <= max(end ?? 0, topicEnd) { add(entry, at: offset) }
    known = offset + 1
  }

  mutating func remove(before tablesEnd: Int64) {
    all.removeAll { $0.entry.next <= tablesEnd }
    if all.isEmpty { bytes = 0 }
  }
}

extension RecordBatch {
  /// A batch of events with timestamps, for consecutive offsets.
  fileprivate init(_ events: [Record], at first: LogOffset) throws(LogError) {
    let records = zip(first.value..., events).map {
      StoredRecord(offset: $0, timestamp: $1.timestamp ?? 0, record: $1)
    }
    try self.init(read: records, before: first.value + Int64(events.count))
  }
}
