import Core
import EventLog
import Projections
import Runtime

/// The time within which tables must read an external topic, so that they see its tombstones.
///
/// Kafka keeps a tombstone for at least `delete.retention.ms`. If the tables have all records that the topic had at some moment, then
/// the unread tombstones were written later, and are kept for that long after the moment.
struct TombstoneWindow: Sendable {
  /// A shorter retention would stop the tables at the markers of transactions, which look like removed records, after any short pause.
  static let retentionMinimum = Duration.seconds(5)
  /// The number of samples within the retention. Each costs a request and a commit.
  private static let samplesPerRetention: Int64 = 8

  /// The tables have all records that were committed before this time, in milliseconds since 1970.
  private(set) var start: Int64
  /// The ends that the topic had at a later time, until the tables reach them.
  private var sample: (time: Int64, ends: Positions)?

  init(start: Int64) { self.start = start }

  /// True if a missing offset may have been a tombstone that the tables have not seen.
  func isClosed(at now: Int64, retention: Duration) -> Bool { now - start > Self.milliseconds(retention) }

  func needsSample(at now: Int64, retention: Duration) -> Bool {
    sample == nil && abs(now - start) >= Self.milliseconds(retention) / Self.samplesPerRetention
  }

  /// - Parameter time: a time before the ends were requested.
  mutating func addSample(of ends: Positions, at time: Int64) { sample = (time, ends) }

  /// Takes the positions that the tables have committed. Returns true if the start has moved.
  mutating func advance(to positions: Positions) -> Bool {
    guard let sample, positions.reaches(sample.ends) else { return false }
    start = sample.time
    self.sample = nil
    return true
  }

  private static func milliseconds(_ retention: Duration) -> Int64 {
    Int64(max(retention, retentionMinimum) / .milliseconds(1))
  }
}

/// The windows of the external topics of one generation. The applier moves them, while its reader may run on another thread.
final class TombstoneWindows: Sendable {
  private let projection: ProjectionName
  private let topics: [any ExternalTopic]
  private let time: any TimeSource
  private let windows: LockedValue<[TopicName: TombstoneWindow]>

  init(of tables: TablesState, in log: EventLog, time: any TimeSource) {
    projection = tables.revision.name
    topics = tables.revision.externalTopics.compactMap(log.externalTopic)
    self.time = time
    var stored: [TopicName: TombstoneWindow] = [:]
    for topic in topics {
      let start = tables.values[TablesState.Key.complete(topic.name)].flatMap { Int64($0) }
      stored[topic.name] = start.map { TombstoneWindow(start: $0) }
    }
    windows = LockedValue(stored)
  }

  /// Returns the starts that have moved, which the tables have to store.
  func advance(to positions: Positions) async throws -> [TopicName: Int64] {
    var moved: [TopicName: Int64] = [:]
    for topic in topics {
      let name = topic.name
      let now = time.wall.milliseconds
      let known = windows.withLock { $0[name] }
      // New tables have no rows that an earlier tombstone could delete.
      var window = known ?? TombstoneWindow(start: now)
      if window.needsSample(at: now, retention: try topic.metadata().settings.tombstoneRetention) {
        let ends = try await topic.refresh().extents.enumerated().map {
          (PartitionID(name, $0), $1.end.value)
        }
        window.addSample(of: Positions(ends, uniquingKeysWith: max), at: now)
      }
      if window.advance(to: positions) || known == nil { moved[name] = window.start }
      windows.withLock { $0[name] = window }
    }
    return moved
  }

  /// Call it when records are missing from an offset on. Throws if one of them may have been a tombstone.
  func requireOpen(atGapAfter offset: Int64, of id: PartitionID, _ settings: TopicSettings) throws {
    guard settings.cleanup.compacts, let window = windows.withLock({ $0[id.topic] }),
      window.isClosed(at: time.wall.milliseconds, retention: settings.tombstoneRetention)
    else { return }
    var error = DeclaredProjectionError(
      loss:
        "compaction may have removed deletions that the tables lack: \(id) has offsets without records from offset \(offset) on, "
        + "and the tables have been behind for longer than the topic's delete.retention.ms", in: projection)
    // A longer retention would hide the loss afterwards.
    error.isFinal = true
    throw error
  }
}
