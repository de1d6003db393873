public import Core
import Disk

/// Reads a partition forwards, batch by batch. Batches share the memory of the blocks that were read, so
/// records are not copied; memory is bounded by one block and the batches that the caller keeps. Reading may
/// block, so tasks use `LogSubscription`.
public struct BatchReader: Sendable {
  public struct Options: Hashable, Sendable {
    public var isolation = ReadIsolation.durable
    /// Size of a read, and of the buffer.
    public var blockBytes = 256 << 10
    public var checksums = true
    /// True to return control batches too, which contain no records of users.
    public var controlBatches = false
    /// False if corruption is only thrown, and does not make the partition read-only.
    var stopsDamagedPartition = true
    /// True if a subscription that meets damage in a replicated partition waits for healing and reads on.
    var waitsForHealing = true

    public init() {}
  }

  let source: any BatchSource
  public internal(set) var options: Options
  /// The offset of the next batch, or an offset inside it: batches are returned whole, so the first records
  /// may be before the requested offset.
  public private(set) var nextOffset: LogOffset

  /// The source's truncation count when it was last checked. Readers of durable records check it only after an error, because
  /// only the reset of a follower's partition concerns them.
  private var truncations: Int
  private var segment: OpenSegment?
  private var block = ByteBuffer()
  /// Position of the block's first readable byte in the segment.
  private var position = 0
  /// The offset after the batch before `position`, or the base of the segment.
  private var expected: Int64 = 0
  /// End of the partition when it was last checked.
  private var knownEnd: LogOffset
  /// The leader epoch of the last batch.
  private var epoch: Int32?
  /// Batches that were fetched from the remote store, and have not been returned yet.
  private var fetched: ArraySlice<RecordBatch> = []

  private struct OpenSegment {
    let info: ReadableSegment
    let file: ReaderFile
    /// The inode, which identifies the file even if it is renamed or replaced.
    let inode: UInt64
  }

  /// The limit of attempts to find a segment that retention or compaction removed before it was opened.
  private static let openAttemptsMaximum = 16

  /// Creates a reader at `offset`, which must be between the first retained offset and the end.
  init(_ source: any BatchSource, from offset: LogOffset, options: Options) throws(LogError) {
    if let failure = source.failure { throw failure }
    self.source = source
    self.options = options
    nextOffset = offset
    truncations = source.truncations
    let extent = try source.extent(options.isolation)
    guard offset >= extent.first && offset <= extent.end else {
      throw .offsetOutOfRange(
        source.directory.partition, requested: offset, first: extent.first, end: extent.end)
    }
    knownEnd = extent.end
  }

  /// The next batch; nil at the end that the isolation level permits. Later calls return batches that were
  /// appended meanwhile.
  public mutating func next() throws(LogError) -> RecordBatch? {
    while true {
      if options.isolation == .written && wasTruncated { try restart() }
      if nextOffset >= knownEnd {
        knownEnd = try source.extent(options.isolation).end
        if nextOffset >= knownEnd { return nil }
        // The block may contain data from beyond the old end, which was incomplete when it was read.
        if segment?.info.bytes == nil { block = ByteBuffer() }
        // The node may have stopped copying the partition, so that the open segment has not got the new records.
        if source.remote != nil && source.remoteOffsets.contains(nextOffset.value) { segment = nil }
      }
      if let (store, range) = try dueFetch() {
        try take(store.batchesBlocking(in: range), of: range)
        continue
      }
      if segment == nil && fetched.isEmpty { try open(source.segment(of: nextOffset.value)) }
      let found: RecordBatch?
      do throws(LogError) {
        found = fetched.isEmpty ? try readBatch() : takeFetched()
      } catch {
        guard wasTruncated else { throw error }
        try restart()
        continue
      }
      guard let batch = found else {
        // The file was closed, and is opened again at the next offset.
        if segment == nil { continue }
        if try !openFollowing() { return nil }
        continue
      }
      // The index leads to a batch at or before the requested offset.
      if batch.header.nextOffset <= nextOffset.value { continue }
      nextOffset = LogOffset(batch.header.nextOffset)
      if batch.header.attributes.isControl && !options.controlBatches { continue }
      return batch
    }
  }

  /// Returns the next batches as one buffer: at least one batch, and further batches from the same read up to
  /// `bytesMaximum`. Returns nil at the end, or if the next batch does not begin before `limit`.
  ///
  /// Control batches are always included.
  public mutating func nextBatches(
    bytesMaximum: Int, before limit: LogOffset = LogOffset(.max)
  ) throws(LogError) -> ByteBuffer? {
    precondition(options.controlBatches, "stored batches include control batches")
    guard nextOffset < limit, var batches = try next()?.bytes else { return nil }
    guard let segment else { return batches }
    while nextOffset < min(limit, knownEnd), let header = nextHeader,
      batches.count + header.totalBytes <= bytesMaximum, header.totalBytes <= block.count,
      position + header.totalBytes <= segment.info.bytes ?? .max, hasPlausibleOffset(header),
      header.leaderEpoch == epoch,
      !options.checksums || block.withReadableBytes({ RecordBatch.checksumIsRight(header, $0) })
    {
      // Anything other than a valid batch in memory is left to `next`.
      guard let joined = batches.joined(with: block.slice(from: 0, count: header.totalBytes)) else { break }
      batches = joined
      block.consume(header.totalBytes)
      position += header.totalBytes
      expected = header.nextOffset
      nextOffset = LogOffset(header.nextOffset)
    }
    return batches
  }

  /// The header at the beginning of the block, if it is whole and valid.
  private var nextHeader: RecordBatchHeader? { BatchDetector.header(block) }

  /// The header after the batch at the beginning of the block, if it is whole and valid.
  private func header(after header: RecordBatchHeader) -> RecordBatchHeader? {
    guard block.count > header.totalBytes else { return nil }
    return BatchDetector.header(block.slice(from: header.totalBytes, count: block.count - header.totalBytes))
  }

  /// True if the block alone confirms the base offset of its first batch.
  private func hasPlausibleOffset(_ header: RecordBatchHeader) -> Bool {
    header.baseOffset == expected
      || header.baseOffset > expected && self.header(after: header)?.baseOffset ?? -1 >= header.nextOffset
  }

  /// Frees the bytes that were read ahead from the file.
  mutating func releaseBlock() { block = ByteBuffer() }

  var hasFetchedBatches: Bool { !fetched.isEmpty }

  // MARK: Before the local start

  /// Moves forwards to an offset that has been fetched from the remote store already; false if it is another offset.
  mutating func skipFetched(to offset: LogOffset) -> Bool {
    guard offset >= nextOffset, offset.value < fetched.last?.header.nextOffset ?? 0 else { return false }
    fetched = fetched.drop { $0.header.nextOffset <= offset.value }
    nextOffset = offset
    return true
  }

  private func dueFetch() throws(LogError) -> (store: any RemoteRecords, range: RemoteRange)? {
    segment == nil && fetched.isEmpty ? try source.remoteRange(from: nextOffset) : nil
  }

  /// Fetches from the remote store asynchronously, so that `next` does not block a thread for the fetch.
  mutating func prefetch() async throws(LogError) {
    if let (store, range) = try dueFetch() { try take(await store.batches(in: range), of: range) }
  }

  private mutating func take(_ batches: [RecordBatch], of range: RemoteRange) throws(LogError) {
    if source.isRetired { throw .unknownTopic(range.partition.topic) }
    fetched = batches[...]
    if batches.isEmpty { nextOffset = LogOffset(range.offsets.upperBound) }
  }

  private mutating func takeFetched() -> RecordBatch? {
    // An empty slice would keep the memory of all its batches.
    defer { if fetched.isEmpty { fetched = [] } }
    return fetched.popFirst()
  }

  // MARK: Truncation

  /// True if data that this reader may have buffered was truncated.
  private var wasTruncated: Bool { truncations != source.truncations }

  /// Discards the buffer. Records that were returned already cannot be revoked.
  mutating func restart() throws(LogError) {
    truncations = source.truncations
    segment = nil
    block = ByteBuffer()
    let extent = try source.extent(options.isolation)
    knownEnd = extent.end
    if nextOffset > knownEnd {
      throw .offsetOutOfRange(
        source.directory.partition, requested: nextOffset, first: extent.first, end: extent.end)
    }
  }

  // MARK: Reading without blocking

  /// True if the next batch is in memory or so recent that it must be in the page cache.
  func canReadInline(_ table: SegmentTable) -> Bool {
    guard let segment else { return fetched.first?.header.attributes.isControl == false }
    // After a segment that has left the cache, the reader may have to wait for the remote store.
    if table.remote != nil && table.remoteOffsets.contains(nextOffset.value) { return false }
    if nextOffset < knownEnd {
      if block.count >= RecordBatchHeader.byteCount { return hasWholeBatch }
    } else if table.extent(options.isolation).end <= nextOffset {
      return true
    }
    guard segment.info.bytes == nil, segment.file.use() != nil else { return false }
    return table.activeBytes(of: segment.info.base).map { $0 - position <= Self.inlineBytes } ?? false
  }

  /// Distance from the end of the active segment within which data is considered cached.
  private static let inlineBytes = 1 << 20

  private var hasWholeBatch: Bool {
    block.withReadableBytes { bytes in
      do throws(RecordError) {
        let header = try RecordBatchHeader(parsing: bytes)
        // After a gap the following header is read too.
        return header.totalBytes + (header.baseOffset == expected ? 0 : RecordBatchHeader.byteCount)
          <= bytes.count
      } catch {
        return false
      }
    }
  }

  // MARK: Segments

  private mutating func open(_ candidate: ReadableSegment?) throws(LogError) {
    var candidate = candidate
    var attempts = 0
    var entry: OffsetIndexEntry?
    var foreign: Corruption?
    while true {
      guard let found = candidate else {
        // The segment has just left the cache.
        if source.remoteOffsets.contains(nextOffset.value) { return }
        if let damage = source.damage(inSegment: 0) { throw .damaged(damage) }
        let extent = try source.extent(options.isolation)
        throw .offsetOutOfRange(
          source.directory.partition, requested: nextOffset, first: extent.first, end: extent.end)
      }
      // The batches of a file that this partition has not written would pass all other checks.
      if source.isReplicated, let damage = source.damage(inSegment: found.base), damage.position == 0 {
        throw .damaged(damage)
      }
      do throws(FileError) {
        (entry, foreign) = try openFile(of: found)
        break
      } catch {
        if source.isRetired { break }
        // Retention or compaction may have removed the segment before it was opened.
        let extent = try source.extent(options.isolation)
        if error.isNotFound && extent.first > nextOffset {
          throw .offsetOutOfRange(
            source.directory.partition, requested: nextOffset, first: extent.first, end: extent.end)
        }
        attempts += 1
        guard error.isNotFound && attempts < Self.openAttemptsMaximum else {
          throw failure(error, inSegment: found.base)
        }
        candidate = try source.segment(of: nextOffset.value)
      }
    }
    // Checked after the file was opened, because it may belong to a new topic of the same name.
    if source.isRetired {
      segment = nil
      throw .unknownTopic(source.directory.partition.topic)
    }
    if let foreign {
      segment = nil
      throw report(foreign)
    }
    if let entry { try seek(to: entry) }
  }

  /// Opens a segment at its beginning. Returns the index entry for the next offset, or the segment's damage.
  private mutating func openFile(of found: ReadableSegment) throws(FileError) -> (
    OffsetIndexEntry?, Corruption?
  ) {
    let file = try source.directory.files.open(found.path(in: source.directory), .read)
    let status = try file.status()
    if found.bytes != nil, !found.isSwap, let damage = try source.verify(sealed: found.base, status) {
      return (nil, damage)
    }
    // A sealed segment is as long as its file, which may have been replaced since the lookup.
    let info = ReadableSegment(
      base: found.base, bytes: found.bytes == nil ? nil : status.bytes, activeIndex: found.activeIndex,
      version: found.version, isSwap: found.isSwap)
    let entry = try lookup(in: info)?.confirmed(in: file)
    segment = OpenSegment(info: info, file: ReaderFile(file, in: source.readerFiles), inode: status.inode)
    block = ByteBuffer()
    position = 0
    expected = info.base
    return (entry, nil)
  }

  private func lookup(in found: ReadableSegment) throws(FileError) -> IndexLookup? {
    if nextOffset.value <= found.base { return nil }
    if let active = found.activeIndex { return active.lookup(nextOffset.value) }
    // The index files belong to the replaced segment.
    if found.isSwap { return nil }
    return try SegmentIndexReader(directory: source.directory, base: found.base).lookup(nextOffset.value)
  }

  /// Moves to the batch that an index entry names. If the batch is not there, the index or the segment may be
  /// damaged, and the reader stays at the beginning of the segment.
  private mutating func seek(to entry: OffsetIndexEntry) throws(LogError) {
    guard let open = segment else { return }
    var isFound = false
    defer {
      if !isFound {
        block = ByteBuffer()
        position = 0
      }
    }
    position = Int(entry.position)
    guard try makeReadable(RecordBatchHeader.byteCount, in: open), let header = nextHeader,
      header.lastOffset - open.info.base == Int64(entry.relativeOffset)
    else { return }
    isFound = true
    expected = header.baseOffset
  }

  private mutating func openFollowing() throws(LogError) -> Bool {
    guard let current = segment else { return false }
    // Records after a corrupt batch must not be skipped silently.
    if let damage = source.damage(inSegment: current.info.base), position >= damage.position {
      throw .damaged(damage)
    }
    // A segment that begins exactly at the next offset skips no record, whatever has happened to the other
    // segments.
    if nextOffset.value > current.info.base, let adjacent = try source.knownSegment(at: nextOffset.value) {
      segment = nil
      try open(adjacent)
      return true
    }
    // The order matters: if the open file still holds its offsets after the following segment was looked up,
    // no segment was inserted between them.
    guard let following = try source.segment(after: current.info.base) else {
      // The segment was active when it was opened and may have been sealed since, so the caller checks again.
      return false
    }
    let owner = try source.segment(of: nextOffset.value)
    let isCurrent = try owner.map { owner throws(LogError) in try isOpen(owner) } ?? false
    segment = nil
    if isCurrent {
      try requireEnd(of: current, before: following.base)
      // Compaction or a repair removed the remaining records before the next segment.
      nextOffset = max(nextOffset, LogOffset(following.base))
      try open(following)
    } else {
      // The offset is now in the next segment, or in a segment that compaction has made from the open
      // segment. `owner` is nil if the offset was deleted.
      try open(owner)
    }
    return true
  }

  /// Throws if a sealed segment has lost its last batches.
  private func requireEnd(of segment: OpenSegment, before base: Int64) throws(LogError) {
    guard source.hasAdjacentSegments, expected < base else { return }
    let gaps = try LogError.wrapFileErrors { () throws(FileError) in try KnownGaps.load(source.directory).gaps
    }
    if gaps.allow(LogOffset(base), after: LogOffset(expected)) { return }
    throw damaged(segment, .truncated(needed: RecordBatchHeader.byteCount, got: 0))
  }

  /// True if `other` is the open segment in the same file.
  private func isOpen(_ other: ReadableSegment) throws(LogError) -> Bool {
    guard let segment, other.isSameFile(as: segment.info) else { return false }
    do throws(FileError) {
      // Segments of another process have no versions, so the inode decides.
      let path = other.path(in: source.directory)
      return try source.directory.files.status(of: path).inode == segment.inode
    } catch {
      // The file was renamed or removed, so the caller looks up the segment again.
      if error.isNotFound { return false }
      throw .file(error)
    }
  }

  // MARK: Batches

  /// The batch at the current position; nil at the end of the segment, or if its file was closed.
  private mutating func readBatch() throws(LogError) -> RecordBatch? {
    guard let segment else { return nil }
    let end = segment.info.bytes ?? .max
    if position >= end { return nil }
    if try !makeReadable(RecordBatchHeader.byteCount, in: segment) {
      return try endOfSegment(
        segment, because: .truncated(needed: RecordBatchHeader.byteCount, got: block.count))
    }
    let header: RecordBatchHeader
    do throws(RecordError) {
      header = try block.withReadableBytes { bytes throws(RecordError) in
        try RecordBatchHeader(parsing: bytes)
      }
    } catch {
      return try endOfSegment(segment, because: error)
    }
    guard try makeReadable(header.totalBytes, in: segment) else {
      return try endOfSegment(segment, because: .truncated(needed: header.totalBytes, got: block.count))
    }
    if options.checksums {
      let isRight = block.withReadableBytes {
        RecordBatch.checksumIsRight(header, UnsafeRawBufferPointer(rebasing: $0[..<header.totalBytes]))
      }
      if !isRight { throw damaged(segment, .malformedHeader("the checksum does not fit the bytes")) }
    }
    if header.baseOffset != expected {
      _ = try makeReadable(header.totalBytes + RecordBatchHeader.byteCount, in: segment)
      if self.segment == nil { return nil }
      guard try mayFollowGap(header, in: segment) else {
        throw damaged(
          segment, .malformedHeader("base offset \(header.baseOffset) where \(expected) should be"))
      }
    }
    position += header.totalBytes
    expected = header.nextOffset
    if header.leaderEpoch != epoch { epoch = source.leaderEpoch(at: header.baseOffset) ?? header.leaderEpoch }
    var batch = (header: header, bytes: block.split(header.totalBytes))
    // The checksum of a batch does not cover its epoch, and a wrong epoch stalls Kafka's consumers. So the
    // epoch is taken from the partition's history of leaders.
    if let epoch, epoch != header.leaderEpoch {
      batch.header.leaderEpoch = epoch
      batch.bytes.withMutableReadableBytes {
        $0.storeBytes(of: epoch.bigEndian, toByteOffset: 12, as: Int32.self)
      }
    }
    return RecordBatch(trusted: batch.header, bytes: batch.bytes)
  }

  /// True if the gap before a batch is plausible. The checksum does not cover the base offset. Compaction and
  /// repair leave gaps, but a batch with a damaged offset overlaps the previous or the next batch, unless it
  /// has only moved within a gap.
  private func mayFollowGap(_ header: RecordBatchHeader, in segment: OpenSegment) throws(LogError) -> Bool {
    if header.baseOffset < expected || source.damage(inSegment: segment.info.base)?.position == position {
      return false
    }
    if header.nextOffset > knownEnd.value, try header.nextOffset > source.extent(.written).end.value {
      return false
    }
    // If the following batch begins before the gap, the following batch is damaged, and proves nothing here.
    if let following = self.header(after: header), following.baseOffset >= expected {
      return header.nextOffset <= following.baseOffset
    }
    return try header.nextOffset <= source.segment(after: segment.info.base)?.base ?? .max
  }

  /// Handles invalid data at the current position: the end of the segment, or corruption.
  private func endOfSegment(_ segment: OpenSegment, because error: RecordError) throws(LogError)
    -> RecordBatch?
  {
    if self.segment == nil { return nil }
    // The active segment may have been sealed meanwhile, so that another segment has the requested offset.
    if segment.info.bytes == nil, try source.segment(after: segment.info.base) != nil {
      // The segment's file ends here. On a follower, an accepted gap may lie between this segment and the
      // next.
      if block.isEmpty { return nil }
      let owner = try source.segment(of: nextOffset.value)
      if try !(owner.map { owner throws(LogError) in try isOpen(owner) } ?? false) { return nil }
    }
    throw damaged(segment, error)
  }

  private func damaged(_ segment: OpenSegment, _ error: RecordError) -> LogError {
    report(
      Corruption(
        partition: source.directory.partition, segment: segment.file.path, position: position,
        expected: "a batch with offset \(nextOffset) or after", found: error.description))
  }

  /// If there is another copy, a segment that is missing or unreadable heals like any other damage.
  private func failure(_ cause: FileError, inSegment base: Int64) -> LogError {
    let error = LogError.file(cause)
    return source.heals && error.isDamage
      ? report(Corruption(error, inSegment: base, of: source.directory)) : error
  }

  private func report(_ found: Corruption) -> LogError {
    var damage = found
    damage.isReplicated = source.isReplicated
    if !wasTruncated && options.stopsDamagedPartition { source.note(damage) }
    return .damaged(damage)
  }

  /// Fills the block up to `count` bytes; false if the file has fewer, or was closed, which resets `segment`.
  private mutating func makeReadable(_ count: Int, in segment: OpenSegment) throws(LogError) -> Bool {
    if block.count >= count { return true }
    // Near the end of the active segment, most of a whole block would be preallocated zeros.
    let written = segment.info.bytes == nil ? source.activeBytes(of: segment.info.base) : nil
    let blockBytes = max(count, min(options.blockBytes, (written ?? .max) - position))
    let readable = min(blockBytes, (segment.info.bytes ?? .max) - position)
    if readable < count { return false }
    guard let file = segment.file.use() else {
      self.segment = nil
      return false
    }
    do throws(FileError) {
      try file.extend(&block, to: readable, at: position)
    } catch {
      throw failure(error, inSegment: segment.info.base)
    }
    return block.count >= count
  }
}

/// The position at which a reader starts.
public enum ReadStart: Hashable, Sendable {
  /// The first retained record.
  case beginning
  /// A retained offset, or the next one to be appended.
  case offset(LogOffset)
  /// The first record with this timestamp (milliseconds since 1970) or later; the end of the partition if all
  /// records are older.
  case time(Int64)
  case end
}

extension BatchReader {
  init(_ source: any BatchSource, from start: ReadStart, options: Options) throws(LogError) {
    switch start {
    case .offset(let offset): try self.init(source, from: offset, options: options)
    case .beginning:
      try self.init(source, from: source.extent(options.isolation).first, options: options)
    case .end: try self.init(source, from: source.extent(options.isolation).end, options: options)
    case .time(let timestamp):
      let end = try source.extent(options.isolation).end
      let found = try Self.firstRecord(at: timestamp, in: source, options)
      try self.init(source, from: found?.offset ?? end, options: options)
    }
  }

  /// The first record at or after a time; nil if all records are older.
  static func firstRecord(
    at timestamp: Int64, in source: any BatchSource, _ options: Options
  ) throws(LogError) -> TimedOffset? {
    let extent = try source.extent(options.isolation)
    var start: Int64?
    if let segment = try source.segment(notBefore: timestamp) {
      start = try LogError.wrapFileErrors { () throws(FileError) in
        try SegmentIndexReader(directory: source.directory, base: segment.base)
          .offset(before: timestamp, in: segment.activeIndex)
      }
    }
    // The remote store is queried last, so that it also covers segments that have left the cache meanwhile.
    if let (store, range) = try source.remoteRange(from: LogOffset(source.remoteOffsets.lowerBound)) {
      let offset = try store.offset(before: timestamp, in: range)
      if offset < range.offsets.upperBound { start = offset }
    }
    guard let start else { return nil }
    var reader = try BatchReader(
      source, from: min(max(LogOffset(start), extent.first), extent.end), options: options)
    while let batch = try reader.next() {
      if batch.header.maxTimestamp < timestamp { continue }
      do throws(RecordError) {
        let payload = try batch.payload()
        var records = RecordIterator(batch.header, payload: payload.readable)
        while let record = try records.next() {
          if record.timestamp >= timestamp && record.offset >= extent.first.value {
            return TimedOffset(offset: LogOffset(record.offset), timestamp: record.timestamp)
          }
        }
      } catch {
        throw .record(source.directory.partition, LogOffset(batch.header.baseOffset), error)
      }
    }
    return nil
  }
}

extension BatchReader {
  /// The first record with the latest timestamp, found by reading all records; nil if the partition is empty.
  static func latestRecord(in source: any BatchSource) throws(LogError) -> TimedOffset? {
    let first = try source.extent(.durable).first
    var reader = try BatchReader(source, from: first, options: Options())
    var latest: TimedOffset?
    while let batch = try reader.next() {
      if let latest, batch.header.maxTimestamp <= latest.timestamp { continue }
      do throws(RecordError) {
        let payload = try batch.payload()
        var records = RecordIterator(batch.header, payload: payload.readable)
        while let record = try records.next() {
          if record.offset < first.value { continue }
          if let latest, record.timestamp <= latest.timestamp { continue }
          latest = TimedOffset(offset: LogOffset(record.offset), timestamp: record.timestamp)
        }
      } catch {
        throw .record(source.directory.partition, LogOffset(batch.header.baseOffset), error)
      }
    }
    return latest
  }
}

/// An offset with the timestamp of its record, in milliseconds since 1970.
public struct TimedOffset: Hashable, Sendable {
  public let offset: LogOffset
  public let timestamp: Int64

  public init(offset: LogOffset, timestamp: Int64) {
    self.offset = offset
    self.timestamp = timestamp
  }
}
