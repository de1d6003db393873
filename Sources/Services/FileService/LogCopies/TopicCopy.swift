import Chunks
import Core
import EventLog

/// A reader of a topic's durable batches, without gaps between their offsets.
///
/// Only durable events are copied. So no power failure leaves a copy ahead of the log, and a copy that is
/// ahead has the only record of its last events.
struct TopicReader: Sendable {
  /// An event that changes no table. It takes the place of events that `varve log repair` has given up, so
  /// that a restored log has all other events at their original offsets.
  private static let filler = Record(
    value: ByteBuffer(),
    headers: [RecordHeader(key: "ce_type", value: ByteBuffer("varve.projections.CommandAnswered.v1"))])
  private static let fillersPerBatch: Int64 = 1000

  let partition: Partition
  private(set) var next: Int64
  private var subscription: LogSubscription?
  /// The batch after a gap.
  private var pending: RecordBatch?

  init(_ partition: Partition, from next: Int64) {
    self.partition = partition
    self.next = next
  }

  /// The end of the durable events.
  var end: Int64 { partition.extent().end.value }

  mutating func nextBatch() async throws(LogError) -> RecordBatch? {
    let end = end
    if next >= end { return nil }
    if subscription == nil { subscription = try partition.subscription(from: LogOffset(next)) }
    if pending == nil { pending = try await subscription?.nextIfAny() }
    // A repair marks a lost end with a batch that has no records. It is part of the gap, since no log would accept it.
    while pending?.header.recordCount == 0 { pending = try await subscription?.nextIfAny() }
    let batch: RecordBatch
    if let found = pending, found.header.baseOffset <= next {
      batch = found
      pending = nil
    } else {
      batch = try Self.fillers(from: next, before: pending?.header.baseOffset ?? end)
    }
    next = batch.header.nextOffset
    return batch
  }

  /// Returns the first batch that takes the place of a gap.
  static func fillers(from start: Int64, before end: Int64) throws(LogError) -> RecordBatch {
    let gap = start..<min(end, start + fillersPerBatch)
    return try RecordBatch(
      read: gap.map { StoredRecord(offset: $0, timestamp: 0, record: filler) }, before: gap.upperBound)
  }

  /// True if a batch consists of fillers. A batch that cannot be decoded never does.
  static func isFillers(_ batch: RecordBatch) -> Bool {
    batch.header.maxTimestamp == 0 && (try? batch.records())?.first?.record.headers == filler.headers
  }

  /// Reads until the batches have `bytes`, or reach `limit` or the end of the log.
  mutating func nextBatches(bytes: Int, before limit: Int64 = .max) async throws(LogError)
    -> [RecordBatch]
  {
    var batches = [RecordBatch]()
    var count = 0
    while count < bytes, next < limit, let batch = try await nextBatch() {
      batches.append(batch)
      count += batch.bytes.count
    }
    return batches
  }
}

extension EventLog {
  var copiedTopics: [CopiedTopic] {
    CopiedTopic.allCases.filter { copied in
      !copied.isOfBaselines || topics.contains { $0.name.text == copied.rawValue }
    }
  }

  func partition(of topic: CopiedTopic) throws(LogError) -> Partition {
    try partition(PartitionID(try TopicName(topic.rawValue), 0))
  }
}

/// The segments of a copy from an offset on. The copy itself may still have earlier events, which a limit of history has deleted
/// from the log.
struct CopySegments {
  private(set) var bases: [Int64]
  /// The remainder of a segment that begins before the start offset. It is used as the first segment.
  private var head: ByteBuffer?
  private let files: DiskLogCopy
  private let topic: CopiedTopic

  init(of topic: CopiedTopic, in files: DiskLogCopy, from start: Int64) async throws(ChunkError) {
    let all = try await files.segments(of: topic)
    self.topic = topic
    self.files = files
    bases = all.filter { $0 >= start }
    guard bases.first != start, let base = all.last(where: { $0 < start }) else { return }
    head = SegmentCursor.suffix(of: try await files.read(base, of: topic), base: base, from: start)
    if head != nil { bases.insert(start, at: 0) }
  }

  func read(_ base: Int64) async throws(ChunkError) -> ByteBuffer {
    if let head, base == bases.first { return head }
    return try await files.read(base, of: topic)
  }
}

/// The copy of one topic on one disk.
struct TopicCopy: Sendable {
  /// The bytes that are read from the log at a time. A segment is not larger, so that it is replaced by a single write.
  static let blockBytes = 2 << 20
  private static let segmentBytesMinimum = 16 << 10

  let topic: CopiedTopic
  private let files: DiskLogCopy
  private let segmentBytes: Int
  private var reader: TopicReader
  private(set) var end: CopyEnd
  /// The copy has no events before this offset.
  private var start: Int64 = 0
  /// Set if the topic could not be read from the log. The copy then stays as it is.
  private(set) var logFailure: LogError?

  /// - Parameter diskBytes: the size of the disk, so that preallocated segments take only a small part of it.
  init(_ topic: CopiedTopic, of partition: Partition, in files: DiskLogCopy, diskBytes: UInt64, end: CopyEnd)
  {
    self.topic = topic
    self.files = files
    self.end = end
    let share = topic == .files || topic == .filesBaselines ? Int(clamping: diskBytes / 1024) : 0
    segmentBytes = min(max(share, Self.segmentBytesMinimum), Self.blockBytes)
    reader = TopicReader(partition, from: end.next)
  }

  /// The end of the log's durable events, as far as they can be copied.
  var logEnd: Int64 { logFailure == nil ? reader.end : end.next }

  var hasEvents: Bool { end.next > start }

  private var logStart: Int64 { reader.partition.extent().first.value }

  var hasDeletedEvents: Bool { logFailure == nil && start < logStart }

  /// Removes the events that a limit of history has deleted from the log. The segment with the new start is written first.
  ///
  /// - Parameter isCurrent: false for a disk that may not get a copy at all.
  mutating func trim(isCurrent: Bool) async throws {
    // A copy may also begin later than the log, if the log was recovered from another copy that had not been trimmed yet.
    guard hasDeletedEvents || !isCurrent else { return }
    let first = logStart
    let bases = try await files.segments(of: topic)
    if end.segment < first || end.segment == first && !bases.contains(first) {
      let limit = end.next
      end = CopyEnd(segment: first)
      reader = TopicReader(reader.partition, from: first)
      while end.next < limit && logFailure == nil { try await appendBlock(before: limit) }
      if let logFailure { throw logFailure }
    } else if let next = bases.first(where: { $0 >= first }), next > first {
      try await rewrite(first..<next)
    }
    if isCurrent { try await recordStart() }
    try await files.removeSegments(of: topic, before: first)
    start = first
  }

  /// Writes an empty segment if all events have been deleted, so that a recovery knows at which offset the
  /// topic continues.
  func recordStart() async throws {
    guard end.segment > 0, end.position == 0, logFailure == nil else { return }
    try await files.write(SegmentWrite(base: end.segment, position: 0), to: topic, segmentBytes: segmentBytes)
  }

  /// Stops copying this topic, so that `files` is still copied. Throws if the topic is `files`, without which
  /// a copy is useless.
  mutating func stop(after failure: LogError) throws(LogError) {
    if topic == .files { throw failure }
    logFailure = failure
  }

  /// Appends a block of the events before `limit`.
  mutating func appendBlock(before limit: Int64) async throws {
    if logFailure != nil { return }
    let batches: [RecordBatch]
    do {
      batches = try await reader.nextBatches(bytes: Self.blockBytes, before: limit)
    } catch {
      return try stop(after: error)
    }
    for write in end.append(batches, segmentBytes: segmentBytes) {
      try await files.write(write, to: topic, segmentBytes: segmentBytes)
    }
  }

  mutating func appendAll(before limit: Int64 = .max) async throws {
    let limit = min(limit, logEnd)
    while end.next < limit && logFailure == nil { try await appendBlock(before: limit) }
  }

  /// Throws if the last segment is gone, as it is after the disk was replaced.
  func probe() async throws {
    if end.position == 0 { return }
    let nothing = SegmentWrite(base: end.segment, position: end.position)
    try await files.write(nothing, to: topic, segmentBytes: segmentBytes)
  }

  /// Reads all segments, and returns the offset ranges of the segments that differ from the log.
  func damagedSegments() async throws -> [Range<Int64>] {
    if logFailure != nil { return [] }
    let first = logStart
    let bases = [first] + (try await files.segments(of: topic)).filter { $0 > first && $0 < end.next }
    var damaged: [Range<Int64>] = []
    for (base, next) in zip(bases, bases.dropFirst() + [end.next]) where base < next && !Task.isCancelled {
      let bytes: ByteBuffer
      // An unreadable segment is treated as empty, so that it is rewritten like any damaged segment.
      do { bytes = try await files.read(base, of: topic) } catch { bytes = ByteBuffer() }
      let comparison = try await reader.partition.compare(bytes, base: base)
      if case .contained(let intact) = comparison, intact.next >= next { continue }
      damaged.append(base..<next)
    }
    return Task.isCancelled ? [] : damaged
  }

  /// Writes a damaged segment again.
  func rewrite(_ segment: Range<Int64>) async throws {
    var copy = self
    copy.end = CopyEnd(segment: segment.lowerBound)
    copy.reader = TopicReader(reader.partition, from: segment.lowerBound)
    while copy.end.next < segment.upperBound {
      try await copy.appendBlock(before: segment.upperBound)
      if let failure = copy.logFailure { throw failure }
    }
  }
}

extension Partition {
  /// The time of the last event, in milliseconds since 1970. It is nil for an empty log, and for a log that
  /// ends with a gap, which an operator has repaired without the copies.
  func lastTime() async throws(LogError) -> Int64? {
    let last = try await batch(at: max(extent().first.value, extent().end.value - 1))
    return last.flatMap { TopicReader.isFillers($0) ? nil : $0.header.maxTimestamp }
  }

  fileprivate func compare(_ segment: ByteBuffer, base: Int64) async throws -> CopyComparison {
    var reader = TopicReader(self, from: base)
    return CopyComparison(
      segment: segment, base: base, logged: try await reader.nextBatches(bytes: segment.count))
  }

  /// Compares the end of a copy with the log. The comparison reads one segment, whatever the length of the
  /// copy.
  func compare(withCopy files: DiskLogCopy, of topic: CopiedTopic) async throws -> CopyComparison {
    let first = extent().first.value
    let segments = try await CopySegments(of: topic, in: files, from: first)
    let bases = segments.bases
    guard let base = bases.last(where: { $0 <= extent().end.value }) else {
      guard let start = bases.first else { return .contained(CopyEnd(segment: first)) }
      // The history limit has deleted the events between the log and the copy. Only the times can tell
      // whether the copy continues this log.
      let time = SegmentCursor(try await segments.read(start)).batch(at: start)?.header.maxTimestamp
      if let time, let last = try await lastTime(), time < last { return .diverged }
      return .ahead
    }
    let comparison = try await compare(try await segments.read(base), base: base)
    return comparison == .diverged || base == bases.last ? comparison : .ahead
  }
}
