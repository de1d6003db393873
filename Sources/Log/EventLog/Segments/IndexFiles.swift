import Core
import Disk

/// The two index files of a segment. They are caches: readers validate every lookup against the batch that it
/// leads to.
///
/// The files are open only while entries are written, which happens once in 2 MiB of batches.
struct IndexFiles {
  private let directory: SegmentDirectory
  private let base: Int64
  private var writtenOffsets = 0
  private var writtenTimes = 0

  /// The number of entries that are written together. Readers in other processes scan at most this many index
  /// intervals.
  static let entriesAtOnce = 512

  /// Creates empty files.
  init(_ directory: SegmentDirectory, base: Int64) throws(FileError) {
    self.directory = directory
    self.base = base
    for path in [directory.index(base), directory.timeIndex(base)] {
      try directory.files.open(path, [.write, .create, .truncate]).close()
    }
  }

  /// Writes new entries, if there are enough for a write.
  mutating func write(_ index: IndexBuilder) throws(FileError) {
    if index.offsets.count - writtenOffsets >= Self.entriesAtOnce {
      try write(index.offsets[writtenOffsets...], to: directory.index(base)).close()
      writtenOffsets = index.offsets.count
    }
    if index.times.count - writtenTimes >= Self.entriesAtOnce {
      try write(index.times[writtenTimes...], to: directory.timeIndex(base)).close()
      writtenTimes = index.times.count
    }
  }

  /// Writes all entries durably. Earlier entries are written again: their files were closed without a sync,
  /// so the kernel may have failed to write them back and forgotten the error.
  func seal(_ index: IndexBuilder) throws(FileError) {
    let files = [
      try write(index.offsets[...], to: directory.index(base)),
      try write(index.times[...], to: directory.timeIndex(base)),
    ]
    for file in files {
      try file.syncData()
      try file.close()
    }
  }

  /// Writes entries at their position in a file, and returns the open file.
  private func write<Entry: IndexEntry>(
    _ entries: ArraySlice<Entry>, to path: FilePath
  ) throws(FileError) -> File {
    var bytes = ByteBuffer(capacity: entries.count * Entry.byteCount)
    bytes.withWritableBytes(minimum: entries.count * Entry.byteCount) { memory in
      guard var target = memory.baseAddress else { return 0 }
      for entry in entries {
        entry.store(to: target)
        target += Entry.byteCount
      }
      return entries.count * Entry.byteCount
    }
    let file = try directory.files.open(path, [.write, .create])
    try file.write(bytes, at: entries.startIndex * Entry.byteCount)
    return file
  }

  /// Replaces the index files of a sealed segment.
  static func replace(_ directory: SegmentDirectory, with index: IndexBuilder) throws(FileError) {
    var offsets = ByteBuffer()
    for entry in index.offsets { append(entry, to: &offsets) }
    var times = ByteBuffer()
    for entry in index.times { append(entry, to: &times) }
    try directory.files.replace(atomically: directory.index(index.base), with: offsets)
    try directory.files.replace(atomically: directory.timeIndex(index.base), with: times)
  }

  private static func append(_ entry: some IndexEntry, to bytes: inout ByteBuffer) {
    bytes.withWritableBytes(minimum: type(of: entry).byteCount) { memory in
      guard let target = memory.baseAddress else { return 0 }
      entry.store(to: target)
      return type(of: entry).byteCount
    }
  }
}

/// An entry of an index file, which has a fixed size.
protocol IndexEntry {
  static var byteCount: Int { get }
  init(parsing bytes: UnsafeRawBufferPointer) throws(RecordError)
  func store(to memory: UnsafeMutableRawPointer)
}

extension IndexEntry {
  /// Parses an entry; nil if there are too few bytes or they are invalid.
  init?(_ bytes: UnsafeRawBufferPointer) {
    do throws(RecordError) { try self.init(parsing: bytes) } catch { return nil }
  }
}

extension OffsetIndexEntry: IndexEntry {}
extension TimeIndexEntry: IndexEntry {}

extension IndexFiles {
  /// Loads the index of a segment; nil if the files are missing or invalid.
  static func load(
    _ directory: SegmentDirectory, base: Int64, segmentBytes: Int
  ) throws(FileError) -> IndexBuilder? {
    // An index has at most an entry for each interval, and one more.
    let entriesMaximum = segmentBytes / IndexBuilder.intervalBytes + 2
    guard
      let offsets = try load(
        OffsetIndexEntry.self, directory.files, directory.index(base), entriesMaximum: entriesMaximum),
      let times = try load(
        TimeIndexEntry.self, directory.files, directory.timeIndex(base), entriesMaximum: entriesMaximum)
    else { return nil }
    return IndexBuilder(base: base, offsets: offsets, times: times, segmentBytes: segmentBytes)
  }

  private static func load<Entry: IndexEntry>(
    _ type: Entry.Type, _ files: any FileSystem, _ path: FilePath, entriesMaximum: Int
  ) throws(FileError) -> ContiguousArray<Entry>? {
    let bytes: ByteBuffer
    do {
      bytes = try files.contents(of: path, bytesMaximum: entriesMaximum * Entry.byteCount)
    } catch .fileTooLarge {
      return nil
    } catch {
      if error.isNotFound { return nil }
      throw error
    }
    if bytes.count % Entry.byteCount != 0 { return nil }
    return bytes.withReadableBytes { memory in
      var entries: ContiguousArray<Entry> = []
      entries.reserveCapacity(bytes.count / Entry.byteCount)
      for start in stride(from: 0, to: memory.count, by: Entry.byteCount) {
        guard let entry = Entry(UnsafeRawBufferPointer(rebasing: memory[start..<start + Entry.byteCount]))
        else {
          return nil
        }
        entries.append(entry)
      }
      return entries
    }
  }
}

/// An entry of an `.index` file, which maps offsets to positions, in Kafka's layout.
@frozen public struct OffsetIndexEntry: Equatable, Sendable {
  /// The last offset of the batch, relative to the segment's base offset.
  public var relativeOffset: UInt32
  /// The position of the batch in the segment, in bytes.
  public var position: UInt32

  @inlinable public static var byteCount: Int { 8 }

  /// Creates an entry. Both numbers must fit in `Int32`, because Kafka stores them signed.
  @inlinable
  public init(relativeOffset: UInt32, position: UInt32) {
    precondition(
      relativeOffset <= Int32.max && position <= Int32.max, "entries of an index are signed on disk")
    self.relativeOffset = relativeOffset
    self.position = position
  }

  @inlinable
  public init(parsing bytes: UnsafeRawBufferPointer) throws(RecordError) {
    guard bytes.count >= Self.byteCount, let base = bytes.baseAddress else {
      throw .truncated(needed: Self.byteCount, got: bytes.count)
    }
    let relativeOffset: Int32 = base.bigEndian(at: 0)
    let position: Int32 = base.bigEndian(at: 4)
    if relativeOffset < 0 || position < 0 {
      throw .malformedSideFile(
        file: "offset index", reason: "relative offset \(relativeOffset), position \(position)")
    }
    self.init(relativeOffset: UInt32(relativeOffset), position: UInt32(position))
  }

  @inlinable
  public func store(to memory: UnsafeMutableRawPointer) {
    memory.store(bigEndian: relativeOffset, at: 0)
    memory.store(bigEndian: position, at: 4)
  }
}

/// An entry of a `.timeindex` file, the latest timestamp up to an offset, in Kafka's layout.
@frozen public struct TimeIndexEntry: Equatable, Sendable {
  /// Milliseconds since 1970.
  public var timestamp: Int64
  /// The offset of the record with that timestamp, relative to the segment's base offset.
  public var relativeOffset: UInt32

  @inlinable public static var byteCount: Int { 12 }

  /// Creates an entry. The offset must fit in `Int32`, because Kafka stores it signed.
  @inlinable
  public init(timestamp: Int64, relativeOffset: UInt32) {
    precondition(relativeOffset <= Int32.max, "entries of a time index are signed on disk")
    self.timestamp = timestamp
    self.relativeOffset = relativeOffset
  }

  @inlinable
  public init(parsing bytes: UnsafeRawBufferPointer) throws(RecordError) {
    guard bytes.count >= Self.byteCount, let base = bytes.baseAddress else {
      throw .truncated(needed: Self.byteCount, got: bytes.count)
    }
    let relativeOffset: Int32 = base.bigEndian(at: 8)
    if relativeOffset < 0 {
      throw .malformedSideFile(file: "time index", reason: "relative offset \(relativeOffset)")
    }
    self.init(timestamp: base.bigEndian(at: 0), relativeOffset: UInt32(relativeOffset))
  }

  @inlinable
  public func store(to memory: UnsafeMutableRawPointer) {
    memory.store(bigEndian: timestamp, at: 0)
    memory.store(bigEndian: relativeOffset, at: 8)
  }
}

/// An entry of the offset index that is not trusted yet. The index has no checksum, and a damaged position may lead into a record,
/// where a client has put the bytes of a batch.
struct IndexLookup {
  private let entry: OffsetIndexEntry
  private let start: Int

  /// - Parameter previous: the entry before `entry`; nil for the first entry. An entry that never was in a
  ///   file confirms itself.
  init(_ entry: OffsetIndexEntry, after previous: OffsetIndexEntry?) {
    self.entry = entry
    start = Int(previous?.position ?? 0)
  }

  /// Returns the entry if the batch lengths lead from the previous entry to its position. The headers of
  /// those batches are within one interval, so this takes one small read however large the batches are.
  func confirmed(in segment: File) throws(FileError) -> OffsetIndexEntry? {
    let target = Int(entry.position)
    let prefixBytes = 12
    var position = start
    while position < target {
      let blockStart = position
      var block = ByteBuffer()
      try segment.read(into: &block, count: IndexBuilder.intervalBytes + prefixBytes, at: blockStart)
      if block.count < prefixBytes { return nil }
      while position < target, position - blockStart + prefixBytes <= block.count {
        let length = block.bigEndianInt32(at: position - blockStart + 8)
        if length < RecordBatchHeader.batchLengthMinimum { return nil }
        position += prefixBytes + Int(length)
      }
    }
    return position == target ? entry : nil
  }
}

/// An entry of the time index that is not trusted yet, with the entry before it.
typealias TimeLookup = (entry: TimeIndexEntry, previous: TimeIndexEntry?)

/// Looks up entries in a sealed segment's index files by binary search on disk, without caching. A missing or
/// invalid index yields the start of the segment, which is slower but correct.
struct SegmentIndexReader {
  let directory: SegmentDirectory
  let base: Int64

  /// The entry from which a search for `offset` starts.
  func lookup(_ offset: Int64) throws(FileError) -> IndexLookup? {
    try last(in: directory.index(base), of: OffsetIndexEntry.self) {
      Int64($0.relativeOffset) <= offset - base
    }.map { IndexLookup($0.entry, after: $0.previous) }
  }

  /// The position from which a search for `offset` starts, if the segment's file confirms the index entry;
  /// otherwise 0.
  func position(of offset: Int64, in segment: File) throws(FileError) -> Int {
    guard let entry = try lookup(offset)?.confirmed(in: segment),
      let header = try header(reaching: base, from: Int(entry.position), in: segment),
      header.baseOffset <= offset
    else { return 0 }
    return Int(entry.position)
  }

  /// The header of the first batch from `start` on that ends at or after `offset`; nil if invalid data comes first.
  private func header(reaching offset: Int64, from start: Int, in segment: File) throws(FileError)
    -> RecordBatchHeader?
  {
    var position = start
    var block = ByteBuffer()
    while true {
      if block.count < RecordBatchHeader.byteCount {
        block.clear()
        try segment.read(into: &block, count: IndexBuilder.intervalBytes, at: position)
      }
      guard let header = BatchDetector.header(block) else { return nil }
      if header.lastOffset >= offset { return header }
      position += header.totalBytes
      block.consume(min(header.totalBytes, block.count))
    }
  }

  /// True if the batch that an entry of the time index names has the entry's timestamp as its latest.
  func confirms(_ entry: TimeIndexEntry) throws(FileError) -> Bool {
    // Retention or compaction may have removed the file.
    guard let segment = try FileError.nilIfNotFound(openSegment) else { return false }
    let offset = base + Int64(entry.relativeOffset)
    return try header(reaching: offset, from: try position(of: offset, in: segment), in: segment)?
      .maxTimestamp
      == entry.timestamp
  }

  /// The offset from which a search for the first record at or after a time starts.
  ///
  /// - Parameter active: the index in memory, whose first entries may have been read from the file too.
  func offset(before timestamp: Int64, in active: ActiveIndex?) throws(FileError) -> Int64 {
    let found: TimeLookup? =
      if let active {
        active.lookup(before: timestamp)
      } else {
        try last(in: directory.timeIndex(base), of: TimeIndexEntry.self) { $0.timestamp < timestamp }
      }
    // A damaged offset may name a later batch with the same timestamp, so the search begins one entry earlier.
    guard let (entry, previous) = found, let previous, try confirms(entry) else { return base }
    return base + Int64(min(entry.relativeOffset, previous.relativeOffset))
  }

  /// The latest timestamp of a sealed segment; nil if it is empty, or if damage hides the timestamp.
  func latestTimestamp() throws(FileError) -> Int64? {
    if let entry = try latest() { return entry.timestamp }
    let scanned = try FileError.nilIfNotFound { () throws(FileError) in try scan() }
    return scanned?.isIntact == true ? scanned?.index.latest?.timestamp : nil
  }

  /// The last entry of the time index, if its batch confirms it.
  func latest() throws(FileError) -> TimeIndexEntry? {
    let found = try last(in: directory.timeIndex(base), of: TimeIndexEntry.self) { _ in true }
    guard let entry = found?.entry, try confirms(entry) else { return nil }
    return entry
  }

  /// Reads the whole segment, and indexes its valid batches, including the batches after invalid data.
  func scan() throws(FileError) -> (index: IndexBuilder, isIntact: Bool) {
    var index = IndexBuilder(base: base)
    var isIntact = true
    let segment = try openSegment()
    var iterator = SegmentIterator(
      segment, fileBytes: try segment.status().bytes,
      SegmentIterator.Scope(base: base, isContiguous: false, records: false))
    while let step = try iterator.next() {
      switch step {
      case .batch(let batch, let position), .unreadable(let batch, let position, _):
        index.note(batch.header, at: position)
      case .bad, .zeros: isIntact = false
      }
    }
    index.seal()
    return (index, isIntact)
  }

  private func openSegment() throws(FileError) -> File {
    try directory.files.open(directory.log(base), .read)
  }

  /// The last entry for which `isBefore` is true, and the entry before it. The index is partitioned: the
  /// entries for which `isBefore` is true come first.
  private func last<Entry: IndexEntry>(
    in path: FilePath, of type: Entry.Type, _ isBefore: (Entry) -> Bool
  ) throws(FileError) -> (entry: Entry, previous: Entry?)? {
    let file: File
    do {
      file = try directory.files.open(path, .read)
    } catch {
      if error.isNotFound { return nil }
      throw error
    }
    do throws(FileError) {
      return try last(in: file, of: type, isBefore)
    } catch .unexpectedEnd {
      // The writer truncated the file between two reads.
      return nil
    }
  }

  private func last<Entry: IndexEntry>(
    in file: File, of type: Entry.Type, _ isBefore: (Entry) -> Bool
  ) throws(FileError) -> (entry: Entry, previous: Entry?)? {
    var low = 0
    var high = try file.status().bytes / Entry.byteCount
    var found: Entry?
    while low < high {
      let middle = low + (high - low) / 2
      let entry = try entry(type, at: middle, in: file)
      if isBefore(entry) {
        found = entry
        low = middle + 1
      } else {
        high = middle
      }
    }
    let previous = low >= 2 ? try entry(type, at: low - 2, in: file) : nil
    try file.close()
    return found.map { ($0, previous) }
  }

  private func entry<Entry: IndexEntry>(
    _ type: Entry.Type, at index: Int, in file: File
  ) throws(FileError) -> Entry {
    let offset = index * Entry.byteCount
    var bytes = ByteBuffer(capacity: Entry.byteCount)
    try file.read(exactly: Entry.byteCount, into: &bytes, at: offset)
    guard let entry = bytes.withReadableBytes({ Entry($0) }) else {
      throw .unexpectedEnd(path: file.path, offset: offset, wanted: Entry.byteCount, got: bytes.count)
    }
    return entry
  }
}
