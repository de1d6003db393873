import Core
import Disk
import Observability
import Runtime

/// Reads all segments of a log in the background, so that damage is found while a backup still has the records,
/// and not on the day that they are needed.
///
/// The scrubber uses an ordinary reader, which checks the checksum and the base offset of each batch. A
/// finding is reported as `Partition.damage`. A finding does not stop appends, since they do not need the
/// damaged batch.
public struct LogScrubber: Sendable {
  /// The unread part of a segment.
  private struct Section: Sendable {
    let partition: Partition
    let base: Int64
    var next: LogOffset
    let end: LogOffset

    /// An estimate of the number of records. It is capped because imported offsets may have gaps of any size.
    var records: Int { Int(min(end.value - next.value, 1 << 32)) }
  }

  private let log: EventLog
  /// The sections that this pass has yet to read. They are taken from the end of the array.
  private var sections: [Section] = []
  private var recordsOfLastStep = 0

  /// The limit of one step, after which the maintenance thread is free for other work.
  private static let stepBytesMaximum = 1 << 20
  /// The size of a read. A step counts as at least one read, which limits the rate for small segments too.
  private static let blockBytes = 64 << 10

  /// Begins a pass over the records that are durable now.
  init(_ log: EventLog) {
    self.log = log
    for partition in log.partitions {
      let bases = partition.table.segments.map(\.base)
      for (base, end) in zip(bases, bases.dropFirst() + [partition.progress.highWatermark]) where base < end {
        sections.append(Section(partition: partition, base: base, next: LogOffset(base), end: LogOffset(end)))
      }
    }
    // A node that restarts more often than a pass takes would otherwise never reach the last segments.
    sections.shuffle()
  }

  /// Scrubs until the task is cancelled or the log is closed.
  ///
  /// - Parameter interval: the time from the beginning of one pass to that of the next.
  public static func run(_ log: EventLog, control: ScrubControl, interval: Duration) async {
    let time = log.shared.time
    // A node has more urgent reading to do right after its start.
    let job = PeriodicJob(
      "log-scrub", every: interval, after: log.configuration.maintenanceInterval, includesRun: true,
      time: time)
    await job.run(logger: log.shared.logger) {
      guard await control.waitWhilePaused() else { throw CancellationError() }
      var pass = LogScrubber(log)
      var total = 0
      control.beginPass(total: pass.sections.reduce(0) { $0 + $1.records })
      while let bytes = try await pass.step(
        bytesMaximum: min(control.status.bytesPerSecond, stepBytesMaximum))
      {
        total += bytes
        control.advance(by: pass.recordsOfLastStep, bytes: bytes)
        guard await control.pace(bytes: max(bytes, blockBytes)), await control.waitWhilePaused() else {
          throw CancellationError()
        }
      }
      control.endPass()
      log.shared.metrics.scrubPasses.increment()
      log.shared.logger.info(
        "scrub finished",
        ["bytes": .int(total), "damaged_partitions": .int(log.partitions.count { $0.damage != nil })])
    }
  }

  /// Reads the segments that `isWanted` selects by their partitions and base offsets, without pauses.
  ///
  /// - Returns: false if the task was cancelled or the log was closed before the end.
  public static func check(_ log: EventLog, where isWanted: (PartitionID, Int64) -> Bool) async -> Bool {
    var pass = LogScrubber(log)
    pass.sections.removeAll { !isWanted($0.partition.id, $0.base) }
    while !Task.isCancelled {
      do { if try await pass.step(bytesMaximum: stepBytesMaximum) == nil { return true } } catch { break }
    }
    return false
  }

  /// Reads about `bytesMaximum` bytes of one segment.
  ///
  /// - Returns: the bytes that were read; nil at the end of the pass.
  /// - Throws: if the log is closed, which ends the job.
  mutating func step(bytesMaximum: Int) async throws(CancellationError) -> Int? {
    guard let section = sections.popLast() else { return nil }
    let shared = log.shared
    // The step runs on the maintenance thread, so that retention and compaction do not change the segment
    // meanwhile.
    let result = await suspend { (waiter: Waiter<(rest: Section?, bytes: Int)?>) in
      shared.scheduler.submitLong {
        let result = section.partition.maintenance.perform { _ in Self.scrub(section, bytesMaximum) }
        waiter.resume(returning: result ?? (rest: nil, bytes: 0))
      } orElse: {
        waiter.resume(returning: nil)
      }
    }
    guard let result else { throw CancellationError() }
    recordsOfLastStep = section.records - (result.rest?.records ?? 0)
    if let rest = result.rest { sections.append(rest) }
    shared.metrics.scrubbedBytes.increment(by: UInt64(result.bytes))
    return result.bytes
  }

  private static func scrub(_ section: Section, _ bytesMaximum: Int) -> (rest: Section?, bytes: Int) {
    var section = section
    var bytes = 0
    let partition = section.partition
    section.next = max(section.next, LogOffset(partition.progress.first))
    // A partition that refuses appends is reported already.
    guard partition.status == .open, !partition.isTracked, section.next < section.end else { return (nil, 0) }
    do throws(LogError) {
      var options = BatchReader.Options()
      options.blockBytes = blockBytes
      options.controlBatches = true
      options.stopsDamagedPartition = false
      var reader = try BatchReader(partition.table, from: section.next, options: options)
      while reader.nextOffset < section.end, let batch = try reader.next() {
        bytes += batch.bytes.count
        section.next = reader.nextOffset
        if bytes >= bytesMaximum && section.next < section.end { return (section, bytes) }
      }
      try checkEnd(of: section)
    } catch {
      report(error, in: section)
    }
    return (nil, bytes)
  }

  /// Throws if a sealed segment has lost its last batches.
  private static func checkEnd(of section: Section) throws(LogError) {
    let directory = section.partition.directory
    let segments = section.partition.table.segments
    let index = segments.partitionPoint { $0.base < section.base }
    guard index + 1 < segments.count, segments[index].base == section.base, !segments[index].isSwap else {
      return
    }
    let damage = try LogError.wrapFileErrors { () throws(FileError) in
      if section.partition.table.isReplicated,
        let damage = try Fingerprints(of: directory).damage(ofSegment: section.base, in: directory)
      {
        return Optional(damage)
      }
      return try SealedSegmentCheck(
        directory: directory, segment: segments[index],
        acceptedGaps: try KnownGaps.load(directory).gaps
      ).run(nextBase: segments[index + 1].base)
    }
    if let damage { throw .damaged(damage) }
  }

  private static func report(_ error: LogError, in section: Section) {
    let partition = section.partition
    let name = LoggingValue.string(section.partition.id.description)
    guard error.isDamage else {
      return partition.shared.logger.warning(
        "scrubbing a segment failed", ["partition": name, "cause": .error(error)])
    }
    partition.scrubFindings.withLock { $0[section.base] = error }
    partition.shared.logger.error(
      "scrub found damage", ["partition": name, "damage": .string(error.description)])
  }
}

extension Partition {
  /// The base offsets of the existing segments in which damage has been found.
  public var damagedSegments: [Int64] {
    var bases = scrubFindings.withLock { Set($0.keys) }
    if case .readOnly(.damaged(let damage)) = status, let file = SegmentFileName.parse(damage.segment.name) {
      bases.insert(file.base)
    }
    return bases.isEmpty ? [] : table.segments.map(\.base).filter(bases.contains)
  }

  /// The reason why records cannot be read: damage that recovery, a reader or the scrubber has found, or the
  /// error that kept the partition from opening. Nil if no damage is known.
  public var damage: LogError? {
    if case .readOnly(.damaged(let damage)) = status { return .damaged(damage) }
    if let openingFailure { return openingFailure }
    let findings = scrubFindings.withLock { $0 }
    if findings.isEmpty { return nil }
    // Retention may have deleted the damaged segment.
    return table.segments.lazy.compactMap { findings[$0.base] }.first
  }
}
