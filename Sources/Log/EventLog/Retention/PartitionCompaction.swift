import Core
import Crypto
import Disk
import Runtime

/// A compaction pass over one partition. It reads the latest offset of each key from the new records, and
/// then rewrites all segments up to there that contain outdated records. It runs on the caller's thread, so
/// that tests can simulate a crash at every step.
struct PartitionCompaction {
  let table: SegmentTable
  var settings: TopicSettings
  /// The current time, in milliseconds since 1970.
  let now: Int64
  /// The lowest consumer position in the partition.
  let lowest: ConsumerPosition?
  let producers: ProducerTable
  let keysMaximum: Int
  /// Runs the pass even if it is not due.
  var isRequested = false
  /// The offset from which records must stay for a follower or a projection, if any. Segments with such
  /// records are left alone.
  var replicaLimit: Int64?
  /// The time of the cluster; nil outside a cluster.
  var clusterTime: Timestamp?
  /// Checked regularly; true ends the pass early.
  var shouldStop: () -> Bool = { false }
  /// Called between segments, to run other jobs.
  var runShortJobs: () -> Void = {}
  /// Called with the number of bytes saved by each replacement of segments.
  var onReplace: (Int) -> Void = { _ in }

  /// Runs the pass. Returns nil if no pass is due.
  ///
  /// - Parameter erasedEnd: the offset before which no tombstone stays.
  func run(_ history: inout PartitionMaintenance.History, erasedEnd: Int64 = 0) throws(LogError)
    -> CompactionReport.Part?
  {
    try resume(&history)
    guard settings.cleanup.compacts else { return nil }
    let plan = CompactionPlan(
      try agedSegments(), settings, now: now, compactedEnd: history.compactedEnd,
      lastStableOffset: min(table.lastStableOffset.value, replicaLimit ?? .max))
    guard
      isRequested || plan.isDue || history.deadline.isDue(plan, compactedEnd: history.compactedEnd, now: now)
    else { return nil }
    var part = CompactionReport.Part(
      partition: table.directory.partition, compactedEnd: LogOffset(history.compactedEnd))
    guard let (keys, end) = try readKeys(plan, from: history.compactedEnd) else {
      part.isPartial = true
      return part
    }
    part.keys = keys.count
    var filter = BatchFilter(
      keys: keys, end: end, now: now, tombstoneMilliseconds: settings.tombstoneRetention.boundedMilliseconds,
      lowestPosition: lowest?.position.value ?? .max, producers: producers,
      aborted: table.abortedTransactions)
    filter.erasedEnd = erasedEnd
    var wasStopped = false
    for group in plan.groups(before: end, segmentBytesMaximum: settings.segmentBytes) {
      runShortJobs()
      wasStopped = try !compact(group, &filter, &history, &part)
      if wasStopped { break }
    }
    if !wasStopped {
      history.compactedEnd = max(history.compactedEnd, end)
      history.deadline.tombstoneHorizon = settings.compactionLagMaximum == nil ? nil : filter.nextHorizon
    }
    part.isPartial = wasStopped || end < plan.end
    part.compactedEnd = LogOffset(history.compactedEnd)
    part.heldBackTombstones = filter.heldBack
    if filter.heldBack > 0 { part.heldBack = lowest.map { RetentionBlocker($0) } }
    return part
  }

  /// Carries out an erasure in the sealed segments, and stores its mark. Returns false if the erasure is not complete.
  func erase(_ erasure: RecordErasure, _ history: inout PartitionMaintenance.History) throws(LogError) -> Bool
  {
    try resume(&history)
    let mark = try LogError.wrapFileErrors { () throws(FileError) in try table.directory.erasureMark() }
    let segments = table.segments
    guard mark == erasure.previousMark, let end = segments.first(where: { $0.base >= erasure.end })?.base
    else { return false }
    switch erasure.selection {
    case .outdated:
      var pass = self
      pass.settings.compactionLag = .zero
      pass.isRequested = true
      pass.replicaLimit = end
      guard try pass.run(&history, erasedEnd: erasure.end)?.isPartial == false else { return false }
    case .records(let isErased):
      var filter = BatchFilter(erasing: isErased)
      var part = CompactionReport.Part(partition: table.directory.partition, compactedEnd: .zero)
      for (segment, next) in zip(segments, segments.dropFirst()) where segment.base < end {
        runShortJobs()
        try checkEnd(of: segment)
        let group = CompactionPlan.Group(segments: [segment], range: segment.base..<next.base)
        guard try compact(group, &filter, &history, &part) else { return false }
      }
    }
    do throws(FileError) { try table.directory.storeErasureMark(erasure.mark) } catch { throw .file(error) }
    return true
  }

  private func resume(_ history: inout PartitionMaintenance.History) throws(LogError) {
    do throws(FileError) { try table.resume(&history) } catch { throw .file(error) }
  }

  private func agedSegments() throws(LogError) -> [AgedSegment] {
    return try LogError.wrapFileErrors { () throws(FileError) in
      try table.agedSegments(withTimes: settings.compactionLag > .zero)
    }
  }

  /// The latest offset of each key from `start` on, and the end of the records that were read, which the
  /// number of keys limits. Returns nil if the pass was stopped.
  private func readKeys(
    _ plan: CompactionPlan, from start: Int64
  ) throws(LogError) -> (CompactionKeys, Int64)? {
    var keys = CompactionKeys(keysMaximum: keysMaximum)
    var transactions = try CompactedTransactions(table)
    var full: Int64?
    for segment in plan.segments where full == nil {
      var batches = try SegmentBatchIterator(segment, of: table)
      while let batch = try batches.next() {
        transactions.note(batch, inSegment: segment.base)
        if batch.header.nextOffset <= start || full != nil { continue }
        if shouldStop() { return nil }
        full = try note(batch, from: start, in: &keys)
      }
      try checkEnd(of: segment)
    }
    try transactions.confirm()
    return (keys, full ?? plan.end)
  }

  /// Throws if records are missing at the end of a segment. The loss would be undetectable once the segment
  /// is merged with the next.
  private func checkEnd(of segment: SegmentInfo) throws(LogError) {
    guard let next = table.segment(after: segment.base) else { return }
    let damage = try LogError.wrapFileErrors { () throws(FileError) in
      try SealedSegmentCheck(
        directory: table.directory, segment: segment, acceptedGaps: try KnownGaps.load(table.directory).gaps
      ).run(nextBase: next.base)
    }
    guard let damage else { return }
    table.note(damage)
    throw .damaged(damage)
  }

  /// Records the keys of a batch from an offset on. Returns the offset of the first key beyond the limit.
  private func note(
    _ batch: RecordBatch, from start: Int64, in keys: inout CompactionKeys
  ) throws(LogError) -> Int64? {
    let isAborted = table.abortedTransactions.contains(batch.header)
    if batch.header.attributes.isControl || isAborted || batch.header.recordCount == 0 { return nil }
    do throws(RecordError) {
      let payload = try batch.payload()
      var records = RecordIterator(batch.header, payload: payload.readable)
      while let record = try records.next() {
        // The previous pass may have ended inside the batch.
        if record.offset < start { continue }
        if let key = record.key, !keys.note(key, at: record.offset) { return record.offset }
      }
      return nil
    } catch {
      throw .record(table.directory.partition, LogOffset(batch.header.baseOffset), error)
    }
  }

  /// Compacts adjacent segments into one if anything can be removed; false if the pass was stopped.
  private func compact(
    _ group: CompactionPlan.Group, _ filter: inout BatchFilter, _ history: inout PartitionMaintenance.History,
    _ part: inout CompactionReport.Part
  ) throws(LogError) -> Bool {
    var before = CompactionReport.Totals(segments: group.segments.count, bytes: group.bytes)
    if group.segments.count == 1 {
      // The trial uses a copy of the filter, because rewriting the segment would count its tombstones again.
      var trial = filter
      switch try examine(group.segments[0], &trial) {
      case .stopped: return false
      case .unchanged(let records):
        before.records = records
        part.before += before
        part.after += before
        filter = trial
        return true
      case .changed: break
      }
    }
    do throws(FileError) {
      // An erasure leaves no gaps, so a gap still shows damage.
      if filter.isErased == nil { try table.announceCompaction(before: group.range.upperBound) }
    } catch {
      throw .file(error)
    }
    let heldBack = filter
    history.cleaned = group.range.lowerBound
    do throws(LogError) {
      var after = CompactionReport.Totals(segments: 1)
      guard
        var replacement = try write(group, &filter, recordsBefore: &before.records, after: &after.records)
      else {
        filter = heldBack
        discardCleaned(&history)
        return false
      }
      replacement.purgedEnd = filter.purgedEnd
      history.cleaned = nil
      history.replacement = replacement
      after.bytes = replacement.bytes
      part.before += before
      part.after += after
      try resume(&history)
      onReplace(max(0, before.bytes - after.bytes))
      return true
    } catch {
      discardCleaned(&history)
      throw error
    }
  }

  /// Removes an incomplete `.cleaned` file. If that fails, the next maintenance run tries again.
  private func discardCleaned(_ history: inout PartitionMaintenance.History) {
    guard let base = history.cleaned else { return }
    do throws(FileError) {
      try table.directory.files.remove(table.directory.cleaned(base))
      history.cleaned = nil
    } catch {
      if error.isNotFound { history.cleaned = nil }
    }
  }

  private enum SegmentClass {
    case unchanged(records: Int)
    case changed
    case stopped
  }

  private func examine(
    _ segment: SegmentInfo, _ filter: inout BatchFilter
  ) throws(LogError) -> SegmentClass {
    var records = 0
    var batches = try SegmentBatchIterator(segment, of: table)
    while let batch = try batches.next() {
      if shouldStop() { return .stopped }
      records += Int(batch.header.recordCount)
      let action = try evaluate(batch, &filter, mustStay: batches.isAtEnd, bytesMaximum: .max)
      guard case .unchanged = action else { return .changed }
    }
    return .unchanged(records: records)
  }

  private func evaluate(
    _ batch: RecordBatch, _ filter: inout BatchFilter, mustStay: Bool, bytesMaximum: Int
  ) throws(LogError) -> BatchFilter.BatchAction {
    do throws(RecordError) {
      return try filter.evaluate(batch, mustStay: mustStay, bytesMaximum: bytesMaximum)
    } catch {
      throw .record(table.directory.partition, LogOffset(batch.header.baseOffset), error)
    }
  }

  /// Writes the remaining records of some segments; nil if the pass was stopped.
  private func write(
    _ group: CompactionPlan.Group, _ filter: inout BatchFilter, recordsBefore: inout Int, after: inout Int
  ) throws(LogError) -> SegmentReplacement? {
    let base = group.range.lowerBound
    var cleaned = try LogError.wrapFileErrors { () throws(FileError) in
      try CleanedSegment(table.directory, base: base)
    }
    var bytesLeft = group.bytes
    for (index, segment) in group.segments.enumerated() {
      let isLastSegment = index + 1 == group.segments.count
      var batches = try SegmentBatchIterator(segment, of: table)
      while let batch = try batches.next() {
        if shouldStop() { return nil }
        bytesLeft -= batch.bytes.count
        recordsBefore += Int(batch.header.recordCount)
        // A batch may grow as long as all following batches would fit unchanged.
        let action = try evaluate(
          batch, &filter, mustStay: isLastSegment && batches.isAtEnd,
          bytesMaximum: TopicSettings.segmentBytesMaximum - cleaned.bytes - bytesLeft)
        let kept: RecordBatch
        switch action {
        case .gone: continue
        case .unchanged: kept = batch
        case .changed(let changed): kept = changed
        }
        after += Int(kept.header.recordCount)
        do throws(FileError) { try cleaned.append(kept) } catch { throw .file(error) }
      }
    }
    do throws(FileError) { try cleaned.finish(at: clusterTime) } catch { throw .file(error) }
    return SegmentReplacement(
      range: group.range, others: group.segments.dropFirst().map(\.base), bytes: cleaned.bytes,
      index: cleaned.index)
  }
}

/// The latest offset of each key in the part of a partition that was not compacted before. Keys are stored as
/// digests, so an entry takes 24 bytes, and their number is limited.
struct CompactionKeys {
  private var offsets: [KeyDigest: Int64] = [:]
  private let keysMaximum: Int

  init(keysMaximum: Int) {
    precondition(keysMaximum > 0, "a pass needs at least one key")
    self.keysMaximum = keysMaximum
  }

  var count: Int { offsets.count }

  /// Records a key; false if the limit is reached.
  mutating func note(_ key: RawSpan, at offset: Int64) -> Bool {
    let digest = KeyDigest(key)
    if offsets.count == keysMaximum && offsets[digest] == nil { return false }
    offsets[digest] = offset
    return true
  }

  /// The latest offset of a key; nil if the key has no new record.
  func latest(of key: RawSpan) -> Int64? { offsets[KeyDigest(key)] }
}

/// The `.cleaned` file that a compaction pass writes, and its index.
struct CleanedSegment: ~Copyable {
  private let file: File
  private var pending: ByteBuffer
  private(set) var index: IndexBuilder
  private(set) var bytes = 0

  private static let writeBytes = 1 << 20

  init(_ directory: SegmentDirectory, base: Int64) throws(FileError) {
    file = try directory.files.open(directory.cleaned(base), [.read, .write, .create, .truncate])
    index = IndexBuilder(base: base)
    pending = ByteBuffer(capacity: Self.writeBytes)
  }

  mutating func append(_ batch: RecordBatch) throws(FileError) {
    index.note(batch.header, at: bytes)
    pending.append(batch.bytes)
    bytes += batch.bytes.count
    if pending.count >= Self.writeBytes { try flush() }
  }

  private mutating func flush() throws(FileError) {
    try file.write(pending, at: bytes - pending.count)
    pending.clear()
  }

  /// Completes and syncs the file, though not its name.
  mutating func finish(at time: Timestamp?) throws(FileError) {
    try flush()
    index.seal()
    // Records without timestamps expire by the time of their file.
    if let time { try file.setModified(time) }
    try file.sync()
    try file.close()
  }
}

/// Iterates over the batches of a sealed segment and validates each, because compaction must not mistake
/// corruption for deleted records.
struct SegmentBatchIterator: ~Copyable {
  private let table: SegmentTable
  private let file: File
  private let end: Int
  private var block = ByteBuffer()
  /// Position of the next batch.
  private(set) var position = 0
  /// The offsets that the remaining batches may have.
  private var offsets: Range<Int64>

  private static let blockBytes = 1 << 20

  init(_ segment: SegmentInfo, of table: SegmentTable) throws(LogError) {
    self.table = table
    end = segment.bytes
    offsets = segment.base..<(table.segment(after: segment.base)?.base ?? .max)
    file = try LogError.wrapFileErrors { () throws(FileError) in
      try table.directory.files.open(table.directory.log(segment.base), .read)
    }
  }

  var isAtEnd: Bool { position == end }

  mutating func next() throws(LogError) -> RecordBatch? {
    if isAtEnd { return nil }
    do throws(RecordError) {
      try fill(RecordBatchHeader.byteCount)
      let header = try block.withReadableBytes { bytes throws(RecordError) in
        try RecordBatchHeader(parsing: bytes)
      }
      try fill(header.totalBytes)
      if block.count < header.totalBytes {
        throw .truncated(needed: header.totalBytes, got: block.count)
      }
      let batch = try RecordBatch(validating: block.split(header.totalBytes))
      // With a damaged base offset, which no checksum covers, an old record could replace a newer record.
      guard header.baseOffset >= offsets.lowerBound, header.nextOffset <= offsets.upperBound else {
        throw .malformedHeader("base offset \(header.baseOffset) where \(offsets.lowerBound) should be")
      }
      offsets = header.nextOffset..<offsets.upperBound
      position += header.totalBytes
      return batch
    } catch {
      if let failure { throw .file(failure) }
      let damage = Corruption(
        partition: table.directory.partition, segment: file.path, position: position,
        expected: "a batch", found: error.description)
      table.note(damage)
      throw .damaged(damage)
    }
  }

  /// The file error behind a failed read.
  private var failure: FileError?

  private mutating func fill(_ count: Int) throws(RecordError) {
    if block.count >= count { return }
    do throws(FileError) {
      try file.extend(&block, to: min(max(count, Self.blockBytes), end - position), at: position)
    } catch {
      failure = error
      throw .truncated(needed: count, got: block.count)
    }
  }
}

/// A 16-byte digest of a key, a truncated SHA-256.
struct KeyDigest: Hashable {
  let high: UInt64
  let low: UInt64

  init(_ key: RawSpan) {
    var words: (UInt64, UInt64) = (0, 0)
    withUnsafeMutableBytes(of: &words) { SHA256.hash(key).copyPrefix(to: $0) }
    (high, low) = words
  }

  func hash(into hasher: inout Hasher) { hasher.combine(low) }
}
