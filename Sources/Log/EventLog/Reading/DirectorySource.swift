import Disk
import Glibc
import Runtime

/// Reads the segments of a partition that this process does not write, without locks. The end is the writer's
/// published high watermark. Without a writer, and in a Kafka broker's directory, the end is the end of the
/// last valid batch. The end of a tracked partition is in the remote store.
final class DirectorySource: BatchSource {
  let directory: SegmentDirectory
  let remote: (any RemoteRecords)?
  /// False in the directory of a Kafka broker, whose compaction removes the last batches of a segment too.
  let hasAdjacentSegments: Bool
  /// The lock that a writer would hold; nil if this process is the writer.
  private let lockPath: FilePath?
  private let state = LockedValue(State())

  private struct State {
    var listing = SegmentListing.empty
    /// The last valid high watermark.
    var highWatermark: Int64?
    var tail: Tail?
    /// The first high watermark that was read, and the end of the partition for as long as the file has that
    /// value.
    var recovered: (highWatermark: Int64, end: Int64)?
    /// The offsets in the remote store when the local segments were last found empty.
    var tracked: Range<Int64>?
    /// A file watch that is kept for reuse.
    var watch: FileWatch?
  }

  /// Progress of the scan of the last segment.
  private struct Tail {
    let base: Int64
    let inode: UInt64
    var position: Int
    var nextOffset: Int64
  }

  /// The limit of attempts to read files that change meanwhile.
  private static let attemptsMaximum = 64

  init(
    _ directory: SegmentDirectory, lockPath: FilePath?, hasAdjacentSegments: Bool,
    remote: (any RemoteRecords)? = nil
  ) {
    self.hasAdjacentSegments = hasAdjacentSegments
    self.remote = remote
    self.directory = directory
    self.lockPath = lockPath
  }

  // MARK: Segments

  /// Lists the directory again.
  @discardableResult
  func refresh() throws(FileError) -> SegmentListing {
    let listing = try SegmentListing(directory)
    state.withLock { $0.listing = listing }
    return listing
  }

  func segment(of offset: Int64) throws(LogError) -> ReadableSegment? {
    try segment { $0.entry(of: offset) }
  }

  func segment(after base: Int64) throws(LogError) -> ReadableSegment? {
    try segment { $0.entry(after: base) }
  }

  /// Looks up a sealed segment in the last listing. Listing the directory for each segment would take
  /// quadratic time.
  func knownSegment(at base: Int64) throws(LogError) -> ReadableSegment? {
    let listing = state.withLock { $0.listing }
    guard let entry = listing.entry(of: base), entry.base == base, entry.swap == nil,
      let following = listing.entry(after: base)
    else { return nil }
    do throws(FileError) {
      // On a follower that copies its partition again, a segment of the same name may be the active segment.
      return try directory.files.exists(directory.log(following.base))
        ? Self.readable(entry, in: listing) : nil
    } catch {
      throw .file(error)
    }
  }

  private func segment(
    _ choose: (SegmentListing) -> SegmentListing.Entry?
  ) throws(LogError) -> ReadableSegment? {
    do throws(FileError) {
      let listing = try refresh()
      return choose(listing).map { Self.readable($0, in: listing) }
    } catch {
      throw .file(error)
    }
  }

  func segment(notBefore timestamp: Int64) throws(LogError) -> ReadableSegment? {
    do throws(FileError) {
      let listing = try refresh()
      for entry in listing.entries {
        let readable = Self.readable(entry, in: listing)
        guard readable.bytes != nil, !readable.isSwap else { return readable }
        let index = SegmentIndexReader(directory: directory, base: entry.base)
        guard let latest = try index.latestTimestamp() else { return readable }
        if latest >= timestamp { return readable }
      }
      return nil
    } catch {
      throw .file(error)
    }
  }

  /// Describes a listed segment. A sealed segment gets the size 0, because the reader takes the length from
  /// the file.
  private static func readable(_ entry: SegmentListing.Entry, in listing: SegmentListing) -> ReadableSegment {
    let isSealed = entry.base != listing.last?.base
    return ReadableSegment(
      base: entry.base, bytes: isSealed ? 0 : nil, activeIndex: nil, isSwap: entry.swap != nil)
  }

  // MARK: Offsets

  var remoteOffsets: Range<Int64> {
    let (listed, tracked) = state.withLock { ($0.listing.remoteOffsets, $0.tracked) }
    guard let tracked, tracked.upperBound > listed.upperBound else { return listed }
    return tracked
  }

  /// The range of durable records. Other records are not visible, whatever the isolation level.
  func extent(_ isolation: ReadIsolation) throws(LogError) -> OffsetRange {
    let local = try LogError.wrapFileErrors { () throws(FileError) in
      if remote != nil { try refresh() }
      return try durableExtent()
    }
    guard let remote else { return local }
    let listing = state.withLock { $0.listing }
    if listing.hasRemoteStart && listing.first?.base == local.end.value {
      let offsets = try remote.allOffsets(
        around: RemoteRange(directory: directory, offsets: listing.remoteOffsets))
      state.withLock { $0.tracked = offsets }
    }
    guard let tracked = state.withLock({ $0.tracked }), tracked.upperBound > local.end.value else {
      return local
    }
    return OffsetRange(first: LogOffset(tracked.lowerBound), end: LogOffset(tracked.upperBound))
  }

  /// The current end, with the beginning from the last listing.
  func durableExtent() throws(FileError) -> OffsetRange {
    var listing = state.withLock { $0.listing }
    if listing.first == nil { listing = try refresh() }
    var attempts = 0
    while true {
      do throws(FileError) {
        let end = try end(listing)
        let first = max(listing.remoteOffsets.lowerBound, min(listing.logStart, end))
        return OffsetRange(first: LogOffset(first), end: LogOffset(max(first, end)))
      } catch {
        // The last segment was replaced after the listing.
        attempts += 1
        guard error.isNotFound, attempts < Self.attemptsMaximum else { throw error }
        listing = try refresh()
      }
    }
  }

  private func end(_ listing: SegmentListing) throws(FileError) -> Int64 {
    let durable = try highWatermark()
    // The high watermark's file is never synced, so after a power failure the clean-shutdown marker may be
    // ahead of it.
    if let marker = try CleanShutdown.read(directory), try fits(marker, listing) {
      return max(marker.nextOffset, durable ?? 0)
    }
    let log = directory.path.parent
    if try directory.files.exists(log / ReplicaRecord.fileName) {
      // Only the cluster knows whether later batches are committed. Sealed segments and applied changes of
      // topics are known to be committed.
      let replica =
        directory.partition.topic == .metadata
        ? try? ReplicaRecord.read(in: log, files: directory.files) : nil
      return max(durable ?? 0, listing.last?.base ?? 0, replica?.applied ?? 0)
    }
    guard let durable else { return try wholeEnd(SegmentListing(directory)) }
    // Only a writer adds batches, and it then publishes another high watermark, so one scan is enough.
    if let known = state.withLock({ $0.recovered }) {
      return known.highWatermark == durable ? known.end : durable
    }
    let end = try recoveredEnd(after: durable, listing)
    state.withLock { $0.recovered = (durable, end) }
    return end
  }

  /// The end that the next start will find. After a power cut, acknowledged batches may follow the high
  /// watermark. While a writer is running, the batches after the high watermark are not durable yet.
  private func recoveredEnd(after highWatermark: Int64, _ listing: SegmentListing) throws(FileError) -> Int64
  {
    guard let lockPath, let last = listing.last else { return highWatermark }
    let file = try directory.files.open(last.swap ?? directory.log(last.base), .read)
    // A segment is durable before the next segment begins.
    var end = max(highWatermark, last.base)
    let start = try SegmentIndexReader(directory: directory, base: last.base).position(of: end, in: file)
    let scanner = SegmentScanner(isContiguous: false, blockBytes: 64 << 10)
    _ = try scanner.run(file, from: start, offset: last.base) { header, _ in
      if header.baseOffset == end { end = header.nextOffset }
    }
    // The lock is checked last, because the kernel takes milliseconds to list its locks.
    guard end > highWatermark, try FileLock.holder(directory.files, of: lockPath) == nil else {
      return highWatermark
    }
    // A writer that was killed, or whose lock is hidden in another container, may not have synced these batches. Read-only media
    // and failing disks refuse the sync, and must still be readable.
    try? file.syncData()
    return end
  }

  private func fits(_ marker: CleanShutdown, _ listing: SegmentListing) throws(FileError) -> Bool {
    guard let last = listing.last, last.swap == nil, last.base == marker.activeBase else { return false }
    return try directory.files.status(of: directory.log(last.base)).bytes == marker.activeBytes
  }

  /// Reads the high watermark; nil if the file is missing or was never valid.
  private func highWatermark() throws(FileError) -> Int64? {
    var attempts = 0
    while true {
      switch try HighWatermark.load(directory) {
      case .missing: return nil
      case .offset(let offset):
        state.withLock { $0.highWatermark = offset }
        return offset
      case .malformed:
        // The writer may be updating the file.
        attempts += 1
        if attempts == Self.attemptsMaximum { return state.withLock { $0.highWatermark } }
        sched_yield()
      }
    }
  }

  /// The offset after the last valid batch.
  private func wholeEnd(_ listing: SegmentListing) throws(FileError) -> Int64 {
    guard let last = listing.last else { return 0 }
    let file = try directory.files.open(last.swap ?? directory.log(last.base), .read)
    let inode = try file.status().inode
    let known = state.withLock { $0.tail }.flatMap { $0.base == last.base && $0.inode == inode ? $0 : nil }
    var tail = known ?? Tail(base: last.base, inode: inode, position: 0, nextOffset: last.base)
    if known == nil {
      tail.position = try SegmentIndexReader(directory: directory, base: last.base).position(
        of: .max, in: file)
    }
    let scanner = SegmentScanner(isContiguous: false)
    var end = try scanner.run(file, from: tail.position, offset: tail.nextOffset) { _, _ in }
    if known == nil && end.position == tail.position && tail.position > 0 {
      // No batch is at the indexed position, so the index is invalid and the scan starts over.
      end = try scanner.run(file, offset: last.base) { _, _ in }
    }
    tail.position = end.position
    tail.nextOffset = end.nextOffset
    let newTail = tail
    state.withLock { $0.tail = newTail }
    return end.nextOffset
  }

  // MARK: File watch

  /// Returns the kept watch or a new watch; nil if the file system does not support watches.
  func takeWatch() throws(FileError) -> FileWatch? {
    if let kept = state.withLock({ $0.watch.take() }) { return kept }
    return try FileWatch(directory.files, for: directory.path)
  }

  /// Keeps the watch for the next caller.
  func returnWatch(_ watch: FileWatch?) {
    guard let watch else { return }
    state.withLock { $0.watch = watch }
  }

  /// Ignores the damage. The reader throws it to its caller, and there is no writer to notify.
  func note(_ damage: Corruption) {}
}

extension DirectorySource {
  /// The polling interval with a file watch, whose notifications may be missing on shared file systems.
  private static let pollInterval = Duration.seconds(1)
  /// The polling interval without a file watch.
  private static let fallbackPollInterval = Duration.milliseconds(50)

  /// Blocks until the end exceeds `offset`; false after `timeout`.
  func waitForMore(from offset: LogOffset, timeout: Duration) throws(LogError) -> Bool {
    let time = SystemTime()
    let deadline = time.monotonic.advanced(by: timeout)
    // The watch is reused, because the kernel delays the removal of a watch.
    let watch = try LogError.wrapFileErrors { () throws(FileError) in try takeWatch() }
    defer { returnWatch(watch) }
    while true {
      // Armed before the check, so that later changes are not missed.
      try LogError.wrapFileErrors { () throws(FileError) in try arm(watch) }
      if try extent(.durable).end > offset { return true }
      let remaining = deadline.since(time.monotonic)
      if remaining == .zero { return false }
      if let watch {
        _ = try LogError.wrapFileErrors { () throws(FileError) in
          try watch.wait(for: min(remaining, Self.pollInterval))
        }
      } else {
        pause(min(remaining, Self.fallbackPollInterval))
      }
    }
  }

  private func arm(_ watch: FileWatch?) throws(FileError) {
    guard let watch else { return }
    try watch.watchDirectory(directory.path)
    do throws(FileError) {
      try watch.watchFile(directory.highWatermark)
    } catch {
      guard error.isNotFound else { throw error }
      // A Kafka broker's directory has no high watermark file, but its last segment grows.
      if let last = try SegmentListing(directory).last {
        try watch.watchFile(last.swap ?? directory.log(last.base))
      }
    }
  }

  private func pause(_ duration: Duration) {
    let semaphore = ThreadSemaphore()
    _ = semaphore.wait(for: duration)
  }
}

/// The segments in a partition's directory, while another process may append, delete and compact. A `.swap`
/// file counts as a segment and hides the segments that it replaces.
struct SegmentListing: Sendable {
  struct Entry: Hashable, Sendable {
    let base: Int64
    /// The `.swap` file if the segment is not yet renamed.
    let swap: FilePath?
  }

  /// The segments, in ascending order.
  let entries: ContiguousArray<Entry>
  /// The offset before which a request has deleted the records; 0 if there was no such request.
  let logStart: Int64
  let remoteOffsets: Range<Int64>
  let hasRemoteStart: Bool

  static let empty = SegmentListing(entries: [], logStart: 0)

  /// The limit of attempts to list a directory that changes meanwhile.
  private static let attemptsMaximum = 16

  private init(entries: ContiguousArray<Entry>, logStart: Int64, remoteStart: Int64? = nil) {
    self.entries = entries
    self.logStart = logStart
    hasRemoteStart = remoteStart != nil
    remoteOffsets = RemoteStart.offsets(
      from: remoteStart, deletedBefore: logStart, localStart: entries.first?.base ?? 0)
  }

  init(_ directory: SegmentDirectory) throws(FileError) {
    var attempts = 0
    while true {
      do throws(FileError) {
        self = try Self.list(directory)
        return
      } catch {
        // A `.swap` file was renamed meanwhile.
        attempts += 1
        guard error.isNotFound, attempts < Self.attemptsMaximum, try directory.files.exists(directory.path)
        else { throw error }
      }
    }
  }

  private static func list(_ directory: SegmentDirectory) throws(FileError) -> SegmentListing {
    var entries: ContiguousArray<Entry> = []
    var swaps: ContiguousArray<Entry> = []
    var logStart: Int64 = 0
    var remoteStart: Int64?
    for entry in try directory.files.list(directory.path) where entry.kind == .file {
      if let parsed = SegmentFileName.parse(entry.name), parsed.kind == .log {
        entries.append(Entry(base: parsed.base, swap: nil))
      } else if let base = InterruptedCompactions.base(ofSwap: entry.name) {
        swaps.append(Entry(base: base, swap: directory.path / entry.name))
      } else if entry.name == SegmentDirectory.logStartName {
        if case .offset(let offset) = try LogStart.load(directory) { logStart = offset }
      } else if entry.name == RemoteStart.fileName {
        remoteStart = try RemoteStart.load(directory)
      }
    }
    for swap in swaps {
      let end = try InterruptedCompactions(directory: directory).nextOffset(ofSwap: swap.base)
      entries.removeAll { $0.base == swap.base || ($0.base > swap.base && $0.base < end) }
      entries.insert(swap, at: entries.partitionPoint { $0.base < swap.base })
    }
    return SegmentListing(entries: entries, logStart: logStart, remoteStart: remoteStart)
  }

  var first: Entry? { entries.first }
  var last: Entry? { entries.last }

  /// The segment that covers `offset`.
  func entry(of offset: Int64) -> Entry? {
    let index = entries.partitionPoint { $0.base <= offset }
    return index == 0 ? nil : entries[index - 1]
  }

  func entry(after base: Int64) -> Entry? {
    let index = entries.partitionPoint { $0.base <= base }
    return index == entries.count ? nil : entries[index]
  }
}
