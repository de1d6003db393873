public import Chunks
public import Core
import EventLog
import Observability
public import Projections
import Runtime

/// The entries of the journal since the last checkpoint, on the disks that have the copies of the log. Each `fsync` adds one frame.
/// docs/reference/formats/log-copy.md describes the file.
public struct JournalCopies: Sendable {
  let numbers: [DiskNumber]
  private let disks: [DiskLogCopy]
  private let capacity: Int
  /// The end of the log at the checkpoint. It distinguishes this checkpoint's frames from older frames.
  private let anchor: LogEnd
  private var reader: LogSubscription
  private var position = 0

  /// - Parameter disks: disks that durably have all events and content before the mark, so their former
  ///   frames can be overwritten.
  init?(of journal: Journal, from mark: Journal.Mark, on disks: [DiskInfo], in chunks: ChunkStore)
    async throws
  {
    guard let last = try await journal.topic.batch(at: mark.topic - 1) else { return nil }
    self.disks = try disks.map { try chunks.logCopy(on: $0.number) }
    anchor = LogEnd(last)
    numbers = disks.map(\.number)
    capacity =
      disks.map { Int(clamping: $0.totalBytes / 64) }.reduce(DiskLogCopy.journalBytesMaximum, min) & ~4095
    var options = BatchReader.Options()
    options.isolation = .written
    options.blockBytes = 16 << 10
    reader = try journal.partition.subscription(from: mark.journal, options: options)
  }

  /// Makes the new entries durable on all disks at once. Returns false if the entries do not fit. After false
  /// or an error, the next sync has to be a checkpoint.
  mutating func append() async throws -> Bool {
    var batches = ByteBuffer()
    while batches.count <= capacity, let batch = try await reader.nextIfAny() { batches.append(batch.bytes) }
    if batches.isEmpty { return true }
    let frame = Self.frame(batches, after: anchor)
    let start = position
    let capacity = capacity
    position += frame.count
    guard position <= capacity else { return false }
    try await withThrowingDiscardingTaskGroup { [disks] group in
      for disk in disks {
        group.addTask { try await disk.writeJournal(frame, at: start, capacity: capacity) }
      }
    }
    return true
  }

  // MARK: The format

  private static let headerBytes = LogEnd.byteCount + 4

  private static func padding(after bytes: Int) -> Int { -bytes & (DiskLogCopy.sectorBytes - 1) }

  public static func frame(_ batches: ByteBuffer, after anchor: LogEnd) -> ByteBuffer {
    var frame = anchor.encoded
    frame.append(bigEndian: UInt32(batches.count))
    frame.append(batches)
    frame.append(repeating: 0, count: padding(after: frame.count))
    return frame
  }

  /// Returns the entries up to the first frame that is torn, damaged, or of another checkpoint, and the position of that frame.
  public static func parse(_ file: ByteBuffer) -> (anchor: LogEnd, entries: [JournalEntry], end: Int)? {
    var rest = file
    var anchor = LogEnd?.none
    var entries = [JournalEntry]()
    var end = 0
    while rest.count >= headerBytes, let found = LogEnd(parsing: rest.split(LogEnd.byteCount)),
      found == anchor ?? found
    {
      let length = rest.split(4).withReadableBytes {
        Int(UInt32(bigEndian: $0.loadUnaligned(as: UInt32.self)))
      }
      guard length <= rest.count, let intact = try? Self.entries(in: rest.split(length)) else { break }
      anchor = found
      entries += intact
      rest.consume(min(rest.count, padding(after: headerBytes + length)))
      end = file.count - rest.count
    }
    return anchor.map { ($0, entries, end) }
  }

  /// Finds the beginnings of all frames, including frames behind damage and frames of earlier checkpoints.
  public static func frames(in file: ByteBuffer) -> [(position: Int, anchor: LogEnd)] {
    stride(from: 0, through: file.count - headerBytes, by: DiskLogCopy.sectorBytes).compactMap { position in
      LogEnd(parsing: file.slice(from: position, count: LogEnd.byteCount)).map { (position, $0) }
    }
  }

  private static func entries(in batches: ByteBuffer) throws -> [JournalEntry] {
    var rest = batches
    var entries = [JournalEntry]()
    while !rest.isEmpty {
      let length = min(rest.count, try RecordBatchHeader(parsing: rest.readable).totalBytes)
      entries += try JournalEntry.all(in: RecordBatch(validating: rest.split(length))).map(\.entry)
    }
    return entries
  }

  // MARK: Starting

  /// Appends to the journal the entries of the longest copy that continues the log. A node whose data
  /// directory was lost thereby recovers every change that was synced since the last checkpoint. Entries that
  /// the journal has already do no harm.
  static func restore(from copies: [String: DiskLogCopy], to journal: Journal, _ logger: Logger)
    async throws
  {
    try await journal.flush()
    var longest: [JournalEntry] = []
    for (disk, copy) in copies {
      do {
        let entries = try await entries(of: copy, continuing: journal.topic)
        if entries.last?.next ?? 0 > longest.last?.next ?? 0 { longest = entries }
      } catch let error as ChunkError {
        logger.warning("reading a log copy failed", ["disk": .string(disk), "cause": .error(error)])
      }
    }
    for entry in longest { try await journal.partition.append([entry.record], waitsForSync: false) }
    try await journal.flush()
  }

  /// Counts the frames of the log's last checkpoint that lie behind damage in every copy. A power failure
  /// leaves at most one such frame.
  static func unreadableFrames(in copies: [DiskLogCopy], continuing files: Partition) async throws -> Int {
    var journals = [ByteBuffer]()
    var recorded = Int64(0)
    for copy in copies {
      // `restore` reports a copy that cannot be read.
      if let file = try? await copy.journal() { journals.append(file) }
      recorded = max(recorded, (try? await copy.logEnd())?.next ?? 0)
    }
    let found = journals.flatMap(frames).filter { $0.anchor.next >= recorded }
    for anchor in Set(found.map(\.anchor)).sorted(by: { $0.next > $1.next })
    where try await files.contains(anchor) {
      let reached = journals.compactMap(parse).filter { $0.anchor == anchor }.map(\.end).max() ?? 0
      return Set(found.filter { $0.anchor == anchor && $0.position >= reached }.map(\.position)).count
    }
    return 0
  }

  private static func entries(of copy: DiskLogCopy, continuing files: Partition) async throws
    -> [JournalEntry]
  {
    guard let (anchor, entries, _) = try await copy.journal().flatMap(parse), let last = entries.last,
      last.next > (try await copy.logEnd()?.next ?? 0), anchor.next >= files.extent().first.value,
      try await files.contains(anchor)
    else { return [] }
    // After a power failure during which this disk was missing, the log may have continued with different
    // events.
    let end = files.extent().end.value
    guard let shared = entries.last(where: { $0.first < end }) else { return entries }
    let logged = try await files.batch(at: shared.first)?.records().first { $0.offset == shared.first }
    return logged?.record == shared.events.first ? entries : []
  }
}
