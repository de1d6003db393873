import Chunks
import Core
import EventLog
import Observability
import Runtime

/// Records the end of the topic `files` on every disk, and notices disks that have seen changes which the log
/// lacks.
///
/// Only some disks have a copy of the log. If these disks are missing or were replaced, an old backup of the
/// data directory would look current, and the node would remove the chunks of a file that the backup has as
/// deleted, although it was restored later. With these records, each disk that such a removal could reach
/// shows that the log is outdated.
final class LogEnds: Sendable {
  private struct State {
    /// The end that should be recorded on all disks.
    var current: LogEnd?
    /// The ends that the log does not contain. They stay on their disks until a recovery has dealt with them.
    var foreign: [DiskNumber: LogEnd] = [:]
    var failing: Set<DiskNumber> = []
  }

  private let files: Partition
  private let chunks: ChunkStore
  private let logger: Logger
  private let state = LockedValue(State())
  private let recording = AsyncMutex()

  init(of files: Partition, on chunks: ChunkStore, logger: Logger) {
    self.files = files
    self.chunks = chunks
    self.logger = logger
  }

  var durableEnd: Int64 { files.extent().end.value }

  /// A description for operators while the ends contradict the log.
  var contradiction: String? {
    let foreign = state.withLock { $0.foreign }
    if foreign.isEmpty { return nil }
    let changes = LostChanges(foreign.map { (chunks.name(of: $0.key), $0.value) })
    return "files may be missing, since \(changes): stop the node, and run `varve recover`"
  }

  /// Compares the record of a disk with the log, and returns it.
  @discardableResult
  func examine(_ disk: DiskNumber) async throws -> LogEnd? {
    guard let found = try await chunks.logCopy(on: disk).logEnd() else { return nil }
    if state.withLock({ $0.current == found || $0.foreign[disk] == found }) { return found }
    if try await files.contains(found) { return found }
    state.withLock { $0.foreign[disk] = found }
    logger.error(
      "disk has seen changes that the log lacks",
      [
        "disk": .string(chunks.name(of: disk)), "until": .describing(found.time),
        "hint": "stop the node, and run `varve recover`",
      ])
    return found
  }

  /// Records an end on all disks that are online. A disk that fails receives the end with a later call.
  ///
  /// - Parameter end: an offset before which all events are durable in the copies, so that a recovery can
  ///   reach it.
  func record(_ end: Int64) async {
    await recording.lock()
    defer { recording.unlock() }
    guard let current = await advance(to: end) else { return }
    await withDiscardingTaskGroup { group in
      for disk in chunks.disks where disk.state == .online {
        group.addTask { await self.record(current, on: disk) }
      }
    }
  }

  private func advance(to end: Int64) async -> LogEnd? {
    let former = state.withLock { $0.current }
    guard end > max(former?.next ?? 0, files.extent().first.value) else { return former }
    do throws(LogError) {
      guard let last = try await files.batch(at: end - 1), !TopicReader.isFillers(last) else { return former }
      state.withLock { $0.current = LogEnd(last) }
      return LogEnd(last)
    } catch {
      // The copies report a log that cannot be read.
      return former
    }
  }

  private func record(_ end: LogEnd, on disk: DiskInfo) async {
    do {
      let found = try await examine(disk.number)
      if found != end && state.withLock({ $0.foreign[disk.number] == nil }) {
        try await chunks.logCopy(on: disk.number).setLogEnd(end)
      }
      state.withLock { _ = $0.failing.remove(disk.number) }
    } catch {
      guard !Task.isCancelled, state.withLock({ $0.failing.insert(disk.number).inserted }) else { return }
      logger.warning("recording the log's end failed", ["disk": .string(disk.id), "cause": .error(error)])
    }
  }

  /// Removes the record of a disk if it contradicts the log.
  func dismiss(on disk: DiskNumber) async throws(ChunkError) {
    guard state.withLock({ $0.foreign[disk] != nil }) else { return }
    try await chunks.logCopy(on: disk).setLogEnd(nil)
    state.withLock { $0.foreign[disk] = nil }
  }

  /// Removes all records that contradict the log, after a recovery has given up the changes that the log
  /// lacks.
  func dismissAll() async throws(ChunkError) {
    for disk in state.withLock({ Array($0.foreign.keys) }) { try await dismiss(on: disk) }
  }
}

/// The changes that some disks have seen, and that the log lacks.
struct LostChanges: CustomStringConvertible {
  let disks: [String]
  private let until: Timestamp

  /// - Parameter ends: at least one recorded end, each with the name of its disk.
  init(_ ends: [(disk: String, end: LogEnd)]) {
    disks = ends.map(\.disk).sorted()
    until = ends.map(\.end.time).max() ?? Timestamp(nanoseconds: 0)
  }

  var description: String {
    "the disks \(disks.joined(separator: ", ")) have seen changes of the file system until \(until) that the log lacks"
  }
}

extension LogEnd {
  init(_ batch: RecordBatch) {
    self.init(
      next: batch.header.nextOffset, checksum: batch.header.crc, milliseconds: batch.header.maxTimestamp)
  }

  var time: Timestamp { Timestamp(nanoseconds: milliseconds &* 1_000_000) }

  /// - Parameter logged: the log's batch with the offset before `next`; nil if the log ends earlier.
  func isContained(in logged: RecordBatch?) -> Bool {
    // Fillers stand for events that the operator has chosen to give up.
    logged.map { LogEnd($0) == self || TopicReader.isFillers($0) } ?? false
  }
}

extension Partition {
  func contains(_ end: LogEnd) async throws(LogError) -> Bool {
    // The history limit has deleted the batch.
    if end.next <= extent().first.value { return true }
    return end.isContained(in: try await batch(at: end.next - 1))
  }

  /// Returns the durable batch that has an offset, or fillers for a gap.
  func batch(at offset: Int64) async throws(LogError) -> RecordBatch? {
    var reader = TopicReader(self, from: offset)
    return try await reader.nextBatch()
  }
}

extension ChunkStore {
  func name(of disk: DiskNumber) -> String { disks.first { $0.number == disk }?.id ?? "\(disk)" }
}
