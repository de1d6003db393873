public import Chunks
import Core
public import EventLog
public import Observability
public import Runtime

/// Continues a log that is empty, or was restored from a backup, with the events of its copies.
///
/// The events get their former offsets, so the log is a prefix of the copies at all times, and an interrupted recovery can be
/// repeated. The copies are only read.
public struct LogRecovery {
  public struct Report: Hashable, Sendable {
    public var events: Int64 = 0
    /// The time of the last event that was added.
    public var last: Timestamp?
    /// True if all copies that continue after the last event are torn or damaged there.
    public var endsAtDamage = false
    /// True if the copies of the journal have synced changes behind their damage.
    public var lacksSyncedChanges = false
    /// The number of offsets in all topics that got a filler, because a repair had given up their events.
    public var givenUp: Int64 = 0
    /// False if no disk has a copy.
    public var hasCopy = false
    /// The directories in which damaged or outdated partitions are kept.
    public var replaced: [String] = []

    public init() {}
  }

  public enum Failure: Error, Sendable {
    /// The copies on `disks` differ from the log, and the copies on `agreeing` match it.
    case otherLog(disks: [String], agreeing: [String])
    /// The copies on two groups of disks have different events at an offset that the log does not have yet.
    case differentLogs([String], [String], offset: Int64)
    case log(LogError)
  }

  private struct Source {
    let disk: String
    let segments: CopySegments

    var bases: [Int64] { segments.bases }
  }

  private let copies: [(disk: String, files: DiskLogCopy)]
  private let logger: Logger
  /// The batches of `files` in its journal, by their offsets.
  private var journaled: [Int64: RecordBatch] = [:]

  /// - Parameter copies: the copies of the log, keyed by disk name.
  public init(from copies: [String: DiskLogCopy], logger: Logger) {
    self.copies = copies.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
    self.logger = logger
  }

  /// Lets batches of the journal fill the damaged parts of `files` that are newer than the copies.
  func adding(journaled batches: [RecordBatch]) -> LogRecovery {
    var recovery = self
    for batch in batches { recovery.journaled[batch.header.baseOffset] = batch }
    return recovery
  }

  /// Returns the disks whose copies are newer than the log.
  ///
  /// - Returns: The copies in `ahead` continue the log, as long as no new event is appended to the log. The
  ///   copies in `diverged` have changes of files that differ from the log's and are more recent.
  func disksNewer(than log: EventLog) async throws(LogError) -> (ahead: [String], diverged: [String]) {
    var ahead = Set<String>()
    var diverged = [String]()
    for topic in log.copiedTopics {
      let partition = try log.partition(of: topic)
      for (disk, files) in copies {
        do {
          let comparison = try await partition.compare(withCopy: files, of: topic)
          if comparison == .ahead { ahead.insert(disk) }
          guard comparison == .diverged, topic == .files else { continue }
          let source = Source(disk: disk, segments: try await CopySegments(of: topic, in: files, from: 0))
          if let last = try await partition.lastTime(), await latestTime(in: source) > last {
            diverged.append(disk)
          }
        } catch {
          warn(of: disk, error)
        }
      }
    }
    return (ahead.sorted(), diverged)
  }

  /// Returns the changes that the disks have seen, and that the log lacks.
  ///
  /// - Parameter onlyLater: leaves out changes that are older than the log's last event.
  func changesLacking(in log: EventLog, onlyLater: Bool) async throws(LogError) -> LostChanges? {
    let partition = try log.partition(of: .files)
    var ends: [(disk: String, end: LogEnd)] = []
    for (disk, files) in copies {
      do {
        guard let end = try await files.logEnd(), try await !partition.contains(end) else { continue }
        if onlyLater, let last = try await partition.lastTime(), end.milliseconds < last { continue }
        ends.append((disk, end))
      } catch {
        warn(of: disk, error)
      }
    }
    return ends.isEmpty ? nil : LostChanges(ends)
  }

  /// Returns the disks whose copies of `files` end before the other copies begin and yet have later events,
  /// or nil if there are no such disks. Each group has then been used without the other, and a limit of
  /// history has deleted the events that would show it.
  func disksThatWentOnAlone() async -> (later: [String], others: [String])? {
    guard let start = await start(of: .files) else { return nil }
    let all = await sources(of: .files)
    let later = all.prefix { $0.bases.allSatisfy { $0 < start } }.map(\.disk)
    guard !later.isEmpty, let other = all.dropFirst(later.count).first,
      await latestTime(in: all[0]) > latestTime(in: other)
    else { return nil }
    return (later.sorted(), all.dropFirst(later.count).map(\.disk).sorted())
  }

  /// The offset from which the copies restore a topic; nil if no disk has a copy of the topic.
  ///
  /// Where history is limited, the copies may begin at different offsets, and the copy on a disk that was
  /// missing may end before the other copies begin. This is the earliest start from which they have no hole.
  func start(of topic: CopiedTopic) async -> Int64? {
    let starts = await sources(of: topic).compactMap(\.bases.first).sorted()
    guard let latest = starts.last else { return nil }
    if let baselines = topic.baselines, await sources(of: baselines).isEmpty { return 0 }
    for first in starts where first < latest {
      if await has(OffsetRange(first: LogOffset(first), end: LogOffset(latest)), of: topic, from: first) {
        return first
      }
    }
    return latest
  }

  /// The time of the first event that the copies restore, in milliseconds since 1970; nil if they have none.
  func firstTime(of topic: CopiedTopic) async -> Int64? {
    guard let start = await start(of: topic) else { return nil }
    for source in await sources(of: topic) where source.bases.first == start {
      guard let batch = SegmentCursor(await read(start, in: source)).batch(at: start) else { continue }
      return TopicReader.isFillers(batch) ? nil : batch.header.maxTimestamp
    }
    return nil
  }

  /// Returns true if the copies have all events in a range. Events before `start` are not read.
  public func has(_ offsets: OffsetRange, of topic: CopiedTopic, from start: Int64) async -> Bool {
    let sources = await sources(of: topic, from: start)
    var merger = CopyMerger(segments: sources.map(\.bases), logEnd: offsets.first.value + 1)
    while merger.next < offsets.end.value {
      for index in merger.due {
        merger.load(await read(merger.next, in: sources[index]), ofCopy: index)
      }
      if merger.nextBatch() == nil { break }
    }
    var next = max(merger.next, offsets.first.value)
    while topic == .files, let batch = journaled[next] { next = batch.header.nextOffset }
    return next >= offsets.end.value
  }

  /// Restores all copied topics, and returns the report for the topic `files`.
  ///
  /// - Parameter salvaged: the intact batches of damaged partitions, which have been replaced in the log.
  ///   These batches overrule the copies, and may continue beyond them.
  public func run(into log: EventLog, salvaged: [CopiedTopic: PartitionInspector]) async throws(Failure)
    -> Report
  {
    for topic in log.copiedTopics where topic.isOfBaselines {
      _ = try await restore(topic, into: log, salvaged: salvaged[topic])
    }
    var report = try await restore(.files, into: log, salvaged: salvaged[.files])
    report.givenUp += try await restore(.cluster, into: log, salvaged: salvaged[.cluster]).givenUp
    return report
  }

  private func restore(_ topic: CopiedTopic, into log: EventLog, salvaged: PartitionInspector?)
    async throws(Failure) -> Report
  {
    let partition = try await Self.logged { () throws(LogError) in try log.partition(of: topic) }
    guard let start = await start(of: topic) else { return Report() }
    if partition.extent().end.value < start {
      try await Self.logged { () async throws(LogError) in try await partition.begin(at: LogOffset(start)) }
    }
    let logStart = partition.extent().first.value
    let sources = await sources(of: topic, from: logStart)
    let logEnd = partition.extent().end.value
    var merger = CopyMerger(segments: sources.map(\.bases), logStart: logStart, logEnd: logEnd)
    var reader = TopicReader(partition, from: merger.next)
    var report = Report()
    report.hasCopy = true
    let appender = BatchAppender(partition)
    var intact = try await Self.logged { () throws(LogError) in try salvaged.map(SalvagedBatches.init) }
    while true {
      for index in merger.due {
        merger.load(await read(merger.next, in: sources[index]), ofCopy: index)
      }
      let offset = merger.next
      // The disks can be taken over into another cluster, but names cannot be merged, and only the operator
      // knows which names are right: the latest events may come from a recovery that had nothing but an
      // outdated copy.
      if topic == .files && offset >= logEnd && !merger.diverged.isEmpty {
        let (agreeing, diverged) = Self.disks(of: sources, in: merger)
        throw .otherLog(disks: diverged, agreeing: agreeing)
      }
      var found: RecordBatch?
      do throws(LogError) {
        let own = offset < logEnd ? try await reader.nextBatch() : try intact?.batch(at: offset)
        found = merger.nextBatch(logged: own)
        if found == nil, let fillers = try intact?.fillers(at: offset) {
          found = merger.nextBatch(logged: topic == .files ? journaled[offset] ?? fillers : fillers)
        }
      } catch {
        throw .log(error)
      }
      guard let batch = found else { break }
      if offset < logEnd { continue }
      if (topic == .files || (offset == 0 && salvaged == nil)) && !merger.diverged.isEmpty {
        try await Self.logged { () async throws(LogError) in try await appender.finish() }
        let (agreeing, diverged) = Self.disks(of: sources, in: merger)
        throw .differentLogs(agreeing, diverged, offset: offset)
      }
      try await Self.logged { () async throws(LogError) in try await appender.append(batch) }
      if TopicReader.isFillers(batch) {
        report.givenUp += merger.next - offset
      } else {
        report.last = Timestamp(nanoseconds: batch.header.maxTimestamp &* 1_000_000)
      }
    }
    try await Self.logged { () async throws(LogError) in try await appender.finish() }
    report.events = merger.next - logEnd
    report.endsAtDamage = merger.hasUnreadBytes
    return report
  }

  private static func disks(of sources: [Source], in merger: CopyMerger)
    -> (agreeing: [String], diverged: [String])
  {
    let diverged = merger.diverged.map { sources[$0].disk }
    return (sources.map(\.disk).filter { !diverged.contains($0) }.sorted(), diverged.sorted())
  }

  private static func logged<Output>(_ body: () async throws(LogError) -> Output) async throws(Failure)
    -> Output
  {
    do throws(LogError) { return try await body() } catch { throw .log(error) }
  }

  /// Returns the copies of a topic, starting with the copy that has the latest event.
  private func sources(of topic: CopiedTopic, from start: Int64 = 0) async -> [Source] {
    var found: [(source: Source, latest: Int64)] = []
    for (disk, files) in copies {
      let source: Source
      do throws(ChunkError) {
        source = Source(disk: disk, segments: try await CopySegments(of: topic, in: files, from: start))
      } catch {
        warn(of: disk, error)
        continue
      }
      if !source.bases.isEmpty { found.append((source, await latestTime(in: source))) }
    }
    return found.sorted { $0.latest > $1.latest }.map(\.source)
  }

  /// The time of the last intact batch in the last segment of a copy, in milliseconds since 1970.
  private func latestTime(in source: Source) async -> Int64 {
    guard var next = source.bases.last else { return .min }
    var cursor = SegmentCursor(await read(next, in: source))
    var latest = Int64.min
    while let batch = cursor.batch(at: next) {
      cursor.skip(batch)
      next = batch.header.nextOffset
      latest = batch.header.maxTimestamp
    }
    return latest
  }

  /// Reads a segment. An unreadable segment yields no bytes, so that the other copies fill the gap.
  private func read(_ base: Int64, in source: Source) async -> ByteBuffer {
    do throws(ChunkError) { return try await source.segments.read(base) } catch {
      warn(of: source.disk, error)
      return ByteBuffer()
    }
  }

  private func warn(of disk: String, _ error: any Error) {
    logger.warning("reading a log copy failed", ["disk": .string(disk), "cause": .error(error)])
  }
}

/// The batches that a repair has kept. Offsets must be requested in ascending order.
private struct SalvagedBatches {
  private var reader: BatchReader
  private let end: Int64
  private var pending: RecordBatch?

  init(_ partition: PartitionInspector) throws(LogError) {
    reader = try partition.reader(from: .beginning)
    end = try partition.extent().end.value
    pending = try reader.next()
  }

  mutating func batch(at offset: Int64) throws(LogError) -> RecordBatch? {
    // A repair marks a lost end with a batch that has no records.
    while let header = pending?.header, header.baseOffset < offset || header.recordCount == 0 {
      pending = try reader.next()
    }
    return pending?.header.baseOffset == offset ? pending : nil
  }

  /// Returns fillers for a gap in which `batch(at:)` has found nothing, or nil at the end of the partition.
  func fillers(at offset: Int64) throws(LogError) -> RecordBatch? {
    if offset >= end { return nil }
    return try TopicReader.fillers(from: offset, before: pending?.header.baseOffset ?? end)
  }
}

/// Appends batches as they are, without waiting for a sync after each.
private final class BatchAppender: Sendable {
  private let partition: Partition
  private let failure = LockedValue<LogError?>(nil)

  init(_ partition: Partition) { self.partition = partition }

  func append(_ batch: RecordBatch) async throws(LogError) {
    let admitted = try await partition.admit(batch)
    while true {
      if let failure = failure.withLock({ $0 }) { throw failure }
      // After a failed write, the partition would give the batch the offsets of the lost batches.
      let expected = LogOffset(batch.header.baseOffset)
      let next = partition.nextOffset
      guard next == expected else { throw .conflict(partition.id, expectedNext: expected, next: next) }
      let attempt = partition.enqueue(admitted) { [self] result in
        if case .failure(let error) = result { failure.withLock { $0 = $0 ?? error } }
      }
      switch attempt {
      case .queued: return
      case .noCapacity: try await partition.awaitCapacity()
      case .refused(let error): throw error
      }
    }
  }

  func finish() async throws(LogError) {
    try await partition.sync()
    if let failure = failure.withLock({ $0 }) { throw failure }
  }
}
