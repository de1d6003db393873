public import Chunks
import Core
public import Log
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
    /// True if all copies that go on after it are torn or damaged there.
    public var endsAtDamage = false

    public init() {}
  }

  public enum Failure: Error, Sendable {
    /// The copies on `disks` have other events than the log, and those on `agreeing` do not.
    case otherLog(disks: [String], agreeing: [String])
    /// The copies on two groups of disks have different events at an offset that the log does not have yet.
    case differentLogs([String], [String], offset: Int64)
    case log(LogError)
  }

  private struct Source {
    let disk: String
    let files: DiskLogCopy
    let bases: [Int64]
  }

  private let log: EventLog
  private let copies: [(disk: String, files: DiskLogCopy)]
  private let logger: Logger

  /// - Parameter copies: by the names of their disks.
  public init(of log: EventLog, from copies: [String: DiskLogCopy], logger: Logger) {
    self.log = log
    self.copies = copies.sorted { $0.key < $1.key }.map { ($0.key, $0.value) }
    self.logger = logger
  }

  /// Returns the disks whose copies continue the log. An event that is appended to it now would make that impossible.
  public func disksAhead() async throws(LogError) -> [String] {
    var ahead = Set<String>()
    for topic in CopiedTopic.allCases {
      let partition = try log.partition(of: topic)
      for (disk, files) in copies {
        do {
          if try await partition.compare(withCopy: files, of: topic) == .ahead { ahead.insert(disk) }
        } catch {
          warn(of: disk, error)
        }
      }
    }
    return ahead.sorted()
  }

  /// Returns the report of the topic `files`.
  public func run() async throws(Failure) -> Report {
    let report = try await restore(.files)
    _ = try await restore(.cluster)
    return report
  }

  private func restore(_ topic: CopiedTopic) async throws(Failure) -> Report {
    let partition = try await Self.logged { () throws(LogError) in try log.partition(of: topic) }
    let sources = await sources(of: topic)
    if sources.isEmpty { return Report() }
    let logEnd = partition.extent().end.value
    var merger = CopyMerger(segments: sources.map(\.bases), logEnd: logEnd)
    var (reader, report) = (TopicReader(partition, from: merger.next), Report())
    let appender = BatchAppender(partition)
    while true {
      for index in merger.due {
        merger.load(await read(merger.next, of: topic, sources[index]), ofCopy: index)
      }
      var logged: RecordBatch?
      do throws(LogError) { if merger.next < logEnd { logged = try await reader.nextBatch() } } catch {
        throw .log(error)
      }
      // The disks can be taken over into another cluster, but names cannot be merged, and only the operator knows which
      // ones count: the latest events may be those of a recovery that had nothing but an outdated copy.
      if topic == .files && logged == nil && !merger.diverged.isEmpty {
        let (agreeing, diverged) = Self.disks(of: sources, in: merger)
        throw .otherLog(disks: diverged, agreeing: agreeing)
      }
      guard let batch = merger.nextBatch(logged: logged) else { break }
      if logged != nil { continue }
      if (topic == .files || batch.header.baseOffset == 0) && !merger.diverged.isEmpty {
        try await Self.logged { () async throws(LogError) in try await appender.finish() }
        let (agreeing, diverged) = Self.disks(of: sources, in: merger)
        throw .differentLogs(agreeing, diverged, offset: batch.header.baseOffset)
      }
      try await Self.logged { () async throws(LogError) in try await appender.append(batch) }
      report.last = Timestamp(nanoseconds: batch.header.maxTimestamp &* 1_000_000)
    }
    try await Self.logged { () async throws(LogError) in try await appender.finish() }
    (report.events, report.endsAtDamage) = (merger.next - logEnd, merger.hasUnreadBytes)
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

  /// Returns the copies of a topic, the one with the latest event first.
  private func sources(of topic: CopiedTopic) async -> [Source] {
    var found: [(source: Source, latest: Int64)] = []
    for (disk, files) in copies {
      let source: Source
      do throws(ChunkError) {
        source = Source(disk: disk, files: files, bases: try await files.segments(of: topic))
      } catch {
        warn(of: disk, error)
        continue
      }
      guard var next = source.bases.last else { continue }
      var (cursor, latest) = (SegmentCursor(await read(next, of: topic, source)), Int64.min)
      while let batch = cursor.batch(at: next) {
        cursor.skip(batch)
        (next, latest) = (batch.header.nextOffset, batch.header.maxTimestamp)
      }
      found.append((source, latest))
    }
    return found.sorted { $0.latest > $1.latest }.map(\.source)
  }

  /// Returns no bytes for a segment that cannot be read, so that the other copies bridge it.
  private func read(_ base: Int64, of topic: CopiedTopic, _ source: Source) async -> ByteBuffer {
    do throws(ChunkError) { return try await source.files.read(base, of: topic) } catch {
      warn(of: source.disk, error)
      return ByteBuffer()
    }
  }

  private func warn(of disk: String, _ error: any Error) {
    logger.warning("reading a log copy failed", ["disk": .string(disk), "cause": .error(error)])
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
      // After a failed write, the partition would give the batch the offsets of those that it has lost.
      let (expected, next) = (LogOffset(batch.header.baseOffset), partition.nextOffset)
      guard next == expected else { throw .conflict(partition.id, expectedNext: expected, next: next) }
      let attempt = partition.append(admitted) { [self] result in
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
